// Uses Debezium's schema history as a connector does: creates or recovers it, and then adds to it.
// Arguments: bootstrap servers, topic, statements to add. It prints the recovered statements.

import io.debezium.config.Configuration;
import io.debezium.relational.history.SchemaHistoryListener;
import io.debezium.storage.kafka.history.KafkaSchemaHistory;
import java.util.Map;

public final class DebeziumHistory extends KafkaSchemaHistory {
    public static void main(String[] args) throws Exception {
        Configuration config = Configuration.create()
            .with(BOOTSTRAP_SERVERS, args[0])
            .with(TOPIC, args[1])
            .with(NAME, "history")
            .build();
        DebeziumHistory history = new DebeziumHistory();
        history.configure(config, null, SchemaHistoryListener.NOOP, true);
        history.start();
        if (history.storageExists()) {
            history.recoverRecords(record -> System.out.println(record.document().getString("ddl")));
        } else {
            history.initializeStorage();
        }
        for (int i = 2; i < args.length; i++) {
            history.record(Map.of("server", "db"), Map.of("position", args[i]), "db", args[i]);
        }
        history.stop();
    }
}
