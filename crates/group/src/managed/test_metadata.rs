//! Builds the metadata for the tests of consumer, streams and share groups.

use tarn_metadata::{Image, Record};
use tarn_wire::messages::{PartitionRecord, TopicRecord};
use tarn_wire::{Str, Uuid};

/// Adds a partition, and the topic with its first one.
pub(crate) fn add_partition(image: &mut Image, name: Str, topic_id: Uuid) {
    let count = image.topic(&name).map(|it| it.partition_count());
    let topic = Record::Topic(TopicRecord {
        name,
        topic_id,
        ..Default::default()
    });
    let mut records = Vec::from_iter(count.is_none().then_some(topic));
    records.push(Record::Partition(PartitionRecord {
        topic_id,
        partition_id: count.unwrap_or(0),
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        ..Default::default()
    }));
    *image = image.apply(&records, image.offset() + 2, 1).unwrap().0;
}
