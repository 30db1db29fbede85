//! Requests to the partition leaders of one cluster, retried across leader changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_client::{Backoff, Cluster, CoordinatorKind, Handle, MetadataTopics, text_cut};
use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;
use tarn_wire::messages as m;
use tarn_wire::{ErrorCode, Records, Str, Uuid, VersionRange};

use super::batches::{self, Batch};
use crate::error::AdminError;

pub(super) type Result<T> = std::result::Result<T, AdminError>;
/// A topic and a partition.
pub(super) type Key = (Str, i32);

/// The size of a fetch response, unless its first batch is larger.
const FETCH_BYTES: i32 = 2 << 20;
const PRODUCE_TIMEOUT_MS: i32 = 15_000;
/// Later versions identify topics by ID.
const FETCH_VERSIONS: VersionRange = VersionRange::new(4..=12);
const PRODUCE_VERSIONS: VersionRange = VersionRange::new(3..=12);
const READ_COMMITTED: i8 = 1;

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
}

pub(super) struct Read {
    pub(super) key: Key,
    pub(super) offset: i64,
    pub(super) max_bytes: i32,
}

#[derive(Default)]
pub(super) struct Fetched {
    pub(super) batches: Vec<Batch>,
    /// The producer ID and the first offset of the aborted transactions that overlap the batches.
    pub(super) aborted: Vec<(i64, i64)>,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
    /// The log start offset, if the requested offset is below it. Nothing else is set then.
    pub(super) deleted_to: Option<i64>,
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

