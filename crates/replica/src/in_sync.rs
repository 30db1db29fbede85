//! What the leader of a partition with several replicas knows of its followers, and what follows
//! from it: how far the high watermark may go, and which replicas are in sync. Pure: no clock, no
//! log, no controller.
//!
//! Guards I-2: a replica counts for the high watermark from the moment it is proposed for the ISR
//! (the controller may have taken it in before we hear of it) until the metadata says that it is
//! not in it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_types::{LeaderEpoch, NodeId};
use tokio::time::Instant;

use crate::fetch::ReplicaReader;
use crate::partition::Assignment;
use crate::role::LeaderBounds;

/// A follower that has everything but asks no more leaves the ISR so much later than one that lags:
/// perhaps it cannot read its log. Longer than the long poll of an idle partition.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// What a follower's Fetch says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FollowerFetch {
    pub(crate) id: NodeId,
    /// Epoch under which it is registered, −1 = not told.
    pub(crate) broker_epoch: i64,
    /// Its log end; with durability `disk` everything below is on its disk.
    pub(crate) log_end: i64,
    pub(crate) log_start: i64,
}

/// The time of the latest Fetch of a follower's session. It stands for a Fetch of each partition in
/// which the follower was at the log end, so it may advance only after every partition that changed
/// before that time has been noted.
#[derive(Clone, Debug)]
pub(crate) struct SessionClock(Arc<Mutex<Instant>>);

impl SessionClock {
    pub(crate) fn new(now: Instant) -> SessionClock {
        SessionClock(Arc::new(Mutex::new(now)))
    }

    pub(crate) fn advance(&self, to: Instant) {
        *self.0.lock() = to;
    }

    fn time(&self) -> Instant {
        *self.0.lock()
    }

    fn is(&self, other: &SessionClock) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// What is known of a follower since this leadership began.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    pub(crate) id: NodeId,
    pub(crate) broker_epoch: i64,
    /// `None` = it has not fetched yet.
    pub(crate) log_end: Option<i64>,
    pub(crate) log_start: i64,
    /// Without the time since then in which it was idle: see [`Self::last_fetch`].
    fetched_at: Option<Instant>,
    /// The same for [`Self::last_caught_up`].
    caught_up_at: Option<Instant>,
    /// The session of its last Fetch.
    session: Option<SessionClock>,
    /// What it was told last.
    pub(crate) told: LeaderBounds,
    /// The leader's log end at its last Fetch.
    leader_end_then: i64,
    /// It is not in sync but so near to it that the high watermark waits for it, or it would never
    /// reach it under load.
    is_joining: bool,
}

/// A change of the ISR that was proposed and is not in the metadata yet.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Proposed {
    isr: Vec<NodeId>,
    partition_epoch: i32,
    /// When it is decided again: nothing was heard of it, or it is not known what became of it.
    again_at: Instant,
    /// It follows one of which is not known what became of it.
    is_uncertain: bool,
}

/// What the controller made of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The metadata will show it.
    Accepted,
    /// It was not applied and never will be.
    Refused,
    /// It may have been applied.
    Unknown,
}

/// What a decision about the ISR needs to know.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    pub(crate) now: Instant,
    pub(crate) leader_end: i64,
    pub(crate) high_watermark: i64,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_max: Duration,
    /// `min.insync.replicas`.
    pub(crate) min_in_sync: usize,
}

/// Of this broker over a partition, for one leader epoch.
#[derive(Clone, Debug)]
pub(crate) struct Leadership {
    node: NodeId,
    pub(crate) epoch: LeaderEpoch,
    /// The log end when it began.
    pub(crate) start_offset: i64,
    partition_epoch: i32,
    isr: Vec<NodeId>,
    /// A replica outside the ISR may be elected.
    has_eligible: bool,
    followers: Vec<Follower>,
    proposed: Option<Proposed>,
    /// No proposal before this time, because the last one was refused.
    refused_until: Option<Instant>,
}

impl Follower {
    fn new(id: NodeId, caught_up_at: Option<Instant>) -> Follower {
        Follower {
            id,
            broker_epoch: -1,
            log_end: None,
            log_start: -1,
            fetched_at: None,
            caught_up_at,
            session: None,
            told: LeaderBounds {
                high_watermark: -1,
                log_start: -1,
            },
            leader_end_then: i64::MAX,
            is_joining: false,
        }
    }

