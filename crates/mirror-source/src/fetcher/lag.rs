//! How far one partition is behind its source, in records, bytes and time (docs/monitoring.md).
//! Pure.
//!
//! The lag in time is the age of the oldest record that is missing. Our own clock tells when the
//! source was first seen to have it. Timestamps of records are whatever producers wrote, so they
//! count only within spans in which we did not watch the source.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use tarn_fetch::Moment;
use tarn_log::MirrorAppendInfo;
use tarn_types::TimeMs;
use tokio::time::Instant;

use super::rate::RateMeter;
use crate::seam::FetchProgress;

/// Ends of the source that are kept for a partition that is behind; the closest two are merged.
const ENDS_MAX: usize = 32;
/// With a longer time between two answers, the source was not watched.
const WATCHED_GAP_MS_MAX: i64 = 10_000;
/// In a shorter time, one batch would pass for a high rate of writes.
const RATE_AFTER_MS: i64 = 1_000;
/// The average size of records follows about the last so many bytes.
const AVERAGE_OVER_BYTES: u64 = 16 << 20;

/// A request and its answer, epoch ms.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exchange {
    pub(super) sent_ms: i64,
    pub(super) answered_ms: i64,
}

impl Exchange {
    /// The answer to a request of then is here now.
    pub(super) fn since(sent: Instant) -> Exchange {
        Exchange::between(sent, Moment::now())
    }

    /// The answer to a request that was `sent` then was here at `answered`.
    pub(super) fn between(sent: Instant, answered: Moment) -> Exchange {
        let answered_ms = answered.time.0;
        let took = answered.instant.saturating_duration_since(sent);
        // Rounded up: the time that is claimed for the request must not be too late.
        let took_ms = i64::try_from(took.as_millis() + 1).unwrap_or(answered_ms);
        Exchange {
            sent_ms: answered_ms - took_ms,
            answered_ms,
        }
    }

    /// The later of an earlier request and this one, unless the clock was set back between them.
    fn renews(self, earlier_ms: i64) -> i64 {
        if (self.sent_ms..=self.answered_ms).contains(&earlier_ms) {
            earlier_ms
        } else {
            self.sent_ms
        }
    }

    #[cfg(test)]
    pub(super) fn at(ms: i64) -> Exchange {
        Exchange {
            sent_ms: ms,
            answered_ms: ms,
        }
    }
}

/// A high watermark of the source.
#[derive(Clone, Copy, Debug)]
struct SourceEnd {
    offset: i64,
    /// The records between the end before and this one came after this time, if one is known …
    from_ms: Option<i64>,
    /// … and before this one.
    seen_ms: i64,
    /// The source had no more at this time.
    valid_ms: i64,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Lag {
    newest: Option<SourceEnd>,
    /// Earlier ends above our log end, ascending.
    earlier: VecDeque<SourceEnd>,
    local_end: i64,
    complete_until_ms: Option<i64>,
    /// Of the last records that were appended, while we have been behind ever since.
    timestamp: Option<i64>,
    recent_bytes: u64,
    recent_offsets: u64,
    rate: RateMeter,
}

impl Lag {
    /// When the source last told or confirmed its end.
    pub(super) fn source_end_ms(&self) -> Option<i64> {
        self.newest.map(|end| end.valid_ms)
    }

    /// The time since the source last had no more than what is here now. After a start, the rate at
    /// which the source is written gives an estimate.
    pub(super) fn time_behind(&self, now_ms: i64) -> Option<Duration> {
        let elapsed_ms = match self.complete_until_ms {
            Some(complete_ms) => now_ms.saturating_sub(complete_ms),
            None => self.ms_to_write_the_missing(now_ms)?,
        };
        u64::try_from(elapsed_ms).ok().map(Duration::from_millis)
    }

    fn ms_to_write_the_missing(&self, now_ms: i64) -> Option<i64> {
        let first = self.earlier.front()?;
        let newest = self.newest?;
        let watched_ms = now_ms.saturating_sub(first.seen_ms);
        let written = newest.offset.saturating_sub(first.offset);
        let missing = newest.offset.saturating_sub(self.local_end);
        let estimate_ms = missing.saturating_mul(watched_ms).checked_div(written);
        estimate_ms.filter(|_| watched_ms >= RATE_AFTER_MS)
    }

