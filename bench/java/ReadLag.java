// Measures the lag of the records that KeyedProduce sends, with the Java consumer. On Linux,
// System.nanoTime() is the same clock in all processes.
// Reads one command per line and prints one line for each:
//   open BOOTSTRAP TOPIC   starts to consume all partitions from their ends
//   reset                  discards the lags so far
//   close COUNT            waits until COUNT records were consumed since open, then prints the p50
//                          and the p99 lag in ms

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.LongStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class ReadLag {
    private static volatile long countedFrom;
    private static volatile long expected;
    private static CompletableFuture<long[]> sortedLags;

    public static void main(String[] args) throws Exception {
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            System.out.println(switch (words[0]) {
                case "open" -> open(words[1], words[2]);
                case "reset" -> reset();
                case "close" -> close(Long.parseLong(words[1]));
                default -> throw new IllegalArgumentException(line);
            });
        }
    }

    private static String open(String bootstrap, String topic) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var partitions = consumer.partitionsFor(topic).stream()
            .map(it -> new TopicPartition(topic, it.partition())).toList();
        consumer.assign(partitions);
        consumer.seekToEnd(partitions);
        partitions.forEach(consumer::position);
        countedFrom = Long.MAX_VALUE;
        expected = Long.MAX_VALUE;
        sortedLags = CompletableFuture.supplyAsync(() -> consume(consumer));
        return "";
    }

    private static long[] consume(KafkaConsumer<byte[], byte[]> consumer) {
        LongStream.Builder lags = LongStream.builder();
        try (consumer) {
            for (long count = 0; count < expected; ) {
                var records = consumer.poll(Duration.ofMillis(100));
                long now = System.nanoTime();
                count += records.count();
                for (var record : records) {
                    long scheduled = ByteBuffer.wrap(record.value()).getLong();
                    if (scheduled >= countedFrom) {
                        lags.add(now - scheduled);
                    }
                }
            }
        }
        return lags.build().sorted().toArray();
    }

    private static String reset() {
        countedFrom = System.nanoTime();
        return "";
    }

    private static String close(long count) throws Exception {
        expected = count;
        long[] sorted = sortedLags.get(60, TimeUnit.SECONDS);
        return sorted[sorted.length / 2] / 1e6 + " " + sorted[(int) (sorted.length * 0.99)] / 1e6;
    }
}
