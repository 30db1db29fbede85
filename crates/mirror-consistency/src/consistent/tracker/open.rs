//! Limits what a transaction without a marker can hold back. It may never get one.
//!
//! An *orphan* is open in a log although no coordinator of the source has it, so not even a timeout
//! ends it. Only an orphan is judged by its timestamps, because a running producer can write old
//! ones.

use std::collections::BTreeSet;
use std::time::Duration;

use super::log::{Log, Open, PendingOffset, Phase};
use super::point::Wait;
use super::{LogId, Match, Tracker};

impl Tracker {
    /// The partitions and producer ids that a commit is known to write a marker for.
    fn committing(&self) -> BTreeSet<(LogId, i64)> {
        let mut committing = BTreeSet::new();
        for transaction in self.transactions.values() {
            let listings = transaction.listings.iter();
            let unmatched = listings.filter(|it| !matches!(it.state, Match::Found { .. }));
            committing.extend(unmatched.map(|it| (it.log, transaction.producer.id)));
        }
        committing
    }

    /// Both internal topics have been read since the last scan. What the source had deleted by
    /// then was not deleted because of an offset that is still not committed.
    pub(crate) fn commits_caught_up(&mut self) {
        let offsets_logs = self.logs.iter().take_while(|(id, _)| id.is_offsets());
        let with_open =
            offsets_logs.filter(|(_, log)| log.phase == Phase::Established && !log.open.is_empty());
        let with_open = Vec::from_iter(with_open.map(|(id, _)| *id));
        if with_open.is_empty() {
            return;
        }
        let committing = self.committing();
        for id in with_open {
            let mut all = std::mem::take(&mut self.logs.entry(id).or_default().open);
            for (producer_id, open) in &mut all {
                if committing.contains(&(id, *producer_id)) {
                    continue;
                }
                for offset in &mut open.offsets {
                    if let Some(input) = self.logs.get(&offset.input) {
                        offset.deletable_to = offset.deletable_to.max(input.deletable_to);
                    }
                }
            }
            self.logs.entry(id).or_default().open = all;
        }
    }

    /// Notes which open transactions the source's transaction log lacks.
    fn find_orphans(&mut self) {
        let ids = &self.applications.ids;
        let mut coordinated = BTreeSet::new();
        for (_, transaction) in ids.unfinished() {
            let partitions = transaction.partitions.iter();
            coordinated.extend(partitions.map(|log| (*log, transaction.producer.id)));
        }
        for (id, log) in self.logs.iter_mut() {
            let is_tracked = log.has_point() && !ids.is_incomplete;
            for (producer_id, open) in &mut log.open {
                let is_state_read = is_tracked && open.records.start < log.horizon;
                if is_state_read && !coordinated.contains(&(*id, *producer_id)) {
                    open.orphaned_at.get_or_insert(log.observed);
                } else {
                    open.orphaned_at = None;
                }
            }
        }
    }

    /// Whether [`Tracker::limit_open`] needs the source's limit.
    pub(crate) fn has_orphans(&self) -> bool {
        let mut open = self.logs.busy().flat_map(|(_, log)| log.open.values());
        open.any(|open| open.orphaned_at.is_some())
    }

    /// Stops waiting for the transactions that have been open for longer than `wait_max`, and for
    /// orphans that are older than `timeout_max`, the source's `transaction.max.timeout.ms`.
    /// Returns the new ones. Call it only while the source responds.
    pub(crate) fn limit_open(
        &mut self,
        wait_max: Duration,
        timeout_max: Option<Duration>,
        now_ms: i64,
    ) -> Vec<Wait> {
        let orphan_age_max = timeout_max.unwrap_or(wait_max).min(wait_max);
        let age = |since_ms: i64| Duration::from_millis((now_ms - since_ms).max(0).unsigned_abs());
        let known = self.hanging();
        let mut has_old = false;
        self.find_orphans();
        for log in self.logs.values_mut() {
            for open in log.open.values_mut() {
                let seen_ms = *open.seen_ms.get_or_insert(now_ms);
                // A copy that is behind may only lack the marker.
                let is_orphan = open.orphaned_at.is_some_and(|end| log.scanned >= end);
                open.is_hanging = if is_orphan {
                    age(open.written_ms.unwrap_or(seen_ms).min(seen_ms)) > orphan_age_max
                } else {
                    age(seen_ms) > wait_max
                };
                has_old |= open.is_hanging;
            }
        }
        if !has_old {
            return Vec::new();
        }
        for (id, producer_id) in self.committing() {
            let log = self.logs.get_mut(&id);
            if let Some(open) = log.and_then(|log| log.open.get_mut(&producer_id)) {
                open.is_hanging = false;
            }
        }
        self.hanging().difference(&known).cloned().collect()
    }

    /// The transactions that [`Tracker::limit_open`] has given up, if they concern the mirror.
    pub(crate) fn hanging(&self) -> BTreeSet<Wait> {
        let is_synced = |offset: &PendingOffset| {
            self.logs.contains_key(&offset.input) && !self.excluded.contains(&offset.group)
        };
        let mut hanging = BTreeSet::new();
        for (id, log) in self.logs.busy() {
            let is_mirrored = |open: &Open| match id.is_offsets() {
                true => open.offsets.iter().any(is_synced),
                false => !self.is_stopped(*id) && !self.is_deleted(*id),
            };
            for (producer_id, open) in &log.open {
                if open.is_hanging && is_mirrored(open) {
                    hanging.insert(self.wait(*producer_id, *id));
                }
            }
        }
        hanging
    }

    /// No input is retained for the groups that the mirror does not sync.
    pub(crate) fn exclude_groups(&mut self, is_excluded: impl Fn(&str) -> bool) {
        let pending = self.logs.values().flat_map(Log::pending_offsets);
        let groups = BTreeSet::from_iter(pending.map(|offset| &offset.group));
        let excluded = groups.into_iter().filter(|group| is_excluded(group));
        self.excluded = excluded.cloned().collect();
    }
}
