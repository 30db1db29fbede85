//! Where new topics and partitions are placed is the controller's business: this is what the
//! decisions here ask of it.

use tarn_controller::plan::{self, Bump};
use tarn_controller::{ApiError, Ctx, Rules};
use tarn_metadata::{Image, Record};
use tarn_types::{LeaderEpoch, TopicIdPartition};
use tarn_wire::{ErrorCode, Str, Uuid};

use crate::error::MirrorError;

/// Highest leader epoch that a bump may give: beyond it a partition fails instead of overflowing.
pub use tarn_controller::plan::LEADER_EPOCH_MAX;

/// A topic to be created as a copy of one at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewTopic<'a> {
    /// Name.
    pub name: &'a Str,
    /// Id; never zero.
    pub id: Uuid,
    /// Partitions, ≥ 1.
    pub partitions: i32,
    /// Replicas; `None` = the default.
    pub replication_factor: Option<i16>,
    /// Replicas at the source; 0 if unknown.
    pub source_replication_factor: usize,
    /// Topic configs, valid here.
    pub configs: &'a [(Str, Str)],
}

/// The controller's pure planning, with all its checks (name, collisions, placement).
pub trait Planner {
    /// Records that create the topic.
    fn create_topic(
        &mut self,
        image: &Image,
        topic: NewTopic<'_>,
    ) -> Result<Vec<Record>, MirrorError>;
    /// Records that grow the topic to `partitions` in all.
    fn grow(
        &mut self,
        image: &Image,
        topic: &str,
        partitions: i32,
    ) -> Result<Vec<Record>, MirrorError>;
}

/// Validation without placement: nothing is created.
pub struct DryPlanner;

impl Planner for DryPlanner {
    fn create_topic(&mut self, _: &Image, topic: NewTopic<'_>) -> Result<Vec<Record>, MirrorError> {
        plan::check_partition_limit(topic.partitions).map_err(refused)?;
        Ok(Vec::new())
    }

    fn grow(&mut self, _: &Image, _: &str, _: i32) -> Result<Vec<Record>, MirrorError> {
        Ok(Vec::new())
    }
}

/// The request's factor, else the configured default, else the source's, capped by the brokers.
fn replication_factor(image: &Image, rules: &Rules, topic: &NewTopic<'_>) -> i16 {
    let default = rules.default_replication_factor;
    let is_configured = rules
        .broker_values
        .contains_key("default.replication.factor");
    let inherited = topic.source_replication_factor.min(image.brokers().len());
    match topic.replication_factor {
        Some(requested) => requested,
        None if is_configured => default,
        None => i16::try_from(inherited).unwrap_or(i16::MAX).max(default),
    }
}

fn refused(error: ApiError) -> MirrorError {
    match error.code {
        ErrorCode::INVALID_TOPIC_EXCEPTION => MirrorError::InvalidTopic(error.message),
        ErrorCode::TOPIC_ALREADY_EXISTS => MirrorError::TopicExists(error.message),
        ErrorCode::INVALID_REPLICATION_FACTOR => {
            MirrorError::InvalidReplicationFactor(error.message)
        }
        code => MirrorError::Other {
            code,
            text: error.message,
        },
    }
}

impl Planner for Ctx {
    fn create_topic(
        &mut self,
        image: &Image,
        topic: NewTopic<'_>,
    ) -> Result<Vec<Record>, MirrorError> {
        let new = plan::NewTopic {
            name: topic.name.clone(),
            id: Some(topic.id),
            partitions: topic.partitions,
            replication_factor: replication_factor(image, &self.rules, &topic),
            assignments: Vec::new(),
            configs: topic.configs.to_vec(),
        };
        plan::plan_topic(image, self, &new).map_err(refused)
    }

    fn grow(
        &mut self,
        image: &Image,
        topic: &str,
        partitions: i32,
    ) -> Result<Vec<Record>, MirrorError> {
        plan::plan_partitions(image, topic, partitions, None).map_err(refused)
    }
}

/// Raises leader epochs: each partition whose epoch is not above the given one gets that + 1 and
/// keeps its leader. Others, and partitions that are gone, get nothing.
pub fn bump_epochs(image: &Image, wanted: &[(TopicIdPartition, LeaderEpoch)]) -> Vec<Record> {
    let bump = |&(asked, min): &(TopicIdPartition, LeaderEpoch)| Bump {
        topic_id: asked.topic_id,
        partition: asked.partition,
        min_leader_epoch: min,
    };
    let bumps: Vec<Bump> = wanted.iter().map(bump).collect();
    plan::plan_epoch_bumps(image, &bumps).0
}

/// Why one partition of a BumpLeaderEpochs gets nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BumpRefusal {
    /// Topic id as asked.
    pub topic_id: Uuid,
    /// Its name; empty when nobody has that id.
    pub topic: Str,
    /// Partition number as asked.
    pub partition: i32,
    /// Why.
    pub error: MirrorError,
}

/// The bumps of a request that may be made: of partitions of topics that a mirror holds. The others
/// are refused each for itself.
pub fn bump_members(
    image: &Image,
    wanted: &[(TopicIdPartition, LeaderEpoch)],
) -> (Vec<(TopicIdPartition, LeaderEpoch)>, Vec<BumpRefusal>) {
    let mut granted = Vec::new();
    let mut refused = Vec::new();
    for &(asked, min) in wanted {
        let TopicIdPartition {
            topic_id,
            partition,
        } = asked;
        let topic = image.topic_by_id(&topic_id);
        let name = topic.map_or(Str::EMPTY, |t| t.name.clone());
        let error = match topic {
            None => Some(MirrorError::UnknownTopicId(topic_id.to_string())),
            Some(topic) if topic.partition(partition).is_none() => {
                Some(MirrorError::UnknownTopic(format!("{name}-{partition}")))
            }
            Some(_) => {
                let held = image
                    .membership(&name)
                    .is_some_and(|m| m.topic_id == topic_id && !m.stopped);
                (!held).then(|| MirrorError::TopicInNoMirror(name.to_string()))
            }
        };
        match error {
            None => granted.push((asked, min)),
            Some(error) => refused.push(BumpRefusal {
                topic_id,
                topic: name,
                partition,
                error,
            }),
        }
    }
    (granted, refused)
}
