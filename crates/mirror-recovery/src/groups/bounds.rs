//! Where the logs of a mirror begin and end, as their leaders tell it. Decides nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::lifecycle::PartitionStatus;
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::task::{blocking, join_all};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages::read_mirror_bounds_request::{PartitionHold, RequestedScan};
use tarn_wire::messages::read_mirror_bounds_response::{MirrorBounds, ScannedLog};
use tarn_wire::messages::{ReadMirrorBoundsRequest, ReadMirrorBoundsResponse};
use tarn_wire::{Str, Uuid};

use super::GroupSync;
use super::coordinators::ask;
use super::scans::{self, CopiedLog};

pub(super) type Bounds = BTreeMap<TopicIdPartition, MirrorBounds>;

/// Whether the log follows the source's in this state.
pub(super) fn is_mirroring(state: MirrorState) -> bool {
    matches!(state, MirrorState::Mirroring | MirrorState::EpochFencing)
}

/// Of a log on this broker. `end` is where the copy has ended, if it has.
pub(super) fn of_log(
    broker: &Broker,
    key: TopicIdPartition,
    end: Option<i64>,
    mirroring: bool,
) -> Option<MirrorBounds> {
    let found = broker
        .replicas
        .partition_by_id(&key.topic_id, key.partition);
    let log = found.ok()?.log().clone();
    let start = log.log_start_offset();
    let high_watermark = end.unwrap_or(log.high_watermark());
    let epoch = |offset| match log.epoch_for_offset(offset) {
        Some(epoch) if start < high_watermark => epoch.0,
        _ => -1,
    };
    Some(MirrorBounds {
        topic_id: key.topic_id,
        partition: key.partition,
        mirroring,
        log_start_offset: start,
        high_watermark,
        log_end_offset: end.unwrap_or(log.log_end_offset()),
        first_epoch: epoch(start),
        last_epoch: epoch(high_watermark - 1),
        ..Default::default()
    })
}

/// The offset below which a copy has no open transaction; `None` unless the log is a copy.
pub(super) fn stable_offset(log: &MirrorBounds) -> Option<i64> {
    match log.stable_offset {
        // Earlier releases do not report it.
        ..0 => log.mirroring.then_some(log.high_watermark),
        offset => Some(offset),
    }
}

/// The last stable offset before a failover ended the open transactions at `end`. Blocks on disk.
fn stable_before_failover(broker: &Broker, log: &MirrorBounds) -> Option<i64> {
    let found = broker
        .replicas
        .partition_by_id(&log.topic_id, log.partition);
    let (local, end) = (found.ok()?.log().clone(), log.log_end_offset);
    let stable = local.last_stable_offset().min(end);
    let aborted = local.aborted_transactions(end..end).ok()?;
    Some(
        aborted
            .iter()
            .map(|it| it.first_offset)
            .fold(stable, i64::min),
    )
}

/// The mirror's partitions that this broker leads. Those that are copies have a [`CopiedLog`].
fn led(sync: &GroupSync, mirror: &str) -> Vec<(MirrorBounds, Option<CopiedLog>)> {
    let broker = &*sync.broker;
    let finished = |key, end: i64| {
        let copy = CopiedLog {
            end,
            is_final: true,
            source_start: None,
        };
        Some((of_log(broker, key, Some(end), false)?, Some(copy)))
    };
    let of = |status: PartitionStatus| {
        let (record, key) = (status.record?, status.partition.key());
        let is_stopped = matches!(record.state, MirrorState::Stopping | MirrorState::Stopped);
        let is_stopping = status.desired == DesiredState::Stopped;
        if let Some(end) = record
            .last_mirror_offset
            .filter(|_| is_stopped && is_stopping)
        {
            return finished(key, end);
        }
        let mirroring = is_mirroring(record.state) && status.desired == DesiredState::Mirroring;
        let mut log = of_log(broker, key, None, mirroring)?;
        // STOPPING is shown before its end offset is known.
        let state = if record.state == MirrorState::Stopping {
            record.previous
        } else {
            record.state
        };
        let is_unproven = matches!(
            state,
            MirrorState::Preparing | MirrorState::UleRecovery | MirrorState::Stopped
        );
        if is_unproven || record.needs_preparation() {
            return Some((log, None));
        }
        let local = broker
            .replicas
            .partition_by_id(&key.topic_id, key.partition)
            .ok()?;
        log.stable_offset = local.log().last_stable_offset();
        let progress = sync.data.progress(&status.partition);
        let copy = CopiedLog {
            end: log.high_watermark,
            is_final: false,
            source_start: progress.and_then(|it| it.source_log_start),
        };
        Some((log, Some(copy)))
    };
    let mut all = Vec::from_iter(sync.life.statuses(mirror).into_iter().filter_map(of));
    let image = broker.image();
    let stopped = image.members_of(mirror).filter(|it| it.1.stopped);
    for topic in stopped.filter_map(|it| image.topic_by_id(&it.1.topic_id)) {
        all.extend(led_by(topic, broker.id()).filter_map(|index| {
            let failover = topic.partition(index)?.mirror.failover?;
            finished(TopicIdPartition::new(topic.id, index), failover.offset)
        }));
    }
    all
}

