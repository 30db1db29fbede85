//! Decides whether the Produce requests of a connection can wait to share a sync. Pure.
//!
//! Many slow producers would cost a sync for each record. But a producer that sends as soon as its
//! last request is acknowledged would lose most of its throughput to the same wait.

use std::time::{Duration, Instant};

use tarn_log::Urgency;

/// The average time between requests from which a connection is slow.
const SLOW_FROM: Duration = Duration::from_millis(15);
/// A longer pause counts as this much, so that a burst after it is recognized soon.
const PAUSE_MAX: Duration = Duration::from_millis(60);
/// The latest pause is one of this many parts of the average.
const AVERAGE_PARTS: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct ProducePace {
    last_request: Option<Instant>,
    average_pause: Duration,
}

impl ProducePace {
    /// Counts a request, and returns how urgent its sync is.
    pub(crate) fn observe(&mut self, now: Instant) -> Urgency {
        let previous = self.last_request.replace(now).unwrap_or(now);
        let pause = now.duration_since(previous).min(PAUSE_MAX);
        self.average_pause = (self.average_pause * (AVERAGE_PARTS - 1) + pause) / AVERAGE_PARTS;
        match self.average_pause >= SLOW_FROM {
            true => Urgency::Shared,
            false => Urgency::Immediate,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connection_with_long_pauses_waits_and_the_wait_does_not_keep_it_slow() {
        let mut pace = ProducePace::default();
        let mut now = Instant::now();
        for (requests, pause_ms, expected) in [
            (1, 0, Urgency::Immediate),
            (100, 6, Urgency::Immediate),
            (1, 60_000, Urgency::Immediate),
            (10, 25, Urgency::Shared),
            (1, 1, Urgency::Shared),
            (100, 60_000, Urgency::Shared),
            // A synchronous producer with a linger of 5 ms, and the wait.
            (20, 10, Urgency::Immediate),
        ] {
            let mut urgency = None;
            for _ in 0..requests {
                now += Duration::from_millis(pause_ms);
                urgency = Some(pace.observe(now));
            }
            assert_eq!(urgency, Some(expected), "{requests} after {pause_ms} ms");
        }
    }
}
