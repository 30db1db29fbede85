//! The format of a journal file: frames that start on block boundaries, each holding the entries
//! of one commit. Integers are big-endian. docs/development/stored-state.md has the layout.

use std::cell::LazyCell;

use bytes::{Buf, BufMut};
use tarn_records::crc32c;

/// A commit never rewrites a block of an earlier one, so a torn write cannot damage synced data.
pub(super) const BLOCK: usize = 4096;
/// Largest frame, including its header.
pub(super) const FRAME_BYTES_MAX: usize = 2 << 20;
const HEADER_BYTES: usize = 24;
const CRC_BYTES: usize = 4;

const RELEASE: u8 = 0;
const APPEND: u8 = 1;
const CREATE: u8 = 2;
/// The fixed-size fields of an append entry.
const APPEND_BYTES: usize = 1 + 2 + 2 + 8 + 8 + 8 + 4;

/// Identifies a frame. Files are reused, so a frame of another generation is stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameId {
    /// Starts at a random value, so that record data cannot imitate a frame.
    pub(super) generation: u64,
    /// Counts frames across generations.
    pub(super) sequence: u64,
}

/// A range of whole batches in a segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) segment_base: i64,
    pub(crate) position: u64,
    pub(crate) bytes: u32,
    /// The offset after the last batch.
    pub(crate) end_offset: i64,
    /// These are the first bytes of a log whose directory is not synced yet.
    pub(crate) creates_log: bool,
}

/// A decoded entry. `log` is the name of the partition directory.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry<'a> {
    /// Bytes of a segment, which start at `at` in the frame. `topic_id` can be empty.
    Append {
        log: &'a str,
        topic_id: &'a str,
        extent: Extent,
        at: usize,
    },
    /// The earlier entries of the log must not be replayed.
    Release { log: &'a str },
}

/// The header of a frame, which is not validated yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Header {
    crc: u32,
    pub(super) bytes: usize,
    pub(super) id: FrameId,
}

impl Header {
    pub(super) fn parse(mut block: &[u8]) -> Option<Header> {
        Some(Header {
            crc: block.try_get_u32().ok()?,
            bytes: block.try_get_u32().ok()? as usize,
            id: FrameId {
                generation: block.try_get_u64().ok()?,
                sequence: block.try_get_u64().ok()?,
            },
        })
    }

    /// Whether `frame` starts with the complete frame that this header describes.
    pub(super) fn matches(&self, frame: &[u8]) -> bool {
        let covered = frame.get(CRC_BYTES..self.bytes);
        self.bytes >= HEADER_BYTES && covered.is_some_and(|it| crc32c(it) == self.crc)
    }
}

/// Decodes the entries of a frame; `None` if one is malformed.
pub(super) fn entries(frame: &[u8]) -> Option<Vec<Entry<'_>>> {
    let mut rest = frame.get(HEADER_BYTES..)?;
    let mut entries = Vec::new();
    while let Ok(kind) = rest.try_get_u8() {
        let log = string(&mut rest)?;
        entries.push(match kind {
            RELEASE => Entry::Release { log },
            APPEND | CREATE => {
                let topic_id = string(&mut rest)?;
                let extent = Extent {
                    segment_base: rest.try_get_i64().ok()?,
                    position: rest.try_get_u64().ok()?,
                    end_offset: rest.try_get_i64().ok()?,
                    bytes: rest.try_get_u32().ok()?,
                    creates_log: kind == CREATE,
                };
                let at = frame.len() - rest.len();
                rest.split_off(..extent.bytes as usize)?;
                Entry::Append {
                    log,
                    topic_id,
                    extent,
                    at,
                }
            }
            _ => return None,
        });
    }
    Some(entries)
}

fn string<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let len = rest.try_get_u16().ok()?;
    std::str::from_utf8(rest.split_off(..usize::from(len))?).ok()
}

/// Zeroed memory that is aligned for direct I/O.
pub(super) struct Aligned {
    memory: Vec<u8>,
    start: usize,
}

impl Aligned {
    pub(super) fn zeroed(bytes: usize) -> Aligned {
        let mut memory = vec![0; bytes + BLOCK];
        let start = memory.as_ptr().addr().wrapping_neg() % BLOCK;
        memory.truncate(start + bytes);
        Aligned { memory, start }
    }

    pub(super) fn as_slice(&self) -> &[u8] {
        &self.memory[self.start..]
    }

    pub(super) fn bytes(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..]
    }
}

/// Builds one frame at a time in a reused buffer.
pub(super) struct FrameBuilder {
    /// Allocated on first use.
    buffer: LazyCell<Aligned>,
    len: usize,
}

