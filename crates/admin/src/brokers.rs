//! One cluster: its leaders and offsets, and the retry of requests across leader changes.

mod configs;
mod ends;
mod groups;
mod logs;
mod reads;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_client::operations::{ResourceError, ResourceResult};
use tarn_client::{
    Backoff, Bound, Cluster, CoordinatorKind, Handle, MetadataTopics, PartitionError, PartitionKey,
    PerPartition, text_cut,
};
use tarn_types::NodeId;
use tarn_wire::{ErrorCode, Str, Uuid};

pub use self::groups::{Group, OffsetKind, Offsets};
pub use self::transactions::OPEN_TRANSACTION_REMEDY;
use crate::error::AdminError;
use crate::overlap::overlap;

/// The result of a request or of a workflow.
pub type Result<T> = std::result::Result<T, AdminError>;
/// A topic name and a partition index.
pub type Key = PartitionKey;

/// A partition as messages name it, such as `orders-0`.
pub fn label((topic, partition): &Key) -> String {
    format!("{topic}-{partition}")
}

/// Limits how long one step is retried.
pub struct Retry {
    limit: Duration,
    failing_since: Option<Instant>,
    backoff: Backoff,
}

impl Retry {
    /// The time limit begins with the first error.
    pub fn new(limit: Duration) -> Retry {
        Retry {
            limit,
            failing_since: None,
            backoff: Backoff::new(Duration::from_millis(50), Duration::from_secs(1)),
        }
    }

