//! Applies the records of `__consumer_offsets` to a shard, and builds its groups after loading.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use tarn_coordinator::{CoordinatorRecord, LoadedRecord, ReplayError};
use tarn_wire::messages::{
    ConsumerGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataKey,
};
use tarn_wire::{RecordMessage, Str};

use super::GroupShard;
use crate::classic::{ClassicGroup, Persisted};
use crate::consumer::ConsumerGroup;
use crate::group::Kind;
use crate::managed::{GroupType, ManagedType, Stored, Turn, group_type_of};
use crate::records::{self, GroupRecord};
use crate::share::ShareGroup;
use crate::streams::StreamsGroup;

const TARGET_ASSIGNMENTS: [i16; 3] = [
    ConsumerGroupTargetAssignmentMetadataKey::TYPE,
    ShareGroupTargetAssignmentMetadataKey::TYPE,
    StreamsGroupTargetAssignmentMetadataKey::TYPE,
];

/// The membership records of a group that were read so far.
pub(super) struct Loading {
    /// The type of the latest record with a value.
    latest: GroupType,
    classic: Option<Persisted>,
    stored: Stored,
}

impl Loading {
    fn build(self, turn: &Turn<'_>) -> Option<Kind> {
        fn restore<G: ManagedType>(stored: &Stored, turn: &Turn<'_>) -> Option<Kind> {
            (!stored.is_empty()).then(|| Kind::Managed(Box::new(G::restore(stored, turn))))
        }
        match self.latest {
            GroupType::Classic => {
                let mut classic = ClassicGroup::restore(self.classic?);
                classic.resume(&turn.config.limits(), turn.now_ms);
                Some(Kind::Classic(Box::new(classic)))
            }
            GroupType::Consumer => restore::<ConsumerGroup>(&self.stored, turn),

            GroupType::Streams => restore::<StreamsGroup>(&self.stored, turn),

            GroupType::Share => restore::<ShareGroup>(&self.stored, turn),
        }
    }
}

impl GroupShard {
    pub(super) fn replay_record(&mut self, record: LoadedRecord) -> Result<(), ReplayError> {
        let now_ms = record.timestamp_ms;
        match records::parse(&record.key, record.value.as_ref())? {
            GroupRecord::Offset {
                group: id,
                topic,
                partition,
                value: Some(value),
            } => {
                let group = self.group_or_new(&id, now_ms);
                let is_new = group.counted.is_none();
                match record.producer {
                    Some(producer) => {
                        (group.offsets).set_pending(producer.id, (topic, partition), value);
                        let groups = self.transactions.entry(producer.id).or_default();
                        groups.insert(id.clone());
                    }
                    None => group.offsets.set(topic, partition, value),
                }
                if is_new && self.loading.is_none() {
                    self.settle(&id);
                }
            }
            // A group that lost its last offset stays until the next clean-up, so that
            // DeleteGroups finds it.
            GroupRecord::Offset {
                group: id,
                topic,
                partition,
                value: None,
            } => {
                if let Some(group) = self.groups.get_mut(&id) {
                    group.offsets.remove(&topic, partition);
                }
            }
            GroupRecord::Group { group, value } => {
                self.replay_membership(&group, GroupType::Classic, record, value);
            }
            GroupRecord::Other(record_type) => match group_type_of(record_type) {
                Some(group_type) => {
                    let id = records::group_id(&record.key)?;
                    self.replay_membership(&id, group_type, record, None);
                }
                None => tracing::debug!(record_type, "skipping a group record of an unknown type"),
            },
        }
        Ok(())
    }

    fn replay_membership(
        &mut self,
        id: &Str,
        group_type: GroupType,
        record: LoadedRecord,
        classic: Option<Persisted>,
    ) {
        let LoadedRecord { key, value, .. } = record;
        let group = self.group_or_new(id, record.timestamp_ms);
        group.written_ms = record.timestamp_ms;
        if value.is_none() {
            group.keys.remove(&key);
        } else if !group.keys.contains(&key) {
            group.keys.insert(Bytes::copy_from_slice(&key));
        }
        let Some(loading) = &mut self.loading else {
            if value.is_none() {
                self.settle(id);
            } else if TARGET_ASSIGNMENTS.contains(&records::record_type(&key)) {
                let assignments = &self.shared.stats.of(group_type).assignments;
                assignments.fetch_add(1, Relaxed);
            }
            return;
        };
        let loading = loading.entry(id.clone()).or_insert_with(|| Loading {
            latest: group_type,
            classic: None,
            stored: Stored::default(),
        });
        if value.is_some() {
            loading.latest = group_type;
        }
        match group_type {
            GroupType::Classic => loading.classic = classic,
            _ => loading.stored.apply(&CoordinatorRecord { key, value }),
        }
    }

    pub(super) fn finish_loading(&mut self, now_ms: i64) {
        let (shared, image) = (self.shared.clone(), (self.shared.image)());
        for (id, loading) in self.loading.take().unwrap_or_default() {
            if let Some(kind) = loading.build(&shared.turn(&id, &image, now_ms)) {
                self.group_or_new(&id, now_ms).kind = kind;
            }
        }
        let ids: Vec<Str> = self.groups.keys().cloned().collect();
        ids.iter().for_each(|id| self.settle(id));
    }
}
