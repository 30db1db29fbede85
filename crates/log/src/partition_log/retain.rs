//! Hands segments to the [local archive](crate::removals) before the log removes them.
//!
//! Guards A-1. A failure never stops the removal: the archive then has nothing of the partition
//! from before it, and says so.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::PartitionLog;
use crate::file_io::copy_synced;
use crate::names;
use crate::removals::{ArchiveFailure, LogKey, Removal, RemovalKind};
use crate::segment::Segment;

/// What a change is about to remove.
pub(super) struct Doomed<'a> {
    pub(super) kind: RemovalKind,
    pub(super) offsets: Range<i64>,
    /// A segment that stays, and the position from which it is truncated.
    pub(super) tail: Option<(&'a Segment, u64)>,
    pub(super) segments: &'a [Arc<Segment>],
}

impl<'a> Doomed<'a> {
    pub(super) fn new(
        kind: RemovalKind,
        offsets: Range<i64>,
        segments: &'a [Arc<Segment>],
    ) -> Doomed<'a> {
        Doomed {
            kind,
            offsets,
            tail: None,
            segments,
        }
    }

    fn bytes(&self) -> u64 {
        let tail = self.tail.map_or(0, |(it, position)| it.size() - position);
        tail + self.segments.iter().map(|it| it.size()).sum::<u64>()
    }

    /// Links the whole segments into `folder`, and copies the tail.
    fn save(&self, folder: &Path) -> io::Result<()> {
        if let Some((segment, position)) = self.tail.filter(|(it, at)| *at < it.size()) {
            segment.log.write_buffer().map_err(io::Error::other)?;
            let mut file = File::open(segment.log.path())?;
            file.seek(SeekFrom::Start(position))?;
            let copy = names::segment_file(folder, self.offsets.start, names::LOG);
            copy_synced(&file, &copy, segment.size() - position)?;
        }
        for segment in self.segments {
            segment.log.write_buffer().map_err(io::Error::other)?;
            segment.log.sync_if_dirty().map_err(io::Error::other)?;
            let name = |extension| names::segment_file(folder, segment.base_offset, extension);
            std::fs::hard_link(segment.log.path(), name(names::LOG))?;
            // The index only saves time, and a small segment has none.
            let _ = std::fs::hard_link(segment.offsets.file().path(), name(names::OFFSET_INDEX));
        }
        Ok(())
    }
}

impl PartitionLog {
    /// Its key in the archive; `None` for a log without a topic id.
    pub fn archive_key(&self) -> Option<LogKey> {
        Some((self.topic_id.clone()?, self.partition))
    }

    /// [`crate::LogView::compacted_to`] of the log as it is. Never blocks.
    pub fn compaction_bound(&self) -> i64 {
        match self.is_suspect() {
            true => i64::MAX,
            false => self.compacted_to(),
        }
    }

    /// Call it with the writer lock, before anything is changed.
    pub(super) fn retain(&self, doomed: &Doomed<'_>) {
        let Some(key) = self.archive_key() else {
            return;
        };
        let (removals, time_ms) = (self.state.removals(), tarn_types::now_ms());
        let is_first = removals.with(&key, <[Removal]>::is_empty);
        let is_deletion = doomed.kind == RemovalKind::Deleted;
        let is_needed = match doomed.kind {
            // Only local retention has just compared the bucket. A follower cannot distinguish the
            // two, and relies on its leader's copy.
            RemovalKind::Deleted => {
                doomed.offsets.end <= self.deleted_below.load(Ordering::Acquire)
                    || !self.is_remote(doomed.offsets.end)
                    || self.awaits_backfill()
            }
            RemovalKind::Compacted => true,
            RemovalKind::Truncated => doomed.bytes() > 0,
        };
        let kept = match self.config.load().archive.clone() {
            Some(_) if is_first && !is_needed => return,
            None if is_first || is_deletion => return,
            None => Ok(false),
            Some(mirror) => {
                let removal = Removal {
                    mirror,
                    time_ms,
                    kind: doomed.kind,
                    offsets: doomed.offsets.clone(),
                    bytes: doomed.bytes(),
                    compacted_to: self.compaction_bound(),
                };
                let added = removals.add(&key, removal, |folder| doomed.save(folder));
                added.map(|()| true)
            }
        };
        let log = names::partition_dir(&self.topic, self.partition);
        if let Err(error) = &kept {
            tracing::error!(log, %error, "cannot archive the segments that are being removed");
            let reason = format!("cannot archive segments of {log}: {error}");
            removals.note_failure(ArchiveFailure { time_ms, reason });
        }
        // Earlier removals cannot be undone across a change that is not recorded.
        if !matches!(kept, Ok(true))
            && let Err(error) = removals.discard(&key, i64::MAX)
        {
            tracing::error!(log, %error, "cannot delete archived segments");
        }
    }

    /// As [`Self::retain`], before the whole log is removed or replaced.
    pub(super) fn retain_all(&self) {
        let (segments, offsets) = (self.segments.load_full(), 0..self.log_end_offset());
        self.retain(&Doomed::new(RemovalKind::Truncated, offsets, &segments));
    }

    /// As [`Self::retain`], before `segments` are truncated at `position` of the first, which makes
    /// `end` the log end offset. Records that were never committed are not kept.
    pub(super) fn retain_truncated(&self, segments: &[Arc<Segment>], position: u64, end: i64) {
        if end < self.high_watermark() {
            let offsets = end..self.log_end_offset();
            self.retain(&Doomed {
                tail: Some((&segments[0], position)),
                ..Doomed::new(RemovalKind::Truncated, offsets, &segments[1..])
            });
        }
    }

    /// As [`Self::retain`], before the cleaner replaces `old` by `new`.
    pub(super) fn retain_cleaned(&self, old: &[Arc<Segment>], new: &Segment) {
        let all = self.segments.load_full();
        let first = all.iter().position(|it| Arc::ptr_eq(it, &old[0]));
        let next = first.and_then(|at| all.get(at + old.len()));
        let is_smaller = new.size() != old.iter().map(|it| it.size()).sum::<u64>();
        match next.filter(|_| is_smaller) {
            Some(next) => {
                let offsets = new.base_offset..next.base_offset;
                self.retain(&Doomed::new(RemovalKind::Compacted, offsets, old));
            }
            None => self.retain_compaction_state(),
        }
    }

    /// As [`Self::retain`], before [`Self::compaction_bound`] changes. The removal has no
    /// segments, and its empty offsets are at the log end offset.
    pub(super) fn retain_compaction_state(&self) {
        if self.may_be_compacted() {
            let end = self.log_end_offset();
            self.retain(&Doomed::new(RemovalKind::Compacted, end..end, &[]));
        }
    }

    /// Archives a log that is about to be deleted, and closes it for writes.
    pub(crate) fn retain_before_deletion(&self) {
        if self.config.load().archive.is_none() {
            return;
        }
        let mut w = self.lock_writer();
        if self.check_writable(&w).is_ok() && self.supersede_mirror(&mut w).is_ok() {
            self.retain_all();
            w.closed = true;
        }
    }
}
