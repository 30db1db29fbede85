//! The records of `__transaction_state`, in Kafka's formats.

use bytes::Bytes;
use tarn_coordinator::{CoordinatorRecord, ReplayError};
use tarn_replica::Producer;
use tarn_types::TopicPartition;
use tarn_wire::messages::transaction_log_value::PartitionsSchema;
use tarn_wire::messages::{TransactionLogKey, TransactionLogValue};
use tarn_wire::{Message, Reader, RecordMessage, Str, WireError, Writer};

use crate::state::{FinalCommit, State, Transaction};

/// The first version with tagged fields.
const VALUE_VERSION: i16 = 1;
/// The transaction version of a decision that bumped the epoch, in records and in markers.
pub(crate) const BUMPING_VERSION: i8 = 2;

/// Groups partitions that are adjacent and have the same topic.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> impl Iterator<Item = (Str, Vec<i32>)> {
    let mut topics: Vec<(Str, Vec<i32>)> = Vec::new();
    for it in partitions {
        match topics.last_mut() {
            Some((topic, indexes)) if *topic == it.topic => indexes.push(it.partition),
            _ => topics.push((it.topic.clone(), vec![it.partition])),
        }
    }
    topics.into_iter()
}

/// The record of a transactional id, or its tombstone. Fails if the id is too long for the format.
pub(crate) fn encode(
    id: &Str,
    value: Option<&Transaction>,
) -> Result<CoordinatorRecord, WireError> {
    let key = TransactionLogKey {
        transactional_id: id.clone(),
        ..Default::default()
    };
    let value = value.map(|it| with_prefix(VALUE_VERSION, &to_value(it), VALUE_VERSION));
    Ok(CoordinatorRecord {
        key: with_prefix(TransactionLogKey::TYPE, &key, 0)?,
        value: value.transpose()?,
    })
}

fn with_prefix(prefix: i16, message: &impl Message, version: i16) -> Result<Bytes, WireError> {
    let mut writer = Writer::new();
    writer.i16(prefix);
    message.encode(&mut writer, version)?;
    writer.finish().to_bytes().ok_or(WireError::UnexpectedNull)
}

fn to_value(it: &Transaction) -> TransactionLogValue {
    let topics = by_topic(&it.partitions).map(|(topic, partition_ids)| PartitionsSchema {
        topic,
        partition_ids,
        ..Default::default()
    });
    let previous_id = it.previous.map(|previous| previous.id);
    let mut value = TransactionLogValue {
        producer_id: it.producer.id,
        producer_epoch: it.producer.epoch,
        previous_producer_id: previous_id.filter(|id| *id != it.producer.id).unwrap_or(-1),
        last_producer_epoch: it.previous.map_or(-1, |previous| previous.epoch),
        next_producer_id: it.next_id.unwrap_or(-1),
        transaction_timeout_ms: it.timeout_ms,
        transaction_status: it.state as i8,
        transaction_partitions: (it.state != State::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: it.updated_ms,
        transaction_start_timestamp_ms: it.started_ms,
        client_transaction_version: if it.bumped { BUMPING_VERSION.into() } else { 0 },
        metadata_offset: it.metadata_offset,
        is_adopted: it.is_adopted,
        adopted_at_offset: it.adopted_at,
        origin_producer_id: it.origin.map_or(-1, |origin| origin.id),
        origin_producer_epoch: it.origin.map_or(-1, |origin| origin.epoch),
        adopted_producer_id: it.adopted_commit.map_or(-1, |adopted| adopted.id),
        adopted_producer_epoch: it.adopted_commit.map_or(-1, |adopted| adopted.epoch),
        ..Default::default()
    };
    if let Some(commit) = &it.final_commit {
        value.mirror_name = commit.mirror.clone();
        value.source_cluster_id = commit.source_cluster_id.clone();
        value.source_log_offset = commit.source_log_offset;
        value.repeatable_until_ms = commit.repeatable_until_ms;
    }
    value
}

/// Reads a record. The result does not keep the record's buffer alive.
pub(crate) fn parse(
    key: Bytes,
    value: Option<Bytes>,
) -> Result<(Str, Option<Transaction>), ReplayError> {
    let mut key = Reader::new(key);
    let kind = key.i16().map_err(damaged)?;
    if kind != TransactionLogKey::TYPE {
        return Err(ReplayError(format!("unknown record type {kind}")));
    }
    let key = TransactionLogKey::decode(&mut key, 0).map_err(damaged)?;
    Ok((
        key.transactional_id.detach(),
        value.map(parse_value).transpose()?,
    ))
}

fn parse_value(value: Bytes) -> Result<Transaction, ReplayError> {
    let mut reader = Reader::new(value);
    let version = reader.i16().map_err(damaged)?;
    let value = TransactionLogValue::decode(&mut reader, version).map_err(damaged)?;
    let status = value.transaction_status;
    let state = State::ALL.into_iter().find(|state| *state as i8 == status);
    let partitions = value
        .transaction_partitions
        .iter()
        .flatten()
        .flat_map(|it| {
            let topic = it.topic.detach();
            it.partition_ids
                .iter()
                .map(move |index| TopicPartition::new(&topic, *index))
        });
    let final_commit = (value.source_log_offset >= 0).then(|| FinalCommit {
        mirror: value.mirror_name.detach(),
        source_cluster_id: value.source_cluster_id.detach(),
        source_log_offset: value.source_log_offset,
        repeatable_until_ms: value.repeatable_until_ms,
    });
    let known = |id: i64| (id >= 0).then_some(id);
    Ok(Transaction {
        producer: Producer {
            id: value.producer_id,
            epoch: value.producer_epoch,
        },
        previous: (value.last_producer_epoch >= 0).then(|| Producer {
            id: known(value.previous_producer_id).unwrap_or(value.producer_id),
            epoch: value.last_producer_epoch,
        }),
        next_id: known(value.next_producer_id),
        state: state.ok_or_else(|| ReplayError(format!("unknown transaction state {status}")))?,
        bumped: value.client_transaction_version >= BUMPING_VERSION.into(),
        timeout_ms: value.transaction_timeout_ms,
        partitions: partitions.collect(),
        started_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
        metadata_offset: value.metadata_offset,
        is_adopted: value.is_adopted,
        adopted_at: value.adopted_at_offset,
        final_commit: final_commit.map(Box::new),
        origin: known(value.origin_producer_id).map(|id| Producer {
            id,
            epoch: value.origin_producer_epoch,
        }),
        adopted_commit: known(value.adopted_producer_id).map(|id| Producer {
            id,
            epoch: value.adopted_producer_epoch,
        }),
    })
}

fn damaged(error: WireError) -> ReplayError {
    ReplayError(error.to_string())
}
