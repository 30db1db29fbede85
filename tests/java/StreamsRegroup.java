// One instance each of two stateful Kafka Streams applications with group.protocol=streams, named after their guarantees.
// They regroup the numbers in "in" by their last digit, and write "digit count distinct" to the topic with their name.
// Arguments: the bootstrap address, the state directory and a name for the instance. SIGTERM makes it leave the groups.

import java.math.BigInteger;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

public class StreamsRegroup {
    // The state is "count set", with the set of numbers as a bit mask.
    static String add(String digit, String number, String state) {
        String[] parts = state.split(" ");
        return (Long.parseLong(parts[0]) + 1) + " " + new BigInteger(parts[1]).setBit(Integer.parseInt(number));
    }

    static KafkaStreams start(String guarantee, String[] args) {
        Properties p = new Properties();
        p.put("application.id", guarantee);
        p.put("processing.guarantee", guarantee);
        p.put("group.protocol", "streams");
        p.put("bootstrap.servers", args[0]);
        p.put("state.dir", args[1]);
        p.put("application.server", args[2] + ":1");
        p.put("replication.factor", 3);
        p.put("commit.interval.ms", 200);
        p.put("producer.transaction.timeout.ms", 30000);
        p.put("statestore.cache.max.bytes", 0);
        p.put("default.key.serde", Serdes.StringSerde.class);
        p.put("default.value.serde", Serdes.StringSerde.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("in")
            .groupBy((key, number) -> number.substring(number.length() - 1))
            .aggregate(() -> "0 0", StreamsRegroup::add, Materialized.as(Stores.inMemoryKeyValueStore("numbers")))
            .toStream()
            .mapValues((digit, state) -> digit + " " + state.split(" ")[0] + " " + new BigInteger(state.split(" ")[1]).bitCount())
            .to(guarantee);
        KafkaStreams streams = new KafkaStreams(builder.build(), p);
        streams.start();
        return streams;
    }

    public static void main(String[] args) throws Exception {
        List<KafkaStreams> all = List.of(start("at_least_once", args), start("exactly_once_v2", args));
        Runtime.getRuntime().addShutdownHook(new Thread(() -> all.forEach(streams ->
            streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP)))));
        // Prints the active and standby partitions of each instance, as interactive queries see them.
        for (String last = ""; ; Thread.sleep(200)) {
            List<String> hosts = new ArrayList<>();
            try {
                all.forEach(streams -> streams.metadataForAllStreamsClients().forEach(it ->
                    hosts.add(it.host() + "=" + it.topicPartitions().size() + "+" + it.standbyTopicPartitions().size())));
            } catch (RuntimeException notRunning) {
                continue;
            }
            hosts.sort(null);
            if (!last.equals(last = "hosts " + hosts)) System.out.println(last);
        }
    }
}
