//! Walks two logs side by side, counts what is equal, and stops at the first difference. Pure.
//!
//! Not here: where the batches come from (`batches`), and whether compaction was right to drop a
//! record (`keys`).

use bytes::Bytes;
use tarn_mirror_source::content::{is_same_record, may_be_compacted};
use tarn_records::{
    BatchView, ControlType, DECOMPRESSED_BYTES_MAX_DEFAULT, HEADER_BYTES, Record,
    parse_control_record,
};
use tarn_wire::ErrorCode;

use super::batches::{Batches, Fault};
use super::keys::DroppedKeys;
use super::{BatchDifference, VerifiedPartition};

/// One of the two logs, by its number on the wire. Of two directories the first is the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Source = 0,
    Destination = 1,
}

impl Side {
    pub(super) const BOTH: [Side; 2] = [Side::Source, Side::Destination];

    pub(super) fn other(self) -> Side {
        Side::BOTH[1 - self as usize]
    }
}

/// Whether a cleaner may have worked on one of the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compaction {
    Off,
    /// The source does not tell. A record without a key shows that its topic is not compacted.
    Unknown,
    On,
}

/// Why a comparison does not go on.
#[derive(Debug)]
pub(super) enum Stop {
    Differs(Box<BatchDifference>),
    /// No verdict.
    Unreadable(String),
}

impl Stop {
    /// A difference, with the side at fault where that is known.
    pub(super) fn differs(offset: i64, kind: &str, side: Option<Side>, text: &str) -> Stop {
        Stop::Differs(Box::new(BatchDifference {
            offset,
            kind: kind.into(),
            side: side.map_or(-1, |side| side as i8),
            text: text.into(),
            ..Default::default()
        }))
    }

    pub(super) fn of_fault(offset: i64, side: Side, fault: Fault) -> Stop {
        match fault {
            Fault::Damaged(text) => Stop::differs(offset, "damaged", Some(side), &text),
            Fault::Unreadable(text) => Stop::Unreadable(text),
        }
    }

    /// With the header at the start of `batch` as that of `side`.
    pub(super) fn showing(mut self, side: Side, batch: &[u8]) -> Stop {
        if let (Stop::Differs(difference), Some(header)) = (&mut self, batch.get(..HEADER_BYTES)) {
            *match side {
                Side::Source => &mut difference.source_header,
                Side::Destination => &mut difference.destination_header,
            } = Bytes::copy_from_slice(header);
        }
        self
    }

    fn showing_both(self, pair: &Pair<'_>) -> Stop {
        let [source, destination] = pair.map(|batch| batch.map_or(&[][..], |it| it.bytes));
        self.showing(Side::Source, source)
            .showing(Side::Destination, destination)
    }
}

/// The next batch of each side.
pub(super) type Pair<'a> = [Option<BatchView<'a>>; 2];

/// The comparison of one partition. It can be taken up again at `result.next_offset`.
pub(super) struct Comparison {
    pub(super) result: VerifiedPartition,
    pub(super) compaction: Compaction,
    pub(super) keys: DroppedKeys,
    /// A source may rebuild batches when it serves them. Files must hold the same ones.
    pub(super) may_be_rebatched: bool,
    /// The records that both sides have, and that match.
    pub(super) equal_records: i64,
}

impl Comparison {
    /// Compares until `result.end_offset`, or until a side has nothing more to show.
    pub(super) fn run(
        &mut self,
        source: &mut impl Batches,
        destination: &mut impl Batches,
    ) -> Result<(), Stop> {
        self.skip_older(source);
        self.skip_older(destination);
        let complete_to = [source.complete_to(), destination.complete_to()];
        let mut decoded = Default::default();
        while self.result.next_offset < self.result.end_offset {
            let (next, end) = (self.result.next_offset, self.result.end_offset);
            let pair = match (source.peek(), destination.peek()) {
                (Ok(theirs), Ok(ours)) => [theirs, ours],
                (Err(fault), ours) => {
                    let stop = Stop::of_fault(next, Side::Source, fault);
                    return Err(stop.showing_both(&[None, ours.ok().flatten()]));
                }
                (Ok(theirs), Err(fault)) => {
                    let stop = Stop::of_fault(next, Side::Destination, fault);
                    return Err(stop.showing_both(&[theirs, None]));
                }
            };
            let bases = [0, 1].map(|i| pair[i].map_or(complete_to[i], |b| b.header.base_offset));
            let lowest = bases[0].min(bases[1]);
            if lowest >= end || (0..2).any(|i| pair[i].is_none() && bases[i] == lowest) {
                self.result.next_offset = lowest.clamp(next, end);
                break;
            }
            let by_records = self.by_records(&pair, complete_to, &mut decoded);
            if by_records.map_err(|stop| stop.showing_both(&pair))? {
                self.skip_older(source);
                self.skip_older(destination);
                continue;
            }
            let due = [0, 1].map(|i| pair[i].filter(|_| bases[i] == lowest));
            let judged = match &due {
                [Some(theirs), Some(ours)] => self.both(theirs, ours),
                [Some(theirs), None] => self.only(Side::Source, theirs, &pair[1]),
                [None, Some(ours)] => self.only(Side::Destination, ours, &pair[0]),
                [None, None] => break,
            };
            judged.map_err(|stop| stop.showing_both(&pair))?;
            let [theirs, ours] = due.map(|batch| batch.map(|it| it.header));
            if let Some(header) = theirs {
                source.advance(&header);
                self.result.next_offset = header.next_offset().clamp(next, end);
            }
            if let Some(header) = ours {
                destination.advance(&header);
                self.result.next_offset = header.next_offset().clamp(next, end);
            }
        }
        Ok(())
    }

