//! The groups of a drill: group `G` with offsets on a mirror topic gets a twin `<prefix>G` with the
//! same offsets on the drill topic. Members of `G` itself would stop the sync of its offsets.
//! Not here: that sync; this uses Kafka's own requests, with the permissions of the caller.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tarn_client::{Commit, Retention};
use tarn_types::NodeId;
use tarn_wire::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use tarn_wire::messages::drill_mirror_topics_response::DrillGroup;
use tarn_wire::messages::list_groups_response::ListedGroup;
use tarn_wire::messages::offset_fetch_response::OffsetFetchResponseGroup;
use tarn_wire::{ErrorCode, Str, messages as m};

use crate::client::Admin;
use crate::error::AdminError;

/// Groups in one request for offsets.
const GROUPS_PER_REQUEST_MAX: usize = 100;

/// The offsets of a group, and its coordinator.
type Group = (NodeId, OffsetFetchResponseGroup);

fn check(group: &str, code: i16) -> Result<(), AdminError> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(AdminError::Failed(format!(
            "Offsets of group {group}: {}",
            code.name()
        ))),
    }
}

/// The groups that begin with `prefix` and have an offset on one of `topics`.
async fn reading(
    admin: &Admin,
    prefix: &str,
    topics: &BTreeSet<Str>,
) -> Result<Vec<Group>, AdminError> {
    let mut found = Vec::new();
    for broker in admin.brokers().await? {
        let list = m::ListGroupsRequest::default();
        let mut listed = admin.cluster.call_broker(broker, &list).await?;
        check("*", listed.error_code)?;
        listed.groups.retain(|it| it.group_id.starts_with(prefix));
        let mut groups = Vec::new();
        let is_share = |it: &mut ListedGroup| it.group_type.eq_ignore_ascii_case("share");
        let shared = listed.groups.extract_if(.., is_share);
        let shared = Vec::from_iter(shared.map(|it| it.group_id));
        for ids in shared.chunks(GROUPS_PER_REQUEST_MAX) {
            let handle = admin.cluster.broker(broker).await?;
            let mut part = handle.share_offsets(ids).await?;
            // Start offsets must not be copied as committed offsets.
            for topic in part.iter_mut().flat_map(|it| &mut it.topics) {
                topic.partitions.clear();
            }
            groups.extend(part);
        }
        for part in listed.groups.chunks(GROUPS_PER_REQUEST_MAX) {
            let ids = Vec::from_iter(part.iter().map(|group| group.group_id.clone()));
            let handle = admin.cluster.broker(broker).await?;
            groups.extend(handle.committed_offsets_of_all(&ids).await?);
        }
        for group in groups {
            // Who may describe the cluster is told of groups that are not theirs.
            if ErrorCode(group.error_code) != ErrorCode::GROUP_AUTHORIZATION_FAILED {
                check(&group.group_id, group.error_code)?;
            }
            if group.topics.iter().any(|it| topics.contains(&it.name)) {
                found.push((broker, group));
            }
        }
    }
    Ok(found)
}

/// A drill group whose offsets the cluster rejects.
pub(super) struct Rejected {
    group: Str,
    code: ErrorCode,
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.code {
            ErrorCode::GROUP_ID_NOT_FOUND => {
                "it exists with another type. Delete it, or use another --prefix"
            }
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::NON_EMPTY_GROUP => {
                "it has members. Stop them and let their sessions expire, or use another --prefix"
            }
            code => code.name(),
        };
        write!(
            f,
            "Group {:?} did not get its offsets: {reason}",
            self.group.as_str()
        )
    }
}

/// Sets the start offsets of a share group's twin.
async fn copy_start_offsets(
    admin: &Admin,
    broker: NodeId,
    prefix: &str,
    group: &DrillGroup,
) -> Result<ErrorCode, AdminError> {
    let mut request = m::AlterShareGroupOffsetsRequest {
        group_id: format!("{prefix}{}", group.group_id).into(),
        ..Default::default()
    };
    for offsets in group.offsets.chunk_by(|a, b| a.topic_name == b.topic_name) {
        let partitions = offsets
            .iter()
            .map(|it| AlterShareGroupOffsetsRequestPartition {
                partition_index: it.partition_index,
                start_offset: it.offset,
                ..Default::default()
            });
        request.topics.push(AlterShareGroupOffsetsRequestTopic {
            topic_name: format!("{prefix}{}", offsets[0].topic_name).into(),
            partitions: partitions.collect(),
            ..Default::default()
        });
    }
    let response = admin.cluster.call_broker(broker, &request).await?;
    let results = response.responses.iter().flat_map(|it| &it.partitions);
    let mut codes = results.map(|it| it.error_code).chain([response.error_code]);
    Ok(codes
        .find(|code| *code != 0)
        .map_or(ErrorCode::NONE, ErrorCode))
}

/// Commits the offsets of any other group for its twin.
async fn commit(
    admin: &Admin,
    broker: NodeId,
    prefix: &str,
    group: &DrillGroup,
) -> Result<ErrorCode, AdminError> {
    let twin = Str::from(format!("{prefix}{}", group.group_id));
    let commits = Vec::from_iter(group.offsets.iter().map(|offset| Commit {
        key: (
            format!("{prefix}{}", offset.topic_name).into(),
            offset.partition_index,
        ),
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata.clone(),
    }));
    let handle = admin.cluster.broker(broker).await?;
    Ok(handle
        .commit_offsets(&twin, &commits, Retention::Default)
        .await?)
}

/// Copies the offsets of `group` to its twin. An error is worth a retry.
pub(super) async fn copy(
    admin: &Admin,
    prefix: &str,
    group: &DrillGroup,
) -> Result<Option<Rejected>, AdminError> {
    let twin = Str::from(format!("{prefix}{}", group.group_id));
    let find = m::FindCoordinatorRequest {
        coordinator_keys: vec![twin.clone()],
        ..Default::default()
    };
    let found = admin.cluster.call_any(&find).await?;
    let code = match found.coordinators.first() {
        None => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        Some(it) if it.error_code != 0 => ErrorCode(it.error_code),
        Some(it) if group.is_share => {
            copy_start_offsets(admin, NodeId(it.node_id), prefix, group).await?
        }
        Some(it) => commit(admin, NodeId(it.node_id), prefix, group).await?,
    };
    if code.is_none() || code.is_retriable() {
        return check(&twin, code.0).map(|()| None);
    }
    Ok(Some(Rejected { group: twin, code }))
}

/// Deletes the groups under `prefix` that have offsets on drill `topics` and on nothing else, and
/// returns their ids. One with members stays, and loses its offsets with the topics.
pub(super) async fn delete(
    admin: &Admin,
    prefix: &str,
    topics: &BTreeSet<Str>,
) -> Result<Vec<Str>, AdminError> {
    let mut by_broker: BTreeMap<NodeId, m::DeleteGroupsRequest> = BTreeMap::new();
    for (broker, group) in reading(admin, prefix, topics).await? {
        if group.topics.iter().all(|it| topics.contains(&it.name)) {
            by_broker
                .entry(broker)
                .or_default()
                .groups_names
                .push(group.group_id);
        }
    }
    let mut deleted = Vec::new();
    for (broker, request) in by_broker {
        let response = admin.cluster.call_broker(broker, &request).await;
        let results = response?.results;
        deleted.extend(
            results
                .into_iter()
                .filter(|it| it.error_code == 0)
                .map(|it| it.group_id),
        );
    }
    Ok(deleted)
}
