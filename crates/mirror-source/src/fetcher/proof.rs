//! Sources without topic ids (before 2.8): the proof, in the very answer that brings records, that
//! they follow ours. Pure but for one read.
//!
//! Such a topic can be deleted, made anew and filled while a Fetch waits, and the answer looks like
//! any other. So after each lapse in which that could have happened, the partition is asked for
//! from its last record on: what comes then begins with our last batch, and what follows it in the
//! same answer is its continuation. Nothing is asked for twice while records keep coming without a
//! lapse, and no records are asked for that a lapse would make useless.

use std::time::Duration;

use tarn_log::{PartitionLog, Slice};
use tarn_records::{BatchHeader, HEADER_BYTES};
use tokio::time::Instant;

/// A topic is not deleted, made anew and filled as far as before in so short a time.
pub(super) const LAPSE_MAX: Duration = Duration::from_millis(100);

/// After a response with so many new batches, the next one is likely to have some too.
const BUSY_BATCHES_MIN: u64 = 2;

/// What the next Fetch requests of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The records from our log end on.
    Records,
    /// Our last batch, and the records after it. The source responds at once.
    Proof,
    /// Only whether the source's log grows. Kafka still sends one batch in each response.
    Growth,
}

/// Whether the records that come next for one partition are proven to follow ours.
#[derive(Debug)]
pub(super) struct OverlapProof {
    /// The source has no topic ids.
    needed: bool,
    /// The next Fetch shall begin with our last batch.
    is_due: bool,
    /// The answer by which records were last proven to follow ours.
    proven_at: Option<Instant>,
    /// That answer followed the one before it without a lapse.
    is_frequent: bool,
    /// It had [`BUSY_BATCHES_MIN`].
    is_busy: bool,
    /// An answer did not begin with our last batch: the content is compared.
    was_not_proven: bool,
    /// It was, and what the source has left is the same: what follows this end is taken once.
    trusted_end: Option<i64>,
}

impl OverlapProof {
    pub(super) fn new(needed: bool) -> OverlapProof {
        OverlapProof {
            needed,
            is_due: true,
            proven_at: None,
            is_frequent: false,
            is_busy: false,
            was_not_proven: false,
            trusted_end: None,
        }
    }

    fn is_fresh(&self, now: Instant) -> bool {
        let lapse = |at| now.saturating_duration_since(at);
        self.proven_at.is_some_and(|at| lapse(at) <= LAPSE_MAX)
    }

    /// What to request after our `end`. This only saves bytes: [`Self::may_take`] judges the
    /// response.
    pub(super) fn wanted(&self, now: Instant, end: i64) -> Wanted {
        if !self.needed || self.trusted_end == Some(end) {
            Wanted::Records
        } else if self.is_due {
            Wanted::Proof
        } else if self.is_frequent && self.is_fresh(now) {
            Wanted::Records
        } else if self.is_busy {
            Wanted::Proof
        } else {
            Wanted::Growth
        }
    }

    /// Whether records that follow our `end` in an answer begun at `begun` may be taken as they
    /// are; else they are asked for with our last batch in front.
    pub(super) fn may_take(&mut self, begun: Instant, end: i64) -> bool {
        let takes = !self.needed || self.is_fresh(begun) || self.trusted_end == Some(end);
        if takes {
            self.proven(begun);
        } else {
            self.is_due = true;
        }
        takes
    }

    /// An answer began with our last batch.
    pub(super) fn proven(&mut self, begun: Instant) {
        self.is_frequent = self.is_fresh(begun);
        self.proven_at = Some(begun);
    }

    /// A proven answer had so many new batches; `behind` = the source has more.
    pub(super) fn took(&mut self, batches: u64, behind: bool) {
        self.is_frequent &= batches > 0;
        self.is_busy = batches >= BUSY_BATCHES_MIN;
        self.is_due = behind;
    }

