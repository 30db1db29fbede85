//! Several brokers: states at another coordinator, leaderships that move, one broker that acts.

use std::time::{Duration, Instant};

use tarn_mirror::partition::{FailureKind, MirrorPartition};
use tarn_mirror::seam::{FetchFailure, PrepareOutcome};
use tarn_types::topics;
use tarn_wire::Str;

use crate::broker::MIRROR;
use crate::cluster::{Cluster, leader_epoch};
use crate::world::source_batch;

const BROKERS: i32 = 3;

/// Adds a topic of the source at this broker, with a replica on each.
async fn add(cluster: &Cluster, at: i32, topic: &str) {
    let added = cluster.broker(at).add_with(&[topic], BROKERS as i16).await;
    assert!(added.iter().all(|(_, code, _)| *code == 0), "{added:?}");
}

/// Only this broker fetches the partition.
async fn only_the_leader_fetches(cluster: &Cluster, topic: &str, partition: i32) {
    let leader = cluster.leader(topic, partition);
    let what = format!("only broker {leader} fetches {topic}-{partition}");
    let as_it_should_be = |cluster: &Cluster| {
        (1..=BROKERS)
            .all(|node| cluster.plane(node).is_fetching(topic, partition) == (node == leader))
    };
    cluster.eventually(&what, as_it_should_be).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_work_at_every_broker_and_only_leaders_fetch() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), BROKERS).await;
    cluster.source_topic("t", 6);
    add(&cluster, 2, "t").await;
    let mut leaders: Vec<i32> = (0..6).map(|p| cluster.leader("t", p)).collect();
    for partition in 0..6 {
        cluster.until("t", partition, "MIRRORING").await;
        only_the_leader_fetches(&cluster, "t", partition).await;
        let shown = cluster.shown(1, "t", partition).await.unwrap();
        assert_eq!(shown.leader, leaders[partition as usize]);
    }
    leaders.sort_unstable();
    leaders.dedup();
    assert!(leaders.len() > 1, "one broker leads everything");
    assert_eq!(cluster.broker(3).pause("t").await, 0);
    for partition in 0..6 {
        cluster.until("t", partition, "PAUSED").await;
    }
    assert_eq!(cluster.broker(1).resume("t").await, 0);
    cluster.until("t", 5, "MIRRORING").await;
    assert_eq!(cluster.broker(2).remove(&["t"]).await, 0);
    for partition in 0..6 {
        cluster.until("t", partition, "STOPPED").await;
    }
    let marked = |c: &Cluster| c.image().membership("t").is_some_and(|m| m.stopped);
    cluster
        .eventually("the membership says stopped", marked)
        .await;
    cluster.stop().await;
}

/// In whatever state a partition is, its next leader finds it there, and the last one ends its
/// work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_goes_on_from_every_stored_state() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), BROKERS).await;
    let all = ["mirroring", "paused", "failed", "stopped", "preparing"];
    for topic in all {
        cluster.source_topic(topic, 1);
    }
    for topic in &all[..4] {
        add(&cluster, 1, topic).await;
        cluster.until(topic, 0, "MIRRORING").await;
    }
    for node in 1..=BROKERS {
        cluster.plane(node).0.lock().prepare = Some(PrepareOutcome::Retry {
            reason: "the source's coordinator is loading".into(),
        });
    }
    add(&cluster, 1, "preparing").await;
    cluster.broker(1).pause("paused").await;
    cluster.broker(1).remove(&["stopped"]).await;
    let failed = MirrorPartition {
        mirror: Str::from(MIRROR),
        topic: Str::from("failed"),
        topic_id: cluster.image().topic("failed").unwrap().id,
        partition: 0,
    };
    let failure = FetchFailure {
        kind: FailureKind::Permanent,
        text: "corrupt batch at offset 7".into(),
    };
    let leader = cluster.leader("failed", 0);
    cluster
        .broker(leader)
        .service
        .events()
        .failed(&failed, failure);
    for topic in all {
        cluster.until(topic, 0, &topic.to_uppercase()).await;
    }
    for topic in all {
        let (from, to) = (cluster.leader(topic, 0), cluster.follower(topic, 0));
        cluster.lead(topic, 0, to).await;
        cluster.until(topic, 0, &topic.to_uppercase()).await;
        let left = |c: &Cluster| !c.plane(from).is_fetching(topic, 0);
        cluster.eventually("the old leader has stopped", left).await;
    }
    only_the_leader_fetches(&cluster, "mirroring", 0).await;
    let shown = cluster.shown(1, "failed", 0).await.unwrap();
    assert_eq!(
        shown.error_message.as_deref(),
        Some("corrupt batch at offset 7")
    );
    cluster.stop().await;
}

