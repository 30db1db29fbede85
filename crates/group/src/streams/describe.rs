//! A streams group as StreamsGroupDescribe shows it.

use tarn_wire::Str;
use tarn_wire::messages::streams_group_describe_response::{
    self as shown, Assignment, DescribedGroup, Endpoint, KeyValue, TaskIds,
};
use tarn_wire::messages::streams_group_topology_value::{Subtopology, TopicInfo};

use super::group::StreamsGroup;
use super::layout::Layout;
use super::records::Member;
use super::tasks::task_ids;
use crate::managed::Managed;

impl StreamsGroup {
    pub(crate) fn describe(&self, id: &Str) -> DescribedGroup {
        let state = &self.state;
        let topology = state.topology.as_ref().map(|topology| {
            let all = topology.subtopologies.iter();
            shown::Topology {
                epoch: topology.epoch,
                subtopologies: Some(all.map(|it| subtopology(it, self.layout())).collect()),
                ..Default::default()
            }
        });
        DescribedGroup {
            group_id: id.clone(),
            group_state: Str::from_static(self.state_name()),
            group_epoch: state.epoch,
            assignment_epoch: state.target_epoch,
            topology,
            members: state.members.iter().map(member).collect(),
            ..Default::default()
        }
    }
}

fn pair(key: &Str, value: &Str) -> KeyValue {
    KeyValue {
        key: key.clone(),
        value: value.clone(),
        ..Default::default()
    }
}

/// Internal topics have their actual partition counts once the group is ready.
fn subtopology(subtopology: &Subtopology, layout: Option<&Layout>) -> shown::Subtopology {
    let names = |names: &[Str]| {
        let mut names = names.to_vec();
        names.sort();
        names
    };
    let topics = |topics: &[TopicInfo]| {
        let mut topics = Vec::from_iter(topics.iter().map(|it| {
            shown::TopicInfo {
                name: it.name.clone(),
                partitions: layout.map_or(it.partitions, |layout| layout.partitions[&it.name]),
                replication_factor: it.replication_factor,
                topic_configs: it
                    .topic_configs
                    .iter()
                    .map(|it| pair(&it.key, &it.value))
                    .collect(),
                ..Default::default()
            }
        }));
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    };
    shown::Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: names(&subtopology.source_topics),
        repartition_sink_topics: names(&subtopology.repartition_sink_topics),
        state_changelog_topics: topics(&subtopology.state_changelog_topics),
        repartition_source_topics: topics(&subtopology.repartition_source_topics),
        ..Default::default()
    }
}

fn member((id, member): (&Str, &Member)) -> shown::Member {
    let Member {
        metadata,
        target,
        current,
    } = member;
    shown::Member {
        member_id: id.clone(),
        member_epoch: current.epoch,
        rack_id: metadata.rack_id.clone(),
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        topology_epoch: metadata.topology_epoch,
        process_id: metadata.process_id.clone(),
        user_endpoint: metadata.user_endpoint.as_ref().map(|it| Endpoint {
            host: it.host.clone(),
            port: it.port,
            ..Default::default()
        }),
        client_tags: metadata
            .client_tags
            .iter()
            .map(|it| pair(&it.key, &it.value))
            .collect(),
        assignment: Assignment {
            active_tasks: task_ids!(TaskIds, current.assigned.active.keys()),
            standby_tasks: task_ids!(TaskIds, &current.assigned.standby),
            ..Default::default()
        },
        target_assignment: Assignment {
            active_tasks: task_ids!(TaskIds, &target.active),
            standby_tasks: task_ids!(TaskIds, &target.standby),
            ..Default::default()
        },
        ..Default::default()
    }
}
