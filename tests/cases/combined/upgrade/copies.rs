//! Failbacks and undos that an earlier release began on Apache Kafka, and this one finishes.
//!
//! * Mirror `plain` has the failback that the module `failback` describes.
//! * Mirror `replacing` has salvaged its lost records for `--delete-lost-records`, and has copied a
//!   part of its log. Kafka still has the old log. This release rejects that failback.
//! * Mirror `keeping` has an offset gap, which `--keep-offsets` has filled on Kafka.
//! * Mirror `undone` has returned a part of the topics `log` and `table`. An earlier undo of `log`
//!   has finished. The undo of `table` is a rollback, which has paused its compaction. This release
//!   can only abandon it. This mirror has the policies.

use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{Process, Scratch};
use tarn_tests::wait;

use super::failback::{
    self, KAFKA_SETTINGS, TARN_SETTINGS, content_from, failback, finish_and_resume, parse_records,
    read, skipping_failback, tool, with_choices,
};
use super::fixtures::{self, FIFTH, SEVENTH, SIXTH, fill, keep_history, open, start_former};
use super::subcommands::Tool;
use super::{finalize, former_program, run, succeeds};
use crate::archive::undo::{await_config, numbered, set, table, values, write};
use crate::archive::{delete_records, time_text};
use crate::fixture::{leave_open, three_transactions};

const MIRRORS: [&str; 4] = ["plain", "replacing", "keeping", "undone"];
pub(super) const SETTINGS: [(&str, &str); 2] =
    [TARN_SETTINGS, ("archive.local.min.free.percent", "0")];
/// The archive is kept for 100 years.
pub(super) const UNDONE_CONFIGS: &str = "--set mirror.archive.retention.ms=3153600000000 \
    --set mirror.archive.point.interval.ms=1000 --set mirror.failover.consistent=true \
    --set mirror.failover.fence=true --set mirror.promote.require.check=true";
/// In `replacing`, the offsets of the records that only Kafka had.
const LOST_OFFSETS: [i64; 2] = [4, 5];
const OFFSET_GAP: i64 = 100;
/// An undo stops at the record with this key, which exceeds `max.message.bytes`.
pub(super) const LARGE_KEY: u32 = 6;
/// The plan of an undo does not read the records for a limit of about the default size.
const STOPPING_LIMIT: i64 = 1 << 20;
pub(super) const SUFFICIENT_LIMIT: i64 = 2 << 20;
pub(super) const LARGE_BYTES: usize = 1_100_000;
const LARGE_BYTES_OF_FIFTH: usize = 400;
pub(super) const MIN_LAG: &str = "min.compaction.lag.ms";

fn large_value(bytes: usize) -> String {
    format!("old {}", "x".repeat(bytes))
}

pub(super) fn old_values(large_bytes: usize) -> Vec<String> {
    let mut values = numbered("old", 0..10);
    values[LARGE_KEY as usize] = large_value(large_bytes);
    values
}

/// The content of the records that the group with the topic's name has not read.
fn unread(cluster: &Cluster, topic: &str) -> Value {
    let committed = cluster.call("group_offset", json!({"group": topic, "topic": topic}));
    let offset = committed["offset"].as_i64().unwrap();
    let records = parse_records(&cluster.consume(topic, 0, true));
    json!(content_from(&records, offset))
}

