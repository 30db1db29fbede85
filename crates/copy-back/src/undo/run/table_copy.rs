//! Appends the values that a compacted partition has lost. Each run compares the tables again, so
//! it writes only what is still missing.
//!
//! 1. Read the staging topic and the target.
//! 2. Append again each newer record that an interrupted run has overwritten.
//! 3. Append one batch of old values, and read the target to its end.
//! 4. If a producer wrote one of these keys just before the batch, wait for the end of its
//!    transaction, and append its record again.
//! 5. Continue with step 3, unless the log has grown by more than the undo's own records.
//!
//! No progress is stored. A kill leaves some keys without their old value. **A kill between steps 3
//! and 4 leaves an old value after a newer record,** and consumers see it until the next run's
//! step 2. The paused compaction keeps the newer record for that run.

use std::collections::BTreeMap;
use std::slice;
use std::time::Instant;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_client::Bound;

use crate::copy::batches::{Batch, Producer, TopicRules, pack_selected};
use crate::copy::disks::DiskGuard;
use crate::copy::records::{self, unreadable};
use crate::undo::checkpoint::CopyState;
use crate::undo::checks::size_guard::SizeGuard;
use crate::undo::context::staging_key;
use crate::undo::keys::{Keys, Purpose};
use crate::undo::obstacle::foreign_write;
use crate::undo::producer::is_undo;
use crate::undo::reader::{Deleted, Reader};

pub(crate) struct TableCopy<'a> {
    pub(crate) tarn: &'a Brokers,
    pub(crate) target: &'a Brokers,
    pub(crate) key: Key,
    pub(crate) rules: TopicRules,
    pub(crate) state: &'a mut CopyState,
    pub(crate) keys: Keys,
    pub(crate) producer: Producer,
    /// Where the log ends if nobody else has written since the plan.
    pub(crate) own_end: i64,
    pub(crate) disks: &'a DiskGuard,
    pub(crate) meter: SizeGuard,
}

/// What is done about the newer records that an undo has overwritten.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repair {
    Count,
    Append,
}

