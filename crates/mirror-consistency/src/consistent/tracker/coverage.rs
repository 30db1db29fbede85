//! Finds a moment up to which everything that the source had survives a consistent failover.
//!
//! The checkpoint of a two-phase sink, and the offset of a source connector, depend on records that
//! no transaction ties to them. Those were written earlier, so they are below the log ends that
//! the source reports afterwards. A *snapshot* is one listing of all log ends, and it is *reached*
//! when no cut is below it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::log::Log;
use super::{LogId, Tracker};

/// A longer queue loses every second snapshot, which only makes progress coarser.
const SNAPSHOTS_MAX: usize = 32;

/// While a transaction stays prepared, a snapshot is repeated after this part of the time so far.
const REPEAT_DIVISOR: i64 = 8;

/// What was known before a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Known {
    /// A complete read of the transaction log began then, by this cluster's clock.
    pub time_ms: i64,
    /// The commits with lower sequence numbers were read before it began. So it has found whatever
    /// preceded them, in any partition of that log.
    pub commits_below: u64,
    /// Transactions with a lower `flushed` have all their records below the snapshot.
    pub flushed_below: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub known: Known,
    /// The log ends that the cuts had not reached.
    pub ends: Vec<(LogId, i64)>,
    /// The high watermarks of Connect's offsets topics, from an earlier listing.
    offsets: BTreeMap<LogId, i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// `mirror.transactions.two.phase.ids`.
    patterns: Vec<String>,
    /// Of the latest snapshot that is reached.
    pub reached: Option<Known>,
    /// For Connect's offsets topics: the output of all records below this offset survives.
    pub covered: BTreeMap<LogId, i64>,
    /// The ids with an unfinished transaction that match the patterns.
    #[serde(skip)]
    pub two_phase: BTreeSet<String>,
    #[serde(skip)]
    offsets_topics: BTreeSet<u32>,
    #[serde(skip)]
    listed_offsets: BTreeMap<LogId, i64>,
    #[serde(skip)]
    last_read: Option<Known>,
    /// The time of the first snapshot that covers the latest flush.
    #[serde(skip)]
    flush_covered_ms: i64,
    /// Listed, and waiting for the transaction log to be read once more.
    #[serde(skip)]
    listed: Option<Snapshot>,
    #[serde(skip)]
    pub pending: VecDeque<Snapshot>,
}

impl Coverage {
    /// Commits have been kept without regard to the snapshots.
    pub(super) fn reset(&mut self) {
        (self.reached, self.listed) = (None, None);
        self.pending.clear();
    }

    pub(super) fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    pub(super) fn is_needed(&self) -> bool {
        self.has_patterns() || !self.offsets_topics.is_empty()
    }

    fn latest(&self) -> Option<Known> {
        self.pending.back().map(|it| it.known).or(self.reached)
    }
}

impl Tracker {
    /// Sets the ids of two-phase sinks, which `patterns` describe, and Connect's offsets topics.
    pub(crate) fn select_applications(
        &mut self,
        (patterns, is_two_phase): (&[String], impl Fn(&str) -> bool),
        offsets_topics: &BTreeSet<impl AsRef<str>>,
    ) {
        let topics = offsets_topics.iter().map(AsRef::as_ref);
        let topics = BTreeSet::from_iter(topics.filter_map(|it| self.indexes.get(it).copied()));
        let mut two_phase = BTreeSet::new();
        if !patterns.is_empty() {
            let unfinished = self.applications.ids.unfinished();
            let unfinished = unfinished.filter(|(_, it)| self.is_mirrored(&it.partitions));
            let committing = self.transactions.values().filter(|it| {
                (it.listings.iter()).any(|it| self.topics.contains_key(&it.log.topic))
            });
            let ids = unfinished.map(|it| it.0).chain(committing.map(|it| &it.id));
            let ids = BTreeSet::from_iter(ids).into_iter();
            two_phase.extend(ids.filter(|id| is_two_phase(id)).cloned());
        }
        let coverage = &mut self.applications.coverage;
        if coverage.patterns != patterns {
            (coverage.patterns, self.has_moved) = (patterns.to_vec(), true);
            coverage.reset();
        }
        (coverage.covered).retain(|id, _| topics.contains(&id.topic));
        (coverage.listed_offsets).retain(|id, _| topics.contains(&id.topic));
        (coverage.two_phase, coverage.offsets_topics) = (two_phase, topics);
    }

    pub(super) fn is_mirrored(&self, partitions: &[LogId]) -> bool {
        (partitions.iter()).any(|it| self.topics.contains_key(&it.topic))
    }

