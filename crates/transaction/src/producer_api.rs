//! The requests that change a transaction: InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn and
//! EndTxn.

use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::{DesiredState, Image};
use tarn_replica::Producer;
use tarn_types::{BoxFuture, TopicPartition, topics};
use tarn_wire::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use tarn_wire::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use tarn_wire::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse,
};
use tarn_wire::{ErrorCode, Str};

use crate::coordinator::TransactionCoordinator;
use crate::moved;
use crate::shard::{TransactionShard, is_overtaken_by_mirror};
use crate::state::{self, Context, Decision, FinalCommit, Protocol, Rejection, Step, Transaction};

/// First version of AddPartitionsToTxn that only brokers send.
pub const BROKER_VERSIONS_FROM: i16 = 4;
/// First version of InitProducerId that knows PRODUCER_FENCED.
const INIT_FENCED_FROM: i16 = 4;
/// First version of the other requests that knows PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// First version of EndTxn that bumps the epoch.
const END_V2_FROM: i16 = 5;

const NO_PRODUCER: Producer = Producer { id: -1, epoch: -1 };
const UNKNOWN_ID: ErrorCode = ErrorCode::INVALID_PRODUCER_ID_MAPPING;

fn code_of<T>(result: Result<T, ErrorCode>, knows_fenced: bool) -> ErrorCode {
    match result {
        Ok(_) => ErrorCode::NONE,
        Err(ErrorCode::PRODUCER_FENCED) if !knows_fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        Err(code) => code,
    }
}

fn error_code(rejection: Rejection) -> ErrorCode {
    match rejection {
        Rejection::Error(code) => code,
        Rejection::NeedsProducerId => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}

/// The results of AddPartitionsToTxn, with the code of each topic and partition.
pub fn topic_results(
    topics: &[AddPartitionsToTxnTopic],
    code: impl Fn(&Str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let result = |topic: &AddPartitionsToTxnTopic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|&index| AddPartitionsToTxnPartitionResult {
                partition_index: index,
                partition_error_code: code(&topic.name, index).0,
                ..Default::default()
            });
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: partitions.collect(),
            ..Default::default()
        }
    };
    topics.iter().map(result).collect()
}

/// Whether a topic belongs to a mirror and no failover has been requested. During a failover each
/// leader decides for its partition.
pub(crate) fn is_mirroring(image: &Image, topic: &str) -> bool {
    let membership = image.membership(topic);
    membership.is_some_and(|it| it.is_read_only() && it.desired != DesiredState::Stopped)
}

/// Why a partition cannot be part of a transaction.
fn unusable(image: &Image, topic: &str, index: i32, by_broker: bool) -> Option<ErrorCode> {
    if topics::is_internal(topic) && !(by_broker && topic == topics::CONSUMER_OFFSETS) {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    } else if image.partition(topic, index).is_none() {
        Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    } else {
        is_mirroring(image, topic).then_some(ErrorCode::POLICY_VIOLATION)
    }
}

impl TransactionCoordinator {
    /// InitProducerId with a transactional id. `allocate` is awaited if a producer id is needed.
    pub async fn init_producer_id(
        &self,
        request: &InitProducerIdRequest,
        version: i16,
        allocate: impl Future<Output = Result<i64, ErrorCode>>,
    ) -> InitProducerIdResponse {
        let result = self.init(request, allocate).await;
        let producer = result.unwrap_or(NO_PRODUCER);
        InitProducerIdResponse {
            error_code: code_of(result, version >= INIT_FENCED_FROM).0,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            ..Default::default()
        }
    }

    async fn init(
        &self,
        request: &InitProducerIdRequest,
        allocate: impl Future<Output = Result<i64, ErrorCode>>,
    ) -> Result<Producer, ErrorCode> {
        self.check_enabled()?;
        let id = request.transactional_id.clone().unwrap_or_default();
        let expected = match (request.producer_id, request.producer_epoch) {
            _ if id.is_empty() => return Err(ErrorCode::INVALID_REQUEST),
            (-1, -1) => None,
            (id @ 0.., epoch @ 0..) => Some(Producer { id, epoch }),
            _ => return Err(ErrorCode::INVALID_REQUEST),
        };
        // Kafka's answers while two-phase commit (KIP-939) is disabled.
        if request.enable2_pc {
            return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
        } else if request.keep_prepared_txn {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let timeout_ms = request.transaction_timeout_ms;
        if !(1..=self.config.timeout_ms_max).contains(&timeout_ms) {
            return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT);
        }
        let init = move |stored: Option<&Transaction>, context: Context| {
            state::init(stored, expected, timeout_ms, context)
        };
        self.decide_allocating(&id, allocate, init).await
    }

