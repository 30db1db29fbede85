//! The notices and metrics of the archive on this broker. They come from memory.

use std::time::Duration;

use tarn_metadata::{ARCHIVE_FORMAT, tier_offsets};
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::words;
use tarn_wire::Str;

use super::deletions::MEMORY_MS;
use super::{Archive, Remote, time_text};

/// Shorter failures come with elections, and are not reported.
const FAILURE_MIN: Duration = Duration::from_secs(30);
/// For how long a failed read of remote records is reported.
const READ_FAILURE_MEMORY: Duration = Duration::from_secs(300);

/// The archive of one mirror on this broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct ArchiveMetrics {
    /// The disk space of its segments and points.
    pub local_bytes: u64,
    /// The size of the objects of the partitions that this broker leads.
    pub bucket_bytes: i64,
    /// The oldest restore point of which this broker has discarded nothing, in epoch ms.
    pub oldest_point_ms: Option<i64>,
    /// The newest restore point; `None` unless points are being taken.
    pub newest_point_ms: Option<i64>,
    /// The age of the oldest change that is not uploaded.
    pub upload_lag: Option<Duration>,
    /// The partitions whose last upload failed.
    pub failing_uploads: usize,
    /// The latest unusual deletion.
    pub deletion_ms: Option<i64>,
}

impl Archive {
    /// `None` without a bucket.
    pub fn remote(&self) -> Option<&Remote> {
        self.remote.as_deref()
    }

    /// `None` if the mirror has no archive.
    pub fn metrics(&self, mirror: &Str) -> Option<ArchiveMetrics> {
        let image = self.broker.image();
        let lag = self.uploads.lock().lags.get(mirror).copied();
        let local_bytes = self.local_bytes(mirror);
        if self.config(mirror).is_none() && lag.is_none() && local_bytes == 0 {
            return None;
        }
        let led = image.archives().filter(|it| {
            let leader = image
                .partition_by_id(&it.topic_id, it.partition_id)
                .map(|it| it.leader);
            it.mirror_name == *mirror && leader == Some(self.broker.id())
        });
        let (oldest_point_ms, newest) = self.store.with(mirror, |it| {
            let oldest = it.points.range(it.summary.discarded_ms..).next();
            (oldest.map(|it| *it.0), it.points.keys().last().copied())
        });
        let failing_uploads = self
            .uploads
            .lock()
            .failures
            .values()
            .filter(|it| it.0 == *mirror)
            .count();
        let deletions = self.deletions.lock();
        let deletions = deletions.iter().filter(|it| it.0.0 == *mirror);
        Some(ArchiveMetrics {
            local_bytes,
            bucket_bytes: led.map(|it| it.bytes).sum(),
            oldest_point_ms,
            newest_point_ms: newest.filter(|_| self.takes_points(&image, mirror)),
            upload_lag: lag.map(|(lag, at)| {
                if lag.is_zero() {
                    lag
                } else {
                    lag + at.elapsed()
                }
            }),
            failing_uploads,
            deletion_ms: deletions.map(|it| it.1.last_ms).max(),
        })
    }

    pub(crate) fn notices(&self, mirror: &Str) -> Vec<Notice> {
        let now_ms = self.broker.now_ms();
        let mut notices = Vec::new();
        for ((of, topic), deletion) in self.deletions.lock().iter() {
            if of == mirror && now_ms - deletion.last_ms < MEMORY_MS {
                let notice = Notice::of_topic(Cause::Deletion, topic, deletion.text(mirror, topic));
                notices.push(notice.since(deletion.first_ms));
            }
        }
        let problems = self
            .local_problems(mirror, now_ms)
            .into_iter()
            .chain(self.bucket_problems(mirror));
        let subject = Subject::Broker(self.broker.id());
        notices.extend(problems.map(|text| Notice::new(Cause::Archive, subject.clone(), text)));
        notices
    }

    fn local_problems(&self, mirror: &Str, now_ms: i64) -> Vec<String> {
        let Some(config) = self.config(mirror) else {
            let image = self.broker.image();
            let is_wanted = !image.allows_format(ARCHIVE_FORMAT)
                && self.groups.store.coordinates(&image, mirror)
                && self.broker.config(mirror).archive_retention_ms() > 0;
            let text = "mirror.archive.retention.ms has no effect until the upgrade is finalized";
            return Vec::from_iter(is_wanted.then(|| text.to_owned()));
        };
        let (mut problems, oldest_ms) = (Vec::new(), now_ms.saturating_sub(config.retention_ms));
        let failure = self
            .point_tasks
            .lock()
            .get(mirror)
            .and_then(|it| it.failure());
        if let Some(failure) = failure.filter(|it| it.since.elapsed() > 2 * FAILURE_MIN) {
            problems.push(format!("no restore point can be taken: {}", failure.reason));
        }
        let discarded_ms = self.store.with(mirror, |it| it.summary.discarded_ms);
        if discarded_ms > oldest_ms.max(now_ms - MEMORY_MS * 24).max(0) {
            problems.push(format!(
                "points before {} may be lost, because the archive has reached \
                 archive.local.max.bytes or archive.local.min.free.percent",
                time_text(discarded_ms)
            ));
        }
        let failures = self
            .online_dirs()
            .filter_map(|it| it.removals().last_failure());
        let recent = failures.filter(|it| now_ms - it.time_ms < MEMORY_MS);
        problems.extend(recent.map(|it| it.reason));
        problems
    }

    fn bucket_problems(&self, mirror: &Str) -> Vec<String> {
        let Some(remote) = &self.remote else {
            let image = self.broker.image();
            let mut own = image.archives().filter(|it| it.mirror_name == *mirror);
            if own.any(|it| tier_offsets(it).is_some()) {
                let text = "remote records cannot be read, because archive.url is not set";
                return vec![text.to_owned()];
            }
            let value = image
                .mirror(mirror)
                .and_then(|it| it.get("mirror.remote.storage.enable"));
            let text = "mirror.remote.storage.enable has no effect, because archive.url is not set";
            let is_wanted = value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
            return Vec::from_iter(is_wanted.then(|| text.to_owned()));
        };
        let reads = remote.downloads.failures(READ_FAILURE_MEMORY).pop();
        let reads = reads.filter(|_| self.uploads.lock().lags.contains_key(mirror));
        let reads = reads.map(|it| format!("cannot read remote records: {it}"));
        let uploads = self.upload_problem(mirror, FAILURE_MIN);
        Vec::from_iter(uploads.into_iter().chain(reads))
    }

    /// Describes the uploads that have been failing for at least `duration`.
    pub(super) fn upload_problem(&self, mirror: &str, duration: Duration) -> Option<String> {
        let status = self.uploads.lock();
        let mut failures = Vec::from_iter(status.failures.values());
        failures.retain(|it| it.0 == *mirror && it.2.elapsed() >= duration);
        let (_, example, _) = failures.first()?;
        let partitions = words::count(failures.len(), "partition");
        Some(format!(
            "uploads of {partitions} fail, for example {example}"
        ))
    }
}
