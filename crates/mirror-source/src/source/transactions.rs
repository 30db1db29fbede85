//! Finds and aborts open transactions at the source, for `promote --abort-transactions`.

use std::collections::BTreeSet;

use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;
use tarn_wire::messages::{
    DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
};
use tarn_wire::{ErrorCode, Request, Str};

use super::inventory::{accepted, broker_ids};
use super::{SourceClient, source_error};
use crate::seam::{SourceError, SourceTransaction};

const ONGOING: &str = "Ongoing";
const IDS_PER_REQUEST_MAX: usize = 1_000;

async fn call<R: Request>(
    client: &SourceClient,
    node: NodeId,
    request: &R,
) -> Result<R::Response, SourceError> {
    let response = client.cluster()?.call_broker(node, request).await;
    response.map_err(|error| source_error(&error))
}

pub(super) async fn open(
    client: &SourceClient,
    topics: BTreeSet<Str>,
) -> Result<Vec<SourceTransaction>, SourceError> {
    let mut searches = Vec::new();
    for node in broker_ids(client).await? {
        searches.push(open_at(client, node, &topics));
    }
    let found: Result<Vec<_>, _> = join_all(searches).await.into_iter().collect();
    Ok(found?.concat())
}

async fn open_at(
    client: &SourceClient,
    coordinator: NodeId,
    topics: &BTreeSet<Str>,
) -> Result<Vec<SourceTransaction>, SourceError> {
    let request = ListTransactionsRequest {
        state_filters: vec![ONGOING.into()],
        ..Default::default()
    };
    let listed = call(client, coordinator, &request).await?;
    accepted("ListTransactions", listed.error_code)?;
    let mut open = Vec::new();
    for states in listed.transaction_states.chunks(IDS_PER_REQUEST_MAX) {
        let request = DescribeTransactionsRequest {
            transactional_ids: states
                .iter()
                .map(|state| state.transactional_id.clone())
                .collect(),
            ..Default::default()
        };
        let described = call(client, coordinator, &request).await?;
        for state in described.transaction_states {
            accepted("DescribeTransactions", state.error_code)?;
            let is_selected = state.topics.iter().any(|data| topics.contains(&data.topic));
            if is_selected && state.transaction_state == ONGOING {
                open.push(SourceTransaction {
                    id: state.transactional_id.detach(),
                    coordinator,
                    producer_id: state.producer_id,
                    producer_epoch: state.producer_epoch,
                    timeout_ms: state.transaction_timeout_ms,
                });
            }
        }
    }
    Ok(open)
}

/// Sends InitProducerId once, in the producer's name. A retry would register a successor, and the
/// destination would then reject the running producer as a zombie.
pub(super) async fn abort(
    client: &SourceClient,
    open: SourceTransaction,
) -> Result<(), SourceError> {
    let request = InitProducerIdRequest {
        transactional_id: Some(open.id),
        transaction_timeout_ms: open.timeout_ms,
        producer_id: open.producer_id,
        producer_epoch: open.producer_epoch,
        ..Default::default()
    };
    let response = call(client, open.coordinator, &request).await?;
    match ErrorCode(response.error_code) {
        ErrorCode::CONCURRENT_TRANSACTIONS => Ok(()),
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => Err(SourceError::Denied(
            "the mirror's principal needs WRITE on the transactional id".into(),
        )),
        code => accepted("InitProducerId", code.0),
    }
}
