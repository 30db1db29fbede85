//! What the runtime needs of the internal topic, and its implementation over this broker's
//! partitions.

use std::sync::Arc;

use tarn_records::{
    BatchBuilder, DECOMPRESSED_BYTES_MAX_DEFAULT, NO_SEQUENCE, batches, parse_control_record,
    records,
};
use tarn_replica::{
    AppendOrigin, Marker, Partition, Producer, ReplicaError, ReplicaManager, VerificationGuard,
};
use tarn_types::{BoxFuture, LeaderEpoch};
use tarn_wire::{ErrorCode, Str, Uuid};

use crate::error::CoordinatorError;
use crate::shard::{CoordinatorRecord, LoadedMarker, LoadedRecord};

/// Records of one read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// Data records in offset order.
    pub records: Vec<LoadedRecord>,
    /// Transaction markers in offset order.
    pub markers: Vec<LoadedMarker>,
    /// Where the next read begins; beyond the start of this one unless nothing could be read.
    pub next_offset: i64,
}

/// A partition of the internal topic, and the leader epoch under which this broker works with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedPartition {
    /// Id of the topic.
    pub topic_id: Uuid,
    /// Number of the partition.
    pub partition: i32,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
}

/// The partitions of one internal topic on this broker. Every call fails when this broker does not
/// lead the partition under the epoch of the caller.
pub trait Store: Send + Sync + 'static {
    /// Log start and log end offset.
    fn bounds(&self, led: LedPartition) -> Result<(i64, i64), CoordinatorError>;
    /// Reads about `max_bytes` from `offset` on, at least one batch. May block on disk.
    fn read(
        &self,
        led: LedPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Chunk, CoordinatorError>;
    /// Appends as one batch with timestamp `now_ms`; gives the offset after it. Writes to the page
    /// cache only. With a `transaction` the batch belongs to it.
    fn append(
        &self,
        led: LedPartition,
        records: &[CoordinatorRecord],
        transaction: Option<&VerificationGuard>,
        now_ms: i64,
    ) -> Result<i64, CoordinatorError>;
    /// Appends a transaction marker; gives the offset after it.
    fn append_marker(
        &self,
        led: LedPartition,
        marker: &Marker,
        now_ms: i64,
    ) -> Result<i64, CoordinatorError>;
    /// Resolves when everything below `offset` is synced and below the high watermark.
    fn durable(
        &self,
        led: LedPartition,
        offset: i64,
    ) -> BoxFuture<'static, Result<(), CoordinatorError>>;
}

/// Batches are closed when they reach this size, so that a large decision does not make one huge
/// batch.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The internal topic on this broker's partitions.
pub struct ReplicaStore {
    replicas: Arc<ReplicaManager>,
    topic: Str,
}

impl ReplicaStore {
    /// The store of `topic`.
    pub fn new(replicas: Arc<ReplicaManager>, topic: Str) -> Arc<Self> {
        Arc::new(ReplicaStore { replicas, topic })
    }

    fn led(&self, led: LedPartition) -> Result<Arc<Partition>, CoordinatorError> {
        let found = self
            .replicas
            .partition_by_id(&led.topic_id, led.partition)
            .map_err(log_error)?;
        if !found.is_leader() || found.leader_epoch() != led.leader_epoch {
            return Err(CoordinatorError::NotCoordinator {
                topic: self.topic.to_string(),
                partition: led.partition,
            });
        }
        Ok(found)
    }
}

/// An error of a partition: leadership that is gone sends the client to the next coordinator.
fn refused(topic: &Str, led: LedPartition, error: ReplicaError) -> CoordinatorError {
    match error {
        ReplicaError::NotLeader { .. }
        | ReplicaError::FencedEpoch { .. }
        | ReplicaError::UnknownEpoch { .. } => CoordinatorError::NotCoordinator {
            topic: topic.to_string(),
            partition: led.partition,
        },
        other => match other.code() {
            code @ (ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_TXN_STATE
            | ErrorCode::TRANSACTION_COORDINATOR_FENCED) => CoordinatorError::Rejected(code),
            _ => log_error(other),
        },
    }
}

fn log_error(error: impl std::fmt::Display) -> CoordinatorError {
    CoordinatorError::Log(error.to_string())
}

impl Store for ReplicaStore {
    fn bounds(&self, led: LedPartition) -> Result<(i64, i64), CoordinatorError> {
        let partition = self.led(led)?;
        Ok((
            partition.log().log_start_offset(),
            partition.log().log_end_offset(),
        ))
    }

