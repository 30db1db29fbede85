//! The rule by which readers share a limited rate: other reads get what live partitions leave.
//! Pure but for a lock.
//!
//! The limit is a throttle, the link to a source, or a quota of one of its brokers. Other reads are
//! those of backlogs, verifications and repairs. They are short, so that live partitions soon get
//! their turn ([`RecentRate`]). They wait while a live partition is late, except for a small share
//! ([`SharedRate`]). Under a quota, they also keep to a [`Pace`].
//!
//! Guards M-88.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::pace::Pace;

/// The rule applies for so long after the last records of a live partition.
const LIVE_FOR: Duration = Duration::from_secs(60);
/// Other reads get at least one byte for so many bytes of live partitions.
const LIVE_PER_OTHER_MAX: u64 = 20;
/// The longest wait of other reads for one late response.
const YIELD_MAX: Duration = Duration::from_secs(30);
/// How often a reader that waits checks again.
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// Beside live partitions, another read requests what its reader gets in this time.
const OTHER_READ: Duration = Duration::from_millis(500);
const OTHER_READ_BYTES_MIN: i32 = 128 << 10;

/// What the readers of one broker, or those under one throttle, know of each other.
#[derive(Debug, Default)]
pub struct SharedRate {
    /// All brokers of a source have the same.
    link: Arc<Mutex<Precedence>>,
    pace: Mutex<Pace>,
}

#[derive(Debug, Default)]
struct Precedence {
    live_until: Option<Instant>,
    late_until: Option<Instant>,
    /// The bytes that live partitions get before other reads may take their small share.
    owed_to_live: u64,
}

impl SharedRate {
    /// The rate of another broker behind the same link.
    pub fn on_same_link(&self) -> Arc<SharedRate> {
        Arc::new(SharedRate {
            link: self.link.clone(),
            pace: Mutex::default(),
        })
    }

    /// Whether live partitions may wait for other reads. Under a quota, those of other nodes do.
    pub fn has_live(&self, now: Instant) -> bool {
        self.link.lock().live_until > Some(now) || self.pace.lock().is_throttled(now)
    }

    /// Whether a read that is not for live partitions may be requested.
    pub(crate) fn admits(&self, now: Instant) -> bool {
        let link = self.link.lock();
        (link.owed_to_live == 0 || link.late_until < Some(now)) && self.admits_range(now)
    }

    /// The same for ranges, whose pool gives way to late partitions by using fewer connections.
    pub(crate) fn admits_range(&self, now: Instant) -> bool {
        self.pace.lock().admits(now)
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
            let mut link = self.link.lock();
            link.live_until = Some(now + LIVE_FOR);
            link.owed_to_live = link.owed_to_live.saturating_sub(bytes);
        }
    }

    /// Counts bytes of other reads.
    pub fn count_other(&self, bytes: u64, now: Instant) {
        if bytes == 0 {
            return;
        }
        let mut link = self.link.lock();
        if link.late_until < Some(now) {
            link.owed_to_live = 0;
        }
        link.owed_to_live += bytes * LIVE_PER_OTHER_MAX;
        self.pace.lock().count(bytes, now);
    }

    /// A live partition is late, and other reads wait for this time. If a quota of its broker is
    /// the cause, reads from other brokers go on.
    pub(crate) fn yield_for(&self, time: Duration, now: Instant) {
        let until = now + time.min(YIELD_MAX);
        let (mut link, mut pace) = (self.link.lock(), self.pace.lock());
        match pace.is_throttled(now) {
            true => pace.hold(until),
            false => link.late_until = link.late_until.max(Some(until)),
        }
    }

    /// A quota of the broker has throttled a response of any reader.
    pub fn throttled(&self, now: Instant) {
        self.pace.lock().throttled(now);
    }
}

/// The rate that one reader has got in about so many seconds, whatever has limited it. The default
/// is Kafka's default window for quotas, so that a burst cannot lead to a response that takes
/// seconds of the quota.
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

    pub(crate) fn at(&self, now: Instant) -> f64 {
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
