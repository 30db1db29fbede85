//! Checks ranges of an object, so that a reader need not download all of it. Pure.
//!
//! The manifest has only the checksum of a whole object. But a batch has its own, which covers all
//! but its offset and leader epoch, and those follow from the previous batch and the manifest. A
//! range is usable up to the first batch that fails this check, or whose transaction does not end
//! in the range. The end of the object decides everything that is left.

use std::collections::HashMap;
use std::ops::Range;

use tarn_records::{BatchView, ControlType, Crc32c, batches, parse_control_record};
use tarn_types::LeaderEpoch;

use crate::manifest::{EarlyAbort, Object};

const CONTROL_BATCH_BYTES_MAX: usize = 64 << 10;
const MARKS_PER_OBJECT: usize = 64;
/// A range is extended until at most this share of it is unusable, and so downloaded again.
const WASTED_SHARE: usize = 5;

/// A boundary between two batches.
#[derive(Clone)]
pub(crate) struct Mark {
    /// The offset after the batches before it.
    pub offset: i64,
    pub position: usize,
    /// The checksum of the bytes before it.
    crc: Crc32c,
}

/// What is known of an object from one position on.
#[derive(Clone)]
pub(crate) struct Outline {
    pub start: Mark,
    /// Later boundaries up to which the object has been checked.
    checked: Vec<Mark>,
    /// The aborted transactions that begin before the last of these and end in the object.
    pub aborts: Vec<EarlyAbort>,
}

pub(crate) enum Verdict {
    /// The outline now covers the usable part of the range.
    Usable(Box<Outline>),
    TooShort,
    Corrupt,
}

/// `None` if the control batch ends no transaction.
pub(crate) fn is_abort(marker: &BatchView<'_>) -> Option<bool> {
    let record = marker.records(CONTROL_BATCH_BYTES_MAX).ok()?.next()?.ok()?;
    match parse_control_record(&record).ok()?.kind {
        ControlType::Abort => Some(true),
        ControlType::Commit => Some(false),
        _ => None,
    }
}

impl Outline {
    pub(crate) fn at_start_of(object: &Object) -> Outline {
        let first_epoch = object.epochs.first();
        Outline {
            start: Mark {
                offset: first_epoch.map_or(object.offsets.start, |(_, offset)| *offset),
                position: 0,
                crc: Crc32c::new(),
            },
            checked: Vec::new(),
            aborts: Vec::new(),
        }
    }

    /// The last checked boundary within `bytes`, or else the first.
    fn mark_within(&self, bytes: usize) -> Option<&Mark> {
        let is_within = |mark: &&Mark| mark.position - self.start.position <= bytes;
        self.checked
            .iter()
            .rfind(is_within)
            .or(self.checked.first())
    }

    /// The range to download for about `bytes`.
    pub(crate) fn range(&self, object: &Object, bytes: usize) -> Range<usize> {
        let start = self.start.position;
        match self.mark_within(bytes) {
            Some(mark) => start..mark.position,
            None => start..(start + bytes).min(object.bytes as usize),
        }
    }

    /// The outline of what follows about `bytes` of the checked part.
    pub(crate) fn after(&self, bytes: usize) -> Outline {
        let mut rest = self.clone();
        let start = self.mark_within(bytes).unwrap_or(&self.start);
        rest.checked.retain(|mark| mark.position > start.position);
        rest.aborts
            .retain(|abort| abort.marker_offset >= start.offset);
        rest.start = start.clone();
        rest
    }

    /// Checks the bytes of a [`Self::range`], which may have been extended.
    pub(crate) fn check(&self, object: &Object, bytes: &[u8]) -> Verdict {
        let mut outline = Box::new(self.clone());
        if let Some(mark) = self.mark_within(bytes.len()) {
            let mut crc = self.start.crc.clone();
            crc.update(bytes);
            return match crc.value() == mark.crc.value() {
                true => Verdict::Usable(outline),
                false => Verdict::Corrupt,
            };
        }
        let object_bytes = object.bytes as usize;
        let is_last = self.start.position + bytes.len() == object_bytes;
        let usable = outline.scan(object, bytes, is_last);
        if !is_last && usable < bytes.len() - bytes.len() / WASTED_SHARE {
            return Verdict::TooShort;
        }
        let end = outline.add_marks(&bytes[..usable], object_bytes / MARKS_PER_OBJECT);
        if is_last && (end.position != object_bytes || end.crc.value() != object.crc) {
            return Verdict::Corrupt;
        }
        outline
            .aborts
            .retain(|abort| abort.first_offset < end.offset);
        Verdict::Usable(outline)
    }

    /// Adds the aborted transactions of `bytes`, and returns the length of their usable part.
    fn scan(&mut self, object: &Object, bytes: &[u8], is_last: bool) -> usize {
        let mut first_batches = HashMap::new();
        let mut next_offset = self.start.offset;
        let mut end = 0;
        for batch in batches(bytes).map_while(Result::ok) {
            let header = batch.header;
            let epoch = Some(LeaderEpoch(header.leader_epoch));
            let is_proven = || {
                header.base_offset == next_offset
                    && object.epoch_for_offset(next_offset) == epoch
                    && batch.check_crc().is_ok()
            };
            if !is_last && !is_proven() {
                break;
            }
            next_offset = header.next_offset();
            end += batch.bytes.len();
            if !header.is_control() {
                if header.is_transactional() {
                    first_batches.entry(header.producer_id).or_insert(batch);
                }
            } else if let Some(is_abort) = is_abort(&batch)
                && let Some(first) = first_batches.remove(&header.producer_id)
                && is_abort
            {
                self.aborts.push(EarlyAbort {
                    producer_id: header.producer_id,
                    first_offset: first.header.base_offset,
                    marker_offset: header.base_offset,
                });
            }
        }
        // The manifest has the outcome of a transaction that ends in a later object.
        let undecided = first_batches.values().filter(|_| !is_last);
        undecided.map(|batch| batch.position).fold(end, usize::min)
    }

    /// Marks whole batches about every `interval` bytes and at their end, and returns that end.
    fn add_marks(&mut self, bytes: &[u8], interval: usize) -> Mark {
        let mut mark = self.start.clone();
        let mut marked = 0;
        for batch in batches(bytes).map_while(Result::ok) {
            let end = batch.position + batch.bytes.len();
            if end - marked >= interval || end == bytes.len() {
                mark.crc.update(&bytes[marked..end]);
                mark.offset = batch.header.next_offset();
                mark.position = self.start.position + end;
                self.checked.push(mark.clone());
                marked = end;
            }
        }
        mark
    }
}
