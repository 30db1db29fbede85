//! The configs of the topics on a real Kafka.

use tarn_model::in_use::{DAY_MS, HOUR_MS, Retention, Topic};

/// The default retention of Kafka's brokers. Tarn and a dedicated controller keep seven days.
pub(super) const BROKER_RETENTION_MS: i64 = DAY_MS;
const READINGS_RETENTION_MS: i64 = 6 * DAY_MS;
/// The smallest segment that Kafka allows.
const SEGMENT_BYTES: usize = 1 << 20;
const METRICS_RETENTION_BYTES: usize = 2 * SEGMENT_BYTES;

pub(super) fn retention(topic: Topic) -> Retention {
    match topic {
        Topic::Readings => Retention::Age(READINGS_RETENTION_MS),
        Topic::Metrics => Retention::Size(METRICS_RETENTION_BYTES),
        Topic::Profiles => Retention::Compaction,
        // Only Tarn accepts old records of this topic, and it has this default.
        Topic::DeadLetters => Retention::Age(7 * DAY_MS),
        _ => Retention::Age(BROKER_RETENTION_MS),
    }
}

pub(super) fn configs(topic: Topic) -> Vec<(&'static str, String)> {
    match topic {
        Topic::Readings => vec![
            ("retention.ms", READINGS_RETENTION_MS.to_string()),
            ("segment.ms", (12 * HOUR_MS).to_string()),
        ],
        Topic::Metrics => vec![
            ("retention.bytes", METRICS_RETENTION_BYTES.to_string()),
            ("segment.bytes", SEGMENT_BYTES.to_string()),
        ],
        Topic::Profiles => vec![
            ("cleanup.policy", "compact".to_owned()),
            ("segment.ms", "100".to_owned()),
            ("min.cleanable.dirty.ratio", "0.01".to_owned()),
        ],
        Topic::Receipts => vec![("message.timestamp.type", "LogAppendTime".to_owned())],
        _ => Vec::new(),
    }
}
