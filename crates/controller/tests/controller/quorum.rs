//! Guards: three controllers over real sockets agree on one history, whatever one of them does.

use crate::support::CLUSTER;
use crate::support::quorum::{Quorum, WAIT_MAX, set};
use tarn_metadata::{ConfigResource, Image, ResourceType};
use tarn_types::NodeId;
use tarn_wire::messages::{
    FetchRequest, FetchSnapshotRequest, VoteRequest, fetch_request, fetch_snapshot_request,
    vote_request,
};
use tarn_wire::{ErrorCode, Uuid};

/// Longest wait for a decision where a test waits for it in vain.
const DECISION_TIMEOUT_MS: i64 = 4_000;

/// A fetch timeout that is longer than the tests wait, so that it cannot start the election that a
/// test waits for. Lost requests are resent after half of the timeout, which is still in time.
const LONG_FETCH_TIMEOUT_MS: i64 = WAIT_MAX.as_millis() as i64 * 6 / 5;

/// What the decisions of these tests leave in an image.
fn value(image: &Image, name: &str) -> Option<String> {
    let everywhere = ConfigResource::new(ResourceType::BROKER, "");
    image
        .config(&everywhere, name)
        .map(|value| value.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_death_of_a_leader_loses_nothing_that_was_acknowledged() {
    let mut quorum =
        Quorum::start_with(|settings| settings.fetch_timeout_ms = LONG_FETCH_TIMEOUT_MS).await;
    let mut acknowledged = Vec::new();
    for round in 0..4 {
        let leader = quorum.leader().await;
        for n in 0..20 {
            let name = format!("k{round}-{n}");
            set(quorum.controller(leader), &name, "v").await.unwrap();
            acknowledged.push(name);
        }
        let others = quorum.ids().into_iter().filter(|id| *id != leader);
        for other in others {
            // Decided there, written by the leader, and in the image there when it is answered.
            let name = format!("k{round}-of-{other}");
            set(quorum.controller(other), &name, "v").await.unwrap();
            assert!(value(&quorum.controller(other).image(), &name).is_some());
            acknowledged.push(name);
        }
        // The followers must notice the closed connections, without waiting for the timeout.
        quorum.kill(leader).await;
        let next = quorum.leader().await;
        set(quorum.controller(next), &format!("after{round}"), "v")
            .await
            .unwrap();
        quorum.revive(leader).await;
        quorum.equal_images().await;
        for id in quorum.ids() {
            let image = quorum.controller(id).image();
            for name in &acknowledged {
                assert_eq!(value(&image, name).as_deref(), Some("v"), "{name} on {id}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn decisions_need_two_of_three_and_a_tail_that_nobody_else_has_is_cut() {
    let mut quorum =
        Quorum::start_with(|settings| settings.decision_timeout_ms = DECISION_TIMEOUT_MS).await;
    let leader = quorum.leader().await;
    set(quorum.controller(leader), "kept", "v").await.unwrap();
    quorum.equal_images().await;
    let others: Vec<i32> = quorum
        .ids()
        .into_iter()
        .filter(|id| *id != leader)
        .collect();
    for id in &others {
        quorum.kill(*id).await;
    }
    // Without a majority it is written here and nowhere else, and the wait has an end.
    let lost = set(quorum.controller(leader), "lost", "v")
        .await
        .unwrap_err();
    assert_eq!(lost.code, ErrorCode::REQUEST_TIMED_OUT, "{lost}");
    assert_eq!(value(&quorum.controller(leader).image(), "lost"), None);
    // After another such wait, a client is rejected at once. The node's own decisions still wait.
    let alone = quorum.controller(leader);
    let own = set(alone, "lost", "v").await.unwrap_err();
    assert_eq!(own.code, ErrorCode::REQUEST_TIMED_OUT, "{own}");
    let rejected = tarn_controller::for_client(set(alone, "lost", "v"))
        .await
        .unwrap_err();
    assert_eq!(rejected.code, ErrorCode::NOT_CONTROLLER, "{rejected}");
    quorum.kill(leader).await;
    for id in &others {
        quorum.revive(*id).await;
    }
    let next = quorum.leader().await;
    set(quorum.controller(next), "later", "v").await.unwrap();
    quorum.revive(leader).await;
    quorum.equal_images().await;
    for id in quorum.ids() {
        let image = quorum.controller(id).image();
        assert_eq!(value(&image, "kept").as_deref(), Some("v"));
        assert_eq!(value(&image, "later").as_deref(), Some("v"));
        assert_eq!(value(&image, "lost"), None, "node {id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_away_for_long_takes_the_snapshot_of_the_leader() {
    let mut quorum = Quorum::start_with(|settings| {
        settings.snapshot_after_records = 40;
        settings.segment_bytes = 1 << 20;
    })
    .await;
    let leader = quorum.leader().await;
    let away = quorum.ids().into_iter().find(|id| *id != leader).unwrap();
    quorum.kill(away).await;
    let long = "v".repeat(30_000);
    for n in 0..150 {
        let value = format!("{long}{n}");
        set(quorum.controller(leader), &format!("k{}", n % 7), &value)
            .await
            .unwrap();
    }
    let log = quorum.dir(leader).join("__cluster_metadata-0");
    let first = format!("{:020}.log", 0);
    assert!(
        !log.join(&first).exists(),
        "the leader still has its whole log"
    );
    quorum.revive(away).await;
    quorum.equal_images().await;
    let log = quorum.dir(away).join("__cluster_metadata-0");
    assert!(
        !log.join(&first).exists(),
        "the log does not start at the snapshot"
    );
    // It goes on from there, also after a restart.
    set(quorum.controller(leader), "after", "v").await.unwrap();
    quorum.equal_images().await;
    quorum.kill(away).await;
    quorum.revive(away).await;
    set(quorum.controller(quorum.leader().await), "again", "v")
        .await
        .unwrap();
    quorum.equal_images().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_three_restart_with_everything() {
    let mut quorum = Quorum::start().await;
    let mut acknowledged = Vec::new();
    for round in 0..3 {
        let leader = quorum.leader().await;
        let name = format!("k{round}");
        set(quorum.controller(leader), &name, "v").await.unwrap();
        acknowledged.push(name);
        quorum.equal_images().await;
        for id in quorum.ids() {
            if round == 1 {
                quorum.controller(id).shutdown().await.unwrap();
            }
            quorum.kill(id).await;
        }
        for id in 1..=3 {
            quorum.revive(id).await;
        }
        // Its commit commits what was there before.
        let leader = quorum.leader().await;
        set(quorum.controller(leader), "new", "v").await.unwrap();
        quorum.equal_images().await;
        for id in quorum.ids() {
            let image = quorum.controller(id).image();
            for name in &acknowledged {
                assert_eq!(value(&image, name).as_deref(), Some("v"), "{name} on {id}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_hands_over_at_once() {
    let mut quorum =
        Quorum::start_with(|settings| settings.fetch_timeout_ms = LONG_FETCH_TIMEOUT_MS).await;
    let leader = quorum.leader().await;
    quorum.controller(leader).shutdown().await.unwrap();
    quorum.kill(leader).await;
    let next = quorum.leader().await;
    set(quorum.controller(next), "k", "v").await.unwrap();
}

fn vote(cluster_id: &str, voter_id: i32) -> VoteRequest {
    let partition = vote_request::PartitionData {
        replica_id: 2,
        replica_epoch: 1_000,
        last_offset_epoch: 999,
        last_offset: 1 << 40,
        ..Default::default()
    };
    VoteRequest {
        cluster_id: Some(cluster_id.into()),
        voter_id,
        topics: vec![vote_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_or_with_another_id_changes_nothing() {
    let quorum = Quorum::start_with(|settings| {
        if settings.node_id == 3 {
            settings.cluster_id = "another-cluster-of-it0".into();
        }
    })
    .await;
    let leader = quorum.leader().await;
    assert_ne!(leader, 3, "it has nobody's vote");
    set(quorum.controller(leader), "k", "v").await.unwrap();
    let controller = quorum.controller(leader);
    let epoch = controller.quorum_status().await.unwrap().epoch;
    let refused = controller
        .vote(vote("another-cluster-of-it0", leader))
        .await;
    assert_eq!(refused.error_code, ErrorCode::INCONSISTENT_CLUSTER_ID.0);
    let refused = controller.vote(vote(CLUSTER, leader + 1)).await;
    assert_eq!(refused.error_code, ErrorCode::INVALID_VOTER_KEY.0);
    let status = controller.quorum_status().await.unwrap();
    assert_eq!((status.epoch, status.leader), (epoch, Some(NodeId(leader))));
    assert_eq!(quorum.controller(3).image().epoch(), 0);
}

/// The metadata log holds the passwords of mirrors: no consumer reads it, and no node that does not
/// know the cluster.
#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_of_the_cluster_read_the_metadata_log() {
    let quorum = Quorum::start().await;
    let leader = quorum.leader().await;
    let controller = quorum.controller(leader);
    set(controller, "k", "secret").await.unwrap();
    let epoch = controller.quorum_status().await.unwrap().epoch;
    let fetch = |replica_id: i32, cluster_id: Option<&str>| {
        let partition = fetch_request::FetchPartition {
            current_leader_epoch: epoch,
            last_fetched_epoch: 0,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        FetchRequest {
            cluster_id: cluster_id.map(Into::into),
            replica_state: fetch_request::ReplicaState {
                replica_id,
                ..Default::default()
            },
            max_bytes: 1 << 20,
            topics: vec![fetch_request::FetchTopic {
                topic_id: Uuid::METADATA_TOPIC,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    };
    let refused = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
    let cluster = Some(CLUSTER);
    for (stranger, named) in [(-1, cluster), (leader, cluster), (4, None)] {
        let response = controller.fetch_metadata(fetch(stranger, named)).await;
        assert_eq!(response.error_code, refused, "replica {stranger}");
        assert!(response.responses.is_empty());
        let snapshot = FetchSnapshotRequest {
            cluster_id: named.map(Into::into),
            replica_id: stranger,
            topics: vec![fetch_snapshot_request::TopicSnapshot {
                name: "__cluster_metadata".into(),
                partitions: vec![fetch_snapshot_request::PartitionSnapshot::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = controller.fetch_snapshot(snapshot).await;
        assert_eq!(response.error_code, refused, "replica {stranger}");
    }
    for (member, named) in [(leader % 3 + 1, None), (4, cluster)] {
        let response = controller.fetch_metadata(fetch(member, named)).await;
        assert_eq!((response.error_code, response.responses.len()), (0, 1));
    }
    // A lone node with both roles has nobody to serve it to.
    let dir = tempfile::tempdir().unwrap();
    let alone = crate::support::bare(dir.path()).await;
    let response = alone.fetch_metadata(fetch(4, cluster)).await;
    assert_eq!(response.error_code, refused);
}
