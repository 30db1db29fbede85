//! Creating and deleting topics.

use std::collections::BTreeSet;

use tarn_metadata::{Image, PartitionImage, Record, TopicImage, check_topic_name, names_collide};
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::messages::{ConfigRecord, RemoveTopicRecord, TopicRecord};
use tarn_wire::{ErrorCode, Str, Uuid};

use super::directories::Placement;
use super::internal_topics::{CLEANUP_POLICY, check_cleanup_policy};
use super::replicas::place;
use super::{ConfigChange, ConfigOp, Ctx, plan_alter};
use crate::ApiError;

/// Most partitions of one topic, made here or copied from a source.
const TOPIC_PARTITIONS_MAX: i32 = 100_000;

/// A topic to create.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    /// Name.
    pub name: Str,
    /// Id to use; `None` = a fresh one.
    pub id: Option<Uuid>,
    /// Partitions; −1 = the default.
    pub partitions: i32,
    /// Replicas; −1 = the default.
    pub replication_factor: i16,
    /// Replicas by partition; if not empty the two counts above must be −1.
    pub assignments: Vec<Vec<NodeId>>,
    /// Values to set.
    pub configs: Vec<(Str, Str)>,
}

/// Records that create a topic with its partitions and configuration.
///
/// Refuses: a bad name (17) or one that collides with an existing topic's (17), an existing name
/// (36), an id that another topic has (36), counts out of range (37, 38), bad assignments (39), bad
/// configurations (40).
pub fn plan_topic(image: &Image, ctx: &mut Ctx, topic: &NewTopic) -> Result<Vec<Record>, ApiError> {
    check_name(image, &topic.name)?;
    let policy = topic.configs.iter().find(|(key, _)| *key == CLEANUP_POLICY);
    check_cleanup_policy(&topic.name, policy.map(|(_, value)| value.as_str()))?;
    let id = match topic.id.filter(|id| !id.is_zero()) {
        None => ctx.new_id(),
        Some(id) => match image.topic_by_id(&id) {
            None => id,
            Some(other) => {
                let message = format!(
                    "topic id {id} is already used by topic {} and cannot be assigned to {}",
                    other.name, topic.name
                );
                return Err(ApiError::new(ErrorCode::TOPIC_ALREADY_EXISTS, message));
            }
        },
    };
    let assignments = match topic.assignments.is_empty() {
        true => placement(image, ctx, topic, &id)?,
        false => check_manual(image, topic)?,
    };
    let mut records = Vec::with_capacity(assignments.len() + topic.configs.len() + 1);
    records.push(
        TopicRecord {
            name: topic.name.clone(),
            topic_id: id,
            ..TopicRecord::default()
        }
        .into(),
    );
    let mut placement = Placement::new(image);
    for (index, replicas) in assignments.into_iter().enumerate() {
        records.push(
            new_partition(image, &mut placement, replicas)?
                .to_record(id, index as i32)
                .into(),
        );
    }
    records.extend(config_records(image, ctx, topic)?);
    Ok(records)
}

/// Records that delete a topic with its configuration and its membership.
pub fn plan_deletion(topic: &TopicImage) -> Vec<Record> {
    vec![
        RemoveTopicRecord {
            topic_id: topic.id,
            ..RemoveTopicRecord::default()
        }
        .into(),
    ]
}

fn check_name(image: &Image, name: &Str) -> Result<(), ApiError> {
    if let Err(problem) = check_topic_name(name) {
        return Err(ApiError::new(
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            format!("topic {problem}"),
        ));
    }
    if image.topic(name).is_some() {
        return Err(ApiError::new(
            ErrorCode::TOPIC_ALREADY_EXISTS,
            format!("topic {name} already exists"),
        ));
    }
    if let Some(other) = colliding(image, name) {
        let message = format!(
            "topic {name} collides with existing topic {other}: '.' and '_' are the same in metric \
             names"
        );
        return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
    }
    Ok(())
}

/// The existing topic whose name differs from `name` only in dots and underscores.
fn colliding<'a>(image: &'a Image, name: &str) -> Option<&'a Str> {
    let first_from = |prefix: &str| image.topics().from(prefix).next().map(|topic| &topic.name);
    // Each spelling of the beginning of the name is followed only while some topic has it.
    let mut parts = name.split(['.', '_']);
    let mut spellings = vec![parts.next()?.to_owned()];
    for part in parts {
        let both = |start: &String| [format!("{start}.{part}"), format!("{start}_{part}")];
        spellings = spellings.iter().flat_map(both).collect();
        spellings.retain(|start| first_from(start).is_some_and(|it| it.starts_with(start)));
    }
    let mut candidates = spellings.iter().filter_map(|spelling| first_from(spelling));
    candidates.find(|other| names_collide(other.as_bytes(), name.as_bytes()))
}

