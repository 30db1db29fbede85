//! Delays a change that would discard archived data at once. Pure.
//!
//! Guards A-17: until a change has lasted for the grace period, the former value applies. Periods
//! are measured by the monotonic clock.

use std::time::{Duration, Instant};

/// A number that keeps more of the archive if it is higher.
#[derive(Debug)]
pub struct Grace {
    current: i64,
    /// The higher values, each with the time at which it was replaced.
    former: Vec<(Instant, i64)>,
}

impl Grace {
    /// A number that has had no other value.
    pub fn new(current: i64) -> Grace {
        Grace {
            current,
            former: Vec::new(),
        }
    }

    /// Takes the value that is wanted `now`, and returns the highest one of the last `period`.
    pub fn follow(&mut self, wanted: i64, now: Instant, period: Duration) -> i64 {
        self.former.push((now, self.current));
        self.current = wanted;
        self.former.retain(|(replaced_at, value)| {
            *value > wanted && now.duration_since(*replaced_at) < period
        });
        let values = self.former.iter().map(|(_, value)| *value);
        values.fold(wanted, i64::max)
    }
}
