//! Committed and pending offsets of one group: what is there, and when it may be forgotten.
//!
//! Of two commits of a partition the later record wins, whichever marker comes first. Compaction
//! keeps the same one, so a reload gives the same offsets.

use std::collections::{BTreeMap, BTreeSet};

use tarn_types::TimeMs;
use tarn_types::synced_offset::owns_metadata;
use tarn_wire::{Str, Uuid};

/// One committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommittedOffset {
    pub(crate) offset: i64,
    /// −1 = none.
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: Str,
    pub(crate) commit_ms: i64,
    /// Set by clients up to OffsetCommit v4 only.
    pub(crate) expire_ms: Option<i64>,
    /// Id of the topic it was committed for; zero in records of older brokers.
    pub(crate) topic_id: Uuid,
    pub(crate) origin: Origin,
}

impl CommittedOffset {
    /// The metadata that clients get; see [`owns_metadata`].
    pub(crate) fn into_own_metadata(self) -> Str {
        let synced_from = self.origin.mirrored.then_some(self.origin.source_offset);
        match owns_metadata(self.offset, synced_from) {
            true => self.metadata,
            false => Str::EMPTY,
        }
    }

    /// False for an offset of an earlier topic of the same name.
    pub(crate) fn is_of(&self, topic_id: Uuid) -> bool {
        self.topic_id.is_zero() || self.topic_id == topic_id
    }
}

/// What the sync from another cluster keeps with an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// What the group had committed there at the last sync; −1 = never synced.
    pub(crate) source_offset: i64,
    pub(crate) source_leader_epoch: i32,
    /// The sync wrote the offset, not a client.
    pub(crate) mirrored: bool,
}

impl Origin {
    pub(crate) const CLIENT: Origin = Origin {
        source_offset: -1,
        source_leader_epoch: -1,
        mirrored: false,
    };
}

/// An offset of a transaction that has no marker yet.
#[derive(Clone, Debug)]
struct Pending {
    producer_id: i64,
    /// `None` once a later record is committed.
    value: Option<CommittedOffset>,
}

/// The offsets of a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupOffsets {
    topics: BTreeMap<Str, BTreeMap<i32, CommittedOffset>>,
    /// For each partition in record order, at most one for each producer.
    pending: BTreeMap<(Str, i32), Vec<Pending>>,
    /// What the sync could not write because the group is in use, until the partition's next
    /// record. It is not stored, and the sync repeats it.
    refused: BTreeMap<(Str, i32), Origin>,
}

