//! Decides which requests count against client quotas, and measures them.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use tarn_wire::ApiKey;
use tokio::time::Instant;

use super::{Answer, Call, Refusal};
use crate::node::Node;
use crate::quotas::Account;

/// Opens the account of a request of `bytes`, unless the request is exempt.
pub(super) fn open(node: &Node, call: &Call, bytes: u64) -> Option<Arc<Account>> {
    if is_exempt(node, call) {
        return None;
    }
    let (principal, now) = (call.connection.principal().as_str(), Instant::now());
    let user = principal.split_once(':').map_or(principal, |it| it.1);
    let account = Account::open(&node.quotas, user, call.client_id(), now);
    if call.key == ApiKey::PRODUCE {
        account.produced(bytes, now);
    }
    Some(Arc::new(account))
}

/// Brokers also send ordinary requests, such as ApiVersions and ListOffsets, and may share a
/// listener with clients. Their client id tells those apart, but only a caller that may act as a
/// broker is believed.
fn is_exempt(node: &Node, call: &Call) -> bool {
    let (listener, id) = (&call.connection.listener, call.client_id());
    let awaits_login =
        listener.protocol.has_sasl() && call.connection.authenticated.get().is_none();
    let claims_broker = call.key == ApiKey::WRITE_TXN_MARKERS
        || id == "tarn-broker"
        || (id.starts_with("broker-") && id.contains("-fetcher-"));
    listener.controller || awaits_login || (claims_broker && node.may_be_broker(call))
}

/// Runs a handler and charges the time in which it is polled, which excludes its waits. Also
/// returns until when the connection is muted.
pub(super) async fn run(
    account: &Account,
    mut handler: Pin<&mut impl Future<Output = Result<Answer, Refusal>>>,
) -> (Result<Answer, Refusal>, Option<Instant>) {
    let timed = poll_fn(|cx| {
        let begun = Instant::now();
        let poll = handler.as_mut().poll(cx);
        account.add_busy(begun.elapsed());
        poll
    });
    let answer = timed.await;
    // As in Kafka, only the byte rate applies to a Produce with acks=0.
    if matches!(answer, Ok(Answer::Nothing)) {
        account.exempt_time();
    }
    (answer, account.close(Instant::now()))
}