impl TableCopy<'_> {
    pub(crate) async fn run(mut self) -> Result<()> {
        let key = self.key.clone();
        let staging = staging_key(&key);
        while self.keys.needs_pass() {
            self.load(&staging).await?;
            self.repair().await?;
            let old = Reader::new(self.tarn, &staging, self.state.span(), Deleted::Fail);
            self.append_old_values(old).await?;
            if let wrong @ 1.. = self.keys.end_pass() {
                return Err(AdminError::Differs(format!(
                    "{} was compacted or truncated during the undo, and {wrong} of its keys may \
                     have an outdated value. Run the command again",
                    label(&key)
                )));
            }
        }
        Ok(())
    }

    /// Takes only step 2, which needs no staging topic. Returns the most keys that need it.
    pub(crate) async fn run_repair(&mut self, repair: Repair) -> Result<i64> {
        self.target
            .replicated_ends(slice::from_ref(&self.key))
            .await?;
        let mut keys = 0;
        while self.keys.needs_pass() {
            self.state.target_next = self.state.planned_end;
            self.catch_up().await?;
            keys += self.keys.overwritten.len() as i64;
            if repair == Repair::Append {
                self.repair().await?;
            }
            self.keys.overwritten.clear();
            self.keys.end_pass();
        }
        Ok(keys)
    }

    /// Reads both tables from their start.
    async fn load(&mut self, staging: &Key) -> Result<()> {
        let end = records::offset(self.tarn, staging, Bound::HighWatermark).await?;
        let old = Reader::new(self.tarn, staging, 0..end, Deleted::Skip);
        old.for_each(|_, record| self.keys.add_old(record, self.state.is_lost(record.offset)))
            .await?;
        // Each pass has other keys, so it reads the whole target.
        self.state.target_next = 0;
        self.check_alone().await?;
        self.read_to(self.own_end).await
    }

    /// Fails if another producer has written, even in a transaction that is still open.
    async fn check_alone(&self) -> Result<()> {
        match records::offset(self.target, &self.key, Bound::HighWatermark).await? == self.own_end {
            true => Ok(()),
            false => Err(foreign_write(&self.key)),
        }
    }

    /// Reads the target up to the end that it has now.
    async fn catch_up(&mut self) -> Result<()> {
        let end = records::offset(self.target, &self.key, Bound::HighWatermark).await?;
        self.read_to(end).await.map_err(|error| match error {
            AdminError::Retriable(text) => AdminError::NotReached(format!(
                "{text}. Keys of that table may have an outdated value until you stop its \
                 producer, and run the command again"
            )),
            error => error,
        })
    }

    async fn read_to(&mut self, end: i64) -> Result<()> {
        let reader = Reader::new(
            self.target,
            &self.key,
            self.state.target_next..end,
            Deleted::Skip,
        );
        let state = &mut *self.state;
        let add = |producer_id, record: &tarn_records::Record| {
            self.keys.add_current(record, producer_id);
            if is_undo(producer_id) && record.offset >= state.copy_end() {
                state.add_returned(record.offset..record.offset + 1);
            }
        };
        reader.for_each(add).await?;
        state.target_next = state.target_next.max(end);
        Ok(())
    }

    async fn append_old_values(&mut self, mut reader: Reader<'_>) -> Result<()> {
        while let Some(batches) = reader.next().await? {
            while self.append(&batches, Purpose::OldValue).await? {
                self.repair().await?;
            }
        }
        Ok(())
    }

    /// Appends one batch of what is due among `batches`, and returns whether there was any.
    async fn append(&mut self, batches: &[Batch], purpose: Purpose) -> Result<bool> {
        if purpose == Purpose::NewerValue {
            self.catch_up().await?;
        }
        let select = |record| self.keys.select(purpose, record);
        let packed = pack_selected(batches, select, self.producer, &self.rules);
        // Only the first batch is sent. Producers may write the other keys in the meantime.
        let Some(batch) = packed
            .map_err(|error| unreadable(&self.key, error))?
            .pop_front()
        else {
            return Ok(false);
        };
        // A full disk or a size limit must not leave an old value after a newer one.
        if purpose != Purpose::NewerValue {
            let end = self.state.target_next;
            self.disks.admit(&[&self.key], batch.stored_bytes).await?;
            self.meter.admit(self.target, end, &batch).await?;
            self.check_alone().await?;
        }
        let before = self.state.records;
        let request = BTreeMap::from([(self.key.clone(), batch.bytes.clone())]);
        self.target
            .retrying(|| records::produce(self.target, &request))
            .await?;
        self.meter.count(&batch);
        self.own_end += i64::from(batch.intent.records);
        self.producer.1 = batch.intent.next_sequence(self.producer.1);
        self.catch_up().await?;
        if self.state.records == before {
            return Err(AdminError::Differs(format!(
                "{} does not have the batch that was acknowledged. Run the command again",
                label(&self.key)
            )));
        }
        Ok(true)
    }

    /// Appends the newer records that the undo has overwritten.
    async fn repair(&mut self) -> Result<()> {
        let began = Instant::now();
        while let Some(&offset) = self.keys.overwritten.first() {
            if began.elapsed() > self.target.retry_limit {
                return Err(AdminError::NotReached(format!(
                    "Keys of {} change too fast, and may have an outdated value. Stop its \
                     producer, and run the command again",
                    label(&self.key)
                )));
            }
            let mut reader = Reader::new(
                self.target,
                &self.key,
                offset..self.state.target_next,
                Deleted::Skip,
            );
            let batches = reader.next().await?.unwrap_or_default();
            let read = offset..reader.position();
            if !self.append(&batches, Purpose::NewerValue).await? {
                self.keys
                    .overwritten
                    .retain(|offset| !read.contains(offset));
            }
        }
        Ok(())
    }
}
