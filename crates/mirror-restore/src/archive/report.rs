//! The notices and metrics of the archive on this broker. They come from memory.

use std::time::Duration;

use tarn_mirror_control::commands::undo;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::words;
use tarn_mirror_model::words::point_time;
use tarn_tiering::{Failure, Operation, Remote, TieringError};
use tarn_wire::Str;

use super::Archive;
use super::deletions::MEMORY_MS;

/// Shorter failures come with elections, and are not reported.
const FAILURE_MIN: Duration = Duration::from_secs(30);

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
    /// Restore points will be discarded at once when the grace period ends.
    pub has_pending_discard: bool,
    /// The latest unusual deletion that is still reported.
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
        let now_ms = self.broker.now_ms();
        let health = self.remote().map(|remote| &remote.health);
        let lag = health.and_then(|health| health.upload_lag(mirror));
        let local_bytes = self.local_bytes(mirror);
        if self.config(mirror).is_none() && lag.is_none() && local_bytes == 0 {
            return None;
        }
        let led = image.archives().filter(|it| {
            let leader = image
                .partition_by_id(&it.key.topic_id, it.key.partition)
                .map(|it| it.leader);
            it.mirror_name == *mirror && leader == Some(self.broker.id())
        });
        let (oldest_point_ms, newest) = self.store.with(mirror, |it| {
            let oldest = it.points.range(it.summary.discarded_ms..).next();
            (oldest.map(|it| *it.0), it.points.keys().last().copied())
        });
        let failures = health
            .into_iter()
            .flat_map(|health| health.failures_of(mirror));
        let uploads = failures.filter(|failure| matches!(failure.operation, Operation::Upload(_)));
        let failing_uploads = uploads.count();
        let has_pending_discard = !self.pending_discards(&image, mirror).is_empty();
        let recorded = self.recorded_of(&image, mirror).into_iter();
        let recorded = recorded.filter(|it| it.notice.cause == Cause::Deletion);
        let recorded_ms = recorded.map(|it| it.time_ms).max();
        let deletions = self.deletions.lock();
        let deletions = deletions
            .iter()
            .filter(|((of, _), it)| *of == *mirror && it.is_open(&image, mirror, now_ms));
        Some(ArchiveMetrics {
            local_bytes,
            bucket_bytes: led.map(|it| it.contents.bytes).sum(),
            oldest_point_ms,
            newest_point_ms: newest.filter(|_| self.takes_points(&image, mirror)),
            upload_lag: lag,
            failing_uploads,
            has_pending_discard,
            deletion_ms: deletions.map(|it| it.1.last_ms).max().max(recorded_ms),
        })
    }

    /// What the operator should know about the archive of `mirror`.
    pub fn notices(&self, mirror: &Str) -> Vec<Notice> {
        let now_ms = self.broker.now_ms();
        let mut notices = Vec::new();
        let image = self.broker.image();
        for ((of, topic), deletion) in self.deletions.lock().iter() {
            if of == mirror && deletion.is_open(&image, mirror, now_ms) {
                let notice = Notice::of_topic(Cause::Deletion, topic, deletion.text(mirror, topic));
                notices.push(notice.since(deletion.first_ms));
            }
        }
        notices.extend(
            self.recorded_of(&image, mirror)
                .into_iter()
                .map(|it| it.notice),
        );
        // An undo must begin at the first deletion of a topic.
        notices.sort_by_key(|it| (it.kind.clone(), it.item.clone(), it.since_ms));
        notices.dedup_by_key(|it| (it.cause, it.item.clone()));
        notices.extend(undo::notices(&image, mirror));
        let problems = self
            .local_problems(mirror, now_ms)
            .into_iter()
            .chain(self.bucket_problems(mirror));
        let subject = Subject::Broker(self.broker.id());
        notices.extend(problems.map(|text| Notice::new(Cause::Archive, subject.clone(), text)));
        notices.extend(self.pending_discards(&image, mirror));
        notices
    }

    fn local_problems(&self, mirror: &Str, now_ms: i64) -> Vec<String> {
        let Some(config) = self.config(mirror) else {
            return Vec::new();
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
                point_time(discarded_ms)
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
        if self.remote.is_none() {
            let image = self.broker.image();
            let mut own = image.archives().filter(|it| it.mirror_name == *mirror);
            if own.any(|it| it.tier_offsets().is_some()) {
                let text = "remote records cannot be read, because archive.url is not set";
                return vec![text.to_owned()];
            }
            let value = image
                .mirror(mirror)
                .and_then(|it| it.get("mirror.remote.storage.enable"));
            let text = "mirror.remote.storage.enable has no effect, because archive.url is not set";
            let is_wanted = value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
            return Vec::from_iter(is_wanted.then(|| text.to_owned()));
        }
        self.bucket_failures(mirror, FAILURE_MIN)
    }

    /// Whether a mirror has an archive, or tiered partitions that this broker leads.
    pub fn uses_bucket(&self, mirror: &str) -> bool {
        self.remote().is_some_and(|remote| {
            remote.health.upload_lag(mirror).is_some() || self.broker.image().keeps_removals(mirror)
        })
    }

    /// Describes lost objects, failed reads, and what else has been failing for `duration`.
    pub fn bucket_failures(&self, mirror: &str, duration: Duration) -> Vec<String> {
        let Some(remote) = self.remote().filter(|_| self.uses_bucket(mirror)) else {
            return Vec::new();
        };
        if remote.has_second_writer() {
            return vec![TieringError::SecondWriter.to_string()];
        }
        let mut failures = remote.health.failures_of(mirror);
        failures.retain(|failure| failure.since.elapsed() >= duration);
        let is_upload = |failure: &mut Failure| matches!(failure.operation, Operation::Upload(_));
        let uploads = Vec::from_iter(failures.extract_if(.., is_upload));
        let mut texts = Vec::new();
        if let Some(first) = uploads.first() {
            let partitions = words::count(uploads.len(), "partition");
            texts.push(format!(
                "uploads of {partitions} fail, for example {}",
                first.text
            ));
        } else if let Some(first) = failures.first() {
            texts.push(format!("requests to the bucket fail for {}", first.text));
        }
        if let Some(error) = remote.health.read_failure() {
            texts.push(format!("cannot read remote records: {error}"));
        }
        texts.extend(self.lost_objects(mirror));
        texts
    }

    /// A partition's leader reports its losses, and every broker those of a deleted topic.
    fn lost_objects(&self, mirror: &str) -> Option<String> {
        let image = self.broker.image();
        let affected = Vec::from_iter(image.archives().filter(|archive| {
            let partition = || image.partition_by_id(&archive.key.topic_id, archive.key.partition);
            archive.lost_objects > 0
                && archive.mirror_name == *mirror
                && partition().is_none_or(|partition| partition.leader == self.broker.id())
        }));
        let example = affected.first()?.key;
        let count: i64 = affected
            .iter()
            .map(|archive| i64::from(archive.lost_objects))
            .sum();
        Some(format!(
            "the bucket has lost {} whose records are no longer on disk, for example of partition \
             {} of topic ID {}. If archive.url was wrong, correct it and run tarn mirror \
             replace-bucket. Put all objects back first, because that command gives up the \
             missing ones for good",
            words::count(count, "object"),
            example.partition,
            example.topic_id
        ))
    }
}
