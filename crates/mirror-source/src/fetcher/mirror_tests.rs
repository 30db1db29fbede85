//! What a mirror does with assignments, with news of leaders, and with answers that lead nowhere.

use tarn_mirror_model::config::{ConnectionSettings, FetchSettings, Isolation};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::{ErrorCode, Uuid};

use super::*;
use crate::fetcher::checks::no_value;
use crate::fetcher::testing::{LEADER, NOW, World};
use crate::seam::{CutError, PersistIntent, PlannedCut, SourcePartition};
use crate::source::NoValue;

/// What the control plane was told.
#[derive(Default)]
struct RecordedEvents {
    failures: Mutex<Vec<(MirrorPartition, FetchFailure)>>,
    /// Mirror and topic of each refresh that was asked for.
    refreshes: Mutex<Vec<(Str, Str)>>,
    divergences: Mutex<Vec<(MirrorPartition, String)>>,
    wrong_clusters: Mutex<Vec<(Str, String)>>,
    epochs: Mutex<Vec<i32>>,
}

impl FetchEvents for RecordedEvents {
    fn raise_epoch(
        &self,
        _: &MirrorPartition,
        min_epoch: LeaderEpoch,
    ) -> BoxFuture<'static, Result<LeaderEpoch, String>> {
        self.epochs.lock().push(min_epoch.0);
        Box::pin(std::future::ready(Ok(min_epoch)))
    }

    fn diverged(&self, partition: &MirrorPartition, text: String) {
        self.divergences.lock().push((partition.clone(), text));
    }

    fn failed(&self, partition: &MirrorPartition, failure: FetchFailure) {
        self.failures.lock().push((partition.clone(), failure));
    }

    fn cut(
        &self,
        _: &MirrorPartition,
        _: PlannedCut,
        _: Option<PersistIntent>,
    ) -> BoxFuture<'static, Result<i64, CutError>> {
        unreachable!("only a preparation cuts")
    }

    fn refresh_wanted(&self, mirror: &Str, topic: &Str) {
        self.refreshes.lock().push((mirror.clone(), topic.clone()));
    }

    fn wrong_cluster(&self, mirror: &Str, found: &str) {
        let found = (mirror.clone(), found.to_owned());
        self.wrong_clusters.lock().push(found);
    }
}

fn settings() -> SourceSettings {
    SourceSettings {
        mirror: "m".into(),
        cluster_id: None,
        connection: ConnectionSettings {
            bootstrap_servers: vec!["127.0.0.1:1".into()],
            client_id: None,
            client_rack: "".into(),
            credentials: None,
            allowed_addresses: Vec::new(),
            request_timeout_ms: 1_000,
            connect_timeout_ms: 1_000,
            idle_ms_max: 1_000,
            socket_timeout_ms: 1_000,
            receive_buffer_bytes: -1,
        },
        fetch: FetchSettings {
            wait_ms_max: 500,
            linger_ms: Some(0),
            min_bytes: 1,
            partition_bytes_max: 1 << 20,
            response_bytes_max: None,
            backoff_ms: 100,
            isolation: Isolation::ReadUncommitted,
            fetchers: Some(1),
            extra_connections_max: 0,
            disconnect_fail_after_ms: None,
        },
    }
}

/// A mirror of the world's broker, with its partition assigned.
fn mirror(
    world: &World,
) -> (
    Arc<MirrorPlane>,
    Arc<RecordedEvents>,
    Arc<PartitionFetchState>,
) {
    let events = Arc::new(RecordedEvents::default());
    let mirror = MirrorPlane::new(
        settings(),
        LeaderView::default(),
        world.replicas.clone(),
        events.clone(),
        Arc::default(),
        CancellationToken::new(),
    );
    mirror.add(world.partition.assignment.clone());
    let partition = only(&mirror);
    (mirror, events, partition)
}

fn only(mirror: &MirrorPlane) -> Arc<PartitionFetchState> {
    let mut partitions = mirror.partitions();
    assert_eq!(partitions.len(), 1);
    partitions.remove(0)
}

