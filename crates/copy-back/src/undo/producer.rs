//! The producer IDs that mark the batches of an undo. Pure.

use crate::copy::size_meter::Own;

/// The upper half of the producer IDs of an undo: "taru" in ASCII.
const PRODUCER_MARK: i64 = 0x7461_7275;

pub(crate) fn producer_id(identity: &[u8]) -> i64 {
    (PRODUCER_MARK << 32) | i64::from(tarn_records::crc32c(identity))
}

pub(crate) fn is_undo(producer_id: i64) -> bool {
    producer_id >> 32 == PRODUCER_MARK
}

/// The batches of the undo whose plan has seen this log end.
pub(crate) fn own(planned_end: i64) -> Own {
    Own {
        from: planned_end,
        is_producer: is_undo,
    }
}
