//! Divides the responses of one fetcher between live partitions and backlogs, and tells when its
//! live partitions are late. Pure. The rule is in [`crate::shared_rate`].
//!
//! A partition gets records once in each response at most. So backlogs get only a short part of a
//! response, and live partitions get room for all that they lack.

use std::mem::take;
use std::time::Duration;

use tokio::time::Instant;

use crate::Served;
use crate::shared_rate::RecentRate;
use crate::sizing::Answer;
use crate::throttle::{BATCHES_MIN, OVERLAP_BATCHES_MIN};

/// A partition is live up to this lag. Under a low rate, one batch of a backlog can take seconds.
pub const LIVE_LAG_MAX: Duration = Duration::from_secs(30);
/// Live partitions are late from this lag.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(1);

/// They have room for what they get in this time, and for at least so many batches.
const LIVE_ROOM: Duration = Duration::from_secs(1);
const LIVE_BATCHES_MIN: u16 = 4;
/// If a backlog gets one batch in so many round trips, a cut batch costs more than a request for
/// each batch.
const ROUND_TRIPS_PER_BATCH: u32 = 8;
/// Among many live partitions, a backlog is seldom the first with records. After so many responses
/// without it, it gets room for whole batches.
pub(crate) const PASSED_OVER_MAX: u32 = 2;
/// Under a quota on request time, one request is for so many reads of a backlog.
const READS_AT_ONCE: i32 = 2;
/// Batches that seem equal can differ by one part in so many.
const BATCH_TOLERANCE: i32 = 16;

/// The live partitions of a fetcher, or its backlogs.
#[derive(Debug, Default)]
pub(crate) struct Part<R> {
    /// In the current response.
    pub(crate) bytes: u64,
    rate: R,
    /// The largest average batch of a partition in the last response that had one.
    pub(crate) batch_bytes: i32,
}

impl<R> Part<R> {
    fn served(&mut self, served: Served, bytes: u32) {
        if let Some(average) = served.bytes.checked_div(served.batches) {
            let largest = if self.bytes > 0 { self.batch_bytes } else { 0 };
            self.batch_bytes = largest.max(i32::try_from(average).unwrap_or(i32::MAX));
        }
        self.bytes += u64::from(bytes);
    }

    /// Kafka cuts the last batch at the limit, and sends the cut part in vain. A limit of one byte
    /// brings exactly one batch when the partition is the first with records.
    fn in_whole_batches(&self, bytes: i32, count_min: u16) -> i32 {
        match bytes.checked_div(self.batch_bytes) {
            None => bytes,
            Some(count) if count < i32::from(count_min) => 1,
            Some(count) => (count * self.batch_bytes)
                .saturating_add(self.batch_bytes / BATCH_TOLERANCE)
                .min(bytes),
        }
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Division {
    /// Their rate is a short average, so that their room grows soon when they need more.
    pub(crate) live: Part<RecentRate<2>>,
    pub(crate) backlogs: Part<RecentRate>,
    /// From then on, a live partition of the current response is late.
    late_at: Option<Instant>,
    /// When the last response began that left no live partition behind.
    complete_at: Option<Instant>,
    answered_at: Option<Instant>,
    /// The responses in a row that have left out a backlog that was requested.
    pub(crate) passed_over: u32,
    /// The shortest wait for a response.
    round_trip: Option<Duration>,
}

impl Division {
    /// The current response mentions a live partition with this lag. The round trip and the linger
    /// are `excused`, because other reads do not cause them.
    pub(crate) fn begin_live(&mut self, lag: Duration, excused: Duration, now: Instant) {
        // Both are upper bounds. A partition's lag includes the time for which it was idle.
        let lag = lag.min(now - self.complete_at.unwrap_or(now));
        let late_at = now + (LAG_MAX + excused).saturating_sub(lag);
        self.late_at = Some(self.late_at.map_or(late_at, |it| it.min(late_at)));
    }

    /// Whether live partitions of the current response are late.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        self.late_at.is_some_and(|at| now >= at)
    }

    /// The time since the last complete response.
    pub(crate) fn cycle(&self, now: Instant) -> Duration {
        self.answered_at.map_or(Duration::ZERO, |at| now - at)
    }

    /// Whether live partitions are late because the fetcher has had no response.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.cycle(now) > LAG_MAX && self.live.rate.bytes_in(LIVE_LAG_MAX, now) > 0
    }

    /// The bytes that the fetcher has recently got in this time.
    pub(crate) fn bytes_in(&self, time: Duration, now: Instant) -> i32 {
        let live = self.live.rate.bytes_in(time, now);
        live.saturating_add(self.backlogs.rate.bytes_in(time, now))
    }

    /// The current response has so many bytes of a partition.
    pub(crate) fn served(&mut self, served: Served, bytes: u32, is_live: bool) {
        match is_live {
            true => self.live.served(served, bytes),
            false => self.backlogs.served(served, bytes),
        }
    }

    /// Ends the current response.
    pub(crate) fn answered(&mut self, answer: Answer, is_live_behind: bool, now: Instant) {
        let Division { live, backlogs, .. } = self;
        live.rate.count(take(&mut live.bytes), now);
        backlogs.rate.count(take(&mut backlogs.bytes), now);
        self.round_trip = Some(answer.waited.min(self.round_trip.unwrap_or(Duration::MAX)));
        (self.late_at, self.answered_at) = (None, Some(now));
        if !is_live_behind || self.complete_at.is_none() {
            self.complete_at = now.checked_sub(answer.receiving);
        }
    }

    /// The room for live partitions, which is at most `bytes_max`.
    pub(crate) fn live_bytes(&self, bytes_max: i32, now: Instant) -> i32 {
        let batches = self
            .live
            .batch_bytes
            .saturating_mul(LIVE_BATCHES_MIN.into());
        let bytes = self.live.rate.bytes_in(LIVE_ROOM, now).max(batches);
        self.live
            .in_whole_batches(bytes.min(bytes_max), LIVE_BATCHES_MIN)
            .max(1)
    }

    /// The room for backlogs, which is at most `bytes_max`.
    pub(crate) fn backlog_bytes(
        &self,
        bytes_max: i32,
        needs_batches: bool,
        saves_requests: bool,
        now: Instant,
    ) -> i32 {
        let backlogs = &self.backlogs;
        let reads = if saves_requests { READS_AT_ONCE } else { 1 };
        let bytes = backlogs.rate.other_read_bytes(now).saturating_mul(reads);
        if needs_batches {
            let batches = backlogs
                .batch_bytes
                .saturating_mul(OVERLAP_BATCHES_MIN.into());
            return bytes.max(batches).min(bytes_max);
        }
        let round_trips = self.round_trip.unwrap_or_default() * ROUND_TRIPS_PER_BATCH;
        let count_min = match backlogs.rate.bytes_in(round_trips, now) < backlogs.batch_bytes {
            _ if self.passed_over >= PASSED_OVER_MAX => 1,
            true if saves_requests => LIVE_BATCHES_MIN,
            true => BATCHES_MIN,
            false => 2,
        };
        backlogs.in_whole_batches(bytes.min(bytes_max), count_min)
    }
}