impl FrameBuilder {
    pub(super) fn new() -> FrameBuilder {
        FrameBuilder {
            buffer: LazyCell::new(|| Aligned::zeroed(FRAME_BYTES_MAX)),
            len: HEADER_BYTES,
        }
    }

    /// Adds an append entry whose bytes `read` provides. Returns false, and adds nothing, if the
    /// frame is full or `read` returns false.
    pub(super) fn append(
        &mut self,
        (log, topic_id): (&str, &str),
        extent: Extent,
        read: impl FnOnce(&mut [u8]) -> bool,
    ) -> bool {
        let end = self.len + APPEND_BYTES + log.len() + topic_id.len() + extent.bytes as usize;
        let Some(mut out) = self.buffer.bytes().get_mut(self.len..end) else {
            return false;
        };
        out.put_u8(if extent.creates_log { CREATE } else { APPEND });
        put_string(&mut out, log);
        put_string(&mut out, topic_id);
        out.put_i64(extent.segment_base);
        out.put_u64(extent.position);
        out.put_i64(extent.end_offset);
        out.put_u32(extent.bytes);
        let is_read = read(out);
        if is_read {
            self.len = end;
        }
        is_read
    }

    /// Adds a release entry, for which the frame must have room.
    pub(super) fn release(&mut self, log: &str) {
        let mut out = &mut self.buffer.bytes()[self.len..];
        out.put_u8(RELEASE);
        put_string(&mut out, log);
        self.len = FRAME_BYTES_MAX - out.len();
    }

    /// Returns the frame, padded to whole blocks, and starts an empty one.
    pub(super) fn finish(&mut self, id: FrameId) -> &[u8] {
        let len = std::mem::replace(&mut self.len, HEADER_BYTES);
        let frame = &mut self.buffer.bytes()[..len.next_multiple_of(BLOCK)];
        frame[len..].fill(0);
        let mut header = &mut frame[CRC_BYTES..];
        header.put_u32(len as u32);
        header.put_u64(id.generation);
        header.put_u64(id.sequence);
        let crc = crc32c(&frame[CRC_BYTES..len]);
        frame[..CRC_BYTES].copy_from_slice(&crc.to_be_bytes());
        frame
    }
}

/// File names and topic ids are far shorter than the limit of the length field.
fn put_string(out: &mut &mut [u8], text: &str) {
    out.put_u16(text.len() as u16);
    out.put_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    const ID: FrameId = FrameId {
        generation: 7,
        sequence: 9,
    };
    const EXTENT: Extent = Extent {
        segment_base: 100,
        position: 5_000,
        bytes: 3,
        end_offset: 142,
        creates_log: true,
    };

    fn sample() -> Vec<u8> {
        let mut builder = FrameBuilder::new();
        builder.release("a-0");
        assert!(!builder.append(("unread-0", "id"), EXTENT, |_| false));
        assert!(builder.append(("b-1", "id"), EXTENT, |out| {
            out.copy_from_slice(b"xyz");
            true
        }));
        builder.finish(ID).to_vec()
    }

    #[test]
    fn a_frame_decodes_to_its_entries() {
        let frame = sample();
        let header = Header::parse(&frame).unwrap();
        assert_eq!((frame.len(), header.id), (BLOCK, ID));
        assert!(header.matches(&frame));
        let at = header.bytes - 3;
        let append = Entry::Append {
            log: "b-1",
            topic_id: "id",
            extent: EXTENT,
            at,
        };
        let expected = vec![Entry::Release { log: "a-0" }, append];
        assert_eq!(entries(&frame[..header.bytes]), Some(expected));
        assert_eq!(&frame[at..at + 3], b"xyz");
    }

    proptest! {
        #![proptest_config(Config {
            rng_seed: RngSeed::Fixed(1),
            ..Config::with_cases(2_000)
        })]

        #[test]
        fn a_changed_frame_fails_its_checksum_and_decodes_within_bounds(
            changes in prop::collection::btree_map(0..71_usize, 1..=u8::MAX, 1..4),
        ) {
            let mut frame = sample();
            let len = Header::parse(&frame).unwrap().bytes;
            for (at, mask) in changes {
                frame[at] ^= mask;
            }
            prop_assert!(!Header::parse(&frame).unwrap().matches(&frame));
            for entry in entries(&frame[..len]).unwrap_or_default() {
                if let Entry::Append { extent, at, .. } = entry {
                    prop_assert!(at + extent.bytes as usize <= len);
                }
            }
        }
    }
}
