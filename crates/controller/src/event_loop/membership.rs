//! The voter set of the metadata quorum (KIP-853): the changes that this node makes as the leader,
//! and what it tells the leader of itself.
//!
//! Which change may be made is decided by the core; what requests ask for is read in
//! `commands/voters.rs`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_metadata::Image;
use tarn_raft::{Event, VoterChange, VoterChangeError, Voters};
use tarn_types::now_ms;
use tarn_wire::Uuid;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use super::standing::PendingGroup;
use super::{EventLoop, Standing};
use crate::quorum::active;
use crate::quorum::voter_records::{self, this_voter};
use crate::{ControllerError, Settings};

/// Pause between two requests of this node about its own entry in the voter set.
const TELL_EVERY: Duration = Duration::from_secs(2);

/// A change of the voter set that somebody asked for.
#[derive(Debug)]
pub(crate) struct VoterRequest {
    pub(crate) change: VoterChange,
    pub(crate) step: Step,
    pub(crate) reply: oneshot::Sender<Result<(), Unchanged>>,
}

/// How far a change goes before it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Only whether it may be made.
    Ask,
    Write,
    Commit,
}

/// Why the voter set is as it was.
#[derive(Debug)]
pub(crate) enum Unchanged {
    /// The change is not allowed, or not now.
    Refused(VoterChangeError),
    /// It could not be written.
    Failed(ControllerError),
}

/// What the loop knows of changes under way.
#[derive(Default)]
pub(super) struct Membership {
    waiting: Vec<Written>,
    /// The request of this node about itself.
    telling: Option<JoinHandle<()>>,
    told_at: Option<Instant>,
    /// Why the last one was refused; the log has it once.
    refusal: Arc<Mutex<String>>,
}

/// A set that is written and not committed yet.
struct Written {
    epoch: i32,
    end_offset: i64,
    reply: oneshot::Sender<Result<(), Unchanged>>,
}

/// The sets that a start finds: those of the configuration, of the snapshot and of the log.
pub(super) fn stored(
    settings: &Settings,
    snapshot: Option<(i64, Voters)>,
    log: Vec<(i64, Voters)>,
) -> tarn_raft::VoterHistory {
    let mut history = tarn_raft::VoterHistory::new(settings.configured_voters());
    for (end_offset, voters) in snapshot.into_iter().chain(log) {
        history.append(end_offset, voters);
    }
    history
}

impl EventLoop {
    /// Whether there is, or may soon be, anybody else in the cluster.
    pub(super) fn has_peers(&self) -> bool {
        self.settings.has_peers() || self.core.voters().is_dynamic()
    }

    /// Makes a change of the voter set, if this node may.
    pub(super) fn change_voters(&mut self, asked: VoterRequest) -> Result<(), ControllerError> {
        let voters = match self.core.plan_voters(&asked.change) {
            Ok(voters) if asked.step != Step::Ask => voters,
            planned => {
                let answer = planned.map(|_| ()).map_err(Unchanged::Refused);
                drop(asked.reply.send(answer));
                return Ok(());
            }
        };
        let epoch = self.core.epoch();
        let end_before = self.journal.end_offset();
        let end_offset = match self.write_voters(voters) {
            Err(error) if error.is_shortage() && self.journal.end_offset() == end_before => {
                drop(asked.reply.send(Err(Unchanged::Failed(error))));
                return Ok(());
            }
            written => written?,
        };
        if asked.step == Step::Commit {
            self.membership.waiting.push(Written {
                epoch,
                end_offset,
                reply: asked.reply,
            });
        } else {
            drop(asked.reply.send(Ok(())));
        }
        if let Standing::Leading(leading) = &mut self.standing {
            leading.pending.push_back(PendingGroup {
                end_offset,
                change: None,
                waiting: Vec::new(),
            });
        }
        self.follow_commits()
    }

    /// Appends and syncs a voter set; it is in force before it is synced.
    fn write_voters(&mut self, voters: Voters) -> Result<i64, ControllerError> {
        let end_offset = self.append_voters(&voters)?;
        self.step(Event::VotersAppended { end_offset, voters })?;
        self.answer_held_fetches()?;
        let synced = self.sync()?;
        self.step(Event::Durable { end_offset: synced })?;
        Ok(end_offset)
    }

    fn append_voters(&mut self, voters: &Voters) -> Result<i64, ControllerError> {
        let Voters::Dynamic(named) = voters else {
            return Err(self
                .journal
                .bad("a static voter set cannot be written to the log".into()));
        };
        let epoch = self.core.epoch();
        let batch = voter_records::batch(named, epoch, now_ms())?;
        self.with_room(true, |this| {
            this.journal.append(batch.clone(), epoch, now_ms())
        })
    }

    /// A new leader writes the set that its directory was formatted with, which no log holds yet,
    /// and its own address where that has changed.
    pub(super) fn open_epoch_with_voters(&mut self) -> Result<(), ControllerError> {
        let me = self.settings.me();
        let Voters::Dynamic(mut voters) = self.core.voters().clone() else {
            return Ok(());
        };
        let own = this_voter(&self.settings);
        let moved = voters
            .get_mut(&me)
            .filter(|known| known.directory == own.directory && **known != own);
        let has_moved = moved.map(|known| *known = own).is_some();
        if !has_moved && self.core.voters_end() > 0 {
            return Ok(());
        }
        let voters = Voters::Dynamic(voters);
        let end_offset = self.append_voters(&voters)?;
        self.events
            .push_back(Event::VotersAppended { end_offset, voters });
        let end_offset = self.sync()?;
        self.events.push_back(Event::Durable { end_offset });
        Ok(())
    }

