//! The share partitions of one `__share_group_state` partition: replay, snapshots and pruning.
//!
//! The topic is not compacted. Everything before the oldest current snapshot is deleted instead,
//! and old snapshots are written again so that this point keeps moving.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tarn_coordinator::{CoordinatorRecord, LoadedRecord, Outcome, ReplayError, Shard};
use tarn_metadata::group_config::ShareCoordinatorDefaults;
use tarn_types::Counter;
use tarn_wire::{ErrorCode, Uuid};

use crate::records;
use crate::state::{Change, Key, State};

/// Records that one turn of the periodic cleanup writes.
const CLEANUP_RECORDS_MAX: usize = 2_000;

/// The numbers of this broker's share coordinator.
#[derive(Debug, Default)]
pub struct ShareStateStats {
    /// Share partitions in memory.
    pub partitions: AtomicI64,
    /// Records written for requests.
    pub writes: Counter,
    /// Requests rejected because of an old leader epoch or state epoch.
    pub fenced: Counter,
    /// Records deleted from the start of `__share_group_state`.
    pub pruned: Counter,
    /// Attempts of this broker's client that were repeated.
    pub retries: Counter,
}

/// What a shard needs of the broker.
pub(crate) trait Host: Send + Sync {
    fn has_topic(&self, id: &Uuid) -> bool;
    /// Starts to delete the records of a state partition below `offset`.
    fn prune(&self, partition: i32, offset: i64);
}

struct Stored {
    state: State,
    snapshot_offset: i64,
    updates: usize,
}

pub(crate) struct StateShard {
    states: BTreeMap<Key, Stored>,
    partition: i32,
    next_offset: i64,
    next_cleanup_ms: i64,
    next_prune_ms: i64,
    is_prune_due: bool,
    config: ShareCoordinatorDefaults,
    stats: Arc<ShareStateStats>,
    host: Arc<dyn Host>,
}

impl Drop for StateShard {
    fn drop(&mut self) {
        self.count(-(self.states.len() as i64));
    }
}

impl StateShard {
    pub(crate) fn new(
        partition: i32,
        config: ShareCoordinatorDefaults,
        stats: Arc<ShareStateStats>,
        host: Arc<dyn Host>,
    ) -> Self {
        StateShard {
            states: BTreeMap::new(),
            partition,
            next_offset: 0,
            next_cleanup_ms: i64::MAX,
            next_prune_ms: i64::MAX,
            is_prune_due: false,
            config,
            stats,
            host,
        }
    }

    fn count(&self, change: i64) {
        self.stats.partitions.fetch_add(change, Ordering::Relaxed);
    }

    pub(crate) fn state(&self, key: &Key) -> Option<&State> {
        self.states.get(key).map(|it| &it.state)
    }

    /// The record of a change. After enough updates it is a snapshot.
    pub(crate) fn record(
        &self,
        key: &Key,
        change: Change,
        now_ms: i64,
    ) -> Result<CoordinatorRecord, ErrorCode> {
        let change = match (change, self.states.get(key)) {
            (Change::Update { progress, .. }, Some(it))
                if it.updates >= self.config.updates_per_snapshot =>
            {
                it.state.snapshot(Some(progress), now_ms)
            }
            (change, _) => change,
        };
        records::encode(key, &change).map_err(|_| ErrorCode::INVALID_GROUP_ID)
    }

    /// Tombstones for the share partitions of the topics that `is_deleted` selects.
    pub(crate) fn forget(&self, is_deleted: impl Fn(&Uuid) -> bool) -> Vec<CoordinatorRecord> {
        let keys = self.states.keys().filter(|it| is_deleted(&it.topic_id));
        keys.filter_map(|key| records::encode(key, &Change::Delete).ok())
            .collect()
    }

    /// The first offset that a replay needs.
    fn first_needed(&self) -> i64 {
        let offsets = self.states.values().map(|it| it.snapshot_offset);
        offsets.min().unwrap_or(self.next_offset)
    }

    /// Renews old snapshots if most of the log is redundant. Also removes the state of topics whose
    /// deletion this shard missed. Recent state stays, because its topic may just be new.
    fn clean_up(&self, now_ms: i64) -> Vec<CoordinatorRecord> {
        let is_wasteful = self.next_offset - self.first_needed() > 2 * self.states.len() as i64;
        let cold_ms = now_ms - i64::from(self.config.cold_snapshot_interval_ms);
        let states = self.states.iter();
        let cold = states.filter(|(_, it)| it.state.snapshot_ms <= cold_ms);
        let records = cold.filter_map(|(key, it)| {
            let change = match self.host.has_topic(&key.topic_id) {
                true => is_wasteful.then(|| it.state.snapshot(None, now_ms))?,
                false => Change::Delete,
            };
            records::encode(key, &change).ok()
        });
        records.take(CLEANUP_RECORDS_MAX).collect()
    }
}

impl Shard for StateShard {
    fn replay(&mut self, record: LoadedRecord) -> Result<(), ReplayError> {
        let (mut key, change) = records::parse(record.key, record.value)?;
        self.next_offset = record.offset + 1;
        let before = self.states.len() as i64;
        match change {
            Change::Snapshot(state) => {
                key.group = key.group.detach();
                let stored = Stored {
                    state,
                    snapshot_offset: record.offset,
                    updates: 0,
                };
                self.states.insert(key, stored);
            }
            // An update whose snapshot was pruned is followed by a newer snapshot or a tombstone.
            Change::Update { progress, .. } => {
                if let Some(stored) = self.states.get_mut(&key) {
                    stored.state.apply(progress);
                    stored.updates += 1;
                }
            }
            Change::Delete => drop(self.states.remove(&key)),
        }
        self.count(self.states.len() as i64 - before);
        Ok(())
    }

    fn loaded(&mut self, now_ms: i64) {
        self.next_cleanup_ms = now_ms + i64::from(self.config.cold_snapshot_interval_ms);
        self.next_prune_ms = now_ms + i64::from(self.config.prune_interval_ms);
    }

    fn follow_up(&mut self) -> Option<Box<dyn FnOnce() + Send>> {
        if !std::mem::take(&mut self.is_prune_due) {
            return None;
        }
        let (host, partition, offset) = (self.host.clone(), self.partition, self.first_needed());
        Some(Box::new(move || host.prune(partition, offset)))
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        Some(self.next_cleanup_ms.min(self.next_prune_ms))
    }

    fn on_deadline(&mut self, now_ms: i64) -> Outcome {
        let mut outcome = Outcome::default();
        if self.next_cleanup_ms <= now_ms {
            outcome.records = self.clean_up(now_ms);
            let pause_ms = match outcome.records.len() {
                CLEANUP_RECORDS_MAX => 1,
                _ => self.config.cold_snapshot_interval_ms.max(1),
            };
            self.next_cleanup_ms = now_ms + i64::from(pause_ms);
        }
        if self.next_prune_ms <= now_ms {
            self.is_prune_due = true;
            self.next_prune_ms = now_ms + i64::from(self.config.prune_interval_ms.max(1));
        }
        outcome
    }
}
