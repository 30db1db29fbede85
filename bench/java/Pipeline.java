// The load of the consistent-failover scenario: consume-transform-produce with stock Java clients.
// Reads one command per line and prints one line for each:
//   start BOOTSTRAP PROCESSORS RATE INPUT OUTPUT...
//                              starts the load, which runs until the process ends
//   run INTERVAL MILLIS        sets the commit interval in ms and waits; prints the transactions
//                              so far, and the transactions and records per second of the period
//   ages BOOTSTRAP MILLIS      prints the median and the maximum ms until an offset commit is
//                              visible at BOOTSTRAP: for plain commits, then for transactional ones

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.SplittableRandom;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class Pipeline {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final long PLAIN_INTERVAL_NANOS = 100_000_000;
    private static final long WATCH_MILLIS = 20;
    private static final long VISIBLE_LIMIT_NANOS = 60_000_000_000L;
    private static final Group PLAIN = new Group("audit");
    private static final Group TRANSACTIONAL = new Group("transform");
    private static final AtomicLong BEGUN = new AtomicLong();
    private static final AtomicLong COMMITTED = new AtomicLong();
    private static final AtomicLong RECORDS = new AtomicLong();
    private static volatile long intervalNanos;
    private static volatile long watchUntil = System.nanoTime();
    private static String bootstrap;

    private record Commit(Map<TopicPartition, OffsetAndMetadata> offsets, long acknowledged) { }

    /** A group, and its watched commits that are not visible on the mirror yet. */
    private record Group(String id, Queue<Commit> pending, List<Long> ages) {
        Group(String id) {
            this(id, new ConcurrentLinkedQueue<>(), new ArrayList<>());
        }

        void committed(Map<TopicPartition, OffsetAndMetadata> offsets) {
            long now = System.nanoTime();
            if (now < watchUntil) {
                pending.add(new Commit(offsets, now));
            }
        }

        void watch(Admin mirror) throws Exception {
            var visible = mirror.listConsumerGroupOffsets(id).partitionsToOffsetAndMetadata().get();
            long now = System.nanoTime();
            pending.removeIf(commit -> commit.offsets.entrySet().stream().allMatch(wanted -> {
                var there = visible.get(wanted.getKey());
                return there != null && there.offset() >= wanted.getValue().offset();
            }) && ages.add(now - commit.acknowledged));
        }

        String figures() {
            ages.sort(null);
            return ages.get(ages.size() / 2) / 1e6 + " " + ages.get(ages.size() - 1) / 1e6;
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
            System.out.println(switch (words[0]) {
                case "start" -> start(words);
                case "run" -> run(Long.parseLong(words[1]), Long.parseLong(words[2]));
                case "ages" -> ages(words[1], Long.parseLong(words[2]));
                default -> throw new IllegalArgumentException(line);
            });
        }
        Runtime.getRuntime().halt(0);
    }

    /** Returns when every processor has committed a transaction. */
    private static String start(String[] words) throws Exception {
        bootstrap = words[1];
        int processors = Integer.parseInt(words[2]);
        String input = words[4];
        var outputs = List.of(words).subList(5, words.length);
        var feeder = producer(Map.of());
        int partitions = feeder.partitionsFor(input).size();
        var running = new CountDownLatch(processors);
        for (int i = 0; i < processors; i++) {
            int number = i;
            var share = IntStream.range(0, partitions).filter(p -> p % processors == number)
                .mapToObj(p -> new TopicPartition(input, p)).toList();
            spawn(() -> transform(number, share, outputs, partitions, running));
            if (number == 0) {
                spawn(() -> audit(share));
            }
        }
        spawn(() -> feed(feeder, input, partitions, Long.parseLong(words[3])));
        running.await();
        return "";
    }

    private static String run(long intervalMillis, long millis) throws Exception {
        intervalNanos = intervalMillis * 1_000_000;
        long transactions = COMMITTED.get();
        long records = RECORDS.get();
        Thread.sleep(millis);
        return COMMITTED + " " + (COMMITTED.get() - transactions) * 1e3 / millis + " " + (RECORDS.get() - records) * 1e3 / millis;
    }

    /** Every commit of the period counts, also one that a later commit overtakes on the mirror. */
    private static String ages(String address, long millis) throws Exception {
        try (Admin mirror = Admin.create(Map.<String, Object>of("bootstrap.servers", address))) {
            // The first request connects and finds the coordinator.
            PLAIN.watch(mirror);
            TRANSACTIONAL.watch(mirror);
            watchUntil = System.nanoTime() + millis * 1_000_000;
            while (System.nanoTime() < watchUntil || !PLAIN.pending.isEmpty() || !TRANSACTIONAL.pending.isEmpty()) {
                if (System.nanoTime() > watchUntil + VISIBLE_LIMIT_NANOS) {
                    throw new IllegalStateException("not synced: " + PLAIN.pending.peek() + ", " + TRANSACTIONAL.pending.peek());
                }
                Thread.sleep(WATCH_MILLIS);
                PLAIN.watch(mirror);
                TRANSACTIONAL.watch(mirror);
            }
        }
        return PLAIN.figures() + " " + TRANSACTIONAL.figures();
    }

    private static void feed(KafkaProducer<byte[], byte[]> producer, String topic, int partitions, long rate) {
        byte[] value = new byte[1000];
        new SplittableRandom(1).nextBytes(value);
        long start = System.nanoTime();
        for (long sent = 0; ; sent++) {
            sleepUntil(start + sent * 1_000_000_000 / rate);
            producer.send(new ProducerRecord<>(topic, (int) (sent % partitions), null, value));
        }
    }

    /** Sends each record to a random output partition. Its key identifies the transaction. */
    private static void transform(int number, List<TopicPartition> share, List<String> outputs, int partitions, CountDownLatch running) {
        var consumer = consumer(TRANSACTIONAL, share);
        var producer = producer(Map.of("transactional.id", "transform-" + number));
        var random = new SplittableRandom(number);
        producer.initTransactions();
        outputs.forEach(producer::partitionsFor);
        boolean isFirst = true;
        for (long due = System.nanoTime(); ; due = Math.max(due + intervalNanos, System.nanoTime())) {
            sleepUntil(due);
            var records = consumer.poll(POLL);
            if (records.isEmpty()) {
                continue;
            }
            byte[] key = ByteBuffer.allocate(Long.BYTES).putLong(BEGUN.incrementAndGet()).array();
            producer.beginTransaction();
            for (var record : records) {
                String topic = outputs.get(random.nextInt(outputs.size()));
                producer.send(new ProducerRecord<>(topic, random.nextInt(partitions), key, record.value()));
            }
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            producer.commitTransaction();
            TRANSACTIONAL.committed(records.nextOffsets());
            COMMITTED.incrementAndGet();
            RECORDS.addAndGet(records.count());
            if (isFirst) {
                running.countDown();
                isFirst = false;
            }
        }
    }

    /** A consumer that commits its offsets without a transaction. */
    private static void audit(List<TopicPartition> share) {
        var consumer = consumer(PLAIN, share);
        while (true) {
            long due = System.nanoTime() + PLAIN_INTERVAL_NANOS;
            var records = consumer.poll(POLL);
            if (!records.isEmpty()) {
                consumer.commitSync(records.nextOffsets());
                PLAIN.committed(records.nextOffsets());
            }
            sleepUntil(due);
        }
    }

    private static KafkaProducer<byte[], byte[]> producer(Map<String, Object> more) {
        var config = new HashMap<>(more);
        config.put("bootstrap.servers", bootstrap);
        return new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static KafkaConsumer<byte[], byte[]> consumer(Group group, List<TopicPartition> share) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", group.id,
            "enable.auto.commit", "false", "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(share);
        return consumer;
    }

    private static void spawn(Runnable task) {
        new Thread(task).start();
    }

    private static void sleepUntil(long due) {
        for (long wait; (wait = due - System.nanoTime()) > 0; ) {
            LockSupport.parkNanos(wait);
        }
    }
}
