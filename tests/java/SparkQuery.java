// Runs a Structured Streaming query until it has read a topic to its end, and prints each value.
// Arguments: bootstrap servers, topic, checkpoint directory. It continues from the checkpoint.

import org.apache.spark.api.java.function.VoidFunction2;
import org.apache.spark.sql.Dataset;
import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;

public final class SparkQuery {
    public static void main(String[] args) throws Exception {
        SparkSession spark = SparkSession.builder()
            .master("local[1]")
            .config("spark.ui.enabled", false)
            .config("spark.driver.host", "127.0.0.1")
            .config("spark.driver.bindAddress", "127.0.0.1")
            .getOrCreate();
        VoidFunction2<Dataset<Row>, Long> print = (batch, number) ->
            batch.collectAsList().forEach(row -> System.out.println(row.getString(0)));
        var query = spark.readStream()
            .format("kafka")
            .option("kafka.bootstrap.servers", args[0])
            .option("subscribe", args[1])
            .option("startingOffsets", "earliest")
            .load()
            .selectExpr("CAST(value AS STRING)")
            .writeStream()
            .option("checkpointLocation", args[2])
            .foreachBatch(print)
            .start();
        query.processAllAvailable();
        query.stop();
        spark.stop();
    }
}
