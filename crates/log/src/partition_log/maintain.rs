//! Truncation, moves of the log start, retention and deletion of one log.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tarn_types::TimeMs;

use super::retain::Doomed;
use super::{LogEnd, PartitionLog, Writer};
use crate::disk::state::{LogDirState, Member};
use crate::error::LogError;
use crate::names;
use crate::removals::RemovalKind;
use crate::segment::Segment;
use crate::types::{RetentionOutcome, RetentionRule};

/// How the transactions whose markers a truncation removes will end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcomes {
    MayChange,
    Kept,
}

impl PartitionLog {
    /// Drops every batch that has an offset ≥ `offset` (a batch that contains it is dropped whole).
    /// The new log end (the answer) is the end of the last batch kept, so it can be below `offset`.
    /// Below the log start: as [`Self::truncate_fully_and_start_at`]. Epochs, producers and
    /// transactions are rolled back too.
    pub fn truncate_to(&self, offset: i64) -> Result<i64, LogError> {
        self.truncate(offset, Outcomes::MayChange)
    }

    /// As [`Self::truncate_to`], for a caller that ends every transaction which the cleaner has
    /// processed as it had ended before. Removing their markers then causes no repair.
    pub fn truncate_keeping_outcomes(&self, offset: i64) -> Result<i64, LogError> {
        self.truncate(offset, Outcomes::Kept)
    }

    fn truncate(&self, offset: i64, outcomes: Outcomes) -> Result<i64, LogError> {
        let offset = offset.max(0);
        let no_swap = self.wait_for(&self.cleaner.swapping);
        let mut w = self.lock_writer();
        self.check_writable(&w)?;
        self.supersede_mirror(&mut w)?;
        if offset >= self.log_end_offset() {
            return Ok(self.log_end_offset());
        }
        if offset <= self.local_start_offset() {
            return self.restart_at(&mut w, offset, TimeMs(0)).map(|()| offset);
        }
        let segments = self.segments.load_full();
        let mut at = super::read::floor(&segments, offset);
        let found = segments[at].locate(offset, segments[at].size())?;
        let cut_from = found.map_or(offset, |b| b.header.base_offset.min(offset));
        let mut position = found.map_or(segments[at].size(), |b| b.position);
        // An emptied segment goes too, or its base would stand as log end behind an offset gap.
        while position == 0 && at > 0 {
            at -= 1;
            position = segments[at].size();
        }
        let segment = &segments[at];
        if let Err(LogError::WrongIndex { .. }) = segment.aborted() {
            // It will be appended to, so it must be right; the rebuilding takes the lock itself.
            drop((w, no_swap));
            self.repair_indexes()?;
            return self.truncate(offset, outcomes);
        }
        let end = segment.end_before(cut_from, position)?;
        if end < self.local_start_offset() {
            // The only batches left would lie below the log start.
            let start = self.local_start_offset();
            self.restart_at(&mut w, start, TimeMs(0))?;
            return Ok(start);
        }
        self.retain_truncated(&segments[at..], position, end);
        segment.log.unshare()?;
        let _open = segment.open_all()?;
        if outcomes == Outcomes::MayChange {
            self.note_reopened_transactions(&w, end)?;
        }
        self.forget_synced_above(&mut w, end)?;
        w.new_files = true;
        // The segment is active again, and the roll that sealed it may not have synced its epochs.
        w.epochs_behind |= at + 1 < segments.len();
        self.set_segments(segments[..=at].to_vec());
        // Readers must not follow the old end into bytes that go away.
        self.end.store(LogEnd {
            offset: end,
            segment_base: segment.base_offset,
            position,
        });
        for later in segments[at + 1..].iter().rev() {
            later.remove()?;
        }
        segment.truncate_at(position, cut_from)?;
        w.mark_dirty(segment);
        self.publish_end(segment, position, end);
        self.high_watermark.fetch_min(end, Ordering::AcqRel);
        self.change_epochs(&mut w, |c| c.truncate_from_end(end))?;
        self.drop_snapshots(&mut w, |o| o > end);
        self.reload_producers(&mut w, end)?;
        self.check_high_watermark(end);
        Ok(end)
    }

