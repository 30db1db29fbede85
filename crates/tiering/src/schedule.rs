//! Decides what a partition needs next, from its state in the metadata, the bounds of its log and
//! the time. Pure. All times are in epoch ms.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

use tarn_archive::{OBJECT_BYTES, Object};
use tarn_log::{Removal, RemovalKind};
use tarn_metadata::archive::{ArchiveState, PartitionArchive, Purge};
use tarn_types::TimeMs;

/// With this much to upload, a partition does not wait for its interval.
const BACKLOG_BYTES: u64 = 4 * OBJECT_BYTES as u64;
/// How much the clock of a leader may be ahead of another replica's.
pub(crate) const CLOCK_SKEW_MS: i64 = 1_000;
const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// How often things happen. All follow from the upload interval, which so bounds the garbage.
#[derive(Clone, Copy, Debug)]
pub struct Periods {
    /// `archive.upload.interval.ms`.
    pub upload_ms: i64,
    /// How long an object stays after the last manifest that names it was replaced.
    pub deletion_delay_ms: i64,
    /// The time between two audits of a partition without changes.
    pub audit_ms: i64,
    /// For how long a listing or a read of the marker counts as evidence.
    pub trust_ms: i64,
    /// For how long a change that would discard archived data at once can still be corrected.
    pub grace: Duration,
}

impl Periods {
    pub(crate) fn new(upload_ms: i64) -> Periods {
        let grace_ms = (36 * upload_ms).clamp(10_000, 6 * HOUR_MS);
        Periods {
            upload_ms,
            deletion_delay_ms: (6 * upload_ms).min(HOUR_MS),
            audit_ms: (36 * upload_ms).min(6 * HOUR_MS),
            trust_ms: (6 * upload_ms).clamp(2_000, MINUTE_MS),
            grace: Duration::from_millis(grace_ms.unsigned_abs()),
        }
    }
}

/// What the configs and the commands ask of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Policy {
    /// The window for removed batches, while new restore points have the partition.
    pub window_ms: Option<i64>,
    pub is_tiered: bool,
    /// No point needs what was removed up to this time. `None` if no point has the partition.
    pub horizon_ms: Option<i64>,
    pub purge: Purge,
    /// When the bucket was last replaced.
    pub replaced_ms: i64,
    /// When the quorum was last recovered.
    pub recovered_ms: i64,
}

impl Policy {
    /// Whether new batches are uploaded. The points from before a partition is closed need one
    /// last upload.
    pub(crate) fn uploads(&self, archive: &PartitionArchive) -> bool {
        let is_closing = archive.state == ArchiveState::Open && self.horizon_ms.is_some();
        self.window_ms.is_some() || self.is_tiered || is_closing
    }

    /// Whether the leader looks after the partition's objects, and not the collector.
    pub(crate) fn needs_leader(&self, archive: &PartitionArchive) -> bool {
        match archive.state {
            ArchiveState::Borrowed { .. } => false,
            ArchiveState::Open => true,
            _ => self.uploads(archive) || archive.tier_offsets().is_some(),
        }
    }

    pub(crate) fn is_purging(&self, archive: &PartitionArchive) -> bool {
        self.purge.through_ms() > archive.purged_ms
    }

    /// Whether a full purge has yet to reach the manifest. A drill can delay the deletion of its
    /// objects for days, and what is uploaded in the meantime must not be erased.
    pub(crate) fn is_erasing(&self, archive: &PartitionArchive) -> bool {
        self.purge.erased_ms > archive.purged_ms
            && archive.contents.captured_ms <= self.purge.erased_ms + MINUTE_MS
    }

    /// Whether the bucket may have a later manifest, whose commit the metadata has lost.
    pub(crate) fn is_recovering(&self, archive: &PartitionArchive) -> bool {
        archive.contents.sequence < self.recovered_ms
    }

    /// The sequence numbers that such a manifest can have.
    pub(crate) fn forgotten_sequences(&self, archive: &PartitionArchive) -> Range<i64> {
        let known_ms = match archive.state {
            // The objects of a purged first upload are deleted, but its manifest can arrive late.
            ArchiveState::Empty => archive.contents.sequence.max(self.purge.erased_ms),
            _ => archive.contents.sequence,
        };
        known_ms + 1..self.recovered_ms
    }

    /// Whether the manifest was written to a bucket that has been replaced since.
    pub(crate) fn is_replacing(&self, archive: &PartitionArchive) -> bool {
        archive.contents.sequence < self.replaced_ms
    }

