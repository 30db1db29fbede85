//! The transactional ids of one `__transaction_state` partition: replay, timeouts and expiry, and
//! the handover of prepared transactions to the marker writer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tarn_coordinator::{CoordinatorRecord, LoadedRecord, Outcome, ReplayError, Shard};
use tarn_metadata::Image;
use tarn_replica::Marker;
use tarn_types::{Counter, LeaderEpoch, TopicPartition};
use tarn_wire::Str;
use tokio_util::sync::CancellationToken;

use crate::config::TransactionConfig;
use crate::records;
use crate::state::{State, Transaction};

/// Ids that one turn of the event loop aborts, and ids that it expires.
const CLEANUP_IDS_MAX: usize = 1_000;

/// The numbers of this broker's coordinator.
#[derive(Debug, Default)]
pub struct TransactionStats {
    /// Transactional ids in memory.
    pub ids: AtomicI64,
    /// Open transactions.
    pub ongoing: AtomicI64,
    /// Decided transactions that wait for their markers.
    pub prepared: AtomicI64,
    /// Completed commits.
    pub committed: Counter,
    /// Completed aborts.
    pub aborted: Counter,
    /// Aborts because of a timeout.
    pub timed_out: Counter,
    /// Markers that had to be sent again.
    pub marker_retries: Counter,
}

impl TransactionStats {
    fn count(&self, state: State, change: i64) {
        self.ids.fetch_add(change, Ordering::Relaxed);
        if state == State::Ongoing {
            self.ongoing.fetch_add(change, Ordering::Relaxed);
        } else if state.is_prepared() {
            self.prepared.fetch_add(change, Ordering::Relaxed);
        }
    }
}

/// A durably prepared transaction. A shard hands out each one once.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) id: Str,
    pub(crate) state_partition: i32,
    pub(crate) marker: Marker,
    /// The partitions have seen the coordinator epochs of a mirror's source.
    pub(crate) is_adopted: bool,
    pub(crate) partitions: Vec<TopicPartition>,
    /// Cancelled when the shard is dropped. The next shard hands the transaction out again.
    pub(crate) shard_lost: CancellationToken,
}

/// Starts to write the markers of a transaction.
pub(crate) type MarkerSink = Arc<dyn Fn(Prepared) + Send + Sync>;

pub(crate) struct TransactionShard {
    pub(crate) transactions: BTreeMap<Str, Transaction>,
    ongoing: BTreeSet<Str>,
    /// Prepared, and not yet handed to the sink.
    unsent: BTreeSet<Str>,
    partition: i32,
    epoch: LeaderEpoch,
    next_timeout_check_ms: i64,
    next_expiration_check_ms: i64,
    config: Arc<TransactionConfig>,
    stats: Arc<TransactionStats>,
    sink: MarkerSink,
    lost: CancellationToken,
}

impl Drop for TransactionShard {
    fn drop(&mut self) {
        self.lost.cancel();
        for transaction in self.transactions.values() {
            self.stats.count(transaction.state, -1);
        }
    }
}

/// Whether a topic of an open transaction has joined or left a mirror since the transaction began.
/// Its records there are then truncated or aborted, so it must not commit anywhere.
pub(crate) fn is_overtaken_by_mirror(transaction: &Transaction, image: &Image) -> bool {
    let changed = |it: &TopicPartition| {
        let membership = image.membership(&it.topic);
        membership.is_some_and(|it| it.change_offset > transaction.metadata_offset)
    };
    transaction.state == State::Ongoing && transaction.partitions.iter().any(changed)
}

impl TransactionShard {
    pub(crate) fn new(
        partition: i32,
        config: Arc<TransactionConfig>,
        stats: Arc<TransactionStats>,
        sink: MarkerSink,
    ) -> Self {
        TransactionShard {
            transactions: BTreeMap::new(),
            ongoing: BTreeSet::new(),
            unsent: BTreeSet::new(),
            partition,
            epoch: LeaderEpoch(0),
            next_timeout_check_ms: 0,
            next_expiration_check_ms: 0,
            config,
            stats,
            sink,
            lost: CancellationToken::new(),
        }
    }

    /// The records that abort the open transactions for which `is_due` holds.
    pub(crate) fn abort_where(
        &self,
        reason: &'static str,
        now_ms: i64,
        is_due: impl Fn(&Transaction) -> bool,
    ) -> impl Iterator<Item = CoordinatorRecord> {
        self.ongoing.iter().filter_map(move |id| {
            let transaction = self.transactions.get(id).filter(|it| is_due(it))?;
            tracing::info!(transactional_id = ?id, reason, "aborting a transaction");
            // A stored id always fits its record.
            records::encode(id, Some(&transaction.aborted(now_ms))).ok()
        })
    }

