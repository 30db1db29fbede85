//! How much of a partition was copied recently, from which tools compute rates.

use tarn_wire::messages::describe_mirrors_response::DescribedMirrorPartition;

/// The progress of one partition and of its source during the same recent period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecentCopy {
    /// The length of the period.
    pub ms: i32,
    /// The bytes that were copied.
    pub bytes: i64,
    /// The offsets that were copied.
    pub offsets: i64,
    /// How far the source's high watermark advanced.
    pub source_offsets: i64,
}

impl RecentCopy {
    /// `None` if the partition's leader has not measured it.
    pub fn from_wire(partition: &DescribedMirrorPartition) -> Option<RecentCopy> {
        (partition.recent_ms > 0).then_some(RecentCopy {
            ms: partition.recent_ms,
            bytes: partition.recent_bytes,
            offsets: partition.recent_offsets,
            source_offsets: partition.recent_source_offsets,
        })
    }
}