    /// Writes into the result how the comparison has ended.
    pub(super) fn finish(&mut self, outcome: Result<(), Stop>) {
        self.result.unchecked_records = self.keys.give_up();
        match outcome {
            Ok(()) => {}
            Err(Stop::Differs(difference)) => self.result.differences = vec![*difference],
            Err(Stop::Unreadable(reason)) => {
                self.result.error_code = ErrorCode::REQUEST_TIMED_OUT.0;
                self.result.error_message = Some(reason.into());
            }
        }
    }

    /// Counts the offsets that compaction has emptied as deleted. They cost a sample nothing, and
    /// would inflate its share.
    pub(super) fn discount_empty_offsets(&mut self) {
        let result = &mut self.result;
        let passed = result.next_offset - result.start_offset;
        let empty = passed - result.unsampled_offsets - self.equal_records;
        result.deleted_offsets = result.deleted_offsets.max(empty);
    }

    /// A fault is met again by the walk, which knows what the other side has there.
    fn skip_older(&self, side: &mut impl Batches) {
        while let Ok(Some(BatchView { header, .. })) = side.peek()
            && header.last_offset() < self.result.next_offset
        {
            side.advance(&header);
        }
    }

    /// Two batches with one base offset.
    fn both(&mut self, theirs: &BatchView<'_>, ours: &BatchView<'_>) -> Result<(), Stop> {
        if theirs.bytes == ours.bytes {
            check_crc(None, ours)?;
            self.keys.see(ours)?;
            self.equal_records += i64::from(ours.header.record_count);
            self.result.batches += 1;
            self.result.bytes += ours.bytes.len() as i64;
            return Ok(());
        }
        check_crc(Some(Side::Source), theirs)?;
        check_crc(Some(Side::Destination), ours)?;
        let (a, b) = (&theirs.header, &ours.header);
        let differs = |kind, text: &str| Err(Stop::differs(a.base_offset, kind, None, text));
        if a.last_offset() != b.last_offset() {
            return differs("offsets", "the batches end at different offsets");
        }
        if a.leader_epoch != b.leader_epoch {
            return differs("epoch", "the leader epochs differ");
        }
        let may_be_rewritten = may_be_compacted(a, b) || may_be_compacted(b, a);
        if self.compaction == Compaction::Off || !may_be_rewritten {
            return differs(
                "bytes",
                "the batches differ, although both checksums are valid",
            );
        }
        self.compacted([Some(*theirs), Some(*ours)])
    }

    /// A batch of `holder` that begins before the next one of the other side.
    fn only(
        &mut self,
        holder: Side,
        batch: &BatchView<'_>,
        other: &Option<BatchView<'_>>,
    ) -> Result<(), Stop> {
        check_crc(Some(holder), batch)?;
        let (first, last) = (batch.header.base_offset, batch.header.last_offset());
        let next = self.result.next_offset;
        // No checksum covers the base offset.
        let is_misplaced = other.is_some_and(|it| it.header.base_offset <= last);
        if is_misplaced || last < next {
            let text = "the batches start at different offsets";
            return Err(Stop::differs(first.max(next), "offsets", None, text));
        }
        // Only a Tarn has a reset, and its cleaner keeps it.
        let is_reset = control_type(batch) == Some(ControlType::MirrorPidReset);
        if self.compaction == Compaction::Off || is_reset {
            let text = format!("the batch of offsets {first} to {last} is missing");
            return Err(Stop::differs(first, "missing", Some(holder.other()), &text));
        }
        self.compacted(Side::BOTH.map(|side| (side == holder).then_some(*batch)))
    }

    /// What two cleaners left of one batch. A cleaner drops records, and never changes one.
    fn compacted(&mut self, pair: Pair<'_>) -> Result<(), Stop> {
        let mut all = Vec::new();
        for (side, batch) in Side::BOTH.into_iter().zip(&pair) {
            if let Some(batch) = batch {
                all.extend(records(batch)?.into_iter().map(|it| (it, side, batch)));
            }
        }
        all.sort_by_key(|(record, ..)| record.offset);
        for same_offset in all.chunk_by(|a, b| a.0.offset == b.0.offset) {
            let (record, holder, batch) = &same_offset[0];
            if !same_offset.iter().all(|it| is_same_record(record, &it.0)) {
                return Err(Stop::differs(
                    record.offset,
                    "bytes",
                    None,
                    "the records differ",
                ));
            }
            if same_offset.len() > 1 {
                self.keys.see_record(batch, record);
                self.equal_records += 1;
            } else if record.key.is_none() && self.compaction == Compaction::Unknown {
                let (side, text) = (Some(holder.other()), "a record is missing");
                return Err(Stop::differs(record.offset, "missing", side, text));
            } else {
                self.keys.dropped(*holder, batch, record);
            }
        }
        self.result.compacted_batches += 1;
        Ok(())
    }
}

pub(super) fn check_crc(side: Option<Side>, batch: &BatchView<'_>) -> Result<(), Stop> {
    let (offset, text) = (
        batch.header.base_offset,
        "the batch does not match its checksum",
    );
    batch
        .check_crc()
        .map_err(|_| Stop::differs(offset, "checksum", side, text))
}

pub(super) fn records(batch: &BatchView<'_>) -> Result<Vec<Record>, Stop> {
    let read = batch.records(DECOMPRESSED_BYTES_MAX_DEFAULT);
    read.and_then(Iterator::collect)
        .map_err(|e| Stop::Unreadable(format!("the records cannot be read: {e}")))
}

/// `None` for a batch of data, and for a control batch that is empty or cannot be read.
pub(super) fn control_type(batch: &BatchView<'_>) -> Option<ControlType> {
    let records = batch.header.is_control().then(|| records(batch))?.ok()?;
    Some(parse_control_record(records.first()?).ok()?.kind)
}
