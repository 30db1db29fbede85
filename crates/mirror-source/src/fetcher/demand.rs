//! Whether a mirror needs all its fetchers. Each fetch costs both clusters CPU however little it
//! returns, so a mirror that keeps up easily uses only one for each broker.

use std::time::Duration;

use tarn_fetch::DISTANT_FROM;
use tokio::time::Instant;

/// How long no fetcher must have been busy. The time doubles whenever one fetcher was not enough.
const QUIET_MIN: Duration = Duration::from_secs(5);
const QUIET_MAX: Duration = Duration::from_secs(600);
/// A wider mirror keeps all its fetchers, because each partition makes a fetch slower.
const ONE_FETCHER_PARTITIONS_MAX: usize = 2_000;

/// A single partition has one fetcher already. At a distance, the round trip spaces the fetches,
/// and each move to another fetcher would delay the partitions by several round trips.
pub(super) fn may_use_one_fetcher(partitions: usize, round_trip: Option<Duration>) -> bool {
    (2..=ONE_FETCHER_PARTITIONS_MAX).contains(&partitions) && round_trip < Some(DISTANT_FROM)
}

#[derive(Debug)]
pub(super) struct Demand {
    busy_at: Instant,
    quiet: Duration,
}

impl Demand {
    /// For a mirror that may have records to catch up on.
    pub(super) fn new(now: Instant) -> Demand {
        Demand {
            busy_at: now,
            quiet: QUIET_MIN,
        }
    }

    /// From this time on, one fetcher for each broker is enough.
    pub(super) fn low_from(&self) -> Instant {
        self.busy_at + self.quiet
    }

    /// Records that a fetcher is busy. Returns whether the demand was low until now.
    pub(super) fn note_busy(&mut self, now: Instant) -> bool {
        let was_low = now >= self.low_from();
        if was_low {
            self.quiet = (self.quiet * 2).min(QUIET_MAX);
        }
        self.busy_at = now;
        was_low
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wide_or_distant_mirror_keeps_all_its_fetchers() {
        for (partitions, round_trip_ms, expected) in [
            (1_000, Some(1), true),
            (1_000, None, true),
            (1_000, Some(30), false),
            (2_001, Some(1), false),
        ] {
            let round_trip = round_trip_ms.map(Duration::from_millis);
            assert_eq!(may_use_one_fetcher(partitions, round_trip), expected);
        }
    }

    #[test]
    fn a_load_that_one_fetcher_cannot_carry_is_tried_less_and_less_often() {
        let mut demand = Demand::new(Instant::now());
        let mut waits = Vec::new();
        for _ in 0..9 {
            let now = demand.low_from();
            assert!(demand.note_busy(now));
            assert!(!demand.note_busy(now));
            waits.push((demand.low_from() - now).as_secs());
        }
        assert_eq!(waits, [10, 20, 40, 80, 160, 320, 600, 600, 600]);
    }
}
