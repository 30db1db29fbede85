//! One cluster: its leaders and offsets, and the retry of requests across leader changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_client::{Backoff, Cluster, CoordinatorKind, Handle, MetadataTopics, text_cut};
use tarn_types::NodeId;
use tarn_wire::messages as m;
use tarn_wire::{ErrorCode, Request, Str, Uuid};

use crate::error::AdminError;

/// The replica ID for which ListOffsets returns the log end instead of the high watermark.
const DEBUGGING_REPLICA_ID: i32 = -2;

pub(super) type Result<T> = std::result::Result<T, AdminError>;
/// A topic and a partition.
pub(super) type Key = (Str, i32);

pub(super) fn label((topic, partition): &Key) -> String {
    format!("{topic}-{partition}")
}

/// Groups items by topic, as requests do.
pub(super) fn by_topic<'a, T>(
    items: impl IntoIterator<Item = (&'a Key, T)>,
) -> impl Iterator<Item = (Str, Vec<T>)> {
    let mut topics: BTreeMap<Str, Vec<T>> = BTreeMap::new();
    for (key, item) in items {
        topics.entry(key.0.clone()).or_default().push(item);
    }
    topics.into_iter()
}

/// Limits how long one step is retried.
pub(super) struct Retry {
    limit: Duration,
    failing_since: Option<Instant>,
    backoff: Backoff,
}

impl Retry {
    pub(super) fn new(limit: Duration) -> Retry {
        Retry {
            limit,
            failing_since: None,
            backoff: Backoff::new(Duration::from_millis(50), Duration::from_secs(1)),
        }
    }

    /// Waits before the next attempt, or returns `error` if there is none.
    pub(super) async fn after(&mut self, error: AdminError) -> Result<()> {
        let is_retriable = match &error {
            AdminError::Client(error) => {
                error.is_connectivity() || error.code().is_some_and(ErrorCode::is_retriable)
            }
            other => other.is_retriable(),
        };
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        if !is_retriable || since.elapsed() >= self.limit {
            return Err(error);
        }
        tokio::time::sleep(self.backoff.next_wait()).await;
        Ok(())
    }
}

pub(super) struct TopicInfo {
    /// Zero if the cluster has no topic IDs.
    pub(super) id: Uuid,
    pub(super) partitions: i32,
    pub(super) replicas: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bound {
    LogStart,
    LastStable,
    HighWatermark,
    /// The leader's log end, which includes what is not replicated yet.
    LogEnd,
}

pub(super) struct Brokers {
    /// `Tarn` or `Kafka`, for messages.
    pub(super) name: &'static str,
    pub(super) cluster: Cluster,
    pub(super) retry_limit: Duration,
    topics: Vec<Str>,
    leaders: Arc<Mutex<BTreeMap<Key, NodeId>>>,
    /// The group that was used last.
    coordinator: Mutex<Option<(Str, Handle)>>,
}

impl Brokers {
    pub(super) fn new(
        name: &'static str,
        cluster: Cluster,
        topics: Vec<Str>,
        retry_limit: Duration,
    ) -> Brokers {
        Brokers {
            name,
            cluster,
            retry_limit,
            topics,
            leaders: Arc::default(),
            coordinator: Mutex::default(),
        }
    }

    /// The same cluster through new connections. A broker serves one request of a connection at a
    /// time.
    pub(super) fn with_own_connections(&self) -> Brokers {
        let mut options = self.cluster.options().clone();
        let view = self.cluster.view();
        options.cluster_id = view.cluster_id;
        let cluster = Cluster::new(options);
        for node in view.brokers.into_values() {
            cluster.learn_node(node);
        }
        Brokers {
            leaders: self.leaders.clone(),
            ..Brokers::new(self.name, cluster, self.topics.clone(), self.retry_limit)
        }
    }

    /// Turns an error code into an error about `what`, such as `read orders-0`.
    pub(super) fn check(
        &self,
        code: i16,
        text: Option<&Str>,
        what: impl FnOnce() -> String,
    ) -> Result<()> {
        let code = ErrorCode(code);
        if code.is_none() {
            return Ok(());
        }
        let text = text_cut(text.map_or(code.message(), Str::as_str));
        let (what, name) = (what(), code.name());
        Err(AdminError::Rejected {
            code,
            message: format!("Cannot {what} on {}: {name}: {text}", self.name),
            exception: None,
        })
    }

    pub(super) fn omitted(&self, key: &Key) -> AdminError {
        AdminError::Retriable(format!("{} did not report {}", self.name, label(key)))
    }

    pub(super) async fn retrying<T, F: Future<Output = Result<T>>>(
        &self,
        step: impl Fn() -> F,
    ) -> Result<T> {
        let mut retry = Retry::new(self.retry_limit);
        loop {
            match step().await {
                Ok(value) => return Ok(value),
                Err(error) => retry.after(error).await?,
            }
            self.refresh().await;
        }
    }

    /// Finds the leaders again. If that fails, so does the next request.
    pub(super) async fn refresh(&self) {
        *self.coordinator.lock() = None;
        let _ = self.metadata().await;
    }

    /// The topics that exist.
    pub(super) async fn topics(&self) -> Result<BTreeMap<Str, TopicInfo>> {
        self.retrying(|| self.metadata()).await
    }

