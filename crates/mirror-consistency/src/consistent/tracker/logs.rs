//! The tracker's partitions, with an index that lets a step skip the quiet ones.
//!
//! Invariant: while the index exists, it has every copied partition that is not [`Log::is_quiet`].
//! A copied partition can only be changed through `DerefMut`, which discards the index. The
//! partitions of `__consumer_offsets` always count as busy, so reading that topic keeps the index.

use std::collections::BTreeMap;
use std::collections::btree_map::{Entry, Range, RangeMut};
use std::ops::{Deref, DerefMut, RangeInclusive};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::LogId;
use super::log::Log;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Logs {
    all: BTreeMap<LogId, Log>,
    /// The runs of busy partitions, in order. A run needs only one lookup.
    #[serde(skip)]
    index: OnceLock<Vec<RangeInclusive<LogId>>>,
}

fn whole_topic(topic: u32) -> RangeInclusive<LogId> {
    let at = |partition| LogId { topic, partition };
    at(i32::MIN)..=at(i32::MAX)
}

impl Logs {
    /// The partitions of `__consumer_offsets`, and the copied ones that are not quiet, in order.
    pub(super) fn busy(&self) -> impl DoubleEndedIterator<Item = (&LogId, &Log)> {
        let runs = self.index.get_or_init(|| self.busy_runs());
        debug_assert_eq!(*runs, self.busy_runs());
        runs.iter().flat_map(move |run| self.all.range(run.clone()))
    }

    fn busy_runs(&self) -> Vec<RangeInclusive<LogId>> {
        let mut runs = vec![whole_topic(LogId::OFFSETS_TOPIC)];
        let mut run: Option<RangeInclusive<LogId>> = None;
        for (id, log) in self.all.iter().skip_while(|(id, _)| id.is_offsets()) {
            if log.is_quiet() {
                runs.extend(run.take());
            } else {
                let first = run.as_ref().map_or(*id, |run| *run.start());
                run = Some(first..=*id);
            }
        }
        runs.extend(run);
        runs
    }

    pub(super) fn of_topic(&self, topic: u32) -> Range<'_, LogId, Log> {
        self.all.range(whole_topic(topic))
    }

    /// The partitions of `__consumer_offsets`.
    pub(super) fn offsets_mut(&mut self) -> RangeMut<'_, LogId, Log> {
        self.all.range_mut(whole_topic(LogId::OFFSETS_TOPIC))
    }

    /// One partition of `__consumer_offsets`.
    pub(super) fn offsets_entry(&mut self, partition: i32) -> Entry<'_, LogId, Log> {
        self.all.entry(LogId::offsets(partition))
    }
}

impl Deref for Logs {
    type Target = BTreeMap<LogId, Log>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl DerefMut for Logs {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.index.take();
        &mut self.all
    }
}

impl PartialEq for Logs {
    fn eq(&self, other: &Logs) -> bool {
        self.all == other.all
    }
}

impl Eq for Logs {}

#[cfg(test)]
mod tests {
    use super::super::log::Phase;
    use super::*;

    fn copied(partition: i32) -> LogId {
        LogId {
            topic: 1,
            partition,
        }
    }

    fn quiet_logs() -> Logs {
        let quiet = Log {
            phase: Phase::Established,
            floor: 0,
            ..Log::default()
        };
        let mut logs = Logs::default();
        for partition in 0..5 {
            logs.insert(copied(partition), quiet.clone());
        }
        logs
    }

    fn busy_ids(logs: &Logs) -> Vec<LogId> {
        logs.busy().map(|(id, _)| *id).collect()
    }

    #[test]
    fn a_change_of_a_copied_partition_renews_the_index() {
        let mut logs = quiet_logs();
        assert!(busy_ids(&logs).is_empty());
        for partition in [0, 1, 4] {
            logs.get_mut(&copied(partition)).unwrap().copied = 7;
        }
        assert_eq!(busy_ids(&logs), [copied(0), copied(1), copied(4)]);
        logs.get_mut(&copied(1)).unwrap().scanned = 7;
        assert_eq!(busy_ids(&logs), [copied(0), copied(4)]);
    }

    #[test]
    fn reading_the_offsets_topic_keeps_the_index() {
        let mut logs = quiet_logs();
        assert!(busy_ids(&logs).is_empty());
        logs.offsets_entry(3).or_default().scanned = 7;
        assert_eq!(logs.offsets_mut().count(), 1);
        assert!(logs.index.get().is_some());
        assert_eq!(busy_ids(&logs), [LogId::offsets(3)]);
    }

    #[test]
    fn the_index_is_not_stored() {
        let logs = quiet_logs();
        assert!(busy_ids(&logs).is_empty());
        let stored = postcard::to_vec(&logs).unwrap();
        let map = postcard::to_vec(&logs.all).unwrap();
        assert_eq!(stored, map);
        assert_eq!(postcard::from_bytes::<Logs>(&stored).unwrap(), logs);
    }
}
