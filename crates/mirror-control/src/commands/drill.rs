//! The decisions of a drill (docs/monitoring.md): topics are created where their snapshots wait,
//! and deleted again. Pure.
//!
//! A hidden key of the mirror remembers each drill topic with its id, so that no other topic of
//! that name is ever taken for it. Not here: the snapshots (`drill.rs`).

pub(super) mod acls;

use std::collections::{BTreeMap, BTreeSet};

use tarn_controller::plan::{low_producer_ids_end, plan_deletion};
use tarn_log::PartitionLog;
use tarn_metadata::{
    DesiredState, Failover, Image, MirrorPartitionImage, OffsetGap, PartitionImage, Record,
    TopicImage, check_topic_name,
};
use tarn_mirror_model::config::applications::OFFSET_GAP_MAX;
use tarn_mirror_model::drill::copy_id;
use tarn_types::{LeaderEpoch, NodeId, TopicIdPartition, topics};
use tarn_wire::messages::DrillMirrorTopicsRequest;
use tarn_wire::messages::drill_mirror_topics_request::DrillPartition;
use tarn_wire::{Str, Uuid};

use super::definition::{config_record, hidden_keys};
use super::{LEADER_EPOCH_MAX, NewTopic, Planner};
use crate::error::MirrorError;

const DRILL_PREFIX: &str = ".drill.";
/// More producer IDs than a cluster ever issues. Its first ID is random, and is not recorded.
const ISSUED_IDS_MAX: i64 = 1 << 40;

/// A mirror topic, and the topic that a drill is about to make of it.
pub struct DrillTarget<'a> {
    /// The mirror topic.
    pub original: &'a TopicImage,
    /// The name of its copy.
    pub name: Str,
    /// The id of its copy.
    pub id: Uuid,
}

impl<'a> DrillTarget<'a> {
    /// The target of a request for one mirror topic.
    pub fn new(
        image: &'a Image,
        request: &DrillMirrorTopicsRequest,
        topic: &str,
    ) -> Result<DrillTarget<'a>, MirrorError> {
        let mirror = &request.mirror_name;
        let member = image.membership(topic);
        let member =
            member.filter(|it| it.mirror == *mirror && it.desired != DesiredState::Stopped);
        let Some(original) = member.and_then(|it| image.topic_by_id(&it.topic_id)) else {
            let text = format!("Topic '{topic}' is not being mirrored by '{mirror}'");
            return Err(MirrorError::TopicNotInMirror(text));
        };
        let name = Str::from(format!("{}{topic}", request.prefix));
        check_copy_name(image, &name)?;
        Ok(DrillTarget {
            original,
            id: copy_id(request.drill_id, original.id, &name),
            name,
        })
    }
}

pub(super) fn check_copy_name(image: &Image, name: &str) -> Result<(), MirrorError> {
    check_topic_name(name).map_err(|problem| {
        MirrorError::InvalidTopic(format!("choose another prefix: topic {problem}"))
    })?;
    let is_taken = image.topic(name).is_some() || image.membership(name).is_some();
    if is_taken || topics::is_internal(name) {
        let text = format!("Topic '{name}' already exists: choose another prefix");
        return Err(MirrorError::TopicExists(text));
    }
    Ok(())
}

/// The leader epoch of the markers at the end of a snapshot.
pub fn marker_epoch(last_epoch: i32) -> Result<LeaderEpoch, MirrorError> {
    match LeaderEpoch(last_epoch) {
        last if (LeaderEpoch::NONE..LEADER_EPOCH_MAX).contains(&last) => {
            Ok(LeaderEpoch(last.0 + 1))
        }
        last => Err(MirrorError::InvalidRequest(format!(
            "leader epoch {last} is out of range"
        ))),
    }
}

/// Whether a copy must end with a producer reset. A producer of this cluster starts at sequence 0
/// in the new topic, so state from the original could make its first batch a duplicate.
pub fn needs_reset(image: &Image, copy: &PartitionLog) -> bool {
    let next = image.producer_ids().next;
    let low = 0..low_producer_ids_end(image);
    let issued = next.saturating_sub(ISSUED_IDS_MAX)..next;
    let may_be_local = |id| low.contains(&id) || issued.contains(&id);
    let producers = copy.active_producers();
    producers
        .iter()
        .any(|producer| may_be_local(producer.producer_id))
}

