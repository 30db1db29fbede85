//! What a failover would do to the logs that this broker leads. It needs nothing from the source.

use std::sync::Arc;

use tarn_log::PartitionLog;
use tarn_metadata::TopicImage;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::retention::has_local_retention;
use tarn_mirror_control::cuts::Truncations;
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::words;
use tarn_tiering::has_expired_objects;
use tarn_types::TopicIdPartition;
use tarn_wire::Str;

/// The size of one record batch at Kafka's default limit. With less room than this, even the
/// smallest truncation may be impossible.
const TRUNCATION_BYTES_MIN: u64 = 1 << 20;

fn led_logs(broker: &Broker, topic: &TopicImage) -> Vec<Arc<PartitionLog>> {
    let partitions = led_by(topic, broker.id());
    let found =
        partitions.filter_map(|index| broker.replicas.partition_by_id(&topic.id, index).ok());
    found.map(|partition| partition.log().clone()).collect()
}

/// One warning for each topic that has copied records beyond its local retention. Blocks on disk.
pub(crate) fn expiring_records<'a>(
    broker: &Broker,
    mirror: &str,
    topics: impl IntoIterator<Item = &'a Str>,
) -> Vec<Finding> {
    let (image, config, now_ms) = (broker.image(), broker.config(mirror), broker.now_ms());
    let finding = |name: &Str| {
        if has_local_retention(&image, &config, name) {
            return None;
        }
        let topic = image.topic(name)?;
        let logs = led_logs(broker, topic);
        // A log that cannot be read is reported as a fault of its disk.
        let counts = logs
            .iter()
            .filter_map(|log| log.expired_offsets(now_ms).ok());
        let counts = counts.chain(logs.iter().filter_map(|log| {
            let record = image.archive(TopicIdPartition::new(topic.id, log.partition()))?;
            let remote = log.local_start_offset() - log.log_start_offset();
            has_expired_objects(log, record, now_ms).then_some(remote)
        }));
        let count = Some(counts.sum::<i64>()).filter(|count| *count > 0)?;
        let limits = logs.first()?.config();
        let text = format!(
            "Topic {name}: after the failover, retention will delete up to {} on broker {}. \
             To keep them, raise retention.ms ({}) or retention.bytes \
             ({}) on the destination",
            words::count(count, "copied record"),
            broker.id(),
            limits.retention_ms,
            limits.retention_bytes
        );
        Some(Finding::warning(FindingKind::Retention, text).about(name))
    };
    topics.into_iter().filter_map(finding).collect()
}

/// Why this broker could not save what a consistent failover of `topics` truncates. Blocks on disk.
pub(crate) fn lack_of_room<'a>(
    broker: &Broker,
    truncations: &Truncations,
    mirror: &str,
    topics: impl IntoIterator<Item = &'a Str>,
) -> Option<String> {
    let (image, config) = (broker.image(), broker.config(mirror));
    if !config.tracks_transactions() {
        return None;
    }
    let topics = topics.into_iter().filter_map(|name| image.topic(name));
    let mut logs = Vec::from_iter(topics.flat_map(|topic| led_logs(broker, topic)));
    logs.retain(|log| log.transactional_end() > log.log_start_offset());
    logs.sort_by(|a, b| a.dir_state().path().cmp(b.dir_state().path()));
    logs.dedup_by(|a, b| a.dir_state().path() == b.dir_state().path());
    let reason = logs.iter().find_map(|log| {
        let room = truncations.check_room(log.dir_state(), TRUNCATION_BYTES_MIN, &config);
        room.err()
    })?;
    Some(format!(
        "A consistent failover may not finish, because broker {} must save the records that it \
         truncates and has {reason}",
        broker.id()
    ))
}
