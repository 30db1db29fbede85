//! Where the logs of a mirror begin and end, as their leaders tell it. Decides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_log::PartitionLog;
use tarn_metadata::{DesiredState, Image, TopicImage};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_model::config::start::start_time_ms;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::task::{blocking, join_all};
use tarn_mirror_model::transition::PartitionRecord;
use tarn_mirror_source::seam::DataPlane;
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages::read_mirror_bounds_request::{
    PartitionHold, RequestedScan, SelectedPartition,
};
use tarn_wire::messages::read_mirror_bounds_response::{MirrorBounds, ScannedLog};
use tarn_wire::messages::{ReadMirrorBoundsRequest, ReadMirrorBoundsResponse};
use tarn_wire::{Str, Uuid};

use super::GroupSync;
use super::coordinators::ask;
use super::scans::{self, Scanner};

/// The offsets that each partition's leader has reported.
pub type Bounds = BTreeMap<TopicIdPartition, MirrorBounds>;

/// Of a log on this broker. `end` is where the copy has ended, if it has.
pub(super) fn of_log(
    broker: &Broker,
    key: TopicIdPartition,
    end: Option<i64>,
    mirroring: bool,
) -> Option<MirrorBounds> {
    Some(bounds_of(
        local_log(broker, key)?.as_ref(),
        key,
        end,
        mirroring,
    ))
}

fn local_log(broker: &Broker, key: TopicIdPartition) -> Option<Arc<PartitionLog>> {
    let replicas = &broker.replicas;
    let found = replicas.partition_by_id(&key.topic_id, key.partition);
    Some(found.ok()?.log().clone())
}

fn bounds_of(
    log: &PartitionLog,
    key: TopicIdPartition,
    end: Option<i64>,
    mirroring: bool,
) -> MirrorBounds {
    let start = log.log_start_offset();
    let high_watermark = end.unwrap_or(log.high_watermark());
    let epoch = |offset| match log.epoch_for_offset(offset) {
        Some(epoch) if start < high_watermark => epoch.0,
        _ => -1,
    };
    MirrorBounds {
        topic_id: key.topic_id,
        partition: key.partition,
        mirroring,
        log_start_offset: start,
        high_watermark,
        log_end_offset: end.unwrap_or(log.log_end_offset()),
        first_epoch: epoch(start),
        last_epoch: epoch(high_watermark - 1),
        compaction_bound: log
            .config()
            .archive
            .as_ref()
            .map_or(0, |_| log.compaction_bound()),
        ..Default::default()
    }
}

/// How far a log may be compacted and still serve a restore point that aborts nothing below
/// `stable_offset`. A topic that is not compacted at the point must keep all of its records.
pub fn allowed_compaction(log: &MirrorBounds, stable_offset: i64, is_compacted: bool) -> i64 {
    match log.compaction_bound {
        0 if !is_compacted => 0,
        bound => bound.max(stable_offset),
    }
}

/// The offset below which a copy has no open transaction; `None` unless the log is a copy.
pub(crate) fn stable_offset(log: &MirrorBounds) -> Option<i64> {
    match log.stable_offset {
        // Earlier releases do not report it.
        ..0 => log.mirroring.then_some(log.high_watermark),
        offset => Some(offset),
    }
}

/// Whether a group at `offset` would skip records that only the source has.
pub(super) fn precedes_copy(log: &MirrorBounds, offset: i64) -> bool {
    log.source_log_start_offset >= 0 && (0..log.log_start_offset).contains(&offset)
}

/// The source's log start offset to assume while it is unknown, as after a restart without the
/// source: a start position may have left out any offset.
pub fn assumed_source_start(image: &Image, mirror: &str) -> Option<i64> {
    start_time_ms(image, mirror).map(|_| 0)
}

