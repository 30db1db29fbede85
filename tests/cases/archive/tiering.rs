//! Everything that reads a tiered topic, and what it sees of a bucket that is corrupt.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{self, Scratch};
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{self, Tarn};
use tarn_tests::{librdkafka, segments, wait};

use super::{
    ARCHIVE, await_output, await_start, delete_records, directory_bucket, fails, files, next_point,
    run, size, succeeds, time_text,
};
use crate::fixture::{SOON, leave_open, three_transactions, unique};
use crate::legacy::fetching::OldConsumer;
use crate::share_consumers::clients::{await_lines, console_consumer};
use crate::share_consumers::configure;

pub(super) const TIERING: &str = "--set mirror.remote.storage.enable=true";
/// Tiering without an archive, so that the bucket has only the log.
const ONLY_TIERING: &str = "--set mirror.remote.storage.enable=true \
    --set mirror.archive.retention.ms=0";
const CORRUPT_MESSAGE: i16 = 2;
const KAFKA_STORAGE_ERROR: i16 = 56;

pub(super) fn small_disk(settings: Settings) -> Settings {
    settings.set("log.local.retention.bytes", 1 << 20)
}

/// The base offset of the first batch on the disk.
fn local_start(tarn: &Tarn, topic: &str) -> Result<i64, String> {
    let batches = segments::batches(&tarn.partition_dir(topic, 0)).map_err(|it| it.to_string())?;
    Ok(batches.first().ok_or("no batches")?.base_offset)
}

fn await_evicted(tarn: &Tarn, topic: &str, offset: i64) {
    wait::until(2 * SOON, &format!("offset {offset} is only remote"), || {
        let start = local_start(tarn, topic)?;
        (start > offset).then_some(()).ok_or(start.to_string())
    });
}

/// The objects with records. Some may be garbage, which the broker can delete at any time.
fn objects(bucket: &Scratch) -> Vec<PathBuf> {
    let mut found = files(bucket.path());
    found.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    found
}

fn remove_object(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        assert_eq!(error.kind(), ErrorKind::NotFound, "{}", path.display());
    }
}

/// The `disk` item of a readiness check.
pub(super) fn checked_disks(bootstrap: &str) -> Value {
    let output = run(bootstrap, "check m --json");
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    let mut items = report["items"].as_array().into_iter().flatten();
    let disk = items.find(|it| it["id"] == "disk");
    disk.unwrap_or_else(|| panic!("{output:?}")).clone()
}

/// About 6 MB. One aborted transaction spans several segments.
fn fill(source: &Cluster, topic: &str) {
    source.create_topic(topic, 1, json!({"segment.bytes": "1048576"}));
    three_transactions(source, topic, &unique("writer"));
    let long = unique("writer");
    leave_open(source, topic, &long, 5);
    source.produce_many(topic, 1, 2_500, 1_000, json!({}));
    source.call("txn_abort", json!({"name": long}));
    source.call("producer_close", json!({"name": long}));
    source.produce_many(topic, 1, 3_500, 1_000, json!({}));
}

fn tiered_mirror(bucket: &Scratch, source: &Cluster, topic: &str, more: &str) -> Tarn {
    fill(source, topic);
    let tarn = Tarn::start_with(&small_disk(directory_bucket(bucket.path())).pairs());
    succeeds(
        &tarn.bootstrap(),
        &format!("create m --source {} {more}", source.bootstrap),
    );
    succeeds(&tarn.bootstrap(), &format!("add m {topic}"));
    tarn.await_caught_up(source, topic, 1, SOON);
    await_evicted(&tarn, topic, 3_000);
    tarn
}

