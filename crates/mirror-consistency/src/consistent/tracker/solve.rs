//! Decides which transactions are kept: the largest set in which every transaction
//!
//! 1. has its marker in each partition that it lists and that the mirror selects,
//! 2. has no record after the first marker of a transaction that is not kept,
//! 3. follows only kept commits of its transactional id,
//! 4. has read only plain, aborted and kept records,
//! 5. follows only kept commits of the same group and input partition, and
//! 6. if it is of a two-phase sink, precedes a snapshot that is reached ([`super::coverage`]).
//!
//! A partition with a gap keeps its earlier cut until the point can pass the gap ([`super::gap`]).
//!
//! More evidence only enlarges that set, so its transactions are final. Guards M-14.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::log::{Commit, Log, Owner};
use super::{Listing, LogId, Match, Tracker};

/// For each transaction that is not kept, the log that it ultimately waits for.
type Blocked = BTreeMap<u64, LogId>;

pub(super) struct Solution {
    pub blocked: Blocked,
    /// The partitions whose point passes their gap.
    pub passed_gaps: Vec<LogId>,
    /// How many of the pending snapshots are reached.
    pub reached_snapshots: usize,
}

/// An offset that a log cannot pass, and the log that is responsible.
#[derive(Clone, Copy)]
struct Limit {
    offset: i64,
    cause: LogId,
}

impl Limit {
    fn blocks(self, end: i64) -> Option<LogId> {
        (end > self.offset).then_some(self.cause)
    }

    fn lower(&mut self, offset: i64, cause: LogId) {
        if offset < self.offset {
            *self = Limit { offset, cause };
        }
    }
}

/// [`Log::cut`] and [`Log::stable`], if all matched transactions but the blocked ones were kept.
#[derive(Clone, Copy)]
struct Limits {
    cut: Limit,
    stable: Limit,
}

fn cause_of(commit: &Commit, log: LogId, blocked: &Blocked) -> Option<LogId> {
    match commit.owner {
        Owner::Unmatched => Some(log),
        Owner::Transaction(sequence) => blocked.get(&sequence).copied(),
        Owner::Kept => None,
    }
}

fn limits(id: LogId, log: &Log, blocked: &Blocked) -> Limits {
    let at = |offset| Limit { offset, cause: id };
    let (mut cut, mut stable) = (at(log.known_end()), at(log.first_open()));
    for commit in &log.commits {
        if let (Some(records), Some(cause)) = (&commit.records, cause_of(commit, id, blocked)) {
            cut.lower(commit.marker, cause);
            stable.lower(records.start, cause);
        }
    }
    Limits { cut, stable }
}

/// The log that keeps the point of `id` before its gap, if one does.
fn gap_cause(tracker: &Tracker, id: LogId, log: &Log, blocked: &Blocked) -> Option<LogId> {
    let own = limits(id, log, blocked).cut.blocks(log.floor);
    own.or_else(|| tracker.gap_blocker(id, log, blocked))
}

fn point_limits(tracker: &Tracker, id: LogId, log: &Log, blocked: &Blocked) -> Limits {
    if let Some(point) = &log.before_gap
        && let Some(cause) = gap_cause(tracker, id, log, blocked)
    {
        let [cut, stable] = [point.cut, point.stable].map(|offset| Limit { offset, cause });
        return Limits { cut, stable };
    }
    limits(id, log, blocked)
}

/// One application of the rules.
struct Pass<'a> {
    tracker: &'a Tracker,
    limits: HashMap<LogId, Limits>,
    blocked: &'a mut Blocked,
}

