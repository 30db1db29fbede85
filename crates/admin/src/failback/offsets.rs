//! Requests to group coordinators.

use std::collections::BTreeMap;

use tarn_wire::messages as m;
use tarn_wire::{ErrorCode, Str, VersionRange};

use super::brokers::{Brokers, Key, Result, by_topic};

/// Committed offsets with their metadata.
pub(super) type Offsets = BTreeMap<Key, (i64, Str)>;

/// Partitions in one commit, which must fit one batch of the offsets topic.
const COMMIT_PARTITIONS_MAX: usize = 200;
/// The versions with one group, topic names and RequireStable.
const FETCH_VERSIONS: VersionRange = VersionRange::new(7..=7);
const COMMIT_VERSIONS: VersionRange = VersionRange::new(2..=8);
/// The versions with a retention time.
const RETAINING_VERSIONS: VersionRange = VersionRange::new(2..=4);

pub(super) struct Group {
    pub(super) id: Str,
    pub(super) has_members: bool,
    pub(super) is_share_group: bool,
}

impl Brokers {
    /// The groups that the principal may describe, sorted.
    pub(super) async fn groups(&self) -> Result<Vec<Group>> {
        self.retrying(|| self.list_groups()).await
    }

    async fn list_groups(&self) -> Result<Vec<Group>> {
        let (request, mut groups) = (m::ListGroupsRequest::default(), BTreeMap::new());
        for broker in self.cluster.view().brokers.into_keys() {
            let response = self.cluster.call_broker(broker, &request).await?;
            self.check(response.error_code, None, || "list the groups".into())?;
            for it in response.groups {
                let group = Group {
                    id: it.group_id.detach(),
                    has_members: !matches!(it.group_state.as_str(), "Empty" | "Dead"),
                    is_share_group: it.group_type.eq_ignore_ascii_case("share"),
                };
                groups.insert(group.id.clone(), group);
            }
        }
        Ok(groups.into_values().collect())
    }

    /// All offsets of a group. Waits for transactions that are committing some.
    pub(super) async fn committed(&self, group: &Str) -> Result<Offsets> {
        self.retrying(|| self.fetch_offsets(group)).await
    }

    async fn fetch_offsets(&self, group: &Str) -> Result<Offsets> {
        let request = m::OffsetFetchRequest {
            group_id: group.clone(),
            topics: None,
            require_stable: true,
            ..Default::default()
        };
        let coordinator = self.coordinator(group).await?;
        let response = coordinator.call_within(&request, FETCH_VERSIONS).await?;
        let what = || format!("read the offsets of group {group}");
        self.check(response.error_code, None, what)?;
        let mut offsets = Offsets::new();
        for topic in response.topics {
            let name = topic.name.detach();
            for it in topic.partitions {
                self.check(it.error_code, None, what)?;
                let value = (it.committed_offset, it.metadata.unwrap_or_default());
                offsets.insert((name.clone(), it.partition_index), value);
            }
        }
        offsets.retain(|_, (offset, _)| *offset >= 0);
        Ok(offsets)
    }

    /// The start offsets of a share group.
    pub(super) async fn share_offsets(&self, group: &Str) -> Result<Offsets> {
        self.retrying(|| self.fetch_share_offsets(group)).await
    }

    async fn fetch_share_offsets(&self, group: &Str) -> Result<Offsets> {
        let coordinator = self.coordinator(group).await?;
        let what = || format!("read the offsets of share group {group}");
        let mut offsets = Offsets::new();
        for found in coordinator
            .share_offsets(std::slice::from_ref(group))
            .await?
        {
            self.check(found.error_code, None, what)?;
            for topic in found.topics {
                for it in topic.partitions {
                    self.check(it.error_code, None, what)?;
                    let key = (topic.name.detach(), it.partition_index);
                    offsets.insert(key, (it.committed_offset, Str::EMPTY));
                }
            }
        }
        offsets.retain(|_, (offset, _)| *offset >= 0);
        Ok(offsets)
    }

    /// Commits as a client that is not a member, which fails if the group has members.
    pub(super) async fn commit(&self, group: &Str, offsets: &Offsets) -> Result<()> {
        for request in commit_requests(group, offsets) {
            let send = || self.send_commit(&request, COMMIT_VERSIONS);
            self.retrying(send).await?;
        }
        Ok(())
    }

    /// As [`Brokers::commit`], for offsets that must not expire.
    pub(super) async fn commit_permanently(&self, group: &Str, offsets: &Offsets) -> Result<()> {
        for mut request in commit_requests(group, offsets) {
            request.retention_time_ms = i64::MAX;
            let send = || self.send_commit(&request, RETAINING_VERSIONS);
            self.retrying(send).await?;
        }
        Ok(())
    }

    async fn send_commit(
        &self,
        request: &m::OffsetCommitRequest,
        versions: VersionRange,
    ) -> Result<()> {
        let group = &request.group_id;
        let coordinator = self.coordinator(group).await?;
        let response = coordinator.call_within(request, versions).await?;
        for it in response.topics.iter().flat_map(|it| &it.partitions) {
            self.check(it.error_code, None, || {
                format!("commit the offsets of group {group}")
            })?;
        }
        Ok(())
    }

    pub(super) async fn delete_offsets(&self, group: &Str, keys: &[Key]) -> Result<()> {
        use m::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
        for keys in keys.chunks(COMMIT_PARTITIONS_MAX) {
            let partitions = keys.iter().map(|key| OffsetDeleteRequestPartition {
                partition_index: key.1,
                ..Default::default()
            });
            let topics = by_topic(keys.iter().zip(partitions));
            let topics = topics.map(|(name, partitions)| OffsetDeleteRequestTopic {
                name,
                partitions,
                ..Default::default()
            });
            let request = m::OffsetDeleteRequest {
                group_id: group.clone(),
                topics: topics.collect(),
                ..Default::default()
            };
            self.retrying(|| self.send_delete(&request)).await?;
        }
        Ok(())
    }

    async fn send_delete(&self, request: &m::OffsetDeleteRequest) -> Result<()> {
        let group = &request.group_id;
        let response = self.coordinator(group).await?.call(request).await?;
        if response.error_code == ErrorCode::GROUP_ID_NOT_FOUND.0 {
            return Ok(());
        }
        let what = || format!("delete the offsets of group {group}");
        self.check(response.error_code, None, what)?;
        let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
        partitions.try_for_each(|it| self.check(it.error_code, None, what))
    }
}

fn commit_requests(group: &Str, offsets: &Offsets) -> Vec<m::OffsetCommitRequest> {
    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let request = |chunk: &[(&Key, &(i64, Str))]| {
        let partitions = chunk.iter().map(|(key, (offset, metadata))| {
            let partition = OffsetCommitRequestPartition {
                partition_index: key.1,
                committed_offset: *offset,
                committed_metadata: Some(metadata.clone()),
                ..Default::default()
            };
            (*key, partition)
        });
        let topics = by_topic(partitions).map(|(name, partitions)| OffsetCommitRequestTopic {
            name,
            partitions,
            ..Default::default()
        });
        m::OffsetCommitRequest {
            group_id: group.clone(),
            topics: topics.collect(),
            ..Default::default()
        }
    };
    let offsets = Vec::from_iter(offsets);
    offsets.chunks(COMMIT_PARTITIONS_MAX).map(request).collect()
}
