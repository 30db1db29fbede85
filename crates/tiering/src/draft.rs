//! Uploads the objects of one partition, and drafts the manifest and the state that commit them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use tarn_archive::{ArchiveError, KnownLog, Manifest, ObjectId, PartitionFolder, Upload, Uploaded};
use tarn_log::{Generation, LogError};
use tarn_metadata::Image;
use tarn_metadata::archive::{ArchiveState, Contents, PartitionArchive, Tier};
use tarn_mirror_model::task::blocking;
use tarn_replica::Partition;
use tarn_types::{LeaderEpoch, NodeId, now_ms};
use tarn_wire::{Str, Uuid};
use tracing::{error, warn};

use crate::audit::{is_loss, newest_manifest};
use crate::error::TieringError;
use crate::observe;
use crate::remote::manifest_id;
use crate::schedule::{Policy, retention_end};
use crate::service::Service;

/// The metadata has the newest leader epochs of the remote part.
const TIER_EPOCHS_MAX: usize = 256;

/// A partition as it was when its leader decided to act.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub partition: Arc<Partition>,
    pub epoch: LeaderEpoch,
    /// Before this time, the replica may have been behind or offline.
    pub leading_since_ms: i64,
    pub base: Arc<PartitionArchive>,
    pub mirror: Str,
    pub policy: Policy,
    /// Whether an upload first replaces lost objects.
    pub verifies: bool,
    /// Whether the bucket may have a newer manifest that reaches the local part.
    pub has_gap: bool,
    /// The log start offset at the time of a full purge that is not complete.
    pub erases_below: Option<i64>,
}

/// An upload whose objects are stored. It is kept until it is committed or outdated, so a failure
/// of the later steps neither repeats work nor adds garbage.
#[derive(Debug)]
pub(crate) struct Draft {
    pub job: Job,
    /// The manifest, until it is stored.
    pub manifest: Option<Manifest>,
    pub next: PartitionArchive,
    /// The generation of the log that the manifest matches.
    pub compared: Option<Generation>,
    /// When the bucket was found to have every object that this broker could upload.
    pub verified_ms: Option<i64>,
    /// The last purge that the manifest follows.
    pub purged_ms: i64,
    pub has_progress: bool,
    /// Why a part of the objects could not be stored.
    pub error: Option<ArchiveError>,
}

/// The manifest on which an upload builds.
enum Base {
    Committed(Manifest),
    /// Another manifest, which is committed before it is compared with the log, and the offsets
    /// that readers get from it.
    Adopted(Manifest, Range<i64>),
}

pub(crate) fn contents(id: ObjectId, manifest: &Manifest, end_offset: i64) -> Contents {
    Contents {
        sequence: id.sequence,
        manifest_id: Uuid(id.random),
        start_offset: manifest.start_offset(),
        end_offset,
        bytes: manifest.bytes().cast_signed(),
        captured_ms: manifest.captured_ms,
        oldest_removal_ms: manifest.removed.iter().map(|object| object.times.end).min(),
    }
}

pub(crate) fn tier(manifest: &Manifest, offsets: Range<i64>) -> Tier {
    let objects = match offsets.is_empty() {
        true => &[],
        false => manifest.contiguous_from(offsets.start),
    };
    let epochs = Manifest::epochs(objects);
    let newest = &epochs[epochs.len().saturating_sub(TIER_EPOCHS_MAX)..];
    Tier {
        offsets,
        timestamps: Vec::new(),
        bytes: objects
            .iter()
            .map(|object| object.bytes.cast_signed())
            .sum(),
        first_timestamp_ms: objects.first().map_or(0, |object| object.max_timestamp),
        epochs: Vec::from_iter(newest.iter().map(|entry| (entry.epoch, entry.start_offset))),
    }
}

impl Job {
    /// The state to commit, unless the leader or the log has changed since the upload began.
    ///
    /// Guards A-3.
    pub(crate) fn commit(
        &self,
        image: &Image,
        leader: NodeId,
        next: &PartitionArchive,
    ) -> Option<PartitionArchive> {
        let assigned = image.partition_by_id(&next.key.topic_id, next.key.partition)?;
        let current = observe::archive_of(image, next.key);
        let is_leader = assigned.leader == leader && assigned.leader_epoch == self.epoch;
        // A purge deletes the objects of a first upload, and then leaves no trace in the state. And
        // a manifest that was captured after a purge counts as erased.
        let is_purged = image.purge(next.key.topic_id) != self.policy.purge;
        if !is_leader || is_purged || observe::awaits_truncation(image, &self.partition, &current) {
            return None;
        }
        let needed_end = current
            .tier
            .offsets
            .end
            .min(self.partition.high_watermark());
        if next.tier.offsets.end < needed_end && observe::awaits_recall(&self.partition, &current) {
            return None;
        }
        current.commit(&self.base, next)
    }

