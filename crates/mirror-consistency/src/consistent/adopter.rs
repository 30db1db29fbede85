//! Sends what a failover adopts to the transaction coordinators of this cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_client::Backoff;
use tarn_mirror_control::access::need_broker;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::task::join_all;
use tarn_types::topics::TRANSACTION_STATE;
use tarn_types::{BoxFuture, partition_for_key};
use tarn_wire::messages::adopt_transactions_request::{AdoptedPartition, AdoptedTransaction};
use tarn_wire::messages::{AdoptTransactionsRequest, AdoptTransactionsResponse};
use tarn_wire::{ErrorCode, Str};

use super::tracker::handover::{Adoption, Adoptions};

/// The ids of one `__transaction_state` partition in one request, which become one batch.
const BATCH_IDS_MAX: usize = 1_000;
const ATTEMPT_LIMIT: Duration = Duration::from_secs(10);
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));
/// The failure that is logged. Earlier ones are usual while the topic is created.
const FAILURE_LOGGED: u32 = 10;

/// The transaction coordinator of this broker.
pub trait LocalTransactions: Send + Sync + 'static {
    /// Creates `__transaction_state` when it is missing.
    fn ensure_topic(&self) -> BoxFuture<'_, Result<(), String>>;
    /// Stores transactions whose ids it coordinates. Returns those that it had to abort.
    fn adopt(
        &self,
        request: AdoptTransactionsRequest,
    ) -> BoxFuture<'_, Result<Vec<Str>, ErrorCode>>;
}

/// Sends and serves AdoptTransactions.
#[derive(Clone)]
pub struct Adopter {
    pub(super) broker: Arc<Broker>,
    /// `None`: this process has no transaction coordinator.
    pub(super) local: Option<Arc<dyn LocalTransactions>>,
}

fn to_wire(
    id: String,
    adoption: Adoption,
    mirror: &Str,
    source_cluster_id: &Str,
) -> AdoptedTransaction {
    let mut adopted = AdoptedTransaction {
        transactional_id: id.into(),
        ..Default::default()
    };
    if let Some(producer) = adoption.committed {
        adopted.committed_producer_id = producer.id;
        adopted.committed_producer_epoch = producer.epoch;
    }
    if let Some(owner) = adoption.owner {
        adopted.owner_producer_id = owner.producer.id;
        adopted.owner_producer_epoch = owner.producer.epoch;
        adopted.timeout_ms = owner.timeout_ms;
        if let Some(commit) = owner.final_commit {
            adopted.mirror_name = mirror.clone();
            adopted.source_cluster_id = source_cluster_id.clone();
            adopted.source_log_offset = commit.source_log_offset;
            adopted.repeatable_until_ms = commit.repeatable_until_ms;
        }
    }
    if let Some(open) = adoption.open {
        adopted.open_producer_id = open.producer.id;
        adopted.open_producer_epoch = open.producer.epoch;
        (adopted.timeout_ms, adopted.seen_ms) = (open.timeout_ms, open.seen_ms);
        let partition = |(topic, partition): (String, i32)| AdoptedPartition {
            topic: topic.into(),
            partition,
            ..Default::default()
        };
        adopted.partitions = open.partitions.into_iter().map(partition).collect();
    }
    adopted
}

impl Adopter {
    fn local(&self) -> Result<&dyn LocalTransactions, MirrorError> {
        let local = self.local.as_deref();
        local.ok_or_else(|| unavailable("this broker has no transaction coordinator"))
    }

    /// Serves AdoptTransactions.
    pub async fn serve(
        &self,
        caller: &Caller,
        request: AdoptTransactionsRequest,
    ) -> Result<AdoptTransactionsResponse, MirrorError> {
        need_broker::<AdoptTransactionsRequest>(caller)?;
        self.adopt_here(request).await
    }

    async fn adopt_here(
        &self,
        request: AdoptTransactionsRequest,
    ) -> Result<AdoptTransactionsResponse, MirrorError> {
        let aborted = self.local()?.adopt(request).await;
        Ok(AdoptTransactionsResponse {
            aborted_ids: aborted.map_err(unavailable)?,
            ..Default::default()
        })
    }

    /// Retries until all are stored. Returns the ids whose open transaction was aborted instead.
    /// The topics have failed over at or before `metadata_offset`.
    pub(super) async fn send(
        self,
        mirror: Str,
        source_cluster_id: Str,
        metadata_offset: i64,
        adoptions: Adoptions,
    ) -> Vec<Str> {
        let encode = |(id, adoption)| to_wire(id, adoption, &mirror, &source_cluster_id);
        let mut left = Vec::from_iter(adoptions.into_iter().map(encode));
        let (mut aborted, mut backoff) = (Vec::new(), Backoff::new(BACKOFF.0, BACKOFF.1));
        while !left.is_empty() {
            if let Err(error) = self.attempt(metadata_offset, &mut left, &mut aborted).await {
                if backoff.failures() == FAILURE_LOGGED {
                    tracing::warn!(%error, "cannot adopt the source's transactions; retrying");
                }
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }
        aborted
    }

    /// Sends one request to each coordinator, and removes what it has stored from `left`.
    async fn attempt(
        &self,
        metadata_offset: i64,
        left: &mut Vec<AdoptedTransaction>,
        aborted: &mut Vec<Str>,
    ) -> Result<(), MirrorError> {
        self.local()?.ensure_topic().await.map_err(unavailable)?;
        let image = self.broker.image();
        let topic = image.topic(TRANSACTION_STATE);
        let topic = topic.ok_or_else(|| unavailable("__transaction_state is being created"))?;
        let (mut requests, mut counts) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for transaction in std::mem::take(left) {
            let index = partition_for_key(&transaction.transactional_id, topic.partition_count());
            let count = counts.entry(index).or_insert(0);
            *count += 1;
            let leader = topic.partition(index).and_then(|it| it.leader.known());
            match *count <= BATCH_IDS_MAX {
                true => requests.entry(leader).or_default().push(transaction),
                false => left.push(transaction),
            }
        }
        let calls = requests.into_iter().map(async |(leader, transactions)| {
            let request = AdoptTransactionsRequest {
                metadata_offset,
                transactions,
                ..Default::default()
            };
            let call = async {
                match leader.ok_or_else(|| unavailable("an id has no coordinator"))? {
                    node if node == self.broker.id() => self.adopt_here(request.clone()).await,
                    node => self.broker.call(node, &request).await,
                }
            };
            let response = tokio::time::timeout(ATTEMPT_LIMIT, call).await;
            (
                response.map_err(unavailable).flatten(),
                request.transactions,
            )
        });
        let mut outcome = Ok(());
        for (response, transactions) in join_all(Vec::from_iter(calls)).await {
            match response {
                Ok(response) => aborted.extend(response.aborted_ids.iter().map(Str::detach)),
                Err(error) => {
                    left.extend(transactions);
                    outcome = Err(error);
                }
            }
        }
        outcome
    }
}
