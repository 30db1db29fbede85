//! The command, Tarn and Kafka are killed in each phase of a failback.

use std::time::{Duration, Instant};

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::{Kafka, RARE_LOG_TASKS};
use tarn_tests::kafka_cluster::KafkaCluster;

use super::guards::member;
use super::offsets::assert_kept;
use super::*;
use crate::cluster::kills::number_of;
use crate::fixture::{assert_same_bytes, open_transactional, three_transactions};

const PARTITIONS: i32 = 3;
const RECORDS: u32 = 3_000;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Victim {
    Command,
    Tarn,
    Kafka,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Phase {
    /// Waiting to see whether anybody writes to Kafka.
    Check,
    /// Producing and reading back.
    Copy,
    /// The same, once Kafka's log has grown by more than so many bytes.
    Growth(u64),
    Groups,
    Resume,
}

/// Polls quickly, because a phase may take only milliseconds.
fn await_phase(phase: Phase, running: &mut Process, kafka: &Kafka, topic: &str) {
    let log = kafka
        .partition_dir(topic, 0)
        .join("00000000000000000000.log");
    let size = || std::fs::metadata(&log).map_or(0, |it| it.len());
    let (began, size_before) = (Instant::now(), size());
    loop {
        let has_ended = running.check_running().is_err();
        let has_begun = match phase {
            Phase::Check => began.elapsed() > Duration::from_millis(200),
            Phase::Copy => size() > size_before + 10_000,
            Phase::Growth(bytes) => size() > size_before + bytes,
            Phase::Groups => running.output().contains("copy:"),
            Phase::Resume => running.output().contains("groups:"),
        };
        if has_begun {
            return;
        }
        assert!(
            !has_ended && began.elapsed() < SOON * 2,
            "{}",
            running.output()
        );
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// One failback that suffers each of `kills`, and is started again whenever it has ended. After
/// a failover with a `gap`, it keeps the offsets.
fn survive(kafka: &mut Kafka, tarn: &mut Tarn, gap: i64, kills: &[(Victim, Phase)]) {
    let (topic, target, dr) = (unique("killed"), kafka.cluster(), tarn.cluster());
    // Small batches make the copy take many requests.
    target.create_topic(&topic, PARTITIONS, json!({"max.message.bytes": "2000"}));
    let small = json!({"batch.size": "1000"});
    target.produce_many(&topic, PARTITIONS, 30, 100, small.clone());
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&target, &topic, PARTITIONS, SOON);
    run(
        tarn,
        &format!("failover m {topic} --consistent=false --offset-gap {gap} --yes"),
    );
    target.produce_many(&topic, PARTITIONS, 6, 10, json!({}));
    three_transactions(&dr, &topic, &topic);
    dr.produce_many(&topic, PARTITIONS, RECORDS, 200, small);
    let written = Vec::from_iter((0..PARTITIONS).map(|it| read(&dr, &topic, it, true)));
    let offset = |partition: i32| gap + 300 * i64::from(partition + 1);
    (0..PARTITIONS).for_each(|it| commit(&dr, &topic, (&topic, it), offset(it)));

    let keep = if gap > 0 { "--keep-offsets" } else { "" };
    let arguments = format!("{topic} {keep} --skip-lost {topic} --quiet-period 300ms --full");
    for (victim, phase) in kills {
        let mut running = start_failback(tarn, &arguments);
        await_phase(*phase, &mut running, kafka, &topic);
        match victim {
            Victim::Command => running.kill(),
            Victim::Tarn => {
                tarn.kill();
                tarn.restart();
            }
            Victim::Kafka => {
                kafka.kill();
                kafka.restart();
            }
        }
        if *victim != Victim::Command {
            let status = running.wait(SOON * 4).unwrap();
            // The first connection and a rejected add are not retried; the next run continues.
            let may_fail =
                matches!(phase, Phase::Check | Phase::Resume) && status.code() != Some(3);
            assert!(
                status.success() || may_fail,
                "{kills:?}: {}",
                running.output()
            );
        }
    }
    failback(tarn, &arguments);

    assert!(!has_consent(tarn));
    tarn.await_caught_up(&target, &topic, PARTITIONS, SOON);
    for (partition, here) in (0..).zip(&written) {
        let (there, what) = (
            read(&target, &topic, partition, false),
            format!("{kills:?}"),
        );
        assert_same_content(&content(&there, 12), &content(here, 10), &what);
        assert!(gap == 0 || there[12..] == here[10..], "{what}");
        let unread = content(&there, committed(&target, &topic, (&topic, partition)));
        assert_same_content(&unread, &content(here, offset(partition)), &what);
        assert_same_bytes(kafka, tarn, &topic, partition);
    }
}

fn survive_all(version: &str) {
    use Phase::{Check, Copy, Groups, Resume};
    let mut kafka = Kafka::start_with(version, &RARE_LOG_TASKS);
    let mut tarn = Tarn::start();
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    // A run that is killed after the copy may have resumed already, so that kill is the last.
    for last in [Groups, Resume] {
        let kills = [Check, Copy, Copy, Copy, last].map(|it| (Victim::Command, it));
        survive(&mut kafka, &mut tarn, 0, &kills);
    }
    // Kafka goes on appending the markers of a killed run, which looks like the next run's copy.
    // So Kafka is killed in a failback of its own.
    survive(&mut kafka, &mut tarn, 5_000, &[(Victim::Command, Copy); 2]);
    survive(&mut kafka, &mut tarn, 2_000, &[(Victim::Kafka, Copy)]);
    let phases = [Copy, Check, Groups, Resume];
    for phase in &phases[..if is_full() { 4 } else { 1 }] {
        for victim in [Victim::Tarn, Victim::Kafka] {
            survive(&mut kafka, &mut tarn, 0, &[(victim, *phase)]);
        }
    }
    super::logs::kafka_loses_records(&mut kafka, &tarn);
}

#[test]
fn kills_lose_and_duplicate_nothing() {
    let versions = [KAFKA_CURRENT, "3.9.1", "2.8.2"];
    // Most of the time is spent waiting for Kafka to restart.
    std::thread::scope(|scope| {
        for version in &versions[..if is_full() { 3 } else { 1 }] {
            scope.spawn(|| survive_all(version));
        }
    });
}

#[test]
#[ignore = "starts three Kafka brokers; a soak test"]
fn the_copy_continues_at_a_new_leader() {
    let (mut kafka, tarn, topic) = (KafkaCluster::start(), Tarn::start(), unique("moved"));
    let (target, dr) = (kafka.cluster(), tarn.cluster());
    let configs = json!({"max.message.bytes": "2000", "min.insync.replicas": "2"});
    let fields = json!({"topic": topic, "partitions": PARTITIONS, "rf": 3, "configs": configs});
    target.call("create_topic", fields);
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    mirror_and_fail_over(&target, &tarn, &topic, PARTITIONS);
    dr.produce_many(
        &topic,
        PARTITIONS,
        3 * RECORDS,
        200,
        json!({"batch.size": "1000"}),
    );
    let written = Vec::from_iter((0..PARTITIONS).map(|it| read(&dr, &topic, it, false)));
    let mut running = start_failback(&tarn, "--all");
    let leader = kafka.leader(&topic, 0);
    await_phase(Phase::Copy, &mut running, kafka.node(leader), &topic);
    kafka.node(leader).kill();
    assert!(
        running.wait(SOON * 4).unwrap().success(),
        "{}",
        running.output()
    );
    for (partition, here) in (0..).zip(&written) {
        let there = read(&target, &topic, partition, false);
        assert_same_content(&content(&there, 0), &content(here, 0), &topic);
    }
}

/// Small committed transactions and large aborted ones, by the producer named after the topic.
fn write_transactions(tarn: &Cluster, topic: &str) {
    for (end, count) in [("txn_commit", 6), ("txn_commit", 3), ("txn_abort", 900)].repeat(2) {
        tarn.call("txn_begin", json!({"name": topic}));
        let records = json!({"topic": topic, "name": topic, "partitions": PARTITIONS,
            "count": count, "size": 10});
        tarn.call("produce", records);
        tarn.call(end, json!({"name": topic}));
    }
}

/// Every fifth kill hits a Kafka leader, and the others the command. Each comes while it writes.
#[test]
#[ignore = "starts three Kafka brokers; a soak test"]
fn offsets_are_equal_after_kills_of_the_command_and_of_leaders() {
    // The markers of the gap need more than one producer ID.
    const GAP: i64 = 70_000;
    let kills = number_of("TARN_TEST_KILLS", 5);
    let mut kafka = KafkaCluster::start();
    let mut nodes = TarnCluster::start(&[("default.replication.factor", "3")]);
    let target = kafka.cluster();
    let dr = nodes.cluster();
    let tarn = nodes.node(1);
    let topic = unique("kept");
    let configs = json!({"min.insync.replicas": "2"});
    let fields = json!({"topic": topic, "partitions": PARTITIONS, "rf": 3, "configs": configs});
    target.call("create_topic", fields);
    let gap = GAP.to_string();
    tarn.create_mirror(
        "m",
        &kafka.bootstrap(),
        &[("mirror.failover.offset.gap", &gap)],
    );
    mirror_and_fail_over(&target, tarn, &topic, PARTITIONS);
    target.produce_many(&topic, PARTITIONS, 6, 10, json!({}));
    open_transactional(&dr, &topic);
    // This consumer keeps each run from making the cutover. It has read the lost records on Kafka.
    commit(&target, &topic, (&topic, 0), 2);
    commit(&dr, &topic, (&topic, 0), 0);
    let consumer = member(&tarn.bootstrap(), &topic, &topic);
    let mut arguments = "--all --keep-offsets";
    for kill in 1..=kills {
        write_transactions(&dr, &topic);
        let leader = kafka.leader(&topic, 0);
        let mut running = start_failback(tarn, arguments);
        arguments = "--all";
        let bytes = [0, 100, 300, 500, 10_000, 23_000, 24_000][kill % 7];
        await_phase(
            Phase::Growth(bytes),
            &mut running,
            kafka.node(leader),
            &topic,
        );
        if kill % 5 == 0 {
            kafka.node(leader).kill();
            kafka.node(leader).restart();
            wait::until(SOON * 10, "the same run catches up", || {
                running.check_running().unwrap();
                let has_caught_up = target.end_offset(&topic, 0) == dr.end_offset(&topic, 0);
                has_caught_up.then_some(()).ok_or_else(|| running.output())
            });
            kafka.await_in_sync(&topic);
        }
        running.kill();
    }
    dr.call("producer_close", json!({"name": topic}));
    drop(consumer);
    cut_over(tarn, arguments);
    let report = failback(tarn, "--all --dry-run");
    for partition in 0..PARTITIONS {
        assert_eq!(
            report["partitions"][partition as usize]["offsets"]["equal"],
            true
        );
        assert_kept(&dr, &target, (&topic, partition), GAP);
    }
}
