//! Whether an idempotent producer has sent a batch of the source to the destination too. Pure.
//!
//! Within an epoch, a log has a producer's sequence numbers without a gap, except at the failover.
//! So one run on each side of it describes the producer, even after compaction.

use std::collections::HashMap;
use std::ops::Range;

use tarn_records::BatchHeader;

/// The batches of further producers count as removed.
const RUNS_MAX: usize = 100_000;
/// Sequence numbers wrap around. One that is this far ahead of another is behind it.
const DISTANCE_MAX: i32 = 1 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resent {
    Yes,
    No,
    Unknown,
}

struct Run {
    first_sequence: i32,
    last_distance: i32,
    /// Earlier batches of the producer may have been removed.
    follows_hole: bool,
}

impl Run {
    fn distance(&self, sequence: i32) -> i32 {
        sequence.wrapping_sub(self.first_sequence) & i32::MAX
    }

    fn contains(&self, sequence: i32) -> bool {
        self.distance(sequence) <= self.last_distance
    }

    fn is_after(&self, sequence: i32) -> bool {
        self.distance(sequence) > DISTANCE_MAX
    }
}

/// The sequence numbers in a range of the destination's log, as far as it has been read.
pub(super) struct Sequences {
    pub(super) unread: Range<i64>,
    /// The offsets that the failover has skipped. It begins at the failover even if it is empty.
    gap: Range<i64>,
    /// By producer id, epoch, and whether they are after the failover.
    runs: HashMap<(i64, i16, bool), Run>,
    has_hole: bool,
}

impl Sequences {
    pub(super) fn new(unread: Range<i64>, gap: Range<i64>) -> Sequences {
        Sequences {
            unread,
            gap,
            runs: HashMap::new(),
            has_hole: false,
        }
    }

    /// The log has no unread batch below `offset`.
    pub(super) fn skip_to(&mut self, offset: i64) {
        if offset > self.unread.start {
            self.has_hole |= self.unread.start < self.gap.start || offset > self.gap.end;
            self.unread.start = offset;
        }
    }

    /// Takes the next batch of the log.
    pub(super) fn add(&mut self, header: &BatchHeader) {
        self.skip_to(header.base_offset);
        self.unread.start = header.next_offset();
        if !is_idempotent(header) {
            return;
        }
        let is_new = header.base_offset >= self.gap.start;
        let key = (header.producer_id, header.producer_epoch, is_new);
        if self.runs.len() >= RUNS_MAX && !self.runs.contains_key(&key) {
            self.has_hole = true;
            return;
        }
        let run = self.runs.entry(key).or_insert(Run {
            first_sequence: header.base_sequence,
            last_distance: 0,
            follows_hole: self.has_hole,
        });
        if !run.is_after(header.last_sequence()) {
            run.last_distance = run.last_distance.max(run.distance(header.last_sequence()));
        }
    }

    /// `None` if more of the log must be read.
    pub(super) fn judge(&self, header: &BatchHeader) -> Option<Resent> {
        let run = |is_new| {
            let key = (header.producer_id, header.producer_epoch, is_new);
            self.runs.get(&key)
        };
        let first = header.base_sequence;
        let last = header.last_sequence();
        let mut has_part = false;
        for run in [run(false), run(true)].into_iter().flatten() {
            if run.contains(first) && run.contains(last) {
                return Some(Resent::Yes);
            }
            has_part |= run.contains(first) || (run.is_after(first) && !run.is_after(last));
        }
        let may_be_removed = match run(true) {
            Some(run) if run.is_after(first) => run.follows_hole,
            _ if self.unread.is_empty() => self.has_hole,
            _ => return None,
        };
        match has_part || may_be_removed {
            true => Some(Resent::Unknown),
            false => Some(Resent::No),
        }
    }
}

/// The destination rejects the transactional batches of a source's producer.
pub(super) fn is_idempotent(header: &BatchHeader) -> bool {
    header.has_producer_id() && header.base_sequence >= 0 && !header.is_transactional()
}

#[cfg(test)]
mod tests {
    use tarn_records::BatchBuilder;

    use super::Resent::{No, Unknown, Yes};
    use super::*;

    /// A batch of two records.
    fn batch(offset: i64, epoch: i16, sequence: i32) -> BatchHeader {
        let builder = BatchBuilder::new().producer(7, epoch, sequence);
        let mut builder = builder.base_offset(offset);
        builder.add(1, None, None, &[]).add(1, None, None, &[]);
        BatchHeader::parse(&builder.build().unwrap()).unwrap()
    }

    #[test]
    fn a_salvaged_batch_is_resent_if_the_destination_has_its_sequence_numbers() {
        // The unread offsets, their batches, and the results for sequences 0, 2, 4 and 6.
        for (unread, log, expected) in [
            (10..10, vec![], [No, No, No, No]),
            (10..102, vec![(100, 0, 2)], [No, Yes, No, No]),
            (10..102, vec![(100, 1, 2)], [No, No, No, No]),
            (10..102, vec![(100, 0, 3)], [No, Unknown, Unknown, No]),
            (10..104, vec![(102, 0, 2)], [Unknown, Yes, Unknown, Unknown]),
            (10..106, vec![(100, 0, 2), (104, 0, 6)], [No, Yes, Yes, Yes]),
            (8..102, vec![(8, 0, 0), (100, 0, 6)], [Yes, No, No, Yes]),
            (
                10..104,
                vec![(100, 0, i32::MAX - 1), (102, 0, 0)],
                [Yes, No, No, No],
            ),
        ] {
            let mut sequences = Sequences::new(unread, 10..100);
            let judge = |sequences: &Sequences| {
                [0, 2, 4, 6].map(|sequence| sequences.judge(&batch(0, 0, sequence)))
            };
            for &(offset, epoch, sequence) in &log {
                for (early, expected) in judge(&sequences).into_iter().zip(expected) {
                    assert_eq!(early.unwrap_or(expected), expected, "{log:?}");
                }
                sequences.add(&batch(offset, epoch, sequence));
            }
            assert_eq!(judge(&sequences), expected.map(Some), "{log:?}");
        }
    }
}
