//! Keeps a Java producer's batches in order when it arrives after a failover.
//!
//! Its first batch may skip the sequence numbers that the failover has lost. But Java sends a new
//! batch to the leader while an earlier one is still on its way to another broker. If the new one
//! were appended, the earlier one would be rejected until it expires. Java retries only its oldest
//! batch, so a batch may skip once it has been rejected. Other clients wait for their responses
//! before they change brokers, and may have few retries.

use std::collections::HashSet;

use tarn_records::BatchHeader;
use tarn_replica::Partition;
use tarn_types::TopicIdPartition;

/// Beyond this many for one connection, a batch may skip at once.
const REJECTED_MAX: usize = 16_384;

#[derive(Debug, PartialEq, Eq, Hash)]
struct BatchId {
    partition: TopicIdPartition,
    producer_id: i64,
    base_sequence: i32,
}

/// The batches of one connection that must be sent again.
#[derive(Debug, Default)]
pub(crate) struct Overtaking {
    rejected: HashSet<BatchId>,
}

impl Overtaking {
    /// Whether to reject this attempt, because an earlier batch may still arrive.
    pub(crate) fn must_retry(&mut self, partition: &Partition, batch: &BatchHeader) -> bool {
        let may_skip = batch.has_producer_id()
            && !batch.is_transactional()
            && !partition.log().is_in_sequence(batch)
            && partition.last_failover().is_some()
            && partition.check_leader().is_ok()
            && partition.check_writable().is_ok();
        if !may_skip {
            return false;
        }
        let id = BatchId {
            partition: TopicIdPartition::new(partition.topic_id(), partition.index()),
            producer_id: batch.producer_id,
            base_sequence: batch.base_sequence,
        };
        !self.rejected.remove(&id) && self.rejected.len() < REJECTED_MAX && self.rejected.insert(id)
    }
}
