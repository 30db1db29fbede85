//! Which mirrored partitions a broker leads, read only from the topics that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_coordinator::Leadership;
use tarn_metadata::{Image, Membership};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::{Str, Uuid};

/// A mirrored partition that a broker leads.
pub(super) struct Led {
    pub topic: Str,
    pub member: Arc<Membership>,
    pub leadership: Leadership,
}

/// The mirror topics of either image whose membership or partitions may differ in the other image.
pub(super) fn changed_topics(image: &Image, before: &Image) -> BTreeSet<Uuid> {
    let is_unchanged = |name: &Str, id: &Uuid| {
        let topics = image.topic_by_id(id).zip(before.topic_by_id(id));
        topics.is_some_and(|(now, earlier)| Arc::ptr_eq(now, earlier))
            && image.membership(name) == before.membership(name)
    };
    let members = image.memberships().iter().chain(before.memberships());
    members
        .filter(|(name, member)| !is_unchanged(name, &member.topic_id))
        .map(|(_, member)| member.topic_id)
        .collect()
}

/// The partitions of `topics` that `node` leads and that are not failed over yet.
pub(super) fn led_partitions(
    image: &Image,
    node: NodeId,
    topics: &BTreeSet<Uuid>,
) -> BTreeMap<TopicIdPartition, Led> {
    let mut led = BTreeMap::new();
    for (name, member) in image.memberships() {
        if member.stopped || member.is_wanted() || !topics.contains(&member.topic_id) {
            continue;
        }
        let Some(topic) = image.topic_by_id(&member.topic_id) else {
            continue;
        };
        for (index, partition) in topic.partitions.iter().enumerate() {
            if let Some(leadership) = Leadership::of(topic, partition, node) {
                let partition = Led {
                    topic: name.clone(),
                    member: member.clone(),
                    leadership,
                };
                led.insert(TopicIdPartition::new(topic.id, index as i32), partition);
            }
        }
    }
    led
}

#[cfg(test)]
mod tests {
    use tarn_metadata::{DesiredState, Record};
    use tarn_wire::messages::{
        MirrorMembershipRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord,
        TopicRecord,
    };

    use super::*;
    use crate::commands::set_stopped;

    const A: Uuid = Uuid([1; 16]);
    const B: Uuid = Uuid([2; 16]);
    const NEW: Uuid = Uuid([3; 16]);

    fn apply(image: &Image, records: &[Record]) -> Image {
        let offset = image.offset() + records.len() as i64;
        image.apply(records, offset, 1).unwrap().0
    }

    fn partition(topic_id: Uuid, partition_id: i32) -> Record {
        Record::Partition(PartitionRecord {
            topic_id,
            partition_id,
            replicas: vec![1, 2],
            isr: vec![1, 2],
            leader: 1,
            ..Default::default()
        })
    }

    fn wish(name: &'static str, id: Uuid, desired: DesiredState) -> Record {
        Record::MirrorMembership(MirrorMembershipRecord {
            topic_name: name.into(),
            topic_id: id,
            source_topic_id: id,
            mirror_name: Some("m".into()),
            desired_state: desired.code(),
            change_offset: -1,
            ..Default::default()
        })
    }

    fn mirrored(name: &'static str, topic_id: Uuid) -> Vec<Record> {
        let topic = TopicRecord {
            name: name.into(),
            topic_id,
            ..Default::default()
        };
        let member = wish(name, topic_id, DesiredState::Mirroring);
        vec![topic.into(), partition(topic_id, 0), member]
    }

    #[test]
    fn only_the_topic_that_a_change_concerns_is_visited() {
        let first = [mirrored("a", A), mirrored("b", B)];
        let before = apply(&Image::default(), &first.concat());
        assert_eq!(changed_topics(&before, &Image::default()), [A, B].into());

        let election = Record::PartitionChange(PartitionChangeRecord {
            topic_id: A,
            partition_id: 0,
            leader: 2,
            ..Default::default()
        });
        let deletion = Record::RemoveTopic(RemoveTopicRecord {
            topic_id: A,
            ..Default::default()
        });
        let recreation = [vec![deletion.clone()], mirrored("a", NEW)].concat();
        let failover = wish("a", A, DesiredState::Stopped);
        let repeated_add = wish("a", A, DesiredState::Mirroring);
        for (case, records, changed, led) in [
            ("no record", vec![], vec![], 0),
            ("an election", vec![election], vec![A], 0),
            ("a new partition", vec![partition(A, 1)], vec![A], 2),
            ("a failover", vec![failover.clone()], vec![A], 1),
            ("the same command again", vec![repeated_add], vec![A], 1),
            ("a deletion", vec![deletion], vec![A], 0),
            ("a new topic", mirrored("c", NEW), vec![NEW], 1),
            ("a topic of the same name", recreation, vec![A, NEW], 1),
        ] {
            let image = apply(&before, &records);
            let topics = changed_topics(&image, &before);
            assert_eq!(topics, BTreeSet::from_iter(changed), "{case}");
            let partitions = led_partitions(&image, NodeId(1), &topics);
            assert_eq!(partitions.len(), led, "{case}");
        }

        let stopping = apply(&before, &[failover]);
        let offset = stopping.membership("a").unwrap().change_offset;
        let mark = set_stopped(&stopping, "a", A, offset);
        let stopped = apply(&stopping, &mark);
        let topics = changed_topics(&stopped, &stopping);
        assert_eq!(topics, [A].into());
        assert!(led_partitions(&stopped, NodeId(1), &topics).is_empty());
    }
}
