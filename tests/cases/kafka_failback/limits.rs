//! A plan compares what the run appends with Kafka's disks and topic limits.

use std::fs;

use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Scratch;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::{not_run, segments};

use super::guards::member;
use super::*;
use crate::archive::undo::{DAY_MS, await_config, now_ms, set, write_at};
use crate::damage::SmallDisk;
use crate::fixture::{mirrored, sample_topic};
use crate::security::acls::{call_until, produce};

const RETENTION: &str = "retention.bytes";
const BEFORE: &str = "message.timestamp.before.max.ms";
const AFTER: &str = "message.timestamp.after.max.ms";

/// The value to which the error of a report says that `config` must be raised.
#[track_caller]
fn sufficient(report: &Value, config: &str) -> i64 {
    let message = report["error"]["message"].as_str().unwrap();
    let advice = format!("Raise {config} from ");
    let (_, rest) = message.split_once(&advice).expect(message);
    rest.split(' ').nth(2).unwrap().parse().unwrap()
}

/// Runs the command that follows `lead` in the error of a report, and waits until Kafka shows it.
#[track_caller]
fn follow(report: &Value, lead: &str, kafka: &Cluster, topic: &str) -> i64 {
    let message = report["error"]["message"].as_str().unwrap();
    let line = message.lines().find(|line| line.starts_with(lead));
    let (_, line) = line
        .and_then(|it| it.split_once("run: tarn "))
        .expect(message);
    let mut command = std::process::Command::new(tarn_tests::tarn::program());
    command.args(line.split(' ')).arg("--yes");
    let output = process::run(command, SOON).unwrap();
    assert_eq!(output.code, 0, "{line}: {output:?}");
    let (_, bytes) = line.split_once("--set retention.bytes=").expect(line);
    await_config(kafka, topic, RETENTION, bytes);
    bytes.parse().unwrap()
}

/// The size of partition 0 in Kafka's directory.
fn stored_bytes(kafka: &Kafka, topic: &str) -> i64 {
    let batches = segments::batches(&kafka.partition_dir(topic, 0)).unwrap();
    batches.iter().map(|batch| batch.bytes.len() as i64).sum()
}

fn write_kilobytes(cluster: &Cluster, topic: &str, records: u32) {
    cluster.produce_many(topic, 1, records, 1_000, json!({}));
}

fn records_that_only_kafka_has_are_not_evicted(kafka: &Kafka, tarn: &Tarn) {
    let production = kafka.cluster();
    let standby = tarn.cluster();
    let topic = unique("evicted");
    production.create_topic(&topic, 1, json!({"segment.bytes": "1048576"}));
    write_kilobytes(&production, &topic, 2_500);
    mirror_and_fail_over(&production, tarn, &topic, 1);
    write_kilobytes(&production, &topic, 1_000);
    write_kilobytes(&standby, &topic, 3_500);
    for cluster in [&production, &standby] {
        set(cluster, &topic, RETENTION, 4_000_000);
    }
    let harm = "up to 1000 records, including some that only Kafka has";
    let report = rejected(tarn, &topic, 1, harm);
    assert_eq!(production.end_offset(&topic, 0), 3_500);
    let accepted = failback(tarn, &format!("{topic} --accept-removal --dry-run"));
    assert!(accepted["limits"]["removals"].to_string().contains(harm));
    assert_planned(&accepted, "deletes", harm);

    // The error also offers a salvage, after which only a group can need these records.
    let message = report["error"]["message"].as_str().unwrap();
    let salvage = format!("salvage m {topic}");
    assert!(message.contains(&salvage), "{message}");
    run(tarn, &salvage);
    let preview = format!("{topic} --dry-run");
    let removals = failback(tarn, &preview)["limits"]["removals"].to_string();
    let notice = "up to 1000 lost records that a salvage has saved";
    assert!(removals.contains(notice), "{removals}");
    commit(&production, "stayed", (&topic, 0), 2_600);
    rejected(tarn, &preview, 1, "that group stayed has not read");

    set(
        &production,
        &topic,
        RETENTION,
        sufficient(&report, RETENTION),
    );
    failback(tarn, &format!("{topic} --copy-configs=false"));
    let log_start = wait::until(SOON, "Kafka applies its retention", || {
        let start = production.start_offset(&topic, 0);
        (start > 0).then_some(start).ok_or(start.to_string())
    });
    assert!(log_start <= 2_500, "{log_start}");
    assert_eq!(production.end_offset(&topic, 0), 7_000);
}

