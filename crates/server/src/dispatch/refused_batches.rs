//! The batches of idempotent producers that one connection was told to send again. Pure.
//!
//! A producer has up to five batches of a partition under way. When the first is refused for the
//! moment (too few replicas, not the leader yet) and the moment passes, the log would answer the
//! second with OUT_OF_ORDER_SEQUENCE_NUMBER, as Kafka does. librdkafka then raises its epoch and
//! sends again what it has no answer for, in all partitions: duplicates. And a log that does not
//! know the producer yet would take the second batch, and the first one never. So the batches that
//! follow a refused one get the same answer, until the producer goes back.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};

use tarn_records::BatchHeader;
use tarn_wire::ErrorCode;

/// Pairs of partition and producer that are remembered. One more, and all are forgotten: most are
/// of partitions that another broker leads by now.
const REFUSED_MAX: usize = 4096;

/// What a producer answers by sending the same batch again.
const FOR_THE_MOMENT: [ErrorCode; 6] = [
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_TOPIC_ID,
];

/// The last sequence that was refused, and the code. The key is a hash, so that no name of a caller
/// is kept; two that collide cost one retry at most.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches(HashMap<u64, (i32, ErrorCode)>);

impl RefusedBatches {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that `batch` was not appended.
    pub(crate) fn note(&mut self, partition: impl Hash, batch: &BatchHeader, code: ErrorCode) {
        if !batch.has_producer_id() || !FOR_THE_MOMENT.contains(&code) {
            return;
        }
        if self.0.len() >= REFUSED_MAX {
            self.0.clear();
        }
        let key = self.key(partition, batch);
        self.0.insert(key, (batch.last_sequence(), code));
    }

    /// The code of the refused batch that `batch` directly follows. Forgets that one in any case.
    pub(crate) fn take(&mut self, partition: impl Hash, batch: &BatchHeader) -> Option<ErrorCode> {
        let (last_sequence, code) = self.0.remove(&self.key(partition, batch))?;
        (batch.base_sequence == last_sequence.checked_add(1).unwrap_or(0)).then_some(code)
    }

    fn key(&self, partition: impl Hash, batch: &BatchHeader) -> u64 {
        let producer = (batch.producer_id, batch.producer_epoch);
        self.0.hasher().hash_one((partition, producer))
    }
}
