//! Compares the offsets that copied records have on the two clusters. Pure.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::failback::kafka_offset::KafkaOffset;

/// The copied records whose offsets differ. They are counted by the batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Alignment {
    /// Records with a higher offset on Kafka. A position from Tarn can repeat them.
    pub(crate) higher: i64,
    /// Records with a lower offset on Kafka. A position from Tarn can skip them.
    pub(crate) lower: i64,
    /// From this offset on, a position means the same on both clusters.
    pub(crate) equal_from: i64,
}

impl Alignment {
    /// Adds a batch that Kafka has at `base`, and whose `records` span `on_tarn`.
    pub(crate) fn add(&mut self, on_tarn: Range<i64>, records: i64, base: KafkaOffset) {
        if base.get() + records < on_tarn.end {
            self.lower += records;
            self.equal_from = on_tarn.end;
        } else if base.get() > on_tarn.start {
            self.add_higher(records, base);
        }
    }

    pub(crate) fn add_higher(&mut self, records: i64, base: KafkaOffset) {
        self.higher += records;
        self.equal_from = base.get() + records;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_aligned_only_if_both_of_its_ends_are() {
        for (on_tarn, base, expected) in [
            (10..13, 10, [0, 0, 0]),
            (10..13, 11, [3, 0, 14]),
            (10..13, 9, [0, 3, 13]),
            (10..15, 10, [0, 3, 15]),
            (10..15, 12, [3, 0, 15]),
        ] {
            let mut found = Alignment::default();
            found.add(on_tarn, 3, KafkaOffset::reported(base));
            assert_eq!([found.higher, found.lower, found.equal_from], expected);
        }
    }
}
