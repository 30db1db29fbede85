// A member of a group that goes on where the group was, for the Java client from 2.1 on.
//   Resume ADDRESSES GROUP TOPIC COUNT: reads so many records, commits, and leaves
// Prints `read PARTITION:OFFSET` for each record. Not here: what is right.

import java.time.Duration;
import java.util.Collections;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public final class Resume {
    public static void main(String[] args) {
        Properties p = new Properties();
        p.put("bootstrap.servers", args[0]);
        p.put("group.id", args[1]);
        p.put("auto.offset.reset", "earliest");
        p.put("enable.auto.commit", "false");
        ByteArrayDeserializer bytes = new ByteArrayDeserializer();
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(p, bytes, bytes)) {
            consumer.subscribe(Collections.singleton(args[2]));
            for (int left = Integer.parseInt(args[3]); left > 0;) {
                for (ConsumerRecord<byte[], byte[]> r : consumer.poll(Duration.ofMillis(100))) {
                    System.out.println("read " + r.partition() + ":" + r.offset());
                    left--;
                }
            }
            consumer.commitSync();
        }
    }
}
