//! A mirror of a real Kafka on three nodes, while each of them is killed: copying and a pause. Also
//! what other cases of mirrors on three nodes need.

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::kafka_cluster::KafkaCluster;
use tarn_tests::segments::{self, Batch};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::kills::number_of;

const PARTITIONS: i32 = 3;

/// Who is killed, in turn.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Victim {
    Leader,
    StateLeader,
    Controller,
}

/// Who keeps the stored state of partition 0: the leader of the partition of the internal topic
/// that Java's hash of its key names.
fn state_leader(cluster: &TarnCluster, topic: &str) -> i32 {
    let key = format!("m:{}:0", cluster.cluster().topic_id(topic));
    let add = |hash: i32, byte: u8| hash.wrapping_mul(31).wrapping_add(i32::from(byte));
    let hash = key.bytes().fold(0, add);
    let states = cluster.partitions("__mirror_state").unwrap().len();
    let partition = hash.checked_abs().unwrap_or(0) % i32::try_from(states).unwrap();
    cluster.leader("__mirror_state", partition)
}

pub(crate) fn id_of(cluster: &TarnCluster, victim: Victim, topic: &str) -> i32 {
    match victim {
        Victim::Leader => cluster.leader(topic, 0),
        Victim::StateLeader => state_leader(cluster, topic),
        Victim::Controller => cluster.controller(),
    }
}

/// Mirrors the topics of `source` (its addresses) that match, and waits until they are followed.
pub(super) fn mirror(cluster: &mut TarnCluster, source: &str, topics: &str) {
    mirror_with(cluster, source, topics, &[]);
}

pub(super) fn mirror_with(
    cluster: &mut TarnCluster,
    source: &str,
    topics: &str,
    configs: &[(&str, &str)],
) {
    let file = cluster.node(1).mirror_config("m", source, configs);
    cluster.mirrors_ok(&["--create", "--mirror", "m", "--mirror-config", &file]);
    cluster.mirrors_ok(&[
        "--add",
        "--mirror",
        "m",
        "--topic",
        topics,
        "--wait",
        "--timeout-ms",
        "110000",
    ]);
}

pub(super) fn states(cluster: &TarnCluster, topic: &str) -> Result<Vec<String>, String> {
    let output = cluster.mirrors(&["--describe", "--mirror", "m", "--json"]);
    let rows: Vec<Value> =
        serde_json::from_str(&output.stdout).map_err(|e| format!("{e}: {output:?}"))?;
    let of_topic = rows.iter().filter(|row| row["topic"] == topic);
    let state = |row: &Value| row["state"].as_str().unwrap_or_default().to_owned();
    Ok(of_topic.map(state).collect())
}

pub(super) fn await_state(cluster: &TarnCluster, topic: &str, state: &str) {
    wait::until(SETTLE_LIMIT, &format!("{topic} gets {state}"), || {
        let states = states(cluster, topic)?;
        if !states.is_empty() && states.iter().all(|s| s == state) {
            Ok(())
        } else {
            Err(format!("{states:?}"))
        }
    });
}

/// Every replica has the bytes of the source, and then what `rest` finds right.
pub(crate) fn assert_replicas(
    cluster: &TarnCluster,
    source: &[Batch],
    (topic, partition): (&str, i32),
    rest: impl Fn(&[Batch]) -> bool,
) {
    for id in cluster.ids() {
        let dir = cluster.partition_dir(id, topic, partition);
        let what = format!("{topic}-{partition} on node {id} equals the source");
        wait::until(SETTLE_LIMIT, &what, || {
            let here = segments::batches(&dir).map_err(|e| format!("{e:#}"))?;
            segments::prefix_of(source, &here).map_err(|e| format!("{e:#}"))?;
            let own = &here[source.len()..];
            rest(own).then_some(()).ok_or_else(|| format!("{own:?}"))
        });
    }
}

/// Who is killed in a round; nodes of the source are also stopped in order.
#[derive(Clone, Copy, Debug)]
enum Side {
    Here(Victim),
    SourceKilled,
    SourceStopped,
}

/// In this order, again and again.
const ROUNDS: [Side; 6] = [
    Side::Here(Victim::Leader),
    Side::SourceKilled,
    Side::Here(Victim::StateLeader),
    Side::SourceStopped,
    Side::Here(Victim::Controller),
    Side::SourceKilled,
];

