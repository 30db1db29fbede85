import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Acknowledges each record of topic t as its value says, and prints value and delivery count. A
 * renewed record is accepted when it returns. Ends after nine records and an empty poll.
 */
public final class ShareWorker {
    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", "g",
            "share.acknowledgement.mode", "explicit", "share.acquire.mode", "record_limit", "max.poll.records", 3);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("t"));
            boolean renewed = false;
            for (int seen = 0, last = 0; seen < 9 || last > 0; seen += last) {
                var records = consumer.poll(Duration.ofSeconds(1));
                last = records.count();
                for (var record : records) {
                    System.out.println(record.value() + " " + record.deliveryCount().orElseThrow());
                    var type = AcknowledgeType.valueOf(record.value().toUpperCase(Locale.ROOT));
                    consumer.acknowledge(record, type == AcknowledgeType.RENEW && renewed ? AcknowledgeType.ACCEPT : type);
                    renewed |= type == AcknowledgeType.RENEW;
                }
                consumer.commitSync().values().forEach(error -> error.ifPresent(e -> { throw e; }));
            }
        }
    }
}
