//! The topics of the applications, with their configs. Each topic has one partition.

use serde::{Deserialize, Serialize};

const NINE_DAYS: (&str, &str) = ("retention.ms", "777600000");
const DAILY_SEGMENTS: (&str, &str) = ("segment.ms", "86400000");
/// Each round of the applications begins a segment.
const SHORT_SEGMENTS: (&str, &str) = ("segment.ms", "1000");

/// A topic. It is kept forever unless its configs say otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    /// The input of the exactly-once processor. It is at its time limit.
    Orders,
    /// Connects the two stages of the processor, which purges what it has read.
    Repartition,
    /// The output of the processor, with one record for each order.
    Invoices,
    /// Has event times that are late and out of order.
    Readings,
    /// Has large records, and is at its size limit.
    Metrics,
    /// A compacted table.
    Profiles,
    /// Has no timestamps.
    Traces,
    /// Has `LogAppendTime`.
    Receipts,
    /// Is created automatically during the outage.
    DeadLetters,
    /// A table with many old keys. Its `retention.ms` stands for a broker's default, and applies
    /// only if the table loses its policy. The values of the last hour are not compacted.
    Prices,
    /// Has timestamps in the future.
    Reminders,
    /// Is excluded from the mirror, so the ledger does not have its records.
    Logs,
}

impl Topic {
    /// The topics that have a plain producer before an outage.
    pub const INPUTS: [Self; 6] = [
        Self::Orders,
        Self::Readings,
        Self::Metrics,
        Self::Profiles,
        Self::Traces,
        Self::Receipts,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Orders => "orders",
            Self::Repartition => "billing-orders-repartition",
            Self::Invoices => "invoices",
            Self::Readings => "readings",
            Self::Metrics => "metrics",
            Self::Profiles => "profiles",
            Self::Traces => "traces",
            Self::Receipts => "receipts",
            Self::DeadLetters => "dead-letters",
            Self::Prices => "prices",
            Self::Reminders => "reminders",
            Self::Logs => "logs",
        }
    }

    pub(super) fn configs(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Orders | Self::Invoices | Self::Readings | Self::Traces | Self::Reminders => {
                &[NINE_DAYS, DAILY_SEGMENTS]
            }
            Self::Receipts => &[
                NINE_DAYS,
                DAILY_SEGMENTS,
                ("message.timestamp.type", "LogAppendTime"),
            ],
            Self::Metrics => &[("retention.bytes", "20000"), SHORT_SEGMENTS],
            Self::Profiles => &[
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0"),
                SHORT_SEGMENTS,
            ],
            Self::Prices => &[
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0"),
                ("min.compaction.lag.ms", "3600000"),
                ("retention.ms", "86400000"),
                SHORT_SEGMENTS,
            ],
            Self::Repartition | Self::DeadLetters | Self::Logs => &[],
        }
    }

    pub(super) fn is_table(self) -> bool {
        matches!(self, Self::Profiles | Self::Prices)
    }

    /// The keys of a table are below this number.
    pub(super) fn keys(self) -> u32 {
        match self {
            Self::Prices => 30,
            _ => 6,
        }
    }

    /// The value of a numeric config, if the topic sets it.
    pub(super) fn limit(self, config: &str) -> Option<i64> {
        let (_, value) = self.configs().iter().find(|(name, _)| *name == config)?;
        value.parse().ok()
    }

    /// Its values are padded to this size.
    pub(super) fn value_bytes(self) -> usize {
        match self {
            Self::Metrics => 1_000,
            _ => 10,
        }
    }
}
