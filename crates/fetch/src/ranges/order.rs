//! Decides which partitions are live, and which range is requested first. Pure.

use std::time::Duration;

use crate::CatchUpOrder;
use crate::live::LIVE_LAG_MAX;

/// One request in this many serves the partitions that have waited longest, whatever the order.
const OLDEST_EVERY: u64 = 4;

/// What was seen of a partition since its read began.
pub(super) struct Writes {
    pub(super) elapsed: Duration,
    /// The offsets that the broker has gained.
    pub(super) written: i64,
    /// The offsets that are not delivered yet.
    pub(super) missing: i64,
}

impl Writes {
    /// The time in which the missing offsets were written, if the partition is live.
    pub(super) fn live_lag(&self) -> Option<Duration> {
        let seconds = self.missing as f64 * self.elapsed.as_secs_f64() / self.written as f64;
        let lag = Duration::try_from_secs_f64(seconds).ok()?;
        (self.written > 0 && lag <= LIVE_LAG_MAX).then_some(lag)
    }
}

/// A range that waits for a connection.
pub(super) struct Candidate {
    pub(super) is_live: bool,
    /// The number of ranges of its partition before it.
    pub(super) depth: usize,
    pub(super) remaining_bytes: usize,
}

/// The order for one request.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    order: CatchUpOrder,
    pub(super) is_for_oldest: bool,
}

impl Turn {
    pub(super) fn new(order: CatchUpOrder, requests_sent: u64) -> Turn {
        Turn {
            order,
            is_for_oldest: requests_sent.is_multiple_of(OLDEST_EVERY),
        }
    }

    /// The lowest goes first, and among equals the partition that has waited longest.
    pub(super) fn rank(self, candidate: &Candidate) -> (bool, usize, usize) {
        let size = match self.order {
            _ if self.is_for_oldest => return (false, candidate.depth, 0),
            CatchUpOrder::RoundRobin => 0,
            CatchUpOrder::SmallLagFirst => candidate.remaining_bytes,
            CatchUpOrder::LargeLagFirst => usize::MAX - candidate.remaining_bytes,
        };
        (!candidate.is_live, candidate.depth, size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_live_if_it_lacks_only_recent_records() {
        for (seconds, written, missing, expected) in [
            (1, 1_000, 1_500, true),
            (1, 1_000, 30_001, false),
            (60, 60_000, 9_000, true),
            (60, 100, 9_000, false),
            (1, 0, 1, false),
        ] {
            let writes = Writes {
                elapsed: Duration::from_secs(seconds),
                written,
                missing,
            };
            let is_live = writes.live_lag().is_some();
            assert_eq!(is_live, expected, "{seconds} {written} {missing}");
        }
    }

    #[test]
    fn a_live_partition_gets_more_connections_before_a_backlog_gets_its_first() {
        let live = Candidate {
            is_live: true,
            depth: 3,
            remaining_bytes: 9,
        };
        let backlog = Candidate {
            is_live: false,
            depth: 0,
            remaining_bytes: 1,
        };
        let is_live_first = [0, 1, 2, 3, 4].map(|sent| {
            let turn = Turn::new(CatchUpOrder::SmallLagFirst, sent);
            turn.rank(&live) < turn.rank(&backlog)
        });
        assert_eq!(is_live_first, [false, true, true, true, false]);
    }
}
