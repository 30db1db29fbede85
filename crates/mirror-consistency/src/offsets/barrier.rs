//! Keeps group offsets from running ahead of their output (docs/mirroring.md). Pure.
//!
//! An application writes its output before it commits, so that output is below the log ends
//! that the source reports after the commit. An offset waits until the copy has reached those.
//! Unless a rule names a group's outputs, any topic can be one, even the offset's own.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use tarn_mirror_model::config::output_rules::OutputRules;
use tarn_mirror_source::seam::groups::GroupOffset;
use tarn_types::{LeaderEpoch, TopicIdPartition};
use tarn_wire::messages::read_group_offsets_response::StoredOffset;
use tarn_wire::{Str, Uuid};
use tokio::time::Instant;

use super::coordinators::GroupsHere;
use super::plan;

/// A longer queue loses every second entry, which only makes progress coarser.
const QUEUE_MAX: usize = 32;
/// With more waiting offsets than this, each queue keeps only its ends.
const WAITING_MAX: usize = 1_000_000;

/// Offsets by group and partition.
pub(crate) type Offsets = BTreeMap<Str, BTreeMap<TopicIdPartition, GroupOffset>>;

/// Counts the requests for log ends.
type Round = u64;

fn push_bounded<T>(queue: &mut VecDeque<T>, entry: T, len_max: usize) {
    if queue.len() >= len_max {
        let mut keeps = false;
        queue.retain(|_| {
            keeps = !keeps;
            keeps
        });
    }
    queue.push_back(entry);
}

/// The log ends of one partition that the copy has not reached.
#[derive(Clone, Debug, Default)]
struct LogEnds {
    reached: Round,
    ahead: VecDeque<(Round, i64)>,
    /// The source's leader epoch in which the last of them was listed.
    listed_in: Option<LeaderEpoch>,
    /// See [`Barrier::remember_copy`].
    copy: Option<(i64, LeaderEpoch)>,
}

#[derive(Clone, Debug)]
struct Topic {
    name: Str,
    /// Empty until the source has listed the topic.
    partitions: Vec<LogEnds>,
    /// The last round in which the source did not have it.
    absent: Round,
}

impl Topic {
    fn reached(&self) -> Round {
        let lowest = self.partitions.iter().map(|it| it.reached).min();
        lowest.unwrap_or(0).max(self.absent)
    }
}

#[derive(Clone, Debug)]
struct Waiting {
    offset: GroupOffset,
    /// It waits for the log ends of this round; for none if it is 0.
    round: Round,
    since: Instant,
    /// The source has reported it since the last release, so it may move a group backward.
    is_fresh: bool,
}

/// The offsets that wait, and how far each topic is copied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Barrier {
    round: Round,
    /// The round that the newest offset waits for.
    needed: Round,
    topics: HashMap<Uuid, Topic>,
    /// The topics that have output, and have not joined the mirror yet.
    awaited: Vec<Str>,
    /// The included topics that only the source has, each with the last round before it appeared.
    undiscovered: BTreeMap<Str, Round>,
    waiting: BTreeMap<Str, BTreeMap<TopicIdPartition, VecDeque<Waiting>>>,
    len: usize,
    /// The offsets that were found in force here, and have had no successor.
    settled: Offsets,
    /// What `settled` had before it expired. It can postpone a listing, but releases no offset.
    formerly_settled: Offsets,
    /// The topic that each group waited for at the last release, and since when.
    held: BTreeMap<Str, (Str, Instant)>,
}

impl Barrier {
    /// Sets the topics that can be output. Offsets that wait for a topic that leaves are dropped,
    /// because their output will never be copied.
    pub(crate) fn set_topics(&mut self, topics: &HashMap<Str, Uuid>) {
        // The loop calls this at each poll and metadata change, which limits how old these are.
        if !self.settled.is_empty() {
            self.formerly_settled = std::mem::take(&mut self.settled);
        }
        self.forget_copies();
        let left = self
            .topics
            .extract_if(|id, it| topics.get(&it.name) != Some(id));
        if let Some(reached) = left.map(|it| it.1.reached()).min() {
            for queue in self.waiting.values_mut().flat_map(|it| it.values_mut()) {
                queue.retain(|it| it.round <= reached);
            }
        }
        for (name, id) in topics {
            self.topics.entry(*id).or_insert_with(|| Topic {
                name: name.clone(),
                partitions: Vec::new(),
                absent: 0,
            });
        }
    }