fn a_full_topic_returns_unless_a_group_or_markers_need_room(kafka: &Kafka, tarn: &Tarn) {
    let production = kafka.cluster();
    let standby = tarn.cluster();
    let topic = unique("full");
    let first = (topic.as_str(), 0);
    production.create_topic(&topic, 1, json!({"retention.bytes": "200000"}));
    write_kilobytes(&production, &topic, 300);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&production, &topic, 1, SOON);
    run(tarn, &format!("failover m {topic} --offset-gap 1000 --yes"));
    write_kilobytes(&production, &topic, 3);
    write_kilobytes(&standby, &topic, 10);
    let chosen = format!("{topic} --skip-lost {topic} --copy-configs=false");
    let preview = format!("{chosen} --keep-offsets=false --dry-run");
    commit(&production, "recent", first, 290);
    let plan = failback(tarn, &preview);
    assert_eq!(plan["limits"]["removals"], json!([]));
    assert_eq!(plan["limits"]["unchecked"], json!([]));

    commit(&production, "lagging", first, 10);
    rejected(tarn, &preview, 1, "that group lagging has not read");
    commit(&standby, "lagging", first, standby.end_offset(&topic, 0));
    failback(tarn, &preview);

    run(tarn, &format!("salvage m {topic}"));
    let padding = format!("{chosen} --keep-offsets");
    let report = rejected(tarn, &padding, 1, "to make room for markers");
    let accepted = failback(tarn, &format!("{padding} --accept-removal --dry-run"));
    let removals = accepted["limits"]["removals"].to_string();
    assert!(removals.contains("to make room for markers"), "{removals}");
    assert_eq!(production.end_offset(&topic, 0), 303);
    let limit = sufficient(&report, RETENTION);
    assert_eq!(follow(&report, "To raise", &production, &topic), limit);
    cut_over(tarn, &padding);
    let bytes = stored_bytes(kafka, &topic);
    assert!((limit * 3 / 4..=limit).contains(&bytes), "{bytes} {limit}");

    // A run that has nothing to copy is not judged by the records that are on Kafka already.
    assert_eq!(follow(&report, "To set", &production, &topic), 200_000);
    failback(tarn, &topic);

    // The same holds for a replay of the lost records.
    let address = kafka.bootstrap();
    let replay =
        format!("truncated export m {topic} --to-topic {topic} --to-bootstrap-server {address}");
    let end = production.end_offset(&topic, 0);
    run(tarn, &format!("{replay} --salvaged"));
    tarn.await_caught_up(&production, &topic, 1, SOON);
    commit(&production, "restarted", first, 10);
    let report = run_at(&tarn.bootstrap(), &replay, 1);
    assert_eq!(production.end_offset(&topic, 0), end + 3);
    follow(&report, "To raise", &production, &topic);
    run(tarn, &replay);
    assert_eq!(production.end_offset(&topic, 0), end + 13);
}

fn a_few_markers_do_not_stop_the_return_of_a_full_topic(kafka: &Kafka, tarn: &Tarn) {
    let production = kafka.cluster();
    let topic = unique("padded");
    production.create_topic(&topic, 1, json!({"retention.bytes": "4194304"}));
    write_kilobytes(&production, &topic, 4_300);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&production, &topic, 1, SOON);
    run(tarn, &format!("failover m {topic} --offset-gap 1000 --yes"));
    write_kilobytes(&tarn.cluster(), &topic, 10);
    commit(&tarn.cluster(), &topic, (&topic, 0), 5_310);
    let report = failback(tarn, &format!("{topic} --keep-offsets"));
    assert_eq!(report["limits"]["removals"], json!([]));
    assert_eq!(production.end_offset(&topic, 0), 5_310);
    assert_eq!(committed(&production, &topic, (&topic, 0)), 5_310);
}