    async fn metadata(&self) -> Result<BTreeMap<Str, TopicInfo>> {
        let names = MetadataTopics::Names(self.topics.clone());
        let mut topics = BTreeMap::new();
        for topic in self.cluster.metadata(&names).await?.topics {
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

    fn leader(&self, key: &Key) -> Result<NodeId> {
        let leader = self.leaders.lock().get(key).and_then(|it| it.known());
        leader.ok_or_else(|| {
            AdminError::Retriable(format!("{} has no leader on {}", label(key), self.name))
        })
    }

    fn by_leader<'a, T>(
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

    async fn list_offsets(&self, keys: &[Key], bound: Bound) -> Result<Vec<i64>> {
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
                replica_id: -1,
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

    /// One read_committed fetch from the leader of the first read. Returns a result for each read
    /// that this broker leads, with its index. Only the first is sure to get a batch.
    pub(super) async fn fetch(&self, reads: &[Read]) -> Result<Vec<(usize, Fetched)>> {
        self.retrying(|| self.fetch_once(reads)).await
    }

    /// As [`Brokers::fetch`], for one partition.
    pub(super) async fn read(&self, key: &Key, offset: i64, max_bytes: i32) -> Result<Fetched> {
        let read = Read {
            key: key.clone(),
            offset,
            max_bytes,
        };
        let fetched = self.fetch(&[read]).await?.pop();
        Ok(fetched.ok_or_else(|| self.omitted(key))?.1)
    }

    async fn fetch_once(&self, reads: &[Read]) -> Result<Vec<(usize, Fetched)>> {
        let Some(first) = reads.first() else {
            return Ok(Vec::new());
        };
        let leader = self.leader(&first.key)?;
        let mut led = Vec::from_iter(0..reads.len());
        led.retain(|index| self.leader(&reads[*index].key).is_ok_and(|it| it == leader));
        let request = fetch_request(reads, &led);
        let broker = self.cluster.broker(leader).await?;
        let response = broker.call_within(&request, FETCH_VERSIONS).await?;
        self.check(response.error_code, None, || "fetch".into())?;
        let mut found = BTreeMap::new();
        for topic in response.responses {
            for it in topic.partitions {
                found.insert((topic.topic.clone(), it.partition_index), it);
            }
        }
        let mut results = Vec::new();
        for index in led {
            let read = &reads[index];
            let data = found.remove(&read.key);
            let data = data.ok_or_else(|| self.omitted(&read.key))?;
            results.push((index, self.fetched(read, data).await?));
        }
        Ok(results)
    }

    async fn fetched(
        &self,
        read: &Read,
        data: m::fetch_response::PartitionData,
    ) -> Result<Fetched> {
        let (name, partition, offset) = (self.name, label(&read.key), read.offset);
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE.0 {
            let keys = std::slice::from_ref(&read.key);
            let log_start = self.list_offsets(keys, Bound::LogStart).await?[0];
            if offset >= log_start {
                return Err(AdminError::Differs(format!(
                    "{name} has lost records: {partition} ends before offset {offset}. Run the \
                     command again"
                )));
            }
            return Ok(Fetched {
                deleted_to: Some(log_start),
                ..Fetched::default()
            });
        }
        self.check(data.error_code, None, || format!("read {partition}"))?;
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = Vec::from_iter(aborted.map(|it| (it.producer_id, it.first_offset)));
        let bytes = match data.records {
            Some(Records::Bytes(bytes)) => bytes,
            _ => Bytes::new(),
        };
        let mut batches = batches::parse(&bytes, &aborted).map_err(|error| {
            AdminError::Failed(format!("Cannot read {partition} on {name}: {error}"))
        })?;
        batches.retain(|it| it.header.next_offset() > offset);
        Ok(Fetched {
            batches,
            aborted,
            last_stable: data.last_stable_offset,
            high_watermark: data.high_watermark,
            deleted_to: None,
        })
    }

    /// Sends one batch to each partition with acks=all. Does not retry.
    pub(super) async fn produce(&self, batches: &BTreeMap<Key, Bytes>) -> Result<()> {
        let mut requests = Vec::new();
        for (leader, batches) in self.by_leader(batches)? {
            requests.push(self.produce_at(leader, produce_request(batches)));
        }
        join_all(requests).await.into_iter().collect()
    }

    async fn produce_at(&self, leader: NodeId, request: m::ProduceRequest) -> Result<()> {
        let broker = self.cluster.broker(leader).await?;
        let response = broker.call_within(&request, PRODUCE_VERSIONS).await?;
        for topic in response.responses {
            for it in topic.partition_responses {
                let what = || format!("produce to {}-{}", topic.name, it.index);
                let outcome = self.check(it.error_code, it.error_message.as_ref(), what);
                outcome.map_err(|error| explain(ErrorCode(it.error_code), error))?;
            }
        }
        Ok(())
    }
}

fn explain(code: ErrorCode, error: AdminError) -> AdminError {
    let remedy = match code {
        // A request of an earlier run has arrived first. Reading back finds its records.
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
            return error.into_retriable();
        }
        ErrorCode::MESSAGE_TOO_LARGE => "Raise max.message.bytes of the topic",
        ErrorCode::INVALID_TIMESTAMP => "Raise the topic's message.timestamp.*.max.ms limits",
        _ => return error,
    };
    AdminError::Precondition(format!("{error}\n{remedy} and run the command again"))
}

/// Keeps the order of the reads, in which the broker fills the response.
fn fetch_request(reads: &[Read], indexes: &[usize]) -> m::FetchRequest {
    use m::fetch_request::{FetchPartition, FetchTopic};
    let partition = |index: &usize| FetchPartition {
        partition: reads[*index].key.1,
        fetch_offset: reads[*index].offset,
        partition_max_bytes: reads[*index].max_bytes,
        ..Default::default()
    };
    let topics = indexes.chunk_by(|a, b| reads[*a].key.0 == reads[*b].key.0);
    let topics = topics.map(|indexes| FetchTopic {
        topic: reads[indexes[0]].key.0.clone(),
        partitions: indexes.iter().map(partition).collect(),
        ..Default::default()
    });
    m::FetchRequest {
        max_bytes: FETCH_BYTES,
        isolation_level: READ_COMMITTED,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn produce_request(batches: Vec<(&Key, &Bytes)>) -> m::ProduceRequest {
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    let partitions = batches.into_iter().map(|(key, batch)| {
        let data = PartitionProduceData {
            index: key.1,
            records: Some(Records::Bytes(batch.clone())),
            ..Default::default()
        };
        (key, data)
    });
    let topics = by_topic(partitions).map(|(name, partition_data)| TopicProduceData {
        name,
        partition_data,
        ..Default::default()
    });
    m::ProduceRequest {
        acks: -1,
        timeout_ms: PRODUCE_TIMEOUT_MS,
        topic_data: topics.collect(),
        ..Default::default()
    }
}
