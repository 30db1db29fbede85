// Runs ordinary Kafka applications in one JVM until it is terminated or its standard input ends.
// Arguments: the bootstrap address, a work directory, and NAME:KIND[:OPTION] for each application.
// An application reads the topic NAME-in and writes NAME-out, as group NAME.

import static org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse.REPLACE_THREAD;
import static org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse.SHUTDOWN_CLIENT;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.InvalidRequestException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Exit;
import org.apache.kafka.connect.cli.ConnectDistributed;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.tools.TransactionalMessageCopier;
import org.eclipse.jetty.util.thread.ShutdownThread;

public class Applications {
    private static final Duration POLL = Duration.ofSeconds(1);
    private static String bootstrap;
    private static String directory;

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        directory = args[1];
        // The copier exits when it is done, which must not end the others.
        Exit.setExitProcedure((code, message) -> System.out.println(Thread.currentThread().getName() + " exits with " + code));
        for (String application : List.of(args).subList(2, args.length)) {
            new Thread(() -> run(application.split(":")), application).start();
        }
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private static void run(String[] words) {
        String name = words[0];
        try {
            switch (words[1]) {
                case "streams" -> streams(name, words[2], words[3]);
                case "copier" -> copier(name);
                case "consumer" -> consumer(name, words[2]);
                case "share" -> shareConsumer(name);
                case "connect" -> connectWorker(name, words[2], words[3]);
                default -> throw new IllegalArgumentException(words[1]);
            }
        } catch (Exception e) {
            throw new IllegalStateException(name + " failed", e);
        }
    }

    /** Counts the values by their last digit, through a repartition topic and a RocksDB store. */
    private static void streams(String name, String guarantee, String protocol) {
        Properties p = new Properties();
        p.put("application.id", name);
        p.put("bootstrap.servers", bootstrap);
        p.put("state.dir", directory);
        p.put("processing.guarantee", guarantee);
        p.put("group.protocol", protocol);
        p.put("commit.interval.ms", 200);
        // The applications are idle most of the time, and a record ends a poll at once.
        p.put("poll.ms", 500);
        p.put("repartition.purge.interval.ms", 200);
        p.put("statestore.cache.max.bytes", 0);
        p.put("default.key.serde", Serdes.StringSerde.class);
        p.put("default.value.serde", Serdes.StringSerde.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(name + "-in")
            .groupBy((key, value) -> value.substring(value.length() - 1))
            .count()
            .toStream()
            .mapValues((digit, count) -> digit + "=" + count)
            .to(name + "-out");
        KafkaStreams streams = new KafkaStreams(builder.build(), p);
        if (protocol.equals("streams")) {
            replaceThreadOnce(streams);
        }
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }

    /**
     * Follows the manual. If a member of a streams group is fenced while it unsubscribes, the client
     * ends its next subscription too, and its thread fails. That also happens on Kafka.
     */
    private static void replaceThreadOnce(KafkaStreams streams) {
        AtomicBoolean wasReplaced = new AtomicBoolean();
        streams.setUncaughtExceptionHandler(error -> {
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            // The exception depends on how far the member had rejoined.
            boolean isLostSubscription = cause instanceof IllegalArgumentException
                || cause instanceof InvalidRequestException;
            boolean replaces = isLostSubscription && !wasReplaced.getAndSet(true);
            return replaces ? REPLACE_THREAD : SHUTDOWN_CLIENT;
        });
    }

    private static void copier(String name) {
        TransactionalMessageCopier.main(String.format(
            "--broker-list %2$s --input-topic %1$s-in --input-partition 0 --output-topic %1$s-out --transactional-id %1$s "
                + "--consumer-group %1$s --transaction-size 20 --enable-random-aborts --group-mode --use-group-metadata",
            name, bootstrap).split(" "));
    }

    private static void consumer(String name, String protocol) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", name, "group.protocol", protocol,
            "auto.offset.reset", "earliest", "enable.auto.commit", false);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer()); var producer = producer()) {
            consumer.subscribe(List.of(name + "-in"));
            while (true) {
                if (forward(consumer.poll(POLL), producer, name)) {
                    consumer.commitAsync();
                }
            }
        }
    }

    private static void shareConsumer(String name) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", name);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer()); var producer = producer()) {
            consumer.subscribe(List.of(name + "-in"));
            while (true) {
                if (forward(consumer.poll(POLL), producer, name)) {
                    consumer.commitSync();
                }
            }
        }
    }

    private static KafkaProducer<String, String> producer() {
        return new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap), new StringSerializer(), new StringSerializer());
    }

    /** Returns whether there were any records. */
    private static boolean forward(ConsumerRecords<String, String> records, KafkaProducer<String, String> producer, String name) throws Exception {
        List<Future<?>> sent = new ArrayList<>();
        records.forEach(r -> sent.add(producer.send(new ProducerRecord<>(name + "-out", r.partition(), r.key(), r.value()))));
        for (Future<?> future : sent) {
            future.get();
        }
        return !sent.isEmpty();
    }

    /** Its connectors are created through the REST API, and are then in the config topic. */
    private static void connectWorker(String name, String exactlyOnce, String port) {
        Map<String, String> p = new HashMap<>();
        p.put("bootstrap.servers", bootstrap);
        p.put("group.id", name);
        p.put("listeners", "http://127.0.0.1:" + port);
        p.put("exactly.once.source.support", exactlyOnce);
        p.put("plugin.discovery", "service_load");
        p.put("key.converter", "org.apache.kafka.connect.storage.StringConverter");
        p.put("value.converter", "org.apache.kafka.connect.storage.StringConverter");
        p.put("offset.flush.interval.ms", "500");
        p.put("offset.storage.partitions", "2");
        p.put("status.storage.partitions", "2");
        for (String store : List.of("config", "offset", "status")) {
            p.put(store + ".storage.topic", name + "-" + store);
            p.put(store + ".storage.replication.factor", "-1");
        }
        new ConnectDistributed().startConnect(p);
        // Jetty's hook races with Connect's, which stops the same server, and can leave that one waiting forever.
        Runtime.getRuntime().removeShutdownHook(ShutdownThread.getInstance());
    }
}
