//! Compares compacted partitions as tables, and makes Kafka's equal to Tarn's.
//!
//! Appending Tarn's records merges two logs, not two states: keys keep the values that only Kafka
//! has, and those whose tombstones Tarn has already removed.
//!
//! The end of the copy is stored for all partitions before the first table is compared again, and
//! so before the first value is replaced. After a kill or an error, the next run therefore
//! recognizes what applications have written to Kafka since then.
//!
//! With `--reconcile-tables`, each partition then takes these steps:
//!
//! 1. Fail if an application has written to Kafka since the copy was first complete.
//! 2. Append Tarn's value for each key whose value differs, and then a tombstone for each key that
//!    only Kafka has. A kill leaves some keys reconciled. No progress is stored, and the next run
//!    compares the tables again. Kafka's former values last only until it compacts the log.
//! 3. Read the records back, and compare the tables again.
//!
//! Guards M-43.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Offsets, Result, label};
use tarn_admin::overlap::overlap;
use tarn_records::Record;
use tarn_types::now_ms;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::copy::batches::{Batch, Producer, pack_selected, tombstone};
use crate::copy::key_slices::KEYS_MAX;
use crate::copy::records;
use crate::failback::checkpoint;
use crate::failback::checks::size_watch::Append;
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::run::copier::{Copier, select};
use crate::failback::run::key_table::{Differences, Extent, KeyTable, Side};
use crate::failback::run::lanes::{Lane, Lanes};
use crate::failback::run::partition::{Course, Partition};
use crate::failback::sections::SCAN_BYTES;
use crate::failback::survey::partitions::Known;

/// The tables of one lane that are reconciled at a time. Each holds a fetch response.
const RECONCILED_MAX: usize = 16;

/// Predicts how many keys of each table will differ after the copy. Changes nothing.
pub(crate) async fn survey(lane: &mut Lane, reconciles: bool) -> Result<()> {
    let (copier, mut tables) = lane.split();
    tables.retain(|partition| partition.rules.is_table && !partition.is_left());
    let written = overlap(
        tables
            .iter()
            .map(|partition| has_later_writes(partition, copier.kafka)),
    );
    let written = written.await?;
    let mut uncounted = Vec::new();
    for (partition, has_later_writes) in tables.into_iter().zip(written) {
        let was_equal = partition.state.differing_keys == Some(0);
        if has_later_writes {
            if reconciles && !was_equal {
                return Err(too_late(partition));
            }
        } else if was_equal && partition.state.returned_at.is_some() && !partition.is_behind() {
            partition.compared_to = Some(partition.state.next.offset);
        } else {
            uncounted.push(partition);
        }
    }
    // An interrupted run may have left records that reconcile keys.
    let returned = select(&mut uncounted, |_, partition| {
        partition.state.returned_at.is_some()
    });
    copier.read_back(returned).await?;
    let room = &Semaphore::new(KEYS_MAX);
    let counts = overlap(uncounted.into_iter().map(|partition| async move {
        let _reserved = reserve(room, partition, 0).await?;
        count(copier, partition).await
    }));
    counts.await.map(drop)
}

/// Leaves out the whole of each table that has two histories, unless no truncation would save it.
pub(crate) async fn keep_kafkas(lanes: &Lanes, absent: &mut [Partition], known: &Known) {
    let mixed = lanes.filter_map(|it| (!it.is_left() && it.mixes_histories()).then_some(()));
    let mut topics = BTreeSet::from_iter(mixed.await.into_keys().map(|(topic, _)| topic));
    topics.retain(|topic| !known.topics[topic].is_new);
    let leave = |partition: &mut Partition| {
        if topics.contains(&partition.key.0) {
            partition.leave(Course::KeepKafkas);
        }
    };
    lanes.map(leave).await;
    absent.iter_mut().for_each(leave);
}

/// Waits for room for the keys of a table. Small tables are compared together, a large one alone.
async fn reserve<'a>(
    room: &'a Semaphore,
    partition: &Partition,
    keys_min: usize,
) -> Result<SemaphorePermit<'a>> {
    let state = &partition.state;
    let only_on_tarn = partition.used_offsets(state.next.offset..partition.end);
    let offsets = state.kafka_next.get().saturating_add(only_on_tarn);
    let keys = offsets.clamp(keys_min as i64, KEYS_MAX as i64);
    room.acquire_many(keys as u32)
        .await
        .map_err(AdminError::failed)
}

/// Selects the tables that are compared after the copy.
#[derive(Clone, Copy)]
struct Selection {
    reconciles: bool,
    /// When the copy was complete. With a fixed time, every step selects the same tables.
    copied_at_ms: i64,
}

