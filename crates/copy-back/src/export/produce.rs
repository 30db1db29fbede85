//! Produces exported records to a topic in order, one batch at a time, with acks=all.
//!
//! 1. Find the leaders of the topic, which must exist and must not be compacted.
//! 2. Read the saved records once, and find those that the topic lacks (`replayed.rs`).
//! 3. Collect such records of one truncation into a batch.
//! 4. Stop if the batch could fill a disk of the target, or exceed its size limit (`room.rs`).
//! 5. Send the batch with one sequence number until it is acknowledged, and continue with step 3.
//!
//! No progress is stored. A kill leaves the first records in the topic, and the next export
//! produces the others.
//!
//! Guards M-44.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tarn_admin::{AdminError, Truncation};
use tarn_client::{Cluster, MetadataTopics};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;
use tarn_records::{BatchBuilder, BatchHeader, Header, Record};
use tarn_types::NodeId;
use tarn_wire::{ErrorCode, Str, Uuid};

use super::replayed::{ORIGIN_HEADER, Unreplayed};
use super::room::Room;
use crate::copy::addition::Addition;
use crate::copy::disks::DiskGuard;

/// The upper half of the producer IDs of a replay: "tarp" in ASCII.
const PRODUCER_MARK: i64 = 0x7461_7270;
/// A batch of several records ends before it is larger than about this.
const BATCH_BYTES: usize = 256 << 10;
/// How long one batch of an export is tried.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Producer {
    cluster: Cluster,
    topic: Str,
    leaders: BTreeMap<i32, NodeId>,
    /// As they were at first, so that the records of one partition stay together.
    partitions: i32,
    batch: BatchBuilder,
    disks: DiskGuard,
    room: Room,
    id: i64,
    /// The next sequence number of each partition.
    sequences: BTreeMap<i32, i32>,
    pub(super) pass: Pass,
    pub(super) unreplayed: Unreplayed,
    /// Records that were acknowledged.
    pub(super) produced: usize,
    /// Records that the topic had already.
    pub(super) present: usize,
}

/// What a [`Producer`] does with the records that it gets.
pub(super) enum Pass {
    /// It notes their origins.
    Survey,
    /// It builds the batches, and notes their size for each partition.
    Measure(BTreeMap<i32, Addition>),
    Send,
}

impl Producer {
    /// The topic must exist, and must not be compacted.
    pub(super) async fn open(cluster: Cluster, topic: Str) -> Result<Producer, AdminError> {
        let rejected = |e| AdminError::Failed(format!("Cannot produce to topic {topic}: {e}"));
        let leaders = leaders(&cluster, &topic).await.map_err(rejected)?;
        let keys = Vec::from_iter(leaders.keys().map(|index| (topic.clone(), *index)));
        let disks = DiskGuard::new(cluster.clone(), keys);
        let room = Room::open(cluster.clone(), &topic).await;
        room.check_policy(&topic)?;
        Ok(Producer {
            cluster,
            topic,
            partitions: leaders.len() as i32,
            leaders,
            batch: BatchBuilder::new(),
            disks,
            room,
            id: (PRODUCER_MARK << 32) | i64::from(tarn_records::crc32c(&Uuid::random().0)),
            sequences: BTreeMap::new(),
            pass: Pass::Survey,
            unreplayed: Unreplayed::default(),
            produced: 0,
            present: 0,
        })
    }

    /// Ends the survey with a search of the topic, which needs READ on it.
    pub(super) async fn end_survey(&mut self, next: Pass) -> Result<(), AdminError> {
        self.pass = next;
        self.unreplayed.search(&self.room.target).await
    }

    /// [`Producer::flush`] must follow the last record of a truncation.
    pub(super) async fn send(
        &mut self,
        saved: &Truncation,
        header: &BatchHeader,
        mut record: Record,
    ) -> Result<(), AdminError> {
        let (topic, partition) = (&saved.topic, saved.partition);
        let origin = format!(
            "{topic}:{partition}:{}:{}",
            record.offset, header.leader_epoch
        );
        let origin = Bytes::from(origin);
        let key = (self.topic.clone(), partition % self.partitions);
        if matches!(self.pass, Pass::Survey) {
            self.unreplayed.add(key, origin, record.timestamp);
            return Ok(());
        }
        if !self.unreplayed.contains(&key, &origin) {
            self.present += 1;
            return Ok(());
        }
        record.headers.push(Header {
            key: ORIGIN_HEADER.into(),
            value: Some(origin),
        });
        let values = record.headers.iter().map(|it| &it.value);
        let parts = values.chain([&record.key, &record.value]).flatten();
        if self.batch.size() + parts.map(|it| it.len()).sum::<usize>() > BATCH_BYTES {
            self.flush(saved).await?;
        }
        if self.batch.is_empty() {
            // A large record may fit its topic only when it is compressed.
            let compression = header.compression().map_err(AdminError::failed)?;
            let codec = self.room.limits.stored_codec.unwrap_or(compression);
            let sequence = self.sequences.get(&key.1).copied().unwrap_or(0);
            self.batch = BatchBuilder::new()
                .compression(codec)
                .producer(self.id, 0, sequence);
        }
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        self.batch
            .add(record.timestamp, key, value, &record.headers);
        Ok(())
    }

