//! APIs whose subject this broker does not have: the consumer group protocol of KIP-848. Each
//! answers what a Kafka without the feature answers, so that clients need no special case.

use std::sync::Arc;

use tarn_wire::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::node::Node;

/// ConsumerGroupHeartbeat (68): served so that a client with `group.protocol=consumer` hears at
/// once that it must use `classic`; without the API librdkafka waits for ever, without a word.
pub(crate) async fn consumer_group_heartbeat(
    _node: &Arc<Node>,
    _call: &Call,
    _request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION.0,
        error_message: Some(Str::from_static(
            "this broker does not support the consumer group protocol; set group.protocol=classic",
        )),
        ..ConsumerGroupHeartbeatResponse::default()
    }
}
