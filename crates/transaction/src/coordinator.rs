//! [`TransactionCoordinator`]: what the server holds of this crate, and how a request reaches the
//! state machine.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tarn_coordinator::{
    CoordinatorError, Outcome, PeerClient, ReplicaStore, Runtime, RuntimeConfig, TopicCreator,
};
use tarn_group::GroupCoordinator;
use tarn_metadata::{Delta, Image, TRANSACTION_VERSION};
use tarn_replica::{Producer, ReplicaManager};
use tarn_types::{Clock, NodeId, partition_for_key, topics};
use tarn_wire::{ErrorCode, Str};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::config::TransactionConfig;
use crate::records;
use crate::shard::{MarkerSink, TransactionShard, TransactionStats, is_overtaken_by_mirror};
use crate::state::{Context, Decision, Rejection, Transaction};

/// The error message while `transaction.version` is 0.
pub const DISABLED: &str = "transactions are disabled on this cluster; \
    run `tarn features upgrade --feature transaction.version=2`";

/// Requests that wait for a transaction to complete share this many signals.
const COMPLETION_SIGNALS: i32 = 1024;

/// The components that the coordinator uses.
pub struct TransactionParts {
    /// This broker's partitions.
    pub replicas: Arc<ReplicaManager>,
    /// The group coordinator, which stores transactional offset commits.
    pub groups: Arc<GroupCoordinator>,
    /// The other brokers.
    pub peers: PeerClient,
    /// Creates `__transaction_state`.
    pub creator: TopicCreator,
    /// The wall clock.
    pub clock: Clock,
}

/// This broker's part in transactions, as a coordinator and as a partition leader.
pub struct TransactionCoordinator {
    pub(crate) config: Arc<TransactionConfig>,
    pub(crate) runtime: Arc<Runtime<TransactionShard>>,
    pub(crate) parts: TransactionParts,
    pub(crate) stats: Arc<TransactionStats>,
    completions: Vec<Notify>,
    /// One task for each prepared transaction.
    tasks: TaskTracker,
}

impl From<CoordinatorError> for Rejection {
    fn from(error: CoordinatorError) -> Self {
        tracing::debug!(%error, "transaction request rejected");
        Rejection::Error(error.code())
    }
}

impl TransactionCoordinator {
    /// A coordinator that serves nothing until [`TransactionCoordinator::apply`] has seen an image.
    pub fn new(config: TransactionConfig, parts: TransactionParts) -> Arc<Self> {
        let (config, stats) = (Arc::new(config), Arc::<TransactionStats>::default());
        Arc::new_cyclic(|this: &Weak<Self>| {
            let this = this.clone();
            let sink: MarkerSink = Arc::new(move |prepared| {
                if let Some(this) = this.upgrade() {
                    this.tasks.spawn(this.clone().finish(prepared));
                }
            });
            let shared = (config.clone(), stats.clone());
            let factory = move |partition| {
                TransactionShard::new(partition, shared.0.clone(), shared.1.clone(), sink.clone())
            };
            let topic = Str::from_static(topics::TRANSACTION_STATE);
            let runtime = Runtime::new(
                RuntimeConfig {
                    load_chunk_bytes: config.load_bytes,
                    ..RuntimeConfig::new(config.topic())
                },
                ReplicaStore::new(parts.replicas.clone(), topic),
                parts.creator.clone(),
                parts.clock.clone(),
                factory,
            );
            TransactionCoordinator {
                config,
                runtime,
                parts,
                stats,
                completions: (0..COMPLETION_SIGNALS).map(|_| Notify::new()).collect(),
                tasks: TaskTracker::new(),
            }
        })
    }

