//! Converts stored record batches into a message set for a consumer.
//!
//! Offsets, keys, values and codecs are kept. Headers, control batches and empty batches have no
//! equivalent, and format v0 has no timestamps.

use std::ops::ControlFlow;

use bytes::Bytes;
use tarn_records::{
    BatchHeader, BatchView, Compression, Compressor, NO_TIMESTAMP, Record, RecordIter,
    RecordsError, StreamPace, batches,
};

use crate::budget::Budget;
use crate::lz4;
use crate::message::{ConversionError, Format, Message};

/// What a consumer requests from one partition.
#[derive(Debug, Clone, Copy)]
pub struct DownConversion {
    /// The format that it reads.
    pub format: Format,
    /// Earlier records are left out, except inside a compressed message.
    pub fetch_offset: i64,
    /// The maximum size of the result. Only its first message may exceed it.
    pub bytes_max: usize,
}

/// The result of a [`DownConversion`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Converted {
    /// Whole messages, the last of which is at or after the fetch offset.
    Messages(Vec<u8>),
    /// The batches have no record for the consumer. It cannot learn that from a response, so the
    /// caller must continue to read at this offset.
    NothingBefore(i64),
}

impl DownConversion {
    /// Converts the whole batches of `stored`. A batch that cannot be converted ends the result,
    /// and is an error once the consumer has reached it.
    pub fn convert(
        &self,
        stored: &Bytes,
        pace: &mut dyn StreamPace,
    ) -> Result<Converted, ConversionError> {
        let mut budget = Budget::new(pace);
        let mut set = Vec::new();
        let mut next_offset = self.fetch_offset;
        for batch in batches(stored) {
            let appended = batch.map_err(ConversionError::from).and_then(|batch| {
                next_offset = next_offset.max(batch.header.next_offset());
                self.append_batch(stored, &batch, &mut set, &mut budget)
            });
            match appended {
                Ok(ControlFlow::Continue(())) => {}
                Err(error) if set.is_empty() => return Err(error),
                Ok(ControlFlow::Break(())) | Err(_) => break,
            }
        }
        if set.is_empty() {
            return Ok(Converted::NothingBefore(next_offset));
        }
        set.shrink_to_fit();
        Ok(Converted::Messages(set))
    }

    /// Breaks when `set` is full.
    fn append_batch(
        &self,
        stored: &Bytes,
        batch: &BatchView<'_>,
        set: &mut Vec<u8>,
        budget: &mut Budget<'_>,
    ) -> Result<ControlFlow<()>, ConversionError> {
        // The messages get new checksums, which would hide corruption from the consumer.
        batch.check_crc()?;
        budget.spend(batch.bytes.len())?;
        let header = &batch.header;
        if !header.has_data() {
            return Ok(ControlFlow::Continue(()));
        }
        match header.compression()? {
            Compression::Zstd => Err(ConversionError::Zstd),
            Compression::None => {
                self.append_records(header, stored.slice_ref(batch.payload()), set, budget)
            }
            _ => budget
                .with_growing_limit(|limit, budget| self.append_wrapper(batch, limit, set, budget)),
        }
    }

    fn append_records(
        &self,
        header: &BatchHeader,
        payload: Bytes,
        set: &mut Vec<u8>,
        budget: &mut Budget<'_>,
    ) -> Result<ControlFlow<()>, ConversionError> {
        for record in RecordIter::new(header, payload).without_headers() {
            let record = record?;
            let message = self.message(header, &record);
            budget.spend(message.size())?;
            if record.offset >= self.fetch_offset && self.append(&message, set).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Neither the decompressed batch nor the inner message set may exceed `limit`.
    fn append_wrapper(
        &self,
        batch: &BatchView<'_>,
        limit: usize,
        set: &mut Vec<u8>,
        budget: &mut Budget<'_>,
    ) -> Result<ControlFlow<()>, ConversionError> {
        let header = &batch.header;
        let codec = header.compression()?;
        let buffer = Vec::with_capacity(budget.capacity());
        let payload = codec.decompress_paced(batch.payload(), limit, buffer, budget)?;
        let mut inner = Vec::with_capacity(budget.capacity());
        let mut first_offset = None;
        let mut last_offset = header.base_offset;
        let mut max_timestamp = NO_TIMESTAMP;
        for record in RecordIter::new(header, payload.into()).without_headers() {
            let record = record?;
            let mut message = self.message(header, &record);
            if self.format == Format::V1 {
                message.offset -= *first_offset.get_or_insert(record.offset);
            }
            if inner.len() + message.size() > limit {
                return Err(RecordsError::TooLarge { limit }.into());
            }
            message.append_to(&mut inner);
            budget.spend(message.size())?;
            last_offset = record.offset;
            max_timestamp = max_timestamp.max(record.timestamp);
        }
        // Compaction has removed the rest of the batch.
        if last_offset < self.fetch_offset {
            return Ok(ControlFlow::Continue(()));
        }
        let mut value = Compressor::new(codec).compress_paced(&inner, budget)?;
        if codec == Compression::Lz4 && self.format == Format::V0 {
            lz4::set_v0_checksum(&mut value);
        }
        let wrapper = Message {
            offset: last_offset,
            format: self.format,
            codec,
            is_log_append_time: header.is_log_append_time(),
            timestamp: max_timestamp,
            key: None,
            value: Some(&value),
        };
        Ok(self.append(&wrapper, set))
    }

    fn message<'a>(&self, header: &BatchHeader, record: &'a Record) -> Message<'a> {
        Message {
            offset: record.offset,
            format: self.format,
            codec: Compression::None,
            is_log_append_time: header.is_log_append_time(),
            timestamp: record.timestamp,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
        }
    }

    fn append(&self, message: &Message<'_>, set: &mut Vec<u8>) -> ControlFlow<()> {
        if !set.is_empty() && set.len() + message.size() > self.bytes_max {
            return ControlFlow::Break(());
        }
        message.append_to(set);
        ControlFlow::Continue(())
    }
}