fn placement(
    image: &Image,
    ctx: &Ctx,
    topic: &NewTopic,
    id: &Uuid,
) -> Result<Vec<Vec<NodeId>>, ApiError> {
    let partitions = match topic.partitions {
        -1 => ctx.rules.num_partitions,
        count => count,
    };
    if partitions < 1 {
        let message = format!(
            "topic {} must have at least 1 partition, not {partitions}",
            topic.name
        );
        return Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
    }
    check_partition_limit(partitions)?;
    let factor = match topic.replication_factor {
        -1 => ctx.rules.default_replication_factor,
        factor => factor,
    };
    // Different topics start at different brokers, the same topic always at the same one: decisions
    // stay repeatable.
    let start = id.0.iter().map(|byte| usize::from(*byte)).sum();
    place(image, partitions as usize, factor, start)
}

/// Rejects a topic with more partitions than the cluster allows.
pub fn check_partition_limit(partitions: i32) -> Result<(), ApiError> {
    if partitions > TOPIC_PARTITIONS_MAX {
        let message = format!(
            "cannot create a topic with {partitions} partitions: the maximum is \
             {TOPIC_PARTITIONS_MAX}"
        );
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    Ok(())
}

fn check_manual(image: &Image, topic: &NewTopic) -> Result<Vec<Vec<NodeId>>, ApiError> {
    if topic.partitions != -1 || topic.replication_factor != -1 {
        let message = "the partition count and replication factor must be -1 when a replica \
            assignment is given";
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    let factor = topic.assignments[0].len();
    for (partition, replicas) in topic.assignments.iter().enumerate() {
        check_replicas(image, partition, replicas)?;
        if replicas.len() != factor {
            return Err(bad_assignment(
                partition,
                "has a different number of replicas than partition 0",
            ));
        }
    }
    Ok(topic.assignments.clone())
}

pub(super) fn check_replicas(
    image: &Image,
    partition: usize,
    replicas: &[NodeId],
) -> Result<(), ApiError> {
    if replicas.is_empty() {
        return Err(bad_assignment(partition, "has no replicas"));
    }
    if replicas.iter().collect::<BTreeSet<_>>().len() != replicas.len() {
        return Err(bad_assignment(partition, "lists a broker twice"));
    }
    match replicas.iter().find(|id| image.broker(**id).is_none()) {
        Some(unknown) => Err(bad_assignment(
            partition,
            &format!("lists broker {unknown}, which is not registered"),
        )),
        None => Ok(()),
    }
}

fn bad_assignment(partition: usize, what: &str) -> ApiError {
    ApiError::new(
        ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        format!("assignment of partition {partition} {what}"),
    )
}

/// A new partition on these replicas: the active ones are in sync, the first of them leads.
pub(super) fn new_partition(
    image: &Image,
    placement: &mut Placement<'_>,
    replicas: Vec<NodeId>,
) -> Result<PartitionImage, ApiError> {
    let active = |id: &NodeId| image.broker(*id).is_some_and(|broker| broker.is_active());
    let isr: Vec<NodeId> = replicas.iter().copied().filter(active).collect();
    let Some(leader) = isr.first().copied() else {
        let replicas = NodeId::numbers(&replicas);
        let message = format!("none of the brokers {replicas:?} is alive");
        return Err(ApiError::new(
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            message,
        ));
    };
    let directories = replicas.iter().map(|id| placement.next(*id)).collect();
    // Nothing is committed yet, so the others can lead if the leader turns out to be dead.
    let is_eligible = |id: &NodeId| super::recovery::is_enabled(image) && !isr.contains(id);
    let eligible_leader_replicas = replicas.iter().copied().filter(is_eligible).collect();
    Ok(PartitionImage {
        replicas,
        directories,
        isr,
        log_ends: Vec::new(),
        removing: Vec::new(),
        adding: Vec::new(),
        leader,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        leader_recovery_state: 0,
        eligible_leader_replicas,
        last_known_elr: Vec::new(),
        mirror: Default::default(),
    })
}

fn config_records(image: &Image, ctx: &Ctx, topic: &NewTopic) -> Result<Vec<Record>, ApiError> {
    if topic.configs.is_empty() {
        return Ok(Vec::new());
    }
    let set = |(key, value): &(Str, Str)| ConfigOp {
        key: key.clone(),
        change: ConfigChange::Set(value.clone()),
    };
    let ops: Vec<ConfigOp> = topic.configs.iter().map(set).collect();
    let resource = tarn_metadata::ConfigResource::topic(topic.name.clone());
    let records = plan_alter(image, ctx, &resource, &ops)?;
    debug_assert!(
        records
            .iter()
            .all(|record| matches!(record, Record::Config(ConfigRecord { .. })))
    );
    Ok(records)
}
