//! Measures what the earlier runs of an undo have appended to a partition. The checkpoint of a
//! killed run can be behind the target, so the batches on the target decide. Pure.

use crate::copy::batches::Batch;
use crate::undo::checkpoint::CopyState;
use crate::undo::checks::size_meter::is_foreign;

#[derive(Default)]
pub(super) struct EarlierRuns {
    /// The offsets of their batches that the target still has.
    pub(super) offsets: i64,
    /// The size of their batches before the first record that a producer has written since the
    /// plan.
    pub(super) leading_bytes: i64,
    /// The size of their other batches.
    pub(super) trailing_bytes: i64,
    /// What producers have written since the plan.
    pub(super) late_records: i64,
    /// The records of a log that they have appended beyond the checkpoint.
    pub(super) unrecorded: i32,
}

impl EarlierRuns {
    /// Takes the next batch from the planned end on.
    pub(super) fn add(&mut self, batch: &Batch, state: &CopyState, log_start: i64) {
        let header = &batch.header;
        if is_foreign(batch, state.planned_end) {
            if batch.is_visible {
                self.late_records += i64::from(header.record_count);
            }
            return;
        }
        self.offsets += header.next_offset() - header.base_offset.max(log_start);
        match self.late_records {
            0 => self.leading_bytes += batch.bytes.len() as i64,
            _ => self.trailing_bytes += batch.bytes.len() as i64,
        }
        // Sequence numbers count no duplicate, and they count the records that have been deleted.
        if header.producer_id == state.producer_id && header.base_offset >= state.target_next {
            let ahead = header.last_sequence().saturating_sub(state.sequence);
            self.unrecorded = self.unrecorded.max(ahead.saturating_add(1));
        }
    }
}
