//! Appends the lost records of one partition exactly once, even if other producers write to it.
//!
//! Every run uses the same producer ID, and a batch's sequence number counts the records before it,
//! so the target appends a batch only at its place. The state advances only when a batch is read
//! back and equals the next records of the staging topic. So a run needs neither a recent
//! checkpoint nor a lock.
//!
//! 1. Read the target from the checkpoint to its end, and verify the batches of earlier runs.
//! 2. Produce the next batch. After a kill, the target may have the batch or may still append it.
//! 3. Read the batch back, and continue with step 2.
//! 4. Every few seconds, store the checkpoint. A kill leaves an older one, which step 1 updates.
//!
//! If another producer's record would harm a group, the copy stops as soon as it reads one back.
//!
//! If the target deletes records before they are read back, the sequence number of the next batch
//! shows how many they were.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;
use std::time::{Duration, Instant};

use serde_json::json;
use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, Retry, label};
use tarn_client::Bound;
use tarn_records::Record;
use tarn_wire::ErrorCode;

use crate::copy::batches::{Batch, Digest, TopicRules, pack, pack_selected};
use crate::copy::disks::DiskGuard;
use crate::copy::intent::{Intent, Position};
use crate::copy::records::{self, Uncommitted, unreadable};
use crate::copy::target::rules;
use crate::undo::checkpoint::{Checkpoint, CopyState, Task};
use crate::undo::checks::size_guard::SizeGuard;
use crate::undo::context::{Context, staging_key};
use crate::undo::obstacle::{Obstacle, foreign_write};
use crate::undo::reader::{Deleted, Reader, visit_records};

const SAVE_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct LogCopy<'a> {
    context: &'a Context<'a>,
    pub(crate) target: &'a Brokers,
    task: &'a Task,
    key: Key,
    rules: TopicRules,
    state: &'a mut CopyState,
    /// Without the staging topic, batches are only counted, and each offset counts as a record.
    pub(crate) has_staging: bool,
    /// The offsets that the target has deleted before they were read, since the last own batch.
    unseen: Option<Range<i64>>,
    /// The offset of the last batch of another producer that has been read.
    last_foreign: Option<i64>,
    /// From this offset on, such a batch stops the copy.
    pub(crate) guarded_from: Option<i64>,
}

/// Adds to the `state` of a checkpoint what a killed run has appended since. After an error, fewer
/// records count as returned, and the run reports that error.
pub(crate) async fn catch_up(context: &Context<'_>, task: &Task, key: &Key, state: &mut CopyState) {
    // No rule matters to a batch that is only counted.
    let unused = rules(&Default::default(), &Default::default(), None);
    let mut copy = LogCopy::new(context, task, key.clone(), unused, state);
    copy.has_staging = false;
    let _ = copy.settle().await;
}