    /// A response held our last batch and no whole one after it, although the source has more: a
    /// read never crosses a segment boundary. The next Fetch starts at `end`.
    pub(super) fn continue_at(&mut self, end: i64) {
        self.is_due = false;
        self.trusted_end = Some(end);
    }

    /// An answer should have begun with our last batch and did not.
    pub(super) fn not_proven(&mut self) {
        self.is_due = false;
        self.was_not_proven = true;
    }

    /// The content was compared, and nothing contradicts.
    pub(super) fn compared(&mut self, end: i64) {
        if std::mem::take(&mut self.was_not_proven) {
            self.trusted_end = Some(end);
        }
    }
}

/// The header of the local batch that holds `offset`, as bytes.
pub(super) fn local_header(log: &PartitionLog, offset: i64) -> Option<Vec<u8>> {
    let from = offset.max(log.local_start_offset());
    let slice = log.read(from, 1, log.log_end_offset(), true).ok()??;
    let head = Slice {
        len: slice.len.min(HEADER_BYTES as u64),
        ..slice
    };
    let bytes = head.read().ok()?;
    (bytes.len() == HEADER_BYTES).then(|| bytes.to_vec())
}

/// Last offset and size of the last batch of a log; `None` = it has none.
pub(super) fn tail(log: &PartitionLog) -> Option<(i64, i32)> {
    let end = log.log_end_offset();
    let head = local_header(log, end.checked_sub(1)?)?;
    let header = BatchHeader::parse(&head).ok()?;
    let size = i32::try_from(header.size()).ok()?;
    (end > log.local_start_offset()).then_some((header.last_offset(), size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_lapse_records_are_taken_only_with_our_last_batch_in_front() {
        let mut overlap = OverlapProof::new(true);
        let begun = Instant::now();
        assert_eq!(overlap.wanted(begun, 10), Wanted::Proof);
        overlap.proven(begun);
        overlap.took(1, false);
        assert!(overlap.may_take(begun + LAPSE_MAX, 10));
        let later = begun + LAPSE_MAX * 2;
        assert!(overlap.may_take(later, 20), "each answer proves anew");
        assert!(!overlap.may_take(later + LAPSE_MAX * 2, 30));
        assert_eq!(overlap.wanted(later, 30), Wanted::Proof);
    }

    #[test]
    fn no_records_are_requested_that_a_lapse_would_make_useless() {
        for (interval_ms, pause_ms, batches, behind, expected) in [
            (70, 0, 1, false, Wanted::Records),
            (70, 0, 0, false, Wanted::Growth),
            (70, 0, 9, true, Wanted::Proof),
            (70, 250, 1, false, Wanted::Growth),
            (70, 250, 9, false, Wanted::Proof),
            (150, 0, 1, false, Wanted::Growth),
            (150, 0, 9, false, Wanted::Proof),
        ] {
            let mut overlap = OverlapProof::new(true);
            let first = Instant::now();
            let second = first + Duration::from_millis(interval_ms);
            overlap.proven(first);
            overlap.proven(second);
            overlap.took(batches, behind);
            let wanted = overlap.wanted(second + Duration::from_millis(pause_ms), 10);
            assert_eq!(wanted, expected, "{interval_ms} {pause_ms} {batches}");
        }
    }

    #[test]
    fn a_tail_that_compaction_took_does_not_hold_up_the_copy() {
        let mut overlap = OverlapProof::new(true);
        let begun = Instant::now();
        overlap.not_proven();
        overlap.compared(10);
        assert_eq!(overlap.wanted(begun, 10), Wanted::Records);
        assert!(overlap.may_take(begun, 10));
        assert!(!overlap.may_take(begun + LAPSE_MAX * 2, 20));
    }

    #[test]
    fn topic_ids_need_no_proof() {
        let mut overlap = OverlapProof::new(false);
        assert!(overlap.may_take(Instant::now(), 10));
        assert_eq!(overlap.wanted(Instant::now(), 10), Wanted::Records);
    }
}
