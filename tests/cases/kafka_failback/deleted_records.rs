//! Kafka's log starts inside a batch. A fetch still returns the deleted records of that batch.

use tarn_tests::kafka::Kafka;

use super::tables::put;
use super::*;

#[test]
fn deleted_records_are_not_counted() {
    let kafka = Kafka::shared();
    let (production, tarn) = (kafka.cluster(), Tarn::start());
    let topic = unique("table");
    production.create_topic(&topic, 1, json!({"cleanup.policy": "compact,delete"}));
    put(&production, &topic, "x=mirrored");
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    mirror_and_fail_over(&production, &tarn, &topic, 1);

    let records = json!([{"key": "a", "value": "deleted"}, {"key": "b", "value": "kept"}]);
    let props = json!({"linger.ms": "60000"});
    let request = json!({"topic": topic, "records": records, "props": props});
    production.call("produce", request);
    assert_eq!(crate::fixture::batches(kafka, &topic, 0).len(), 2);
    production.call("delete_records", json!({"topic": topic, "before": 2}));
    put(&tarn.cluster(), &topic, "a=new");

    let report = copy(&tarn, "--all --reconcile-tables");
    let partition = &report["partitions"][0];
    let figures = ["kafkaOnlyFrom", "kafkaOnlyRecords"].map(|field| &partition[field]);
    assert_eq!(figures, [2, 1], "{report:#}");
    let records = read(&production, &topic, 0, true);
    let offsets = Vec::from_iter(records.iter().map(|record| record.0));
    assert_eq!(offsets, [2, 3]);
}
