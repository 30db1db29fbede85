//! Snapshots of a log: a second log under another topic name and id, which shares the `.log` files
//! of closed segments by hard links where possible. Indexes and the last segment are copied.
//!
//! A snapshot is made in `snapshots/<topic id>.<partition>.tmp`, waits whole and synced in
//! `snapshots/<topic id>`, and becomes the partition's folder when that is first opened. Nothing
//! writes to a closed segment; whatever cuts one, or makes it the active one, calls
//! `FileHandle::unshare` first. Not here: producer snapshots, and which topics exist.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tarn_types::{LeaderEpoch, TimeMs};

use super::PartitionLog;
use crate::config::{LogConfig, OpenOptions};
use crate::disk::state::LogDirState;
use crate::error::LogError;
use crate::file_io::copy_synced;
use crate::partition_metadata::{self, PartitionMetadata};
use crate::segment::Segment;
use crate::{checkpoint, names, private};

pub(crate) const FOLDER: &str = "snapshots";
/// A smaller active segment is copied, so that drills leave no trail of tiny segments.
const CLOSED_BYTES_MIN: u64 = 256 << 10;
/// What belongs to a closed segment beside its batches.
const SIDE_FILES: [&str; 5] = [
    names::OFFSET_INDEX,
    names::TIME_INDEX,
    names::TXN_INDEX,
    names::TXN_INDEX_CRC,
    names::SNAPSHOT,
];

/// Which snapshot is wanted.
#[derive(Debug, Clone)]
pub struct SnapshotOptions {
    /// A valid name of the new topic.
    pub topic: String,
    /// Its id, in Kafka's 22 characters.
    pub topic_id: String,
    /// The snapshot holds the batches below this offset.
    pub end_offset: i64,
    /// The leader epoch that the last of them must have.
    pub last_epoch: LeaderEpoch,
    /// Epoch milliseconds.
    pub now_ms: i64,
}

/// What a snapshot holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// Its log end, with what was appended to it.
    pub end_offset: i64,
    /// Bytes that it shares with the log.
    pub linked_bytes: u64,
    /// Bytes of batches and indexes that it has a copy of.
    pub copied_bytes: u64,
}

/// A snapshot that fails takes no directory offline.
pub(crate) fn failed(path: &Path) -> impl Fn(io::Error) -> LogError {
    move |e| LogError::reading("cannot take a snapshot in", path, e)
}

impl PartitionLog {
    /// Closes the active segment, unless it is small, so that a snapshot can link it. `false`: a
    /// batch is just arriving, ask again.
    pub fn close_segment(&self, now: TimeMs) -> Result<bool, LogError> {
        let mut w = self.lock_writer();
        self.check_writable(&w)?;
        match self.active().map(|active| active.size()) {
            None | Some(..CLOSED_BYTES_MIN) => Ok(true),
            Some(size) if w.written_to > size => Ok(false),
            Some(_) => self.roll(&mut w, self.log_end_offset(), now).map(|_| true),
        }
    }

    /// Takes a snapshot while appends go on; `finish` may append to it. Error
    /// [`LogError::Superseded`]: the log does not have that end, or lost segments meanwhile.
    pub fn snapshot(
        &self,
        options: &SnapshotOptions,
        finish: impl FnOnce(&PartitionLog) -> Result<(), LogError>,
    ) -> Result<SnapshotInfo, LogError> {
        let (root, id) = (self.state.path(), &options.topic_id);
        let workspace = Workspace::create(root, &options.topic, id, self.partition)?;
        let info = self.snapshot_in(workspace.folder(), options, finish)?;
        workspace.publish().map(|()| info)
    }

    fn snapshot_in(
        &self,
        folder: &Path,
        options: &SnapshotOptions,
        finish: impl FnOnce(&PartitionLog) -> Result<(), LogError>,
    ) -> Result<SnapshotInfo, LogError> {
        let _no_cleaning = self.pause_cleaner();
        let end = options.end_offset;
        let (all, truncations, start, epochs) = {
            let w = self.lock_writer();
            let start = self.local_start_offset();
            let last_epoch = || self.epoch_for_offset(end - 1).unwrap_or_default();
            let has_end = (start..=self.log_end_offset()).contains(&end);
            if !has_end || (end > start && last_epoch() != options.last_epoch) {
                return Err(LogError::Superseded);
            }
            let all = self.segments.load_full();
            (all, w.truncations, start, self.epochs())
        };
        // This also waits for the indexes of a segment that the cleaner has just put in place.
        self.flush()?;
        let segments = &all[..all.partition_point(|s| s.base_offset <= end)];
        let info = self.link_and_copy(folder, segments, end, truncations);
        {
            let w = self.lock_writer();
            let now = self.segments.load();
            let same = segments.iter().zip(now.iter());
            let same = same.filter(|(a, b)| Arc::ptr_eq(a, b)).count();
            if w.closed || w.truncations != truncations || same < segments.len() {
                return Err(LogError::Superseded);
            }
        }
        let info = info?;
        let metadata = PartitionMetadata {
            topic_id: Some(options.topic_id.clone()),
            log_start: (start > 0).then_some(start),
            ..self.metadata.lock().content.clone()
        };
        let dir_state = LogDirState::detached(folder);
        let write = |name, bytes: Vec<u8>| dir_state.replace_file(&folder.join(name), &bytes, true);
        write(
            partition_metadata::FILE,
            metadata.format().unwrap_or_default(),
        )?;
        write(
            checkpoint::LEADER_EPOCHS,
            checkpoint::format_epochs(&epochs),
        )?;
        let open = OpenOptions {
            clean_shutdown: false,
            recovery_point: segments.last().map(|last| last.base_offset),
            log_start_offset: start,
            high_watermark: end,
            topic_id: metadata.topic_id,
            now_ms: options.now_ms,
            dir_state,
        };
        let log = PartitionLog::open(folder, LogConfig::clone(&self.config()), open)?;
        if log.log_end_offset() != end {
            return Err(LogError::Superseded);
        }
        finish(&log)?;
        let end_offset = log.close_as_snapshot(options.now_ms)?;
        Ok(SnapshotInfo { end_offset, ..info })
    }

