// A Flink cluster in one JVM that runs exactly-once copy jobs. It extends the commands of Driver.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import org.apache.flink.api.common.JobID;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.runtime.jobgraph.JobGraph;
import org.apache.flink.runtime.minicluster.MiniCluster;
import org.apache.flink.runtime.minicluster.MiniClusterConfiguration;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.kafka.clients.admin.Admin;

public final class FlinkJobs {
    private static final int PARALLELISM = 2;
    private static MiniCluster cluster;
    private static int taskManager;

    public static void main(String[] args) throws Exception {
        Driver.serve(args, FlinkJobs::run);
    }

    private static void run(JsonNode c, ObjectNode answer, Admin admin) throws Exception {
        String op = c.get("op").asText(), dir = c.path("dir").asText();
        switch (op) {
            case "flink_start" -> start(dir);
            case "job_submit" ->
                answer.put("job", cluster.submitJob(copy(c)).get().getJobID().toString());
            case "job_status" -> status(job(c), answer);
            case "task_manager_replace" -> replaceTaskManager();
            case "job_stop" -> answer.put("savepoint", cluster
                .stopWithSavepoint(job(c), "file://" + dir, false, SavepointFormatType.CANONICAL)
                .get());
            default -> throw new IllegalArgumentException("unknown op " + op);
        }
    }

    private static JobID job(JsonNode c) {
        return JobID.fromHexString(c.get("job").asText());
    }

    private static void start(String dir) throws Exception {
        System.setProperty("java.io.tmpdir", dir);
        Configuration config = new Configuration();
        config.setString("io.tmp.dirs", dir);
        config.setString("web.tmpdir", dir);
        config.setString("rest.bind-port", "0");
        for (String key : new String[] {"rest.address", "rest.bind-address", "taskmanager.host",
            "taskmanager.bind-host", "jobmanager.rpc.address", "jobmanager.bind-host"}) {
            config.setString(key, "127.0.0.1");
        }
        config.setString("taskmanager.memory.network.min", "8m");
        config.setString("taskmanager.memory.network.max", "8m");
        config.setString("heartbeat.timeout", "10 min");
        config.setString("execution.checkpointing.num-retained", "1000");
        cluster = new MiniCluster(new MiniClusterConfiguration.Builder()
            .setConfiguration(config)
            .setCommonBindAddress("127.0.0.1")
            .setNumSlotsPerTaskManager(PARALLELISM)
            .build());
        cluster.start();
    }

    /**
     * Fails the running job at once. Cancelling it would wait a minute for an unreachable broker,
     * and then fail the task manager.
     */
    private static void replaceTaskManager() throws Exception {
        cluster.terminateTaskManager(taskManager++);
        while (cluster.requestClusterOverview().get().getNumTaskManagersConnected() > 0) {
            Thread.sleep(20);
        }
        // The sink rejects a prefix that another task of this JVM still uses.
        for (Thread thread : Thread.getAllStackTraces().keySet()) {
            while (thread.getName().startsWith("Source: input") && thread.isAlive()) {
                thread.interrupt();
                thread.join(100);
            }
        }
        cluster.startTaskManager();
    }

    private static void status(JobID job, ObjectNode answer) throws Exception {
        var state = cluster.getJobStatus(job).get();
        answer.put("state", state.name());
        if (state.isGloballyTerminalState()) {
            cluster.requestJobResult(job).get().getSerializedThrowable()
                .ifPresent(cause -> answer.put("failure", cause.getFullStringifiedStackTrace()));
        }
    }

    private static JobGraph copy(JsonNode c) {
        Configuration config = new Configuration();
        config.setString("parallelism.default", String.valueOf(PARALLELISM));
        config.setString("restart-strategy.type", "none");
        config.setString("execution.checkpointing.interval", "500 ms");
        config.setString("execution.checkpointing.min-pause", "200 ms");
        config.setString("execution.checkpointing.dir", "file://" + c.get("dir").asText());
        config.setString("execution.checkpointing.create-subdir", "false");
        config.setString(
            "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");
        if (c.hasNonNull("restore")) {
            config.setString("execution.state-recovery.path", c.get("restore").asText());
        }
        var environment = new StreamExecutionEnvironment(config);
        environment.fromSource(source(c), WatermarkStrategy.noWatermarks(), "input").uid("input")
            .sinkTo(sink(c)).uid("output");
        return environment.getStreamGraph().getJobGraph();
    }

    private static KafkaSource<String> source(JsonNode c) {
        return KafkaSource.<String>builder()
            .setBootstrapServers(c.get("brokers").asText())
            .setTopics(c.get("input").asText())
            .setGroupId(c.get("name").asText())
            .setStartingOffsets(OffsetsInitializer.earliest())
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
    }

    /** The value is also the key, so that a transaction spans the partitions of the output. */
    private static KafkaSink<String> sink(JsonNode c) {
        return KafkaSink.<String>builder()
            .setBootstrapServers(c.get("brokers").asText())
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic(c.get("output").asText())
                .setKeySerializationSchema(new SimpleStringSchema())
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(c.get("name").asText())
            .setTransactionNamingStrategy(
                TransactionNamingStrategy.valueOf(c.get("naming").asText()))
            .setProperty("transaction.timeout.ms", c.get("transactionTimeoutMs").asText())
            .build();
    }
}