    pub(super) async fn flush(&mut self, saved: &Truncation) -> Result<(), AdminError> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let batch = std::mem::replace(&mut self.batch, BatchBuilder::new());
        let index = saved.partition % self.partitions;
        let bytes = Bytes::from(batch.build().map_err(AdminError::failed)?);
        if let Pass::Measure(sizes) = &mut self.pass {
            let addition = sizes.entry(index).or_default();
            addition.records += batch.len() as i64;
            addition.record_bytes += bytes.len() as i64;
            return Ok(());
        }
        self.admit(index, &batch, bytes.len()).await.map_err(|error| {
            AdminError::NotReached(format!(
                "{error}. The export has produced {}. The produced records stay, and a new export \
                 produces the others",
                count(self.produced, "record")
            ))
        })?;
        let deadline = Instant::now() + DELIVERY_TIME_MAX;
        while let Err(why) = self.attempt(index, &bytes).await {
            if !why.is_retriable() || Instant::now() >= deadline {
                return Err(AdminError::failed(format!(
                    "Cannot produce truncation {} to {}-{index} after {} in all: {why}",
                    saved.id,
                    self.topic,
                    count(self.produced, "record")
                )));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            if let Ok(fresh) = leaders(&self.cluster, &self.topic).await {
                self.leaders = fresh;
            }
        }
        let sequence = self.sequences.entry(index).or_default();
        *sequence = sequence.wrapping_add(batch.len() as i32) & i32::MAX;
        self.produced += batch.len();
        Ok(())
    }

    /// Fails if the batch, which has so many bytes, could fill a disk or exceed the size limit.
    async fn admit(
        &mut self,
        index: i32,
        batch: &BatchBuilder,
        bytes: usize,
    ) -> Result<(), AdminError> {
        let key = (self.topic.clone(), index);
        // If the configs of the topic are unknown, the target may store the batch uncompressed.
        let disk_bytes = bytes.max(batch.size());
        self.disks.admit(&[&key], disk_bytes as i64).await?;
        let taken = self.room.take(&key, batch.len() as i32, bytes as i64);
        let Some(shortage) = taken.await? else {
            return Ok(());
        };
        let target = &self.room.target;
        Err(AdminError::NotReached(format!(
            "{}\n{}\nThe export has stopped before it makes that limit delete unread records",
            shortage.sentence(target),
            shortage.commands(target, shortage.needed_bytes)
        )))
    }

    async fn attempt(&self, index: i32, batch: &Bytes) -> Result<(), AdminError> {
        let leader = self.leaders.get(&index).copied().unwrap_or(NodeId::NONE);
        let key = (self.topic.clone(), index);
        let broker = self.cluster.broker(leader).await?;
        let mut results = broker.produce(&[(key.clone(), batch.clone())]).await?;
        match results.remove(&key) {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) => Err(AdminError::Rejected {
                code: error.code,
                message: error.to_string(),
                exception: None,
            }),
            None => Err(AdminError::Retriable(
                "the response omits the partition".into(),
            )),
        }
    }
}

/// The leader of each partition; never empty.
async fn leaders(cluster: &Cluster, topic: &Str) -> Result<BTreeMap<i32, NodeId>, AdminError> {
    let response = cluster
        .metadata(&MetadataTopics::Names(vec![topic.clone()]))
        .await?;
    let omitted = || AdminError::failed("the metadata response omits it");
    let found = response.topics.first().ok_or_else(omitted)?;
    if found.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0 {
        let create = Command::new(Subcommand::CreateTopic).on_topics([topic.as_str()]);
        return Err(AdminError::failed(format!(
            "it does not exist. Create it on that cluster first: {}",
            create.full_line()
        )));
    }
    if found.partitions.is_empty() {
        return Err(AdminError::failed(ErrorCode(found.error_code).message()));
    }
    let partitions = found.partitions.iter();
    Ok(partitions
        .map(|it| (it.partition_index, NodeId(it.leader_id)))
        .collect())
}
