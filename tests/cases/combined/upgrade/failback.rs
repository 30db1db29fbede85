//! Failbacks to Apache Kafka that an earlier release began, and this one finishes.
//!
//! Each mirror has a topic of its name. When the failback was interrupted:
//! * Partition 0 had records that only Kafka has. Its checkpoint announced a batch that Kafka has.
//! * Partition 1's checkpoint announced a batch that Kafka rejected. Tarn has since deleted the
//!   copied records, so the progress cannot be rebuilt without the checkpoint.
//! * Nothing of partition 2 was copied.

use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{Process, Scratch};
use tarn_tests::raw::{self, Topic};
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use super::fixtures::{self, FOURTH, THIRD, keep_history, open, start_former};
use super::subcommands::Tool;
use super::{LATEST_FORMAT, finalize, format_level, former_program};
use crate::fixture::{leave_open, three_transactions};
use crate::kafka_failback::stages::{assert_rejects_writes, kill_after_cutover};
use crate::quotas::connect;
use crate::security::acls::call_until;

/// Named by when their failback ends, relative to a restart after the upgrade.
const MIRRORS: [&str; 3] = ["before", "across", "after"];
const PARTITIONS: i32 = 3;
/// Of each partition.
const MIRRORED_RECORDS: usize = 2;
pub(super) const KAFKA_SETTINGS: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "1"),
    ("offsets.retention.minutes", "2147483647"),
    ("metadata.max.idle.interval.ms", "0"),
];
pub(super) const TARN_SETTINGS: (&str, &str) = ("transaction.state.log.num.partitions", "1");

pub(super) struct Record {
    pub(super) offset: i64,
    /// The timestamp, key, value and headers.
    pub(super) content: String,
}

pub(super) fn read(port: u16, topic: &str, partition: i32, committed: bool) -> Vec<Record> {
    let topic = Topic::Name(topic.into());
    let lines = wait::until(SETTLE_LIMIT, "the partition is readable", || {
        raw::consume(port, &topic, partition, committed).map_err(|error| error.to_string())
    });
    parse_records(&lines)
}

pub(super) fn parse_records(lines: &[String]) -> Vec<Record> {
    let parse = |line: &String| {
        let fields = Vec::from_iter(line.splitn(3, ':'));
        Record {
            offset: fields[1].parse().unwrap(),
            content: fields[2].to_owned(),
        }
    };
    lines.iter().map(parse).collect()
}

pub(super) fn content_from(records: &[Record], offset: i64) -> Vec<&str> {
    let records = records.iter().filter(|record| record.offset >= offset);
    records.map(|record| record.content.as_str()).collect()
}

pub(super) fn failback(mirror: &str) -> String {
    format!("failback {mirror} --all --quiet-period 0s --yes")
}

/// The choices that this release needs. The group of each mirror has read on Tarn, and the recorded
/// Kafka had a higher `message.max.bytes`, which the failover has set on Tarn's topics.
fn choices(mirror: &str) -> String {
    format!(" --skip-lost {mirror} --copy-configs=false")
}

pub(super) fn skipping_failback(mirror: &str) -> String {
    failback(mirror) + &choices(mirror)
}

/// The recorded queries, each failback with those choices. A failback now always resumes mirroring,
/// and has no late records.
pub(super) fn with_choices(queries: &Value) -> Value {
    let mut queries = queries.clone();
    for query in queries.as_array_mut().unwrap() {
        let command = query["command"].as_str().unwrap();
        let Some(arguments) = command.strip_prefix("failback ") else {
            continue;
        };
        let choice = choices(arguments.split(' ').next().unwrap());
        query["command"] = (command.replace(" --resume-mirroring", "") + &choice).into();
        if let Some(Value::String(line)) = query.pointer_mut("/stdout/plan/command") {
            *line = line.replace(" --json", &format!("{choice} --json"));
        }
        if let Some(Value::Object(resumption)) = query.pointer_mut("/stdout/resumption") {
            resumption.retain(|name, _| !name.starts_with("late"));
        }
    }
    queries
}

pub(super) fn tool<'a>(node: &'a Tarn, kafka: &Kafka) -> Tool<'a> {
    Tool {
        program: program(),
        node,
        source: kafka.bootstrap(),
    }
}

/// Kafka has every record exactly once, and the group continues at its first unread record.
pub(super) fn assert_copied(kafka: &Kafka, mirror: &str, recorded: &Value) {
    for partition in 0..PARTITIONS {
        let expected = &recorded[mirror]["partitions"][partition as usize];
        let records = read(kafka.port(), mirror, partition, false);
        let what = format!("{mirror}-{partition}");
        assert_eq!(json!(content_from(&records, 0)), expected["all"], "{what}");
        let group = json!({"group": mirror, "topic": mirror, "partition": partition});
        let committed = kafka.cluster().call("group_offset", group);
        let unread = content_from(&records, committed["offset"].as_i64().unwrap());
        assert_eq!(json!(unread), expected["unread"], "{what}");
    }
}

