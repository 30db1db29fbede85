//! Group requests: everything is decided in the group crate; here stands only what it needs to know
//! of the connection. Not here: who coordinates a group (`find_coordinator`).

use std::sync::Arc;

use tarn_group::{RequestContext, ZOOKEEPER_OFFSETS_VERSION};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest,
    OffsetFetchResponse, SyncGroupRequest, SyncGroupResponse,
};
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::node::Node;

/// The client id and host that a group stores for a member.
pub(crate) fn request_context(call: &Call) -> RequestContext {
    RequestContext {
        client_id: Str::from(call.client_id()),
        client_host: Str::from(format!("/{}", call.connection.peer.ip().to_canonical())),
    }
}

/// JoinGroup (11).
pub(crate) async fn join_group(
    node: &Arc<Node>,
    call: &Call,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let context = request_context(call);
    node.groups.join(request, call.version, &context).await
}

/// Heartbeat (12).
pub(crate) async fn heartbeat(
    node: &Arc<Node>,
    _call: &Call,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    node.groups.heartbeat(request).await
}

/// LeaveGroup (13).
pub(crate) async fn leave_group(
    node: &Arc<Node>,
    call: &Call,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    node.groups.leave(request, call.version).await
}

/// SyncGroup (14).
pub(crate) async fn sync_group(
    node: &Arc<Node>,
    call: &Call,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    node.groups.sync(request, call.version).await
}

/// DescribeGroups (15).
pub(crate) async fn describe_groups(
    node: &Arc<Node>,
    call: &Call,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let asked = request.include_authorized_operations;
    let reserve = |bytes: usize| call.reserve(bytes);
    let described = node.groups.describe_groups(request, call.version, &reserve);
    let mut response = described.await;
    for group in &mut response.groups {
        if asked && group.error_code == ErrorCode::NONE.0 {
            // The gate narrows them for a caller who has fewer.
            group.authorized_operations = Rights::ALL.operations(Resource::group(&group.group_id));
        }
    }
    response
}

/// ListGroups (16).
pub(crate) async fn list_groups(
    node: &Arc<Node>,
    call: &Call,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    /// Encoded size of a group without its id.
    const GROUP_BYTES: usize = 40;
    let response = node.groups.list_groups(request).await;
    let groups = response.groups.iter();
    match call.reserve_encoded(groups.map(|group| GROUP_BYTES + group.group_id.len()).sum()) {
        Ok(()) => response,
        Err(code) => ListGroupsResponse {
            error_code: code.0,
            ..ListGroupsResponse::default()
        },
    }
}

/// DeleteGroups (42).
pub(crate) async fn delete_groups(
    node: &Arc<Node>,
    _call: &Call,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    node.groups.delete_groups(request).await
}

fn log_if_for_zookeeper(node: &Node, call: &Call) {
    if call.version == ZOOKEEPER_OFFSETS_VERSION {
        call.log_rejected_version(node, &"this version keeps offsets in ZooKeeper");
    }
}

/// OffsetCommit (8).
pub(crate) async fn offset_commit(
    node: &Arc<Node>,
    call: &Call,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    log_if_for_zookeeper(node, call);
    node.groups.offset_commit(request, call.version).await
}

/// OffsetFetch (9).
pub(crate) async fn offset_fetch(
    node: &Arc<Node>,
    call: &Call,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    log_if_for_zookeeper(node, call);
    let reserve = |bytes: usize| call.reserve(bytes);
    node.groups
        .offset_fetch(request, call.version, &reserve)
        .await
}

/// OffsetDelete (47).
pub(crate) async fn offset_delete(
    node: &Arc<Node>,
    _call: &Call,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    node.groups.offset_delete(request).await
}
