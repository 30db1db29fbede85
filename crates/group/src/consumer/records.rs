//! The records of a consumer group, in Kafka's formats.

use std::collections::BTreeMap;

use tarn_wire::Str;
use tarn_wire::messages::consumer_group_current_member_assignment_value::TopicPartitions;
use tarn_wire::messages::consumer_group_target_assignment_member_value::TopicPartition;
use tarn_wire::messages::{
    ConsumerGroupCurrentMemberAssignmentKey as CurrentKey,
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue,
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMemberMetadataValue as MemberValue,
    ConsumerGroupMetadataKey as EpochKey, ConsumerGroupMetadataValue as EpochValue,
    ConsumerGroupRegularExpressionKey as PatternKey,
    ConsumerGroupRegularExpressionValue as PatternValue,
    ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as AssignmentKey,
    ConsumerGroupTargetAssignmentMetadataValue as AssignmentValue,
};

use super::ConsumerGroup;
use super::member::{Current, Held, Member, MemberState, Partitions, by_topic};
use super::pattern::Resolved;
use crate::managed::{Stored, Turn};

/// A key of the turn's group.
macro_rules! key {
    ($key:ident, $turn:expr $(, $field:ident: $value:expr)?) => {
        $key {
            group_id: $turn.group_id.clone(),
            $($field: $value.clone(),)?
            ..Default::default()
        }
    };
}

pub(super) fn write_metadata(id: &Str, metadata: &MemberValue, turn: &mut Turn<'_>) {
    turn.put(&key!(MemberKey, turn, member_id: id), metadata);
}

pub(super) fn write_target(id: &Str, target: &Partitions, turn: &mut Turn<'_>) {
    let topic = |(topic_id, partitions)| TopicPartition {
        topic_id,
        partitions,
        ..Default::default()
    };
    let value = TargetValue {
        topic_partitions: by_topic(target).into_iter().map(topic).collect(),
        ..Default::default()
    };
    turn.put(&key!(TargetKey, turn, member_id: id), &value);
}

pub(super) fn write_current(id: &Str, current: &Current, turn: &mut Turn<'_>) {
    let topics = |held: &Held| -> Vec<TopicPartitions> {
        let mut epochs = held.values().copied();
        let topic = |(topic_id, partitions): (_, Vec<i32>)| TopicPartitions {
            topic_id,
            assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
            partitions,
            ..Default::default()
        };
        by_topic(held.keys()).into_iter().map(topic).collect()
    };
    let value = CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state as i8,
        assigned_partitions: topics(&current.assigned),
        partitions_pending_revocation: topics(&current.revoking),
        ..Default::default()
    };
    turn.put(&key!(CurrentKey, turn, member_id: id), &value);
}

pub(super) fn write_member(id: &Str, member: &Member, turn: &mut Turn<'_>) {
    write_metadata(id, &member.metadata, turn);
    write_target(id, &member.target, turn);
    write_current(id, &member.current, turn);
}

pub(super) fn delete_member(id: &Str, turn: &mut Turn<'_>) {
    turn.delete(&key!(CurrentKey, turn, member_id: id));
    turn.delete(&key!(TargetKey, turn, member_id: id));
    turn.delete(&key!(MemberKey, turn, member_id: id));
}

pub(super) fn write_pattern(pattern: &Str, resolved: &Resolved, turn: &mut Turn<'_>) {
    let value = PatternValue {
        topics: resolved.topics.clone(),
        version: resolved.metadata_offset,
        timestamp: turn.now_ms,
        ..Default::default()
    };
    turn.put(&key!(PatternKey, turn, regular_expression: pattern), &value);
}

pub(super) fn delete_pattern(pattern: &Str, turn: &mut Turn<'_>) {
    turn.delete(&key!(PatternKey, turn, regular_expression: pattern));
}

fn read_current(value: &CurrentValue) -> Current {
    let held = |topics: &[TopicPartitions]| -> Held {
        let mut held = Held::new();
        for topic in topics {
            let mut epochs = topic.assignment_epochs.iter().flatten().copied();
            for index in &topic.partitions {
                let epoch = epochs.next().unwrap_or(value.member_epoch.max(0));
                held.insert((topic.topic_id, *index), epoch);
            }
        }
        held
    };
    let revoking = held(&value.partitions_pending_revocation);
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            _ if !revoking.is_empty() => MemberState::Revoking,
            0 => MemberState::Stable,
            _ => MemberState::Waiting,
        },
        assigned: held(&value.assigned_partitions),
        revoking,
    }
}

impl ConsumerGroup {
    pub(super) fn write_epoch(&self, turn: &mut Turn<'_>) {
        let value = EpochValue {
            epoch: self.epoch,
            metadata_hash: self.metadata_hash,
            ..Default::default()
        };
        turn.put(&key!(EpochKey, turn), &value);
    }

    pub(super) fn write_assignment_epoch(&self, turn: &mut Turn<'_>) {
        let value = AssignmentValue {
            assignment_epoch: self.assignment_epoch,
            assignment_timestamp: self.assigned_ms,
            ..Default::default()
        };
        turn.put(&key!(AssignmentKey, turn), &value);
    }

    /// Fills a new group from its records.
    pub(super) fn read(&mut self, stored: &Stored) {
        if let Some(value) = stored.one::<AssignmentKey, AssignmentValue>() {
            self.assignment_epoch = value.assignment_epoch.max(1);
            self.assigned_ms = value.assignment_timestamp;
        }
        let value = stored.one::<EpochKey, EpochValue>().unwrap_or_default();
        self.epoch = value.epoch.max(self.assignment_epoch);
        self.metadata_hash = value.metadata_hash;
        let mut members: BTreeMap<Str, Member> = BTreeMap::new();
        for (key, metadata) in stored.all::<MemberKey, MemberValue>() {
            members.entry(key.member_id).or_default().metadata = metadata;
        }
        for (key, value) in stored.all::<TargetKey, TargetValue>() {
            if let Some(member) = members.get_mut(&key.member_id) {
                for topic in value.topic_partitions {
                    let indexes = topic.partitions.into_iter();
                    (member.target).extend(indexes.map(|index| (topic.topic_id, index)));
                }
            }
        }
        for (key, value) in stored.all::<CurrentKey, CurrentValue>() {
            if let Some(member) = members.get_mut(&key.member_id) {
                member.current = read_current(&value);
            }
        }
        for (id, member) in members {
            self.insert(id, member);
        }
        for (key, value) in stored.all::<PatternKey, PatternValue>() {
            let resolved = Resolved {
                topics: value.topics,
                metadata_offset: value.version,
            };
            self.patterns.insert(key.regular_expression, resolved);
        }
    }
}
