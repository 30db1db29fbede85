//! The copy loop. Partitions are divided among lanes, each a task with its own connections.
//!
//! A lane fetches from Tarn and then, batch by batch, stores its intent, produces and reads back.
//! The sequence number of a batch counts the records before it, so Kafka appends a batch only at
//! its place, whichever run sends it. Kafka may forget the producer of old records at any time, so
//! a batch is also sent only when everything that Kafka has appended has been read back.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tarn_client::{Read, Retention};
use tarn_wire::Str;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinSet;

use super::batches::{Outgoing, pack};
use super::checkpoint::Position;
use super::fence::Fence;
use super::partition::{Partition, SCAN_BYTES};
use crate::brokers::{Brokers, Key, Offsets, Result, Retry, label};
use crate::error::AdminError;
use crate::events::Progress;

/// Each lane holds a few fetch responses at most, so this bounds the memory.
const LANES: usize = 6;
/// Partitions in one fetch.
const FETCH_PARTITIONS: usize = 64;

/// The progress bar, which counts offsets of Tarn.
pub(super) struct Meter {
    pub(super) progress: Progress,
    pub(super) done: AtomicU64,
}

pub(super) struct Lane {
    pub(super) tarn: Brokers,
    pub(super) kafka: Brokers,
    /// The group that holds the checkpoints.
    group: Str,
    fence: Arc<Fence>,
    pub(super) partitions: Vec<Partition>,
}

/// What one fetch has returned for the partition at `index`.
struct Work {
    index: usize,
    batches: VecDeque<Outgoing>,
    /// The position after everything that was fetched, including markers and aborted records.
    end: Position,
}

pub(super) struct Lanes(Vec<Arc<Mutex<Lane>>>);

impl Lanes {
    pub(super) fn new(
        mut partitions: Vec<Partition>,
        tarn: &Brokers,
        kafka: &Brokers,
        group: &Str,
        fence: &Arc<Fence>,
    ) -> Lanes {
        let mut lanes = Vec::from_iter((0..LANES).map(|_| Lane {
            tarn: tarn.with_own_connections(),
            kafka: kafka.with_own_connections(),
            group: group.clone(),
            fence: fence.clone(),
            partitions: Vec::new(),
        }));
        partitions.sort_by_key(|it| it.state.next.offset - it.end);
        // Every connection keeps a buffer, so a lane uses as few of Kafka's brokers as it can.
        let mut by_leader: BTreeMap<_, Vec<Partition>> = BTreeMap::new();
        for it in partitions {
            let leader = kafka.leader(&it.key).ok();
            by_leader.entry(leader).or_default().push(it);
        }
        let each = LANES.div_ceil(by_leader.len().max(1));
        for (leader, led) in by_leader.into_values().enumerate() {
            for (index, partition) in led.into_iter().enumerate() {
                let lane = (leader * each + index % each) % LANES;
                lanes[lane].partitions.push(partition);
            }
        }
        lanes.retain(|it| !it.partitions.is_empty());
        for lane in &mut lanes {
            lane.partitions.sort_by(|a, b| a.key.cmp(&b.key));
        }
        Lanes(lanes.into_iter().map(Mutex::new).map(Arc::new).collect())
    }

    /// Runs `step` on all lanes in parallel. The first error stops the others.
    pub(super) async fn each<T: Send + 'static, F>(
        &self,
        step: impl Fn(OwnedMutexGuard<Lane>) -> F,
    ) -> Result<Vec<T>>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let (mut tasks, mut results) = (JoinSet::new(), Vec::new());
        for lane in &self.0 {
            tasks.spawn(step(lane.clone().lock_owned().await));
        }
        while let Some(result) = tasks.join_next().await {
            results.push(result.map_err(AdminError::failed)??);
        }
        Ok(results)
    }

    /// Fails if another producer has written to Kafka since the survey.
    pub(super) async fn check_only_writer(&self) -> Result<()> {
        let check = self.each(|mut lane| async move {
            lane.read_new().await?;
            lane.check_only_writer()
        });
        check.await.map(drop)
    }

    /// Stores the checkpoints of all partitions.
    pub(super) async fn save(&self) -> Result<()> {
        let save = self.each(|lane| async move {
            let checkpoint = |it: &Partition| (it.key.clone(), it.state.to_commit());
            lane.store(&lane.partitions.iter().map(checkpoint).collect())
                .await
        });
        save.await.map(drop)
    }

    /// Applies `see` to every partition.
    pub(super) async fn map<T>(
        &self,
        mut see: impl FnMut(&mut Partition) -> T,
    ) -> BTreeMap<Key, T> {
        let mut results = BTreeMap::new();
        for lane in &self.0 {
            for partition in &mut lane.lock().await.partitions {
                results.insert(partition.key.clone(), see(partition));
            }
        }
        results
    }
}