pub(super) fn finish_and_resume(node: &Tarn, kafka: &Kafka, mirror: &str, recorded: &Value) {
    let report = tool(node, kafka).json(&skipping_failback(mirror));
    assert_eq!([&report["verified"], &report["resumed"]], [true, true]);
    assert_copied(kafka, mirror, recorded);
    let source = kafka.cluster();
    source.produce_many(mirror, PARTITIONS, 3, 8, json!({}));
    node.await_caught_up(&source, mirror, PARTITIONS, SETTLE_LIMIT);
    for partition in 0..PARTITIONS {
        let [here, there] =
            [node.port(), kafka.port()].map(|port| read(port, mirror, partition, false));
        assert_eq!(content_from(&here, 0), content_from(&there, 0), "{mirror}");
    }
}

#[test]
fn failbacks_that_the_third_release_began_copy_every_record_once() {
    finish_failbacks(THIRD);
}

#[test]
fn failbacks_that_the_fourth_release_began_copy_every_record_once() {
    finish_failbacks(FOURTH);
}

fn finish_failbacks(release: &str) {
    let recorded = fixtures::read_json(release, "failback");
    let kafka = Kafka::start_on(fixtures::unpack(release, "failback-kafka"), &KAFKA_SETTINGS);
    let address = kafka.bootstrap();
    // The stored address may belong to another process by now.
    let allowed = ("mirror.source.allowed.addresses", address.as_str());
    let mut node = open(release, "failback-tarn", &[TARN_SETTINGS, allowed]);
    finalize(&node);
    for mirror in MIRRORS {
        let tool = tool(&node, &kafka);
        tool.json(&format!(
            "config {mirror} --set bootstrap.servers={address}"
        ));
        tool.await_queries(&with_choices(&recorded[mirror]["queries"]));
    }
    finish_and_resume(&node, &kafka, "before", &recorded);
    kill_after_cutover(&node, &skipping_failback("across"));
    assert_copied(&kafka, "across", &recorded);
    let stored = checkpoints(&node, "across");
    assert_eq!(stored[2]["start"], MIRRORED_RECORDS);
    assert_eq!(stored[2]["origin"], MIRRORED_RECORDS);
    let salvage = "salvage after --all";
    let planned = tool(&node, &kafka).json(&format!("{salvage} --dry-run"));

    node.kill();
    node.restart();
    assert_eq!(format_level(&node), LATEST_FORMAT);
    tool(&node, &kafka).await_queries(&with_choices(&recorded["after"]["queries"]));
    assert_rejects_writes(&node.cluster(), "across");
    let plan = tool(&node, &kafka).json(&(skipping_failback("after") + " --dry-run"));
    let lost = &plan["partitions"][0]["kafkaOnlyRecords"];
    let saved = tool(&node, &kafka).json(salvage);
    assert_eq!([&planned["records"], &saved["newRecords"]], [lost; 2]);
    for mirror in ["across", "after"] {
        finish_and_resume(&node, &kafka, mirror, &recorded);
    }
    node.check_healthy();
}

/// Kills the command while it waits for an open transaction, which is then committed.
fn interrupt(tool: &Tool<'_>, kafka: &Kafka, mirror: &str) {
    let (node, source, standby) = (tool.node, kafka.cluster(), tool.node.cluster());
    let produce = |partition: i32, count: u32, size: u32| {
        let records =
            json!({"topic": mirror, "partition": partition, "count": count, "size": size});
        standby.call("produce", records);
    };
    three_transactions(&standby, mirror, mirror);
    leave_open(&standby, mirror, mirror, 3);
    produce(1, 4, 8);
    let expected = [5, 4].into_iter().zip(0..);
    let ends = expected.map(|(new, partition)| source.end_offset(mirror, partition) + new);
    let ends = Vec::from_iter(ends);
    let mut command = Command::new(&tool.program);
    command.args(["mirror", "--bootstrap-server", &node.bootstrap()]);
    command.args(failback(mirror).split(' '));
    let mut running = Process::spawn("failback", command, &node.dir().join(mirror)).unwrap();
    wait::until(SETTLE_LIMIT, "a part is copied", || {
        let is_copied = ends == [0, 1].map(|partition| source.end_offset(mirror, partition));
        is_copied.then_some(()).ok_or_else(|| running.output())
    });
    running.kill();

    let limit = json!({"topic": mirror, "set": {"max.message.bytes": "300"}});
    source.call("alter_topic", limit);
    wait::until(SETTLE_LIMIT, "the limit applies", || {
        let configs = source.call("topic_config", json!({"topic": mirror}));
        let applies = configs["configs"]["max.message.bytes"] == "300";
        applies.then_some(()).ok_or(configs.to_string())
    });
    produce(1, 1, 400);
    let rejected = tool.run(&failback(mirror));
    assert_eq!(rejected.code, 1, "{rejected:?}");
    let no_limit = json!({"topic": mirror, "delete": ["max.message.bytes"]});
    source.call("alter_topic", no_limit);
    standby.call("txn_commit", json!({"name": mirror}));
    standby.call("producer_close", json!({"name": mirror}));
}