    /// The offsets of the tier that are not on disk, if `manifest` replaces the committed one.
    fn remote_offsets(&self, manifest: &Manifest) -> Range<i64> {
        let local_start = self.partition.log().local_start_offset();
        let start = self
            .base
            .tier_offsets()
            .map_or(local_start, |tier| tier.start);
        start.max(manifest.start_offset()).min(local_start)..local_start
    }

    /// The newest manifest whose commit a recovery of the quorum may have lost.
    async fn find_forgotten(&self, folder: &PartitionFolder) -> Result<Option<Base>, TieringError> {
        let sequences = self.policy.forgotten_sequences(&self.base);
        let Some((_, newest)) = newest_manifest(folder, sequences).await? else {
            return Ok(None);
        };
        let log = self.partition.log();
        let mut remote = self.remote_offsets(&newest);
        let start = newest.start_offset().max(self.base.tier.offsets.start);
        if self.base.tier_offsets().is_none() && start < remote.end && !log.config().compact {
            // The first tier may be forgotten too. The disk does not tell local retention from a
            // deletion, so a deletion that was not uploaded is undone.
            remote.start = start;
        }
        if newest.end_from(remote.start) < remote.end {
            if log.has_remote_part() {
                return Ok(None);
            }
            remote.start = remote.end;
        }
        Ok(Some(Base::Adopted(newest, remote)))
    }

    async fn find_base(
        &self,
        service: &Service,
        folder: &PartitionFolder,
    ) -> Result<Base, TieringError> {
        if let Some(forgotten) = self.find_forgotten(folder).await? {
            return Ok(forgotten);
        }
        let Some(id) = manifest_id(&self.base) else {
            return Ok(Base::Committed(Manifest::default()));
        };
        let committed = match folder.manifest(id).await {
            Ok(manifest) if !self.has_gap => return Ok(Base::Committed(manifest)),
            Err(error) if !is_loss(&error) => return Err(error.into()),
            committed => committed,
        };
        service.check_marker().await?;
        if let Some((newest_id, newest)) = newest_manifest(folder, 0..i64::MAX).await? {
            let remote = self.remote_offsets(&newest);
            let is_better = self.policy.may_adopt(&self.base, newest_id.sequence);
            let is_complete = newest.end_from(remote.start) >= remote.end;
            let is_older = newest_id.sequence < id.sequence;
            let is_given_up = committed.is_err() && self.policy.is_replacing(&self.base);
            if is_given_up && (is_older || !is_complete) {
                let is_own = self.policy.is_predecessor(&self.base, newest_id.sequence);
                return Ok(Base::Committed(self.continue_from(newest, is_own)));
            }
            if is_better && is_complete {
                return Ok(Base::Adopted(newest, remote));
            }
        }
        let error = match committed {
            Ok(manifest) => return Ok(Base::Committed(manifest)),
            Err(error) => error,
        };
        // The manifest may come back, so only a command gives it up.
        let log = self.partition.log();
        let remote = log.log_start_offset()..log.local_start_offset();
        let is_unwanted = self.policy.is_erasing(&self.base) || self.base.is_stale;
        if self.policy.is_replacing(&self.base) || (is_unwanted && remote.is_empty()) {
            warn!(partition = ?self.partition, %error, "uploading the log again");
            let mut manifest = Manifest::of_lost(remote, &self.base.tier.epochs, now_ms());
            // The disk no longer has the earlier states, and a compacted one could pass for them.
            if log.may_be_compacted() {
                manifest.captured_ms = self.base.contents.captured_ms;
            }
            return Ok(Base::Committed(manifest));
        }
        Err(TieringError::ManifestLost(error))
    }

