//! Replication between brokers, over sockets and real logs: [`cluster`] has the brokers, and a
//! controller that decides what the tests tell it.

mod cluster;
mod follower_reads;
mod leadership;
mod mirrored;

use std::time::Duration;

use tarn_replica::{Durability, ReplicaError};
use tarn_types::NodeId;
use tarn_wire::ErrorCode;
use tarn_wire::messages::PartitionChangeRecord;
use tokio::time::timeout;

use cluster::{Cluster, content, id, produce, produce_to_all, until};

/// Long enough for an acknowledgement that would come although it must not.
const TOO_SOON: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_arrive_byte_for_byte_and_are_acknowledged() {
    for durability in [Durability::Disk, Durability::PageCache] {
        let cluster = Cluster::start(3, durability).await;
        cluster.topic("t", &[1, 2, 3]).await;
        let leader = cluster.partition(1, "t");
        for round in 0..30 {
            let end = produce_to_all(&leader, &format!("round {round}")).await;
            assert!(leader.high_watermark() >= end);
            for id in [2, 3] {
                let follower = cluster.partition(id, "t");
                let log = follower.log();
                assert!(log.log_end_offset() >= end);
                // I-1: what is acknowledged is on the disk of each in-sync replica.
                assert!(durability == Durability::PageCache || log.durable_end() >= end);
            }
        }
        cluster.until_equal("t", &[1, 2, 3]).await;
        until("followers know the high watermark", || {
            [2, 3].iter().all(|&id| {
                let follower = cluster.partition(id, "t");
                follower.high_watermark() == leader.high_watermark()
            })
        })
        .await;
        assert_eq!(cluster.isr_changes().await, 0);
        let status = leader.followers();
        assert!(
            status.iter().all(|f| f.in_sync && f.log_end == 90),
            "{status:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledgement_waits_for_a_replica_that_is_gone_until_it_leaves_the_isr() {
    let mut cluster = Cluster::with_lag(3, Durability::Disk, Duration::from_millis(1_500)).await;
    cluster.topic("t", &[1, 2, 3]).await;
    let leader = cluster.partition(1, "t");
    produce_to_all(&leader, "before").await;
    cluster.kill(3).await;
    let end = produce(&leader, 1, "waits");
    let mut acknowledged = Box::pin(leader.wait_committed(end, -1));
    assert!(timeout(TOO_SOON, &mut acknowledged).await.is_err());
    assert!(leader.high_watermark() < end);
    acknowledged
        .await
        .expect("acknowledged by those that are left");
    assert_eq!(cluster.isr("t").await, [1, 2]);
    assert!(leader.followers().iter().any(|f| !f.in_sync));
    cluster.start_broker(3).await;
    let started = std::time::Instant::now();
    while cluster.isr("t").await != [1, 2, 3] {
        assert!(
            started.elapsed() < Duration::from_secs(20),
            "it never came back"
        );
        produce_to_all(&leader, "load").await;
    }
    cluster.until_equal("t", &[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_too_few_in_sync_nothing_becomes_visible() {
    let cluster = Cluster::start(2, Durability::PageCache).await;
    cluster.topic("t", &[1, 2]).await;
    cluster.configure("t", "min.insync.replicas", "2").await;
    let leader = cluster.partition(1, "t");
    let seen = produce_to_all(&leader, "seen").await;
    let fence = tarn_wire::messages::FenceBrokerRecord {
        id: 2,
        epoch: cluster.broker_epoch(2).await,
        ..Default::default()
    };
    // Fenced, so that it cannot join again.
    cluster.decide(&[fence.into()]).await;
    cluster.elect("t", 1, &[1]).await;
    let refused = leader.check_in_sync().expect_err("too few");
    assert_eq!(refused.code(), ErrorCode::NOT_ENOUGH_REPLICAS);
    let end = produce(&leader, 1, "acks=1");
    assert!(
        timeout(TOO_SOON, leader.wait_committed(end, -1))
            .await
            .is_err()
    );
    assert_eq!(leader.high_watermark(), seen);
    cluster.configure("t", "min.insync.replicas", "1").await;
    leader.wait_committed(end, -1).await.expect("enough now");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_far_behind_the_leaders_log_start_starts_over_there() {
    let mut cluster = Cluster::start(2, Durability::Disk).await;
    cluster.topic("t", &[1, 2]).await;
    let leader = cluster.partition(1, "t");
    produce_to_all(&leader, "old").await;
    cluster.kill(2).await;
    cluster.elect("t", 1, &[1]).await;
    let mut end = 0;
    for _ in 0..10 {
        end = produce_to_all(&leader, "new").await;
    }
    leader.delete_records(end - 4).expect("deletes");
    cluster.start_broker(2).await;
    cluster.until_equal("t", &[1, 2]).await;
    let follower = cluster.partition(2, "t");
    until("it begins where the leader's log does", || {
        follower.log().log_start_offset() == end - 4
    })
    .await;
    while cluster.isr("t").await != [1, 2] {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    leader.delete_records(end - 2).expect("deletes");
    let deleted = timeout(Duration::from_secs(20), leader.wait_deleted(end - 2));
    deleted.await.expect("in time").expect("still the leader");
    assert_eq!(follower.log().log_start_offset(), end - 2);
    assert_eq!(follower.log().stored_start_offset(), end - 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reassigned_partition_is_copied_and_then_deleted_where_it_was() {
    let cluster = Cluster::start(3, Durability::Disk).await;
    cluster.topic("t", &[1, 2]).await;
    cluster.topic("other", &[1, 2]).await;
    let leader = cluster.partition(1, "t");
    produce_to_all(&leader, "moves").await;
    let folder = cluster.partition(2, "t").log().dir().to_owned();
    let reassign = |replicas: &[i32]| PartitionChangeRecord {
        partition_id: 0,
        topic_id: id("t"),
        replicas: Some(replicas.to_vec()),
        leader: -2,
        ..Default::default()
    };
    cluster.decide(&[reassign(&[1, 2, 3]).into()]).await;
    until("the new replica has it", || {
        cluster.partition(3, "t").log().log_end_offset() == 3
    })
    .await;
    while cluster.isr("t").await != [1, 2, 3] {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut done = reassign(&[1, 3]);
    done.isr = Some(vec![1, 3]);
    cluster.decide(&[done.into()]).await;
    assert!(!folder.exists());
    let gone = cluster.replicas(2).partition("t", 0).map(|_| ());
    assert!(
        matches!(gone, Err(ReplicaError::NotLeader { .. })),
        "{gone:?}"
    );
    cluster.partition(2, "other");
    produce_to_all(&leader, "to the new one").await;
    cluster.until_equal("t", &[1, 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_replica_of_this_registration_may_read_what_is_not_visible() {
    let cluster = Cluster::start(3, Durability::PageCache).await;
    cluster.topic("t", &[1, 2]).await;
    let leader = cluster.partition(1, "t");
    produce_to_all(&leader, "seen").await;
    let epoch = cluster.broker_epoch(2).await;
    for (id, epoch, may) in [(2, epoch, true), (2, epoch - 1, false), (3, -1, false)] {
        let data = cluster::fetch_as(&leader, id, epoch).await;
        assert_eq!(data.error.is_none(), may, "broker {id} of epoch {epoch}");
        assert_eq!(
            data.len() as usize,
            if may { content(&leader).len() } else { 0 }
        );
    }
    assert!(leader.followers().iter().all(|f| f.id == NodeId(2)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_is_copied_anew_once_nobody_counts_on_it() {
    let mut cluster = Cluster::start(2, Durability::Disk).await;
    cluster.topic("t", &[1, 2]).await;
    let leader = cluster.partition(1, "t");
    for _ in 0..10 {
        produce_to_all(&leader, "all").await;
    }
    let folder = cluster.partition(2, "t").log().dir().to_owned();
    cluster.replicas(2).checkpoint();
    cluster.kill(2).await;
    let segment = folder.join("00000000000000000000.log");
    let file = std::fs::File::options().write(true).open(segment);
    file.and_then(|file| file.set_len(100))
        .expect("cuts what was synced");
    cluster.start_broker(2).await;
    let offline = cluster.replicas(2).offline_partitions();
    assert_eq!(offline.len(), 1, "{offline:?}");
    cluster.elect("t", 1, &[1]).await;
    until("it is copied anew", || {
        cluster.replicas(2).offline_partitions().is_empty()
    })
    .await;
    cluster.until_equal("t", &[1, 2]).await;
    let parent = folder.parent().expect("a log directory");
    let names = std::fs::read_dir(parent).expect("lists");
    let mut names = names.map(|entry| entry.expect("lists").file_name());
    assert!(names.any(|name| name.to_string_lossy().ends_with("-stray")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_is_sent_to_the_replica_in_its_rack_and_reads_there() {
    let cluster = Cluster::start(3, Durability::Disk).await;
    cluster.topic("t", &[1, 2]).await;
    let (leader, follower) = (cluster.partition(1, "t"), cluster.partition(2, "t"));
    let end = produce_to_all(&leader, "first").await;
    let sent = cluster::fetch_in(&leader, "rack 2", end).await;
    assert_eq!(
        (sent.preferred_read_replica, sent.len()),
        (Some(NodeId(2)), 0)
    );
    for rack in ["rack 1", "rack 3", ""] {
        let data = cluster::fetch_in(&leader, rack, 0).await;
        assert!(
            data.preferred_read_replica.is_none() && !data.is_empty(),
            "{rack}"
        );
    }
    let waiting = tokio::spawn({
        let follower = follower.clone();
        async move { cluster::fetch_in(&follower, "rack 2", end).await }
    });
    until("it waits", || follower.waiting_fetches() > 0).await;
    produce_to_all(&leader, "second").await;
    let data = waiting.await.expect("runs");
    assert!(data.error.is_none() && !data.is_empty(), "{data:?}");
    assert!(follower.high_watermark() > end);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replicas_of_a_wiped_disk_are_copied_anew() {
    let mut cluster = Cluster::start(2, Durability::Disk).await;
    cluster.topic("t", &[1, 2]).await;
    cluster.topic("alone", &[2]).await;
    let leader = cluster.partition(1, "t");
    produce_to_all(&leader, "all").await;
    cluster.kill(2).await;
    cluster.wipe(2);
    cluster.start_broker(2).await;
    let offline = || cluster.replicas(2).offline_partitions();
    assert_eq!(offline().len(), 2, "nothing follows from an absence");
    cluster.elect("t", 1, &[1]).await;
    until("the one that others have is copied", || {
        offline().len() == 1
    })
    .await;
    assert_eq!(&*offline()[0].0, "alone", "its records are nowhere else");
    cluster.until_equal("t", &[1, 2]).await;
}
