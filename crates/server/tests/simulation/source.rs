//! The cluster that is mirrored, and the data plane of each broker: what passes between a source
//! and a partition. The appends and cuts are the product's; its connections to a source, and how
//! it asks there, are not here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_metadata::QuotaKey;
use tarn_mirror::config::SourceSettings;
use tarn_mirror::partition::{FailureKind, MirrorPartition};
use tarn_mirror::seam::groups::{GroupConfigQuery, SourceGroupConfigs};
use tarn_mirror::seam::{
    DataPlane, FetchEvents, FetchFailure, FetchProgress, PartitionAssignment, PersistIntent,
    PrepareOutcome, PrepareRequest, Reachability, Source, SourceAcls, SourceEntries, SourceError,
    SourceMirror, SourcePartition, SourceTopic, SourceTopicConfigs, TopicAnswer,
};
use tarn_records::BatchBuilder;
use tarn_replica::{Partition, ReplicaManager};
use tarn_types::{BoxFuture, LeaderEpoch, NodeId, TimeMs, TopicIdPartition};
use tarn_wire::{Str, Uuid};
use tokio::task::JoinHandle;

use crate::metadata::TIME;

/// Pause between two Fetches of a partition.
const FETCH_EVERY: Duration = Duration::from_millis(60);
/// Batches in one answer.
const BATCHES_MAX: usize = 5;

/// A batch at the source.
#[derive(Clone, Debug)]
pub(crate) struct SourceBatch {
    pub(crate) offset: i64,
    pub(crate) next_offset: i64,
    epoch: i32,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SourceLog {
    pub(crate) epoch: i32,
    pub(crate) batches: Vec<SourceBatch>,
}

impl SourceLog {
    fn end(&self) -> i64 {
        self.batches.last().map_or(0, |last| last.next_offset)
    }
}

#[derive(Debug, Default)]
pub(crate) struct SourceState {
    pub(crate) topics: BTreeMap<Str, (Uuid, Vec<SourceLog>)>,
    pub(crate) is_down: bool,
}

/// Shared by all brokers, each of which reaches it or not.
#[derive(Debug, Default)]
pub(crate) struct SourceCluster(pub(crate) Mutex<SourceState>);

impl SourceCluster {
    pub(crate) fn create(&self, name: &str, partitions: usize) {
        let logs = vec![SourceLog::default(); partitions];
        let topic = (Uuid::random(), logs);
        self.0.lock().topics.insert(Str::from(name), topic);
    }

    /// A producer writes there.
    pub(crate) fn produce(&self, topic: &str, partition: usize, values: &[u64], elects: bool) {
        let mut state = self.0.lock();
        let Some((_, logs)) = state.topics.get_mut(topic) else {
            return;
        };
        let count = logs.len();
        let log = &mut logs[partition % count];
        log.epoch += i32::from(elects);
        let offset = log.end();
        let mut builder = BatchBuilder::new()
            .base_offset(offset)
            .leader_epoch(log.epoch);
        for value in values {
            builder.add(TIME, None, Some(&value.to_be_bytes()), &[]);
        }
        log.batches.push(SourceBatch {
            offset,
            next_offset: offset + values.len() as i64,
            epoch: log.epoch,
            bytes: builder.build().expect("builds"),
        });
    }

    pub(crate) fn log(&self, topic: &str, partition: i32) -> SourceLog {
        self.0.lock().topics[topic].1[partition as usize].clone()
    }

    pub(crate) fn end(&self, topic: &str, partition: i32) -> i64 {
        self.0.lock().topics[topic].1[partition as usize].end()
    }

    fn ask<T>(&self, answer: impl FnOnce(&SourceState) -> T) -> Result<T, SourceError> {
        let state = self.0.lock();
        match state.is_down {
            true => Err(SourceError::Unreachable("the source is down".to_owned())),
            false => Ok(answer(&state)),
        }
    }

    /// Batches from an offset on.
    fn fetch(
        &self,
        partition: &MirrorPartition,
        offset: i64,
    ) -> Result<Vec<SourceBatch>, SourceError> {
        self.ask(|state| {
            let logs = state.topics.get(&partition.topic).map(|(_, logs)| logs);
            let log = logs.and_then(|logs| logs.get(partition.partition as usize));
            let batches = log.into_iter().flat_map(|log| &log.batches);
            let wanted = batches.filter(|batch| batch.offset >= offset);
            wanted.take(BATCHES_MAX).cloned().collect()
        })
    }
}

fn told(name: &Str, (id, logs): &(Uuid, Vec<SourceLog>)) -> SourceTopic {
    let partition = |(index, log): (usize, &SourceLog)| SourcePartition {
        partition: index as i32,
        leader: NodeId(9),
        leader_epoch: Some(LeaderEpoch(log.epoch)),
    };
    SourceTopic {
        replication_factor: 1,
        name: name.clone(),
        id: Some(*id),
        partitions: logs.iter().enumerate().map(partition).collect(),
    }
}

fn now<'a, T: Send + 'a>(value: T) -> BoxFuture<'a, T> {
    Box::pin(std::future::ready(value))
}

