//! [`ShareCoordinator`]: serves the state requests for the partitions that this broker leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tarn_coordinator::{
    CoordinatorError, InternalTopic, Outcome, PeerClient, ReplicaStore, Runtime, RuntimeConfig,
    TopicCreator,
};
use tarn_metadata::group_config::ShareCoordinatorDefaults;
use tarn_metadata::{Change, Delta, Image, SHARE_VERSION};
use tarn_replica::ReplicaManager;
use tarn_types::topics::SHARE_GROUP_STATE;
use tarn_types::{Clock, NodeId, partition_for_key};
use tarn_wire::{ApiKey, ErrorCode, Str, Uuid};

use crate::api::{Answer, Item, Operation, StateRequest};
use crate::lane::Lane;
use crate::shard::{Host, ShareStateStats, StateShard};
use crate::state::Key;

/// The error message while `share.version` is 0.
pub const DISABLED: &str = "share groups are disabled on this cluster; \
    run `tarn features upgrade --feature share.version=1`";

/// The share coordinator of this broker.
pub struct ShareCoordinator {
    runtime: Arc<Runtime<StateShard>>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) peers: PeerClient,
    pub(crate) lanes: Mutex<BTreeMap<(NodeId, ApiKey), Arc<Lane>>>,
    stats: Arc<ShareStateStats>,
}

struct Broker {
    replicas: Arc<ReplicaManager>,
    stats: Arc<ShareStateStats>,
}

impl Host for Broker {
    fn has_topic(&self, id: &Uuid) -> bool {
        self.replicas.image().topic_by_id(id).is_some()
    }

    fn prune(&self, partition: i32, offset: i64) {
        let Ok(replica) = self.replicas.partition(SHARE_GROUP_STATE, partition) else {
            return;
        };
        let (before, stats) = (replica.log().log_start_offset(), self.stats.clone());
        if offset > before {
            tokio::task::spawn_blocking(move || match replica.delete_records(offset) {
                Ok(start) => stats.pruned.add(start.abs_diff(before)),
                Err(error) => tracing::warn!(partition, %error, "cannot prune {SHARE_GROUP_STATE}"),
            });
        }
    }
}

fn internal_topic(config: &ShareCoordinatorDefaults) -> InternalTopic {
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("min.insync.replicas", config.topic_min_isr.to_string()),
        ("retention.bytes", "-1".to_owned()),
        ("retention.ms", "-1".to_owned()),
        ("segment.bytes", config.topic_segment_bytes.to_string()),
    ];
    InternalTopic {
        name: Str::from_static(SHARE_GROUP_STATE),
        partitions: config.topic_partitions,
        replication_factor: config.topic_replication_factor,
        configs: configs
            .map(|(key, value)| (key.into(), value.into()))
            .into(),
    }
}

/// The partition of `__share_group_state` that stores a share partition, and its leader.
pub(crate) fn locate(image: &Image, key: &Key) -> Option<(i32, NodeId)> {
    let topic = image.topic(SHARE_GROUP_STATE)?;
    let index = partition_for_key(&key.to_string(), topic.partition_count());
    Some((index, topic.partition(index)?.leader.known()?))
}

pub(crate) fn key_of(group: &Str, item: &Item) -> Key {
    Key {
        group: group.clone(),
        topic_id: item.topic_id,
        partition: item.partition,
    }
}

impl ShareCoordinator {
    /// A coordinator that serves nothing until [`ShareCoordinator::apply`] has seen an image.
    pub fn new(
        config: ShareCoordinatorDefaults,
        replicas: Arc<ReplicaManager>,
        peers: PeerClient,
        creator: TopicCreator,
        clock: Clock,
    ) -> Arc<Self> {
        let stats = Arc::<ShareStateStats>::default();
        let host = Arc::new(Broker {
            replicas: replicas.clone(),
            stats: stats.clone(),
        });
        let runtime = Runtime::new(
            RuntimeConfig {
                load_chunk_bytes: config.load_buffer_bytes,
                write_timeout_ms: config.write_timeout_ms,
                ..RuntimeConfig::new(internal_topic(&config))
            },
            ReplicaStore::new(replicas.clone(), Str::from_static(SHARE_GROUP_STATE)),
            creator,
            clock,
            move |index| StateShard::new(index, config.clone(), host.stats.clone(), host.clone()),
        );
        Arc::new(ShareCoordinator {
            runtime,
            replicas,
            peers,
            lanes: Mutex::default(),
            stats,
        })
    }

