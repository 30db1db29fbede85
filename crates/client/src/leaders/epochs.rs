//! The highest known leader epoch of each partition, and how metadata compares with it. Epochs of
//! topics with different IDs are never compared.

use std::collections::{BTreeMap, HashMap};

use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::messages::MetadataResponse;
use tarn_wire::messages::metadata_response::MetadataResponseTopic as Reported;
use tarn_wire::{ErrorCode, Str, Uuid};

const TOPICS_MAX: usize = 200_000;
const PARTITIONS_MAX: i32 = 100_000;

/// Orders requests and updates. A response need not have what was learned after its request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tick(u64);

#[derive(Clone, Copy, Debug, Default)]
struct Leader {
    node: Option<NodeId>,
    epoch: LeaderEpoch,
    learned: Tick,
    /// The highest epoch that [`Epochs::remember`] has been given.
    remembered: LeaderEpoch,
}

#[derive(Debug, Default)]
struct Topic {
    /// Zero if the cluster has no topic IDs.
    id: Uuid,
    leaders: BTreeMap<i32, Leader>,
}

impl Topic {
    fn has_id(&self, id: Uuid) -> bool {
        self.id == id || self.id.is_zero() || id.is_zero()
    }

    fn matches(&self, reported: &Reported) -> bool {
        !reported.partitions.is_empty() && self.has_id(reported.topic_id)
    }
}

#[derive(Debug, Default)]
pub(super) struct Epochs {
    topics: HashMap<Str, Topic>,
    now: Tick,
}

pub(super) fn is_unknown(topic: &Reported) -> bool {
    topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0
}

pub(super) fn named(response: &MetadataResponse) -> impl Iterator<Item = (&Str, &Reported)> {
    let topics = response.topics.iter();
    topics.filter_map(|topic| Some((topic.name.as_ref()?, topic)))
}

impl Epochs {
    pub(super) fn tick(&mut self) -> Tick {
        self.now.0 += 1;
        self.now
    }

    pub(super) fn epoch(&self, topic: &str, partition: i32) -> LeaderEpoch {
        let topic = self.topics.get(topic);
        let leader = topic.and_then(|topic| topic.leaders.get(&partition));
        leader.map_or(LeaderEpoch::NONE, |leader| leader.epoch)
    }

    fn insert(&mut self, name: &Str, id: Uuid) {
        if self.topics.len() < TOPICS_MAX && !self.topics.contains_key(name) {
            self.topics.entry(name.detach()).or_default().id = id;
        }
    }

    pub(super) fn track(&mut self, reported: &Reported) {
        if let Some(name) = &reported.name
            && !reported.partitions.is_empty()
        {
            self.insert(name, reported.topic_id);
        }
    }

    pub(super) fn forget(&mut self, name: &Str) {
        self.topics.remove(name);
    }

    pub(super) fn remember(&mut self, name: &Str, id: Uuid, partition: i32, epoch: LeaderEpoch) {
        if !epoch.is_known() {
            return;
        }
        self.insert(name, id);
        let Some(topic) = self.topics.get_mut(name).filter(|topic| topic.has_id(id)) else {
            return;
        };
        let leader = topic.leaders.entry(partition).or_default();
        if epoch > leader.remembered.max(leader.epoch) {
            leader.node = None;
            leader.epoch = epoch;
            leader.learned = self.now;
        }
        leader.remembered = leader.remembered.max(epoch);
    }

    fn get(&self, reported: &Reported) -> Option<&Topic> {
        let topic = self.topics.get(reported.name.as_ref()?)?;
        topic.matches(reported).then_some(topic)
    }

    fn get_mut(&mut self, reported: &Reported) -> Option<&mut Topic> {
        let topic = self.topics.get_mut(reported.name.as_ref()?)?;
        topic.matches(reported).then_some(topic)
    }