#[test]
fn every_reader_gets_the_remote_offsets() {
    let (source, topic, bucket) = (
        Kafka::shared().cluster(),
        &unique("t"),
        Scratch::new("bucket"),
    );
    let mut tarn = tiered_mirror(&bucket, &source, topic, TIERING);
    tarn.kill();
    tarn.restart();
    let (at, here) = (&tarn.bootstrap(), tarn.cluster());
    let offset_of = |record: &String| record.split(':').nth(1).unwrap().parse::<i64>().unwrap();
    let offsets = Vec::from_iter(source.consume(topic, 0, false).iter().map(offset_of));
    let old_consumer = OldConsumer {
        port: tarn.port(),
        topic,
        partition_max_bytes: 1 << 20,
    };
    assert!(old_consumer.read(offsets.len()) == offsets);
    for committed in [false, true] {
        let expected = source.consume(topic, 0, committed);
        assert!(here.consume(topic, 0, committed) == expected);
        assert!(librdkafka::consume(at, topic, 0, committed, SOON).unwrap() == expected);
    }
    let committed = source.consume(topic, 0, true);
    let timestamp: i64 = committed[1_000].split(':').nth(2).unwrap().parse().unwrap();
    for time in [json!(timestamp), json!("earliest"), json!("max")] {
        let ask = |it: &Cluster| it.call("offset", json!({"topic": topic, "at": time}));
        assert_eq!(ask(&here)["offset"], ask(&source)["offset"], "{time}");
    }
    let verified = succeeds(at, "verify m");
    assert!(
        verified["partitions"][0]["bytes"].as_i64() > Some(6_000_000),
        "{verified}"
    );

    succeeds(at, "drill create m");
    let drill = &format!("drill.{topic}");
    assert!(here.consume(drill, 0, true) == committed);
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("share.isolation.level", "read_committed"),
    ];
    configure(tarn.port(), "queue", &configs);
    await_lines(&mut console_consumer(at, "queue", drill), committed.len());
    // The drill keeps its records when the source deletes them.
    delete_records(&source, topic, 0, 2_600);
    await_start(&here, topic, 0, 2_600);
    assert!(here.consume(topic, 0, true) == source.consume(topic, 0, true));
    assert!(here.consume(drill, 0, true) == committed);
    succeeds(at, "drill delete m --yes");

    succeeds(at, "failover m --all --yes");
    let end = here.end_offset(topic, 0);
    here.produce_many(topic, 1, 4_000, 1_000, json!({}));
    await_evicted(&tarn, topic, end + 1_000);
    let content = |it: &Cluster| {
        let records = it.consume(topic, 0, true).into_iter();
        Vec::from_iter(records.map(|it| it.splitn(3, ':').last().unwrap().to_owned()))
    };
    let written = content(&here);
    succeeds(at, "failback m --all --quiet-period 0s --yes");
    assert!(content(&source) == written);
    tarn.check_healthy();
}

#[test]
fn tail_waits_for_remote_records() {
    let bucket = Scratch::new("bucket");
    let mut tarn = Tarn::start_with(&directory_bucket(bucket.path()).pairs());
    let cluster = tarn.cluster();
    let configs = json!({
        "remote.storage.enable": "true",
        "local.retention.bytes": "1",
        "segment.bytes": "1048576",
    });
    cluster.create_topic("t", 1, configs);
    cluster.produce_many("t", 1, 50, 100_000, json!({}));
    await_evicted(&tarn, "t", 30);

    // Nothing has read the topic yet, so each first fetch of an object returns no records.
    let mut command = Command::new(tarn::program());
    command.args(["topic", "tail", "t", "-n", "50", "--json"]);
    command.args(["--bootstrap-server", &tarn.bootstrap()]);
    let output = process::run(command, 4 * SOON).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    let records = report["records"].as_array().unwrap().iter();
    let offsets = Vec::from_iter(records.map(|record| record["offset"].as_i64().unwrap()));
    assert_eq!(offsets, Vec::from_iter(0..50));
    tarn.check_healthy();
}

#[test]
fn after_a_failover_deletions_and_retention_reach_the_bucket() {
    let (source, topic, bucket) = (
        Kafka::shared().cluster(),
        &unique("t"),
        Scratch::new("bucket"),
    );
    let mut tarn = tiered_mirror(&bucket, &source, topic, ONLY_TIERING);
    let here = tarn.cluster();
    let retain = |ms: &str| {
        here.call(
            "alter_topic",
            json!({"topic": topic, "set": {"retention.ms": ms}}),
        )
    };
    succeeds(
        &tarn.bootstrap(),
        "config m --set mirror.topic.properties.exclude=retention.ms --yes",
    );
    retain("1");
    await_output(
        &tarn.bootstrap(),
        "failover m --all --dry-run",
        "delete up to 6016 copied records",
    );
    retain("-1");
    succeeds(&tarn.bootstrap(), "failover m --all --yes");
    succeeds(&tarn.bootstrap(), "delete m --yes");
    delete_records(&here, topic, 0, 100);
    tarn.kill();
    tarn.restart();
    assert_eq!(here.start_offset(topic, 0), 100);
    assert!(here.consume(topic, 0, true)[0].starts_with("0:100:"));
    let end = here.end_offset(topic, 0);
    here.produce_many(topic, 1, 3_000, 1_000, json!({}));
    await_evicted(&tarn, topic, end);
    retain("1");
    await_start(&here, topic, 0, end);
    here.call("delete_topic", json!({"topic": topic}));
    wait::until(SOON, "the bucket is empty", || {
        let bytes = size(bucket.path());
        (bytes < 100)
            .then_some(())
            .ok_or(format!("{:?}", files(bucket.path())))
    });
    tarn.check_healthy();
}