    /// The successor of the lost manifest in a bucket that is behind. Unless `is_own`, a second
    /// writer may have written `manifest`.
    fn continue_from(&self, mut manifest: Manifest, is_own: bool) -> Manifest {
        warn!(partition = ?self.partition, "continuing from a manifest that is behind the log");
        let log = self.partition.log();
        let known = KnownLog {
            remote: log.log_start_offset()..log.local_start_offset(),
            epochs: &self.base.tier.epochs,
            is_comparable: is_own && !log.may_be_compacted(),
            purged_ms: self.policy.purge.through_ms(),
        };
        manifest.continue_with(&known, now_ms());
        // The disk no longer has the states in between, and a compacted one could pass for them.
        if log.may_be_compacted() {
            manifest.captured_ms = manifest.captured_ms.max(self.base.contents.captured_ms);
        }
        manifest
    }

    fn adopt(&self, id: ObjectId, manifest: Manifest, remote: Range<i64>) -> Draft {
        warn!(partition = ?self.partition, "continuing from the bucket's newest manifest");
        let mut next = PartitionArchive::clone(&self.base);
        if next.state == ArchiveState::Empty {
            next.state = ArchiveState::Open;
            next.mirror_name = self.mirror.clone();
            next.window_ms = self.policy.window_ms.unwrap_or(0);
        }
        next.is_stale &= remote.is_empty();
        next.unverified = self.unverified(now_ms());
        next.contents = contents(id, &manifest, remote.end);
        next.contents.captured_ms = manifest.captured_ms.min(self.base.contents.captured_ms);
        if self.base.tier_offsets().is_some() || !remote.is_empty() {
            next.tier = tier(&manifest, remote);
        }
        Draft {
            job: self.clone(),
            manifest: Some(manifest),
            next,
            compared: None,
            verified_ms: None,
            purged_ms: 0,
            has_progress: true,
            error: None,
        }
    }

    /// Raises the log start offset past the remote objects that retention deletes.
    async fn apply_retention(&self, manifest: &Manifest) -> Result<(), LogError> {
        let log = self.partition.log().clone();
        let start = log.log_start_offset();
        let objects = manifest.contiguous_from(start);
        let uploaded_bytes: u64 = objects.iter().map(|object| object.bytes).sum();
        let bytes = uploaded_bytes + log.local_bytes_from(manifest.end_from(start));
        let oldest_ms = observe::oldest_retained_ms(&log, now_ms());
        if let Some(end) = retention_end(objects, oldest_ms, observe::excess_bytes(&log, bytes)) {
            blocking(move || log.advance_log_start(end.min(log.local_start_offset()))).await?;
        }
        Ok(())
    }

    fn upload_of(
        &self,
        service: &Service,
        folder: &PartitionFolder,
        id: ObjectId,
        bytes_max: u64,
    ) -> Upload {
        let uploads = self.policy.uploads(&self.base);
        Upload {
            buffers: service.buffers.clone(),
            folder: folder.clone(),
            log: self.partition.log().clone(),
            sequence: id.sequence,
            keeps_history: self.policy.horizon_ms.is_some(),
            erases_below: self.erases_below,
            replaces: self.base.is_stale,
            bytes_max: if uploads { bytes_max } else { 0 },
            now_ms: now_ms(),
        }
    }

    /// The times up to `now_ms` that are not captured yet, and whose states this replica may lack.
    fn unverified(&self, now_ms: i64) -> Range<i64> {
        if self.policy.horizon_ms.is_none() {
            return 0..0;
        }
        if self.policy.is_replacing(&self.base) {
            return 0..now_ms + 1;
        }
        let lost_ms = self.partition.log().dir_state().removals().lost_ms();
        let last_ms = self.leading_since_ms.max(lost_ms).min(now_ms);
        self.base.contents.captured_ms + 1..last_ms + 1
    }

