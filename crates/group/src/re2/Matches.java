// Matches names with RE2/J as Kafka does. Takes a file of patterns and a file of names, both separated by NUL.
// Prints a line for each pattern: "invalid", or a 1 or a 0 for each name.

import com.google.re2j.Pattern;
import com.google.re2j.PatternSyntaxException;
import java.nio.file.Files;
import java.nio.file.Path;

public final class Matches {
    public static void main(String[] args) throws Exception {
        String[] names = Files.readString(Path.of(args[1])).split("\0", -1);
        for (String text : Files.readString(Path.of(args[0])).split("\0", -1)) {
            StringBuilder line = new StringBuilder();
            try {
                Pattern pattern = Pattern.compile(text);
                for (String name : names) {
                    line.append(pattern.matcher(name).matches() ? '1' : '0');
                }
            } catch (PatternSyntaxException e) {
                line.append("invalid");
            }
            System.out.println(line);
        }
    }
}
