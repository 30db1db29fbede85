//! Counts the transaction markers that a source appends after a failover. Its coordinators write
//! them without any producer, and through a fence, so they are no sign of a split brain.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tarn_client::PartitionKey;
use tarn_mirror_model::task::join_all;
use tarn_mirror_source::seam::Source;
use tokio::time::timeout;

const READ_WAIT: Duration = Duration::from_secs(2);

/// How far the source's log has been examined since one failover.
#[derive(Clone, Copy)]
pub(super) struct Examined {
    pub(super) change_offset: i64,
    pub(super) end: i64,
    pub(super) markers: i64,
}

/// The partitions whose range has only markers. One that cannot be read is omitted.
pub(super) async fn with_only_markers(
    source: &dyn Source,
    ranges: BTreeMap<PartitionKey, Range<i64>>,
) -> Vec<PartitionKey> {
    let mut topics = Vec::from_iter(ranges.keys().map(|(topic, _)| (topic.clone(), None)));
    topics.dedup();
    let Ok(ends) = source.partition_ends(topics, READ_WAIT).await else {
        return Vec::new();
    };
    let mut by_leader = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (key, range) in ranges {
        if let Some(Ok(end)) = ends.partitions.get(&key) {
            by_leader.entry(end.leader).or_default().insert(key, range);
        }
    }
    let mut reads = Vec::new();
    for (leader, ranges) in by_leader {
        reads.push(timeout(READ_WAIT, source.with_only_markers(leader, ranges)));
    }
    let responses = join_all(reads).await.into_iter().flatten();
    responses.flatten().flatten().collect()
}
