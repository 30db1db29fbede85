//! Adding partitions to a topic.

use tarn_metadata::{Image, Record, TopicImage};
use tarn_types::{NodeId, topics};
use tarn_wire::ErrorCode;

use super::directories::Placement;
use super::replicas::place;
use super::topics::{check_partition_limit, check_replicas, new_partition};
use crate::ApiError;

/// Records that grow a topic to `total` partitions; `assignments` gives the replicas of the new
/// ones, or is `None` for placement by the controller. Does not ask whether the topic is a mirror's
/// (see [`read_only_refusal`]): the mirror itself grows its topics.
pub fn plan_partitions(
    image: &Image,
    topic: &str,
    total: i32,
    assignments: Option<&[Vec<NodeId>]>,
) -> Result<Vec<Record>, ApiError> {
    let Some(topic) = image.topic(topic) else {
        return Err(ApiError::new(
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            format!("topic {topic} does not exist"),
        ));
    };
    let present = topic.partition_count();
    if total <= present {
        let message = match total == present {
            true => format!("topic {} already has {present} partitions", topic.name),
            false => format!(
                "topic {} has {present} partitions; the partition count cannot be reduced to \
                 {total}",
                topic.name
            ),
        };
        return Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
    }
    check_partition_limit(total)?;
    let added = (total - present) as usize;
    let replicas = match assignments {
        None => {
            let factor = replication_factor(topic);
            let start = topic
                .id
                .0
                .iter()
                .map(|byte| usize::from(*byte))
                .sum::<usize>()
                + present as usize;
            place(image, added, factor as i16, start)?
        }
        Some(assignments) => check_assignments(image, topic, added, assignments)?,
    };
    let mut placement = Placement::new(image);
    let record = |(index, replicas)| {
        Ok(new_partition(image, &mut placement, replicas)?
            .to_record(topic.id, present + index as i32)
            .into())
    };
    replicas.into_iter().enumerate().map(record).collect()
}

/// Replicas of each partition, as the first one has them.
fn replication_factor(topic: &TopicImage) -> usize {
    topic
        .partition(0)
        .map_or(1, |partition| partition.replicas.len())
}

fn check_assignments(
    image: &Image,
    topic: &TopicImage,
    added: usize,
    assignments: &[Vec<NodeId>],
) -> Result<Vec<Vec<NodeId>>, ApiError> {
    let refuse = |message: String| {
        Err(ApiError::new(
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            message,
        ))
    };
    if assignments.len() != added {
        return refuse(format!(
            "{added} new partitions need {added} replica assignments, but the request has {}",
            assignments.len()
        ));
    }
    let factor = replication_factor(topic);
    for (index, replicas) in assignments.iter().enumerate() {
        let partition = topic.partitions.len() + index;
        check_replicas(image, partition, replicas)?;
        if replicas.len() != factor {
            return refuse(format!(
                "topic {} has replication factor {factor}, but partition {partition} would have {} \
                 replicas",
                topic.name,
                replicas.len()
            ));
        }
    }
    Ok(assignments.to_vec())
}

/// Why clients must not change the partitions of this topic: it is a mirror's and not failed over
/// yet, or the states of mirrors are found in it by its partition count, and one that is not found
/// would pass for one that was never written.
pub fn read_only_refusal(image: &Image, topic: &str) -> Result<(), ApiError> {
    if topic == topics::MIRROR_STATE && image.mirrors().next().is_some() {
        let message = format!(
            "cannot add partitions to {topic} while mirrors exist: its partition count determines \
             where each mirror's state is stored"
        );
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    match image
        .membership(topic)
        .filter(|membership| membership.is_read_only())
    {
        None => Ok(()),
        Some(membership) => {
            let message = format!(
                "topic {topic} is a read-only mirror of {} ({})",
                membership.mirror,
                membership.desired.name()
            );
            Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
        }
    }
}
