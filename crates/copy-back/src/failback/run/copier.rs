//! Copies the next batches of some partitions. A round fetches from Tarn, and then takes these
//! steps for one batch of each partition at a time:
//!
//! 1. To keep offsets, fill Kafka's log with abort markers up to the offset of the batch
//!    (`markers.rs`). A kill leaves some of the markers, and the next run reads them back.
//! 2. Store the intent of the batch in the checkpoint on Tarn. A kill leaves Kafka without the
//!    batch, and the next run packs the records again.
//! 3. Produce the batch. After a kill, Kafka may have the batch or may still append it. The next
//!    run reads Kafka's log first, and recognizes the batch by the intent.
//! 4. Read the batch back. Only this step advances the checkpoint, and the next intent stores that.
//!    A kill has the same effect as in step 3.
//!
//! The sequence number of a batch counts the records before it, so Kafka appends a batch only at
//! its place, whichever run sends it. Kafka may forget the producer of old records at any time, so
//! a batch is also sent only when everything that Kafka has appended has been read back.
//!
//! To keep offsets, a batch is sent only after Kafka's log has been read up to that batch's offset.
//! Requests cannot be pipelined: if one failed, the next would take its offsets.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Offsets, Result, Retry, label};
use tarn_admin::overlap::overlap;
use tarn_client::{Read, Retention};
use tarn_wire::Str;

use crate::copy::batches::{Batch, Outgoing, pack};
use crate::copy::disks::DiskGuard;
use crate::copy::intent::Position;
use crate::copy::records;
use crate::failback::padding::markers::write_markers;
use crate::failback::padding::slots::MARKER_BYTES;
use crate::failback::run::fence::Fence;
use crate::failback::run::partition::Partition;
use crate::failback::sections::SCAN_BYTES;

/// Partitions in one fetch.
pub(crate) const FETCH_PARTITIONS: usize = 200;
/// Markers in one request. Kafka appends them one by one, on a request handler thread.
const MARKERS_MAX: usize = 2_000;
/// The batches of one partition in a round, so that progress shows if holes make them tiny.
const ROUND_BATCHES_MAX: usize = 256;

/// The connections that a round uses.
#[derive(Clone, Copy)]
pub(crate) struct Copier<'a> {
    pub(crate) tarn: &'a Brokers,
    pub(crate) kafka: &'a Brokers,
    /// The group that holds the checkpoints.
    pub(crate) group: &'a Str,
    pub(crate) fence: &'a Fence,
    pub(crate) disks: &'a DiskGuard,
}

/// What one fetch has returned for the partition at `index`.
struct Work {
    index: usize,
    batches: VecDeque<Outgoing>,
    /// The position after everything that was fetched, including markers and aborted records.
    end: Position,
}

/// The partitions for which `is_wanted` holds, given their index.
pub(crate) fn select<'a>(
    partitions: &'a mut [&mut Partition],
    is_wanted: impl Fn(usize, &Partition) -> bool,
) -> Vec<&'a mut Partition> {
    let all = partitions.iter_mut().enumerate();
    let wanted = all.filter(|(index, partition)| is_wanted(*index, partition));
    wanted.map(|(_, partition)| &mut **partition).collect()
}

/// A partition that is being read back.
struct Unread<'a> {
    partition: &'a mut Partition,
    /// The high watermark of the first response.
    end: Option<i64>,
    has_more: bool,
}

