//! `tarn mirror undo` returns lost data to a real Kafka, and `restore --since` to a copy.

mod definition;
mod deleted_on_tarn;
mod permissions;
mod races;
mod replicas;
mod sizes;
mod tables;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use rdkafka::Message;
use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{self, Tarn, mirror_command};
use tarn_tests::{http, librdkafka, wait};

use super::{
    ARCHIVE, await_output, await_start, await_uploaded, delete_records, directory_bucket, fails,
    next_point, points, quick, run, succeeds, time_text,
};
use crate::fixture::{SOON, leave_open, three_transactions, unique};

pub(crate) const DAY_MS: i64 = 86_400_000;
const REFRESH: &str = "--set mirror.metadata.refresh.interval.ms=1000 \
    --set mirror.source.topic.deletion.after.ms=0";

pub(crate) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

pub(crate) fn numbered(word: &str, numbers: Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("{word} {number}")).collect()
}

/// Writes the value `WORD N` for each key `N`.
pub(crate) fn write_at(
    cluster: &Cluster,
    topic: &str,
    word: &str,
    numbers: Range<u32>,
    timestamp: i64,
) {
    let record = |number: u32| {
        json!({"partition": 0, "key": number.to_string(), "value": format!("{word} {number}"),
            "timestamp": timestamp})
    };
    cluster.produce(topic, numbers.map(record).collect(), json!({}));
}

pub(crate) fn write(cluster: &Cluster, topic: &str, word: &str, numbers: Range<u32>) {
    write_at(cluster, topic, word, numbers, now_ms());
}

/// The keys and values that a consumer of the first partition reads.
pub(crate) fn read(cluster: &Cluster, topic: &str) -> Vec<(Option<String>, Option<String>)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut records = Vec::new();
    librdkafka::read_partition(&cluster.bootstrap, topic, 0, true, SOON, |record| {
        records.push((record.key().map(text), record.payload().map(text)));
    })
    .unwrap();
    records
}

pub(crate) fn values(cluster: &Cluster, topic: &str, word: &str) -> Vec<String> {
    let all = read(cluster, topic)
        .into_iter()
        .filter_map(|(_, value)| value);
    all.filter(|value| value.starts_with(word)).collect()
}

/// The latest values, in the order of their keys.
pub(crate) fn table(cluster: &Cluster, topic: &str) -> Vec<String> {
    let records = read(cluster, topic).into_iter();
    let latest = records.map(|(key, value)| (key.unwrap().parse::<u32>().unwrap(), value));
    BTreeMap::from_iter(latest)
        .into_values()
        .flatten()
        .collect()
}

pub(crate) fn set(cluster: &Cluster, topic: &str, name: &str, value: i64) {
    cluster.call(
        "alter_topic",
        json!({"topic": topic, "set": {name: value.to_string()}}),
    );
    await_config(cluster, topic, name, &value.to_string());
}

pub(crate) fn await_config(cluster: &Cluster, topic: &str, name: &str, value: &str) {
    wait::until(SOON, &format!("{topic} has {name}={value}"), || {
        let described = cluster.try_call("topic_config", json!({"topic": topic}));
        let described = described.map_err(|error| format!("{error:?}"))?;
        let found = &described["configs"][name];
        (found == value).then_some(()).ok_or(found.to_string())
    });
}

fn await_offset(cluster: &Cluster, group: &str, topic: &str, offset: i64) {
    wait::until(SOON, &format!("{group} is at {offset}"), || {
        let found = cluster.try_call(
            "group_offset",
            json!({"group": group, "topic": topic, "partition": 0}),
        );
        let is_there = found.as_ref().is_ok_and(|found| found["offset"] == offset);
        is_there.then_some(()).ok_or(format!("{found:?}"))
    });
}

fn own_kafka(settings: &Settings) -> Kafka {
    let version = std::env::var("TARN_TEST_UNDO_VERSION").unwrap_or(KAFKA_CURRENT.into());
    Kafka::start_with(&version, &settings.pairs())
}

fn spawn(at: &str, line: &str, log: &Path) -> Process {
    Process::spawn("undo", mirror_command(at, line), log).unwrap()
}

fn mirror(settings: Settings, options: &str, topics: &[&str]) -> Tarn {
    mirror_of(Kafka::shared(), settings, options, topics)
}

