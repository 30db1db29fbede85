//! Lists the transactions in a range of the log, from batch headers and markers alone.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use tarn_records::{BatchHeader, ControlType};

use super::PartitionLog;
use super::read::{floor, limit};
use super::recent::{TransactionalBatch, lacks_records};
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
    /// Records that may have been transactional were deleted or compacted. Records before the last
    /// gap are listed only if their marker is before it too.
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
    /// after [`Self::transactional_end`] or was appended since the previous scan.
    pub fn scan_transactions(
        &self,
        offsets: Range<i64>,
        markers_max: usize,
    ) -> Result<TransactionScan, LogError> {
        let until = offsets.end.min(self.transactional_end());
        let mut scan = TransactionScan::default();
        if offsets.start < until {
            scan = match self.recent_transactions(offsets.start..until, markers_max) {
                Some(recent) => recent,
                None => self.walk_transactions(offsets.start..until, markers_max)?,
            };
        }
        if offsets.start >= until || scan.next_offset >= until {
            scan.next_offset = scan.next_offset.max(offsets.start).max(offsets.end);
        }
        Ok(scan)
    }

    fn recent_transactions(
        &self,
        offsets: Range<i64>,
        markers_max: usize,
    ) -> Option<TransactionScan> {
        if offsets.start < self.local_start_offset() {
            return None;
        }
        self.recent.read(&offsets, |batches| {
            let mut walk = Walk::default();
            walk.scan.next_offset = offsets.end;
            for batch in batches {
                if walk.scan.transactions.len() >= markers_max {
                    walk.scan.next_offset = batch.offsets.start.max(offsets.start);
                    break;
                }
                walk.scan.next_offset = walk.scan.next_offset.max(batch.offsets.end);
                walk.add_transactional(batch);
            }
            walk.finish()
        })
    }

    pub(crate) fn walk_transactions(
        &self,
        offsets: Range<i64>,
        markers_max: usize,
    ) -> Result<TransactionScan, LogError> {
        self.with_snapshot(|segments, end| {
            let from = offsets.start.max(self.local_start_offset());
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
        if batch.base_offset > self.scan.next_offset || lacks_records(batch) {
            self.scan.has_gap = true;
            // Their markers may be missing.
            self.open.clear();
        }
        self.scan.next_offset = batch.next_offset();
        if let Some(batch) = TransactionalBatch::of(batch, control) {
            self.add_transactional(&batch);
        }
    }

    fn add_transactional(&mut self, batch: &TransactionalBatch) {
        let earlier = self.open.remove(&batch.producer_id);
        let mut transaction = ScannedTransaction {
            producer_id: batch.producer_id,
            producer_epoch: batch.producer_epoch,
            timestamp_ms: batch.timestamp_ms,
            records: earlier.and_then(|it| it.records),
            marker: batch.commits.map(|committed| Marker {
                offset: batch.offsets.start,
                committed,
            }),
        };
        if batch.commits.is_some() {
            return self.scan.transactions.push(transaction);
        }
        let first = transaction.records.as_ref().unwrap_or(&batch.offsets).start;
        transaction.records = Some(first..batch.offsets.end);
        self.open.insert(batch.producer_id, transaction);
    }

    fn finish(mut self) -> TransactionScan {
        self.scan.transactions.extend(self.open.into_values());
        self.scan
    }
}
