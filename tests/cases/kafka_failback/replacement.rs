//! `--delete-lost-records` with slow or old brokers, crashes, share groups and a large log. Also
//! its plan, and how it is given up.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::process::Command;
use std::time::{Duration, Instant};

use rdkafka::Message;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::librdkafka;
use tarn_tests::link::{Direction, Link};
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_wire::ApiKey;

use super::guards::member;
use super::logs::{MEMORY_KIB_MAX, crash_and_truncate, peak_memory_kib};
use super::salvage::{end_transaction, exported};
use super::*;
use crate::archive::undo::{DAY_MS, now_ms, set, write_at};
use crate::fixture::{leave_open, mirrored, sample_topic};
use crate::security::acls::call_until;

const DELETING: &str = "--all --delete-lost-records";
const WHOLE_LOG: &str = "1 partition is replaced on Kafka, so that includes the whole log on Tarn";

#[test]
fn no_failback_is_advised_while_the_loss_report_is_late() {
    let kafka = Kafka::shared();
    let topic = sample_topic(kafka, "advised", 1, 5);
    let port = free_port();
    let front = free_port();
    let settings = Settings::default().listener_at("SLOW", "PLAINTEXT", port, front);
    let tarn = Tarn::start_with(&settings.pairs());
    let link = Link::tapping(front, port, Direction::Requests, |frame| {
        if frame.starts_with(&ApiKey::DESCRIBE_MIRROR_LOSS.0.to_be_bytes()) {
            std::thread::sleep(Duration::from_secs(5));
        }
    });
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&kafka.cluster(), &topic, 1, SOON);
    run(&tarn, "pause m --all");
    kafka.cluster().produce_many(&topic, 1, 3, 10, json!({}));
    run(&tarn, "failover m --all --yes");
    tarn.cluster().produce_many(&topic, 1, 1, 10, json!({}));
    run(&tarn, "config m --set mirror.failover.consistent=true");
    assert_eq!(run(&tarn, "salvage m --all")["records"], 3);

    let verdict = |at: &str| run_at(at, "status m", 0)["mirrors"][0]["verdict"].take();
    let action = wait::until(SOON * 2, "a failback is advised", || {
        let verdict = verdict(&tarn.bootstrap());
        let is_failback = verdict["action"]["kind"] == "failback";
        is_failback
            .then(|| verdict["action"].clone())
            .ok_or(verdict.to_string())
    });
    assert_eq!(action["options"], json!([]));
    let late = verdict(&link.bootstrap());
    assert_eq!(late["diagnosis"], "awaitingSource");
    assert_eq!(late["action"], Value::Null);
}

/// Kafka has 10 mirrored records and 5 lost ones, and Tarn 10 new ones. Offsets 5, 10 and 13 each
/// begin a batch on Kafka.
fn diverged(kafka: &Kafka) -> (Tarn, String) {
    let target = kafka.cluster();
    let topic = sample_topic(kafka, "replaced", 1, 5);
    target.produce_many(&topic, 1, 5, 10, json!({}));
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    run(&tarn, "failover m --all --yes");
    for count in [3, 2] {
        target.produce_many(&topic, 1, count, 30, json!({}));
    }
    tarn.cluster().produce_many(&topic, 1, 10, 20, json!({}));
    (tarn, topic)
}

#[test]
fn the_plan_of_a_deletion_states_its_effects_also_with_yes() {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let (tarn, topic) = diverged(kafka);
    set(&target, &topic, "retention.ms", 30 * DAY_MS);
    let first = (topic.as_str(), 0);
    commit(&tarn.cluster(), &topic, first, 4);
    commit(&target, &topic, first, 15);
    let earliest_ms = now_ms() + 30 * DAY_MS;
    let plan = failback(&tarn, &format!("{DELETING} --dry-run"));
    let until_ms = plan["replacedTopics"][0]["searchesFailUntilMs"].as_i64();
    assert!(until_ms >= Some(earliest_ms), "{plan:#}");

    let deletion = command(&tarn.bootstrap(), &failback_line(DELETING));
    let output = process::run(deletion, SOON * 6).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    let (before_copy, _) = output.stderr.split_once("records copied").unwrap();
    let rewind = format!("Group {topic} goes back in {topic}-0 from offset 15 to 4");
    for words in [
        "--delete-lost-records is deprecated",
        "MirrorMaker 2",
        "up to 10 mirrored records",
        &format!("Searches by time can find nothing in the replaced partitions of {topic} until"),
        "The standby has none of their records",
        "When mirroring resumes, Tarn truncates up to 20 records (",
        WHOLE_LOG,
        &rewind,
        &format!("Delete in {topic}: the old log"),
        &format!("Reconfigure group {topic}: commit its offsets in {topic}"),
    ] {
        assert!(before_copy.contains(words), "{words}: {output:?}");
    }
    assert!(output.stdout.contains(&rewind), "{output:?}");
    assert_eq!(target.start_offset(&topic, 0), 15);
    // A reader at the end of the old log receives the 10 mirrored records and the 10 new ones.
    assert_eq!(content(&read(&target, &topic, 0, true), 15).len(), 20);
    assert_eq!(committed(&target, &topic, first), 15 + 4);

    let resuming = failback_line("--all --resume-mirroring");
    let output = process::run(command(&tarn.bootstrap(), &resuming), SOON * 6).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    for words in ["Tarn has truncated up to 20 records (", WHOLE_LOG] {
        assert!(output.stdout.contains(words), "{words}: {output:?}");
    }
}

