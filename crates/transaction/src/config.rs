//! Settings of the transaction coordinator.

use std::time::Duration;

use tarn_coordinator::InternalTopic;
use tarn_types::topics;
use tarn_wire::Str;

/// The broker configs of transactions.
#[derive(Clone, Debug)]
pub struct TransactionConfig {
    /// `transaction.state.log.num.partitions`, used at creation only.
    pub partitions: i32,
    /// `transaction.state.log.replication.factor`, used at creation only.
    pub replication_factor: i16,
    /// `transaction.state.log.min.isr`, used at creation only.
    pub min_in_sync: i32,
    /// `transaction.state.log.segment.bytes`, used at creation only.
    pub segment_bytes: i32,
    /// `transaction.state.log.load.buffer.size`.
    pub load_bytes: usize,
    /// `transaction.max.timeout.ms`.
    pub timeout_ms_max: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub timeout_check_ms: i64,
    /// `transactional.id.expiration.ms`.
    pub expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_ms: i64,
    /// `add.partitions.to.txn.retry.backoff.ms`.
    pub concurrent_backoff: Duration,
    /// `add.partitions.to.txn.retry.backoff.max.ms`.
    pub concurrent_wait_max: Duration,
}

impl TransactionConfig {
    pub(crate) fn topic(&self) -> InternalTopic {
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            ("min.insync.replicas", self.min_in_sync.to_string()),
            ("segment.bytes", self.segment_bytes.to_string()),
            ("unclean.leader.election.enable", "false".to_owned()),
        ];
        InternalTopic {
            name: Str::from_static(topics::TRANSACTION_STATE),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: configs
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
        }
    }
}
