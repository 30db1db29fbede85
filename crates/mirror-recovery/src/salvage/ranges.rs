//! Reads the long tail of one partition in parallel ranges, if the leader is distant.
//!
//! A chunk can be the later part of a response. That response also lists the aborted transactions
//! that have ended before the chunk, and those would hide their producers' committed records.

use std::ops::Range;
use std::time::Duration;

use tarn_client::{Fetched, PartitionKey, REMOTE_READ_WAIT_MS};
use tarn_fetch::{ConnectionPool, RangeRead, RangeReader};
use tarn_mirror_source::source::PARALLEL_BYTES_MIN;
use tarn_records::{BatchHeader, batches};
use tarn_types::LeaderEpoch;
use tokio::time::timeout;

/// How long one page waits for the pool to open.
const OPEN_WAIT: Duration = Duration::from_secs(2);

/// The producer ID and the first offset of an aborted transaction.
type Aborted = (i64, i64);

fn headers(fetched: &Fetched) -> Vec<BatchHeader> {
    let whole = batches(&fetched.records).map_while(Result::ok);
    whole.map(|batch| batch.header).collect()
}

/// The transactions that have no marker among these batches.
fn unended(aborted: &[Aborted], headers: &[BatchHeader]) -> Vec<Aborted> {
    let markers = Vec::from_iter(headers.iter().filter(|header| header.is_control()));
    let mut unended = aborted.to_vec();
    unended.retain(|&(producer_id, first_offset)| {
        let ends =
            |it: &&BatchHeader| it.producer_id == producer_id && it.base_offset >= first_offset;
        !markers.iter().any(ends)
    });
    unended
}

/// The `listed` transactions that overlap the offsets from `start` on.
fn overlapping(mut listed: Vec<Aborted>, start: i64, unended: &[Aborted]) -> Vec<Aborted> {
    listed.retain(|it| it.1 >= start || unended.contains(it));
    listed
}

pub(super) struct Ranges {
    reader: RangeReader<usize>,
    next_offset: i64,
    /// The aborted transactions whose marker is not below `next_offset`.
    unended: Vec<Aborted>,
}

impl Ranges {
    /// Continues after a response for the start of `offsets`, if much of them is left.
    pub(super) async fn after(
        fetched: &Fetched,
        offsets: Range<i64>,
        key: &PartitionKey,
        leader_epoch: LeaderEpoch,
        pool: &ConnectionPool,
    ) -> Option<Ranges> {
        let headers = headers(fetched);
        let next_offset = headers.last()?.next_offset();
        let offsets_read = next_offset.saturating_sub(offsets.start).max(1);
        let offset_bytes = fetched.records.len() as f64 / offsets_read as f64;
        let bytes_left = (offsets.end.saturating_sub(next_offset) as f64 * offset_bytes) as u64;
        if bytes_left < PARALLEL_BYTES_MIN {
            return None;
        }
        if timeout(OPEN_WAIT, pool.open(bytes_left)).await != Ok(true) {
            return None;
        }
        let mut reader = RangeReader::new(pool.clone());
        reader.options.read_committed = true;
        reader.options.wait_ms = REMOTE_READ_WAIT_MS;
        let rest = next_offset..offsets.end;
        reader.add(0, RangeRead::new(key.0.clone(), key.1, leader_epoch, rest));
        Some(Ranges {
            reader,
            next_offset,
            unended: unended(&fetched.aborted, &headers),
        })
    }

    /// The batches from `offset` on. `None` leaves them, and any error, to an ordinary fetch.
    pub(super) async fn next(&mut self, offset: i64) -> Option<Fetched> {
        if offset != self.next_offset {
            return None;
        }
        let chunk = self.reader.next().await?.1.ok()?;
        let listed = chunk.start.aborted_transactions.iter().flatten();
        let listed = listed.map(|it| (it.producer_id, it.first_offset)).collect();
        let fetched = Fetched {
            records: chunk.records.clone(),
            aborted: overlapping(listed, offset, &self.unended),
            last_stable_offset: chunk.start.last_stable_offset,
            high_watermark: chunk.start.high_watermark,
        };
        self.next_offset = chunk.offsets.end;
        self.unended = unended(&fetched.aborted, &headers(&fetched));
        Some(fetched)
    }
}

#[cfg(test)]
mod tests {
    use tarn_records::{BatchBuilder, BatchView};

    use super::*;

    /// The attribute of a control batch.
    const CONTROL: i16 = 1 << 5;

    #[test]
    fn a_transaction_that_was_aborted_before_a_chunk_hides_nothing_in_it() {
        let mut builder = BatchBuilder::new();
        let batch = builder.add(0, None, None, &[]).build().unwrap();
        let plain = BatchView::first(&batch).unwrap().header;
        let marker = |producer_id, base_offset| BatchHeader {
            producer_id,
            base_offset,
            attributes: CONTROL,
            ..plain
        };
        // Producer 3 has ended an earlier transaction, and begun another one.
        let first_page = [marker(1, 12), marker(3, 13)];
        let open = unended(&[(1, 10), (2, 11), (3, 14)], &first_page);
        assert_eq!(open, [(2, 11), (3, 14)]);
        let listed = vec![(1, 10), (2, 11), (3, 14), (1, 20)];
        assert_eq!(overlapping(listed, 20, &open), [(2, 11), (3, 14), (1, 20)]);
    }
}
