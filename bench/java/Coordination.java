// The loads of the coordination scenario, with stock Java clients at their defaults.
// Reads one command per line (a load, a topic, a count, the milliseconds and the bootstrap address)
// and prints one line of figures for each.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class Coordination {
    private static String bootstrap;

    private interface Task {
        void run(int number) throws Exception;
    }

    /** Returns the System.nanoTime() from which its latency counts. */
    private interface Operation {
        long run() throws Exception;
    }

    /** Repeats an operation in several clients for one period. */
    private static class Period {
        private final List<Long> latencies = Collections.synchronizedList(new ArrayList<>());
        private final AtomicLong start = new AtomicLong();
        private final CyclicBarrier ready;
        private final long nanos;

        Period(int clients, String millis) {
            ready = new CyclicBarrier(clients, () -> start.set(System.nanoTime()));
            nanos = Long.parseLong(millis) * 1_000_000;
        }

        void repeat(Operation operation) throws Exception {
            // The first one connects and finds the coordinator.
            operation.run();
            ready.await();
            while (true) {
                long before = operation.run();
                long after = System.nanoTime();
                if (after - start.get() >= nanos) {
                    return;
                }
                latencies.add(after - before);
            }
        }

        /** Operations per second and their p99 in ms. */
        String figures() {
            Collections.sort(latencies);
            return latencies.size() * 1e9 / nanos + " " + latencies.get(latencies.size() * 99 / 100) / 1e6;
        }
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            String topic = words[1];
            bootstrap = words[4];
            int count = Integer.parseInt(words[2]);
            System.out.println(switch (words[0]) {
                case "transactions" -> transactions(topic, count, new Period(count, words[3]));
                case "commits" -> commits(topic, count, new Period(count, words[3]));
                default -> throw new IllegalArgumentException(line);
            });
        }
    }

    private static Map<String, Object> config(String... pairs) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", bootstrap));
        for (int i = 0; i < pairs.length; i += 2) {
            config.put(pairs[i], pairs[i + 1]);
        }
        return config;
    }

    private static void inParallel(int count, Task task) throws InterruptedException {
        List<Thread> threads = IntStream.range(0, count).mapToObj(number -> new Thread(() -> {
            try {
                task.run(number);
            } catch (Exception e) {
                throw new IllegalStateException(e);
            }
        })).toList();
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
    }

    /** Small transactions. The latency is that of the commit. */
    private static String transactions(String topic, int producers, Period period) throws Exception {
        inParallel(producers, number -> {
            var config = config("transactional.id", "producer-" + number);
            try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
                int partitions = producer.partitionsFor(topic).size();
                producer.initTransactions();
                period.repeat(() -> {
                    producer.beginTransaction();
                    for (int i = 0; i < 10; i++) {
                        producer.send(new ProducerRecord<>(topic, (number + i % 2) % partitions, null, new byte[100]));
                    }
                    long before = System.nanoTime();
                    producer.commitTransaction();
                    return before;
                });
            }
        });
        return period.figures();
    }

    /** Synchronous commits of one offset, each consumer in its own group. */
    private static String commits(String topic, int consumers, Period period) throws Exception {
        var partition = new TopicPartition(topic, 0);
        inParallel(consumers, number -> {
            var config = config("group.id", "committer-" + number);
            try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer.assign(List.of(partition));
                AtomicLong offset = new AtomicLong();
                period.repeat(() -> {
                    long before = System.nanoTime();
                    consumer.commitSync(Map.of(partition, new OffsetAndMetadata(offset.incrementAndGet())));
                    return before;
                });
            }
        });
        return period.figures();
    }
}
