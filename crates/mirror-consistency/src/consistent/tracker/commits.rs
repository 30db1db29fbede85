//! Takes the commits and offsets in the source's internal topics.

use std::collections::BTreeMap;

use super::log::{Log, Marker, PendingOffset, Phase};
use super::ties::{data_topics, input_topics};
use super::{
    Committed, KeptOffset, Listing, LogId, Match, Prepared, StateChange, Tracker, Transaction,
};

impl Tracker {
    /// Takes a record of `__transaction_state`.
    pub(crate) fn state_changed(&mut self, id: &str, change: StateChange, now_ms: i64) {
        match change {
            // A coordinator can write the record of a pending commit again.
            StateChange::PrepareCommit(_) if self.incomplete.contains_key(id) => {}
            StateChange::PrepareCommit(prepared) => self.prepare(id, prepared, now_ms),
            StateChange::CompleteCommit => self.complete(id, true),
            StateChange::Other => self.complete(id, false),
        }
    }

    /// Ends the pending commit of a transactional id, or withdraws it if it has failed.
    fn complete(&mut self, id: &str, is_committed: bool) {
        let Some(sequence) = self.incomplete.remove(id) else {
            return;
        };
        let Some(transaction) = self.transactions.get_mut(&sequence) else {
            return;
        };
        let mut listings = transaction.listings.iter();
        if is_committed || listings.any(|it| matches!(it.state, Match::Found { .. })) {
            transaction.is_complete = true;
        } else {
            self.transactions.remove(&sequence);
            self.blocked.remove(&sequence);
        }
    }

    fn prepare(&mut self, id: &str, prepared: Prepared, now_ms: i64) {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.incomplete.insert(id.to_owned(), sequence);
        let outputs = data_topics(prepared.partitions.iter().copied());
        self.tie(outputs.clone(), now_ms);
        if !self.is_started {
            if prepared.partitions.iter().any(|it| it.is_offsets()) {
                self.history_outputs.insert(prepared.producer, outputs);
            }
            return;
        }
        let listing = |id: &LogId| {
            let log = self.logs.get(id);
            let is_listed = log.map_or(id.is_offsets(), |it| it.phase.is_listed());
            Listing {
                log: *id,
                after: log.map_or(0, |it| it.horizon),
                before: i64::MAX,
                state: if is_listed {
                    Match::Waiting
                } else {
                    Match::Joining
                },
            }
        };
        let transaction = Transaction {
            id: id.to_owned(),
            producer: prepared.producer,
            has_own_epoch: prepared.has_own_epoch,
            is_complete: false,
            time_ms: prepared.time_ms,
            seen_ms: now_ms,
            listings: prepared.partitions.iter().map(listing).collect(),
        };
        self.transactions.insert(sequence, transaction);
    }

    fn offsets_log(&mut self, partition: i32) -> &mut Log {
        // One that the source creates after the start has only markers of tracked transactions.
        let (phase, floor) = match self.is_started {
            true => (Phase::Established, 0),
            false => (Phase::Scanning, i64::MAX),
        };
        let new = || Log {
            phase,
            floor,
            copied: i64::MAX,
            ..Log::default()
        };
        let log = self.logs.offsets_entry(partition);
        log.or_insert_with(new)
    }

    /// A partition of `__consumer_offsets` has been read up to `position`.
    pub(crate) fn offsets_read(&mut self, partition: i32, position: i64) {
        self.offsets_log(partition).scanned = position;
    }

    /// A group moves when `__consumer_offsets` has more partitions. Positions order only the
    /// records of one partition, so those in the old one must not win.
    fn follow_group(&mut self, group: &str, partition: i32, position: i64) {
        if self.group_partitions.get(group) == Some(&partition) {
            return;
        }
        self.group_partitions.insert(group.to_owned(), partition);
        let others = self.logs.offsets_mut();
        let others = others.filter(|(id, _)| id.partition != partition);
        let mut has_moved = false;
        for pending in others.flat_map(|(_, log)| log.pending_offsets_mut()) {
            if pending.group == group {
                pending.committed.leave_behind();
                has_moved = true;
            }
        }
        let kept = self.offsets.entry(group.to_owned()).or_default();
        if has_moved || kept.values().any(|it| it.committed.position >= position) {
            kept.values_mut().for_each(|it| it.committed.leave_behind());
        }
    }

