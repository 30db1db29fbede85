//! The sections of a copy, which bound the reads that translate an offset. Pure.

use crate::failback::checkpoint::Checkpoint;

/// The fetch size of a scan.
pub(crate) const SCAN_BYTES: i32 = 1 << 20;

/// An offset on Tarn, and the number of copied records before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Border {
    pub(crate) offset: i64,
    pub(crate) records: i64,
}

impl Border {
    pub(crate) fn at_end_of(state: &Checkpoint) -> Border {
        Border {
            offset: state.next.offset,
            records: state.records,
        }
    }
}

/// Divides the copy into sections of about one fetch. What earlier runs have copied is one section.
#[derive(Default)]
pub(crate) struct Sections {
    pub(crate) borders: Vec<Border>,
    /// The size of the last section on Kafka.
    bytes: usize,
}

impl Sections {
    /// Call it before `state` advances over a copied batch of this size.
    pub(crate) fn add(&mut self, state: &Checkpoint, bytes: usize) {
        if self.borders.is_empty() || self.bytes >= SCAN_BYTES as usize {
            self.borders.push(Border::at_end_of(state));
            self.bytes = 0;
        }
        self.bytes += bytes;
    }
}