impl<'a> LogCopy<'a> {
    pub(crate) fn new(
        context: &'a Context<'a>,
        task: &'a Task,
        key: Key,
        rules: TopicRules,
        state: &'a mut CopyState,
    ) -> LogCopy<'a> {
        LogCopy {
            context,
            target: &context.target,
            task,
            key,
            rules,
            state,
            has_staging: true,
            unseen: None,
            last_foreign: None,
            guarded_from: None,
        }
    }

    /// What earlier runs have appended must be replicated.
    pub(crate) async fn run(mut self, disks: &DiskGuard, mut meter: SizeGuard) -> Result<()> {
        let mut retry = Retry::new(self.target.retry_limit);
        let mut saved = Instant::now();
        self.read_back(None).await?;
        while let Some(offsets) = self.state.lost_from(self.state.next) {
            let before = self.state.next;
            if let Err(error) = self.copy_next(offsets, disks, &mut meter).await {
                retry
                    .after(error)
                    .await
                    .map_err(|error| self.explain(error))?;
                self.target.refresh().await;
                self.settle().await?;
            }
            if self.state.next > before {
                retry = Retry::new(self.target.retry_limit);
            }
            if saved.elapsed() > SAVE_EVERY {
                let checkpoint = Checkpoint::new(self.task, self.state);
                self.context
                    .store([(staging_key(&self.key), json!(checkpoint))].into())
                    .await?;
                saved = Instant::now();
            }
        }
        Ok(())
    }

    fn stop(&self, obstacle: Obstacle) -> AdminError {
        obstacle.error(&self.context.mirror, &self.key.0)
    }

    /// The target rejects a sequence number that deleted batches have used.
    fn explain(&self, error: AdminError) -> AdminError {
        if self.unseen.is_none() || !matches!(error, AdminError::Retriable(_)) {
            return error;
        }
        let obstacle = self.stop(Obstacle::DeletedCheckpoint(self.key.clone()));
        AdminError::Differs(format!("{error}\n{obstacle}"))
    }

    /// Finds the outcome of any request that got no response. Changes nothing on the target.
    pub(crate) async fn settle(&mut self) -> Result<()> {
        self.target
            .replicated_ends(slice::from_ref(&self.key))
            .await?;
        self.read_back(None).await
    }

    /// Copies what one fetch returns of `offsets`.
    async fn copy_next(
        &mut self,
        offsets: Range<i64>,
        disks: &DiskGuard,
        meter: &mut SizeGuard,
    ) -> Result<()> {
        let staging = staging_key(&self.key);
        let mut reader = Reader::new(&self.context.tarn, &staging, offsets.clone(), Deleted::Fail);
        let batches = reader.next().await?.unwrap_or_default();
        let producer = (self.state.producer_id, self.state.sequence);
        let select = |record: Record| offsets.contains(&record.offset).then_some(record);
        // Only the last fetch can have records beyond the range, which must be left out.
        let packed = match reader.position() < offsets.end {
            true => pack(&batches, offsets.start, producer, &self.rules),
            false => pack_selected(&batches, select, producer, &self.rules),
        };
        for batch in packed.map_err(|error| unreadable(&staging, error))? {
            if self.guarded_from.is_some() && self.last_foreign >= self.guarded_from {
                return Err(foreign_write(&self.key));
            }
            disks.admit(&[&self.key], batch.stored_bytes).await?;
            let end = self.state.target_next;
            meter.admit(self.target, end, &batch).await?;
            let request = BTreeMap::from([(self.key.clone(), batch.bytes.clone())]);
            records::produce(self.target, &request).await?;
            meter.count(&batch);
            self.read_back(Some(batch.intent)).await?;
            if self.state.next != batch.intent.end.offset {
                return Err(AdminError::Retriable(format!(
                    "{} does not end with the batch that was acknowledged",
                    label(&self.key)
                )));
            }
        }
        // The fetch can end with markers or aborted records, which are not returned.
        self.state.next = reader.position();
        Ok(())
    }

    /// Reads the target up to the end that it has now. `sent` is the batch that should come next.
    async fn read_back(&mut self, mut sent: Option<Intent>) -> Result<()> {
        let mut end = i64::MAX;
        let mut has_skipped = false;
        while self.state.target_next < end {
            let offset = self.state.target_next;
            let fetched = match Uncommitted::read(self.target, &self.key, offset).await {
                Ok(fetched) => fetched,
                Err(error) => {
                    self.skip_deleted(error).await?;
                    has_skipped = true;
                    continue;
                }
            };
            end = end.min(fetched.high_watermark);
            for batch in &fetched.batches {
                if batch.header.producer_id == self.state.producer_id {
                    self.verify(batch, sent.take()).await?;
                } else {
                    self.last_foreign = Some(batch.header.base_offset);
                }
                self.state.target_next = batch.header.next_offset();
            }
        }
        // Retention can delete a batch with old timestamps as soon as it is acknowledged.
        if let Some(intent) = sent.filter(|_| has_skipped) {
            self.add_unseen(intent.records).await?;
        }
        Ok(())
    }

    /// Continues at the log start offset, if a deletion explains the `error` of a read.
    async fn skip_deleted(&mut self, error: AdminError) -> Result<()> {
        let offset = self.state.target_next;
        let log_start = records::offset(self.target, &self.key, Bound::LogStart).await?;
        if log_start > offset {
            let first = self.unseen.as_ref().map_or(offset, |unseen| unseen.start);
            self.unseen = Some(first..log_start);
            self.state.target_next = log_start;
            return Ok(());
        }
        Err(match error {
            AdminError::Rejected {
                code: ErrorCode::OFFSET_OUT_OF_RANGE,
                ..
            } => self.stop(Obstacle::LostRecords(self.key.clone())),
            error => error,
        })
    }

    /// Counts the next records as returned. The target has deleted them before they were read.
    async fn add_unseen(&mut self, records: i32) -> Result<()> {
        let unseen = self.unseen.take().unwrap_or_default();
        let first = self
            .state
            .copy
            .as_ref()
            .map_or(unseen.start, |copy| copy.start);
        self.state.next = self.offset_after(self.state.next, records).await?;
        self.state.sequence = self.state.sequence.wrapping_add(records) & i32::MAX;
        self.state.records += i64::from(records);
        self.state.copy = Some(first..unseen.end);
        Ok(())
    }

    /// The original offset after so many lost records, from the offset `from` on.
    pub(crate) async fn offset_after(&self, from: i64, records: i32) -> Result<i64> {
        Ok(match self.has_staging {
            true => self.digest_from(from, records).await?.end.offset,
            false => self.state.offset_after(from, records),
        })
    }

    async fn verify(&mut self, batch: &Batch, sent: Option<Intent>) -> Result<()> {
        let header = &batch.header;
        let records = header.record_count;
        let distance = self.state.sequence.wrapping_sub(header.base_sequence) & i32::MAX;
        // Kafka forgets a producer whose records are old, and then accepts a delayed request.
        if distance >= records && i64::from(distance) <= self.state.records {
            self.state.duplicates += i64::from(records);
            self.state.sequence = header.last_sequence().wrapping_add(1) & i32::MAX;
            return Ok(());
        }
        let missed = header.base_sequence.wrapping_sub(self.state.sequence) & i32::MAX;
        let unseen = self
            .unseen
            .as_ref()
            .map_or(0, |unseen| unseen.end - unseen.start);
        if (1..=unseen).contains(&i64::from(missed)) {
            self.add_unseen(missed).await?;
        }
        self.unseen = None;
        let end = self.original_end(batch, sent).await?;
        let Some(end) = end.filter(|_| header.base_sequence == self.state.sequence) else {
            return Err(self.stop(Obstacle::OtherRecords(self.key.clone(), header.base_offset)));
        };
        self.state.sequence = self.state.sequence.wrapping_add(records) & i32::MAX;
        self.state.next = end;
        self.state
            .add_returned(header.base_offset..header.next_offset());
        Ok(())
    }

    /// The original offset after the batch, unless it differs from the next lost records.
    async fn original_end(&self, batch: &Batch, sent: Option<Intent>) -> Result<Option<i64>> {
        let records = batch.header.record_count;
        if !self.has_staging {
            return Ok(Some(self.state.offset_after(self.state.next, records)));
        }
        let digest = batch
            .digest(&self.rules)
            .map_err(|error| unreadable(&self.key, error))?;
        let is_same = |intent: &Intent| intent.records == records && intent.digest == digest;
        let expected = match sent.filter(is_same) {
            Some(intent) => intent,
            None => self.digest_from(self.state.next, records).await?,
        };
        Ok(is_same(&expected).then_some(expected.end.offset))
    }

    /// The batch that the lost records from `from` on would make, with at most `records_max`.
    async fn digest_from(&self, from: i64, records_max: i32) -> Result<Intent> {
        let staging = staging_key(&self.key);
        let offsets = from..self.state.span().end;
        let mut reader = Reader::new(&self.context.tarn, &staging, offsets.clone(), Deleted::Fail);
        let mut digest = Digest::new(&self.rules);
        let mut records = 0;
        let mut offset = offsets.start;
        while records < records_max
            && let Some(batches) = reader.next().await?
        {
            visit_records(&staging, &batches, &offsets, |_, record| {
                if records < records_max && self.state.is_lost(record.offset) {
                    digest.add(record);
                    records += 1;
                    offset = record.offset + 1;
                }
            })?;
        }
        Ok(Intent {
            end: Position::without_epoch(offset),
            records,
            digest: digest.finish(),
        })
    }
}
