//! Decides which of the partitions that this broker leads need an upload, and deletes their
//! uploaded segments. A partition without a change needs no request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_archive::OBJECT_BYTES;
use tarn_log::{Generation, LogError, PartitionLog, RemovalKind};
use tarn_metadata::{ARCHIVE_FORMAT, DesiredState, Image, tier_offsets};
use tarn_mirror_control::replicas::shortens_tier_early;
use tarn_replica::Partition;
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition};
use tarn_wire::Str;
use tarn_wire::messages::ArchiveRecord;
use tracing::warn;

use super::Archive;

/// With this much to upload, a partition does not wait for its interval.
const BACKLOG_BYTES: u64 = 4 * OBJECT_BYTES as u64;

/// Whether retention would delete remote records.
pub(crate) fn has_expired_objects(log: &PartitionLog, record: &ArchiveRecord, now_ms: i64) -> bool {
    let config = log.config();
    let is_exceeded = |limit: u64| log.total_bytes().saturating_sub(limit) >= OBJECT_BYTES as u64;
    log.has_remote_part()
        && ((0..now_ms - record.tier_timestamp_ms).contains(&config.retention_ms)
            || u64::try_from(config.retention_bytes).is_ok_and(is_exceeded))
}

/// What a leader remembers of a partition. It is forgotten with the leader epoch.
#[derive(Debug, Default)]
pub(super) struct Tracked {
    epoch: LeaderEpoch,
    /// Since when the bucket differs from the log.
    pub changed_since: Option<Instant>,
    /// It is left alone until then, after an upload that failed or changed nothing.
    pub not_before: Option<Instant>,
    pub last_attempt: Option<Instant>,
    /// The version of the record, and the generation of the log that matched its manifest.
    pub compared: Option<(i64, Generation)>,
    /// The bucket is known to have no garbage of the partition.
    pub is_swept: bool,
}

/// What applies to one partition now.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub partition: Arc<Partition>,
    pub key: TopicIdPartition,
    pub epoch: LeaderEpoch,
    /// The default record if there is none.
    pub record: Arc<ArchiveRecord>,
    pub mirror: Str,
    /// It is in the points of its mirror.
    pub is_archived: bool,
    pub is_tiered: bool,
    /// How long removed batches are kept.
    pub window_ms: i64,
    pub purged_ms: i64,
    /// About how much there is to upload.
    pub bytes: u64,
}

impl Job {
    /// The points from before a failover need one last upload.
    pub(super) fn uploads(&self) -> bool {
        self.is_archived || self.is_tiered || (self.window_ms > 0 && self.record.closed_ms == 0)
    }

    pub(super) fn is_purging(&self) -> bool {
        self.purged_ms > self.record.purged_ms
    }

    fn has_changed(&self) -> bool {
        let (log, record) = (self.partition.log(), &self.record);
        let has_removal = |key| {
            log.dir_state().removals().with(&key, |all| {
                let new = all
                    .iter()
                    .rev()
                    .take_while(|it| it.time_ms > record.captured_ms);
                new.into_iter()
                    .any(|it| it.kind != RemovalKind::Deleted || it.offsets.end > record.end_offset)
            })
        };
        let has_history = self.window_ms > 0 && log.archive_key().is_some_and(has_removal);
        if record.manifest_id.is_zero() {
            return self.uploads()
                && (has_history || log.high_watermark() > log.log_start_offset());
        }
        (self.uploads() && (has_history || log.high_watermark() > record.end_offset))
            || log.log_start_offset() > record.manifest_start_offset
            || log.log_end_offset() < record.end_offset
            || (record.closed_ms == 0) != self.is_archived
            || (self.is_archived && self.window_ms != record.window_ms)
            || (tier_offsets(record).is_some() && !self.is_tiered && !log.has_remote_part())
    }

    /// Deletes the segments that are due and uploaded. Returns whether others wait for an upload.
    fn evict(&self, tracked: &Tracked, now_ms: i64) -> Result<bool, LogError> {
        let log = self.partition.log();
        if log.evictable_to(i64::MAX, TimeMs(now_ms))? <= log.local_start_offset() {
            return Ok(false);
        }
        // A consistent failover must find on disk what it truncates or aborts.
        let limit = self.partition.poll_compaction_limit();
        let compared = tracked
            .compared
            .filter(|it| *it == (self.record.version, log.generation()));
        if let Some((_, generation)) = compared
            && log.evict(generation, limit, TimeMs(now_ms))?
        {
            log.dir_state().note_activity();
            self.partition.signal_all();
        }
        let is_waiting = log.evictable_to(limit, TimeMs(now_ms))? > log.local_start_offset();
        Ok(
            is_waiting
                && (compared.is_none() || log.high_watermark() > self.record.tier_end_offset),
        )
    }
}

