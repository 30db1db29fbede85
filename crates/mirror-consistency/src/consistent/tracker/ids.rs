//! Follows each transactional id of the source: its unfinished transactions and its latest commit.
//!
//! A broker is not told that a transaction is prepared. But Flink flushes a subtask's transaction
//! before it initializes the subtask's next id, so that record proves that nothing more is written.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tarn_mirror_model::config::applications::flink_subtask;
use tarn_wire::messages::read_mirror_bounds_response::ScannedLog;

use super::log::Log;
use super::owners::{IdOwner, Owners};
use super::table::{CommitTable, IDS_MAX, KeptCommit};
use super::ties::data_topics;
use super::{LogId, Producer, Tracker};

/// A longer id is not followed, so that the table fits its record.
const ID_BYTES_MAX: usize = 200;
/// The initializations that are remembered of each subtask.
const INITS_MAX: usize = 4;

/// The state of a transactional id at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Empty,
    Ongoing,
    PrepareCommit,
    CompleteCommit,
    /// Aborted or expired.
    Ended,
}

/// A record of `__transaction_state`.
#[derive(Clone, Debug)]
pub(crate) struct IdRecord {
    pub status: Status,
    /// As the client knows it: before the bump of KIP-890.
    pub producer: Producer,
    pub has_own_epoch: bool,
    pub partitions: Vec<LogId>,
    pub timeout_ms: i32,
    /// By the clock of the id's coordinator.
    pub started_ms: i64,
    pub updated_ms: i64,
}

/// A transaction that is open at the source, or whose commit is not kept yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unfinished {
    pub producer: Producer,
    pub has_own_epoch: bool,
    pub partitions: Vec<LogId>,
    pub timeout_ms: i32,
    /// When its id was initialized, or else when it began, by the source's clock.
    begun_ms: i64,
    /// When it was first seen, by this cluster's.
    pub seen_ms: i64,
    /// The value of [`Ids::flushes`] when it became known that all its records are written.
    pub flushed: Option<u64>,
    /// Its number among the commits, once it is one.
    pub sequence: Option<u64>,
    /// Another transaction has the same producer epoch.
    pub is_ambiguous: bool,
    /// A copied log has its ABORT marker.
    pub is_aborted: bool,
}

