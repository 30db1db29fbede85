//! Builds and changes membership records; no other module does.

use tarn_metadata::{DesiredState, Image, Membership, Record};
use tarn_wire::messages::MirrorMembershipRecord;
use tarn_wire::{Str, Uuid};

use crate::error::MirrorError;

/// `change_offset` of a record that changes the desired state: "the offset this record gets".
const OWN_OFFSET: i64 = -1;

/// A new membership, or a desired state that is set (again): always with a new change offset, so
/// that leaders see an operator's repeated request too.
pub(super) fn desire(
    topic: &Str,
    topic_id: Uuid,
    mirror: &Str,
    desired: DesiredState,
    source_topic_id: Uuid,
) -> Record {
    Record::MirrorMembership(MirrorMembershipRecord {
        topic_id,
        topic_name: topic.clone(),
        mirror_name: Some(mirror.clone()),
        desired_state: desired.code(),
        source_topic_id,
        stopped: false,
        change_offset: OWN_OFFSET,
        ..Default::default()
    })
}

/// The failover of a member, in which each partition skips `offset_gap` offsets.
pub(super) fn failed_over(member: &Membership, offset_gap: i32) -> Record {
    Record::MirrorMembership(MirrorMembershipRecord {
        desired_state: DesiredState::Stopped.code(),
        stopped: false,
        change_offset: OWN_OFFSET,
        offset_gap,
        ..unchanged(member)
    })
}

/// The same membership with the "all partitions are STOPPED" mark; the desired state is not set
/// anew.
pub(super) fn stopped(member: &Membership) -> Record {
    Record::MirrorMembership(MirrorMembershipRecord {
        stopped: true,
        ..unchanged(member)
    })
}

/// The same membership with the source's topic id; the desired state is not set anew.
pub(super) fn with_source_id(member: &Membership, source_topic_id: Uuid) -> Record {
    Record::MirrorMembership(MirrorMembershipRecord {
        source_topic_id,
        ..unchanged(member)
    })
}

/// Ends a membership.
pub(super) fn cleared(member: &Membership) -> Record {
    Record::MirrorMembership(MirrorMembershipRecord {
        mirror_name: None,
        ..unchanged(member)
    })
}

fn unchanged(member: &Membership) -> MirrorMembershipRecord {
    MirrorMembershipRecord {
        topic_id: member.topic_id,
        topic_name: member.topic.clone(),
        mirror_name: Some(member.mirror.clone()),
        desired_state: member.desired.code(),
        source_topic_id: member.source_topic_id,
        stopped: member.stopped,
        change_offset: member.change_offset,
        offset_gap: member.offset_gap,
        ..Default::default()
    }
}

/// Whether a mirror of this name exists.
pub(super) fn mirror_exists(image: &Image, mirror: &str) -> bool {
    image
        .mirror(mirror)
        .is_some_and(|configs| !configs.is_empty())
}

/// A caller that has checked the states up to a metadata offset (StateValidationOffset) changes no
/// topic whose desired state was set after it.
pub(super) fn check_unchanged(
    member: &Membership,
    state_validation_offset: Option<i64>,
) -> Result<(), MirrorError> {
    match state_validation_offset {
        Some(offset) if member.change_offset > offset => Err(MirrorError::InvalidStates(format!(
            "the desired state of topic '{}' changed at metadata offset {}, after the states were \
             checked at {offset}; check it again",
            member.topic, member.change_offset
        ))),
        _ => Ok(()),
    }
}
