//! Produces exported records to a topic in order, one batch at a time, with acks=all.
//!
//! 1. Check that the topic exists and is not compacted.
//! 2. Read the saved records once, measure their batches, and find the records that the topic lacks
//!    (`replayed.rs`). The plan ends here.
//! 3. Collect such records of one truncation into a batch.
//! 4. Stop if the batch could fill a disk of the target, or exceed its size limit (`room.rs`).
//! 5. Send the batch with one sequence number until it is acknowledged, and continue with step 3.
//!
//! No progress is stored. A kill leaves the first records in the topic, and the next export
//! produces the others.
//!
//! Guards M-44.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tarn_admin::brokers::{Brokers, Key};
use tarn_admin::cluster_plan::{Append, ClusterPlan};
use tarn_admin::{Admin, AdminError, Truncation};
use tarn_client::Cluster;
use tarn_mirror_model::words::count;
use tarn_records::{BatchBuilder, BatchHeader, Header, Record};
use tarn_wire::{Str, Uuid};

use super::replayed::{ORIGIN_HEADER, Unreplayed};
use super::room::Room;
use crate::copy::addition::Addition;
use crate::copy::disks::DiskGuard;
use crate::copy::records;
use crate::copy::space::{self, Load};

/// The upper half of the producer IDs of a replay: "tarp" in ASCII.
const PRODUCER_MARK: i64 = 0x7461_7270;
/// A batch of several records is at most this large, and within the limit of its topic.
const BATCH_BYTES: i64 = 256 << 10;
/// An upper bound of the lengths and deltas of a record, and of the frame of a codec.
const RECORD_OVERHEAD_BYTES: usize = 128;
/// An upper bound of the two lengths of a header.
const HEADER_OVERHEAD_BYTES: usize = 10;

const UNCHECKED: [&str; 2] = [
    "the limits of the topic",
    "whether the topic has the same work in other records. Every group receives the export",
];
const GIVE_UP: &str =
    "press Ctrl-C. The produced records stay, and a new export produces the others";

pub(super) struct Producer {
    topic: Str,
    batch: BatchBuilder,
    disks: DiskGuard,
    room: Room,
    id: i64,
    /// The next sequence number of each partition.
    sequences: BTreeMap<i32, i32>,
    /// Until the first search, it notes the records that it gets, and sends none.
    is_surveying: bool,
    /// The batches of all saved records.
    surveyed: BTreeMap<Key, Addition>,
    pub(super) unreplayed: Unreplayed,
    /// Records that were acknowledged.
    pub(super) produced: usize,
    /// Records that the topic had already.
    pub(super) present: usize,
}

impl Producer {
    /// The topic must exist, and must not be compacted.
    pub(super) async fn open(cluster: Cluster, topic: Str) -> Result<Producer, AdminError> {
        let room = Room::open(cluster.clone(), &topic).await?;
        let keys = Vec::from_iter((0..room.info.partitions).map(|index| (topic.clone(), index)));
        Ok(Producer {
            topic,
            batch: BatchBuilder::new(),
            disks: DiskGuard::new(cluster, keys),
            room,
            id: (PRODUCER_MARK << 32) | i64::from(tarn_records::crc32c(&Uuid::random().0)),
            sequences: BTreeMap::new(),
            is_surveying: true,
            surveyed: BTreeMap::new(),
            unreplayed: Unreplayed::default(),
            produced: 0,
            present: 0,
        })
    }

    /// Ends the survey with a search of the topic, which needs READ on it.
    pub(super) async fn search(&mut self) -> Result<(), AdminError> {
        self.is_surveying = false;
        self.unreplayed.search(&self.room.target).await
    }

