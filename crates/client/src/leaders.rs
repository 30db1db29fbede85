//! What is known about the leaders of another cluster, and which of its brokers are current. No
//! I/O.
//!
//! A broker that is cut off from its controller keeps responding with its last metadata, also as
//! the leader of an old epoch. So the view goes back to a lower epoch, or forgets a topic, only if
//! every broker agrees (M-20). That is a restored cluster or a recreated topic.

mod epochs;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tarn_types::topics::is_internal;
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::messages::MetadataResponse;
use tarn_wire::{ErrorCode, Str, Uuid};

pub(crate) use self::epochs::Tick;
use self::epochs::{Epochs, is_unknown, named};

/// The maximum number of topics in a poll.
const POLL_TOPICS_MAX: usize = 1_000;
/// Topics that raise no doubt are added to a poll until it has this many partitions.
const POLL_PARTITIONS: usize = 1_000;
/// The maximum number of brokers that are remembered as outdated.
const OUTDATED_MAX: usize = 10_000;

/// The responses of all brokers to the same Metadata request.
pub(crate) type Poll = BTreeMap<NodeId, MetadataResponse>;

/// The view of one cluster. Clones share it, so that all readers of a cluster have the same.
#[derive(Clone, Debug, Default)]
pub struct LeaderView(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    epochs: Epochs,
    /// The brokers in the last accepted metadata.
    listed: BTreeSet<NodeId>,
    /// The brokers that the last poll found current. Empty in a cluster of one broker.
    current: BTreeSet<NodeId>,
    /// The brokers that were behind, or that the cluster has stopped listing.
    outdated: BTreeSet<NodeId>,
    /// The topic that last showed a broker to be behind. Every poll includes it.
    witness: Option<Str>,
    /// In the last poll, a broker was silent, or current ones disagreed on which topics exist.
    is_disputed: bool,
    /// Fewer than half of the brokers were current in the last poll.
    is_minority: bool,
    was_confirmed: bool,
}

fn listed(response: &MetadataResponse) -> BTreeSet<NodeId> {
    let brokers = response.brokers.iter();
    brokers.map(|broker| NodeId(broker.node_id)).collect()
}

impl LeaderView {
    /// Adds an epoch that is known from elsewhere, such as that of a copied batch. `id` is the
    /// topic's ID in the cluster, or zero. Repeating the call has no effect.
    pub fn remember(&self, topic: &Str, id: Uuid, partition: i32, epoch: LeaderEpoch) {
        self.0.lock().epochs.remember(topic, id, partition, epoch);
    }

    /// The highest known leader epoch of a partition, if any.
    pub fn epoch(&self, topic: &str, partition: i32) -> LeaderEpoch {
        self.0.lock().epochs.epoch(topic, partition)
    }

    /// Whether this broker is known to have old metadata.
    pub fn is_outdated(&self, node: NodeId) -> bool {
        self.0.lock().outdated.contains(&node)
    }

    /// Whether fewer than half of the brokers confirmed the view when they were last polled. The
    /// others may have elected new leaders.
    pub fn is_minority(&self) -> bool {
        self.0.lock().is_minority
    }

    /// Whether it has never been more than a minority. After a restart, such a view can be older
    /// than what was read before.
    pub fn is_unconfirmed(&self) -> bool {
        let state = self.0.lock();
        state.is_minority && !state.was_confirmed
    }

    pub(crate) fn tick(&self) -> Tick {
        self.0.lock().epochs.tick()
    }

    /// Whether this broker can speak for the cluster. A bootstrap address can lead to any broker.
    pub(crate) fn trusts(&self, node: Option<NodeId>) -> bool {
        let state = self.0.lock();
        let has_no_choice = state.current.is_empty() && state.outdated.is_empty();
        has_no_choice || node.is_some_and(|node| state.current.contains(&node))
    }

    /// Whether no other broker is known than the one in `response`.
    pub(crate) fn is_single_broker(&self, response: &MetadataResponse) -> bool {
        let state = self.0.lock();
        let mut all = listed(response);
        all.extend(state.listed.iter().chain(&state.outdated));
        all.len() == 1
    }

    pub(crate) fn has_other_brokers(&self, response: &MetadataResponse) -> bool {
        self.0.lock().listed != listed(response)
    }

    /// Whether `response` has a lower epoch than was known when its request was `sent`.
    pub(crate) fn is_behind(&self, response: &MetadataResponse, sent: Tick) -> bool {
        self.0.lock().epochs.behind(response, sent).is_some()
    }

    /// Whether `response` contradicts what was known when its request was `sent`.
    pub(crate) fn doubts(&self, response: &MetadataResponse, sent: Tick) -> bool {
        let state = self.0.lock();
        let mut topics = response.topics.iter();
        !state.outdated.is_disjoint(&listed(response))
            || topics.any(|topic| state.epochs.doubts(topic, sent))
    }

