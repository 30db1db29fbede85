// A stateful Kafka Streams application with exactly_once_v2: writes the running count of each key of "in" to "out".
// Arguments: the bootstrap address and the state directory. It runs until it is killed.

import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

public class StreamsCount {
    public static void main(String[] args) throws Exception {
        Properties p = new Properties();
        p.put("application.id", "count");
        p.put("bootstrap.servers", args[0]);
        p.put("state.dir", args[1]);
        p.put("processing.guarantee", "exactly_once_v2");
        p.put("statestore.cache.max.bytes", 0);
        p.put("default.key.serde", Serdes.StringSerde.class);
        p.put("default.value.serde", Serdes.StringSerde.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("in")
            .groupByKey()
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .mapValues((key, count) -> key + "=" + count)
            .to("out");
        new KafkaStreams(builder.build(), p).start();
    }
}
