//! Takes the source's offsets and the scans of the copied logs, and says what to read next.

use std::collections::{BTreeMap, BTreeSet};

use tarn_wire::messages::read_mirror_bounds_response::ScannedLog;

use super::log::{Log, Phase};
use super::{Listing, LogId, Match, Tracker};

/// Above this many transactions, partitions of transactions, markers and offsets, only the logs
/// that are behind are read.
const WINDOW_MAX: usize = 100_000;

impl Tracker {
    /// The topics with a partition that waits for [`Tracker::start_at`].
    pub(crate) fn unstarted_topics(&self) -> BTreeSet<&str> {
        let new = self.logs.iter().filter(|it| it.1.phase == Phase::New);
        new.map(|it| self.topic_of(*it.0)).collect()
    }

    /// Scans a new partition from the source's last stable offset, so that the first record of
    /// every later commit is seen.
    pub(crate) fn start_at(&mut self, last_stable_offset: impl Fn(&str, i32) -> Option<i64>) {
        for (id, log) in self.logs.iter_mut().filter(|it| it.1.phase == Phase::New) {
            if let Some(offset) = last_stable_offset(&self.names[id.topic as usize], id.partition) {
                (log.phase, log.scanned) = (Phase::Scanning, offset);
            }
        }
    }

    /// Takes high watermarks that were requested after everything that has been read so far.
    pub(crate) fn observe(&mut self, high_watermark: impl Fn(&str, i32) -> Option<i64>) {
        let names = &self.names;
        let end = |id: LogId| high_watermark(names.get(id.topic as usize)?, id.partition);
        let oldest_incomplete = self.incomplete.values().min().copied();
        for (id, log) in self.logs.iter_mut() {
            for it in log.commits.iter_mut().flat_map(|it| &mut it.offsets) {
                it.read_to = it.read_to.min(end(it.input).unwrap_or(i64::MAX));
            }
            let Some(end) = end(*id) else { continue };
            log.observed = end;
            if let Phase::Listed { since } = log.phase
                && oldest_incomplete.is_none_or(|oldest| oldest >= since)
            {
                (log.phase, log.floor) = (Phase::CatchingUp, end);
            }
        }
        let complete = self.transactions.values_mut().filter(|it| it.is_complete);
        for listing in complete.flat_map(|it| &mut it.listings) {
            if listing.state == Match::Waiting && listing.before == i64::MAX {
                listing.before = end(listing.log).unwrap_or(i64::MAX);
            }
        }
    }

    /// The number of entries that wait to be kept.
    pub(crate) fn window_len(&self) -> usize {
        let transactions = self.transactions.values().map(|it| 1 + it.listings.len());
        let commits = self.logs.busy().flat_map(|(_, log)| &log.commits);
        transactions
            .chain(commits.map(|it| 1 + it.offsets.len()))
            .sum()
    }

    /// While the window is full, a log that has been read past this time must wait.
    pub(crate) fn frontier_ms(&self) -> Option<i64> {
        if !self.is_full() {
            return None;
        }
        let commits = self.logs.values().flat_map(|it| &it.commits);
        let mut times = Vec::from_iter(commits.map(|it| it.time_ms));
        times.extend(self.transactions.values().map(|it| it.time_ms));
        let middle = times.len() / 2;
        Some(*times.select_nth_unstable(middle).1)
    }

    /// Whether the oldest transaction waits for the end of the transaction log, which a full window
    /// keeps from being read.
    pub(crate) fn is_stuck(&self) -> bool {
        let cause = self.blocked.values().next();
        let cause = cause.filter(|id| !self.is_stopped(**id));
        let log = cause.and_then(|id| self.logs.get(id));
        log.is_some_and(|it| it.floor == i64::MAX) && self.is_full()
    }

    /// Whether a transaction waits for a partition that has failed over while `__consumer_offsets`
    /// is not established. It may then never be, and no topic has a point without it.
    pub(crate) fn awaits_failed_over_topic(&self) -> bool {
        let is_final = |id: &LogId| self.logs.get(id).is_some_and(Log::is_drained);
        let mut offsets_logs = self.logs.iter().take_while(|it| it.0.is_offsets());
        offsets_logs.any(|it| !it.1.has_point()) && self.blocked.values().any(is_final)
    }

    pub(super) fn is_full(&self) -> bool {
        self.window_len() >= WINDOW_MAX
    }

    /// The partitions to scan: topic id, partition, offset, and the leader epoch before it.
    pub(crate) fn scans(&self) -> impl Iterator<Item = ([u8; 16], i32, i64, i32)> {
        let frontier = self.frontier_ms().unwrap_or(i64::MAX);
        self.logs.iter().filter_map(move |(id, log)| {
            let topic = self.topics.get(&id.topic)?;
            let is_ahead = log.commits.last().is_some_and(|it| it.time_ms > frontier);
            let is_due = log.phase != Phase::New && !is_ahead && !log.is_drained();
            is_due.then_some((topic.id, id.partition, log.scanned, log.scanned_epoch))
        })
    }

