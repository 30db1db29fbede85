//! Raising leader epochs above the source's: requests of all partitions are coalesced into one
//! controller decision per [`COALESCE_MS`], and each caller waits until this broker's own partition
//! carries the epoch.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_metadata::{Failover, Image, OffsetGap, Record};
use tarn_mirror_model::task::Task;
use tarn_replica::Partition;
use tarn_types::{Counter, LeaderEpoch, TopicIdPartition, pace};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::broker::Broker;
use crate::commands::{LEADER_EPOCH_MAX, bump_epochs};
use crate::durable;

/// At most one controller request per broker in this time: after an election at the source, all its
/// partitions ask at once.
pub(crate) const COALESCE_MS: u64 = 100;

/// How far beyond the epoch asked for a raise goes, so that the next source elections need none.
pub(crate) const EPOCH_LEAD: i32 = 10;

/// How far a failover goes beyond every epoch that is known here. Clients ignore metadata with a
/// lower epoch than they have seen, and they may have seen elections at the source that the mirror
/// has missed. A switchover needs it too, because clients can stay on the source for a while.
const FAILOVER_MARGIN: i32 = 100_000;

/// No margin goes beyond this epoch. The rest is left for elections and for mirrors of this log.
const MARGIN_CEILING: LeaderEpoch = LeaderEpoch(2_000_000_000);

/// How long a caller waits for its epoch before it fails and is retried.
const WAIT_MS_MAX: u64 = 10_000;

/// A failover changes the metadata this many times less often than [`pace::after_change`] allows.
/// Otherwise the passes after each change would take the CPU from the partitions that are left.
const FAILOVER_PAUSES: u32 = 4;

/// How long a broker with so many partitions gathers the metadata changes of a failover.
pub(crate) fn failover_pause(partitions: usize) -> Duration {
    pace::after_change(partitions) * FAILOVER_PAUSES
}

/// The leader epochs that the epoch of a failover must exceed, besides those in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EpochsBeforeFailover {
    /// The epoch in which STOPPING was stored. Records written in it may have been truncated since
    /// and still be on an offline replica.
    pub stopping: LeaderEpoch,
    /// The latest epoch seen at the source, if any.
    pub source: LeaderEpoch,
}

/// Raises the leader epochs of partitions that this broker leads.
pub struct EpochBumper {
    broker: Arc<Broker>,
    /// Highest "must exceed" wanted per partition; bounded by the partitions led here.
    wanted: Mutex<HashMap<TopicIdPartition, LeaderEpoch>>,
    /// Failovers to record in the same decision.
    failovers: Mutex<HashMap<TopicIdPartition, Failover>>,
    /// The partitions led here that are STOPPING, as the reconciler has last counted them.
    pub(crate) stopping: AtomicUsize,
    wake: Notify,
    /// Requests that the controller took, one a partition.
    pub bumps: Counter,
}

impl EpochBumper {
    /// Starts the task that sends the requests to the controller.
    pub fn start(broker: Arc<Broker>) -> Arc<EpochBumper> {
        let bumper = Arc::new(EpochBumper {
            broker,
            wanted: Mutex::default(),
            failovers: Mutex::default(),
            stopping: AtomicUsize::new(0),
            wake: Notify::new(),
            bumps: Counter::default(),
        });
        let own = bumper.clone();
        bumper
            .broker
            .tasks
            .start("leader-epochs", None, &Handle::current(), move |task| {
                own.clone().run(task)
            });
        bumper
    }