    /// Makes all log ends wait for [`Barrier::copied`], even those that have not moved.
    pub(crate) fn forget_copies(&mut self) {
        for partition in self.topics.values_mut().flat_map(|it| &mut it.partitions) {
            partition.copy = None;
        }
    }

    /// Sets the topics that offsets wait for although nothing of them is copied.
    pub(crate) fn set_awaited(&mut self, topics: Vec<Str>) {
        self.awaited = topics;
    }

    /// Takes the included topics that the source had after all offsets so far were read, and that
    /// have not joined the mirror. While [`Barrier::needs_source`], it must precede each
    /// [`Barrier::observe`]. Returns whether one of the topics is new.
    pub(crate) fn set_undiscovered(&mut self, topics: Vec<Str>) -> bool {
        let known = std::mem::take(&mut self.undiscovered);
        let has_new = topics.iter().any(|name| !known.contains_key(name));
        for name in topics {
            let round = known.get(&name).copied().unwrap_or(self.round);
            self.undiscovered.insert(name, round);
        }
        has_new
    }

    /// Adds an offset that the source has just reported.
    pub(crate) fn offer(&mut self, group: &Str, key: TopicIdPartition, offset: GroupOffset) {
        self.needed = self.round + 1;
        let (round, len_max) = (
            self.needed,
            if self.len < WAITING_MAX { QUEUE_MAX } else { 2 },
        );
        let queue = self.queue(group, key);
        queue.retain(|it| it.offset.offset <= offset.offset);
        match queue.back_mut() {
            Some(last) if last.offset.offset == offset.offset || last.round == round => {
                (last.offset, last.is_fresh) = (offset, true);
            }
            _ => push_bounded(queue, Waiting::new(offset, round, true), len_max),
        }
    }

    /// Adds an offset whose output is known to be copied.
    pub(crate) fn offer_proven(
        &mut self,
        (group, key): (&Str, TopicIdPartition),
        offset: GroupOffset,
    ) {
        let queue = self.queue(group, key);
        queue.retain(|it| it.round > 0 && it.offset.offset > offset.offset);
        queue.push_front(Waiting::new(offset, 0, false));
    }

    /// Whether a commit only repeats the offset in force, as those of an idle consumer do.
    pub(crate) fn is_settled(
        &self,
        group: &str,
        key: TopicIdPartition,
        offset: &GroupOffset,
    ) -> bool {
        self.settled.get(group).and_then(|it| it.get(&key)) == Some(offset)
    }

    /// Whether the source has only repeated offsets that were in force. Those that still are in
    /// force need no log ends. Any other offset keeps waiting, and makes this false.
    pub(crate) fn has_only_repeats(&self) -> bool {
        self.waiting.iter().all(|(group, queues)| {
            let settled = self.formerly_settled.get(group);
            queues.iter().all(|(key, queue)| {
                let former = settled.and_then(|it| it.get(key));
                queue.iter().all(|it| Some(&it.offset) == former)
            })
        })
    }

