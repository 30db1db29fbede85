//! A leader serves a follower only the partitions that changed. The tests play broker 2.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tarn_replica::{
    DeferredWakeup, Durability, FetchParams, FetchRead, FollowerReads, Isolation, Partition,
    Reader, ReplicaReader,
};
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::messages::PartitionChangeRecord;
use tokio::time::timeout;

use crate::TOO_SOON;
use crate::cluster::{Cluster, batch, produce};

/// Three empty partitions, whose follower has had its first response.
async fn followed() -> (Cluster, [Arc<Partition>; 3], FollowerReads) {
    let mut cluster = Cluster::start(2, Durability::PageCache).await;
    let epoch = cluster.broker_epoch(2).await;
    cluster.kill(2).await;
    for topic in ["a", "b", "c"] {
        cluster.topic(topic, &[1, 2]).await;
    }
    let partitions = ["a", "b", "c"].map(|topic| cluster.partition(1, topic));
    let reads = partitions.iter().map(|partition| FetchRead {
        partition: partition.clone(),
        fetch_offset: 0,
        max_bytes: 1 << 20,
        current_leader_epoch: partition.leader_epoch(),
        last_fetched_epoch: LeaderEpoch::NONE,
        log_start_offset: 0,
    });
    let id = NodeId(2);
    let mut follower = FollowerReads::new(ReplicaReader { id, epoch }, reads.collect());
    let first = fetch(&mut follower, 0, 1 << 20).await;
    assert_eq!(first, [(0, 0), (1, 0), (2, 0)]);
    (cluster, partitions, follower)
}

fn params(follower: &FollowerReads) -> FetchParams {
    FetchParams {
        reader: Reader::Replica(follower.replica()),
        rack: None,
        max_wait_ms: 0,
        min_bytes: 1,
        max_bytes: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        may_copy: true,
    }
}

/// The index and the record bytes of each partition in the response.
async fn fetch(follower: &mut FollowerReads, wait_ms: i32, max_bytes: i32) -> Vec<(usize, u64)> {
    let params = FetchParams {
        max_wait_ms: wait_ms,
        max_bytes,
        ..params(follower)
    };
    let response = follower.fetch(&params, pending()).await;
    assert!(response.iter().all(|(_, data)| data.error.is_none()));
    Vec::from_iter(response.iter().map(|(index, data)| (*index, data.len())))
}

fn size() -> u64 {
    batch(1, "x").len() as u64
}

#[tokio::test]
async fn an_append_between_two_requests_is_served_until_the_follower_has_it() {
    let (_cluster, partitions, mut follower) = followed().await;
    assert_eq!(fetch(&mut follower, 0, 1 << 20).await, []);
    let end = produce(&partitions[1], 1, "x");
    for _ in 0..2 {
        assert_eq!(fetch(&mut follower, 0, 1 << 20).await, [(1, size())]);
    }
    follower.update(1, |read| read.fetch_offset = end);
    assert_eq!(fetch(&mut follower, 60_000, 1 << 20).await, [(1, 0)]);
    assert_eq!(partitions[1].high_watermark(), end);
    assert_eq!(fetch(&mut follower, 0, 1 << 20).await, []);
    drop(follower);
    assert!(partitions.iter().all(|it| it.waiting_fetches() == 0));
}

#[tokio::test]
async fn a_renewal_without_new_metadata_reads_only_the_moved_log_starts() {
    let (_cluster, partitions, mut follower) = followed().await;
    let end = produce(&partitions[1], 1, "x");
    follower.update(1, |read| read.fetch_offset = end);
    assert_eq!(fetch(&mut follower, 0, 1 << 20).await, [(1, 0)]);
    assert_eq!(partitions[1].log().raise_local_start(end).unwrap(), end);
    follower.renew_moved_starts();
    assert_eq!(fetch(&mut follower, 0, 1 << 20).await, [(1, 0)]);
    follower.renew_moved_starts();
    assert_eq!(fetch(&mut follower, 0, 1 << 20).await, []);
}

