//! ShareFetch (78) and ShareAcknowledge (79): permissions, quotas, the response budget and the
//! addresses of new leaders. Both need READ on the group and on each topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_security::acl::{Operation, Resource, Rights};
use tarn_share::Caller;
use tarn_types::NodeId;
use tarn_wire::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    share_acknowledge_response, share_fetch_response,
};
use tarn_wire::{ErrorCode, Records, Str, Uuid};
use tokio::time::Instant;

use crate::access::{Access, Named};
use crate::dispatch::Call;
use crate::node::Node;
use crate::quotas::FetchAllowance;

/// About the encoded size of a partition or of a range of acquired records.
const ENTRY_BYTES: usize = 24;

/// Adds the addresses of new leaders to a response, whose types are in `$module`.
macro_rules! set_endpoints {
    ($node:ident, $call:ident, $response:ident, $module:ident) => {
        let partitions = $response.responses.iter().flat_map(|it| &it.partitions);
        let leaders = partitions.map(|it| (it.error_code, it.current_leader.leader_id));
        let endpoint = |(node_id, (host, port))| $module::NodeEndpoint {
            node_id,
            host,
            port,
            ..Default::default()
        };
        $response.node_endpoints = endpoints($node, $call, leaders).map(endpoint).collect();
    };
}

pub(crate) async fn fetch(
    node: &Arc<Node>,
    call: &Call,
    rights: Rights,
    mut request: ShareFetchRequest,
) -> ShareFetchResponse {
    limit(node, call, &mut request);
    let fetch = as_caller(node, call, rights, |it| node.shares.fetch(it, &request));
    drop(request);
    let mut response = fetch.respond().await;
    let partitions = || response.responses.iter().flat_map(|it| &it.partitions);
    let entries: usize = partitions().map(|it| 1 + it.acquired_records.len()).sum();
    if let Err(code) = call.reserve(entries * ENTRY_BYTES) {
        return ShareFetchResponse {
            error_code: code.0,
            ..Default::default()
        };
    }
    if let Some(account) = &call.account {
        let bytes = partitions().flat_map(|it| &it.records).map(Records::len);
        account.fetched(bytes.sum(), Instant::now());
    }
    set_endpoints!(node, call, response, share_fetch_response);
    response
}

pub(crate) async fn acknowledge(
    node: &Arc<Node>,
    call: &Call,
    rights: Rights,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let shares = &node.shares;
    let mut response = as_caller(node, call, rights, |it| shares.acknowledge(it, &request)).await;
    set_endpoints!(node, call, response, share_acknowledge_response);
    response
}

/// Applies the broker's limits and the fetch quota. A throttled request still acknowledges, but it
/// locks no records.
fn limit(node: &Node, call: &Call, request: &mut ShareFetchRequest) {
    request.max_wait_ms = request.max_wait_ms.min(node.live.fetch_wait_ms_max());
    request.max_bytes = request.max_bytes.min(node.live.fetch_bytes_max());
    if let Some(account) = call.account.as_deref().filter(|_| !request.is_renew_ack) {
        request.max_bytes =
            match account.admit_fetch(&call.connection.fetch_has_waited, Instant::now()) {
                FetchAllowance::Nothing => 0,
                FetchAllowance::Bytes(bytes) => request.max_bytes.min(bytes),
            };
    }
}

/// Runs the part of a request that checks permissions. A long poll keeps no old ACLs in memory.
fn as_caller<T>(node: &Node, call: &Call, rights: Rights, run: impl FnOnce(&Caller<'_>) -> T) -> T {
    let rights = &rights;
    let access = Access { node, call, rights };
    run(&Caller {
        connection: &call.connection.shares,
        may_read_group: &|group: &str| rights.check(Operation::Read, Resource::group(group)),
        topic_refusal: &|id: &Uuid| access.topic_refusal(Operation::Read, Named::Id(id)),
    })
}

/// The addresses of the leaders that partition results point to, given as error code and leader.
fn endpoints(
    node: &Node,
    call: &Call,
    results: impl Iterator<Item = (i16, i32)>,
) -> impl Iterator<Item = (i32, (Str, i32))> {
    let moved = results.filter(|(code, _)| *code == ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
    let leaders: BTreeSet<i32> = moved.map(|(_, leader)| leader).collect();
    leaders.into_iter().filter_map(|id| {
        let listener = &call.connection.listener.name;
        Some((id, node.endpoint(&node.image(), NodeId(id), listener)?))
    })
}