    /// Replaces the producers' state by that of the log up to `end`.
    fn reload_producers(&self, w: &mut Writer, end: i64) -> Result<(), LogError> {
        let kept = self.segments.load_full();
        let mut replayed = self.replay_producers(w, &kept, end)?;
        replayed.high_watermark_moved(self.high_watermark());
        let mut producers = self.producers.lock();
        *producers = replayed;
        self.note_first_unstable(&producers);
        Ok(())
    }

    fn check_high_watermark(&self, end: i64) {
        let (start, watermark) = (self.local_start_offset(), self.high_watermark());
        crate::invariant!(
            "L-6",
            (start..=end).contains(&watermark),
            "the log has offsets {start} to {end}, but its high watermark is {watermark}"
        );
    }

    /// Drops everything; log start = log end = high watermark = `offset`.
    pub fn truncate_fully_and_start_at(&self, offset: i64) -> Result<(), LogError> {
        self.deleted_below.fetch_max(offset, Ordering::AcqRel);
        self.restart_local_part_at(offset)
    }

    /// As [`Self::truncate_fully_and_start_at`], but earlier offsets can still be remote.
    pub fn restart_local_part_at(&self, offset: i64) -> Result<(), LogError> {
        let _no_swap = self.wait_for(&self.cleaner.swapping);
        let mut w = self.lock_writer();
        self.check_writable(&w)?;
        self.supersede_mirror(&mut w)?;
        self.restart_at(&mut w, offset.max(0), TimeMs(0))
    }

    pub(super) fn restart_at(
        &self,
        w: &mut Writer,
        offset: i64,
        now: TimeMs,
    ) -> Result<(), LogError> {
        let segments = self.segments.load_full();
        self.retain_all();
        self.deleted_below.fetch_min(offset, Ordering::AcqRel);
        // Not `offset`: nothing is there yet that bears it out.
        self.forget_synced_above(w, 0)?;
        self.begin_at(offset)?;
        self.clear_epochs(w)?;
        self.note_transactional(offset);
        self.set_segments(Vec::new());
        self.end.store(LogEnd {
            offset,
            segment_base: offset,
            position: 0,
        });
        self.high_watermark.store(offset, Ordering::Release);
        // Newest first: a crash in between leaves a shorter log, not one with a hole.
        for s in segments.iter().rev() {
            s.remove()?;
        }
        w.dirty.clear();
        self.drop_snapshots(w, |_| true);
        {
            let mut producers = self.producers.lock();
            *producers = Default::default();
            self.note_first_unstable(&producers);
        }
        // A log without any file starts at 0 when it is opened again, so any other start needs one.
        if !segments.is_empty() || offset > 0 {
            self.make_first_segment(w, offset, now)?;
        }
        Ok(())
    }

    /// Precedes the first segment of a restarted log. A recovery keeps the epochs of the file that
    /// begin before that segment, although their batches are gone.
    ///
    /// Guards L-11.
    fn clear_epochs(&self, w: &mut Writer) -> Result<(), LogError> {
        self.change_epochs(w, |c| c.clear())?;
        if !w.epochs_unsynced {
            return Ok(());
        }
        match self.write_epochs(true) {
            Err(e) if e.is_shortage() => Ok(()),
            done => done,
        }
    }

    /// Before bytes above `offset` go away: no recovery point, in memory or on disk, may cover them
    /// any longer.
    pub(super) fn forget_synced_above(&self, w: &mut Writer, offset: i64) -> Result<(), LogError> {
        self.release_journal(w)?;
        self.clear_buffered_end();
        self.remove_checkpoint(w)?;
        self.note_truncation(offset)?;
        self.recent.stop();
        w.truncations += 1;
        self.cleaner.rewind(offset);
        self.flush_state
            .recovery_point
            .fetch_min(offset, Ordering::AcqRel);
        self.flush_state
            .durable_end
            .fetch_min(offset, Ordering::AcqRel);
        self.state
            .lower_recovery_point(&self.topic, self.partition, offset)
    }

