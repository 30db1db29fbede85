//! Keeps the responses of a fetcher short while live partitions share a slow link with a backlog.
//! Pure.
//!
//! A partition gets records once in each response at most, so its lag is at least the duration of
//! a response.

use std::time::Duration;

use crate::Served;
use crate::sizing::{Answer, Sizing};

/// Responses are long again after so many without records of a live partition.
const QUIET_RESPONSES: u32 = 16;
/// A short response takes so many round trips to arrive, within these limits.
const ROUND_TRIPS: u32 = 7;
const DURATION_MIN: Duration = Duration::from_millis(500);
const DURATION_MAX: Duration = Duration::from_secs(2);
/// It has room for so many batches, because one can be cut and one repeated.
const BATCHES_MIN: u64 = 8;
const BYTES_MIN: u64 = 256 << 10;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ShortResponses {
    /// For how many more responses a live partition is expected.
    live_for: u32,
    /// The largest average batch of a partition in the current response.
    batch_bytes: u64,
    /// The size of a short response, if the last full one was not much faster.
    bytes: Option<u64>,
}

impl ShortResponses {
    pub(crate) fn served(&mut self, served: Served, is_live: bool) {
        self.batch_bytes = self.batch_bytes.max(served.bytes / served.batches.max(1));
        if is_live {
            self.live_for = QUIET_RESPONSES;
        }
    }

    /// Whether the current response had records of a live partition.
    pub(crate) fn has_served_live(&self) -> bool {
        self.live_for == QUIET_RESPONSES
    }

    pub(crate) fn answered(&mut self, answer: Answer) {
        self.live_for = self.live_for.saturating_sub(1);
        let batch_bytes = std::mem::take(&mut self.batch_bytes);
        if !Sizing::is_full(answer) {
            return;
        }
        let duration = (answer.waited * ROUND_TRIPS).clamp(DURATION_MIN, DURATION_MAX);
        let bytes = answer.bytes as f64 * duration.div_duration_f64(answer.receiving);
        let bytes = (bytes as u64).max(batch_bytes * BATCHES_MIN).max(BYTES_MIN);
        self.bytes = (answer.receiving >= DURATION_MIN / 4).then_some(bytes);
    }

    /// The limit for the next response, if there is one.
    pub(crate) fn bytes_max(&self) -> Option<i32> {
        let bytes = self.bytes.filter(|_| self.live_for > 0)?;
        i32::try_from(bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVED: Served = Served {
        offsets_left: 0,
        offsets: 100,
        batches: 10,
        bytes: 100_000,
    };

    #[test]
    fn responses_are_short_only_on_a_slow_link_and_beside_a_live_partition() {
        for (receiving_ms, is_live, expected) in [
            (2_000, true, Some(2_500_000)),
            (2_000, false, None),
            (20, true, None),
        ] {
            let mut short = ShortResponses::default();
            short.served(SERVED, is_live);
            let answer = Answer {
                asked_bytes: 10_000_000,
                waited: Duration::from_millis(70),
                receiving: Duration::from_millis(receiving_ms),
                bytes: 10_000_000,
            };
            short.answered(answer);
            assert_eq!(short.bytes_max(), expected);
            (0..QUIET_RESPONSES).for_each(|_| short.answered(answer));
            assert_eq!(short.bytes_max(), None);
        }
    }
}
