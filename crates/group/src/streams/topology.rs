//! The topology of a streams group, and the checks that need no metadata.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::check_topic_name;
use tarn_types::{java_string_hash, topics};
use tarn_wire::Str;
use tarn_wire::messages::streams_group_heartbeat_request as request;
use tarn_wire::messages::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};

/// Limits the work of one heartbeat, which is quadratic in the number of subtopologies at worst.
const SUBTOPOLOGIES_MAX: usize = 1_000;
/// Limits the topic names in a topology, including repeated ones.
const TOPICS_MAX: usize = 10_000;
/// The target assignment repeats an id for up to every task, and must fit in one append.
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 64;

/// Why a topology cannot run on any cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidTopology {
    #[error("the topology epoch is negative")]
    NegativeEpoch,
    #[error(
        "a topology may have {SUBTOPOLOGIES_MAX} subtopologies and {TOPICS_MAX} topics at most"
    )]
    TooLarge,
    #[error("a topology may not use the internal topic {0}")]
    InternalTopic(Str),
    #[error("the topology has an invalid topic name: {0:.300}")]
    TopicName(String),
    #[error("a subtopology id may have {SUBTOPOLOGY_ID_BYTES_MAX} bytes at most")]
    LongId,
    #[error("two subtopologies have the id {0:.300}")]
    DuplicateId(String),
    #[error("subtopology {0:.300} has no source topic")]
    NoSource(String),
    #[error("a copartition group of subtopology {0:.300} refers to a topic that is not listed")]
    CopartitionIndex(String),
    #[error(
        "changelog topic {0} may not have a partition count; it follows from the source topics"
    )]
    ChangelogPartitions(Str),
    #[error("repartition topic {0} has a negative partition count")]
    NegativePartitions(Str),
    #[error("repartition topic {0} has no partition count, and no source topic leads to it")]
    Unreachable(Str),
}

/// A topology as the first member sent it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Topology {
    pub(crate) epoch: i32,
    /// Sorted by id.
    pub(crate) subtopologies: Vec<Subtopology>,
    /// The id of the subtopology that reads each source or repartition topic.
    readers: BTreeMap<Str, Str>,
}

/// The source and repartition topics that a subtopology reads.
pub(crate) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let repartition = subtopology.repartition_source_topics.iter();
    (subtopology.source_topics.iter()).chain(repartition.map(|topic| &topic.name))
}

/// The topics that the coordinator creates for a subtopology.
pub(crate) fn internal_topics(subtopology: &Subtopology) -> impl Iterator<Item = &TopicInfo> {
    (subtopology.repartition_source_topics.iter()).chain(&subtopology.state_changelog_topics)
}

/// The topics of a copartition group, or `None` if an index is out of range.
pub(crate) fn copartitioned<'a>(
    subtopology: &'a Subtopology,
    group: &CopartitionGroup,
) -> Option<Vec<&'a Str>> {
    let at = |index: &i16| usize::try_from(*index).ok();
    let sources = group.source_topics.iter();
    let sources = sources.map(|index| subtopology.source_topics.get(at(index)?));
    let repartition = group.repartition_source_topics.iter();
    let repartition =
        repartition.map(|index| Some(&subtopology.repartition_source_topics.get(at(index)?)?.name));
    sources.chain(repartition).collect()
}

impl Topology {
    /// Checks a topology from a request or a record.
    pub(crate) fn new(
        epoch: i32,
        mut subtopologies: Vec<Subtopology>,
    ) -> Result<Self, InvalidTopology> {
        subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
        let readers = subtopologies.iter().flat_map(|subtopology| {
            inputs(subtopology).map(|topic| (topic.clone(), subtopology.subtopology_id.clone()))
        });
        let topology = Topology {
            epoch,
            readers: readers.collect(),
            subtopologies,
        };
        topology.check()?;
        Ok(topology)
    }

    /// Copies and checks the topology of a heartbeat.
    pub(crate) fn from_request(topology: &request::Topology) -> Result<Self, InvalidTopology> {
        let names = |names: &[Str]| names.iter().map(Str::detach).collect();
        let config = |config: &request::KeyValue| TopicConfig {
            key: config.key.detach(),
            value: config.value.detach(),
            ..Default::default()
        };
        let topic = |topic: &request::TopicInfo| TopicInfo {
            name: topic.name.detach(),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            topic_configs: topic.topic_configs.iter().map(config).collect(),
            ..Default::default()
        };
        let group = |group: &request::CopartitionGroup| CopartitionGroup {
            source_topics: group.source_topics.clone(),
            repartition_source_topics: group.repartition_source_topics.clone(),
            ..Default::default()
        };
        let subtopologies = topology.subtopologies.iter().map(|it| Subtopology {
            subtopology_id: it.subtopology_id.detach(),
            source_topics: names(&it.source_topics),
            state_changelog_topics: it.state_changelog_topics.iter().map(topic).collect(),
            repartition_sink_topics: names(&it.repartition_sink_topics),
            repartition_source_topics: it.repartition_source_topics.iter().map(topic).collect(),
            copartition_groups: it.copartition_groups.iter().map(group).collect(),
            ..Default::default()
        });
        Topology::new(topology.epoch, subtopologies.collect())
    }