#[test]
fn a_corrupt_or_missing_object_is_an_error_and_never_an_empty_read() {
    let (source, topic, bucket) = (
        Kafka::shared().cluster(),
        &unique("t"),
        Scratch::new("bucket"),
    );
    let mut tarn = tiered_mirror(&bucket, &source, topic, &format!("{TIERING} {ARCHIVE}"));
    let at = &tarn.bootstrap();
    let restore = format!("restore m {topic} --to {}", time_text(next_point(at)));
    let with_content = |path: PathBuf| fs::read(&path).ok().map(|bytes| (path, bytes));
    let intact = Vec::from_iter(objects(&bucket).into_iter().filter_map(with_content));
    for (fault, code) in [
        ("is corrupt", CORRUPT_MESSAGE),
        ("is missing", KAFKA_STORAGE_ERROR),
    ] {
        for (path, bytes) in &intact {
            let mut changed = bytes.clone();
            changed[70] ^= 1;
            match fault {
                "is corrupt" => fs::write(path, changed).unwrap(),
                _ => remove_object(path),
            }
        }
        tarn.stop();
        tarn.restart();
        tarn.await_caught_up(&source, topic, 1, SOON);
        let mut client = RawClient::connect(tarn.port()).unwrap();
        let name = Topic::Name(topic.clone());
        let read = raw::fetch_once(&mut client, &name, 0, 0, 1 << 20, false, 10_000).unwrap();
        assert_eq!(read.error_code, code);
        fails(at, &restore, fault);
        await_output(at, "status m", fault);
    }
    for (path, bytes) in &intact {
        fs::write(path, bytes).unwrap();
    }
    let expected = source.consume(topic, 0, true);
    let away = bucket.path().with_extension("away");
    tarn.stop();
    fs::rename(bucket.path(), &away).unwrap();
    tarn.restart();
    await_output(at, "status m", "MIRRORING");
    let (mut client, name) = (
        RawClient::connect(tarn.port()).unwrap(),
        Topic::Name(topic.clone()),
    );
    let read = raw::fetch_once(&mut client, &name, 0, 0, 1 << 20, false, 10_000).unwrap();
    assert_eq!(read.error_code, KAFKA_STORAGE_ERROR);
    await_output(at, "status m", "cannot read remote records");
    let disk = checked_disks(at);
    assert_eq!(disk["status"], "fail", "{disk}");
    assert!(disk.to_string().contains("marker is missing"), "{disk}");
    fs::rename(&away, bucket.path()).unwrap();
    let disk = checked_disks(at);
    assert_ne!(disk["status"], "fail", "{disk}");
    assert!(disk.to_string().contains("the bucket responds"), "{disk}");
    assert!(tarn.cluster().consume(topic, 0, true) == expected);
    succeeds(at, &restore);
    assert!(tarn.cluster().consume(&format!("restore.{topic}"), 0, true) == expected);
}

#[test]
fn a_topic_whose_objects_are_lost_is_copied_and_uploaded_again() {
    let (source, topic, bucket) = (
        Kafka::shared().cluster(),
        &unique("t"),
        Scratch::new("bucket"),
    );
    let mut tarn = tiered_mirror(&bucket, &source, topic, &format!("{TIERING} {ARCHIVE}"));
    for path in objects(&bucket) {
        remove_object(&path);
    }
    tarn.cluster().call("delete_topic", json!({"topic": topic}));
    succeeds(&tarn.bootstrap(), &format!("add m {topic}"));
    tarn.await_caught_up(&source, topic, 1, SOON);
    await_evicted(&tarn, topic, 3_000);
    assert!(tarn.cluster().consume(topic, 0, true) == source.consume(topic, 0, true));
    tarn.check_healthy();
}

#[test]
fn compacted_topics_stay_local() {
    let (source, topic, bucket) = (
        Kafka::shared().cluster(),
        &unique("t"),
        Scratch::new("bucket"),
    );
    let table = &unique("table");
    source.create_topic(
        table,
        1,
        json!({"segment.bytes": "1048576", "cleanup.policy": "compact"}),
    );
    source.produce_many(table, 1, 4_000, 1_000, json!({}));
    let tarn = tiered_mirror(&bucket, &source, topic, TIERING);
    succeeds(&tarn.bootstrap(), &format!("add m {table}"));
    tarn.await_caught_up(&source, table, 1, SOON);
    source.produce_many(topic, 1, 3_000, 1_000, json!({}));
    await_evicted(&tarn, topic, 6_100);
    assert_eq!(local_start(&tarn, table), Ok(0));
}
