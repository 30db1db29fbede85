//! Finds a partition as it was at a point, on this broker's disks and in the bucket.
//!
//! Guards A-4: what is found is compared with the point, so a restore is exact or fails.

use std::sync::Arc;
use std::time::Duration;

use tarn_archive::point::PointPartition;
use tarn_archive::{ArchiveError, Manifest, Object, Restorable, Undeletion};
use tarn_log::{LogDirState, LogError, LogKey, LogView, PartitionLog};
use tarn_tiering::{TieringError, manifest_id};
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition};

use super::catalog::LoadedPoint;
use super::{Archive, deleted_topics};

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

/// Whether a disk has every removal of a log after `time_ms`. The oldest one always leaves first.
fn has_removals_since(time_ms: i64, oldest_ms: Option<i64>, given_up_ms: i64) -> bool {
    given_up_ms <= time_ms || oldest_ms.is_some_and(|oldest_ms| oldest_ms <= time_ms)
}

/// Whether the point has the partition's topic, without `compact` in its `cleanup.policy`.
fn needs_every_record(loaded: &LoadedPoint, key: TopicIdPartition) -> bool {
    let compacts =
        |(name, value): &(String, String)| name == "cleanup.policy" && value.contains("compact");
    let mut topics = loaded.point.topics.iter();
    topics.any(|topic| topic.id == key.topic_id.0 && !topic.configs.iter().any(compacts))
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
    let differs = view.batch_from(last)?.is_some_and(|batch| {
        // A later batch means that a cleaner has dropped the last one.
        let is_later = batch.base_offset > last;
        batch.leader_epoch < point.last_epoch
            || (batch.leader_epoch > point.last_epoch && !is_later)
    });
    if differs && point.last_epoch >= 0 {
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
    let objects = named_objects(&source.manifest, time_ms, point, end_offset)?;
    source.check_present(&objects)?;
    Ok(objects)
}

/// As [`objects`], whether or not the bucket has them.
pub(super) fn named_objects(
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
    if let Some(last) = objects.last_mut() {
        last.offsets.end = last.offsets.end.min(checked_end);
        if last.rules_out(point.high_watermark - 1, LeaderEpoch(point.last_epoch)) {
            return Err(Unavailable::Truncated);
        }
    }
    objects.retain(|it| it.offsets.start < end_offset);
    if !objects
        .iter()
        .all(|it| point.allows_compaction_to(it.compacted_to))
    {
        return Err(Unavailable::Compacted);
    }
    if let Some(last) = objects.last_mut() {
        last.offsets.end = last.offsets.end.min(end_offset);
    }
    Ok(objects)
}

/// The deletions of a partition that an extended point undoes.
fn undeletion(loaded: &LoadedPoint, key: TopicIdPartition) -> Option<Undeletion> {
    let since = loaded.since.as_ref()?;
    let mut undeletion = Undeletion {
        times: since.time_ms..loaded.time_ms,
        log_start: *since.later_starts.get(&key)?,
        empty_at: since
            .earlier_logs
            .get(&key)
            .filter(|log| log.is_empty())
            .map(|log| log.start),
    };
    if since.ends_at_deletion {
        undeletion.times.end = i64::MAX - 1;
        undeletion.log_start = i64::MAX;
        undeletion.empty_at = None;
    }
    Some(undeletion)
}

impl Archive {
    pub(super) fn live_log(&self, key: TopicIdPartition) -> Option<Arc<PartitionLog>> {
        let partition = self
            .broker
            .replicas
            .partition_by_id(&key.topic_id, key.partition);
        Some(partition.ok()?.log().clone())
    }

    /// The time up to which removals of a partition may have left `dir` before they expired.
    fn given_up_ms(&self, dir: &LogDirState, key: TopicIdPartition, mirror: &str) -> i64 {
        let image = self.broker.image();
        let captured_ms = image
            .archive(key)
            .map_or(0, |archive| archive.contents.captured_ms);
        let discarded_ms = self
            .store
            .with(mirror, |stored| stored.summary.discarded_ms);
        captured_ms.max(discarded_ms).max(dir.removals().lost_ms())
    }

    /// Deleted segments below this offset may have left the disk, because the bucket has them.
    fn released_below(&self, key: TopicIdPartition) -> i64 {
        let image = self.broker.image();
        let archive = image.archive(key);
        archive.map_or(0, |archive| archive.contents.start_offset)
    }

    /// Whether the bucket is known to have a partition as it was at `time_ms`.
    fn is_in_bucket(&self, key: TopicIdPartition, time_ms: i64) -> bool {
        let image = self.broker.image();
        image.archive(key).is_some_and(|archive| {
            (image.bucket_replaced_ms()..=archive.contents.captured_ms).contains(&time_ms)
                && !archive.unverified.contains(&time_ms)
                && archive.lost_objects == 0
        })
    }

    /// Whether [`check_view`] would also accept a later state than the point needs.
    fn needs_all_removals(
        &self,
        view: &LogView,
        key: TopicIdPartition,
        loaded: &LoadedPoint,
    ) -> bool {
        match view.compacted_to() {
            0 => false,
            // All logs that await a repair have this bound.
            i64::MAX => true,
            // The bound guarantees only the latest value of each key.
            _ => needs_every_record(loaded, key) && self.is_in_bucket(key, loaded.time_ms),
        }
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
                    let mut view = log.view_across_gaps(TimeMs(time_ms), point.start_offset)?;
                    if let Some(undeletion) = undeletion(loaded, key)
                        && let Some(offset) = undeletion.empty_at
                        && view.start_offset() <= undeletion.log_start
                        && view.start_offset() > self.released_below(key)
                    {
                        view.skip_from(offset);
                    }
                    view
                }
                Some(log) => log.view(TimeMs(time_ms), point.start_offset)?,
                None if loaded
                    .since
                    .as_ref()
                    .is_some_and(|since| since.ends_at_deletion) =>
                {
                    let time = deleted_topics::last_time(dir, name).unwrap_or(TimeMs(time_ms));
                    LogView::of_deleted(dir, name, time, point.start_offset)?
                }
                None => LogView::of_deleted(dir, name, TimeMs(time_ms), point.start_offset)?,
            };
            let start_offset = check_view(&view, point)?;
            if self.needs_all_removals(&view, key, loaded) {
                let oldest_ms = dir.removals().with(name, |all| Some(all.first()?.time_ms));
                if !has_removals_since(
                    time_ms,
                    oldest_ms,
                    self.given_up_ms(dir, key, &loaded.mirror),
                ) {
                    return Err(Unavailable::Compacted);
                }
            }
            Ok(LocalSource {
                start_offset,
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
        if let Some(undeletion) = undeletion(loaded, key) {
            source.manifest = source.manifest.undeleted(&undeletion);
        }
        Ok(Some(source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_objects_before_a_local_part_have_no_higher_epoch_than_the_point() {
        let epochs = [(LeaderEpoch(3), 0), (LeaderEpoch(7), 50)];
        let manifest = Manifest::of_lost(0..100, &epochs, 0);
        for (last_epoch, local_start, expected) in [
            (4, 50, true),
            (4, 51, false),
            (7, 80, true),
            (8, 80, true),
            (7, 100, true),
            (8, 100, false),
        ] {
            let point = PointPartition {
                end_offset: 100,
                high_watermark: 100,
                last_epoch,
                ..PointPartition::default()
            };
            let found = named_objects(&manifest, 1, &point, local_start);
            assert_eq!(found.is_ok(), expected, "{last_epoch} {local_start}");
        }
    }

    #[test]
    fn a_log_that_awaits_a_later_repair_does_not_pass_for_an_earlier_one() {
        let table = [
            (None, 100, true),
            (Some(150), 0, true),
            (Some(100), 200, true),
            (Some(150), 120, false),
            (None, 101, false),
        ];
        for (oldest_ms, given_up_ms, expected) in table {
            assert_eq!(has_removals_since(100, oldest_ms, given_up_ms), expected);
        }
    }
}
