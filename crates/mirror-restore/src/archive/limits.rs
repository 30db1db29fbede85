//! Applies the [grace period](super::grace) to this broker's bounds, and describes what waits for
//! its end.

use std::time::Instant;

use tarn_log::LogDirState;
use tarn_metadata::Image;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::words;
use tarn_tiering::Periods;
use tarn_types::defaults;

use super::Archive;
use super::grace::{Bounds, DelayedBounds, MAX_BYTES, MIN_FREE_PERCENT, Usage};

/// A delayed expiry is reported if the delay exceeds this, and keeps over a tenth of the points.
const REPORTED_DELAY_MS_MIN: i64 = 600_000;
const REPORTED_SHARE_DIVISOR: usize = 10;

fn has_removals(dir: &LogDirState) -> bool {
    dir.removals().oldest_ms() < i64::MAX
}

impl Archive {
    pub(super) fn configured_bounds(&self, image: &Image) -> Bounds {
        let replicas = &self.broker.replicas;
        let bytes_max = replicas.broker_number(image, MAX_BYTES, -1);
        let default_percent = defaults::ARCHIVE_FREE_PERCENT;
        Bounds {
            bytes_max: if bytes_max < 0 { i64::MAX } else { bytes_max },
            free_percent_min: replicas.broker_number(image, MIN_FREE_PERCENT, default_percent),
        }
    }

    /// The disk space of all archives on this broker.
    pub(super) fn total_bytes(&self) -> u64 {
        let mirrors = self.store.mirrors();
        mirrors.iter().map(|mirror| self.local_bytes(mirror)).sum()
    }

    /// The bounds that apply now. Blocks on disk.
    pub(super) fn applied_bounds(&self, image: &Image) -> Bounds {
        let configured = self.configured_bounds(image);
        let used = self.online_dirs().filter(|dir| has_removals(dir));
        let free = used.filter_map(|dir| dir.free_percent());
        let usage = Usage {
            bytes: self.total_bytes().cast_signed(),
            free_percent: free.fold(100.0, f64::min),
        };
        let period = Periods::of(&self.broker.replicas).grace;
        let mut bounds = self.bounds.lock();
        let bounds = bounds.get_or_insert_with(|| DelayedBounds::new(configured, usage));
        bounds.follow(configured, usage, Instant::now(), period)
    }

    /// How many points of a mirror only the limit of expiry keeps; `None` if they are few.
    fn overdue_points(&self, image: &Image, mirror: &str) -> Option<usize> {
        let now_ms = self.broker.now_ms();
        if now_ms - image.expiry_ms(now_ms) < REPORTED_DELAY_MS_MIN {
            return None;
        }
        let retention = image.archive_retention(mirror, now_ms)?;
        let being_taken = self.takes_points(image, mirror);
        self.store.with(mirror, |stored| {
            let times = stored.points.keys().copied();
            let overdue = retention.expired_points(times, being_taken, now_ms).len();
            (overdue > stored.points.len() / REPORTED_SHARE_DIVISOR).then_some(overdue)
        })
    }

    /// What this broker will discard of a mirror's archive when the grace period ends.
    pub(super) fn pending_discards(&self, image: &Image, mirror: &str) -> Vec<Notice> {
        let subject = Subject::Broker(self.broker.id());
        let grace = Periods::of(&self.broker.replicas).grace;
        let period = words::count(grace.as_secs().div_ceil(60), "minute");
        let mut notices = Vec::new();
        let pending = self
            .bounds
            .lock()
            .as_ref()
            .and_then(|bounds| bounds.pending);
        if let Some((config, value)) = pending
            && self.local_bytes(mirror) > 0
        {
            let text = format!(
                "{config}={value} will discard restore points {period} after it was set, and can \
                 do so as soon as this broker restarts. If the value is a mistake, correct it first"
            );
            notices.push(Notice::new(Cause::Archive, subject.clone(), text));
        }
        if let Some(overdue) = self.overdue_points(image, mirror) {
            let text = format!(
                "the clock has jumped ahead, or the cluster was down. {} will expire at once, \
                 {period} after that. If the clock is wrong, correct it before then",
                words::count(overdue, "restore point")
            );
            notices.push(Notice::new(Cause::DelayedExpiry, subject, text));
        }
        notices
    }
}
