//! The topic configs that decide which records a log keeps. Pure.

use serde::{Deserialize, Serialize};

use crate::compaction_pause::real_size_limit;

/// The configs that [`Keeping::of`] reads.
pub const KEEPING_CONFIGS: [&str; 4] = [
    "cleanup.policy",
    "message.timestamp.type",
    "retention.bytes",
    "retention.ms",
];
/// Retention goes by segments and by another clock, so it may delete from this share of it on.
const TOLERANCE: f64 = 0.9;

/// Whether an age or a size is high enough for a retention with this limit to delete.
pub fn reaches(value: f64, limit: i64) -> bool {
    value >= limit as f64 * TOLERANCE
}

/// Whether there is a `limit`, and the `former` one was higher or none.
pub(super) fn is_lowered(limit: Option<i64>, former: Option<i64>) -> bool {
    limit.unwrap_or(i64::MAX) < former.unwrap_or(i64::MAX)
}

/// What a log keeps. The default keeps everything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keeping {
    /// `cleanup.policy` has `delete`.
    pub deletes: bool,
    /// `cleanup.policy` has `compact`.
    pub compacts: bool,
    /// `None` without a limit, or if the policy ignores it.
    pub retention_ms: Option<i64>,
    /// `None` without a limit, or if the policy ignores it.
    pub retention_bytes: Option<i64>,
    /// `message.timestamp.type` is `LogAppendTime`.
    pub uses_append_time: bool,
}

impl Keeping {
    /// Reads the effective configs of a topic. An unknown limit counts as none. A limit that an
    /// undo has suspended counts with its real value.
    pub fn of<'a>(config: impl Fn(&str) -> Option<&'a str>) -> Keeping {
        let policies = config("cleanup.policy").unwrap_or("delete");
        let has_policy = |policy: &str| policies.split(',').any(|listed| listed.trim() == policy);
        let deletes = has_policy("delete");
        let limit = |name: &str| -> Option<i64> {
            let value: i64 = config(name)?.trim().parse().ok()?;
            (deletes && (0..i64::MAX).contains(&value)).then_some(value)
        };
        Keeping {
            deletes,
            compacts: has_policy("compact"),
            retention_ms: limit("retention.ms"),
            retention_bytes: limit("retention.bytes").map(real_size_limit),
            uses_append_time: config("message.timestamp.type") == Some("LogAppendTime"),
        }
    }

    /// The value of `cleanup.policy`.
    pub fn policy(self) -> &'static str {
        match (self.compacts, self.deletes) {
            (true, true) => "compact,delete",
            (true, false) => "compact",
            (false, true) => "delete",
            (false, false) => "empty",
        }
    }

    /// Whether a limit is lower than in `former`, or a table has become a log.
    pub fn keeps_less_than(self, former: Keeping) -> bool {
        is_lowered(self.retention_ms, former.retention_ms)
            || is_lowered(self.retention_bytes, former.retention_bytes)
            || (former.compacts && !self.compacts)
    }

    /// Whether retention can have deleted a record of this age from a log that still has
    /// `bytes_left`. For records without a timestamp, Kafka uses the time of the segment's file,
    /// which clients cannot see. So any time limit explains their deletion.
    pub fn explains(self, age_ms: Option<i64>, bytes_left: i64) -> bool {
        let by_age = |limit: i64| age_ms.is_none_or(|age_ms| reaches(age_ms as f64, limit));
        let by_size = |limit: i64| reaches(bytes_left as f64, limit);
        self.retention_ms.is_some_and(by_age) || self.retention_bytes.is_some_and(by_size)
    }
}
