//! The topics of the applications. Each has one partition.
//!
//! Only the simulator can let days pass, and Kafka has no small segments. So each side chooses the
//! configs that bring its topics to their limits.

use serde::{Deserialize, Serialize};

/// An hour.
pub const HOUR_MS: i64 = 3_600_000;
/// A day.
pub const DAY_MS: i64 = 24 * HOUR_MS;

/// A topic. An incident has only some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    /// The input of the billing group.
    Orders,
    /// Connects the two stages of the simulated billing group, which purges what it has read.
    Repartition,
    /// The output of the billing group, with one record for each order.
    Invoices,
    /// The input of a group that never moves. Kafka creates the topic automatically.
    Mails,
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
    /// The input of Streams.
    Clicks,
    /// The repartition topic of Streams. The ledger does not have its records.
    ClicksByKey,
    /// The output of Streams, with one record for each click.
    Views,
    /// Is created automatically during the outage.
    DeadLetters,
    /// A table with many old keys. The values of the last hour are not compacted.
    Prices,
    /// Has timestamps in the future.
    Reminders,
    /// Is excluded from the mirror, so the ledger does not have its records.
    Logs,
}

/// What the owner of a topic allows the cluster to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Records that are older than so many milliseconds.
    Age(i64),
    /// Records that so many bytes of later records follow.
    Size(usize),
    /// Records whose key has a later record.
    Compaction,
    /// What its only reader has read. A loss shows as records that the reader skips.
    Purge,
}

impl Topic {
    /// Its name on both clusters.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Orders => "orders",
            Self::Repartition => "billing-orders-repartition",
            Self::Invoices => "invoices",
            Self::Mails => "mails",
            Self::Readings => "readings",
            Self::Metrics => "metrics",
            Self::Profiles => "profiles",
            Self::Traces => "traces",
            Self::Receipts => "receipts",
            Self::Clicks => "clicks",
            Self::ClicksByKey => "counter-keys-repartition",
            Self::Views => "views",
            Self::DeadLetters => "dead-letters",
            Self::Prices => "prices",
            Self::Reminders => "reminders",
            Self::Logs => "logs",
        }
    }

    /// Whether it is compacted.
    pub fn is_table(self) -> bool {
        matches!(self, Self::Profiles | Self::Prices)
    }
}