fn mirror_of(kafka: &Kafka, settings: Settings, options: &str, topics: &[&str]) -> Tarn {
    let source = kafka.cluster();
    let tarn = Tarn::start_with(&quick(settings).pairs());
    let at = &tarn.bootstrap();
    succeeds(
        at,
        &format!("create m --source {} {REFRESH} {options}", source.bootstrap),
    );
    succeeds(at, &format!("add m {}", topics.join(" ")));
    for topic in topics {
        tarn.await_caught_up(&source, topic, 1, SOON);
    }
    tarn
}

/// Waits until the status reports deletions in exactly these topics, and returns one undo of all.
fn offered(at: &str, topics: &[&str]) -> String {
    let previews = wait::until(2 * SOON, "the status offers an undo", || {
        let status: Value = serde_json::from_str(&run(at, "status m --json").stdout).unwrap();
        let verdict = &status["mirrors"][0]["verdict"];
        let mut deletions = verdict["deletions"].as_array().cloned().unwrap_or_default();
        deletions.sort_by_key(|deletion| deletion["topic"].to_string());
        let reported = deletions
            .iter()
            .map(|deletion| deletion["topic"].as_str().unwrap());
        let previews = deletions
            .iter()
            .map(|deletion| deletion["undo"].as_str().unwrap());
        reported
            .eq(topics.iter().copied())
            .then(|| Vec::from_iter(previews.map(String::from)))
            .ok_or(verdict.to_string())
    });
    let mut times = Vec::new();
    for (topic, preview) in topics.iter().zip(&previews) {
        let options = preview.strip_prefix(&format!("tarn mirror undo m {topic} "));
        let options = options.and_then(|options| options.split_once("--dry-run"));
        times.push(options.expect(preview).0);
    }
    let since = times.into_iter().filter(|since| !since.is_empty()).min();
    format!(
        "undo m {} {}--yes",
        topics.join(" "),
        since.unwrap_or_default()
    )
}

pub(crate) fn recreate(source: &Cluster, topic: &str) {
    source.call("delete_topic", json!({"topic": topic}));
    wait::until(SOON, "the topic is recreated", || {
        let created = source.try_call("create_topic", json!({"topic": topic, "partitions": 1}));
        created.map_err(|error| error.to_string())
    });
}

/// Runs so many undos at once, and kills them when they have made the expected progress.
fn kill_undos(at: &str, undo: &str, count: usize, has_progress: impl Fn() -> bool) {
    let scratch = Scratch::new("undo");
    let start = |index: usize| spawn(at, undo, &scratch.path().join(index.to_string()));
    let mut rivals = Vec::from_iter((0..count).map(start));
    wait::until(2 * SOON, "the runs make progress", || {
        has_progress().then_some(()).ok_or(rivals[0].output())
    });
    rivals.iter_mut().for_each(Process::kill);
}

