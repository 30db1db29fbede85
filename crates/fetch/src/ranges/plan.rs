//! Divides one partition into ranges, and puts their responses in order. Pure.
//!
//! A Fetch has a first offset and a size, but no last offset. So the end of a range is an estimate,
//! and responses overlap or leave holes. Estimates affect only the speed: a response is used only
//! if it was requested at or below the next offset, or begins there, and [`Plan::judge`] finds it
//! to be of the same log (M-31).
//!
//! In an even log, each range begins where the one before it is expected to end. In an uneven log,
//! each hole is a *lane*: it has one request at a time, which begins where the last response has
//! ended. So only the last range of a lane overlaps. A small range divides a long lane into two.

use std::ops::Range;

use bytes::Bytes;
use tarn_records::{BatchHeader, batches};
use tarn_types::LeaderEpoch;

use super::memory::AHEAD_BYTES_MAX;
use super::waste::{OVERLAP_SHARE, Observed, RangeSize, SAMPLE_BYTES_MIN, Waste};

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
/// While the first range of a large backlog is in flight, so many small ones sample the rest.
const PROBES: i64 = 2;
const PROBE_BYTES: usize = 256 << 10;
const PROBED_BACKLOG_BYTES_MIN: usize = 32 << 20;
/// One range of each lane ahead must fit into this, which limits their overlaps.
const LANES_BYTES: usize = 16 << 20;
/// A lane is divided if its rest is estimated at so many ranges.
const DIVIDED_RANGES_MIN: f64 = 6.0;
/// It is divided in the middle, but within this estimated distance, by a range of this size.
const DIVIDED_AT_BYTES_MAX: f64 = 25_165_824.0;
const DIVIDING_BYTES: usize = 32 << 10;
/// The end of a lane shortens a range by at most this factor, since the estimate may be too low.
const SHORTENED_MAX: usize = 8;
/// A read may be given up if so many bytes remain for each byte that would be sent again.
const REMAINING_PER_ABANDONED: f64 = 10.0;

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

    fn offset_bytes(self) -> f64 {
        self.batch_bytes / self.batch_offsets
    }
}

/// A range to request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) offsets: Range<i64>,
    pub(super) last_fetched_epoch: LeaderEpoch,
    pub(super) bytes: usize,
    /// The response may have so many more bytes, which were written meanwhile.
    pub(super) slack_bytes: usize,
    /// The number of ranges before it.
    pub(super) depth: usize,
    /// It begins at the next offset.
    pub(super) is_next: bool,
}

impl Wanted {
    /// The bytes that count against a rate before they arrive. They are known to exist.
    pub(super) fn counted_bytes(&self) -> usize {
        self.bytes * usize::from(!self.offsets.is_empty())
    }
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
    /// As requested, until there is a response.
    bytes: usize,
    response: Option<Response<T>>,
}

/// Offsets that are neither requested nor received.
struct Hole {
    offsets: Range<i64>,
    /// Of the last response before it.
    density: Density,
    /// The number of ranges before it.
    depth: usize,
}

pub(super) struct Plan<T> {
    /// The offsets that are not delivered yet.
    pub(super) remaining: Range<i64>,
    /// Their end moves with the broker's.
    pub(super) follows: bool,
    /// Of the last response, if it was to have all that the broker had. The next may be as large.
    pub(super) expected_bytes: usize,
    /// Of the last delivered response.
    pub(super) density: Option<Density>,
    last_batch: Option<BatchHeader>,
    last_epoch: LeaderEpoch,
    /// Ordered by first offset.
    slots: Vec<Slot<T>>,
    depth_max: usize,
    bytes_min: usize,
    probes: i64,
    pub(super) waste: Waste,
}