    /// Uploads about `bytes_max`. `written` gets the name of every object that may be stored.
    pub(crate) async fn upload(
        &self,
        service: &Service,
        folder: &PartitionFolder,
        bytes_max: u64,
        written: &mut Vec<ObjectId>,
    ) -> Result<Draft, TieringError> {
        let id = service.next_manifest_id(&self.base);
        let mut manifest = match self.find_base(service, folder).await? {
            Base::Committed(manifest) => manifest,
            Base::Adopted(manifest, remote) => return Ok(self.adopt(id, manifest, remote)),
        };
        let log = self.partition.log();
        if log.has_remote_part() && service.replicas.applies_retention(&self.partition) {
            self.apply_retention(&manifest).await?;
        }
        let before = manifest.ids();
        let generation = log.generation();
        let upload = self.upload_of(service, folder, id, bytes_max);
        let mut lost = BTreeSet::new();
        if self.verifies && !before.is_empty() {
            lost = manifest.lost(&folder.object_sizes().await?);
        }
        if !lost.is_empty() {
            upload.repair(&mut manifest, &mut lost, written).await?;
        }
        // The states from before a purge are not uploaded.
        let purged_ms = self.policy.purge.through_ms().min(upload.now_ms);
        manifest.captured_ms = manifest.captured_ms.max(purged_ms);
        let mut uploaded = upload.run(manifest, written).await?;
        let horizon_ms = self.policy.horizon_ms.unwrap_or(i64::MAX);
        uploaded.manifest.expire(horizon_ms);
        let kept = uploaded.manifest.ids();
        // The commit also releases what the log has deleted since the upload was scheduled.
        let has_deleted = uploaded.manifest.start_offset() > self.base.contents.start_offset;
        if has_deleted && upload.keeps_history && !self.verifies {
            lost = uploaded.manifest.lost(&folder.object_sizes().await?);
        }
        let mut next = self.next_state(id, &uploaded, upload.now_ms)?;
        next.unverified = self.unverified(upload.now_ms);
        self.add_timestamps(&mut next, &uploaded.manifest).await?;
        let objects = lost.intersection(&kept).count();
        next.lost_objects = i32::try_from(objects).unwrap_or(i32::MAX);
        if objects > self.base.lost_objects as usize {
            error!(partition = ?self.partition, objects, "the bucket has lost objects");
        }
        let is_purged = purged_ms == self.policy.purge.through_ms() && !uploaded.is_stale;
        Ok(Draft {
            job: self.clone(),
            compared: uploaded.is_compared.then_some(generation),
            verified_ms: self.verifies.then(now_ms),
            purged_ms: if is_purged { purged_ms } else { 0 },
            has_progress: kept != before || next.tier.offsets != self.base.tier.offsets,
            manifest: Some(uploaded.manifest),
            next,
            error: uploaded.error,
        })
    }

    async fn add_timestamps(
        &self,
        next: &mut PartitionArchive,
        manifest: &Manifest,
    ) -> Result<(), LogError> {
        if next.tier_offsets().is_none() {
            return Ok(());
        }
        let log = self.partition.log().clone();
        let local_start = log.local_start_offset();
        let remote = manifest
            .current
            .iter()
            .filter(|object| object.offsets.start < local_start);
        let remote_max = remote.map(|object| object.max_timestamp).fold(-1, i64::max);
        let bounds = blocking(move || log.timestamp_bounds(remote_max)).await?;
        let pairs = bounds
            .iter()
            .map(|bound| (bound.end_offset, bound.max_timestamp));
        next.tier.timestamps = pairs.collect();
        Ok(())
    }

    fn next_state(
        &self,
        id: ObjectId,
        uploaded: &Uploaded,
        now_ms: i64,
    ) -> Result<PartitionArchive, TieringError> {
        let base = &*self.base;
        let log = self.partition.log();
        let local_start = log.local_start_offset();
        let start = log.log_start_offset();
        let end = uploaded.manifest.end_from(start);
        if end < local_start {
            return Err(TieringError::Incomplete(end));
        }
        let tier_end = match self.policy.is_tiered || start < local_start {
            true => uploaded.tier_end(&base.tier.offsets, start),
            false => 0,
        };
        let has_points = self.policy.horizon_ms.is_some();
        let state = match base.state {
            _ if self.policy.window_ms.is_some() => ArchiveState::Open,
            ArchiveState::Open if has_points && !uploaded.is_complete => ArchiveState::Open,
            ArchiveState::Closed { .. } => base.state,
            _ => ArchiveState::Closed { since_ms: now_ms },
        };
        let last_window_ms = if has_points { base.window_ms } else { 0 };
        Ok(PartitionArchive {
            state,
            is_stale: uploaded.is_stale,
            mirror_name: self.mirror.clone(),
            window_ms: self.policy.window_ms.unwrap_or(last_window_ms),
            contents: contents(id, &uploaded.manifest, uploaded.end_offset),
            tier: tier(&uploaded.manifest, start..tier_end),
            ..base.clone()
        })
    }
}
