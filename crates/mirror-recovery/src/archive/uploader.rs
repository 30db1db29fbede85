//! Uploads the partitions that this broker leads, in rounds: objects, then manifests, then one
//! commit in the metadata log, and only then deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use tarn_archive::{
    ArchiveError, ArchiveFolder, Manifest, OBJECT_BYTES, ObjectId, PartitionFolder, Upload,
    UploadBuffers, Uploaded,
};
use tarn_client::Backoff;
use tarn_log::{Generation, LogError, PartitionLog};
use tarn_metadata::Image;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::replicas::shortens_tier_early;
use tarn_mirror_model::task::{Task, blocking};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages::ArchiveRecord;
use tarn_wire::messages::archive_record::TierEpoch;
use tarn_wire::{Str, Uuid};
use tracing::warn;

use super::Archive;
use super::due::{Job, Tracked};
use super::remote::{self, Remote, borrowed_topics, key_of, manifest_id};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// How long the buffers stay allocated after an upload.
const BUFFERS_KEPT: Duration = Duration::from_secs(10);
/// The first and the longest pause after a round that has failed.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));
/// A round is small, because nothing is deleted from disk before its end.
const ROUND_BYTES: u64 = 256 << 20;
const ROUND_PARTITIONS_MAX: usize = 512;
const PARTITIONS_AT_ONCE: usize = 16;
/// The metadata has the newest leader epochs of the remote part.
const TIER_EPOCHS_MAX: usize = 256;

/// For reports.
#[derive(Debug, Default)]
pub(super) struct UploadStatus {
    /// By mirror, the age of the oldest change that is not uploaded, at the time beside it.
    pub lags: BTreeMap<Str, (Duration, Instant)>,
    /// The last error of each partition whose uploads fail, and the time of the first.
    pub failures: BTreeMap<TopicIdPartition, (Str, String, Instant)>,
}

/// A manifest that is stored but not committed.
struct Prepared {
    job: Job,
    folder: PartitionFolder,
    record: ArchiveRecord,
    id: ObjectId,
    kept: BTreeSet<ObjectId>,
    released: Vec<ObjectId>,
    /// The generation of the log that it matches.
    compared: Option<Generation>,
    has_progress: bool,
}

/// The offset below which retention deletes the remote records of `log`.
fn retention_start(log: &PartitionLog, manifest: &Manifest, now_ms: i64) -> i64 {
    let (config, mut start) = (log.config(), log.log_start_offset());
    let kept = u64::try_from(config.retention_bytes).unwrap_or(u64::MAX);
    let (objects, local_start) = (manifest.contiguous_from(start), log.local_start_offset());
    let uploaded = objects.last().map_or(start, |it| it.offsets.end);
    let size = objects.iter().map(|it| it.bytes).sum::<u64>() + log.local_bytes_from(uploaded);
    let mut excess = size.saturating_sub(kept);
    for object in objects {
        let is_old = (0..now_ms - object.max_timestamp).contains(&config.retention_ms);
        if start >= local_start || !(is_old || excess >= object.bytes) {
            break;
        }
        excess = excess.saturating_sub(object.bytes);
        start = object.offsets.end.min(local_start);
    }
    start
}

/// The record that commits an upload.
fn record_of(
    job: &Job,
    id: ObjectId,
    uploaded: &Uploaded,
    now_ms: i64,
) -> Result<ArchiveRecord, LogError> {
    let (log, old, manifest) = (job.partition.log(), &job.record, &uploaded.manifest);
    let (local_start, start_offset) = (log.local_start_offset(), log.log_start_offset());
    let objects = manifest.contiguous_from(start_offset);
    let contiguous = objects.last().map_or(start_offset, |it| it.offsets.end);
    if contiguous < local_start {
        return Err(
            ArchiveError::Missing(format!("the object with offset {contiguous}").into()).into(),
        );
    }
    let tier_end_offset = match job.is_tiered || start_offset < local_start {
        true if uploaded.is_compared => contiguous,
        true => contiguous.min(old.tier_end_offset),
        false => 0,
    };
    let epochs = Manifest::epochs(if tier_end_offset > 0 { objects } else { &[] });
    let epochs = epochs[epochs.len().saturating_sub(TIER_EPOCHS_MAX)..].iter();
    let removed_ms = manifest.removed.iter().map(|it| it.times.end).min();
    let is_open =
        job.is_archived || (old.closed_ms == 0 && job.window_ms > 0 && !uploaded.is_complete);
    Ok(ArchiveRecord {
        topic_id: job.key.topic_id,
        partition_id: job.key.partition,
        is_stale: old.is_stale && !uploaded.is_compared,
        version: old.version + 1,
        mirror_name: job.mirror.clone(),
        manifest_sequence: id.sequence,
        manifest_id: Uuid(id.random),
        start_offset,
        manifest_start_offset: uploaded.log_start_offset,
        end_offset: uploaded.end_offset,
        bytes: manifest.bytes().cast_signed(),
        captured_ms: manifest.captured_ms,
        window_ms: job.window_ms,
        expiry_ms: removed_ms.map_or(0, |it| it.saturating_add(job.window_ms)),
        closed_ms: match old.closed_ms {
            _ if is_open => 0,
            0 => now_ms,
            closed_ms => closed_ms,
        },
        purged_ms: old.purged_ms,
        tier_end_offset,
        tier_bytes: objects.iter().map(|it| it.bytes.cast_signed()).sum(),
        tier_timestamp_ms: objects.first().map_or(now_ms, |it| it.max_timestamp),
        tier_epochs: Vec::from_iter(epochs.map(|it| TierEpoch {
            leader_epoch: it.epoch.0,
            start_offset: it.start_offset,
            ..Default::default()
        })),
        ..Default::default()
    })
}

