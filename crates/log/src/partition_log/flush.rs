//! Bringing appended bytes to the disk: one log with fdatasync, or many logs of a directory with
//! one syncfs. Owns the order in which files, directories and the epoch checkpoint become durable
//! before a recovery point moves; where a full disk has no space for the checkpoint, the durable
//! end moves alone. When to flush is for the [`crate::Syncer`] and others.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tarn_types::driven;

use super::PartitionLog;
use super::journaled::Mark;
use crate::disk::state::LogDirState;
use crate::error::LogError;
use crate::partition_metadata;
use crate::segment::Segment;

/// When at least this many logs are flushed, one sync of their file system is cheaper: each
/// fdatasync of a file that grew writes that file's metadata, and the journal where there is one,
/// and flushes the disk's cache by itself, which holds up everybody who writes.
pub(crate) const TOGETHER_MIN: usize = 64;

/// With more unsynced bytes than this, logs are flushed one after the other: all of them at once
/// would keep the disk busy for so long that everybody who waits for a small sync feels it.
const TOGETHER_BYTES_MAX: u64 = 32 << 20;

/// Threads of [`in_parallel`]. Each waits for the disk most of its time, and syncs that wait
/// together share a commit of the file system.
const PARALLEL_THREADS_MAX: usize = 16;

/// What a flush is about to bring to the disk.
#[derive(Debug)]
pub(super) struct Flushing {
    dirty: Vec<Arc<Segment>>,
    end: i64,
    /// The position of `end`; `None` without segments.
    mark: Option<Mark>,
    truncations: u64,
    /// The epoch checkpoint is older than the log.
    epochs: bool,
    /// The epoch checkpoint was replaced without a sync of its own.
    epochs_unsynced: bool,
    new_dir: bool,
    new_files: bool,
}

/// Flushes all of `logs`, which should differ from each other, and gives the new durable end of
/// each in order. Many logs of one directory with few bytes are flushed together by one sync of its
/// file system, where the kernel tells what failed in it (Linux 5.17).
pub fn flush_all(logs: &[Arc<PartitionLog>]) -> Vec<Result<i64, LogError>> {
    let mut by_dir: HashMap<*const LogDirState, Vec<usize>> = HashMap::new();
    for (index, log) in logs.iter().enumerate() {
        by_dir
            .entry(Arc::as_ptr(&log.state))
            .or_default()
            .push(index);
    }
    let mut outcomes: Vec<Option<Result<i64, LogError>>> = vec![None; logs.len()];
    for indices in by_dir.into_values() {
        let of_dir: Vec<&PartitionLog> = indices.iter().map(|&i| &*logs[i]).collect();
        let done = flush_in_dir(&of_dir[0].state, &of_dir, TOGETHER_BYTES_MAX);
        for (index, outcome) in indices.into_iter().zip(done) {
            outcomes[index] = Some(outcome);
        }
    }
    let outcomes = logs.iter().zip(outcomes);
    outcomes
        .map(|(log, outcome)| outcome.unwrap_or_else(|| log.flush()))
        .collect()
}

/// Runs `work`, which syncs files, for every log, and returns the outcome of each in order.
pub(crate) fn in_parallel<T: Clone + Default + Send>(
    logs: &[Arc<PartitionLog>],
    work: impl Fn(&PartitionLog) -> Result<T, LogError> + Sync,
) -> Vec<Result<T, LogError>> {
    let next = AtomicUsize::new(0);
    let outcomes = Mutex::new(vec![Ok(T::default()); logs.len()]);
    let run = || loop {
        let index = next.fetch_add(1, Ordering::Relaxed);
        let Some(log) = logs.get(index) else { return };
        let outcome = work(log);
        outcomes.lock()[index] = outcome;
    };
    if driven::is_enabled() {
        // A simulation must control every thread.
        run();
        return outcomes.into_inner();
    }
    std::thread::scope(|scope| {
        for _ in 1..PARALLEL_THREADS_MAX.min(logs.len()) {
            // If a thread cannot be started, the others do its share.
            let _ = std::thread::Builder::new().spawn_scoped(scope, run);
        }
        run();
    });
    outcomes.into_inner()
}

