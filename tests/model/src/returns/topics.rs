//! The configs and the records of the simulated topics.

use crate::in_use::{DAY_MS, Message, Retention, Topic};
use crate::requests::Record;

/// The topics that have a plain producer before an outage.
pub(super) const INPUTS: [Topic; 6] = [
    Topic::Orders,
    Topic::Readings,
    Topic::Metrics,
    Topic::Profiles,
    Topic::Traces,
    Topic::Receipts,
];

const NINE_DAYS: (&str, &str) = ("retention.ms", "777600000");
const DAILY_SEGMENTS: (&str, &str) = ("segment.ms", "86400000");
/// Each round of the applications begins a segment.
const SHORT_SEGMENTS: (&str, &str) = ("segment.ms", "1000");

pub(super) fn configs(topic: Topic) -> &'static [(&'static str, &'static str)] {
    match topic {
        Topic::Orders | Topic::Invoices | Topic::Readings | Topic::Traces | Topic::Reminders => {
            &[NINE_DAYS, DAILY_SEGMENTS]
        }
        Topic::Receipts => &[
            NINE_DAYS,
            DAILY_SEGMENTS,
            ("message.timestamp.type", "LogAppendTime"),
        ],
        Topic::Metrics => &[("retention.bytes", "20000"), SHORT_SEGMENTS],
        Topic::Profiles => &[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0"),
            SHORT_SEGMENTS,
        ],
        // Its `retention.ms` stands for a broker's default, and applies only without the policy.
        Topic::Prices => &[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0"),
            ("min.compaction.lag.ms", "3600000"),
            ("retention.ms", "86400000"),
            SHORT_SEGMENTS,
        ],
        _ => &[],
    }
}

/// What those configs mean. The brokers' default keeps everything.
pub(super) fn retention(topic: Topic) -> Retention {
    match topic {
        Topic::Metrics => Retention::Size(20_000),
        Topic::Profiles | Topic::Prices => Retention::Compaction,
        Topic::Repartition => Retention::Purge,
        Topic::DeadLetters => Retention::Age(i64::MAX),
        _ => Retention::Age(9 * DAY_MS),
    }
}

/// The keys of a table are below this number.
pub(super) fn keys(table: Topic) -> u32 {
    match table {
        Topic::Prices => 30,
        _ => 6,
    }
}

/// The values of a topic are padded to this size.
pub(super) fn value_bytes(topic: Topic) -> usize {
    match topic {
        Topic::Metrics => 1_000,
        _ => 10,
    }
}

/// Outside the tables, an input has its id as its key, and a result has the key of its input.
pub(super) fn messages_of(topic: Topic, records: &[Record], timestamp_ms: i64) -> Vec<Message> {
    let message_of = |record: &Record| Message {
        key: Some(record.key.to_string()),
        number: (!record.tombstone).then_some(record.id.into()),
        timestamp_ms,
        bytes: value_bytes(topic),
    };
    Vec::from_iter(records.iter().map(message_of))
}