fn topic(id: Uuid, leader: NodeId, leader_epoch: i32) -> SourceTopic {
    SourceTopic {
        replication_factor: 1,
        name: "t".into(),
        id: Some(id),
        partitions: vec![SourcePartition {
            partition: 0,
            leader,
            leader_epoch: Some(LeaderEpoch(leader_epoch)),
        }],
    }
}

#[tokio::test]
async fn the_same_assignment_again_resumes_and_a_newer_one_begins_anew() {
    let world = World::new().await;
    let (mirror, _, first) = mirror(&world);
    first.with(|s| s.suspended = true);
    mirror.add(first.assignment.clone());
    assert!(Arc::ptr_eq(&first, &only(&mirror)) && first.is_live());

    let mut newer = first.assignment.clone();
    newer.leader_epoch = newer.leader_epoch.plus(1);
    mirror.add(newer.clone());
    let second = only(&mirror);
    assert!(!Arc::ptr_eq(&first, &second) && !first.is_live());

    mirror.add(first.assignment.clone());
    assert_eq!(
        only(&mirror).assignment,
        newer,
        "an older one replaces nothing"
    );
    mirror.remove(newer.partition.key()).await;
    assert!(mirror.partitions().is_empty() && !second.is_live());
}

#[tokio::test]
async fn metadata_that_is_behind_brings_no_old_leader_back() {
    let world = World::new().await;
    let (mirror, _, partition) = mirror(&world);
    let id = partition.assignment.source_topic_id.expect("it has one");
    let leader = || partition.with(|s| s.leader);
    assert!(mirror.learn_leader(&partition, &topic(id, NodeId(8), 5)));
    let newest = Some(SourceLeader {
        node: NodeId(8),
        epoch: LeaderEpoch(5),
    });
    assert_eq!(leader(), newest);
    assert!(!mirror.learn_leader(&partition, &topic(id, LEADER.node, 4)));
    assert_eq!(leader(), newest);
    mirror
        .source()
        .remember(&partition.assignment, LeaderEpoch(7));
    assert!(!mirror.learn_leader(&partition, &topic(id, LEADER.node, 6)));
    let made_anew = topic(Uuid([9; 16]), NodeId(3), 9);
    assert!(!mirror.learn_leader(&partition, &made_anew));
    assert_eq!(leader(), newest, "it is another topic");
}

#[tokio::test]
async fn a_leader_epoch_near_ours_has_ours_raised_once() {
    let world = World::new().await;
    let (mirror, events, partition) = mirror(&world);
    mirror.keep_epoch_above(&partition, LeaderEpoch(5));
    mirror.keep_epoch_above(&partition, LeaderEpoch(5));
    mirror.tasks.close();
    mirror.tasks.wait().await;
    assert_eq!(*events.epochs.lock(), [15]);
}

#[tokio::test]
async fn batches_beyond_the_claimed_end_fail_the_partition_at_the_third_time() {
    let world = World::new().await;
    let (mirror, events, partition) = mirror(&world);
    let progress = PartitionProgress {
        wakeup: None,
        sent: Instant::now(),
        last_stable_offset: -1,
        high_watermark: 10,
        log_start: 0,
        appended: None,
        cut_batch_bytes: 0,
        moved_nothing: true,
        beyond: Some((10, 19)),
        proven: false,
        unproven: false,
    };
    for _ in 1..BEYOND_TIMES_MAX {
        mirror.took_nothing(&partition, &progress, 100);
    }
    assert!(events.failures.lock().is_empty() && partition.is_live());
    mirror.took_nothing(&partition, &progress, 100);
    let failures = events.failures.lock();
    assert_eq!(failures.len(), 1);
    let (failed, failure) = &failures[0];
    assert_eq!(failed, partition.name());
    assert!(
        failure
            .text
            .contains("offsets 10 to 19, beyond the end offset 10")
    );
    assert!(
        !partition.is_live(),
        "the control plane decides what follows"
    );
}

