//! The records of share groups in `__consumer_offsets`, in Kafka's formats.

use tarn_wire::messages::share_group_state_partition_metadata_value::{
    TopicInfo, TopicPartitionsInfo,
};
use tarn_wire::messages::{
    self as m, ShareGroupCurrentMemberAssignmentKey as AssignmentKey,
    ShareGroupCurrentMemberAssignmentValue as AssignmentValue,
    ShareGroupMemberMetadataKey as MemberKey, ShareGroupMemberMetadataValue as MemberValue,
    ShareGroupMetadataKey as EpochKey, ShareGroupMetadataValue as EpochValue,
    ShareGroupStatePartitionMetadataKey as TopicsKey,
    ShareGroupStatePartitionMetadataValue as TopicsValue,
    ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use tarn_wire::{Str, Uuid};

use super::assignor::{Assignment, by_topic};
use super::topics::Topics;
use super::{Member, ShareGroup, Subscription};
use crate::managed::{ManagedType, Stored, Turn};

/// The key of the turn's group, or of one of its members.
macro_rules! key {
    ($key:ident, $turn:ident $(, $member:ident)?) => {
        &$key {
            group_id: $turn.group_id.clone(),
            $(member_id: $member.clone(),)?
            ..Default::default()
        }
    };
}

/// Reads a list of topic ids with partitions.
macro_rules! assignment {
    ($topics:expr) => {
        Assignment::from_iter(
            $topics
                .iter()
                .flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))),
        )
    };
}

pub(super) fn put_epoch(turn: &mut Turn<'_>, group: &ShareGroup) {
    let value = EpochValue {
        epoch: group.epoch,
        metadata_hash: group.metadata_hash,
        ..Default::default()
    };
    turn.put(key!(EpochKey, turn), &value);
}

pub(super) fn put_target_epoch(turn: &mut Turn<'_>, group: &ShareGroup) {
    let value = TargetEpochValue {
        assignment_epoch: group.target_epoch,
        assignment_timestamp: group.target_ms,
        ..Default::default()
    };
    turn.put(key!(TargetEpochKey, turn), &value);
}

pub(super) fn put_subscription(turn: &mut Turn<'_>, id: &Str, it: &Subscription) {
    let value = MemberValue {
        rack_id: it.rack.clone(),
        client_id: it.client_id.clone(),
        client_host: it.client_host.clone(),
        subscribed_topic_names: it.topics.iter().cloned().collect(),
        ..Default::default()
    };
    turn.put(key!(MemberKey, turn, id), &value);
}

pub(super) fn put_target(turn: &mut Turn<'_>, id: &Str, target: &Assignment) {
    use m::share_group_target_assignment_member_value::TopicPartition;
    let topics = by_topic(target).map(|(topic_id, partitions)| TopicPartition {
        topic_id,
        partitions,
        ..Default::default()
    });
    let value = TargetValue {
        topic_partitions: topics.collect(),
        ..Default::default()
    };
    turn.put(key!(TargetKey, turn, id), &value);
}

pub(super) fn put_assignment(turn: &mut Turn<'_>, id: &Str, member: &Member) {
    use m::share_group_current_member_assignment_value::TopicPartitions;
    let topics = by_topic(&member.assigned).map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
        ..Default::default()
    });
    let value = AssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        assigned_partitions: topics.collect(),
        ..Default::default()
    };
    turn.put(key!(AssignmentKey, turn, id), &value);
}

pub(super) fn delete_member(turn: &mut Turn<'_>, id: &Str) {
    turn.delete(key!(AssignmentKey, turn, id));
    turn.delete(key!(TargetKey, turn, id));
    turn.delete(key!(MemberKey, turn, id));
}

pub(super) fn put_topics(turn: &mut Turn<'_>, topics: &Topics) {
    let name = |id: &Uuid| {
        let topic = turn.image.topic_by_id(id);
        topic.map(|it| it.name.clone()).unwrap_or_default()
    };
    let with_partitions = |(topic_id, partitions)| TopicPartitionsInfo {
        topic_id,
        topic_name: name(&topic_id),
        partitions,
        ..Default::default()
    };
    let deleting = topics.deleting.iter().map(|id| TopicInfo {
        topic_id: *id,
        topic_name: name(id),
        ..Default::default()
    });
    let value = TopicsValue {
        initializing_topics: by_topic(&topics.initializing)
            .map(with_partitions)
            .collect(),
        initialized_topics: by_topic(&topics.initialized).map(with_partitions).collect(),
        deleting_topics: deleting.collect(),
        ..Default::default()
    };
    turn.put(key!(TopicsKey, turn), &value);
}

/// The group without its timers.
pub(super) fn restore(stored: &Stored) -> ShareGroup {
    let mut group = ShareGroup::new();
    if let Some(it) = stored.one::<EpochKey, EpochValue>() {
        (group.epoch, group.metadata_hash) = (it.epoch, it.metadata_hash);
    }
    if let Some(it) = stored.one::<TargetEpochKey, TargetEpochValue>() {
        (group.target_epoch, group.target_ms) = (it.assignment_epoch, it.assignment_timestamp);
    }
    group.epoch = group.epoch.max(group.target_epoch);
    if let Some(it) = stored.one::<TopicsKey, TopicsValue>() {
        group.topics.initializing = assignment!(it.initializing_topics);
        group.topics.initialized = assignment!(it.initialized_topics);
        group.topics.deleting = it.deleting_topics.iter().map(|it| it.topic_id).collect();
    }
    for (key, it) in stored.all::<MemberKey, MemberValue>() {
        let member = group.members.entry(key.member_id).or_default();
        member.subscription = Subscription {
            rack: it.rack_id,
            client_id: it.client_id,
            client_host: it.client_host,
            topics: it.subscribed_topic_names.into_iter().collect(),
        };
    }
    for (key, it) in stored.all::<TargetKey, TargetValue>() {
        if let Some(member) = group.members.get_mut(&key.member_id) {
            member.target = assignment!(it.topic_partitions);
        }
    }
    for (key, it) in stored.all::<AssignmentKey, AssignmentValue>() {
        if let Some(member) = group.members.get_mut(&key.member_id) {
            (member.epoch, member.previous_epoch) = (it.member_epoch, it.previous_member_epoch);
            member.assigned = assignment!(it.assigned_partitions);
        }
    }
    group
}