    /// The record that completes a transaction, if this shard handed it out.
    pub(crate) fn complete(&self, prepared: &Prepared, now_ms: i64) -> Option<CoordinatorRecord> {
        if prepared.shard_lost.is_cancelled() || prepared.marker.coordinator_epoch != self.epoch.0 {
            return None;
        }
        let transaction = self.transactions.get(&prepared.id)?;
        tarn_log::invariant!(
            "T-2",
            transaction.state.outcome() == Some(prepared.marker.committed)
                && transaction.producer == prepared.marker.producer,
            "the markers of producer {} do not belong to its transaction in state {}",
            prepared.marker.producer.id,
            transaction.state.name()
        );
        records::encode(&prepared.id, Some(&transaction.completed(now_ms))).ok()
    }

    fn prepared(&self, id: Str) -> Option<Prepared> {
        let transaction = self.transactions.get(&id)?;
        Some(Prepared {
            id,
            state_partition: self.partition,
            marker: Marker {
                producer: transaction.producer,
                committed: transaction.state.outcome()?,
                coordinator_epoch: self.epoch.0,
                bumps_epoch: transaction.bumped,
            },
            is_adopted: transaction.is_adopted,
            partitions: transaction.partitions.iter().cloned().collect(),
            shard_lost: self.lost.clone(),
        })
    }
}

impl Shard for TransactionShard {
    fn replay(&mut self, record: LoadedRecord) -> Result<(), ReplayError> {
        let (id, value) = records::parse(record.key, record.value)?;
        self.ongoing.remove(&id);
        self.unsent.remove(&id);
        let before = match value {
            Some(transaction) => {
                self.stats.count(transaction.state, 1);
                if transaction.state == State::Ongoing {
                    self.ongoing.insert(id.clone());
                } else if transaction.state.is_prepared() {
                    self.unsent.insert(id.clone());
                }
                self.transactions.insert(id, transaction)
            }
            None => self.transactions.remove(&id),
        };
        if let Some(before) = before {
            self.stats.count(before.state, -1);
        }
        Ok(())
    }

    fn elected(&mut self, leader_epoch: LeaderEpoch) {
        self.epoch = leader_epoch;
    }

    fn follow_up(&mut self) -> Option<Box<dyn FnOnce() + Send>> {
        if self.unsent.is_empty() {
            return None;
        }
        let ids = std::mem::take(&mut self.unsent).into_iter();
        let prepared: Vec<Prepared> = ids.filter_map(|id| self.prepared(id)).collect();
        let sink = self.sink.clone();
        Some(Box::new(move || prepared.into_iter().for_each(&*sink)))
    }

    fn loaded(&mut self, now_ms: i64) {
        self.next_timeout_check_ms = now_ms.saturating_add(self.config.timeout_check_ms);
        self.next_expiration_check_ms = now_ms.saturating_add(self.config.expiration_check_ms);
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        let timeouts = (!self.ongoing.is_empty()).then_some(self.next_timeout_check_ms);
        let expiration = (!self.transactions.is_empty()).then_some(self.next_expiration_check_ms);
        timeouts.into_iter().chain(expiration).min()
    }

    fn on_deadline(&mut self, now_ms: i64) -> Outcome {
        // After a full turn there may be more to do.
        let next_check = |done: usize, interval_ms: i64| {
            now_ms.saturating_add(if done < CLEANUP_IDS_MAX {
                interval_ms
            } else {
                1
            })
        };
        let mut records = Vec::new();
        if self.next_timeout_check_ms <= now_ms {
            let aborts = self.abort_where("it timed out", now_ms, |it| it.is_timed_out(now_ms));
            records.extend(aborts.take(CLEANUP_IDS_MAX));
            self.stats.timed_out.add(records.len() as u64);
            self.next_timeout_check_ms = next_check(records.len(), self.config.timeout_check_ms);
        }
        if self.next_expiration_check_ms <= now_ms {
            let (aborts, all) = (records.len(), self.transactions.iter());
            let since_ms = now_ms.saturating_sub(self.config.expiration_ms);
            let expired = all.filter(|(_, it)| it.is_idle_since(since_ms));
            let tombstones = expired.flat_map(|(id, _)| records::encode(id, None));
            records.extend(tombstones.take(CLEANUP_IDS_MAX));
            self.next_expiration_check_ms =
                next_check(records.len() - aborts, self.config.expiration_check_ms);
        }
        Outcome {
            records,
            after: None,
        }
    }
}

#[cfg(test)]
mod tests;