    fn check(&self) -> Result<(), InvalidTopology> {
        if self.epoch < 0 {
            return Err(InvalidTopology::NegativeEpoch);
        }
        let sinks = self
            .subtopologies
            .iter()
            .flat_map(|it| &it.repartition_sink_topics);
        let names: Vec<&Str> = self.required_topics().chain(sinks).collect();
        if self.subtopologies.len() > SUBTOPOLOGIES_MAX || names.len() > TOPICS_MAX {
            return Err(InvalidTopology::TooLarge);
        }
        for name in names {
            if topics::is_internal(name) {
                return Err(InvalidTopology::InternalTopic(name.clone()));
            }
            check_topic_name(name).map_err(|_| InvalidTopology::TopicName(name.to_string()))?;
        }
        let mut ids = BTreeSet::new();
        for it in &self.subtopologies {
            let id = || it.subtopology_id.to_string();
            if it.subtopology_id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
                return Err(InvalidTopology::LongId);
            }
            if !ids.insert(&it.subtopology_id) {
                return Err(InvalidTopology::DuplicateId(id()));
            }
            if inputs(it).next().is_none() {
                return Err(InvalidTopology::NoSource(id()));
            }
            if it
                .copartition_groups
                .iter()
                .any(|group| copartitioned(it, group).is_none())
            {
                return Err(InvalidTopology::CopartitionIndex(id()));
            }
            if let Some(topic) = it
                .state_changelog_topics
                .iter()
                .find(|it| it.partitions != 0)
            {
                return Err(InvalidTopology::ChangelogPartitions(topic.name.clone()));
            }
            if let Some(topic) = it
                .repartition_source_topics
                .iter()
                .find(|it| it.partitions < 0)
            {
                return Err(InvalidTopology::NegativePartitions(topic.name.clone()));
            }
        }
        let counts = self.repartition_counts(|_| 1);
        let mut read = self
            .subtopologies
            .iter()
            .flat_map(|it| &it.repartition_source_topics);
        match read.find(|topic| !counts.contains_key(&topic.name)) {
            Some(topic) => Err(InvalidTopology::Unreachable(topic.name.clone())),
            None => Ok(()),
        }
    }

    /// The topics that must exist before tasks are assigned. A name may repeat.
    pub(crate) fn required_topics(&self) -> impl Iterator<Item = &Str> {
        self.subtopologies.iter().flat_map(|subtopology| {
            let changelogs = subtopology.state_changelog_topics.iter();
            inputs(subtopology).chain(changelogs.map(|topic| &topic.name))
        })
    }

    /// The subtopology that reads a topic.
    pub(crate) fn reader_of(&self, topic: &str) -> Option<&Str> {
        self.readers.get(topic)
    }

    pub(crate) fn subtopology(&self, id: &Str) -> Option<&Subtopology> {
        let at = self
            .subtopologies
            .binary_search_by(|it| it.subtopology_id.cmp(id));
        self.subtopologies.get(at.ok()?)
    }

    /// The subtopologies in the order of a Java `HashMap` of their ids. Partition counts can depend
    /// on the order, and they must match those of internal topics that Kafka created.
    pub(crate) fn in_kafka_order(&self) -> Vec<&Subtopology> {
        let buckets = (self.subtopologies.len() * 4)
            .div_ceil(3)
            .next_power_of_two()
            .max(16);
        let mut order: Vec<_> = self.subtopologies.iter().collect();
        order.sort_by_cached_key(|it| {
            let hash = java_string_hash(&it.subtopology_id).cast_unsigned();
            (hash ^ (hash >> 16)) as usize % buckets
        });
        order
    }

    /// The partition counts of repartition topics before copartitioning. A topic without a count of
    /// its own gets that of the widest known input of the first subtopology that writes to it.
    pub(crate) fn repartition_counts(
        &self,
        source_count: impl Fn(&str) -> i32,
    ) -> BTreeMap<&Str, i32> {
        let read = self
            .subtopologies
            .iter()
            .flat_map(|it| &it.repartition_source_topics);
        let fixed = read.filter(|topic| topic.partitions != 0);
        let mut counts: BTreeMap<_, _> = fixed.map(|it| (&it.name, it.partitions)).collect();
        let mut waiting = self.in_kafka_order();
        loop {
            let before = waiting.len();
            waiting.retain(|&it| {
                let known = it.repartition_source_topics.iter();
                let known = known.filter_map(|topic| counts.get(&topic.name).copied());
                let widest = it
                    .source_topics
                    .iter()
                    .map(|name| source_count(name))
                    .chain(known)
                    .max();
                let Some(widest) = widest else { return true };
                for sink in &it.repartition_sink_topics {
                    counts.entry(sink).or_insert(widest);
                }
                false
            });
            if waiting.len() == before {
                return counts;
            }
        }
    }
}