/// The last stable offset before a failover ended the open transactions at `end`. Blocks on disk.
fn stable_before_failover(local: &PartitionLog, end: i64) -> Option<i64> {
    let stable = local.last_stable_offset().min(end);
    let aborted = local.aborted_transactions(end..end).ok()?;
    Some(
        aborted
            .iter()
            .map(|it| it.first_offset)
            .fold(stable, i64::min),
    )
}

/// What a log is to the source's.
#[derive(Clone, Copy)]
enum Standing {
    /// It has not been compared.
    Unproven {
        mirroring: bool,
    },
    Prefix {
        mirroring: bool,
    },
    /// It has failed over at this offset.
    Finished(i64),
}

fn standing(desired: DesiredState, record: &PartitionRecord) -> Standing {
    let is_stopped = matches!(record.state, MirrorState::Stopping | MirrorState::Stopped);
    if let Some(end) = record.last_mirror_offset
        && is_stopped
        && desired == DesiredState::Stopped
    {
        return Standing::Finished(end);
    }
    let mirroring = record.state.is_fetching() && desired == DesiredState::Mirroring;
    // STOPPING is shown before its end offset is known.
    let state = match record.state {
        MirrorState::Stopping => record.previous,
        state => state,
    };
    let is_unproven = matches!(
        state,
        MirrorState::Preparing | MirrorState::UleRecovery | MirrorState::Stopped
    );
    match is_unproven || record.needs_preparation() {
        true => Standing::Unproven { mirroring },
        false => Standing::Prefix { mirroring },
    }
}

/// The mirror's partitions that this broker leads.
fn led(sync: &GroupSync, mirror: &str, is_for_archive: bool) -> Vec<(TopicIdPartition, Standing)> {
    let (mut all, image) = (sync.life.map_records(mirror, standing), sync.broker.image());
    let stopped = image.members_of(mirror).filter(|it| it.1.stopped);
    for topic in stopped.filter_map(|it| image.topic_by_id(&it.1.topic_id)) {
        all.extend(led_by(topic, sync.broker.id()).filter_map(|index| {
            let failover = topic.partition(index)?.mirror.failover;
            // The archive also needs the partitions that were added after the failover.
            let end = failover
                .map(|failover| failover.offset)
                .or(is_for_archive.then_some(0))?;
            Some((
                TopicIdPartition::new(topic.id, index),
                Standing::Finished(end),
            ))
        }));
    }
    all
}

/// The bounds of a log, and where its copied records end if it is a copy. Blocks on disk.
fn read_bounds(
    log: &PartitionLog,
    key: TopicIdPartition,
    standing: Standing,
) -> (MirrorBounds, Option<i64>) {
    match standing {
        Standing::Unproven { mirroring } => (bounds_of(log, key, None, mirroring), None),
        Standing::Prefix { mirroring } => {
            let mut bounds = bounds_of(log, key, None, mirroring);
            bounds.stable_offset = log.last_stable_offset();
            let end = bounds.high_watermark;
            (bounds, Some(end))
        }
        Standing::Finished(end) => {
            let mut bounds = bounds_of(log, key, Some(end), false);
            bounds.stable_offset = stable_before_failover(log, end).unwrap_or(-1);
            (bounds, Some(end))
        }
    }
}

/// A log that has failed over, as it is now.
fn writable_bounds(log: &PartitionLog, key: TopicIdPartition) -> MirrorBounds {
    let mut bounds = bounds_of(log, key, None, false);
    bounds.stable_offset = log.last_stable_offset();
    bounds.has_transactions = has_transactional_producer(log);
    bounds
}

fn has_transactional_producer(log: &PartitionLog) -> bool {
    let mut producers = log.active_producers().into_iter();
    producers.any(|it| it.coordinator_epoch >= 0 || it.current_txn_start_offset.is_some())
}