    /// Waits before the next attempt, or returns `error` if there is none.
    pub async fn after(&mut self, error: AdminError) -> Result<()> {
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

/// What the metadata says about a topic.
pub struct TopicInfo {
    /// Zero if the cluster has no topic IDs.
    pub id: Uuid,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor of the first partition.
    pub replicas: usize,
}

/// The connections to one cluster, and the leaders of the selected topics.
pub struct Brokers {
    /// What messages call it, such as `Tarn` or `Kafka`.
    pub name: &'static str,
    /// The connections.
    pub cluster: Cluster,
    /// How long a failing request is retried.
    pub retry_limit: Duration,
    topics: Vec<Str>,
    leaders: Arc<Mutex<BTreeMap<Key, NodeId>>>,
    /// By group.
    coordinators: Mutex<BTreeMap<Str, Handle>>,
    refreshing: tokio::sync::Mutex<()>,
    reads: reads::Reads,
}

impl Brokers {
    /// No leader is known until the metadata of `topics` has been read.
    pub fn new(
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
            coordinators: Mutex::default(),
            refreshing: tokio::sync::Mutex::default(),
            reads: reads::Reads::default(),
        }
    }

    /// The same cluster through new connections. A broker serves one request of a connection at a
    /// time.
    pub fn with_own_connections(&self) -> Brokers {
        let cluster = self.cluster.with_own_connections();
        Brokers {
            leaders: self.leaders.clone(),
            ..Brokers::new(self.name, cluster, self.topics.clone(), self.retry_limit)
        }
    }

    /// Turns an error code into an error about `what`, such as `read orders-0`.
    pub fn check(
        &self,
        code: i16,
        text: Option<&Str>,
        what: impl FnOnce() -> String,
    ) -> Result<()> {
        let code = ErrorCode(code);
        if code.is_none() {
            return Ok(());
        }
        let message = text.map(|text| text_cut(text).into());
        Err(self.rejected(&PartitionError { code, message }, &what()))
    }

    /// As [`Brokers::check`], for the result of one resource.
    pub fn accepted<T>(&self, result: ResourceResult<T>, what: &str) -> Result<T> {
        result.map_err(|error| match error {
            ResourceError::Rejected { code, message } => {
                let message = message.map(|text| text_cut(&text).into());
                self.rejected(&PartitionError { code, message }, what)
            }
            ResourceError::Omitted => {
                AdminError::Retriable(format!("Cannot {what} on {}: {error}", self.name))
            }
        })
    }

    /// The error for `code`, with the meaning of the code in place of the broker's message.
    pub fn rejected_with(&self, code: ErrorCode, what: &str) -> AdminError {
        let message = None;
        self.rejected(&PartitionError { code, message }, what)
    }

    fn rejected(&self, error: &PartitionError, what: &str) -> AdminError {
        let (cluster, code) = (self.name, error.code);
        AdminError::Rejected {
            code,
            message: format!("Cannot {what} on {cluster}: {}: {error}", code.name()),
            exception: None,
        }
    }

    /// Takes the result for `key` out of a response. `action` precedes the partition in an error.
    pub fn take<T>(&self, results: &mut PerPartition<T>, key: &Key, action: &str) -> Result<T> {
        let result = results.remove(key).ok_or_else(|| self.omitted(key))?;
        result.map_err(|error| self.rejected(&error, &format!("{action} {}", label(key))))
    }

    /// The retriable error for a response that lacks a requested partition.
    pub fn omitted(&self, key: &Key) -> AdminError {
        AdminError::Retriable(format!("{} did not report {}", self.name, label(key)))
    }

    /// Repeats `step` after a retriable error, with fresh leaders, until the retry limit.
    pub async fn retrying<T, F: Future<Output = Result<T>>>(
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
    pub async fn refresh(&self) {
        self.coordinators.lock().clear();
        // Concurrent requests fail together, and need only one refresh.
        match self.refreshing.try_lock() {
            Ok(_refreshing) => drop(self.metadata().await),
            Err(_) => drop(self.refreshing.lock().await),
        }
    }

    /// The topics that exist.
    pub async fn topics(&self) -> Result<BTreeMap<Str, TopicInfo>> {
        self.retrying(|| self.metadata()).await
    }

    /// As [`Brokers::topics`], without a retry. It also updates the leaders.
    pub async fn metadata(&self) -> Result<BTreeMap<Str, TopicInfo>> {
        self.metadata_of(self.topics.clone()).await
    }

    /// As [`Brokers::metadata`], for only these topics.
    pub async fn metadata_of(&self, topics: Vec<Str>) -> Result<BTreeMap<Str, TopicInfo>> {
        let names = MetadataTopics::Names(topics);
        let response = self.cluster.confirmed_metadata(&names).await?;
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

    pub(crate) async fn coordinator(&self, group: &Str) -> Result<Handle> {
        let known = self.coordinators.lock().get(group).cloned();
        if let Some(handle) = known.filter(|handle| !handle.is_closed()) {
            return Ok(handle);
        }
        let handle = self
            .cluster
            .coordinator(CoordinatorKind::Group, group)
            .await?;
        self.coordinators
            .lock()
            .insert(group.clone(), handle.clone());
        Ok(handle)
    }

    /// The last known leader. A partition without a leader is a retriable error.
    pub fn leader(&self, key: &Key) -> Result<NodeId> {
        let leader = self.leaders.lock().get(key).and_then(|it| it.known());
        leader.ok_or_else(|| {
            AdminError::Retriable(format!("{} has no leader on {}", label(key), self.name))
        })
    }

    /// Groups `items` by the leader of their partition.
    pub fn by_leader<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> &Key,
    ) -> Result<BTreeMap<NodeId, Vec<T>>> {
        let mut leaders: BTreeMap<NodeId, Vec<T>> = BTreeMap::new();
        for item in items {
            leaders
                .entry(self.leader(key(&item))?)
                .or_default()
                .push(item);
        }
        Ok(leaders)
    }

    /// One offset for each key, in their order. The keys must be distinct.
    pub async fn offsets(&self, keys: &[Key], bound: Bound) -> Result<Vec<i64>> {
        self.retrying(|| self.list_offsets(keys, bound)).await
    }

    /// As [`Brokers::offsets`], without a retry.
    pub async fn list_offsets(&self, keys: &[Key], bound: Bound) -> Result<Vec<i64>> {
        let leaders = self.by_leader(keys.to_vec(), |key| key)?;
        let responses = overlap(leaders.into_iter().map(|(leader, keys)| async move {
            let broker = self.cluster.broker(leader).await?;
            Ok(broker.list_offsets(&keys, bound).await?)
        }));
        let mut found = PerPartition::from_iter(responses.await?.into_iter().flatten());
        let offset = |key| self.take(&mut found, key, "list the offsets of");
        keys.iter().map(offset).collect()
    }

    /// For each leader epoch, the latest one at or below it and its end offset, if there is one.
    pub async fn epoch_ends(
        &self,
        epochs: &BTreeMap<Key, i32>,
    ) -> Result<BTreeMap<Key, (i32, i64)>> {
        self.retrying(|| self.ask_epoch_ends(epochs)).await
    }

    async fn ask_epoch_ends(
        &self,
        epochs: &BTreeMap<Key, i32>,
    ) -> Result<BTreeMap<Key, (i32, i64)>> {
        let leaders = self.by_leader(epochs.clone(), |(key, _)| key)?;
        let responses = overlap(leaders.into_iter().map(|(leader, epochs)| async move {
            let broker = self.cluster.broker(leader).await?;
            Ok(broker.epoch_ends(&epochs).await?)
        }));
        let mut found = PerPartition::from_iter(responses.await?.into_iter().flatten());
        let mut ends = BTreeMap::new();
        for key in epochs.keys() {
            if let Some(end) = self.take(&mut found, key, "read the leader epochs of")? {
                ends.insert(key.clone(), end);
            }
        }
        Ok(ends)
    }
}
