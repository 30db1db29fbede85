//! A share group as ShareGroupDescribe shows it.

use tarn_wire::Str;
use tarn_wire::messages::share_group_describe_response as described;

use super::{Member, ShareGroup, by_topic};
use crate::managed::{Managed, Turn};

const ASSIGNOR: &str = "simple";

impl ShareGroup {
    pub(crate) fn describe(&self, turn: &Turn<'_>) -> described::DescribedGroup {
        let topic = |(topic_id, partitions)| {
            Some(described::TopicPartitions {
                topic_id,
                topic_name: turn.image.topic_by_id(&topic_id)?.name.clone(),
                partitions,
                ..Default::default()
            })
        };
        let member = |(id, it): (&Str, &Member)| described::Member {
            member_id: id.clone(),
            rack_id: it.subscription.rack.clone(),
            member_epoch: it.epoch,
            client_id: it.subscription.client_id.clone(),
            client_host: it.subscription.client_host.clone(),
            subscribed_topic_names: it.subscription.topics.iter().cloned().collect(),
            assignment: described::Assignment {
                topic_partitions: by_topic(&it.assigned).filter_map(topic).collect(),
                ..Default::default()
            },
            ..Default::default()
        };
        described::DescribedGroup {
            group_id: turn.group_id.clone(),
            group_state: Str::from_static(self.state_name()),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor_name: Str::from_static(ASSIGNOR),
            members: self.members.iter().map(member).collect(),
            ..Default::default()
        }
    }
}