    /// Raises the log start offset (DeleteRecords, or a source's log start) up to the high
    /// watermark at most, and removes whole segments below. Gives the resulting log start offset. A
    /// lower value changes nothing.
    pub fn advance_log_start(&self, offset: i64) -> Result<i64, LogError> {
        let offset = offset.min(self.high_watermark());
        self.deleted_below.fetch_max(offset, Ordering::AcqRel);
        self.advance_local_start(offset)?;
        Ok(self.log_start_offset())
    }

    /// As [`Self::advance_log_start`], but earlier offsets can still be remote. Gives the resulting
    /// local start offset.
    pub fn advance_local_start(&self, offset: i64) -> Result<i64, LogError> {
        self.advance_local_start_if(offset, || true)
    }

    /// `is_safe` runs while nothing can change the log.
    pub(super) fn advance_local_start_if(
        &self,
        offset: i64,
        is_safe: impl FnOnce() -> bool,
    ) -> Result<i64, LogError> {
        let _no_replacement = self.removing.read();
        let gone = {
            let mut w = self.lock_writer();
            self.check_writable(&w)?;
            let target = offset.min(self.high_watermark());
            if target <= self.local_start_offset() || !is_safe() {
                return Ok(self.local_start_offset());
            }
            self.start_at_least(&mut w, target)?;
            self.detach_below_start(&mut w)?
        };
        remove_all(&gone)?;
        Ok(self.local_start_offset())
    }
    fn start_at_least(&self, w: &mut Writer, offset: i64) -> Result<(), LogError> {
        if self.local_start_offset() >= offset {
            return Ok(());
        }
        self.publish_start(offset);
        self.change_epochs(w, |c| c.truncate_from_start(offset))
    }
    /// Takes segments wholly below the log start out of the list; the active one always stays.
    pub(super) fn detach_below_start(&self, w: &mut Writer) -> Result<Vec<Arc<Segment>>, LogError> {
        let segments = self.segments.load_full();
        let start = self.local_start_offset();
        let count = segments
            .windows(2)
            .take_while(|pair| pair[1].base_offset <= start)
            .count();
        self.detach(w, count)
    }
    fn detach(&self, w: &mut Writer, count: usize) -> Result<Vec<Arc<Segment>>, LogError> {
        let segments = self.segments.load_full();
        let (gone, kept) = segments.split_at(self.release_for_removal(w, &segments[..count])?);
        if !gone.is_empty() {
            let end = kept
                .first()
                .map_or(self.log_end_offset(), |s| s.base_offset);
            let offsets = gone[0].base_offset..end;
            self.retain(&Doomed::new(RemovalKind::Deleted, offsets, gone));
            self.set_segments(kept.to_vec());
            w.dirty.retain(|d| !gone.iter().any(|g| Arc::ptr_eq(g, d)));
            let first = kept.first().map_or(0, |s| s.base_offset);
            self.drop_snapshots(w, |o| o < first);
        }
        Ok(gone.to_vec())
    }

    /// Removes old segments by `retention.ms`, `retention.bytes` and log start; never above the
    /// high watermark.
    pub fn retention(&self, now_ms: i64) -> Result<RetentionOutcome, LogError> {
        self.retention_by(RetentionRule::Configured, now_ms)
    }

