//! Lowers fetch sizes that a broker does not serve, and raises them again. Pure.
//!
//! A broker returns no records and no error for a partition whose read from remote storage takes
//! too long, and for a whole response that does not fit into a quota. Both can repeat forever at
//! the same size.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::sizing::RESPONSE_BYTES_MAX;

/// What the Java consumer requests per partition, so what brokers are tuned to serve.
const USUAL_BYTES: i32 = 1 << 20;
/// The same for a response under a quota.
const THROTTLED_BYTES: i32 = 128 << 10;
/// Limits go below those, down to this, when no record has arrived for [`STARVED_AFTER`].
const BYTES_MIN: i32 = 16 << 10;
const STARVED_AFTER: Duration = Duration::from_secs(11);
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

    /// A request for `requested` bytes of a partition returned no records. Returns the next size.
    pub(crate) fn withheld(&mut self, index: usize, requested: i32, now: Instant) -> i32 {
        let scope = Scope::Partition(index);
        let bytes = (requested / SHRINK_FACTOR).max(self.floor(USUAL_BYTES, now));
        let bytes = self.apply(scope, bytes);
        self.limits.insert(scope, Limit { bytes, served: 0 });
        bytes.min(requested)
    }

    /// A quota has withheld a response. The next one still has room for `needed` bytes.
    pub(crate) fn throttled(&mut self, needed: i32, now: Instant) {
        let bytes = needed.max(self.floor(THROTTLED_BYTES, now));
        let limit = Limit { bytes, served: 0 };
        self.limits.insert(Scope::Response, limit);
    }

    fn floor(&mut self, usual: i32, now: Instant) -> i32 {
        let since = *self.withheld_since.get_or_insert(now);
        match now - since > STARVED_AFTER {
            true => BYTES_MIN,
            false => usual,
        }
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
        for (at, floor) in [(now, USUAL_BYTES), (now + STARVED_AFTER * 2, BYTES_MIN)] {
            for _ in 0..10 {
                size = limits.withheld(1, size, at);
            }
            assert_eq!(limits.apply(slow, i32::MAX), floor);
        }
        assert_eq!(limits.apply(Scope::Partition(0), i32::MAX), i32::MAX);
        (0..100).for_each(|_| limits.served(slow));
        assert_eq!(limits.apply(slow, i32::MAX), i32::MAX);
    }
}
