import java.io.FileInputStream;
import java.nio.charset.StandardCharsets;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;

/** For each pair of mapping rules and certificate file: Kafka's name of the user, or "-". */
public class Principals {
    public static void main(String[] pairs) throws Exception {
        for (int at = 0; at < pairs.length; at += 2) {
            var certificate = (X509Certificate) CertificateFactory.getInstance("X.509")
                .generateCertificate(new FileInputStream(pairs[at + 1]));
            var mapper = SslPrincipalMapper.fromRules(pairs[at]);
            String user;
            try {
                user = mapper.getName(certificate.getSubjectX500Principal().getName());
            } catch (java.io.IOException noRuleMatches) {
                user = "-";
            }
            System.out.write((user + "\n").getBytes(StandardCharsets.UTF_8));
        }
        System.out.flush();
    }
}
