//! What the groups with server-side assignment have in common: consumer, streams and share groups.
//!
//! Such a group is a pure state machine. A decision checks the request, then changes the group and
//! writes the matching records to its [`Turn`]. The records are not replayed into the group: if the
//! append fails, the runtime reloads the shard. A reload builds the group from the latest value of
//! each of its keys, so neither compaction nor the order of the records affects the result.

mod deadlines;
mod stored;
#[cfg(test)]
pub(crate) mod test_metadata;
mod turn;

use std::any::Any;
use std::collections::BTreeSet;

use tarn_coordinator::CoordinatorError;
use tarn_wire::{ErrorCode, Str, Uuid};

pub(crate) use deadlines::Deadlines;
pub(crate) use stored::Stored;
pub(crate) use tarn_metadata::GroupType;
pub(crate) use turn::Turn;

/// The type of group that a record type of `__consumer_offsets` describes.
pub(crate) fn group_type_of(record_type: i16) -> Option<GroupType> {
    match record_type {
        2 => Some(GroupType::Classic),
        3..=8 | 16 => Some(GroupType::Consumer),
        10..=15 => Some(GroupType::Share),
        17..=23 => Some(GroupType::Streams),
        _ => None,
    }
}

/// An error code with the message for the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupError {
    pub(crate) code: ErrorCode,
    pub(crate) message: Option<Str>,
}

impl GroupError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = Some(Str::from(message.into()));
        GroupError { code, message }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        GroupError::new(ErrorCode::INVALID_REQUEST, message)
    }
}

impl From<ErrorCode> for GroupError {
    fn from(code: ErrorCode) -> Self {
        GroupError {
            code,
            message: None,
        }
    }
}

impl From<CoordinatorError> for GroupError {
    fn from(error: CoordinatorError) -> Self {
        error.code().into()
    }
}

/// The sender of an OffsetCommit or TxnOffsetCommit.
#[derive(Clone, Debug)]
pub(crate) struct Committer {
    pub(crate) member_id: Str,
    pub(crate) instance_id: Option<Str>,
    /// The member epoch or generation; negative for an admin client.
    pub(crate) epoch: i32,
    /// The version of OffsetCommit; `None` for TxnOffsetCommit.
    pub(crate) version: Option<i16>,
}

impl Committer {
    /// Whether this is a transactional producer that names no member, as before KIP-447.
    pub(crate) fn is_anonymous_producer(&self) -> bool {
        self.version.is_none()
            && self.epoch == -1
            && self.member_id.is_empty()
            && self.instance_id.is_none()
    }
}

/// A partition whose offset is being committed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitPartition<'a> {
    pub(crate) topic: &'a Str,
    pub(crate) topic_id: Uuid,
    pub(crate) index: i32,
}

/// What the shard needs from a group. Deleting a group tombstones all the keys that it wrote.
pub(crate) trait Managed: Any + Send {
    fn group_type(&self) -> GroupType;

    /// The state in ListGroups.
    fn state_name(&self) -> &'static str;

    /// Called after every turn, so it must be cheap.
    fn member_count(&self) -> usize;

    /// The topics whose offsets neither expire nor can be deleted.
    fn subscribed_topics(&self) -> BTreeSet<Str>;

    /// Called after every turn, so it must be cheap.
    fn next_deadline_ms(&self) -> Option<i64>;

    /// Moves every deadline along with a step of the wall clock.
    fn shift_deadlines(&mut self, step_ms: i64);

    /// Must move [`Managed::next_deadline_ms`] past `turn.now_ms`.
    fn on_deadline(&mut self, turn: &mut Turn<'_>);

    /// Validates a commit. The caller turns STALE_MEMBER_EPOCH into ILLEGAL_GENERATION for
    /// TxnOffsetCommit.
    fn check_commit(
        &self,
        committer: &Committer,
        partitions: &[CommitPartition<'_>],
    ) -> Result<(), ErrorCode>;

    /// Validates an OffsetFetch that names a member or an epoch.
    fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode>;
}

/// How the shard creates a group of one type.
pub(crate) trait ManagedType: Managed + Sized {
    const TYPE: GroupType;

    /// A new group. Its first successful turn must write a record.
    fn new() -> Self;

    /// Builds the group from its records, any of which may be missing, and starts the members'
    /// timers. Must not write to `turn`.
    fn restore(stored: &Stored, turn: &Turn<'_>) -> Self;
}