    pub(super) async fn metadata(&self) -> Result<BTreeMap<Str, TopicInfo>> {
        let names = MetadataTopics::Names(self.topics.clone());
        let response = self.cluster.metadata(&names).await?;
        if response.brokers.is_empty() {
            return Err(AdminError::Retriable(format!("{} is starting", self.name)));
        }
        let mut topics = BTreeMap::new();
        for topic in response.topics {
            let name = topic.name.unwrap_or_default().detach();
            if topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0 {
                continue;
            }
            self.check(topic.error_code, None, || format!("describe topic {name}"))?;
            let mut leaders = self.leaders.lock();
            for it in &topic.partitions {
                leaders.insert((name.clone(), it.partition_index), NodeId(it.leader_id));
            }
            let first = topic.partitions.first();
            let info = TopicInfo {
                id: topic.topic_id,
                partitions: topic.partitions.len() as i32,
                replicas: first.map_or(0, |it| it.replica_nodes.len()),
            };
            topics.insert(name, info);
        }
        Ok(topics)
    }

    pub(super) async fn call_controller<R: Request>(&self, request: &R) -> Result<R::Response> {
        Ok(self.cluster.controller().await?.call(request).await?)
    }

    pub(super) async fn coordinator(&self, group: &Str) -> Result<Handle> {
        let known = self.coordinator.lock().clone();
        if let Some((_, handle)) = known.filter(|it| it.0 == *group && !it.1.is_closed()) {
            return Ok(handle);
        }
        let handle = self
            .cluster
            .coordinator(CoordinatorKind::Group, group)
            .await?;
        *self.coordinator.lock() = Some((group.clone(), handle.clone()));
        Ok(handle)
    }

    pub(super) fn leader(&self, key: &Key) -> Result<NodeId> {
        let leader = self.leaders.lock().get(key).and_then(|it| it.known());
        leader.ok_or_else(|| {
            AdminError::Retriable(format!("{} has no leader on {}", label(key), self.name))
        })
    }

    pub(super) fn by_leader<'a, T>(
        &self,
        items: impl IntoIterator<Item = (&'a Key, T)>,
    ) -> Result<BTreeMap<NodeId, Vec<(&'a Key, T)>>> {
        let mut leaders: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for (key, item) in items {
            let of_leader = leaders.entry(self.leader(key)?).or_default();
            of_leader.push((key, item));
        }
        Ok(leaders)
    }

    /// One offset for each key, in their order.
    pub(super) async fn offsets(&self, keys: &[Key], bound: Bound) -> Result<Vec<i64>> {
        self.retrying(|| self.list_offsets(keys, bound)).await
    }

    pub(super) async fn list_offsets(&self, keys: &[Key], bound: Bound) -> Result<Vec<i64>> {
        use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
        let partition = |key: &Key| ListOffsetsPartition {
            partition_index: key.1,
            timestamp: if bound == Bound::LogStart { -2 } else { -1 },
            ..Default::default()
        };
        let leaders = self.by_leader(keys.iter().zip(keys.iter().map(partition)))?;
        let mut found = BTreeMap::new();
        for (leader, partitions) in leaders {
            let topics = by_topic(partitions).map(|(name, partitions)| ListOffsetsTopic {
                name,
                partitions,
                ..Default::default()
            });
            let request = m::ListOffsetsRequest {
                replica_id: if bound == Bound::LogEnd {
                    DEBUGGING_REPLICA_ID
                } else {
                    -1
                },
                isolation_level: i8::from(bound == Bound::LastStable),
                topics: topics.collect(),
                ..Default::default()
            };
            for topic in self.cluster.call_broker(leader, &request).await?.topics {
                for it in topic.partitions {
                    let key = (topic.name.clone(), it.partition_index);
                    self.check(it.error_code, None, || {
                        format!("list the offsets of {}", label(&key))
                    })?;
                    found.insert(key, it.offset);
                }
            }
        }
        let offset = |key| found.get(key).copied().filter(|it| *it >= 0);
        keys.iter()
            .map(|key| offset(key).ok_or_else(|| self.omitted(key)))
            .collect()
    }

    /// For each leader epoch, the latest one at or below it and its end offset, if there is one.
    pub(super) async fn epoch_ends(
        &self,
        epochs: &BTreeMap<Key, i32>,
    ) -> Result<BTreeMap<Key, (i32, i64)>> {
        self.retrying(|| self.ask_epoch_ends(epochs)).await
    }

    async fn ask_epoch_ends(
        &self,
        epochs: &BTreeMap<Key, i32>,
    ) -> Result<BTreeMap<Key, (i32, i64)>> {
        use m::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
        let mut found = BTreeMap::new();
        for (leader, epochs) in self.by_leader(epochs)? {
            let partitions = epochs.into_iter().map(|(key, epoch)| {
                let partition = OffsetForLeaderPartition {
                    partition: key.1,
                    leader_epoch: *epoch,
                    ..Default::default()
                };
                (key, partition)
            });
            let topics = by_topic(partitions).map(|(topic, partitions)| OffsetForLeaderTopic {
                topic,
                partitions,
                ..Default::default()
            });
            let request = m::OffsetForLeaderEpochRequest {
                replica_id: -1,
                topics: topics.collect(),
                ..Default::default()
            };
            for topic in self.cluster.call_broker(leader, &request).await?.topics {
                for it in topic.partitions {
                    let key = (topic.topic.detach(), it.partition);
                    self.check(it.error_code, None, || {
                        format!("read the leader epochs of {}", label(&key))
                    })?;
                    if it.leader_epoch >= 0 && it.end_offset >= 0 {
                        found.insert(key, (it.leader_epoch, it.end_offset));
                    }
                }
            }
        }
        Ok(found)
    }
}
