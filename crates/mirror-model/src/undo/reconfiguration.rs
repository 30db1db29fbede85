//! Decides which of its former configs a recreated topic gets. None of them may remove a record
//! that the topic holds, unless the plan says so. Pure.
//!
//! | Config | If it can remove a held record |
//! |---|---|
//! | A lower `retention.ms` or `retention.bytes` | It is withheld |
//! | `cleanup.policy` gains `delete`, under which the topic's own limits apply | The plan says so |
//! | `cleanup.policy` gains `compact` | The plan says so |
//! | A lower `min.compaction.lag.ms` or `delete.retention.ms` | The plan says so |
//!
//! The configs of segments and of the cleaner's schedule only decide when a record leaves that the
//! topic has given up already.

use super::RETENTION_MARGIN_MS;
use super::keeping::{Keeping, is_lowered};

/// The configs that are withheld if they can remove a record.
pub const RETENTION_LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// What a partition of the recreated topic has now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldLog {
    /// Its records.
    pub records: i64,
    /// Their size with the records that return to it. It may be 0 if that fits the wanted limit.
    pub bytes: i64,
    /// The timestamp of its first batch. `None` if that is unknown.
    pub oldest_ms: Option<i64>,
}

/// The change that an undo wants to make to an existing topic.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reconfiguration {
    /// What the topic keeps now.
    pub present: Keeping,
    /// What it keeps with all configs that it lacks.
    pub wanted: Keeping,
    /// What it keeps with all of them except for the [`RETENTION_LIMITS`].
    pub without_limits: Keeping,
    /// Whether it gets a lower `min.compaction.lag.ms` or `delete.retention.ms`.
    pub compacts_earlier: bool,
}

/// The result of [`Reconfiguration::decide`]. The numbers are upper bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reconfigured {
    /// The configs that stay unset.
    pub withheld: Vec<&'static str>,
    /// The held records that retention can delete nevertheless.
    pub deleted_records: i64,
    /// The other held records that compaction can remove.
    pub compacted_records: i64,
}

impl Reconfiguration {
    /// Whether the decision needs the sizes and the timestamps of the logs.
    pub fn lowers_limit(&self) -> bool {
        is_lowered(self.wanted.retention_ms, self.present.retention_ms)
            || is_lowered(self.wanted.retention_bytes, self.present.retention_bytes)
    }

    /// Whether compaction can remove records that the topic keeps now.
    pub fn compacts_more(&self) -> bool {
        self.wanted.compacts && (!self.present.compacts || self.compacts_earlier)
    }

    /// `logs` has every partition of the topic, also those that get no records.
    pub fn decide(&self, logs: &[HeldLog], now_ms: i64) -> Reconfigured {
        let expires = |log: &HeldLog, limit: Option<i64>| {
            let age_ms = log.oldest_ms.map_or(i64::MAX, |time_ms| now_ms - time_ms);
            is_lowered(limit, self.present.retention_ms)
                && limit < Some(age_ms.saturating_add(RETENTION_MARGIN_MS))
        };
        let overflows = |log: &HeldLog, limit: Option<i64>| {
            is_lowered(limit, self.present.retention_bytes) && limit < Some(log.bytes)
        };
        let held = || logs.iter().filter(|log| log.records > 0);
        let [age_limit, size_limit] = RETENTION_LIMITS;
        let mut result = Reconfigured::default();
        let mut future = self.wanted;
        if is_lowered(future.retention_ms, self.without_limits.retention_ms)
            && held().any(|log| expires(log, future.retention_ms))
        {
            future.retention_ms = self.without_limits.retention_ms;
            result.withheld.push(age_limit);
        }
        if is_lowered(future.retention_bytes, self.without_limits.retention_bytes)
            && held().any(|log| overflows(log, future.retention_bytes))
        {
            future.retention_bytes = self.without_limits.retention_bytes;
            result.withheld.push(size_limit);
        }
        for log in held() {
            if expires(log, future.retention_ms) || overflows(log, future.retention_bytes) {
                result.deleted_records += log.records;
            } else if self.compacts_more() {
                result.compacted_records += log.records;
            }
        }
        result
    }
}
