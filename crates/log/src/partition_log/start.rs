//! Moves of the log start offset that do no I/O, and the pass that brings them to the disk.
//!
//! A fetch loop serves many partitions, so it only raises the offset in memory. The pass then
//! writes the epoch checkpoint, removes the segments below, and stores `partition.metadata`. Until
//! then a crash restores the earlier offset, so only the stored one may be acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use super::PartitionLog;
use super::flush::{TOGETHER_MIN, in_parallel};
use super::side_files::StagedStart;
use crate::disk::state::LogDirState;
use crate::error::LogError;

/// Logs that share a syncfs. Commits of the journal wait for it, so it has to stay short.
const STORED_TOGETHER_MAX: usize = 512;

/// What is left to do for a raised log start offset. Changed under the writer lock.
#[derive(Debug, Default)]
pub(super) struct RaisedStart {
    /// The epoch checkpoint and the segments have not followed it.
    has_old_files: AtomicBool,
    is_unstored: AtomicBool,
    /// The offset that a crash would restore, while `is_unstored` is set.
    stored: AtomicI64,
}

impl PartitionLog {
    /// As [`Self::advance_log_start`], but only in memory. [`crate::LogDir::store_log_starts`] does
    /// the rest.
    pub fn raise_log_start(&self, offset: i64) -> Result<i64, LogError> {
        let offset = offset.min(self.high_watermark());
        self.deleted_below.fetch_max(offset, Ordering::AcqRel);
        self.raise_local_start(offset)?;
        Ok(self.log_start_offset())
    }

    /// As [`Self::raise_log_start`], but earlier offsets can still be remote. Returns the resulting
    /// local start offset.
    pub fn raise_local_start(&self, offset: i64) -> Result<i64, LogError> {
        let mut w = self.lock_writer();
        self.check_writable(&w)?;
        let target = offset.min(self.high_watermark());
        if target <= self.local_start_offset() {
            return Ok(self.local_start_offset());
        }
        let (raised, stored) = (&self.flush_state.raised_start, self.stored_start_offset());
        raised.stored.store(stored, Ordering::Release);
        raised.is_unstored.store(true, Ordering::Release);
        raised.has_old_files.store(true, Ordering::Release);
        self.publish_start(target);
        w.epochs_unsynced |= self.epochs.write().truncate_from_start(target);
        Ok(target)
    }

    /// The local start offset, without the raises that are not on disk yet.
    pub fn stored_start_offset(&self) -> i64 {
        // The offset first, because a raise marks itself before it moves the offset.
        let start = self.local_start_offset();
        let stored = &self.flush_state.raised_start.stored;
        match self.has_unstored_start() {
            true => start.min(stored.load(Ordering::Acquire)),
            false => start,
        }
    }

    /// Whether a raise of the log start offset is not on disk yet.
    pub fn has_unstored_start(&self) -> bool {
        let raised = &self.flush_state.raised_start;
        raised.is_unstored.load(Ordering::Acquire)
    }

    /// Whether [`store_log_starts`] has work for this log.
    pub(crate) fn has_moved_start(&self) -> bool {
        let raised = &self.flush_state.raised_start;
        raised.has_old_files.load(Ordering::Acquire)
            || self.has_unstored_start()
            || self.log_start_is_unkept()
    }

    /// Lets the epoch checkpoint and the segments follow a raised offset. After an error, the next
    /// pass tries again.
    fn remove_old_files(&self) -> Result<(), LogError> {
        let _no_replacement = self.removing.read();
        let gone = {
            let mut w = self.lock_writer();
            let has_old_files = &self.flush_state.raised_start.has_old_files;
            if w.closed {
                has_old_files.store(false, Ordering::Release);
            }
            if !has_old_files.load(Ordering::Acquire) {
                return Ok(());
            }
            self.state.check_online()?;
            if w.epochs_unsynced {
                self.write_changed_epochs(&mut w)?;
            }
            let gone = self.detach_below_start(&mut w)?;
            has_old_files.store(false, Ordering::Release);
            gone
        };
        super::maintain::remove_all(&gone)
    }

    /// Publishes how much of a raise is on disk.
    fn note_stored_start(&self) {
        let _no_raise = self.lock_writer();
        let raised = &self.flush_state.raised_start;
        match self.synced_log_start() {
            Some(start) if start >= self.local_start_offset() => {
                raised.is_unstored.store(false, Ordering::Release);
            }
            Some(start) => _ = raised.stored.fetch_max(start, Ordering::AcqRel),
            None => {}
        }
    }
}

/// Brings the moved log start offsets of one directory to its disk. A log that fails does not stop
/// the others, and the first error is returned.
pub(crate) fn store_log_starts(
    state: &LogDirState,
    logs: &[Arc<PartitionLog>],
) -> Result<(), LogError> {
    let mut outcome = Ok(());
    // Removals come first, because on a full disk they make the space for the rest.
    for log in logs {
        outcome = outcome.and(log.remove_old_files());
    }
    for logs in logs.chunks(STORED_TOGETHER_MAX) {
        if logs.len() >= TOGETHER_MIN && state.can_sync_file_system() {
            outcome = outcome.and(store_together(state, logs));
        }
        // After a failed sync, a later one can succeed although nothing was written.
        state.check_online()?;
        // This also stores the logs that changed or failed above.
        let left = Vec::from_iter(logs.iter().filter(|it| !it.is_start_synced()).cloned());
        for stored in in_parallel(&left, PartitionLog::keep_log_start) {
            outcome = outcome.and(stored);
        }
        logs.iter().for_each(|log| log.note_stored_start());
    }
    outcome
}

/// The new files are synced before they replace the old ones. Otherwise a power failure could leave
/// an empty file, and lose an offset that was acknowledged earlier.
fn store_together(state: &LogDirState, logs: &[Arc<PartitionLog>]) -> Result<(), LogError> {
    let mut staged: Vec<(&PartitionLog, StagedStart)> = Vec::new();
    for log in logs {
        staged.extend(log.stage_log_start().map(|start| (&**log, start)));
    }
    if staged.is_empty() {
        return Ok(());
    }
    state.sync_file_system()?;
    staged.retain(|(log, start)| log.install_log_start(start));
    state.sync_file_system()?;
    for (log, start) in &staged {
        log.confirm_log_start(start);
    }
    Ok(())
}
