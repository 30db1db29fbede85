//! The rule by which readers share a limited rate: other reads get what live partitions leave, but
//! always a small share. Pure but for a lock.
//!
//! The limit is a throttle, or whatever limits a source: its link or a quota. Other reads are those
//! of backlogs, verifications and repairs. They are short, so that live partitions soon get their
//! turn ([`RecentRate`]), and they wait while a live partition is late ([`SharedRate`]).
//!
//! Kafka enforces a quota over a window of 11 s. A burst that fills the window holds up all readers
//! until it has left the window. So once a quota is met, other reads are spread evenly.
//!
//! Guards M-88.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::RateLimiter;
use tokio::time::Instant;

/// The rule applies for so long after the last records of a live partition.
const LIVE_FOR: Duration = Duration::from_secs(60);
/// Other reads get at least one byte for so many bytes of live partitions.
const LIVE_PER_OTHER_MAX: u64 = 20;
/// The longest wait of other reads for one late response.
const YIELD_MAX: Duration = Duration::from_secs(30);
/// How often a reader that waits checks again.
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// Kafka's default window for quotas, and the length of its samples.
pub(crate) const QUOTA_WINDOW: Duration = Duration::from_secs(11);
const SAMPLE: Duration = Duration::from_secs(1);
/// What other reads got in a full window is spread over this time, which leaves some room.
const SPREAD_OVER: Duration = Duration::from_secs(12);
/// After this time, other reads try again how much the quota allows.
const SPREAD_FOR: Duration = Duration::from_secs(60);

/// Beside live partitions, another read requests what its reader gets in this time.
const OTHER_READ: Duration = Duration::from_millis(500);
const OTHER_READ_BYTES_MIN: i32 = 256 << 10;

/// What the readers under one limit know of each other.
#[derive(Debug, Default)]
pub struct SharedRate(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    live_until: Option<Instant>,
    late_until: Option<Instant>,
    /// The bytes that live partitions get before other reads may take their small share.
    owed_to_live: u64,
    /// The start and the bytes of each sample of other reads in the quota's window.
    samples: VecDeque<(Instant, u64)>,
    spread: Option<Spread>,
}

/// The pace of other reads under a quota.
#[derive(Debug)]
struct Spread {
    limiter: RateLimiter,
    until: Instant,
}

impl State {
    fn spread(&mut self, now: Instant) -> Option<&mut Spread> {
        self.spread.as_mut().filter(|it| now < it.until)
    }

    fn is_within_quota(&mut self, now: Instant) -> bool {
        self.spread(now)
            .is_none_or(|it| it.limiter.available(now) >= 0.0)
    }

    fn has_room(&mut self, now: Instant) -> bool {
        self.late_until < Some(now) && self.is_within_quota(now)
    }

    fn expire_samples(&mut self, now: Instant) {
        self.samples
            .retain(|&(start, _)| now < start + QUOTA_WINDOW);
    }
}

impl SharedRate {
    /// Whether live partitions have had records recently.
    pub fn has_live(&self, now: Instant) -> bool {
        self.0.lock().live_until > Some(now)
    }

    /// Whether a read that is not for live partitions may be requested.
    pub(crate) fn admits(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        state.owed_to_live == 0 || state.has_room(now)
    }

    /// The same for ranges, whose pool gives way to late partitions by using fewer connections.
    pub(crate) fn admits_range(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        state.owed_to_live == 0 || state.is_within_quota(now)
    }

    /// Waits until a read that is not for live partitions may be requested.
    pub async fn admitted(&self) {
        while !self.admits(Instant::now()) {
            tokio::time::sleep(RETRY_EVERY).await;
        }
    }

    /// Counts the bytes of a range.
    pub(crate) fn count_range(&self, bytes: u64, is_live: bool, now: Instant) {
        match is_live {
            true => self.count_live(bytes, now),
            false => self.count_other(bytes, now),
        }
    }

    /// Counts bytes of live partitions.
    pub(crate) fn count_live(&self, bytes: u64, now: Instant) {
        if bytes > 0 {
            let mut state = self.0.lock();
            state.live_until = Some(now + LIVE_FOR);
            state.owed_to_live = state.owed_to_live.saturating_sub(bytes);
        }
    }

    /// Counts bytes of other reads.
    pub fn count_other(&self, bytes: u64, now: Instant) {
        if bytes == 0 {
            return;
        }
        let mut state = self.0.lock();
        if state.has_room(now) {
            state.owed_to_live = 0;
        }
        state.owed_to_live += bytes * LIVE_PER_OTHER_MAX;
        if let Some(spread) = state.spread(now) {
            spread.limiter.record(bytes, now);
        }
        state.expire_samples(now);
        match state.samples.back_mut() {
            Some((start, sum)) if now < *start + SAMPLE => *sum += bytes,
            _ => state.samples.push_back((now, bytes)),
        }
    }

    /// A live partition is late, and other reads wait for this time.
    pub(crate) fn yield_for(&self, time: Duration, now: Instant) {
        let mut state = self.0.lock();
        state.late_until = state.late_until.max(Some(now + time.min(YIELD_MAX)));
    }

    /// A quota has throttled a response of any reader.
    pub fn throttled(&self, throttle_ms: i32, now: Instant) {
        if !self.has_live(now) {
            return;
        }
        // Live partitions wait for the throttle time too, and must then have the first turn.
        let time = Duration::from_millis(throttle_ms.unsigned_abs().into());
        self.yield_for(time * 2 + SAMPLE, now);
        let mut state = self.0.lock();
        if state.spread(now).is_some() {
            return;
        }
        state.expire_samples(now);
        let bytes: u64 = state.samples.iter().map(|it| it.1).sum();
        let rate = bytes as f64 / SPREAD_OVER.as_secs_f64();
        let Some(&(start, _)) = state.samples.front() else {
            return;
        };
        // A burst in the window becomes a debt, which lasts until the burst has left the window.
        let mut limiter = RateLimiter::empty(rate, OTHER_READ, start);
        for &(at, bytes) in &state.samples {
            limiter.record(bytes, at);
        }
        state.owed_to_live = bytes * LIVE_PER_OTHER_MAX;
        let until = now + SPREAD_FOR;
        state.spread = Some(Spread { limiter, until });
    }
}

/// The rate that one reader has got in about so many seconds, whatever has limited it. The default
/// is a quota's window, so that a burst cannot lead to a response that takes seconds of the quota.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecentRate<const SECONDS: u32 = 11> {
    bytes_per_second: f64,
    at: Option<Instant>,
}

impl<const SECONDS: u32> RecentRate<SECONDS> {
    /// Counts received bytes.
    pub fn count(&mut self, bytes: u64, now: Instant) {
        self.bytes_per_second = self.at(now) + bytes as f64 / f64::from(SECONDS);
        self.at = Some(now);
    }

    fn at(&self, now: Instant) -> f64 {
        let elapsed = self.at.map_or(Duration::ZERO, |at| now - at);
        self.bytes_per_second * (-elapsed.as_secs_f64() / f64::from(SECONDS)).exp()
    }

    pub(crate) fn bytes_in(&self, time: Duration, now: Instant) -> i32 {
        (self.at(now) * time.as_secs_f64()) as i32
    }

    /// The size of a read beside live partitions.
    pub fn other_read_bytes(&self, now: Instant) -> i32 {
        self.bytes_in(OTHER_READ, now).max(OTHER_READ_BYTES_MIN)
    }
}
