//! Compares records where the source serves them in other batches than the copy has: with other
//! bounds, flags or compression. Pure.

use std::ops::Range;

use tarn_mirror_source::content::{
    has_same_bounds, is_another_write, is_same_record, may_be_compacted,
};
use tarn_records::{BatchHeader, BatchView, Record};

use super::compare::{Compaction, Comparison, Pair, Side, Stop, check_crc, records};

/// The records of the current batch of one side. One batch may span thousands of the other side.
#[derive(Default)]
pub(super) struct Decoded {
    header: Option<BatchHeader>,
    records: Vec<Record>,
}

impl Decoded {
    fn within(
        &mut self,
        side: Side,
        batch: &BatchView<'_>,
        offsets: &Range<i64>,
    ) -> Result<&[Record], Stop> {
        if self.header != Some(batch.header) {
            check_crc(Some(side), batch)?;
            (self.records, self.header) = (records(batch)?, Some(batch.header));
        }
        let rest = &self.records[self.records.partition_point(|it| it.offset < offsets.start)..];
        Ok(&rest[..rest.partition_point(|it| it.offset < offsets.end)])
    }
}

impl Comparison {
    /// Compares records up to the end of the batch that ends first, and moves `next_offset` there.
    /// Returns false if the pair has to be compared as whole batches instead.
    pub(super) fn by_records(
        &mut self,
        pair: &Pair<'_>,
        complete_to: [i64; 2],
        decoded: &mut [Decoded; 2],
    ) -> Result<bool, Stop> {
        let ends = [0, 1].map(|i| pair[i].map_or(complete_to[i], |it| it.header.next_offset()));
        let offsets = self.result.next_offset..ends[0].min(ends[1]).min(self.result.end_offset);
        if offsets.is_empty() || !self.is_rebatched(pair) {
            return Ok(false);
        }
        let mut all = Vec::new();
        for ((side, batch), decoded) in Side::BOTH.into_iter().zip(pair).zip(decoded) {
            if let Some(batch) = batch
                .as_ref()
                .filter(|it| it.header.base_offset < offsets.end)
            {
                let records = decoded.within(side, batch, &offsets)?;
                all.extend(records.iter().map(|it| (it, side, batch)));
            }
        }
        all.sort_by_key(|(record, ..)| record.offset);
        let is_compacted = match (self.match_records(&all), pair) {
            // Reported for the batch as a whole.
            (Err(_), [Some(a), Some(b)]) if has_same_bounds(&a.header, &b.header) => {
                return Ok(false);
            }
            (outcome, _) => outcome?,
        };
        if is_compacted {
            self.result.compacted_batches += 1;
        } else if let Some(ours) = pair[1].filter(|_| ends[1] == offsets.end) {
            self.result.batches += 1;
            self.result.bytes += ours.bytes.len() as i64;
        }
        self.result.next_offset = offsets.end;
        Ok(true)
    }

    fn is_rebatched(&self, pair: &Pair<'_>) -> bool {
        match pair.map(|batch| batch.map(|it| it.header)) {
            _ if !self.may_be_rebatched => false,
            [Some(a), Some(b)] if has_same_bounds(&a, &b) => {
                let is_cleaned = self.compaction != Compaction::Off
                    && (may_be_compacted(&a, &b) || may_be_compacted(&b, &a));
                a.crc != b.crc && !is_cleaned && !is_another_write(&a, &b)
            }
            [Some(a), Some(b)]
                if a.base_offset.max(b.base_offset) <= a.last_offset().min(b.last_offset()) =>
            {
                true
            }
            // The rest of a batch whose first records have been compared.
            headers => headers
                .iter()
                .flatten()
                .any(|it| it.base_offset < self.result.next_offset),
        }
    }

    /// Takes the records of both sides in offset order. Returns whether compaction removed any.
    fn match_records(&mut self, all: &[(&Record, Side, &BatchView<'_>)]) -> Result<bool, Stop> {
        let mut is_compacted = false;
        for same_offset in all.chunk_by(|a, b| a.0.offset == b.0.offset) {
            let (record, holder, batch) = same_offset[0];
            let may_be_removed = match self.compaction {
                Compaction::Off => false,
                Compaction::Unknown => record.key.is_some(),
                Compaction::On => true,
            };
            match same_offset[1..] {
                [] if may_be_removed => {
                    self.keys.dropped(holder, batch, record);
                    is_compacted = true;
                }
                [] => {
                    let (side, text) = (Some(holder.other()), "a record is missing");
                    return Err(Stop::differs(record.offset, "missing", side, text));
                }
                [(other, side, ours)]
                    if side != holder
                        && is_same_record(record, other)
                        && ours.header.is_control() == batch.header.is_control() =>
                {
                    self.keys.see_record(ours, record);
                    self.equal_records += 1;
                }
                _ => {
                    return Err(Stop::differs(
                        record.offset,
                        "bytes",
                        None,
                        "the records differ",
                    ));
                }
            }
        }
        Ok(is_compacted)
    }
}
