//! What the leader of a partition does for its followers: answers their Fetches from its whole log,
//! notes how far they are, and finds out who is in sync.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tarn_metadata::Image;
use tarn_types::{LeaderEpoch, NodeId};
use tokio::time::Instant;

use super::Partition;
use crate::error::ReplicaError;
use crate::fetch::{FetchRead, ReplicaReader};
use crate::in_sync::{Answer, Follower, FollowerFetch, Leadership, SessionClock, Situation};
use crate::isr::IsrProposal;
use crate::offsets::EpochEnd;
use crate::purgatory::Wakeups;
use crate::role::{LeaderBounds, Role};

/// A proposal of which nothing was heard for so long is decided again.
const PROPOSAL_HEARD_WITHIN: Duration = Duration::from_secs(10);

/// How far a follower is, as its leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    /// The follower.
    pub id: NodeId,
    /// The end of its log; −1 = it has not fetched since this leadership began.
    pub log_end: i64,
    /// The start of its log, or −1.
    pub log_start: i64,
    /// How long ago it had everything that the leader had.
    pub caught_up: Option<Duration>,
    /// Whether it is in the ISR.
    pub in_sync: bool,
}

/// What a Fetch says of a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The same as before, and it was compared with ours.
    Known,
    /// It has to be compared.
    New,
}

/// Which replicas are asked about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replicas {
    /// Those in the ISR, or on the way into it.
    InSync,
    /// All of the partition.
    All,
}

fn follower_fetch(reader: ReplicaReader, read: &FetchRead) -> FollowerFetch {
    FollowerFetch {
        id: reader.id,
        broker_epoch: reader.epoch,
        log_end: read.fetch_offset,
        log_start: read.log_start_offset,
    }
}

impl Partition {
    fn situation(&self) -> Situation {
        self.situation_at(Instant::now())
    }

    fn situation_at(&self, now: Instant) -> Situation {
        Situation {
            now,
            leader_end: self.log.log_end_offset(),
            high_watermark: self.log.high_watermark(),
            lag_max: self.shared.lag_max,
            min_in_sync: self.needed_in_sync(usize::MAX),
        }
    }

    /// Whether a replica may join the ISR: its broker is unfenced, and this very one (KIP-903).
    fn is_eligible(&self, id: NodeId, broker_epoch: i64) -> bool {
        let image = self.shared.image.load();
        let broker = image.broker(id).filter(|broker| broker.is_active());
        broker.is_some_and(|broker| broker_epoch == -1 || broker.epoch == broker_epoch)
    }

