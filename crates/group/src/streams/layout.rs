//! Applies a topology to the topics that exist: the number of tasks, and the partition counts of
//! internal topics.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use tarn_wire::Str;
use tarn_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use tarn_wire::messages::streams_group_topology_value::TopicInfo;

use super::tasks::Task;
use super::topology::{Topology, copartitioned, inputs, internal_topics};

/// Keeps the assignment of one member within one record.
pub(crate) const TASKS_MAX: i64 = 50_000;

/// Why a group cannot get tasks yet.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum NotReady {
    #[error("source topics do not exist: {}", summary(.0))]
    MissingSources(BTreeSet<Str>),
    #[error("copartitioned topics have different partition counts: {}",
        summary(.0.iter().map(|(name, count)| format!("{name} has {count}"))))]
    NotCopartitioned(BTreeMap<Str, i32>),
    #[error("internal topic {topic} has {found} partitions, but the topology needs {needed}")]
    WrongCount { topic: Str, found: i32, needed: i32 },
    #[error("the topology would have {0} tasks, and the limit is {TASKS_MAX}")]
    TooManyTasks(i64),
    #[error("internal topics do not exist yet: {}", summary(.0.iter().map(|it| &it.name)))]
    MissingInternal(Vec<CreatableTopic>),
}

/// Lists the first few items, and counts the rest.
pub(crate) fn summary(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let shown: Vec<String> = items.by_ref().take(3).map(|it| it.to_string()).collect();
    match items.count() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// A topology whose topics all exist with the right partition counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Layout {
    /// The partition count of every required topic.
    pub(crate) partitions: BTreeMap<Str, i32>,
    /// The number of tasks of each subtopology.
    pub(crate) tasks: BTreeMap<Str, i32>,
}

impl Layout {
    /// `partitions` has the partition counts of the required topics that exist.
    pub(crate) fn new(
        topology: &Topology,
        partitions: BTreeMap<Str, i32>,
    ) -> Result<Self, NotReady> {
        let sources = topology
            .subtopologies
            .iter()
            .flat_map(|it| &it.source_topics);
        let missing = sources.filter(|name| !partitions.contains_key(*name));
        let missing: BTreeSet<Str> = missing.cloned().collect();
        if !missing.is_empty() {
            return Err(NotReady::MissingSources(missing));
        }
        let mut counts = Counts {
            existing: &partitions,
            needed: topology.repartition_counts(|name| partitions.get(name).copied().unwrap_or(0)),
        };
        counts.copartition(topology)?;
        let mut tasks = BTreeMap::new();
        for it in &topology.subtopologies {
            let widest = inputs(it).map(|name| counts.get(name)).max().unwrap_or(0);
            let changelogs = it.state_changelog_topics.iter();
            counts
                .needed
                .extend(changelogs.map(|topic| (&topic.name, widest)));
            tasks.insert(it.subtopology_id.clone(), widest);
        }
        let total = tasks.values().copied().map(i64::from).sum();
        if total > TASKS_MAX {
            return Err(NotReady::TooManyTasks(total));
        }
        counts.check_internal_topics(topology)?;
        Ok(Layout { partitions, tasks })
    }

    pub(crate) fn contains(&self, task: &Task) -> bool {
        let count = self.tasks.get(&task.subtopology);
        count.is_some_and(|&count| (0..count).contains(&task.partition))
    }
}

struct Counts<'a> {
    existing: &'a BTreeMap<Str, i32>,
    /// What the topology requires of internal topics.
    needed: BTreeMap<&'a Str, i32>,
}

impl<'a> Counts<'a> {
    fn get(&self, topic: &Str) -> i32 {
        let count = self.existing.get(topic).or_else(|| self.needed.get(topic));
        count.copied().unwrap_or(0)
    }

    /// Gives the topics of each copartition group one count. Source topics and repartition topics
    /// with a count of their own cannot adapt, so they must agree.
    fn copartition(&mut self, topology: &'a Topology) -> Result<(), NotReady> {
        let read = topology
            .subtopologies
            .iter()
            .flat_map(|it| &it.repartition_source_topics);
        let flexible = read.filter(|it| it.partitions == 0).map(|it| &it.name);
        let flexible: BTreeSet<&Str> = flexible.collect();
        for subtopology in topology.in_kafka_order() {
            let groups = subtopology.copartition_groups.iter();
            for topics in groups.filter_map(|group| copartitioned(subtopology, group)) {
                let (adapting, fixed): (Vec<&Str>, Vec<&Str>) =
                    topics.into_iter().partition(|name| flexible.contains(name));
                let widest = |names: &[&Str]| names.iter().map(|name| self.get(name)).max();
                let Some(count) = widest(&fixed).or_else(|| widest(&adapting)) else {
                    continue;
                };
                if fixed.iter().any(|name| self.get(name) != count) {
                    let counts = fixed.into_iter().map(|name| (name.clone(), self.get(name)));
                    return Err(NotReady::NotCopartitioned(counts.collect()));
                }
                self.needed
                    .extend(adapting.into_iter().map(|name| (name, count)));
            }
        }
        Ok(())
    }

    fn check_internal_topics(&self, topology: &Topology) -> Result<(), NotReady> {
        let mut missing = BTreeMap::new();
        for topic in topology.subtopologies.iter().flat_map(internal_topics) {
            let needed = self.needed.get(&topic.name).copied().unwrap_or(0);
            match self.existing.get(&topic.name) {
                Some(&found) if found != needed => {
                    let topic = topic.name.clone();
                    return Err(NotReady::WrongCount {
                        topic,
                        found,
                        needed,
                    });
                }
                Some(_) => {}
                None => drop(missing.insert(&topic.name, creatable(topic, needed))),
            }
        }
        match missing.is_empty() {
            true => Ok(()),
            false => Err(NotReady::MissingInternal(missing.into_values().collect())),
        }
    }
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter().map(|it| CreatableTopicConfig {
        name: it.key.clone(),
        value: Some(it.value.clone()),
        ..Default::default()
    });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: match topic.replication_factor {
            0 => -1,
            factor => factor,
        },
        configs: configs.collect(),
        mirror_info: None,
        ..Default::default()
    }
}
