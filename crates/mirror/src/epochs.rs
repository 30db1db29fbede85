//! Raising leader epochs above the source's (docs/mirroring.md §4.4): requests of all partitions
//! are coalesced into one controller decision per [`COALESCE_MS`], and each caller waits until this
//! broker's own partition carries the epoch.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_replica::ReplicaManager;
use tarn_types::{Counter, LeaderEpoch, TopicIdPartition};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::commands::{Decision, LEADER_EPOCH_MAX, bump_epochs};
use crate::durable;
use crate::metadata::Metadata;

/// At most one controller request per broker in this time: after an election at the source, all its
/// partitions ask at once.
pub(crate) const COALESCE_MS: u64 = 100;

/// How far beyond the epoch asked for a raise goes, so that the next source elections need none.
pub(crate) const EPOCH_LEAD: i32 = 10;

/// How long a caller waits for its epoch before it fails and is retried.
const WAIT_MS_MAX: u64 = 10_000;

/// Raises the leader epochs of partitions that this broker leads.
pub(crate) struct EpochBumper {
    metadata: Arc<dyn Metadata>,
    replicas: Arc<ReplicaManager>,
    /// Highest "must exceed" wanted per partition; bounded by the partitions led here.
    wanted: Mutex<HashMap<TopicIdPartition, LeaderEpoch>>,
    wake: Notify,
    /// Requests that the controller took, one a partition.
    pub(crate) bumps: Counter,
}

impl EpochBumper {
    /// A bumper; [`EpochBumper::run`] must be spawned.
    pub(crate) fn new(
        metadata: Arc<dyn Metadata>,
        replicas: Arc<ReplicaManager>,
    ) -> Arc<EpochBumper> {
        Arc::new(EpochBumper {
            metadata,
            replicas,
            wanted: Mutex::default(),
            wake: Notify::new(),
            bumps: Counter::default(),
        })
    }

    /// Asks that the partition's epoch exceed `min_epoch`, without waiting.
    pub(crate) fn request(&self, partition: TopicIdPartition, min_epoch: LeaderEpoch) {
        let mut wanted = self.wanted.lock();
        let entry = wanted.entry(partition).or_insert(min_epoch);
        *entry = min_epoch.max(*entry);
        drop(wanted);
        self.wake.notify_one();
    }

    /// Resolves with the epoch in force once this broker's partition carries at least `epoch`. Asks
    /// for [`EPOCH_LEAD`] more.
    pub(crate) async fn raise_to(
        &self,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
    ) -> Result<LeaderEpoch, String> {
        self.raise(partition, epoch.plus(-1), EPOCH_LEAD - 1).await
    }

    /// Resolves with the epoch in force once this broker's partition carries an epoch above
    /// `min_epoch`.
    pub(crate) async fn raise_above(
        &self,
        partition: TopicIdPartition,
        min_epoch: LeaderEpoch,
    ) -> Result<LeaderEpoch, String> {
        self.raise(partition, min_epoch, 0).await
    }

    async fn raise(
        &self,
        partition: TopicIdPartition,
        min_epoch: LeaderEpoch,
        lead: i32,
    ) -> Result<LeaderEpoch, String> {
        if min_epoch >= LEADER_EPOCH_MAX {
            return Err(format!(
                "leader epoch {min_epoch} is too high to be exceeded, at most {LEADER_EPOCH_MAX} \
                 is possible"
            ));
        }
        let deadline = tokio::time::Instant::now() + Duration::from_millis(WAIT_MS_MAX);
        let ask = min_epoch.plus(lead).min(LEADER_EPOCH_MAX.plus(-1));
        let mut asked = false;
        let mut progress = self.replicas.progress();
        loop {
            progress.borrow_and_update();
            let found = self
                .replicas
                .partition_by_id(&partition.topic_id, partition.partition)
                .map_err(|e| e.to_string())?;
            let current = found.leader_epoch();
            if current > min_epoch {
                return Ok(current);
            }
            if !asked {
                self.request(partition, ask);
                asked = true;
            }
            // The epoch comes with a metadata image.
            let next_image = tokio::time::timeout_at(deadline, progress.changed());
            if !matches!(next_image.await, Ok(Ok(()))) {
                return Err(format!(
                    "the leader epoch did not rise above {min_epoch} in {WAIT_MS_MAX} ms"
                ));
            }
        }
    }

    /// Sends what was asked for, until cancelled.
    pub(crate) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                () = self.wake.notified() => {}
            }
            let wanted: Vec<(TopicIdPartition, LeaderEpoch)> = self.wanted.lock().drain().collect();
            if wanted.is_empty() {
                continue;
            }
            debug!(partitions = wanted.len(), "raising leader epochs");
            let asked = wanted.clone();
            let decide = move |image: &tarn_metadata::Image,
                               _: &mut dyn crate::commands::Planner| {
                Ok(Decision::without_topics(bump_epochs(image, &asked)))
            };
            if let Err(error) = self
                .metadata
                .decide(durable::RAISE_EPOCHS, Box::new(decide))
                .await
            {
                warn!(%error, "leader epochs could not be raised, trying again");
                for (partition, min) in wanted {
                    self.request(partition, min);
                }
            } else {
                self.bumps.add(wanted.len() as u64);
            }
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(Duration::from_millis(COALESCE_MS)) => {}
            }
        }
    }
}
