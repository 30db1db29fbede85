//! Detects steps of the wall clock by comparing it with the monotonic clock.

use tokio::time::Instant;

/// Smaller differences add up until they reach this.
const STEP_MS_MIN: u64 = 500;

/// A reading of both clocks.
pub(crate) struct ClockSteps {
    monotonic: Instant,
    wall_ms: i64,
}

impl ClockSteps {
    pub(crate) fn new(wall_ms: i64) -> Self {
        let monotonic = Instant::now();
        ClockSteps { monotonic, wall_ms }
    }

    /// How far the wall clock, which shows `wall_ms` now, was set since the last reported step.
    pub(crate) fn take(&mut self, wall_ms: i64) -> Option<i64> {
        let now = ClockSteps::new(wall_ms);
        let elapsed_ms = now.monotonic.duration_since(self.monotonic).as_millis() as i64;
        let step_ms = wall_ms.saturating_sub(self.wall_ms.saturating_add(elapsed_ms));
        if step_ms.unsigned_abs() < STEP_MS_MIN {
            return None;
        }
        *self = now;
        Some(step_ms)
    }
}