/// Only the checkpoint shows the replacement, and it outlasts a release.
fn reject_replacing(tool: &Tool<'_>, kafka: &Kafka) {
    let topic = "replacing";
    let source = kafka.cluster();
    let on_both = || {
        let group = json!({"group": topic, "topic": topic});
        [&source, &tool.node.cluster()].map(|cluster| {
            let offset = cluster.call("group_offset", group.clone())["offset"].take();
            json!([cluster.consume(topic, 0, false), offset])
        })
    };
    let before = on_both();
    for is_released in [false, true] {
        if is_released {
            tool.json(&format!("failback {topic} --all --release --yes"));
        }
        for options in ["", " --dry-run"] {
            let output = tool.run(&(failback(topic) + options));
            assert_eq!(output.code, 1, "{output:?}");
            for words in ["replace the log of replacing-0", "0.5.0", "--release"] {
                assert!(output.stdout.contains(words), "{output:?}");
            }
        }
        wait::until(SETTLE_LIMIT, "the status names the way out", || {
            let verdict = tool.json(&format!("status {topic}"))["mirrors"][0]["verdict"].take();
            assert_ne!(verdict["action"]["kind"], "failback", "{verdict}");
            let is_named = verdict["advice"].to_string().contains("0.5.0");
            is_named.then_some(()).ok_or(verdict.to_string())
        });
    }
    assert_eq!(on_both(), before);
    // The copied records are not among the lost ones.
    let salvage = tool.json(&format!("salvage {topic} --all"));
    assert_eq!(salvage["records"], LOST_OFFSETS.len(), "{salvage}");

    let status = tool.json(&format!("status {topic}"));
    let mut notices = status["mirrors"][0]["notices"].as_array().unwrap().iter();
    let has_notice = notices.any(|it| it["cause"] == "salvaged");
    assert!(has_notice, "{status}");
    let address = tool.node.bootstrap();
    let export = format!("mirror truncated export {topic} --salvaged -b {address}");
    let saved = succeeds(run(&tool.program, tool.node.dir(), &export));
    let offset = |line| serde_json::from_str::<Value>(line).unwrap()["offset"].take();
    assert_eq!(Vec::from_iter(saved.lines().map(offset)), LOST_OFFSETS);
}

/// The offsets and the content of the committed records after the offset gap.
fn after_gap(port: u16) -> Value {
    let mut records = read(port, "keeping", 0, true);
    records.retain(|record| record.offset >= OFFSET_GAP);
    let pair = |record: &failback::Record| json!([record.offset, record.content]);
    records.iter().map(pair).collect()
}

/// The command has no `--keep-offsets`, so only the stored choice can keep the offsets.
fn finish_keeping(tool: &Tool<'_>, kafka: &Kafka, recorded: &Value) {
    let topic = "keeping";
    let report = tool.json(&skipping_failback(topic));
    assert_eq!(report["verified"], true);
    assert_eq!(report["partitions"][0]["offsets"]["equal"], true);
    assert_eq!(after_gap(kafka.port()), recorded["afterGap"]);
    let source = kafka.cluster();
    assert_eq!(unread(&source, topic), recorded["unread"]);
}

fn finish_undos(tool: &Tool<'_>, source: &Cluster, recorded: &Value, old: Vec<String>) {
    let (returned, outstanding) = old.split_at(LARGE_KEY as usize);
    // The second run needs the receipt of the earlier undo in order to append nothing.
    for _ in 0..2 {
        tool.json(recorded["logUndo"].as_str().unwrap());
        let expected = [returned, &numbered("new", 0..1), outstanding].concat();
        assert_eq!(values(source, "log", ""), expected);
    }

    let half_undone = table(source, "table");
    for options in ["--yes", "--since 1h --force --yes"] {
        let output = tool.run(&format!("undo undone table {options}"));
        assert_eq!(output.code, 3, "{output:?}");
        for words in ["it is a rollback", "undo undone table --abandon"] {
            assert!(output.stdout.contains(words), "{output:?}");
        }
    }
    let configs = source.call("topic_config", json!({"topic": "table"}));
    assert_ne!(configs["configs"][MIN_LAG], "60000");
    let report = tool.json("undo undone table --abandon --yes");
    assert_eq!(
        report["topics"][0]["appendedRecords"], LARGE_KEY,
        "{report}"
    );
    await_config(source, "table", MIN_LAG, "60000");
    assert_eq!(table(source, "table"), half_undone);
    let topics = tool.node.cluster().call("list_topics", json!({}));
    let has_staging = topics.to_string().contains("tarn-undo");
    assert_eq!(
        report["topics"][0]["keepsStagingTopic"], has_staging,
        "{topics}"
    );
}

#[test]
fn failbacks_and_undos_that_the_fifth_release_began_end_with_the_right_records() {
    finish(FIFTH, LARGE_BYTES_OF_FIFTH);
}

#[test]
fn failbacks_and_undos_that_the_sixth_release_began_end_with_the_right_records() {
    finish(SIXTH, LARGE_BYTES);
}

#[test]
fn failbacks_and_undos_that_the_seventh_release_began_end_with_the_right_records() {
    finish(SEVENTH, LARGE_BYTES);
}