    /// Offsets that are written in transactions need no snapshot.
    pub(super) fn has_plain_offsets(&self, id: LogId, log: &Log) -> bool {
        let topics = &self.applications.coverage.offsets_topics;
        topics.contains(&id.topic) && !log.has_transactions
    }

    /// Where the point ends a partition of Connect's offsets topic. `None` if that is unknown, or
    /// if later offsets may have replaced the ones before it.
    pub(super) fn covered_to(&self, id: LogId, log: &Log) -> Option<i64> {
        let covered = *self.applications.coverage.covered.get(&id)?;
        let is_compacted = log.compacted_to > log.compacted_at_start.max(covered);
        let is_intact = !is_compacted && log.log_start <= covered && log.has_point();
        (is_intact && self.has_plain_offsets(id, log)).then_some(covered)
    }

    /// Those high watermarks of Connect's offsets topics that have changed.
    pub(crate) fn new_offsets(
        &self,
        high_watermark: impl Fn(&str, i32) -> Option<i64>,
    ) -> Vec<(LogId, i64)> {
        let listed = &self.applications.coverage.listed_offsets;
        let topics = self.applications.coverage.offsets_topics.iter();
        let logs = topics.flat_map(|topic| self.logs.of_topic(*topic));
        let logs = logs.filter(|(id, log)| self.has_plain_offsets(**id, log));
        let end = |id: LogId| Some((id, high_watermark(self.topic_of(id), id.partition)?));
        let ends = logs.filter_map(|(id, _)| end(*id));
        ends.filter(|(id, end)| listed.get(id) != Some(end))
            .collect()
    }

    /// Takes [`Tracker::new_offsets`], before [`Tracker::list_snapshot`].
    pub(crate) fn observe_offsets(&mut self, ends: Vec<(LogId, i64)>) {
        self.applications.coverage.listed_offsets.extend(ends);
    }

    /// To be passed to [`Tracker::state_was_read`] if the read that begins now is complete.
    pub(crate) fn state_read_begins(&self, now_ms: i64) -> (i64, u64) {
        (now_ms, self.next_sequence)
    }

    pub(crate) fn state_was_read(&mut self, (time_ms, commits_below): (i64, u64)) {
        self.applications.coverage.last_read = Some(Known {
            time_ms,
            commits_below,
            flushed_below: 0,
        });
    }

    fn has_two_phase_commit_from(&self, sequence: u64) -> bool {
        let two_phase = &self.applications.coverage.two_phase;
        let mut later = self.transactions.range(sequence..);
        !two_phase.is_empty() && later.any(|(_, it)| two_phase.contains(&it.id))
    }

    /// Whether the transaction log must be read once more before the next snapshot can cover all
    /// commits. One that it does not cover would delay those that it does.
    pub(crate) fn needs_second_read(&self) -> bool {
        let last_read = self.applications.coverage.last_read;
        self.has_two_phase_commit_from(last_read.map_or(0, |it| it.commits_below))
    }

    /// Whether a new snapshot would help.
    pub(super) fn needs_snapshot(&self) -> bool {
        let (coverage, ids) = (&self.applications.coverage, &self.applications.ids);
        let Some(latest) = coverage.latest().filter(|_| coverage.is_needed()) else {
            return coverage.is_needed();
        };
        // The checkpoint of a prepared transaction can complete at any time.
        let pause_ms = (latest.time_ms - coverage.flush_covered_ms) / REPEAT_DIVISOR;
        let is_due = (coverage.last_read).is_some_and(|it| it.time_ms - latest.time_ms >= pause_ms);
        let mut unfinished = ids.unfinished();
        let has_prepared = unfinished.any(|(id, it)| {
            let is_uncovered = it.flushed >= Some(latest.flushed_below);
            let is_prepared = is_due && it.flushed.is_some() && it.sequence.is_none();
            (is_uncovered || is_prepared) && coverage.two_phase.contains(id)
        });
        let offsets = coverage.pending.back().map(|it| &it.offsets);
        let offsets = offsets.unwrap_or(&coverage.covered);
        let is_new = |id| {
            let listed = coverage.listed_offsets.get(id);
            listed.is_none() || listed != offsets.get(id)
        };
        let mut logs = self
            .logs
            .iter()
            .filter(|(id, _)| self.is_needed_in_snapshot(**id));
        has_prepared
            || self.has_two_phase_commit_from(latest.commits_below)
            || logs.any(|(id, log)| self.has_plain_offsets(*id, log) && is_new(id))
    }

    pub(super) fn is_needed_in_snapshot(&self, id: LogId) -> bool {
        !id.is_offsets() && !self.is_stopped(id) && !self.is_deleted(id)
    }

