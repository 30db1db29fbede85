//! Finds a partition as it was at a point, on this broker's disks and in the bucket.
//!
//! Guards A-4: what is found is compared with the point, so a restore is exact or fails.

use std::sync::Arc;
use std::time::Duration;

use tarn_archive::point::PointPartition;
use tarn_archive::{ArchiveError, Manifest, Object, PartitionFolder};
use tarn_log::{LogDirState, LogError, LogView, PartitionLog};
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition};

use super::Archive;
use super::catalog::LoadedPoint;
use super::remote::manifest_id;

const MANIFEST_ATTEMPTS_MAX: u32 = 3;
const MANIFEST_RETRY_AFTER: Duration = Duration::from_millis(100);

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
    manifest: &Manifest,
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
    let found = manifest.at(time_ms, point.start_offset..checked_end);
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
    Ok(objects)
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
        time_ms: i64,
        point: &PointPartition,
    ) -> Result<LocalSource, Unavailable> {
        let (live, name) = (
            self.live_log(key),
            (key.topic_id.to_string(), key.partition),
        );
        let of_dir = |dir: &Arc<LogDirState>| {
            let view = match live.as_ref().filter(|it| Arc::ptr_eq(it.dir_state(), dir)) {
                Some(log) => log.view(TimeMs(time_ms), point.start_offset)?,
                None => LogView::of_deleted(dir, &name, TimeMs(time_ms), point.start_offset)?,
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
        let best = self.online_dirs().map(of_dir).min_by_key(rank);
        best.unwrap_or(Err(Unavailable::Missing(point.start_offset)))
    }

    /// What the bucket has of a partition; `None` if it has nothing.
    pub(super) async fn remote_source(
        &self,
        loaded: &LoadedPoint,
        key: TopicIdPartition,
    ) -> Result<Option<(PartitionFolder, Manifest)>, ArchiveError> {
        let mut attempts = 0;
        loop {
            let (folder, manifest) = match (&loaded.foreign, &self.remote) {
                (Some(foreign), _) => {
                    let folder = foreign.partition(key);
                    let manifest = folder.newest_manifest().await;
                    (folder, manifest)
                }
                (None, Some(remote)) => {
                    let image = self.broker.image();
                    let record = image.archive(key);
                    let Some((record, id)) = record.and_then(|it| Some((it, manifest_id(it)?)))
                    else {
                        return Ok(None);
                    };
                    let folder = remote.partition(&image, record);
                    let manifest = folder.manifest(id).await;
                    (folder, manifest)
                }
                (None, None) if self.broker.image().archive(key).is_some() => {
                    let text = "it is in a bucket, but archive.url is not set";
                    return Err(ArchiveError::Request(text.into()));
                }
                (None, None) => return Ok(None),
            };
            attempts += 1;
            match manifest {
                // An upload may just have replaced it.
                Err(ArchiveError::Missing(_)) if attempts < MANIFEST_ATTEMPTS_MAX => {
                    tokio::time::sleep(MANIFEST_RETRY_AFTER).await;
                }
                manifest => return Ok(Some((folder, manifest?))),
            }
        }
    }
}
