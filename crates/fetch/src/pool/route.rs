//! Decides whether a backlog is read by the pool or by its fetcher alone. Pure.
//!
//! Ranges discard bytes, wait for each other and compete for the link, so a fetcher that can fill
//! the link stores more.
//! The pool always starts, because its rate is the only measure of the link. The fetcher then gets
//! a trial, and keeps the backlog for as long as it matches what the pool has stored.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::sizing::Answer;

/// A trial requires that one connection has delivered so many bytes in a round trip.
const WIDE_WINDOW_BYTES: f64 = (240 << 10) as f64;
/// The share of a round trip by which a response may be early.
const ROUND_TRIP_TOLERANCE: f64 = 0.25;
/// The weight that earlier samples keep with each new one.
const DECAY: f64 = 0.75;
/// The pool's samples before a trial. After a failed trial, their number doubles within limits.
const SAMPLES_FIRST: u32 = 3;
const SAMPLES_RETRY_MIN: u32 = 64;
const SAMPLES_RETRY_MAX: u32 = 1_024;
/// The fetcher must reach this share of the pool's rate.
const RATE_SHARE_MIN: f64 = 0.95;
/// The pool returns when slower responses have taken this long.
const SLOW_MAX: Duration = Duration::from_secs(3);
/// The pool is measured again when responses have taken this long.
const ALONE_MAX: Duration = Duration::from_secs(120);
/// Responses grow only after they arrived fast, so that a slow connection ends its trial soon.
const RESPONSE_BYTES_MIN: u64 = 2 << 20;
const RESPONSE_GROWTH: u64 = 4;

/// The bytes of a pool over some time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traffic {
    pub(super) elapsed: Duration,
    pub(super) received: u64,
    pub(super) discarded: u64,
    /// The ranges of an even log waste too little to make up for a trial that fails.
    pub(super) is_uneven: bool,
    /// Live partitions slow the pool on purpose, and a failed trial would delay them.
    pub(super) has_live: bool,
}

/// A fetcher that keeps its backlog.
#[derive(Debug)]
struct Alone {
    bytes_per_second_min: f64,
    response_bytes: u64,
    elapsed: Duration,
    /// The duration of the slow responses since the last fast one.
    slow: Duration,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Route {
    alone: Option<Alone>,
    has_wide_window: bool,
    /// The fetchers that were behind. One of several cannot be compared with the pool.
    fetchers: BTreeSet<i32>,
    samples: u32,
    /// The samples that the last failed trial requires before the next one.
    retry_samples: u32,
    /// Decaying sums of the samples' bytes.
    received: f64,
    discarded: f64,
}

impl Route {
    /// The limit for the fetcher's responses, if the fetcher keeps its backlog.
    pub(super) fn alone_bytes_max(&self) -> Option<i32> {
        let bytes = self.alone.as_ref()?.response_bytes;
        Some(i32::try_from(bytes).unwrap_or(i32::MAX))
    }

    /// What remains valid when the pool closes.
    pub(super) fn after_close(&mut self) -> Route {
        match self.alone {
            Some(_) => std::mem::take(self),
            None => Route::default(),
        }
    }

    pub(super) fn sampled(&mut self, traffic: Traffic) {
        if self.alone.is_some() || traffic.received == 0 || traffic.has_live {
            return;
        }
        self.samples = self.samples.saturating_add(1);
        self.received = self.received * DECAY + traffic.received as f64;
        self.discarded = self.discarded * DECAY + traffic.discarded as f64;
        let discarded_share = self.discarded / self.received;
        let is_due = self.samples >= self.retry_samples.max(SAMPLES_FIRST);
        let is_candidate = self.has_wide_window && self.fetchers.len() == 1;
        if !is_due || !is_candidate || !traffic.is_uneven || discarded_share >= 1.0 {
            return;
        }
        let stored = traffic.received as f64 * (1.0 - discarded_share);
        self.alone = Some(Alone {
            bytes_per_second_min: RATE_SHARE_MIN * stored / traffic.elapsed.as_secs_f64(),
            response_bytes: RESPONSE_BYTES_MIN,
            elapsed: Duration::ZERO,
            slow: Duration::ZERO,
        });
    }

