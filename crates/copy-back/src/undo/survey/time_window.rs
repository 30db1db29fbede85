//! Finds where a time falls in a partition. Pure.
//!
//! A record's timestamp is not the time of its write, but the restore points have a broker's clock.
//! What a point has was written before it. What it lacks was written after the time up to which the
//! mirror was complete. Timestamps only narrow the offsets between two such bounds, and only if
//! they fit the times of the bounds.

use std::ops::Range;

use tarn_types::TimeMs;

/// How far the clock of a producer may differ from Tarn's.
const CLOCK_TOLERANCE_MS: i64 = 1_000;

/// What a restore point knows about a partition.
#[derive(Clone, Copy)]
pub(crate) struct PointOffsets {
    pub(crate) time_ms: i64,
    /// The point has all that was written up to this time; `None` if its lag is unknown.
    pub(crate) complete_until_ms: Option<i64>,
    pub(crate) end_offset: i64,
    pub(crate) high_watermark: i64,
}

/// The offsets that the restore points leave open, and what their timestamps say.
pub(crate) struct TimeWindow {
    time_ms: i64,
    offsets: Range<i64>,
    /// No record of the window was written earlier. Without it, any timestamp can be too old.
    earliest_ms: Option<i64>,
    /// No record of the window was written later.
    latest_ms: i64,
    /// The offset after the last record whose timestamp is not after the time.
    before_end: i64,
    /// The first record whose timestamp is after the time.
    after_start: Option<i64>,
    has_old_timestamps: bool,
    has_future_timestamps: bool,
    is_complete: bool,
}

impl TimeWindow {
    /// The partition ends at `log_end`, which was read before `now_ms`.
    pub(crate) fn new(
        time_ms: i64,
        points: &[PointOffsets],
        log_end: i64,
        TimeMs(now_ms): TimeMs,
    ) -> TimeWindow {
        let earlier = points.iter().filter(|point| point.time_ms <= time_ms);
        let before = earlier.max_by_key(|point| point.time_ms);
        let complete = points
            .iter()
            .filter(|point| point.complete_until_ms >= Some(time_ms));
        let after = complete.min_by_key(|point| point.time_ms);
        let end = after.map_or(log_end, |point| point.high_watermark.min(log_end));
        let start = match time_ms < now_ms {
            true => before.map_or(0, |point| point.end_offset.min(end)),
            false => end,
        };
        let earliest_ms = before.and_then(|point| point.complete_until_ms);
        TimeWindow {
            time_ms,
            offsets: start..end,
            earliest_ms: earliest_ms.map(|earliest_ms| earliest_ms - CLOCK_TOLERANCE_MS),
            latest_ms: after.map_or(now_ms, |point| point.time_ms) + CLOCK_TOLERANCE_MS,
            before_end: start,
            after_start: None,
            has_old_timestamps: false,
            has_future_timestamps: false,
            is_complete: false,
        }
    }

    /// The first offset that it needs.
    pub(crate) fn start(&self) -> i64 {
        self.offsets.start
    }

    /// Whether it needs no later record.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Takes the next record or transaction marker. A negative timestamp is absent.
    pub(crate) fn add(&mut self, offset: i64, TimeMs(timestamp): TimeMs) {
        if self.is_complete || offset < self.offsets.start {
            return;
        }
        let is_old = self
            .earliest_ms
            .is_none_or(|earliest_ms| timestamp < earliest_ms);
        if offset >= self.offsets.end {
            if is_old || timestamp > self.time_ms {
                self.is_complete = true;
                return;
            }
            // The high watermark of the later point can have waited for a follower.
            self.offsets.end = offset + 1;
        }
        if timestamp > self.latest_ms {
            self.has_future_timestamps = true;
        } else if timestamp > self.time_ms {
            self.after_start.get_or_insert(offset);
        } else if !is_old {
            self.before_end = offset + 1;
        } else if timestamp >= 0 {
            self.has_old_timestamps = true;
        }
    }