impl Lane {
    pub(super) fn keys(&self) -> Vec<Key> {
        self.partitions.iter().map(|it| it.key.clone()).collect()
    }

    /// Reads what Kafka has appended to any partition.
    pub(super) async fn read_new(&mut self) -> Result<()> {
        let ends = self.kafka.replicated_ends(&self.keys()).await?;
        let mut moved = Vec::from_iter(0..ends.len());
        moved.retain(|index| ends[*index] != self.partitions[*index].state.kafka_next.get());
        self.read_back(moved).await
    }

    pub(super) fn check_only_writer(&self) -> Result<()> {
        let mut partitions = self.partitions.iter();
        partitions.try_for_each(Partition::check_only_writer)
    }

    /// Reads these partitions on Kafka up to the end that each has now.
    pub(super) async fn read_back(&mut self, indexes: Vec<usize>) -> Result<()> {
        let mut ends = BTreeMap::from_iter(indexes.into_iter().map(|index| (index, None)));
        let mut retry = Retry::new(self.kafka.retry_limit);
        while !ends.is_empty() {
            let asked = Vec::from_iter(ends.keys().copied().take(FETCH_PARTITIONS));
            let reads = Vec::from_iter(asked.iter().map(|index| Read {
                key: self.partitions[*index].key.clone(),
                offset: self.partitions[*index].state.kafka_next.get(),
                max_bytes: SCAN_BYTES,
            }));
            let mut has_advanced = false;
            for (at, fetched) in self.kafka.fetch(&reads).await? {
                let (partition, end) = (&mut self.partitions[asked[at]], ends.entry(asked[at]));
                let has_more =
                    partition.read_back(fetched, end.or_default(), (&self.tarn, &self.kafka));
                let has_more = has_more.await?;
                has_advanced |= !has_more || partition.state.kafka_next.get() > reads[at].offset;
                if !has_more {
                    ends.remove(&asked[at]);
                }
            }
            match has_advanced {
                true => retry = Retry::new(self.kafka.retry_limit),
                false => retry.after(no_records(&self.kafka, &reads[0])).await?,
            }
        }
        Ok(())
    }

    /// Reads back what Kafka's leaders have appended to these partitions, once it is replicated.
    /// That shows the outcome of a request that got no response.
    async fn settle(&mut self, indexes: Vec<usize>) -> Result<()> {
        let keys = Vec::from_iter(indexes.iter().map(|at| self.partitions[*at].key.clone()));
        self.kafka.replicated_ends(&keys).await?;
        self.read_back(indexes).await?;
        self.check_only_writer()
    }

    /// Copies each partition up to its `end`.
    pub(super) async fn copy(&mut self, meter: &Meter) -> Result<()> {
        let mut retry = Retry::new(self.kafka.retry_limit);
        let mut in_doubt = Vec::from_iter(0..self.partitions.len());
        in_doubt.retain(|index| self.partitions[*index].state.intent.is_some());
        self.settle(in_doubt).await?;
        loop {
            let behind = (0..self.partitions.len()).filter(|it| self.partitions[*it].is_behind());
            let behind = Vec::from_iter(behind.take(FETCH_PARTITIONS));
            if behind.is_empty() {
                return Ok(());
            }
            let before = self.sum_of_offsets(&behind);
            match self.round(&behind).await {
                Ok(()) => retry = Retry::new(self.kafka.retry_limit),
                Err(error) => {
                    retry.after(error).await?;
                    self.kafka.refresh().await;
                    self.settle(behind.clone()).await?;
                }
            }
            let advance = self.sum_of_offsets(&behind).wrapping_sub(before);
            let done = meter.done.fetch_add(advance, Ordering::Relaxed);
            meter.progress.set(done + advance);
        }
    }

