//! Whether a mirror needs all its fetchers. Each fetch costs both clusters CPU however little it
//! returns, so a mirror that keeps up easily uses only one for each broker.

use std::time::Duration;

use tokio::time::Instant;

/// How long no fetcher must have been busy. The time doubles whenever one fetcher was not enough.
const QUIET_MIN: Duration = Duration::from_secs(5);
const QUIET_MAX: Duration = Duration::from_secs(600);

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
