//! Delays a stricter bound on the archives' disk space for the grace period. Pure.
//!
//! Guards A-17.

use std::time::{Duration, Instant};

use tarn_tiering::Grace;
use tarn_types::defaults::ARCHIVE_FREE_PERCENT;

pub(super) const MAX_BYTES: &str = "archive.local.max.bytes";
pub(super) const MIN_FREE_PERCENT: &str = "archive.local.min.free.percent";
/// A broker that was at its bounds can exceed them by this much when it starts again.
const STARTUP_BYTES_FACTOR: i64 = 2;
const STARTUP_PERCENT_MARGIN: f64 = 5.0;

/// The bounds of the archives on a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    pub bytes_max: i64,
    pub free_percent_min: i64,
}

/// What the bounds apply to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub bytes: i64,
    /// Of the fullest log directory that has archived segments.
    pub free_percent: f64,
}

impl Bounds {
    const NONE: Bounds = Bounds {
        bytes_max: i64::MAX,
        free_percent_min: 0,
    };

    /// The config and the value of a bound that `usage` exceeds.
    fn exceeded_by(self, usage: Usage) -> Option<(&'static str, i64)> {
        if usage.bytes > self.bytes_max {
            return Some((MAX_BYTES, self.bytes_max));
        }
        let is_low = usage.free_percent < self.free_percent_min as f64;
        is_low.then_some((MIN_FREE_PERCENT, self.free_percent_min))
    }
}

/// The bounds that apply while the configured ones change.
#[derive(Debug)]
pub(super) struct DelayedBounds {
    bytes_max: Grace,
    used_percent_max: Grace,
    /// The config and the value that will discard data when the grace period ends.
    pub pending: Option<(&'static str, i64)>,
}

impl DelayedBounds {
    /// A running broker stays close to its bounds. So a bound that is far exceeded when the broker
    /// starts has probably changed, and its former value is unknown.
    pub(super) fn new(configured: Bounds, usage: Usage) -> DelayedBounds {
        let mut former = configured;
        if usage.bytes / STARTUP_BYTES_FACTOR > configured.bytes_max {
            former.bytes_max = Bounds::NONE.bytes_max;
        }
        if usage.free_percent + STARTUP_PERCENT_MARGIN < configured.free_percent_min as f64 {
            former.free_percent_min = Bounds::NONE.free_percent_min;
        }
        DelayedBounds {
            bytes_max: Grace::new(former.bytes_max),
            used_percent_max: Grace::new(100 - former.free_percent_min),
            pending: None,
        }
    }

    /// The bounds that apply `now`. A disk with less free space than the default bound is really
    /// full, so that much of the configured bound applies at once.
    pub(super) fn follow(
        &mut self,
        configured: Bounds,
        usage: Usage,
        now: Instant,
        period: Duration,
    ) -> Bounds {
        let wanted_percent = 100 - configured.free_percent_min;
        let used_percent_max = self.used_percent_max.follow(wanted_percent, now, period);
        let urgent_percent = configured.free_percent_min.min(ARCHIVE_FREE_PERCENT);
        let applied = Bounds {
            bytes_max: self.bytes_max.follow(configured.bytes_max, now, period),
            free_percent_min: urgent_percent.max(100 - used_percent_max),
        };
        let mut delayed = Bounds::NONE;
        if applied.bytes_max != configured.bytes_max {
            delayed.bytes_max = configured.bytes_max;
        }
        if applied.free_percent_min != configured.free_percent_min {
            delayed.free_percent_min = configured.free_percent_min;
        }
        self.pending = delayed.exceeded_by(usage);
        applied
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(100);
    const USAGE: Usage = Usage {
        bytes: 1_000,
        free_percent: 50.0,
    };

    fn bounds((bytes_max, free_percent_min): (i64, i64)) -> Bounds {
        Bounds {
            bytes_max,
            free_percent_min,
        }
    }

    #[test]
    fn a_stricter_bound_applies_only_after_the_grace_period() {
        // The second, the configured bounds, the applied ones, and the pending config.
        let table = [
            (0, (2_000, 0), (2_000, 0), None),
            (1, (500, 0), (2_000, 0), Some(MAX_BYTES)),
            (5, (9_000, 0), (9_000, 0), None),
            (6, (9_000, 90), (9_000, 10), Some(MIN_FREE_PERCENT)),
            (7, (5_000, 5), (9_000, 5), None),
            (900, (500, 5), (5_000, 5), Some(MAX_BYTES)),
            (999, (400, 90), (5_000, 10), Some(MAX_BYTES)),
            (1_000, (400, 90), (500, 10), Some(MAX_BYTES)),
            (1_099, (400, 90), (400, 90), None),
        ];
        let start = Instant::now();
        let mut delayed = DelayedBounds::new(bounds((2_000, 0)), USAGE);
        for (second, configured, applied, pending) in table {
            let now = start + Duration::from_secs(second);
            let found = delayed.follow(bounds(configured), USAGE, now, PERIOD);
            assert_eq!(found, bounds(applied), "second {second}");
            let found = delayed.pending.map(|(config, _)| config);
            assert_eq!(found, pending, "second {second}");
        }
    }

    #[test]
    fn only_a_bound_that_is_far_exceeded_at_startup_counts_as_changed() {
        for (configured, applied) in [
            ((2_000, 40), (2_000, 40)),
            // The broker was at its bounds when it stopped.
            ((900, 51), (900, 51)),
            ((400, 40), (i64::MAX, 40)),
            ((2_000, 90), (2_000, 10)),
        ] {
            let start = Instant::now();
            let configured = bounds(configured);
            let mut delayed = DelayedBounds::new(configured, USAGE);
            let found = delayed.follow(configured, USAGE, start, PERIOD);
            assert_eq!(found, bounds(applied));
            let found = delayed.follow(configured, USAGE, start + PERIOD, PERIOD);
            assert_eq!(found, configured);
        }
    }
}
