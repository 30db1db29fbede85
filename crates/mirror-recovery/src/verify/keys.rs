//! Whether compaction explains the records that only one side has. A cleaner drops a record that a
//! later one of its key replaces, a tombstone, a record without a key, and an aborted record.
//! Anything else is lost. No I/O.
//!
//! Not here: finding those records (`compare`), and how far later records are looked for.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tarn_records::{BatchView, ControlType, HEADER_BYTES, Record};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::compare::{Side, Stop, control_type, records};

/// Keys of one pass that wait for a later record. Records beyond it are counted as unchecked.
pub(super) const KEYS_MAX: usize = 400_000;

/// The newest record of a key so far, which one side lacks.
struct DroppedRecord {
    offset: i64,
    holder: Side,
    header: [u8; HEADER_BYTES],
    /// `None` outside of transactions.
    is_committed: Option<Arc<AtomicBool>>,
    _room: OwnedSemaphorePermit,
}

/// The records of one partition that wait for a later record of their key.
pub(super) struct DroppedKeys {
    /// By the hash of the key.
    waiting: HashMap<u64, DroppedRecord>,
    /// The open transactions of those records, by producer id.
    open: HashMap<i64, Arc<AtomicBool>>,
    room: Arc<Semaphore>,
    unchecked: i64,
}

impl DroppedKeys {
    /// `room` has a permit for each key, and is shared by the partitions of a pass.
    pub(super) fn new(room: Arc<Semaphore>) -> DroppedKeys {
        DroppedKeys {
            waiting: HashMap::new(),
            open: HashMap::new(),
            room,
            unchecked: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes a later batch. It is decompressed only while a key waits.
    pub(super) fn see(&mut self, batch: &BatchView<'_>) -> Result<(), Stop> {
        if self.is_empty() {
            self.open.clear();
            return Ok(());
        }
        if batch.header.is_control() {
            self.end_transaction(batch);
            return Ok(());
        }
        for record in records(batch)? {
            self.see_record(batch, &record);
        }
        Ok(())
    }

    pub(super) fn see_record(&mut self, batch: &BatchView<'_>, record: &Record) {
        if batch.header.is_control() {
            self.end_transaction(batch);
        } else if let Some(key) = &record.key {
            self.waiting.remove(&self.waiting.hasher().hash_one(key));
        }
    }

    fn end_transaction(&mut self, marker: &BatchView<'_>) {
        if let Some(outcome) = self.open.remove(&marker.header.producer_id) {
            outcome.store(
                control_type(marker) == Some(ControlType::Commit),
                Ordering::Relaxed,
            );
        }
    }

    /// Takes a record that only `holder` has.
    pub(super) fn dropped(&mut self, holder: Side, batch: &BatchView<'_>, record: &Record) {
        self.see_record(batch, record);
        let (Some(key), Some(_)) = (&record.key, &record.value) else {
            return;
        };
        // A marker may go once its transaction has no record left, which is not tracked.
        let may_wait = !batch.header.is_control() && self.open.len() < KEYS_MAX;
        let room = self.room.clone().try_acquire_owned();
        let (true, Ok(room), Some(header)) = (may_wait, room, batch.bytes.first_chunk()) else {
            self.unchecked += 1;
            return;
        };
        let transaction = || {
            self.open
                .entry(batch.header.producer_id)
                .or_default()
                .clone()
        };
        let dropped = DroppedRecord {
            offset: record.offset,
            holder,
            header: *header,
            is_committed: batch.header.is_transactional().then(transaction),
            _room: room,
        };
        self.waiting
            .insert(self.waiting.hasher().hash_one(key), dropped);
    }

    /// For when not every later record can be seen. Gives the unchecked records so far.
    pub(super) fn give_up(&mut self) -> i64 {
        self.unchecked += std::mem::take(&mut self.waiting).len() as i64;
        self.unchecked
    }

    /// For when every later record has been seen: the first record that is lost.
    pub(super) fn conclude(&mut self) -> Result<(), Stop> {
        let is_lost = |it: &DroppedRecord| {
            let is_committed = it.is_committed.as_ref();
            is_committed.is_none_or(|it| it.load(Ordering::Relaxed))
        };
        let waiting = std::mem::take(&mut self.waiting).into_values();
        let Some(lost) = waiting.filter(is_lost).min_by_key(|it| it.offset) else {
            return Ok(());
        };
        let text = "the latest record for a key is missing";
        let stop = Stop::differs(lost.offset, "missing", Some(lost.holder.other()), text);
        Err(stop.showing(lost.holder, &lost.header))
    }
}
