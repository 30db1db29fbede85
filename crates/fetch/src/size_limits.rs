//! Lowers fetch sizes that a broker does not serve, and raises them again. Pure.
//!
//! A broker returns no records and no error for a partition whose read from remote storage takes
//! too long, and for a whole response that does not fit into a quota. Both can repeat forever at
//! the same size.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::shared_rate::QUOTA_WINDOW;
use crate::sizing::RESPONSE_BYTES_MAX;

/// What the Java consumer requests per partition, so what brokers are tuned to serve.
const USUAL_BYTES: i32 = 1 << 20;
/// Limits go below that, down to this, when no record has arrived for longer than a quota's window.
const BYTES_MIN: i32 = 16 << 10;
const SHRINK_FACTOR: i32 = 4;
/// A limit doubles after this many responses with records.
const GROW_AFTER: u32 = 8;

#[derive(Clone, Copy, Debug)]
struct Limit {
    bytes: i32,
    served: u32,
}

/// What a limit applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Response,
    /// By index in the fetcher's assignment.
    Partition(usize),
}

/// The limits of one fetcher; none while the broker serves what is requested.
#[derive(Debug, Default)]
pub(crate) struct SizeLimits {
    limits: BTreeMap<Scope, Limit>,
    withheld_since: Option<Instant>,
}

impl SizeLimits {
    pub(crate) fn apply(&self, scope: Scope, bytes: i32) -> i32 {
        self.limits
            .get(&scope)
            .map_or(bytes, |it| it.bytes.min(bytes))
    }

    /// A request for `requested` bytes returned no records. Returns the next size.
    pub(crate) fn withheld(&mut self, scope: Scope, requested: i32, now: Instant) -> i32 {
        let since = *self.withheld_since.get_or_insert(now);
        let floor = if now - since > QUOTA_WINDOW {
            BYTES_MIN
        } else {
            USUAL_BYTES
        };
        let bytes = self.apply(scope, (requested / SHRINK_FACTOR).max(floor));
        self.limits.insert(scope, Limit { bytes, served: 0 });
        bytes.min(requested)
    }

    /// Records arrived.
    pub(crate) fn served(&mut self, scope: Scope) {
        self.withheld_since = None;
        let Some(limit) = self.limits.get_mut(&scope) else {
            return;
        };
        limit.served += 1;
        if limit.served == GROW_AFTER {
            (limit.bytes, limit.served) = (limit.bytes.saturating_mul(2), 0);
            if limit.bytes >= RESPONSE_BYTES_MAX {
                self.limits.remove(&scope);
            }
        }
    }

    /// The assignment has changed, and with it the indices.
    pub(crate) fn forget_partitions(&mut self) {
        self.limits.retain(|scope, _| *scope == Scope::Response);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_falls_in_two_stages_and_is_lifted_when_records_arrive() {
        let (mut limits, now) = (SizeLimits::default(), Instant::now());
        let (slow, mut size) = (Scope::Partition(1), RESPONSE_BYTES_MAX);
        for (at, floor) in [(now, USUAL_BYTES), (now + QUOTA_WINDOW * 2, BYTES_MIN)] {
            for _ in 0..10 {
                size = limits.withheld(slow, size, at);
            }
            assert_eq!(limits.apply(slow, i32::MAX), floor);
        }
        assert_eq!(limits.apply(Scope::Partition(0), i32::MAX), i32::MAX);
        (0..100).for_each(|_| limits.served(slow));
        assert_eq!(limits.apply(slow, i32::MAX), i32::MAX);
    }
}
