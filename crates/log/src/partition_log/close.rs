//! The clean close of one log with its own syncs, or of many logs with shared ones. In both cases,
//! a new file is synced before it gets its name, so a power failure leaves no empty file there.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::flush::{TOGETHER_MIN, flush_in_dir, in_parallel};
use super::{PartitionLog, Writer};
use crate::checkpoint;
use crate::disk::stall;
use crate::disk::state::LogDirState;
use crate::error::LogError;
use crate::names;

/// The four files of the active segment stay open until they are synced. The fifth descriptor keeps
/// a group below the level at which the budget of open files starts its own syncs.
const DESCRIPTORS_PER_LOG: usize = 5;

/// Added to the name of a file that waits for a syncfs. Opening a log removes such files.
const STAGED_EXTENSION: &str = "close.tmp";

/// The files of a closing log that are written, but do not have their names yet.
#[derive(Debug, Clone, Default)]
struct Staged {
    /// The offset of the producer snapshot.
    snapshot: Option<i64>,
    has_epochs: bool,
}

/// Closes the logs of one directory. A log that fails does not stop the others, and the first error
/// is returned.
pub(crate) fn close_all(state: &LogDirState, logs: &[Arc<PartitionLog>]) -> Result<(), LogError> {
    if logs.len() >= TOGETHER_MIN && state.can_sync_file_system() {
        return close_together(state, logs);
    }
    let each = in_parallel(logs, PartitionLog::close_clean);
    each.into_iter().collect()
}

/// A syncfs waits for every writer to the file system, so the calls must be few. One for each group
/// of logs covers the batches, the indexes and the staged files, and a last one covers all renames.
/// A file that cannot be staged or renamed is left to [`PartitionLog::finish_close`].
fn close_together(state: &LogDirState, logs: &[Arc<PartitionLog>]) -> Result<(), LogError> {
    let group_size = (state.open_files.max() / DESCRIPTORS_PER_LOG).max(TOGETHER_MIN);
    let mut outcome: Result<(), LogError> = Ok(());
    let mut closing: Vec<Arc<PartitionLog>> = Vec::new();
    let mut installed: Vec<&PartitionLog> = Vec::new();
    for group in logs.chunks(group_size) {
        let begun = in_parallel(group, PartitionLog::stage_close);
        state.sync_file_system()?;
        for (log, begun) in group.iter().zip(begun) {
            match begun {
                Ok(Some(staged)) => {
                    closing.push(Arc::clone(log));
                    if log.install_staged(&staged) {
                        installed.push(log);
                    }
                }
                Ok(None) => {}
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
    }
    let flushed = flush_in_dir(state, &installed, u64::MAX);
    let finished = in_parallel(&closing, PartitionLog::finish_close);
    outcome?;
    flushed.into_iter().try_for_each(|end| end.map(drop))?;
    finished.into_iter().collect()
}

impl PartitionLog {
    /// Flushes, writes the producer snapshot and closes; later writes answer `Closed`.
    pub fn close_clean(&self) -> Result<(), LogError> {
        let was_open = self.begin_close(&mut self.lock_writer())?;
        if was_open {
            self.finish_close()?;
        }
        Ok(())
    }

    /// Ends all writes and completes the indexes. Returns false if the log was closed already.
    fn begin_close(&self, w: &mut Writer) -> Result<bool, LogError> {
        if w.closed {
            return Ok(false);
        }
        self.check_writable(w)?;
        self.supersede_mirror(w)?;
        w.closed = true;
        w.epochs_unsynced |= std::mem::take(&mut w.epochs_behind);
        if let Some(active) = self.active() {
            active.seal()?;
            active.give_back()?;
            w.new_files |= active.txns.crc_is_unsynced();
        }
        Ok(true)
    }

    /// Writes and syncs whatever a clean start believes and the disk still lacks.
    fn finish_close(&self) -> Result<(), LogError> {
        {
            let mut w = self.lock_writer();
            if w.deleted {
                return Ok(());
            }
            if let Some(end) = self.missing_snapshot(&w) {
                self.write_snapshot(&mut w, end, true)?;
            }
        }
        self.flush()?;
        // A clean start believes the epoch checkpoint, so without space for it this is none.
        if std::mem::take(&mut self.lock_writer().epochs_unsynced) {
            self.write_epochs(true)?;
        }
        self.segments
            .load()
            .iter()
            .try_for_each(|s| s.sync_indexes_and_release())
    }

    /// The log end offset, if a producer snapshot has to be written there.
    fn missing_snapshot(&self, w: &Writer) -> Option<i64> {
        let end = self.log_end_offset();
        (self.segment_count() > 0 && !w.snapshots.contains(&end)).then_some(end)
    }

    /// Begins the close, and hands everything to the file system. Returns `None` if the log was
    /// closed already.
    fn stage_close(&self) -> Result<Option<Staged>, LogError> {
        let mut w = self.lock_writer();
        if !self.begin_close(&mut w)? {
            return Ok(None);
        }
        w.dirty.iter().try_for_each(|s| s.log.write_buffer())?;
        let mut staged = Staged::default();
        if let Some(end) = self.missing_snapshot(&w) {
            let content = self.producers.lock().to_snapshot();
            let path = names::segment_file(&self.dir, end, names::SNAPSHOT);
            staged.snapshot = self.stage_file(&path, &content).then_some(end);
        }
        if w.epochs_unsynced && self.segment_count() > 0 {
            let content = checkpoint::format_epochs(self.epochs.read().entries());
            let path = self.dir.join(checkpoint::LEADER_EPOCHS);
            staged.has_epochs = self.stage_file(&path, &content);
        }
        Ok(Some(staged))
    }

    fn stage_file(&self, path: &Path, content: &[u8]) -> bool {
        let written = self.state.replace_file(&staged_path(path), content, false);
        written.is_ok()
    }

    /// Follows a successful syncfs, and renames the staged files. The next flush syncs the names.
    /// Returns false if the epoch checkpoint is still due, which a shared flush would replace by an
    /// unsynced file.
    fn install_staged(&self, staged: &Staged) -> bool {
        let mut w = self.lock_writer();
        if w.deleted {
            return false;
        }
        for segment in self.segments.load().iter() {
            segment.synced_with_others(true);
            segment.release_files();
        }
        let _busy = stall::enter(&self.state);
        let install = |path: PathBuf| fs::rename(staged_path(&path), &path).is_ok();
        if let Some(end) = staged.snapshot
            && install(names::segment_file(&self.dir, end, names::SNAPSHOT))
        {
            w.snapshots.insert(end);
            w.new_files = true;
        }
        if staged.has_epochs && install(self.dir.join(checkpoint::LEADER_EPOCHS)) {
            w.epochs_unsynced = false;
            w.new_files = true;
        }
        !w.epochs_unsynced
    }
}

fn staged_path(path: &Path) -> PathBuf {
    path.with_added_extension(STAGED_EXTENSION)
}