    /// Asks that the partition's epoch exceed `min_epoch`, without waiting.
    pub fn request(&self, partition: TopicIdPartition, min_epoch: LeaderEpoch) {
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

    /// Resolves when the partition is in a leader epoch that no replica has used, and the failover
    /// is recorded. A retry, also by another leader, finds the record and changes nothing.
    pub(crate) async fn begin_failover(
        &self,
        partition: &Partition,
        before: EpochsBeforeFailover,
        offset_gap: i32,
    ) -> Result<(), String> {
        let key = TopicIdPartition::new(partition.topic_id(), partition.index());
        // Running out of epochs must not block a failover.
        let stopping = before.stopping.min(LEADER_EPOCH_MAX.plus(-1));
        let recorded = || partition.last_failover().filter(|it| it.epoch > stopping);
        let log = partition.log();
        let used = log.latest_epoch().unwrap_or_default().max(stopping);
        let offset = log.log_end_offset();
        let gap = || OffsetGap {
            start: log.empty_tail_start(),
            end: offset.saturating_add(offset_gap.into()),
        };
        let failover = recorded().unwrap_or_else(|| Failover {
            epoch: failover_epoch(used.max(before.source)),
            offset,
            source_epoch: before.source,
            gap: Some(gap()),
        });
        if recorded().is_none() {
            self.failovers.lock().insert(key, failover);
            self.wake.notify_one();
            let mut progress = self.broker.replicas.progress();
            let applied = progress.wait_for(|_| recorded().is_some());
            let _ = tokio::time::timeout(Duration::from_millis(WAIT_MS_MAX), applied).await;
            recorded().ok_or("the controller has not recorded the failover yet")?;
        }
        self.raise(key, failover.epoch.plus(-1), 0).await.map(drop)
    }

    async fn raise(
        &self,
        partition: TopicIdPartition,
        min_epoch: LeaderEpoch,
        lead: i32,
    ) -> Result<LeaderEpoch, String> {
        if min_epoch >= LEADER_EPOCH_MAX {
            return Err(format!(
                "cannot bump the leader epoch above {min_epoch}: the maximum is {LEADER_EPOCH_MAX}"
            ));
        }
        let deadline = tokio::time::Instant::now() + Duration::from_millis(WAIT_MS_MAX);
        let ask = min_epoch.plus(lead).min(LEADER_EPOCH_MAX.plus(-1));
        let mut asked = false;
        let mut progress = self.broker.replicas.progress();
        loop {
            progress.borrow_and_update();
            let found = self
                .broker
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
                    "the leader epoch was not bumped above {min_epoch} within {WAIT_MS_MAX} ms"
                ));
            }
        }
    }

    fn paced_partitions(&self) -> usize {
        let stopping = NonZeroUsize::new(self.stopping.load(Ordering::Relaxed));
        pace::size(self.broker.replicas.partition_count(), stopping)
    }

    /// Waits for as long as further partitions begin their failover, within a limit.
    async fn gather_failovers(&self) {
        let partitions = self.paced_partitions();
        let deadline = tokio::time::Instant::now() + failover_pause(partitions);
        let mut seen = 0;
        loop {
            let count = self.failovers.lock().len();
            if count == seen || tokio::time::Instant::now() >= deadline {
                return;
            }
            seen = count;
            tokio::time::sleep(pace::after_change(partitions)).await;
        }
    }

    async fn run(self: Arc<Self>, task: Task) {
        loop {
            task.idle(self.wake.notified()).await;
            self.gather_failovers().await;
            let mut wanted: Vec<_> = self.wanted.lock().drain().collect();
            let failovers: Vec<_> = self.failovers.lock().drain().collect();
            wanted.extend(failovers.iter().map(|(key, it)| (*key, it.epoch.plus(-1))));
            if wanted.is_empty() {
                continue;
            }
            debug!(partitions = wanted.len(), "bumping leader epochs");
            let (asked, to_record) = (wanted.clone(), failovers.clone());
            let decide = move |image: &Image| {
                let mut records = bump_epochs(image, &asked);
                records.extend(
                    to_record
                        .iter()
                        .filter_map(|(key, it)| failover_record(image, *key, *it)),
                );
                Ok(records)
            };
            let decided = self
                .broker
                .decide_records(durable::RAISE_EPOCHS, decide)
                .await;
            task.report(decided.as_ref().err());
            if let Err(error) = decided {
                warn!(%error, "cannot bump leader epochs; retrying");
                for (key, failover) in failovers {
                    self.failovers.lock().entry(key).or_insert(failover);
                }
                for (partition, min) in wanted {
                    self.request(partition, min);
                }
            } else {
                self.bumps.add(wanted.len() as u64);
            }
            let pause = pace::after_change(self.paced_partitions());
            tokio::time::sleep(pause.max(Duration::from_millis(COALESCE_MS))).await;
        }
    }
}

/// The leader epoch of a failover, given the highest one that is known of either cluster (M-87).
fn failover_epoch(highest_known: LeaderEpoch) -> LeaderEpoch {
    let with_margin = highest_known.plus(FAILOVER_MARGIN).min(MARGIN_CEILING);
    let next = highest_known.plus(1).min(LEADER_EPOCH_MAX);
    with_margin.max(next)
}

/// `None` if the partition is gone, or this failover or a later one is recorded.
fn failover_record(image: &Image, key: TopicIdPartition, failover: Failover) -> Option<Record> {
    let mut mirror = image
        .partition_by_id(&key.topic_id, key.partition)?
        .mirror
        .clone();
    let previous = mirror.failover.replace(failover);
    let is_new = previous.is_none_or(|it| it.epoch < failover.epoch);
    is_new.then(|| mirror.to_record(key.topic_id, key.partition).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_adds_the_margin_as_far_as_there_is_room() {
        for (highest_known, expected) in [
            (0, 100_000),
            (19, 100_019),
            (1_999_900_000, 2_000_000_000),
            (1_999_999_990, 2_000_000_000),
            (2_000_000_000, 2_000_000_001),
            (LEADER_EPOCH_MAX.0 - 1, LEADER_EPOCH_MAX.0),
            (i32::MAX, LEADER_EPOCH_MAX.0),
        ] {
            let epoch = failover_epoch(LeaderEpoch(highest_known));
            assert_eq!(epoch, LeaderEpoch(expected), "after {highest_known}");
        }
    }

    /// Two clusters take turns, and each mirrors the other before it fails over.
    #[test]
    fn a_million_failovers_do_not_use_up_the_epochs() {
        let mut active = LeaderEpoch(0);
        let mut with_whole_margin = 0;
        for _ in 0..1_000_000 {
            let standby = active.plus(EPOCH_LEAD + 1);
            active = failover_epoch(standby);
            assert!(active > standby, "{active} after {standby}");
            if active == standby.plus(FAILOVER_MARGIN) {
                with_whole_margin += 1;
            }
        }
        assert!(with_whole_margin > 19_000, "{with_whole_margin}");
        assert!(active < LEADER_EPOCH_MAX.plus(-100_000_000), "{active}");
    }
}
