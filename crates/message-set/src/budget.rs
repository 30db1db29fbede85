//! The memory and the time slices of a conversion.

use tarn_records::{PIECE_BYTES, RecordsError, StreamPace};

use crate::message::ConversionError;

/// The largest decompressed size of a compressed batch or message set that is converted.
pub const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// Few codecs declare the decompressed size, so a conversion tries these limits first.
const SMALLER_LIMITS: [usize; 2] = [1 << 20, 8 << 20];
/// A conversion holds its input, its output, and the output's compressed or framed form.
const BUFFERS: usize = 4;
/// glibc maps an allocation above 32 MiB, and unmaps it when it is freed. It can keep smaller ones
/// for each thread that has used them. Pages that are never written cost no memory.
const MAPPED_BYTES: usize = 33 << 20;

/// A pace that reserves the buffers of a conversion together with the memory of its codec.
pub(crate) struct Budget<'a> {
    pace: &'a mut dyn StreamPace,
    buffer_bytes: usize,
    bytes_since_pause: usize,
}

impl<'a> Budget<'a> {
    pub(crate) fn new(pace: &'a mut dyn StreamPace) -> Budget<'a> {
        Budget {
            pace,
            buffer_bytes: 0,
            bytes_since_pause: 0,
        }
    }

    /// Reserves the buffers for an uncompressed input of `bytes`.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), RecordsError> {
        self.buffer_bytes = bytes;
        self.begin(0).then_some(()).ok_or(RecordsError::Stopped)
    }

    /// Runs `attempt` with a growing limit for each of its buffers, until the limit suffices. The
    /// memory is reserved when the attempt starts to decompress.
    pub(crate) fn with_growing_limit<T>(
        &mut self,
        mut attempt: impl FnMut(usize, &mut Self) -> Result<T, ConversionError>,
    ) -> Result<T, ConversionError> {
        for limit in SMALLER_LIMITS {
            self.buffer_bytes = limit;
            match attempt(limit, self) {
                Err(ConversionError::Records(RecordsError::TooLarge { .. })) => {}
                result => return result,
            }
        }
        self.buffer_bytes = DECOMPRESSED_BYTES_MAX;
        attempt(DECOMPRESSED_BYTES_MAX, self)
    }

    /// The initial capacity of each buffer. With it, the memory of a large conversion returns to
    /// the system together with its reservation.
    pub(crate) fn capacity(&self) -> usize {
        if self.buffer_bytes > SMALLER_LIMITS[0] {
            MAPPED_BYTES
        } else {
            0
        }
    }

    /// Counts processed bytes, and lets other jobs run after each piece.
    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), RecordsError> {
        self.bytes_since_pause += bytes;
        if self.bytes_since_pause >= PIECE_BYTES && !self.pause() {
            return Err(RecordsError::Stopped);
        }
        Ok(())
    }
}

impl StreamPace for Budget<'_> {
    fn begin(&mut self, codec_bytes: usize) -> bool {
        self.pace.begin(codec_bytes + BUFFERS * self.buffer_bytes)
    }

    fn pause(&mut self) -> bool {
        self.bytes_since_pause = 0;
        self.pace.pause()
    }
}
