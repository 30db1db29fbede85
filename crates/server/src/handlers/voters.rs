//! Who votes in the metadata quorum: DescribeQuorum (55), UpdateFeatures (57), AddRaftVoter (80),
//! RemoveRaftVoter (81), UpdateRaftVoter (82).
//!
//! Only the node that leads the quorum can answer. Where a client asks a broker that does not, the
//! request is passed on; on a listener of controllers it is refused, and the client finds the
//! leader itself.

use std::sync::Arc;

use tarn_controller::KRAFT_VERSION_FEATURE;
use tarn_wire::Request;
use tarn_wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
    UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};

use crate::dispatch::Call;
use crate::node::Node;

/// The answer of the leader, if another node leads and a client asked a broker.
async fn passed_on<R: Request>(node: &Node, call: &Call, request: &R) -> Option<R::Response> {
    match call.connection.listener.controller {
        true => None,
        false => node.controller.ask_leader(request).await,
    }
}

/// DescribeQuorum (55).
pub(crate) async fn describe(
    node: &Arc<Node>,
    call: &Call,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    match passed_on(node, call, &request).await {
        Some(response) => response,
        None => node.controller.describe_quorum(request).await,
    }
}

/// UpdateFeatures (57). Features but kraft.version can be changed at any node that knows the
/// voters.
pub(crate) async fn update_features(
    node: &Arc<Node>,
    call: &Call,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let mut updates = request.feature_updates.iter();
    let needs_leader = updates.any(|update| update.feature == KRAFT_VERSION_FEATURE)
        || node.controller.voter_addresses().is_empty();
    if needs_leader && let Some(response) = passed_on(node, call, &request).await {
        return response;
    }
    node.controller.update_features(request).await
}

/// AddRaftVoter (80).
pub(crate) async fn add(
    node: &Arc<Node>,
    call: &Call,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    match passed_on(node, call, &request).await {
        Some(response) => response,
        None => node.controller.add_raft_voter(request).await,
    }
}

/// RemoveRaftVoter (81).
pub(crate) async fn remove(
    node: &Arc<Node>,
    call: &Call,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    match passed_on(node, call, &request).await {
        Some(response) => response,
        None => node.controller.remove_raft_voter(request).await,
    }
}

/// UpdateRaftVoter (82), which voters send.
pub(crate) async fn update(
    node: &Arc<Node>,
    _call: &Call,
    request: UpdateRaftVoterRequest,
) -> UpdateRaftVoterResponse {
    node.controller.update_raft_voter(request).await
}
