//! APIs whose subject this broker does not have: transactions, the consumer group protocol of
//! KIP-848. Each answers what a Kafka answers that has none of them, so that tools and clients need
//! no special case.

use std::sync::Arc;

use tarn_wire::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::node::Node;

/// States of a transaction that ListTransactions may be asked for.
const TRANSACTION_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

/// Longest pattern of transactional ids that is read, in bytes.
const PATTERN_BYTES_MAX: usize = 4 * 1024;

/// Whether a pattern of transactional ids can be read. It is not compiled, because there is nothing
/// that it could match: what a pattern of 4 KiB can ask for takes half a second.
fn is_readable(pattern: &str) -> bool {
    pattern.len() <= PATTERN_BYTES_MAX
        && regex_syntax::ast::parse::Parser::new()
            .parse(pattern)
            .is_ok()
}

/// ListTransactions (66): none.
pub(crate) async fn list_transactions(
    _node: &Arc<Node>,
    _call: &Call,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let pattern = request.transactional_id_pattern.unwrap_or_default();
    if !is_readable(&pattern) {
        return ListTransactionsResponse {
            error_code: ErrorCode::INVALID_REGULAR_EXPRESSION.0,
            ..ListTransactionsResponse::default()
        };
    }
    let unknown = |state: &Str| !TRANSACTION_STATES.contains(&state.as_str());
    ListTransactionsResponse {
        unknown_state_filters: request.state_filters.into_iter().filter(unknown).collect(),
        ..ListTransactionsResponse::default()
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    /// F-6: a pattern is read on an async worker, so it must cost nothing to speak of.
    #[test]
    fn a_pattern_of_transactional_ids_is_read_and_not_compiled() {
        let started = std::time::Instant::now();
        assert!(is_readable("orders-.*") && is_readable(""));
        assert!(!is_readable("a(") && !is_readable("[z-a]"));
        assert!(is_readable(&format!("(?i){}", "\\pL".repeat(1_300))));
        assert!(!is_readable(&"\\pL".repeat(2_000)));
        assert!(
            started.elapsed().as_millis() < 100,
            "{:?}",
            started.elapsed()
        );
    }
}
