//! The mirror APIs (94–96, 98–105): bodies of several revisions under one key, so that the mirror
//! crate decodes them itself. What a connection has proven about its revision is handed to it and
//! kept for the next request.

use std::sync::Arc;

use bytes::Bytes;
use tarn_mirror::revision::Caller;
use tarn_mirror::service::own::{OwnRequest, answer};
use tarn_security::acl::Rights;
use tarn_wire::ErrorCode;

use crate::dispatch::{Answer, Call, Refusal, failures};
use crate::node::Node;

pub(crate) async fn handle(
    node: Arc<Node>,
    call: Call,
    rights: Rights,
    body: Bytes,
) -> Result<Answer, Refusal> {
    let Some(mirror) = &node.mirror else {
        return Err(Refusal::Unsupported {
            key: call.key,
            version: call.version,
        });
    };
    // A copy: requests of one connection run one after the other, and no lock is held while the
    // mirror works.
    let mut memory = *call.connection.mirror.lock();
    memory.note_mirror_key();
    let caller = caller(&node, &call, rights);
    let reply = mirror
        .service
        .handle(call.key, body, &caller, &mut memory)
        .await;
    *call.connection.mirror.lock() = memory;
    node.wait_applied().await;
    let (frame, failed) = reply
        .frame(call.correlation_id, ErrorCode::UNKNOWN_SERVER_ERROR)
        .map_err(|error| call.not_encoded(error))?;
    if let Some(counters) = call.counters() {
        counters.response_bytes.add(frame.len);
        reply.each_error(&mut counters.error_counter());
    }
    if let Some(error) = failed {
        failures::report(call.key, call.version, &error);
    }
    Ok(Answer::Ready(frame))
}

/// A request about mirrors that only Tarn has.
pub(crate) async fn own<R: OwnRequest>(
    node: &Arc<Node>,
    call: &Call,
    rights: Rights,
    request: R,
) -> R::Response {
    let service = node.mirror.as_ref().map(|mirror| &*mirror.service);
    answer(service, &caller(node, call, rights), request).await
}

pub(super) fn caller(node: &Node, call: &Call, rights: Rights) -> Caller {
    Caller {
        principal: call.connection.principal().to_string().into(),
        address: call.connection.peer.ip().to_canonical(),
        client_id: call.client_id.clone().unwrap_or_default(),
        rights,
        is_broker: node.may_be_broker(call),
        is_own_product: call.connection.mirror.lock().is_own_product(),
    }
}