/// Serves ReadMirrorBounds.
pub(super) async fn led_here(
    sync: &GroupSync,
    request: ReadMirrorBoundsRequest,
) -> ReadMirrorBoundsResponse {
    if request.sets_holds {
        scans::hold(&sync.broker, &request.mirror_name, &request.holds);
    }
    let (led, broker) = (led(sync, &request.mirror_name), sync.broker.clone());
    let key = |it: &RequestedScan| (it.topic_id, it.partition);
    let mut requested =
        HashMap::<_, _>::from_iter(request.scans.into_iter().map(|it| (key(&it), it)));
    blocking(move || {
        let (mut partitions, mut wanted) = (Vec::new(), Vec::new());
        for (mut log, copy) in led {
            if copy.as_ref().is_some_and(|it| it.is_final) {
                log.stable_offset = stable_before_failover(&broker, &log).unwrap_or(-1);
            }
            wanted.extend(requested.remove(&(log.topic_id, log.partition)).zip(copy));
            partitions.push(log);
        }
        ReadMirrorBoundsResponse {
            partitions,
            scans: scans::scan(&broker, wanted),
            ..Default::default()
        }
    })
    .await
}

/// What the tracker adds to a request for bounds.
#[derive(Default)]
pub(super) struct Extras {
    pub scans: Vec<RequestedScan>,
    /// `None` leaves the holds as they are.
    pub holds: Option<Vec<PartitionHold>>,
}

/// Asks the leaders of the topics' partitions.
pub(super) async fn of_cluster(
    sync: &GroupSync,
    mirror: &Str,
    topic_ids: &[Uuid],
    problems: &mut BTreeSet<String>,
) -> Bounds {
    with_extras(sync, mirror, topic_ids, Extras::default(), problems)
        .await
        .0
}

/// The request for each leader and, if there are holds, for each broker with an in-sync replica.
fn requests(
    image: &Image,
    mirror: &Str,
    topic_ids: &[Uuid],
    extras: Extras,
) -> BTreeMap<NodeId, ReadMirrorBoundsRequest> {
    let mut requests = BTreeMap::new();
    let new = || ReadMirrorBoundsRequest {
        mirror_name: mirror.clone(),
        sets_holds: extras.holds.is_some(),
        ..Default::default()
    };
    let topics = topic_ids.iter().filter_map(|id| image.topic_by_id(id));
    for partition in topics.flat_map(|it| it.partitions.iter()) {
        let followers = partition.isr.iter().filter(|_| extras.holds.is_some());
        for node in followers.copied().chain(partition.leader.known()) {
            requests.entry(node).or_insert_with(new);
        }
    }
    for scan in extras.scans {
        let partition = image.partition_by_id(&scan.topic_id, scan.partition);
        if let Some(leader) = partition.and_then(|it| it.leader.known()) {
            requests.entry(leader).or_insert_with(new).scans.push(scan);
        }
    }
    for hold in extras.holds.iter().flatten() {
        let partition = image.partition_by_id(&hold.topic_id, hold.partition);
        for node in partition.iter().flat_map(|it| &it.replicas) {
            let request = requests.get_mut(node).into_iter();
            request.for_each(|it| it.holds.push(hold.clone()));
        }
    }
    requests
}

/// As [`of_cluster`], with the results of the scans.
pub(super) async fn with_extras(
    sync: &GroupSync,
    mirror: &Str,
    topic_ids: &[Uuid],
    extras: Extras,
    problems: &mut BTreeSet<String>,
) -> (Bounds, Vec<ScannedLog>) {
    let image = sync.broker.image();
    let read = |(node, request): (NodeId, ReadMirrorBoundsRequest)| async move {
        let response = match node == sync.broker.id() {
            true => led_here(sync, request).await,
            false => ask(&sync.broker, node, &request).await?,
        };
        Ok::<_, String>((node, response))
    };
    let requests = requests(&image, mirror, topic_ids, extras);
    let (mut bounds, mut scans) = (Bounds::new(), Vec::new());
    for response in join_all(requests.into_iter().map(read)).await {
        let Ok((node, response)) = response.map_err(|why| problems.insert(why)) else {
            continue;
        };
        for it in response.partitions {
            let partition = image.partition_by_id(&it.topic_id, it.partition);
            // A former leader may not have heard of its successor yet.
            if partition.is_some_and(|partition| partition.leader == node) {
                bounds.insert(TopicIdPartition::new(it.topic_id, it.partition), it);
            }
        }
        scans.extend(response.scans);
    }
    (bounds, scans)
}