    /// The offsets whose side of the time is unknown. The lower ones were written up to the time,
    /// and the higher ones after it.
    ///
    /// If some timestamps are too old, as event times are, the others can be too old as well. They
    /// then prove only that a record is later. The reverse applies to future timestamps.
    pub(crate) fn unknown(&self) -> Range<i64> {
        let before_end = match self.has_old_timestamps {
            true => self.offsets.start,
            false => self.before_end,
        };
        let after_start = self.after_start.filter(|_| !self.has_future_timestamps);
        let after_start = after_start.unwrap_or(self.offsets.end);
        // Where the timestamps are out of order, they contradict each other.
        before_end.min(after_start)..before_end.max(after_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_SECONDS: i64 = 1_000;

    /// The time of a point, the time up to which it is complete, and its end.
    type Point = (i64, Option<i64>, i64);

    /// All times are in seconds. The log has one record for each timestamp, from offset 0.
    fn unknown(time: i64, points: &[Point], timestamps: &[i64]) -> Range<i64> {
        let offsets = |&(time, complete_until, end): &Point| PointOffsets {
            time_ms: time * 1_000,
            complete_until_ms: complete_until.map(|seconds| seconds * 1_000),
            end_offset: end,
            high_watermark: end,
        };
        let points = Vec::from_iter(points.iter().map(offsets));
        let log_end = timestamps.len() as i64;
        let mut window =
            TimeWindow::new(time * 1_000, &points, log_end, TimeMs(NOW_SECONDS * 1_000));
        for (offset, seconds) in (0..).zip(timestamps) {
            window.add(offset, TimeMs(seconds * 1_000));
        }
        window.unknown()
    }

    #[test]
    fn timestamps_count_only_where_they_fit_the_restore_points() {
        let points = [(100, Some(90), 1), (160, Some(150), 5)];
        for (case, timestamps, expected) in [
            ("append times", [50, 110, 130, 131, 150, 170], 3..3),
            ("all earlier", [50, 110, 111, 112, 113, 170], 5..5),
            ("all later", [50, 140, 141, 142, 143, 170], 1..1),
            ("mirrored late", [50, 95, 140, 141, 142, 170], 2..2),
            ("wrong outside", [900, 110, 120, 140, 150, 5], 3..3),
            ("old", [5, 6, 7, 8, 9, 10], 1..5),
            ("absent", [-1, -1, -1, -1, -1, -1], 1..5),
            ("future", [900, 901, 902, 903, 904, 905], 1..5),
            ("absent on one side", [50, -1, 120, 140, -1, 170], 3..3),
            ("absent at the time", [50, 110, -1, -1, 150, 170], 2..4),
            ("event times", [5, 60, 120, 135, 125, 170], 1..3),
            ("a fast clock", [50, 110, 140, 150, 190, 200], 2..5),
            ("out of order", [50, 110, 131, 129, 150, 170], 2..4),
            ("a slow follower", [50, 110, 111, 112, 113, 114], 6..6),
        ] {
            assert_eq!(unknown(130, &points, &timestamps), expected, "{case}");
        }
    }

    #[test]
    fn a_point_bounds_later_writes_only_as_far_as_the_mirror_was_complete() {
        let first = (100, Some(90), 1);
        let absent = [-1; 6];
        for (later, expected) in [
            ([(160, Some(150), 3), (220, Some(210), 4)], 1..3),
            ([(135, Some(125), 3), (220, Some(210), 4)], 1..4),
            ([(160, None, 3), (220, Some(210), 4)], 1..4),
            ([(160, Some(95), 1), (220, Some(95), 1)], 1..6),
            ([(120, Some(110), 2), (160, Some(150), 2)], 2..2),
        ] {
            let points = [first, later[0], later[1]];
            assert_eq!(unknown(130, &points, &absent), expected, "{later:?}");
        }
        let timestamps = [10, 30, 120, 140];
        assert_eq!(unknown(130, &[(100, Some(20), 1)], &timestamps), 3..3);
        assert_eq!(unknown(130, &[(100, None, 1)], &timestamps), 1..3);
        assert_eq!(unknown(100, &[first], &[10, 95, 101]), 2..2);
        assert_eq!(unknown(NOW_SECONDS + 1, &[first], &absent), 6..6);
    }
}
