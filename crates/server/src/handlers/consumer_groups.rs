//! ConsumerGroupHeartbeat and ConsumerGroupDescribe. The group crate decides; this adds what it
//! needs to know about the caller.

use std::sync::Arc;

use tarn_group::TopicAccess;
use tarn_security::acl::{Operation, Resource};
use tarn_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
};

use super::groups::request_context;
use crate::dispatch::Call;
use crate::node::Node;

/// ConsumerGroupHeartbeat (68).
pub(crate) async fn heartbeat(
    node: &Arc<Node>,
    call: &Call,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    // In this order, so that the ACLs are at least as new as the offset.
    let metadata_offset = node.image().offset();
    let rights = node.rights(call);
    let access = TopicAccess {
        metadata_offset,
        may_describe: Box::new(move |name| rights.may(Operation::Describe, Resource::topic(name))),
    };
    node.groups
        .consumer_group_heartbeat(request, call.version, request_context(call), access)
        .await
}

/// ConsumerGroupDescribe (69).
pub(crate) async fn describe(
    node: &Arc<Node>,
    call: &Call,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let with_operations = request.include_authorized_operations;
    let reserve = |bytes: usize| call.reserve(bytes);
    let mut response = node.groups.consumer_group_describe(request, &reserve).await;
    let rights = node.rights(call);
    for group in &mut response.groups {
        if with_operations && group.error_code == 0 {
            group.authorized_operations = rights.operations(Resource::group(&group.group_id));
        }
    }
    response
}