/// The record to commit, unless the leader or the log has changed since the upload began.
///
/// Guards A-3.
fn if_unchanged(
    image: &Image,
    leader: NodeId,
    job: &Job,
    new: &ArchiveRecord,
) -> Option<ArchiveRecord> {
    let partition = image.partition_by_id(&job.key.topic_id, job.key.partition)?;
    let current = image.archive(job.key).cloned().unwrap_or_default();
    let is_same = (partition.leader, partition.leader_epoch) == (leader, job.epoch)
        && (current.version, current.manifest_id) == (job.record.version, job.record.manifest_id)
        && !shortens_tier_early(&job.partition, image);
    // DeleteRecords may have been acknowledged in the meantime.
    let raised = Some(current.start_offset).filter(|it| *it > job.record.start_offset);
    is_same.then(|| ArchiveRecord {
        start_offset: new.start_offset.max(raised.unwrap_or(0)),
        ..new.clone()
    })
}

struct Uploader {
    archive: Arc<Archive>,
    remote: Arc<Remote>,
    buffers: Arc<UploadBuffers>,
    tracked: BTreeMap<TopicIdPartition, Tracked>,
    /// `None` until this broker has seen the marker, and after an error.
    folder: Option<ArchiveFolder>,
}

pub(super) async fn run(archive: Arc<Archive>, remote: Arc<Remote>, task: Task) {
    let mut uploader = Uploader {
        archive,
        remote,
        buffers: UploadBuffers::new(OBJECT_BYTES),
        tracked: BTreeMap::new(),
        folder: None,
    };
    let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
    let mut last_upload = Instant::now();
    loop {
        let round = uploader.round().await;
        let pause = match round {
            Ok(true) => Duration::ZERO,
            Ok(false) => CHECK_EVERY,
            Err(_) => backoff.next_wait(),
        };
        match &round {
            Ok(_) => backoff = Backoff::new(BACKOFF.0, BACKOFF.1),
            Err(error) if task.failure().is_none() => warn!(%error, "cannot upload to the bucket"),
            Err(_) => {}
        }
        task.report(round.err());
        if pause.is_zero() {
            last_upload = Instant::now();
        } else {
            if last_upload.elapsed() > BUFFERS_KEPT {
                uploader.buffers.release();
            }
            task.idle(tokio::time::sleep(pause)).await;
        }
    }
}

impl Uploader {
    /// Returns whether there was anything to upload.
    async fn round(&mut self) -> Result<bool, MirrorError> {
        let (archive, mut tracked) = (self.archive.clone(), std::mem::take(&mut self.tracked));
        let (broker, interval) = (
            archive.broker.clone(),
            remote::upload_interval(&archive.broker),
        );
        let found = blocking(move || (archive.find_due(&mut tracked, interval), tracked)).await;
        let (due, now) = (found.0, Instant::now());
        self.tracked = found.1;
        {
            let mut status = self.archive.uploads.lock();
            status.lags = due.lags.into_iter().map(|it| (it.0, (it.1, now))).collect();
            status
                .failures
                .retain(|key, _| self.tracked.contains_key(key));
        }
        if !due.starts.is_empty() {
            let raise = move |image: &Image| {
                Vec::from_iter(
                    due.starts
                        .iter()
                        .filter_map(|it| image.raise_tier_start(it.0, it.1)),
                )
            };
            remote::commit(&broker, raise).await?;
        }
        if due.jobs.is_empty() {
            return Ok(false);
        }
        let folder = match self.folder.take() {
            Some(folder) => Ok(folder),
            None => self.remote.open(&broker).await,
        };
        let fail_all = |error: &MirrorError| {
            for job in &due.jobs {
                self.note_failure(job, error);
            }
        };
        let folder = folder.inspect_err(fail_all)?;
        let prepared = self.prepare_all(&folder, due.jobs).await;
        let all_succeeded = self.commit(prepared.0, interval).await? && prepared.1;
        self.folder = all_succeeded.then_some(folder);
        Ok(true)
    }

