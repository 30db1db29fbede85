//! Learns from the responses for one partition how even its log is, and how large a range must be
//! so that little of it is discarded. Pure.

use std::ops::RangeInclusive;

/// Ranges may overlap by one byte for so many that are delivered.
const DELIVERED_PER_OVERLAP: f64 = 8.0;
/// They may overlap by one more for so many that remain, which lets a read begin in parallel.
const REMAINING_PER_OVERLAP: f64 = 16.0;
/// The same for a live partition, whose lag matters more than its bytes.
const LIVE_REMAINING_PER_OVERLAP: f64 = 3.2;
/// An overlap of so few bytes is no reason to read more slowly.
const OVERLAP_BYTES_FREE: f64 = 262_144.0;
/// The share of a lane's range, or of the difference between batches, that is likely to overlap.
pub(super) const OVERLAP_SHARE: f64 = 0.25;
/// The first responses may miss the large records of an uneven log. Half of a range is then at
/// risk, and less once so many bytes have been delivered.
const UNKNOWN_BYTES: f64 = 1e6;
/// Ranges are enlarged if fewer bytes are delivered for each discarded one.
const ENLARGE_BELOW: f64 = 20.0;
/// An enlarged range has room for so many large batches, since a part of one is discarded. Larger
/// ranges would fill the memory for reading ahead before all connections are busy.
const LARGE_BATCHES_PER_RANGE: f64 = 10.0;
/// What each response leaves of the size of earlier large batches, and of their differences.
const LARGE_BATCH_DECAY: f64 = 0.875;
/// The density of a smaller response, such as one transaction marker, says little about the log.
pub(super) const SAMPLE_BYTES_MIN: usize = 32 << 10;
/// A log is even if its records are at most so many times as large as in its densest part.
const EVEN_SPREAD_MAX: f64 = 2.0;
/// Each response moves the extremes together by this factor, so a log can become even again.
const SPREAD_DECAY: f64 = 1.001;
/// A range of a lane is so many times as large as what it loses to cut batches.
const LANE_BYTES_PER_LOST: f64 = 8.0;
/// If fewer bytes are delivered for each cut one, a lane continues with so many large batches. The
/// average forgets a rare large batch before the next one is cut.
const DELIVERED_PER_CUT_MIN: f64 = 16.0;
const LARGE_BATCHES_PER_LANE_RANGE: f64 = 6.0;
/// The cut bytes are averaged over about so many responses.
const CUT_RESPONSES: f64 = 3.0;
/// The counts are halved at this many delivered bytes, so that they follow the log.
const HISTORY_BYTES: f64 = 2e9;

/// The size of a range.
#[derive(Clone, Copy, Debug)]
pub(super) struct RangeSize {
    pub(super) bytes: usize,
    /// What one request at a time keeps up with.
    pub(super) full_bytes: usize,
    /// The limit for a range that is enlarged because of large batches.
    pub(super) bytes_max: usize,
    pub(super) is_live: bool,
}

#[cfg(test)]
impl RangeSize {
    pub(super) fn fixed(bytes: usize) -> RangeSize {
        RangeSize {
            bytes,
            full_bytes: bytes,
            bytes_max: bytes,
            is_live: false,
        }
    }
}

/// What a response has shown of the log.
pub(super) struct Observed {
    /// Of its whole batches.
    pub(super) bytes: usize,
    pub(super) offset_bytes: f64,
    /// Of its sparsest batch that is large enough for a sample, or zero.
    pub(super) batch_offset_bytes: f64,
    /// Of the partial batch at its end.
    pub(super) cut_bytes: usize,
    /// The size of the batch that a limit is expected to cut.
    pub(super) large_batch_bytes: f64,
}

#[derive(Debug, Default)]
pub(super) struct Waste {
    delivered: f64,
    discarded: f64,
    /// The part of them that was in cut batches. Fewer ranges at a time would cut as much.
    cut: f64,
    unreported: usize,
    /// The fewest and the most bytes for each offset in recent responses.
    pub(super) densest: Option<f64>,
    sparsest: f64,
    cut_bytes: f64,
    large_batch_bytes: f64,
    /// The sizes of the batches in the last response.
    batch_sizes: Option<RangeInclusive<usize>>,
    /// By how many bytes recent batches differ. It is unknown until two have been seen.
    pub(super) batch_difference: Option<f64>,
}