    /// Takes the results of [`Tracker::scans`].
    pub(crate) fn scanned(&mut self, scans: &[ScannedLog]) {
        let by_id = self.topics.iter().map(|(index, it)| (it.id, *index));
        let by_id = BTreeMap::from_iter(by_id);
        let (mut gaps, mut lost) = (BTreeSet::new(), BTreeSet::new());
        for scan in scans {
            let Some(&topic) = by_id.get(&scan.topic_id.0) else {
                continue;
            };
            let partition = scan.partition;
            let id = LogId { topic, partition };
            // The leader may not know yet that the topic is mirrored again. A final scan would then
            // be the last one of a log that still grows.
            if scan.is_final && !self.is_stopped(id) {
                continue;
            }
            let Some(log) = self.logs.get_mut(&id) else {
                continue;
            };
            let is_listed = || self.transactions.values().any(|it| it.lists(id));
            let is_plain = !log.has_transactions && scan.transactions.is_empty();
            if !scan.is_replaced && (!scan.has_gap || is_plain && !is_listed()) {
                log.add_scan(scan);
            } else if log.can_keep_point(scan) {
                log.add_scan_with_gap(scan);
                gaps.insert(id);
            } else {
                lost.insert(id);
            }
        }
        if !gaps.is_empty() {
            self.unmatch(&gaps);
        }
        self.give_up(lost);
        self.applications.ids.scanned(scans, &self.logs);
    }

    pub(super) fn is_stopped(&self, log: LogId) -> bool {
        self.topics.get(&log.topic).is_some_and(|it| it.is_stopped)
    }

    /// The partitions that have failed over. They can matter although they are quiet.
    pub(super) fn stopped_logs(&self) -> impl Iterator<Item = (&LogId, &Log)> {
        let stopped = self.topics.iter().filter(|(_, topic)| topic.is_stopped);
        stopped.flat_map(move |(index, _)| self.logs.of_topic(*index))
    }

    /// The offset below which output counts as copied, given the copy's last stable offset. A later
    /// point is never below it.
    pub(crate) fn copied_to(&mut self, topic: &str, partition: i32, stable_offset: i64) -> i64 {
        let id = self.find(topic, partition);
        match id.and_then(|id| self.logs.get_mut(&id)) {
            // The last stable offset never passes a hanging transaction.
            Some(log) if log.has_point() && log.open.values().any(|it| it.is_hanging) => {
                log.point_stable()
            }
            Some(log) if log.has_point() => log.point_stable().min(stable_offset),
            Some(log) => {
                log.released_to = stable_offset;
                stable_offset
            }
            None => stable_offset,
        }
    }

    /// Whether new high watermarks would help, or the news that a topic is deleted.
    pub(crate) fn needs_source(&self) -> bool {
        let needs_end = |(id, log): (&LogId, &Log)| {
            let needs_floor = log.floor == i64::MAX && self.is_started && !self.is_stopped(*id);
            (needs_floor || log.first_unmatched().is_some()) && !self.is_deleted(*id)
        };
        let is_unbounded = |it: &Listing| {
            it.state == Match::Waiting
                && it.before == i64::MAX
                && self.logs.contains_key(&it.log)
                && !self.is_stopped(it.log)
                && !self.is_deleted(it.log)
        };
        let complete = self.transactions.values().filter(|it| it.is_complete);
        self.logs.busy().any(needs_end)
            || complete.flat_map(|it| &it.listings).any(is_unbounded)
            || self.awaited_topics().next().is_some()
            || self.needs_snapshot()
    }

    /// Whether something waits for [`Tracker::state_caught_up`].
    pub(crate) fn needs_state(&self) -> bool {
        let mut logs = self.logs.values();
        logs.any(|log| log.phase == Phase::Scanning || log.first_unmatched().is_some())
            || self.needs_snapshot()
    }

    /// Whether the point can move when the copy does.
    pub(crate) fn needs_scan(&self) -> bool {
        let is_busy = |(id, log): (&LogId, &Log)| match self.is_stopped(*id) {
            true => !log.is_drained() && log.phase != Phase::New,
            false if self.is_deleted(*id) => false,
            false => log.phase != Phase::Established || log.is_behind(),
        };
        let is_waiting =
            !self.transactions.is_empty() || !self.applications.coverage.pending.is_empty();
        let mut logs = self.logs.busy().chain(self.stopped_logs());
        self.is_started && (is_waiting || logs.any(is_busy))
    }
}
