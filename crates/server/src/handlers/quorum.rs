//! The RPCs between the nodes of a cluster that the controller checks and answers: Vote (52),
//! BeginQuorumEpoch (53), EndQuorumEpoch (54), FetchSnapshot (59), BrokerRegistration (62),
//! BrokerHeartbeat (63), AppendMetadata (10001), RelayMessages (10040). (Fetch is in `fetch.rs`.)

use std::sync::Arc;

use tarn_wire::ErrorCode;
use tarn_wire::messages::{
    AppendMetadataRequest, AppendMetadataResponse, BeginQuorumEpochRequest,
    BeginQuorumEpochResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, BrokerRegistrationResponse, EndQuorumEpochRequest,
    EndQuorumEpochResponse, FetchSnapshotRequest, FetchSnapshotResponse, RelayMessagesRequest,
    RelayMessagesResponse, VoteRequest, VoteResponse,
};

use crate::dispatch::Call;
use crate::node::Node;

/// Vote (52).
pub(crate) async fn vote(node: &Arc<Node>, _call: &Call, request: VoteRequest) -> VoteResponse {
    node.controller.vote(request).await
}

/// BeginQuorumEpoch (53).
pub(crate) async fn begin_quorum_epoch(
    node: &Arc<Node>,
    _call: &Call,
    request: BeginQuorumEpochRequest,
) -> BeginQuorumEpochResponse {
    node.controller.begin_quorum_epoch(request).await
}

/// EndQuorumEpoch (54).
pub(crate) async fn end_quorum_epoch(
    node: &Arc<Node>,
    _call: &Call,
    request: EndQuorumEpochRequest,
) -> EndQuorumEpochResponse {
    node.controller.end_quorum_epoch(request).await
}

/// FetchSnapshot (59).
pub(crate) async fn fetch_snapshot(
    node: &Arc<Node>,
    _call: &Call,
    request: FetchSnapshotRequest,
) -> FetchSnapshotResponse {
    node.controller.fetch_snapshot(request).await
}

/// BrokerRegistration (62).
pub(crate) async fn broker_registration(
    node: &Arc<Node>,
    _call: &Call,
    request: BrokerRegistrationRequest,
) -> BrokerRegistrationResponse {
    if !node.controller.expects_others() {
        return BrokerRegistrationResponse {
            error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
            ..BrokerRegistrationResponse::default()
        };
    }
    node.controller.register_broker(request).await
}

/// BrokerHeartbeat (63).
pub(crate) async fn broker_heartbeat(
    node: &Arc<Node>,
    _call: &Call,
    request: BrokerHeartbeatRequest,
) -> BrokerHeartbeatResponse {
    if !node.controller.expects_others() {
        return BrokerHeartbeatResponse {
            error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
            ..BrokerHeartbeatResponse::default()
        };
    }
    node.controller.broker_heartbeat(request).await
}

/// AppendMetadata (10001).
pub(crate) async fn append_metadata(
    node: &Arc<Node>,
    _call: &Call,
    request: AppendMetadataRequest,
) -> AppendMetadataResponse {
    node.controller.append_metadata(request).await
}

/// RelayMessages (10040).
pub(crate) async fn relay_messages(
    node: &Arc<Node>,
    _call: &Call,
    request: RelayMessagesRequest,
) -> RelayMessagesResponse {
    let relayed = node.controller.relay_messages(request);
    let response = node.stop.run_until_cancelled(relayed).await;
    response.unwrap_or_else(|| RelayMessagesResponse {
        error_code: ErrorCode::NOT_CONTROLLER.0,
        ..RelayMessagesResponse::default()
    })
}