impl Selection {
    fn contains(self, partition: &Partition) -> bool {
        let Some(compared_to) = partition.compared_to else {
            return false;
        };
        let has_copied = compared_to != partition.state.next.offset;
        // A spanning transaction is copied after mirrored records that may have replaced it.
        let may_reorder = partition.spanning.first_copied().is_some();
        let may_miss_tombstone = self.copied_at_ms >= partition.tombstones_held_until_ms;
        let must_reconcile = self.reconciles && partition.state.differing_keys != Some(0);
        must_reconcile || (has_copied && (may_reorder || may_miss_tombstone))
    }
}

/// For a run that reconciles nothing, once its copy has caught up: makes the last comparison.
pub(crate) async fn finish_early(lanes: &Lanes) -> Result<()> {
    finish(lanes, false).await?;
    // An open transaction can still hide a spanning one.
    let settle = lanes.map(|it| it.compared_to.take_if(|_| !it.spanning.is_provisional));
    settle.await;
    Ok(())
}

/// Compares the tables in which the copy can have made more keys differ, or that are reconciled.
/// Any other copied record can only make a key equal, so the survey's count is an upper bound.
pub(crate) async fn finish(lanes: &Lanes, reconciles: bool) -> Result<()> {
    let selection = Selection {
        reconciles,
        copied_at_ms: now_ms(),
    };
    let selected = lanes.map(|partition| selection.contains(partition)).await;
    if !selected.into_values().any(|is_selected| is_selected) {
        return Ok(());
    }
    let store = lanes.each(|mut lane| async move { store_copy_end(&mut lane, selection).await });
    store.await?;
    let compare = lanes.each(|mut lane| async move { finish_lane(&mut lane, selection).await });
    compare.await.map(drop)
}

/// Stores the checkpoints of all partitions, because applications can also write to a table that
/// is equal now.
async fn store_copy_end(lane: &mut Lane, selection: Selection) -> Result<()> {
    let mut checkpoints = Offsets::new();
    for partition in &lane.partitions {
        let mut state = partition.state.clone();
        // A later run does not compare a complete copy again if its checkpoint says it is equal.
        if selection.contains(partition) && state.differing_keys == Some(0) {
            state.differing_keys = None;
        }
        checkpoints.insert(partition.key.clone(), state.to_commit());
    }
    let (copier, _) = lane.split();
    copier.store(&checkpoints).await
}

async fn finish_lane(lane: &mut Lane, selection: Selection) -> Result<()> {
    let (copier, mut tables) = lane.split();
    tables.retain(|partition| selection.contains(partition));
    let room = Semaphore::new(KEYS_MAX);
    let finished = overlap(
        tables
            .into_iter()
            .map(|partition| finish_table(copier, partition, selection.reconciles, &room)),
    );
    finished.await.map(drop)
}

async fn finish_table(
    copier: Copier<'_>,
    partition: &mut Partition,
    reconciles: bool,
    room: &Semaphore,
) -> Result<()> {
    let keys_min = if reconciles {
        KEYS_MAX / RECONCILED_MAX
    } else {
        0
    };
    let _reserved = reserve(room, partition, keys_min).await?;
    if has_later_writes(partition, copier.kafka).await? {
        if reconciles {
            return Err(too_late(partition));
        }
        return Ok(());
    }
    if reconciles {
        reconcile(copier, partition).await?;
    }
    let keys = count(copier, partition).await?;
    if reconciles && keys > 0 {
        return Err(AdminError::Differs(format!(
            "{} still has {keys} keys with different values on the two clusters. Make sure \
                 that nothing writes to it, and run the command again",
            label(&partition.key)
        )));
    }
    Ok(())
}

fn too_late(partition: &Partition) -> AdminError {
    AdminError::Precondition(format!(
        "{} cannot be reconciled, because applications have written to it on Kafka since the copy \
         ended, and their values are newer than Tarn's. Use --reconcile-tables=false",
        label(&partition.key)
    ))
}