impl Unfinished {
    pub(super) fn as_commit(&self) -> KeptCommit {
        KeptCommit {
            producer: self.producer,
            has_own_epoch: self.has_own_epoch,
            is_repeatable: !self.is_ambiguous,
            topics: Some(Vec::from_iter(data_topics(self.partitions.iter().copied()))),
            time_ms: self.begun_ms,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ids {
    /// The transactions that the source has not completed.
    open: BTreeMap<String, Unfinished>,
    /// The complete commits that are not kept, by id and sequence number.
    committed: BTreeMap<(String, u64), Unfinished>,
    /// For each Flink subtask: when its latest ids were initialized, with their numbers. Sorted.
    inits: BTreeMap<String, Vec<(i64, u64)>>,
    /// The producer epoch of the records of each transaction that is open in a copied log.
    pub(super) writing: BTreeMap<i64, i16>,
    pub(super) flushes: u64,
    pub table: CommitTable,
    /// A checkpoint has them last, where format 4 has nothing.
    #[serde(skip)]
    pub owners: Owners,
    /// An open transaction of the source may be missing.
    #[serde(skip)]
    pub(super) is_incomplete: bool,
}

impl Ids {
    /// For each id, the oldest comes first.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = (&String, &Unfinished)> {
        let committed = self.committed.iter().map(|((id, _), it)| (id, it));
        committed.chain(&self.open)
    }

    /// Takes any record, with the commit that it completes if that is tracked.
    fn set_owner(&mut self, id: &str, record: &IdRecord, commit: Option<KeptCommit>) {
        let before = self.owners.remove(id).map(|owner| owner.producer);
        let is_in_table = flink_subtask(id).is_some()
            && commit.as_ref().is_some_and(|commit| commit.is_repeatable);
        if is_in_table || record.producer.id < 0 {
            return;
        }
        let mut producer = record.producer;
        if record.status == Status::Ended {
            // The client may not know that an abort has raised its epoch.
            producer.epoch = match before {
                Some(before) if before.id == producer.id => before.epoch,
                _ => producer.epoch.saturating_sub(1),
            };
        }
        producer.epoch = producer.epoch.max(0);
        let owner = IdOwner {
            producer,
            timeout_ms: record.timeout_ms,
            updated_ms: record.updated_ms,
            commit: commit.filter(|commit| !commit.has_own_epoch && commit.producer == producer),
        };
        self.owners.insert(id, owner);
    }

    fn initialized(&mut self, id: &str, time_ms: i64) {
        let Some((subtask, number)) = flink_subtask(id) else {
            return;
        };
        if self.inits.len() >= IDS_MAX && !self.inits.contains_key(subtask) {
            self.forget_old_subtasks();
        }
        let inits = self.inits.entry(subtask.to_owned()).or_default();
        inits.retain(|it| it.1 != number);
        inits.push((time_ms, number));
        inits.sort_unstable();
        inits.drain(..inits.len().saturating_sub(INITS_MAX));
        self.find_flushed(subtask);
    }

    fn forget_old_subtasks(&mut self) {
        let mut times = Vec::from_iter(self.inits.values().map(|it| it.last().copied()));
        let median = *times.select_nth_unstable(self.inits.len() / 2).1;
        self.inits.retain(|_, it| it.last().copied() > median);
    }

    fn find_flushed(&mut self, subtask: &str) {
        let Some(&(newest_ms, newest)) = self.inits.get(subtask).and_then(|it| it.last()) else {
            return;
        };
        // The character after '-' ends the range of the subtask's ids.
        let ids = format!("{subtask}-")..format!("{subtask}.");
        for (id, open) in self.open.range_mut(ids) {
            let is_earlier = flink_subtask(id).is_some_and(|it| it.0 == subtask && it.1 != newest);
            if is_earlier && open.begun_ms < newest_ms && open.flushed.is_none() {
                open.flushed = Some(self.flushes);
                self.flushes += 1;
            }
        }
    }

    /// Notes a further transaction of a producer epoch. Returns whether there was an earlier one.
    fn reuse(&mut self, id: &str, producer: Producer) -> bool {
        let earlier = (id.to_owned(), 0)..=(id.to_owned(), u64::MAX);
        let earlier = self.committed.range_mut(earlier).map(|it| it.1);
        let mut is_reused = false;
        for transaction in earlier.filter(|it| it.producer == producer) {
            (transaction.is_ambiguous, is_reused) = (true, true);
        }
        if let Some(kept) = self.table.get(id).filter(|it| it.producer == producer) {
            let ambiguous = KeptCommit {
                is_repeatable: false,
                ..kept.clone()
            };
            self.table.insert(id, ambiguous);
            is_reused = true;
        }
        is_reused
    }

    /// Takes an Ongoing record, or a PrepareCommit record with its sequence number.
    fn update(&mut self, id: &str, record: IdRecord, sequence: Option<u64>, now_ms: i64) {
        let is_same = |it: &Unfinished| {
            it.producer == record.producer && (it.sequence.is_none() || sequence.is_some())
        };
        if !self.open.get(id).is_some_and(is_same) {
            self.open.remove(id);
            let is_ambiguous = self.reuse(id, record.producer);
            if self.open.len() >= IDS_MAX {
                self.is_incomplete = true;
                return;
            }
            let init = flink_subtask(id).and_then(|(subtask, number)| {
                self.inits.get(subtask)?.iter().find(|it| it.1 == number)
            });
            let begun = Unfinished {
                producer: record.producer,
                has_own_epoch: false,
                partitions: Vec::new(),
                timeout_ms: record.timeout_ms,
                begun_ms: init.map_or(record.started_ms, |it| it.0),
                seen_ms: now_ms,
                flushed: None,
                sequence: None,
                is_ambiguous,
                is_aborted: false,
            };
            self.open.insert(id.to_owned(), begun);
        }
        if let Some(open) = self.open.get_mut(id) {
            (open.partitions, open.sequence) = (record.partitions, sequence);
            open.has_own_epoch = record.has_own_epoch;
            if sequence.is_some() && open.flushed.is_none() {
                open.flushed = Some(self.flushes);
                self.flushes += 1;
            }
        }
        if let Some((subtask, _)) = flink_subtask(id) {
            self.find_flushed(subtask);
        }
    }

    /// The commit with this sequence number can no longer be undone.
    pub(super) fn keep(&mut self, id: &str, sequence: u64) {
        let kept = match self.committed.remove(&(id.to_owned(), sequence)) {
            Some(transaction) => Some(transaction.as_commit()),
            None => (self.open.get(id))
                .filter(|it| it.sequence == Some(sequence))
                .map(Unfinished::as_commit),
        };
        if let Some(commit) = kept {
            self.table.insert(id, commit);
        }
    }

    /// Tracking restarts, so these commits will be below the next point.
    pub(super) fn keep_all(&mut self) {
        for ((id, _), transaction) in std::mem::take(&mut self.committed) {
            self.table.insert(&id, transaction.as_commit());
        }
    }

    /// Takes what the copied logs show, which the source's transaction log may not yet.
    pub(super) fn scanned(&mut self, scans: &[ScannedLog], logs: &BTreeMap<LogId, Log>) {
        let mut aborts = BTreeMap::new();
        for it in scans.iter().flat_map(|scan| &scan.transactions) {
            let epochs = match it.marker_offset {
                ..0 => &mut self.writing,
                _ if it.committed => continue,
                _ => &mut aborts,
            };
            let epoch = epochs.entry(it.producer_id).or_insert(it.producer_epoch);
            *epoch = it.producer_epoch.max(*epoch);
        }
        let open = BTreeSet::from_iter(logs.values().flat_map(|log| log.open.keys()));
        self.writing.retain(|id, _| open.contains(id));
        for open in self.open.values_mut() {
            let epoch = aborts.get(&open.producer.id);
            open.is_aborted |= epoch.is_some_and(|epoch| *epoch >= open.producer.epoch);
        }
    }
}

impl Tracker {
    /// Takes a record of `__transaction_state`, after [`Tracker::state_changed`].
    pub(crate) fn id_changed(&mut self, id: &str, record: IdRecord, now_ms: i64) {
        if id.len() > ID_BYTES_MAX {
            self.applications.ids.is_incomplete = true;
            return;
        }
        let commit = match record.status {
            Status::CompleteCommit => self.id_committed(id, &record),
            _ => None,
        };
        let ids = &mut self.applications.ids;
        ids.set_owner(id, &record, commit);
        match record.status {
            Status::Ongoing => ids.update(id, record, None, now_ms),
            Status::PrepareCommit => {
                let sequence = self.incomplete.get(id).copied();
                ids.update(id, record, sequence, now_ms);
            }
            Status::CompleteCommit => {}
            Status::Empty => {
                ids.open.remove(id);
                ids.initialized(id, record.updated_ms);
            }
            Status::Ended => drop(ids.open.remove(id)),
        }
    }

    /// Makes room in the checkpoint. No checkpoint of a job is known to be safe until later ones.
    pub(crate) fn forget_ids(&mut self) {
        let flushes = self.applications.ids.flushes;
        self.applications.ids = Ids {
            flushes,
            is_incomplete: true,
            ..Ids::default()
        };
        self.applications.coverage.reset();
    }

    /// Returns the commit, unless it was not tracked.
    fn id_committed(&mut self, id: &str, record: &IdRecord) -> Option<KeptCommit> {
        let ids = &mut self.applications.ids;
        let open = ids.open.remove(id);
        let commit = match open.and_then(|it| Some((it.sequence?, it))) {
            Some((sequence, transaction)) if self.transactions.contains_key(&sequence) => {
                let commit = transaction.as_commit();
                ids.committed.insert((id.to_owned(), sequence), transaction);
                return Some(commit);
            }
            Some((_, transaction)) => transaction.as_commit(),
            None if !self.is_started && record.producer.epoch >= 0 => KeptCommit {
                producer: record.producer,
                has_own_epoch: record.has_own_epoch,
                is_repeatable: true,
                topics: None,
                time_ms: record.started_ms,
            },
            None => return None,
        };
        ids.table.insert(id, commit.clone());
        Some(commit)
    }
}
