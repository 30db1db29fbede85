import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

/** Arguments: a default realm, and a file of "PRINCIPAL RULES" lines. Prints each user, or "-". */
public class KerberosNames {
    public static void main(String[] args) throws Exception {
        for (String line : Files.readAllLines(Path.of(args[1]))) {
            String[] parts = line.split(" ", 2);
            var namer = KerberosShortNamer.fromUnparsedRules(args[0], List.of(parts[1].split(",")));
            try {
                System.out.println(namer.shortName(KerberosName.parse(parts[0])));
            } catch (java.io.IOException | IllegalArgumentException unmapped) {
                System.out.println("-");
            }
        }
    }
}
