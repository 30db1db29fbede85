//! Which partitions this broker hosts, found by topic id or name without waiting for anybody.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

use parking_lot::RwLock;
use tarn_wire::{Str, Uuid};

use crate::partition::Partition;

/// A partition assigned to this broker.
#[derive(Clone, Debug)]
pub(crate) enum Hosted {
    /// Its log is open.
    Online(Arc<Partition>),
    /// Its log could not be opened; why.
    Offline(Arc<str>),
}

/// All partitions of this broker.
#[derive(Debug, Default)]
pub(crate) struct HostedPartitions {
    maps: RwLock<Maps>,
}

#[derive(Debug, Default)]
struct Maps {
    by_id: IdMap<Uuid, Topic>,
    id_by_name: HashMap<Str, Uuid>,
    insertions: u64,
}

#[derive(Debug)]
struct Topic {
    name: Str,
    partitions: IdMap<i32, Hosted>,
}

type IdMap<K, V> = HashMap<K, V, BuildHasherDefault<IdHasher>>;

/// A cheap hash without a secret, for topic ids and partition indexes. Clients cannot choose the
/// stored keys, so they cannot make them collide.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(u64::from(value));
    }

    fn write_u64(&mut self, value: u64) {
        /// 2^64 divided by the golden ratio.
        const FACTOR: u128 = 0x9e37_79b9_7f4a_7c15;
        let product = u128::from(self.0 ^ value) * FACTOR;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl HostedPartitions {
    pub(crate) fn by_id(&self, id: &Uuid, partition: i32) -> Option<Hosted> {
        self.maps
            .read()
            .by_id
            .get(id)?
            .partitions
            .get(&partition)
            .cloned()
    }

    pub(crate) fn by_name(&self, topic: &str, partition: i32) -> Option<Hosted> {
        let maps = self.maps.read();
        let id = maps.id_by_name.get(topic)?;
        maps.by_id.get(id)?.partitions.get(&partition).cloned()
    }

    pub(crate) fn topic(&self, id: &Uuid) -> Vec<(i32, Hosted)> {
        let maps = self.maps.read();
        maps.by_id
            .get(id)
            .map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|(index, hosted)| (*index, hosted.clone()))
                    .collect()
            })
            .unwrap_or_default()
    }

    pub(crate) fn insert(&self, topic: &Str, id: Uuid, partition: i32, hosted: Hosted) {
        let mut maps = self.maps.write();
        maps.id_by_name.insert(topic.clone(), id);
        let entry = maps.by_id.entry(id).or_insert_with(|| Topic {
            name: topic.clone(),
            partitions: IdMap::default(),
        });
        entry.partitions.insert(partition, hosted);
        maps.insertions += 1;
    }

    /// How often a partition has been added or replaced.
    pub(crate) fn insertions(&self) -> u64 {
        self.maps.read().insertions
    }

    pub(crate) fn remove_topic(&self, id: &Uuid) -> Vec<(Str, i32, Hosted)> {
        let mut maps = self.maps.write();
        let Some(topic) = maps.by_id.remove(id) else {
            return Vec::new();
        };
        // A topic of the same name may have been created since.
        if maps.id_by_name.get(&topic.name) == Some(id) {
            maps.id_by_name.remove(&topic.name);
        }
        topic
            .partitions
            .into_iter()
            .map(|(index, hosted)| (topic.name.clone(), index, hosted))
            .collect()
    }

    /// Takes partitions of a topic out.
    pub(crate) fn take_partitions(
        &self,
        id: &Uuid,
        which: impl Fn(i32) -> bool,
    ) -> Vec<(Str, i32, Hosted)> {
        let mut maps = self.maps.write();
        let Some(topic) = maps.by_id.get_mut(id) else {
            return Vec::new();
        };
        let name = topic.name.clone();
        let taken = topic.partitions.extract_if(|index, _| which(*index));
        taken
            .map(|(index, hosted)| (name.clone(), index, hosted))
            .collect()
    }

    /// The number of partitions. None of them is visited.
    pub(crate) fn count(&self) -> usize {
        let maps = self.maps.read();
        maps.by_id.values().map(|it| it.partitions.len()).sum()
    }

    /// Every open partition, in no order.
    pub(crate) fn online(&self) -> Vec<Arc<Partition>> {
        self.online_where(|_| true)
    }

    /// The open partitions that `which` selects, in no order.
    pub(crate) fn online_where(&self, which: impl Fn(&Partition) -> bool) -> Vec<Arc<Partition>> {
        let maps = self.maps.read();
        let all = maps
            .by_id
            .values()
            .flat_map(|topic| topic.partitions.values());
        all.filter_map(|hosted| match hosted {
            Hosted::Online(partition) if which(partition) => Some(partition.clone()),
            Hosted::Online(_) | Hosted::Offline(_) => None,
        })
        .collect()
    }

    /// The open partitions of compacted topics. Only one partition of every other topic is visited.
    pub(crate) fn compacted(&self) -> Vec<Arc<Partition>> {
        let mut compacted = Vec::new();
        for topic in self.maps.read().by_id.values() {
            let open = topic.partitions.values().filter_map(|hosted| match hosted {
                Hosted::Online(partition) => Some(partition),
                Hosted::Offline(_) => None,
            });
            let mut open = open.peekable();
            if open.peek().is_some_and(|it| it.log().config().compact) {
                compacted.extend(open.cloned());
            }
        }
        compacted
    }

    /// The partitions that `which` selects, sorted by topic id and index.
    pub(crate) fn select(&self, which: impl Fn(&Hosted) -> bool) -> Vec<(Uuid, i32, Hosted)> {
        let mut selected = Vec::new();
        for (id, topic) in &self.maps.read().by_id {
            let partitions = topic.partitions.iter().filter(|(_, hosted)| which(hosted));
            selected.extend(partitions.map(|(index, hosted)| (*id, *index, hosted.clone())));
        }
        selected.sort_by_key(|(id, index, _)| (*id, *index));
        selected
    }

    /// Every partition that could not be opened.
    pub(crate) fn offline(&self) -> Vec<(Str, i32, Arc<str>)> {
        let maps = self.maps.read();
        let mut all = Vec::new();
        for topic in maps.by_id.values() {
            for (index, hosted) in &topic.partitions {
                if let Hosted::Offline(reason) = hosted {
                    all.push((topic.name.clone(), *index, reason.clone()));
                }
            }
        }
        all
    }
}