#[tokio::test]
async fn a_request_counts_for_idle_partitions_but_not_for_one_that_is_behind() {
    let (_cluster, partitions, mut follower) = followed().await;
    produce(&partitions[1], 1, "x");
    assert_eq!(fetch(&mut follower, 0, 1 << 20).await, [(1, size())]);
    let caught_up = |index: usize| partitions[index].followers()[0].caught_up;
    let silence = Duration::from_secs(1);
    tokio::time::pause();
    tokio::time::advance(silence).await;
    assert!(caught_up(0) >= Some(silence));
    assert_eq!(fetch(&mut follower, 0, 1 << 20).await, [(1, size())]);
    assert_eq!(caught_up(0), Some(Duration::ZERO));
    assert!(caught_up(1) >= Some(silence));
}

#[tokio::test]
async fn a_log_end_that_is_forgotten_during_a_wait_is_noted_with_the_next_request() {
    let (cluster, partitions, mut follower) = followed().await;
    let log_end = || partitions[1].followers()[0].log_end;
    let mut waiting = Box::pin(fetch(&mut follower, 60_000, 1 << 20));
    assert!(timeout(TOO_SOON, &mut waiting).await.is_err());
    let shrink = PartitionChangeRecord {
        partition_id: 0,
        topic_id: partitions[1].topic_id(),
        isr: Some(vec![1]),
        // The leader and its epoch stay the same.
        leader: -2,
        ..Default::default()
    };
    cluster.decide(&[shrink.into()]).await;
    assert_eq!(waiting.await, [(1, 0)]);
    assert_eq!(log_end(), -1);
    assert_eq!(fetch(&mut follower, 0, 1 << 20).await, [(1, 0)]);
    assert_eq!(log_end(), 0);
}

#[tokio::test]
async fn partitions_that_do_not_fit_come_first_in_the_next_response() {
    let (_cluster, partitions, mut follower) = followed().await;
    for partition in &partitions {
        produce(partition, 1, "x");
    }
    for index in [0, 1, 2, 0] {
        let mut response = fetch(&mut follower, 0, 1).await;
        response.retain(|(_, bytes)| *bytes > 0);
        assert_eq!(response, [(index, size())]);
    }
}

#[tokio::test]
async fn deferred_wakeups_give_the_follower_all_appends_in_one_response() {
    let (_cluster, partitions, mut follower) = followed().await;
    let mut waiting = Box::pin(fetch(&mut follower, 60_000, 1 << 20));
    let wakeups = partitions.each_ref().map(Partition::defer_wakeup);
    for partition in &partitions {
        produce(partition, 1, "x");
    }
    assert!(timeout(TOO_SOON, &mut waiting).await.is_err());
    DeferredWakeup::wake_together(wakeups.into_iter().flatten());
    assert_eq!(waiting.await, [0, 1, 2].map(|index| (index, size())));
}

#[tokio::test]
async fn an_acknowledgement_counts_only_if_it_continues_the_log_of_this_leader() {
    let (_cluster, partitions, mut follower) = followed().await;
    let partition = &partitions[0];
    let end = produce(partition, 1, "x");
    let epoch = partition.leader_epoch();
    let later = LeaderEpoch(epoch.0 + 1);
    for (fetch_offset, last_fetched_epoch, current_leader_epoch, high_watermark) in [
        (end + 1, epoch, epoch, 0),
        (end, later, epoch, 0),
        (end, epoch, later, 0),
        (end, epoch, epoch, end),
    ] {
        follower.update(0, |read| {
            read.fetch_offset = fetch_offset;
            read.last_fetched_epoch = last_fetched_epoch;
            read.current_leader_epoch = current_leader_epoch;
        });
        let params = params(&follower);
        let response = follower.fetch(&params, pending()).await;
        assert_eq!(response[0].1.is_urgent(), high_watermark == 0);
        assert_eq!(partition.high_watermark(), high_watermark);
    }
}

#[tokio::test]
async fn a_renewal_reads_all_partitions_and_starves_none() {
    let (_cluster, partitions, mut follower) = followed().await;
    produce(&partitions[0], 1, "x");
    produce(&partitions[2], 1, "x");
    assert_eq!(fetch(&mut follower, 0, 1).await, [(0, size()), (2, 0)]);
    follower.renew();
    let response = fetch(&mut follower, 0, 1).await;
    assert_eq!(response, [(2, size()), (1, 0), (0, 0)]);
}
