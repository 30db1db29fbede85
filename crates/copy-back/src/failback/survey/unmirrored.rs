//! The partitions that only Kafka has. Nothing of them was mirrored, so each is lost as a whole.
//!
//! A failback neither reads nor changes them. Each of their offsets counts as one record.
//!
//! Guards M-79.

use std::collections::BTreeSet;

use serde::Serialize;
use tarn_admin::brokers::{Brokers, Result};
use tarn_client::Bound;
use tarn_wire::Str;

use crate::copy::target::TargetTopics;

/// A partition that Kafka has and Tarn does not.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UnmirroredPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Its log start offset.
    pub start_offset: i64,
    /// Its high watermark.
    pub end_offset: i64,
}

impl UnmirroredPartition {
    /// The most records that it has.
    pub fn records(&self) -> i64 {
        (self.end_offset - self.start_offset).max(0)
    }

    /// The most work that the copy repeats for a group with this offset on Kafka, which a failback
    /// never changes. The group can also have read the records that Kafka has deleted.
    pub(crate) fn repeats(&self, offset: Option<i64>) -> i64 {
        self.records() + offset.unwrap_or(i64::MAX).min(self.start_offset)
    }

    /// A group without an offset can start at the end.
    pub(crate) fn skips(&self, offset: Option<i64>) -> i64 {
        match offset {
            Some(_) => 0,
            None => self.records(),
        }
    }
}

/// The partitions of the topics with these `names` that have ever had a record, sorted.
pub(crate) async fn find(
    kafka: &Brokers,
    topics: &TargetTopics,
    names: &BTreeSet<Str>,
) -> Result<Vec<UnmirroredPartition>> {
    let mut keys = Vec::new();
    for name in names {
        let topic = &topics[name];
        let indexes = topic.partitions..topic.kafka_partitions;
        keys.extend(indexes.map(|index| (name.clone(), index)));
    }
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let starts = kafka.offsets(&keys, Bound::LogStart).await?;
    let ends = kafka.offsets(&keys, Bound::HighWatermark).await?;
    let mut found = Vec::new();
    for (((topic, partition), start_offset), end_offset) in keys.into_iter().zip(starts).zip(ends) {
        if end_offset > 0 {
            found.push(UnmirroredPartition {
                topic: topic.to_string(),
                partition,
                start_offset,
                end_offset,
            });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_only_kafka_has_counts_as_a_whole() {
        // Kafka's log, the group's offset, and the most records that it repeats and skips.
        for (log, offset, expected) in [
            (0..4, Some(4), [4, 0]),
            (0..4, Some(1), [4, 0]),
            (0..4, None, [4, 4]),
            (3..4, Some(4), [4, 0]),
            (3..4, Some(1), [2, 0]),
            (3..4, None, [4, 1]),
        ] {
            let partition = UnmirroredPartition {
                topic: "t".into(),
                partition: 1,
                start_offset: log.start,
                end_offset: log.end,
            };
            let bounds = [partition.repeats(offset), partition.skips(offset)];
            assert_eq!(bounds, expected, "{log:?} {offset:?}");
        }
    }
}
