//! A group of any type, with its offsets.

use std::any::Any;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;
use tarn_coordinator::CoordinatorRecord;
use tarn_types::TimeMs;
use tarn_wire::messages::{
    ConsumerGroupMetadataKey, ShareGroupMetadataKey, StreamsGroupMetadataKey,
};
use tarn_wire::{ErrorCode, RecordMessage, Str};

use crate::classic::ClassicGroup;
use crate::managed::{CommitPartition, Committer, GroupType, Managed, ManagedType};
use crate::offsets::{CommittedOffset, GroupOffsets};
use crate::records;

/// The membership of a group. A group that only has offsets is an empty classic one.
pub(crate) enum Kind {
    Classic(Box<ClassicGroup>),
    Managed(Box<dyn Managed>),
}

impl Kind {
    pub(crate) fn empty(now_ms: i64) -> Kind {
        Kind::Classic(Box::new(ClassicGroup::new(now_ms)))
    }
}

/// A group in a shard.
pub(crate) struct Group {
    pub(crate) kind: Kind,
    pub(crate) offsets: GroupOffsets,
    /// Its entry in the shard's timers.
    pub(crate) timer: Option<i64>,
    /// The type and member count with which the metrics include it.
    pub(crate) counted: Option<(GroupType, u64)>,
    /// The keys that have a value in the log, except those of offsets.
    pub(crate) keys: BTreeSet<Bytes>,
    /// The timestamp of the latest record with such a key.
    pub(crate) written_ms: i64,
}

impl Group {
    pub(crate) fn new(now_ms: i64) -> Self {
        Group {
            kind: Kind::empty(now_ms),
            offsets: GroupOffsets::default(),
            timer: None,
            counted: None,
            keys: BTreeSet::new(),
            written_ms: now_ms,
        }
    }

    pub(crate) fn classic(&self) -> Option<&ClassicGroup> {
        match &self.kind {
            Kind::Classic(classic) => Some(classic),
            Kind::Managed(_) => None,
        }
    }

    pub(crate) fn classic_mut(&mut self) -> Option<&mut ClassicGroup> {
        match &mut self.kind {
            Kind::Classic(classic) => Some(classic),
            Kind::Managed(_) => None,
        }
    }

    pub(crate) fn managed<G: ManagedType>(&self) -> Option<&G> {
        match &self.kind {
            Kind::Managed(managed) => (managed.as_ref() as &dyn Any).downcast_ref(),
            Kind::Classic(_) => None,
        }
    }

    pub(crate) fn managed_mut<G: ManagedType>(&mut self) -> Option<&mut G> {
        match &mut self.kind {
            Kind::Managed(managed) => (managed.as_mut() as &mut dyn Any).downcast_mut(),
            Kind::Classic(_) => None,
        }
    }

    pub(crate) fn group_type(&self) -> GroupType {
        match &self.kind {
            Kind::Classic(_) => GroupType::Classic,
            Kind::Managed(managed) => managed.group_type(),
        }
    }

