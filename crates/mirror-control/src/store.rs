//! The store of actual states: a fenced, compare-and-set table per partition of `__mirror_state`.
//!
//! [`StateStore`] finds the coordinator partition of a key from the topic's real partition count,
//! and sends one batch per coordinator partition: to the runtime here, or to the broker that leads
//! the partition. A partition that is loading answers "loading", one that no broker leads "not
//! available", a broker that does not answer the reason; none of them is ever taken for "nothing is
//! stored".

mod outbox;
pub mod record;
mod remote;
pub(crate) mod shard;
pub mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_coordinator::{InternalTopic, ReplicaStore, Runtime, RuntimeConfig, TopicCreator};
use tarn_metadata::Image;
use tarn_mirror_model::task::join_all;
use tarn_types::{BoxFuture, NodeId, TopicIdPartition, topics};
use tarn_wire::{ErrorCode, Str, Uuid};

use self::outbox::Outbox;
use self::shard::MirrorShard;
use self::table::{Entry, StateKey, Write};
use crate::broker::Broker;
use crate::durable::{self, Moment};
use crate::error::MirrorError;
use crate::placement::{coordinator_partition, name_coordinator_partition};

/// How long a stored state may take to be durable. Less than another broker waits for the answer,
/// so that one slow partition of the store does not cost it the answers of the others.
const WRITE_TIMEOUT_MS: u64 = 3_000;

/// The internal topic as it has to be created.
fn state_topic(partitions: i32, replication_factor: i16) -> InternalTopic {
    let config = |k: &str, v: &str| (Str::from(k), Str::from(v));
    InternalTopic {
        name: Str::from(topics::MIRROR_STATE),
        partitions,
        replication_factor,
        configs: vec![
            config("cleanup.policy", "compact"),
            config("compression.type", "producer"),
            config("retention.ms", "-1"),
        ],
    }
}

/// Reads and writes states.
#[derive(Clone)]
pub struct StateStore {
    broker: Arc<Broker>,
    runtime: Arc<Runtime<MirrorShard>>,
    outbox: Outbox,
}

/// Answers in the order of the questions.
type Answers<T> = Vec<Result<T, MirrorError>>;

/// Answers of one coordinator, and which questions they belong to.
type Part<'a, A> = BoxFuture<'a, (Vec<usize>, Answers<A>)>;

impl StateStore {
    /// `creator` creates the internal topic when it is first needed.
    pub fn new(broker: Arc<Broker>, creator: TopicCreator) -> StateStore {
        let settings = &broker.settings;
        let topic = state_topic(
            settings.state_topic_partitions,
            settings.state_topic_replication_factor.unwrap_or(-1),
        );
        let runtime = Runtime::new(
            RuntimeConfig {
                write_timeout_ms: WRITE_TIMEOUT_MS,
                ..RuntimeConfig::new(topic.clone())
            },
            ReplicaStore::new(broker.replicas.clone(), topic.name),
            creator,
            broker.clock.clone(),
            |_| MirrorShard::default(),
        );
        StateStore {
            broker,
            runtime,
            outbox: Outbox::default(),
        }
    }

    /// The coordinator runtime that serves `__mirror_state`.
    pub fn runtime(&self) -> &Arc<Runtime<MirrorShard>> {
        &self.runtime
    }

    /// Creates the internal topic if it is missing, with the broker's own identity.
    pub async fn ensure_topic(&self) -> Result<(), MirrorError> {
        self.runtime
            .ensure_topic()
            .await
            .map(|_| ())
            .map_err(MirrorError::from)
    }

    /// Earlier releases allowed the topic to be deleted. Once it is back, partitions without a
    /// state are prepared again, or failed over.
    pub(crate) async fn recreate_if_deleted(&self) {
        let image = self.broker.image();
        if image.topic(topics::MIRROR_STATE).is_none()
            && image.mirrors().next().is_some()
            && let Err(error) = self.ensure_topic().await
        {
            tracing::debug!(%error, "cannot recreate the mirror state topic; retrying");
        }
    }

    /// The coordinator partition of a key.
    pub(crate) fn partition_of(&self, key: &StateKey) -> Result<i32, MirrorError> {
        match self.runtime.partition_count() {
            0 => Err(MirrorError::CoordinatorLoading),
            count => Ok(coordinator_partition(
                &key.mirror,
                TopicIdPartition::new(key.topic_id, key.partition),
                count,
            )),
        }
    }

    /// The broker that does the work of a mirror that only one broker may do, as this image says.
    pub fn name_coordinator(&self, image: &Image, mirror: &str) -> Option<NodeId> {
        let count = image.topic(topics::MIRROR_STATE)?.partition_count();
        leader(image, name_coordinator_partition(mirror, count)).ok()
    }