impl Waste {
    /// Takes the size of each batch in a response, including the one that was cut.
    pub(super) fn observe_batches(&mut self, sizes: &[usize]) {
        let (Some(&least), Some(&most)) = (sizes.iter().min(), sizes.iter().max()) else {
            return;
        };
        let difference = match self.batch_sizes.replace(least..=most) {
            Some(earlier) => most.max(*earlier.end()) - least.min(*earlier.start()),
            None if sizes.len() > 1 => most - least,
            None => return,
        };
        let earlier = self.batch_difference.unwrap_or(0.0) * LARGE_BATCH_DECAY;
        self.batch_difference = Some(earlier.max(difference as f64));
    }

    pub(super) fn observe(&mut self, observed: &Observed) {
        if observed.bytes >= SAMPLE_BYTES_MIN {
            let densest = self.densest.map_or(f64::MAX, |it| it * SPREAD_DECAY);
            self.densest = Some(densest.min(observed.offset_bytes));
            self.sparsest = (self.sparsest / SPREAD_DECAY).max(observed.offset_bytes);
        }
        self.sparsest = self.sparsest.max(observed.batch_offset_bytes);
        self.cut += observed.cut_bytes as f64;
        self.cut_bytes += (observed.cut_bytes as f64 - self.cut_bytes) / CUT_RESPONSES;
        let earlier = self.large_batch_bytes * LARGE_BATCH_DECAY;
        self.large_batch_bytes = earlier.max(observed.large_batch_bytes);
    }

    pub(super) fn deliver(&mut self, bytes: usize) {
        self.delivered += bytes as f64;
        if self.delivered > HISTORY_BYTES {
            self.delivered /= 2.0;
            self.discarded /= 2.0;
            self.cut /= 2.0;
        }
    }

    pub(super) fn discard(&mut self, bytes: usize) {
        self.discarded += bytes as f64;
        self.unreported += bytes;
    }

    /// The bytes that were discarded since the last call.
    pub(super) fn take_discarded(&mut self) -> usize {
        std::mem::take(&mut self.unreported)
    }

    /// The size of a range in an even log.
    pub(super) fn range_bytes(&self, size: RangeSize) -> usize {
        if self.discarded * ENLARGE_BELOW <= self.delivered {
            return size.bytes;
        }
        let enlarged = (self.large_batch_bytes * LARGE_BATCHES_PER_RANGE) as usize;
        enlarged.min(size.bytes_max).max(size.bytes)
    }

    /// The size of a range in a lane. It is small, because the last one overlaps the next lane.
    pub(super) fn lane_bytes(&self, size: RangeSize) -> usize {
        let enlarged = (self.cut_bytes * LANE_BYTES_PER_LOST) as usize;
        enlarged.min(size.bytes_max).max(size.bytes / 2).max(1)
    }

    /// The size of a range that continues a lane.
    pub(super) fn continuing_bytes(&self, size: RangeSize) -> usize {
        if self.cut * DELIVERED_PER_CUT_MIN <= self.delivered {
            return self.lane_bytes(size);
        }
        let enlarged = (self.large_batch_bytes * LARGE_BATCHES_PER_LANE_RANGE) as usize;
        enlarged.min(size.bytes_max).max(self.lane_bytes(size))
    }

    pub(super) fn is_uneven(&self) -> bool {
        self.densest
            .is_some_and(|it| self.sparsest > it * EVEN_SPREAD_MAX)
    }

    /// By how many more bytes ranges may overlap, if at least so many remain to be read.
    pub(super) fn allowance(&self, size: RangeSize, remaining_bytes: f64) -> f64 {
        let ahead = match size.is_live {
            true => remaining_bytes / LIVE_REMAINING_PER_OVERLAP,
            false => remaining_bytes / REMAINING_PER_OVERLAP,
        };
        let overlap = self.discarded - self.cut;
        self.delivered / DELIVERED_PER_OVERLAP + ahead.max(OVERLAP_BYTES_FREE) - overlap
    }

    /// By how many bytes a range of this size in an even log is likely to overlap.
    pub(super) fn risk(&self, bytes: usize) -> f64 {
        let half = bytes as f64 / 2.0;
        let known = self.batch_difference.unwrap_or(bytes as f64) * OVERLAP_SHARE;
        let unknown = half.min(UNKNOWN_BYTES) * (UNKNOWN_BYTES / self.delivered).min(1.0);
        (known + unknown).min(half)
    }
}
