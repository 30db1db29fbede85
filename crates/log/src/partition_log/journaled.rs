//! A log's use of the journal of its directory: which appends go there, their commit, the release
//! that precedes every change of journaled bytes, and the checkpoint.
//!
//! Only the end of the active segment is journaled, and only if everything before it is durable.
//! After a roll, a truncation or a recovery, the log is flushed once.
//!
//! A commit takes no writer lock.
//!
//! Guards L-8: no journal entry outlives a change of the bytes that it copies.

use std::any::Any;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use parking_lot::MutexGuard;

use super::flush::flush_in_dir;
use super::{PartitionLog, Writer};
use crate::disk::stall;
use crate::disk::state::{LogDirState, Member};
use crate::error::LogError;
use crate::journal::{self, Extent, Journal, JournalError};
use crate::partition_metadata;
use crate::segment::Segment;

/// Larger appends are flushed instead: writing them twice costs more than a sync of their own.
pub(crate) const JOURNALED_BYTES_MAX: u32 = 128 << 10;

/// Beside producers, a checkpoint flushes a log on its own from this size. Commits wait for a whole
/// syncfs, but pass between the flushes of single logs.
const FLUSHED_ALONE_BYTES_MIN: u64 = 16 << 10;
/// The same without producers. From this size a sync of its own adds little to the cost of a log.
const FLUSHED_ALONE_WITHOUT_PRODUCERS_BYTES_MIN: u64 = 1 << 20;

/// A position in a log's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mark {
    /// The start of this segment, in a directory that is not synced yet.
    NewLog(i64),
    /// A segment and a byte position in it.
    At(i64, u64),
}

/// How far a log's files are durable. Its lock is never held during I/O.
#[derive(Debug, Default)]
pub(super) struct Durable {
    /// `None` until the next flush.
    mark: Option<Mark>,
    /// Incremented by a release, which invalidates the commits in progress.
    releases: u64,
}

/// Appended bytes that a commit copies.
struct Tail<'a> {
    log: &'a PartitionLog,
    extent: Extent,
    releases: u64,
}

type DirJournal = Journal<Weak<dyn Member>>;

impl PartitionLog {
    /// Everything before `mark` is durable. The writer lock keeps a release from intervening.
    pub(super) fn mark_durable(&self, _: &mut Writer, mark: Mark) {
        let mut durable = self.flush_state.durable.lock();
        durable.mark = durable.mark.max(Some(mark));
    }

    /// Whether the journal can make the end of this log durable.
    pub(crate) fn can_journal(&self) -> bool {
        self.tail().is_some()
    }

    /// Whether the journal holds bytes that were appended since the last flush.
    pub(crate) fn uses_journal(&self) -> bool {
        self.flush_state.journaled_bytes.load(Ordering::Relaxed) > 0
    }

    /// Whether an append that is synced before its acknowledgement should be buffered.
    pub(crate) fn should_buffer(&self, now_ms: i64) -> bool {
        let (state, rate_min) = (&self.state, self.config.load().write_buffer_min_rate);
        let disk = || {
            let _busy = stall::enter(state);
            let disk = rustix::fs::statvfs(state.path()).ok()?;
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            Some((bytes(disk.f_bavail), bytes(disk.f_blocks)))
        };
        state.is_journal_enabled() && state.write_buffers.admits(now_ms, rate_min, disk)
    }

    /// The bytes that are not durable yet; `None` if only a flush can make them durable.
    pub(super) fn bytes_after_mark(&self) -> Option<u64> {
        let (segment_base, position) = match self.flush_state.durable.lock().mark? {
            Mark::NewLog(base) => (base, 0),
            Mark::At(base, position) => (base, position),
        };
        let end = self.end.load();
        let bytes = end.position.checked_sub(position);
        bytes.filter(|_| end.segment_base == segment_base)
    }

