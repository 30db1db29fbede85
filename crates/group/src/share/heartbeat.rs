//! How heartbeats change the members of a share group, its epoch and its assignment.

use std::collections::{BTreeMap, BTreeSet};

use tarn_wire::{ErrorCode, Str};

use super::assignor::{self, Assignment, Subscriber};
use super::topics::Job;
use super::{ShareGroup, Subscription, records};
use crate::managed::{GroupError, Managed, Turn};

pub(crate) const JOIN_EPOCH: i32 = 0;
pub(crate) const LEAVE_EPOCH: i32 = -1;

/// A heartbeat that does not borrow the buffer of its request. `None` means unchanged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeat {
    pub(crate) member_id: Str,
    pub(crate) epoch: i32,
    pub(crate) rack: Option<Str>,
    pub(crate) client_id: Str,
    pub(crate) client_host: Str,
    pub(crate) topics: Option<BTreeSet<Str>>,
}

#[derive(Debug, Default)]
pub(crate) struct Reply {
    pub(crate) epoch: i32,
    pub(crate) interval_ms: i32,
    /// `None` if the member has it already.
    pub(crate) assignment: Option<Assignment>,
    pub(crate) job: Option<Job>,
}

impl ShareGroup {
    pub(crate) fn heartbeat(
        &mut self,
        beat: Heartbeat,
        turn: &mut Turn<'_>,
    ) -> Result<Reply, GroupError> {
        self.check(&beat, turn)?;
        let id = beat.member_id.clone();
        if beat.epoch == LEAVE_EPOCH {
            self.remove(&id, turn);
            self.refresh(true, turn);
            return Ok(Reply {
                epoch: LEAVE_EPOCH,
                ..Reply::default()
            });
        }
        let defaults = &turn.config.defaults;
        let settings = defaults.share_settings(turn.image, turn.group_id);
        let expires_ms = turn.now_ms + i64::from(settings.session_timeout_ms);
        self.sessions.set(&id, expires_ms);
        // A member that is an epoch behind has missed a response.
        let is_behind = self
            .members
            .get(&id)
            .is_none_or(|it| it.epoch != beat.epoch);
        let wants_assignment = is_behind || beat.topics.is_some();
        let resubscribed = self.subscribe(beat, turn);
        if resubscribed || self.hashed_at.is_none_or(|at| at < turn.topics_changed_at) {
            self.refresh(resubscribed, turn);
        }
        let is_due = self.target_ms + i64::from(settings.assignment_interval_ms) <= turn.now_ms;
        if self.target_epoch < self.epoch && (is_due || self.target_ms > turn.now_ms) {
            self.assign(turn);
        }
        let changed = self.reconcile(&id, resubscribed, turn);
        let job = self.initialization(turn);
        let member = self.members.get(&id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        Ok(Reply {
            epoch: member.epoch,
            interval_ms: settings.heartbeat_interval_ms,
            assignment: (wants_assignment || changed).then(|| member.assigned.clone()),
            job,
        })
    }

    fn check(&self, beat: &Heartbeat, turn: &Turn<'_>) -> Result<(), GroupError> {
        let (id, epoch) = (&beat.member_id, beat.epoch);
        let max_size = turn.config.defaults.share.max_size;
        match self.members.get(id) {
            None if epoch != JOIN_EPOCH => {
                let message = format!("Member {id} is not in group {}.", turn.group_id);
                return Err(GroupError::new(ErrorCode::UNKNOWN_MEMBER_ID, message));
            }
            None if self.members.len() >= max_size => {
                let message = format!("The group has {max_size} members (group.share.max.size).");
                return Err(GroupError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message));
            }
            Some(it) if epoch > JOIN_EPOCH && epoch != it.epoch && epoch != it.previous_epoch => {
                let message = format!("The member's epoch is {}, not {epoch}. Rejoin.", it.epoch);
                return Err(GroupError::new(ErrorCode::FENCED_MEMBER_EPOCH, message));
            }
            _ => {}
        }
        let topics = beat.topics.iter().flatten();
        turn.check_lengths(topics.chain(&beat.rack).chain([&beat.client_id]))?;
        if let Some(topics) = &beat.topics {
            let others = self.members.iter().filter(|(other, _)| *other != id);
            let names = others.flat_map(|(_, it)| &it.subscription.topics);
            let bytes = names.chain(topics).map(|it| size_of::<Str>() + it.len());
            let max = turn.config.group_bytes_max;
            if bytes.sum::<usize>() > max {
                let message = format!("The subscriptions exceed {max} bytes (group.max.bytes).");
                return Err(GroupError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message));
            }
        }
        Ok(())
    }

    /// Adds or updates the member. Returns whether its topics changed.
    fn subscribe(&mut self, beat: Heartbeat, turn: &mut Turn<'_>) -> bool {
        if self.members.is_empty() {
            self.topics.distrust();
        }
        let stored = &mut self
            .members
            .entry(beat.member_id.clone())
            .or_default()
            .subscription;
        let topics = beat.topics.filter(|it| *it != stored.topics);
        let (resubscribed, rack) = (topics.is_some(), beat.rack.or(stored.rack.clone()));
        let client = (&rack, &beat.client_id, &beat.client_host);
        if resubscribed || client != (&stored.rack, &stored.client_id, &stored.client_host) {
            *stored = Subscription {
                rack,
                client_id: beat.client_id,
                client_host: beat.client_host,
                topics: topics.unwrap_or_else(|| std::mem::take(&mut stored.topics)),
            };
            records::put_subscription(turn, &beat.member_id, stored);
        }
        resubscribed
    }

    pub(super) fn remove(&mut self, id: &Str, turn: &mut Turn<'_>) {
        self.members.remove(id);
        self.sessions.clear(id);
        records::delete_member(turn, id);
    }

    /// The subscribed partitions that have state, by topic name.
    fn assignable(&self, turn: &Turn<'_>) -> BTreeMap<Str, Assignment> {
        let topics = self.subscribed_topics().into_iter();
        let partitions = |name: Str| {
            let id = turn.image.topic(&name)?.id;
            Some((name, self.topics.initialized_of(id).collect()))
        };
        topics.filter_map(partitions).collect()
    }

    /// Starts a new epoch if the members or the assignable partitions have changed.
    pub(super) fn refresh(&mut self, members_changed: bool, turn: &mut Turn<'_>) {
        const FNV_PRIME: i64 = 0x100_0000_01b3;
        self.topics.forget_deleted(turn);
        let partitions = self.assignable(turn).into_values().flatten();
        let bytes = partitions.flat_map(|(id, index)| id.0.into_iter().chain(index.to_be_bytes()));
        let hash = bytes.fold(1, |hash, it| (hash ^ i64::from(it)).wrapping_mul(FNV_PRIME));
        if members_changed || hash != self.metadata_hash {
            (self.epoch, self.metadata_hash) = (self.epoch.saturating_add(1), hash);
            records::put_epoch(turn, self);
        }
        self.hashed_at = Some(turn.image.offset());
        self.may_lack_state = true;
    }

    fn assign(&mut self, turn: &mut Turn<'_>) {
        let subscribers = Vec::from_iter(self.members.values().map(|it| Subscriber {
            topics: &it.subscription.topics,
            previous: &it.target,
        }));
        let targets = assignor::assign(&subscribers, &self.assignable(turn));
        for ((id, member), target) in self.members.iter_mut().zip(targets) {
            if member.target != target {
                records::put_target(turn, id, &target);
                member.target = target;
            }
        }
        (self.target_epoch, self.target_ms) = (self.epoch, turn.now_ms);
        records::put_target_epoch(turn, self);
    }

    /// Moves the member to its target, without topics that it has left since the target was
    /// computed. Returns whether its partitions changed.
    fn reconcile(&mut self, id: &Str, resubscribed: bool, turn: &mut Turn<'_>) -> bool {
        let member = self.members.get_mut(id);
        let Some(member) = member.filter(|it| resubscribed || it.epoch != self.target_epoch) else {
            return false;
        };
        let is_subscribed = |(topic_id, _): &(_, i32)| {
            let topic = turn.image.topic_by_id(topic_id);
            topic.is_some_and(|it| member.subscription.topics.contains(&it.name))
        };
        let assigned = Assignment::from_iter(member.target.iter().copied().filter(is_subscribed));
        let changed = assigned != member.assigned;
        member.assigned = assigned;
        if member.epoch != self.target_epoch {
            (member.previous_epoch, member.epoch) = (member.epoch, self.target_epoch);
        }
        records::put_assignment(turn, id, member);
        changed
    }

    /// The job that gives state to subscribed partitions. After a failure the next heartbeat
    /// starts another one.
    fn initialization(&mut self, turn: &mut Turn<'_>) -> Option<Job> {
        if !self.may_lack_state || self.topics.is_busy() {
            return None;
        }
        let subscribed = self.subscribed_topics();
        let job = self.topics.initialize(&subscribed, self.epoch, turn);
        self.may_lack_state = job.is_some();
        job
    }
}
