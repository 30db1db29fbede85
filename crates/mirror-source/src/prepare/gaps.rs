//! The offset gaps in a part of a log, which do not count as truncated.

use std::ops::Range;

use tarn_log::PartitionLog;
use tarn_records::{BatchHeader, HEADER_BYTES};

/// How many of `offsets` a failover has skipped, on this cluster or at a source. A gap is always
/// the first batch of a leader epoch. Blocks on disk.
pub(super) fn count(log: &PartitionLog, offsets: Range<i64>) -> i64 {
    let mut next = offsets.start.max(log.log_start_offset());
    let mut skipped = 0;
    for epoch in log.epochs_with_remote().iter() {
        if (next..offsets.end).contains(&epoch.start_offset)
            && let Some(end) = gap_end(log, epoch.start_offset)
        {
            next = end.min(offsets.end);
            skipped += next - epoch.start_offset;
        }
    }
    skipped
}

/// The end of the gap at `offset`. An unreadable batch counts as records.
fn gap_end(log: &PartitionLog, offset: i64) -> Option<i64> {
    let read = log.read_waiting(offset, HEADER_BYTES as u64, log.log_end_offset());
    let header = BatchHeader::parse(&read.ok()??.read().ok()?).ok()?;
    let is_gap = header.record_count == 0 && header.producer_id < 0;
    (is_gap && header.base_offset <= offset).then(|| header.next_offset())
}