impl<T> Plan<T> {
    pub(super) fn new(offsets: Range<i64>, last_epoch: LeaderEpoch) -> Plan<T> {
        Plan {
            remaining: offsets,
            follows: false,
            expected_bytes: 0,
            density: None,
            last_batch: None,
            last_epoch,
            slots: Vec::new(),
            depth_max: DEPTH_START,
            bytes_min: 0,
            probes: 0,
            waste: Waste::default(),
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        self.slots.iter().any(|slot| slot.response.is_none())
    }

    pub(super) fn remaining_bytes(&self, guess: Density) -> usize {
        let offsets = self.remaining.end.saturating_sub(self.remaining.start);
        let known = self.density.unwrap_or(guess).bytes(offsets);
        known.max(self.expected_bytes)
    }

    /// A low estimate, which an uneven log does not inflate.
    fn least_remaining_bytes(&self, guess: Density) -> f64 {
        let offsets = self.remaining.end.saturating_sub(self.remaining.start);
        let last = self.density.unwrap_or(guess).offset_bytes();
        offsets as f64 * self.waste.densest.unwrap_or(last)
    }

    /// Whether all offsets were delivered, and no more are expected.
    pub(super) fn is_complete(&self) -> bool {
        self.remaining.is_empty() && self.expected_bytes == 0
    }

    /// The bytes that are requested or received, and not delivered yet.
    pub(super) fn pending_bytes(&self) -> usize {
        self.slots.iter().map(|slot| slot.bytes).sum()
    }

    /// Whether the pending bytes are few compared to the rest of the read. One response says little
    /// about an uneven log, so the rest is estimated from all responses that wait.
    pub(super) fn is_cheap_to_abandon(&self) -> bool {
        let received = self.slots.iter().filter(|slot| slot.response.is_some());
        let bytes: f64 = received.clone().map(|slot| slot.bytes as f64).sum();
        let span = |offsets: &Range<i64>| offsets.end.abs_diff(offsets.start) as f64;
        let offsets: f64 = received.map(|slot| span(&slot.offsets)).sum();
        let offset_bytes = match offsets > 0.0 {
            true => bytes / offsets,
            false => self.density.unwrap_or(Density::GUESS).offset_bytes(),
        };
        let remaining_bytes = span(&self.remaining) * offset_bytes;
        self.pending_bytes() as f64 * REMAINING_PER_ABANDONED <= remaining_bytes
    }

    /// The range to request next, of about this size at most. A read that follows the broker has
    /// one request at a time while that keeps up.
    pub(super) fn wanted(&self, size: RangeSize, guess: Density) -> Option<Wanted> {
        let remaining_bytes = self.least_remaining_bytes(guess);
        let allowance = self.waste.allowance(size, remaining_bytes);
        if !self.follows || remaining_bytes > size.full_bytes as f64 {
            self.in_parallel(size, guess, allowance)
        } else if self.slots.is_empty() {
            (!self.is_complete()).then(|| self.rest(size, guess))
        } else {
            self.in_parallel(size, guess, 0.0).filter(|it| it.is_next)
        }
    }

    /// A range ahead must be expected to overlap by fewer bytes than the `allowance`.
    fn in_parallel(&self, size: RangeSize, guess: Density, allowance: f64) -> Option<Wanted> {
        if let Some(density) = self.density
            && self.waste.is_uneven()
        {
            return self.in_lanes(size, density, allowance);
        }
        let hole = self.hole(guess);
        let bytes = self.waste.range_bytes(size);
        let may_read_ahead = hole.depth < self.depth_max
            && self.distance(hole.offsets.start) < AHEAD_BYTES_MAX
            && hole.depth as f64 * self.waste.risk(bytes) < allowance;
        let is_next = hole.offsets.start == self.remaining.start;
        if hole.offsets.is_empty() || !(is_next || may_read_ahead) {
            return self.probe(size, guess);
        }
        Some(self.range_in(hole, bytes))
    }

    /// All that the broker has, with so much slack that no batch is cut.
    fn rest(&self, size: RangeSize, guess: Density) -> Wanted {
        let bytes = self.remaining_bytes(guess).min(size.full_bytes);
        Wanted {
            offsets: self.remaining.clone(),
            last_fetched_epoch: self.last_epoch,
            bytes: bytes.max(self.bytes_min).max(1),
            slack_bytes: self.waste.range_bytes(size).max(size.full_bytes),
            depth: 0,
            is_next: true,
        }
    }

    /// Continues the first lane without a request, or else divides the first long one.
    fn in_lanes(&self, size: RangeSize, density: Density, allowance: f64) -> Option<Wanted> {
        let lane_bytes = self.waste.lane_bytes(size);
        let lanes_max = self.depth_max.min(LANES_BYTES / lane_bytes);
        let mut start = self.remaining.start;
        // Of the lane's last response. A new lane has had none.
        let mut before = Some(density);
        let mut is_idle = true;
        let (mut lanes, mut distance) = (0, 0.0);
        let mut division = None;
        for (depth, slot) in self.slots.iter().map(Some).chain([None]).enumerate() {
            let offsets = start..slot.map_or(self.remaining.end, |it| it.offsets.start);
            let after = slot.and_then(|it| Some(it.response.as_ref()?.density));
            lanes += usize::from(!offsets.is_empty() && start > self.remaining.start);
            if lanes > lanes_max {
                return None;
            }
            if let Some(density) = before.take_if(|_| !offsets.is_empty()) {
                let missing = offsets.end.abs_diff(start) as f64;
                let offset_bytes = density.offset_bytes();
                let least = missing * offset_bytes.min(after.unwrap_or(density).offset_bytes());
                if is_idle {
                    let hole = Hole {
                        offsets,
                        density,
                        depth,
                    };
                    return Some(self.continue_lane(hole, size, least as usize));
                }
                let is_long = missing * offset_bytes >= DIVIDED_RANGES_MIN * lane_bytes as f64;
                let knows_end = after.is_some() || slot.is_none();
                if division.is_none() && is_long && knows_end && missing >= 2.0 {
                    let step = (missing / 2.0).min(DIVIDED_AT_BYTES_MAX / offset_bytes);
                    let bytes = DIVIDING_BYTES.min(size.bytes).max(self.bytes_min);
                    division = Some(self.sample(start + (step as i64).max(1), bytes));
                }
                distance += least;
            }
            let Some(slot) = slot else { break };
            if slot.offsets.end > start || after.is_none() {
                is_idle = after.is_some();
                before = after.or(before);
            }
            start = start.max(slot.offsets.end);
            distance += slot.bytes as f64;
            if distance > AHEAD_BYTES_MAX as f64 {
                break;
            }
        }
        let overlaps = ((lanes + 1) * lane_bytes) as f64 * OVERLAP_SHARE;
        division.filter(|_| lanes < lanes_max && overlaps < allowance)
    }

    fn continue_lane(&self, hole: Hole, size: RangeSize, estimated_bytes: usize) -> Wanted {
        let mut bytes = self.waste.continuing_bytes(size);
        if hole.offsets.end < self.remaining.end {
            bytes = estimated_bytes.clamp(bytes / SHORTENED_MAX, bytes);
        }
        self.range_in(hole, bytes)
    }

    /// The first hole.
    fn hole(&self, guess: Density) -> Hole {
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
        Hole {
            offsets: hole,
            density,
            depth,
        }
    }

    fn range_in(&self, hole: Hole, bytes: usize) -> Wanted {
        let Hole {
            offsets: hole,
            density,
            depth,
        } = hole;
        let is_next = hole.start == self.remaining.start;
        let fitting = (bytes as f64 / density.batch_bytes).floor();
        let missing = (hole.end.abs_diff(hole.start) as f64 / density.batch_offsets).ceil();
        let count = fitting.min(missing).max(1.0);
        let span = (count * density.batch_offsets).round() as i64;
        let estimate = count * density.batch_bytes;
        let margin = self.margin(count, density, bytes);
        Wanted {
            offsets: hole.start..hole.start.saturating_add(span).min(hole.end),
            last_fetched_epoch: match is_next {
                true => self.last_epoch,
                false => LeaderEpoch::NONE,
            },
            bytes: ((estimate + margin) as usize).max(self.bytes_min),
            slack_bytes: 0,
            depth,
            is_next,
        }
    }

    /// What a range of so many batches requests beyond its estimate. A margin that is smaller than
    /// a batch is cut and discarded, unless the batches are larger than estimated.
    fn margin(&self, count: f64, density: Density, range_bytes: usize) -> f64 {
        let estimate = count * density.batch_bytes;
        let margin = estimate / MARGIN_SHARE + density.batch_bytes.min(MARGIN_BATCH_BYTES_MAX);
        if density.batch_bytes <= MARGIN_BATCH_BYTES_MAX || self.waste.is_uneven() {
            return margin;
        }
        let difference = self.waste.batch_difference;
        let margin = difference.map_or(margin, |it| margin.min(it * count));
        if count > 1.0 {
            return margin;
        }
        // A range of the full size shares no request, and a broker sends its first batch whole.
        margin.min((range_bytes as f64 - estimate).max(0.0))
    }

    /// A small range far ahead. Dense parts have most of the offsets, so it is likely to find one
    /// before many ranges overlap there.
    fn probe(&self, size: RangeSize, guess: Density) -> Option<Wanted> {
        let is_large = self.remaining_bytes(guess) >= PROBED_BACKLOG_BYTES_MIN;
        if self.density.is_some() || self.probes >= PROBES || !is_large {
            return None;
        }
        let step = self.remaining.end.saturating_sub(self.remaining.start) / (PROBES + 1);
        let start = self.remaining.start + step * (self.probes + 1);
        (step > 0).then(|| self.sample(start, size.bytes.min(PROBE_BYTES)))
    }

    /// A range ahead, of which no size is known.
    fn sample(&self, start: i64, bytes: usize) -> Wanted {
        Wanted {
            offsets: start..start + 1,
            last_fetched_epoch: LeaderEpoch::NONE,
            bytes,
            slack_bytes: 0,
            depth: self.slots.len(),
            is_next: false,
        }
    }

    /// The estimated bytes up to this offset. Without a response, nothing is near.
    fn distance(&self, offset: i64) -> usize {
        let offsets = offset.saturating_sub(self.remaining.start);
        self.density.map_or(usize::MAX, |it| it.bytes(offsets))
    }

    pub(super) fn requested(&mut self, wanted: &Wanted) {
        self.probes += i64::from(self.density.is_none() && !wanted.is_next);
        self.insert(wanted.offsets.clone(), wanted.bytes, None);
    }

    /// The broker had no records in time for a range that is not next, as with remote storage.
    pub(super) fn back_off(&mut self) {
        self.depth_max = (self.depth_max / 2).max(DEPTH_MIN);
        self.bytes_min = 0;
    }

    /// The range has no response, and is wanted again.
    pub(super) fn cancel(&mut self, wanted: &Wanted) {
        self.slots
            .retain(|slot| slot.response.is_some() || slot.offsets != wanted.offsets);
    }

    /// Returns false if the response has no whole batch. The range is then wanted again.
    pub(super) fn received(&mut self, wanted: &Wanted, records: &Bytes, tag: T) -> bool {
        self.cancel(wanted);
        self.expected_bytes = records.len() * usize::from(wanted.slack_bytes > 0);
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
        let sizes = headers(records.split_at(bytes)).map(|it| it.size());
        self.waste.observe_batches(&Vec::from_iter(sizes));
        self.waste.observe(&Observed {
            bytes,
            offset_bytes: density.offset_bytes(),
            batch_offset_bytes: batch_offset_bytes(records.split_at(bytes)),
            cut_bytes: records.len() - bytes,
            large_batch_bytes: large_batch_bytes(records.split_at(bytes)),
        });
        self.waste.discard(records.len() - bytes);
        let mut offsets = wanted.offsets.clone();
        // Otherwise a repetition would bring nothing either, so it waits until the range is next.
        if end > offsets.start {
            offsets.end = end;
        }
        offsets.start = offsets.start.min(first.header.base_offset);
        let response = Response {
            records: records.slice(..bytes),
            last: last.header,
            density,
            requested_as_next: wanted.is_next.then_some(wanted.offsets.start),
            tag,
        };
        self.insert(offsets, bytes, Some(response));
        true
    }

    fn insert(&mut self, offsets: Range<i64>, bytes: usize, response: Option<Response<T>>) {
        let is_before = |slot: &Slot<T>| slot.offsets.start <= offsets.start;
        let index = self.slots.partition_point(is_before);
        self.slots.insert(
            index,
            Slot {
                offsets,
                bytes,
                response,
            },
        );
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
                self.waste.discard(response.records.len());
                continue;
            };
            self.waste.discard(position);
            self.waste.deliver(response.records.len() - position);
            self.depth_max = (self.depth_max + DEPTH_STEP).min(DEPTH_MAX);
            self.remaining.start = response.last.next_offset();
            self.last_batch = Some(response.last);
            self.last_epoch = LeaderEpoch(response.last.leader_epoch);
            self.density = Some(response.density);
            self.discard_distant(response.density);
            return Ok(Some(Continuation {
                records: response.records.slice(position..),
                offsets: next..self.remaining.start,
                tag: response.tag,
            }));
        }
        Ok(None)
    }

    /// Distant responses would hold their memory for long.
    fn discard_distant(&mut self, density: Density) {
        let offset_bytes = self.waste.densest.unwrap_or(density.offset_bytes());
        self.slots.retain(|slot| {
            let offsets = slot.offsets.start.saturating_sub(self.remaining.start);
            let is_near = offsets as f64 * offset_bytes < 4.0 * AHEAD_BYTES_MAX as f64;
            let is_kept = slot.response.is_none() || is_near;
            if !is_kept {
                self.waste.discard(slot.bytes);
            }
            is_kept
        });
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
                let is_proven = repeats_last || epochs_agree;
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

/// The size of the batch that was cut, or the average size of the batch that contains any one byte.
fn large_batch_bytes((whole, cut): (&[u8], &[u8])) -> f64 {
    let sizes = batches(whole).map_while(Result::ok);
    let squares: f64 = sizes.map(|it| (it.bytes.len() as f64).powi(2)).sum();
    let cut_bytes = BatchHeader::parse(cut).map_or(0, |it| it.size());
    (squares / whole.len() as f64).max(cut_bytes as f64)
}

/// The most bytes for each offset in one large batch. The averages of a few responses can agree by
/// chance in an uneven log.
fn batch_offset_bytes(records: (&[u8], &[u8])) -> f64 {
    headers(records)
        .filter(|it| it.size() >= SAMPLE_BYTES_MIN)
        .map(|it| it.size() as f64 / (f64::from(it.last_offset_delta) + 1.0).max(1.0))
        .fold(0.0, f64::max)
}

/// Of the whole batches of a response, and of the batch that was cut.
fn headers((whole, cut): (&[u8], &[u8])) -> impl Iterator<Item = BatchHeader> {
    let headers = batches(whole).map_while(Result::ok).map(|it| it.header);
    headers.chain(BatchHeader::parse(cut).ok())
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
