// The load of the applications scenario: many stock producers and consumers with little traffic.
// Reads one command per line and prints one line for each:
//   open BOOTSTRAP TOPICS   starts a producer and a group of two consumers for each topic app-N
//   send RATE MILLIS        sends RATE records per second, each by a random producer, and waits
//                           until all are consumed; prints the value bytes, and the p50 and p99 in
//                           ms from the scheduled send time to the consumer
//   close                   closes the clients

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class Applications {
    private static final int GROUP_SIZE = 2;
    private static final int KEY_BYTES = 16;
    private static final Duration POLL = Duration.ofSeconds(1);
    private static final byte[] VALUE = new byte[1000];
    private static final SplittableRandom RANDOM = new SplittableRandom(1);
    private static final List<KafkaProducer<byte[], byte[]>> PRODUCERS = new ArrayList<>();
    private static final List<Thread> CONSUMERS = new ArrayList<>();
    private static final BlockingQueue<Long> LATENCIES = new LinkedBlockingQueue<>();
    private static volatile boolean isOpen;

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOn(error));
        RANDOM.nextBytes(VALUE);
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            System.out.println(switch (words[0]) {
                case "open" -> open(words[1], Integer.parseInt(words[2]));
                case "send" -> send(Long.parseLong(words[1]), Long.parseLong(words[2]));
                case "close" -> close();
                default -> throw new IllegalArgumentException(line);
            });
        }
        close();
    }

    private static String open(String bootstrap, int topics) throws Exception {
        isOpen = true;
        var assigned = new CountDownLatch(topics * GROUP_SIZE);
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
        for (int index = 0; index < topics; index++) {
            String topic = "app-" + index;
            PRODUCERS.add(new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer()));
            for (int member = 0; member < GROUP_SIZE; member++) {
                CONSUMERS.add(new Thread(() -> consume(bootstrap, topic, assigned)));
            }
        }
        CONSUMERS.forEach(Thread::start);
        assigned.await();
        return "";
    }

    private static void consume(String bootstrap, String topic, CountDownLatch assigned) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", topic, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (consumer.assignment().isEmpty()) {
                consumer.poll(POLL);
            }
            assigned.countDown();
            while (isOpen) {
                for (var record : consumer.poll(POLL)) {
                    LATENCIES.add(System.nanoTime() - ByteBuffer.wrap(record.value()).getLong());
                }
            }
        }
    }

    private static String send(long rate, long millis) throws Exception {
        long[] latencies = new long[(int) (rate * millis / 1000)];
        long start = System.nanoTime();
        for (long sent = 0; sent < latencies.length; sent++) {
            long due = start + sent * 1_000_000_000 / rate;
            for (long wait; (wait = due - System.nanoTime()) > 0; ) {
                LockSupport.parkNanos(wait);
            }
            byte[] key = new byte[KEY_BYTES];
            RANDOM.nextBytes(key);
            ByteBuffer.wrap(VALUE).putLong(due);
            int index = RANDOM.nextInt(PRODUCERS.size());
            PRODUCERS.get(index).send(new ProducerRecord<>("app-" + index, key, VALUE), (metadata, error) -> exitOn(error));
        }
        for (int received = 0; received < latencies.length; received++) {
            latencies[received] = LATENCIES.take();
        }
        Arrays.sort(latencies);
        double p50 = latencies[latencies.length / 2] / 1e6;
        double p99 = latencies[(int) (latencies.length * 0.99)] / 1e6;
        return (long) latencies.length * VALUE.length + " " + p50 + " " + p99;
    }

    private static String close() throws Exception {
        isOpen = false;
        PRODUCERS.forEach(KafkaProducer::close);
        for (Thread consumer : CONSUMERS) {
            consumer.join();
        }
        PRODUCERS.clear();
        CONSUMERS.clear();
        if (!LATENCIES.isEmpty()) {
            throw new IllegalStateException(LATENCIES.size() + " records were consumed twice");
        }
        return "";
    }

    /** The producer only logs what a callback throws. */
    private static void exitOn(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