    /// The source told its high watermark.
    pub(super) fn source_ends_at(&mut self, offset: i64, at: Exchange) {
        let mut end = SourceEnd {
            offset,
            from_ms: None,
            seen_ms: at.answered_ms,
            valid_ms: at.sent_ms,
        };
        match self.newest {
            Some(last) if offset == last.offset => return self.confirmed(at),
            Some(last) if offset > last.offset => {
                let watched = at.answered_ms - last.valid_ms <= WATCHED_GAP_MS_MAX;
                end.from_ms = Some(if watched { end.seen_ms } else { last.valid_ms });
                end.valid_ms = at.renews(last.valid_ms);
                if last.offset > self.local_end {
                    self.keep(last);
                }
            }
            Some(last) => {
                let below = self.earlier.partition_point(|it| it.offset < offset);
                let first_above = *self.earlier.get(below).unwrap_or(&last);
                (end.from_ms, end.seen_ms) = (first_above.from_ms, first_above.seen_ms);
                self.earlier.truncate(below);
            }
            None => {}
        }
        self.newest = Some(end);
        self.rate.record_source_end(offset, TimeMs(at.answered_ms));
    }

    fn keep(&mut self, end: SourceEnd) {
        let ends = &mut self.earlier;
        // Never the first, which is on show.
        if ends.len() == ENDS_MAX
            && let Some(at) =
                (1..ENDS_MAX - 1).min_by_key(|&i| ends[i + 1].seen_ms - ends[i - 1].seen_ms)
        {
            ends[at + 1].from_ms = ends[at].from_ms;
            ends.remove(at);
        }
        ends.push_back(end);
    }

    /// The source's end is as it was.
    pub(super) fn confirmed(&mut self, at: Exchange) {
        if let Some(end) = &mut self.newest {
            end.valid_ms = at.renews(end.valid_ms);
            self.rate
                .record_source_end(end.offset, TimeMs(at.answered_ms));
        }
        self.local_ends_at(self.local_end);
    }

    /// Takes our log end.
    pub(super) fn local_ends_at(&mut self, offset: i64) {
        if offset < self.local_end {
            (self.complete_until_ms, self.timestamp) = (None, None);
        }
        self.local_end = offset;
        let reached = self.earlier.partition_point(|it| it.offset <= offset);
        if let Some(end) = self.earlier.drain(..reached).next_back() {
            self.complete_until_ms = Some(end.valid_ms);
        }
        if let Some(end) = self.newest.filter(|end| end.offset <= offset) {
            (self.complete_until_ms, self.timestamp) = (Some(end.valid_ms), None);
        }
    }

    /// Learns size and time of records, and counts their offsets; [`Lag::local_ends_at`] follows.
    pub(super) fn appended(&mut self, appended: &MirrorAppendInfo) -> u64 {
        self.timestamp = Some(appended.max_timestamp).filter(|&ms| ms > 0);
        let first = appended.first_offset.unwrap_or(appended.end_offset);
        self.sample(first..appended.end_offset, appended.bytes);
        self.rate
            .record_append(first..appended.end_offset, appended.bytes);
        appended.end_offset.abs_diff(first)
    }

    /// These offsets of the partition take so many bytes.
    pub(super) fn sample(&mut self, offsets: Range<i64>, bytes: u64) {
        let offsets = offsets.end.abs_diff(offsets.start);
        while self.recent_bytes > AVERAGE_OVER_BYTES {
            self.recent_bytes /= 2;
            self.recent_offsets /= 2;
        }
        if offsets > 0 {
            self.recent_bytes += bytes;
            self.recent_offsets = self.recent_offsets.saturating_add(offsets);
        }
    }