    /// As [`PartitionLog::retention`], by this rule.
    pub fn retention_by(
        &self,
        rule: RetentionRule,
        now_ms: i64,
    ) -> Result<RetentionOutcome, LogError> {
        let mut outcome = RetentionOutcome::default();
        let _no_replacement = self.removing.read();
        let gone = {
            let mut w = self.lock_writer();
            self.check_writable(&w)?;
            let mut count = self.expired_segments(rule, now_ms, &mut outcome)?;
            let total = self.segment_count();
            if count == 0 {
                return Ok(outcome);
            }
            if count == total {
                // The active one is old too: an empty one replaces it, if there is anything in
                // it.
                if self.active().is_some_and(|a| a.size() == 0) {
                    count -= 1;
                } else {
                    self.supersede_mirror(&mut w)?;
                    self.roll(&mut w, self.log_end_offset(), TimeMs(now_ms))?;
                }
            }
            if let Some(s) = self.segments.load().get(count) {
                if s.base_offset > self.local_start_offset() {
                    self.deleted_below
                        .fetch_max(s.base_offset, Ordering::AcqRel);
                }
                self.start_at_least(&mut w, s.base_offset)?;
            }
            self.detach(&mut w, count)?
        };
        outcome.segments = gone.len();
        outcome.bytes = gone.iter().map(|s| s.size()).sum();
        remove_all(&gone)?;
        Ok(outcome)
    }

    /// How many offsets [`PartitionLog::retention`] would delete. Blocks on disk.
    pub fn expired_offsets(&self, now_ms: i64) -> Result<i64, LogError> {
        let _no_replacement = self.removing.read();
        let (start, segments) = (self.local_start_offset(), self.segments.load_full());
        let mut outcome = RetentionOutcome::default();
        let count = self.expired_segments(RetentionRule::Configured, now_ms, &mut outcome)?;
        let first_kept = match segments.get(count) {
            _ if count == 0 => start,
            Some(segment) => segment.base_offset,
            None => self.log_end_offset(),
        };
        Ok((first_kept - start).max(0))
    }

    /// Number of segments, from the oldest on, that may go.
    fn expired_segments(
        &self,
        rule: RetentionRule,
        now_ms: i64,
        outcome: &mut RetentionOutcome,
    ) -> Result<usize, LogError> {
        let config = self.config();
        let segments = self.segments.load_full();
        let delete = config.delete && rule == RetentionRule::Configured;
        let mut excess = match config.retention_bytes {
            limit if delete && limit >= 0 => self.size_bytes().saturating_sub(limit as u64),
            _ => 0,
        };
        let mut count = 0;
        for (at, s) in segments.iter().enumerate() {
            let end = segments
                .get(at + 1)
                .map_or(self.log_end_offset(), |n| n.base_offset);
            if end > self.high_watermark() {
                break;
            }
            // Without a retention of its own, nothing else ends the active segment of an idle log.
            let may_go = at + 1 < segments.len() || rule == RetentionRule::LogStart && s.size() > 0;
            let below_start = may_go && end <= self.local_start_offset();
            let by_size = s.size() > 0 && excess >= s.size();
            let by_time =
                delete && self.is_expired(s, config.retention_ms, TimeMs(now_ms), outcome)?;
            if !(below_start || by_size || by_time) {
                break;
            }
            excess = excess.saturating_sub(s.size());
            count += 1;
        }
        if let Some(timestamp) = outcome.blocked_by_future_timestamp {
            tracing::warn!(
                log = %self.dir.display(), timestamp,
                "a record with a future timestamp is blocking time-based retention"
            );
        }
        Ok(count)
    }
    pub(super) fn is_expired(
        &self,
        s: &Segment,
        retention_ms: i64,
        now: TimeMs,
        outcome: &mut RetentionOutcome,
    ) -> Result<bool, LogError> {
        let now_ms = now.0;
        if retention_ms < 0 {
            return Ok(false);
        }
        let mut newest = s.largest_timestamp()?.0;
        if newest < 0 {
            newest = s.modified_ms()?.unwrap_or(now_ms);
        }
        if newest > now_ms {
            outcome.blocked_by_future_timestamp = Some(newest);
        }
        Ok(now_ms.saturating_sub(newest) > retention_ms)
    }