    /// Closes a log that was built in a [`Workspace`], and gives its end.
    pub(super) fn close_as_snapshot(&self, now_ms: i64) -> Result<i64, LogError> {
        let end_offset = self.log_end_offset();
        if self.active().is_some_and(|active| active.size() > 0) {
            // Whoever opens it then has no batch to check, and holds up no metadata.
            self.roll(&mut self.lock_writer(), end_offset, TimeMs(now_ms))?;
        }
        self.close_clean().map(|()| end_offset)
    }

    /// Links all of `segments` but the last, of which the batches below `end` are copied.
    fn link_and_copy(
        &self,
        folder: &Path,
        segments: &[Arc<Segment>],
        end: i64,
        truncations: u64,
    ) -> Result<SnapshotInfo, LogError> {
        let mut info = SnapshotInfo::default();
        let Some((last, closed)) = segments.split_last() else {
            return Ok(info);
        };
        let copy = |segment: &Segment, extension, bytes_max| {
            let path = |dir| names::segment_file(dir, segment.base_offset, extension);
            match File::open(path(&self.dir)) {
                Err(e) if e.kind() == io::ErrorKind::NotFound && extension != names::LOG => Ok(0),
                from => from.and_then(|from| copy_synced(&from, &path(folder), bytes_max)),
            }
            .map_err(failed(folder))
        };
        for segment in closed {
            let linked = {
                // A truncation either sees the link, or keeps it from being made.
                let w = self.lock_writer();
                if w.truncations != truncations {
                    return Err(LogError::Superseded);
                }
                let link = names::segment_file(folder, segment.base_offset, names::LOG);
                self.state
                    .try_hard_link(segment.log.path(), &link)
                    .map_err(failed(folder))?
            };
            if linked {
                info.linked_bytes += segment.size();
            } else {
                check_space(folder, segment.size()).map_err(failed(folder))?;
                info.copied_bytes += copy(segment, names::LOG, segment.size())?;
            }
            for extension in SIDE_FILES {
                info.copied_bytes += copy(segment, extension, u64::MAX)?;
            }
        }
        let size = last.size();
        last.log.write_buffer()?;
        let below = last.locate(end, size)?.map_or(size, |next| next.position);
        info.copied_bytes += copy(last, names::LOG, below)?;
        info.copied_bytes += copy(last, names::SNAPSHOT, u64::MAX)?;
        Ok(info)
    }

    /// The folder was renamed: the next flush syncs that.
    pub(crate) fn note_adopted(&self) {
        self.lock_writer().new_dir = true;
        self.state.note_activity();
    }
}

/// Fails unless there is room for a copy of `bytes` and as much again for the live logs.
pub(super) fn check_space(folder: &Path, bytes: u64) -> io::Result<()> {
    let space = rustix::fs::statvfs(folder)?;
    if space.f_bavail.saturating_mul(space.f_frsize) / 2 < bytes {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

/// The directory in which a snapshot is built. Dropping it removes what is not published.
#[derive(Debug)]
pub(super) struct Workspace {
    work: PathBuf,
    done: PathBuf,
}

impl Workspace {
    pub(super) fn create(
        root: &Path,
        topic: &str,
        topic_id: &str,
        partition: i32,
    ) -> Result<Workspace, LogError> {
        let unfinished = format!("{topic_id}.{partition}.tmp");
        let work = waiting_folder(root, &unfinished, topic, partition);
        private::create_dir_all(&work).map_err(failed(&work))?;
        let done = waiting_folder(root, topic_id, topic, partition);
        Ok(Workspace { work, done })
    }

    pub(super) fn folder(&self) -> &Path {
        &self.work
    }

    pub(super) fn publish(&self) -> Result<(), LogError> {
        let publish = || {
            self.done.parent().map_or(Ok(()), private::create_dir_all)?;
            fs::rename(&self.work, &self.done)?;
            // The snapshot, its topic, all snapshots, the log directory.
            let mut folders = self.done.ancestors().take(4);
            folders.try_for_each(|folder| File::open(folder)?.sync_all())
        };
        publish().map_err(failed(&self.done))
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        // What stays goes with `discard_snapshots`.
        let _ = fs::remove_dir_all(&self.work);
        let _ = self.work.parent().map(fs::remove_dir);
    }
}

/// Where the snapshot for a partition waits in the log directory `root`.
pub(crate) fn waiting_folder(root: &Path, topic_id: &str, topic: &str, partition: i32) -> PathBuf {
    let of_topic = root.join(FOLDER).join(topic_id);
    of_topic.join(names::partition_dir(topic, partition))
}
