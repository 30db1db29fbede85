// The Java client, from 2.1 on, at each secured listener: it creates a topic, produces, and reads in a group.
// The arguments and the files are described in tests/cases/security/clients.rs.

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Secured {
    private static final int RECORDS = 20;
    private static final long LIMIT_MS = 45_000;
    private static String token;

    public static void main(String[] args) throws Exception {
        token = Files.readString(Path.of(args[1], "token"));
        for (String way : List.of(args).subList(2, args.length)) {
            String[] parts = way.split("/");
            String topic = parts[0];
            try {
                System.out.println(topic + "\t" + run(topic, settings(args[1], parts[1], parts[2], parts[3])) + " read");
            } catch (Exception e) {
                System.out.println(topic + "\tfailed: " + e);
            }
        }
        System.exit(0);
    }

    private static Properties settings(String folder, String address, String protocol, String mechanism) throws Exception {
        String password = Files.readString(Path.of(folder, "password"));
        Properties p = new Properties();
        p.putAll(Map.of("bootstrap.servers", address, "security.protocol", protocol,
            "ssl.truststore.location", folder + "/trust.jks", "ssl.truststore.password", password));
        if (protocol.equals("SSL")) {
            p.putAll(Map.of("ssl.keystore.location", folder + "/alice.p12", "ssl.keystore.type", "PKCS12", "ssl.keystore.password", password));
            return p;
        }
        String module = (mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule")
            + " required username=\"alice\" password=\"" + password + "\";";
        if (mechanism.equals("OAUTHBEARER")) {
            module = "oauthbearer.OAuthBearerLoginModule required;";
            p.put("sasl.login.callback.handler.class", Token.class);
        }
        p.putAll(Map.of("sasl.mechanism", mechanism, "sasl.jaas.config", "org.apache.kafka.common.security." + module));
        return p;
    }

    private static int run(String topic, Properties p) throws Exception {
        try (AdminClient admin = AdminClient.create(p)) {
            admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all().get();
        }
        try (var producer = new KafkaProducer<>(p, new StringSerializer(), new StringSerializer())) {
            for (int i = 0; i < RECORDS; i++) {
                producer.send(new ProducerRecord<>(topic, "v")).get();
            }
        }
        p.putAll(Map.of("group.id", topic, "auto.offset.reset", "earliest", "fetch.max.wait.ms", "50"));
        try (var consumer = new KafkaConsumer<>(p, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            int read = 0;
            for (long end = System.currentTimeMillis() + LIMIT_MS; read < RECORDS && System.currentTimeMillis() < end;) {
                read += consumer.poll(Duration.ofMillis(100)).count();
            }
            consumer.commitSync();
            return read;
        }
    }

    // Clients before 3.1 bring no handler that reads a token.
    public static final class Token implements AuthenticateCallbackHandler, OAuthBearerToken {
        private final long startMs = System.currentTimeMillis();

        public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
            for (Callback callback : callbacks) {
                if (!(callback instanceof OAuthBearerTokenCallback)) {
                    throw new UnsupportedCallbackException(callback);
                }
                ((OAuthBearerTokenCallback) callback).token(this);
            }
        }

        public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) { }
        public void close() { }
        public String value() { return token; }
        public Set<String> scope() { return Set.of(); }
        public long lifetimeMs() { return startMs + 3_600_000; }
        public String principalName() { return "alice"; }
        public Long startTimeMs() { return startMs; }
    }
}
