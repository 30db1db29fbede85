//! The topics of the applications, with their configs. Each topic has one partition.

pub(super) const HOUR_MS: i64 = 3_600_000;
pub(super) const DAY_MS: i64 = 24 * HOUR_MS;
/// The default retention of Kafka's brokers. Tarn and a dedicated controller keep seven days.
pub(super) const BROKER_RETENTION_MS: i64 = DAY_MS;
const READINGS_RETENTION_MS: i64 = 6 * DAY_MS;
/// The smallest segment that Kafka allows.
const SEGMENT_BYTES: usize = 1 << 20;
const METRICS_RETENTION_BYTES: usize = 2 * SEGMENT_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// The input of the billing group.
    Orders,
    /// The output of the billing group, with one record for each order.
    Invoices,
    /// The input of the group that never moves. Kafka creates the topic automatically.
    Mails,
    /// Has event times that are late and out of order, and is at its time limit.
    Readings,
    /// Has large records, and is at its size limit.
    Metrics,
    /// A compacted table.
    Profiles,
    /// Has no timestamps.
    Traces,
    /// Has timestamps in the future.
    Schedules,
    /// Has `LogAppendTime`.
    Receipts,
    /// The input of Streams.
    Clicks,
    /// The output of Streams, with one record for each click.
    Views,
    /// Is created automatically during the outage.
    DeadLetters,
    /// Is excluded from the mirror, so the ledger does not have its records.
    Logs,
}

/// What the owner of a topic allows the cluster to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retention {
    /// Records that are older than so many milliseconds.
    Age(i64),
    /// Records that so many bytes of later records follow.
    Size(usize),
    /// Records whose key has a later record.
    Compaction,
}

impl Topic {
    pub(super) fn name(self) -> &'static str {
        match self {
            Topic::Orders => "orders",
            Topic::Invoices => "invoices",
            Topic::Mails => "mails",
            Topic::Readings => "readings",
            Topic::Metrics => "metrics",
            Topic::Profiles => "profiles",
            Topic::Traces => "traces",
            Topic::Schedules => "schedules",
            Topic::Receipts => "receipts",
            Topic::Clicks => "clicks",
            Topic::Views => "views",
            Topic::DeadLetters => "dead-letters",
            Topic::Logs => "logs",
        }
    }

    pub(super) fn retention(self) -> Retention {
        match self {
            Topic::Readings => Retention::Age(READINGS_RETENTION_MS),
            Topic::Metrics => Retention::Size(METRICS_RETENTION_BYTES),
            Topic::Profiles => Retention::Compaction,
            // Only Tarn accepts old records of this topic, and it has this default.
            Topic::DeadLetters => Retention::Age(7 * DAY_MS),
            _ => Retention::Age(BROKER_RETENTION_MS),
        }
    }

    pub(super) fn configs(self) -> Vec<(&'static str, String)> {
        match self {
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
}
