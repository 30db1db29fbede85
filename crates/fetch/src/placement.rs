//! Which fetcher serves which partition. Pure.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use tarn_types::NodeId;

use crate::FetchedPartition;

/// Names a fetcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FetcherKey {
    /// The broker it fetches from.
    pub broker: NodeId,
    /// Which of the fetchers for that broker.
    pub index: i32,
}

/// How some partitions are spread over fetchers: by topic and partition as Kafka does, and apart
/// for each log directory, so that one whose disk does not answer holds up no other.
#[derive(Clone, Debug)]
pub struct Placement {
    /// Fetchers for each broker and directory.
    fetchers: i32,
    /// How many of them get partitions.
    used: i32,
    /// In a fixed order.
    directories: Vec<PathBuf>,
}

impl Placement {
    /// Of these partitions over so many fetchers for each broker.
    pub fn new<P: FetchedPartition>(partitions: &[Arc<P>], fetchers: i32) -> Placement {
        let directories = BTreeSet::from_iter(partitions.iter().map(|it| it.directory()));
        Placement {
            fetchers: fetchers.max(1),
            used: fetchers.max(1),
            directories: directories.into_iter().map(PathBuf::from).collect(),
        }
    }

    /// Uses only the first fetcher of each broker and directory. No fetcher changes its directory.
    pub fn use_one_fetcher(&mut self) {
        self.used = 1;
    }

    /// The fetcher that serves a partition led by this broker.
    pub fn fetcher<P: FetchedPartition>(&self, partition: &P, broker: NodeId) -> FetcherKey {
        let dir = partition.directory();
        let ordinal = self.directories.iter().position(|d| d == dir);
        let ordinal = ordinal.and_then(|at| i32::try_from(at).ok()).unwrap_or(0);
        let index = match self.used {
            1 => 0,
            used => partition_hash(partition.topic(), partition.partition()) % used,
        };
        FetcherKey {
            broker,
            index: index + self.fetchers * ordinal,
        }
    }
}

/// Kafka's own rule: its remainder by the number of fetchers for a broker says which one serves the
/// partition. Not negative.
fn partition_hash(topic: &str, partition: i32) -> i32 {
    let hash = tarn_types::java_string_hash(topic);
    let mixed = hash.wrapping_mul(31).wrapping_add(partition);
    mixed.checked_abs().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tarn_types::TopicIdPartition;
    use tarn_wire::{Str, Uuid};

    use super::*;

    struct At(Str, i32, &'static str);

    impl FetchedPartition for At {
        fn key(&self) -> TopicIdPartition {
            TopicIdPartition::new(Uuid::ZERO, self.1)
        }

        fn topic(&self) -> &Str {
            &self.0
        }

        fn partition(&self) -> i32 {
            self.1
        }

        fn topic_id(&self) -> Option<Uuid> {
            None
        }

        fn directory(&self) -> &Path {
            Path::new(self.2)
        }
    }

    #[test]
    fn the_index_follows_the_string_hash_of_java() {
        // "orders".hashCode() is -1008770331.
        let expected = (-1_008_770_331i32).wrapping_mul(31).wrapping_add(2).abs();
        assert_eq!(partition_hash("orders", 2), expected);
    }

    #[test]
    fn each_directory_has_fetchers_of_its_own() {
        let at = |dir| Arc::new(At("orders".into(), 2, dir));
        let (a, b) = (at("a"), at("b"));
        let mut placement = Placement::new(&[b.clone(), a.clone(), b.clone()], 2);
        let of_a = placement.fetcher(&*a, NodeId(7));
        let of_b = placement.fetcher(&*b, NodeId(7));
        assert_eq!((of_a.broker, of_b.broker), (NodeId(7), NodeId(7)));
        assert!(of_a.index < 2, "{of_a:?}");
        assert_eq!(of_b.index, of_a.index + 2);
        placement.use_one_fetcher();
        let indexes = [a, b].map(|it| placement.fetcher(&*it, NodeId(7)).index);
        assert_eq!(indexes, [0, 2]);
    }
}
