//! Tracks whether a compacted log is known to hold the same key-value table as the log it was
//! copied from, its upstream (docs/mirroring.md). Two events end that knowledge:
//!
//! * A copied range has a hole, an offset without a record. It may have held a tombstone or a
//!   transaction marker for a record that was copied earlier.
//! * A truncation removes records or markers on whose account a cleaner dropped older records.
//!
//! Both are stored in `partition.metadata` before the log changes. `replace.rs` has the repair.

use std::collections::HashSet;

use tarn_types::TimeMs;

use super::read::floor;
use super::{PartitionLog, Writer};
use crate::error::LogError;
use crate::partition_metadata::{CompactionState, Integrity, PartitionMetadata};

/// Holes that are copied at shorter intervals belong to one catch-up.
const CATCH_UP_PAUSE_MS: i64 = 1_000;

/// Changes with every hole, truncation and replacement, and so invalidates a repair in progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Generation(pub i64);

/// The state in memory. Its lock is never held during I/O.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tracking {
    pub(super) stored: CompactionState,
    pub(super) generation: Generation,
    pub(super) first_copy: Option<CopyPoint>,
    /// When the last hole was copied, in epoch ms.
    last_hole_ms: i64,
    /// The cleaner changes nothing while this is above 0.
    pub(super) cleaner_pauses: usize,
}

/// The circumstances of a verbatim append.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopyPoint {
    pub(crate) time: TimeMs,
    /// The high watermark of a mirror's source; `None` on a follower.
    pub(crate) source_end: Option<i64>,
}

impl PartitionLog {
    /// Whether the log is known to hold the table of its upstream. Never blocks.
    pub fn integrity(&self) -> Integrity {
        match self.segment_count() {
            0 => Integrity::Intact,
            _ => self.tracking.lock().stored.integrity,
        }
    }

    /// The current generation.
    pub fn generation(&self) -> Generation {
        self.tracking.lock().generation
    }

    /// Records below this offset may have caused a cleaner to drop older ones; 0 if none did.
    pub fn compacted_to(&self) -> i64 {
        self.tracking.lock().stored.compacted_to
    }

    /// Whether a cleaner may have dropped records, also under an earlier `cleanup.policy`. Never
    /// blocks.
    pub fn may_be_compacted(&self) -> bool {
        // The integrity is no evidence: earlier releases took an offset gap for a hole.
        self.config.load().compact || self.compacted_to() > 0
    }

    /// Whether the log may lack records that its upstream has, or have some that it deleted.
    pub fn is_suspect(&self) -> bool {
        self.may_be_compacted() && self.integrity() == Integrity::Suspect
    }

    /// Whether this process copied the log from empty, and only holes in a leader's log have made
    /// it suspect since.
    pub fn is_first_copy(&self) -> bool {
        self.tracking.lock().first_copy.is_some()
    }

    /// How long a reader may take for the whole log without missing a tombstone or marker. Half of
    /// `delete.retention.ms` is left as a margin for the duration of a cleaner run.
    pub fn safe_read_ms(&self) -> i64 {
        self.config.load().delete_retention_ms / 2
    }

    /// Stores the result of a check that needed no replacement. Fails with
    /// [`LogError::Superseded`] unless the log is still in the `checked` generation.
    pub fn set_integrity(&self, checked: Generation, integrity: Integrity) -> Result<(), LogError> {
        let w = self.lock_writer();
        self.check_writable(&w)?;
        if self.generation() != checked {
            return Err(LogError::Superseded);
        }
        self.store_compaction(|state| *state = self.checked_state(integrity, i64::MAX))
    }

    /// The state after a check: any committed record below `upstream_end` may have replaced an
    /// older one upstream.
    pub(super) fn checked_state(&self, integrity: Integrity, upstream_end: i64) -> CompactionState {
        let before = self.compacted_to().min(self.log_end_offset());
        CompactionState {
            integrity,
            compacted_to: before.max(self.high_watermark().min(upstream_end)),
        }
    }

    /// The first batch is about to be copied into an empty log.
    pub(crate) fn note_first_copy(&self, at: CopyPoint) {
        self.tracking.lock().first_copy = Some(at);
    }