    fn queue(&mut self, group: &Str, key: TopicIdPartition) -> &mut VecDeque<Waiting> {
        if let Some(settled) = self.settled.get_mut(group) {
            settled.remove(&key);
        }
        let offsets = self.waiting.entry(group.clone()).or_default();
        offsets.entry(key).or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The number of waiting offsets after the last release.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Since when an offset of this group and partition has waited.
    pub(crate) fn waits_since(&self, group: &str, key: TopicIdPartition) -> Option<Instant> {
        Some(self.waiting.get(group)?.get(&key)?.front()?.since)
    }

    /// The newest offset that waits, for each group and partition.
    pub(crate) fn newest_offsets(&self) -> impl Iterator<Item = (&str, TopicIdPartition, i64)> {
        self.waiting.iter().flat_map(|(group, queues)| {
            let queues = queues.iter();
            queues.filter_map(|(key, queue)| {
                Some((group.as_str(), *key, queue.back()?.offset.offset))
            })
        })
    }

    /// The partitions whose copy is awaited, and those of the offsets that wait.
    pub(crate) fn partitions_in_use(&self) -> BTreeSet<TopicIdPartition> {
        let mut in_use = BTreeSet::from_iter(self.newest_offsets().map(|(_, key, _)| key));
        for (id, topic) in &self.topics {
            for (index, partition) in (0..).zip(&topic.partitions) {
                if !partition.ahead.is_empty() {
                    in_use.insert(TopicIdPartition::new(*id, index));
                }
            }
        }
        in_use
    }

    /// Drops all waiting offsets.
    pub(crate) fn clear(&mut self) {
        (self.waiting, self.held, self.len) = Default::default();
    }

    /// Whether an offset waits for log ends that have not been read, or for a topic to join.
    pub(crate) fn needs_source(&self) -> bool {
        let is_read = |it: &LogEnds| it.ahead.back().map_or(it.reached, |it| it.0) >= self.needed;
        let is_read = |it: &Topic| {
            it.absent >= self.needed
                || !it.partitions.is_empty() && it.partitions.iter().all(is_read)
        };
        !self.is_empty() && (!self.undiscovered.is_empty() || !self.topics.values().all(is_read))
    }

    /// Takes log ends that were requested after all offsets so far were read. A topic has an
    /// empty list if the source has deleted it, and `None` if it is unknown.
    pub(crate) fn observe<'a>(&mut self, ends: impl Fn(&str) -> Option<&'a [Option<i64>]>) {
        self.round += 1;
        for topic in self.topics.values_mut() {
            let Some(ends) = ends(&topic.name) else {
                continue;
            };
            if ends.is_empty() {
                topic.absent = self.round;
            }
            // A partition that did not exist in earlier rounds had no output then.
            let new = LogEnds {
                reached: topic.reached(),
                ..LogEnds::default()
            };
            let count = ends.len().max(topic.partitions.len());
            topic.partitions.resize(count, new);
            for (partition, end) in topic.partitions.iter_mut().zip(ends) {
                partition.listed_in = None;
                match (*end, partition.ahead.back_mut()) {
                    (None, _) => {}
                    (Some(0), _) => (partition.reached, partition.ahead) = (self.round, [].into()),
                    (Some(end), Some(last)) if last.1 == end => last.0 = self.round,
                    (Some(end), _) => {
                        // The source may have lost records in an election.
                        partition.ahead.retain(|it| it.1 < end);
                        push_bounded(&mut partition.ahead, (self.round, end), QUEUE_MAX);
                    }
                }
            }
        }
    }

    /// Takes the leader epochs that the source has confirmed for the last [`Barrier::observe`].
    pub(crate) fn observe_epochs(&mut self, epoch: impl Fn(&Str, i32) -> Option<LeaderEpoch>) {
        for topic in self.topics.values_mut() {
            for (index, partition) in (0..).zip(&mut topic.partitions) {
                partition.listed_in = epoch(&topic.name, index).filter(|it| it.0 >= 0);
            }
        }
    }

    fn partition_mut(&mut self, key: TopicIdPartition) -> Option<&mut LogEnds> {
        let topic = self.topics.get_mut(&key.topic_id)?;
        topic.partitions.get_mut(key.partition as usize)
    }

    /// Keeps an offset of [`Barrier::copied`], with the leader epoch of the copy's last record.
    /// `None` forgets them.
    pub(crate) fn remember_copy(
        &mut self,
        key: TopicIdPartition,
        copy: Option<(i64, LeaderEpoch)>,
    ) {
        if let Some(partition) = self.partition_mut(key) {
            partition.copy = copy;
        }
    }

    /// Stops waiting for the logs that end where their remembered copies do, if the source's leader
    /// has itself written the last copied record. A leader never truncates its log, so such a copy
    /// has the same records. After an election, equal ends prove nothing.
    pub(crate) fn pass_unchanged(&mut self) {
        for partition in self.topics.values_mut().flat_map(|it| &mut it.partitions) {
            if let Some(&(round, end)) = partition.ahead.back()
                && let Some(epoch) = partition.listed_in
                && partition.copy == Some((end, epoch))
            {
                partition.reached = round;
                partition.ahead.clear();
            }
        }
    }

    /// Everything below `offset` is copied, and is in no transaction that a failover could abort.
    pub(crate) fn copied(&mut self, key: TopicIdPartition, offset: i64) {
        let Some(partition) = self.partition_mut(key) else {
            return;
        };
        while let Some((round, _)) = partition.ahead.pop_front_if(|it| it.1 <= offset) {
            partition.reached = round;
        }
    }

