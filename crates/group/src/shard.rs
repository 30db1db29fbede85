//! The groups of one `__consumer_offsets` partition: binds the pure groups to waiting requests, to
//! timers and to records.

mod managed;
mod migration;
mod replay;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

use bytes::Bytes;
use tarn_coordinator::{
    CoordinatorRecord, LoadedMarker, LoadedRecord, Outcome, ReplayError, Shard,
};
use tarn_metadata::Image;
use tarn_types::TimeMs;
use tarn_wire::{ErrorCode, Str};
use tokio::sync::oneshot;

use crate::classic::{
    ClassicGroup, Effect, GroupState, JoinReply, JoinRequest, LeaveRequest, Limits, SyncReply,
    SyncRequest, Token,
};
use crate::config::GroupConfig;
use crate::consumer::ConsumerGroup;
use crate::group::{Group, Kind};
use crate::managed::{GroupType, Turn};
use crate::records;
use crate::stats::GroupStats;

pub(crate) use managed::{Decided, IfMissing};

/// Offsets that one turn of the event loop expires.
const EXPIRED_OFFSETS_MAX: usize = 10_000;

/// What the shards of a broker share.
pub(crate) struct Shared {
    pub(crate) config: GroupConfig,
    /// Returns the latest metadata.
    pub(crate) image: Box<dyn Fn() -> Arc<Image> + Send + Sync>,
    /// See [`Turn::topics_changed_at`].
    pub(crate) topics_changed_at: AtomicI64,
    pub(crate) stats: GroupStats,
}

impl Shared {
    pub(crate) fn turn<'a>(&'a self, group_id: &'a Str, image: &'a Image, now_ms: i64) -> Turn<'a> {
        Turn {
            group_id,
            now_ms,
            image,
            topics_changed_at: self.topics_changed_at.load(Acquire),
            config: &self.config,
            records: Vec::new(),
        }
    }

    /// Replaces a group's contribution to the metrics.
    fn count(&self, group: &mut Group, counted: Option<(GroupType, u64)>) {
        if group.counted == counted {
            return;
        }
        if let Some((group_type, members)) = std::mem::replace(&mut group.counted, counted) {
            self.stats.of(group_type).groups.fetch_sub(1, Relaxed);
            self.stats
                .of(group_type)
                .members
                .fetch_sub(members, Relaxed);
        }
        if let Some((group_type, members)) = counted {
            self.stats.of(group_type).groups.fetch_add(1, Relaxed);
            self.stats
                .of(group_type)
                .members
                .fetch_add(members, Relaxed);
        }
    }
}

/// Answers that leave once the records of the same turn are durable.
#[derive(Default)]
struct Answers {
    joins: Vec<(oneshot::Sender<JoinReply>, JoinReply)>,
    syncs: Vec<(oneshot::Sender<SyncReply>, SyncReply)>,
}

impl Answers {
    fn is_empty(&self) -> bool {
        self.joins.is_empty() && self.syncs.is_empty()
    }

    /// What the answers tell could not be written: every one of them becomes an error.
    fn refuse(&mut self, error: ErrorCode) {
        for (_, reply) in &mut self.joins {
            *reply = JoinReply::error(error, &reply.member_id);
        }
        for (_, reply) in &mut self.syncs {
            *reply = SyncReply::error(error);
        }
    }

    fn send(self) {
        // A client that has gone away needs no answer.
        for (sender, reply) in self.joins {
            let _ = sender.send(reply);
        }
        for (sender, reply) in self.syncs {
            let _ = sender.send(reply);
        }
    }

    fn outcome(self, records: Vec<CoordinatorRecord>) -> Outcome {
        let after =
            (!self.is_empty()).then(|| Box::new(move || self.send()) as Box<dyn FnOnce() + Send>);
        Outcome { records, after }
    }
}

/// The groups of one partition.
pub(crate) struct GroupShard {
    pub(crate) groups: HashMap<Str, Group>,
    pub(crate) shared: Arc<Shared>,
    limits: Limits,
    retention_ms: i64,
    cleanup_ms: i64,
    next_cleanup_ms: i64,
    /// `None` once the partition is loaded.
    loading: Option<HashMap<Str, replay::Loading>>,
    joins: HashMap<Token, oneshot::Sender<JoinReply>>,
    syncs: HashMap<Token, oneshot::Sender<SyncReply>>,
    next_token: Token,
    timers: BTreeSet<(i64, Str)>,
    /// The groups in which each producer id has pending offsets.
    transactions: HashMap<i64, BTreeSet<Str>>,
}

