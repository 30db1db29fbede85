//! Three nodes that are one cluster, while one or all of them are killed, stopped or lose a disk.
//!
//! Each case starts a cluster of its own and runs as long as its elections take.

mod deposed;
mod disks;
mod drain;
mod failover;
mod growth;
pub(crate) mod kills;
mod links;
mod log_dirs;
pub(crate) mod mirror;
mod network;
mod operator;
mod overload;
mod power;
mod reassign;
mod rolling;
mod unclean;

use std::time::Instant;

use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::load::{Load, Plan, assert_sound};
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

/// Creates a topic of which each write must be on the disks of two nodes.
fn create(cluster: &TarnCluster, topic: &str, partitions: i32, replicas: i32) {
    let configs = json!({"min.insync.replicas": "2"});
    cluster.cluster().call(
        "create_topic",
        json!({"topic": topic, "partitions": partitions, "rf": replicas, "configs": configs}),
    );
    cluster.await_in_sync(topic);
}

/// Creates a topic with the default replication factor, without starting a Java client.
fn create_raw(client: &mut RawClient, topic: &str, partitions: i32) {
    let topic = json!({"Name": topic, "NumPartitions": partitions, "ReplicationFactor": -1});
    let request = json!({"Topics": [topic], "timeoutMs": 30_000});
    let response = client.call_json("CreateTopics", 4, &request).unwrap();
    assert_eq!(response["Topics"][0]["ErrorCode"], 0, "{response}");
}

/// Creates a topic with three replicas and starts producers and a group on it.
fn load(cluster: &TarnCluster, topic: &str, partitions: i32) -> Load {
    create(cluster, topic, partitions, 3);
    let load = Load::start(Plan::of(cluster.bootstrap(), topic, partitions));
    await_more(&load, 100);
    load
}

/// Waits until so many more records are acknowledged.
fn await_more(load: &Load, count: usize) {
    await_acknowledged(load, load.acknowledged() + count);
}

/// Waits until this many records are acknowledged in total.
fn await_acknowledged(load: &Load, goal: usize) {
    wait::until(SETTLE_LIMIT, "records are acknowledged", || {
        let now = load.acknowledged();
        (now >= goal)
            .then_some(())
            .ok_or_else(|| format!("{now} of {goal}\n{}", load.described()))
    });
}

#[test]
fn a_producer_goes_on_when_the_leader_is_killed() {
    let mut cluster = TarnCluster::start(&[]);
    let load = load(&cluster, "thin", 1);
    let leader = cluster.leader("thin", 0);
    let killed_at = Instant::now();
    cluster.node(leader).kill();
    await_more(&load, 200);
    let silence = load.longest_silence(0, killed_at);
    println!("without an acknowledgement after the kill for {silence:?}");
    assert_ne!(cluster.leader("thin", 0), leader);
    assert_sound(&load.stop());
    cluster.restart(leader);
    cluster.assert_same_bytes("thin", 1);
    cluster.check_healthy();
}
