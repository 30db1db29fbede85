//! Uploads the objects of one partition, and drafts the manifest and the state that commit them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use tarn_archive::{ArchiveError, Manifest, ObjectId, PartitionFolder, Upload, Uploaded};
use tarn_log::{Generation, LogError};
use tarn_metadata::Image;
use tarn_metadata::archive::{
    ArchiveState, Contents, DURABLE_ARCHIVE_FORMAT, PartitionArchive, Tier,
};
use tarn_mirror_model::task::blocking;
use tarn_replica::Partition;
use tarn_types::{LeaderEpoch, NodeId, now_ms};
use tarn_wire::{Str, Uuid};
use tracing::{error, warn};

use crate::audit::{is_loss, newest_manifest};
use crate::observe;
use crate::remote::{TieringError, manifest_id};
use crate::schedule::{Policy, retention_end};
use crate::service::Service;

/// The metadata has the newest leader epochs of the remote part.
const TIER_EPOCHS_MAX: usize = 256;

/// A partition as it was when its leader decided to act.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub partition: Arc<Partition>,
    pub epoch: LeaderEpoch,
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
    /// Another manifest, which is committed before it is compared with the log.
    Adopted(Manifest),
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
        // A purge deletes the objects of a first upload, and then leaves no trace in the state.
        let is_purged = self.base.state == ArchiveState::Empty
            && image.purge(next.key.topic_id) != self.policy.purge;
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

    async fn find_base(
        &self,
        service: &Service,
        folder: &PartitionFolder,
    ) -> Result<Base, TieringError> {
        let Some(id) = manifest_id(&self.base) else {
            return Ok(Base::Committed(Manifest::default()));
        };
        let committed = match folder.manifest(id).await {
            Ok(manifest) if !self.has_gap => return Ok(Base::Committed(manifest)),
            Err(error) if !is_loss(&error) => return Err(error.into()),
            committed => committed,
        };
        service.check_marker().await?;
        if let Some((newest_id, newest)) = newest_manifest(folder).await? {
            let remote = self.remote_offsets(&newest);
            let is_better = self.policy.may_adopt(&self.base, newest_id.sequence);
            if is_better && newest.end_from(remote.start) >= remote.end {
                warn!(partition = ?self.partition, "continuing from the bucket's newest manifest");
                return Ok(Base::Adopted(newest));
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
            let manifest = Manifest::of_lost(remote, &self.base.tier.epochs, now_ms());
            return Ok(Base::Committed(manifest));
        }
        Err(TieringError::ManifestLost(error))
    }

    /// Readers get only those offsets of an adopted manifest that are not on disk.
    fn adopt(&self, id: ObjectId, manifest: Manifest) -> Draft {
        let remote = self.remote_offsets(&manifest);
        let mut next = PartitionArchive::clone(&self.base);
        next.contents = contents(id, &manifest, remote.end);
        next.contents.captured_ms = manifest.captured_ms.min(self.base.contents.captured_ms);
        if self.base.tier_offsets().is_some() {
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
            Base::Adopted(manifest) => return Ok(self.adopt(id, manifest)),
        };
        let log = self.partition.log();
        if log.has_remote_part() && service.replicas.applies_retention(&self.partition) {
            self.apply_retention(&manifest).await?;
        }
        let before = manifest.ids();
        let generation = log.generation();
        let upload = Upload {
            buffers: service.buffers.clone(),
            folder: folder.clone(),
            log: log.clone(),
            sequence: id.sequence,
            keeps_history: self.policy.horizon_ms.is_some(),
            erases_below: self.erases_below,
            replaces: self.base.is_stale,
            bytes_max: if self.policy.uploads(&self.base) {
                bytes_max
            } else {
                0
            },
            now_ms: now_ms(),
        };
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
        let mut next = self.next_state(id, &uploaded, upload.now_ms)?;
        let image = service.controller.image();
        if image.allows_format(DURABLE_ARCHIVE_FORMAT) {
            self.add_hints(&mut next, &uploaded.manifest).await?;
        }
        let objects = lost.intersection(&kept).count();
        next.lost_objects = service.storable(objects);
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

    /// Sets the fields that format 4 lacks.
    async fn add_hints(
        &self,
        next: &mut PartitionArchive,
        manifest: &Manifest,
    ) -> Result<(), LogError> {
        let is_replacing = self.policy.is_replacing(&self.base);
        let uploaded_before = if is_replacing {
            0
        } else {
            self.base.contents.end_offset
        };
        let start = manifest.start_offset();
        if next.skipped_offset > start || !manifest.covers(uploaded_before..start) {
            next.skipped_offset = start;
        }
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
            true if uploaded.is_compared => end,
            true => end.min(base.tier.offsets.end),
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
            ..*base
        })
    }
}