impl GroupShard {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let config = &shared.config;
        GroupShard {
            groups: HashMap::new(),
            limits: config.limits(),
            retention_ms: config.offsets_retention_ms,
            cleanup_ms: config.offsets_retention_check_ms.max(1),
            next_cleanup_ms: i64::MAX,
            loading: Some(HashMap::new()),
            joins: HashMap::new(),
            syncs: HashMap::new(),
            next_token: 0,
            timers: BTreeSet::new(),
            transactions: HashMap::new(),
            shared,
        }
    }

    fn token(&mut self) -> Token {
        self.next_token += 1;
        self.next_token
    }

    fn collect(
        &mut self,
        id: &Str,
        effects: Vec<Effect>,
        records: &mut Vec<CoordinatorRecord>,
        answers: &mut Answers,
    ) {
        let mut persist = false;
        for effect in effects {
            match effect {
                Effect::Join(token, reply) => {
                    if let Some(sender) = self.joins.remove(&token) {
                        answers.joins.push((sender, reply));
                    }
                }
                Effect::Sync(token, reply) => {
                    if let Some(sender) = self.syncs.remove(&token) {
                        answers.syncs.push((sender, reply));
                    }
                }
                Effect::Persist => persist = true,
            }
        }
        // One record for the whole turn, as the group is at its end.
        if persist && let Some(classic) = self.groups.get(id).and_then(Group::classic) {
            match records::group(id, Some(&classic.persisted())) {
                Ok(record) => records.push(record),
                // The sizes are checked where they come in, so this is a fault of ours; the log
                // must not see it.
                Err(error) => {
                    tracing::error!(group = %id, %error, "cannot encode the group metadata");
                    answers.refuse(ErrorCode::UNKNOWN_SERVER_ERROR);
                }
            }
        }
    }

    /// Puts the group's next deadline into the timers, and drops a group that has nothing in it.
    pub(crate) fn settle(&mut self, id: &Str) {
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        let deadline = group.next_deadline_ms();
        if group.timer != deadline {
            if let Some(old) = group.timer {
                self.timers.remove(&(old, id.clone()));
            }
            if let Some(new) = deadline {
                self.timers.insert((new, id.clone()));
            }
            group.timer = deadline;
        }
        let counted = (group.group_type(), group.member_count() as u64);
        let is_unused = group.classic().is_some_and(ClassicGroup::is_empty)
            && group.offsets.is_empty()
            && group.keys.is_empty();
        self.shared.count(group, (!is_unused).then_some(counted));
        if is_unused {
            self.groups.remove(id);
        }
    }

    pub(crate) fn join(
        &mut self,
        id: Str,
        request: JoinRequest,
        sender: oneshot::Sender<JoinReply>,
        now_ms: i64,
    ) -> Outcome {
        let mut answers = Answers::default();
        if !self.groups.contains_key(&id) && !request.member_id.is_empty() {
            answers.joins.push((
                sender,
                JoinReply::error(ErrorCode::UNKNOWN_MEMBER_ID, &request.member_id),
            ));
            return answers.outcome(Vec::new());
        }
        let join =
            |group: &mut ConsumerGroup, turn: &mut Turn<'_>| group.classic_join(&request, turn);
        if let Some((reply, outcome)) = self.in_consumer_group(&id, now_ms, join) {
            answers.joins.push((sender, reply));
            return answers.outcome(outcome.records);
        }
        let (token, limits) = (self.token(), self.limits);
        self.joins.insert(token, sender);
        let group = self.group_or_new(&id, now_ms);
        if let Some(classic) = group.classic_mut() {
            let effects = classic.join(request, token, &limits, now_ms);
            return self.finish(&id, effects, answers);
        }
        if !group.is_empty() || group.group_type() == GroupType::Share {
            let reply = JoinReply::error(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, &Str::EMPTY);
            return self.finish(&id, vec![Effect::Join(token, reply)], answers);
        }
        // An empty group of another type becomes a classic one if that accepts the member.
        let mut classic = Box::new(ClassicGroup::new(now_ms));
        let effects = classic.join(request, token, &limits, now_ms);
        let mut records = match classic.is_empty() {
            true => Vec::new(),
            false => self.convert(&id, Kind::Classic(classic), now_ms),
        };
        self.collect(&id, effects, &mut records, &mut answers);
        self.settle(&id);
        answers.outcome(records)
    }

    pub(crate) fn sync(
        &mut self,
        id: Str,
        request: SyncRequest,
        sender: oneshot::Sender<SyncReply>,
        now_ms: i64,
    ) -> Outcome {
        let mut answers = Answers::default();
        let sync =
            |group: &mut ConsumerGroup, turn: &mut Turn<'_>| group.classic_sync(&request, turn);
        if let Some((reply, outcome)) = self.in_consumer_group(&id, now_ms, sync) {
            answers
                .syncs
                .push((sender, reply.unwrap_or_else(SyncReply::error)));
            return answers.outcome(outcome.records);
        }
        if self.groups.get(&id).and_then(Group::classic).is_none() {
            answers
                .syncs
                .push((sender, SyncReply::error(ErrorCode::UNKNOWN_MEMBER_ID)));
            return answers.outcome(Vec::new());
        }
        let token = self.token();
        self.syncs.insert(token, sender);
        let limits = self.limits;
        let effects = self
            .groups
            .get_mut(&id)
            .and_then(Group::classic_mut)
            .map(|classic| classic.sync(request, token, &limits, now_ms))
            .unwrap_or_default();
        self.finish(&id, effects, answers)
    }

    fn finish(&mut self, id: &Str, effects: Vec<Effect>, mut answers: Answers) -> Outcome {
        let mut records = Vec::new();
        self.collect(id, effects, &mut records, &mut answers);
        self.settle(id);
        answers.outcome(records)
    }

    /// Heartbeat. Only moves a session later: the timers need not know, they look again when the
    /// old deadline comes.
    pub(crate) fn heartbeat(
        &mut self,
        id: &Str,
        member_id: &Str,
        instance_id: Option<&Str>,
        generation: i32,
        now_ms: i64,
    ) -> (Vec<CoordinatorRecord>, ErrorCode) {
        if let Some(classic) = self.groups.get_mut(id).and_then(Group::classic_mut) {
            let code = classic.heartbeat(member_id, instance_id, generation, now_ms);
            return (Vec::new(), code);
        }
        let renewed = self.in_consumer_group(id, now_ms, |group, turn| {
            group.classic_heartbeat(member_id, instance_id, generation, turn)
        });
        match renewed {
            Some((result, outcome)) => (outcome.records, result.err().unwrap_or(ErrorCode::NONE)),
            None => (Vec::new(), ErrorCode::UNKNOWN_MEMBER_ID),
        }
    }

    /// LeaveGroup. The codes are in the order of `leaving`.
    pub(crate) fn leave(
        &mut self,
        id: &Str,
        leaving: &[LeaveRequest],
        now_ms: i64,
    ) -> (Vec<ErrorCode>, Outcome) {
        let Some(classic) = self.groups.get_mut(id).and_then(Group::classic_mut) else {
            let left = self.in_consumer_group(id, now_ms, |group, turn| {
                let leave = |member| group.classic_leave(member, turn);
                leaving.iter().map(leave).collect()
            });
            let unknown = vec![ErrorCode::UNKNOWN_MEMBER_ID; leaving.len()];
            return left.unwrap_or((unknown, Outcome::default()));
        };
        let (codes, effects) = classic.leave(leaving, &self.limits, now_ms);
        (codes, self.finish(id, effects, Answers::default()))
    }

    /// The group, or a new one without members.
    pub(crate) fn group_or_new(&mut self, id: &Str, now_ms: i64) -> &mut Group {
        self.groups
            .entry(id.clone())
            .or_insert_with(|| Group::new(now_ms))
    }

    /// Deletes a group with all its offsets, if nobody is in it.
    pub(crate) fn delete(
        &mut self,
        id: &Str,
        now_ms: i64,
    ) -> Result<Vec<CoordinatorRecord>, ErrorCode> {
        let group = self.groups.get_mut(id);
        let group = group.ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        if !group.is_empty() {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        let mut tombstones: Vec<_> = group
            .offsets
            .keys()
            .into_iter()
            .filter_map(|(topic, index)| records::offset(id, topic, index, None).ok())
            .collect();
        tombstones.extend(group.delete(id, now_ms));
        Ok(tombstones)
    }

    /// Tombstones for every offset of these topics (they were deleted).
    pub(crate) fn forget_topics(&self, topics: &BTreeSet<Str>) -> Vec<CoordinatorRecord> {
        let mut tombstones = Vec::new();
        for (id, group) in &self.groups {
            let gone = group
                .offsets
                .keys()
                .into_iter()
                .filter(|(topic, _)| topics.contains(*topic));
            tombstones
                .extend(gone.flat_map(|(topic, index)| records::offset(id, topic, index, None)));
        }
        tombstones
    }

    /// Tombstones for expired offsets and groups. If there are too many, the next turn continues.
    fn cleanup(&mut self, now_ms: i64) -> Vec<CoordinatorRecord> {
        self.next_cleanup_ms = now_ms.saturating_add(self.cleanup_ms);
        let mut tombstones = Vec::new();
        for (id, group) in &mut self.groups {
            // Its progress is in the share state, which does not expire.
            if group.group_type() == GroupType::Share {
                continue;
            }
            let mut expired = group.expired_offsets(TimeMs(now_ms), self.retention_ms);
            expired.truncate(EXPIRED_OFFSETS_MAX - tombstones.len());
            let all = expired.len() == group.offsets.partitions().count();
            tombstones.extend(
                expired
                    .iter()
                    .flat_map(|(topic, index)| records::offset(id, topic, *index, None)),
            );
            if all && group.is_empty() && !group.offsets.has_pending() {
                tombstones.extend(group.delete(id, now_ms));
            }
            if tombstones.len() >= EXPIRED_OFFSETS_MAX {
                self.next_cleanup_ms = now_ms.saturating_add(1);
                break;
            }
        }
        tombstones
    }
}