    /// Whether another manifest may take the place of the committed one. An older one lacks
    /// objects that may still be on their way into this bucket.
    pub(crate) fn may_adopt(&self, archive: &PartitionArchive, sequence: i64) -> bool {
        sequence > archive.contents.sequence || self.is_replacing(archive)
    }

    /// Whether the manifest with this `sequence` counts as a predecessor of the committed one in a
    /// replaced bucket. A replacement that takes the archive over from another writer also counts
    /// as a recovery, and that writer can have other records with the same leader epochs.
    pub(crate) fn is_predecessor(&self, archive: &PartitionArchive, sequence: i64) -> bool {
        sequence < archive.contents.sequence && self.recovered_ms < self.replaced_ms
    }

    /// Whether the manifest has objects that expired at least `slack_ms` ago.
    fn has_expired(&self, archive: &PartitionArchive, slack_ms: i64) -> bool {
        let horizon_ms = self.horizon_ms.unwrap_or(i64::MAX);
        let oldest_ms = archive.contents.oldest_removal_ms;
        oldest_ms.is_some_and(|removed_ms| removed_ms.saturating_add(slack_ms) <= horizon_ms)
    }
}

/// The leader's log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogFacts {
    pub start_offset: i64,
    pub local_start_offset: i64,
    pub high_watermark: i64,
    pub end_offset: i64,
    /// About how much there is to upload.
    pub backlog_bytes: u64,
    /// The local archive has a removal that the bucket may lack.
    pub has_new_removals: bool,
    /// Segments are past the local retention.
    pub wants_eviction: bool,
    /// Remote records are past the retention.
    pub has_expired_objects: bool,
    pub is_disk_low: bool,
    /// The log was truncated below the end of its tier, and a replica that can lead has not
    /// followed yet. That replica would take the gap between a shorter tier and its own first
    /// segment for a deletion, and give up the whole tier.
    pub awaits_truncation: bool,
}

/// What a leader has found out in its epoch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// For how long the bucket has differed from the log.
    pub waited_ms: i64,
    /// The committed manifest matches the log as it is.
    pub is_compared: bool,
    /// When the bucket last had every object of which this broker has the batches.
    pub verified_ms: Option<i64>,
    pub audited_ms: Option<i64>,
    /// The last audit has found other objects than expected.
    pub needs_repair: bool,
    /// Since when there is garbage.
    pub garbage_ms: Option<i64>,
    /// The sequence number that was committed then, which a wrong clock can put in the future.
    pub garbage_sequence: i64,
    /// The last purge that the committed manifest follows.
    pub purged_ms: i64,
}

/// Why a partition is uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UploadReason {
    First,
    Repair,
    Recreated,
    Purge,
    LocalRetention,
    Backlog,
    Interval,
    Expiry,
}

/// Why a partition is audited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditReason {
    /// The garbage is deleted without a delay, which completes the purge of this time.
    Purge(i64),
    /// The manifest with this sequence number has been committed for the deletion delay.
    Garbage(i64),
    Interval,
}

/// Everything that a leader's decisions depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation<'a> {
    pub archive: &'a PartitionArchive,
    pub policy: Policy,
    pub log: LogFacts,
    pub progress: Progress,
    pub periods: Periods,
    pub now_ms: i64,
}

/// Whether `time_ms` is less than `period_ms` ago. A clock that went back does not extend that.
pub(crate) fn is_recent(time_ms: Option<i64>, period_ms: i64, TimeMs(now_ms): TimeMs) -> bool {
    time_ms.is_some_and(|time_ms| (now_ms - time_ms).abs() < period_ms)
}

