//! Offsets on Kafka. A failback can append Tarn's records at other offsets than they have on Tarn,
//! so the two must not be mixed. A bare `i64` in a checkpoint is an offset on Tarn, or a count.

use std::ops::{Add, Sub};

use serde::{Deserialize, Serialize};

/// An offset in Kafka's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct KafkaOffset(i64);

impl KafkaOffset {
    /// An offset from a response of Kafka.
    pub(crate) fn reported(offset: i64) -> KafkaOffset {
        KafkaOffset(offset)
    }

    /// An offset on Tarn that is at or below the end of the part that both logs share, or that
    /// the copy has kept.
    pub(crate) fn shared(tarn_offset: i64) -> KafkaOffset {
        KafkaOffset(tarn_offset)
    }

    /// For a request to Kafka, or a report.
    pub(crate) fn get(self) -> i64 {
        self.0
    }

    /// How many offsets it is beyond `earlier`.
    pub(crate) fn since(self, earlier: KafkaOffset) -> i64 {
        self.0 - earlier.0
    }
}

impl Add<i64> for KafkaOffset {
    type Output = KafkaOffset;

    fn add(self, records: i64) -> KafkaOffset {
        KafkaOffset(self.0 + records)
    }
}

impl Sub<i64> for KafkaOffset {
    type Output = KafkaOffset;

    fn sub(self, records: i64) -> KafkaOffset {
        KafkaOffset(self.0 - records)
    }
}