/// The topics of a mirror that have not failed over, or all of them if none is left.
pub(crate) fn copied_topics<'a>(image: &'a Image, mirror: &'a str) -> Vec<&'a TopicImage> {
    let (active, stopped): (Vec<_>, Vec<_>) = image
        .members_of(mirror)
        .map(|(_, member)| member)
        .partition(|member| member.desired != DesiredState::Stopped);
    let members = if active.is_empty() { stopped } else { active };
    let ids = members.into_iter().map(|member| &member.topic_id);
    ids.filter_map(|id| Some(&**image.topic_by_id(id)?))
        .collect()
}

/// Whether a replica of the copy on this broker has a transactional producer.
pub fn has_local_transactions(broker: &Broker, mirror: &str) -> bool {
    let image = broker.image();
    copied_topics(&image, mirror).into_iter().any(|topic| {
        let keys = (0..topic.partition_count()).map(|index| TopicIdPartition::new(topic.id, index));
        keys.filter_map(|key| local_log(broker, key))
            .any(|log| has_transactional_producer(&log))
    })
}

fn complete_until_ms(image: &Image, data: &dyn DataPlane, key: TopicIdPartition) -> Option<i64> {
    let member = image.membership(&image.topic_by_id(&key.topic_id)?.name)?;
    let partition = MirrorPartition {
        mirror: member.mirror.clone(),
        topic: member.topic.clone(),
        topic_id: key.topic_id,
        partition: key.partition,
    };
    data.position(&partition)?.complete_until_ms
}

/// Serves ReadMirrorBounds.
pub(super) async fn respond(
    sync: &GroupSync,
    request: ReadMirrorBoundsRequest,
) -> ReadMirrorBoundsResponse {
    let mirror = &request.mirror_name;
    let has_transactions = match request.finds_transactions {
        true => has_local_transactions(&sync.broker, mirror).into(),
        false => -1,
    };
    let ends = request.truncations.iter();
    let ends = ends.map(|it| (TopicIdPartition::new(it.topic_id, it.partition), it.offset));
    let room = sync.life.truncations.check_room_for(mirror, ends.collect());
    ReadMirrorBoundsResponse {
        has_transactions,
        lack_of_room: room.await.err().map(Str::from),
        ..led_here(sync, request).await
    }
}

/// Sends ReadMirrorBounds to a broker, which may be this one.
pub(crate) async fn ask_broker(
    sync: &GroupSync,
    node: NodeId,
    request: ReadMirrorBoundsRequest,
) -> Result<ReadMirrorBoundsResponse, String> {
    match node == sync.broker.id() {
        true => Ok(respond(sync, request).await),
        false => ask(&sync.broker, node, &request).await,
    }
}

