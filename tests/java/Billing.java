// The applications of the runbook case, which keep running while their bootstrap name moves.
// The argument is a file of client properties. It runs until it is terminated or its standard input ends.

import java.io.FileReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Billing {
    private static final Duration POLL = Duration.ofMillis(200);
    private static final Properties COMMON = new Properties();
    private static volatile boolean running = true;

    public static void main(String[] args) throws Exception {
        try (FileReader file = new FileReader(args[0])) {
            COMMON.load(file);
        }
        List<Thread> threads = new ArrayList<>();
        threads.add(new Thread(Billing::bill));
        threads.add(new Thread(() -> read("member", Map.of("group.id", "shipping"))));
        threads.add(new Thread(() -> read("assigned", Map.of())));
        threads.add(new Thread(() -> read("no-rebootstrap", Map.of("metadata.recovery.strategy", "none"))));
        threads.forEach(Thread::start);
        // Consumers leave their groups when they close.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            running = false;
            for (Thread thread : threads) {
                try {
                    thread.join();
                } catch (InterruptedException e) {
                    return;
                }
            }
        }));
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    /** Writes an invoice and a ledger entry for each order, exactly once. After an error it creates a new producer and rewinds. */
    private static void bill() {
        try (var consumer = consumer(Map.of("group.id", "billing", "enable.auto.commit", "false"))) {
            consumer.subscribe(List.of("orders"));
            while (running) {
                var producer = new KafkaProducer<>(with(Map.of("transactional.id", "billing-1")), new StringSerializer(), new StringSerializer());
                try {
                    producer.initTransactions();
                    consumer.committed(consumer.assignment()).forEach(consumer::seek);
                    while (running) {
                        consumer.poll(POLL).forEach(order -> bill(order, consumer, producer));
                    }
                } catch (KafkaException e) {
                    System.out.println("billing failed: " + e + ", caused by " + e.getCause());
                } finally {
                    producer.close(Duration.ZERO);
                }
            }
        }
    }

    private static void bill(ConsumerRecord<String, String> order, KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>("invoices", order.value()));
        producer.send(new ProducerRecord<>("ledger", order.value()));
        var offsets = Map.of(new TopicPartition(order.topic(), order.partition()), new OffsetAndMetadata(order.offset() + 1));
        producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
        producer.flush();
        producer.commitTransaction();
    }

    /** Prints each invoice after the name of the reader. */
    private static void read(String name, Map<String, String> config) {
        try (var consumer = consumer(config)) {
            if (config.containsKey("group.id")) {
                consumer.subscribe(List.of("invoices"));
            } else {
                consumer.assign(List.of(new TopicPartition("invoices", 0)));
            }
            while (running) {
                consumer.poll(POLL).forEach(invoice -> System.out.println(name + " read " + invoice.value()));
            }
        }
    }

    private static KafkaConsumer<String, String> consumer(Map<String, String> config) {
        Properties properties = with(config);
        properties.putAll(Map.of("auto.offset.reset", "earliest", "isolation.level", "read_committed", "auto.commit.interval.ms", "200",
            "session.timeout.ms", "10000", "heartbeat.interval.ms", "1000"));
        return new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
    }

    private static Properties with(Map<String, String> config) {
        Properties properties = new Properties();
        properties.putAll(COMMON);
        properties.putAll(config);
        return properties;
    }
}
