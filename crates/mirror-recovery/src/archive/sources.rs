//! Finds a partition as it was at a point, on this broker's disks and in the bucket.
//!
//! Guards A-4: what is found is compared with the point, so a restore is exact or fails.

use std::sync::Arc;
use std::time::Duration;

use tarn_archive::point::PointPartition;
use tarn_archive::{ArchiveError, Manifest, Object, Restorable};
use tarn_log::{LogDirState, LogError, LogKey, LogView, PartitionLog};
use tarn_tiering::{TieringError, manifest_id};
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition};

use super::Archive;
use super::catalog::LoadedPoint;

/// The end of a partition's point, from one log directory.
#[derive(Debug)]
pub(super) struct LocalSource {
    pub dir: Arc<LogDirState>,
    pub view: LogView,
    /// It has the point's offsets from this one on.
    pub start_offset: i64,
}

/// Why a source does not have a point.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unavailable {
    #[error("offset {0} is not in the archive")]
    Missing(i64),
    #[error("the log has been truncated since the point")]
    Truncated,
    #[error("the log has been compacted since the point")]
    Compacted,
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Tiering(#[from] TieringError),
}

/// The offset from which `view` has the point.
fn check_view(view: &LogView, point: &PointPartition) -> Result<i64, Unavailable> {
    let (start, last) = (
        point.start_offset.max(view.start_offset()),
        point.high_watermark - 1,
    );
    if start >= point.end_offset || view.exact_end_offset() <= last {
        return Err(Unavailable::Missing(point.end_offset - 1));
    }
    // A batch after it means that the cleaner has dropped the last one.
    let batch = view.batch_from(last)?.filter(|it| it.base_offset <= last);
    if batch.is_some_and(|it| it.leader_epoch != point.last_epoch && point.last_epoch >= 0) {
        return Err(Unavailable::Truncated);
    }
    if !point.allows_compaction_to(view.compacted_to()) {
        return Err(Unavailable::Compacted);
    }
    Ok(start)
}

/// The objects with the point's offsets below `end_offset`. If that is its end, they must reach
/// its high watermark.
pub(super) fn objects(
    source: &Restorable,
    time_ms: i64,
    point: &PointPartition,
    end_offset: i64,
) -> Result<Vec<Object>, Unavailable> {
    let is_whole = end_offset == point.end_offset;
    let checked_end = if is_whole {
        point.high_watermark
    } else {
        end_offset
    };
    let found = source.manifest.at(time_ms, point.start_offset..checked_end);
    let mut objects = found.map_err(Unavailable::Missing)?;
    let epoch = objects
        .last()
        .and_then(|it| it.epoch_for_offset(checked_end - 1));
    let is_compacted = objects.iter().any(|it| it.compacted_to > 0);
    // A cleaner can drop the last batches of an epoch, and also all of them.
    let differs =
        |it: LeaderEpoch| it.0 > point.last_epoch || (it.0 < point.last_epoch && !is_compacted);
    if is_whole && point.last_epoch >= 0 && epoch.is_some_and(differs) {
        return Err(Unavailable::Truncated);
    }
    objects.retain(|it| it.offsets.start < end_offset);
    if !objects
        .iter()
        .all(|it| point.allows_compaction_to(it.compacted_to))
    {
        return Err(Unavailable::Compacted);
    }
    source.check_present(&objects)?;
    if let Some(last) = objects.last_mut() {
        last.offsets.end = last.offsets.end.min(end_offset);
    }
    Ok(objects)
}

/// Makes the deleted objects that an extended point needs a part of its time.
fn with_deleted(manifest: Manifest, loaded: &LoadedPoint, key: TopicIdPartition) -> Manifest {
    if let Some(since) = &loaded.since
        && let Some(&log_start) = since.later_starts.get(&key)
    {
        return manifest.undeleted(since.time_ms..loaded.time_ms, log_start);
    }
    manifest
}

impl Archive {
    pub(super) fn live_log(&self, key: TopicIdPartition) -> Option<Arc<PartitionLog>> {
        let partition = self
            .broker
            .replicas
            .partition_by_id(&key.topic_id, key.partition);
        Some(partition.ok()?.log().clone())
    }

    /// The log directory that has the most of a point that is not empty. Blocks on disk.
    pub(super) fn local_source(
        &self,
        key: TopicIdPartition,
        loaded: &LoadedPoint,
        point: &PointPartition,
    ) -> Result<LocalSource, Unavailable> {
        let time_ms = loaded.time_ms;
        let (live, name) = (
            self.live_log(key),
            (key.topic_id.to_string(), key.partition),
        );
        let of_dir = |dir: &Arc<LogDirState>, moved: Option<LogKey>| {
            let live = live.as_ref().filter(|_| moved.is_none());
            let name = moved.as_ref().unwrap_or(&name);
            let view = match live.filter(|it| Arc::ptr_eq(it.dir_state(), dir)) {
                Some(log) if loaded.since.is_some() => {
                    log.view_across_gaps(TimeMs(time_ms), point.start_offset)?
                }
                Some(log) => log.view(TimeMs(time_ms), point.start_offset)?,
                None => LogView::of_deleted(dir, name, TimeMs(time_ms), point.start_offset)?,
            };
            Ok(LocalSource {
                start_offset: check_view(&view, point)?,
                dir: dir.clone(),
                view,
            })
        };
        let rank = |it: &Result<LocalSource, Unavailable>| match it {
            Ok(source) => (0, source.start_offset),
            Err(Unavailable::Missing(_)) => (2, 0),
            Err(_) => (1, 0),
        };
        let mut found = Vec::new();
        for dir in self.online_dirs() {
            found.push(of_dir(dir, None));
            for moved in dir.removals().moved_keys(&name) {
                found.push(of_dir(dir, Some(moved)));
            }
        }
        let best = found.into_iter().min_by_key(rank);
        best.unwrap_or(Err(Unavailable::Missing(point.start_offset)))
    }

    /// What the bucket has of a partition; `None` if it has nothing. Each request is retried for
    /// `limit`.
    pub(super) async fn remote_source(
        &self,
        loaded: &LoadedPoint,
        key: TopicIdPartition,
        limit: Duration,
    ) -> Result<Option<Restorable>, ArchiveError> {
        let image = self.broker.image();
        let archive = image
            .archive(key)
            .filter(|archive| manifest_id(archive).is_some());
        let (folder, committed) = match (&loaded.foreign, &self.remote, archive) {
            (Some(foreign), _, _) => (foreign.partition(key), None),
            (None, Some(remote), Some(archive)) => {
                (remote.partition(&image, archive), manifest_id(archive))
            }
            (None, None, Some(_)) => {
                let text = "it is in a bucket, but archive.url is not set";
                return Err(ArchiveError::Request(text.into()));
            }
            (None, _, None) => return Ok(None),
        };
        let mut source = Restorable::load(&folder, committed, limit).await?;
        source.manifest = with_deleted(source.manifest, loaded, key);
        Ok(Some(source))
    }
}