/// Nodes of both clusters die in turn under a producer. `TARN_TEST_KILLS` gives another number of
/// them for the long form.
#[test]
fn every_replica_equals_the_source_after_nodes_of_both_were_killed() {
    let mut source = KafkaCluster::start();
    let there = source.cluster();
    let configs = json!({"min.insync.replicas": "2"});
    for (topic, partitions) in [("live", PARTITIONS), ("held", 1)] {
        let fields = json!({"topic": topic, "partitions": partitions, "rf": 3, "configs": configs});
        there.call("create_topic", fields);
    }
    there.produce_many("held", 1, 10, 100, json!({}));
    let mut cluster = TarnCluster::start(&[]);
    mirror(&mut cluster, &source.bootstrap(), "live|held");
    cluster.await_in_sync("live");
    let leader = source.leader("held", 0);
    let held = segments::batches(&source.partition_dir(leader, "held", 0)).unwrap();
    assert_replicas(&cluster, &held, ("held", 0), <[Batch]>::is_empty);
    cluster.mirrors_ok(&["--pause", "--mirror", "m", "--topic", "held", "--wait"]);
    there.produce_many("held", 1, 5, 100, json!({}));
    there.call(
        "load_start",
        json!({"name": "cluster", "topics": ["live"], "partitions": PARTITIONS, "rate": 1000,
            "size": 300}),
    );
    for round in 0..number_of("TARN_TEST_KILLS", ROUNDS.len()) {
        let side = ROUNDS[round % ROUNDS.len()];
        let partition = i32::try_from(round).expect("a round") % PARTITIONS;
        if let Side::Here(victim) = side {
            let id = id_of(&cluster, victim, "live");
            println!("kill {round}: {victim:?} {id}");
            cluster.node(id).kill();
            thread::sleep(Duration::from_secs(1));
            cluster.restart(id);
            cluster.await_in_sync("live");
            continue;
        }
        let id = source.leader("live", partition);
        println!("kill {round}: {side:?} {id}");
        match side {
            Side::SourceStopped => source.node(id).stop(),
            _ => source.node(id).kill(),
        }
        thread::sleep(Duration::from_secs(1));
        source.node(id).restart();
        source.await_in_sync("live");
    }
    let stopped = there.call("load_stop", json!({"name": "cluster"}));
    println!("{} records acknowledged by the source", stopped["acked"]);
    assert_eq!(stopped["failed"], 0);
    for partition in 0..PARTITIONS {
        let leader = source.leader("live", partition);
        let all = segments::batches(&source.partition_dir(leader, "live", partition)).unwrap();
        assert!(!all.is_empty());
        assert_replicas(&cluster, &all, ("live", partition), <[Batch]>::is_empty);
    }
    await_state(&cluster, "held", "PAUSED");
    await_state(&cluster, "live", "MIRRORING");
    assert_replicas(&cluster, &held, ("held", 0), <[Batch]>::is_empty);
    cluster.check_healthy();
}

/// Leaders and followers hold small batches in write buffers, which a kill discards.
#[test]
fn visible_records_survive_a_kill_of_all_nodes_without_the_source() {
    let mut source = Tarn::start();
    let mut cluster = TarnCluster::start(&[("log.write.buffer.min.rate", "0")]);
    let there = source.cluster();
    there.create_topic("t", PARTITIONS, json!({}));
    mirror(&mut cluster, &source.bootstrap(), "t");
    cluster.await_in_sync("t");
    let load = json!({"name": "buffered", "topics": ["t"], "partitions": PARTITIONS, "rate": 200,
        "size": 100});
    there.call("load_start", load);
    let here = cluster.cluster();
    let visible = wait::until(SETTLE_LIMIT, "records are visible", || {
        let ends = Vec::from_iter((0..PARTITIONS).map(|index| here.end_offset("t", index)));
        let is_enough = ends.iter().all(|end| *end >= 100);
        is_enough.then(|| ends.clone()).ok_or(format!("{ends:?}"))
    });
    cluster.ids().for_each(|id| cluster.node(id).kill());
    there.call("load_stop", json!({"name": "buffered"}));
    source.stop();
    let lacks_records = |id| {
        let batches = segments::batches(&cluster.partition_dir(id, "t", 0)).unwrap();
        batches
            .last()
            .is_none_or(|it| it.next_offset() < visible[0])
    };
    assert!(cluster.ids().any(lacks_records), "no buffer held records");

    cluster.ids().for_each(|id| cluster.node(id).launch_again());
    cluster.await_whole();
    cluster.mirrors_ok(&["--remove", "--mirror", "m", "--topic", "t", "--wait"]);
    cluster.assert_same_bytes("t", PARTITIONS);
    for (index, end) in (0..).zip(visible) {
        let mut expected = segments::batches(&source.partition_dir("t", index)).unwrap();
        expected.retain(|batch| batch.next_offset() <= end);
        assert_replicas(&cluster, &expected, ("t", index), |_| true);
    }
    cluster.check_healthy();
}
