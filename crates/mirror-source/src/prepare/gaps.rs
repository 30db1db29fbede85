//! The offset gaps in a part of a log, which do not count as truncated.

use std::ops::Range;
use std::sync::Arc;

use tarn_log::{LogError, PartitionLog, Slice};
use tarn_records::{BatchHeader, HEADER_BYTES};
use tarn_replica::ReadError;

/// How many of `offsets` a failover has skipped, on this cluster or at a source. A gap is always
/// the first batch of a leader epoch. The result is work for [`tarn_replica::read_log`].
pub(super) fn count(
    log: Arc<PartitionLog>,
    offsets: Range<i64>,
) -> impl FnMut() -> Result<i64, ReadError> {
    let mut next = offsets.start.max(log.log_start_offset());
    let mut skipped = 0;
    move || {
        for epoch in log.epochs_with_remote() {
            let start = epoch.start_offset;
            if !(next..offsets.end).contains(&start) {
                continue;
            }
            let end = match log.read(start, HEADER_BYTES as u64, log.log_end_offset(), true) {
                Ok(Some(slice)) => gap_end(&slice, start),
                Err(LogError::RemotePending(download)) => return Err(ReadError::Pending(download)),
                Ok(None) | Err(_) => None,
            };
            let end = end.unwrap_or(start).min(offsets.end);
            skipped += end - start;
            next = end.max(start + 1);
        }
        Ok(skipped)
    }
}

/// The end of the gap at `offset`. An unreadable batch counts as records.
fn gap_end(slice: &Slice, offset: i64) -> Option<i64> {
    let header = BatchHeader::parse(&slice.read().ok()?).ok()?;
    let is_gap = header.record_count == 0 && header.producer_id < 0;
    (is_gap && header.base_offset <= offset).then(|| header.next_offset())
}
