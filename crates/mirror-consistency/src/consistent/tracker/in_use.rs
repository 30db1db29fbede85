//! Finds the partitions that transactions use. The point depends on no news about the others.

use std::collections::BTreeSet;

use super::log::Phase;
use super::{LogId, Tracker};

impl Tracker {
    /// The partitions whose high watermarks and scans can matter now. `None` if all can.
    fn logs_in_use(&self) -> Option<BTreeSet<LogId>> {
        if !self.is_started || self.applications.coverage.is_needed() {
            return None;
        }
        let mut in_use = BTreeSet::new();
        for (id, log) in self.logs.busy().chain(self.stopped_logs()) {
            if log.phase != Phase::Established {
                return None;
            }
            if log.has_transactions || log.is_behind() || self.is_stopped(*id) {
                in_use.insert(*id);
            }
            in_use.extend(log.pending_offsets().map(|offset| offset.input));
        }
        for transaction in self.transactions.values() {
            in_use.extend(transaction.listings.iter().map(|listing| listing.log));
        }
        for (_, open) in self.applications.ids.unfinished() {
            in_use.extend(open.partitions.iter().copied());
        }
        in_use.extend(self.changed_offsets.iter().map(|(_, input)| *input));
        Some(in_use)
    }

    /// The mirrored ones among them, by topic id.
    pub(crate) fn partitions_in_use(&self) -> Option<Vec<([u8; 16], i32)>> {
        let logs = self.logs_in_use()?.into_iter();
        let by_id = |id: LogId| Some((self.topics.get(&id.topic)?.id, id.partition));
        Some(logs.filter_map(by_id).collect())
    }

    /// The mirrored topics with such a partition.
    pub(crate) fn topics_in_use(&self) -> Option<BTreeSet<&str>> {
        let logs = self.logs_in_use()?.into_iter();
        let mirrored = logs.filter(|id| self.topics.contains_key(&id.topic));
        Some(mirrored.map(|id| self.topic_of(id)).collect())
    }
}
