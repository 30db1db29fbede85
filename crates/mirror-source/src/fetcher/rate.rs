//! Measures how much of one partition was copied recently, and how much its source grew. Pure.

use std::ops::Range;

use tarn_mirror_model::rate::RecentCopy;
use tarn_types::TimeMs;

/// The measured period is between one and two of these.
const WINDOW_MS: i64 = 10_000;
/// A shorter period says nothing about the rate.
const PERIOD_MS_MIN: i64 = 1_000;

/// The totals at one time.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    at_ms: i64,
    bytes: u64,
    offsets: u64,
    source_end: i64,
}

/// The totals of a partition now and at the start of the last two windows.
#[derive(Debug, Default)]
pub(super) struct RateMeter {
    current: Totals,
    window_starts: Option<[Totals; 2]>,
}

impl RateMeter {
    pub(super) fn record_append(&mut self, offsets: Range<i64>, bytes: u64) {
        let count = offsets.end.abs_diff(offsets.start);
        self.current.offsets = self.current.offsets.saturating_add(count);
        self.current.bytes += bytes;
    }

    /// A pause, a truncated source or a clock that was set back restarts the measurement.
    pub(super) fn record_source_end(&mut self, source_end: i64, TimeMs(now_ms): TimeMs) {
        let is_recent = self.is_recent(now_ms);
        self.current.at_ms = now_ms;
        self.current.source_end = source_end;
        let continued = self.window_starts.filter(|_| is_recent);
        self.window_starts = match continued.filter(|[older, _]| older.source_end <= source_end) {
            Some([_, newer]) if now_ms - newer.at_ms >= WINDOW_MS => Some([newer, self.current]),
            Some(starts) => Some(starts),
            None => Some([self.current; 2]),
        };
    }

    fn is_recent(&self, now_ms: i64) -> bool {
        (-PERIOD_MS_MIN..=2 * WINDOW_MS).contains(&(now_ms - self.current.at_ms))
    }

    /// The period ends at the source's last response, because nothing later is known.
    pub(super) fn recent(&self, now_ms: i64) -> Option<RecentCopy> {
        let [start, _] = self.window_starts.filter(|_| self.is_recent(now_ms))?;
        let end = self.current;
        let ms = Some(end.at_ms - start.at_ms).filter(|ms| *ms >= PERIOD_MS_MIN)?;
        Some(RecentCopy {
            ms: ms.try_into().ok()?,
            bytes: (end.bytes - start.bytes).try_into().ok()?,
            offsets: (end.offsets - start.offsets).try_into().ok()?,
            source_offsets: end.source_end.saturating_sub(start.source_end).max(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a minute, 3 offsets of 100 bytes are copied each second, and the source gains 5.
    fn busy() -> RateMeter {
        let mut meter = RateMeter::default();
        for second in 0..=60 {
            meter.record_append(0..3, 300);
            meter.record_source_end(1_000 + 5 * second, TimeMs(1_000 * second));
        }
        meter
    }

    #[test]
    fn only_the_last_windows_count() {
        let mut meter = busy();
        let expected = RecentCopy {
            ms: 10_000,
            bytes: 3_000,
            offsets: 30,
            source_offsets: 50,
        };
        assert_eq!(meter.recent(60_500), Some(expected));
        meter.record_source_end(1_300, TimeMs(70_000));
        let idle = RecentCopy {
            ms: 10_000,
            ..RecentCopy::default()
        };
        assert_eq!(meter.recent(70_000), Some(idle));
        assert_eq!(meter.recent(100_000), None);
    }

    #[test]
    fn a_pause_a_truncation_or_a_clock_change_restarts_the_measurement() {
        for (source_end, now_ms) in [(9_000, 600_000), (7, 61_000), (1_300, 5_000)] {
            let mut meter = busy();
            meter.record_source_end(source_end, TimeMs(now_ms));
            assert_eq!(meter.recent(now_ms), None);
            meter.record_source_end(source_end + 1, TimeMs(now_ms + 2_000));
            let recent = meter.recent(now_ms + 2_000).unwrap();
            assert_eq!((recent.ms, recent.source_offsets), (2_000, 1));
        }
    }
}
