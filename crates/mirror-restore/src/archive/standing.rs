//! Completes a restore point from the bounds that the leaders report: the lag of its mirrored
//! topics, and the topics that have failed over. Pure.

use tarn_archive::point::{PointPartition, PointTopic, Standing, TopicDetails};
use tarn_metadata::{DesiredState, Image, TopicImage};
use tarn_mirror_consistency::consistent::CurrentPoint;
use tarn_mirror_consistency::offsets::bounds::{Bounds, allowed_compaction};
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;

/// A smaller lag is not recorded: the topic counts as current.
const CURRENT_LAG_MS_MAX: i64 = 10_000;

fn keys(topic: &TopicImage) -> impl Iterator<Item = TopicIdPartition> {
    (0..topic.partition_count()).map(|index| TopicIdPartition::new(topic.id, index))
}

fn details(topic: &TopicImage, standing: Standing) -> TopicDetails {
    let epochs = topic
        .partitions
        .iter()
        .map(|partition| partition.leader_epoch.0);
    TopicDetails {
        standing,
        leader_epoch: epochs.max().unwrap_or(0),
    }
}

fn lag(topic: &TopicImage, bounds: &Bounds, time_ms: i64) -> Standing {
    let times = keys(topic).map(|key| bounds.get(&key).map_or(-1, |log| log.complete_until_ms));
    match times.min().unwrap_or(-1) {
        ..0 => Standing::LagUnknown,
        complete_ms if time_ms - complete_ms > CURRENT_LAG_MS_MAX => {
            Standing::CompleteUntil(complete_ms)
        }
        _ => Standing::Current,
    }
}

/// `None` while a partition has no leader, or is still failing over.
fn writable(
    image: &Image,
    topic: &TopicImage,
    bounds: &Bounds,
    is_compacted: bool,
) -> Option<PointTopic> {
    let mut partitions = Vec::new();
    let mut has_transactions = false;
    for key in keys(topic) {
        let log = bounds.get(&key).filter(|log| log.stable_offset >= 0)?;
        has_transactions |= log.has_transactions;
        let stable_offset = log.stable_offset.min(log.high_watermark);
        partitions.push(PointPartition {
            start_offset: log.log_start_offset.min(log.high_watermark),
            end_offset: log.high_watermark,
            high_watermark: log.high_watermark,
            last_epoch: log.last_epoch,
            compacted_to: allowed_compaction(log, stable_offset, is_compacted),
            commits: Vec::new(),
        });
    }
    let configs = image
        .topic_configs(&topic.name)
        .into_iter()
        .flat_map(|configs| configs.iter());
    Some(PointTopic {
        name: topic.name.to_string(),
        id: topic.id.0,
        replication_factor: topic.partition(0)?.replicas.len() as u16,
        configs: configs
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        inconsistent_because: has_transactions
            .then(|| "transactions are not tracked after a failover".to_owned()),
        tie: None,
        partitions,
        details: Some(details(topic, Standing::Writable)),
    })
}

/// `bounds` must have been read before the time of the point.
pub(super) fn complete(
    point: &mut CurrentPoint,
    image: &Image,
    mirror: &str,
    bounds: &Bounds,
    is_compacted: impl Fn(&str) -> bool,
) {
    let has_failed_over = |name: &str| {
        image
            .membership(name)
            .is_some_and(|member| member.desired == DesiredState::Stopped)
    };
    point.omitted_topics.retain(|name| !has_failed_over(name));
    point.topics.retain_mut(|mirrored| {
        let topic = image.topic_by_id(&Uuid(mirrored.id));
        mirrored.details = topic.map(|topic| details(topic, lag(topic, bounds, point.time_ms)));
        let is_plain = |key| bounds.get(&key).is_some_and(|log| !log.has_transactions);
        // A topic that takes part in no transaction needs no consistent point.
        if mirrored.tie.is_none() && topic.is_some_and(|topic| keys(topic).all(is_plain)) {
            mirrored.inconsistent_because = None;
        }
        topic.is_some() && !has_failed_over(&mirrored.name)
    });
    for (name, member) in image.members_of(mirror) {
        if has_failed_over(name)
            && let Some(topic) = image.topic_by_id(&member.topic_id)
        {
            match writable(image, topic, bounds, is_compacted(name)) {
                Some(topic) => point.topics.push(topic),
                None => point.omitted_topics.push(name.to_string()),
            }
        }
    }
    point.topics.sort_by(|a, b| a.name.cmp(&b.name));
}