fn a_lower_limit_than_tarns_rejects_only_a_copy_that_exceeds_it(kafka: &Kafka, tarn: &Tarn) {
    let production = kafka.cluster();
    let standby = tarn.cluster();
    let topic = unique("lower");
    production.create_topic(&topic, 1, json!({"retention.bytes": "100000"}));
    write_kilobytes(&production, &topic, 1);
    mirror_and_fail_over(&production, tarn, &topic, 1);
    set(&standby, &topic, RETENTION, -1);
    write_kilobytes(&standby, &topic, 10);
    let arguments = format!("{topic} --copy-configs=false");
    copy(tarn, &arguments);
    write_kilobytes(&standby, &topic, 95);
    rejected(tarn, &arguments, 1, "copied ones that Tarn would keep");
    assert_eq!(production.end_offset(&topic, 0), 11);

    // The run waits for the consumer, and the limit is set back meanwhile.
    set(&production, &topic, RETENTION, 1_000_000);
    commit(&standby, &topic, (&topic, 0), 1);
    let consumer = member(&tarn.bootstrap(), &topic, &topic);
    let mut running = start_failback(tarn, &arguments);
    await_end(&production, &topic, 106);
    set(&production, &topic, RETENTION, 100_000);
    drop(consumer);
    let status = running.wait(SOON * 2).unwrap();
    let output = running.output();
    assert_eq!(status.code(), Some(2), "{output}");
    assert!(output.contains("was lowered to 100000"), "{output}");
}

#[test]
fn a_size_limit_deletes_no_record_that_is_still_needed() {
    // The plan reads the offsets of all groups, so the broker has no other users.
    let kafka = Kafka::start();
    let tarn = mirrored(&kafka, &[]);
    records_that_only_kafka_has_are_not_evicted(&kafka, &tarn);
    a_full_topic_returns_unless_a_group_or_markers_need_room(&kafka, &tarn);
    a_few_markers_do_not_stop_the_return_of_a_full_topic(&kafka, &tarn);
    a_lower_limit_than_tarns_rejects_only_a_copy_that_exceeds_it(&kafka, &tarn);
}

fn write_without_timestamp(tarn: &Tarn, topic: &str) {
    let mut batch = raw::batch(raw::PLAIN, &["undated"]).to_vec();
    // The base timestamp and the largest one become -1, and the checksum covers them.
    batch[27..43].fill(0xff);
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    let mut client = RawClient::connect(tarn.port()).unwrap();
    call_until(&mut client, 0, "Produce", 9, produce(topic, &batch));
}

#[test]
fn timestamps_that_kafka_would_reject_are_found_before_the_first_record_is_copied() {
    let kafka = Kafka::shared();
    let production = kafka.cluster();
    let topic = sample_topic(kafka, "dated", 1, 0);
    write_at(&production, &topic, "old", 0..3, now_ms() - 3 * DAY_MS);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    let standby = tarn.cluster();
    run(&tarn, "failover m --all --yes");
    production.produce_many(&topic, 1, 1, 10, json!({}));
    set(&production, &topic, BEFORE, DAY_MS);
    set(&standby, &topic, "retention.ms", -1);
    write_without_timestamp(&tarn, &topic);
    let arguments = "--all --copy-configs=false";
    failback(&tarn, &format!("{arguments} --dry-run"));

    set(&standby, &topic, AFTER, 2 * DAY_MS);
    write_at(&standby, &topic, "early", 0..1, now_ms() + DAY_MS);
    let report = rejected(&tarn, arguments, 1, AFTER);
    set(&production, &topic, AFTER, sufficient(&report, AFTER));

    write_at(&standby, &topic, "late", 0..1, now_ms() - 3 * DAY_MS);
    let report = rejected(&tarn, arguments, 1, BEFORE);
    assert!(sufficient(&report, BEFORE) > 3 * DAY_MS);
    assert_eq!(production.end_offset(&topic, 0), 4);
    set(&production, &topic, BEFORE, 4 * DAY_MS);
    failback(&tarn, arguments);
    assert_eq!(production.end_offset(&topic, 0), 7);
}