    /// Answers those whose change is committed, or whose leader this node is not any more.
    pub(super) fn settle_voters(&mut self) {
        let committed = self.core.high_watermark().unwrap_or(0);
        let history = self.core.history();
        let leads = |epoch| self.core.is_leader() && self.core.epoch() == epoch;
        for written in std::mem::take(&mut self.membership.waiting) {
            let stands = history.epoch_before(written.end_offset) == Some(written.epoch);
            if stands && committed >= written.end_offset {
                drop(written.reply.send(Ok(())));
            } else if !leads(written.epoch) {
                let lost = Unchanged::Refused(VoterChangeError::NotLeader);
                drop(written.reply.send(Err(lost)));
            } else {
                self.membership.waiting.push(written);
            }
        }
    }

    /// Brings what depends on the voter set in line with it: connections, and what other threads
    /// see.
    pub(super) fn follow_voters(&mut self) {
        let voters = self.core.voters();
        if *self.shared.voters() == *voters {
            return;
        }
        let voters = Arc::new(voters.clone());
        if let Voters::Dynamic(named) = &*voters {
            info!(voters = ?voters.ids(), "metadata quorum voters");
            let leader = self.core.leader();
            let peers = &mut self.replication.peers;
            peers.keep(|id| named.contains_key(&id) || Some(id) == leader);
            for (id, voter) in named.iter().filter(|(id, _)| **id != self.settings.me()) {
                // The leader has said itself where it is; this set may be an old one that was just
                // fetched from it.
                let is_known = Some(*id) == leader && peers.address(*id).is_some();
                let address = voter_records::address(&self.settings, voter);
                if let Some(address) = address.filter(|_| !is_known) {
                    peers.know(*id, address);
                }
            }
        }
        self.shared.set_voters(voters);
    }

    /// Tells the leader that this voter listens elsewhere now, or, with
    /// controller.quorum.auto.join.enable, that this controller wants to be one.
    pub(super) fn tell_leader_of_this_node(&mut self) {
        let now = Instant::now();
        let membership = &self.membership;
        let is_early = membership.told_at.is_some_and(|at| now < at + TELL_EVERY);
        let is_telling = membership
            .telling
            .as_ref()
            .is_some_and(|t| !t.is_finished());
        let leader = self.core.leader().filter(|id| *id != self.settings.me());
        let (Some(leader), false, false) = (leader, is_early, is_telling) else {
            return;
        };
        let Some(change) = self.wanted_change() else {
            return;
        };
        let peers = &self.replication.peers;
        let Some((address, runtime)) = peers.address(leader).zip(peers.runtime()) else {
            return;
        };
        let (settings, epoch) = (self.settings.clone(), self.core.epoch());
        let refusal = self.membership.refusal.clone();
        let told = runtime.spawn(async move {
            match active::tell(&settings, leader, address, epoch, change).await {
                Ok(done) => info!(%leader, "{done}"),
                Err(why) if *refusal.lock() == why => {}
                Err(why) => {
                    warn!(%leader, why, "cannot update the voter set yet; retrying");
                    *refusal.lock() = why;
                }
            }
        });
        self.membership.telling = Some(told);
        self.membership.told_at = Some(now);
    }

    /// What is wrong with this node's entry in the voter set.
    fn wanted_change(&self) -> Option<VoterChange> {
        let me = self.settings.me();
        let Voters::Dynamic(voters) = self.core.voters() else {
            return None;
        };
        if !self.settings.is_controller || voters.is_empty() {
            return None;
        }
        let own = this_voter(&self.settings);
        match voters.get(&me) {
            Some(known) if known.directory == own.directory => {
                (*known != own).then_some(VoterChange::Update(me, own))
            }
            Some(known) if self.settings.auto_join && self.has_replaced() => {
                Some(VoterChange::Remove(me, known.directory))
            }
            None if self.settings.auto_join => Some(VoterChange::Add(me, own)),
            _ => None,
        }
    }

    /// Whether the voter with this node's id and another disk may be gone: two brokers with one id
    /// are not registered at once. Whether it still votes is asked before it is removed.
    fn has_replaced(&self) -> bool {
        !self.settings.is_broker || is_registered_here(&self.settings, &self.shared.image())
    }
}

/// Whether the broker with this node's id is registered with a directory that this process has
/// locked. The metadata directory need not be among those of a broker.
fn is_registered_here(settings: &Settings, image: &Image) -> bool {
    let broker = image.broker(settings.me());
    let is_here = |dir: &Uuid| settings.partition_dirs.contains(dir);
    broker.is_some_and(|broker| broker.log_dirs.iter().any(is_here))
}

#[cfg(test)]
mod tests {
    use tarn_metadata::Record;
    use tarn_wire::messages::RegisterBrokerRecord;

    use super::*;

    #[test]
    fn a_broker_is_known_by_its_directories_for_partitions() {
        let dir = |n| Uuid::from_halves(1, n);
        let image = |log_dirs| {
            let broker = Record::from(RegisterBrokerRecord {
                broker_id: 1,
                log_dirs,
                ..Default::default()
            });
            Image::default().apply(&[broker], 10, 1).unwrap().0
        };
        let mut settings = Settings::single(1, "c", "d");
        settings.directory_id = dir(9);
        settings.partition_dirs = vec![dir(2), dir(3)];
        assert!(!is_registered_here(&settings, &Image::default()));
        assert!(!is_registered_here(&settings, &image(vec![dir(7)])));
        assert!(is_registered_here(&settings, &image(vec![dir(7), dir(3)])));
    }
}