/// What a pass over the partitions has found.
#[derive(Debug, Default)]
pub(super) struct Due {
    /// Those that have waited longest come first.
    pub jobs: Vec<Job>,
    /// The log start offsets that the metadata does not have yet.
    pub starts: Vec<(TopicIdPartition, i64)>,
    /// By mirror, the age of the oldest change that is not uploaded.
    pub lags: BTreeMap<Str, Duration>,
}

impl Archive {
    /// `None` if the bucket neither has nor needs anything of the partition.
    fn job(&self, image: &Image, partition: Arc<Partition>, now_ms: i64) -> Option<Job> {
        let (log, config) = (partition.log(), partition.log().config());
        let key = TopicIdPartition::new(partition.topic_id(), partition.index());
        let record = image.archive(key).cloned();
        if record.is_none() && config.archive.is_none() && config.local_retention.is_none() {
            return None;
        }
        let (record, member) = (record.unwrap_or_default(), partition.membership());
        let active = member
            .as_ref()
            .filter(|it| it.desired != DesiredState::Stopped);
        let window_ms = active
            .and_then(|it| self.config(&it.mirror))
            .map(|it| it.window_ms());
        let is_recent = record.closed_ms == 0 || now_ms - record.closed_ms < record.window_ms;
        Some(Job {
            key,
            epoch: partition.leader_epoch(),
            mirror: member.map_or_else(|| record.mirror_name.clone(), |it| it.mirror.clone()),
            is_archived: window_ms.is_some(),
            is_tiered: config.local_retention.is_some(),
            window_ms: window_ms.unwrap_or(if is_recent { record.window_ms } else { 0 }),
            purged_ms: image.purged_ms(key.topic_id),
            bytes: log.local_bytes_from(record.end_offset),
            record,
            partition,
        })
    }

    /// One pass over the partitions. Blocks on disk.
    pub(super) fn find_due(
        &self,
        all: &mut BTreeMap<TopicIdPartition, Tracked>,
        interval: Duration,
    ) -> Due {
        let (replicas, mut due) = (&self.broker.replicas, Due::default());
        let (image, now, now_ms) = (replicas.image(), Instant::now(), self.broker.now_ms());
        let mut before = std::mem::take(all);
        if !image.allows_format(ARCHIVE_FORMAT) {
            return due;
        }
        let led = replicas
            .partitions()
            .into_iter()
            .filter(|it| it.is_leader());
        for job in led.filter_map(|partition| self.job(&image, partition, now_ms)) {
            let (log, record) = (job.partition.log(), &job.record);
            if tier_offsets(record).is_some_and(|it| it.start < log.log_start_offset()) {
                due.starts.push((job.key, log.log_start_offset()));
            }
            let is_closed =
                !job.uploads() && tier_offsets(record).is_none() && record.closed_ms > 0;
            if is_closed || !record.origin_topic_id.is_zero() {
                continue;
            }
            let known = before.remove(&job.key).filter(|it| it.epoch == job.epoch);
            let tracked = all.entry(job.key).or_insert(Tracked {
                epoch: job.epoch,
                ..known.unwrap_or_default()
            });
            tracked.changed_since = job
                .has_changed()
                .then(|| tracked.changed_since.unwrap_or(now));
            let waited = tracked.changed_since.map(|it| now - it);
            let lag = due.lags.entry(job.mirror.clone()).or_default();
            *lag = waited.unwrap_or_default().max(*lag);
            let awaits_upload = job.evict(tracked, now_ms).unwrap_or_else(|error| {
                warn!(partition = ?job.partition, %error, "cannot apply local retention");
                false
            });
            let is_first = record.manifest_id.is_zero();
            let is_due = awaits_upload
                || (waited.is_some() && job.partition.awaits_upload())
                || waited
                    .is_some_and(|it| it >= interval || is_first || job.bytes >= BACKLOG_BYTES)
                || ((job.is_purging() || record.is_stale) && !is_first)
                || (1..now_ms - interval.as_millis() as i64).contains(&record.expiry_ms)
                || (has_expired_objects(log, record, now_ms)
                    && replicas.applies_retention(&job.partition));
            if is_due
                && tracked.not_before.is_none_or(|it| it <= now)
                && !shortens_tier_early(&job.partition, &image)
            {
                due.jobs.push(job);
            }
        }
        due.jobs
            .sort_by_key(|job| all.get(&job.key).and_then(|it| it.last_attempt));
        due
    }
}
