//! The decisions of a drill (docs/drills.md): topics are created where their snapshots wait,
//! and deleted again. Pure.
//!
//! A hidden key of the mirror remembers each drill topic with its id, so that no other topic of
//! that name is ever taken for it. Not here: the snapshots (`drill.rs`).

mod acls;

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{SHA256, digest};
use tarn_controller::plan::plan_deletion;
use tarn_metadata::{DesiredState, Image, PartitionImage, Record, TopicImage, check_topic_name};
use tarn_types::{LeaderEpoch, NodeId, topics};
use tarn_wire::messages::DrillMirrorTopicsRequest;
use tarn_wire::messages::drill_mirror_topics_request::DrillPartition;
use tarn_wire::{Str, Uuid};

use super::definition::{config_record, hidden_keys};
use super::{LEADER_EPOCH_MAX, NewTopic, Planner};
use crate::error::MirrorError;

const DRILL_PREFIX: &str = ".drill.";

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
        check_topic_name(&name).map_err(|problem| {
            MirrorError::InvalidTopic(format!("choose another prefix: topic {problem}"))
        })?;
        let is_taken = image.topic(&name).is_some() || image.membership(&name).is_some();
        if is_taken || topics::is_internal(&name) {
            let text = format!("Topic '{name}' already exists: choose another prefix");
            return Err(MirrorError::TopicExists(text));
        }
        // A hash, so that no caller can lay a snapshot ready for the id of another topic.
        let of = format!("{} {} {name}", request.drill_id, original.id);
        let hash = digest(&SHA256, of.as_bytes());
        let mut id: [u8; 16] = std::array::from_fn(|at| hash.as_ref()[at]);
        // Kafka gives no id whose text begins with a dash.
        id[0] &= 0x7f;
        Ok(DrillTarget {
            original,
            name,
            id: Uuid(id),
        })
    }
}

/// The leader epoch of the markers at the end of a snapshot.
pub fn marker_epoch(partition: &DrillPartition) -> Result<LeaderEpoch, MirrorError> {
    match LeaderEpoch(partition.last_epoch) {
        last if (LeaderEpoch::NONE..LEADER_EPOCH_MAX).contains(&last) => {
            Ok(LeaderEpoch(last.0 + 1))
        }
        last => Err(MirrorError::InvalidRequest(format!(
            "leader epoch {last} is out of range"
        ))),
    }
}

/// Creates the topics, all or none.
pub fn create(
    image: &Image,
    planner: &mut dyn Planner,
    request: &DrillMirrorTopicsRequest,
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
        let set = image
            .topic_configs(topic)
            .into_iter()
            .flat_map(|it| it.iter());
        let set = set.filter(|(key, _)| !key.starts_with("mirror.") && !key.contains("throttled"));
        let configs: Vec<_> = set
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        let new = NewTopic {
            source_replication_factor: 0,
            name: &name,
            id,
            partitions: 1,
            replication_factor: Some(1),
            configs: &configs,
        };
        records.extend(acls::create(image, topic, &name, creator));
        // The planner checks name and configs; the snapshots decide where partitions are.
        let planned = planner.create_topic(image, new)?.into_iter();
        records.extend(planned.filter(|record| !matches!(record, Record::Partition(_))));
        for (index, partition) in (0..).zip(&original.partitions) {
            let placed = snapshots
                .get(&index)
                .and_then(|it| place(image, partition, it));
            let text = || format!("{topic}-{index} has no snapshot on a live replica; retry");
            let placed = placed.ok_or_else(|| MirrorError::InvalidStates(text()))?;
            records.push(placed.to_record(id, index).into());
        }
        let value = format!(
            "{id};{};{};{}",
            request.drill_id, request.time_ms, request.prefix
        );
        records.push(key_record(&request.mirror_name, &name, Some(&value)));
    }
    Ok(records)
}

/// On the disks of the original. Replicas without a snapshot are not in sync, and copy the leader.
fn place(
    image: &Image,
    original: &PartitionImage,
    snapshot: &DrillPartition,
) -> Option<PartitionImage> {
    let has_it = |id: &NodeId| {
        snapshot.replicas.contains(&id.0) && image.broker(*id).is_some_and(|it| it.is_active())
    };
    let isr: Vec<NodeId> = original.replicas.iter().copied().filter(has_it).collect();
    Some(PartitionImage {
        replicas: original.replicas.clone(),
        directories: original.directories.clone(),
        leader: *isr.first()?,
        isr,
        leader_epoch: original.leader_epoch.max(marker_epoch(snapshot).ok()?),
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