    pub(crate) fn state_name(&self) -> &'static str {
        match &self.kind {
            Kind::Classic(classic) => classic.state().name(),
            Kind::Managed(managed) => managed.state_name(),
        }
    }

    pub(crate) fn protocol_type(&self) -> Str {
        match &self.kind {
            Kind::Classic(classic) => classic.protocol_type().cloned().unwrap_or_default(),
            Kind::Managed(managed) => Str::from_static(managed.group_type().name()),
        }
    }

    pub(crate) fn member_count(&self) -> usize {
        match &self.kind {
            Kind::Classic(classic) => classic.members().len(),
            Kind::Managed(managed) => managed.member_count(),
        }
    }

    /// Whether it has no members and none is joining.
    pub(crate) fn is_empty(&self) -> bool {
        match &self.kind {
            Kind::Classic(classic) => classic.is_empty(),
            Kind::Managed(managed) => managed.member_count() == 0,
        }
    }

    pub(crate) fn next_deadline_ms(&self) -> Option<i64> {
        match &self.kind {
            Kind::Classic(classic) => classic.next_deadline_ms(),
            Kind::Managed(managed) => managed.next_deadline_ms(),
        }
    }

    pub(crate) fn shift_deadlines(&mut self, step_ms: i64) {
        match &mut self.kind {
            Kind::Classic(classic) => classic.shift_deadlines(step_ms),
            Kind::Managed(managed) => managed.shift_deadlines(step_ms),
        }
    }

    /// The topics that its members subscribe to; `None` if a classic group does not use the
    /// consumer protocol or a subscription is malformed.
    pub(crate) fn subscribed_topics(&self) -> Option<BTreeSet<Str>> {
        match &self.kind {
            Kind::Classic(classic) => classic.subscribed_topics(),
            Kind::Managed(managed) => Some(managed.subscribed_topics()),
        }
    }

    /// Validates an OffsetCommit, which also renews the session of a classic group's member.
    pub(crate) fn check_commit(
        &mut self,
        by: &Committer,
        partitions: &[CommitPartition<'_>],
        now_ms: i64,
    ) -> Result<(), ErrorCode> {
        match &mut self.kind {
            Kind::Classic(classic) => {
                classic.check_commit(&by.member_id, by.instance_id.as_ref(), by.epoch, now_ms)
            }
            Kind::Managed(managed) => managed.check_commit(by, partitions),
        }
    }

    pub(crate) fn check_transactional_commit(
        &self,
        by: &Committer,
        partitions: &[CommitPartition<'_>],
    ) -> Result<(), ErrorCode> {
        let checked = match &self.kind {
            Kind::Classic(classic) => {
                classic.check_transactional_commit(&by.member_id, by.instance_id.as_ref(), by.epoch)
            }
            Kind::Managed(managed) => managed.check_commit(by, partitions),
        };
        checked.map_err(|code| match code {
            ErrorCode::STALE_MEMBER_EPOCH => ErrorCode::ILLEGAL_GENERATION,
            other => other,
        })
    }

    /// The offsets whose retention has ended. It starts at the commit, or when the group became
    /// empty if that is later.
    pub(crate) fn expired_offsets(&self, now: TimeMs, retention_ms: i64) -> Vec<(Str, i32)> {
        let empty_since_ms = self.is_empty().then(|| match &self.kind {
            Kind::Classic(classic) if classic.protocol_type().is_none() => i64::MIN,
            Kind::Classic(classic) => classic.state_since_ms(),
            Kind::Managed(_) => self.written_ms,
        });
        let subscribed = match empty_since_ms {
            Some(_) => None,
            None => self.subscribed_topics(),
        };
        let since_ms = |topic: &Str, offset: &CommittedOffset| match (empty_since_ms, &subscribed) {
            (Some(since_ms), _) => Some(since_ms.max(offset.commit_ms)),
            (None, Some(topics)) if !topics.contains(topic) => Some(offset.commit_ms),
            (None, _) => None,
        };
        self.offsets.expired(now, retention_ms, since_ms)
    }

    /// Tombstones for the group's records, but not for its offsets. Kafka expects those of the
    /// members before that of the group.
    pub(crate) fn tombstones(&self) -> Vec<CoordinatorRecord> {
        const LAST: [i16; 3] = [
            ConsumerGroupMetadataKey::TYPE,
            ShareGroupMetadataKey::TYPE,
            StreamsGroupMetadataKey::TYPE,
        ];
        let mut keys: Vec<Bytes> = self.keys.iter().cloned().collect();
        keys.sort_by_key(|key| {
            let record_type = records::record_type(key);
            (LAST.contains(&record_type), Reverse(record_type))
        });
        let tombstone = |key| CoordinatorRecord { key, value: None };
        keys.into_iter().map(tombstone).collect()
    }

    /// Makes it an empty classic group and returns the tombstones that delete it.
    pub(crate) fn delete(&mut self, id: &Str, now_ms: i64) -> Vec<CoordinatorRecord> {
        self.kind = Kind::empty(now_ms);
        if self.keys.is_empty() {
            // The replay of a group's tombstone is what removes it from the shard.
            return records::group(id, None).into_iter().collect();
        }
        self.tombstones()
    }
}
