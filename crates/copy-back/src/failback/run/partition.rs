//! The copy of one partition. Its checkpoint advances only by reading Kafka's log.

use std::ops::Range;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_metadata::failback::{Cutover, FailbackPhase};
use tarn_records::RecordsError;
use tokio::sync::Mutex;

use crate::copy::batches::{Batch, Digest, TopicRules};
use crate::copy::intent::{Intent, Position};
use crate::copy::records::{self, Fetched, batch_at};
use crate::failback::checkpoint::{self, Checkpoint};
use crate::failback::checks::size_watch::{Append, Watch};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::padding::allowance::Padding;
use crate::failback::padding::markers::marker_of;
use crate::failback::recorded::Recorded;
use crate::failback::sections::{SCAN_BYTES, Sections};
use crate::failback::spanning::Spanning;

/// A sign of another producer on Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OtherWriter {
    Appended(i64),
    OpenTransaction(i64),
}

/// What a run does with a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Course {
    /// It copies Tarn's records, so another producer on Kafka is an error.
    Copy,
    /// It keeps Kafka's table, and the truncation saves Tarn's records.
    KeepKafkas,
    /// An earlier run has made the cutover and moved the groups, so the applications may use Kafka.
    Returned,
}

pub(crate) struct Partition {
    pub(crate) key: Key,
    pub(crate) rules: TopicRules,
    pub(crate) state: Checkpoint,
    /// Tarn's last stable offset when it was last listed, or the end of the copy once it is left.
    pub(crate) end: i64,
    /// Kafka's log start offset when the partition was surveyed.
    pub(crate) kafka_start: KafkaOffset,
    pub(crate) course: Course,
    /// As the run was planned.
    pub(crate) phase: FailbackPhase,
    pub(crate) cutover: Cutover,
    /// Where Kafka's log ended at a cutover that has been reverted since.
    pub(crate) reverted_return: Option<KafkaOffset>,
    /// As a table, its topic was not repaired before the failover, or lacks a partition on Tarn.
    pub(crate) may_lack_keys: bool,
    pub(crate) other_writer: Option<OtherWriter>,
    pub(crate) recorded: Recorded,
    /// The offsets that the failover skipped.
    pub(crate) gap: Range<i64>,
    pub(crate) spanning: Spanning,

    /// Until then, Tarn removes no tombstone that has to be copied.
    pub(crate) tombstones_held_until_ms: i64,
    /// How far the copy was when this run last compared the tables. `None` if that result is final.
    pub(crate) compared_to: Option<i64>,
    pub(crate) sections: Sections,
    pub(crate) padding: Padding,

    /// A size check sets it, unless the run may exceed `retention.bytes`.
    pub(crate) watch: Mutex<Option<Watch>>,
}

/// The records on Tarn that a batch on Kafka has.
struct Copied {
    intent: Intent,
    /// Exact if the copy keeps offsets.
    first_offset: i64,
}

impl Partition {
    pub(crate) fn is_behind(&self) -> bool {
        let next = self.state.next.offset;
        !self.is_left() && (next < self.end || self.state.needs_padding(next))
    }

    /// The next append of the copy.
    pub(crate) fn next_append(&self, offsets: i32, bytes: i64) -> Append {
        Append {
            copied_to: self.state.next.offset,
            kafka_end: self.state.kafka_next,
            offsets,
            bytes,
        }
    }

    /// Fails if the append can make `retention.bytes` delete a needed record.
    pub(crate) async fn admit(&self, kafka: &Brokers, append: Append) -> Result<()> {
        match self.watch.lock().await.as_mut() {
            Some(watch) => watch.admit(kafka, append).await,
            None => Ok(()),
        }
    }

    /// Whether the run copies nothing more, and ignores the producers on Kafka.
    pub(crate) fn is_left(&self) -> bool {
        self.course != Course::Copy
    }

    pub(crate) fn leave(&mut self, course: Course) {
        self.course = course;
        self.end = self.state.next.offset;
        self.other_writer = None;
        self.compared_to = None;
        self.state.differing_keys = None;
    }

    /// Whether Kafka would end with a table that is neither its own nor Tarn's, or with one whose
    /// readers have skipped Kafka's own records.
    pub(crate) fn mixes_histories(&self) -> bool {
        let state = &self.state;
        let differs = state.differing_keys > Some(0);
        let has_returned = state.returned_at.is_some_and(|at| state.kafka_only.to > at);
        self.rules.is_table
            && match self.phase == FailbackPhase::Finished && !self.is_behind() {
                // A run of 0.5.0 or earlier has copied it. Only a reconciliation is left to choose.
                true => differs && self.compared_to.is_some() && !has_returned,
                false => differs || state.kafka_only.records > 0 || self.may_lack_keys,
            }
    }

