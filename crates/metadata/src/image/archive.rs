//! What the metadata knows about the archive: the committed manifest of each partition, purges,
//! and the archive's id. These outlive their topics.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;
use tarn_wire::messages::ArchiveRecord;

use super::Image;
use crate::Delta;

/// The partition of a record that is about a whole topic, or about the archive.
pub const NO_PARTITION: i32 = -1;

/// The offsets that readers may get from the bucket; `None` if there are none.
pub fn tier_offsets(record: &ArchiveRecord) -> Option<Range<i64>> {
    Some(record.start_offset..record.tier_end_offset).filter(|it| !it.is_empty())
}

fn keys_of(topic_id: Uuid) -> RangeInclusive<TopicIdPartition> {
    TopicIdPartition::new(topic_id, 0)..=TopicIdPartition::new(topic_id, i32::MAX)
}

impl Image {
    /// What the bucket has of a partition.
    pub fn archive(&self, key: TopicIdPartition) -> Option<&Arc<ArchiveRecord>> {
        self.archives.get(&key)
    }

    /// What the bucket has of each partition of a topic.
    pub fn archives_of(&self, topic_id: Uuid) -> impl Iterator<Item = &Arc<ArchiveRecord>> {
        self.archives.range(keys_of(topic_id)).map(|it| it.1)
    }

    /// What the bucket has of every partition.
    pub fn archives(&self) -> impl Iterator<Item = &Arc<ArchiveRecord>> {
        let all = self.archives.values();
        all.filter(|it| it.partition_id != NO_PARTITION)
    }

    /// The time of a topic's last purge in epoch ms, or 0.
    pub fn purged_ms(&self, topic_id: Uuid) -> i64 {
        let mark = self.archive(TopicIdPartition::new(topic_id, NO_PARTITION));
        mark.map_or(0, |it| it.purged_ms)
    }

    /// Tells this cluster's objects from those of an earlier cluster with the same cluster id.
    /// `None` until the first upload.
    pub fn archive_id(&self) -> Option<Uuid> {
        let record = self.archive(TopicIdPartition::new(Uuid::ZERO, NO_PARTITION))?;
        Some(record.manifest_id)
    }

    /// The record that raises the log start offset of a tiered partition, if that changes it.
    pub fn raise_tier_start(&self, key: TopicIdPartition, offset: i64) -> Option<ArchiveRecord> {
        let record = self.archive(key)?;
        (tier_offsets(record)?.start < offset).then(|| ArchiveRecord {
            start_offset: offset,
            ..ArchiveRecord::clone(record)
        })
    }

    /// The record that follows a truncation at `offset`, if the partition has been uploaded.
    pub fn truncate_archive(&self, key: TopicIdPartition, offset: i64) -> Option<ArchiveRecord> {
        let record = self.archive(key)?;
        Some(ArchiveRecord {
            version: record.version + 1,
            end_offset: record.end_offset.min(offset),
            tier_end_offset: record.tier_end_offset.min(offset),
            ..ArchiveRecord::clone(record)
        })
    }

    pub(super) fn set_archive(&mut self, record: &ArchiveRecord, delta: &mut Delta) {
        let key = TopicIdPartition::new(record.topic_id, record.partition_id);
        let archives = Arc::make_mut(&mut self.archives);
        if record.is_removed {
            archives.remove(&key);
        } else {
            let record = ArchiveRecord {
                mirror_name: record.mirror_name.detach(),
                ..record.clone()
            };
            archives.insert(key, Arc::new(record));
        }
        delta.archives.insert(key);
    }

    /// A mirror can create the topic again with the same id, and it must then start empty.
    pub(super) fn end_tiers(&mut self, topic_id: Uuid, delta: &mut Delta) {
        for record in Vec::from_iter(self.archives_of(topic_id).cloned()) {
            let ended = ArchiveRecord {
                is_removed: !record.origin_topic_id.is_zero(),
                is_stale: record.partition_id != NO_PARTITION,
                version: record.version + 1,
                tier_end_offset: 0,
                ..ArchiveRecord::clone(&record)
            };
            self.set_archive(&ended, delta);
        }
    }
}
