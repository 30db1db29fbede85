//! Transactional appends and markers, and the check that no marker came between the verification
//! of a transaction and its append (KIP-890). Without it, a late batch would open a transaction
//! that no coordinator ends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tarn_log::{AppendInfo, AppendOrigin, CheckedBatch, LogError};
use tarn_records::{EndTxnMarker, end_transaction_marker};
use tarn_types::LeaderEpoch;

use super::Partition;
use crate::error::ReplicaError;

/// A producer id with an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer id.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i16,
}

/// A COMMIT or ABORT marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer id and the epoch that the marker carries.
    pub producer: Producer,
    /// COMMIT, otherwise ABORT.
    pub committed: bool,
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// The marker's epoch is above that of its transaction. A transaction with the marker's own
    /// epoch is then the next one, which it must not end (KIP-1228).
    pub bumps_epoch: bool,
}

impl Marker {
    fn ends(&self, writer: Producer) -> bool {
        let last_epoch = i32::from(self.producer.epoch) - i32::from(self.bumps_epoch);
        writer.id == self.producer.id && i32::from(writer.epoch) <= last_epoch
    }
}

/// Watches a partition from before the coordinator is asked about a transaction until the append.
#[derive(Clone, Debug)]
pub struct VerificationGuard {
    watch: Arc<Watch>,
    leader_epoch: LeaderEpoch,
    is_open: bool,
}

#[derive(Debug)]
struct Watch {
    producer: Producer,
    ended: AtomicBool,
}

/// The guards of one partition.
#[derive(Debug, Default)]
pub(super) struct Verifications(Mutex<Vec<Weak<Watch>>>);

impl VerificationGuard {
    /// The producer that it was taken for.
    pub fn producer(&self) -> Producer {
        self.watch.producer
    }

    /// The leader epoch in which it was taken. It is valid in no other.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Whether the transaction had already written to the partition, so that the coordinator need
    /// not be asked.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Must run under the append lock.
    fn check(&self) -> Result<(), LogError> {
        if !self.watch.ended.load(Ordering::Acquire) {
            return Ok(());
        }
        Err(LogError::InvalidTxnState {
            producer_id: self.watch.producer.id,
            reason: "the transaction ended before the batch was appended".to_owned(),
        })
    }
}

impl Partition {
    /// Begins a transactional append. Unless the guard [is open](VerificationGuard::is_open), the
    /// caller must then have the coordinator confirm that the transaction includes this partition.
    pub fn begin_verification(
        &self,
        producer: Producer,
    ) -> Result<VerificationGuard, ReplicaError> {
        let leader_epoch = self.admit(AppendOrigin::Client)?;
        let ended = AtomicBool::new(false);
        let watch = Arc::new(Watch { producer, ended });
        {
            let mut watches = self.verifications.0.lock();
            watches.retain(|watch| watch.strong_count() > 0);
            watches.push(Arc::downgrade(&watch));
        }
        // After the registration: a marker that misses the watch is already in the log.
        let is_open = self.log.open_transaction_epoch(producer.id) == Some(producer.epoch);
        Ok(VerificationGuard {
            watch,
            leader_epoch,
            is_open,
        })
    }

    /// As [`Partition::append_produced`], unless a marker or an election has come since `guard`.
    pub fn append_verified(
        &self,
        bytes: &mut [u8],
        checked: &CheckedBatch,
        guard: &VerificationGuard,
        now_ms: i64,
    ) -> Result<AppendInfo, ReplicaError> {
        let expected = Some(guard.leader_epoch);
        self.append_awaited_by(
            expected,
            AppendOrigin::Client,
            checked.is_awaited(),
            |_, epoch| {
                guard.check()?;
                self.append_checked(bytes, checked, epoch, now_ms)
            },
        )
    }

    /// As [`Partition::append_verified`], for batches that a coordinator built.
    pub fn append_verified_internal(
        &self,
        batches: &mut [u8],
        guard: &VerificationGuard,
        now_ms: i64,
    ) -> Result<AppendInfo, ReplicaError> {
        let origin = AppendOrigin::Internal;
        self.append_by(Some(guard.leader_epoch), origin, |log, epoch| {
            guard.check()?;
            log.append_as_leader(batches, epoch, origin, now_ms)
        })
    }

    /// Appends a marker, in the `expected` leader epoch if one is given. A repeated marker succeeds
    /// while the producer has no open transaction here.
    pub fn append_marker(
        &self,
        expected: Option<LeaderEpoch>,
        marker: &Marker,
        now_ms: i64,
    ) -> Result<AppendInfo, ReplicaError> {
        let Producer { id, epoch } = marker.producer;
        let record = EndTxnMarker {
            committed: marker.committed,
            coordinator_epoch: marker.coordinator_epoch,
        };
        let mut batch =
            end_transaction_marker(record, id, epoch, now_ms).map_err(LogError::from)?;
        // Not bounded by `max.message.bytes`: no config may keep a transaction from ending.
        let origin = AppendOrigin::Internal;
        self.append_by(expected, origin, |log, leader_epoch| {
            if let Some(open) = log.open_transaction_epoch(id)
                && !marker.ends(Producer { id, epoch: open })
            {
                return Err(LogError::InvalidProducerEpoch {
                    producer_id: id,
                    got: epoch,
                    current: open,
                });
            }
            let info = log.append_as_leader(&mut batch, leader_epoch, origin, now_ms)?;
            let watches = self.verifications.0.lock();
            for watch in watches.iter().filter_map(Weak::upgrade) {
                if marker.ends(watch.producer) {
                    watch.ended.store(true, Ordering::Release);
                }
            }
            Ok(info)
        })
    }
}
