//! Encodes a response one element at a time. Decoded structs take several times the memory of
//! their encoding, so a handler whose response can be far larger than its request never builds the
//! whole message. Record sets are not supported.

use bytes::Bytes;
use tarn_wire::{Codec, ErrorCode, ErrorForm, Frame, Message, Segment, WireError, Writer};

use super::{Call, failures};

/// A partly encoded response. The handler writes the fields in schema order.
pub(crate) struct ResponseWriter<'a> {
    call: &'a Call,
    flexible: bool,
    writer: Writer,
}

impl<'a> ResponseWriter<'a> {
    /// Writes the header and the leading `ThrottleTimeMs` field of a response of type `M`.
    pub(crate) fn begin<M: Message>(call: &'a Call) -> Self {
        let mut response = Self {
            call,
            flexible: call.version >= M::FLEXIBLE_FROM,
            writer: Writer::new(),
        };
        response.writer.i32(call.correlation_id);
        response.end_struct();
        response.writer.i32(call.throttle_time_ms());
        response
    }

    /// Starts an array. Exactly `len` elements must follow.
    pub(crate) fn array(&mut self, len: usize) -> Result<(), WireError> {
        self.writer.array_len(self.flexible, Some(len))
    }

    /// Writes a field or an array element, and counts its error codes. As in [`Call::encode`], a
    /// value that cannot be encoded is replaced by its error form.
    pub(crate) fn write(&mut self, value: &(impl Codec + ErrorForm)) -> Result<(), WireError> {
        self.try_write(value).or_else(|error| {
            failures::report(self.call.key, self.call.version, &error);
            self.try_write(&value.error_form(self.call.version, ErrorCode::UNKNOWN_SERVER_ERROR))
        })
    }

    fn try_write(&mut self, value: &(impl Codec + ErrorForm)) -> Result<(), WireError> {
        let mut encoded = Writer::new();
        value.write(&mut encoded, self.call.version, self.flexible)?;
        self.writer
            .raw(&encoded.finish().to_bytes().unwrap_or_default());
        if let Some(counters) = self.call.counters() {
            value.each_error(&mut counters.error_counter());
        }
        Ok(())
    }

    /// Ends a struct that was written field by field.
    pub(crate) fn end_struct(&mut self) {
        if self.flexible {
            self.writer.unknown_tags(&[]);
        }
    }

    /// Ends the response and prefixes its length.
    pub(crate) fn finish(mut self) -> Result<Frame, WireError> {
        self.end_struct();
        let mut frame = self.writer.finish();
        let len = i32::try_from(frame.len).map_err(|_| WireError::TooLong(frame.len as usize))?;
        let prefix = Segment::Bytes(Bytes::copy_from_slice(&len.to_be_bytes()));
        frame.len += prefix.len();
        frame.segments.insert(0, prefix);
        if let Some(counters) = self.call.counters() {
            counters.response_bytes.add(frame.len);
        }
        Ok(frame)
    }
}