/// Records the offset gap of a drill partition as a failover does. If the snapshot has skipped
/// nothing, the `configured` gap is deferred.
fn gap_record(id: Uuid, snapshot: &DrillPartition, configured: i32) -> Option<Record> {
    let written = snapshot.offset_gap.min(OFFSET_GAP_MAX);
    let count = if written > 0 { written } else { configured };
    let offset = snapshot.end_offset;
    let failover = Failover {
        epoch: marker_epoch(snapshot.last_epoch).ok()?,
        offset,
        source_epoch: LeaderEpoch::NONE,
        gap: Some(OffsetGap {
            start: offset,
            end: offset.saturating_add(count.into()),
        }),
    };
    let mirror = MirrorPartitionImage {
        failover: Some(failover),
        ..Default::default()
    };
    (count > 0 && offset >= 0).then(|| mirror.to_record(id, snapshot.partition_index).into())
}

/// The configs that a copy takes from its original.
pub(super) fn copied_configs<'a>(
    set: impl IntoIterator<Item = (&'a Str, &'a Str)>,
) -> Vec<(Str, Str)> {
    let set = set.into_iter();
    let set = set.filter(|(key, _)| !key.starts_with("mirror.") && !key.contains("throttled"));
    Vec::from_iter(set.map(|(key, value)| (key.clone(), value.clone())))
}

/// A topic whose logs wait as snapshots.
pub(super) struct TopicCopy<'a> {
    pub original: &'a str,
    pub name: &'a Str,
    pub id: Uuid,
    pub configs: Vec<(Str, Str)>,
    pub partitions: Vec<PartitionImage>,
}

impl TopicCopy<'_> {
    pub(super) fn create(
        &self,
        image: &Image,
        planner: &mut dyn Planner,
        creator: &Str,
    ) -> Result<Vec<Record>, MirrorError> {
        let new = NewTopic {
            source_replication_factor: 0,
            name: self.name,
            id: self.id,
            partitions: 1,
            replication_factor: Some(1),
            configs: &self.configs,
        };
        let mut records = acls::create(image, self.original, self.name, creator);
        // The planner checks name and configs; the snapshots decide where partitions are.
        let planned = planner.create_topic(image, new)?.into_iter();
        records.extend(planned.filter(|record| !matches!(record, Record::Partition(_))));
        let partitions = (0..).zip(&self.partitions);
        records.extend(partitions.map(|(index, it)| it.to_record(self.id, index).into()));
        Ok(records)
    }
}

/// Creates the topics, all or none.
pub fn create(
    image: &Image,
    planner: &mut dyn Planner,
    request: &DrillMirrorTopicsRequest,
    offset_gap: i32,
    creator: &Str,
) -> Result<Vec<Record>, MirrorError> {
    let mut topics: BTreeMap<&Str, BTreeMap<i32, &DrillPartition>> = BTreeMap::new();
    for partition in &request.partitions {
        let of_topic = topics.entry(&partition.topic_name).or_default();
        of_topic.insert(partition.partition_index, partition);
    }
    let mut records = Vec::new();
    for (topic, snapshots) in topics {
        let DrillTarget { original, name, id } = DrillTarget::new(image, request, topic)?;
        let set = image.topic_configs(topic).into_iter();
        let mut configs = copied_configs(set.flat_map(|it| it.iter()));
        // The objects that it reads are not its own, so it cannot add to them.
        configs.retain(|it| it.0 != *"remote.storage.enable");
        let (mut partitions, mut tiers) = (Vec::new(), Vec::new());
        for (index, partition) in (0..).zip(&original.partitions) {
            let snapshot = snapshots.get(&index);
            let placed = snapshot.and_then(|it| place_snapshot(image, partition, it));
            let text = || format!("{topic}-{index} has no snapshot on a live replica; retry");
            partitions.push(placed.ok_or_else(|| MirrorError::InvalidStates(text()))?);
            let archive = image.archive(TopicIdPartition::new(original.id, index));
            let tier = archive.zip(snapshot);
            tiers.extend(tier.and_then(|(it, snapshot)| it.lend(id, snapshot.end_offset)));
        }
        let copy = TopicCopy {
            original: topic,
            name: &name,
            id,
            configs,
            partitions,
        };
        // Before the topic, so that its logs are never seen without their remote parts.
        records.extend(tiers.into_iter().map(Record::from));
        records.extend(copy.create(image, planner, creator)?);
        let created = snapshots.range(0..original.partition_count());
        records.extend(created.filter_map(|(_, it)| gap_record(id, it, offset_gap)));
        let value = format!(
            "{id};{};{};{}",
            request.drill_id, request.time_ms, request.prefix
        );
        records.push(key_record(&request.mirror_name, &name, Some(&value)));
    }
    Ok(records)
}