impl Pass<'_> {
    /// Applies `rule` to a log of the mirror. A partition that only the source has yet blocks, and
    /// one that the source has deleted does not.
    fn check(
        &mut self,
        id: LogId,
        rule: impl FnOnce(&Log, Limits) -> Option<LogId>,
    ) -> Option<LogId> {
        let tracker = self.tracker;
        let cause = match tracker.logs.get(&id) {
            Some(log) => {
                let limits = || point_limits(tracker, id, log, self.blocked);
                rule(log, *self.limits.entry(id).or_insert_with(limits))
            }
            None => (id.is_offsets() || tracker.is_undiscovered(id)).then_some(id),
        };
        cause.filter(|cause| !tracker.is_deleted(*cause))
    }

    fn check_listing(&mut self, listing: &Listing) -> Option<LogId> {
        let id = listing.log;
        match listing.state {
            Match::Joining => self.check(id, |log, limits| limits.cut.blocks(log.floor)),
            Match::Waiting => self.check(id, |_, _| Some(id)),
            Match::Found { with, .. } if self.blocked.contains_key(&with) => {
                self.blocked.get(&with).copied()
            }
            // Offsets are applied one by one, so nothing is truncated there.
            Match::Found { .. } if id.is_offsets() => None,
            Match::Found { records_end, .. } => {
                self.check(id, |_, limits| limits.cut.blocks(records_end))
            }
        }
    }

    /// Rules 1 to 3.
    fn check_records(&mut self) {
        let mut blocked_ids = HashMap::new();
        for (sequence, transaction) in &self.tracker.transactions {
            let known = self.blocked.get(sequence);
            let known = known.or(blocked_ids.get(&transaction.id)).copied();
            let mut listings = transaction.listings.iter();
            if let Some(cause) = known.or_else(|| listings.find_map(|it| self.check_listing(it))) {
                self.blocked.insert(*sequence, cause);
                blocked_ids.entry(&transaction.id).or_insert(cause);
            }
        }
    }

    /// Rule 6. Returns how many of the pending snapshots are reached.
    fn check_snapshots(&mut self) -> usize {
        let (tracker, coverage) = (self.tracker, &self.tracker.applications.coverage);
        let (mut count, mut cause) = (0, None);
        for snapshot in &coverage.pending {
            let mut ends = snapshot.ends.iter();
            cause = ends.find_map(|&(id, end)| {
                let is_needed = tracker.logs.contains_key(&id) && tracker.is_needed_in_snapshot(id);
                is_needed.then(|| self.check(id, |_, limits| limits.cut.blocks(end)))?
            });
            if cause.is_some() {
                break;
            }
            count += 1;
        }
        if !coverage.two_phase.is_empty() {
            let reached = coverage.pending.range(..count).next_back();
            let reached = reached.map(|it| it.known).or(coverage.reached);
            let later = (tracker.transactions).range(reached.map_or(0, |it| it.commits_below)..);
            for (sequence, it) in later.filter(|(_, it)| coverage.two_phase.contains(&it.id)) {
                if let Some(cause) = cause.or(it.listings.first().map(|it| it.log)) {
                    self.blocked.entry(*sequence).or_insert(cause);
                }
            }
        }
        count
    }

    /// Rules 4 and 5, for one partition of `__consumer_offsets`.
    fn check_offsets(&mut self, id: LogId, log: &Log) {
        let mut blocked_inputs = HashMap::new();
        for commit in log.commits.iter().filter(|it| it.owner != Owner::Kept) {
            let cause = cause_of(commit, id, self.blocked).or_else(|| {
                commit.offsets.iter().find_map(|it| {
                    let earlier = blocked_inputs.get(&(&it.group, it.input)).copied();
                    earlier.or_else(|| self.check(it.input, |_, at| at.stable.blocks(it.read_to)))
                })
            });
            let Some(cause) = cause else { continue };
            if let Owner::Transaction(sequence) = commit.owner {
                self.blocked.insert(sequence, cause);
            }
            for it in &commit.offsets {
                blocked_inputs.entry((&it.group, it.input)).or_insert(cause);
            }
        }
    }
}

impl Tracker {
    /// Asserts rules 1 and 3 for the transactions that are about to be kept.
    pub(super) fn check_kept(&self) {
        let mut blocked_ids = HashSet::new();
        for (sequence, transaction) in &self.transactions {
            if self.blocked.contains_key(sequence) {
                blocked_ids.insert(&transaction.id);
                continue;
            }
            let lacks_marker = transaction.listings.iter().any(|listing| {
                listing.state == Match::Waiting
                    && self.logs.contains_key(&listing.log)
                    && !self.is_deleted(listing.log)
            });
            tarn_log::invariant!(
                "M-14",
                !lacks_marker && !blocked_ids.contains(&transaction.id),
                "a transaction of producer {} is kept without a marker or its predecessor",
                transaction.producer.id
            );
        }
    }

    pub(super) fn solve(&self) -> Solution {
        let mut blocked = Blocked::new();
        loop {
            let before = blocked.len();
            let mut pass = Pass {
                tracker: self,
                limits: HashMap::new(),
                blocked: &mut blocked,
            };
            pass.check_records();
            for (id, log) in self.logs.iter().take_while(|it| it.0.is_offsets()) {
                pass.check_offsets(*id, log);
            }
            let reached_snapshots = pass.check_snapshots();
            if blocked.len() == before {
                let gaps = self.logs.iter().filter(|it| it.1.before_gap.is_some());
                let passed = gaps.filter(|it| gap_cause(self, *it.0, it.1, &blocked).is_none());
                return Solution {
                    passed_gaps: passed.map(|it| *it.0).collect(),
                    blocked,
                    reached_snapshots,
                };
            }
        }
    }
}
