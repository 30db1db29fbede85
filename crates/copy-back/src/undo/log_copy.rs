//! Appends the lost records of one partition exactly once, while other producers write to it.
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
//! If the target deletes the offset of the checkpoint before the next run, the undo cannot
//! continue.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;
use std::time::{Duration, Instant};

use serde_json::json;
use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, Retry, label};
use tarn_records::Record;
use tarn_wire::ErrorCode;

use super::checkpoint::{Checkpoint, CopyState, Task};
use super::context::{Context, staging_key, start_over};
use super::reader::{Deleted, Reader, Uncommitted, unreadable, visit_records};
use crate::copy::batches::{Batch, Digest, TopicRules, pack, pack_selected};
use crate::copy::intent::{Intent, Position};
use crate::copy::records;

const SAVE_EVERY: Duration = Duration::from_secs(5);

pub(super) struct LogCopy<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) target: &'a Brokers,
    pub(super) task: &'a Task,
    pub(super) key: Key,
    pub(super) rules: TopicRules,
    pub(super) state: &'a mut CopyState,
}

impl LogCopy<'_> {
    pub(super) async fn run(mut self) -> Result<()> {
        let mut retry = Retry::new(self.target.retry_limit);
        let mut saved = Instant::now();
        self.settle().await?;
        while let Some(offsets) = self.state.lost_from(self.state.next) {
            let before = self.state.next;
            if let Err(error) = self.copy_next(offsets).await {
                retry.after(error).await?;
                self.target.refresh().await;
                self.settle().await?;
            }
            if self.state.next > before {
                retry = Retry::new(self.target.retry_limit);
            }
            if saved.elapsed() > SAVE_EVERY {
                let checkpoint = Checkpoint {
                    task: self.task.clone(),
                    state: self.state.clone(),
                    is_verified: false,
                };
                self.context
                    .store([(staging_key(&self.key), json!(checkpoint))].into())
                    .await?;
                saved = Instant::now();
            }
        }
        Ok(())
    }

    /// Finds the outcome of any request that got no response.
    async fn settle(&mut self) -> Result<()> {
        self.target
            .replicated_ends(slice::from_ref(&self.key))
            .await?;
        self.read_back(None).await
    }

    /// Copies what one fetch returns of `offsets`.
    async fn copy_next(&mut self, offsets: Range<i64>) -> Result<()> {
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
            let request = BTreeMap::from([(self.key.clone(), batch.bytes)]);
            records::produce(self.target, &request).await?;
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
        while self.state.target_next < end {
            let offset = self.state.target_next;
            let fetched = match Uncommitted::read(self.target, &self.key, offset).await {
                Err(AdminError::Rejected {
                    code: ErrorCode::OFFSET_OUT_OF_RANGE,
                    ..
                }) => {
                    let reason = format!("{} no longer has offset {offset}", label(&self.key));
                    return Err(start_over(&self.key.0, &reason));
                }
                fetched => fetched?,
            };
            end = end.min(fetched.high_watermark);
            for batch in &fetched.batches {
                if batch.header.producer_id == self.state.producer_id {
                    self.verify(batch, sent.take()).await?;
                }
                self.state.target_next = batch.header.next_offset();
            }
        }
        Ok(())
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
        let digest = batch
            .digest(&self.rules)
            .map_err(|error| unreadable(&self.key, error))?;
        let is_same = |intent: &Intent| intent.records == records && intent.digest == digest;
        let expected = match sent.filter(is_same) {
            Some(intent) => intent,
            None => self.digest_next(records).await?,
        };
        if distance != 0 || !is_same(&expected) {
            let reason = format!(
                "{} has other records at offset {} than those that were due",
                label(&self.key),
                header.base_offset
            );
            return Err(start_over(&self.key.0, &reason));
        }
        self.state.sequence = expected.next_sequence(self.state.sequence);
        self.state.next = expected.end.offset;
        self.state
            .add_returned(header.base_offset..header.next_offset());
        Ok(())
    }

    /// The batch that the next lost records would make, with at most `records_max` of them.
    async fn digest_next(&self, records_max: i32) -> Result<Intent> {
        let staging = staging_key(&self.key);
        let offsets = self.state.next..self.state.span().end;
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
            end: Position { offset, epoch: -1 },
            records,
            digest: digest.finish(),
        })
    }
}
