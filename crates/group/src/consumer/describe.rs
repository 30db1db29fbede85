//! A consumer group as ConsumerGroupDescribe returns it.

use tarn_metadata::Image;
use tarn_wire::Str;
use tarn_wire::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::ConsumerGroup;
use super::member::{Partition, by_topic};
use crate::managed::{Managed, Turn};

const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

/// Omits topics that were deleted.
fn assignment<'a>(
    image: &Image,
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> Assignment {
    let topics = by_topic(partitions).into_iter();
    let topics = topics.filter_map(|(topic_id, partitions)| {
        Some(TopicPartitions {
            topic_id,
            topic_name: image.topic_by_id(&topic_id)?.name.clone(),
            partitions,
            ..Default::default()
        })
    });
    Assignment {
        topic_partitions: topics.collect(),
        ..Default::default()
    }
}

impl ConsumerGroup {
    pub(crate) fn describe(&self, turn: &Turn<'_>) -> DescribedGroup {
        let members = self.members.iter().map(|(id, member)| {
            let metadata = member.metadata.clone();
            Member {
                member_id: id.clone(),
                instance_id: metadata.instance_id,
                rack_id: metadata.rack_id,
                member_epoch: member.current.epoch,
                client_id: metadata.client_id,
                client_host: metadata.client_host,
                subscribed_topic_names: metadata.subscribed_topic_names,
                subscribed_topic_regex: Some(metadata.subscribed_topic_regex.unwrap_or_default()),
                assignment: assignment(turn.image, member.current.assigned.keys()),
                target_assignment: assignment(turn.image, &member.target),
                member_type: member.classic().map_or(CONSUMER_MEMBER, |_| CLASSIC_MEMBER),
                ..Default::default()
            }
        });
        DescribedGroup {
            group_id: turn.group_id.clone(),
            group_state: Str::from_static(self.state_name()),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor_name: Str::from_static(self.assignor(turn).name()),
            members: members.collect(),
            ..Default::default()
        }
    }
}