/// The way of one broker to the source.
struct Way(Arc<SourceCluster>);

impl Source for Way {
    fn cluster(&self) -> BoxFuture<'_, Result<tarn_mirror::seam::SourceCluster, SourceError>> {
        now(self.0.ask(|_| tarn_mirror::seam::SourceCluster {
            cluster_id: Some(Str::from_static("source")),
            brokers: 1,
            has_topic_ids: true,
        }))
    }

    fn all_topics(&self) -> BoxFuture<'_, Result<Vec<SourceTopic>, SourceError>> {
        let all = |state: &SourceState| state.topics.iter().map(|(n, t)| told(n, t)).collect();
        now(self.0.ask(all))
    }

    fn topics(&self, names: Vec<Str>) -> BoxFuture<'_, Result<Vec<TopicAnswer>, SourceError>> {
        now(self.0.ask(|state| {
            let answer = |name: &Str| match state.topics.get(name) {
                Some(topic) => TopicAnswer::Present(told(name, topic)),
                None => TopicAnswer::Absent,
            };
            names.iter().map(answer).collect()
        }))
    }

    fn topic_configs(
        &self,
        names: Vec<Str>,
    ) -> BoxFuture<'_, Result<Vec<SourceTopicConfigs>, SourceError>> {
        now(self.0.ask(|_| {
            let answer = |name: Str| SourceTopicConfigs {
                name,
                entries: Ok(SourceEntries::default()),
            };
            names.into_iter().map(answer).collect()
        }))
    }

    fn quotas(&self) -> BoxFuture<'_, Result<BTreeMap<QuotaKey, f64>, SourceError>> {
        now(self.0.ask(|_| BTreeMap::new()))
    }

    fn group_configs(
        &self,
        _: GroupConfigQuery,
    ) -> BoxFuture<'_, Result<SourceGroupConfigs, SourceError>> {
        now(self.0.ask(|_| SourceGroupConfigs::default()))
    }

    fn acls(&self) -> BoxFuture<'_, Result<SourceAcls, SourceError>> {
        now(self.0.ask(|_| SourceAcls::default()))
    }

    fn mirrors_from(&self, _: Str) -> BoxFuture<'_, Result<Vec<SourceMirror>, SourceError>> {
        now(self.0.ask(|_| Vec::new()))
    }

    fn reachability(&self) -> Reachability {
        match self.0.0.lock().is_down {
            true => Reachability::Unreachable {
                since_ms: TIME,
                reason: Str::from_static("the source is down"),
                fault: tarn_client::ConnectFault::NoResponse,
            },
            false => Reachability::Reachable,
        }
    }
}

/// The data plane of one broker.
pub(crate) struct Plane {
    replicas: Arc<ReplicaManager>,
    source: Arc<SourceCluster>,
    /// Whom it reports to, as long as the process lives.
    events: Mutex<Option<Arc<dyn FetchEvents>>>,
    fetching: Mutex<BTreeMap<TopicIdPartition, (PartitionAssignment, JoinHandle<()>)>>,
}

impl Plane {
    pub(crate) fn new(replicas: Arc<ReplicaManager>, source: Arc<SourceCluster>) -> Arc<Plane> {
        Arc::new(Plane {
            replicas,
            source,
            events: Mutex::default(),
            fetching: Mutex::default(),
        })
    }

    pub(crate) fn bind(&self, events: Arc<dyn FetchEvents>) {
        *self.events.lock() = Some(events);
    }

    /// Ends with its process.
    pub(crate) async fn end(&self) {
        *self.events.lock() = None;
        let fetching = std::mem::take(&mut *self.fetching.lock());
        for (_, task) in fetching.into_values() {
            task.abort();
            let _ = task.await;
        }
    }
}

/// Copies a partition until something is wrong.
async fn copy(
    replicas: Arc<ReplicaManager>,
    source: Arc<SourceCluster>,
    events: Arc<dyn FetchEvents>,
    assignment: PartitionAssignment,
) {
    let name = &assignment.partition;
    loop {
        tokio::time::sleep(FETCH_EVERY).await;
        let Ok(partition) = replicas.partition_by_id(&name.topic_id, name.partition) else {
            continue;
        };
        let end = partition.log().log_end_offset();
        let Ok(batches) = source.fetch(name, end) else {
            continue;
        };
        if let Err(error) = take(&partition, &events, name, end, &batches).await {
            let failure = FetchFailure {
                kind: FailureKind::Limited,
                text: error,
            };
            return events.failed(name, failure);
        }
    }
}