#[test]
fn a_replacement_whose_first_batch_was_rejected_is_given_up() {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let topic = sample_topic(kafka, "abandoned", 1, 0);
    write_at(&target, &topic, "old", 0..3, now_ms() - 3 * DAY_MS);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    run(&tarn, "failover m --all --yes");
    let dr = tarn.cluster();
    target.produce_many(&topic, 1, 5, 30, json!({}));
    dr.produce_many(&topic, 1, 2, 20, json!({}));
    let old_log = read(&target, &topic, 0, true);
    let first = (topic.as_str(), 0);
    commit(&target, &topic, first, 8);

    // The member holds the run after its plan, which would have found the limit.
    let consumer = member(&kafka.bootstrap(), &topic, &topic);
    let mut deletion = start_failback(&tarn, DELETING);
    wait::until(SOON, "the run waits for the member", || {
        let output = deletion.output();
        let is_waiting = output.contains("groups to leave Kafka");
        is_waiting.then_some(()).ok_or(output)
    });
    set(&target, &topic, "message.timestamp.before.max.ms", DAY_MS);
    drop(consumer);
    let code = deletion.wait(SOON * 3).unwrap().code();
    let output = deletion.output();
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("INVALID_TIMESTAMP"), "{output}");

    run(&tarn, "failback m --all --release --yes");
    let report = failback(&tarn, "--all");
    let partition = &report["partitions"][0];
    assert_eq!(partition["givesUpReplacement"], true, "{report:#}");
    assert_eq!(partition["kafkaOnlyRecords"], 5);
    let on_tarn = read(&dr, &topic, 0, true);
    let expected = [content(&old_log, 0), content(&on_tarn, 3)].concat();
    assert_eq!(content(&read(&target, &topic, 0, true), 0), expected);
    assert_eq!(committed(&target, &topic, first), 7);
}

/// Kafka's log is truncated to `end` between the copy and the deletion.
fn crash_before_the_deletion(kafka: &mut Kafka, end: i64) {
    let (tarn, topic) = diverged(kafka);
    let target = kafka.cluster();
    let dr = tarn.cluster();
    let moved = unique("moved");
    let stayed = unique("stayed");
    commit(&dr, &moved, (&topic, 0), dr.end_offset(&topic, 0) - 4);
    commit(&target, &stayed, (&topic, 0), 3);
    // One transaction splits the copy in two, and the other keeps the command from finishing.
    let [splitting, blocking] = ["splitting", "blocking"].map(unique);
    leave_open(&dr, &topic, &splitting, 1);
    leave_open(&dr, &topic, &blocking, 1);
    let mut first = start_failback(&tarn, DELETING);
    await_end(&target, &topic, 35);
    end_transaction(&dr, &topic, &splitting, "txn_commit");
    await_end(&target, &topic, 36);
    first.kill();
    end_transaction(&dr, &topic, &blocking, "txn_abort");
    crash_and_truncate(kafka, &topic, end);

    let original = read(&dr, &topic, 0, true);
    assert_eq!(original.len(), 21);
    for _ in 0..2 {
        failback(&tarn, DELETING);
        let copy = read(&target, &topic, 0, true);
        assert_eq!(content(&copy, 0), content(&original, 0));
        assert_eq!(committed(&target, &moved, (&topic, 0)), copy[16].0);
        assert_eq!(committed(&target, &stayed, (&topic, 0)), copy[3].0);
    }
    let salvaged = exported(&dr, &topic, 0);
    assert_eq!(salvaged, [10, 11, 12, 13, 14]);
    failback(&tarn, "--all --resume-mirroring");
    tarn.await_caught_up(&target, &topic, 1, SOON);
    assert_eq!(read(&dr, &topic, 0, true), read(&target, &topic, 0, true));
}