    /// A follower says with its Fetch how far it is in these partitions. What it may not say is
    /// refused when the read comes to it.
    pub(crate) fn note_fetches<'a>(
        reader: ReplicaReader,
        session: &SessionClock,
        reads: impl Iterator<Item = &'a FetchRead>,
    ) {
        let mut reads = reads.peekable();
        let Some(shared) = reads.peek().map(|read| Arc::clone(&read.partition.shared)) else {
            return;
        };
        let registered = shared.image.load().broker(reader.id).map(|it| it.epoch);
        let is_registered = registered == Some(reader.epoch);
        let now = Instant::now();
        let mut wakeups = Wakeups::default();
        for read in reads {
            let partition = &read.partition;
            let acknowledged = match is_registered {
                true => partition.note_acknowledgement(reader, session, read, now),
                false => None,
            };
            if !acknowledged.unwrap_or_else(|| partition.note_fetch(reader, session, read)) {
                continue;
            }
            if partition.advance_high_watermark() {
                partition.watchers.signal();
                partition.follower_watchers.signal_with(&mut wakeups);
            }
            partition.follower_moved.notify_waiters();
        }
    }

    /// As [`Self::note_fetch`] under one lock, for an in-sync follower whose last record has this
    /// log's latest epoch. Such a log cannot diverge (I-3). `None` for every other Fetch.
    fn note_acknowledgement(
        &self,
        reader: ReplicaReader,
        session: &SessionClock,
        read: &FetchRead,
        now: Instant,
    ) -> Option<bool> {
        let mut role = self.role();
        let Role::Leader(leading) = &mut *role else {
            return None;
        };
        let leadership = &mut leading.leadership;
        // The log end first: the epoch that is read afterwards covers everything below it.
        let situation = self.situation_at(now);
        let log = self.log.local_start_offset()..=situation.leader_end;
        let continues = self.log.latest_epoch() == Some(read.last_fetched_epoch)
            && log.contains(&read.fetch_offset)
            && read.current_leader_epoch == leadership.epoch
            && leadership.is_known_in_sync(reader);
        // Whether it is eligible matters only outside the ISR.
        let fetch = follower_fetch(reader, read);
        continues.then(|| leadership.fetched(fetch, session, false, &situation))
    }

    /// Compares the follower's log with this one, and notes how far it is. Returns whether that
    /// changes anything for the others.
    fn note_fetch(
        self: &Arc<Self>,
        reader: ReplicaReader,
        session: &SessionClock,
        read: &FetchRead,
    ) -> bool {
        let fetch = follower_fetch(reader, read);
        match self.check_replica(reader, read) {
            Err(_) => return false,
            Ok(Standing::Known) => {}
            Ok(Standing::New) => {
                let log = self.log.local_start_offset()..=self.log.log_end_offset();
                if self.divergence(reader.id, read).is_some() || !log.contains(&read.fetch_offset) {
                    return false;
                }
            }
        }
        let is_eligible = self.is_eligible(reader.id, reader.epoch);
        let (moved, joins) = match &mut *self.role() {
            // It speaks of the log as it was in that epoch.
            Role::Leader(leading) if leading.leadership.is_of(read.current_leader_epoch) => {
                let (leadership, situation) = (&mut leading.leadership, self.situation());
                if fetch.log_end > situation.leader_end {
                    // Our log was cut since it was compared.
                    return false;
                }
                let moved = leadership.fetched(fetch, session, is_eligible, &situation);
                let joins = is_eligible && !leadership.isr().contains(&reader.id);
                (moved, joins && self.wanted_isr(leadership).is_some())
            }
            Role::Leader(_) | Role::Alone | Role::Follower(_) => return false,
        };
        if joins {
            self.shared.isr_due(self);
        }
        moved
    }

    /// Whether this replica may fetch: its leader epoch is ours, it has a replica of the partition,
    /// and its broker is registered under the epoch that it names.
    pub(crate) fn check_replica(
        &self,
        reader: ReplicaReader,
        read: &FetchRead,
    ) -> Result<Standing, ReplicaError> {
        self.check_leader()?;
        self.check_epoch(read.current_leader_epoch)?;
        let is_replica = match &mut *self.role() {
            Role::Leader(leading) => match leading.leadership.follower(reader.id) {
                // Most partitions of a wide session stand still.
                Some(known) if known.is_at(reader, read.fetch_offset) => {
                    return Ok(Standing::Known);
                }
                known => known.is_some(),
            },
            Role::Alone | Role::Follower(_) => false,
        };
        let image = self.shared.image.load();
        let known = image.broker(reader.id).map_or(-1, |broker| broker.epoch);
        if !is_replica || reader.epoch != known {
            return Err(ReplicaError::NotReplica {
                topic: self.topic.clone(),
                partition: self.index,
                broker: reader.id,
            });
        }
        Ok(Standing::New)
    }

    /// Whether this follower is throttled: not one that the high watermark waits for, and producers
    /// with it.
    fn throttles(&self, follower: NodeId) -> bool {
        self.throttles_followers.load(Ordering::Acquire)
            && match &*self.role() {
                Role::Leader(leading) => !leading.leadership.waits_for(follower),
                Role::Alone | Role::Follower(_) => false,
            }
    }

    /// Whether this follower gets no records for now.
    pub(crate) fn holds_back(&self, follower: NodeId) -> bool {
        let throttle = &self.shared.sent_throttle;
        self.throttles(follower) && throttle.wait_until(Instant::now()).is_some()
    }

    /// So much leaves for a follower.
    pub(crate) fn count_sent(&self, follower: NodeId, bytes: u64) {
        if self.throttles(follower) {
            self.shared.sent_throttle.count(bytes, Instant::now());
        }
    }

    /// Where the log of a follower leaves ours, when it does: the epoch of its last record is not
    /// in our log, or ends in front of its log end. By our batches alone (I-3): an epoch under
    /// which nothing was written says nothing about a log.
    pub(crate) fn divergence(&self, replica: NodeId, read: &FetchRead) -> Option<EpochEnd> {
        if let Some(end) = self.missed_truncation(replica, read) {
            return Some(end);
        }
        let asked = read.last_fetched_epoch.known()?;
        let end = match self.log.latest_epoch() {
            None => EpochEnd {
                epoch: asked,
                end_offset: self.log.log_end_offset(),
            },
            Some(latest) if latest < asked => EpochEnd {
                epoch: latest,
                end_offset: self.log.log_end_offset(),
            },
            Some(_) => {
                let end = self.log.end_offset_for_epoch(asked)?;
                EpochEnd {
                    epoch: end.epoch,
                    end_offset: end.end_offset,
                }
            }
        };
        (end.epoch < asked || end.end_offset < read.fetch_offset).then_some(end)
    }

    /// Whether a follower would learn a higher high watermark or log start from an answer.
    pub(crate) fn has_news_for(&self, id: NodeId) -> bool {
        let (high_watermark, log_start) =
            (self.log.high_watermark(), self.log.local_start_offset());
        match &mut *self.role() {
            Role::Leader(leading) => leading.leadership.follower(id).is_some_and(|follower| {
                follower.told.high_watermark < high_watermark || follower.told.log_start < log_start
            }),
            Role::Alone | Role::Follower(_) => false,
        }
    }

    /// A follower is told this. Returns whether the leader knows the follower's log end.
    pub(crate) fn told(&self, id: NodeId, bounds: LeaderBounds) -> bool {
        if let Role::Leader(leading) = &mut *self.role()
            && let Some(follower) = leading.leadership.follower(id)
        {
            follower.told = bounds;
            return follower.log_end.is_some();
        }
        false
    }

    /// The replica that a consumer in this rack shall read from, when it is not the leader: one in
    /// sync that has the offset, the furthest of them.
    pub(crate) fn preferred_replica(&self, rack: &str, offset: i64) -> Option<NodeId> {
        if rack.is_empty() || !self.shared.selects_by_rack {
            return None;
        }
        let image = self.shared.image.load();
        let is_near = |id: NodeId| {
            let broker = image.broker(id).filter(|broker| broker.is_active());
            broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        if is_near(self.shared.node_id) {
            return None;
        }
        let role = self.role();
        let Role::Leader(leading) = &*role else {
            return None;
        };
        let leadership = &leading.leadership;
        let has_it = |f: &&Follower| {
            let log = f.log_start..=f.log_end.unwrap_or(-1);
            leadership.isr().contains(&f.id) && log.contains(&offset) && is_near(f.id)
        };
        let near = leadership.followers().iter().filter(has_it);
        near.max_by_key(|f| (f.log_end, f.last_caught_up()))
            .map(|f| f.id)
    }

    /// Schedules the proposal that ends the eligibility of replicas outside the ISR, if there are
    /// any: the high watermark waits for it.
    pub(super) fn check_eligible(self: &Arc<Self>) {
        if self.has_followers() && self.state.lock().assignment.has_eligible {
            self.shared.isr_due(self);
        }
    }

    /// The ISR to be proposed now, if it should be another one.
    fn wanted_isr(&self, leadership: &Leadership) -> Option<Vec<NodeId>> {
        let is_eligible = |f: &Follower| self.is_eligible(f.id, f.broker_epoch);
        leadership.wanted_isr(is_eligible, &self.situation())
    }

    /// Whether the periodic check of the ISR may have work for this partition.
    pub(crate) fn needs_isr_check(&self, image: &Image, now: Instant) -> bool {
        if !self.has_followers() {
            return false;
        }
        let epoch_of = |id: NodeId| image.broker(id).map_or(-1, |broker| broker.epoch);
        match &*self.role() {
            Role::Leader(leading) => !leading
                .leadership
                .is_steady(epoch_of, &self.situation_at(now)),
            Role::Alone | Role::Follower(_) => false,
        }
    }

    /// Decides whether the ISR should be another one, and notes that it is proposed.
    pub(crate) fn propose_isr(&self, broker_epoch: i64) -> Option<IsrProposal> {
        let mut role = self.role();
        let Role::Leader(leading) = &mut *role else {
            return None;
        };
        let leadership = &mut leading.leadership;
        let isr = self.wanted_isr(leadership)?;
        let again_at = Instant::now() + PROPOSAL_HEARD_WITHIN;
        let partition_epoch = leadership.propose(&isr, again_at);
        let epoch_of = |id: NodeId| {
            let follower = leadership.followers().iter().find(|f| f.id == id);
            follower.map_or(broker_epoch, |follower| follower.broker_epoch)
        };
        Some(IsrProposal {
            topic_id: self.topic_id,
            partition: self.index,
            leader_epoch: leadership.epoch,
            partition_epoch,
            min_in_sync: self.needed_in_sync(leadership.replicas()),
            isr: isr.into_iter().map(|id| (id, epoch_of(id))).collect(),
        })
    }

    /// What became of a proposal.
    pub(crate) fn isr_answered(&self, proposal: &IsrProposal, answer: Answer, retry_at: Instant) {
        let isr: Vec<NodeId> = proposal.isr.iter().map(|(id, _)| *id).collect();
        if let Role::Leader(leading) = &mut *self.role()
            && leading.leadership.epoch == proposal.leader_epoch
        {
            let asked = (&isr[..], proposal.partition_epoch);
            leading.leadership.answered(asked, answer, retry_at);
        }
        self.follower_moved.notify_waiters();
        if self.advance_high_watermark() {
            self.signal_high_watermark();
        }
    }

    /// Brokers changed: what a follower told under an older registration counts no more, and the
    /// high watermark does not wait for one that was about to join and cannot now.
    pub(crate) fn check_joining(&self) {
        if let Role::Leader(leading) = &mut *self.role() {
            let is_eligible = |f: &Follower| self.is_eligible(f.id, f.broker_epoch);
            let situation = self.situation();
            let image = self.shared.image.load();
            let epoch_of = |id| image.broker(id).map_or(-1, |broker| broker.epoch);
            leading.leadership.forget_older_registrations(epoch_of);
            leading.leadership.drop_joining(is_eligible, &situation);
        }
        self.follower_moved.notify_waiters();
        if self.advance_high_watermark() {
            self.signal_high_watermark();
        }
    }

    /// The log was cut: what followers told of theirs counts no more, nor what was there when this
    /// leadership began.
    pub(crate) fn forget_what_was_cut(&self) {
        let end = self.log.log_end_offset();
        if let Role::Leader(leading) = &mut *self.role() {
            let leadership = &mut leading.leadership;
            leadership.forget_log_ends();
            leadership.start_offset = leadership.start_offset.min(end);
        }
    }

    /// Resolves when the log of each of these replicas ends at or below `log_end`, as they say it
    /// themselves after the last cut: the second phase of a truncation. An error when this broker
    /// leads no more. The caller bounds the wait.
    pub async fn replicas_within(
        &self,
        log_end: i64,
        replicas: Replicas,
    ) -> Result<(), ReplicaError> {
        let all = replicas == Replicas::All;
        self.until_followers(|leadership| leadership.are_within(log_end, all))
            .await
    }

    /// Resolves when the logs of all in-sync replicas begin at or above `log_start`: what was
    /// deleted stays so whoever leads. An error when this broker leads no more. The caller bounds
    /// the wait.
    pub async fn wait_deleted(&self, log_start: i64) -> Result<(), ReplicaError> {
        self.until_followers(|leadership| leadership.begin_at(log_start))
            .await
    }

    async fn until_followers(
        &self,
        holds: impl Fn(&Leadership) -> bool,
    ) -> Result<(), ReplicaError> {
        loop {
            let moved = self.follower_moved.notified();
            tokio::pin!(moved);
            moved.as_mut().enable();
            match &*self.role() {
                Role::Alone => return Ok(()),
                Role::Leader(leading) if holds(&leading.leadership) => return Ok(()),
                Role::Leader(_) => {}
                Role::Follower(_) => return Err(self.moved()),
            }
            moved.await;
        }
    }

    /// How far the followers are; empty where this broker leads none.
    pub fn followers(&self) -> Vec<FollowerStatus> {
        let now = Instant::now();
        let ago = |at: Option<Instant>| at.map(|at| now.saturating_duration_since(at));
        match &*self.role() {
            Role::Leader(leading) => {
                let leadership = &leading.leadership;
                let status = |follower: &Follower| FollowerStatus {
                    id: follower.id,
                    log_end: follower.log_end.unwrap_or(-1),
                    log_start: follower.log_start,
                    caught_up: ago(follower.last_caught_up()),
                    in_sync: leadership.isr().contains(&follower.id),
                };
                leadership.followers().iter().map(status).collect()
            }
            Role::Alone | Role::Follower(_) => Vec::new(),
        }
    }

    /// Leader epoch and what this broker follows, when it follows somebody.
    pub(crate) fn followed(&self) -> Option<(NodeId, LeaderEpoch)> {
        let leader = self.leader();
        (leader.is_known() && leader != self.shared.node_id).then(|| (leader, self.leader_epoch()))
    }
}