    /// The reported epoch and the known leader of each partition that has both.
    fn pairs<'a>(
        &'a self,
        reported: &'a Reported,
    ) -> impl Iterator<Item = (LeaderEpoch, &'a Leader)> {
        let topic = self.get(reported);
        reported.partitions.iter().filter_map(move |partition| {
            let leader = topic?.leaders.get(&partition.partition_index)?;
            leader.epoch.known()?;
            Some((LeaderEpoch(partition.leader_epoch).known()?, leader))
        })
    }

    fn is_behind(&self, reported: &Reported, sent: Tick) -> bool {
        let Some(topic) = self.get(reported) else {
            return false;
        };
        let was_known = |leader: &Leader| leader.learned < sent && leader.epoch.is_known();
        let mut omitted = topic.leaders.range(reported.partitions.len() as i32..);
        let mut pairs = self.pairs(reported);
        omitted.any(|(_, leader)| was_known(leader))
            || pairs.any(|(epoch, leader)| was_known(leader) && epoch < leader.epoch)
    }

    /// A topic with a lower epoch or fewer partitions than were known when the request was `sent`.
    pub(super) fn behind<'a>(&self, response: &'a MetadataResponse, sent: Tick) -> Option<&'a Str> {
        let found = named(response).find(|(_, topic)| self.is_behind(topic, sent));
        found.map(|(name, _)| name)
    }

    /// Whether `response` has the result of an election that is not known yet.
    pub(super) fn is_ahead(&self, response: &MetadataResponse) -> bool {
        let mut pairs = response.topics.iter().flat_map(|topic| self.pairs(topic));
        pairs.any(|(epoch, leader)| epoch > leader.epoch)
    }

    /// Whether a known topic is reported as unknown, or with another ID.
    pub(super) fn is_replaced(&self, reported: &Reported) -> bool {
        let topic = reported
            .name
            .as_ref()
            .and_then(|name| self.topics.get(name));
        topic.is_some_and(|topic| is_unknown(reported) || !topic.has_id(reported.topic_id))
    }

    pub(super) fn doubts(&self, reported: &Reported, sent: Tick) -> bool {
        self.is_behind(reported, sent) || self.is_replaced(reported)
    }

    /// Discards the epochs of the topics in which `response` is behind, except newer knowledge.
    pub(super) fn reset(&mut self, response: &MetadataResponse, sent: Tick) {
        for reported in &response.topics {
            if self.is_behind(reported, sent)
                && let Some(topic) = self.get_mut(reported)
            {
                let leaders = topic.leaders.values_mut();
                for leader in leaders.filter(|leader| leader.learned < sent) {
                    leader.node = None;
                    leader.epoch = LeaderEpoch::NONE;
                }
            }
        }
    }

    pub(super) fn raise_known(&mut self, response: &MetadataResponse) {
        response.topics.iter().for_each(|topic| self.raise(topic));
    }

    pub(super) fn raise(&mut self, reported: &Reported) {
        let now = self.now;
        let Some(topic) = self.get_mut(reported) else {
            return;
        };
        if topic.id.is_zero() {
            topic.id = reported.topic_id;
        }
        for partition in &reported.partitions {
            if !(0..PARTITIONS_MAX).contains(&partition.partition_index) {
                continue;
            }
            let leader = topic.leaders.entry(partition.partition_index).or_default();
            let epoch = LeaderEpoch(partition.leader_epoch).max(LeaderEpoch::NONE);
            let node = NodeId(partition.leader_id).known();
            if epoch > leader.epoch {
                leader.learned = now;
            }
            let has_no_epochs = node.is_some() && !epoch.is_known();
            if epoch >= leader.epoch || has_no_epochs {
                leader.node = node;
                leader.epoch = epoch;
            }
        }
    }

    /// Replaces each leader of an old epoch with the known one, or with none.
    pub(super) fn correct(&self, reported: &mut Reported) {
        let Some(topic) = self.get(reported) else {
            return;
        };
        for partition in &mut reported.partitions {
            if let Some(leader) = topic.leaders.get(&partition.partition_index)
                && (0..leader.epoch.0).contains(&partition.leader_epoch)
            {
                partition.leader_id = leader.node.unwrap_or(NodeId::NONE).0;
                partition.leader_epoch = leader.epoch.0;
            }
        }
    }
}
