//! The changes of role, each in one function; nothing else sets the role or the election state.

use std::collections::{BTreeMap, BTreeSet};

use tarn_types::NodeId;

use crate::role::{Ballot, Fetching, Leadership, Progress};
use crate::{Action, Core, Election, Message, Role};

impl Core {
    /// Learns of a newer epoch; the one way into it that is not this node's own candidacy.
    pub(crate) fn enter_epoch(&mut self, epoch: i32, leader: Option<NodeId>, now_ms: i64) {
        match leader.filter(|leader| self.may_follow(*leader)) {
            Some(leader) => self.become_follower(epoch, leader, now_ms),
            None => {
                self.persist(Election {
                    epoch,
                    ..Election::default()
                });
                self.become_unattached(now_ms);
            }
        }
    }

    /// Learns who leads the present epoch.
    pub(crate) fn learn_leader(&mut self, epoch: i32, leader: NodeId, now_ms: i64) {
        if epoch == self.election.epoch && self.election.leader.is_none() && self.may_follow(leader)
        {
            self.become_follower(epoch, leader, now_ms);
        }
    }

    fn may_follow(&self, leader: NodeId) -> bool {
        // Where the log names the voters, this one may not have the newest set yet.
        let may_lead = leader.is_known() && self.voters().is_dynamic();
        leader != self.settings.me && (may_lead || self.voters().contains(leader))
    }

    /// Waits for a leader, or for the time to ask for votes.
    pub(crate) fn become_unattached(&mut self, now_ms: i64) {
        let election_deadline_ms = self.election_deadline(now_ms);
        self.role = Role::Unattached {
            election_deadline_ms,
        };
    }

    /// An observer asks one voter after the other who leads.
    pub(crate) fn ask_some_voter(&mut self, now_ms: i64) {
        self.forget_leader();
        self.role = Role::Unattached {
            election_deadline_ms: now_ms + self.settings.election_timeout_ms / 4,
        };
        let mut others = self.other_voters();
        others.extend(&self.settings.bootstrap);
        if let Some(voter) = others.get(self.next_to_ask % others.len().max(1)) {
            self.next_to_ask = self.next_to_ask.wrapping_add(1);
            let (_, fetch) = self.new_fetch();
            self.send(*voter, fetch);
        }
    }

    pub(crate) fn become_follower(&mut self, epoch: i32, leader: NodeId, now_ms: i64) {
        let before = match epoch == self.election.epoch {
            true => self.election,
            false => Election::default(),
        };
        self.persist(Election {
            epoch,
            leader: Some(leader),
            ..before
        });
        self.quick_ballots = 0;
        self.blocked_ballots = 0;
        self.role = Role::Follower {
            leader,
            fetch_deadline_ms: now_ms + self.settings.fetch_timeout_ms,
            heard: false,
            fetching: Fetching::Nothing,
        };
        self.fetch(now_ms);
    }

    pub(crate) fn become_prospective(&mut self, now_ms: i64) {
        let deadline_ms = self.ballot_deadline(now_ms);
        self.forget_leader();
        self.role = Role::Prospective(Ballot {
            granted: self.own_vote(),
            rejected: BTreeSet::new(),
            deadline_ms,
        });
        if self.own_vote().len() >= self.majority() {
            // A lone voter needs nobody's opinion; it gets here only after it resigned.
            self.become_candidate(now_ms);
        } else {
            self.ask_for_votes(true);
        }
    }

    pub(crate) fn become_candidate(&mut self, now_ms: i64) {
        let me = self.settings.me;
        let Some(epoch) = self.election.epoch.checked_add(1) else {
            self.actions.push(Action::Halt(
                "the quorum epoch has reached its maximum of 2147483647".to_owned(),
            ));
            return;
        };
        self.persist(Election {
            epoch,
            voted: Some(me),
            voted_directory: self.settings.directory,
            leader: None,
        });
        let deadline_ms = self.ballot_deadline(now_ms);
        self.role = Role::Candidate(Ballot {
            granted: self.own_vote(),
            rejected: BTreeSet::new(),
            deadline_ms,
        });
        if self.own_vote().len() >= self.majority() {
            self.become_leader(now_ms);
        } else {
            self.ask_for_votes(false);
        }
    }

    pub(crate) fn become_leader(&mut self, now_ms: i64) {
        let Role::Candidate(ballot) = &self.role else {
            return;
        };
        let granting = ballot.granted.iter().copied().collect();
        let epoch = self.election.epoch;
        let others = self.other_voters();
        self.persist(Election {
            leader: Some(self.settings.me),
            ..self.election
        });
        self.quick_ballots = 0;
        self.role = Role::Leader(Leadership {
            epoch_start_offset: self.history.end().offset,
            followers: others.iter().map(|id| (*id, Progress::UNKNOWN)).collect(),
            observers: BTreeMap::new(),
            quorum_deadline_ms: now_ms + self.settings.fetch_timeout_ms * 3 / 2,
            begin_deadline_ms: now_ms + self.settings.fetch_timeout_ms / 2,
        });
        self.actions.push(Action::AppendLeaderChange {
            epoch,
            voters: self.voters().ids().into_iter().collect(),
            granting,
        });
        for id in others {
            self.send(id, Message::BeginEpoch { epoch });
        }
    }

    /// Gives up leadership in the present epoch and tells the voters who should try first.
    pub(crate) fn resign(&mut self, now_ms: i64) {
        let Role::Leader(leadership) = &self.role else {
            return;
        };
        let mut successors: Vec<(i64, NodeId)> = leadership
            .followers
            .iter()
            .map(|(id, progress)| (progress.end_offset, *id))
            .collect();
        successors.sort_unstable_by(|a, b| b.cmp(a));
        let successors: Vec<NodeId> = successors.into_iter().map(|(_, id)| id).collect();
        let epoch = self.election.epoch;
        let election_deadline_ms = self.election_deadline(now_ms);
        self.role = Role::Resigned {
            election_deadline_ms,
        };
        for id in self.other_voters() {
            self.send(
                id,
                Message::EndEpoch {
                    epoch,
                    successors: successors.clone(),
                },
            );
        }
        self.actions.push(Action::LeaderChanged {
            epoch,
            leader: None,
        });
    }

    pub(crate) fn persist(&mut self, election: Election) {
        if election == self.election {
            return;
        }
        let known_before = (self.election.epoch, self.election.leader);
        self.election = election;
        self.actions.push(Action::Persist(election));
        if known_before != (election.epoch, election.leader) {
            self.actions.push(Action::LeaderChanged {
                epoch: election.epoch,
                leader: election.leader,
            });
        }
    }

    /// Gives up the leader, in memory only: that a leader fell silent changes nothing that a
    /// restart would have to know.
    pub(crate) fn forget_leader(&mut self) {
        let known = self.known_leader().is_some();
        self.election.leader = None;
        if known {
            self.actions.push(Action::LeaderChanged {
                epoch: self.election.epoch,
                leader: None,
            });
        }
    }

    pub(crate) fn raise_high_watermark(&mut self, offset: i64) {
        self.majority_suffices_ms = Some(i64::MIN);
        if self.high_watermark.is_none_or(|known| known < offset) {
            self.high_watermark = Some(offset);
            self.actions.push(Action::HighWatermark(offset));
        }
    }
}
