//! Takes the commits and offsets in the source's internal topics.

use std::collections::{BTreeMap, BTreeSet};

use super::log::{Log, Marker, PendingOffset, Phase};
use super::{Committed, KeptOffset, Listing, LogId, Match, Prepared, Tracker, Transaction};

impl Tracker {
    /// Takes a record of `__transaction_state`. Any record completes the previous commit of its id.
    pub(crate) fn state_changed(&mut self, id: &str, prepared: Option<Prepared>, now_ms: i64) {
        if let Some(previous) = self.incomplete.get(id).copied() {
            let transaction = self.transactions.get_mut(&previous);
            // A new coordinator can write the record of a pending commit again.
            if prepared.is_some() {
                return;
            }
            transaction.into_iter().for_each(|it| it.is_complete = true);
            self.incomplete.remove(id);
        }
        let Some(prepared) = prepared else { return };
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.incomplete.insert(id.to_owned(), sequence);
        let data = prepared.partitions.iter().filter(|it| !it.is_offsets());
        self.tie(data.map(|it| it.topic).collect(), now_ms);
        if !self.is_started {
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

    pub(super) fn tie(&mut self, topics: BTreeSet<u32>, now_ms: i64) {
        if let Some(first) = topics.first() {
            self.ties
                .extend(topics.iter().map(|it| ((*first, *it), now_ms)));
        }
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
        let log = self.logs.entry(LogId::offsets(partition));
        log.or_insert_with(new)
    }

    /// A partition of `__consumer_offsets` has been read up to `position`.
    pub(crate) fn offsets_read(&mut self, partition: i32, position: i64) {
        self.offsets_log(partition).scanned = position;
    }

    /// An offset in an open transaction.
    pub(crate) fn offset_added(
        &mut self,
        (partition, producer_id): (i32, i64),
        (group, input): (&str, LogId),
        committed: Committed,
    ) {
        if !self.offsets.contains_key(group) {
            self.offsets.insert(group.to_owned(), BTreeMap::new());
        }
        let deletable_to = self.logs.get(&input).map_or(0, |it| it.deletable_to);
        let records = committed.position..committed.position + 1;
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
            let offsets = log.commits.drain(..).flat_map(|it| it.offsets).collect();
            self.keep_offsets(offsets, false);
        }
    }

    /// A plain commit of `offset`, or a tombstone. Earlier transactions still need their offsets
    /// if the point ends before it.
    pub(crate) fn offset_replaced(
        &mut self,
        partition: i32,
        (group, input): (&str, Option<LogId>),
        offset: Option<i64>,
    ) {
        let (Some(kept), Some(input)) = (self.offsets.get_mut(group), input) else {
            return;
        };
        let replace = |it: &mut Committed| {
            (it.offset, it.is_replaced) = (it.offset.min(offset.unwrap_or(i64::MAX)), true);
        };
        self.has_moved |= kept.contains_key(&input);
        match (kept.get_mut(&input), offset) {
            (Some(kept), Some(_)) => replace(&mut kept.committed),
            _ => _ = kept.remove(&input),
        }
        let log = self.offsets_log(partition);
        let open = log.open.values_mut().flat_map(|it| &mut it.offsets);
        let pending = open.chain(log.commits.iter_mut().flat_map(|it| &mut it.offsets));
        for it in pending.filter(|it| it.input == input && it.group == group) {
            replace(&mut it.committed);
        }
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
                let offset = KeptOffset {
                    committed,
                    is_proven,
                };
                kept.insert(it.input, offset);
                self.changed_offsets.insert((it.group, it.input));
            }
        }
    }

    /// All of `__consumer_offsets` has been read since the last scan.
    pub(crate) fn offsets_caught_up(&mut self) {
        for log in self.logs.values_mut() {
            log.deletable_to = log.source_start;
        }
    }

    /// All of `__transaction_state` has been read since the last [`Tracker::observe`].
    pub(crate) fn state_caught_up(&mut self) {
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
