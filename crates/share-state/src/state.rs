//! The stored state of one share partition, and the decisions that change it. Pure.

use std::fmt;
use std::ops::RangeFrom;

use tarn_wire::{ErrorCode, Str, Uuid};

use crate::batches::{Batch, merge};

/// An epoch or count that is unknown. In a request, such an epoch is not checked.
pub(crate) const UNKNOWN: i32 = -1;
/// The start offset of a share partition that has not been fetched yet.
pub(crate) const NO_OFFSET: i64 = -1;
/// State batches of one share partition, after merging.
pub(crate) const BATCHES_MAX: usize = 100_000;

/// A topic partition as one share group consumes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) group: Str,
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
}

impl Key {
    /// Reads the key of a FindCoordinator request. The group id may contain colons.
    pub(crate) fn parse(text: &str) -> Option<Key> {
        let (rest, partition) = text.rsplit_once(':')?;
        let (group, topic_id) = rest.rsplit_once(':')?;
        let key = Key {
            group: group.into(),
            topic_id: topic_id.parse().ok()?,
            partition: partition.parse().ok()?,
        };
        (!group.trim().is_empty()).then_some(key)
    }
}

/// The text whose hash selects the partition of `__share_group_state`.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic_id, self.partition)
    }
}

/// What a partition leader writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) leader_epoch: i32,
    pub(crate) start_offset: i64,
    /// Acknowledged or archived records from the start offset on.
    pub(crate) complete: i32,
    pub(crate) batches: Vec<Batch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) snapshot_epoch: i32,
    pub(crate) state_epoch: i32,
    pub(crate) created_ms: i64,
    pub(crate) snapshot_ms: i64,
    pub(crate) progress: Progress,
}

/// The meaning of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Snapshot(State),
    Update {
        snapshot_epoch: i32,
        progress: Progress,
    },
    Delete,
}

fn is_fenced(given: i32, accepted: RangeFrom<i32>) -> bool {
    given != UNKNOWN && !accepted.contains(&given)
}

impl State {
    /// Replaces any earlier state. A delayed duplicate must not clear the start offset that a
    /// leader has chosen since, because the leader would choose again and could skip records.
    /// Nor must it discard what consumers have acknowledged since.
    pub(crate) fn initialize(
        current: Option<&State>,
        start_offset: i64,
        state_epoch: i32,
        planned_ms: Option<i64>,
        now_ms: i64,
    ) -> Result<Option<Change>, ErrorCode> {
        if start_offset < NO_OFFSET {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        if current.is_some_and(|it| is_fenced(state_epoch, it.state_epoch..)) {
            return Err(ErrorCode::FENCED_STATE_EPOCH);
        }
        if let Some(same) = current.filter(|it| it.state_epoch == state_epoch)
            && (start_offset == NO_OFFSET || planned_ms == Some(same.created_ms))
        {
            return Ok(None);
        }
        Ok(Some(Change::Snapshot(State {
            snapshot_epoch: current.map_or(0, |it| it.snapshot_epoch.wrapping_add(1)),
            state_epoch: current.map_or(state_epoch, |it| it.state_epoch.max(state_epoch)),
            created_ms: planned_ms.unwrap_or(current.map_or(now_ms, |it| it.created_ms)),
            snapshot_ms: now_ms,
            progress: Progress {
                leader_epoch: UNKNOWN,
                start_offset,
                complete: if start_offset == NO_OFFSET {
                    UNKNOWN
                } else {
                    0
                },
                batches: Vec::new(),
            },
        })))
    }

    /// A delayed deletion must not remove the state that was initialized after it.
    pub(crate) fn delete(&self, planned_ms: Option<i64>) -> Result<Change, ErrorCode> {
        match planned_ms.is_some_and(|it| it <= self.created_ms) {
            true => Err(ErrorCode::FENCED_STATE_EPOCH),
            false => Ok(Change::Delete),
        }
    }

    /// A read by a new leader stores its epoch, which fences the previous leader.
    pub(crate) fn read(&self, leader_epoch: i32) -> Result<Option<Change>, ErrorCode> {
        if is_fenced(leader_epoch, self.progress.leader_epoch..) {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        let is_new = leader_epoch > self.progress.leader_epoch;
        Ok(is_new.then(|| {
            self.update(Progress {
                leader_epoch,
                batches: Vec::new(),
                ..self.progress
            })
        }))
    }

    /// Writes may arrive out of order, so the start offset never decreases.
    pub(crate) fn write(&self, state_epoch: i32, mut new: Progress) -> Result<Change, ErrorCode> {
        let stored = &self.progress;
        if is_fenced(new.leader_epoch, stored.leader_epoch..) {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        // State that was deleted and created again can have any epoch. A leader reads before it
        // writes, so a write to state that no leader has read is meant for the previous state.
        let is_current = state_epoch == self.state_epoch && stored.leader_epoch != UNKNOWN;
        if state_epoch != UNKNOWN && !is_current {
            return Err(ErrorCode::FENCED_STATE_EPOCH);
        }
        if !new.batches.iter().all(Batch::is_valid) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        if new.start_offset != NO_OFFSET && new.start_offset < stored.start_offset {
            new.complete = stored.complete;
        }
        new.leader_epoch = stored.leader_epoch;
        new.start_offset = new.start_offset.max(stored.start_offset);
        new.batches = merge(new.batches, new.start_offset);
        // A new batch can split a stored one in two.
        if stored.batches.len() + 2 * new.batches.len() > BATCHES_MAX {
            let all = [&stored.batches[..], &new.batches].concat();
            if merge(all, new.start_offset).len() > BATCHES_MAX {
                return Err(ErrorCode::INVALID_REQUEST);
            }
        }
        Ok(self.update(new))
    }

    fn update(&self, progress: Progress) -> Change {
        Change::Update {
            snapshot_epoch: self.snapshot_epoch,
            progress,
        }
    }

    /// Applies an update record.
    pub(crate) fn apply(&mut self, mut new: Progress) {
        let stored = &mut self.progress;
        stored.leader_epoch = stored.leader_epoch.max(new.leader_epoch);
        if new.start_offset != NO_OFFSET {
            stored.start_offset = new.start_offset;
        }
        stored.complete = new.complete;
        new.batches.append(&mut stored.batches);
        stored.batches = merge(new.batches, stored.start_offset);
    }

    /// The next snapshot, after which all earlier records of the share partition are redundant.
    pub(crate) fn snapshot(&self, update: Option<Progress>, now_ms: i64) -> Change {
        let mut next = State {
            snapshot_epoch: self.snapshot_epoch.wrapping_add(1),
            snapshot_ms: now_ms,
            ..self.clone()
        };
        if let Some(progress) = update {
            next.apply(progress);
        }
        Change::Snapshot(next)
    }
}
