//! When the restore points of a mirror expire, and with them the removed records. Pure. The disks
//! and the bucket both follow it.
//!
//! Guards A-6: a point is kept for the longest window that has been set since it was taken.

use std::ops::RangeInclusive;
use std::time::Duration;

use tarn_types::{TimeMs, defaults};

/// Beyond this number, the two oldest windows are merged, which only keeps points for longer.
const WINDOWS_MAX: usize = 16;

/// The config of a mirror's window.
pub const RETENTION_CONFIG: &str = "mirror.archive.retention.ms";

/// The `until_ms` of a default window while it applies. Up to 0.5.0, an unset config disabled the
/// archive, so such a broker ends a window with `i64::MAX` whenever a later broker has recorded it.
/// This one it leaves alone and obeys.
const DEFAULT_UNTIL_MS: i64 = i64::MAX - 1;

/// A value of `mirror.archive.retention.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The window applies to the points up to this time; `i64::MAX` while it is configured.
    pub(super) until_ms: i64,
    /// How long points are kept.
    pub retention_ms: i64,
    /// How long removed records are kept. The point for the oldest time precedes that time.
    pub records_ms: i64,
}

impl Window {
    /// A window that is configured now.
    pub fn new(retention_ms: i64, point_interval: Duration) -> Window {
        let margin_ms = i64::try_from(2 * point_interval.as_millis()).unwrap_or(i64::MAX);
        Window {
            until_ms: i64::MAX,
            retention_ms,
            records_ms: retention_ms.saturating_add(margin_ms),
        }
    }

    /// The window of a mirror that does not set [`RETENTION_CONFIG`].
    pub fn by_default(point_interval: Duration) -> Window {
        Window {
            until_ms: DEFAULT_UNTIL_MS,
            ..Window::new(defaults::MIRROR_ARCHIVE_RETENTION_MS, point_interval)
        }
    }

    /// Whether it applies now, and only because the config is not set.
    pub fn is_default(&self) -> bool {
        self.until_ms == DEFAULT_UNTIL_MS
    }

    fn includes(&self, other: &Window) -> bool {
        self.retention_ms >= other.retention_ms && self.records_ms >= other.records_ms
    }

    fn has_expired(&self, now_ms: i64) -> bool {
        self.until_ms < now_ms.saturating_sub(self.records_ms)
    }
}

/// The windows of a mirror that still apply to some points, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention(pub(super) Vec<Window>);

impl Retention {
    /// One window for all points and for their records.
    pub fn fixed(window_ms: i64) -> Retention {
        Retention(vec![Window::new(window_ms, Duration::ZERO)])
    }

    /// Whether there is no window.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The window that was configured last.
    pub fn newest(&self) -> Option<Window> {
        self.0.last().copied()
    }

    /// The windows that apply to any point after `time_ms`.
    pub fn after(&self, time_ms: i64) -> Retention {
        let later = self.0.iter().filter(|window| window.until_ms > time_ms);
        Retention(later.copied().collect())
    }

    /// The windows once `configured` applies; `None` stands for a disabled archive. A window
    /// that it replaces ends at `now_ms`, and those that have expired at `expiry` are dropped.
    pub fn follow(&self, configured: Option<Window>, now_ms: i64, expiry: TimeMs) -> Retention {
        let mut windows = Vec::new();
        for window in &self.0 {
            let is_superseded = configured.is_some_and(|new| new.includes(window));
            if !is_superseded && !window.has_expired(expiry.0) {
                let until_ms = match window.until_ms {
                    DEFAULT_UNTIL_MS | i64::MAX => now_ms,
                    ended_ms => ended_ms,
                };
                windows.push(Window {
                    until_ms,
                    ..*window
                });
            }
        }
        windows.extend(configured);
        if windows.len() > WINDOWS_MAX {
            let oldest = windows.remove(0);
            let next = &mut windows[0];
            next.until_ms = next.until_ms.max(oldest.until_ms);
            next.retention_ms = next.retention_ms.max(oldest.retention_ms);
            next.records_ms = next.records_ms.max(oldest.records_ms);
        }
        Retention(windows)
    }

    /// No point needs what a topic has removed up to the returned time. `purged_ms` is the topic's
    /// last purge.
    pub fn horizon_ms(&self, purged_ms: i64, TimeMs(now_ms): TimeMs) -> i64 {
        let mut horizon_ms = now_ms;
        for window in &self.0 {
            if window.until_ms > purged_ms && !window.has_expired(now_ms) {
                horizon_ms = horizon_ms.min(now_ms.saturating_sub(window.records_ms));
            }
        }
        horizon_ms.max(purged_ms)
    }

    /// Whether a point is kept that serves these times, the first of which is its own.
    pub fn keeps_point(&self, times: RangeInclusive<i64>, now_ms: i64) -> bool {
        let (time_ms, last_ms) = times.into_inner();
        self.0.iter().any(|window| {
            let oldest_ms = now_ms.saturating_sub(window.retention_ms);
            time_ms <= window.until_ms && last_ms.min(window.until_ms) >= oldest_ms
        })
    }

    /// Those of the ascending `times` that have expired. While points are `being_taken`, each one
    /// serves the times until the next, and so the newest never expires.
    pub fn expired_points(
        &self,
        times: impl Iterator<Item = i64>,
        being_taken: bool,
        now_ms: i64,
    ) -> Vec<i64> {
        let mut expired = Vec::new();
        let mut times = times.peekable();
        while let Some(time_ms) = times.next() {
            let next_ms = times.peek().copied().unwrap_or(i64::MAX);
            let last_ms = if being_taken { next_ms - 1 } else { time_ms };
            if !self.keeps_point(time_ms..=last_ms, now_ms) {
                expired.push(time_ms);
            }
        }
        expired
    }
}