/// Flushes logs of one directory, together if they are many and have at most `bytes_max` to write.
pub(super) fn flush_in_dir(
    state: &LogDirState,
    logs: &[&PartitionLog],
    bytes_max: u64,
) -> Vec<Result<i64, LogError>> {
    let bytes: u64 = logs.iter().map(|log| log.unflushed_bytes()).sum();
    if logs.len() >= TOGETHER_MIN && bytes <= bytes_max && state.can_sync_file_system() {
        return flush_together(state, logs);
    }
    logs.iter().map(|log| log.flush()).collect()
}

/// Holds no lock of a log during the syncfs, whose duration depends on every writer to the file
/// system. A flush of one log meanwhile takes that log's part back.
fn flush_together(state: &LogDirState, logs: &[&PartitionLog]) -> Vec<Result<i64, LogError>> {
    let _one_at_a_time = state.flushing_many.lock();
    let begun: Vec<_> = logs.iter().map(|log| log.before_syncfs()).collect();
    let synced = state.sync_file_system();
    let ended = logs.iter().zip(begun);
    ended
        .map(|(log, begun)| begun.and_then(|()| log.after_syncfs(&synced)))
        .collect()
}

impl PartitionLog {
    /// fdatasync of everything up to the log end at the time of the call; gives the new durable
    /// end. A failure takes the directory offline. Does not hold the writer lock while it waits for
    /// the disk, and does not wait for a syncfs that includes this log.
    pub fn flush(&self) -> Result<i64, LogError> {
        let mut left_to_syncfs = self.flush_state.running.lock();
        if let Some(flushing) = left_to_syncfs.take() {
            self.keep_dirty(&flushing);
        }
        let Some(mut flushing) = self.begin_flush()? else {
            // Nothing is left to be durable; whoever waits is let go.
            return Ok(self.log_end_offset());
        };
        if let Err(e) = self.sync_all(&mut flushing) {
            // After a shortage the next flush begins where this one began.
            self.keep_dirty(&flushing);
            return Err(e);
        }
        self.end_flush(&flushing)
    }
    fn sync_all(&self, flushing: &mut Flushing) -> Result<(), LogError> {
        let active = self.active();
        for s in &flushing.dirty {
            let sealed = !active.as_ref().is_some_and(|a| Arc::ptr_eq(a, s));
            if let Err(e) = s.sync(sealed) {
                self.unless_removed(e, s)?;
            }
        }
        if flushing.new_dir {
            self.state
                .sync_file(&self.dir.join(partition_metadata::FILE))?;
        }
        if flushing.new_files {
            self.state.sync_dir(&self.dir)?;
        }
        if let Some(parent) = self.dir.parent().filter(|_| flushing.new_dir) {
            self.state.sync_dir(parent)?;
        }
        self.write_epochs_of(flushing, true)
    }
    /// Writes the epoch checkpoint if it is due. On a full disk it stays due: what was synced is
    /// durable without it, and a recovery makes it from the batches above the recovery point.
    fn write_epochs_of(&self, flushing: &mut Flushing, durable: bool) -> Result<(), LogError> {
        if !flushing.epochs {
            return Ok(());
        }
        match self.write_epochs(durable) {
            Err(LogError::NoSpace { .. }) => Ok(()),
            Err(e) => Err(e),
            Ok(()) => {
                flushing.epochs = false;
                Ok(())
            }
        }
    }
    /// Takes over what is unsynced; `None` when the log is deleted.
    fn begin_flush(&self) -> Result<Option<Flushing>, LogError> {
        let mut w = self.lock_writer();
        self.state.check_online()?;
        if w.deleted {
            return Ok(None);
        }
        self.flush_state.unflushed_bytes.store(0, Ordering::Release);
        self.flush_state.journaled_bytes.store(0, Ordering::Relaxed);
        Ok(Some(Flushing {
            mark: self.active().map(|it| Mark::At(it.base_offset, it.size())),
            dirty: std::mem::take(&mut w.dirty),
            end: self.log_end_offset(),
            truncations: w.truncations,
            epochs: std::mem::take(&mut w.epochs_unsynced),
            epochs_unsynced: false,
            new_dir: std::mem::take(&mut w.new_dir),
            new_files: std::mem::take(&mut w.new_files),
        }))
    }
    /// Hands everything to the file system, for a sync of all of it.
    fn before_syncfs(&self) -> Result<(), LogError> {
        let mut left_to_syncfs = self.flush_state.running.lock();
        let Some(mut flushing) = self.begin_flush()? else {
            return Ok(());
        };
        flushing.epochs_unsynced = flushing.epochs;
        let written = flushing.dirty.iter().try_for_each(|s| s.log.write_buffer());
        if let Err(e) = written.and_then(|()| self.write_epochs_of(&mut flushing, false)) {
            self.keep_dirty(&flushing);
            return Err(e);
        }
        *left_to_syncfs = Some(flushing);
        Ok(())
    }
    /// Ends the flush that [`Self::before_syncfs`] began, unless another flush took it back.
    fn after_syncfs(&self, synced: &Result<(), LogError>) -> Result<i64, LogError> {
        let mut left_to_syncfs = self.flush_state.running.lock();
        let flushing = left_to_syncfs.take();
        let w = self.lock_writer();
        if w.deleted {
            return Ok(self.log_end_offset());
        }
        let Some(flushing) = flushing else {
            return synced.clone().map(|()| self.durable_end());
        };
        if let Err(e) = synced {
            drop(w);
            self.keep_dirty(&flushing);
            return Err(e.clone());
        }
        // Files that changed during the syncfs stay unsynced.
        if w.truncations == flushing.truncations {
            for s in &flushing.dirty {
                if !w.dirty.iter().any(|again| Arc::ptr_eq(again, s)) {
                    s.synced_with_others(!self.active().is_some_and(|a| Arc::ptr_eq(&a, s)));
                }
            }
        }
        drop(w);
        self.end_flush(&flushing)
    }
    /// Everything taken over is on disk, the epoch checkpoint perhaps not: moves the durable end,
    /// and gives it.
    fn end_flush(&self, flushing: &Flushing) -> Result<i64, LogError> {
        let before = {
            let mut w = self.lock_writer();
            // A release of the journal may have taken over the sync of a file, and failed.
            self.state.check_online()?;
            w.epochs_unsynced |= flushing.epochs;
            if w.truncations != flushing.truncations {
                return Ok(self.durable_end());
            }
            let log_end = self.log_end_offset();
            crate::invariant!(
                "L-5",
                flushing.end <= log_end,
                "offsets up to {} are flushed, but the log end offset is {log_end}",
                flushing.end
            );
            // A segment that was made during the flush may begin behind epochs that the checkpoint
            // on the disk lacks.
            if !w.epochs_unsynced {
                self.flush_state
                    .recovery_point
                    .fetch_max(flushing.end, Ordering::AcqRel);
            }
            if let Some(mark) = flushing.mark {
                self.mark_durable(&mut w, mark);
            }
            self.flush_state
                .durable_end
                .fetch_max(flushing.end, Ordering::AcqRel)
        };
        if before < flushing.end {
            self.announce_durable();
        }
        Ok(self.durable_end())
    }
    /// A segment that retention removed meanwhile needs no sync; any other error is told.
    fn unless_removed(&self, e: LogError, s: &Arc<Segment>) -> Result<(), LogError> {
        if self.segments.load().iter().any(|x| Arc::ptr_eq(x, s)) {
            return Err(e);
        }
        Ok(())
    }
    fn keep_dirty(&self, flushing: &Flushing) {
        let mut w = self.lock_writer();
        flushing.dirty.iter().for_each(|d| w.mark_dirty(d));
        w.epochs_unsynced |= flushing.epochs || flushing.epochs_unsynced;
        w.new_dir |= flushing.new_dir;
        w.new_files |= flushing.new_files;
    }
}
