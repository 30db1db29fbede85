//! The [archive's state](crate::archive) in an image. It outlives topics and mirrors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_types::{TimeMs, TopicIdPartition};
use tarn_wire::{Str, Uuid};

use super::{ConfigResource, Image, Membership};
use crate::archive::{
    ArchiveChange, DURABLE_ARCHIVE_FORMAT, Identity, PartitionArchive, Purge, RETENTION_CONFIG,
    Retention, Window,
};
use crate::{Delta, Record};

/// The default and the largest value of `mirror.archive.point.interval.ms`.
const POINT_INTERVAL_MS_MAX: i64 = 60_000;
/// The time of a departure until a broker has recorded it, because records have no time.
const UNDATED_MS: i64 = i64::MAX;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Archives {
    identity: Option<Identity>,
    purges: BTreeMap<Uuid, Purge>,
    retentions: BTreeMap<Str, Retention>,
    /// It exists only while a mirror has a window.
    expiry_limit_ms: Option<i64>,
    /// The former mirrors whose points have a topic, each with the time at which the topic left.
    departures: BTreeMap<Uuid, BTreeMap<Str, i64>>,
    partitions: BTreeMap<TopicIdPartition, Arc<PartitionArchive>>,
}

impl Archives {
    pub(super) fn is_same_except_expiry(&self, other: &Archives) -> bool {
        let Archives {
            identity,
            purges,
            retentions,
            expiry_limit_ms: _,
            departures,
            partitions,
        } = other;
        // A partition's key is part of its state.
        let mut pairs = partitions.values().zip(self.partitions.values());
        *identity == self.identity
            && *purges == self.purges
            && *retentions == self.retentions
            && *departures == self.departures
            && partitions.len() == self.partitions.len()
            && pairs.all(|(left, right)| Arc::ptr_eq(left, right))
    }