    /// Also returns whether all have succeeded.
    async fn prepare_all(
        &mut self,
        folder: &ArchiveFolder,
        jobs: Vec<Job>,
    ) -> (Vec<Prepared>, bool) {
        let (mut bytes, mut selected) = (0, Vec::new());
        for job in jobs.into_iter().take(ROUND_PARTITIONS_MAX) {
            if bytes >= ROUND_BYTES {
                break;
            }
            bytes += job.bytes;
            let (archive, buffers) = (self.archive.clone(), self.buffers.clone());
            let folder = folder.partition(job.key);
            selected.push(async move { (prepare(&archive, buffers, folder, &job).await, job) });
        }
        let mut results = stream::iter(selected).buffer_unordered(PARTITIONS_AT_ONCE);
        let (mut prepared, mut failures) = (Vec::new(), 0);
        // So many failures mean that the bucket is down.
        while failures < PARTITIONS_AT_ONCE
            && let Some((result, job)) = results.next().await
        {
            match result {
                Ok(it) => prepared.push(it),
                Err(error) => {
                    failures += 1;
                    self.failed(&job, &error);
                }
            }
        }
        (prepared, failures == 0)
    }

    /// Returns since when the partition's uploads fail.
    fn note_failure(&self, job: &Job, error: &dyn Display) -> Instant {
        let mut status = self.archive.uploads.lock();
        // The reader may lack the permission to see the topic's name.
        let (id, index) = (job.key.topic_id, job.key.partition);
        let text = format!("partition {index} of topic ID {id}: {error}");
        let since = status
            .failures
            .get(&job.key)
            .map_or_else(Instant::now, |it| it.2);
        status
            .failures
            .insert(job.key, (job.mirror.clone(), text, since));
        since
    }

    fn failed(&mut self, job: &Job, error: &ArchiveError) {
        let (since, now) = (self.note_failure(job, error), Instant::now());
        if let Some(tracked) = self.tracked.get_mut(&job.key) {
            tracked.not_before = Some(now + (now - since).clamp(BACKOFF.0, BACKOFF.1));
            (tracked.last_attempt, tracked.is_swept) = (Some(now), false);
        }
    }

    /// Commits, and deletes what that has released. Returns whether all deletions have succeeded.
    async fn commit(
        &mut self,
        mut prepared: Vec<Prepared>,
        interval: Duration,
    ) -> Result<bool, MirrorError> {
        let (broker, now) = (self.archive.broker.clone(), Instant::now());
        let wanted = Vec::from_iter(
            prepared
                .iter()
                .map(|it| (it.job.clone(), it.record.clone())),
        );
        let mut were_swept = BTreeSet::new();
        for (job, _) in &wanted {
            let tracked = self.tracked.entry(job.key).or_default();
            were_swept.extend(std::mem::take(&mut tracked.is_swept).then_some(job.key));
            (tracked.last_attempt, tracked.not_before) = (Some(now), Some(now + BACKOFF.0));
        }
        let id = broker.id();
        let decide = move |image: &Image| {
            Vec::from_iter(
                wanted
                    .iter()
                    .filter_map(|it| if_unchanged(image, id, &it.0, &it.1)),
            )
        };
        let committed = remote::commit(&broker, decide).await?;
        let (image, mut progress) = (broker.image(), broker.replicas.progress());
        let in_force = progress.wait_for(|it| it.in_force >= image.offset()).await;
        in_force.map(drop).map_err(unavailable)?;
        let committed = BTreeSet::from_iter(committed.iter().map(key_of));
        prepared.retain(|it| committed.contains(&it.job.key));
        let borrowed = borrowed_topics(&image);
        let releases = prepared.into_iter().map(|it| {
            let is_borrowed = borrowed.contains(&it.job.key.topic_id);
            let is_swept = were_swept.contains(&it.job.key);
            release(it, is_borrowed, is_swept)
        });
        let releases = stream::iter(Vec::from_iter(releases)).buffer_unordered(PARTITIONS_AT_ONCE);
        let (mut purged, mut all_succeeded) = (Vec::new(), true);
        for (it, result) in releases.collect::<Vec<_>>().await {
            let tracked = self.tracked.entry(it.job.key).or_default();
            tracked.compared = it
                .compared
                .map(|generation| (it.record.version, generation));
            tracked.is_swept = matches!(result, Ok(true));
            let is_erased = it.job.is_purging() && tracked.is_swept && it.compared.is_some();
            purged.extend(is_erased.then_some((it.job.key, it.job.purged_ms)));
            tracked.not_before =
                (!it.has_progress && !is_erased).then(|| now + interval.min(BACKOFF.1));
            if it.record.captured_ms > it.job.record.captured_ms {
                tracked.changed_since = None;
            }
            match result {
                Ok(_) => drop(self.archive.uploads.lock().failures.remove(&it.job.key)),
                Err(error) => {
                    all_succeeded = false;
                    self.failed(&it.job, &error);
                }
            }
        }
        if !purged.is_empty() {
            remote::commit(&broker, move |image| mark_purged(image, &purged)).await?;
        }
        Ok(all_succeeded)
    }
}