    /// Takes log ends that were requested after everything that has been read so far.
    pub(crate) fn list_snapshot(&mut self, log_end: impl Fn(&str, i32) -> Option<i64>) {
        // A snapshot with records that the source has lost would block all later ones.
        let is_lost = |&(id, end): &(LogId, i64)| {
            log_end(&self.names[id.topic as usize], id.partition).is_some_and(|now| now < end)
        };
        let pending = &mut self.applications.coverage.pending;
        pending.retain(|snapshot| !snapshot.ends.iter().any(is_lost));
        self.applications.coverage.listed = self.snapshot(log_end);
    }

    /// `None` unless it has every partition.
    fn snapshot(&self, log_end: impl Fn(&str, i32) -> Option<i64>) -> Option<Snapshot> {
        let (coverage, ids) = (&self.applications.coverage, &self.applications.ids);
        let last_read = coverage.last_read.filter(|_| coverage.is_needed())?;
        let unfinished = ids.unfinished();
        let two_phase = unfinished.filter(|(id, _)| coverage.two_phase.contains(*id));
        let mut written = two_phase.flat_map(|(_, it)| &it.partitions);
        if written.any(|id| self.is_undiscovered(*id) && self.is_needed_in_snapshot(*id)) {
            return None;
        }
        let mut ends = Vec::new();
        for (id, log) in self.logs.iter() {
            if self.is_needed_in_snapshot(*id) && !self.has_plain_offsets(*id, log) {
                let next = LogId {
                    partition: id.partition + 1,
                    ..*id
                };
                if self.is_undiscovered(next)
                    && log_end(self.topic_of(next), next.partition) > Some(0)
                {
                    return None;
                }
                let end = log_end(self.topic_of(*id), id.partition)?;
                ends.extend((end > log.cut() || log.before_gap.is_some()).then_some((*id, end)));
            }
        }
        Some(Snapshot {
            known: Known {
                flushed_below: ids.flushes,
                ..last_read
            },
            ends,
            offsets: coverage.listed_offsets.clone(),
        })
    }

    /// The transaction log has been read since the listing, so every abort before it is known.
    pub(super) fn confirm_snapshot(&mut self) {
        let coverage = &mut self.applications.coverage;
        let flushed_below = coverage.latest().map(|it| it.flushed_below);
        let listed = coverage.listed.as_ref().map(|it| it.known);
        if let Some(known) = listed.filter(|it| Some(it.flushed_below) != flushed_below) {
            coverage.flush_covered_ms = known.time_ms;
        }
        let Coverage {
            listed, pending, ..
        } = coverage;
        if listed.is_some() && pending.len() >= SNAPSHOTS_MAX {
            *pending = std::mem::take(pending).into_iter().step_by(2).collect();
        }
        pending.extend(listed.take());
    }

    /// The first `count` pending snapshots are reached.
    pub(super) fn reach_snapshots(&mut self, count: usize) {
        let pending = &mut self.applications.coverage.pending;
        let Some(Snapshot { known, offsets, .. }) = pending.drain(..count).next_back() else {
            return;
        };
        // A snapshot does not wait for topics that have failed over, although they lack the output.
        let before = self.applications.coverage.covered.iter();
        let frozen = before.filter(|it| self.is_stopped(*it.0));
        let moved = offsets.iter().filter(|it| !self.is_stopped(*it.0));
        let covered = frozen.chain(moved).map(|(id, end)| (*id, *end)).collect();
        let coverage = &mut self.applications.coverage;
        self.has_moved |= coverage.has_patterns() || coverage.covered != covered;
        (coverage.reached, coverage.covered) = (Some(known), covered);
    }

    /// Gives up moving Connect's offsets back to before `since_ms`, so that they are compacted. A
    /// partition without later offsets stays covered.
    pub(super) fn limit_coverage(&mut self, since_ms: i64) {
        let (coverage, logs) = (&mut self.applications.coverage, &self.logs);
        if (coverage.pending.front()).is_some_and(|it| it.known.time_ms < since_ms) {
            let count = coverage.covered.len();
            (coverage.covered).retain(|id, end| logs.get(id).is_some_and(|it| it.copied <= *end));
            self.has_moved |= coverage.covered.len() < count;
        }
    }

    /// These partitions may have other records at the same offsets.
    pub(super) fn forget_offsets(&mut self, logs: &BTreeSet<LogId>) {
        let coverage = &mut self.applications.coverage;
        let snapshots = coverage.pending.iter_mut().chain(&mut coverage.listed);
        let own = [&mut coverage.covered, &mut coverage.listed_offsets];
        for offsets in snapshots.map(|it| &mut it.offsets).chain(own) {
            offsets.retain(|id, _| !logs.contains(id));
        }
    }
}
