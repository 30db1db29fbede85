//! Share groups (KIP-932): members, their assignment, and which share partitions have state.
//!
//! The group is a pure state machine. It assigns a partition only once the share coordinator has
//! state for it, and describes changes to that state as jobs, which its caller runs. Members may
//! share a partition, so a new assignment takes effect without a revocation.

mod assignor;
mod describe;
mod heartbeat;
mod records;
mod topics;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use tarn_wire::{ErrorCode, Str};

use crate::managed::{
    CommitPartition, Committer, Deadlines, GroupError, GroupType, Managed, ManagedType, Stored,
    Turn,
};
use topics::Topics;

pub(crate) use assignor::{Assignment, by_topic};
pub(crate) use heartbeat::{Heartbeat, JOIN_EPOCH, LEAVE_EPOCH};
pub(crate) use topics::{ByPartition, Failures, Job, NO_OFFSET};

/// What a member tells about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Subscription {
    rack: Option<Str>,
    client_id: Str,
    client_host: Str,
    topics: BTreeSet<Str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Member {
    subscription: Subscription,
    epoch: i32,
    previous_epoch: i32,
    /// What the member was last told.
    assigned: Assignment,
    /// What it gets at its next heartbeat.
    target: Assignment,
}

pub(crate) struct ShareGroup {
    epoch: i32,
    /// Of the partitions that could be assigned in this epoch.
    metadata_hash: i64,
    target_epoch: i32,
    /// When the target assignment was computed.
    target_ms: i64,
    members: BTreeMap<Str, Member>,
    sessions: Deadlines,
    pub(crate) topics: Topics,
    /// The metadata offset at which the hash was last computed.
    hashed_at: Option<i64>,
    /// Whether subscribed partitions may lack state.
    may_lack_state: bool,
}

impl ShareGroup {
    /// Offsets can change only while nobody consumes.
    pub(crate) fn check_empty(&self) -> Result<(), GroupError> {
        match self.members.is_empty() {
            true => Ok(()),
            false => Err(GroupError::new(
                ErrorCode::NON_EMPTY_GROUP,
                "The group is not empty. Stop its consumers first.",
            )),
        }
    }

    /// The job that sets these start offsets.
    pub(crate) fn alter(&mut self, offsets: ByPartition<i64>, turn: &mut Turn<'_>) -> Job {
        // The group may be new.
        if self.topics.is_empty() {
            records::put_epoch(turn, self);
        }
        self.topics.alter(offsets, self.epoch, turn)
    }

    /// Records the result of a job. The next heartbeat assigns what it has initialized.
    pub(crate) fn finish(
        &mut self,
        job: Job,
        failures: &Failures,
        turn: &mut Turn<'_>,
    ) -> Result<(), ErrorCode> {
        self.hashed_at = None;
        self.topics.finish(job, failures, turn)
    }
}

impl Managed for ShareGroup {
    fn group_type(&self) -> GroupType {
        GroupType::Share
    }

    fn state_name(&self) -> &'static str {
        match self.members.is_empty() {
            true => "Empty",
            false => "Stable",
        }
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn subscribed_topics(&self) -> BTreeSet<Str> {
        let members = self.members.values();
        let topics = BTreeSet::from_iter(members.flat_map(|it| &it.subscription.topics));
        topics.into_iter().cloned().collect()
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        self.sessions.next_ms()
    }

    fn shift_deadlines(&mut self, step_ms: i64) {
        self.sessions.shift(step_ms);
    }

    fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        let before = self.members.len();
        while let Some(member) = self.sessions.pop_due(turn.now_ms) {
            tracing::info!(group = %turn.group_id, %member, "share group member timed out");
            self.remove(&member, turn);
        }
        if self.members.len() < before {
            self.refresh(true, turn);
        }
    }

    fn check_commit(&self, _: &Committer, _: &[CommitPartition<'_>]) -> Result<(), ErrorCode> {
        Err(ErrorCode::GROUP_ID_NOT_FOUND)
    }

    /// There are no committed offsets to protect.
    fn check_fetch(&self, _: &str, _: i32) -> Result<(), ErrorCode> {
        Ok(())
    }
}

impl ManagedType for ShareGroup {
    const TYPE: GroupType = GroupType::Share;

    fn new() -> Self {
        ShareGroup {
            epoch: 1,
            metadata_hash: 0,
            target_epoch: 1,
            target_ms: 0,
            members: BTreeMap::new(),
            sessions: Deadlines::default(),
            topics: Topics::default(),
            hashed_at: None,
            may_lack_state: true,
        }
    }

    fn restore(stored: &Stored, turn: &Turn<'_>) -> Self {
        let mut group = records::restore(stored);
        let defaults = &turn.config.defaults;
        let settings = defaults.share_settings(turn.image, turn.group_id);
        let expires_ms = turn.now_ms + i64::from(settings.session_timeout_ms);
        for id in group.members.keys() {
            group.sessions.set(id, expires_ms);
        }
        group
    }
}
