//! What mirroring asks of the logs of this broker and, for partitions that it leads, of the other
//! replicas.

use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::{ConfigResource, Image, TopicImage};
use tarn_replica::{Partition, Replicas};
use tarn_types::NodeId;

use crate::broker::Broker;

/// The topic key by which a cut waits for all replicas, not only for those in sync.
const ALL_REPLICAS_KEY: &str = "mirror.support.unclean.leader.election";

/// How long one wait for the other replicas takes before the caller says why it waits and begins
/// again: one that is stuck must not hold up other partitions.
const REPLICAS_WAIT_MAX: Duration = Duration::from_secs(5);

/// Resolves when everything below `end` is on disk and below the high watermark: whoever leads the
/// partition next has it. An error when this broker leads no more, or other replicas take too long.
pub async fn hold(partition: &Arc<Partition>, end: i64) -> Result<(), String> {
    let committed = partition.wait_committed_in(partition.leader_epoch(), end);
    // One's own disk is waited for as long as it takes.
    if partition.assignment().replicas.len() <= 1 {
        return committed.await.map_err(|e| e.to_string());
    }
    match tokio::time::timeout(REPLICAS_WAIT_MAX, committed).await {
        Ok(result) => result.map_err(|e| e.to_string()),
        Err(_) => Err("the other replicas have not caught up yet".to_owned()),
    }
}

/// Resolves when no replica has more than this broker's log: what they had beyond it could differ
/// from what is copied next. Asks all replicas if any may be elected, and otherwise those in sync.
/// An error when that takes too long, or this broker leads no more.
pub async fn cut(partition: &Arc<Partition>, image: &Image) -> Result<(), String> {
    let resource = ConfigResource::topic(partition.topic());
    let value = image.config(&resource, ALL_REPLICAS_KEY);
    let any_may_lead = value.is_some_and(|value| value.as_str() == "true");
    let (who, asked) = match any_may_lead {
        true => ("all replicas", Replicas::All),
        false => ("the in-sync replicas", Replicas::InSync),
    };
    let end = partition.log().log_end_offset();
    match tokio::time::timeout(REPLICAS_WAIT_MAX, partition.replicas_within(end, asked)).await {
        Ok(result) => result.map_err(|e| e.to_string()),
        Err(_) => Err(format!(
            "waiting for {who} to truncate their logs to offset {end}"
        )),
    }
}

/// Whether any partition of the topic here may hold a record that somebody wrote. What other
/// brokers lead counts as written: this one cannot know, and what follows may be a cut.
pub fn may_have_data(broker: &Broker, image: &Image, topic: &str) -> bool {
    let Some(local) = image.topic(topic) else {
        return false;
    };
    local
        .partitions
        .iter()
        .enumerate()
        .any(|(index, partition)| {
            let is_elsewhere = partition
                .leader
                .known()
                .is_some_and(|leader| leader != broker.id());
            is_elsewhere
                || broker
                    .replicas
                    .partition_by_id(&local.id, index as i32)
                    .is_ok_and(|found| found.log().log_end_offset() > 0)
        })
}

/// The partitions of a topic that this broker leads.
pub fn led_by(topic: &TopicImage, node: NodeId) -> impl Iterator<Item = i32> + use<'_> {
    let partitions = (0..).zip(&topic.partitions);
    partitions.filter_map(move |(index, p)| (p.leader == node).then_some(index))
}