/// Whether anything but a failback has written to Kafka since the copy was first complete.
async fn has_later_writes(partition: &Partition, kafka: &Brokers) -> Result<bool> {
    let state = &partition.state;
    let Some(returned_at) = state.returned_at else {
        return Ok(false);
    };
    if state.kafka_only.to > returned_at {
        return Ok(true);
    }
    let is_foreign = |batch: &Batch| {
        let header = &batch.header;
        let is_own = header.producer_id == state.producer_id
            || checkpoint::is_reconciling(header.producer_id);
        !is_own && !header.is_control()
    };
    let mut offset = state.kafka_next.get();
    loop {
        let fetched = records::read(kafka, &partition.key, offset, SCAN_BYTES).await?;
        if fetched.deleted_to.is_some() || fetched.batches.iter().any(is_foreign) {
            return Ok(true);
        }
        match fetched.batches.last() {
            Some(last) => offset = last.header.next_offset(),
            // What remains belongs to an open transaction.
            None => return Ok(offset < fetched.high_watermark),
        }
    }
}

/// Stores and returns the number of keys that differ.
async fn count(copier: Copier<'_>, partition: &mut Partition) -> Result<i64> {
    let (mut table, mut keys) = (KeyTable::new(), 0);
    // The copy into an empty log starts with Tarn's first record.
    while partition.state.kafka_next.get() > 0 && table.needs_pass() {
        keys += pass(copier, partition, &mut table).await?.keys();
    }
    partition.state.differing_keys = Some(keys);
    partition.compared_to = Some(partition.state.next.offset);
    Ok(keys)
}

async fn pass(
    copier: Copier<'_>,
    partition: &Partition,
    table: &mut KeyTable,
) -> Result<Differences> {
    let state = &partition.state;
    let tarn_end = partition.end.max(state.next.offset);
    let mut add = |side, batch: &Batch| {
        if batch.is_visible {
            for record in batch.records()? {
                table.add(side, &record?);
            }
        }
        Ok(())
    };
    let on_tarn = partition.scan(copier.tarn, 0..tarn_end, |batch| add(Side::Tarn, batch));
    let tarn_log_start = on_tarn.await?;
    let kafka_range = 0..state.kafka_next.get();
    let on_kafka = partition.scan(copier.kafka, kafka_range, |batch| add(Side::Kafka, batch));
    let kafka_log_start = on_kafka.await?;
    Ok(table.end_pass(&Extent {
        common_end: state.start,
        copied_to: state.next.offset,
        tarn_log_start,
        kafka_log_start,
    }))
}

/// Appends Tarn's value, or a tombstone, for each key that differs.
async fn reconcile(copier: Copier<'_>, partition: &mut Partition) -> Result<()> {
    let mut table = KeyTable::new();
    let mut writer = Writer {
        copier,
        partition,
        // Each run has its own producer, because it may write other keys than an earlier run.
        producer: (checkpoint::reconciling_producer_id(), 0),
        kafka_end: partition.state.kafka_next,
    };
    while table.needs_pass() {
        let differences = pass(copier, partition, &mut table).await?;
        let values = &differences.values;
        writer.write(copier.tarn, values, |record| record).await?;
        let deletions = &differences.deletions;
        let delete = |record| tombstone(record, now_ms());
        writer.write(copier.kafka, deletions, delete).await?;
    }
    copier.read_back(vec![&mut *partition]).await?;
    partition.check_only_writer()
}

struct Writer<'a> {
    copier: Copier<'a>,
    partition: &'a Partition,
    producer: Producer,
    kafka_end: KafkaOffset,
}

impl Writer<'_> {
    /// Appends a record to Kafka for each one that `source` has at `offsets`. A repeated record
    /// does not change a table, so a request with an unknown outcome is simply retried.
    async fn write(
        &mut self,
        source: &Brokers,
        offsets: &BTreeSet<i64>,
        convert: fn(Record) -> Record,
    ) -> Result<()> {
        let (copier, partition) = (self.copier, self.partition);
        let mut from = 0;
        while let Some(&offset) = offsets.range(from..).next() {
            let batches = records::read(source, &partition.key, offset, SCAN_BYTES)
                .await?
                .batches;
            from = batches
                .last()
                .map_or(offset + 1, |last| last.header.next_offset());
            let select = |record: Record| offsets.contains(&record.offset).then(|| convert(record));
            let packed = pack_selected(&batches, select, self.producer, &partition.rules);
            for batch in packed.map_err(|error| partition.unreadable(error))? {
                let append = Append {
                    copied_to: i64::MAX,
                    kafka_end: self.kafka_end,
                    offsets: batch.intent.records,
                    bytes: batch.stored_bytes,
                };
                partition.admit(copier.kafka, append).await?;
                self.kafka_end = self.kafka_end + i64::from(append.offsets);
                self.producer.1 = batch.intent.next_sequence(self.producer.1);
                let request = BTreeMap::from([(partition.key.clone(), batch.bytes)]);
                copier.kafka.retrying(|| copier.produce(&request)).await?;
            }
        }
        Ok(())
    }
}
