//! Divides one partition into ranges, and puts their responses in order. Pure.
//!
//! A Fetch has a first offset and a size, but no last offset. So the end of a range is an estimate,
//! and responses overlap or leave holes. Estimates affect only the speed: a response is used only
//! if it was requested at or below the next offset, or begins there, and [`Plan::judge`] finds it
//! to be of the same log (M-31).

use std::ops::Range;

use bytes::Bytes;
use tarn_records::{BatchHeader, batches};
use tarn_types::LeaderEpoch;

use super::memory::AHEAD_BYTES_MAX;

/// A range requests one part in this many more than its estimate, and a batch if that is small.
const MARGIN_SHARE: f64 = 32.0;
const MARGIN_BATCH_BYTES_MAX: f64 = 32_768.0;
/// How many ranges may precede a new one. A useful response adds a step, and a useless one takes
/// it away.
const DEPTH_START: usize = 16;
const DEPTH_STEP: usize = 2;
const DEPTH_MIN: usize = 4;
const DEPTH_MAX: usize = 512;
/// A range that had no room for its first batch is repeated with this multiple of its size.
const RETRY_FACTOR: usize = 4;

/// What is known of the batch before the first offset of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predecessor {
    /// Its leader epoch, or none.
    Epoch(LeaderEpoch),
    /// Its header. Every range must then repeat the batch before it, which detects a recreated
    /// topic that has no ID.
    Repeated(BatchHeader),
}

/// The average batch of a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Density {
    batch_bytes: f64,
    batch_offsets: f64,
}

impl Density {
    /// Stands in until a first response has arrived.
    pub(super) const GUESS: Density = Density {
        batch_bytes: 16_384.0,
        batch_offsets: 16.0,
    };

    fn bytes(self, offsets: i64) -> usize {
        (offsets as f64 / self.batch_offsets * self.batch_bytes) as usize
    }
}

/// A range to request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) offsets: Range<i64>,
    pub(super) fetch_offset: i64,
    pub(super) last_fetched_epoch: LeaderEpoch,
    pub(super) bytes: usize,
    /// The number of ranges before it.
    pub(super) depth: usize,
    /// It begins at the next offset.
    pub(super) is_next: bool,
}

/// Whole batches that continue the log, with the tag of their response.
pub(super) struct Continuation<T> {
    pub(super) records: Bytes,
    pub(super) offsets: Range<i64>,
    pub(super) tag: T,
}

/// The broker's log does not provably continue what was read before.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Discontinuous;

struct Response<T> {
    records: Bytes,
    last: BatchHeader,
    density: Density,
    /// The next offset at the time of the request, if the range began there.
    requested_as_next: Option<i64>,
    tag: T,
}

struct Slot<T> {
    /// An estimate until there is a response.
    offsets: Range<i64>,
    response: Option<Response<T>>,
}

pub(super) struct Plan<T> {
    /// The offsets that are not delivered yet.
    pub(super) remaining: Range<i64>,
    /// Of the last delivered response.
    pub(super) density: Option<Density>,
    last_batch: Option<BatchHeader>,
    last_epoch: LeaderEpoch,
    repeats_batch: bool,
    /// Ordered by first offset.
    slots: Vec<Slot<T>>,
    depth_max: usize,
    bytes_min: usize,
}