    /// Follows the metadata. Call it for each image in order, after the replicas have applied it.
    pub fn apply(&self, image: &Image, delta: &Delta) {
        self.runtime.apply(image, self.replicas.node_id());
        let topics = delta.topics.iter();
        let deleted = topics.filter(|(_, it)| it.change == Change::Deleted);
        let deleted: Arc<BTreeSet<Uuid>> = Arc::new(deleted.map(|(id, _)| *id).collect());
        if deleted.is_empty() {
            return;
        }
        for partition in self.runtime.led() {
            let deleted = deleted.clone();
            // A shard that misses this removes the state in its periodic cleanup.
            let _ = self.runtime.submit(partition, move |shard, _| Outcome {
                records: shard.forget(|id| deleted.contains(id)),
                after: None,
            });
        }
    }

    /// Stops serving.
    pub async fn shutdown(&self) {
        self.runtime.shutdown().await;
    }

    /// The numbers for the metrics.
    pub fn stats(&self) -> &ShareStateStats {
        &self.stats
    }

    /// Whether `share.version` enables share groups.
    pub fn is_enabled(&self) -> bool {
        self.replicas.image().feature(SHARE_VERSION) > 0
    }

    /// Creates `__share_group_state` if it is missing. Share groups must be enabled.
    ///
    /// # Errors
    /// Why it could not be created.
    pub async fn ensure_topic(&self) -> Result<(), CoordinatorError> {
        self.runtime.ensure_topic().await.map(drop)
    }

    /// The broker that coordinates the share partition `group:topic id:partition`.
    ///
    /// # Errors
    /// INVALID_REQUEST for a key of another form, COORDINATOR_NOT_AVAILABLE without a leader.
    pub fn coordinator_of(&self, key: &str) -> Result<NodeId, ErrorCode> {
        let key = Key::parse(key).ok_or(ErrorCode::INVALID_REQUEST)?;
        let found = locate(&self.replicas.image(), &key);
        Ok(found.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?.1)
    }

    /// Serves another broker. As in Kafka, a request without a group id has no results.
    pub async fn serve<R: StateRequest>(self: Arc<Self>, request: R) -> R::Response {
        if request.group().is_empty() {
            return R::response(Vec::new());
        }
        R::response(
            self.run(R::OPERATION, request.group(), request.items())
                .await,
        )
    }

    /// Decides on the share partitions with one append for each state partition. The results are
    /// sorted by topic id and partition.
    pub(crate) async fn run(
        self: &Arc<Self>,
        operation: Operation,
        group: &Str,
        items: Vec<Item>,
    ) -> Vec<(Uuid, i32, Answer)> {
        let image = self.replicas.image();
        let (mut answers, mut seen) = (Vec::new(), BTreeSet::new());
        let mut shards: BTreeMap<i32, Vec<Item>> = BTreeMap::new();
        for item in items {
            let (id, index) = (item.topic_id, item.partition);
            // A decision does not see the other records of its append.
            let located = if index < 0 || !seen.insert((id, index)) {
                Err(ErrorCode::INVALID_REQUEST)
            } else if image.partition_by_id(&id, index).is_none() {
                Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            } else {
                let partition = self
                    .runtime
                    .partition_for(&key_of(group, &item).to_string());
                partition.ok_or(ErrorCode::NOT_COORDINATOR)
            };
            match located {
                Ok(partition) => shards.entry(partition).or_default().push(item),
                Err(code) => answers.push((id, index, Err(code))),
            }
        }
        let turns = shards.into_iter().map(|(partition, items)| {
            self.clone()
                .decide(partition, operation, group.clone(), items)
        });
        answers.extend(join_all(turns).await.into_iter().flatten());
        answers.sort_by_key(|(id, index, _)| (*id, *index));
        answers
    }

    async fn decide(
        self: Arc<Self>,
        partition: i32,
        operation: Operation,
        group: Str,
        items: Vec<Item>,
    ) -> Vec<(Uuid, i32, Answer)> {
        let asked = Vec::from_iter(items.iter().map(|it| (it.topic_id, it.partition)));
        let stats = self.stats.clone();
        let turn = move |shard: &mut StateShard, now_ms: i64| {
            let mut records = Vec::new();
            let answers = Vec::from_iter(items.into_iter().map(|item| -> Answer {
                let key = key_of(&group, &item);
                let (change, view) = operation.decide(item, shard.state(&key), now_ms)?;
                if let Some(change) = change {
                    records.push(shard.record(&key, change, now_ms)?);
                }
                Ok(view)
            }));
            let fenced = [
                ErrorCode::FENCED_LEADER_EPOCH,
                ErrorCode::FENCED_STATE_EPOCH,
            ];
            let is_fenced = |it: &&Answer| it.as_ref().is_err_and(|code| fenced.contains(code));
            stats
                .fenced
                .add(answers.iter().filter(is_fenced).count() as u64);
            stats.writes.add(records.len() as u64);
            Ok::<_, CoordinatorError>((records, answers))
        };
        let answers = self.runtime.write(partition, turn).await;
        let answers = answers.unwrap_or_else(|error| vec![Err(error.code()); asked.len()]);
        let results = asked.into_iter().zip(answers);
        results.map(|((id, index), it)| (id, index, it)).collect()
    }
}
