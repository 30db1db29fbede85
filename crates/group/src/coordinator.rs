//! [`GroupCoordinator`]: what the server holds of this crate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tarn_coordinator::{CoordinatorError, ReplicaStore, Runtime, RuntimeConfig, TopicCreator};
use tarn_metadata::{Change, Delta, Image};
use tarn_replica::ReplicaManager;
use tarn_share_state::StateClient;
use tarn_types::{Clock, topics};
use tarn_wire::{ErrorCode, Str};
use tokio::sync::oneshot;

use crate::config::{GroupConfig, ID_BYTES_MAX};
use crate::managed::{GroupError, ManagedType, Turn};
use crate::shard::{Decided, GroupShard, IfMissing, Shared};
use crate::stats::GroupStats;

/// Partitions that one turn of a partition's event loop looks at or writes; longer requests take
/// several turns.
pub(crate) const PIECE_PARTITIONS: usize = 2_000;

/// Says whether so many more bytes of an answer are allowed, and counts them; the code is for whom
/// the answer then goes without. Called with the part in hand, so an answer exceeds what is allowed
/// by one part at most.
pub type AnswerBudget<'a> = &'a (dyn Fn(usize) -> Result<(), ErrorCode> + Sync);

/// Who sends a request.
#[derive(Clone, Debug, Default)]
pub struct RequestContext {
    /// Client id of the request header; empty when it has none.
    pub client_id: Str,
    /// Address of the peer as Kafka shows it, e.g. `/127.0.0.1`.
    pub client_host: Str,
}

/// The group coordinator of this broker: every method takes a request of the wire and gives its
/// response, errors included.
pub struct GroupCoordinator {
    pub(crate) config: GroupConfig,
    pub(crate) runtime: Arc<Runtime<GroupShard>>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) share_state: StateClient,
    /// The initializations of share partitions that heartbeats have started.
    pub(crate) share_jobs: tokio::sync::Mutex<tokio::task::JoinSet<()>>,
    shared: Arc<Shared>,
}

impl GroupCoordinator {
    /// A coordinator that serves nothing until [`GroupCoordinator::apply`] has seen an image.
    /// `creator` creates `__consumer_offsets`.
    pub fn new(
        config: GroupConfig,
        replicas: Arc<ReplicaManager>,
        share_state: StateClient,
        creator: TopicCreator,
        clock: Clock,
    ) -> Arc<Self> {
        let store = ReplicaStore::new(replicas.clone(), Str::from_static(topics::CONSUMER_OFFSETS));
        let source = replicas.clone();
        let shared = Arc::new(Shared {
            config: config.clone(),
            image: Box::new(move || source.image()),
            topics_changed_at: replicas.image().offset().into(),
            stats: GroupStats::default(),
        });
        let of_shards = shared.clone();
        let factory = move |_| GroupShard::new(of_shards.clone());
        let runtime = Runtime::new(
            RuntimeConfig {
                write_timeout_ms: config.commit_timeout_ms,
                ..RuntimeConfig::new(config.topic())
            },
            store,
            creator,
            clock,
            factory,
        );
        Arc::new(GroupCoordinator {
            config,
            runtime,
            replicas,
            share_state,
            share_jobs: Default::default(),
            shared,
        })
    }

    /// Follows the metadata: partitions led here are served, offsets of deleted topics are
    /// forgotten. Call it for each image in order, after the replica crate has applied it. Does not
    /// wait.
    pub fn apply(&self, image: &Image, delta: &Delta) {
        if changes_subscriptions(image, delta) {
            let changed_at = &self.shared.topics_changed_at;
            changed_at.store(image.offset(), Ordering::Release);
        }
        self.runtime.apply(image, self.replicas.node_id());
        let deleted: BTreeSet<Str> = delta
            .topics
            .values()
            .filter(|change| {
                change.change == Change::Deleted && image.topic(&change.name).is_none()
            })
            .map(|change| change.name.clone())
            .collect();
        if deleted.is_empty() {
            return;
        }
        let deleted = Arc::new(deleted);
        for partition in self.runtime.led() {
            let topics = deleted.clone();
            let forgotten =
                self.runtime
                    .submit(partition, move |shard, _| tarn_coordinator::Outcome {
                        records: shard.forget_topics(&topics),
                        after: None,
                    });
            if let Err(error) = forgotten {
                tracing::warn!(
                    partition, %error,
                    "cannot remove the offsets of deleted topics; they remain until they expire"
                );
            }
        }
    }