fn mark_purged(image: &Image, purged: &[(TopicIdPartition, i64)]) -> Vec<ArchiveRecord> {
    let mark = |&(key, purged_ms): &(TopicIdPartition, i64)| {
        Some(ArchiveRecord {
            purged_ms,
            ..ArchiveRecord::clone(image.archive(key)?)
        })
    };
    purged.iter().filter_map(mark).collect()
}

/// Deletes what a commit has released. The result says whether no garbage is left.
async fn release(
    it: Prepared,
    is_borrowed: bool,
    is_swept: bool,
) -> (Prepared, Result<bool, ArchiveError>) {
    let before = Vec::from_iter(manifest_id(&it.job.record));
    let result = if is_borrowed {
        Ok(())
    } else if is_swept && !it.job.is_purging() {
        it.folder.release(&before, &it.released).await
    } else {
        it.folder.sweep(it.id, &it.kept).await
    };
    (it, result.map(|()| !is_borrowed))
}

/// The committed manifest. After a purge or the topic's deletion, one that is lost is not needed,
/// unless it has the only copy of a part of the log.
async fn committed_manifest(folder: &PartitionFolder, job: &Job) -> Result<Manifest, ArchiveError> {
    let Some(id) = manifest_id(&job.record) else {
        return Ok(Manifest::default());
    };
    match folder.manifest(id).await {
        Err(ArchiveError::Missing(_) | ArchiveError::Corrupt { .. })
            if (job.is_purging() || job.record.is_stale)
                && !job.partition.log().has_remote_part() =>
        {
            Ok(Manifest::default())
        }
        manifest => manifest,
    }
}

/// Uploads the objects and the manifest of one partition.
async fn prepare(
    archive: &Archive,
    buffers: Arc<UploadBuffers>,
    folder: PartitionFolder,
    job: &Job,
) -> Result<Prepared, ArchiveError> {
    let manifest = committed_manifest(&folder, job).await?;
    let (log, now_ms) = (job.partition.log(), archive.broker.now_ms());
    if log.has_remote_part() && archive.broker.replicas.applies_retention(&job.partition) {
        let (log, start) = (log.clone(), retention_start(log, &manifest, now_ms));
        blocking(move || log.advance_log_start(start)).await?;
    }
    // The time tells its objects from those of a record that was removed.
    let sequence = match job.record.manifest_sequence {
        0 => now_ms,
        sequence => sequence + 1,
    };
    let (before, generation, id) = (manifest.ids(), log.generation(), ObjectId::new(sequence));
    let upload = Upload {
        buffers,
        folder: folder.clone(),
        log: log.clone(),
        sequence,
        keeps_history: job.window_ms > 0 && !job.is_purging(),
        erases: job.is_purging(),
        replaces: job.record.is_stale,
        bytes_max: if job.uploads() { ROUND_BYTES } else { 0 },
        now_ms,
    };
    let mut uploaded = upload.run(manifest).await?;
    uploaded.manifest.expire(match upload.keeps_history {
        true => now_ms.saturating_sub(job.window_ms),
        false => i64::MAX,
    });
    let (kept, record) = (
        uploaded.manifest.ids(),
        record_of(job, id, &uploaded, now_ms)?,
    );
    folder.put_manifest(id, &uploaded.manifest).await?;
    let all = before.iter().chain(&uploaded.written);
    Ok(Prepared {
        released: all.filter(|it| !kept.contains(it)).copied().collect(),
        compared: uploaded.is_compared.then_some(generation),
        has_progress: kept != before || record.tier_end_offset != job.record.tier_end_offset,
        job: job.clone(),
        folder,
        record,
        id,
        kept,
    })
}