    /// The latest Fetch of its session, if its last noted Fetch was at the log end.
    fn idle_until(&self) -> Option<Instant> {
        let had_all = self.log_end.is_some_and(|end| end >= self.leader_end_then);
        let session = self.session.as_ref().filter(|_| had_all);
        session.map(SessionClock::time)
    }

    /// When it last fetched.
    pub(crate) fn last_fetch(&self) -> Option<Instant> {
        self.fetched_at.max(self.idle_until())
    }

    /// When it last had everything that the leader had.
    pub(crate) fn last_caught_up(&self) -> Option<Instant> {
        self.caught_up_at.max(self.idle_until())
    }

    /// Keeps the time in which it was idle. Must precede each change of `log_end` or `session`.
    fn keep_idle_time(&mut self) {
        let idle_until = self.idle_until();
        self.fetched_at = self.fetched_at.max(idle_until);
        self.caught_up_at = self.caught_up_at.max(idle_until);
    }

    fn forget_log_end(&mut self) {
        self.keep_idle_time();
        self.log_end = None;
    }

    fn fetched(&mut self, fetch: FollowerFetch, session: &SessionClock, situation: &Situation) {
        let (leader_end, now) = (situation.leader_end, situation.now);
        self.keep_idle_time();
        if !self.session.as_ref().is_some_and(|known| known.is(session)) {
            self.session = Some(session.clone());
        }
        let caught_up_at = if fetch.log_end >= leader_end {
            Some(now)
        } else if fetch.log_end >= self.leader_end_then {
            self.fetched_at
        } else {
            None
        };
        self.caught_up_at = self.caught_up_at.max(caught_up_at);
        self.leader_end_then = leader_end;
        self.fetched_at = Some(now);
        self.broker_epoch = fetch.broker_epoch;
        self.log_end = Some(fetch.log_end);
        self.log_start = fetch.log_start;
    }

    /// Whether it told this log end in this registration, and our log was not cut since.
    pub(crate) fn is_at(&self, reader: ReplicaReader, log_end: i64) -> bool {
        (self.broker_epoch, self.log_end) == (reader.epoch, Some(log_end))
    }

    /// What others may wait for.
    fn position(&self) -> (Option<i64>, i64, bool) {
        (self.log_end, self.log_start, self.is_joining)
    }

    /// Whether it has everything, or had it not too long ago.
    fn is_caught_up(&self, situation: &Situation) -> bool {
        let is_within = |at: Option<Instant>, max: Duration| {
            at.is_some_and(|at| situation.now.saturating_duration_since(at) <= max)
        };
        let has_all = self.log_end.is_some_and(|end| end >= situation.leader_end);
        is_within(self.last_caught_up(), situation.lag_max)
            || has_all && is_within(self.last_fetch(), situation.lag_max + IDLE_MAX)
    }
}

impl Leadership {
    /// Begins at `log_end`. In-sync replicas have until the longest lag to be heard of.
    pub(crate) fn new(node: NodeId, assignment: &Assignment, log_end: i64, now: Instant) -> Self {
        let mut leadership = Leadership {
            node,
            epoch: assignment.leader_epoch,
            start_offset: log_end,
            partition_epoch: assignment.partition_epoch,
            isr: Vec::new(),
            has_eligible: false,
            followers: Vec::new(),
            proposed: None,
            refused_until: None,
        };
        leadership.update(assignment, now);
        leadership
    }

    /// Takes newer metadata of the same leadership.
    pub(crate) fn update(&mut self, assignment: &Assignment, now: Instant) {
        // A follower that left the ISR has to fetch again before it can rejoin.
        self.followers
            .retain(|f| assignment.isr.contains(&f.id) || !self.isr.contains(&f.id));
        self.has_eligible = assignment.has_eligible;
        self.isr.clone_from(&assignment.isr);
        self.partition_epoch = assignment.partition_epoch;
        let others = assignment.replicas.iter().filter(|&&id| id != self.node);
        let mut before = std::mem::take(&mut self.followers);
        for &id in others {
            let known = before.iter().position(|follower| follower.id == id);
            self.followers.push(match known {
                Some(at) => before.swap_remove(at),
                None => Follower::new(id, assignment.isr.contains(&id).then_some(now)),
            });
        }
        // A proposal holds for one partition epoch: it is in the metadata by now, or void.
        if self
            .proposed
            .as_ref()
            .is_some_and(|proposed| proposed.partition_epoch < assignment.partition_epoch)
        {
            self.proposed = None;
            self.refused_until = None;
        }
    }