    /// Whether this broker is that one, as this image says.
    pub fn coordinates(&self, image: &Image, mirror: &str) -> bool {
        self.name_coordinator(image, mirror) == Some(self.broker.id())
    }

    /// Whether this broker does the work of a mirror that only one broker may do: it is the one,
    /// and has loaded what it needs.
    pub fn is_name_coordinator(&self, mirror: &str) -> bool {
        let count = self.runtime.partition_count();
        count > 0
            && self
                .runtime
                .is_active(name_coordinator_partition(mirror, count))
    }

    /// What is stored under each key, whoever coordinates it; `Ok(None)` = the coordinator knows
    /// that nothing is.
    pub async fn read(&self, keys: Vec<StateKey>) -> Answers<Option<Entry>> {
        let here = |keys| -> BoxFuture<'_, _> { Box::pin(self.read_here(keys)) };
        let there = |node, keys| -> BoxFuture<'_, _> {
            Box::pin(async move {
                let image = self.broker.image();
                remote::read(&self.broker.peers, &image, node, keys).await
            })
        };
        self.ask_coordinators(keys, |key| key, here, there).await
    }

    /// Writes, whoever coordinates the states; each write has its own result.
    pub async fn write(&self, writes: Vec<Write>) -> Answers<Entry> {
        let names: Vec<_> = writes
            .iter()
            .map(|w| durable::of_state(&w.record))
            .collect();
        let pass = |moment| {
            let mut all = names.iter();
            all.try_for_each(|name| self.broker.writes.passes(name, moment))
        };
        if let Err(error) = pass(Moment::Before) {
            return names.iter().map(|_| Err(error.clone())).collect();
        }
        let here = |writes| -> BoxFuture<'_, _> { Box::pin(self.write_here(writes)) };
        let there = |node, writes| -> BoxFuture<'_, _> {
            let broker = self.broker.clone();
            let send = move |writes| -> BoxFuture<'static, _> {
                let send = async move {
                    let image = broker.image();
                    remote::write(&broker.peers, &image, node, writes).await
                };
                Box::pin(send)
            };
            Box::pin(self.outbox.write(&self.broker.tasks, node, writes, send))
        };
        let written = self
            .ask_coordinators(writes, |write| &write.key, here, there)
            .await;
        match pass(Moment::After) {
            Ok(()) => written,
            Err(error) => names.iter().map(|_| Err(error.clone())).collect(),
        }
    }

    /// Sends each item to the broker that coordinates its key, all brokers at once: none waits for
    /// another one's disk or connection.
    async fn ask_coordinators<'a, T, A: 'a>(
        &'a self,
        items: Vec<T>,
        key: impl Fn(&T) -> &StateKey,
        here: impl Fn(Vec<T>) -> BoxFuture<'a, Answers<A>>,
        there: impl Fn(NodeId, Vec<T>) -> BoxFuture<'a, Answers<A>>,
    ) -> Answers<A> {
        let image = self.broker.image();
        let mut brokers: BTreeMap<NodeId, Vec<(usize, T)>> = BTreeMap::new();
        let mut answers: ByIndex<A> = Vec::with_capacity(items.len());
        for (index, item) in items.into_iter().enumerate() {
            let found = self
                .partition_of(key(&item))
                .and_then(|partition| leader(&image, partition));
            match found {
                Ok(node) => {
                    brokers.entry(node).or_default().push((index, item));
                    answers.push(None);
                }
                Err(error) => answers.push(Some(Err(error))),
            }
        }
        let parts = brokers.into_iter().map(|(node, items)| -> Part<'a, A> {
            let (indexes, items): (Vec<usize>, Vec<T>) = items.into_iter().unzip();
            let answered = if node == self.broker.id() {
                here(items)
            } else {
                there(node, items)
            };
            Box::pin(async move { (indexes, answered.await) })
        });
        let parts: Vec<_> = parts.collect();
        for (indexes, answered) in join_all(parts).await {
            for (index, answer) in indexes.into_iter().zip(answered) {
                answers[index] = Some(answer);
            }
        }
        settled(answers)
    }

    /// As [`StateStore::read`] for keys that this broker coordinates; others are errors.
    pub async fn read_here(&self, keys: Vec<StateKey>) -> Answers<Option<Entry>> {
        let (groups, mut answers) = self.by_partition(keys, |k| k);
        for (partition, group) in groups {
            let (indexes, keys): (Vec<usize>, Vec<StateKey>) = group.into_iter().unzip();
            let read = move |shard: &MirrorShard, _| {
                keys.iter()
                    .map(|k| shard.table().get(k).cloned())
                    .collect::<Vec<_>>()
            };
            match self.runtime.read(partition, read).await {
                Ok(found) => indexes
                    .iter()
                    .zip(found)
                    .for_each(|(index, entry)| answers[*index] = Some(Ok(entry))),
                Err(error) => indexes
                    .iter()
                    .for_each(|index| answers[*index] = Some(Err(error.clone().into()))),
            }
        }
        settled(answers)
    }

    /// As [`StateStore::write`] for keys that this broker coordinates; others are errors. One batch
    /// per coordinator partition.
    pub async fn write_here(&self, writes: Vec<Write>) -> Answers<Entry> {
        let (groups, mut answers) = self.by_partition(writes, |w| &w.key);
        let jobs = groups.into_iter().map(|(partition, group)| {
            let (indexes, writes): (Vec<usize>, Vec<Write>) = group.into_iter().unzip();
            let decide =
                move |shard: &mut MirrorShard, _| Ok::<_, MirrorError>(shard.write(&writes));
            async move { (indexes, self.runtime.write(partition, decide).await) }
        });
        // All coordinator partitions at once: each waits for its own disk, not for the others'.
        for (indexes, outcome) in join_all(jobs).await {
            match outcome {
                Ok(results) => indexes
                    .iter()
                    .zip(results)
                    .for_each(|(index, result)| answers[*index] = Some(result)),
                Err(error) => indexes
                    .iter()
                    .for_each(|index| answers[*index] = Some(Err(error.clone()))),
            }
        }
        settled(answers)
    }

    /// Writes tombstones for keys whose mirror, topic or partition is gone, on every coordinator
    /// partition served here. Run again and again: a failed one is found again.
    ///
    /// The image is taken inside the decision, so that a state written meanwhile for a topic that
    /// was just added is never taken for a dead one.
    pub async fn sweep(&self) {
        for partition in self.runtime.led() {
            if !self.runtime.is_active(partition) {
                continue;
            }
            let broker = self.broker.clone();
            let decide = move |shard: &mut MirrorShard, _| {
                let image = broker.image();
                let live = |mirror: &str, topic_id: Uuid, partition: i32| {
                    image.topic_by_id(&topic_id).is_some_and(|topic| {
                        topic.partition(partition).is_some()
                            && image
                                .membership(&topic.name)
                                .is_some_and(|m| m.mirror == *mirror && m.topic_id == topic_id)
                    })
                };
                Ok::<_, MirrorError>((shard.tombstones(live), ()))
            };
            if let Err(error) = self.runtime.write(partition, decide).await {
                tracing::debug!(
                    partition, %error,
                    "cannot write mirror state tombstones; retrying at the next pass"
                );
            }
        }
    }

    /// Items by coordinator partition, each with its index; indexes whose partition is not known
    /// have their answer already.
    fn by_partition<T, A>(
        &self,
        items: Vec<T>,
        key: impl Fn(&T) -> &StateKey,
    ) -> (Groups<T>, ByIndex<A>) {
        let mut groups: Groups<T> = BTreeMap::new();
        let mut answers = Vec::with_capacity(items.len());
        for (index, item) in items.into_iter().enumerate() {
            match self.partition_of(key(&item)) {
                Ok(partition) => {
                    groups.entry(partition).or_default().push((index, item));
                    answers.push(None);
                }
                Err(error) => answers.push(Some(Err(error))),
            }
        }
        (groups, answers)
    }
}

type Groups<T> = BTreeMap<i32, Vec<(usize, T)>>;
type ByIndex<A> = Vec<Option<Result<A, MirrorError>>>;

/// The broker that coordinates what a partition of `__mirror_state` keeps.
fn leader(image: &Image, partition: i32) -> Result<NodeId, MirrorError> {
    let partition = image
        .topic(topics::MIRROR_STATE)
        .and_then(|topic| topic.partition(partition));
    let leader = partition.and_then(|partition| partition.leader.known());
    leader.ok_or_else(|| MirrorError::Other {
        code: ErrorCode::COORDINATOR_NOT_AVAILABLE,
        text: "the mirror state currently has no coordinator".to_owned(),
    })
}

/// Every index has an answer by now; one that has not (a shorter reply than asked) is retried by
/// the caller.
fn settled<A>(answers: ByIndex<A>) -> Answers<A> {
    answers
        .into_iter()
        .map(|answer| answer.unwrap_or(Err(MirrorError::CoordinatorLoading)))
        .collect()
}
