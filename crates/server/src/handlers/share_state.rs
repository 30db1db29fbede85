//! The requests that brokers send to a share coordinator (83 to 87).

use std::sync::Arc;

use bytes::Bytes;
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_share_state::StateRequest;
use tarn_wire::{ErrorCode, ErrorForm};

use super::transactions::concurrently;
use crate::dispatch::{Answer, Call, Refusal};
use crate::node::Node;

/// Needs CLUSTER_ACTION.
pub(crate) async fn handle<R: StateRequest<Response: ErrorForm + 'static>>(
    node: Arc<Node>,
    call: Call,
    rights: Rights,
    body: Bytes,
) -> Result<Answer, Refusal> {
    let request: R = call.decode(body)?;
    if !rights.check(Operation::ClusterAction, Resource::CLUSTER) {
        let denied = request.rejected(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        return call.encode(&denied).map(Answer::Ready);
    }
    Ok(concurrently(call, node.share_state.clone().serve(request)))
}
