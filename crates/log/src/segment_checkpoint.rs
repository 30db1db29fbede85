//! The file `segment-checkpoint`: what a scan of the active segment has found at some position. A
//! recovery continues from there. `partition_log/resume.rs` decides when it is written and used.

use bytes::{Buf, BufMut, TryGetError};
use tarn_records::crc32c;
use tarn_types::LeaderEpoch;

use crate::index::Prefix;
use crate::producers::Producers;
use crate::types::EpochEntry;

pub(crate) const FILE: &str = "segment-checkpoint";
const VERSION: i16 = 0;

/// The entries of each index that describe the batches before the position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexPrefixes {
    pub(crate) offsets: Prefix,
    pub(crate) times: Prefix,
    pub(crate) txns: Prefix,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentCheckpoint {
    pub(crate) base_offset: i64,
    /// The end of a batch, in bytes and as an offset.
    pub(crate) position: u64,
    pub(crate) end_offset: i64,
    pub(crate) indexes: IndexPrefixes,
    /// The leader epochs from the base offset on.
    pub(crate) epochs: Vec<EpochEntry>,
    pub(crate) producers: Producers,
}

impl SegmentCheckpoint {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_i16(VERSION);
        body.put_i64(self.base_offset);
        body.put_u64(self.position);
        body.put_i64(self.end_offset);
        for prefix in [self.indexes.offsets, self.indexes.times, self.indexes.txns] {
            body.put_u32(prefix.entries);
            body.put_u32(prefix.crc);
        }
        body.put_u32(self.epochs.len() as u32);
        for entry in &self.epochs {
            body.put_i32(entry.epoch.0);
            body.put_i64(entry.start_offset);
        }
        body.put_u32(self.producers.undecided.len() as u32);
        for (first_offset, marker_offset) in &self.producers.undecided {
            body.put_i64(*first_offset);
            body.put_i64(*marker_offset);
        }
        body.extend(self.producers.to_snapshot());
        [&crc32c(&body).to_be_bytes(), &body[..]].concat()
    }

    /// `None` if the file is corrupt or has another version.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.try_get_u32().ok()? != crc32c(bytes) || bytes.try_get_i16().ok()? != VERSION {
            return None;
        }
        let mut checkpoint = Self::decode_fields(&mut bytes).ok()?;
        let undecided = (0..bytes.try_get_u32().ok()?)
            .map(|_| Some((bytes.try_get_i64().ok()?, bytes.try_get_i64().ok()?)))
            .collect::<Option<_>>()?;
        checkpoint.producers = Producers::from_snapshot(bytes).ok()?;
        checkpoint.producers.undecided = undecided;
        Some(checkpoint)
    }

    fn decode_fields(bytes: &mut &[u8]) -> Result<Self, TryGetError> {
        Ok(SegmentCheckpoint {
            base_offset: bytes.try_get_i64()?,
            position: bytes.try_get_u64()?,
            end_offset: bytes.try_get_i64()?,
            indexes: IndexPrefixes {
                offsets: decode_prefix(bytes)?,
                times: decode_prefix(bytes)?,
                txns: decode_prefix(bytes)?,
            },
            epochs: (0..bytes.try_get_u32()?)
                .map(|_| decode_epoch(bytes))
                .collect::<Result<_, _>>()?,
            producers: Producers::default(),
        })
    }
}

fn decode_prefix(bytes: &mut &[u8]) -> Result<Prefix, TryGetError> {
    Ok(Prefix {
        entries: bytes.try_get_u32()?,
        crc: bytes.try_get_u32()?,
    })
}

fn decode_epoch(bytes: &mut &[u8]) -> Result<EpochEntry, TryGetError> {
    Ok(EpochEntry {
        epoch: LeaderEpoch(bytes.try_get_i32()?),
        start_offset: bytes.try_get_i64()?,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Version 0, with one epoch, one undecided transaction and no producers.
    const STORED: &str = "0000 0000000000000007 0000000000001000 000000000000002a \
        00000001 00000002 00000003 00000004 00000005 00000006 \
        00000001 00000008 0000000000000009 00000001 000000000000000a 000000000000000b \
        0001 48674bc7 00000000";

    fn with_crc(body: &[u8]) -> Vec<u8> {
        [&crc32c(body).to_be_bytes(), body].concat()
    }

    fn stored_body() -> Vec<u8> {
        let hex = STORED.replace(' ', "");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn the_stored_format_is_read_and_any_change_of_it_is_rejected() {
        let file = with_crc(&stored_body());
        let read = SegmentCheckpoint::decode(&file).unwrap();
        assert_eq!((read.base_offset, read.position), (7, 4096));
        assert_eq!((read.end_offset, read.indexes.txns.entries), (42, 5));
        assert_eq!(read.epochs[0].start_offset, 9);
        assert_eq!(read.encode(), file);
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            assert_eq!(SegmentCheckpoint::decode(&flipped), None);
            assert_eq!(SegmentCheckpoint::decode(&file[..at]), None);
        }
    }

    proptest! {
        #[test]
        fn a_file_with_a_valid_checksum_is_rejected_or_read_exactly(
            changes in proptest::collection::vec((0..96usize, any::<u8>()), 1..4),
            len in 60..110usize,
        ) {
            let mut body = stored_body();
            changes.into_iter().for_each(|(at, byte)| body[at] = byte);
            for file in [with_crc(&body), with_crc(&body[..len.min(body.len())])] {
                if let Some(read) = SegmentCheckpoint::decode(&file) {
                    assert_eq!(read.encode(), file);
                }
            }
        }
    }
}