impl Drop for GroupShard {
    fn drop(&mut self) {
        for group in self.groups.values_mut() {
            self.shared.count(group, None);
        }
    }
}

impl Shard for GroupShard {
    fn replay(&mut self, record: LoadedRecord) -> Result<(), ReplayError> {
        self.replay_record(record)
    }

    fn replay_marker(&mut self, marker: LoadedMarker) {
        let producer_id = marker.producer_id;
        for id in self.transactions.remove(&producer_id).unwrap_or_default() {
            if let Some(group) = self.groups.get_mut(&id) {
                group.offsets.end_transaction(producer_id, marker.committed);
            }
            if self.loading.is_none() {
                self.settle(&id);
            }
        }
    }

    fn loaded(&mut self, now_ms: i64) {
        self.next_cleanup_ms = now_ms.saturating_add(self.cleanup_ms);
        self.finish_loading(now_ms);
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        let timer = self.timers.first().map(|(at, _)| *at);
        let cleanup = (!self.groups.is_empty()).then_some(self.next_cleanup_ms);
        timer.into_iter().chain(cleanup).min()
    }

    fn clock_stepped(&mut self, step_ms: i64) {
        self.next_cleanup_ms = self.next_cleanup_ms.saturating_add(step_ms);
        for (_, id) in std::mem::take(&mut self.timers) {
            if let Some(group) = self.groups.get_mut(&id) {
                group.shift_deadlines(step_ms);
                group.timer = None;
            }
            self.settle(&id);
        }
    }

