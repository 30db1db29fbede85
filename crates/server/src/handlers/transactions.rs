//! Transaction requests, all decided in the transaction crate. Not here: InitProducerId, and the
//! verification of transactional batches (`produce`).

use std::sync::Arc;

use bytes::Bytes;
use tarn_security::acl::Rights;
use tarn_transaction::{BROKER_VERSIONS_FROM, FinalCommit};
use tarn_types::BoxFuture;
use tarn_wire::{ErrorCode, ErrorForm, Message, messages as m};
use tokio_util::task::AbortOnDropHandle;

use super::init_producer_id::next_id;
use crate::access::{Access, transactions as gates};
use crate::dispatch::{Answer, Call, Refusal};
use crate::node::Node;

/// Runs `work` beside the connection's next requests. Another broker sends those of all its
/// producers or consumers on one connection, and each waits for a sync.
pub(super) fn concurrently<M: Message + ErrorForm + Send + 'static>(
    call: Call,
    work: impl Future<Output = M> + Send + 'static,
) -> Answer {
    let task = AbortOnDropHandle::new(tokio::spawn(work));
    Answer::Later(Box::pin(async move {
        let response = task.await.map_err(|_| "failed to process a request")?;
        let frame = call.encode(&response);
        frame.map(Some).map_err(|_| "failed to encode the response")
    }))
}

/// AddPartitionsToTxn (24).
pub(crate) async fn add_partitions(
    node: Arc<Node>,
    call: Call,
    rights: Rights,
    body: Bytes,
) -> Result<Answer, Refusal> {
    let (request, version) = (call.decode(body)?, call.version);
    let access = Access {
        node: &node,
        call: &call,
        rights: &rights,
    };
    if let Some(denied) = gates::add_partitions(access, &request) {
        return call.encode(&denied).map(Answer::Ready);
    }
    let work = async move { node.transactions.add_partitions(request, version).await };
    if version >= BROKER_VERSIONS_FROM {
        return Ok(concurrently(call, work));
    }
    let response = work.await;
    call.encode(&response).map(Answer::Ready)
}

/// AddOffsetsToTxn (25).
pub(crate) async fn add_offsets(
    node: &Arc<Node>,
    call: &Call,
    request: m::AddOffsetsToTxnRequest,
) -> m::AddOffsetsToTxnResponse {
    node.transactions.add_offsets(&request, call.version).await
}

/// EndTxn (26).
pub(crate) async fn end(
    node: &Arc<Node>,
    call: &Call,
    request: m::EndTxnRequest,
) -> m::EndTxnResponse {
    let confirm = |commit| is_last_at_source(node, &request.transactional_id, commit);
    node.transactions
        .end_txn(&request, call.version, next_id(node), confirm)
        .await
}

/// While the source cannot say, the client retries: it would write a rejected transaction again.
fn is_last_at_source<'a>(
    node: &'a Node,
    id: &'a str,
    commit: FinalCommit,
) -> BoxFuture<'a, Result<bool, ErrorCode>> {
    Box::pin(async move {
        let Some(mirroring) = &node.mirror else {
            return Ok(false);
        };
        let log = mirroring.service.source_transactions();
        log.is_unchanged(
            &commit.mirror,
            &commit.source_cluster_id,
            id,
            commit.source_log_offset,
        )
        .await
        .ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
    })
}

/// WriteTxnMarkers (27).
pub(crate) async fn write_markers(
    node: Arc<Node>,
    call: Call,
    rights: Rights,
    body: Bytes,
) -> Result<Answer, Refusal> {
    let request = call.decode(body)?;
    if let Some(denied) = gates::write_markers(&rights, &request) {
        return call.encode(&denied).map(Answer::Ready);
    }
    Ok(concurrently(call, async move {
        node.transactions.write_markers(&request).await
    }))
}

/// TxnOffsetCommit (28).
pub(crate) async fn commit_offsets(
    node: &Arc<Node>,
    call: &Call,
    request: m::TxnOffsetCommitRequest,
) -> m::TxnOffsetCommitResponse {
    node.transactions
        .txn_offset_commit(&request, call.version)
        .await
}

/// DescribeTransactions (65).
pub(crate) async fn describe(
    node: &Arc<Node>,
    call: &Call,
    request: m::DescribeTransactionsRequest,
) -> m::DescribeTransactionsResponse {
    let reserve = |bytes: usize| call.reserve(bytes);
    node.transactions.describe(request, &reserve).await
}

/// ListTransactions (66).
pub(crate) async fn list(
    node: &Arc<Node>,
    call: &Call,
    request: m::ListTransactionsRequest,
) -> m::ListTransactionsResponse {
    let reserve = |bytes: usize| call.reserve(bytes);
    node.transactions.list(request, &reserve).await
}