/// The states are with the coordinator, not with whoever happens to know them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn states_survive_every_move_of_their_coordinator() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), BROKERS).await;
    cluster.source_topic("t", 3);
    add(&cluster, 1, "t").await;
    cluster.until("t", 2, "MIRRORING").await;
    cluster.broker(1).pause("t").await;
    for partition in 0..3 {
        cluster.until("t", partition, "PAUSED").await;
    }
    for coordinator in [2, 3, 1] {
        cluster.coordinate(coordinator).await;
        // Whoever leads the partitions forgets what it knew, and asks the new coordinator.
        let leader = cluster.leader("t", 0);
        if leader != coordinator {
            cluster.restart_broker(leader).await;
        }
        for partition in 0..3 {
            cluster.until("t", partition, "PAUSED").await;
        }
        for node in 1..=BROKERS {
            assert!(!cluster.plane(node).is_fetching("t", 0));
        }
    }
    assert_eq!(cluster.broker(3).resume("t").await, 0);
    cluster.until("t", 0, "MIRRORING").await;
    cluster.stop().await;
}

/// A failover that its leader began is finished by the next one, markers once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_goes_on_under_the_next_leader() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), BROKERS).await;
    cluster.source_topic("t", 1);
    add(&cluster, 1, "t").await;
    // MIRRORING is shown before it is stored, and records are fetched only after that.
    only_the_leader_fetches(&cluster, "t", 0).await;
    let (from, to) = (cluster.leader("t", 0), cluster.follower("t", 0));
    let partition = cluster.broker(from).partition("t", 0);
    let mut append = partition
        .mirror_append(0, tarn_types::TimeMs(1))
        .expect("may mirror");
    append.push(&source_batch(0, 4, 3)).expect("pushes");
    append.finish().expect("finishes");
    for node in 1..=BROKERS {
        cluster.plane(node).go_down("dead");
    }
    assert_eq!(cluster.broker(to).remove(&["t"]).await, 0);
    cluster.lead("t", 0, to).await;
    cluster.until("t", 0, "STOPPED").await;
    let marked = |c: &Cluster| c.image().membership("t").is_some_and(|m| m.stopped);
    cluster
        .eventually("the membership says stopped", marked)
        .await;
    let log = cluster.broker(to).partition("t", 0).log().clone();
    assert_eq!(log.log_end_offset(), 3, "the source's records");
    assert!(leader_epoch(cluster.broker(to), "t", 0).0 > 4);
    let shown = cluster.shown(from, "t", 0).await.unwrap();
    assert_eq!(shown.last_mirror_epoch, 4);
    cluster.stop().await;
}

/// What changes the metadata for a mirror is done by one broker: the coordinator of its name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn discovery_runs_where_the_name_is_coordinated() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), BROKERS).await;
    for coordinator in [1, 2, 3] {
        cluster.coordinate(coordinator).await;
        // Each broker sees another topic at the source.
        for node in 1..=BROKERS {
            let name = format!("found-{coordinator}-by-{node}");
            cluster.plane(node).topic(&name, 1);
        }
        let right = format!("found-{coordinator}-by-{coordinator}");
        let joined = |c: &Cluster| c.image().membership(&right).is_some();
        cluster
            .eventually("the coordinator finds its topic", joined)
            .await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        for node in (1..=BROKERS).filter(|node| *node != coordinator) {
            let wrong = format!("found-{coordinator}-by-{node}");
            assert!(cluster.image().membership(&wrong).is_none(), "{wrong}");
            cluster.plane(node).0.lock().topics.clear();
        }
        cluster.plane(coordinator).0.lock().topics.clear();
    }
    cluster.stop().await;
}

/// Describe answers in time, with what is stored and why it is not more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_does_not_answer_is_shown_with_the_last_stored_state() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), BROKERS).await;
    cluster.source_topic("t", 1);
    add(&cluster, 1, "t").await;
    cluster.until("t", 0, "MIRRORING").await;
    let (leader, other) = (cluster.leader("t", 0), cluster.follower("t", 0));
    // The states are where they can be asked for.
    cluster.coordinate(other).await;
    cluster.until("t", 0, "MIRRORING").await;
    cluster.links.silence(leader, true);
    let started = Instant::now();
    let shown = cluster.shown(other, "t", 0).await.expect("is shown");
    assert!(started.elapsed() < Duration::from_secs(5));
    assert_eq!((shown.leader, shown.state.as_str()), (leader, "MIRRORING"));
    let note = shown.error_message.expect("a note").to_string();
    assert!(note.contains("is not responding"), "{note}");
    cluster.links.silence(leader, false);
    let image = cluster.image();
    let states = image.topic(topics::MIRROR_STATE).expect("exists");
    assert_eq!(states.partitions[0].replicas.len(), BROKERS as usize);
    cluster.stop().await;
}
