//! Keeps the point of a partition in which the source has deleted or compacted records before they
//! were copied.
//!
//! Markers cannot be counted across the gap, and a point inside it would lack records. So the point
//! stays before the gap while the partition joins again, and then passes it in one move: together
//! with every transaction that wrote below the new floor, or that consumed the deleted records.
//!
//! While a hold retains earlier records, the log is not restarted. An empty batch covers the
//! missing offsets, and each open transaction gets an ABORT marker, so that no later marker commits
//! it.

use std::collections::{BTreeMap, BTreeSet};

use tarn_wire::messages::read_mirror_bounds_response::ScannedLog;

use super::log::{BeforeGap, Log, Owner, Phase};
use super::{Listing, LogId, Match, Tracker};

impl Log {
    /// Whether the records of the point are still there after a scan that has found a gap.
    pub(super) fn can_keep_point(&self, scan: &ScannedLog) -> bool {
        let is_deleted = scan.log_start_offset > self.point_stable();
        self.has_point() && !scan.is_replaced && !is_deleted && !self.is_compacted_beyond_point()
    }

    pub(super) fn add_scan_with_gap(&mut self, scan: &ScannedLog) {
        let mut point = self.before_gap.take().unwrap_or_else(|| {
            Box::new(BeforeGap {
                cut: self.cut(),
                stable: self.stable(),
                kept_after_cut: self.kept_after_cut(),
                caused_below: u64::MAX,
            })
        });
        point.caused_below = u64::MAX;
        (self.before_gap, self.phase, self.floor) = (Some(point), Phase::Scanning, i64::MAX);
        // Their markers may be missing.
        self.open.clear();
        self.commits.clear();
        self.add_scan(scan);
    }
}

impl Tracker {
    /// What the first blocked transaction that must pass the gap of `log` waits for.
    pub(super) fn gap_blocker(
        &self,
        id: LogId,
        log: &Log,
        blocked: &BTreeMap<u64, LogId>,
    ) -> Option<LogId> {
        let caused_below = log.before_gap.as_ref()?.caused_below;
        let offsets_logs = self.logs.iter().take_while(|it| it.0.is_offsets());
        let consumers = offsets_logs.flat_map(|it| &it.1.commits).filter_map(|it| {
            let mut offsets = it.offsets.iter();
            let is_deleted =
                offsets.any(|it| it.input == id && it.committed.offset <= log.source_start);
            match it.owner {
                Owner::Transaction(sequence) if is_deleted => Some(sequence),
                _ => None,
            }
        });
        let consumers = BTreeSet::from_iter(consumers);
        let must_pass = |sequence: u64, listing: &Listing| match listing.state {
            Match::Joining if listing.log == id => true,
            Match::Found { .. } => sequence < caused_below && consumers.contains(&sequence),
            // Its input is not known yet.
            _ => sequence < caused_below && listing.log.is_offsets(),
        };
        blocked.iter().find_map(|(sequence, cause)| {
            let mut listings = self.transactions.get(sequence)?.listings.iter();
            let is_needed = listings.any(|it| must_pass(*sequence, it));
            is_needed.then_some(*cause)
        })
    }

    pub(super) fn pass_gaps(&mut self, logs: &[LogId]) {
        for id in logs {
            if let Some(log) = self.logs.get_mut(id) {
                (log.before_gap, log.phase) = (None, Phase::Established);
                self.has_moved = true;
            }
        }
    }

    /// Gives up the points before gaps if the window is full, because it may then lack some of the
    /// transactions that must pass together.
    pub(super) fn limit_gaps(&mut self) {
        let gaps = self.logs.iter().filter(|it| it.1.before_gap.is_some());
        let gaps = BTreeSet::from_iter(gaps.map(|it| *it.0));
        if !gaps.is_empty() && self.is_full() {
            self.give_up(gaps);
        }
    }

    /// These partitions have no point until they have caught up.
    pub(super) fn give_up(&mut self, logs: BTreeSet<LogId>) {
        self.rejoin(&logs);
        for id in logs {
            self.logs.entry(id).or_default().has_skipped = true;
        }
    }
}