    fn give_back_unless_busy(
        &self,
        give_back: impl FnOnce(&Segment) -> Result<bool, LogError>,
    ) -> bool {
        let Some(mut w) = self.writer.try_lock() else {
            return true;
        };
        let Some(active) = self
            .active()
            .filter(|a| !w.closed && w.written_to <= a.size())
        else {
            return !w.closed && w.written_to > 0;
        };
        w.mark_dirty(&active);
        give_back(&active).unwrap_or(true)
    }
    /// Rebuilds the indexes of segments in which an entry did not fit its batch, or the transaction
    /// index its checksum; gives how many. Blocks on disk.
    pub fn repair_indexes(&self) -> Result<usize, LogError> {
        let wrong = |s: &&Arc<Segment>| s.index_is_wrong();
        let mut repaired = self.rebuild_wrong_txn_indexes()?;
        if !self.segments.load().iter().any(|s| s.index_is_wrong()) {
            return Ok(repaired);
        }
        let mut w = self.lock_writer();
        self.check_writable(&w)?;
        let segments = self.segments.load_full();
        for s in segments.iter().filter(wrong) {
            self.rebuild_indexes(s)?;
            w.mark_dirty(s);
            repaired += 1;
        }
        Ok(repaired)
    }

    /// Closes without writing anything more (the directory is offline, or goes away).
    pub(crate) fn close_dirty(&self) {
        let mut w = self.lock_writer();
        w.closed = true;
        w.mirror_token = 0;
        self.metadata.lock().gone = true;
        self.end.forget_tail();
        self.segments.load().iter().for_each(|s| s.release_files());
    }

    /// Closes and removes: the directory is renamed to `<topic>-<partition>.<random>-delete` at
    /// once, then removed.
    pub fn delete(&self) -> Result<(), LogError> {
        // A flush under way works in the directory that is about to move.
        let _no_flush = self.flush_state.running.lock();
        self.retain_before_deletion();
        self.close_dirty();
        self.lock_writer().deleted = true;
        self.discard_journal()?;
        if let Some(parent) = self.dir.parent().filter(|_| self.dir.exists()) {
            remove_folder(&self.state, parent, &self.topic, self.partition)?;
        }
        // Again, because on a full disk the removal has made room.
        self.discard_journal()
    }

    /// Closes the log for good and leaves its files, which the caller is about to move.
    pub(crate) fn abandon(&self) -> Result<(), LogError> {
        let _no_flush = self.flush_state.running.lock();
        self.close_dirty();
        let mut w = self.lock_writer();
        w.deleted = true;
        // The files are kept only for inspection, so a failed sync must not keep the entries.
        let released = self.release_journal(&mut w);
        released.or_else(|_| self.discard_journal())
    }
}

impl Member for PartitionLog {
    fn give_back_if_idle(&self) -> bool {
        self.give_back_unless_busy(|active| active.give_back_if_idle())
    }

    fn give_back_now(&self) -> bool {
        self.give_back_unless_busy(|active| active.give_back().map(|()| false))
    }
}

/// Renames a partition's folder out of the way and removes it. On a disk without space for a new
/// name it is removed where it is.
pub(crate) fn remove_folder(
    state: &LogDirState,
    parent: &Path,
    topic: &str,
    partition: i32,
) -> Result<(), LogError> {
    let folder = parent.join(names::partition_dir(topic, partition));
    let mut away = parent.join(names::deleted_dir(topic, partition));
    match fs::rename(&folder, &away) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) if e.kind() == io::ErrorKind::StorageFull => away = folder,
        renamed => renamed.map_err(|e| state.fatal("rename", &folder, &e))?,
    }
    state.sync_dir(parent)?;
    fs::remove_dir_all(&away).map_err(|e| state.fatal("remove", &away, &e))
}

/// Oldest first, so that a crash in between leaves a log without a hole.
pub(super) fn remove_all(gone: &[Arc<Segment>]) -> Result<(), LogError> {
    gone.iter().try_for_each(|s| s.remove())
}