    /// The topics by which a poll can confirm or refute `response`.
    pub(crate) fn poll_topics(&self, response: &MetadataResponse, sent: Tick) -> Vec<Str> {
        let state = self.0.lock();
        let doubted = named(response)
            .filter(|(_, topic)| is_unknown(topic) || state.epochs.doubts(topic, sent))
            .map(|(name, _)| name);
        let mut partitions = 0;
        let sample = named(response).map_while(|(name, topic)| {
            let has_room = partitions < POLL_PARTITIONS;
            partitions += topic.partitions.len();
            has_room.then_some(name)
        });
        let names = state.witness.iter().chain(doubted).chain(sample);
        let names = BTreeSet::from_iter(names.take(POLL_TOPICS_MAX).cloned());
        names.into_iter().collect()
    }

    /// Accepts the only broker of a cluster as its whole poll.
    pub(crate) fn settle_alone(&self, response: &MetadataResponse, sent: Tick) {
        let mut state = self.0.lock();
        state.epochs.reset(response, sent);
        state.current.clear();
        state.outdated.clear();
        state.is_disputed = false;
        state.is_minority = false;
        state.was_confirmed = true;
    }

    /// Evaluates a poll, and returns the brokers that are current.
    pub(crate) fn settle(&self, poll: &Poll, sent: Tick) -> BTreeSet<NodeId> {
        let mut state = self.0.lock();
        let all = BTreeSet::from_iter(poll.values().flat_map(listed));
        let is_complete = !all.is_empty() && all.iter().all(|node| poll.contains_key(node));
        if is_complete {
            for response in poll.values() {
                state.epochs.reset(response, sent);
            }
        }
        let current = state.find_current(poll, sent, is_complete);
        for response in poll.values() {
            state.epochs.raise_known(response);
        }
        let responses = Vec::from_iter(current.iter().map(|node| &poll[node]));
        let live = BTreeSet::from_iter(responses.iter().copied().flat_map(listed));
        if !current.is_empty() {
            let dropped = &state.listed - &live;
            state.outdated = &(&state.outdated - &live) | &dropped;
        }
        state.outdated.extend(poll.keys());
        let outdated = state.outdated.difference(&current).copied();
        state.outdated = outdated.take(OUTDATED_MAX).collect();
        let differ = |pair: &[&MetadataResponse]| topic_ids(pair[0]) != topic_ids(pair[1]);
        state.is_disputed = !is_complete || responses.windows(2).any(differ);
        let responding = live.iter().filter(|node| poll.contains_key(node)).count();
        state.is_minority = current.is_empty() || 2 * responding < live.len();
        state.was_confirmed |= !state.is_minority;
        state.current.clone_from(&current);
        current
    }

    /// Adds `response` to the view, and corrects it where the view knows better. The view tracks
    /// only topics that have been requested by name.
    pub(crate) fn apply(&self, response: &mut MetadataResponse, is_by_name: bool) {
        let mut state = self.0.lock();
        let is_starting = response.brokers.is_empty();
        if !is_starting {
            state.listed = listed(response);
        }
        for topic in &mut response.topics {
            let Some(name) = topic.name.clone() else {
                continue;
            };
            let is_replaced = state.epochs.is_replaced(topic);
            // Internal topics are missing until their first use.
            let is_missing = is_unknown(topic) && !is_internal(&name);
            if state.is_disputed && (is_replaced || is_missing) {
                topic.error_code = ErrorCode::REPLICA_NOT_AVAILABLE.0;
                topic.partitions.clear();
                continue;
            }
            if is_replaced && !is_starting {
                state.epochs.forget(&name);
            }
            if is_by_name {
                state.epochs.track(topic);
            }
            state.epochs.raise(topic);
            state.epochs.correct(topic);
        }
    }
}

impl State {
    fn find_current(&mut self, poll: &Poll, sent: Tick, is_complete: bool) -> BTreeSet<NodeId> {
        let mut newest = Epochs::default();
        for topic in poll.values().flat_map(|response| &response.topics) {
            newest.track(topic);
            newest.raise(topic);
        }
        let now = newest.tick();
        let mut lists = BTreeMap::new();
        for (node, response) in poll {
            let behind = self.epochs.behind(response, sent);
            if let Some(topic) = behind.or_else(|| newest.behind(response, now)) {
                self.witness = Some(topic.detach());
                continue;
            }
            if self.epochs.is_ahead(response) {
                self.outdated.remove(node);
            }
            lists.insert(*node, listed(response));
        }
        // A broker that is cut off still lists the others, but they no longer list it.
        let is_current = |node: &NodeId| {
            let others = lists[node].iter();
            let others = others.filter(|other| *other != node && !self.outdated.contains(other));
            let opinions = others.filter_map(|other| Some(lists.get(other)?.contains(node)));
            let is_listed = opinions.reduce(|all, one| all && one);
            is_listed.unwrap_or(is_complete || !self.outdated.contains(node))
        };
        lists.keys().copied().filter(is_current).collect()
    }
}

fn topic_ids(response: &MetadataResponse) -> BTreeMap<&Str, Uuid> {
    let present = named(response).filter(|(_, topic)| !is_unknown(topic));
    present
        .map(|(name, topic)| (name, topic.topic_id))
        .collect()
}