impl Situation<'_> {
    /// Whether the bucket or the metadata differs from the log.
    pub(crate) fn has_changed(&self) -> bool {
        let Situation {
            archive,
            policy,
            log,
            ..
        } = *self;
        let uploads = policy.uploads(archive);
        let has_history = policy.horizon_ms.is_some() && log.has_new_removals;
        if archive.state == ArchiveState::Empty {
            // A log can keep its last segment when all records are deleted. The local archive then
            // has no removal, but the earlier points need these records.
            let is_emptied = log.start_offset == log.end_offset && log.backlog_bytes > 0;
            let has_deleted_records = policy.horizon_ms.is_some() && is_emptied;
            let has_records = log.high_watermark > log.start_offset;
            return uploads && (has_history || has_deleted_records || has_records);
        }
        let needs_tier = policy.is_tiered || log.start_offset < log.local_start_offset;
        let is_behind = log.high_watermark > archive.contents.end_offset
            || archive.unverified.end > archive.contents.captured_ms + 1;
        (uploads && (has_history || is_behind))
            || log.start_offset > archive.contents.start_offset
            || log.end_offset < archive.contents.end_offset
            || (archive.state == ArchiveState::Open) != policy.window_ms.is_some()
            || policy
                .window_ms
                .is_some_and(|window_ms| window_ms != archive.window_ms)
            || (archive.tier_offsets().is_some() && !needs_tier)
    }

    /// Whether the tier ends before the local part begins, and the bucket has not been read yet.
    /// Either the tier was deleted, or the metadata has gone back in time.
    pub(crate) fn has_unexplained_gap(&self) -> bool {
        let tier = self.archive.tier_offsets();
        self.policy.needs_leader(self.archive)
            && self.progress.verified_ms.is_none()
            && tier.is_some_and(|tier| tier.end < self.log.local_start_offset)
    }

    /// The log start offset, if the metadata should have it and does not.
    pub(crate) fn new_start(&self) -> Option<i64> {
        let has_moved = self.archive.tier_offsets()?.start < self.log.start_offset;
        (has_moved && !self.has_unexplained_gap()).then_some(self.log.start_offset)
    }

    /// Whether uploaded segments may leave the disk.
    ///
    /// Guards A-2.
    pub(crate) fn may_evict(&self) -> bool {
        self.progress.is_compared
            && !self.progress.needs_repair
            && !self.policy.is_replacing(self.archive)
            && is_recent(
                self.progress.verified_ms,
                self.periods.trust_ms,
                TimeMs(self.now_ms),
            )
    }

    /// Whether an upload first lists the objects and replaces lost ones. It does so whenever its
    /// commit can make a replica delete its copy.
    pub(crate) fn verifies(&self) -> bool {
        let has_removed =
            self.log.has_new_removals || self.log.start_offset > self.archive.contents.start_offset;
        self.progress.needs_repair
            || self.progress.verified_ms.is_none()
            || self.archive.lost_objects > 0
            || self.policy.is_replacing(self.archive)
            || (self.policy.horizon_ms.is_some() && has_removed)
            || (self.log.wants_eviction && !self.may_evict())
    }

    /// Whether another broker is changing the manifest.
    pub(crate) fn is_claimed(&self) -> bool {
        let claimed_ms = Some(self.archive.claimed_ms);
        is_recent(claimed_ms, self.periods.trust_ms, TimeMs(self.now_ms))
    }

    pub(crate) fn upload_reason(&self) -> Option<UploadReason> {
        let Situation {
            archive,
            policy,
            log,
            progress,
            ..
        } = *self;
        if log.awaits_truncation || self.is_claimed() || !policy.needs_leader(archive) {
            return None;
        }
        if policy.is_recovering(archive) {
            return Some(UploadReason::Repair);
        }
        let has_changed = self.has_changed();
        if archive.state == ArchiveState::Empty {
            return has_changed.then_some(UploadReason::First);
        }
        let purged_ms = policy.purge.through_ms();
        let has_new_purge = policy.is_purging(archive) && progress.purged_ms < purged_ms;
        let is_tier_behind = log.high_watermark > archive.tier.offsets.end;
        if progress.needs_repair || policy.is_replacing(archive) || self.has_unexplained_gap() {
            Some(UploadReason::Repair)
        } else if archive.is_stale {
            Some(UploadReason::Recreated)
        } else if has_new_purge && purged_ms < self.now_ms {
            Some(UploadReason::Purge)
        } else if log.wants_eviction && (is_tier_behind || !self.may_evict()) {
            Some(UploadReason::LocalRetention)
        } else if has_changed && (log.is_disk_low || log.backlog_bytes >= BACKLOG_BYTES) {
            Some(UploadReason::Backlog)
        } else if has_changed && progress.waited_ms >= self.periods.upload_ms {
            Some(UploadReason::Interval)
        } else if log.has_expired_objects || policy.has_expired(archive, self.periods.upload_ms) {
            Some(UploadReason::Expiry)
        } else {
            None
        }
    }

    pub(crate) fn audit_reason(&self) -> Option<AuditReason> {
        let Situation {
            archive,
            progress,
            periods,
            now_ms,
            ..
        } = *self;
        let is_ready = archive.state != ArchiveState::Empty
            && self.policy.needs_leader(archive)
            && !progress.needs_repair;
        let is_garbage_due = progress.garbage_ms.is_some()
            && !is_recent(
                progress.garbage_ms,
                periods.deletion_delay_ms,
                TimeMs(now_ms),
            );
        if !is_ready {
            None
        } else if progress.purged_ms > archive.purged_ms {
            Some(AuditReason::Purge(progress.purged_ms))
        } else if is_garbage_due {
            Some(AuditReason::Garbage(progress.garbage_sequence))
        } else if !is_recent(progress.audited_ms, periods.audit_ms, TimeMs(now_ms)) {
            Some(AuditReason::Interval)
        } else {
            None
        }
    }
}