    pub(crate) fn too_late_to_keep_offsets(&self) -> AdminError {
        AdminError::Precondition(format!(
            "The offsets of {} cannot be kept, because an earlier run has copied records without \
             keeping theirs. Use --keep-offsets=false for this topic",
            label(&self.key)
        ))
    }

    /// The number of offsets in `range` that the failover did not skip.
    pub(crate) fn used_offsets(&self, range: Range<i64>) -> i64 {
        used_offsets(range, &self.gap)
    }

    /// Hides the mirrored batches that are not part of the copy.
    pub(crate) fn hide_mirrored(&self, batches: &mut [Batch]) {
        for batch in batches {
            batch.is_visible &= self.spanning.copies(&batch.header);
        }
    }

    pub(crate) fn unreadable(&self, error: RecordsError) -> AdminError {
        records::unreadable(&self.key, error)
    }

    /// Fails if another producer has been seen on Kafka.
    pub(crate) fn check_only_writer(&self) -> Result<()> {
        let what = match self.other_writer {
            None => return Ok(()),
            Some(OtherWriter::Appended(offset)) => format!("a new record at offset {offset}"),
            Some(OtherWriter::OpenTransaction(offset)) => {
                format!("an open transaction at offset {offset}")
            }
        };
        Err(AdminError::Precondition(format!(
            "Another producer is writing to Kafka: {} has {what}. Stop it, let its transactions \
             end, and run the command again",
            label(&self.key)
        )))
    }

    /// Takes the next part of Kafka's log. Returns whether more can be read below `end`.
    pub(crate) async fn read_back(
        &mut self,
        fetched: Fetched,
        end: &mut Option<i64>,
        (tarn, kafka): (&Brokers, &Brokers),
    ) -> Result<bool> {
        if let Some(log_start) = fetched.deleted_to {
            self.state.kafka_next = KafkaOffset::reported(log_start);
            // Kafka may have deleted the batch, yet remember its sequence numbers.
            if self.state.intent.take().is_some() {
                self.state.producer_id += 1;
                self.state.sequence = 0;
            }
            return Ok(true);
        }
        for batch in &fetched.batches {
            let header = &batch.header;
            if header.producer_id == self.state.producer_id {
                self.read_copied(batch, (tarn, kafka)).await?;
            } else if self.is_own_reconciling(batch) {
                self.state.reconciled_keys += i64::from(header.record_count);
                // Tables are reconciled after the copy, so this batch shows where the copy ended
                // if no checkpoint does. One before the copy can belong to an earlier failover.
                if self.state.copy.is_some() {
                    let copy_end = KafkaOffset::reported(header.base_offset);
                    self.state.returned_at.get_or_insert(copy_end);
                }
            } else if header.is_control() {
                self.read_marker(batch, kafka).await?;
            } else {
                let writer = OtherWriter::Appended(header.base_offset);
                self.other_writer.get_or_insert(writer);
                if batch.is_visible {
                    // After a deletion, Kafka's log can start inside the batch.
                    let first = header.base_offset.max(self.state.kafka_next.get());
                    let records = batch.count_from(first).map_err(|it| self.unreadable(it))?;
                    self.state
                        .kafka_only
                        .add(first..header.next_offset(), records);
                }
            }
            self.state.kafka_next = KafkaOffset::reported(header.next_offset());
        }
        if let Some(gap_end) = fetched.gap_end {
            self.state.kafka_next = KafkaOffset::reported(gap_end);
        }
        let end = *end.get_or_insert(fetched.high_watermark);
        if (fetched.last_stable..fetched.high_watermark).contains(&self.state.kafka_next.get()) {
            self.other_writer = Some(OtherWriter::OpenTransaction(fetched.last_stable));
            return Ok(false);
        }
        Ok(self.state.kafka_next.get() < end)
    }

    /// Takes a batch of the copy's producer.
    async fn read_copied(
        &mut self,
        batch: &Batch,
        (tarn, kafka): (&Brokers, &Brokers),
    ) -> Result<()> {
        let header = &batch.header;
        if self.is_duplicate(batch, kafka).await? {
            self.state.skip_duplicate(header);
            return Ok(());
        }
        let copied = self.verify(batch, tarn).await?;
        self.sections.add(&self.state, batch.bytes.len());
        self.advance(&copied, KafkaOffset::reported(header.base_offset));
        Ok(())
    }

    fn is_own_reconciling(&self, batch: &Batch) -> bool {
        let offset = KafkaOffset::reported(batch.header.base_offset);
        checkpoint::is_reconciling(batch.header.producer_id)
            && self
                .state
                .owns_reconciling_batch(offset, self.phase >= FailbackPhase::Copying)
    }

