//! A token bucket that can be overdrawn, as Kafka's quotas can: an amount is recorded once it is
//! known, and the caller then waits for the returned throttle time. It reads no clock and has no
//! lock.

use std::time::Duration;

use tokio::time::Instant;

/// Unlimited in effect, and small enough to keep all the arithmetic finite.
const RATE_MAX: f64 = 1e100;

/// Limits bytes, requests or any other amount to a rate per second.
#[derive(Clone, Debug)]
pub struct RateLimiter {
    rate: f64,
    /// Unused capacity accumulates for at most this long.
    burst: Duration,
    /// Debt that would take longer than this to repay is forgiven.
    throttle_time_max: Duration,
    /// As of `updated_at`; negative when overdrawn.
    tokens: f64,
    updated_at: Instant,
}

impl RateLimiter {
    /// A limiter that starts with its whole burst available. `rate` must be positive.
    pub fn full(rate: f64, burst: Duration, now: Instant) -> Self {
        let mut limiter = Self::empty(rate, burst, now);
        limiter.tokens = limiter.tokens_for(burst);
        limiter
    }

    /// A limiter that starts with nothing available. `rate` must be positive.
    pub fn empty(rate: f64, burst: Duration, now: Instant) -> Self {
        RateLimiter {
            rate: checked_rate(rate),
            burst,
            throttle_time_max: Duration::MAX,
            tokens: 0.0,
            updated_at: now,
        }
    }

    /// Caps the throttle time, which is otherwise unbounded.
    #[must_use]
    pub fn with_throttle_time_max(mut self, max: Duration) -> Self {
        self.throttle_time_max = max;
        self
    }

    /// The amount allowed per second.
    pub fn rate(&self) -> f64 {
        self.rate
    }

    /// Changes the rate for future amounts. The current throttle time stays the same.
    pub fn set_rate(&mut self, rate: f64) {
        let rate = checked_rate(rate);
        if rate != self.rate {
            self.tokens = self.tokens / self.rate * rate;
            self.rate = rate;
        }
    }

    /// Records an amount and returns the resulting throttle time.
    pub fn record(&mut self, amount: u64, now: Instant) -> Duration {
        let debt_max = self.tokens_for(self.throttle_time_max);
        self.tokens = (self.available(now) - amount as f64).max(-debt_max);
        // Callers that share a limiter may read the clock in one order and record in another.
        self.updated_at = self.updated_at.max(now);
        self.throttle_time(now)
    }

    /// How long until the recorded amounts are within the rate; zero if they already are.
    pub fn throttle_time(&self, now: Instant) -> Duration {
        let debt = (-self.available(now)).max(0.0);
        Duration::try_from_secs_f64(debt / self.rate).unwrap_or(Duration::MAX)
    }

    /// The amount that can be recorded without being throttled; negative when overdrawn.
    pub fn available(&self, now: Instant) -> f64 {
        let refill = self.tokens_for(now.saturating_duration_since(self.updated_at));
        (self.tokens + refill).min(self.tokens_for(self.burst))
    }

    fn tokens_for(&self, time: Duration) -> f64 {
        time.as_secs_f64() * self.rate
    }
}

fn checked_rate(rate: f64) -> f64 {
    debug_assert!(rate > 0.0, "rate {rate} is not positive");
    rate.min(RATE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_burst_passes_at_once_and_idle_time_saves_no_more_than_a_burst() {
        let start = Instant::now();
        let mut limiter = RateLimiter::full(4.0, SECOND, start);
        for now in [start, start + 60 * SECOND] {
            let delays = [(); 6].map(|()| limiter.record(1, now).as_millis());
            assert_eq!(delays, [0, 0, 0, 0, 250, 500]);
        }
    }

    #[test]
    fn debt_is_repaid_at_the_rate_and_an_earlier_time_refills_nothing() {
        let start = Instant::now();
        let mut limiter = RateLimiter::empty(0.5, SECOND, start);
        assert_eq!(limiter.record(2, start), 4 * SECOND);
        assert_eq!(limiter.record(0, start + SECOND), 3 * SECOND);
        assert_eq!(limiter.record(0, start), 3 * SECOND);
        assert_eq!(limiter.throttle_time(start + SECOND), 3 * SECOND);
        assert_eq!(limiter.throttle_time(start + 4 * SECOND), Duration::ZERO);
    }

    #[test]
    fn a_new_rate_keeps_the_throttle_time() {
        let now = Instant::now();
        let mut limiter = RateLimiter::empty(1_000.0, SECOND, now);
        limiter.record(2_000, now);
        limiter.set_rate(10.0);
        assert_eq!(limiter.throttle_time(now), 2 * SECOND);
        assert_eq!(limiter.record(10, now), 3 * SECOND);
    }

    #[test]
    fn extreme_rates_and_amounts_do_not_overflow() {
        let now = Instant::now();
        for rate in [f64::MAX, f64::INFINITY] {
            let mut unlimited = RateLimiter::empty(rate, Duration::MAX, now);
            assert_eq!(unlimited.record(u64::MAX, now), Duration::ZERO);
        }
        let slow = RateLimiter::empty(0.5, SECOND, now);
        assert_eq!(slow.clone().record(u64::MAX, now), Duration::MAX);
        let mut capped = slow.with_throttle_time_max(60 * SECOND);
        assert_eq!(capped.record(u64::MAX, now), 60 * SECOND);
    }
}
