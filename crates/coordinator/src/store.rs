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
    /// Resolves when the partition's log is open, or could not be opened.
    fn opened(&self, led: LedPartition) -> BoxFuture<'static, ()> {
        let _ = led;
        Box::pin(async {})
    }
    /// Log start and log end offset.
    fn bounds(&self, led: LedPartition) -> Result<(i64, i64), CoordinatorError>;
    /// Reads about `max_bytes` from `offset` on, at least one batch. May block on disk.
    fn read(
        &self,
        led: LedPartition,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Chunk, CoordinatorError>;
    /// Appends with timestamp `now_ms`; gives the offset after the records. Writes to the page
    /// cache only. With a `transaction` they belong to it, and all or none are appended. Otherwise
    /// a failure may leave the first ones in the log, as a crash may.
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

/// Batches are closed before they exceed this size or a segment, so that a large decision does not
/// make one huge batch.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The most that a record adds to a batch besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 32;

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

/// Encodes batches of at most `bytes_max`, unless a single record is larger.
fn encode(
    records: &[CoordinatorRecord],
    producer: Option<Producer>,
    bytes_max: usize,
    now_ms: i64,
) -> Result<Vec<Vec<u8>>, CoordinatorError> {
    let new_batch = || match producer {
        Some(Producer { id, epoch }) => BatchBuilder::new()
            .producer(id, epoch, NO_SEQUENCE)
            .transactional(),
        None => BatchBuilder::new(),
    };
    let (mut batches, mut builder) = (Vec::new(), new_batch());
    for record in records {
        let value = record.value.as_deref();
        let bytes = RECORD_OVERHEAD_BYTES + record.key.len() + value.map_or(0, <[u8]>::len);
        if !builder.is_empty() && builder.size() + bytes > bytes_max {
            batches.push(builder.build().map_err(log_error)?);
            builder = new_batch();
        }
        builder.add(now_ms, Some(&record.key), value, &[]);
    }
    batches.push(builder.build().map_err(log_error)?);
    Ok(batches)
}

impl Store for ReplicaStore {
    fn opened(&self, led: LedPartition) -> BoxFuture<'static, ()> {
        let replicas = self.replicas.clone();
        Box::pin(async move {
            let mut progress = replicas.progress();
            let in_force = progress.borrow().in_force;
            let is_open = || {
                replicas
                    .partition_by_id(&led.topic_id, led.partition)
                    .is_ok()
            };
            let opened = progress.wait_for(|progress| progress.complete >= in_force || is_open());
            // The sender lives as long as `replicas`.
            let _ = opened.await;
        })
    }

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
        let bytes_max = BATCH_BYTES_MAX.min(partition.log().config().segment_bytes as usize);
        let producer = transaction.map(VerificationGuard::producer);
        let batches = encode(records, producer, bytes_max, now_ms)?;
        let refused = |error| refused(&self.topic, led, error);
        if let Some(guard) = transaction {
            // The append happens in the guard's leader epoch, which must be the shard's.
            if guard.leader_epoch() != led.leader_epoch {
                return Err(CoordinatorError::Rejected(ErrorCode::NOT_COORDINATOR));
            }
            let appended = partition.append_verified_internal(&mut batches.concat(), guard, now_ms);
            return Ok(appended.map_err(refused)?.last_offset + 1);
        }
        // An append must fit into a segment, so each batch has its own.
        let mut end = 0;
        for mut batch in batches {
            let appended =
                partition.append_in(led.leader_epoch, &mut batch, AppendOrigin::Internal, now_ms);
            end = appended.map_err(refused)?.last_offset + 1;
        }
        Ok(end)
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