async fn led_here(sync: &GroupSync, request: ReadMirrorBoundsRequest) -> ReadMirrorBoundsResponse {
    if request.sets_holds {
        scans::hold(&sync.broker, &request.mirror_name, &request.holds);
    }
    let mut led = led(sync, &request.mirror_name, request.is_for_archive);
    if request.has_selection {
        let selected = request.selected_partitions.iter();
        let selected = selected.map(|it| TopicIdPartition::new(it.topic_id, it.partition));
        let selected = BTreeSet::from_iter(selected);
        led.retain(|(key, _)| selected.contains(key));
    }
    let (broker, data) = (sync.broker.clone(), sync.data.clone());
    blocking(move || {
        let mut requested = request.scans;
        let key_of = |it: &RequestedScan| TopicIdPartition::new(it.topic_id, it.partition);
        requested.sort_unstable_by_key(key_of);
        let mut response = ReadMirrorBoundsResponse::default();
        response.partitions.reserve(led.len());
        response.scans.reserve(requested.len());
        let mut scanner = Scanner::default();
        for (key, standing) in led {
            let Some(log) = local_log(&broker, key) else {
                continue;
            };
            if request.is_for_archive {
                let bounds = match standing {
                    Standing::Finished(_) => writable_bounds(&log, key),
                    _ => MirrorBounds {
                        complete_until_ms: complete_until_ms(&broker.image(), &*data, key)
                            .unwrap_or(-1),
                        has_transactions: has_transactional_producer(&log),
                        ..bounds_of(&log, key, None, false)
                    },
                };
                response.partitions.push(bounds);
                continue;
            }
            let (mut bounds, end) = read_bounds(&log, key, standing);
            bounds.needs_repair = log.is_suspect();
            bounds.has_transactions =
                (bounds.needs_repair || end.is_none()) && has_transactional_producer(&log);
            if let (Some(end), Ok(at)) = (end, requested.binary_search_by_key(&key, key_of)) {
                let is_final = matches!(standing, Standing::Finished(_));
                let scan = scanner.scan(&log, &requested[at], end);
                (response.scans).extend(scan.map(|it| ScannedLog { is_final, ..it }));
            }
            response.partitions.push(bounds);
        }
        if request.is_for_archive {
            return response;
        }
        // After the scans, so that the deletion that caused a gap is known.
        let starts = data.source_log_starts(&request.mirror_name);
        let assumed = assumed_source_start(&broker.image(), &request.mirror_name);
        for it in &mut response.partitions {
            let start = starts.get(&TopicIdPartition::new(it.topic_id, it.partition));
            let start = start.copied().or(assumed.filter(|_| it.mirroring));
            let earlier = start.filter(|start| *start < it.log_start_offset);
            it.source_log_start_offset = earlier.unwrap_or(-1);
        }
        for it in &mut response.scans {
            let start = starts.get(&TopicIdPartition::new(it.topic_id, it.partition));
            it.source_log_start_offset = start.copied().filter(|it| *it > 0).unwrap_or(-1);
        }
        response
    })
    .await
}

/// What the tracker or the archive adds to a request for bounds.
#[derive(Default)]
pub struct Extras {
    /// The ranges of logs that the leaders scan.
    pub scans: Vec<RequestedScan>,
    /// `None` leaves the holds as they are.
    pub holds: Option<Vec<PartitionHold>>,
    /// The bounds are for a restore point.
    pub is_for_archive: bool,
    /// The only partitions that are wanted, unless all are.
    pub selection: Option<BTreeSet<TopicIdPartition>>,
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
        is_for_archive: extras.is_for_archive,
        has_selection: extras.selection.is_some(),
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
    for key in extras.selection.iter().flatten() {
        let partition = image.partition_by_id(&key.topic_id, key.partition);
        if let Some(leader) = partition.and_then(|it| it.leader.known()) {
            let request = requests.entry(leader).or_insert_with(new);
            request.selected_partitions.push(SelectedPartition {
                topic_id: key.topic_id,
                partition: key.partition,
                ..Default::default()
            });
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
pub async fn with_extras(
    sync: &GroupSync,
    mirror: &Str,
    topic_ids: &[Uuid],
    extras: Extras,
    problems: &mut BTreeSet<String>,
) -> (Bounds, Vec<ScannedLog>) {
    let image = sync.broker.image();
    let read = |(node, request): (NodeId, ReadMirrorBoundsRequest)| async move {
        Ok::<_, String>((node, ask_broker(sync, node, request).await?))
    };
    let requests = requests(&image, mirror, topic_ids, extras);
    let (mut bounds, mut scans) = (Vec::new(), Vec::new());
    for response in join_all(requests.into_iter().map(read)).await {
        let Ok((node, response)) = response.map_err(|why| problems.insert(why)) else {
            continue;
        };
        for it in response.partitions {
            let partition = image.partition_by_id(&it.topic_id, it.partition);
            // A former leader may not have heard of its successor yet.
            if partition.is_some_and(|partition| partition.leader == node) {
                bounds.push((TopicIdPartition::new(it.topic_id, it.partition), it));
            }
        }
        scans.extend(response.scans);
    }
    (Bounds::from_iter(bounds), scans)
}
