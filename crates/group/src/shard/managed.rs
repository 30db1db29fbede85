//! Decisions about groups with server-side assignment: finding, creating and converting them.

use tarn_coordinator::{CoordinatorRecord, Outcome};
use tarn_wire::{ErrorCode, Str};

use super::GroupShard;
use crate::group::{Group, Kind};
use crate::managed::{GroupError, GroupType, ManagedType, Turn};

/// What to do if a request addresses a group that does not exist with the request's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfMissing {
    /// Return GROUP_ID_NOT_FOUND.
    Fail,
    /// Create it, or convert an empty classic group and keep its offsets. If the decision fails,
    /// neither happens.
    Create,
}

/// The result of a decision, and what the runtime must do before it is returned.
pub(crate) type Decided<R> = (Result<R, GroupError>, Outcome);

pub(super) fn not_found(id: &Str, wanted: GroupType, exists: bool) -> GroupError {
    let message = match exists {
        true => format!("Group {id} is not a {} group.", wanted.name()),
        false => format!("Group {id} not found."),
    };
    GroupError::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
}

impl GroupShard {
    /// The group, if it exists and has this type.
    pub(crate) fn managed<G: ManagedType>(&self, id: &Str) -> Result<&G, GroupError> {
        let group = self.groups.get(id);
        let managed = group.and_then(Group::managed);
        managed.ok_or_else(|| not_found(id, G::TYPE, group.is_some()))
    }

    /// Runs a decision on a group of type `G`. `id` must not borrow the buffer of a request.
    pub(crate) fn update<G: ManagedType, R>(
        &mut self,
        id: &Str,
        if_missing: IfMissing,
        now_ms: i64,
        decide: impl FnOnce(&mut G, &mut Turn<'_>) -> Result<R, GroupError>,
    ) -> Decided<R> {
        let (shared, image) = (self.shared.clone(), (self.shared.image)());
        let mut turn = shared.turn(id, &image, now_ms);
        let existing = self.groups.get_mut(id);
        let exists = existing.is_some();
        let convertible = existing.as_deref().is_none_or(|group| {
            // A share group cannot use committed offsets.
            group.group_type() == GroupType::Classic
                && group.is_empty()
                && (G::TYPE != GroupType::Share || group.offsets.is_empty())
        });
        let result = match existing.and_then(Group::managed_mut::<G>) {
            Some(group) => decide(group, &mut turn),
            None if convertible && if_missing == IfMissing::Create => {
                let mut group = G::new();
                let result = decide(&mut group, &mut turn);
                if result.is_err() {
                    return (result, Outcome::default());
                }
                let tombstones = self.convert(id, Kind::Managed(Box::new(group)), now_ms);
                turn.records.splice(0..0, tombstones);
                result
            }
            None => return (Err(not_found(id, G::TYPE, exists)), Outcome::default()),
        };
        (result, self.finish_managed(turn))
    }

    /// Replaces the membership of a group, and returns the tombstones of the old one.
    pub(super) fn convert(&mut self, id: &Str, kind: Kind, now_ms: i64) -> Vec<CoordinatorRecord> {
        let group = self.group_or_new(id, now_ms);
        group.kind = kind;
        group.tombstones()
    }

    pub(super) fn finish_managed(&mut self, mut turn: Turn<'_>) -> Outcome {
        self.downgrade_if_due(&mut turn);
        self.settle(turn.group_id);
        Outcome {
            records: turn.records,
            after: None,
        }
    }
}
