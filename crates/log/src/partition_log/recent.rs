//! The latest transactional batches of a log that is scanned regularly, so that those scans need
//! not read the segments.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tarn_records::{BatchHeader, ControlType, NO_TIMESTAMP};

/// With more batches than this between two scans, recording stops until the next scan.
const BATCHES_MAX: usize = 128;

/// Whether some offsets of a batch have lost their records. A marker without a timestamp is one
/// that a mirror has written in place of a deleted one.
pub(super) fn lacks_records(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta
        || header.is_control() && header.is_transactional() && header.max_timestamp == NO_TIMESTAMP
}

/// A batch of a transaction.
#[derive(Clone, Debug)]
pub(super) struct TransactionalBatch {
    pub offsets: Range<i64>,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timestamp_ms: i64,
    /// `None` for records; for a marker, whether it commits.
    pub commits: Option<bool>,
}

impl TransactionalBatch {
    pub(super) fn of(header: &BatchHeader, control: Option<ControlType>) -> Option<Self> {
        let commits = match control {
            Some(ControlType::Commit) => Some(true),
            Some(ControlType::Abort) => Some(false),
            None if header.is_transactional() => None,
            _ => return None,
        };
        Some(TransactionalBatch {
            offsets: header.base_offset..header.next_offset(),
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            timestamp_ms: header.max_timestamp,
            commits,
        })
    }
}

/// Every offset in `offsets` has a record, and these are the transactional batches among them.
#[derive(Debug, Default)]
struct Recorded {
    offsets: Range<i64>,
    batches: VecDeque<TransactionalBatch>,
}

#[derive(Debug, Default)]
pub(super) struct RecentBatches {
    is_recording: AtomicBool,
    recorded: Mutex<Recorded>,
}

impl RecentBatches {
    /// Called for every appended batch, in order.
    pub(super) fn add(&self, header: &BatchHeader, control: Option<ControlType>) {
        if !self.is_recording.load(Ordering::Relaxed) {
            return;
        }
        let mut recorded = self.recorded.lock();
        if recorded.batches.len() == BATCHES_MAX || lacks_records(header) {
            drop(recorded);
            return self.stop();
        }
        if header.base_offset != recorded.offsets.end {
            recorded.batches.clear();
            recorded.offsets.start = header.base_offset;
        }
        recorded.offsets.end = header.next_offset();
        recorded
            .batches
            .extend(TransactionalBatch::of(header, control));
    }

    pub(super) fn stop(&self) {
        self.is_recording.store(false, Ordering::Relaxed);
        *self.recorded.lock() = Recorded::default();
    }

    /// Passes the batches that overlap `offsets` to `read`, and forgets earlier ones. If they were
    /// not recorded, it returns `None` and starts recording.
    pub(super) fn read<T>(
        &self,
        offsets: &Range<i64>,
        read: impl FnOnce(&mut dyn Iterator<Item = &TransactionalBatch>) -> T,
    ) -> Option<T> {
        let mut recorded = self.recorded.lock();
        if offsets.start < recorded.offsets.start || offsets.end > recorded.offsets.end {
            self.is_recording.store(true, Ordering::Relaxed);
            return None;
        }
        let batches = &mut recorded.batches;
        batches.drain(..batches.partition_point(|it| it.offsets.end <= offsets.start));
        recorded.offsets.start = offsets.start;
        let batches = recorded.batches.iter();
        Some(read(
            &mut batches.take_while(|it| it.offsets.start < offsets.end),
        ))
    }
}
