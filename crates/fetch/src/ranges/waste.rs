//! Compares the bytes that the ranges of one partition delivered with those that were discarded,
//! and decides how much the next range may risk. Pure.
//!
//! A hole between ranges costs a request, but an overlap costs its bytes. So in an uneven log,
//! ranges are spaced by its densest part, unless earlier ranges have saved enough for an overlap.

/// One byte may be discarded for so many that are delivered.
const DELIVERED_PER_WASTED: f64 = 8.0;
/// So much more may be discarded, which lets a read begin in parallel.
const ALLOWANCE_BYTES: f64 = 4_194_304.0;
/// Ranges are enlarged if fewer bytes are delivered for each discarded one.
const ENLARGE_BELOW: f64 = 12.0;
/// An enlarged range has room for so many large batches, since up to two of them are discarded.
const LARGE_BATCHES_PER_RANGE: f64 = 32.0;
/// What each response leaves of the size of earlier large batches.
const LARGE_BATCH_DECAY: f64 = 0.875;
/// The density of a smaller response, such as one transaction marker, says little about the log.
const SAMPLE_BYTES_MIN: usize = 32 << 10;
/// A log is even if its records are at most so many times as large as in its densest part.
const EVEN_SPREAD_MAX: f64 = 2.0;
/// Above this spread, all ranges of a partition together must fit into the savings.
const RISKY_SPREAD: f64 = 4.0;
/// The counts are halved at this many delivered bytes, so that old savings expire.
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
    /// The size of the batch that a limit is expected to cut.
    pub(super) large_batch_bytes: f64,
}

/// A range that is about to be requested.
pub(super) struct Risk {
    /// The expected bytes of each of its offsets.
    pub(super) offset_bytes: f64,
    /// Its bytes, and those of all other ranges that are not delivered yet.
    pub(super) pending_bytes: usize,
    pub(super) is_next: bool,
}

#[derive(Debug, Default)]
pub(super) struct Waste {
    delivered: f64,
    discarded: f64,
    unreported: usize,
    /// The fewest bytes for each offset in any response.
    pub(super) densest: Option<f64>,
    large_batch_bytes: f64,
}

impl Waste {
    pub(super) fn observe(&mut self, observed: &Observed) {
        if observed.bytes >= SAMPLE_BYTES_MIN {
            let densest = self.densest.unwrap_or(f64::MAX);
            self.densest = Some(densest.min(observed.offset_bytes));
        }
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

    /// The size of the next range, which may have to repeat a batch.
    pub(super) fn range_bytes(&self, size: RangeSize, repeats_batch: bool) -> usize {
        if !repeats_batch && self.discarded * ENLARGE_BELOW <= self.delivered {
            return size.bytes;
        }
        let enlarged = (self.large_batch_bytes * LARGE_BATCHES_PER_RANGE) as usize;
        enlarged.min(size.bytes_max).max(size.bytes)
    }

    /// The factor by which a range must allow for more offsets than expected. `None` if it has to
    /// wait, which never applies to the next range in order.
    pub(super) fn spread(&self, risk: &Risk) -> Option<f64> {
        let savings = self.delivered / DELIVERED_PER_WASTED - self.discarded;
        let pending = risk.pending_bytes as f64;
        let spread = self.densest.map_or(1.0, |it| risk.offset_bytes / it);
        let is_covered = spread < EVEN_SPREAD_MAX || pending <= savings;
        let spread = if is_covered { 1.0 } else { spread };
        let at_risk = if spread > RISKY_SPREAD { pending } else { 0.0 };
        (risk.is_next || at_risk <= savings + ALLOWANCE_BYTES).then_some(spread)
    }
}
