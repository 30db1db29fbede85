//! Steps of the core: one event in, what it asks for carried out in order, and what follows from
//! the result for decisions and images.

use std::mem;
use std::time::Instant;

use tarn_metadata::{METADATA_VERSION, Replay, feature_records};
use tarn_raft::{Action, Event, Role};
use tarn_types::{NodeId, now_ms};
use tarn_wire::Str;
use tarn_wire::messages::{
    AbortTransactionRecord, LeaderChangeMessage, leader_change_message::Voter,
};
use tracing::{info, warn};

use super::decisions::Group;
use super::standing::{Leading, PendingGroup};
use super::{EventLoop, Standing};
use crate::ControllerError;
use crate::contact::Active;
use crate::formatting::initial_users;
use crate::journal::{Batches, EncodedDecision};
use crate::plan::METADATA_VERSION_LEVEL;
use crate::snapshot::control_value;

impl EventLoop {
    /// Feeds the core, and carries out what it asks for until there is nothing left.
    pub(super) fn step(&mut self, event: Event) -> Result<(), ControllerError> {
        self.events.push_back(event);
        while let Some(event) = self.events.pop_front() {
            for action in self.core.step(event, now_ms()) {
                self.carry_out(action)?;
            }
        }
        self.follow_voters();
        match (&self.standing, self.core.is_leader()) {
            (Standing::Following(_), true) => self.begin_to_lead()?,
            (Standing::Leading(_), false) => {
                self.step_down();
                self.follow_commits()?;
            }
            _ => self.follow_commits()?,
        }
        if !self.shared.is_caught_up() && self.has_caught_up() {
            self.shared.set_caught_up();
        }
        self.publish_active();
        Ok(())
    }

    /// Knowing the leader is not enough: another voter may name one that this node cannot reach.
    fn publish_active(&self) {
        let reached = match self.core.role() {
            Role::Leader(_) => Some(Active::Local),
            Role::Follower { heard: true, .. } => self
                .leader_elsewhere()
                .map(|(node, address)| Active::Remote(node, address)),
            _ => None,
        };
        let before = self.shared.active.borrow().clone();
        let now = match reached.filter(|_| self.has_caught_up()) {
            Some(active) => active,
            None if matches!(before, Active::Missing { .. }) => return,
            None => Active::Missing {
                since: Instant::now(),
            },
        };
        if now != before {
            self.shared.active.send_replace(now);
        }
    }

    /// Whether everything is published that was committed when a leader was first heard: a record
    /// of the present epoch is committed only behind all that came before the epoch.
    fn has_caught_up(&self) -> bool {
        let published = self.core.history().epoch_before(self.published_end);
        let heard = match self.core.is_leader() {
            true => Some(self.published_end),
            false => self.first_heard,
        };
        published == Some(self.core.epoch()) && heard.is_some_and(|end| end <= self.published_end)
    }

    fn carry_out(&mut self, action: Action) -> Result<(), ControllerError> {
        match action {
            Action::Persist(election) => self.with_room(true, |this| {
                this.quorum_state.write(&election, this.core.voters())
            }),
            Action::AppendLeaderChange {
                epoch,
                voters,
                granting,
            } => self.open_epoch(epoch, &voters, &granting),
            Action::HighWatermark(offset) => {
                self.journal.commit(offset);
                Ok(())
            }
            Action::LeaderChanged { epoch, leader } => {
                self.replication.give_up_download();
                let leader = leader.unwrap_or(NodeId::NONE).0;
                info!(epoch, leader, "metadata quorum leader");
                Ok(())
            }
            Action::Halt(reason) => Err(self.journal.bad(reason)),
            Action::Send(to, message) => {
                self.send(to, message);
                Ok(())
            }
            Action::AppendFetched(spans) => self.append_fetched(&spans),
            Action::TruncateTo(offset) => {
                warn!(
                    log_end = self.journal.end_offset(),
                    offset, "truncating uncommitted metadata"
                );
                self.with_room(true, |this| this.journal.truncate(offset))
            }
            Action::FetchSnapshot(leader, end) => self.begin_download(leader, end),
            Action::InstallSnapshot(end) => self.install_snapshot(end),
        }
    }

    fn open_epoch(
        &mut self,
        epoch: i32,
        voters: &[NodeId],
        granting: &[NodeId],
    ) -> Result<(), ControllerError> {
        let voter = |id: &NodeId| Voter {
            voter_id: id.0,
            ..Voter::default()
        };
        let message = LeaderChangeMessage {
            version: 0,
            leader_id: self.settings.node_id,
            voters: voters.iter().map(voter).collect(),
            granting_voters: granting.iter().map(voter).collect(),
            ..LeaderChangeMessage::default()
        };
        let batch = tarn_records::leader_change(&control_value(&message)?, 0, epoch, now_ms())?;
        let end_offset = self.with_room(true, |this| {
            this.journal.append(batch.clone(), epoch, now_ms())
        })?;
        self.events.push_back(Event::Appended { end_offset });
        let end_offset = self.sync()?;
        self.events.push_back(Event::Durable { end_offset });
        self.open_epoch_with_voters()
    }