#[test]
#[ignore = "restarts three versions of Kafka"]
fn a_replacement_survives_the_loss_of_any_part_of_kafkas_log() {
    for version in [KAFKA_CURRENT, "3.9.1", "2.8.2"] {
        let mut kafka = Kafka::start_with(version, &[]);
        // Nothing, part of the copy, all of it, some lost records, all of them, mirrored records.
        for end in [36, 35, 15, 13, 10, 5] {
            println!("Kafka {version} truncates to {end}");
            crash_before_the_deletion(&mut kafka, end);
        }
    }
}

#[test]
#[ignore = "starts a Kafka for its share coordinator"]
fn a_share_group_continues_at_the_reported_offset() {
    let kafka = Kafka::start();
    let target = kafka.cluster();
    let (tarn, topic) = diverged(&kafka);
    // The first lookup creates the offsets topic.
    committed(&target, CHECKPOINTS, (&topic, 0));
    let partitions = json!([{"PartitionIndex": 0, "StartOffset": 13}]);
    let topics = json!([{"TopicName": topic, "Partitions": partitions}]);
    let request = json!({"GroupId": "workers", "Topics": topics});
    let mut client = RawClient::connect(kafka.port()).unwrap();
    call_until(&mut client, 0, "AlterShareGroupOffsets", 0, request);

    let report = failback(&tarn, DELETING);
    let first_new = read(&target, &topic, 0, true)[10].0;
    assert_eq!(report["groups"][0]["outcome"], "shareGroup", "{report:#}");
    assert_eq!(report["groups"][0]["kafkaOffset"], first_new);
    let mut reset = Command::new(tarn_tests::tarn::program());
    reset.args(["group", "reset", "workers", "--yes", "--topic", &topic]);
    reset.args(["--to", &first_new.to_string(), "-b", &target.bootstrap]);
    let output = process::run(reset, SOON).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    let offsets = &target.call("all_group_offsets", json!({}))["offsets"];
    assert_eq!(offsets[format!("workers {topic}-0")], first_new);
}

fn count_and_hash(cluster: &Cluster, topic: &str, partition: i32) -> (u32, u64) {
    let mut count = 0;
    let mut hasher = DefaultHasher::new();
    let bootstrap = &cluster.bootstrap;
    librdkafka::read_partition(bootstrap, topic, partition, true, SOON * 6, |record| {
        count += 1;
        record.timestamp().to_millis().hash(&mut hasher);
        record.key().hash(&mut hasher);
        record.payload().hash(&mut hasher);
    })
    .unwrap();
    (count, hasher.finish())
}

#[test]
#[ignore = "writes 3 GB"]
fn a_large_log_is_replaced_with_bounded_memory() {
    const PARTITIONS: i32 = 4;
    let kafka = Kafka::start();
    let target = kafka.cluster();
    target.create_topic("t", PARTITIONS, json!({"segment.bytes": "50000000"}));
    let tarn = mirrored(&kafka, &[("t", PARTITIONS)]);
    for _ in 0..10 {
        target.produce_many("t", PARTITIONS, 100_000, 1_000, json!({}));
        tarn.await_caught_up(&target, "t", PARTITIONS, SOON);
    }
    run(&tarn, "failover m --all --yes");
    let dr = tarn.cluster();
    target.produce_many("t", PARTITIONS, 400, 30, json!({}));
    dr.produce_many("t", PARTITIONS, 800, 20, json!({}));

    let started = Instant::now();
    let mut running = start_failback(&tarn, DELETING);
    let peak_kib = peak_memory_kib(&mut running);
    let output = running.output();
    println!("{peak_kib} KiB, {:?}\n{output}", started.elapsed());
    assert!(output.contains("Copied and verified 1000800 records"));
    assert!((1..MEMORY_KIB_MAX).contains(&peak_kib));
    for partition in 0..PARTITIONS {
        let copy = count_and_hash(&target, "t", partition);
        assert_eq!(copy, count_and_hash(&dr, "t", partition));
    }
    assert_eq!(run(&tarn, "salvage m --all")["records"], 400);
}
