// The load of the keyed-produce and standby scenarios: the Java producer with random keys.
// A value starts with the System.nanoTime() for which it was scheduled.
// Reads one command per line and prints one line for each:
//   open FILE TOPIC [KEY=VALUE...]   replaces the producer with one that has the properties in
//                                    FILE, and writes a record to every partition
//   send RATE MILLIS                 sends RATE records per second, or unthrottled if RATE is 0;
//                                    prints the value bytes, the seconds and the p99 latency in ms

import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.util.Properties;
import java.util.SplittableRandom;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.LongStream;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class KeyedProduce {
    private static final int KEY_BYTES = 16;
    private static final byte[] VALUE = new byte[1000];
    private static final SplittableRandom RANDOM = new SplittableRandom(1);
    private static KafkaProducer<byte[], byte[]> producer;
    private static String topic;

    public static void main(String[] args) throws Exception {
        RANDOM.nextBytes(VALUE);
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            System.out.println(switch (words[0]) {
                case "open" -> open(words);
                case "send" -> send(Long.parseLong(words[1]), Long.parseLong(words[2]) * 1_000_000);
                default -> throw new IllegalArgumentException(line);
            });
        }
    }

    private static String open(String[] words) throws Exception {
        if (producer != null) {
            producer.close();
        }
        var config = new Properties();
        try (var reader = new FileReader(words[1])) {
            config.load(reader);
        }
        for (int i = 3; i < words.length; i++) {
            String[] pair = words[i].split("=");
            config.put(pair[0], pair[1]);
        }
        topic = words[2];
        producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        for (var partition : producer.partitionsFor(topic)) {
            producer.send(new ProducerRecord<>(topic, partition.partition(), null, VALUE), (metadata, error) -> exitOn(error));
        }
        producer.flush();
        return "";
    }

    /** A paced record's latency counts from its scheduled time, even if it is sent late. */
    private static String send(long rate, long nanos) {
        // Only the producer's I/O thread adds to it.
        LongStream.Builder latencies = LongStream.builder();
        long start = System.nanoTime();
        for (long sent = 0; ; sent++) {
            long due = rate == 0 ? System.nanoTime() : start + sent * 1_000_000_000 / rate;
            if (due - start >= nanos) {
                break;
            }
            for (long wait; (wait = due - System.nanoTime()) > 0; ) {
                LockSupport.parkNanos(wait);
            }
            byte[] key = new byte[KEY_BYTES];
            RANDOM.nextBytes(key);
            ByteBuffer.wrap(VALUE).putLong(due);
            producer.send(new ProducerRecord<>(topic, key, VALUE), (metadata, error) -> {
                exitOn(error);
                latencies.add(System.nanoTime() - due);
            });
        }
        producer.flush();
        double seconds = (System.nanoTime() - start) / 1e9;
        long[] sorted = latencies.build().sorted().toArray();
        return (long) sorted.length * VALUE.length + " " + seconds + " " + sorted[(int) (sorted.length * 0.99)] / 1e6;
    }

    /** The producer only logs what a callback throws. */
    private static void exitOn(Exception error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