    fn advance(&mut self, copied: &Copied, base_offset: KafkaOffset) {
        let intent = copied.intent;
        if let Some(kept) = &mut self.state.kept {
            let on_tarn = copied.first_offset..intent.end.offset;
            kept.alignment
                .add(on_tarn, intent.records.into(), base_offset);
        }
        self.state.advance(intent, base_offset);
    }

    async fn read_marker(&mut self, batch: &Batch, kafka: &Brokers) -> Result<()> {
        let Some(mut kept) = self.state.kept else {
            return Ok(());
        };
        let skipped = kept.slots.skipped;
        if let Some(marker) = marker_of(batch).map_err(|error| self.unreadable(error))? {
            let offset = KafkaOffset::reported(batch.header.base_offset);
            kept.slots.add(self.state.target, offset, marker);
        }
        // A marker is also below its slot if Kafka has lost the records before it.
        if kept.slots.skipped > skipped && !has_last_batch(&self.state, &self.key, kafka).await? {
            return Err(AdminError::Differs(format!(
                "Kafka has lost copied records of {}. Run the command again",
                label(&self.key)
            )));
        }
        self.state.kept = Some(kept);
        Ok(())
    }

    /// Whether a batch repeats an earlier one. Kafka forgets a producer whose last timestamp is
    /// older than `producer.id.expiration.ms`, and then accepts any sequence number.
    async fn is_duplicate(&self, batch: &Batch, kafka: &Brokers) -> Result<bool> {
        let header = &batch.header;
        let distance = self.state.records_since(header.base_sequence);
        let Some((distance, (_, copy_end))) = distance.zip(self.state.copy) else {
            return Ok(false);
        };
        let earlier = records::read(kafka, &self.key, (copy_end - distance).get(), 1)
            .await?
            .batches;
        let Some(earlier) = earlier.first() else {
            return Ok(false);
        };
        let identity = |batch: &Batch| {
            let digest = batch.digest(&self.rules).map_err(|e| self.unreadable(e))?;
            Ok::<_, AdminError>((batch.header.producer_id, batch.header.base_sequence, digest))
        };
        Ok(earlier.header.base_offset < header.base_offset
            && identity(earlier)? == identity(batch)?)
    }

    /// Proves that a batch on Kafka has exactly the records that follow the checkpoint on Tarn.
    async fn verify(&self, batch: &Batch, tarn: &Brokers) -> Result<Copied> {
        let header = &batch.header;
        let records = header.last_offset_delta.saturating_add(1);
        if header.base_sequence == self.state.sequence {
            let digest = batch.digest(&self.rules).map_err(|e| self.unreadable(e))?;
            let was_compacted = header.record_count < records;
            let matches =
                |it: &Intent| it.records == records && (it.digest == digest || was_compacted);
            if let Some(intent) = self.state.intent.filter(matches) {
                let first_offset = intent.first_offset();
                return Ok(Copied {
                    intent,
                    first_offset,
                });
            }
            if let Some(found) = self.digest_next(records, tarn).await?
                && matches(&found.intent)
            {
                return Ok(found);
            }
        }
        Err(AdminError::Differs(format!(
            "{}: the copied records at offset {} on Kafka are not those at offset {} on Tarn. \
             Nothing was truncated",
            label(&self.key),
            header.base_offset,
            self.state.next.offset
        )))
    }

    /// Reads the next `records` committed records from Tarn, if it has them.
    async fn digest_next(&self, records: i32, tarn: &Brokers) -> Result<Option<Copied>> {
        let (mut digest, mut count) = (Digest::new(&self.rules), 0);
        let mut offset = self.state.next.offset;
        let mut first_offset = i64::MAX;
        loop {
            let mut batches = records::read(tarn, &self.key, offset, SCAN_BYTES)
                .await?
                .batches;
            self.hide_mirrored(&mut batches);
            for batch in batches.iter().filter(|it| it.is_visible) {
                for record in batch.records().map_err(|e| self.unreadable(e))? {
                    let record = record.map_err(|e| self.unreadable(e))?;
                    if record.offset >= offset {
                        digest.add(&record);
                        count += 1;
                        first_offset = first_offset.min(record.offset);
                    }
                    if count == records {
                        let (offset, epoch) = (record.offset + 1, batch.header.leader_epoch);
                        let intent = Intent {
                            end: Position { offset, epoch },
                            records,
                            digest: digest.finish(),
                        };
                        return Ok(Some(Copied {
                            intent,
                            first_offset,
                        }));
                    }
                }
            }
            match batches.last() {
                Some(last) => offset = last.header.next_offset(),
                None => return Ok(None),
            }
        }
    }

