//! Learns from the responses for one partition how even its log is, and how large a range must be
//! so that little of it is discarded. Pure.

use std::ops::RangeInclusive;

/// One byte may be discarded for so many that are delivered.
const DELIVERED_PER_WASTED: f64 = 8.0;
/// So much more may be discarded, which lets a read begin in parallel.
const ALLOWANCE_BYTES: f64 = 4_194_304.0;
/// Ranges are enlarged if fewer bytes are delivered for each discarded one.
const ENLARGE_BELOW: f64 = 16.0;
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
const LANE_BYTES_PER_LOST: f64 = 16.0;
/// The cut bytes are averaged over about so many responses.
const CUT_RESPONSES: f64 = 8.0;
/// The counts are halved at this many delivered bytes, so that they follow the log.
const HISTORY_BYTES: f64 = 2e9;

/// The size of a range.
#[derive(Clone, Copy, Debug)]
pub(super) struct RangeSize {
    pub(super) bytes: usize,
    /// The limit for a range that is enlarged because of large batches.
    pub(super) bytes_max: usize,
}

impl RangeSize {
    pub(super) fn fixed(bytes: usize) -> RangeSize {
        RangeSize {
            bytes,
            bytes_max: bytes,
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
        self.cut_bytes += (observed.cut_bytes as f64 - self.cut_bytes) / CUT_RESPONSES;
        let earlier = self.large_batch_bytes * LARGE_BATCH_DECAY;
        self.large_batch_bytes = earlier.max(observed.large_batch_bytes);
    }

    pub(super) fn deliver(&mut self, bytes: usize) {
        self.delivered += bytes as f64;
        if self.delivered > HISTORY_BYTES {
            self.delivered /= 2.0;
            self.discarded /= 2.0;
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

    pub(super) fn is_uneven(&self) -> bool {
        self.densest
            .is_some_and(|it| self.sparsest > it * EVEN_SPREAD_MAX)
    }

    pub(super) fn is_excessive(&self) -> bool {
        self.discarded > self.delivered / DELIVERED_PER_WASTED + ALLOWANCE_BYTES
    }
}
