//! What was promised to producers and shown to consumers, and whether it is kept.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use tarn_replica::Partition;
use tarn_types::{NodeId, TopicIdPartition};

/// A batch that was appended by a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Written {
    pub(crate) leader: NodeId,
    pub(crate) partition: TopicIdPartition,
    pub(crate) offset: i64,
    pub(crate) batch: Batch,
}

/// What identifies a batch on whatever replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) next_offset: i64,
    hash: u64,
}

impl Batch {
    pub(crate) fn new(bytes: &[u8], next_offset: i64) -> Batch {
        let mut hasher = DefaultHasher::new();
        hasher.write(bytes);
        Batch {
            next_offset,
            hash: hasher.finish(),
        }
    }
}

#[derive(Default)]
pub(crate) struct History {
    /// By their first offset: what was acknowledged, or was below the high watermark of a replica.
    promised: BTreeMap<TopicIdPartition, BTreeMap<i64, Batch>>,
    /// Who wrote in which leader epoch.
    writers: BTreeMap<(TopicIdPartition, i32), NodeId>,
    pub(crate) acknowledged: u64,
}

impl History {
    pub(crate) fn acknowledge(&mut self, written: Written) {
        self.acknowledged += 1;
        self.promise(
            written.partition,
            written.offset,
            written.batch,
            "acknowledged",
        );
    }

    fn promise(&mut self, key: TopicIdPartition, offset: i64, batch: Batch, who: &str) {
        let promised = self.promised.entry(key).or_default();
        let first = *promised.entry(offset).or_insert(batch);
        assert_eq!(
            first, batch,
            "{key:?}: another batch was promised at offset {offset} ({who})"
        );
    }

    /// I-2: one leader an epoch.
    pub(crate) fn wrote(&mut self, key: TopicIdPartition, epoch: i32, leader: NodeId) {
        let first = *self.writers.entry((key, epoch)).or_insert(leader);
        assert_eq!(first, leader, "{key:?}: two lead epoch {epoch}");
    }

    /// Compares what a replica shows from `from` on; gives its high watermark.
    pub(crate) fn compare(&mut self, id: NodeId, partition: &Partition, from: i64) -> i64 {
        let key = TopicIdPartition::new(partition.topic_id(), partition.index());
        let high_watermark = partition.high_watermark();
        for (offset, batch) in content(partition, from, high_watermark) {
            self.promise(key, offset, batch, &format!("shown by broker {id}"));
        }
        high_watermark
    }

    /// Nothing that was promised is missing on a replica that has caught up.
    pub(crate) fn is_complete(&self, id: NodeId, partition: &Partition) {
        let key = TopicIdPartition::new(partition.topic_id(), partition.index());
        let log = partition.log();
        let held: BTreeMap<i64, Batch> =
            content(partition, log.log_start_offset(), log.log_end_offset())
                .into_iter()
                .collect();
        for (offset, batch) in self.promised.get(&key).into_iter().flatten() {
            assert_eq!(
                held.get(offset),
                Some(batch),
                "{key:?}: offset {offset} was promised, broker {id} does not have it"
            );
        }
    }
}

/// The batches of a replica in a range of offsets.
pub(crate) fn content(partition: &Partition, from: i64, end: i64) -> Vec<(i64, Batch)> {
    let log = partition.log();
    let (mut offset, mut all) = (from.max(log.log_start_offset()), Vec::new());
    while offset < end
        && let Some(slice) = log.read(offset, u64::MAX, end, true).expect("can be read")
    {
        let bytes = slice.read().expect("can be read");
        for batch in tarn_records::batches(&bytes) {
            let batch = batch.expect("a good batch");
            offset = batch.header.next_offset();
            all.push((batch.header.base_offset, Batch::new(batch.bytes, offset)));
        }
    }
    all
}