/// Whether a broker may claim the manifest now.
pub(crate) fn may_claim(
    archive: &PartitionArchive,
    policy: &Policy,
    periods: Periods,
    now_ms: i64,
) -> bool {
    !policy.is_replacing(archive)
        && !policy.is_recovering(archive)
        && !policy.is_erasing(archive)
        && !is_recent(
            Some(archive.claimed_ms),
            2 * periods.trust_ms,
            TimeMs(now_ms),
        )
}

/// What the collector does with a partition that needs no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disposal {
    /// Record that no later point has the partition.
    Close,
    /// Give up the manifest.
    Clear,
    /// Give up the objects of a restore that has not created its topic.
    Abandon,
    /// Delete all objects, and then the state in the metadata.
    Delete,
    /// Commit a manifest without the objects that have expired.
    Trim,
    /// Only audit the objects from time to time.
    Keep,
}

/// `idle_ms` is for how long the partition has needed no leader.
pub(crate) fn disposal(
    archive: &PartitionArchive,
    policy: &Policy,
    is_borrowed: bool,
    idle_ms: i64,
    periods: Periods,
) -> Disposal {
    let is_purging = policy.is_purging(archive);
    let is_delay_over = is_purging || idle_ms >= periods.deletion_delay_ms;
    match archive.state {
        ArchiveState::Open => Disposal::Close,
        _ if is_borrowed || archive.tier_offsets().is_some() => Disposal::Keep,
        ArchiveState::Borrowed { .. } => Disposal::Keep,
        ArchiveState::Empty => Disposal::Delete,
        _ if policy.is_erasing(archive) => Disposal::Clear,
        _ if policy.is_recovering(archive) => Disposal::Trim,
        _ if policy.horizon_ms.is_none() && is_delay_over => Disposal::Clear,
        _ if is_purging || policy.is_replacing(archive) => Disposal::Trim,
        _ if policy.has_expired(archive, periods.deletion_delay_ms) => Disposal::Trim,
        ArchiveState::Closed { .. } => Disposal::Keep,
    }
}

/// What a broker knows of a partition besides its state in the metadata.
#[derive(Clone, Copy, Debug)]
pub struct Holder {
    /// The log start offset of its replica, or 0 if it has none.
    pub log_start_offset: i64,
    /// It has compared the manifest with the points of the unverified times, and can add nothing.
    pub has_backfilled: bool,
    /// When the bucket was last replaced.
    pub replaced_ms: i64,
}

/// Whether a broker may discard a removal, because an upload has seen it and has found the bucket
/// intact, and because the bucket has every point that the removal could restore.
///
/// Guards A-7.
pub fn is_released(archive: &PartitionArchive, holder: Holder, removal: &Removal) -> bool {
    let contents = &archive.contents;
    let is_intact = archive.state != ArchiveState::Empty
        && archive.lost_objects == 0
        && contents.sequence >= holder.replaced_ms
        && (archive.unverified.is_empty() || holder.has_backfilled);
    if !is_intact {
        return false;
    }
    if removal.kind != RemovalKind::Deleted {
        return archive.window_ms > 0 && removal.time_ms + CLOCK_SKEW_MS <= contents.captured_ms;
    }
    let end = removal.offsets.end;
    let log_start = holder.log_start_offset.max(archive.tier.offsets.start);
    let is_evicted = log_start < end && end <= archive.tier.offsets.end;
    let is_seen = end <= contents.start_offset;
    !archive.is_stale && end <= contents.end_offset && (is_evicted || is_seen)
}

/// The end of the first `objects` that retention deletes: those whose records are all older than
/// `oldest_ms`, or that fit into the bytes by which the log is too large.
pub(crate) fn retention_end(objects: &[Object], oldest_ms: i64, mut excess: u64) -> Option<i64> {
    let mut end = None;
    for object in objects {
        if object.max_timestamp >= oldest_ms && object.bytes > excess {
            break;
        }
        excess = excess.saturating_sub(object.bytes);
        end = Some(object.offsets.end);
    }
    end
}