    /// Whether this is the leader epoch, if the caller knows one.
    pub(crate) fn is_of(&self, epoch: LeaderEpoch) -> bool {
        !epoch.is_known() || epoch == self.epoch
    }

    pub(crate) fn followers(&self) -> &[Follower] {
        &self.followers
    }

    pub(crate) fn follower(&mut self, id: NodeId) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.id == id)
    }

    /// Replicas of the partition, the leader among them.
    pub(crate) fn replicas(&self) -> usize {
        self.followers.len() + 1
    }

    pub(crate) fn isr(&self) -> &[NodeId] {
        &self.isr
    }

    /// The committed ISR and what is proposed to be in it.
    fn is_in_maximal_isr(&self, id: NodeId) -> bool {
        let proposed = self.proposed.as_ref();
        self.isr.contains(&id) || proposed.is_some_and(|proposed| proposed.isr.contains(&id))
    }

    fn counts(&self, follower: &Follower) -> bool {
        follower.is_joining || self.is_in_maximal_isr(follower.id)
    }

    /// Whether this follower is in sync, or its log was compared with the leader's.
    pub(crate) fn has_verified(&self, id: NodeId) -> bool {
        let has_fetched = |follower: &Follower| follower.id == id && follower.log_end.is_some();
        self.is_in_maximal_isr(id) || self.followers.iter().any(has_fetched)
    }

    /// Whether this follower is in the ISR and has told a log end in this registration, and the
    /// leader's log was not cut since.
    pub(crate) fn is_known_in_sync(&self, reader: ReplicaReader) -> bool {
        let is_known = |follower: &Follower| {
            follower.id == reader.id
                && follower.broker_epoch == reader.epoch
                && follower.log_end.is_some()
        };
        self.isr.contains(&reader.id) && self.followers.iter().any(is_known)
    }

    /// Whether the high watermark waits for this follower.
    pub(crate) fn waits_for(&self, id: NodeId) -> bool {
        let mut followers = self.followers.iter();
        followers.any(|follower| follower.id == id && self.counts(follower))
    }

    /// A follower told how far it is. Gives whether that changes anything for the others.
    pub(crate) fn fetched(
        &mut self,
        fetch: FollowerFetch,
        session: &SessionClock,
        is_eligible: bool,
        situation: &Situation,
    ) -> bool {
        let in_sync = self.is_in_maximal_isr(fetch.id);
        let Some(follower) = self.follower(fetch.id) else {
            return false;
        };
        let before = follower.position();
        follower.fetched(fetch, session, situation);
        follower.is_joining = !in_sync && is_eligible && follower.is_caught_up(situation);
        before != follower.position()
    }

    /// Has the high watermark wait no more for followers that cannot join any longer.
    pub(crate) fn drop_joining(
        &mut self,
        is_eligible: impl Fn(&Follower) -> bool,
        situation: &Situation,
    ) {
        for follower in &mut self.followers {
            follower.is_joining &= is_eligible(follower) && follower.is_caught_up(situation);
        }
    }

    /// What followers told before their brokers were registered anew counts no more.
    pub(crate) fn forget_older_registrations(&mut self, epoch_of: impl Fn(NodeId) -> i64) {
        for follower in &mut self.followers {
            if follower.broker_epoch != epoch_of(follower.id) {
                follower.forget_log_end();
            }
        }
    }

    /// Nothing is known of the followers' log ends any more: the leader's log was cut.
    pub(crate) fn forget_log_ends(&mut self) {
        for follower in &mut self.followers {
            follower.forget_log_end();
        }
    }

    /// Up to where all replicas that count have the log, of which `own_end` is the leader's part.
    /// `None`: not known, fewer than `needed` are in sync, or a replica outside the ISR may lead.
    pub(crate) fn replicated_end(&self, own_end: i64, needed: usize) -> Option<i64> {
        if self.isr.len() < needed || self.has_eligible {
            return None;
        }
        let mut counted = self.followers.iter().filter(|f| self.counts(f));
        counted.try_fold(own_end, |end, follower| Some(end.min(follower.log_end?)))
    }

    /// Whether the log of each replica that is asked for ends at or below `log_end`.
    pub(crate) fn are_within(&self, log_end: i64, all: bool) -> bool {
        let mut asked = self
            .followers
            .iter()
            .filter(|f| all || self.is_in_maximal_isr(f.id));
        asked.all(|follower| follower.log_end.is_some_and(|end| end <= log_end))
    }

    /// Whether the log of each in-sync replica begins at or above `log_start`.
    pub(crate) fn begin_at(&self, log_start: i64) -> bool {
        let mut in_sync = self
            .followers
            .iter()
            .filter(|f| self.is_in_maximal_isr(f.id));
        in_sync.all(|follower| follower.log_start >= log_start)
    }

    /// Whether a check of the ISR would change nothing: everything is committed, no proposal is
    /// open, and every follower is in the ISR and caught up in its current registration.
    pub(crate) fn is_steady(
        &self,
        epoch_of: impl Fn(NodeId) -> i64,
        situation: &Situation,
    ) -> bool {
        let is_steady = |follower: &Follower| {
            self.isr.contains(&follower.id)
                && follower.broker_epoch == epoch_of(follower.id)
                && follower.is_caught_up(situation)
        };
        self.proposed.is_none()
            && !self.has_eligible
            && self.isr.len() == self.replicas()
            && situation.high_watermark >= situation.leader_end
            && self.followers.iter().all(is_steady)
    }

    /// The ISR to propose, when it should be another one; the leader comes first. In-sync replicas
    /// leave it when they were not caught up for too long; others join at the high watermark, once
    /// they have all from before this leadership.
    pub(crate) fn wanted_isr(
        &self,
        is_eligible: impl Fn(&Follower) -> bool,
        situation: &Situation,
    ) -> Option<Vec<NodeId>> {
        let is_open = |until: Option<Instant>| until.is_none_or(|until| until <= situation.now);
        let undecided = self.proposed.as_ref();
        if !is_open(undecided.map(|proposed| proposed.again_at)) || !is_open(self.refused_until) {
            return None;
        }
        let joins_at = situation.high_watermark.max(self.start_offset);
        let is_wanted = |follower: &&Follower| {
            if self.isr.contains(&follower.id) {
                return follower.is_caught_up(situation);
            }
            follower.log_end.is_some_and(|end| end >= joins_at) && is_eligible(follower)
        };
        let followers = self.followers.iter().filter(is_wanted).map(|f| f.id);
        let wanted: Vec<NodeId> = std::iter::once(self.node).chain(followers).collect();
        let is_same =
            wanted.len() == self.isr.len() && wanted.iter().all(|id| self.isr.contains(id));
        let ends_eligibility =
            self.has_eligible && wanted.len() >= situation.min_in_sync.min(self.replicas());
        // What became of the last proposal is found out by another one.
        (!is_same || ends_eligibility || undecided.is_some()).then_some(wanted)
    }

    /// The ISR is proposed; gives the partition epoch for which it holds.
    pub(crate) fn propose(&mut self, isr: &[NodeId], again_at: Instant) -> i32 {
        let mut isr = isr.to_vec();
        let earlier = self.proposed.take();
        let is_uncertain = earlier.is_some();
        // The earlier one may have taken its replicas in.
        isr.extend(earlier.into_iter().flat_map(|earlier| earlier.isr));
        self.proposed = Some(Proposed {
            isr,
            partition_epoch: self.partition_epoch,
            again_at,
            is_uncertain,
        });
        self.partition_epoch
    }

    /// The answer to the proposal of `isr` for this partition epoch.
    pub(crate) fn answered(
        &mut self,
        (isr, partition_epoch): (&[NodeId], i32),
        answer: Answer,
        retry_at: Instant,
    ) {
        let is_same = |proposed: &&mut Proposed| proposed.partition_epoch == partition_epoch;
        let Some(proposed) = self.proposed.as_mut().filter(is_same) else {
            return;
        };
        match answer {
            // It changes nothing, so the metadata will not tell of it.
            Answer::Accepted if isr.len() == self.isr.len() => {
                if isr.iter().all(|id| self.isr.contains(id)) {
                    self.proposed = None;
                }
            }
            Answer::Accepted => {}
            Answer::Unknown => proposed.again_at = retry_at,
            // Perhaps because the earlier one was applied: the metadata will tell.
            Answer::Refused if proposed.is_uncertain => proposed.again_at = retry_at,
            Answer::Refused => {
                self.proposed = None;
                self.refused_until = Some(retry_at);
                for follower in &mut self.followers {
                    follower.is_joining = false;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
