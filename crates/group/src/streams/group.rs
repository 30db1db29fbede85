//! A streams group: its stored state, its timers, and its rules for offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use tarn_metadata::Image;
use tarn_wire::{ErrorCode, Str};

use super::assignment::Progress;
use super::layout::{Layout, NotReady};
use super::records::State;
use super::tasks::Task;
use super::topology::{Topology, inputs};
use crate::managed::{
    CommitPartition, Committer, Deadlines, GroupType, Managed, ManagedType, Stored, Turn,
};

/// The first version of OffsetCommit with a member epoch.
const MEMBER_EPOCH_FROM: i16 = 9;

/// A topology applied to one metadata image.
#[derive(Debug)]
pub(super) struct Resolved {
    pub(super) image_offset: i64,
    pub(super) hash: i64,
    pub(super) layout: Result<Layout, NotReady>,
}

impl Resolved {
    pub(super) fn new(topology: &Topology, image: &Image) -> Resolved {
        let (mut hasher, mut partitions) = (DefaultHasher::new(), BTreeMap::new());
        for name in topology.required_topics() {
            if let Some(topic) = image.topic(name) {
                (name, topic.id.0, topic.partition_count()).hash(&mut hasher);
                partitions.insert(name.clone(), topic.partition_count());
            }
        }
        Resolved {
            image_offset: image.offset(),
            hash: hasher.finish().cast_signed(),
            layout: Layout::new(topology, partitions),
        }
    }
}

/// A streams group. All but `state` is lost with the coordinator.
#[derive(Debug, Default)]
pub(crate) struct StreamsGroup {
    pub(super) state: State,
    pub(super) resolved: Option<Resolved>,
    pub(super) sessions: Deadlines,
    /// Of the members that must give up tasks.
    pub(super) revocations: Deadlines,
    /// The end of the initial rebalance delay.
    pub(super) delayed_until_ms: i64,
    /// The member that asked all others to shut down.
    pub(super) shutdown_by: Option<Str>,
    /// `None` after a change, until the next heartbeat computes it.
    pub(super) endpoints_epoch: Option<i32>,
}

impl StreamsGroup {
    pub(super) fn layout(&self) -> Option<&Layout> {
        self.resolved.as_ref()?.layout.as_ref().ok()
    }

    pub(super) fn remove(&mut self, id: &Str, turn: &mut Turn<'_>) {
        self.state.remove(id, turn);
        self.sessions.clear(id);
        self.revocations.clear(id);
        self.endpoints_epoch = None;
        if self.state.members.is_empty() {
            self.shutdown_by = None;
        }
    }

    /// Starts or stops the rebalance timeout of a member whose assignment has changed.
    pub(super) fn watch_revocation(&mut self, id: &Str, now_ms: i64) {
        match self.state.members.get(id) {
            Some(member) if member.current.progress == Progress::Revoking => {
                let timeout_ms = i64::from(member.metadata.rebalance_timeout_ms);
                self.revocations.set(id, now_ms + timeout_ms);
            }
            _ => self.revocations.clear(id),
        }
    }
}

impl ManagedType for StreamsGroup {
    const TYPE: GroupType = GroupType::Streams;

    fn new() -> Self {
        StreamsGroup::default()
    }

    fn restore(stored: &Stored, turn: &Turn<'_>) -> Self {
        let state = State::restore(stored, turn.group_id);
        let ids: Vec<Str> = state.members.keys().cloned().collect();
        let mut group = StreamsGroup {
            resolved: state
                .topology
                .as_ref()
                .map(|it| Resolved::new(it, turn.image)),
            state,
            ..StreamsGroup::default()
        };
        let settings = turn
            .config
            .defaults
            .streams_settings(turn.image, turn.group_id);
        for id in &ids {
            group
                .sessions
                .set(id, turn.now_ms + i64::from(settings.session_timeout_ms));
            group.watch_revocation(id, turn.now_ms);
        }
        group
    }
}

impl Managed for StreamsGroup {
    fn group_type(&self) -> GroupType {
        GroupType::Streams
    }

    fn state_name(&self) -> &'static str {
        let State {
            members,
            epoch,
            target_epoch,
            inputs,
            ..
        } = &self.state;
        if members.is_empty() {
            "Empty"
        } else if !inputs.ready {
            "NotReady"
        } else if epoch > target_epoch {
            "Assigning"
        } else if members
            .values()
            .all(|it| it.current.has_reached(*target_epoch))
        {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn member_count(&self) -> usize {
        self.state.members.len()
    }

    fn subscribed_topics(&self) -> BTreeSet<Str> {
        let running = self
            .state
            .topology
            .iter()
            .filter(|_| self.member_count() > 0);
        running
            .flat_map(|it| &it.subtopologies)
            .flat_map(inputs)
            .cloned()
            .collect()
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        self.sessions
            .next_ms()
            .into_iter()
            .chain(self.revocations.next_ms())
            .min()
    }

    fn shift_deadlines(&mut self, step_ms: i64) {
        self.sessions.shift(step_ms);
        self.revocations.shift(step_ms);
        self.delayed_until_ms = self.delayed_until_ms.saturating_add(step_ms);
    }

    fn on_deadline(&mut self, turn: &mut Turn<'_>) {
        let group = turn.group_id;
        while let Some(member) = self.sessions.pop_due(turn.now_ms) {
            tracing::info!(%group, %member, "removing a member whose session timed out");
            self.remove(&member, turn);
        }
        while let Some(member) = self.revocations.pop_due(turn.now_ms) {
            tracing::info!(%group, %member, "removing a member that did not revoke tasks in time");
            self.remove(&member, turn);
        }
    }

    /// An older epoch is accepted for the tasks that the member has held since that epoch.
    fn check_commit(
        &self,
        committer: &Committer,
        partitions: &[CommitPartition<'_>],
    ) -> Result<(), ErrorCode> {
        if (committer.epoch < 0 && self.member_count() == 0) || committer.is_anonymous_producer() {
            return Ok(());
        }
        let member = self.state.members.get(&committer.member_id);
        let current = &member.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?.current;
        if committer
            .version
            .is_some_and(|version| version < MEMBER_EPOCH_FROM)
        {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let since = |partition: &CommitPartition<'_>| {
            let subtopology = self
                .state
                .topology
                .as_ref()?
                .reader_of(partition.topic)?
                .clone();
            current.active_since(&Task {
                subtopology,
                partition: partition.index,
            })
        };
        let held = |it| since(it).is_some_and(|since| since <= committer.epoch);
        let valid = committer.epoch == current.epoch
            || (committer.epoch < current.epoch && partitions.iter().all(held));
        valid.then_some(()).ok_or(ErrorCode::STALE_MEMBER_EPOCH)
    }

    fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        let member = self
            .state
            .members
            .get(member_id)
            .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        (member.current.epoch == epoch)
            .then_some(())
            .ok_or(ErrorCode::STALE_MEMBER_EPOCH)
    }
}
