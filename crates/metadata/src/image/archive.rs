//! The [archive's state](crate::archive) in an image. It outlives topics and mirrors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_types::TopicIdPartition;
use tarn_wire::{Str, Uuid};

use super::{ConfigResource, DesiredState, Image, Membership};
use crate::archive::{
    ArchiveChange, DURABLE_ARCHIVE_FORMAT, Identity, PartitionArchive, Purge, Retention, Window,
};
use crate::{ARCHIVE_FORMAT, Delta};

/// The default and the largest value of `mirror.archive.point.interval.ms`.
const POINT_INTERVAL_MS_MAX: i64 = 60_000;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Archives {
    identity: Option<Identity>,
    purges: BTreeMap<Uuid, Purge>,
    retentions: BTreeMap<Str, Retention>,
    partitions: BTreeMap<TopicIdPartition, Arc<PartitionArchive>>,
}

impl Archives {
    /// The changes that build this state.
    pub(super) fn changes(&self) -> Vec<ArchiveChange> {
        let mut changes = Vec::from_iter(self.identity.map(ArchiveChange::Identity));
        for (topic_id, purge) in &self.purges {
            changes.push(ArchiveChange::Purge(*topic_id, *purge));
        }
        for (mirror, retention) in &self.retentions {
            changes.push(ArchiveChange::Retention(mirror.clone(), retention.clone()));
        }
        for partition in self.partitions.values() {
            changes.push(ArchiveChange::Partition(PartitionArchive::clone(partition)));
        }
        changes
    }
}

impl Image {
    /// What the bucket has of a partition.
    pub fn archive(&self, key: TopicIdPartition) -> Option<&Arc<PartitionArchive>> {
        self.archives.partitions.get(&key)
    }

    /// What the bucket has of each partition of a topic.
    pub fn archives_of(&self, topic_id: Uuid) -> impl Iterator<Item = &Arc<PartitionArchive>> {
        let keys = TopicIdPartition::new(topic_id, 0)..=TopicIdPartition::new(topic_id, i32::MAX);
        let entries = self.archives.partitions.range(keys);
        entries.map(|(_, partition)| partition)
    }

    /// What the bucket has of every partition.
    pub fn archives(&self) -> impl Iterator<Item = &Arc<PartitionArchive>> {
        self.archives.partitions.values()
    }

    /// The purges of a topic.
    pub fn purge(&self, topic_id: Uuid) -> Purge {
        let purge = self.archives.purges.get(&topic_id);
        purge.copied().unwrap_or_default()
    }

    /// The time up to which a topic's points are purged, in epoch ms, or 0.
    pub fn purged_ms(&self, topic_id: Uuid) -> i64 {
        self.purge(topic_id).through_ms()
    }

    /// [`Identity::id`]; `None` until the first upload.
    pub fn archive_id(&self) -> Option<Uuid> {
        Some(self.archives.identity?.id)
    }

    /// [`Identity::replaced_ms`].
    pub fn bucket_replaced_ms(&self) -> i64 {
        let identity = self.archives.identity;
        identity.map_or(0, |identity| identity.replaced_ms)
    }

    /// The configured window of a mirror; `None` while its archive is disabled.
    pub fn archive_window(&self, mirror: &str) -> Option<Window> {
        let configs = self.mirror(mirror)?;
        let number = |key: &str| configs.get(key)?.trim().parse::<i64>().ok();
        let retention_ms = number("mirror.archive.retention.ms")?;
        let interval_ms = number("mirror.archive.point.interval.ms");
        let interval_ms = interval_ms.unwrap_or(POINT_INTERVAL_MS_MAX).unsigned_abs();
        let window = Window::new(retention_ms, Duration::from_millis(interval_ms));
        (retention_ms > 0 && self.allows_format(ARCHIVE_FORMAT)).then_some(window)
    }

    /// Whether new restore points have a topic of a mirror.
    pub fn archives_topic(&self, member: &Membership) -> bool {
        let is_mirrored = member.desired != DesiredState::Stopped;
        (is_mirrored || self.allows_format(DURABLE_ARCHIVE_FORMAT))
            && self.archive_window(&member.mirror).is_some()
    }

    /// Whether the logs of a mirror keep what they remove, for new points or for earlier ones.
    pub fn keeps_removals(&self, mirror: &str) -> bool {
        self.archives.retentions.contains_key(mirror) || self.archive_window(mirror).is_some()
    }

    /// The windows that are recorded, by mirror.
    pub fn stored_retentions(&self) -> &BTreeMap<Str, Retention> {
        &self.archives.retentions
    }

    /// The windows of a mirror, if it has any. Until a change of its config is recorded, that
    /// change counts as happening now.
    pub fn archive_retention(&self, mirror: &str, now_ms: i64) -> Option<Retention> {
        let none = Retention::default();
        let stored = self.archives.retentions.get(mirror).unwrap_or(&none);
        let retention = stored.follow(self.archive_window(mirror), now_ms);
        (!retention.is_empty()).then_some(retention)
    }

    /// The state with a higher log start offset of a tiered partition, if that changes it.
    pub fn raise_tier_start(&self, key: TopicIdPartition, offset: i64) -> Option<PartitionArchive> {
        self.archive(key)?.raise_start(offset)
    }

    pub(super) fn change_archive(&mut self, change: ArchiveChange, delta: &mut Delta) {
        let archives = Arc::make_mut(&mut self.archives);
        match change {
            ArchiveChange::Identity(identity) => archives.identity = Some(identity),
            ArchiveChange::Purge(topic_id, purge) => {
                archives.purges.insert(topic_id, purge);
            }
            ArchiveChange::Retention(mirror, retention) if retention.is_empty() => {
                archives.retentions.remove(&mirror);
                // The mirror's logs stop keeping what they remove.
                delta.configs.insert(ConfigResource::mirror(&mirror));
            }
            ArchiveChange::Retention(mirror, retention) => {
                archives.retentions.insert(mirror, retention);
            }
            ArchiveChange::Partition(partition) => {
                delta.archives.insert(partition.key);
                archives
                    .partitions
                    .insert(partition.key, Arc::new(partition));
            }
            ArchiveChange::Removal(key) => {
                delta.archives.insert(key);
                archives.partitions.remove(&key);
            }
        }
    }

    /// Follows the deletion of a topic.
    pub(super) fn end_tiers(&mut self, topic_id: Uuid, delta: &mut Delta) {
        for partition in Vec::from_iter(self.archives_of(topic_id).cloned()) {
            let change = match partition.delete_topic() {
                Some(stale) => ArchiveChange::Partition(stale),
                None => ArchiveChange::Removal(partition.key),
            };
            self.change_archive(change, delta);
        }
    }
}
