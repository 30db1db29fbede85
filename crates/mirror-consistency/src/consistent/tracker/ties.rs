//! The topics that transactions connect, and which of them the point waits for.

use std::collections::{BTreeMap, BTreeSet};

use super::log::{Owner, PendingOffset};
use super::{LogId, Producer, REMEMBERED_MAX, Tracker};

/// The topics of each producer's latest commit in one of the source's internal topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LastCommits(BTreeMap<i64, (Producer, BTreeSet<u32>)>);

impl LastCommits {
    pub(super) fn insert(&mut self, producer: Producer, topics: BTreeSet<u32>) {
        if self.0.len() < REMEMBERED_MAX || self.0.contains_key(&producer.id) {
            self.0.insert(producer.id, (producer, topics));
        }
    }
}

pub(super) fn data_topics(logs: impl Iterator<Item = LogId>) -> BTreeSet<u32> {
    let data = logs.filter(|log| !log.is_offsets());
    data.map(|log| log.topic).collect()
}

pub(super) fn input_topics(offsets: &[PendingOffset]) -> BTreeSet<u32> {
    data_topics(offsets.iter().map(|offset| offset.input))
}

impl Tracker {
    pub(super) fn tie(&mut self, topics: BTreeSet<u32>, now_ms: i64) {
        if let Some(first) = topics.first() {
            self.ties
                .extend(topics.iter().map(|it| ((*first, *it), now_ms)));
        }
    }

    /// Ties the input of each transaction to its output, whether or not it can be kept.
    pub(super) fn tie_inputs(&mut self, now_ms: i64) {
        let mut sets = BTreeSet::new();
        let offsets_logs = self.logs.iter().take_while(|(id, _)| id.is_offsets());
        for commit in offsets_logs.flat_map(|(_, log)| &log.commits) {
            if let Owner::Transaction(sequence) = commit.owner
                && let Some(transaction) = self.transactions.get(&sequence)
            {
                let mut topics = data_topics(transaction.listings.iter().map(|it| it.log));
                topics.extend(input_topics(&commit.offsets));
                sets.insert(topics);
            }
        }
        // The markers of the history are not matched, so only the producer connects the two.
        let inputs = std::mem::take(&mut self.history_inputs);
        for (id, (producer, mut topics)) in std::mem::take(&mut self.history_outputs).0 {
            if let Some((reader, read)) = inputs.0.get(&id)
                && *reader == producer
            {
                topics.extend(read);
                sets.insert(topics);
            }
        }
        for topics in sets {
            self.tie(topics, now_ms);
        }
    }

    pub(super) fn tied(&self) -> Vec<BTreeSet<u32>> {
        let mut parents = Vec::from_iter(0..self.names.len() as u32);
        let root = |parents: &mut [u32], mut at: u32| {
            while parents[at as usize] != at {
                parents[at as usize] = parents[parents[at as usize] as usize];
                at = parents[at as usize];
            }
            at
        };
        for &(a, b) in self.ties.keys() {
            let (a, b) = (root(&mut parents, a), root(&mut parents, b));
            parents[a as usize] = b;
        }
        let mut sets = BTreeMap::<_, BTreeSet<_>>::new();
        for &(a, b) in self.ties.keys() {
            let set = sets.entry(root(&mut parents, a)).or_default();
            set.extend([a, b]);
        }
        sets.into_values().collect()
    }

    fn topic_name(&self, topic: u32) -> &str {
        &self.names[topic as usize]
    }

    /// The sets of topics that transactions connect, including sets of one.
    pub(crate) fn tied_topics(&self) -> impl Iterator<Item = impl Iterator<Item = &str>> {
        let sets = self.tied().into_iter();
        sets.map(move |set| set.into_iter().map(move |topic| self.topic_name(topic)))
    }

    /// The topics that transactions are known to read or to write.
    pub(crate) fn transactional_topics(&self) -> BTreeSet<&str> {
        let written = self.data_logs().filter(|(_, log)| log.has_transactions);
        let written = written.map(|(id, _)| self.topic_of(id));
        written.chain(self.tied_topics().flatten()).collect()
    }

    /// The topics that have no part in the point, each with a `selected` topic that it is tied to.
    pub(crate) fn partners(&self, selected: &impl Fn(&str) -> bool) -> BTreeMap<&str, &str> {
        let is_tracked =
            |topic: &u32| self.topics.contains_key(topic) && !self.deleted.contains(topic);
        let mut partners = BTreeMap::new();
        for topics in self.tied() {
            let (tracked, others): (Vec<u32>, Vec<u32>) = topics.into_iter().partition(is_tracked);
            let active = tracked
                .into_iter()
                .filter(|topic| !self.stopped.contains(topic));
            let mut names = active.map(|topic| self.topic_name(topic));
            if let Some(inside) = names.find(|name| selected(name)) {
                let others = others.into_iter();
                partners.extend(others.map(|topic| (self.topic_name(topic), inside)));
            }
        }
        partners
    }