    /// Replays all of the log, ends what a former leader left open, and writes a new cluster's
    /// first records. What former leaders wrote and nobody committed is committed with the epoch.
    fn begin_to_lead(&mut self) -> Result<(), ControllerError> {
        let leading = Standing::Leading(Leading {
            epoch: self.core.epoch(),
            ..Leading::default()
        });
        let Standing::Following(mut following) = mem::replace(&mut self.standing, leading) else {
            return Ok(());
        };
        self.may_use_ballast = true;
        self.begin_sessions();
        let end = self.journal.end_offset();
        let unread = following.replayed_end..end;
        self.records_since_snapshot += (end - following.replayed_end).max(0) as u64;
        self.journal.replay(unread, &mut following.replay)?;
        if following.replay.in_transaction() {
            warn!("the metadata log ends inside a transaction, aborting it");
            let reason = Some(Str::from_static(
                "the controller stopped before the transaction ended",
            ));
            let abort = AbortTransactionRecord {
                reason,
                ..AbortTransactionRecord::default()
            };
            let mut batches = Batches::default();
            batches.add(EncodedDecision::new("abort transaction", &[abort.into()])?);
            self.write_all(&batches)?;
        }
        let (image, delta) = following.replay.finish();
        let is_new = image.feature(METADATA_VERSION) == 0;
        if let Standing::Leading(leading) = &mut self.standing {
            leading.image = image.clone();
            leading.pending.push_back(PendingGroup {
                end_offset: self.journal.end_offset(),
                change: Some((image, delta)),
                waiting: Vec::new(),
            });
        }
        self.follow_commits()?;
        if is_new {
            self.bootstrap()?;
        }
        Ok(())
    }

    fn bootstrap(&mut self) -> Result<(), ControllerError> {
        let mut records = feature_records(METADATA_VERSION, METADATA_VERSION_LEVEL);
        for (name, level) in &self.settings.bootstrap_features {
            records.extend(feature_records(name, *level));
        }
        records.extend(initial_users(&self.settings.metadata_dir)?);
        let Standing::Leading(leading) = &self.standing else {
            return Ok(());
        };
        let mut group = Group::on(&leading.image);
        self.accept("bootstrap", records, &mut group)?;
        self.commit(group)
    }

    /// Whether decisions that wait become true is not known now: the log will tell. The image with
    /// them is dropped, and what is committed is replayed.
    fn step_down(&mut self) {
        let replay = Replay::new((*self.shared.image()).clone());
        let following = Standing::follow(replay, self.published_end);
        if let Standing::Leading(leading) = mem::replace(&mut self.standing, following) {
            let groups = leading.pending.into_iter();
            for waiting in groups.flat_map(|group| group.waiting) {
                self.doubt(leading.epoch, waiting);
            }
        }
        self.turn = None;
    }

    /// Tells everyone who waits for a commit that it is not known to come.
    pub(super) fn fail_pending(&mut self, error: &ControllerError) {
        let Standing::Leading(leading) = &mut self.standing else {
            return;
        };
        for group in leading.pending.drain(..) {
            let waiting = group.waiting.into_iter();
            waiting.for_each(|waiting| waiting.decision.finish(Err(error.clone())));
        }
    }

    /// Publishes what is committed: the leader the groups that waited for it, a follower what it
    /// replays up to there.
    pub(super) fn follow_commits(&mut self) -> Result<(), ControllerError> {
        let Some(committed) = self.core.high_watermark() else {
            return Ok(());
        };
        match &mut self.standing {
            Standing::Leading(leading) => {
                while let Some(group) = leading.pending.pop_front() {
                    if group.end_offset > committed {
                        leading.pending.push_front(group);
                        break;
                    }
                    self.published_end = group.end_offset;
                    if let Some((image, delta)) = group.change {
                        self.shared.publish(image, &delta);
                    }
                    let waiting = group.waiting.into_iter();
                    waiting.for_each(|waiting| waiting.decision.finish(Ok(())));
                }
                Ok(())
            }
            Standing::Following(following) => {
                let end = committed.min(self.journal.end_offset());
                if end <= following.replayed_end {
                    return Ok(());
                }
                let fresh = following.replayed_end..end;
                self.records_since_snapshot += (end - following.replayed_end) as u64;
                self.journal.replay(fresh, &mut following.replay)?;
                following.replayed_end = end;
                if following.replay.in_transaction() {
                    return Ok(());
                }
                let (image, delta) = mem::take(&mut following.replay).finish();
                following.replay = Replay::new(image.clone());
                self.published_end = end;
                if image.offset() > self.shared.image().offset() {
                    self.shared.publish(image, &delta);
                }
                Ok(())
            }
        }
    }
}
