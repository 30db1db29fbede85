//! Tells members which endpoint serves which partitions, for interactive queries.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use tarn_wire::Str;
use tarn_wire::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, TopicPartition,
};

use super::group::StreamsGroup;
use super::tasks::by_subtopology;
use super::topology::inputs;

impl StreamsGroup {
    /// One entry for each member that has an endpoint.
    pub(super) fn endpoints(&self) -> Vec<EndpointToPartitions> {
        let entries = self.state.members.values().filter_map(|member| {
            let (endpoint, held) = (
                member.metadata.user_endpoint.as_ref()?,
                &member.current.assigned,
            );
            Some(EndpointToPartitions {
                user_endpoint: Endpoint {
                    host: endpoint.host.clone(),
                    port: endpoint.port,
                    ..Default::default()
                },
                active_partitions: self.partitions(by_subtopology(held.active.keys())),
                standby_partitions: self.partitions(by_subtopology(&held.standby)),
                ..Default::default()
            })
        });
        entries.collect()
    }

    /// The input partitions of tasks. A topic may have fewer partitions than there are tasks.
    fn partitions(&self, tasks: Vec<(Str, Vec<i32>)>) -> Vec<TopicPartition> {
        let mut all = Vec::new();
        let Some((topology, layout)) = self.state.topology.as_ref().zip(self.layout()) else {
            return all;
        };
        for (id, partitions) in tasks {
            all.extend(
                topology
                    .subtopology(&id)
                    .into_iter()
                    .flat_map(|it| BTreeSet::from_iter(inputs(it)))
                    .map(|topic| {
                        let existing = partitions
                            .iter()
                            .take_while(|it| Some(*it) < layout.partitions.get(topic));
                        TopicPartition {
                            topic: topic.clone(),
                            partitions: existing.copied().collect(),
                            ..Default::default()
                        }
                    }),
            );
        }
        all
    }

    /// A hash of what [`Self::endpoints`] depends on, or 0 if it is empty. Clients only send it
    /// back, and unlike a counter it stays valid when the coordinator changes.
    pub(super) fn endpoints_epoch(&mut self) -> i32 {
        *self.endpoints_epoch.get_or_insert_with(|| {
            let (mut hasher, mut any) = (DefaultHasher::new(), false);
            self.resolved.as_ref().map(|it| it.hash).hash(&mut hasher);
            for member in self.state.members.values() {
                if let Some(endpoint) = &member.metadata.user_endpoint {
                    let held = &member.current.assigned;
                    (&endpoint.host, endpoint.port, &held.active, &held.standby).hash(&mut hasher);
                    any = true;
                }
            }
            if any {
                ((hasher.finish() >> 33) as i32).max(1)
            } else {
                0
            }
        })
    }
}