    fn on_deadline(&mut self, now_ms: i64) -> Outcome {
        let (mut records, mut answers) = (Vec::new(), Answers::default());
        if self.next_cleanup_ms <= now_ms {
            records = self.cleanup(now_ms);
        }
        let due: Vec<Str> = self
            .timers
            .iter()
            .take_while(|(at, _)| *at <= now_ms)
            .map(|(_, id)| id.clone())
            .collect();
        let (shared, image) = (self.shared.clone(), (self.shared.image)());
        for id in due {
            match self.groups.get_mut(&id).map(|group| &mut group.kind) {
                Some(Kind::Classic(classic)) => {
                    let effects = classic.expire(&self.limits, now_ms);
                    self.collect(&id, effects, &mut records, &mut answers);
                    self.settle(&id);
                }
                Some(Kind::Managed(managed)) => {
                    let mut turn = shared.turn(&id, &image, now_ms);
                    managed.on_deadline(&mut turn);
                    records.extend(self.finish_managed(turn).records);
                }
                None => {}
            }
        }
        answers.outcome(records)
    }
}

/// What a member sees of itself in DescribeGroups: its metadata for the protocol in force, once
/// there is one.
pub(crate) fn shown_metadata(group: &ClassicGroup, metadata: impl FnOnce(&str) -> Bytes) -> Bytes {
    match (group.state(), group.protocol()) {
        (GroupState::Stable, Some(protocol)) => metadata(protocol),
        _ => Bytes::new(),
    }
}
