//! The producer IDs that mark the batches of an undo. Pure.

/// The upper half of the producer IDs of an undo: "taru" in ASCII.
const PRODUCER_MARK: i64 = 0x7461_7275;

pub(crate) fn producer_id(identity: &[u8]) -> i64 {
    (PRODUCER_MARK << 32) | i64::from(tarn_records::crc32c(identity))
}

pub(crate) fn is_undo(producer_id: i64) -> bool {
    producer_id >> 32 == PRODUCER_MARK
}