impl Copier<'_> {
    /// Reads these partitions on Kafka up to the end that each has now.
    pub(crate) async fn read_back(self, partitions: Vec<&mut Partition>) -> Result<()> {
        let mut unread = Vec::from_iter(partitions.into_iter().map(|partition| Unread {
            partition,
            end: None,
            has_more: true,
        }));
        let mut retry = Retry::new(self.kafka.retry_limit);
        while !unread.is_empty() {
            let reads = Vec::from_iter(unread.iter().take(FETCH_PARTITIONS).map(|log| Read {
                key: log.partition.key.clone(),
                offset: log.partition.state.kafka_next.get(),
                max_bytes: SCAN_BYTES,
            }));
            let mut response = BTreeMap::from_iter(records::fetch(self.kafka, &reads).await?);
            let mut jobs = Vec::new();
            for (index, log) in unread.iter_mut().enumerate() {
                let Some(fetched) = response.remove(&index) else {
                    continue;
                };
                jobs.push(async move {
                    let before = log.partition.state.kafka_next;
                    let read =
                        log.partition
                            .read_back(fetched, &mut log.end, (self.tarn, self.kafka));
                    log.has_more = read.await?;
                    Ok(!log.has_more || log.partition.state.kafka_next > before)
                });
            }
            let has_advanced = overlap(jobs).await?.contains(&true);
            unread.retain(|log| log.has_more);
            match has_advanced {
                true => retry = Retry::new(self.kafka.retry_limit),
                false => retry.after(self.kafka.no_records(&reads[0])).await?,
            }
        }
        Ok(())
    }

    /// Reads back what Kafka's leaders have appended to these partitions, once it is replicated.
    /// That shows the outcome of a request that got no response.
    pub(crate) async fn settle(self, partitions: &mut [&mut Partition]) -> Result<()> {
        let keys = Vec::from_iter(partitions.iter().map(|partition| partition.key.clone()));
        self.kafka.replicated_ends(&keys).await?;
        self.read_back(select(partitions, |_, _| true)).await?;
        partitions
            .iter()
            .try_for_each(|partition| partition.check_only_writer())
    }

    /// Copies what one fetch returns.
    pub(crate) async fn round(self, partitions: &mut [&mut Partition]) -> Result<()> {
        let mut behind = select(partitions, |_, partition| {
            partition.state.next.offset < partition.end
        });
        if !behind.is_empty() {
            self.copy_batches(&mut behind).await?;
        }
        let ends = BTreeMap::from_iter(
            partitions
                .iter()
                .map(|partition| partition.state.next.offset)
                .enumerate(),
        );
        // Tarn's log can end with markers or aborted records, which no batch follows.
        self.pad(partitions, ends).await
    }

    async fn copy_batches(self, partitions: &mut [&mut Partition]) -> Result<()> {
        let mut work = self.fetch(partitions).await?;
        loop {
            for done in work.extract_if(.., |it| it.batches.is_empty()) {
                partitions[done.index].state.next = done.end;
            }
            if work.is_empty() {
                return Ok(());
            }
            let first_offsets = BTreeMap::from_iter(
                work.iter()
                    .map(|next| (next.index, next.batches[0].intent.first_offset())),
            );
            self.pad(partitions, first_offsets).await?;
            let mut checks = Vec::new();
            for next in &work {
                let (partition, batch) = (&*partitions[next.index], &next.batches[0]);
                let append = partition.next_append(batch.intent.records, batch.stored_bytes);
                checks.push(partition.admit(self.kafka, append));
            }
            overlap(checks).await?;
            let (mut batches, mut intents) = (BTreeMap::new(), Offsets::new());
            let mut expected = BTreeMap::new();
            for it in &mut work {
                let partition = &mut partitions[it.index];
                if let Some(batch) = it.batches.pop_front() {
                    partition.state.intent = Some(batch.intent);
                    intents.insert(partition.key.clone(), partition.state.to_commit());
                    batches.insert(partition.key.clone(), batch.bytes);
                    expected.insert(it.index, batch.intent.end);
                }
            }
            // The intent comes first, because Tarn may compact the records before a later run
            // compares them with the batch on Kafka.
            self.store(&intents).await?;
            self.produce(&batches).await?;
            // The batches and the responses that contain them are not held at the same time.
            drop(batches);
            self.read_back(select(partitions, |index, _| expected.contains_key(&index)))
                .await?;
            for (index, end) in expected {
                let partition = &partitions[index];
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

    /// Fills Kafka's logs up to `offsets`, by index, in the partitions that keep their offsets.
    async fn pad(
        self,
        partitions: &mut [&mut Partition],
        mut offsets: BTreeMap<usize, i64>,
    ) -> Result<()> {
        loop {
            offsets.retain(|index, offset| partitions[*index].state.needs_padding(*offset));
            if offsets.is_empty() {
                return Ok(());
            }
            self.pad_once(partitions, &offsets).await?;
        }
    }

    async fn pad_once(
        self,
        partitions: &mut [&mut Partition],
        offsets: &BTreeMap<usize, i64>,
    ) -> Result<()> {
        let share = MARKERS_MAX.div_ceil(offsets.len()) as i64;
        let mut attempts = Offsets::new();
        let mut request = BTreeMap::new();
        let mut expected = Vec::new();
        for (&index, &offset) in offsets {
            let Partition {
                key,
                state,
                padding,
                ..
            } = &mut *partitions[index];
            let slots = &mut state.kept.get_or_insert_default().slots;
            let end = state.kafka_next;
            padding.reserve(key, end, offset)?;
            let is_new = padding.choose_attempt(key, slots)?;
            let markers = slots.markers(state.target, end, share.min(offset - end.get()));
            expected.push((index, end + markers.len() as i64, slots.attempt));
            request.insert(key.clone(), markers);
            if is_new {
                attempts.insert(key.clone(), state.to_commit());
            }
        }
        // Kafka would accept two markers of one attempt for the same offset, so a later run must
        // know of every attempt that may have been sent.
        if !attempts.is_empty() {
            self.store(&attempts).await?;
        }
        for &(index, end, _) in &expected {
            let partition = &partitions[index];
            let markers = end.since(partition.state.kafka_next);
            let append = partition.next_append(markers as i32, MARKER_BYTES * markers);
            partition.admit(self.kafka, append).await?;
        }
        let markers: usize = request.values().map(Vec::len).sum();
        let keys = Vec::from_iter(request.keys());
        self.disks
            .admit(&keys, MARKER_BYTES * markers as i64)
            .await?;
        self.fence.confirm(&topics_of(&request)).await?;
        write_markers(self.kafka, request).await?;
        self.read_back(select(partitions, |index, _| offsets.contains_key(&index)))
            .await?;
        for (index, end, attempt) in expected {
            let partition = &mut partitions[index];
            partition.check_only_writer()?;
            if partition.state.kafka_next < end {
                return Err(AdminError::Retriable(format!(
                    "{} on Kafka lacks some of the markers that were sent",
                    label(&partition.key)
                )));
            }
            partition.padding.settled_attempt = Some(attempt);
        }
        Ok(())
    }

    async fn fetch(self, partitions: &mut [&mut Partition]) -> Result<Vec<Work>> {
        let reads = Vec::from_iter(partitions.iter().map(|partition| Read {
            key: partition.key.clone(),
            offset: partition.state.next.offset,
            max_bytes: partition.rules.fetch_bytes(),
        }));
        let mut work = Vec::new();
        for (index, mut fetched) in records::fetch(self.tarn, &reads).await? {
            let from = reads[index].offset;
            let partition = &mut partitions[index];
            // The records from `end` on have not been checked yet. The first batch always stays,
            // so that the copy passes a gap that compaction has left before `end`.
            let is_checked = |batch: &Batch| batch.header.base_offset < partition.end;
            let checked = fetched.batches.partition_point(is_checked);
            fetched.batches.truncate(checked.max(1));
            partition.hide_mirrored(&mut fetched.batches);
            let mut end = match (fetched.deleted_to, fetched.batches.last()) {
                (Some(offset), _) => {
                    partition.state.expired += partition.used_offsets(from..offset);
                    partition.state.next = Position::without_epoch(offset);
                    partition.state.next
                }
                (_, Some(last)) => last.end(),
                _ => match fetched.gap_end {
                    Some(offset) => Position::without_epoch(offset),
                    None => continue,
                },
            };
            let producer = (partition.state.producer_id, partition.state.sequence);
            let batches = pack(&fetched.batches, from, producer, &partition.rules);
            let mut batches = batches.map_err(|error| partition.unreadable(error))?;
            if partition.rules.keeps_offsets && batches.len() > ROUND_BATCHES_MAX {
                batches.truncate(ROUND_BATCHES_MAX);
                end = batches[ROUND_BATCHES_MAX - 1].intent.end;
            }
            work.push(Work {
                index,
                batches,
                end,
            });
        }
        match work.is_empty() {
            true => Err(self.tarn.no_records(&reads[0])),
            false => Ok(work),
        }
    }

    /// Sends one batch to each partition on Kafka, unless a disk is nearly full or the run is
    /// fenced. Does not retry.
    pub(crate) async fn produce(&self, batches: &BTreeMap<Key, Bytes>) -> Result<()> {
        let keys = Vec::from_iter(batches.keys());
        let bytes: usize = batches.values().map(Bytes::len).sum();
        self.disks.admit(&keys, bytes as i64).await?;
        self.fence.confirm(&topics_of(batches)).await?;
        records::produce(self.kafka, batches).await
    }

    /// Stores checkpoints on Tarn, unless the run is fenced.
    pub(crate) async fn store(&self, checkpoints: &Offsets) -> Result<()> {
        self.fence.confirm(&topics_of(checkpoints)).await?;
        self.tarn
            .commit(self.group, checkpoints, Retention::Unlimited)
            .await
    }
}

fn topics_of<T>(partitions: &BTreeMap<Key, T>) -> Vec<Str> {
    let mut topics = Vec::from_iter(partitions.keys().map(|(topic, _)| topic.clone()));
    topics.dedup();
    topics
}
