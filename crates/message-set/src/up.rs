//! Converts a producer's message set into one record batch.

use std::borrow::Cow;

use tarn_records::{
    BatchBuilder, BatchView, Compression, Compressor, NO_TIMESTAMP, RecompressLimits, RecordsError,
    StreamPace,
};

use crate::budget::Budget;
use crate::lz4;
use crate::message::ConversionError::Invalid;
use crate::message::{ConversionError, Format, Message};

const NOT_ALONE: ConversionError = Invalid("a compressed message must be alone in its set");
const EMPTY: ConversionError = Invalid("no complete message");

/// The configs of a topic that affect the conversion.
#[derive(Debug, Clone, Copy)]
pub struct UpConversion {
    /// `compression.type`; `None` keeps the producer's codec.
    pub compressor: Option<Compressor>,
    /// Whether `message.timestamp.type` is LogAppendTime.
    pub uses_append_time: bool,
    /// `max.message.bytes`, which limits each message and the resulting batch.
    pub batch_bytes_max: usize,
}

impl UpConversion {
    /// Returns a batch at offset 0, which the caller must validate like any produced batch. The
    /// offsets of the messages are ignored.
    pub fn convert(
        &self,
        set: &[u8],
        pace: &mut dyn StreamPace,
    ) -> Result<Vec<u8>, ConversionError> {
        let mut rest = set;
        let first = Message::take(&mut rest)?.ok_or(EMPTY)?;
        if first.size() > self.batch_bytes_max {
            let limit = self.batch_bytes_max;
            return Err(RecordsError::TooLarge { limit }.into());
        }
        // As in Kafka, the flag is ignored if the topic keeps the timestamp.
        if first.is_log_append_time && (self.uses_append_time || first.timestamp == NO_TIMESTAMP) {
            return Err(RecordsError::ProducerAppendTime.into());
        }
        let mut budget = Budget::new(pace);
        let uncompressed = if first.codec == Compression::None {
            budget.reserve(set.len())?;
            build_batch(set, &first, &mut budget)?
        } else if Message::take(&mut rest)?.is_some() {
            return Err(NOT_ALONE);
        } else {
            unwrap(&first, &mut budget)?
        };
        let compressor = self.compressor.unwrap_or(Compressor::new(first.codec));
        let limits = RecompressLimits {
            batch_bytes: self.batch_bytes_max,
            records_bytes: uncompressed.len(),
        };
        Ok(BatchView::first(&uncompressed)?.recompressed(compressor, limits, &mut budget)?)
    }
}

/// The uncompressed batch of the messages in `wrapper`.
fn unwrap(wrapper: &Message<'_>, budget: &mut Budget<'_>) -> Result<Vec<u8>, ConversionError> {
    let payload = wrapper
        .value
        .ok_or(Invalid("a compressed message has no value"))?;
    let mut payload = Cow::Borrowed(payload);
    match (wrapper.codec, wrapper.format) {
        (Compression::Zstd, _) => return Err(Invalid("zstd needs message format v2")),
        // Producers send either checksum, and the wrapper's CRC has covered the header.
        (Compression::Lz4, Format::V0) => lz4::set_standard_checksum(payload.to_mut()),
        _ => {}
    }
    budget.with_growing_limit(|limit, budget| {
        let buffer = Vec::with_capacity(budget.capacity());
        let set = wrapper
            .codec
            .decompress_paced(&payload, limit, buffer, budget)?;
        build_batch(&set, wrapper, budget)
    })
}

/// `outer` is the wrapper of `set`, or else its first message.
fn build_batch(
    mut set: &[u8],
    outer: &Message<'_>,
    budget: &mut Budget<'_>,
) -> Result<Vec<u8>, ConversionError> {
    let mut batch = BatchBuilder::new().capacity(budget.capacity());
    while let Some(message) = Message::take(&mut set)? {
        if message.format != outer.format {
            return Err(Invalid("the messages have different formats"));
        }
        if message.codec != Compression::None {
            return Err(NOT_ALONE);
        }
        let timestamp = if outer.codec != Compression::None && outer.is_log_append_time {
            outer.timestamp
        } else {
            message.timestamp
        };
        batch.add(timestamp, message.key, message.value, &[]);
        budget.spend(message.size())?;
    }
    if batch.is_empty() {
        return Err(EMPTY);
    }
    Ok(batch.build()?)
}