impl GroupOffsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.pending.is_empty()
    }

    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(crate) fn is_pending(&self, topic: &Str, partition: i32) -> bool {
        self.has_pending() && self.pending.contains_key(&(topic.clone(), partition))
    }

    /// Every partition with a committed or a pending offset.
    pub(crate) fn keys(&self) -> BTreeSet<(&Str, i32)> {
        let committed = self.partitions().map(|(topic, index, _)| (topic, index));
        let pending = self.pending.keys().map(|(topic, index)| (topic, *index));
        committed.chain(pending).collect()
    }

    pub(crate) fn set_pending(
        &mut self,
        producer_id: i64,
        key: (Str, i32),
        offset: CommittedOffset,
    ) {
        let pending = self.pending.entry(key).or_default();
        pending.retain(|it| it.producer_id != producer_id);
        pending.push(Pending {
            producer_id,
            value: Some(offset),
        });
    }

    /// Commits or discards the producer's pending offsets.
    pub(crate) fn end_transaction(&mut self, producer_id: i64, committed: bool) {
        let topics = &mut self.topics;
        self.pending.retain(|(topic, index), pending| {
            if let Some(at) = pending.iter().position(|it| it.producer_id == producer_id)
                && let Some(value) = pending.remove(at).value.filter(|_| committed)
            {
                topics
                    .entry(topic.clone())
                    .or_default()
                    .insert(*index, value);
                pending[..at].iter_mut().for_each(|it| it.value = None);
            }
            !pending.is_empty()
        });
    }

    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.topics.get(topic)?.get(&partition)
    }

    /// Keeps the source's offset of a write that was refused, for [`Self::origin_of_commit`].
    pub(crate) fn note_refused(&mut self, topic: &Str, partition: i32, origin: Origin) {
        if origin.source_offset >= 0 && self.get(topic, partition).is_some() {
            self.refused.insert((topic.clone(), partition), origin);
        }
    }

    /// A client's commit keeps the source's latest offset. The next sync sees by it whether the
    /// source has committed since.
    pub(crate) fn origin_of_commit(&self, topic: &Str, partition: i32) -> Origin {
        let refused = self.refused.get(&(topic.clone(), partition)).copied();
        let latest = refused.or_else(|| Some(self.get(topic, partition)?.origin));
        Origin {
            mirrored: false,
            ..latest.unwrap_or(Origin::CLIENT)
        }
    }

    fn forget_refused(&mut self, topic: &str, partition: i32) {
        if !self.refused.is_empty() {
            self.refused.remove(&(Str::from(topic), partition));
        }
    }

    pub(crate) fn set(&mut self, topic: Str, partition: i32, offset: CommittedOffset) {
        self.forget_refused(&topic, partition);
        if self.has_pending()
            && let Some(earlier) = self.pending.get_mut(&(topic.clone(), partition))
        {
            earlier.iter_mut().for_each(|it| it.value = None);
        }
        self.topics
            .entry(topic)
            .or_default()
            .insert(partition, offset);
    }

    /// Applies a tombstone, which also removes the pending offsets before it.
    pub(crate) fn remove(&mut self, topic: &str, partition: i32) {
        self.forget_refused(topic, partition);
        if self.has_pending() {
            self.pending.remove(&(Str::from(topic), partition));
        }
        if let Some(partitions) = self.topics.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    /// All of them, by topic and partition.
    pub(crate) fn topics(&self) -> &BTreeMap<Str, BTreeMap<i32, CommittedOffset>> {
        &self.topics
    }

    /// Every partition with an offset.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&Str, i32, &CommittedOffset)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |(index, offset)| (topic, *index, offset))
        })
    }

    /// What has expired by now. `since_ms` says from when the retention of an offset counts;
    /// `None` = it does not expire now.
    pub(crate) fn expired(
        &self,
        now: TimeMs,
        retention_ms: i64,
        since_ms: impl Fn(&Str, &CommittedOffset) -> Option<i64>,
    ) -> Vec<(Str, i32)> {
        self.partitions()
            .filter(|(topic, partition, _)| !self.is_pending(topic, *partition))
            .filter(|(topic, _, offset)| {
                since_ms(topic, offset).is_some_and(|since| match offset.expire_ms {
                    Some(at) => at <= now.0,
                    None => since.saturating_add(retention_ms) <= now.0,
                })
            })
            .map(|(topic, partition, _)| (topic.clone(), partition))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(commit_ms: i64, expire_ms: Option<i64>) -> CommittedOffset {
        CommittedOffset {
            offset: 1,
            leader_epoch: -1,
            metadata: Str::EMPTY,
            commit_ms,
            expire_ms,
            topic_id: Uuid::ZERO,
            origin: Origin::CLIENT,
        }
    }

    #[test]
    fn an_offset_expires_by_its_own_time_or_by_the_retention() {
        let mut offsets = GroupOffsets::default();
        offsets.set(Str::from("a"), 0, offset(0, None));
        offsets.set(Str::from("a"), 1, offset(50, None));
        offsets.set(Str::from("b"), 0, offset(0, Some(500)));
        let expired = offsets.expired(TimeMs(100), 100, |_, offset| Some(offset.commit_ms));
        assert_eq!(expired, [(Str::from("a"), 0)]);
        assert!(offsets.expired(TimeMs(1000), 100, |_, _| None).is_empty());
        assert_eq!(
            offsets
                .expired(TimeMs(500), 100, |_, offset| Some(offset.commit_ms))
                .len(),
            3
        );
    }

    #[test]
    fn an_offset_does_not_expire_while_another_is_pending() {
        let mut offsets = GroupOffsets::default();
        offsets.set(Str::from("a"), 0, offset(0, None));
        offsets.set_pending(7, (Str::from("a"), 0), offset(1, None));
        let expired = |offsets: &GroupOffsets| offsets.expired(TimeMs(500), 100, |_, _| Some(0));
        assert!(expired(&offsets).is_empty());
        offsets.end_transaction(7, false);
        assert_eq!(expired(&offsets).len(), 1);
    }

    #[test]
    fn the_later_record_wins_in_either_order_of_the_markers() {
        for (markers, wanted) in [
            ([(1, true), (2, true)], 2),
            ([(2, true), (1, true)], 2),
            ([(2, false), (1, true)], 1),
            ([(1, false), (2, false)], 0),
        ] {
            let mut offsets = GroupOffsets::default();
            offsets.set(Str::from("a"), 0, offset(0, None));
            for producer in [1, 2] {
                offsets.set_pending(producer, (Str::from("a"), 0), offset(producer, None));
            }
            for (producer, committed) in markers {
                assert!(offsets.has_pending());
                offsets.end_transaction(producer, committed);
            }
            assert!(!offsets.has_pending());
            assert_eq!(offsets.get("a", 0).unwrap().commit_ms, wanted);
        }
    }

    #[test]
    fn the_last_partition_takes_its_topic_along() {
        let mut offsets = GroupOffsets::default();
        offsets.set(Str::from("a"), 3, offset(0, None));
        offsets.remove("a", 4);
        assert!(!offsets.is_empty());
        offsets.remove("a", 3);
        assert!(offsets.is_empty());
    }
}