#[test]
fn a_copy_never_fills_a_disk_of_kafka() {
    const RECORDS: u32 = 20_000;
    let scratch = Scratch::new("failback-disk");
    let Some(disk) = SmallDisk::mount(&scratch.path().join("disk"), 64) else {
        return not_run::note("device: no small file system can be mounted here");
    };
    let data = disk.0.join("data");
    let settings = [
        ("log.dirs", data.to_str().unwrap()),
        // Retention frees nothing during the test.
        ("log.initial.task.delay.ms", "3600000"),
        ("log.retention.check.interval.ms", "3600000"),
    ];
    let kafka = Kafka::start_with(KAFKA_CURRENT, &settings);
    let production = kafka.cluster();
    let topic = sample_topic(&kafka, "large", 1, 1);
    let tarn = mirrored(&kafka, &[(&topic, 1)]);
    run(&tarn, "failover m --all --yes");
    write_kilobytes(&tarn.cluster(), &topic, RECORDS);
    let limits = failback(&tarn, "--all --dry-run")["limits"].take();
    let planned = &limits["topics"][0];
    assert_eq!(planned["estimated"], true);
    let unchecked = limits["unchecked"].to_string();
    assert!(unchecked.contains("estimated from samples"), "{unchecked}");
    let bytes = planned["bytes"].as_i64().unwrap();
    assert!((19_000_000..22_000_000).contains(&bytes), "{bytes}");

    let filler = disk.0.join("filler");
    fs::write(&filler, vec![0_u8; 50 << 20]).unwrap();
    for arguments in ["--all --dry-run", "--all", "--all --accept-removal"] {
        rejected(&tarn, arguments, 1, "would fill a disk of Kafka");
    }
    assert_eq!(production.end_offset(&topic, 0), 1);

    // Retention could make room for a copy, so it begins.
    production.produce_many(&topic, 1, 1, 10, json!({}));
    set(&production, &topic, "segment.bytes", 1 << 20);
    set(&production, &topic, RETENTION, 1 << 20);
    let accepting = "--all --accept-removal --copy-configs=false";
    rejected(&tarn, accepting, 2, "stopped before it fills a disk");
    let copied = production.end_offset(&topic, 0);
    assert!((3..i64::from(RECORDS)).contains(&copied), "{copied}");

    fs::remove_file(filler).unwrap();
    failback(&tarn, accepting);
    assert_eq!(production.end_offset(&topic, 0), 2 + i64::from(RECORDS));
}

#[test]
fn an_undo_or_an_export_that_would_fill_a_disk_changes_nothing() {
    const RECORDS: u32 = 12_000;
    let scratch = Scratch::new("undo-disk");
    let Some(disk) = SmallDisk::mount(&scratch.path().join("disk"), 64) else {
        return not_run::note("device: no small file system can be mounted here");
    };
    let data = disk.0.join("data");
    let settings = [
        ("log.dirs", data.to_str().unwrap()),
        // The deleted topic keeps its space during the test.
        ("log.initial.task.delay.ms", "3600000"),
        ("log.segment.delete.delay.ms", "3600000"),
    ];
    let kafka = Kafka::start_with(KAFKA_CURRENT, &settings);
    let production = kafka.cluster();
    let deleted = sample_topic(&kafka, "deleted", 1, 0);
    let lost = sample_topic(&kafka, "lost", 1, 0);
    write_kilobytes(&production, &deleted, RECORDS);
    let tarn = mirrored(&kafka, &[(&deleted, 1), (&lost, 1)]);
    run(&tarn, &format!("failover m {lost} --yes"));
    write_kilobytes(&production, &lost, RECORDS);
    run(&tarn, &format!("salvage m {lost}"));
    production.call("delete_topic", json!({"topic": deleted}));
    let undo = format!("undo m {deleted} --yes");
    wait::until(SOON, "Kafka has deleted the topic", || {
        let preview = command(
            &tarn.bootstrap(),
            &format!("undo m {deleted} --full --dry-run"),
        );
        let output = process::run(preview, SOON).unwrap();
        let is_planned = output.stdout.contains("Space: about ");
        is_planned.then_some(()).ok_or(format!("{output:?}"))
    });

    let filler = disk.0.join("filler");
    fs::write(&filler, vec![0_u8; 30 << 20]).unwrap();
    let export = format!(
        "truncated export m {lost} --to-topic {lost} --to-bootstrap-server {}",
        kafka.bootstrap()
    );
    for line in [&undo, &export] {
        let report = run_at(&tarn.bootstrap(), line, 1);
        let message = report["error"]["message"].as_str().unwrap();
        assert!(message.contains("would fill a disk"), "{message}");
    }
    assert!(!data.join(format!("{deleted}-0")).exists());
    assert_eq!(production.end_offset(&lost, 0), i64::from(RECORDS));

    fs::remove_file(filler).unwrap();
    run(&tarn, &undo);
    run(&tarn, &export);
    assert_eq!(production.end_offset(&deleted, 0), i64::from(RECORDS));
    assert_eq!(production.end_offset(&lost, 0), 2 * i64::from(RECORDS));
}
