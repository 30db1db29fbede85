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
use super::failback::{self, KAFKA_SETTINGS, assert_copied, content_from, failback, read, tool};
use super::fixtures::{self, SEVENTH, keep_history, open, start_former};
use super::subcommands::Tool;
use super::{finalize, former_program};
use crate::archive::delete_records;
use crate::archive::undo::{await_config, numbered, table, values, write};
use crate::fixture::{await_stable, leave_open};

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

/// Returns Kafka, Tarn and the recorded values.
fn open_clusters() -> (Kafka, Tarn, Value) {
    let recorded = fixtures::read_json(SEVENTH, "unfinished");
    let data = fixtures::unpack(SEVENTH, "unfinished-kafka");
    let kafka = Kafka::start_on(data, &KAFKA_SETTINGS);
    let address = kafka.bootstrap();
    // The stored address may belong to another process by now.
    let allowed = [("mirror.source.allowed.addresses", address.as_str())];
    let settings = [&SETTINGS[..], &allowed].concat();
    let node = open(SEVENTH, "unfinished-tarn", &settings);
    for mirror in [RETURNED, "undone"] {
        let moved = format!("config {mirror} --set bootstrap.servers={address}");
        tool(&node, &kafka).json(&moved);
    }
    (kafka, node, recorded)
}

fn end_transaction(cluster: &Cluster, operation: &str) {
    cluster.call(operation, json!({"name": cluster.bootstrap}));
    cluster.call("producer_close", json!({"name": cluster.bootstrap}));
    await_stable(cluster, RETURNED, 0);
}

fn assert_mirrored(node: &Tarn, kafka: &Kafka) {
    node.await_caught_up(&kafka.cluster(), RETURNED, 3, SETTLE_LIMIT);
    for partition in 0..3 {
        let [here, there] =
            [node.port(), kafka.port()].map(|port| read(port, RETURNED, partition, true));
        assert_eq!(content_from(&here, 0), content_from(&there, 0));
    }
}

#[test]
fn a_failback_of_the_seventh_release_copies_later_records_once_the_upgrade_is_finalized() {
    let (kafka, mut node, recorded) = open_clusters();
    let (source, standby) = (kafka.cluster(), node.cluster());
    let tool = tool(&node, &kafka);
    let end = standby.end_offset(RETURNED, 0);
    standby.produce_many(RETURNED, 1, 2, 9, json!({}));
    for options in [" --dry-run", ""] {
        let output = tool.run(&(failback(RETURNED) + options));
        let is_explained = output.stderr.contains("tarn features upgrade");
        assert!(output.code == 1 && is_explained, "{output:?}");
    }
    assert_copied(&kafka, RETURNED, &recorded);

    // Only a new run makes the cutover.
    finalize(&node);
    standby.produce_many(RETURNED, 1, 1, 10, json!({}));
    source.produce_many(RETURNED, 1, 1, 11, json!({}));
    let [on_tarn, on_kafka] = [node.port(), kafka.port()].map(|it| read(it, RETURNED, 0, true));
    let report = tool.json(&failback(RETURNED));
    assert_eq!([&report["cutOver"], &report["resumed"]], [true; 2]);
    let expected = [content_from(&on_kafka, 0), content_from(&on_tarn, end)].concat();
    let returned = read(kafka.port(), RETURNED, 0, true);
    assert_eq!(content_from(&returned, 0), expected);
    assert_mirrored(&node, &kafka);
    node.check_healthy();
}

#[test]
fn a_failback_of_the_seventh_release_resumes_and_its_undo_of_a_table_ends() {
    let (kafka, mut node, recorded) = open_clusters();
    let (source, standby) = (kafka.cluster(), node.cluster());
    finalize(&node);
    assert_copied(&kafka, RETURNED, &recorded);
    // A late abort on Tarn is nothing to copy, so the applications on Kafka keep running.
    leave_open(&standby, RETURNED, &standby.bootstrap, 1);
    end_transaction(&standby, "txn_abort");
    let copied = read(kafka.port(), RETURNED, 0, true).len();
    leave_open(&source, RETURNED, &source.bootstrap, 1);
    let report = tool(&node, &kafka).json(&failback(RETURNED));
    assert_eq!([&report["verified"], &report["resumed"]], [true; 2]);
    end_transaction(&source, "txn_commit");
    assert_eq!(read(kafka.port(), RETURNED, 0, true).len(), copied + 1);
    assert_mirrored(&node, &kafka);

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
