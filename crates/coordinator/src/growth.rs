//! Replicas for internal topics that were created while the cluster had fewer brokers. Pure: gives
//! the assignments that are due; the server has them carried out.

use std::collections::BTreeMap;

use tarn_metadata::{Image, TopicImage};
use tarn_types::NodeId;

/// Replicas of an internal topic whose replication factor nobody has set, as soon as there are so
/// many brokers.
pub const INTERNAL_REPLICAS: usize = 3;

/// The partitions of `topic` that should have more replicas, each with all that it should have:
/// `wanted`, or as many as there are brokers. Replicas that are there stay, in their order, so the
/// preferred leader does; brokers with the fewest partitions of the topic are added first.
/// Partitions that are being reassigned are left alone, and `excluded` brokers are never added.
pub fn missing_replicas(
    image: &Image,
    topic: &str,
    wanted: usize,
    excluded: &[NodeId],
) -> Vec<(i32, Vec<NodeId>)> {
    let Some(topic) = image.topic(topic) else {
        return Vec::new();
    };
    let mut load = load(image, topic);
    let wanted = wanted.min(load.len());
    load.retain(|node, _| !excluded.contains(node));
    let mut due = Vec::new();
    for (index, partition) in (0..).zip(&topic.partitions) {
        let moves = !partition.adding.is_empty() || !partition.removing.is_empty();
        if moves || partition.replicas.len() >= wanted {
            continue;
        }
        let mut replicas = partition.replicas.clone();
        while replicas.len() < wanted {
            let free = load.iter().filter(|(node, _)| !replicas.contains(node));
            // Of equal ones the next after the last replica, so that partitions do not all get the
            // same pair.
            let last = replicas.last().copied().unwrap_or(NodeId::NONE);
            let rank = |(node, count): &(&NodeId, &usize)| (**count, **node <= last, **node);
            let Some(node) = free.min_by_key(rank).map(|(node, _)| *node) else {
                break;
            };
            replicas.push(node);
            *load.entry(node).or_default() += 1;
        }
        if replicas.len() > partition.replicas.len() {
            due.push((index, replicas));
        }
    }
    due
}

/// How many partitions of the topic each broker holds that may get more.
fn load(image: &Image, topic: &TopicImage) -> BTreeMap<NodeId, usize> {
    let mut load: BTreeMap<NodeId, usize> = image.active_brokers().map(|id| (id, 0)).collect();
    for node in topic.partitions.iter().flat_map(|p| &p.replicas) {
        if let Some(count) = load.get_mut(node) {
            *count += 1;
        }
    }
    load
}

#[cfg(test)]
mod tests {
    use tarn_metadata::Record;
    use tarn_wire::Uuid;
    use tarn_wire::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;

    const ID: Uuid = Uuid([1; 16]);

    /// Partitions of a topic on these brokers, in a cluster of `brokers`.
    fn image(brokers: i32, partitions: &[&[i32]]) -> Image {
        let mut records: Vec<Record> = (1..=brokers)
            .map(|broker_id| {
                Record::RegisterBroker(RegisterBrokerRecord {
                    broker_id,
                    incarnation_id: Uuid([broker_id as u8; 16]),
                    fenced: false,
                    ..Default::default()
                })
            })
            .collect();
        records.push(Record::Topic(TopicRecord {
            name: "__t".into(),
            topic_id: ID,
            ..Default::default()
        }));
        for (partition_id, replicas) in (0..).zip(partitions) {
            records.push(Record::Partition(PartitionRecord {
                partition_id,
                topic_id: ID,
                replicas: replicas.to_vec(),
                isr: replicas.to_vec(),
                leader: replicas[0],
                ..Default::default()
            }));
        }
        let image = Image::default().apply(&records, 1, 1);
        image.expect("the records fit").0
    }

    #[test]
    fn an_internal_topic_grows_to_three_replicas_when_the_brokers_are_there() {
        let one = &[1][..];
        assert_eq!(missing_replicas(&image(1, &[one, one]), "__t", 3, &[]), []);
        let two = missing_replicas(&image(2, &[one, one]), "__t", 3, &[]);
        assert_eq!(
            two,
            [
                (0, vec![NodeId(1), NodeId(2)]),
                (1, vec![NodeId(1), NodeId(2)])
            ]
        );
        let grown = missing_replicas(&image(5, &[one; 8]), "__t", 3, &[]);
        assert_eq!(grown.len(), 8);
        let mut count = BTreeMap::new();
        for (_, replicas) in &grown {
            assert_eq!((replicas.len(), replicas[0]), (3, NodeId(1)));
            for node in &replicas[1..] {
                *count.entry(*node).or_insert(0) += 1;
            }
        }
        assert_eq!(count.into_values().collect::<Vec<_>>(), [4, 4, 4, 4]);
        let full = &[3, 1, 2][..];
        assert_eq!(missing_replicas(&image(5, &[full]), "__t", 3, &[]), []);
    }

    #[test]
    fn an_excluded_broker_gets_no_replica_but_a_later_one_does() {
        let excluded = [1, 2, 3, 4].map(NodeId);
        let drained = &[1, 2, 3][..];
        assert_eq!(
            missing_replicas(&image(4, &[drained]), "__t", 5, &excluded),
            []
        );
        assert_eq!(
            missing_replicas(&image(5, &[drained]), "__t", 5, &excluded),
            [(0, [1, 2, 3, 5].map(NodeId).to_vec())]
        );
    }
}
