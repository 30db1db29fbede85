//! A member of a consumer group, and the step from its current assignment towards its target.

use std::collections::{BTreeMap, BTreeSet};

use tarn_wire::messages::ConsumerGroupMemberMetadataValue;
use tarn_wire::messages::consumer_group_member_metadata_value::ClassicMemberMetadata;
use tarn_wire::{ErrorCode, Str, Uuid};

/// The member epoch with which a static member leaves and keeps its partitions.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;
/// The cost of a member, a topic name or a protocol, in addition to its strings.
const ELEMENT_BYTES: usize = 64;

pub(super) type Partition = (Uuid, i32);
pub(super) type Partitions = BTreeSet<Partition>;
/// Partitions, each with the member epoch in which it was assigned.
pub(super) type Held = BTreeMap<Partition, i32>;

/// Groups sorted partitions by topic.
pub(super) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for &(topic, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if *last == topic => indexes.push(index),
            _ => topics.push((topic, vec![index])),
        }
    }
    topics
}

/// The discriminants are those of Kafka's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// It has all of its target for its epoch.
    #[default]
    Stable = 0,
    /// It must revoke partitions before it gets the next epoch.
    Revoking = 1,
    /// Other members still hold some partitions of its target.
    Waiting = 2,
}

/// What a member has been told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Current {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: Held,
    pub(super) revoking: Held,
}

impl Current {
    pub(super) fn held(&self) -> impl Iterator<Item = Partition> {
        self.assigned.keys().chain(self.revoking.keys()).copied()
    }

    pub(super) fn held_since(&self, partition: Partition) -> Option<i32> {
        let epoch = self.assigned.get(&partition);
        epoch.or_else(|| self.revoking.get(&partition)).copied()
    }

    pub(super) fn is_stable_at(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// The next state on the way to `target`. `owned` is what the member reports, if it does;
    /// `is_held` tells whether any member, including this one, holds a partition.
    pub(super) fn step(
        &self,
        target: &Partitions,
        assignment_epoch: i32,
        owned: Option<&Partitions>,
        is_held: impl Fn(&Partition) -> bool,
    ) -> Current {
        let owns_any = |partitions: &Held| {
            let is_owned = |partition| owned.is_none_or(|owned| owned.contains(partition));
            partitions.keys().any(is_owned)
        };
        // One revocation at a time, as in Kafka. A client can miss an assignment that arrives
        // during one, and would then keep its partitions until the rebalance timeout.
        if owns_any(&self.revoking) {
            return self.clone();
        }
        let (mut assigned, revoking): (Held, Held) =
            (self.assigned.iter()).partition(|(partition, _)| target.contains(partition));
        if owns_any(&revoking) {
            // The epoch stays, so that the member can still commit for these partitions.
            return Current {
                epoch: self.epoch,
                previous_epoch: self.epoch,
                state: MemberState::Revoking,
                assigned,
                revoking,
            };
        }
        for partition in target {
            if !is_held(partition) || self.revoking.contains_key(partition) {
                assigned.insert(*partition, assignment_epoch);
            }
        }
        Current {
            epoch: assignment_epoch,
            previous_epoch: match self.epoch == assignment_epoch {
                true => self.previous_epoch,
                false => self.epoch,
            },
            state: match assigned.len() == target.len() {
                true => MemberState::Stable,
                false => MemberState::Waiting,
            },
            assigned,
            revoking: Held::new(),
        }
    }
}

/// A member. Each field is one of its records.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    /// The topic names are sorted and unique.
    pub(super) metadata: ConsumerGroupMemberMetadataValue,
    pub(super) target: Partitions,
    pub(super) current: Current,
}

impl Default for Member {
    fn default() -> Self {
        Member {
            // The schema's default for these is the empty string.
            metadata: ConsumerGroupMemberMetadataValue {
                instance_id: None,
                rack_id: None,
                subscribed_topic_regex: None,
                server_assignor: None,
                classic_member_metadata: None,
                ..Default::default()
            },
            target: Partitions::new(),
            current: Current::default(),
        }
    }
}

impl Member {
    /// Present if the member uses JoinGroup and SyncGroup.
    pub(super) fn classic(&self) -> Option<&ClassicMemberMetadata> {
        self.metadata.classic_member_metadata.as_ref()
    }

    pub(super) fn pattern(&self) -> Option<&Str> {
        let pattern = self.metadata.subscribed_topic_regex.as_ref();
        pattern.filter(|pattern| !pattern.is_empty())
    }

    pub(super) fn stale_epoch_error(&self) -> ErrorCode {
        match self.classic() {
            Some(_) => ErrorCode::ILLEGAL_GENERATION,
            None => ErrorCode::STALE_MEMBER_EPOCH,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        metadata_bytes(&self.metadata)
    }
}

/// The strings of a member's metadata whose length the client chooses.
pub(super) fn strings(metadata: &ConsumerGroupMemberMetadataValue) -> impl Iterator<Item = &Str> {
    let optional = [
        &metadata.instance_id,
        &metadata.rack_id,
        &metadata.subscribed_topic_regex,
    ];
    (optional.into_iter().flatten())
        .chain([&metadata.client_id])
        .chain(&metadata.subscribed_topic_names)
}

pub(super) fn metadata_bytes(metadata: &ConsumerGroupMemberMetadataValue) -> usize {
    let classic = metadata.classic_member_metadata.iter();
    let protocols = classic.flat_map(|classic| &classic.supported_protocols);
    let protocols = protocols.map(|protocol| protocol.name.len() + protocol.metadata.len());
    let lengths = strings(metadata).map(|it| it.len()).chain(protocols);
    lengths.map(|length| ELEMENT_BYTES + length).sum()
}

/// Sorted, unique copies of the names.
pub(super) fn topic_names(names: &[Str]) -> Vec<Str> {
    let unique: BTreeSet<&Str> = names.iter().collect();
    unique.into_iter().map(Str::detach).collect()
}