    /// The changes that build this state.
    pub(super) fn changes(&self) -> Vec<ArchiveChange> {
        let mut changes = Vec::from_iter(self.identity.map(ArchiveChange::Identity));
        for (topic_id, purge) in &self.purges {
            changes.push(ArchiveChange::Purge(*topic_id, *purge));
        }
        for (mirror, retention) in &self.retentions {
            changes.push(ArchiveChange::Retention(mirror.clone(), retention.clone()));
        }
        changes.extend(self.expiry_limit_ms.map(ArchiveChange::ExpiryLimit));
        for (topic_id, mirrors) in &self.departures {
            for (mirror, left_ms) in mirrors {
                changes.push(ArchiveChange::Departure(
                    *topic_id,
                    mirror.clone(),
                    Some(*left_ms),
                ));
            }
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

    /// The highest [`Self::purged_ms`] of any topic.
    pub fn latest_purged_ms(&self) -> i64 {
        let purges = self.archives.purges.values();
        purges.map(|purge| purge.through_ms()).fold(0, i64::max)
    }

    /// This cluster's archive in the bucket; `None` until the first upload.
    pub fn archive_identity(&self) -> Option<Identity> {
        self.archives.identity
    }

    /// A time from `now_ms` on that is after every committed manifest and every change of the
    /// identity. The clock of a leader, and so its sequence numbers, may be ahead of the caller's.
    pub fn after_all_manifests(&self, now_ms: i64) -> i64 {
        let identity = self.archives.identity.unwrap_or_default();
        let sequences = self.archives().map(|archive| archive.contents.sequence);
        let latest_ms = sequences.fold(identity.replaced_ms.max(identity.recovered_ms), i64::max);
        now_ms.max(latest_ms + 1)
    }

    /// The change that tells the leaders that the quorum was recovered from this image. A recovery
    /// can precede the migration.
    pub fn archive_recovery(&self, now_ms: i64) -> Option<ArchiveChange> {
        let mut identity = self.archives.identity?;
        identity.recovered_ms = self.after_all_manifests(now_ms);
        self.allows_format(DURABLE_ARCHIVE_FORMAT)
            .then_some(ArchiveChange::Identity(identity))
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

    /// The configured or the default window of a mirror; `None` while its archive is disabled.
    pub fn archive_window(&self, mirror: &str) -> Option<Window> {
        let configs = self.mirror(mirror)?;
        let number = |key: &str| configs.get(key)?.trim().parse::<i64>().ok();
        let interval_ms = number("mirror.archive.point.interval.ms");
        let interval_ms = interval_ms.unwrap_or(POINT_INTERVAL_MS_MAX).unsigned_abs();
        let interval = Duration::from_millis(interval_ms);
        let window = match number(RETENTION_CONFIG) {
            Some(retention_ms) => Window::new(retention_ms, interval),
            None => Window::by_default(interval),
        };
        (window.retention_ms > 0).then_some(window)
    }

    /// Whether new restore points have a topic of a mirror.
    pub fn archives_topic(&self, member: &Membership) -> bool {
        self.archive_window(&member.mirror).is_some()
    }

    /// Whether the logs of a mirror keep what they remove, for new points or for earlier ones.
    pub fn keeps_removals(&self, mirror: &str) -> bool {
        self.archives.retentions.contains_key(mirror) || self.archive_window(mirror).is_some()
    }

    /// The mirror under whose name a topic's logs keep what they remove: its own, or a former one.
    pub fn removals_mirror(&self, topic: &str) -> Option<&Str> {
        if let Some(member) = self.membership(topic)
            && self.keeps_removals(&member.mirror)
        {
            return Some(&member.mirror);
        }
        let former = self.archives.departures.get(&self.topic(topic)?.id)?;
        former.keys().next()
    }

    /// The time of the last [`ArchiveChange::ExpiryLimit`].
    pub fn expiry_limit_ms(&self) -> Option<i64> {
        self.archives.expiry_limit_ms
    }

    /// The time by which restore points and their records expire. It is `now_ms`, unless the clock
    /// has jumped ahead.
    ///
    /// Guards A-17.
    pub fn expiry_ms(&self, now_ms: i64) -> i64 {
        now_ms.min(self.archives.expiry_limit_ms.unwrap_or(i64::MAX))
    }

    /// [`Retention::horizon_ms`] of a mirror for a topic.
    fn horizon_ms(&self, mirror: &str, topic_id: Uuid, now_ms: i64) -> Option<i64> {
        let retention = self.archive_retention(mirror, now_ms)?;
        let expiry = TimeMs(self.expiry_ms(now_ms));
        Some(retention.horizon_ms(self.purged_ms(topic_id), expiry))
    }

    /// The earliest horizon of the former mirrors whose points still have a topic.
    pub fn former_horizon_ms(&self, topic_id: Uuid, now_ms: i64) -> Option<i64> {
        let former = self.archives.departures.get(&topic_id)?;
        let horizons = former.iter().filter_map(|(mirror, left_ms)| {
            self.horizon_ms(mirror, topic_id, now_ms)
                .filter(|horizon_ms| horizon_ms < left_ms)
        });
        horizons.min()
    }

    /// What dates the new departures, and forgets those whose points have expired.
    pub fn departure_changes(&self, now_ms: i64) -> Vec<ArchiveChange> {
        let mut changes = Vec::new();
        for (&topic_id, mirrors) in &self.archives.departures {
            for (mirror, &left_ms) in mirrors {
                let horizon_ms = self.horizon_ms(mirror, topic_id, now_ms);
                if horizon_ms.is_none_or(|horizon_ms| horizon_ms >= left_ms) {
                    changes.push(ArchiveChange::Departure(topic_id, mirror.clone(), None));
                } else if left_ms == UNDATED_MS {
                    changes.push(ArchiveChange::Departure(
                        topic_id,
                        mirror.clone(),
                        Some(now_ms),
                    ));
                }
            }
        }
        changes
    }

    /// Whether the records themselves give a mirror a window. Every release must replay a log to
    /// the same image, so a default counts only once a broker has recorded it.
    fn has_written_window(&self, mirror: &str) -> bool {
        let window = self.archive_window(mirror);
        self.archives.retentions.contains_key(mirror)
            || window.is_some_and(|window| !window.is_default())
    }

    /// Call it before the mirror of a topic becomes `next`. A log of an earlier format must give
    /// the image that its release has stored in a snapshot, so the level counts here.
    pub(super) fn leave_mirror(&mut self, topic: &str, next: Option<&Str>, delta: &mut Delta) {
        if let Some(member) = self.membership(topic)
            && Some(&member.mirror) != next
            && !member.is_wanted()
            && self.has_written_window(&member.mirror)
            && self.allows_format(DURABLE_ARCHIVE_FORMAT)
        {
            let mirror = member.mirror.clone();
            let change = ArchiveChange::Departure(member.topic_id, mirror, Some(UNDATED_MS));
            self.change_archive(change, delta);
        }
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
        let expiry = TimeMs(self.expiry_ms(now_ms));
        let retention = stored.follow(self.archive_window(mirror), now_ms, expiry);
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
                if archives.retentions.is_empty() {
                    archives.expiry_limit_ms = None;
                }
                // The mirror's logs stop keeping what they remove.
                delta.configs.insert(ConfigResource::mirror(&mirror));
            }
            ArchiveChange::Retention(mirror, retention) => {
                archives.retentions.insert(mirror, retention);
            }
            ArchiveChange::ExpiryLimit(time_ms) => archives.expiry_limit_ms = Some(time_ms),
            ArchiveChange::Departure(topic_id, mirror, left_ms) => {
                let former = archives.departures.entry(topic_id).or_default();
                match left_ms {
                    Some(left_ms) => former.insert(mirror, left_ms),
                    None => former.remove(&mirror),
                };
                if former.is_empty() {
                    archives.departures.remove(&topic_id);
                }
                if let Some(topic) = self.topic_by_id(&topic_id) {
                    delta
                        .configs
                        .insert(ConfigResource::topic(topic.name.clone()));
                }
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

    /// Whether the metadata has nothing of a partition but, at most, the mark of its garbage.
    pub fn lacks_upload(&self, key: TopicIdPartition) -> bool {
        self.archive(key).is_none_or(|archive| {
            **archive == PartitionArchive::with_garbage(key, archive.contents.sequence)
        })
    }

    /// The records that must follow `decision`, so that the uncommitted first uploads of the topics
    /// that it deletes leave the bucket. Only their leaders know of those, and a leader can crash.
    pub fn abandon_first_uploads(&self, decision: &[Record], now_ms: i64) -> Vec<Record> {
        // After a recovery of the quorum, a missing state does not prove that nothing is committed.
        let knows_all = self
            .archive_identity()
            .is_some_and(|it| it.recovered_ms == 0);
        if !knows_all || decision.iter().any(|it| matches!(it, Record::Archive(_))) {
            return Vec::new();
        }
        let deleted = decision.iter().filter_map(|record| match record {
            Record::RemoveTopic(removal) => self.topic_by_id(&removal.topic_id),
            _ => None,
        });
        let mut records = Vec::new();
        for topic in deleted.filter(|topic| self.may_upload(&topic.name)) {
            let indexes = 0..topic.partition_count();
            let keys = indexes.map(|index| TopicIdPartition::new(topic.id, index));
            for key in keys.filter(|key| self.archive(*key).is_none()) {
                let garbage = PartitionArchive::with_garbage(key, now_ms);
                records.push(ArchiveChange::Partition(garbage).into());
            }
        }
        records
    }

    fn may_upload(&self, topic: &str) -> bool {
        let configs = self.topic_configs(topic);
        let tiering = configs.and_then(|configs| configs.get("remote.storage.enable"));
        self.membership(topic).is_some()
            || tiering.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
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