    /// Takes the offsets that may be written over those `here`. A group that has no offset there
    /// and has waited for `patience` gets the log start, so that it does not begin at the end.
    pub(crate) fn release(
        &mut self,
        rules: &OutputRules,
        here: &GroupsHere,
        patience: Duration,
    ) -> Offsets {
        let topics = self.topics.values().map(|it| (it.reached(), &it.name));
        let topics = topics.chain(self.awaited.iter().map(|name| (0, name)));
        let topics = topics.chain(self.undiscovered.iter().map(|(name, round)| (*round, name)));
        let mut lagging = Vec::from_iter(topics.filter(|it| it.0 < self.needed));
        lagging.sort();
        let mut released = Offsets::new();
        self.held.clear();
        for (group, queues) in self.waiting.iter_mut().filter(|it| here.knows(it.0)) {
            let stored = here
                .groups
                .get(group)
                .into_iter()
                .flat_map(|it| &it.offsets);
            let stored = HashMap::<_, _>::from_iter(stored.map(|it| (plan::key(it), it)));
            let is_in_use =
                (here.groups.get(group)).is_some_and(|it| it.has_members || it.has_pending_offsets);
            let outputs = rules.of(group);
            let slowest = match outputs {
                Some(outputs) => {
                    let is_output = |name: &Str| outputs.iter().any(|it| it.matches(name));
                    lagging.iter().find(|it| is_output(it.1))
                }
                None => lagging.first(),
            };
            let reached = slowest.map_or(Round::MAX, |it| it.0);
            for (key, queue) in queues {
                let stored = stored.get(key).copied();
                if let Some(offset) = take(queue, reached, stored, patience) {
                    if queue.is_empty() && !is_in_use && is_in_force(stored, offset.offset) {
                        let settled = self.settled.entry(group.clone()).or_default();
                        settled.insert(*key, offset.clone());
                    }
                    let offsets = released.entry(group.clone()).or_default();
                    offsets.insert(*key, offset);
                }
                if let Some((oldest, slowest)) = queue.front().zip(slowest) {
                    let held = (slowest.1.clone(), oldest.since);
                    let entry = self.held.entry(group.clone()).or_insert(held);
                    entry.1 = entry.1.min(oldest.since);
                }
            }
        }
        self.waiting.retain(|_, queues| {
            queues.retain(|key, it| !it.is_empty() && self.topics.contains_key(&key.topic_id));
            !queues.is_empty()
        });
        if !self.waiting.is_empty() {
            self.formerly_settled.clear();
        }
        let queues = self.waiting.values().flat_map(BTreeMap::values);
        self.len = queues.map(VecDeque::len).sum();
        released
    }

    /// The groups that still waited at the last release: for which topic, and since when.
    pub(crate) fn held(&self) -> &BTreeMap<Str, (Str, Instant)> {
        &self.held
    }
}

impl Waiting {
    fn new(offset: GroupOffset, round: Round, is_fresh: bool) -> Waiting {
        Waiting {
            offset,
            round,
            since: Instant::now(),
            is_fresh,
        }
    }
}

fn is_in_force(stored: Option<&StoredOffset>, offset: i64) -> bool {
    stored.is_some_and(|it| it.mirrored && it.offset == offset && it.source_offset == offset)
}

/// The offset to write for one partition, whose outputs have been copied up to round `reached`.
fn take(
    queue: &mut VecDeque<Waiting>,
    reached: Round,
    stored: Option<&StoredOffset>,
    patience: Duration,
) -> Option<GroupOffset> {
    let newest = queue.back_mut()?;
    let is_fresh = std::mem::take(&mut newest.is_fresh);
    let synced = stored.filter(|it| it.mirrored && it.source_offset >= 0);
    let in_force = stored.map(|it| match it.source_offset {
        ..0 => it.offset,
        source_offset if it.mirrored => it.offset.max(source_offset),
        // A client's commit does not show that any output is copied.
        source_offset => it.offset.min(source_offset),
    });
    if is_fresh && Some(newest.offset.offset) <= in_force {
        return queue.drain(..).next_back().map(|it| it.offset);
    }
    let count = queue.partition_point(|it| it.round <= reached);
    let ready = queue.drain(..count).next_back().map(|it| it.offset);
    // A switchover may have synced a newer offset meanwhile.
    let ready = ready.filter(|it| synced.is_none_or(|synced| it.offset >= synced.source_offset));
    ready.or_else(|| {
        let is_overdue = stored.is_none() && queue.front()?.since.elapsed() >= patience;
        is_overdue.then_some(GroupOffset {
            offset: 0,
            leader_epoch: -1,
            metadata: Str::EMPTY,
        })
    })
}

#[cfg(test)]
mod tests;