    /// Follows the metadata. Call it for each image in order, after the replicas have applied it.
    pub fn apply(&self, image: &Arc<Image>, delta: &Delta) {
        self.runtime.apply(image, self.parts.replicas.node_id());
        if delta.memberships.is_empty() {
            return;
        }
        for partition in self.runtime.led() {
            let image = image.clone();
            // A shard that misses this aborts the transaction when it commits or times out.
            let _ = self.runtime.submit(partition, move |shard, now_ms| {
                let is_due = |it: &Transaction| is_overtaken_by_mirror(it, &image);
                let aborts = shard.abort_where("one of its topics joined a mirror", now_ms, is_due);
                Outcome {
                    records: aborts.collect(),
                    after: None,
                }
            });
        }
    }

    /// Stops serving. The next coordinator writes the markers that are missing.
    pub async fn shutdown(&self) {
        self.runtime.shutdown().await;
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// The numbers for the metrics.
    pub fn stats(&self) -> &TransactionStats {
        &self.stats
    }

    /// Whether new transactions may begin.
    pub fn is_enabled(&self) -> bool {
        self.image().feature(TRANSACTION_VERSION) > 0
    }

    /// Creates `__transaction_state` if it is missing. Transactions must be enabled.
    ///
    /// # Errors
    /// Why it could not be created.
    pub async fn ensure_topic(&self) -> Result<(), CoordinatorError> {
        self.runtime.ensure_topic().await.map(drop)
    }

    /// The broker that coordinates a transactional id.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while its partition does not exist or has no leader.
    pub fn coordinator_of(&self, id: &str) -> Result<NodeId, ErrorCode> {
        let image = self.image();
        let leader = image.topic(topics::TRANSACTION_STATE).and_then(|topic| {
            let partition = topic.partition(partition_for_key(id, topic.partition_count()))?;
            partition.leader.known()
        });
        leader.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        self.parts.replicas.image()
    }

    pub(crate) fn check_enabled(&self) -> Result<(), ErrorCode> {
        self.is_enabled()
            .then_some(())
            .ok_or(ErrorCode::UNSUPPORTED_VERSION)
    }

    pub(crate) fn partition_of(&self, id: &str) -> Result<i32, ErrorCode> {
        if id.is_empty() || id.len() > i16::MAX as usize {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.runtime
            .partition_for(id)
            .ok_or(ErrorCode::NOT_COORDINATOR)
    }

    /// Notified when a transaction of this id completes, among others.
    pub(crate) fn completion(&self, id: &str) -> &Notify {
        &self.completions[partition_for_key(id, COMPLETION_SIGNALS) as usize]
    }

    /// Decides on the id's state and answers once the result is durable. If the previous
    /// transaction is still completing, waits for that up to `patience` and decides again.
    pub(crate) async fn decide<F>(
        &self,
        id: &Str,
        patience: Duration,
        fresh_id: Option<i64>,
        decide: F,
    ) -> Result<Producer, Rejection>
    where
        F: Fn(Option<&Transaction>, Context) -> Decision + Clone + Send + 'static,
    {
        let partition = self.partition_of(id)?;
        let deadline = Instant::now() + patience;
        loop {
            let completed = self.completion(id).notified();
            let (id, decide) = (id.clone(), decide.clone());
            let turn = move |shard: &mut TransactionShard, now_ms: i64| {
                let stored = shard.transactions.get(&id);
                let step = decide(stored, Context { now_ms, fresh_id })?;
                if let (Some(stored), Some(next)) = (stored, &step.next) {
                    stored.check_replacement(next);
                }
                let record = step.next.map(|next| records::encode(&id, Some(&next)));
                let record = record.transpose().map_err(|_| ErrorCode::INVALID_REQUEST)?;
                Ok::<_, Rejection>((Vec::from_iter(record), step.answer))
            };
            let answer = self.runtime.write(partition, turn).await;
            let answer = answer.and_then(|answer| answer.map_err(Rejection::Error));
            if answer != Err(ErrorCode::CONCURRENT_TRANSACTIONS.into())
                || Instant::now() >= deadline
                || tokio::time::timeout_at(deadline, completed).await.is_err()
            {
                return answer;
            }
        }
    }
}