    /// What remains to be produced to the cluster at `address`. Fails if that does not fit.
    pub(super) async fn plan(
        &mut self,
        admin: &Admin,
        address: &str,
    ) -> Result<Option<ClusterPlan>, AdminError> {
        let mut loads = Vec::new();
        for (key, all) in &self.surveyed {
            let records = self.unreplayed.count_in(key) as i64;
            let mut addition = *all;
            if records < all.records {
                addition.records = records;
                addition.record_bytes = all.record_bytes / all.records * records;
            }
            loads.extend((records > 0).then(|| Load {
                key: key.clone(),
                addition,
                can_reject: true,
                limits: self.room.limits,
                replicas: self.room.info.replicas,
            }));
        }
        if loads.is_empty() {
            return Ok(None);
        }
        self.room.require(&loads).await?;
        let mut plan = ClusterPlan::new(address);
        plan.appends.push(Append {
            topic: self.topic.to_string(),
            records: loads.iter().map(|load| load.addition.records).sum(),
            ..Append::default()
        });
        let tarn = Brokers::new("Tarn", admin.cluster().clone(), Vec::new(), Duration::ZERO);
        space::add_to(&mut plan, &loads, 1, &tarn, &self.room.target).await?;
        plan.unchecked.extend(UNCHECKED.map(String::from));
        plan.give_up = Some(GIVE_UP.to_owned());
        Ok(Some(plan))
    }

    fn key_of(&self, saved: &Truncation) -> Key {
        let index = saved.partition % self.room.info.partitions;
        (self.topic.clone(), index)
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
        let key = self.key_of(saved);
        if self.is_surveying {
            self.unreplayed
                .add(key.clone(), origin.clone(), record.timestamp);
        } else if !self.unreplayed.contains(&key, &origin) {
            self.present += 1;
            return Ok(());
        }
        record.headers.push(Header {
            key: ORIGIN_HEADER.into(),
            value: Some(origin),
        });
        let bytes_max = BATCH_BYTES.min(self.room.limits.batch_bytes_max());
        if (self.batch.size() + size_max(&record)) as i64 > bytes_max {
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
        let key = self.key_of(saved);
        let bytes = Bytes::from(batch.build().map_err(AdminError::failed)?);
        if self.is_surveying {
            let addition = self.surveyed.entry(key).or_default();
            addition.records += batch.len() as i64;
            addition.record_bytes += bytes.len() as i64;
            return Ok(());
        }
        let produced = count(self.produced, "record");
        let stopped = |error: AdminError| {
            format!(
                "{error}. The export has produced {produced}. The produced records stay, and a \
                 new export produces the others"
            )
        };
        let admitted = self
            .admit(&key, batch.len() as i32, bytes.len() as i64)
            .await;
        admitted.map_err(|error| AdminError::NotReached(stopped(error)))?;
        let (target, request) = (&self.room.target, BTreeMap::from([(key.clone(), bytes)]));
        let sent = target.retrying(|| records::produce(target, &request)).await;
        sent.map_err(|error| AdminError::Failed(stopped(error)))?;
        let sequence = self.sequences.entry(key.1).or_default();
        *sequence = sequence.wrapping_add(batch.len() as i32) & i32::MAX;
        self.produced += batch.len();
        Ok(())
    }

    /// Fails if a batch could fill a disk or exceed the size limit.
    async fn admit(&mut self, key: &Key, records: i32, bytes: i64) -> Result<(), AdminError> {
        self.disks.admit(&[key], bytes).await?;
        let Some(shortage) = self.room.take(key, records, bytes).await? else {
            return Ok(());
        };
        let target = &self.room.target;
        Err(AdminError::NotReached(format!(
            "{}\n{}\nThe export has stopped before it makes that limit delete unread records",
            shortage.sentence(target),
            shortage.commands(target, shortage.needed_bytes)
        )))
    }
}

/// An upper bound of what the record adds to a batch.
fn size_max(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter();
    let headers = headers.map(|it| it.key.len() + length(&it.value) + HEADER_OVERHEAD_BYTES);
    length(&record.key) + length(&record.value) + headers.sum::<usize>() + RECORD_OVERHEAD_BYTES
}