    /// Moves a finished copy past the markers and aborted records that follow it. A transaction of
    /// a stopped producer can time out on Tarn when the applications already run on Kafka. With
    /// kept offsets, the partition then lacks only padding, which is no late record.
    pub(crate) async fn skip_late_aborts(&mut self, tarn: &Brokers) -> Result<()> {
        let state = &mut self.state;
        if state.returned_at.is_none() || state.intent.is_some() {
            return Ok(());
        }
        while state.next.offset < self.end {
            let fetched = records::read(tarn, &self.key, state.next.offset, SCAN_BYTES).await?;
            let has_records = fetched.batches.iter().any(|batch| batch.is_visible);
            match fetched.batches.last() {
                Some(last) if !has_records => state.next = last.end(),
                _ => break,
            }
        }
        Ok(())
    }

    /// Passes the batches of `range` to `visit`. Returns the first offset that was not deleted.
    pub(crate) async fn scan(
        &self,
        brokers: &Brokers,
        range: Range<i64>,
        mut visit: impl FnMut(&Batch) -> std::result::Result<(), RecordsError>,
    ) -> Result<i64> {
        let (mut first, mut offset) = (range.start, range.start);
        while offset < range.end {
            let fetched = records::read(brokers, &self.key, offset, SCAN_BYTES).await?;
            for batch in &fetched.batches {
                if batch.header.base_offset < range.end {
                    visit(batch).map_err(|e| self.unreadable(e))?;
                }
            }
            let after_last = fetched.batches.last().map(|last| last.header.next_offset());
            match (fetched.deleted_to, after_last.or(fetched.gap_end)) {
                (Some(log_start), _) => (first, offset) = (log_start, log_start),
                (_, Some(next)) => offset = next,
                _ => {
                    let (partition, name) = (label(&self.key), brokers.name);
                    return Err(AdminError::Retriable(format!(
                        "{partition} is not readable at offset {offset} on {name}. If a \
                         transaction is open there, let it end"
                    )));
                }
            }
        }
        Ok(first)
    }

    /// A consumer on Tarn beyond this offset has passed a record that was written since the
    /// failover, even if Tarn has removed that record. Below it are markers and aborted records.
    pub(crate) async fn first_new_offset(&self, tarn: &Brokers) -> Result<i64> {
        let start = self.state.start;
        let mut offset = start;
        loop {
            let fetched = records::read(tarn, &self.key, offset, SCAN_BYTES).await?;
            // A copy that starts below the failover offset has records before the gap.
            let skipped = match self.gap.start == start {
                true => self.gap.end - self.gap.start,
                false => 0,
            };
            let after_markers = start + skipped + self.recorded.markers();
            if fetched.deleted_to.is_some() {
                return Ok(offset.max(after_markers));
            }
            if fetched.batches.is_empty() {
                return Ok(offset);
            }
            for batch in &fetched.batches {
                let header = &batch.header;
                let is_gap = self.gap.contains(&header.base_offset);
                let is_emptied = header.record_count == 0 && !header.is_control() && !is_gap;
                if header.base_offset > offset || is_emptied {
                    return Ok(offset.max(after_markers));
                }
                if batch.is_visible {
                    return Ok(offset);
                }
                offset = header.next_offset();
            }
        }
    }

    /// The timestamp of the first batch on Tarn that Kafka has, or will have, only as a copy.
    pub(crate) async fn oldest_new_timestamp(&self, tarn: &Brokers) -> Result<Option<i64>> {
        let mut offset = self.spanning.origin;
        loop {
            let mut fetched = records::read(tarn, &self.key, offset, SCAN_BYTES).await?;
            self.hide_mirrored(&mut fetched.batches);
            if let Some(first) = fetched.batches.iter().find(|batch| batch.is_visible) {
                return Ok(Some(first.header.max_timestamp));
            }
            let after_last = fetched.batches.last().map(|last| last.header.next_offset());
            match fetched.deleted_to.or(after_last) {
                Some(next) => offset = next,
                None => return Ok(None),
            }
        }
    }
}

/// The number of offsets in `range` that are outside the `gap` of a failover.
pub(crate) fn used_offsets(range: Range<i64>, gap: &Range<i64>) -> i64 {
    let skipped = range.end.min(gap.end) - range.start.max(gap.start);
    (range.end - range.start - skipped.max(0)).max(0)
}

/// False if Kafka has another batch in place of the last one that was copied.
pub(crate) async fn has_last_batch(state: &Checkpoint, key: &Key, kafka: &Brokers) -> Result<bool> {
    let Some((_, copy_end)) = state.copy else {
        return Ok(true);
    };
    let last = batch_at(kafka, key, copy_end.get() - 1, 1).await?;
    Ok(last.is_none_or(|header| header.producer_id == state.producer_id))
}