/// The recorded queries, without what this release no longer has.
fn surviving_queries(recorded: &Value) -> Value {
    let queries = with_choices(&recorded["queries"]);
    let mut queries = queries.as_array().unwrap().clone();
    for rejected in ["failback replacing", "undo undone table"] {
        queries.retain(|query| !query["command"].to_string().contains(rejected));
    }
    for query in &mut queries {
        if let Some(Value::Object(resumption)) = query["stdout"].get_mut("resumption") {
            resumption.remove("replacedPartitions");
        }
        if let Some(Value::Object(plan)) = query["stdout"].get_mut("plan") {
            plan.remove("staleKeys");
        }
        if let Some(Value::Array(rows)) = query["stdout"].get_mut("partitions") {
            for row in rows.iter_mut().filter_map(Value::as_object_mut) {
                row.retain(|name, _| !name.starts_with("uncertain"));
            }
        }
    }
    queries.into()
}

fn finish(release: &str, large_bytes: usize) {
    let recorded = &fixtures::read_json(release, "copies");
    let kafka = Kafka::start_on(fixtures::unpack(release, "copies-kafka"), &KAFKA_SETTINGS);
    let address = kafka.bootstrap();
    // The stored address may belong to another process by now.
    let allowed = [("mirror.source.allowed.addresses", address.as_str())];
    let mut node = open(release, "copies-tarn", &[&SETTINGS[..], &allowed].concat());
    finalize(&node);
    let tool = tool(&node, &kafka);
    for mirror in MIRRORS {
        tool.json(&format!(
            "config {mirror} --set bootstrap.servers={address}"
        ));
    }
    tool.await_queries(&surviving_queries(recorded));
    // The samples of the timeline expire, so the report can show only that they are readable.
    tool.json("report undone");

    finish_and_resume(&node, &kafka, "plain", recorded);
    reject_replacing(&tool, &kafka);
    finish_keeping(&tool, &kafka, &recorded["keeping"]);
    let old = old_values(large_bytes);
    finish_undos(&tool, &kafka.cluster(), &recorded["undone"], old);
    node.check_healthy();
}

/// Fails over a mirror with one topic of its name, after which Kafka gets the lost records.
fn diverge(tool: &Tool<'_>, source: &Cluster, topic: &str, offset_gap: i64) {
    fill(source, topic);
    tool.json(&format!("create {topic} --source {}", tool.source));
    tool.json(&format!("add {topic} {topic}"));
    tool.node.await_caught_up(source, topic, 1, SETTLE_LIMIT);
    tool.json(&format!(
        "failover {topic} --all --offset-gap {offset_gap} --yes"
    ));
    source.produce_many(topic, 1, 2, 8, json!({}));
    three_transactions(&tool.node.cluster(), topic, topic);
}

/// Kills a failback that waits for an open transaction, once Kafka's log ends at `end` or later.
/// Tarn then gets more records. Returns what the group has not read.
fn interrupt(tool: &Tool<'_>, source: &Cluster, topic: &str, options: &str, end: i64) -> Value {
    let (node, standby) = (tool.node, tool.node.cluster());
    leave_open(&standby, topic, topic, 2);
    let mut command = Command::new(&tool.program);
    command.args(["mirror", "--bootstrap-server", &node.bootstrap()]);
    command.args(format!("{} {options}", failback(topic)).split(' '));
    let mut running = Process::spawn("failback", command, &node.dir().join(topic)).unwrap();
    wait::until(SETTLE_LIMIT, "a part is copied", || {
        let is_copied = source.end_offset(topic, 0) >= end;
        is_copied.then_some(()).ok_or_else(|| running.output())
    });
    running.kill();
    standby.call("txn_commit", json!({"name": topic}));
    standby.call("producer_close", json!({"name": topic}));
    standby.produce_many(topic, 1, 2, 8, json!({}));

    let records = wait::until(SETTLE_LIMIT, "the transaction has ended", || {
        let records = read(node.port(), topic, 0, true);
        (records.len() == 13).then_some(records).ok_or(topic.into())
    });
    let commit = json!({"group": topic, "topic": topic, "offset": records[7].offset});
    standby.call("commit_offset", commit);
    unread(&standby, topic)
}

fn populate_keeping(tool: &Tool<'_>, source: &Cluster) -> Value {
    let topic = "keeping";
    diverge(tool, source, topic, OFFSET_GAP);
    let last_marker = tool.node.cluster().end_offset(topic, 0) - 1;
    // The status shows the second option, which is stored with the topic.
    let options = "--keep-offsets --accept-removal";
    let unread = interrupt(tool, source, topic, options, last_marker);
    json!({"afterGap": after_gap(tool.node.port()), "unread": unread})
}

