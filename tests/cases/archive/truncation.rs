//! A truncation into the remote part, whose leader dies before the follower has learned of it.

use std::thread::sleep;
use std::time::Duration;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, TopicName};
use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Scratch;
use tarn_tests::raw::RawClient;
use tarn_tests::{segments, wait};

use super::tiering::{TIERING, small_disk};
use super::{directory_bucket, succeeds};
use crate::fixture::unique;

const MIRRORED: i64 = 2_000;
const SEVERAL_UPLOADS: Duration = Duration::from_millis(1_500);

fn reassign(nodes: &TarnCluster, topic: &str, replicas: &[i32]) {
    let target = Vec::from_iter(replicas.iter().copied().map(BrokerId));
    let partition = ReassignablePartition::default().with_replicas(Some(target.clone()));
    let moved = ReassignableTopic::default()
        .with_name(TopicName(topic.to_owned().into()))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]);
    let mut client = RawClient::connect(nodes.placement(1).port).unwrap();
    client.call(0, &request).unwrap();
    wait::until(SETTLE_LIMIT, "the partition is moved", || {
        let found = nodes.partitions(topic)?.remove(0).replica_nodes;
        (found == target).then_some(()).ok_or(format!("{found:?}"))
    });
}

/// Waits until the base offset of a replica's first local batch is as expected.
fn await_local_start(nodes: &TarnCluster, id: i32, topic: &str, expected: fn(Option<i64>) -> bool) {
    wait::until(SETTLE_LIMIT, "the local part changes", || {
        let batches = segments::batches(&nodes.partition_dir(id, topic, 0));
        let batches = batches.map_err(|it| it.to_string())?;
        let start = batches.first().map(|it| it.base_offset);
        expected(start).then_some(()).ok_or(format!("{start:?}"))
    });
}

fn await_end(nodes: &TarnCluster, topic: &str, end: i64) {
    wait::until(2 * SETTLE_LIMIT, "the mirror catches up", || {
        let found = nodes.cluster().try_call("offset", json!({"topic": topic}));
        let is_there = found.as_ref().is_ok_and(|it| it["offset"] == end);
        is_there.then_some(()).ok_or(format!("{found:?}"))
    });
}

#[test]
fn a_new_leader_that_missed_a_truncation_keeps_the_remote_part() {
    let (source, topic) = (Kafka::shared().cluster(), &unique("t"));
    let bucket = Scratch::new("bucket");
    let mut nodes = TarnCluster::start_separate(3, 1, |_| {
        small_disk(directory_bucket(bucket.path()))
            .set("mirror.state.topic.num.partitions", 1)
            .set("mirror.state.topic.replication.factor", 1)
            .set("min.insync.replicas", 1)
            // The frozen follower must stay in the ISR, or it can never lead.
            .set("broker.session.timeout.ms", 20_000)
    });
    source.create_topic(topic, 1, json!({"segment.bytes": "1048576"}));
    source.produce_many(topic, 1, MIRRORED as u32, 1_000, json!({}));
    let (at, from) = (&nodes.bootstrap(), &source.bootstrap);
    let consent = "--set mirror.allow.full.truncation=true";
    succeeds(at, &format!("create m --source {from} {TIERING} {consent}"));
    succeeds(at, &format!("add m {topic} --replication-factor 3"));
    await_end(&nodes, topic, MIRRORED);
    // The mirror's state must be writable without the follower.
    let coordinator = nodes.leader("__mirror_state", 0);
    let others = [coordinator % 3 + 1, (coordinator + 1) % 3 + 1];
    reassign(&nodes, topic, &others);
    succeeds(at, "failover m --all --yes");
    let here = nodes.cluster();
    here.produce_many(topic, 1, 5_000, 1_000, json!({}));
    for id in others {
        await_local_start(&nodes, id, topic, |it| it > Some(MIRRORED + 1_000));
    }

    // A truncation is recorded in this topic first.
    if nodes.leader("__mirror_source_ends", 0) != coordinator {
        reassign(&nodes, "__mirror_source_ends", &[coordinator]);
    }

    let leader = nodes.leader(topic, 0);
    let follower = others[usize::from(others[0] == leader)];
    nodes.node(follower).process().freeze(true);
    // Its last fetch must expire, or the response would tell it of the truncation.
    sleep(Duration::from_secs(1));
    let add = ["--add", "--mirror", "m", "--topic", topic];
    nodes.node(coordinator).mirrors_ok(&add);
    await_local_start(&nodes, leader, topic, |it| it.is_none());
    sleep(SEVERAL_UPLOADS);
    nodes.node(leader).kill();
    // Without the mirror's state, the new leader cannot repeat the truncation yet.
    nodes.node(coordinator).kill();
    nodes.node(follower).process().freeze(false);
    wait::until(SETTLE_LIMIT, "the follower leads", || {
        let found = nodes.partitions(topic)?[0].leader_id;
        (found == follower)
            .then_some(())
            .ok_or(format!("{found:?}"))
    });
    sleep(SEVERAL_UPLOADS);
    nodes.restart(coordinator);

    source.produce_many(topic, 1, 10, 1_000, json!({}));
    await_end(&nodes, topic, MIRRORED + 10);
    assert_eq!(here.start_offset(topic, 0), 0);
    assert!(here.consume(topic, 0, true) == source.consume(topic, 0, true));
    nodes.restart(leader);
    nodes.await_in_sync(topic);
    nodes.check_healthy();
}
