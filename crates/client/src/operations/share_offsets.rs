//! Reads the start offsets of share groups in the form of committed offsets.

use tarn_wire::messages::DescribeShareGroupOffsetsRequest;
use tarn_wire::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use tarn_wire::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use tarn_wire::{Str, VersionRange};

use crate::Result;
use crate::handle::Handle;

/// DescribeShareGroupOffsets, since Kafka 4.1.
const VERSIONS: VersionRange = VersionRange::new(0..=1);

impl Handle {
    /// Whether the broker supports [`Handle::share_offsets`].
    pub fn has_share_offsets(&self) -> bool {
        let common = self
            .versions()
            .common::<DescribeShareGroupOffsetsRequest>(VERSIONS);
        common.is_some()
    }

    /// All start offsets of share groups that this broker coordinates.
    ///
    /// # Errors
    /// Any [`crate::ClientError`]. The errors of groups and partitions are in the result.
    pub async fn share_offsets(&self, ids: &[Str]) -> Result<Vec<OffsetFetchResponseGroup>> {
        let group = |id: &Str| DescribeShareGroupOffsetsRequestGroup {
            group_id: id.clone(),
            topics: None,
            ..Default::default()
        };
        let request = DescribeShareGroupOffsetsRequest {
            groups: ids.iter().map(group).collect(),
            ..Default::default()
        };
        let mut groups = self.call_within(&request, VERSIONS).await?.groups;
        groups.retain(|group| ids.contains(&group.group_id));
        let groups = groups.into_iter().map(|group| {
            let topics = group.topics.into_iter().map(|topic| {
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|it| OffsetFetchResponsePartitions {
                        partition_index: it.partition_index,
                        committed_offset: it.start_offset,
                        committed_leader_epoch: -1,
                        error_code: it.error_code,
                        ..Default::default()
                    });
                OffsetFetchResponseTopics {
                    partitions: partitions.collect(),
                    name: topic.topic_name,
                    ..Default::default()
                }
            });
            OffsetFetchResponseGroup {
                group_id: group.group_id,
                topics: topics.collect(),
                error_code: group.error_code,
                ..Default::default()
            }
        });
        Ok(groups.collect())
    }
}
