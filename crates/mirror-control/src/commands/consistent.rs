//! The decision of a consistent failover: the point of every partition and the new desired state of
//! every topic are committed together, so any later leader completes it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::{ConsistentPoint, DesiredState, Image, Record};
use tarn_types::topics::MIRROR_STATE;
use tarn_types::{LeaderEpoch, NodeId, TopicIdPartition};
use tarn_wire::{Str, Uuid};

use super::{Change, ChangeTopics, change_topics};
use crate::error::{MirrorError, unavailable};
use crate::placement::name_coordinator_partition;

/// One period in which a broker is the coordinator of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term(NodeId, Uuid, LeaderEpoch);

impl Term {
    /// `None` unless `node` is the coordinator in this image.
    pub fn of(image: &Image, mirror: &str, node: NodeId) -> Option<Term> {
        let topic = image.topic(MIRROR_STATE)?;
        let index = name_coordinator_partition(mirror, topic.partition_count());
        let led = topic.partition(index).filter(|it| it.leader == node)?;
        Some(Term(node, topic.id, led.leader_epoch))
    }
}

/// The point at which a partition is failing over, or has failed over.
pub fn point(image: &Image, key: TopicIdPartition) -> Option<&ConsistentPoint> {
    let topic = image.topic_by_id(&key.topic_id)?;
    let point = topic
        .partition(key.partition)?
        .mirror
        .consistent
        .as_deref()?;
    let member = image.membership(&topic.name)?;
    let applies = member.desired == DesiredState::Stopped;
    (applies && member.change_offset == point.change_offset).then_some(point)
}

/// A failover at a point that the mirror's coordinator has computed.
#[derive(Clone, Debug)]
pub struct ConsistentFailover {
    /// The mirror.
    pub mirror: Str,
    /// A later coordinator may have synced offsets beyond the point.
    pub coordinator: Term,
    /// Of the image that the point was computed with.
    pub metadata_offset: i64,
    /// All of them fail over, or none.
    pub topics: BTreeSet<Str>,
    /// The decision sets their change offsets.
    pub points: BTreeMap<TopicIdPartition, ConsistentPoint>,
    /// The offsets that each partition skips.
    pub offset_gap: i32,
}

impl ConsistentFailover {
    /// Fails with a retriable error if anything has changed since the point was computed.
    pub fn records(&self, image: &Image) -> Result<Vec<Record>, MirrorError> {
        if Term::of(image, &self.mirror, self.coordinator.0) != Some(self.coordinator) {
            return Err(unavailable("the mirror's coordinator has moved"));
        }
        let decision = change_topics(
            image,
            &ChangeTopics {
                topics: Vec::from_iter(self.topics.iter().map(|it| (it.clone(), Uuid::ZERO))),
                state_validation_offset: Some(self.metadata_offset),
                offset_gap: Some(self.offset_gap),
                ..ChangeTopics::new(self.mirror.clone(), Change::Remove)
            },
        )?;
        if let Some(error) = decision.topics.into_iter().find_map(|it| it.error) {
            return Err(unavailable(error));
        }
        // Set explicitly, so that the points can refer to it.
        let (mut records, change_offset) = (decision.records, image.offset() + 1);
        for record in &mut records {
            if let Record::MirrorMembership(membership) = record {
                membership.change_offset = change_offset;
            }
        }
        for topic in self.topics.iter().filter_map(|it| image.topic(it)) {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let point = self.points.get(&TopicIdPartition::new(topic.id, index));
                let point = point.cloned().ok_or_else(|| {
                    unavailable(format!("topic {} has a new partition", topic.name))
                })?;
                let mut mirror = partition.mirror.clone();
                mirror.consistent = Some(Box::new(ConsistentPoint {
                    change_offset,
                    ..point
                }));
                records.push(mirror.to_record(topic.id, index).into());
            }
        }
        Ok(records)
    }
}
