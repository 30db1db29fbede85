//! A fetched batch that starts below the local log end and is not byte for byte a local batch. A
//! source that rebuilds its batches for each Fetch sends these.

use bytes::Bytes;
use tarn_log::{Download, PartitionLog};
use tarn_records::{
    BatchBuilder, BatchHeader, BatchView, DECOMPRESSED_BYTES_MAX_DEFAULT, RecordsError,
};
use tarn_replica::ReadError;

use crate::content::{LocalRecords, Verdict, compare};
use crate::source::batch_from;

/// The largest such batch that is held in memory.
pub(super) const BATCH_BYTES_MAX: usize = 64 << 20;

/// Compares it with the local batch that ends at `end`. `None` if either is unreadable.
pub(super) fn compare_with_tail(
    log: &PartitionLog,
    end: i64,
    batch: &Bytes,
) -> Result<Option<Verdict>, Download> {
    let is_intact = BatchView::first(batch).is_ok_and(|view| view.check_crc().is_ok());
    match batch_from(log, end - 1) {
        Ok(Some((ours, _))) if is_intact => Ok(compare(&ours, batch, LocalRecords::of(log)).ok()),
        Err(ReadError::Pending(download)) => Err(download),
        _ => Ok(None),
    }
}

/// Encodes the records from `offset` on as one batch with the same producer, epoch and codec.
/// Returns no bytes if the batch ends before `offset`.
pub(super) fn suffix(batch: &Bytes, offset: i64) -> Result<Vec<u8>, RecordsError> {
    let header = BatchHeader::parse(batch)?;
    if !(header.base_offset..header.next_offset()).contains(&offset) {
        return Ok(Vec::new());
    }
    let skipped = (offset - header.base_offset) as i32;
    let up_to_offset = BatchHeader {
        last_offset_delta: skipped,
        ..header
    };
    let mut builder = BatchBuilder::new()
        .base_offset(offset)
        .last_offset_delta(header.last_offset_delta - skipped)
        .leader_epoch(header.leader_epoch)
        .producer(
            header.producer_id,
            header.producer_epoch,
            up_to_offset.last_sequence(),
        )
        .compression(header.compression()?);
    if header.is_transactional() {
        builder = builder.transactional();
    }
    if header.is_control() {
        builder = builder.control();
    }
    if header.is_log_append_time() {
        builder = builder.log_append_time(header.max_timestamp);
    }
    for record in tarn_records::records(batch, DECOMPRESSED_BYTES_MAX_DEFAULT)? {
        let record = record?;
        if record.offset >= offset {
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            let delta = (record.offset - offset) as i32;
            builder.add_at(delta, record.timestamp, key, value, &record.headers);
        }
    }
    builder.build()
}

#[cfg(test)]
mod tests {
    use tarn_records::{Compression, Header};

    use super::*;

    #[test]
    fn a_suffix_is_the_batch_that_the_producer_would_have_sent() {
        let from = |first: i32| {
            let mut builder = BatchBuilder::new()
                .base_offset(first.into())
                .leader_epoch(3)
                .producer(7, 1, 100 + first)
                .transactional()
                .compression(Compression::Lz4);
            let headers = [Header {
                key: "h".into(),
                value: None,
            }];
            for n in first..10 {
                builder.add(n.into(), Some(&n.to_be_bytes()), None, &headers);
            }
            builder.build().unwrap()
        };
        let whole = Bytes::from(from(0));
        for first in 0..10 {
            assert_eq!(suffix(&whole, first.into()).unwrap(), from(first));
        }
        assert!(suffix(&whole, 10).unwrap().is_empty());
    }
}
