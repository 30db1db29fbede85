//! One message of format v0 or v1.
//!
//! ```text
//! offset:i64 length:i32 crc:u32 magic:i8 attributes:i8 [timestamp:i64] key:bytes value:bytes
//! ```
//!
//! A compressed message is a wrapper: its value is a compressed message set.

use bytes::{Buf, BufMut};
use crc_fast::CrcAlgorithm;
use tarn_records::{Compression, LENGTH_PREFIX_BYTES, MAGIC_OFFSET, NO_TIMESTAMP, RecordsError};

/// The length of a v0 message without key and value.
const LENGTH_MIN: usize = 14;
const CODEC_BITS: u8 = 0x07;
const LOG_APPEND_TIME_BIT: u8 = 0x08;
const MALFORMED: ConversionError = ConversionError::Invalid("a field exceeds its message");

/// Why records cannot be converted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConversionError {
    /// A length, magic byte or checksum is wrong.
    #[error("corrupt message set: {0}")]
    Corrupt(&'static str),
    /// The messages are intact, but break a rule of the format.
    #[error("invalid message set: {0}")]
    Invalid(&'static str),
    /// A stored batch uses zstd.
    #[error("message formats v0 and v1 do not support zstd")]
    Zstd,
    /// A batch or a compressed payload is invalid or too large.
    #[error(transparent)]
    Records(#[from] RecordsError),
}

/// A message format. Its value is the magic byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Before Kafka 0.10.
    V0 = 0,
    /// Kafka 0.10, which added timestamps and relative offsets inside a wrapper.
    V1 = 1,
}

impl Format {
    /// The format of the first message in `bytes`, unless they start with something else.
    pub fn of(bytes: &[u8]) -> Option<Format> {
        match bytes.get(MAGIC_OFFSET)? {
            0 => Some(Format::V0),
            1 => Some(Format::V1),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Message<'a> {
    pub(crate) offset: i64,
    pub(crate) format: Format,
    pub(crate) codec: Compression,
    pub(crate) is_log_append_time: bool,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// Removes the first message from `set`, and checks its CRC. As in Kafka, a partial message
    /// ends the set without an error.
    pub(crate) fn take(set: &mut &'a [u8]) -> Result<Option<Message<'a>>, ConversionError> {
        let Some((mut prefix, rest)) = set.split_at_checked(LENGTH_PREFIX_BYTES) else {
            return Ok(None);
        };
        let offset = prefix.get_i64();
        let length = usize::try_from(prefix.get_i32()).unwrap_or(0);
        if length < LENGTH_MIN {
            return Err(ConversionError::Corrupt("a message is too short"));
        }
        let Some((mut body, rest)) = rest.split_at_checked(length) else {
            return Ok(None);
        };
        let format = Format::of(set).ok_or(ConversionError::Corrupt("unexpected magic byte"))?;
        let stored_crc = body.get_u32();
        if stored_crc != crc32(body) {
            return Err(ConversionError::Corrupt("a message failed its CRC check"));
        }
        let _magic = body.get_u8();
        let attributes = body.get_u8();
        let timestamp = match format {
            Format::V0 => NO_TIMESTAMP,
            Format::V1 => body.try_get_i64().map_err(|_| MALFORMED)?,
        };
        *set = rest;
        Ok(Some(Message {
            offset,
            format,
            codec: Compression::from_bits(attributes & CODEC_BITS)?,
            is_log_append_time: format == Format::V1 && attributes & LOG_APPEND_TIME_BIT != 0,
            timestamp,
            key: take_nullable(&mut body)?,
            value: take_nullable(&mut body)?,
        }))
    }

    /// The encoded size, including offset and length.
    pub(crate) fn size(&self) -> usize {
        let timestamp = match self.format {
            Format::V0 => 0,
            Format::V1 => size_of::<i64>(),
        };
        let key = self.key.unwrap_or_default();
        let value = self.value.unwrap_or_default();
        LENGTH_PREFIX_BYTES + LENGTH_MIN + timestamp + key.len() + value.len()
    }

    pub(crate) fn append_to(&self, set: &mut Vec<u8>) {
        set.put_i64(self.offset);
        set.put_i32((self.size() - LENGTH_PREFIX_BYTES) as i32);
        let crc_start = set.len();
        set.put_u32(0);
        let crc_end = set.len();
        set.put_u8(self.format as u8);
        let mut attributes = self.codec.bits();
        if self.format == Format::V1 && self.is_log_append_time {
            attributes |= LOG_APPEND_TIME_BIT;
        }
        set.put_u8(attributes);
        if self.format == Format::V1 {
            set.put_i64(self.timestamp);
        }
        for field in [self.key, self.value] {
            set.put_i32(field.map_or(-1, |bytes| bytes.len() as i32));
            set.put_slice(field.unwrap_or_default());
        }
        let crc = crc32(&set[crc_end..]);
        set[crc_start..crc_end].copy_from_slice(&crc.to_be_bytes());
    }
}

fn take_nullable<'a>(body: &mut &'a [u8]) -> Result<Option<&'a [u8]>, ConversionError> {
    let length = body.try_get_i32().map_err(|_| MALFORMED)?;
    match usize::try_from(length) {
        Ok(length) => body.split_off(..length).map(Some).ok_or(MALFORMED),
        Err(_) => Ok(None),
    }
}

fn crc32(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, bytes) as u32
}
