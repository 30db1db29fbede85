//! What all partitions of this broker have in common: identity, durability, and the news about
//! broken directories.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tarn_log::{LogError, PartitionLog, Syncer};
use tarn_metadata::Image;
use tarn_types::NodeId;
use tarn_wire::Str;
use tokio::sync::{Notify, OwnedMutexGuard, oneshot, watch};
use tokio::time::Instant;

use crate::durability::Durability;
use crate::manager::ReplicaConfig;
use crate::partition::Partition;
use crate::replication::LostLeaders;
use crate::throttle::Throttle;

/// Bytes over all partitions after which recovery points are written before their time. A start
/// after a crash reads no more than this (and what arrives while it is written), a fraction of a
/// second.
const CHECKPOINT_BYTES: u64 = 512 << 20;

/// Shared by the manager and its partitions.
pub(crate) struct Shared {
    pub(crate) node_id: NodeId,
    pub(crate) durability: Durability,
    /// Bytes appended since a checkpoint was asked for by their number.
    uncheckpointed_bytes: AtomicU64,
    /// So much was appended that the checkpoint should not wait for its time.
    pub(crate) checkpoint: Notify,
    /// By log directory: held by the mirror fetcher that syncs an append for the sake of producers.
    pacing: Mutex<HashMap<PathBuf, Arc<tokio::sync::Mutex<()>>>>,
    /// A log directory went offline; the manager finds out which.
    pub(crate) offline: Notify,
    /// A log start moved on somebody's order.
    pub(crate) log_start: Notify,
    /// A log start was raised in memory. Each log directory has a receiver.
    pub(crate) raised_start: watch::Sender<()>,
    /// The image last applied.
    pub(crate) image: ArcSwap<Image>,
    /// The topics that a failback has cut over in that image, each with its mirror.
    pub(crate) cut_over: ArcSwap<BTreeMap<Str, Str>>,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_max: Duration,
    /// Consumers are sent to replicas in their rack.
    pub(crate) selects_by_rack: bool,
    /// Leaders that hung up.
    pub(crate) lost_leaders: LostLeaders,
    /// The leaders that did not respond to the latest connection attempt, and when it failed.
    pub(crate) unreachable_leaders: Mutex<HashMap<NodeId, Instant>>,
    /// Records that leave for throttled replicas of other brokers.
    pub(crate) sent_throttle: Throttle,
    /// Records that arrive for throttled replicas here.
    pub(crate) received_throttle: Throttle,
    /// Partitions that a follower may join by now.
    isr_due: Mutex<Vec<Weak<Partition>>>,
    pub(crate) isr_changed: Notify,
    /// A replica may have to be reported to the controller.
    pub(crate) health_changed: Notify,
    /// Grows after a replica has got a fault.
    pub(crate) faults: AtomicU64,
    /// Grows after an image is in force that may have changed a replica.
    pub(crate) metadata_changes: AtomicU64,
}

impl Shared {
    pub(crate) fn new(config: &ReplicaConfig) -> Arc<Self> {
        Arc::new(Shared {
            node_id: config.node_id,
            durability: config.durability,
            uncheckpointed_bytes: AtomicU64::new(0),
            checkpoint: Notify::new(),
            pacing: Mutex::default(),
            offline: Notify::new(),
            log_start: Notify::new(),
            raised_start: watch::Sender::new(()),
            image: ArcSwap::default(),
            cut_over: ArcSwap::default(),
            lag_max: config.replica_lag_max,
            selects_by_rack: config.selects_by_rack,
            lost_leaders: LostLeaders::default(),
            unreachable_leaders: Mutex::default(),
            sent_throttle: Throttle::default(),
            received_throttle: Throttle::default(),
            isr_due: Mutex::default(),
            isr_changed: Notify::new(),
            health_changed: Notify::new(),
            faults: AtomicU64::new(0),
            metadata_changes: AtomicU64::new(0),
        })
    }

    /// A follower may join the ISR of this partition.
    pub(crate) fn isr_due(&self, partition: &Arc<Partition>) {
        self.isr_due.lock().push(Arc::downgrade(partition));
        self.isr_changed.notify_one();
    }

    pub(crate) fn take_isr_due(&self) -> Vec<Arc<Partition>> {
        let due = std::mem::take(&mut *self.isr_due.lock());
        due.iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) async fn pacing_turn(&self, dir: &Path) -> OwnedMutexGuard<()> {
        let turn = Arc::clone(self.pacing.lock().entry(dir.into()).or_default());
        turn.lock_owned().await
    }

    /// Asks for the sync at once; the future only waits for it.
    pub(crate) fn sync_upto(
        &self,
        syncer: &Syncer,
        log: &Arc<PartitionLog>,
        offset: i64,
    ) -> impl Future<Output = Result<(), LogError>> + Send + use<> {
        let (sender, receiver) = oneshot::channel();
        syncer.sync_upto(
            log,
            offset,
            Box::new(move |outcome| {
                // A waiter that gave up needs no answer.
                let _ = sender.send(outcome);
            }),
        );
        let log = log.clone();
        async move {
            match receiver.await {
                Ok(outcome) => outcome.map(|_| ()),
                Err(_) => Err(LogError::Closed {
                    topic_partition: format!("{}-{}", log.topic(), log.partition()),
                }),
            }
        }
    }

    /// The bytes are synced by the syncer's own policy.
    pub(crate) fn note_append(&self, syncer: &Syncer, log: &Arc<PartitionLog>) {
        if self.durability == Durability::Disk {
            syncer.note_append(log);
        }
    }

    /// Counts appended bytes, so that a crash leaves only a bounded tail to be checked.
    pub(crate) fn note_bytes(&self, bytes: u64) {
        let before = self
            .uncheckpointed_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        if before + bytes >= CHECKPOINT_BYTES {
            self.uncheckpointed_bytes.store(0, Ordering::Relaxed);
            self.checkpoint.notify_one();
        }
    }

    /// A log start moved by order: unlike what retention does by itself, nobody moves it again
    /// after a crash.
    pub(crate) fn note_log_start(&self, log: &PartitionLog) {
        log.dir_state().note_activity();
        self.log_start.notify_one();
    }

    /// A log start was raised in memory, and has to be stored.
    pub(crate) fn note_raised_start(&self) {
        self.raised_start.send_replace(());
    }

    /// A log found its directory offline; the manager finds out which and says so once.
    pub(crate) fn note_offline(&self) {
        self.offline.notify_one();
    }
}
