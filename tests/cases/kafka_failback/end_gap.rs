//! Kafka's log ends with offsets that have no batch, as after compaction has removed the last one.

use std::fs::File;

use tarn_tests::kafka::Kafka;

use super::salvage::exported;
use super::tables::put;
use super::*;

const TOPIC: &str = "table";
const LOG_END: i64 = 10;

#[test]
fn a_salvage_and_a_failback_pass_a_gap_at_the_end_of_kafkas_log() {
    let mut kafka = Kafka::start();
    let tarn = Tarn::start();
    let production = kafka.cluster();
    production.create_topic(TOPIC, 1, json!({"cleanup.policy": "compact"}));
    put(&production, TOPIC, "a=mirrored b=mirrored");
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    mirror_and_fail_over(&production, &tarn, TOPIC, 1);
    put(&production, TOPIC, "c=lost");
    put(&tarn.cluster(), TOPIC, "d=new");

    // Kafka takes the base offset of an empty last segment for its log end offset.
    kafka.stop();
    let segment = format!("{LOG_END:020}.log");
    File::create(kafka.partition_dir(TOPIC, 0).join(segment)).unwrap();
    kafka.restart();

    // The second run finds the file of the first one, which covers the gap.
    for new_records in [1, 0] {
        let report = run_at(&tarn.bootstrap(), "salvage m --all", 3);
        assert_eq!(report["newRecords"], new_records, "{report:#}");
        let message = report["error"]["message"].to_string();
        assert!(message.contains("has removed 7 offsets"), "{message}");
    }
    assert_eq!(exported(&tarn.cluster(), TOPIC, 0), [2]);

    let report = copy(&tarn, "--all --reconcile-tables");
    let partition = &report["partitions"][0];
    assert_eq!(partition["kafkaOnlyRecords"], 1, "{report:#}");
    assert_eq!(partition["differingKeys"], 1, "{report:#}");
    let records = read(&production, TOPIC, 0, true);
    let offsets = Vec::from_iter(records.iter().map(|record| record.0));
    assert_eq!(offsets, [0, 1, 2, LOG_END]);
}