    fn sum_of_offsets(&self, indexes: &[usize]) -> u64 {
        let offsets = indexes
            .iter()
            .map(|it| &self.partitions[*it])
            .map(|it| it.used_offsets(0..it.state.next.offset));
        offsets.fold(0, u64::wrapping_add_signed)
    }

    /// Copies what one fetch returns.
    async fn round(&mut self, behind: &[usize]) -> Result<()> {
        let mut work = self.fetch(behind).await?;
        loop {
            for done in work.extract_if(.., |it| it.batches.is_empty()) {
                self.partitions[done.index].state.next = done.end;
            }
            if work.is_empty() {
                return Ok(());
            }
            let (mut batches, mut intents) = (BTreeMap::new(), Offsets::new());
            let mut expected = BTreeMap::new();
            for it in &mut work {
                let partition = &mut self.partitions[it.index];
                if let Some(Outgoing { bytes, intent }) = it.batches.pop_front() {
                    partition.state.intent = Some(intent);
                    intents.insert(partition.key.clone(), partition.state.to_commit());
                    batches.insert(partition.key.clone(), bytes);
                    expected.insert(it.index, intent.end);
                }
            }
            self.store(&intents).await?;
            self.produce(&batches).await?;
            drop(batches);
            self.read_back(expected.keys().copied().collect()).await?;
            for (index, end) in expected {
                let partition = &self.partitions[index];
                partition.check_only_writer()?;
                if partition.state.next != end {
                    return Err(AdminError::Retriable(format!(
                        "{} on Kafka does not end with the batch that was acknowledged",
                        label(&partition.key)
                    )));
                }
            }
        }
    }

    async fn fetch(&mut self, behind: &[usize]) -> Result<Vec<Work>> {
        let reads = Vec::from_iter(behind.iter().map(|index| Read {
            key: self.partitions[*index].key.clone(),
            offset: self.partitions[*index].state.next.offset,
            max_bytes: self.partitions[*index].rules.fetch_bytes(),
        }));
        let mut work = Vec::new();
        for (at, mut fetched) in self.tarn.fetch(&reads).await? {
            let (index, from) = (behind[at], reads[at].offset);
            let partition = &mut self.partitions[index];
            partition.hide_mirrored(&mut fetched.batches);
            let end = match (fetched.deleted_to, fetched.batches.last()) {
                (Some(offset), _) => {
                    partition.state.expired += partition.used_offsets(from..offset);
                    partition.state.next.offset = offset;
                    partition.state.next.epoch = -1;
                    partition.state.next
                }
                (_, Some(last)) => last.end(),
                _ => continue,
            };
            let producer = (partition.state.producer_id, partition.state.sequence);
            let batches = pack(&fetched.batches, from, producer, &partition.rules);
            work.push(Work {
                index,
                batches: batches.map_err(|error| partition.unreadable(error))?,
                end,
            });
        }
        match work.is_empty() {
            true => Err(no_records(&self.tarn, &reads[0])),
            false => Ok(work),
        }
    }

    /// Sends one batch to each partition on Kafka, unless the run is fenced. Does not retry.
    pub(super) async fn produce(&self, batches: &BTreeMap<Key, Bytes>) -> Result<()> {
        self.fence.confirm(&topics_of(batches)).await?;
        self.kafka.produce(batches).await
    }

    /// Stores checkpoints on Tarn, unless the run is fenced.
    async fn store(&self, checkpoints: &Offsets) -> Result<()> {
        self.fence.confirm(&topics_of(checkpoints)).await?;
        self.tarn
            .commit(&self.group, checkpoints, Retention::Unlimited)
            .await
    }
}

pub(super) fn topics_of<T>(partitions: &BTreeMap<Key, T>) -> Vec<Str> {
    let mut topics = Vec::from_iter(partitions.keys().map(|(topic, _)| topic.clone()));
    topics.dedup();
    topics
}

fn no_records(brokers: &Brokers, read: &Read) -> AdminError {
    AdminError::Retriable(format!(
        "{} returned no records of {} at offset {}",
        brokers.name,
        label(&read.key),
        read.offset
    ))
}