impl<T> Plan<T> {
    pub(super) fn new(offsets: Range<i64>, predecessor: Predecessor) -> Plan<T> {
        let (last_batch, last_epoch) = match predecessor {
            Predecessor::Epoch(epoch) => (None, epoch),
            Predecessor::Repeated(header) => (Some(header), LeaderEpoch(header.leader_epoch)),
        };
        Plan {
            remaining: offsets,
            density: None,
            last_batch,
            last_epoch,
            repeats_batch: last_batch.is_some(),
            slots: Vec::new(),
            depth_max: DEPTH_START,
            bytes_min: 0,
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        self.slots.iter().any(|slot| slot.response.is_none())
    }

    pub(super) fn remaining_bytes(&self, guess: Density) -> usize {
        let offsets = self.remaining.end.saturating_sub(self.remaining.start);
        self.density.unwrap_or(guess).bytes(offsets)
    }

    /// The first range that is neither requested nor received, of about `bytes` at most.
    pub(super) fn wanted(&self, bytes: usize, guess: Density) -> Option<Wanted> {
        let mut density = self.density.unwrap_or(guess);
        let mut hole = self.remaining.clone();
        let mut depth = 0;
        for slot in &self.slots {
            let missing = slot.offsets.start.saturating_sub(hole.start);
            // A response begins with the whole batch that contains the requested offset.
            let may_cover = slot.response.is_none() && (missing as f64) < density.batch_offsets;
            if missing > 0 && !may_cover {
                hole.end = slot.offsets.start;
                break;
            }
            hole.start = hole.start.max(slot.offsets.end);
            density = slot.response.as_ref().map_or(density, |it| it.density);
            depth += 1;
        }
        let is_next = hole.start == self.remaining.start;
        let may_read_ahead = depth < self.depth_max && self.distance(hole.start) < AHEAD_BYTES_MAX;
        if hole.is_empty() || !(is_next || may_read_ahead) {
            return None;
        }
        let fitting = (bytes as f64 / density.batch_bytes).floor();
        let missing = (hole.end.abs_diff(hole.start) as f64 / density.batch_offsets).ceil();
        let count = fitting.min(missing).max(1.0);
        let span = (count * density.batch_offsets).round() as i64;
        let estimate = (count + f64::from(self.repeats_batch)) * density.batch_bytes;
        let margin = estimate / MARGIN_SHARE + density.batch_bytes.min(MARGIN_BATCH_BYTES_MAX);
        let mut wanted = Wanted {
            offsets: hole.start..hole.start.saturating_add(span).min(hole.end),
            fetch_offset: hole.start - i64::from(self.repeats_batch),
            last_fetched_epoch: LeaderEpoch::NONE,
            bytes: ((estimate + margin) as usize).max(self.bytes_min),
            depth,
            is_next,
        };
        if is_next && self.repeats_batch {
            wanted.bytes += 2 * self.last_batch.map_or(0, |it| it.size());
        } else if is_next {
            wanted.last_fetched_epoch = self.last_epoch;
        }
        Some(wanted)
    }

    /// The estimated bytes up to this offset. Without a response, nothing is near.
    fn distance(&self, offset: i64) -> usize {
        let offsets = offset.saturating_sub(self.remaining.start);
        self.density.map_or(usize::MAX, |it| it.bytes(offsets))
    }

    pub(super) fn requested(&mut self, wanted: &Wanted) {
        self.insert(wanted.offsets.clone(), None);
    }

    /// The range has no response, and is wanted again.
    pub(super) fn cancel(&mut self, wanted: &Wanted) {
        self.slots
            .retain(|slot| slot.response.is_some() || slot.offsets != wanted.offsets);
    }

    /// Returns false if the response has no whole batch. The range is then wanted again.
    pub(super) fn received(&mut self, wanted: &Wanted, records: &Bytes, tag: T) -> bool {
        self.cancel(wanted);
        let mut whole = batches(records).map_while(Result::ok);
        let Some(first) = whole.next() else {
            self.bytes_min = wanted.bytes.saturating_mul(RETRY_FACTOR);
            return false;
        };
        self.bytes_min = 0;
        let (last, count) = whole.zip(2u32..).last().unwrap_or((first, 1));
        let bytes = last.position + last.bytes.len();
        let end = last.header.next_offset();
        let density = Density {
            batch_bytes: bytes as f64 / f64::from(count),
            batch_offsets: ((end - first.header.base_offset) as f64 / f64::from(count)).max(1.0),
        };
        let mut offsets = wanted.offsets.clone();
        // Otherwise a repetition would bring nothing either, so it waits until the range is next.
        if end > offsets.start {
            offsets.end = end;
        }
        if !self.repeats_batch {
            offsets.start = offsets.start.min(first.header.base_offset);
        }
        let response = Response {
            records: records.slice(..bytes),
            last: last.header,
            density,
            requested_as_next: wanted.is_next.then_some(wanted.offsets.start),
            tag,
        };
        self.insert(offsets, Some(response));
        true
    }

    fn insert(&mut self, offsets: Range<i64>, response: Option<Response<T>>) {
        let is_before = |slot: &Slot<T>| slot.offsets.start <= offsets.start;
        let index = self.slots.partition_point(is_before);
        self.slots.insert(index, Slot { offsets, response });
    }

    /// The batches from the next offset on, if they have arrived.
    pub(super) fn pop(&mut self) -> Result<Option<Continuation<T>>, Discontinuous> {
        let next = self.remaining.start;
        let is_due = |slot: &Slot<T>| slot.offsets.start <= next && slot.response.is_some();
        while let Some(index) = self.slots.iter().position(is_due)
            && let Some(response) = self.slots.remove(index).response
        {
            let Some(position) = self.judge(&response)? else {
                self.depth_max = (self.depth_max - DEPTH_STEP).max(DEPTH_MIN);
                continue;
            };
            self.depth_max = (self.depth_max + DEPTH_STEP).min(DEPTH_MAX);
            self.remaining.start = response.last.next_offset();
            self.last_batch = Some(response.last);
            self.last_epoch = LeaderEpoch(response.last.leader_epoch);
            self.density = Some(response.density);
            // When records get much larger, distant responses would hold the memory for long.
            let is_near = |slot: &Slot<T>| {
                response.density.bytes(slot.offsets.start - next) < 4 * AHEAD_BYTES_MAX
            };
            self.slots
                .retain(|slot| slot.response.is_none() || is_near(slot));
            return Ok(Some(Continuation {
                records: response.records.slice(position..),
                offsets: next..self.remaining.start,
                tag: response.tag,
            }));
        }
        Ok(None)
    }

    /// The position of the first new batch in a response that skips none. `None` discards the
    /// response: it has nothing new, or no evidence that it is of the same log.
    fn judge(&self, response: &Response<T>) -> Result<Option<usize>, Discontinuous> {
        let next = self.remaining.start;
        let was_next = response.requested_as_next == Some(next);
        let mut repeats_last = false;
        for batch in batches(&response.records).map_while(Result::ok) {
            let header = batch.header;
            if header.next_offset() > next {
                // For the next range, the broker has compared the epoch of the last batch.
                let epochs_agree = was_next || header.leader_epoch == self.last_epoch.0;
                let is_proven = repeats_last || (epochs_agree && !self.repeats_batch);
                if is_proven && response.last.next_offset() > next {
                    return Ok(Some(batch.position));
                }
                break;
            }
            repeats_last = self.last_batch == Some(header);
            let has_same_offsets = header.next_offset() == next
                && self.last_batch.map(|it| it.base_offset) == Some(header.base_offset);
            if has_same_offsets && !repeats_last {
                return Err(Discontinuous);
            }
        }
        if was_next {
            Err(Discontinuous)
        } else {
            Ok(None)
        }
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
