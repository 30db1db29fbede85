//! The cluster loses nothing and stays available while enough of it is alive.

mod disks;
mod elections;
mod placement;
mod restarts;

use std::fs;
use std::path::Path;
use std::process::Command;

use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest, TopicName};
use kafka_protocol::protocol::Request;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::ports::placements;
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::settings::Settings;
use tarn_tests::wait;

/// The topic of these cases. It has one partition.
const TOPIC: &str = "t";

fn name() -> TopicName {
    TopicName(TOPIC.into())
}

fn call<R: Request>(cluster: &TarnCluster, id: i32, version: i16, request: &R) -> R::Response {
    let mut client = RawClient::connect(cluster.placement(id).port).unwrap();
    client.call(version, request).unwrap()
}

/// Three brokers and one controller, with the topic.
fn separate() -> TarnCluster {
    with_topic(TarnCluster::start_separate(3, 1, |_| Settings::default()))
}

/// Another cluster of one node, with the topic.
fn source() -> TarnCluster {
    with_topic(TarnCluster::start_as(
        "black-box-cluster-from",
        placements(1),
        |_, _| Settings::default(),
    ))
}

/// Creates the topic on all brokers, led by broker 1, and writes five records.
fn with_topic(cluster: TarnCluster) -> TarnCluster {
    let ids = cluster.ids().map(BrokerId).collect();
    let replicas = CreatableReplicaAssignment::default().with_broker_ids(ids);
    let topic = CreatableTopic::default()
        .with_name(name())
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![replicas]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    assert_eq!(call(&cluster, 1, 5, &request).topics[0].error_code, 0);
    cluster.await_in_sync(TOPIC);
    write(&cluster, 0..5);
    cluster
}

/// Writes one record of 8 kB at each offset, with `acks=all` and idempotent retries.
fn write(cluster: &TarnCluster, offsets: std::ops::Range<i32>) {
    for sequence in offsets {
        let writer = raw::Writer {
            producer_id: 7,
            epoch: 0,
            sequence,
            transactional: false,
        };
        let batch = raw::batch(writer, &[&format!("{sequence:8000}")]);
        let offset = wait::until(SETTLE_LIMIT, "a write is acknowledged", || {
            let port = cluster.placement(cluster.leader(TOPIC, 0)).port;
            let mut client = RawClient::connect(port).map_err(|e| e.to_string())?;
            match raw::produce(
                &mut client,
                &Topic::Name(TOPIC.into()),
                0,
                batch.clone(),
                -1,
                9,
            ) {
                Ok(Some(produced)) if produced.code == 0 => Ok(produced.offset),
                other => Err(format!("{other:?}")),
            }
        });
        assert_eq!(offset, i64::from(sequence));
    }
}

/// Waits until the leader serves exactly this many records, with valid checksums.
fn await_records(cluster: &TarnCluster, count: usize) {
    wait::until(SETTLE_LIMIT, &format!("{count} records"), || {
        let port = cluster.placement(cluster.leader(TOPIC, 0)).port;
        match raw::consume(port, &Topic::Name(TOPIC.into()), 0, false).map(|all| all.len()) {
            Ok(read) if read == count => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

fn await_isr(cluster: &TarnCluster, expected: &[i32]) {
    wait::until(SETTLE_LIMIT, &format!("ISR {expected:?}"), || {
        let partition = cluster.partitions(TOPIC)?.remove(0);
        let mut isr: Vec<i32> = partition.isr_nodes.iter().map(|id| id.0).collect();
        isr.sort_unstable();
        (isr == expected)
            .then_some(())
            .ok_or_else(|| format!("{partition:?}"))
    });
}

/// Starts these stopped nodes together.
fn start(cluster: &mut TarnCluster, ids: &[i32]) {
    for id in ids {
        cluster.node(*id).launch_again();
    }
    for id in ids {
        cluster.node(*id).await_ready();
    }
}

/// Checks that all replicas are equal and have this many records.
fn assert_complete(cluster: &mut TarnCluster, count: usize) {
    await_records(cluster, count);
    cluster.assert_same_bytes(TOPIC, 1);
    cluster.check_healthy();
}

fn back_up(node: &Path) {
    let copied = Command::new("cp")
        .args(["-a", "data", "backup"])
        .current_dir(node)
        .status();
    assert!(copied.unwrap().success());
}

fn restore(node: &Path) {
    fs::remove_dir_all(node.join("data")).unwrap();
    fs::rename(node.join("backup"), node.join("data")).unwrap();
}