/// Waits until the gauge of the alert `TarnMirrorProblems` has this many unfinished undos.
fn await_undo_gauge(metrics_port: u16, expected: f64) {
    wait::until(SOON, "the gauge counts the unfinished undos", || {
        let scrape = http::get(metrics_port, "/metrics")?.body;
        let mut lines = scrape.lines();
        let is_gauge = |line: &&str| {
            line.starts_with("tarn_mirror_problems{") && line.contains(r#"kind="undo""#)
        };
        let value = lines
            .find(is_gauge)
            .and_then(|line| line.rsplit(' ').next());
        let found: f64 = value.unwrap_or("0").parse().unwrap();
        (found == expected).then_some(()).ok_or(found.to_string())
    });
}

#[test]
fn an_interrupted_undo_needs_no_archive_and_writes_nothing_twice() {
    let source = &Kafka::shared().cluster();
    let [topic, group] = &["deleted", "readers"].map(unique);
    source.create_topic(topic, 1, json!({}));
    write(source, topic, "old", 0..1_000);
    source.produce_many(topic, 1, 1, 1_500, json!({}));
    three_transactions(source, topic, &unique("writer"));
    write(source, topic, "old", 1_000..20_000);
    set(source, topic, "max.message.bytes", 1_000);
    source.call(
        "commit_offset",
        json!({"group": group, "topic": topic, "offset": 2_000}),
    );
    let before = read(source, topic);
    let metrics_port = free_port();
    let metrics_url = format!("http://127.0.0.1:{metrics_port}");
    let mut tarn = mirror(
        Settings::default().set("metrics.listener", metrics_url),
        "--set mirror.groups.sync.interval.ms=1000 --set mirror.archive.retention.ms=0",
        &[topic],
    );
    let at = &tarn.bootstrap();
    await_offset(&tarn.cluster(), group, topic, 2_000);
    source.call("delete_topic", json!({"topic": topic}));

    // The group may have read more than its last synced offset shows.
    let undo = offered(at, &[topic]).replace("--yes", "--accept-repeats --yes");
    await_output(
        at,
        "status m",
        &format!("only copy of up to {} records", before.len() + 5),
    );
    fails(
        at,
        &undo,
        "Create the topic with 1 partition and max.message.bytes=",
    );
    source.create_topic(topic, 1, json!({"max.message.bytes": "2000"}));
    await_output(at, &format!("{undo} --dry-run"), "Plan for ");
    fails(at, undo.trim_end_matches(" --yes"), "Nothing was changed");
    assert_eq!(read(&tarn.cluster(), topic), before);
    kill_undos(at, &undo, 1, || source.end_offset(topic, 0) > 0);
    tarn.kill();
    tarn.restart();
    await_undo_gauge(metrics_port, 1.0);
    for goal in [2_000, 8_000] {
        kill_undos(at, &undo, 2, || source.end_offset(topic, 0) >= goal);
    }
    succeeds(at, &undo);
    await_undo_gauge(metrics_port, 0.0);
    assert_eq!(succeeds(at, &undo)["topics"], json!([]));
    assert_eq!(read(source, topic), before);
    assert_eq!(read(&tarn.cluster(), topic), before);
    // Two aborted records and three markers are not copied.
    await_offset(source, group, topic, 1_995);

    succeeds(at, "pause m --all");
    delete_records(source, topic, 0, 10);
    succeeds(at, &undo);
    assert_eq!(read(source, topic), [&before[10..], &before[..10]].concat());
    tarn.check_healthy();
}

#[test]
fn a_fetch_that_outlasts_a_pause_deletes_nothing() {
    const UNTIL_THE_RESPONSE: Duration = Duration::from_secs(4);
    let source = &Kafka::shared().cluster();
    let topic = &unique("paused");
    source.create_topic(topic, 1, json!({}));
    write(source, topic, "old", 0..100);
    let long_polls = "--set mirror.fetch.wait.max.ms=3000";
    let tarn = mirror(Settings::default(), long_polls, &[topic]);
    let at = &tarn.bootstrap();
    succeeds(at, "pause m --all");
    delete_records(source, topic, 0, 10);
    thread::sleep(UNTIL_THE_RESPONSE);
    assert_eq!(tarn.cluster().start_offset(topic, 0), 0);
    succeeds(at, "resume m --all");
    wait::until(SOON, "the deletion is mirrored", || {
        let start = tarn.cluster().start_offset(topic, 0);
        (start == 10).then_some(()).ok_or(start.to_string())
    });
}

#[test]
fn tail_reads_a_restored_topic_that_ends_with_a_gap() {
    let source = &Kafka::shared().cluster();
    let topic = &unique("emptied");
    source.create_topic(topic, 1, json!({}));
    write(source, topic, "old", 0..100);
    let mut tarn = mirror(Settings::default(), ARCHIVE, &[topic]);
    let at = &tarn.bootstrap();
    let since = time_text(next_point(at));
    succeeds(at, &format!("pause m {topic}"));
    write(source, topic, "unmirrored", 100..150);
    delete_records(source, topic, 0, 150);
    succeeds(at, &format!("resume m {topic}"));
    await_start(&tarn.cluster(), topic, 0, 150);
    next_point(at);
    succeeds(at, &format!("restore m {topic} --since {since}"));
    let copy = &format!("restore.{topic}");
    assert_eq!(tarn.cluster().end_offset(copy, 0), 150);

    let mut tail = Command::new(tarn::program());
    tail.args(["topic", "tail", copy, "-n", "3", "--json", "-b", at]);
    let output = process::run(tail, 4 * SOON).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    let records = report["records"].as_array().unwrap().iter();
    let offsets = Vec::from_iter(records.map(|record| record["offset"].clone()));
    assert_eq!(offsets, [97, 98, 99]);
    tarn.check_healthy();
}

#[test]
fn a_restore_since_a_time_has_the_last_records_and_the_earlier_configs() {
    let source = &Kafka::shared().cluster();
    let [topic, group] = &["emptied", "readers"].map(unique);
    let configs = json!({"retention.ms": "604800000", "segment.ms": "604800000"});
    source.create_topic(topic, 1, configs);
    write(source, topic, "old", 0..100);
    let commit = |offset: i64| {
        let position = json!({"group": group, "topic": topic, "offset": offset});
        source.call("commit_offset", position);
    };
    commit(50);
    let mut tarn = mirror(
        Settings::default(),
        "--set mirror.groups.sync.interval.ms=1000 --set mirror.archive.retention.ms=0",
        &[topic],
    );
    let at = &tarn.bootstrap();
    let here = &tarn.cluster();
    await_offset(here, group, topic, 50);
    succeeds(at, "config m --set mirror.archive.retention.ms=3600000");
    wait::until(SOON, "the first point", || {
        points(at).pop().ok_or(String::new())
    });
    fails(at, "undo m --all --yes", "reports no deletion");
    write(source, topic, "old", 100..200);
    tarn.await_caught_up(source, topic, 1, SOON);
    for config in ["retention.ms", "segment.ms"] {
        set(source, topic, config, 5 * DAY_MS);
        await_config(here, topic, config, "432000000");
    }
    commit(150);
    await_offset(here, group, topic, 150);
    delete_records(source, topic, 0, -1);
    await_offset(here, group, topic, 200);

    let undo = offered(at, &[topic]);
    succeeds(at, &undo.replace("undo", "restore").replace(" --yes", ""));
    let copy = &format!("restore.{topic}");
    assert_eq!(values(here, copy, ""), numbered("old", 0..200));
    await_config(here, copy, "segment.ms", "604800000");
    await_offset(here, &format!("restore.{group}"), copy, 150);
    fails(at, &undo, "gets up to 150 records");
    let undo = format!("{undo} --accept-repeats");
    succeeds(at, &undo);
    assert_eq!(values(source, topic, ""), numbered("old", 0..200));
    // Only the offset in the restore point before the mistake counts as read.
    await_offset(source, group, topic, 250);

    let writer = &unique("writer");
    leave_open(source, topic, writer, 5);
    tarn.await_caught_up(source, topic, 1, SOON);
    delete_records(source, topic, 0, 403);
    fails(at, &undo, "is still open on Tarn");
    source.call("txn_commit", json!({"name": writer}));
    source.call("producer_close", json!({"name": writer}));
    wait::until(SOON, "the marker is mirrored", || {
        (here.end_offset(topic, 0) == 406)
            .then_some(())
            .ok_or(String::new())
    });
    succeeds(at, &undo);
    assert_eq!(read(source, topic).len(), 205);
    let drill = succeeds(at, "drill create m").to_string();
    assert!(drill.contains("1 group copied"), "{drill}");
    tarn.check_healthy();
}

#[test]
fn records_that_were_never_mirrored_are_reported_and_do_not_block_the_others() {
    let source = &Kafka::shared().cluster();
    let topic = &unique("overtaken");
    source.create_topic(topic, 2, json!({}));
    write(source, topic, "old", 0..100);
    let bucket = Scratch::new("bucket");
    let local = mirror(Settings::default(), ARCHIVE, &[topic]);
    let uploading = mirror(directory_bucket(bucket.path()), ARCHIVE, &[topic]);
    let both = [local.bootstrap(), uploading.bootstrap()];
    for at in &both {
        next_point(at);
        succeeds(at, "pause m --all");
    }
    let since = time_text(now_ms());
    write(source, topic, "lost", 0..6);
    // The mirror never has a record of this partition before its jump.
    let write_second = || source.produce(topic, json!([{"partition": 1, "value": "v"}]), json!({}));
    write_second();
    await_output(
        &both[0],
        "restore m --all --to 0s --dry-run --json",
        "The mirror was behind",
    );
    delete_records(source, topic, 0, -1);
    delete_records(source, topic, 1, -1);
    for tarn in [&local, &uploading] {
        succeeds(&tarn.bootstrap(), "resume m --all");
        await_start(&tarn.cluster(), topic, 0, 106);
        await_start(&tarn.cluster(), topic, 1, 1);
    }
    let report = succeeds(&both[0], &offered(&both[0], &[topic]));
    assert!(
        report["warnings"].to_string().contains("lacks 7 offsets"),
        "{report}"
    );
    assert_eq!(values(source, topic, ""), numbered("old", 0..100));

    write_second();
    uploading.await_caught_up(source, topic, 2, SOON);
    let time_ms = now_ms();
    write(source, topic, "new", 0..1);
    await_uploaded(&both[1], time_ms);
    let empty = Tarn::start_with(&directory_bucket(bucket.path()).pairs());
    let report = succeeds(
        &empty.bootstrap(),
        &format!("restore m {topic} --since {since} --prefix="),
    );
    assert!(
        report["warnings"].to_string().contains("lacks 7 offsets"),
        "{report}"
    );
    assert_eq!(
        values(&empty.cluster(), topic, "old"),
        [numbered("old", 0..100), numbered("old", 0..100)].concat()
    );
}

#[test]
fn after_a_failover_points_continue_and_an_undo_writes_to_tarn() {
    let source = &Kafka::shared().cluster();
    let topic = &unique("sessions");
    source.create_topic(topic, 1, json!({"cleanup.policy": "compact,delete"}));
    write(source, topic, "old", 0..50);
    let bucket = Scratch::new("bucket");
    let mut tarn = mirror(directory_bucket(bucket.path()), ARCHIVE, &[topic]);
    let at = &tarn.bootstrap();
    let here = &tarn.cluster();
    succeeds(at, "failover m --all --yes");
    write(here, topic, "old", 50..100);
    let before = time_text(next_point(at));
    let deleted_ms = now_ms();
    delete_records(here, topic, 0, -1);
    write(here, topic, "new", 0..10);
    succeeds(at, &offered(at, &[topic]));
    assert_eq!(
        table(here, topic),
        [numbered("new", 0..10), numbered("old", 10..100)].concat()
    );
    assert_eq!(source.end_offset(topic, 0), 50);

    await_uploaded(at, deleted_ms);
    let empty = Tarn::start_with(&directory_bucket(bucket.path()).pairs());
    succeeds(
        &empty.bootstrap(),
        &format!("restore m {topic} --to {before} --prefix="),
    );
    assert_eq!(table(&empty.cluster(), topic), numbered("old", 0..100));
    tarn.check_healthy();
}

#[test]
fn a_deletion_is_reported_from_the_first_copy_on_and_after_a_downtime() {
    let source = &Kafka::shared().cluster();
    let [before, at_once, while_down] = &["before", "at-once", "while-down"].map(unique);
    for topic in [before, at_once, while_down] {
        source.create_topic(topic, 1, json!({}));
        write(source, topic, "old", 0..50);
    }
    // The mirror copies the whole batch, and then moves its own log start offset into it.
    delete_records(source, before, 0, 25);
    let mut tarn = mirror(Settings::default(), ARCHIVE, &[before, at_once, while_down]);
    let at = &tarn.bootstrap();
    next_point(at);
    delete_records(source, at_once, 0, 25);
    succeeds(at, &offered(at, &[at_once]));
    assert_eq!(table(source, at_once), numbered("old", 0..50));

    next_point(at);
    tarn.stop();
    delete_records(source, while_down, 0, -1);
    tarn.restart();
    succeeds(at, &offered(at, &[while_down]));
    assert_eq!(values(source, while_down, ""), numbered("old", 0..50));
}

#[test]
#[ignore = "starts an old Kafka; part of the soak tests"]
fn an_undo_rejects_a_kafka_without_topic_ids() {
    let kafka = Kafka::start_with("2.1.1", &[]);
    let source = &kafka.cluster();
    source.create_topic("t", 1, json!({}));
    write(source, "t", "old", 0..10);
    let tarn = mirror_of(&kafka, Settings::default(), ARCHIVE, &["t"]);
    let at = &tarn.bootstrap();
    next_point(at);
    delete_records(source, "t", 0, -1);
    let undo = offered(at, &["t"]);
    fails(at, &undo, "needs Kafka 2.8 or later");
    assert_eq!(source.end_offset("t", 0), 10);
    succeeds(at, &undo.replace("undo", "restore").replace(" --yes", ""));
    assert_eq!(
        values(&tarn.cluster(), "restore.t", ""),
        numbered("old", 0..10)
    );
}