    /// An offset in an open transaction. It is replaced already if the history has it in a
    /// partition that is no longer the group's.
    pub(crate) fn offset_added(
        &mut self,
        (partition, producer_id): (i32, i64),
        (group, input): (&str, LogId),
        mut committed: Committed,
    ) {
        if !self.offsets.contains_key(group) {
            self.offsets.insert(group.to_owned(), BTreeMap::new());
        }
        let deletable_to = self.logs.get(&input).map_or(0, |it| it.deletable_to);
        let records = committed.position..committed.position + 1;
        if committed.is_replaced {
            committed.leave_behind();
        } else {
            self.follow_group(group, partition, committed.position);
        }
        let open = self.offsets_log(partition).add_open(producer_id, records);
        open.offsets.push(PendingOffset {
            group: group.to_owned(),
            input,
            read_to: committed.offset,
            deletable_to,
            committed,
        });
    }

    /// A marker in `__consumer_offsets`.
    pub(crate) fn offsets_ended(&mut self, partition: i32, marker: Marker) {
        let is_started = self.is_started;
        let log = self.offsets_log(partition);
        log.end(marker);
        if !is_started {
            let offsets = Vec::from_iter(log.commits.drain(..).flat_map(|it| it.offsets));
            if !offsets.is_empty() {
                self.history_inputs
                    .insert(marker.producer, input_topics(&offsets));
            }
            self.keep_offsets(offsets, false);
        }
    }

    /// Whether this group has committed offsets in a transaction.
    pub(crate) fn has_group(&self, group: &str) -> bool {
        self.offsets.contains_key(group)
    }

    /// A plain commit of `offset`, or a tombstone. Earlier transactions still need their offsets
    /// if the point ends before it.
    pub(crate) fn offset_replaced(
        &mut self,
        (group, input): (&str, Option<LogId>),
        offset: Option<i64>,
    ) {
        let (Some(kept), Some(input)) = (self.offsets.get_mut(group), input) else {
            return;
        };
        let replace = |committed: &mut Committed| {
            committed.is_replaced = true;
            if let Some(lower) = offset.filter(|offset| *offset < committed.offset) {
                // The metadata and the epoch describe the higher offset.
                committed.offset = lower;
                committed.leader_epoch = -1;
                committed.metadata.clear();
            }
        };
        self.has_moved |= kept.contains_key(&input);
        match (kept.get_mut(&input), offset) {
            (Some(kept), Some(_)) => replace(&mut kept.committed),
            _ => _ = kept.remove(&input),
        }
        let offsets_logs = self.logs.offsets_mut();
        let pending = offsets_logs.flat_map(|(_, log)| log.pending_offsets_mut());
        for it in pending.filter(|it| it.input == input && it.group == group) {
            replace(&mut it.committed);
        }
    }

    /// The group, input and offset of each commit that is not kept yet.
    pub(crate) fn unkept_offsets(&self) -> impl Iterator<Item = (&str, LogId, i64)> {
        let commits = self.logs.values().flat_map(|log| &log.commits);
        let offsets = commits.flat_map(|commit| &commit.offsets);
        offsets.map(|pending| (&*pending.group, pending.input, pending.committed.offset))
    }

    /// `is_matched`: they are of tracked transactions.
    pub(super) fn keep_offsets(&mut self, offsets: Vec<PendingOffset>, is_matched: bool) {
        let doubtful = (is_matched && !offsets.is_empty()).then(|| self.doubtful_topics());
        for it in offsets {
            let kept = self.offsets.entry(it.group.clone()).or_default();
            let is_proven = doubtful.as_ref().is_some_and(|topics| {
                !topics.contains(&it.input.topic) && !topics.contains(&LogId::OFFSETS_TOPIC)
            });
            let (committed, previous) = (it.committed, kept.get(&it.input));
            if previous.is_none_or(|previous| previous.committed.position < committed.position) {
                if is_matched || !committed.is_replaced {
                    self.changed_offsets.insert((it.group, it.input));
                }
                let offset = KeptOffset {
                    committed,
                    is_proven,
                };
                kept.insert(it.input, offset);
            }
        }
    }

    /// All of `__consumer_offsets` has been read since the last scan.
    pub(crate) fn offsets_caught_up(&mut self) {
        let is_current = |(_, log): (&LogId, &Log)| log.deletable_to == log.source_start;
        if self.logs.busy().all(is_current) {
            return;
        }
        for log in self.logs.values_mut() {
            log.deletable_to = log.source_start;
        }
    }

    /// All of `__transaction_state` has been read since the last [`Tracker::observe`].
    pub(crate) fn state_caught_up(&mut self) {
        self.confirm_snapshot();
        for log in self.logs.values_mut() {
            log.horizon = log.horizon.max(log.observed);
            if log.phase == Phase::Scanning && self.is_started {
                let since = self.next_sequence;
                log.phase = Phase::Listed { since };
                if let Some(point) = &mut log.before_gap {
                    point.caused_below = since;
                }
            }
        }
    }
}