    fn tail(&self) -> Option<Tail<'_>> {
        if !self.state.is_journal_enabled() {
            return None;
        }
        let durable = self.flush_state.durable.lock();
        let (segment_base, position, creates_log) = match durable.mark? {
            Mark::NewLog(base) => (base, 0, true),
            Mark::At(base, position) => (base, position, false),
        };
        let end = self.end.load();
        let bytes = u32::try_from(end.position.checked_sub(position)?).ok()?;
        let fits = end.segment_base == segment_base && (1..=JOURNALED_BYTES_MAX).contains(&bytes);
        fits.then_some(Tail {
            log: self,
            extent: Extent {
                segment_base,
                position,
                bytes,
                end_offset: end.offset,
                creates_log,
            },
            releases: durable.releases,
        })
    }

    /// [`Self::release_journal`] before closed segments up to `last` are replaced or removed.
    pub(super) fn release_segments(&self, w: &mut Writer, last: &Segment) -> Result<(), LogError> {
        let held = self.wait_for(&self.state.journal).held(&self.name);
        match held {
            Some(held) if held.first_segment <= last.base_offset => self.release_journal(w),
            _ => Ok(()),
        }
    }

    /// [`Self::release_segments`] for the oldest segments. Returns how many of them can be removed:
    /// on a full disk, only those without entries.
    pub(super) fn release_for_removal(
        &self,
        w: &mut Writer,
        oldest: &[Arc<Segment>],
    ) -> Result<usize, LogError> {
        let released = oldest.last().map(|last| self.release_segments(w, last));
        let Some(Err(error)) = released else {
            return Ok(oldest.len());
        };
        let held = self.wait_for(&self.state.journal).held(&self.name);
        let first = held.map_or(i64::MIN, |held| held.first_segment);
        match oldest.partition_point(|segment| segment.base_offset < first) {
            count if count > 0 && matches!(error, LogError::NoSpace { .. }) => Ok(count),
            _ => Err(error),
        }
    }

    /// Must precede any change of appended bytes. Syncs what the journal holds of this log and
    /// cancels those entries, so that a replay cannot undo the change.
    pub(super) fn release_journal(&self, _: &mut Writer) -> Result<(), LogError> {
        self.active().map_or(Ok(()), |it| it.log.write_buffer())?;
        self.stop_commits();
        let Some(held) = self.wait_for(&self.state.journal).held(&self.name) else {
            return Ok(());
        };
        let segments = self.segments.load_full();
        let mut journaled = segments
            .iter()
            .filter(|segment| segment.base_offset >= held.first_segment);
        journaled.try_for_each(|segment| segment.log.sync())?;
        if held.creates_log && !segments.is_empty() {
            self.state
                .sync_file(&self.dir.join(partition_metadata::FILE))?;
            self.state.sync_dir(&self.dir)?;
            self.state.sync_dir(self.state.path())?;
        }
        cancel_entries(&self.state, &self.name)
    }

    /// Cancels the entries of a log that is closed for good. Its files need no sync.
    pub(super) fn discard_journal(&self) -> Result<(), LogError> {
        self.active().inspect(|it| it.log.discard_buffer());
        self.stop_commits();
        discard_entries(&self.state, |journal| journal.discard(&self.name))
    }

    fn stop_commits(&self) {
        let mut durable = self.flush_state.durable.lock();
        durable.mark = None;
        durable.releases += 1;
        self.flush_state.journaled_bytes.store(0, Ordering::Relaxed);
    }
}

/// Cancels the entries of the deleted logs that `select` discards, and of those that a full disk
/// has left. If the disk is still full, they are left to the next call.
pub(crate) fn discard_entries(
    state: &LogDirState,
    select: impl FnOnce(&mut DirJournal),
) -> Result<(), LogError> {
    let _busy = stall::enter_sync(state);
    let mut journal = state.journal.lock();
    select(&mut journal);
    match release_discarded(state, &mut journal) {
        Err(LogError::NoSpace { .. }) => Ok(()),
        done => done,
    }
}

/// Precedes the opening of a log: a full disk may have kept the entries of an earlier log with the
/// same name.
pub(crate) fn discard_stale_entries(state: &LogDirState, name: &str) -> Result<(), LogError> {
    if !state.has_stale_entries.load(Ordering::Acquire) {
        return Ok(());
    }
    let _busy = stall::enter_sync(state);
    let mut journal = state.journal.lock();
    if !journal.is_discarded(name) {
        return Ok(());
    }
    release_discarded(state, &mut journal)
}

fn release_discarded(state: &LogDirState, journal: &mut DirJournal) -> Result<(), LogError> {
    let mut released = Ok(());
    if journal.has_discarded() {
        released = sync_journal(state, || {
            state.injected_write_fault(1).map_err(JournalError::Write)?;
            journal.release_discarded()
        });
    }
    let is_left = journal.has_discarded();
    state.has_stale_entries.store(is_left, Ordering::Release);
    released
}

fn cancel_entries(state: &LogDirState, name: &str) -> Result<(), LogError> {
    let _busy = stall::enter_sync(state);
    let mut journal = state.journal.lock();
    if journal.held(name).is_none() {
        return Ok(());
    }
    sync_journal(state, || journal.release(&[name]))
}

impl Tail<'_> {
    /// Copies the bytes from the write buffer or the page cache into the next commit.
    fn add_to(&self, journal: &mut DirJournal) -> bool {
        let (log, extent) = (self.log, self.extent);
        // A release that starts after this check waits for the journal, and then sees the entry.
        let is_current = log.flush_state.durable.lock().releases == self.releases;
        let active = log.active();
        let segment = active.filter(|it| is_current && it.base_offset == extent.segment_base);
        let (Some(segment), Some(me)) = (segment, log.me.get()) else {
            return false;
        };
        let names = (&*log.name, log.topic_id.as_deref().unwrap_or_default());
        journal.add(names, me, extent, |out| {
            let read = segment.log.read_at(out, extent.position);
            read.is_ok_and(|bytes| bytes == out.len())
        })
    }

    fn committed(&self) {
        let (log, extent) = (self.log, self.extent);
        let bytes = u64::from(extent.bytes);
        let before = {
            let mut durable = log.flush_state.durable.lock();
            if durable.releases != self.releases {
                return;
            }
            let mark = Mark::At(extent.segment_base, extent.position + bytes);
            durable.mark = durable.mark.max(Some(mark));
            log.flush_state
                .journaled_bytes
                .fetch_add(bytes, Ordering::Relaxed);
            log.flush_state
                .durable_end
                .fetch_max(extent.end_offset, Ordering::AcqRel)
        };
        if before < extent.end_offset {
            log.announce_durable();
        }
    }
}