    /// Fills in the lags. `is_known` = the source's end is up to date.
    pub(super) fn show(&self, progress: &mut FetchProgress, is_known: bool, now_ms: i64) {
        let Some(newest) = &self.newest else {
            progress.lag_unknown_since_ms = progress.error_since_ms;
            return;
        };
        let records = newest.offset.saturating_sub(self.local_end).max(0);
        progress.source_end_ms = Some(newest.valid_ms);
        progress.source_grew_ms = newest.from_ms.map(|_| newest.seen_ms);
        progress.complete_until_ms = self.complete_until_ms;
        progress.lag_unknown_since_ms = (!is_known).then_some(newest.valid_ms);
        progress.lag_records = Some(records);
        progress.recent = self.rate.recent(now_ms).filter(|_| is_known);
        let each = self.recent_bytes as f64 / self.recent_offsets.max(1) as f64;
        let has_size = records == 0 || self.recent_offsets > 0;
        progress.lag_bytes = has_size.then_some((records as f64 * each).ceil() as i64);
        let oldest = self.earlier.front().unwrap_or(newest);
        let missing_since_ms = match (records, self.timestamp) {
            (0, _) => progress.lag_unknown_since_ms,
            (_, Some(ms)) => Some(ms.max(oldest.from_ms.unwrap_or(ms)).min(oldest.seen_ms)),
            // It was there when we first looked, and may be of any age.
            (_, None) if oldest.from_ms.is_none() => return,
            (_, None) => oldest.from_ms,
        };
        progress.lag_ms = Some(missing_since_ms.map_or(0, |ms| (now_ms - ms).max(1)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(lag: &Lag, is_known: bool, now_ms: i64) -> FetchProgress {
        let mut progress = FetchProgress::default();
        lag.show(&mut progress, is_known, now_ms);
        progress
    }

    #[test]
    fn a_copy_that_never_reaches_the_end_shows_its_distance_and_not_its_age() {
        for (distance, error_ms) in [(3, 0), (600, 60_000)] {
            let mut lag = Lag::default();
            for second in 1..=5_000 {
                lag.source_ends_at(second, Exchange::at(second * 1_000));
                lag.local_ends_at((second - distance).max(0));
                assert!(lag.earlier.len() <= ENDS_MAX);
            }
            let progress = shown(&lag, true, 5_000_000);
            let too_high = progress.lag_ms.expect("known") - (distance - 1) * 1_000;
            assert!((0..=error_ms).contains(&too_high), "{progress:?}");
            let complete_ms = progress.complete_until_ms.expect("known");
            assert!(complete_ms <= (5_000 - distance) * 1_000);
        }
    }

    #[test]
    fn a_backlog_that_was_there_at_first_sight_has_no_age_until_a_record_tells_it() {
        let mut lag = Lag::default();
        lag.source_ends_at(50, Exchange::at(200_000));
        assert_eq!(shown(&lag, true, 201_000).lag_ms, None);
        lag.timestamp = Some(1_000);
        assert_eq!(shown(&lag, true, 201_000).lag_ms, Some(200_000));
    }

    #[test]
    fn only_a_copy_that_has_reached_an_end_of_the_source_was_ever_complete() {
        let mut lag = Lag::default();
        lag.source_ends_at(50, Exchange::at(1_000));
        lag.local_ends_at(49);
        assert_eq!(lag.time_behind(2_000), None);
        lag.local_ends_at(50);
        lag.source_ends_at(90, Exchange::at(2_000));
        assert_eq!(lag.time_behind(3_000), Some(Duration::from_secs(2)));
        assert_eq!(lag.time_behind(999), None);
    }

    #[test]
    fn after_a_start_the_rate_of_writes_tells_the_time_behind() {
        // The source has 1,000 offsets at first sight.
        for (local_end, source_end, now_ms, expected_s) in [
            (700, 1_200, 2_000, Some(5)),
            (0, 1_002, 2_000, Some(1_002)),
            (700, 1_000, 2_000, None),
            (700, 1_200, 10, None),
        ] {
            let mut lag = Lag::default();
            lag.source_ends_at(1_000, Exchange::at(0));
            lag.local_ends_at(local_end);
            lag.source_ends_at(source_end, Exchange::at(now_ms));
            assert_eq!(lag.time_behind(now_ms), expected_s.map(Duration::from_secs));
        }
    }

    #[test]
    fn only_a_rise_of_the_end_counts_as_growth() {
        let mut lag = Lag::default();
        for (end, now_ms, grew_ms) in [(5, 100, None), (6, 200, Some(200)), (6, 300, Some(200))] {
            lag.source_ends_at(end, Exchange::at(now_ms));
            assert_eq!(shown(&lag, true, now_ms).source_grew_ms, grew_ms);
        }
    }

    #[test]
    fn idle_is_0_and_unknown_never_is() {
        let mut lag = Lag::default();
        assert_eq!(shown(&lag, true, 5), FetchProgress::default());
        lag.source_ends_at(0, Exchange::at(5));
        lag.confirmed(Exchange::at(90_000));
        let idle = shown(&lag, true, 91_000);
        assert_eq!((idle.lag_ms, idle.lag_bytes), (Some(0), Some(0)));
        let silent = shown(&lag, false, 90_000);
        assert_eq!(
            (silent.lag_ms, silent.lag_unknown_since_ms),
            (Some(1), Some(90_000))
        );
        lag.source_ends_at(10, Exchange::at(92_000));
        assert_eq!(shown(&lag, true, 92_000).lag_bytes, None);
        lag.sample(0..100, 700);
        assert_eq!(shown(&lag, true, 92_000).lag_bytes, Some(70));
    }

    #[test]
    fn timestamps_count_only_within_the_time_in_which_the_source_was_not_watched() {
        let mut lag = Lag::default();
        lag.source_ends_at(0, Exchange::at(100_000));
        lag.source_ends_at(50, Exchange::at(200_000));
        for (timestamp, lag_ms) in [
            (None, 101_000),
            (Some(1), 101_000),
            (Some(150_000), 51_000),
            (Some(i64::MAX), 1_000),
        ] {
            lag.timestamp = timestamp;
            assert_eq!(shown(&lag, true, 201_000).lag_ms, Some(lag_ms));
        }
    }
}
