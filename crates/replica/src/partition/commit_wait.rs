//! The wait for all appends of one request. They share one sync request and one wakeup.

use std::sync::Arc;

use tarn_log::{SyncFailures, Urgency};
use tokio::time::{Instant, timeout_at};

use super::Partition;
use super::committed::Ack;
use crate::error::ReplicaError;
use crate::purgatory::Wakeups;

/// Appends that wait for the disk and for their followers. `K` identifies one to the caller.
pub struct CommitWait<K> {
    appends: Vec<Append<K>>,
    synced: Option<super::Synced>,
}

struct Append<K> {
    key: K,
    partition: Arc<Partition>,
    /// The offset that has to become durable.
    sync: Option<i64>,
    ack: Option<Ack>,
}

/// Why an append is not acknowledged.
#[derive(Debug)]
pub enum NotCommitted {
    /// The deadline passed.
    TimedOut,
    /// The sync or the replication failed.
    Failed(ReplicaError),
}

impl<K> CommitWait<K> {
    /// As [`Partition::begin_wait`], for appends given with their end offsets.
    pub fn begin(
        appended: impl Iterator<Item = (K, Arc<Partition>, i64)>,
        acks: i16,
        urgency: Urgency,
    ) -> Option<Self> {
        let mut appends = Vec::with_capacity(appended.size_hint().1.unwrap_or(0));
        for (key, partition, end) in appended {
            let (must_sync, ack) = partition.needed_for_commit(end, acks);
            if must_sync || ack.is_some() {
                let sync = must_sync.then_some(end);
                appends.push(Append {
                    key,
                    partition,
                    sync,
                    ack,
                });
            }
        }
        if appends.is_empty() {
            return None;
        }
        let syncs = appends
            .iter()
            .filter_map(|it| Some((&*it.partition, it.sync?)));
        let synced = Partition::sync_together(syncs, urgency);
        // Only now, so that one fetch of each follower gets all appends of the request.
        let mut wakeups = Wakeups::default();
        for append in appends.iter().filter(|it| it.partition.has_followers()) {
            append.partition.follower_watchers.signal_with(&mut wakeups);
        }
        drop(wakeups);
        Some(CommitWait { appends, synced })
    }

    /// Returns the appends that are not committed, at the latest at `deadline`.
    pub async fn failures(self, deadline: Instant) -> Vec<(K, Arc<Partition>, NotCommitted)> {
        let synced = match self.synced {
            Some(synced) => timeout_at(deadline, synced).await.ok().and_then(Result::ok),
            None => Some(SyncFailures::default()),
        };
        let mut failures = Vec::new();
        for Append {
            key,
            partition,
            sync,
            ack,
        } in self.appends
        {
            let is_synced = || sync.is_none_or(|end| partition.log.durable_end() >= end);
            let failure = match (synced.as_ref().map(|it| it.of(&partition.log)), ack) {
                (None, _) if !is_synced() => Some(NotCommitted::TimedOut),
                (Some(Some(error)), _) => Some(NotCommitted::Failed(partition.failed(error))),
                (_, None) => None,
                (_, Some(ack)) => match timeout_at(deadline, ack.wait(&partition)).await {
                    Ok(outcome) => outcome.err().map(NotCommitted::Failed),
                    Err(_) => Some(NotCommitted::TimedOut),
                },
            };
            failures.extend(failure.map(|failure| (key, partition, failure)));
        }
        failures
    }
}
