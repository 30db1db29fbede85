//! Reads the batch headers in a range of a segment file. The records stay on disk.

use std::os::unix::fs::FileExt;

use tarn_records::{BatchHeader, HEADER_BYTES};
use tarn_replica::FetchData;
use tarn_wire::{ErrorCode, FileRange};

use crate::state::{Batch, BatchKind, Demand};

/// After a batch below this size, several headers are read at once.
const SMALL_BATCH_BYTES: usize = 1024;
const READ_AHEAD_BYTES: usize = 16 * 1024;
/// The most batches that one step returns.
const STEP_BATCHES_MAX: usize = 1024;

/// A walk over the whole batches in a range.
pub(crate) struct Scan<'a> {
    range: &'a FileRange,
    position: u64,
    /// Producer ID, first offset and marker offset of aborted transactions, sorted.
    aborted: Vec<(i64, i64, i64)>,
    buffer: Vec<u8>,
    buffer_position: u64,
    read_bytes: usize,
}

impl<'a> Scan<'a> {
    /// `range` holds the records of `data`.
    pub(crate) fn new(range: &'a FileRange, data: &FetchData) -> Scan<'a> {
        let aborted = data.aborted.iter().flatten();
        let aborted = aborted.map(|it| (it.producer_id, it.first_offset, it.last_offset));
        let mut aborted: Vec<_> = aborted.collect();
        aborted.sort_unstable();
        Scan {
            range,
            position: range.offset,
            aborted,
            buffer: Vec::new(),
            buffer_position: range.offset,
            read_bytes: HEADER_BYTES,
        }
    }

    /// The next batches, until their records from `from` on could meet the demand. The result
    /// is empty at the end of the range.
    pub(crate) fn step(&mut self, from: i64, demand: &Demand) -> Result<Vec<Batch>, ErrorCode> {
        let (mut batches, mut records) = (Vec::new(), demand.records);
        while records > 0 && batches.len() < STEP_BATCHES_MAX {
            let Some(batch) = self.next_batch()? else {
                break;
            };
            if batch.kind == BatchKind::Records {
                records -= batch.offsets.end - batch.offsets.start.max(from);
            }
            batches.push(batch);
        }
        Ok(batches)
    }

    fn next_batch(&mut self) -> Result<Option<Batch>, ErrorCode> {
        let left = self.range.offset + self.range.len - self.position;
        if left < HEADER_BYTES as u64 {
            return Ok(None);
        }
        let mut at = (self.position - self.buffer_position) as usize;
        if at + HEADER_BYTES > self.buffer.len() {
            self.buffer.resize(self.read_bytes.min(left as usize), 0);
            let read = self
                .range
                .file
                .read_exact_at(&mut self.buffer, self.position);
            read.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
            (self.buffer_position, at) = (self.position, 0);
        }
        let header =
            BatchHeader::parse(&self.buffer[at..]).map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
        if header.size() as u64 > left {
            return Ok(None);
        }
        self.read_bytes = match header.size() < SMALL_BATCH_BYTES {
            true => READ_AHEAD_BYTES,
            false => HEADER_BYTES,
        };
        let bytes = self.position..self.position + header.size() as u64;
        self.position = bytes.end;
        Ok(Some(Batch {
            offsets: header.base_offset..header.next_offset(),
            bytes,
            kind: self.kind(&header),
        }))
    }

    fn kind(&self, header: &BatchHeader) -> BatchKind {
        let (producer, offset) = (header.producer_id, header.base_offset);
        let begun = (self.aborted).partition_point(|it| (it.0, it.1) <= (producer, offset));
        let latest = self.aborted[..begun].last();
        let is_aborted = latest.is_some_and(|it| it.0 == producer && offset <= it.2);
        if header.is_control() {
            BatchKind::Control
        } else if header.record_count == 0 || (header.is_transactional() && is_aborted) {
            BatchKind::Hidden
        } else {
            BatchKind::Records
        }
    }
}
