// The loads of the coordination scenario, with stock Java clients at their defaults.
// Arguments: the bootstrap address, a load, and its parameters. It prints one figure per line.

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.atomic.AtomicIntegerArray;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class Coordination {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final int ADMINS = 20;
    private static final int SHARE_CONSUMERS = 4;
    private static String bootstrap;

    private interface Task {
        void run(int number) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        bootstrap = args[0];
        String topic = args[2];
        int count = Integer.parseInt(args[3]);
        switch (args[1]) {
            case "populate" -> populate(topic, count, Integer.parseInt(args[4]));
            case "transactions" -> transactions(topic, count, Long.parseLong(args[4]) * 1_000_000);
            case "rebalance" -> rebalance(topic, count, args[4]);
            case "share" -> share(topic, count, args[4]);
            default -> throw new IllegalArgumentException(args[1]);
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

    /** Creates groups with one offset each, and initializes transactional ids. */
    private static void populate(String topic, int groups, int ids) throws Exception {
        var offset = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(0));
        inParallel(ADMINS, number -> {
            try (Admin admin = Admin.create(config())) {
                for (int group = number; group < groups; group += ADMINS) {
                    admin.alterConsumerGroupOffsets("group-" + group, offset).all().get();
                }
                // One id per call: the admin client backs off between the requests of a call.
                for (int id = number; id < ids; id += ADMINS) {
                    admin.fenceProducers(List.of("id-" + id)).all().get();
                }
            }
        });
    }

    /** Warms up for a period and measures the next. Prints transactions per second and the commit's p99 in ms. */
    private static void transactions(String topic, int producers, long periodNanos) throws Exception {
        List<Long> commits = Collections.synchronizedList(new ArrayList<>());
        AtomicLong start = new AtomicLong();
        CyclicBarrier ready = new CyclicBarrier(producers, () -> start.set(System.nanoTime() + periodNanos));
        inParallel(producers, number -> {
            var config = config("transactional.id", "producer-" + number);
            try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
                int partitions = producer.partitionsFor(topic).size();
                producer.initTransactions();
                ready.await();
                while (true) {
                    producer.beginTransaction();
                    for (int i = 0; i < 10; i++) {
                        producer.send(new ProducerRecord<>(topic, (number + i % 2) % partitions, null, new byte[100]));
                    }
                    long before = System.nanoTime();
                    producer.commitTransaction();
                    long after = System.nanoTime();
                    if (after - start.get() >= periodNanos) {
                        return;
                    } else if (after - start.get() >= 0) {
                        commits.add(after - before);
                    }
                }
            }
        });
        Collections.sort(commits);
        System.out.println(commits.size() * 1e9 / periodNanos);
        System.out.println(commits.get(commits.size() * 99 / 100) / 1e6);
    }

    /** All members subscribe at once. Prints the seconds until each has its two partitions. */
    private static void rebalance(String topic, int members, String protocol) throws Exception {
        AtomicIntegerArray owned = new AtomicIntegerArray(members);
        AtomicLong start = new AtomicLong();
        AtomicLong took = new AtomicLong();
        CyclicBarrier ready = new CyclicBarrier(members, () -> start.set(System.nanoTime()));
        inParallel(members, number -> {
            var config = config("group.id", protocol, "group.protocol", protocol);
            try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                ready.await();
                consumer.subscribe(List.of(topic));
                while (took.get() == 0) {
                    consumer.poll(POLL);
                    owned.set(number, consumer.assignment().size());
                    if (IntStream.range(0, members).allMatch(member -> owned.get(member) == 2)) {
                        took.compareAndSet(0, System.nanoTime() - start.get());
                    }
                }
            }
        });
        System.out.println(took.get() / 1e9);
    }

    /** Reads and accepts all records of the topic in a new share group. */
    private static void share(String topic, int records, String group) throws Exception {
        try (Admin admin = Admin.create(config())) {
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(earliest))).all().get();
        }
        AtomicLong received = new AtomicLong();
        inParallel(SHARE_CONSUMERS, number -> {
            try (var consumer = new KafkaShareConsumer<>(config("group.id", group), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer.subscribe(List.of(topic));
                while (received.addAndGet(consumer.poll(POLL).count()) < records) { }
                consumer.commitSync();
            }
        });
        if (received.get() != records) {
            throw new IllegalStateException(received + " deliveries of " + records + " records");
        }
    }
}
