//! The requests about share groups and their offsets, all decided in the group crate.

use std::sync::Arc;

use tarn_security::acl::{Resource, Rights};
use tarn_wire::messages as m;

use super::groups::request_context;
use crate::dispatch::Call;
use crate::node::Node;

/// ShareGroupHeartbeat (76).
pub(crate) async fn heartbeat(
    node: &Arc<Node>,
    call: &Call,
    request: m::ShareGroupHeartbeatRequest,
) -> m::ShareGroupHeartbeatResponse {
    let context = request_context(call);
    node.groups.share_group_heartbeat(request, context).await
}

/// ShareGroupDescribe (77).
pub(crate) async fn describe(
    node: &Arc<Node>,
    call: &Call,
    request: m::ShareGroupDescribeRequest,
) -> m::ShareGroupDescribeResponse {
    let asked = request.include_authorized_operations;
    let reserve = |bytes: usize| call.reserve(bytes);
    let mut response = node.groups.share_group_describe(request, &reserve).await;
    for group in &mut response.groups {
        if asked && group.error_code == 0 {
            // The gate narrows them for a caller who has fewer.
            group.authorized_operations = Rights::ALL.operations(Resource::group(&group.group_id));
        }
    }
    response
}

/// DescribeShareGroupOffsets (90). Takes one group at a time, to keep the response within bounds.
pub(crate) async fn describe_offsets(
    node: &Arc<Node>,
    call: &Call,
    request: m::DescribeShareGroupOffsetsRequest,
) -> m::DescribeShareGroupOffsetsResponse {
    let mut response = m::DescribeShareGroupOffsetsResponse::default();
    for asked in request.groups {
        let one = m::DescribeShareGroupOffsetsRequest {
            groups: vec![asked],
            ..Default::default()
        };
        for mut group in node.groups.describe_share_group_offsets(one).await.groups {
            let topics = group.topics.iter();
            let bytes = topics.map(|it| it.topic_name.len() + size_of_val(&it.partitions[..]));
            if let Err(code) = call.reserve(bytes.sum()) {
                (group.error_code, group.topics) = (code.0, Vec::new());
            }
            response.groups.push(group);
        }
    }
    response
}

/// AlterShareGroupOffsets (91).
pub(crate) async fn alter_offsets(
    node: &Arc<Node>,
    _call: &Call,
    request: m::AlterShareGroupOffsetsRequest,
) -> m::AlterShareGroupOffsetsResponse {
    node.groups.alter_share_group_offsets(request).await
}

/// DeleteShareGroupOffsets (92).
pub(crate) async fn delete_offsets(
    node: &Arc<Node>,
    _call: &Call,
    request: m::DeleteShareGroupOffsetsRequest,
) -> m::DeleteShareGroupOffsetsResponse {
    node.groups.delete_share_group_offsets(request).await
}