/// Makes the ends of `logs`, which are distinct, durable through the journal of `state`. A log
/// whose durable end does not move has to be flushed, which also reports any error. Returns whether
/// a checkpoint is due.
pub(crate) fn commit(state: &Arc<LogDirState>, logs: &[&PartitionLog]) -> bool {
    let in_dir = logs.iter().filter(|log| Arc::ptr_eq(&log.state, state));
    let mut tails = in_dir.filter_map(|log| log.tail()).peekable();
    let mut added = Vec::with_capacity(logs.len());
    let now_ms = tarn_types::now_ms();
    state.commit_begun_ms.fetch_min(now_ms, Ordering::Relaxed);
    loop {
        let mut journal = state.journal.lock();
        if tails.peek().is_none() || journal.is_full() || !state.is_journal_enabled() {
            note_ready(state, &journal);
            return journal.needs_checkpoint();
        }
        while let Some(tail) = tails.next_if(|tail| tail.add_to(&mut journal)) {
            added.push(tail);
        }
        if added.is_empty() {
            tails.next();
            continue;
        }
        if sync_journal(state, || journal.commit()).is_err() {
            return false;
        }
        // The next commit follows at once, and must not starve a checkpoint or a truncation.
        MutexGuard::unlock_fair(journal);
        added.drain(..).for_each(|tail| tail.committed());
    }
}

/// Notes that the next commit has nothing to wait for, unless the journal is full.
fn note_ready(state: &LogDirState, journal: &DirJournal) {
    if !journal.is_full() {
        state.commit_begun_ms.store(i64::MAX, Ordering::Relaxed);
    }
}

/// Runs a journal operation that ends with a sync.
fn sync_journal<T>(
    state: &LogDirState,
    operation: impl FnOnce() -> Result<T, JournalError>,
) -> Result<T, LogError> {
    state.check_online()?;
    let _busy = stall::enter_sync(state);
    let injected = state.injected_sync_fault().map_err(JournalError::Sync);
    let done = injected.and_then(|()| state.timed_sync(operation));
    done.map_err(|error| match error {
        JournalError::Write(e) => state.write_failed("write the journal in", state.path(), &e),
        JournalError::Sync(e) => state.broken("fdatasync the journal in", state.path(), &e),
    })
}

/// The log behind a journal entry, unless it has been dropped.
fn open_log(member: &Weak<dyn Member>) -> Option<Arc<PartitionLog>> {
    let member: Arc<dyn Any + Send + Sync> = member.upgrade()?;
    let log = member.downcast().ok();
    crate::invariant!(
        "L-9",
        log.is_some(),
        "a checkpoint cannot flush a journaled log"
    );
    log
}

/// Flushes the logs that have entries in the journal, and frees those entries. Blocks on disk.
pub(crate) fn checkpoint_journal(state: &LogDirState) -> Result<(), LogError> {
    let _one_at_a_time = state.checkpointing.lock();
    let (logs, first) = {
        let mut journal = state.journal.lock();
        if journal.can_switch() {
            sync_journal(state, || journal.switch())?;
        }
        note_ready(state, &journal);
        match journal.pending_checkpoint() {
            Some(checkpoint) => checkpoint,
            None => return Ok(()),
        }
    };
    let logs: Vec<Arc<PartitionLog>> = logs.iter().filter_map(open_log).collect();
    let mut rest: Vec<&PartitionLog> = Vec::new();
    let alone_bytes_min = match state.take_producers() {
        true => FLUSHED_ALONE_BYTES_MIN,
        false => FLUSHED_ALONE_WITHOUT_PRODUCERS_BYTES_MIN,
    };
    let mut has_time = true;
    for log in &logs {
        if has_time && log.unflushed_bytes() >= alone_bytes_min {
            log.flush()?;
            has_time = !state.journal.lock().is_checkpoint_late();
        } else {
            rest.push(log);
        }
    }
    for flushed in flush_in_dir(state, &rest, u64::MAX) {
        flushed?;
    }
    state.check_online()?;
    let content = journal::format_checkpoint(first);
    let path = state.path().join(journal::CHECKPOINT);
    state.replace_file(&path, content.as_bytes(), true)?;
    state.journal.lock().end_checkpoint();
    Ok(())
}