/// The checkpoints in the group `tarn-failback-MIRROR`, by partition.
fn checkpoints(node: &Tarn, mirror: &str) -> Value {
    let topic = json!({"Name": mirror, "PartitionIndexes": [0, 1, 2]});
    let request = json!({"GroupId": format!("tarn-failback-{mirror}"), "Topics": [topic]});
    let mut admin = connect(node.port(), "admin");
    let response = call_until(&mut admin, 0, "OffsetFetch", 7, request);
    let partitions = response["Topics"][0]["Partitions"].as_array().unwrap();
    let parse = |partition: &Value| {
        let metadata = partition["Metadata"].as_str().unwrap_or_default();
        serde_json::from_str::<Value>(metadata).unwrap_or_default()
    };
    partitions.iter().map(parse).collect()
}

/// Returns the records that each partition must have on Kafka after the failback, and those that
/// the group has not read.
pub(super) fn populate(tool: &Tool<'_>, kafka: &Kafka, mirror: &str) -> Value {
    let (node, source, standby) = (tool.node, kafka.cluster(), tool.node.cluster());
    source.create_topic(mirror, PARTITIONS, json!({"retention.ms": "-1"}));
    source.produce_many(mirror, PARTITIONS, 6, 8, json!({}));
    tool.json(&format!("create {mirror} --source {}", tool.source));
    tool.json(&format!("add {mirror} {mirror}"));
    node.await_caught_up(&source, mirror, PARTITIONS, SETTLE_LIMIT);
    tool.json(&format!("failover {mirror} --all --yes"));
    source.produce_many(mirror, 1, 2, 8, json!({}));
    let before = [0, 1, 2].map(|partition| read(kafka.port(), mirror, partition, false));
    interrupt(tool, kafka, mirror);
    standby.produce_many(mirror, PARTITIONS, 6, 8, json!({}));

    let mut partitions = Vec::new();
    // The group is inside the copied part of partition 0, and beyond it in the others.
    for (partition, records_read) in [(0, 2), (1, 5), (2, 1)] {
        let written = wait::until(SETTLE_LIMIT, "the transaction has ended", || {
            let written = read(node.port(), mirror, partition, true).split_off(MIRRORED_RECORDS);
            let is_complete = written.len() == [10, 7, 2][partition as usize];
            is_complete.then_some(written).ok_or(partition.to_string())
        });
        let offset = written[records_read].offset;
        let commit =
            json!({"group": mirror, "topic": mirror, "partition": partition, "offset": offset});
        standby.call("commit_offset", commit);
        let mut all = content_from(&before[partition as usize], 0);
        all.extend(content_from(&written, 0));
        partitions.push(json!({"all": all, "unread": content_from(&written, offset)}));
        if partition == 1 {
            let copied = json!({"topic": mirror, "partition": 1, "before": written[4].offset});
            standby.call("delete_records", copied);
        }
    }
    let stored = checkpoints(node, mirror);
    let has_intent = [0, 1, 2].map(|partition| stored[partition]["intent"].is_object());
    assert_eq!(has_intent, [true, true, false], "{stored}");
    partitions.into()
}

#[test]
#[ignore = "rewrites the failbacks of tests/releases/$TARN_TEST_RELEASE with TARN_TEST_FORMER_BIN"]
fn record() {
    let release = fixtures::release_to_record();
    let mut kafka = Kafka::start_with(KAFKA_CURRENT, &KAFKA_SETTINGS);
    let mut node = start_former(Scratch::new("failback"), &[TARN_SETTINGS]);
    let tool = Tool {
        program: former_program(),
        ..tool(&node, &kafka)
    };
    let mut recorded = json!({});
    for mirror in MIRRORS {
        recorded[mirror]["partitions"] = populate(&tool, &kafka, mirror);
        let dry_run = format!("{} --resume-mirroring --dry-run", failback(mirror));
        recorded[mirror]["queries"] = tool.record(&[&dry_run]);
    }
    keep_history(&node);
    node.stop();
    kafka.stop();
    fixtures::archive(&release, "failback-tarn", node.dir());
    fixtures::archive(
        &release,
        "failback-kafka",
        kafka.data_dir().parent().unwrap(),
    );
    fixtures::write_json(&release, "failback", &recorded);
}
