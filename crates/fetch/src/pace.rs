//! The pace of the reads from one broker that are not for live partitions. Pure.
//!
//! Kafka keeps a quota on each broker. Its kind, its size, its window and its other users are
//! unknown, and those users include live partitions on other nodes. So only throttled responses set
//! the pace, and they do so on every node:
//!
//! 1. Other reads pause, so that live partitions get the room that the quota has next.
//! 2. They go on a little below their recent average. That average falls for as long as the broker
//!    throttles, so it follows the length of the window.
//! 3. The pace rises slowly at first, which spreads the reads over the window. A quota that is met
//!    after that has room again at once, whereas a burst would fill it for a whole window.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use crate::shared_rate::RecentRate;

/// A broker counts as throttling for this long after a throttled response.
const THROTTLED_FOR: Duration = Duration::from_secs(60);
/// The pause doubles if the broker throttles again this soon after it, and shrinks otherwise.
const AGAIN_WITHIN: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// The share of their recent average with which reads go on.
const SHARE: f64 = 0.85;
/// So long after the pause, the pace is twice as high, and then it is lifted.
const DOUBLED_AFTER: Duration = Duration::from_secs(12);
const LIFTED_AFTER: Duration = Duration::from_secs(18);
/// Unused time counts up to this, which makes up for round trips.
const CREDIT: Duration = Duration::from_millis(250);
const AVERAGE_SECONDS: u32 = 15;
/// A lower average comes from a few reads, and may only mean that another consumer had a burst. Its
/// pace rises so many times as fast, until the broker has throttled for [`BURST_MAX`].
const AVERAGE_MIN: f64 = 128e3;
const HASTE: u32 = 3;
const BURST_MAX: Duration = Duration::from_secs(25);
/// With a lower average, nothing is being read.
const AVERAGE_IDLE: f64 = 8e3;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    recent: RecentRate<AVERAGE_SECONDS>,
    reading_since: Option<Instant>,
    pause: Duration,
    /// From the first of the recent throttled responses to the end of the latest pause.
    throttled: Option<Range<Instant>>,
    /// The rate at the end of the pause. `None` is no limit.
    bytes_per_second: Option<f64>,
    is_tentative: bool,
    next_read_at: Option<Instant>,
}

impl Pace {
    /// Whether the broker has recently throttled a response.
    pub(crate) fn is_throttled(&self, now: Instant) -> bool {
        self.recently_throttled(now).is_some()
    }

    fn recently_throttled(&self, now: Instant) -> Option<Range<Instant>> {
        self.throttled
            .clone()
            .filter(|it| now < it.end + THROTTLED_FOR)
    }

    pub(crate) fn admits(&self, now: Instant) -> bool {
        self.next_read_at <= Some(now)
    }

    /// Admits no read before this time.
    pub(crate) fn hold(&mut self, until: Instant) {
        self.next_read_at = self.next_read_at.max(Some(until));
    }

    /// Counts the bytes of a read.
    pub(crate) fn count(&mut self, bytes: u64, now: Instant) {
        if self.recent.at(now) < AVERAGE_IDLE {
            self.reading_since = Some(now);
        }
        self.recent.count(bytes, now);
        let (Some(first_rate), Some(throttled)) = (self.bytes_per_second, &self.throttled) else {
            return;
        };
        let haste = if self.is_tentative { HASTE } else { 1 };
        let lifted_at = throttled.end + LIFTED_AFTER / haste;
        if self.is_tentative && now >= lifted_at {
            // What was read beside that consumer says nothing about what is free now.
            self.reading_since = self.reading_since.max(Some(throttled.end));
        }
        let age = (now - throttled.end).div_duration_f64(DOUBLED_AFTER / haste);
        let time = Duration::from_secs_f64(bytes as f64 / (first_rate * age.powi(2).exp2()));
        let start = self.next_read_at.max(now.checked_sub(CREDIT));
        self.hold((start.unwrap_or(now) + time).min(lifted_at));
    }

    /// The broker has throttled a response of any reader.
    pub(crate) fn throttled(&mut self, now: Instant) {
        let before = self.recently_throttled(now);
        let pause = match &before {
            Some(it) if now < it.end => return,
            Some(it) if now < it.end + AGAIN_WITHIN => self.pause * 2,
            _ => self.pause * 3 / 4,
        };
        self.pause = pause.clamp(PAUSE_MIN, PAUSE_MAX);
        let since = before.map_or(now, |it| it.start);
        self.throttled = Some(since..now + self.pause);
        self.hold(now + self.pause);
        self.is_tentative = now < since + BURST_MAX && self.recent.at(now) < AVERAGE_MIN;
        self.bytes_per_second = self.average(now).map(|it| it * SHARE);
    }

    /// The time before reads began does not count.
    fn average(&self, now: Instant) -> Option<f64> {
        let seconds = (now - self.reading_since? + CREDIT).as_secs_f64();
        let weight = 1.0 - (-seconds / f64::from(AVERAGE_SECONDS)).exp();
        let recent = self.recent.at(now);
        (recent >= AVERAGE_IDLE).then(|| recent / weight)
    }
}
