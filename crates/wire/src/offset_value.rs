//! The suffix that carries the tagged fields of an `OffsetCommitValue` in versions without tags.
//!
//! Lag monitors read `__consumer_offsets`, and many reject version 4. They ignore bytes after the
//! last field, as Kafka does (docs/development/mirror-protocol.md).

use crate::messages::OffsetCommitValue;
use crate::{Message, Reader, Uuid, WireError, Writer};

/// Distinguishes the suffix from anything that another broker may append.
const MARKER: &[u8] = b"Tarn";

impl OffsetCommitValue {
    /// Appends the topic ID and, unless they have their defaults, the fields of a synced offset.
    pub fn write_suffix(&self, writer: &mut Writer) {
        writer.raw(MARKER);
        writer.raw(&self.topic_id.0);
        if self.mirrored || self.source_offset != -1 || self.source_leader_epoch != -1 {
            writer.i64(self.source_offset);
            writer.i32(self.source_leader_epoch);
            writer.i8(i8::from(self.mirrored));
        }
    }

    /// Decodes a value of any version, and its suffix if it has one.
    pub fn decode_with_suffix(reader: &mut Reader, version: i16) -> Result<Self, WireError> {
        let mut value = Self::decode(reader, version)?;
        if reader.remaining() == 0 || !reader.rest().starts_with(MARKER) {
            return Ok(value);
        }
        reader.take(MARKER.len())?;
        value.topic_id = Uuid(reader.array()?);
        if reader.remaining() > 0 {
            value.source_offset = reader.i64()?;
            value.source_leader_epoch = reader.i32()?;
            value.mirrored = reader.i8()? != 0;
        }
        Ok(value)
    }
}
