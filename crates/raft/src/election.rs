//! Votes: who gets one, and what they lead to (KIP-595, pre-vote of KIP-996).

use tarn_types::NodeId;

use crate::{Core, DirectoryId, Election, LogEnd, Message, Role};

/// Who asks for a vote.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) id: NodeId,
    pub(crate) directory: Option<DirectoryId>,
    pub(crate) log_end: LogEnd,
}

impl Core {
    pub(crate) fn ask_for_votes(&mut self, pre_vote: bool) {
        for id in self.other_voters() {
            let message = Message::Vote {
                epoch: self.election.epoch,
                log_end: self.history.end(),
                pre_vote,
                directory: self.settings.directory,
                voter_directory: self.voters().directory(id),
            };
            self.send(id, message);
        }
    }

    pub(crate) fn on_vote(
        &mut self,
        candidate: Candidate,
        epoch: i32,
        pre_vote: bool,
        voter_directory: Option<DirectoryId>,
        now_ms: i64,
    ) {
        // A candidate that names this disk has a newer voter set than this node may have; one that
        // names another disk asks a voter that is not here any more.
        let is_asked = match voter_directory {
            Some(named) => self.settings.directory == Some(named),
            None => self.is_voter(),
        };
        let granted =
            epoch == self.election.epoch && is_asked && self.would_vote(candidate, pre_vote);
        if granted && !pre_vote {
            self.forget_leader();
            self.persist(Election {
                voted: Some(candidate.id),
                voted_directory: candidate.directory,
                ..self.election
            });
            self.become_unattached(now_ms);
        }
        let reply = Message::VoteReply {
            epoch: self.election.epoch,
            leader: self.known_leader(),
            granted,
            pre_vote,
        };
        self.send(candidate.id, reply);
        if is_asked && pre_vote && candidate.log_end.epoch < self.history.end().epoch {
            self.stand_if_blocking(now_ms);
        }
    }

    fn would_vote(&self, candidate: Candidate, pre_vote: bool) -> bool {
        let up_to_date = candidate.log_end >= self.history.end();
        match &self.role {
            // A node that still hears its leader helps nobody to disturb it; one that lost it has
            // become prospective itself. One that never heard it, after a restart for example, has
            // no reason to defend it.
            Role::Leader(_) | Role::Follower { heard: true, .. } => false,
            Role::Follower { heard: false, .. } | Role::Resigned { .. } => pre_vote && up_to_date,
            _ if pre_vote => up_to_date,
            _ => match self.election.voted {
                Some(voted) => {
                    let directory = self.election.voted_directory;
                    voted == candidate.id
                        && (directory.is_none() || directory == candidate.directory)
                }
                None => up_to_date,
            },
        }
    }

    pub(crate) fn on_vote_reply(
        &mut self,
        from: NodeId,
        epoch: i32,
        leader: Option<NodeId>,
        granted: bool,
        pre_vote: bool,
        now_ms: i64,
    ) {
        if epoch != self.election.epoch {
            return;
        }
        // A pre-vote is asked because the leader fell silent: that others still name it proves
        // nothing. If it lives, its BeginEpoch comes.
        if let Some(leader) = leader.filter(|_| !pre_vote)
            && matches!(self.role, Role::Candidate(_) | Role::Unattached { .. })
        {
            self.learn_leader(epoch, leader, now_ms);
            return;
        }
        if let Some(leader) = leader.filter(|_| pre_vote && !granted && self.voters().is_dynamic())
            && leader != self.settings.me
            && matches!(self.role, Role::Prospective(_))
        {
            // It may lead without this node, which was removed and has not heard of it. Then it
            // says so itself.
            let (_, fetch) = self.new_fetch();
            self.send(leader, fetch);
        }
        let (majority, voters) = (self.majority(), self.voters().len());
        let (ballot, is_pre_vote) = match &mut self.role {
            Role::Prospective(ballot) => (ballot, true),
            Role::Candidate(ballot) => (ballot, false),
            _ => return,
        };
        if is_pre_vote != pre_vote {
            return;
        }
        if granted {
            ballot.granted.insert(from);
        } else {
            ballot.rejected.insert(from);
        }
        // A lost ballot waits for its deadline, which is the back-off before the next try.
        if ballot.granted.len() >= majority {
            if is_pre_vote {
                let until_ms = now_ms.saturating_add(self.settings.first_election_wait_ms);
                let has_waited = *self.majority_suffices_ms.get_or_insert(until_ms) <= now_ms;
                if has_waited || ballot.granted.len() >= voters {
                    self.become_candidate(now_ms);
                }
            } else {
                self.become_leader(now_ms);
            }
        }
    }

    pub(crate) fn on_end_epoch(
        &mut self,
        from: NodeId,
        epoch: i32,
        successors: &[NodeId],
        now_ms: i64,
    ) {
        let follows_sender = matches!(&self.role, Role::Follower { leader, .. } if *leader == from);
        if epoch != self.election.epoch || !follows_sender {
            return;
        }
        if !self.may_stand() {
            self.ask_some_voter(now_ms);
        } else if successors.first() == Some(&self.settings.me) {
            self.become_prospective(now_ms);
        } else {
            self.forget_leader();
            self.become_unattached(now_ms);
        }
    }
}
