//! How a partition leader asks the coordinator before a transaction's first append (KIP-890).

use tarn_replica::Producer;
use tarn_types::{TopicPartition, topics};
use tarn_wire::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use tarn_wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};
use tarn_wire::{ErrorCode, Str};
use tokio::time::Instant;

use crate::coordinator::TransactionCoordinator;
use crate::moved::may_have_moved;
use crate::records::by_topic;

const ADD_PARTITIONS_VERSION: i16 = 5;

/// What the version of a write implies for its verification.
#[derive(Clone, Copy, Debug)]
pub struct Verification {
    /// The write adds its partition to the transaction. Otherwise the producer must have done so.
    adds: bool,
    /// The error for a partition that is not in the transaction.
    not_added: ErrorCode,
    /// An error after which the producer sends the same write to the same broker.
    retry: ErrorCode,
    /// The error for a producer of a mirror's source, from which its client can recover.
    moved: ErrorCode,
}

impl Verification {
    /// For a Produce request.
    pub fn of_produce(version: i16) -> Verification {
        Verification::new(version >= 12, version >= 11, ErrorCode::NOT_ENOUGH_REPLICAS)
    }

    fn of_offset_commit(version: i16, generation: i32) -> Verification {
        let retry = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
        // A group member aborts as after any rebalance. The other error costs the producer.
        let moved = match generation >= 0 {
            true => ErrorCode::ILLEGAL_GENERATION,
            false => ErrorCode::INVALID_PRODUCER_EPOCH,
        };
        Verification {
            moved,
            ..Verification::new(version >= 5, version >= 4, retry)
        }
    }

    fn new(adds: bool, knows_abortable: bool, retry: ErrorCode) -> Verification {
        let not_added = match knows_abortable {
            true => ErrorCode::TRANSACTION_ABORTABLE,
            false => ErrorCode::INVALID_TXN_STATE,
        };
        // Without KIP-890, an old epoch would be fatal for librdkafka.
        let moved = match adds {
            true => ErrorCode::INVALID_PRODUCER_EPOCH,
            false => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        };
        Verification {
            adds,
            not_added,
            retry,
            moved,
        }
    }

    /// The producer's error for the coordinator's.
    fn translate(self, code: ErrorCode) -> ErrorCode {
        match code {
            ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
            ErrorCode::TRANSACTION_ABORTABLE => self.not_added,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => ErrorCode::INVALID_TXN_STATE,
            ErrorCode::INVALID_PRODUCER_ID_MAPPING | ErrorCode::INVALID_REQUEST => code,
            // The coordinator is unreachable or busy, or one of the two brokers has older metadata.
            _ => self.retry,
        }
    }
}

/// The error that explains why a request failed.
fn first_error(response: &AddPartitionsToTxnResponse) -> ErrorCode {
    let topics = response
        .results_by_transaction
        .iter()
        .flat_map(|it| &it.topic_results);
    let partitions = topics.flat_map(|it| &it.results_by_partition);
    let codes = partitions.map(|it| ErrorCode(it.partition_error_code));
    let telling = codes.max_by_key(|it| (!it.is_none(), *it != ErrorCode::OPERATION_NOT_ATTEMPTED));
    telling.unwrap_or(match ErrorCode(response.error_code) {
        ErrorCode::NONE => ErrorCode::UNKNOWN_SERVER_ERROR,
        code => code,
    })
}

impl TransactionCoordinator {
    /// Confirms that the producer's open transaction includes the partitions. The caller must have
    /// taken their verification guards before.
    ///
    /// # Errors
    /// The error for the producer. Nothing may be appended then.
    pub async fn verify(
        &self,
        id: &Str,
        producer: Producer,
        partitions: &[TopicPartition],
        how: Verification,
    ) -> Result<(), ErrorCode> {
        if !self.is_enabled() {
            return Err(ErrorCode::INVALID_TXN_STATE);
        }
        // After a failover, a producer can write before anybody has looked for a coordinator.
        self.ensure_topic().await.map_err(|_| how.retry)?;
        let topics = by_topic(partitions).map(|(name, partitions)| AddPartitionsToTxnTopic {
            name,
            partitions,
            ..Default::default()
        });
        let request = AddPartitionsToTxnRequest {
            transactions: vec![AddPartitionsToTxnTransaction {
                transactional_id: id.clone(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                verify_only: !how.adds,
                topics: topics.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let deadline = Instant::now() + self.config.concurrent_wait_max;
        loop {
            let next_attempt = Instant::now() + self.config.concurrent_backoff;
            let code = self.ask_coordinator(id, &request).await;
            if code.is_none() {
                return Ok(());
            }
            if code == ErrorCode::INVALID_PRODUCER_ID_MAPPING
                && may_have_moved(&self.image(), producer)
            {
                return Err(how.moved);
            }
            if code != ErrorCode::CONCURRENT_TRANSACTIONS || !how.adds || next_attempt >= deadline {
                return Err(how.translate(code));
            }
            tokio::time::sleep_until(next_attempt).await;
        }
    }

    async fn ask_coordinator(&self, id: &str, request: &AddPartitionsToTxnRequest) -> ErrorCode {
        let node = match self.coordinator_of(id) {
            Ok(node) => node,
            Err(code) => return code,
        };
        if node == self.parts.replicas.node_id() {
            return first_error(
                &self
                    .add_partitions(request.clone(), ADD_PARTITIONS_VERSION)
                    .await,
            );
        }
        match self
            .parts
            .peers
            .exchange(node, request, ADD_PARTITIONS_VERSION)
            .await
        {
            Ok(response) => first_error(&response),
            Err(error) => {
                tracing::debug!(%node, %error, "cannot reach the transaction coordinator");
                ErrorCode::NETWORK_EXCEPTION
            }
        }
    }

    /// TxnOffsetCommit.
    pub async fn txn_offset_commit(
        &self,
        request: &TxnOffsetCommitRequest,
        version: i16,
    ) -> TxnOffsetCommitResponse {
        let producer = Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        };
        let verify = |index: i32| async move {
            let partitions = [TopicPartition::new(topics::CONSUMER_OFFSETS, index)];
            let how = Verification::of_offset_commit(version, request.generation_id);
            let id = &request.transactional_id;
            self.verify(id, producer, &partitions, how).await
        };
        self.parts.groups.txn_offset_commit(request, verify).await
    }
}