/// The time of a restore point that was begun after now.
pub(super) fn next_point(tool: &Tool<'_>) -> String {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    wait::until(SETTLE_LIMIT, "two more restore points", || {
        let list = tool.json("restore undone --list");
        let points = list["pointsMs"].as_array().unwrap().iter();
        let mut later = points.filter_map(Value::as_i64).filter(|ms| *ms > now_ms);
        later.nth(1).map(time_text).ok_or(list.to_string())
    })
}

/// Runs an undo that Kafka stops at the large record.
pub(super) fn interrupt_undo(tool: &Tool<'_>, source: &Cluster, topic: &str, undo: &str) {
    set(source, topic, "max.message.bytes", STOPPING_LIMIT);
    let output = tool.run(undo);
    assert!(output.stdout.contains("max.message.bytes"), "{output:?}");
    assert_eq!(output.code, 1);
    set(source, topic, "max.message.bytes", SUFFICIENT_LIMIT);
}

pub(super) fn write_old_values(source: &Cluster, topic: &str) {
    write(source, topic, "old", 0..LARGE_KEY);
    let large = json!([{"key": LARGE_KEY.to_string(), "value": large_value(LARGE_BYTES)}]);
    let limit = json!({"max.request.size": SUFFICIENT_LIMIT.to_string()});
    source.produce(topic, large, limit);
    write(source, topic, "old", LARGE_KEY + 1..10);
}

fn populate_undone(tool: &Tool<'_>, source: &Cluster) -> Value {
    let limit = SUFFICIENT_LIMIT.to_string();
    let endless = json!({"retention.ms": "-1", "max.message.bytes": limit});
    source.create_topic("log", 1, endless);
    write_old_values(source, "log");
    let address = &tool.source;
    tool.json(&format!(
        "create undone --source {address} {UNDONE_CONFIGS}"
    ));
    tool.json("add undone log");
    let await_copy = || tool.node.await_caught_up(source, "log", 1, SETTLE_LIMIT);
    await_copy();
    let point = next_point(tool);
    let delete_before = |offset| {
        delete_records(source, "log", 0, offset);
        wait::until(SETTLE_LIMIT, "the deletion is mirrored", || {
            let start = tool.node.cluster().start_offset("log", 0);
            (start == offset).then_some(()).ok_or(start.to_string())
        });
    };

    let log_undo = format!("undo undone log --since {point} --yes");
    delete_before(2);
    tool.json(&log_undo);
    delete_before(10);
    interrupt_undo(tool, source, "log", &log_undo);
    assert_eq!(values(source, "log", ""), numbered("old", 0..LARGE_KEY));
    write(source, "log", "new", 0..1);
    await_copy();
    json!({"logUndo": log_undo})
}

#[test]
#[ignore = "rewrites the copies of tests/releases/$TARN_TEST_RELEASE with TARN_TEST_FORMER_BIN"]
fn record() {
    let release = fixtures::release_to_record();
    let mut kafka = Kafka::start_with(KAFKA_CURRENT, &KAFKA_SETTINGS);
    let source = kafka.cluster();
    let mut node = start_former(Scratch::new("copies"), &SETTINGS);
    let tool = Tool {
        program: former_program(),
        ..tool(&node, &kafka)
    };
    let mut recorded = json!({
        "plain": {"partitions": failback::populate(&tool, &kafka, "plain")},
        "keeping": populate_keeping(&tool, &source),
        "undone": populate_undone(&tool, &source),
    });
    let mut queries = vec!["config undone".to_owned(), "status keeping".to_owned()];
    for mirror in ["plain", "keeping"] {
        queries.push(format!("{} --dry-run", failback(mirror)));
    }
    let undo = recorded["undone"]["logUndo"].as_str().unwrap();
    queries.push(format!("{undo} --dry-run"));
    recorded["queries"] = tool.record(&Vec::from_iter(queries.iter().map(String::as_str)));
    keep_history(&node);
    assert!(node.cluster().end_offset("__mirror_timeline", 0) > 0);
    node.stop();
    kafka.stop();
    fixtures::archive(&release, "copies-tarn", node.dir());
    let kafka_dir = kafka.data_dir();
    fixtures::archive(&release, "copies-kafka", kafka_dir.parent().unwrap());
    fixtures::write_json(&release, "copies", &recorded);
}