    async fn decide_allocating<F>(
        &self,
        id: &Str,
        allocate: impl Future<Output = Result<i64, ErrorCode>>,
        decide: F,
    ) -> Result<Producer, ErrorCode>
    where
        F: Fn(Option<&Transaction>, Context) -> Decision + Clone + Send + 'static,
    {
        let (patience, again) = (self.config.concurrent_wait_max, decide.clone());
        let mut answer = self.decide(id, patience, None, decide).await;
        if answer == Err(Rejection::NeedsProducerId) {
            let fresh_id = allocate.await?;
            answer = self.decide(id, patience, Some(fresh_id), again).await;
        }
        answer.map_err(error_code)
    }

    /// EndTxn. The answer follows the durable decision, and the markers follow the answer.
    /// `confirm` asks a mirror's source whether an adopted commit is still the id's last one.
    pub async fn end_txn<'a>(
        &self,
        request: &EndTxnRequest,
        version: i16,
        allocate: impl Future<Output = Result<i64, ErrorCode>>,
        confirm: impl FnOnce(FinalCommit) -> BoxFuture<'a, Result<bool, ErrorCode>>,
    ) -> EndTxnResponse {
        let producer = Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        };
        let protocol = if version >= END_V2_FROM {
            Protocol::V2
        } else {
            Protocol::V1
        };
        let (commit, replicas) = (request.committed, self.parts.replicas.clone());
        let end = move |stored: Option<&Transaction>, context: Context| -> Decision {
            let stored = stored.ok_or(UNKNOWN_ID)?;
            if commit && is_overtaken_by_mirror(stored, &replicas.image()) {
                stored.check_writer(producer)?;
                return Ok(Step {
                    next: Some(stored.aborted(context.now_ms)),
                    answer: Err(ErrorCode::INVALID_TXN_STATE),
                });
            }
            stored.end(producer, commit, protocol, context)
        };
        let may_continue = !moved::needs_failed_abort(version)
            && !commit
            && self.is_enabled()
            && moved::may_have_moved(&self.image(), producer);
        let timeout_ms_max = self.config.timeout_ms_max;
        let decide = move |stored: Option<&Transaction>, context| match end(stored, context) {
            Err(Rejection::Error(UNKNOWN_ID)) if may_continue => match protocol {
                Protocol::V1 => moved::confirm_abort(stored, producer, context),
                Protocol::V2 => moved::abort(stored, producer, timeout_ms_max, context),
            },
            decision => decision,
        };
        let id = &request.transactional_id;
        let mut result = self.decide_allocating(id, allocate, decide).await;
        if commit && result == Err(UNKNOWN_ID) {
            let bump = i16::from(protocol == Protocol::V2);
            let repeated = self.repeat_final_commit(id, producer, confirm).await;
            result = repeated.map(|()| Producer {
                epoch: producer.epoch.saturating_add(bump),
                ..producer
            });
        }
        let next = result.unwrap_or(NO_PRODUCER);
        EndTxnResponse {
            error_code: code_of(result, version >= FENCED_FROM).0,
            producer_id: next.id,
            producer_epoch: next.epoch,
            ..Default::default()
        }
    }

    async fn repeat_final_commit<'a>(
        &self,
        id: &Str,
        producer: Producer,
        confirm: impl FnOnce(FinalCommit) -> BoxFuture<'a, Result<bool, ErrorCode>>,
    ) -> Result<(), ErrorCode> {
        let partition = self.partition_of(id)?;
        let id = id.clone();
        let find = move |shard: &TransactionShard, now_ms: i64| {
            let stored = shard.transactions.get(&id)?;
            stored.final_commit_of(producer, now_ms).cloned()
        };
        let found = self.runtime.read(partition, find).await;
        let commit = found.map_err(|error| error.code())?.ok_or(UNKNOWN_ID)?;
        confirm(commit).await?.then_some(()).ok_or(UNKNOWN_ID)
    }

    /// AddOffsetsToTxn.
    pub async fn add_offsets(
        &self,
        request: &AddOffsetsToTxnRequest,
        version: i16,
    ) -> AddOffsetsToTxnResponse {
        let producer = Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        };
        let added = async {
            let groups = &self.parts.groups;
            self.check_enabled()?;
            groups.ensure_topic().await.map_err(|error| error.code())?;
            let index = groups.offsets_partition(&request.group_id)?;
            let partitions = Arc::from([TopicPartition::new(topics::CONSUMER_OFFSETS, index)]);
            let (id, patience) = (&request.transactional_id, self.config.concurrent_wait_max);
            self.add(id, producer, partitions, &self.image(), patience)
                .await
        };
        let mut result = added.await.map(drop);
        if result == Err(UNKNOWN_ID)
            && moved::needs_failed_abort(version)
            && moved::may_have_moved(&self.image(), producer)
        {
            // Nothing was added, so the TxnOffsetCommit that follows is rejected.
            result = Ok(());
        }
        AddOffsetsToTxnResponse {
            error_code: code_of(result, version >= FENCED_FROM).0,
            ..Default::default()
        }
    }

    /// AddPartitionsToTxn, from a producer or from a partition leader.
    pub async fn add_partitions(
        &self,
        request: AddPartitionsToTxnRequest,
        version: i16,
    ) -> AddPartitionsToTxnResponse {
        let mut response = AddPartitionsToTxnResponse::default();
        if version < BROKER_VERSIONS_FROM {
            let transaction = AddPartitionsToTxnTransaction {
                transactional_id: request.v3_and_below_transactional_id,
                producer_id: request.v3_and_below_producer_id,
                producer_epoch: request.v3_and_below_producer_epoch,
                topics: request.v3_and_below_topics,
                ..Default::default()
            };
            response.results_by_topic_v3_and_below = self.add_topics(&transaction, version).await;
        }
        for transaction in request.transactions {
            let topic_results = self.add_topics(&transaction, version).await;
            response
                .results_by_transaction
                .push(AddPartitionsToTxnResult {
                    transactional_id: transaction.transactional_id,
                    topic_results,
                    ..Default::default()
                });
        }
        response
    }

    /// Adds or verifies all the partitions, or none.
    async fn add_topics(
        &self,
        request: &AddPartitionsToTxnTransaction,
        version: i16,
    ) -> Vec<AddPartitionsToTxnTopicResult> {
        let (image, by_broker) = (self.image(), version >= BROKER_VERSIONS_FROM);
        let unusable = |topic: &str, index: i32| unusable(&image, topic, index, by_broker);
        let mut partitions = Vec::new();
        for topic in &request.topics {
            partitions.extend(
                topic
                    .partitions
                    .iter()
                    .map(|it| TopicPartition::new(&topic.name, *it)),
            );
        }
        if partitions
            .iter()
            .any(|it| unusable(&it.topic, it.partition).is_some())
        {
            return topic_results(&request.topics, |topic, index| {
                unusable(topic, index).unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED)
            });
        }
        let id = &request.transactional_id;
        let producer = Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        };
        if request.verify_only {
            let missing = self.missing_partitions(id, producer, partitions).await;
            return topic_results(&request.topics, |topic, index| match &missing {
                Ok(missing)
                    if missing
                        .binary_search(&TopicPartition::new(topic, index))
                        .is_err() =>
                {
                    ErrorCode::NONE
                }
                Ok(_) => ErrorCode::TRANSACTION_ABORTABLE,
                Err(code) => *code,
            });
        }
        // A broker's connection carries the requests of many producers, so it is not held long.
        let patience = match by_broker {
            true => self.config.concurrent_backoff,
            false => self.config.concurrent_wait_max,
        };
        let added = self
            .add(id, producer, partitions.into(), &image, patience)
            .await;
        let code = code_of(added, version >= FENCED_FROM);
        topic_results(&request.topics, |_, _| code)
    }

    /// `image` is the one against which the partitions were checked.
    async fn add(
        &self,
        id: &Str,
        producer: Producer,
        partitions: Arc<[TopicPartition]>,
        image: &Image,
        patience: Duration,
    ) -> Result<Producer, ErrorCode> {
        self.check_enabled()?;
        let metadata_offset = image.offset();
        let add = move |stored: Option<&Transaction>, context: Context| -> Decision {
            stored
                .ok_or(UNKNOWN_ID)?
                .add(producer, &partitions, metadata_offset, context)
        };
        self.decide(id, patience, None, add)
            .await
            .map_err(error_code)
    }

    /// Those of the partitions that are not in the producer's open transaction, sorted.
    async fn missing_partitions(
        &self,
        id: &Str,
        producer: Producer,
        mut partitions: Vec<TopicPartition>,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        let (partition, id) = (self.partition_of(id)?, id.clone());
        partitions.sort_unstable();
        let look = move |shard: &TransactionShard, _: i64| -> Result<_, ErrorCode> {
            let stored = shard.transactions.get(&id).ok_or(UNKNOWN_ID)?;
            stored.check_writer(producer)?;
            partitions.retain(|it| !stored.partitions.contains(it));
            Ok(partitions)
        };
        self.runtime
            .read(partition, look)
            .await
            .map_err(|error| error.code())?
    }
}
