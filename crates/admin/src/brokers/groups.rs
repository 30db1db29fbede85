//! Requests to group coordinators.

use std::collections::BTreeMap;

use tarn_client::{Commit, Retention};
use tarn_wire::messages::ListGroupsRequest;
use tarn_wire::messages::offset_fetch_response::OffsetFetchResponseGroup;
use tarn_wire::{ErrorCode, Str};

use super::{Brokers, Key, Result};
use crate::overlap::overlap;

/// Committed offsets with their metadata.
pub type Offsets = BTreeMap<Key, (i64, Str)>;

/// Partitions in one commit, which must fit one batch of the offsets topic.
const COMMIT_PARTITIONS_MAX: usize = 200;

/// A group as ListGroups reports it.
pub struct Group {
    /// The group ID.
    pub id: Str,
    pub(crate) state: String,
    /// The type, in lower case.
    pub(crate) kind: String,
    /// Whether its state is neither `Empty` nor `Dead`.
    pub has_members: bool,
    /// Whether it is a share group.
    pub is_share_group: bool,
}

impl Brokers {
    /// The groups that the principal may describe, sorted.
    pub async fn groups(&self) -> Result<Vec<Group>> {
        self.retrying(|| self.list_groups()).await
    }

    async fn list_groups(&self) -> Result<Vec<Group>> {
        let request = &ListGroupsRequest::default();
        let list = |broker| async move { Ok(self.cluster.call_broker(broker, request).await?) };
        let responses = overlap(self.cluster.view().brokers.into_keys().map(list));
        let mut groups = BTreeMap::new();
        for response in responses.await? {
            self.check(response.error_code, None, || "list the groups".into())?;
            for it in response.groups {
                let group = Group {
                    id: it.group_id.detach(),
                    state: it.group_state.to_string(),
                    kind: match it.group_type.as_str() {
                        "" => "classic".into(),
                        kind => kind.to_lowercase(),
                    },
                    has_members: !matches!(it.group_state.as_str(), "Empty" | "Dead"),
                    is_share_group: it.group_type.eq_ignore_ascii_case("share"),
                };
                groups.insert(group.id.clone(), group);
            }
        }
        Ok(groups.into_values().collect())
    }

    /// All offsets of a group. Waits for transactions that are committing some.
    pub async fn committed(&self, group: &Str) -> Result<Offsets> {
        self.retrying(|| self.fetch_offsets(group)).await
    }

    async fn fetch_offsets(&self, group: &Str) -> Result<Offsets> {
        let found = self.coordinator(group).await?.stable_offsets(group).await?;
        self.offsets_in(vec![found], &format!("group {group}"))
    }

    /// The start offsets of a share group.
    pub async fn share_offsets(&self, group: &Str) -> Result<Offsets> {
        self.retrying(|| self.fetch_share_offsets(group)).await
    }

    async fn fetch_share_offsets(&self, group: &Str) -> Result<Offsets> {
        let coordinator = self.coordinator(group).await?;
        let found = coordinator
            .share_offsets(std::slice::from_ref(group))
            .await?;
        self.offsets_in(found, &format!("share group {group}"))
    }

    fn offsets_in(&self, groups: Vec<OffsetFetchResponseGroup>, owner: &str) -> Result<Offsets> {
        let what = || format!("read the offsets of {owner}");
        let mut offsets = Offsets::new();
        for group in groups {
            self.check(group.error_code, None, what)?;
            for topic in group.topics {
                let name = topic.name.detach();
                for found in topic.partitions {
                    self.check(found.error_code, None, what)?;
                    let value = (found.committed_offset, found.metadata.unwrap_or_default());
                    offsets.insert((name.clone(), found.partition_index), value);
                }
            }
        }
        offsets.retain(|_, (offset, _)| *offset >= 0);
        Ok(offsets)
    }

    /// Commits as a client that is not a member, which fails if the group has members.
    pub async fn commit(&self, group: &Str, offsets: &Offsets, retention: Retention) -> Result<()> {
        let commits = Vec::from_iter(offsets.iter().map(|(key, (offset, metadata))| Commit {
            key: key.clone(),
            offset: *offset,
            leader_epoch: -1,
            metadata: metadata.clone(),
        }));
        for commits in commits.chunks(COMMIT_PARTITIONS_MAX) {
            self.retrying(|| self.send_commit(group, commits, retention))
                .await?;
        }
        Ok(())
    }

    async fn send_commit(
        &self,
        group: &Str,
        commits: &[Commit],
        retention: Retention,
    ) -> Result<()> {
        let coordinator = self.coordinator(group).await?;
        let code = coordinator
            .commit_offsets(group, commits, retention)
            .await?;
        self.check(code.0, None, || {
            format!("commit the offsets of group {group}")
        })
    }

    /// Deletes the committed offsets of `keys`. A group that does not exist is no error.
    pub async fn delete_offsets(&self, group: &Str, keys: &[Key]) -> Result<()> {
        for keys in keys.chunks(COMMIT_PARTITIONS_MAX) {
            self.retrying(|| self.send_delete(group, keys)).await?;
        }
        Ok(())
    }

    async fn send_delete(&self, group: &Str, keys: &[Key]) -> Result<()> {
        let coordinator = self.coordinator(group).await?;
        match coordinator.delete_offsets(group, keys).await? {
            ErrorCode::GROUP_ID_NOT_FOUND => Ok(()),
            code => self.check(code.0, None, || {
                format!("delete the offsets of group {group}")
            }),
        }
    }
}