    /// The topics that are still copied from the source, and have a part in the point.
    fn live_topics(&self) -> BTreeSet<u32> {
        let mut topics = BTreeSet::from_iter(self.topics.keys().copied());
        topics.retain(|topic| !self.stopped.contains(topic) && !self.deleted.contains(topic));
        topics
    }

    /// The live topics that are tied to a `selected` one, and the selected ones among them.
    fn tied_to(&self, selected: &impl Fn(&str) -> bool) -> BTreeSet<&str> {
        let live = self.live_topics();
        let sets = self.tied().into_iter().map(|set| {
            let names = set.intersection(&live).map(|topic| self.topic_name(*topic));
            Vec::from_iter(names)
        });
        let sets = sets.filter(|names| names.iter().any(|name| selected(name)));
        sets.flatten().collect()
    }

    /// The topics without which a failover of the `selected` ones would divide transactions.
    pub(crate) fn unselected_partners(&self, selected: &impl Fn(&str) -> bool) -> BTreeSet<&str> {
        let mut partners = self.tied_to(selected);
        partners.retain(|topic| !selected(topic));
        partners
    }

    /// The topics whose copies the point of these `topics` can wait for. Two-phase sinks and the
    /// offsets of connectors wait for all.
    pub(crate) fn topics_awaited_by(&self, topics: &BTreeSet<&str>) -> BTreeSet<&str> {
        let coverage = &self.applications.coverage;
        let mut covered = coverage.covered.keys();
        let waits_for_all = covered.any(|log| topics.contains(self.topic_of(*log)))
            || (coverage.has_patterns() && !topics.is_empty());
        if !waits_for_all {
            return self.tied_to(&|topic| topics.contains(topic));
        }
        let live = self.live_topics().into_iter();
        live.map(|topic| self.topic_name(topic)).collect()
    }

    /// Makes transactions wait for the untracked topics that are `joining` the mirror.
    pub(crate) fn await_topics(&mut self, joining: impl Fn(&str) -> bool) {
        let listings = self.transactions.values().flat_map(|it| &it.listings);
        let commits = self.logs.values().flat_map(|log| &log.commits);
        let inputs = commits.flat_map(|it| &it.offsets).map(|it| it.input);
        let mut topics = data_topics(listings.map(|it| it.log).chain(inputs));
        topics.retain(|topic| !self.topics.contains_key(topic) && joining(self.topic_name(*topic)));
        self.deleted
            .retain(|topic| self.topics.contains_key(topic) || topics.contains(topic));
        self.awaited = topics;
    }

    /// The topics that transactions wait for although they are not tracked yet.
    pub(crate) fn awaited_topics(&self) -> impl Iterator<Item = &str> {
        let awaited = self.awaited.difference(&self.deleted);
        awaited.map(|topic| self.topic_name(*topic))
    }

    /// Takes the topics that the source has deleted. It writes no marker there, so nothing waits
    /// for them.
    pub(crate) fn set_deleted(&mut self, is_deleted: impl Fn(&str) -> bool) {
        let topics = self.topics.keys().chain(&self.awaited).copied();
        let deleted = topics.filter(|topic| is_deleted(self.topic_name(*topic)));
        self.deleted = deleted.chain(self.lost.iter().copied()).collect();
    }

    /// As [`Tracker::set_deleted`], for the losses that the metadata has. Those are known without
    /// the source, and without a transaction that waits.
    pub(crate) fn set_lost(&mut self, is_lost: impl Fn(&str) -> bool) {
        let mut lost = BTreeSet::from_iter(self.topics.keys().copied());
        lost.retain(|topic| !self.stopped.contains(topic) && is_lost(self.topic_name(*topic)));
        for topic in self.lost.difference(&lost) {
            self.deleted.remove(topic);
        }
        self.deleted.extend(lost.iter().copied());
        self.lost = lost;
    }

    /// Whether the mirror selects a partition that only the source has yet.
    pub(super) fn is_undiscovered(&self, log: LogId) -> bool {
        let is_selected = self.topics.contains_key(&log.topic) || self.awaited.contains(&log.topic);
        is_selected && !self.logs.contains_key(&log)
    }

    pub(super) fn is_deleted(&self, log: LogId) -> bool {
        self.deleted.contains(&log.topic)
    }
}