    fn read(
        &self,
        led: LedPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Chunk, CoordinatorError> {
        let partition = self.led(led)?;
        let log = partition.log();
        let end = log.log_end_offset();
        let mut chunk = Chunk {
            next_offset: offset,
            ..Chunk::default()
        };
        let Some(slice) = log
            .read(offset, max_bytes as u64, end, true)
            .map_err(log_error)?
        else {
            // Nothing but a gap up to the end.
            chunk.next_offset = end;
            return Ok(chunk);
        };
        let bytes = slice.read().map_err(log_error)?;
        for batch in batches(&bytes) {
            let batch = batch.map_err(log_error)?;
            // What it holds cannot be told, so it cannot be skipped: the keys it sets would keep
            // older values.
            batch.check_crc().map_err(log_error)?;
            chunk.next_offset = batch.header.next_offset();
            let producer = batch.header.is_transactional().then_some(Producer {
                id: batch.header.producer_id,
                epoch: batch.header.producer_epoch,
            });
            let whole = bytes.slice_ref(batch.bytes);
            for record in records(&whole, DECOMPRESSED_BYTES_MAX_DEFAULT).map_err(log_error)? {
                let record = record.map_err(log_error)?;
                if record.offset < offset {
                    continue;
                }
                if batch.header.is_control() {
                    let control = parse_control_record(&record).map_err(log_error)?;
                    let marker = control.end_txn_marker().map_err(log_error)?;
                    chunk.markers.extend(marker.map(|marker| LoadedMarker {
                        offset: record.offset,
                        producer_id: batch.header.producer_id,
                        committed: marker.committed,
                    }));
                    continue;
                }
                let Some(key) = record.key else {
                    continue;
                };
                chunk.records.push(LoadedRecord {
                    offset: record.offset,
                    timestamp_ms: record.timestamp,
                    key,
                    value: record.value,
                    producer,
                });
            }
        }
        Ok(chunk)
    }

    fn append(
        &self,
        led: LedPartition,
        records: &[CoordinatorRecord],
        transaction: Option<&VerificationGuard>,
        now_ms: i64,
    ) -> Result<i64, CoordinatorError> {
        let partition = self.led(led)?;
        let new_batch = || match transaction.map(VerificationGuard::producer) {
            Some(Producer { id, epoch }) => BatchBuilder::new()
                .producer(id, epoch, NO_SEQUENCE)
                .transactional(),
            None => BatchBuilder::new(),
        };
        // One append for all of them: several batches when they are large, all or nothing.
        let (mut bytes, mut builder) = (Vec::new(), new_batch());
        for record in records {
            if !builder.is_empty() && builder.size() >= BATCH_BYTES_MAX {
                bytes.extend(builder.build().map_err(log_error)?);
                builder = new_batch();
            }
            builder.add(now_ms, Some(&record.key), record.value.as_deref(), &[]);
        }
        bytes.extend(builder.build().map_err(log_error)?);
        let appended = match transaction {
            // The append happens in the guard's leader epoch, which must be the shard's.
            Some(guard) if guard.leader_epoch() != led.leader_epoch => {
                return Err(CoordinatorError::Rejected(ErrorCode::NOT_COORDINATOR));
            }
            Some(guard) => partition.append_verified_internal(&mut bytes, guard, now_ms),
            None => {
                partition.append_in(led.leader_epoch, &mut bytes, AppendOrigin::Internal, now_ms)
            }
        };
        let info = appended.map_err(|error| refused(&self.topic, led, error))?;
        Ok(info.last_offset + 1)
    }

    fn append_marker(
        &self,
        led: LedPartition,
        marker: &Marker,
        now_ms: i64,
    ) -> Result<i64, CoordinatorError> {
        let appended = self
            .led(led)?
            .append_marker(Some(led.leader_epoch), marker, now_ms);
        let info = appended.map_err(|error| refused(&self.topic, led, error))?;
        Ok(info.last_offset + 1)
    }

    fn durable(
        &self,
        led: LedPartition,
        offset: i64,
    ) -> BoxFuture<'static, Result<(), CoordinatorError>> {
        let partition = self.led(led);
        let topic = self.topic.clone();
        Box::pin(async move {
            let committed = partition?.wait_committed_in(led.leader_epoch, offset).await;
            committed.map_err(|error| refused(&topic, led, error))
        })
    }
}