#[tokio::test]
async fn a_refresh_is_asked_for_when_the_source_refuses_and_not_when_it_leaves_out() {
    let world = World::new().await;
    let (mirror, events, partition) = mirror(&world);
    partition.with(|s| s.set_leader(Some(LEADER)));
    let left_out = NoValue::LeftOut("a throttle".into());
    no_value(&mirror, &partition, &left_out, "ListOffsets");
    assert!(events.refreshes.lock().is_empty());
    assert_eq!(partition.with(|s| s.leader), Some(LEADER));
    let refused = NoValue::Refused(ErrorCode::UNKNOWN_TOPIC_ID);
    no_value(&mirror, &partition, &refused, "ListOffsets");
    assert_eq!(*events.refreshes.lock(), [("m".into(), "t".into())]);
    assert_eq!(partition.with(|s| s.leader), None);
}

#[tokio::test]
async fn a_divergence_is_reported_once_and_suspends_the_partition() {
    let world = World::new().await;
    let (mirror, events, partition) = mirror(&world);
    mirror.diverged(&partition, "it differs".into());
    mirror.diverged(&partition, "it differs".into());
    assert_eq!(
        *events.divergences.lock(),
        [(partition.name().clone(), "it differs".to_owned())]
    );
    partition.with(|s| s.resume());
    mirror.diverged(&partition, "it differs".into());
    assert_eq!(events.divergences.lock().len(), 1, "not again at once");
    let error = partition.tracker.lock().progress.error.clone();
    assert!(error.is_some_and(|e| e.contains("are inconsistent")));
}

#[tokio::test]
async fn another_cluster_is_believed_until_somebody_says_otherwise() {
    let world = World::new().await;
    let (mirror, events, partition) = mirror(&world);
    assert!(mirror.wrong_cluster_until().is_none());
    mirror.found_wrong_cluster(&"other".into());
    assert!(mirror.wrong_cluster_until().is_some());
    assert_eq!(
        *events.wrong_clusters.lock(),
        [("m".into(), "other".to_owned())]
    );
    let id = partition.assignment.source_topic_id.expect("it has one");
    mirror.learn_leaders(&[topic(id, NodeId(8), 5)]);
    assert!(
        mirror.wrong_cluster_until().is_none(),
        "the right one answered"
    );
    assert!(partition.with(|s| s.leader.is_some()));
}

#[tokio::test]
async fn only_changed_connection_keys_make_connections_anew() {
    let world = World::new().await;
    let (mirror, _, partition) = mirror(&world);
    let source = mirror.source();
    let mut changed = settings();
    changed.fetch.min_bytes = 100;
    mirror.configure(changed.clone());
    assert!(Arc::ptr_eq(&source, &mirror.source()) && mirror.generation() == 0);
    changed.connection.request_timeout_ms = 5;
    mirror.configure(changed);
    assert!(!Arc::ptr_eq(&source, &mirror.source()) && mirror.generation() == 1);
    assert!(partition.is_live(), "the partition goes on by itself");
}

#[tokio::test]
async fn progress_outlives_its_assignment_until_it_is_forgotten() {
    let world = World::new().await;
    let (mirror, _, partition) = mirror(&world);
    let key = partition.name().key();
    let ends = LogEnds {
        source: 30,
        local: 0,
    };
    partition
        .tracker
        .lock()
        .answered(ends, 0, Exchange::at(NOW));
    mirror.count_truncated(key, 7);
    mirror.remove(key).await;
    let kept = mirror.progress(key).expect("it is kept");
    assert_eq!(kept.source_high_watermark, Some(30));
    assert_eq!(kept.truncated_offsets, 7);
    mirror.forget(key);
    assert!(mirror.progress(key).is_none());
}

#[tokio::test]
async fn a_refresh_of_a_large_mirror_asks_for_a_pass_only_if_a_leader_moved() {
    let world = World::new().await;
    let (mirror, _, partition) = mirror(&world);
    let id = partition.assignment.source_topic_id.expect("it has one");
    let asks_for_pass = |leader, epoch| {
        mirror.learn_leaders(&[topic(id, NodeId(leader), epoch)]);
        mirror.take_log_ends_due()
    };
    assert!(asks_for_pass(8, 5) && asks_for_pass(8, 5));
    for index in 1..1_000 {
        let assigned = AssignedPartition {
            assignment: partition.assignment.clone(),
            partition: Some(partition.clone()),
        };
        let key = TopicIdPartition::new(id, index);
        mirror.assigned.lock().insert(key, assigned);
    }
    assert!(!asks_for_pass(8, 5));
    assert!(asks_for_pass(9, 6));
}
