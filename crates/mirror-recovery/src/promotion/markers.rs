//! Finds the partitions whose source has appended only transaction markers since the failover. A
//! coordinator repeats a marker if it missed the response, or after an election.

use std::collections::BTreeMap;

use tarn_client::{PartitionEnd, PartitionKey};
use tarn_metadata::Image;
use tarn_mirror_control::refresh::ask::{PREFLIGHT_MS_MAX, within};
use tarn_mirror_model::task::join_all;
use tarn_mirror_source::seam::Source;

fn failover_offset(image: &Image, (topic, index): &PartitionKey) -> Option<i64> {
    let failover = image.partition(topic, *index)?.mirror.failover?;
    image.membership(topic)?.stopped.then_some(failover.offset)
}

/// Their failover offsets. A partition that cannot be read is omitted.
pub(super) async fn only_markers_from(
    source: &dyn Source,
    image: &Image,
    ends: &[(PartitionKey, PartitionEnd)],
) -> BTreeMap<PartitionKey, i64> {
    let mut by_leader = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (key, end) in ends {
        if let Some(offset) = failover_offset(image, key)
            && offset < end.end()
        {
            let ranges = by_leader.entry(end.leader).or_default();
            ranges.insert(key.clone(), offset..end.end());
        }
    }
    let mut reads = Vec::new();
    for (leader, ranges) in by_leader {
        reads.push(within(
            PREFLIGHT_MS_MAX,
            source.with_only_markers(leader, ranges),
        ));
    }
    let keys = join_all(reads).await.into_iter().flatten().flatten();
    keys.filter_map(|key| failover_offset(image, &key).map(|offset| (key, offset)))
        .collect()
}