async fn take(
    partition: &Arc<Partition>,
    events: &Arc<dyn FetchEvents>,
    name: &MirrorPartition,
    end: i64,
    batches: &[SourceBatch],
) -> Result<(), String> {
    let Some(newest) = batches.last() else {
        return Ok(());
    };
    assert_eq!(
        batches[0].offset, end,
        "{name} has a gap, or a part of a batch"
    );
    let newest = LeaderEpoch(newest.epoch);
    if newest > partition.leader_epoch() {
        events.raise_epoch(name, newest).await?;
    }
    let mut append = match partition.mirror_append(end, TimeMs(TIME)) {
        Ok(append) => append,
        // The leadership, or the state, has changed: somebody will say so.
        Err(_) => return Ok(()),
    };
    for batch in batches {
        if append.push(&batch.bytes).is_err() {
            return Ok(());
        }
    }
    append
        .finish()
        .map(|_| ())
        .map_err(|error| error.to_string())
}

impl DataPlane for Plane {
    fn configure(&self, _: SourceSettings) -> Arc<dyn Source> {
        Arc::new(Way(self.source.clone()))
    }

    fn probe(&self, _: SourceSettings) -> Arc<dyn Source> {
        Arc::new(Way(self.source.clone()))
    }

    fn forget_mirror(&self, _: Str) -> BoxFuture<'static, ()> {
        let fetching = std::mem::take(&mut *self.fetching.lock());
        Box::pin(async {
            for (_, task) in fetching.into_values() {
                task.abort();
                let _ = task.await;
            }
        })
    }

    fn add_partition(&self, assignment: PartitionAssignment) {
        let Some(events) = self.events.lock().clone() else {
            return;
        };
        let mut fetching = self.fetching.lock();
        let key = assignment.partition.key();
        if let Some((before, task)) = fetching.get(&key) {
            if *before == assignment && !task.is_finished() {
                return;
            }
            task.abort();
        }
        let work = copy(
            self.replicas.clone(),
            self.source.clone(),
            events,
            assignment.clone(),
        );
        fetching.insert(key, (assignment, tokio::spawn(work)));
    }

    fn remove_partition<'a>(&'a self, partition: &'a MirrorPartition) -> BoxFuture<'a, ()> {
        let removed = self.fetching.lock().remove(&partition.key());
        Box::pin(async {
            if let Some((_, task)) = removed {
                task.abort();
                let _ = task.await;
            }
        })
    }

    fn prepare(
        &self,
        request: PrepareRequest,
        intent: PersistIntent,
    ) -> BoxFuture<'static, PrepareOutcome> {
        let (replicas, source) = (self.replicas.clone(), self.source.clone());
        Box::pin(async move {
            let prepared = prepare(&replicas, &source, request, intent).await;
            prepared.unwrap_or_else(|reason| PrepareOutcome::Retry { reason })
        })
    }

    fn progress(&self, _: &MirrorPartition) -> Option<FetchProgress> {
        None
    }

    /// `progress` keeps nothing.
    fn forget_partition(&self, _: &MirrorPartition) {}

    /// Its fetchers read the source's logs without asking who leads them.
    fn source_metadata(&self, _: &Str, _: &[SourceTopic]) {}
}

/// Cuts what the source does not have.
async fn prepare(
    replicas: &ReplicaManager,
    source: &SourceCluster,
    request: PrepareRequest,
    intent: PersistIntent,
) -> Result<PrepareOutcome, String> {
    let name = &request.assignment.partition;
    let partition = replicas
        .partition_by_id(&name.topic_id, name.partition)
        .map_err(|error| error.to_string())?;
    let end = partition.log().log_end_offset();
    let offset = match request.pending_truncation {
        Some(offset) => offset,
        None => {
            let theirs = source.ask(|state| {
                let logs = state.topics.get(&name.topic).map(|(_, logs)| logs.clone());
                logs.and_then(|logs| logs.into_iter().nth(name.partition as usize))
            });
            let theirs = theirs
                .map_err(|error| error.to_string())?
                .unwrap_or_default();
            let ours = crate::history::content(&partition, 0, end);
            let same = ours
                .iter()
                .zip(&theirs.batches)
                .take_while(|((_, ours), theirs)| {
                    *ours == crate::history::Batch::new(&theirs.bytes, theirs.next_offset)
                });
            let offset = same.last().map_or(0, |(_, theirs)| theirs.next_offset);
            if offset < end {
                intent(offset).await?;
            }
            offset
        }
    };
    if offset >= end {
        return Ok(PrepareOutcome::Ready { truncated_to: None });
    }
    let cut = partition
        .mirror_truncate_to(offset)
        .map_err(|error| error.to_string())?;
    Ok(PrepareOutcome::Ready {
        truncated_to: Some(cut),
    })
}