    /// A response has left the fetcher with this index behind.
    pub(super) fn answered(&mut self, fetcher: i32, answer: Answer, round_trip: Duration) {
        let duration = answer.waited + answer.receiving;
        let Some(alone) = &mut self.alone else {
            let round_trips = duration.div_duration_f64(round_trip) + ROUND_TRIP_TOLERANCE;
            let window = answer.bytes as f64 / round_trips.floor().max(1.0);
            self.has_wide_window |= window >= WIDE_WINDOW_BYTES;
            self.fetchers.insert(fetcher);
            return;
        };
        alone.answered(answer);
        let retry_samples = if alone.slow >= SLOW_MAX {
            (self.retry_samples * 2).clamp(SAMPLES_RETRY_MIN, SAMPLES_RETRY_MAX)
        } else if alone.elapsed >= ALONE_MAX {
            0
        } else {
            return;
        };
        *self = Route {
            has_wide_window: self.has_wide_window,
            retry_samples,
            ..Route::default()
        };
    }
}

impl Alone {
    fn answered(&mut self, answer: Answer) {
        let duration = answer.waited + answer.receiving;
        let rate_min = self.bytes_per_second_min;
        let is_fast = |time: Duration| answer.bytes as f64 >= rate_min * time.as_secs_f64();
        let response_bytes = if is_fast(answer.receiving) {
            (answer.bytes * RESPONSE_GROWTH).max(RESPONSE_BYTES_MIN)
        } else {
            RESPONSE_BYTES_MIN
        };
        // The wait for the first byte weighs less once responses have grown.
        let is_growing = response_bytes > self.response_bytes / 2 * 3;
        self.response_bytes = response_bytes;
        self.elapsed += duration;
        if is_fast(duration) {
            self.slow = Duration::ZERO;
        } else if !is_growing {
            self.slow += duration;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sizing::Sizing;

    const ROUND_TRIP: Duration = Duration::from_millis(100);
    const PERIOD: Duration = Duration::from_millis(700);
    const MB: f64 = 1e6;

    /// A response of 256 KiB that took so long after its first byte.
    fn small(receiving_ms: u64) -> Answer {
        Answer {
            asked_bytes: 256 << 10,
            waited: ROUND_TRIP,
            receiving: Duration::from_millis(receiving_ms),
            bytes: 256 << 10,
        }
    }

    fn traffic(bytes_per_second: f64, discarded_share: f64) -> Traffic {
        let received = bytes_per_second * PERIOD.as_secs_f64();
        Traffic {
            elapsed: PERIOD,
            received: received as u64,
            discarded: (received * discarded_share) as u64,
            is_uneven: true,
            has_live: false,
        }
    }

    fn samples_until_trial(route: &mut Route, traffic: Traffic) -> Option<u32> {
        (1..=2_000).find(|_| {
            route.sampled(traffic);
            route.alone.is_some()
        })
    }

    #[test]
    fn a_trial_needs_a_wide_window_an_uneven_log_one_fetcher_and_no_live_partition() {
        for (receiving_ms, is_uneven, fetchers, has_live, expected) in [
            (30, true, 1, false, Some(3)),
            (95, true, 1, false, None),
            (30, false, 1, false, None),
            (30, true, 2, false, None),
            (30, true, 0, false, None),
            (30, true, 1, true, None),
        ] {
            let mut route = Route::default();
            for fetcher in 0..fetchers {
                route.answered(fetcher, small(receiving_ms), ROUND_TRIP);
            }
            let traffic = Traffic {
                is_uneven,
                has_live,
                ..traffic(25.0 * MB, 0.0)
            };
            assert_eq!(samples_until_trial(&mut route, traffic), expected);
            assert_eq!(route.after_close().alone.is_some(), expected.is_some());
        }
    }

    #[test]
    fn a_trial_fails_after_three_slow_seconds_and_is_repeated_less_and_less_often() {
        let mut route = Route::default();
        for expected in [3, 64, 128, 256, 512, 1_024, 1_024] {
            route.answered(0, small(30), ROUND_TRIP);
            let samples = samples_until_trial(&mut route, traffic(25.0 * MB, 0.13));
            assert_eq!(samples, Some(expected));
            for _ in 0..3 {
                assert_eq!(route.alone_bytes_max(), Some(2 << 20));
                route.answered(0, small(900), ROUND_TRIP);
            }
            assert_eq!(route.alone_bytes_max(), None);
        }
    }

    /// The bytes per second that a link delivers to the pool, and to one connection.
    struct Link {
        pool: f64,
        connection: f64,
        /// How long a small response takes on a new connection, before any loss.
        first_receiving_ms: u64,
    }

    /// The rate stored in ten minutes, as a multiple of the rate of a pool that discards 13 %.
    fn gain(link: &Link) -> f64 {
        let mut route = Route::default();
        let mut sizing = Sizing::new(None);
        let mut elapsed = Duration::ZERO;
        let mut stored = 0;
        while elapsed < Duration::from_secs(600) {
            let Some(bytes_max) = route.alone_bytes_max() else {
                let traffic = traffic(link.pool, 0.13);
                route.answered(0, small(link.first_receiving_ms), ROUND_TRIP);
                route.sampled(traffic);
                elapsed += PERIOD;
                stored += traffic.received - traffic.discarded;
                continue;
            };
            let asked_bytes = bytes_max.min(sizing.bytes_max());
            let answer = Answer {
                asked_bytes,
                waited: ROUND_TRIP,
                receiving: Duration::from_secs_f64(f64::from(asked_bytes) / link.connection),
                bytes: asked_bytes as u64,
            };
            route.answered(0, answer, ROUND_TRIP);
            sizing.answered(answer);
            elapsed += answer.waited + answer.receiving;
            stored += answer.bytes;
        }
        stored as f64 / elapsed.as_secs_f64() / (link.pool * 0.87)
    }

    #[test]
    fn a_fetcher_that_fills_the_link_gains_and_other_links_lose_little() {
        for (name, pool, connection, first_receiving_ms, gain_min) in [
            ("tuned", 25.0, 25.0, 30, 1.08),
            ("untuned", 50.0, 2.0, 110, 0.999),
            ("tuned, with CUBIC and loss", 35.0, 0.7, 30, 0.97),
            ("tuned and very fast", 500.0, 30.0, 30, 0.97),
        ] {
            let gain = gain(&Link {
                pool: pool * MB,
                connection: connection * MB,
                first_receiving_ms,
            });
            assert!(gain >= gain_min, "{name}: {gain}");
        }
    }
}