    /// The batch at `base_offset`, which has or follows a hole, is about to be copied.
    pub(crate) fn note_hole(&self, base_offset: i64, at: CopyPoint) -> Result<(), LogError> {
        let mut tracking = self.tracking.lock();
        tracking.generation.0 += 1;
        // A mirror's initial copy has the guarantee of any consumer that reads from the start.
        let initial = tracking
            .first_copy
            .filter(|first| (0..self.safe_read_ms()).contains(&(at.time.0 - first.time.0)))
            .and_then(|first| first.source_end.zip(at.source_end))
            .filter(|(first_end, _)| base_offset < *first_end);
        if initial.is_none() && at.source_end.is_some() {
            tracking.first_copy = None;
        }
        let is_new_catch_up = at.time.0 - tracking.last_hole_ms > CATCH_UP_PAUSE_MS;
        tracking.last_hole_ms = at.time.0;
        drop(tracking);
        // The state of a suspect follower does not change, but its earlier states end here.
        if is_new_catch_up && at.source_end.is_none() && self.is_suspect() {
            self.retain_compaction_state();
        }
        self.store_compaction(|state| match initial {
            None => {
                state.integrity = Integrity::Suspect;
                if at.source_end.is_none() {
                    // The leader's log is compacted, although it is unknown how far.
                    state.compacted_to = state.compacted_to.max(1);
                }
            }
            // Twice the growth, so that a growing source causes few writes.
            Some((first_end, end)) if end > state.compacted_to => {
                state.compacted_to = end.saturating_add((end - first_end).max(0));
            }
            Some(_) => {}
        })
    }

    /// Everything from `offset` on is about to be truncated.
    pub(super) fn note_truncation(&self, offset: i64) -> Result<(), LogError> {
        let mut tracking = self.tracking.lock();
        tracking.generation.0 += 1;
        let stored = tracking.stored;
        // Nothing says how far such a log was compacted, but no cleaner passes the high watermark.
        let is_unbounded = matches!(stored.integrity, Integrity::Unknown | Integrity::Suspect)
            && self.config.load().compact;
        if offset >= stored.compacted_to && !(is_unbounded && offset < self.high_watermark()) {
            return Ok(());
        }
        tracking.first_copy = None;
        drop(tracking);
        match self.store_compaction(|state| state.integrity = Integrity::Suspect) {
            // Discarding the whole log must work on a full disk.
            Err(e) if e.is_shortage() && offset == 0 => Ok(()),
            stored => stored,
        }
    }

    /// The markers from `offset` on are about to be truncated. A cleaner acts on the outcome of a
    /// transaction even if its marker is beyond [`Self::compacted_to`]: it drops aborted records,
    /// and the values that committed ones replace. The next marker may have the other outcome.
    pub(super) fn note_reopened_transactions(
        &self,
        w: &Writer,
        offset: i64,
    ) -> Result<(), LogError> {
        let compacted_to = self.compacted_to();
        // `note_truncation` covers a truncation of the compacted range itself.
        if !(1..=offset).contains(&compacted_to) || self.transactional_end() <= offset {
            return Ok(());
        }
        match self.first_reopened(w, offset) {
            Ok(first) if first >= compacted_to => return Ok(()),
            Err(error) if error.is_shortage() => return Err(error),
            // Damage must not prevent the truncation, which may remove it.
            _ => {}
        }
        self.tracking.lock().first_copy = None;
        self.store_compaction(|state| state.integrity = Integrity::Suspect)
    }

    /// The lowest first offset of a transaction with a marker from `offset` on, at most `offset`.
    fn first_reopened(&self, w: &Writer, offset: i64) -> Result<i64, LogError> {
        let segments = self.segments.load_full();
        let (producers, _) = self.replay_from_snapshots(&w.snapshots, &segments, offset)?;
        let still_open = self.open_transactions();
        let still_open = HashSet::<i64>::from_iter(still_open.iter().map(|open| open.first_offset));
        let mut first = offset;
        for open in producers.open_transactions() {
            if !still_open.contains(&open.first_offset) {
                first = first.min(open.first_offset);
            }
        }
        // Without a snapshot, only the index shows a transaction whose batches were all dropped.
        for segment in &segments[floor(&segments, offset)..] {
            let aborted = segment.aborted()?;
            let truncated = aborted.iter().filter(|entry| entry.last_offset >= offset);
            first = truncated
                .map(|entry| entry.first_offset)
                .fold(first, i64::min);
        }
        Ok(first)
    }

    /// As [`Self::write_compaction`], for a change that the archive does not know yet.
    fn store_compaction(&self, change: impl FnOnce(&mut CompactionState)) -> Result<(), LogError> {
        self.write_compaction(|state| {
            let before = *state;
            change(state);
            if *state != before {
                self.retain_compaction_state();
            }
        })
    }

    /// Applies `change` and syncs the result, if it differs.
    pub(super) fn write_compaction(
        &self,
        change: impl FnOnce(&mut CompactionState),
    ) -> Result<(), LogError> {
        let mut metadata = self.metadata.lock();
        let mut compaction = metadata.content.compaction;
        change(&mut compaction);
        if metadata.gone || compaction == metadata.content.compaction {
            return Ok(());
        }
        let content = PartitionMetadata {
            compaction,
            ..metadata.content.clone()
        };
        self.write_metadata(&content, true)?;
        metadata.content = content;
        self.tracking.lock().stored = compaction;
        Ok(())
    }
}
