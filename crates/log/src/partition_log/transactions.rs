//! Lists the transactions in a range of the log, from batch headers and markers alone.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use tarn_records::{BatchHeader, ControlType};

use super::PartitionLog;
use super::read::{floor, limit};
use super::recover::read_control;
use crate::error::LogError;
use crate::scan::Scanner;

/// A scan ends after this many batches, so that it does not occupy a thread for long.
const BATCHES_MAX: usize = 100_000;

/// The marker that ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Its offset.
    pub offset: i64,
    /// COMMIT, not ABORT.
    pub committed: bool,
}

/// The part of one transaction that is in a scanned range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScannedTransaction {
    /// The producer.
    pub producer_id: i64,
    /// Of its last batch, which is the marker if there is one.
    pub producer_epoch: i16,
    /// Of its last batch.
    pub timestamp_ms: i64,
    /// From its first to its last record; `None` if the range has only its marker.
    pub records: Option<Range<i64>>,
    /// `None` if it is still open.
    pub marker: Option<Marker>,
}

/// The result of [`PartitionLog::scan_transactions`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionScan {
    /// In the order of their markers, followed by the open ones.
    pub transactions: Vec<ScannedTransaction>,
    /// Where the next scan continues.
    pub next_offset: i64,
    /// Records that may have been transactional were deleted or compacted.
    pub has_gap: bool,
}

impl PartitionLog {
    /// No transactional batch is, or has been, at or after this offset. Never blocks.
    pub fn transactional_end(&self) -> i64 {
        self.transactional_end.load(Ordering::Acquire)
    }

    pub(super) fn note_transactional(&self, end: i64) {
        self.transactional_end.fetch_max(end, Ordering::AcqRel);
    }

    /// Scans `offsets` until `markers_max` markers are found. Blocks on disk, unless the range is
    /// after [`Self::transactional_end`].
    pub fn scan_transactions(
        &self,
        offsets: Range<i64>,
        markers_max: usize,
    ) -> Result<TransactionScan, LogError> {
        let until = offsets.end.min(self.transactional_end());
        let mut scan = TransactionScan::default();
        if offsets.start < until {
            scan = self.walk_transactions(offsets.start..until, markers_max)?;
        }
        if offsets.start >= until || scan.next_offset >= until {
            scan.next_offset = scan.next_offset.max(offsets.start).max(offsets.end);
        }
        Ok(scan)
    }

    fn walk_transactions(
        &self,
        offsets: Range<i64>,
        markers_max: usize,
    ) -> Result<TransactionScan, LogError> {
        self.with_snapshot(|segments, end| {
            let from = offsets.start.max(self.log_start_offset());
            let mut walk = Walk::default();
            (walk.scan.next_offset, walk.scan.has_gap) = (from, from > offsets.start);
            'log: for (at, s) in segments.iter().enumerate().skip(floor(segments, from)) {
                let limit = limit(segments, end, at);
                let start = s.locate(from, limit)?.map_or(limit, |it| it.position);
                let mut batches = Scanner::new(&s.log, start..limit);
                while let Some(batch) = batches.next(|_| false).map_err(|e| s.damaged(e, from))? {
                    if batch.header.base_offset >= offsets.end {
                        break 'log;
                    }
                    if walk.batches == BATCHES_MAX || walk.scan.transactions.len() >= markers_max {
                        return Ok(walk.finish());
                    }
                    walk.add(&batch.header, read_control(s, &batch)?.map(|it| it.kind));
                }
            }
            walk.scan.has_gap |= walk.scan.next_offset < offsets.end;
            walk.scan.next_offset = walk.scan.next_offset.max(offsets.end);
            Ok(walk.finish())
        })
    }
}

#[derive(Default)]
struct Walk {
    scan: TransactionScan,
    open: BTreeMap<i64, ScannedTransaction>,
    batches: usize,
}

impl Walk {
    fn add(&mut self, batch: &BatchHeader, control: Option<ControlType>) {
        self.batches += 1;
        self.scan.has_gap |= batch.base_offset > self.scan.next_offset
            || batch.record_count <= batch.last_offset_delta;
        self.scan.next_offset = batch.next_offset();
        let committed = match control {
            Some(ControlType::Commit) => Some(true),
            Some(ControlType::Abort) => Some(false),
            None if batch.is_transactional() => None,
            _ => return,
        };
        let earlier = self.open.remove(&batch.producer_id);
        let mut transaction = ScannedTransaction {
            producer_id: batch.producer_id,
            producer_epoch: batch.producer_epoch,
            timestamp_ms: batch.max_timestamp,
            records: earlier.and_then(|it| it.records),
            marker: committed.map(|committed| Marker {
                offset: batch.base_offset,
                committed,
            }),
        };
        if committed.is_some() {
            return self.scan.transactions.push(transaction);
        }
        let first = transaction.records.map_or(batch.base_offset, |it| it.start);
        transaction.records = Some(first..batch.next_offset());
        self.open.insert(batch.producer_id, transaction);
    }

    fn finish(mut self) -> TransactionScan {
        self.scan.transactions.extend(self.open.into_values());
        self.scan
    }
}
