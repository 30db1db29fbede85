//! Identifies a batch of copied records, so that it is recognized when it is read back. A failback
//! stores these types in its checkpoints. Pure.

use serde::{Deserialize, Serialize};

/// An offset on Tarn, with the leader epoch of the batch before it or -1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) offset: i64,
    pub(crate) epoch: i32,
}

impl Position {
    pub(crate) fn without_epoch(offset: i64) -> Position {
        Position { offset, epoch: -1 }
    }
}

/// A batch that may have been produced. It is stored first, so that a later run recognizes the
/// batch even if Tarn has compacted its records since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Intent {
    /// The position after its last record.
    pub(crate) end: Position,
    pub(crate) records: i32,
    pub(crate) digest: u32,
}

impl Intent {
    /// The offset on Tarn of its first record, if it has no holes.
    pub(crate) fn first_offset(&self) -> i64 {
        self.end.offset - i64::from(self.records)
    }

    /// The sequence number after the batch, if it starts at `sequence`. They wrap around to 0.
    pub(crate) fn next_sequence(&self, sequence: i32) -> i32 {
        sequence.wrapping_add(self.records) & i32::MAX
    }
}