/// On the disks of the original.
fn place_snapshot(
    image: &Image,
    original: &PartitionImage,
    snapshot: &DrillPartition,
) -> Option<PartitionImage> {
    let epoch = marker_epoch(snapshot.last_epoch).ok()?;
    let (replicas, directories) = (original.replicas.clone(), original.directories.clone());
    let leader_epoch = original.leader_epoch.max(epoch);
    place(
        image,
        (replicas, directories),
        &snapshot.replicas,
        leader_epoch,
    )
}

/// Replicas that have not `built` the log are not in sync, and copy the leader.
pub(super) fn place(
    image: &Image,
    (replicas, directories): (Vec<NodeId>, Vec<Uuid>),
    built: &[i32],
    leader_epoch: LeaderEpoch,
) -> Option<PartitionImage> {
    let has_it =
        |id: &NodeId| built.contains(&id.0) && image.broker(*id).is_some_and(|it| it.is_active());
    let isr: Vec<NodeId> = replicas.iter().copied().filter(has_it).collect();
    Some(PartitionImage {
        replicas,
        directories,
        leader: *isr.first()?,
        isr,
        leader_epoch,
        log_ends: Vec::new(),
        removing: Vec::new(),
        adding: Vec::new(),
        partition_epoch: 0,
        leader_recovery_state: 0,
        eligible_leader_replicas: Vec::new(),
        last_known_elr: Vec::new(),
        mirror: Default::default(),
    })
}

fn key_record(mirror: &str, topic: &str, value: Option<&str>) -> Record {
    config_record(mirror, &format!("{DRILL_PREFIX}{topic}"), value)
}

/// A topic that a drill has made.
pub struct Drilled<'a> {
    /// The copy.
    pub topic: &'a TopicImage,
    /// The drill that created it.
    pub drill_id: Uuid,
    /// The time of the drill, epoch ms.
    pub time_ms: i64,
    /// The prefix of its name.
    pub prefix: &'a str,
}

/// `None` when the topic is gone, or has joined a mirror.
fn drilled<'a>(image: &'a Image, value: &'a str) -> Option<Drilled<'a>> {
    let mut parts = value.split(';');
    let topic = image.topic_by_id(&parts.next()?.parse().ok()?)?;
    image.membership(&topic.name).is_none().then_some(Drilled {
        topic,
        drill_id: parts.next()?.parse().ok()?,
        time_ms: parts.next()?.parse().ok()?,
        prefix: parts.next()?,
    })
}

/// The drill topics of a mirror.
pub fn list<'a>(image: &'a Image, mirror: &str) -> Vec<Drilled<'a>> {
    let keys = hidden_keys(image, mirror, DRILL_PREFIX);
    keys.filter_map(|(_, value)| drilled(image, value))
        .collect()
}

/// Deletes the drill topics with these ids, and forgets those that are gone anyway.
pub fn delete(image: &Image, mirror: &str, ids: &BTreeSet<Uuid>) -> Vec<Record> {
    let mut records = Vec::new();
    for (name, value) in hidden_keys(image, mirror, DRILL_PREFIX) {
        match drilled(image, value) {
            Some(it) if ids.contains(&it.topic.id) => {
                records.extend(plan_deletion(it.topic));
                records.extend(acls::delete(image, name));
            }
            Some(_) => continue,
            None if image.topic(name).is_none() => records.extend(acls::delete(image, name)),
            None => {}
        }
        records.push(key_record(mirror, name, None));
    }
    records
}
