//! Work on Apache Kafka that an earlier release left between two steps, and this one finishes.
//!
//! * Mirror `returned` has finished the failback that the module `failback` describes, but has not
//!   resumed mirroring.
//! * Mirror `undone` has returned a part of the deleted records of the compacted topic `table`,
//!   whose compaction is paused. An application has since written one of the other keys.

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Scratch;
use tarn_tests::tarn::Tarn;

use super::copies::{
    LARGE_BYTES, LARGE_KEY, MIN_LAG, SETTINGS, SUFFICIENT_LIMIT, UNDONE_CONFIGS, interrupt_undo,
    next_point, old_values, write_old_values,
};
use super::failback::{self, KAFKA_SETTINGS, failback, finish_and_resume, tool};
use super::fixtures::{self, SEVENTH, keep_history, open, start_former};
use super::former_program;
use super::subcommands::Tool;
use crate::archive::delete_records;
use crate::archive::undo::{await_config, numbered, table, values, write};

const RETURNED: &str = "returned";
const TABLE: &str = "table";
const OWN_MIN_LAG: &str = "60000";
const NEWER_KEY: u32 = 8;
/// Tombstones are kept for 100 years, so that the age of the archives does not matter to an undo.
const TOMBSTONE_RETENTION_MS: &str = "3153600000000";

fn min_lag(source: &Cluster) -> Value {
    source.call("topic_config", json!({"topic": TABLE}))["configs"][MIN_LAG].take()
}

fn finish_undo(node: &Tarn, kafka: &Kafka, undo: &str) {
    let source = &kafka.cluster();
    assert_ne!(min_lag(source), OWN_MIN_LAG);
    let mut expected = old_values(LARGE_BYTES);
    expected[NEWER_KEY as usize] = format!("new {NEWER_KEY}");
    let mut returned = old_values(LARGE_BYTES);
    returned.remove(NEWER_KEY as usize);
    // The second run must append nothing.
    for _ in 0..2 {
        tool(node, kafka).json(undo);
        assert_eq!(table(source, TABLE), expected);
        assert_eq!(values(source, TABLE, "old"), returned);
    }
    await_config(source, TABLE, MIN_LAG, OWN_MIN_LAG);
    node.await_caught_up(source, TABLE, 1, SETTLE_LIMIT);
    assert_eq!(table(&node.cluster(), TABLE), expected);
    let topics = node.cluster().call("list_topics", json!({}));
    assert!(!topics.to_string().contains("tarn-undo"), "{topics}");
}

#[test]
fn a_failback_of_the_seventh_release_resumes_and_its_undo_of_a_table_ends() {
    let recorded = fixtures::read_json(SEVENTH, "unfinished");
    let data = fixtures::unpack(SEVENTH, "unfinished-kafka");
    let kafka = Kafka::start_on(data, &KAFKA_SETTINGS);
    let address = kafka.bootstrap();
    // The stored address may belong to another process by now.
    let allowed = [("mirror.source.allowed.addresses", address.as_str())];
    let settings = [&SETTINGS[..], &allowed].concat();
    let mut node = open(SEVENTH, "unfinished-tarn", &settings);
    for mirror in [RETURNED, "undone"] {
        let moved = format!("config {mirror} --set bootstrap.servers={address}");
        tool(&node, &kafka).json(&moved);
    }
    finish_and_resume(&node, &kafka, RETURNED, &recorded);
    finish_undo(&node, &kafka, recorded["tableUndo"].as_str().unwrap());
    node.check_healthy();
}

/// Returns the command that has stopped.
fn begin_undo(tool: &Tool<'_>, source: &Cluster) -> String {
    let configs = json!({"cleanup.policy": "compact,delete", "retention.ms": "-1",
        "delete.retention.ms": TOMBSTONE_RETENTION_MS, MIN_LAG: OWN_MIN_LAG,
        "max.message.bytes": SUFFICIENT_LIMIT.to_string()});
    source.create_topic(TABLE, 1, configs);
    write_old_values(source, TABLE);
    let address = &tool.source;
    tool.json(&format!(
        "create undone --source {address} {UNDONE_CONFIGS}"
    ));
    tool.json(&format!("add undone {TABLE}"));
    tool.node.await_caught_up(source, TABLE, 1, SETTLE_LIMIT);
    let undo = format!("undo undone {TABLE} --since {} --yes", next_point(tool));

    let end = source.end_offset(TABLE, 0);
    delete_records(source, TABLE, 0, end);
    let standby = tool.node.cluster();
    standby.await_start_offset(TABLE, 0, end, SETTLE_LIMIT);
    interrupt_undo(tool, source, TABLE, &undo);
    assert_eq!(table(source, TABLE), numbered("old", 0..LARGE_KEY));
    assert_ne!(min_lag(source), OWN_MIN_LAG);
    write(source, TABLE, "new", NEWER_KEY..NEWER_KEY + 1);
    tool.node.await_caught_up(source, TABLE, 1, SETTLE_LIMIT);
    undo
}

#[test]
#[ignore = "rewrites a part of tests/releases/$TARN_TEST_RELEASE with TARN_TEST_FORMER_BIN"]
fn record() {
    let release = fixtures::release_to_record();
    let mut kafka = Kafka::start_with(KAFKA_CURRENT, &KAFKA_SETTINGS);
    let mut node = start_former(Scratch::new("unfinished"), &SETTINGS);
    let tool = Tool {
        program: former_program(),
        ..tool(&node, &kafka)
    };
    let partitions = failback::populate(&tool, &kafka, RETURNED);
    let report = tool.json(&failback(RETURNED));
    assert_eq!([&report["verified"], &report["resumed"]], [true, false]);
    let recorded = json!({
        RETURNED: {"partitions": partitions},
        "tableUndo": begin_undo(&tool, &kafka.cluster()),
    });
    keep_history(&node);
    node.stop();
    kafka.stop();
    fixtures::archive(&release, "unfinished-tarn", node.dir());
    let kafka_dir = kafka.data_dir();
    fixtures::archive(&release, "unfinished-kafka", kafka_dir.parent().unwrap());
    fixtures::write_json(&release, "unfinished", &recorded);
}
