//! Partitions of a mirror: their batches have the leader epochs of another cluster, and their
//! leader cuts them when its source says so.

use std::sync::Arc;

use tarn_records::{BatchBuilder, Unpaced};
use tarn_replica::{Durability, Isolation, LATEST_TIMESTAMP, MirrorGuard, Partition, Replicas};
use tarn_types::{LeaderEpoch, TimeMs};
use tarn_wire::messages::{MirrorMembershipRecord, PartitionEpochRecord};

use crate::cluster::{Cluster, NOW, id, produce, until};

fn source_batch(base_offset: i64, epoch: i32, count: usize, history: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new()
        .base_offset(base_offset)
        .leader_epoch(epoch);
    for at in 0..count {
        builder.add(NOW + at as i64, None, Some(history.as_bytes()), &[]);
    }
    builder.build().expect("builds")
}

fn mirror(partition: &Arc<Partition>, batches: &[u8]) {
    let end = partition.log().log_end_offset();
    let append = partition.mirror_append(end, TimeMs(NOW));
    let mut append = append.expect("may mirror");
    append.push(batches).expect("pushes");
    append.finish().expect("finishes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_epochs_replicate_and_a_cut_of_the_leader_is_followed() {
    let cluster = Cluster::start(3, Durability::Disk).await;
    cluster.topic("t", &[1, 2, 3]).await;
    let membership = MirrorMembershipRecord {
        topic_id: id("t"),
        topic_name: "t".into(),
        mirror_name: Some("m".into()),
        desired_state: 1,
        change_offset: -1,
        ..Default::default()
    };
    cluster.decide(&[membership.into()]).await;
    let leader = cluster.partition(1, "t");
    mirror(&leader, &source_batch(0, 5, 4, "one"));
    mirror(&leader, &source_batch(4, 9, 6, "two"));
    let ends_at = |end: i64| {
        let partitions = [1, 2, 3].map(|id| cluster.partition(id, "t"));
        move || partitions.iter().all(|p| p.log().log_end_offset() == end)
    };
    until("all have it", ends_at(10)).await;
    assert_eq!(leader.high_watermark(), 0, "M-8: epoch 5 is not published");
    let raise = PartitionEpochRecord {
        partition_id: 0,
        topic_id: id("t"),
        leader_epoch: 20,
        partition_epoch: 7,
        ..Default::default()
    };
    cluster.decide(&[raise.into()]).await;
    cluster.until_equal("t", &[1, 2, 3]).await;
    // The source lost the end of epoch 9 and went on in epoch 11.
    let end = leader.mirror_truncate_to(4).expect("cuts");
    let latest = leader.list_offset(
        LATEST_TIMESTAMP,
        Isolation::ReadUncommitted,
        LeaderEpoch::NONE,
        &mut Unpaced,
    );
    assert!(
        latest.is_ok(),
        "the end of a log that was cut is known: {latest:?}"
    );
    for replicas in [Replicas::InSync, Replicas::All] {
        let within = leader.replicas_within(end, replicas);
        let within = tokio::time::timeout(std::time::Duration::from_secs(20), within);
        within.await.expect("in time").expect("still the leader");
        for id in [2, 3] {
            assert!(cluster.partition(id, "t").log().log_end_offset() <= end);
        }
    }
    mirror(&leader, &source_batch(4, 11, 3, "three"));
    until("all have the new history", ends_at(7)).await;
    cluster.until_equal("t", &[1, 2, 3]).await;
}

/// A follower can replace the leader until the metadata says that the whole topic has stopped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_ack_needs_the_followers_until_all_partitions_have_failed_over() {
    let mut cluster = Cluster::start(2, Durability::Disk).await;
    cluster.topic("t", &[1, 2]).await;
    cluster.kill(2).await;
    let leader = cluster.partition(1, "t");
    for (stopped, waits) in [(false, true), (true, false)] {
        let membership = MirrorMembershipRecord {
            topic_id: id("t"),
            topic_name: "t".into(),
            mirror_name: Some("m".into()),
            desired_state: 1,
            change_offset: 5,
            stopped,
            ..Default::default()
        };
        cluster.decide(&[membership.into()]).await;
        leader.set_mirror_guard(5, MirrorGuard::Writable).unwrap();
        let end = produce(&leader, 1, "one");
        assert_eq!(leader.begin_wait(end, 1).is_some(), waits);
        assert!(leader.begin_wait(end, 0).is_none());
    }
}