    /// The counters for the metrics.
    pub fn stats(&self) -> &GroupStats {
        &self.shared.stats
    }

    /// Ends every event loop; waiting requests get an answer.
    pub async fn shutdown(&self) {
        self.runtime.shutdown().await;
        self.share_jobs.lock().await.shutdown().await;
    }

    /// The partition of a group, if `__consumer_offsets` exists. Every request about a group comes
    /// by here, so that no id gets in that does not fit the records.
    pub(crate) fn partition_of(&self, group: &str) -> Result<i32, Refused> {
        if group.len() > self.config.id_bytes_max.min(ID_BYTES_MAX) {
            return Err(Refused(ErrorCode::INVALID_GROUP_ID));
        }
        let missing = || CoordinatorError::Unavailable {
            topic: topics::CONSUMER_OFFSETS.to_owned(),
            reason: "it does not exist yet; look up the coordinator first".to_owned(),
        };
        Ok(self.runtime.partition_for(group).ok_or_else(missing)?)
    }

    /// Runs a decision on the shard of a group, and returns its result once its records are
    /// durable. The decision receives a copy of the id that it may keep.
    pub(crate) async fn decide<R: Send + 'static>(
        &self,
        id: &Str,
        decide: impl FnOnce(&mut GroupShard, &Str, i64) -> Decided<R> + Send + 'static,
    ) -> Result<R, GroupError> {
        let (partition, id) = (self.partition_of(id)?, id.detach());
        let (sender, receiver) = oneshot::channel();
        self.runtime.submit(partition, move |shard, now_ms| {
            let (result, mut outcome) = decide(shard, &id, now_ms);
            let others = outcome.after.take();
            outcome.after = Some(Box::new(move || {
                if let Some(others) = others {
                    others();
                }
                let _ = sender.send(result);
            }));
            outcome
        })?;
        let timeout = std::time::Duration::from_millis(self.config.commit_timeout_ms);
        match tokio::time::timeout(timeout, receiver).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(ErrorCode::NOT_COORDINATOR.into()),
            Err(_) => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into()),
        }
    }

    /// Runs a decision on a group of type `G`.
    pub(crate) async fn update_group<G: ManagedType, R: Send + 'static>(
        &self,
        id: &Str,
        if_missing: IfMissing,
        decide: impl FnOnce(&mut G, &mut Turn<'_>) -> Result<R, GroupError> + Send + 'static,
    ) -> Result<R, GroupError> {
        self.decide(id, move |shard, id, now_ms| {
            shard.update(id, if_missing, now_ms, decide)
        })
        .await
    }

    /// Reads a group of type `G`.
    pub(crate) async fn read_group<G: ManagedType, R: Send + 'static>(
        &self,
        id: &Str,
        read: impl FnOnce(&G, &Turn<'_>) -> R + Send + 'static,
    ) -> Result<R, GroupError> {
        self.decide(id, move |shard, id, now_ms| {
            let image = (shard.shared.image)();
            let turn = shard.shared.turn(id, &image, now_ms);
            let result = shard.managed(id).map(|group| read(group, &turn));
            (result, Default::default())
        })
        .await
    }
}

/// Whether the change can affect which partitions a subscription stands for.
fn changes_subscriptions(image: &Image, delta: &Delta) -> bool {
    let mut changes = delta.topics.iter();
    delta.acls
        || changes.any(|(id, change)| {
            // A topic that has grown has a new last partition.
            let last = image.topic_by_id(id).map(|it| it.partition_count() - 1);
            last.is_none_or(|last| change.partitions.contains(&last))
        })
}

/// Why a group request failed: the coordinator itself, or the group's rules.
#[derive(Debug)]
pub(crate) struct Refused(pub(crate) ErrorCode);

impl From<Refused> for GroupError {
    fn from(Refused(code): Refused) -> Self {
        code.into()
    }
}

impl From<CoordinatorError> for Refused {
    fn from(error: CoordinatorError) -> Self {
        tracing::debug!(%error, "group request rejected");
        Refused(error.code())
    }
}
