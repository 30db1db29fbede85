//! Changes of the voter set (KIP-853): when a leader may make one, and what follows from a set that
//! was written.
//!
//! One voter joins or leaves at a time, so that any majority of the set before shares a voter with
//! any majority of the set after. That holds only for a set that is committed, and for a leader
//! that has committed a record of its own epoch: an earlier leader's change may else be undone
//! behind its back.

use std::collections::{BTreeMap, BTreeSet};

use tarn_types::NodeId;

use crate::role::Progress;
use crate::voters::{Voter, Voters};
use crate::{Core, DirectoryId, Role};

/// A node may become a voter when it had the whole log within this time. A leader that writes all
/// the time is rarely met without something new.
const CAUGHT_UP_WITHIN_MS: i64 = 60_000;
/// Pre-votes that an observer rejects before it stands, so that the voters get the first tries.
const BLOCKED_BALLOTS_MAX: u32 = 3;

/// Voters that one set may name.
pub const VOTERS_MAX: usize = 1_000;

/// A change of the voter set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChange {
    /// One more.
    Add(NodeId, Voter),
    /// One less. The directory names the disk that loses its vote.
    Remove(NodeId, DirectoryId),
    /// A voter listens elsewhere, or supports other versions.
    Update(NodeId, Voter),
    /// The static set becomes a dynamic one, with the same nodes.
    Name(BTreeMap<NodeId, Voter>),
}

/// Why the voter set cannot be changed, or not now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoterChangeError {
    /// Only the leader changes the set.
    #[error("this node is not the leader of the metadata quorum")]
    NotLeader,
    /// Nothing of the leader's epoch is committed yet, or the last change is not.
    #[error("the previous voter change is not committed yet")]
    Pending,
    /// kraft.version is 0.
    #[error(
        "the quorum is static (controller.quorum.voters); upgrade to a dynamic quorum first: \
         tarn features upgrade --feature kraft.version=1"
    )]
    Static,
    /// kraft.version is 1 already, or the nodes would not be the same.
    #[error("the given voters do not match controller.quorum.voters")]
    OtherVoters,
    /// There is a voter with this id, perhaps with another directory.
    #[error("node {0} is already a voter; remove it first if its disk was replaced")]
    Duplicate(NodeId),
    /// The set is full.
    #[error("the quorum already has the maximum of {VOTERS_MAX} voters; remove one first")]
    TooMany,
    /// There is no voter with this id and this directory.
    #[error("no voter has node id {0} and this directory id")]
    NotFound(NodeId),
    /// The node does not follow, or is too far behind.
    #[error("node {0} has not caught up with the metadata log; check that it is running")]
    Lagging(NodeId),
    /// The voters that are left would wait for one that does not run.
    #[error(
        "removing node {0} would leave no running majority of voters: start or remove the offline \
         voters first"
    )]
    NoMajority(NodeId),
    /// Somebody has to vote.
    #[error("node {0} is the only voter; add another one first")]
    Last(NodeId),
}

impl Core {
    /// Who votes. What a change gives is written by the shell, and told by
    /// [`crate::Event::VotersAppended`].
    pub fn voters(&self) -> &Voters {
        self.voters.newest()
    }

    /// The set that the records below `end_offset` give, for a snapshot that ends there.
    pub fn voters_at(&self, end_offset: i64) -> &Voters {
        self.voters.at(end_offset)
    }

    /// The offset after the record of the set in force; 0 if no log holds it yet.
    pub fn voters_end(&self) -> i64 {
        self.voters.newest_end()
    }

    /// Whether the set in force is committed.
    pub fn voters_are_committed(&self) -> bool {
        self.high_watermark
            .is_some_and(|committed| committed >= self.voters.newest_end())
    }

    /// Whether this node leads and has committed a record of its epoch.
    fn has_committed_in_epoch(&self) -> bool {
        matches!(&self.role, Role::Leader(it) if self.high_watermark > Some(it.epoch_start_offset))
    }

    /// The set after this change, if it may be made now.
    pub fn plan_voters(&self, change: &VoterChange) -> Result<Voters, VoterChangeError> {
        let Role::Leader(leadership) = &self.role else {
            return Err(VoterChangeError::NotLeader);
        };
        if !self.has_committed_in_epoch() || !self.voters_are_committed() {
            return Err(VoterChangeError::Pending);
        }
        let mut voters = match (self.voters(), change) {
            (Voters::Static(ids), VoterChange::Name(named)) if named.keys().eq(ids) => {
                return Ok(Voters::Dynamic(named.clone()));
            }
            (_, VoterChange::Name(_)) => return Err(VoterChangeError::OtherVoters),
            (Voters::Static(_), _) => return Err(VoterChangeError::Static),
            (Voters::Dynamic(voters), _) => voters.clone(),
        };
        match change {
            VoterChange::Add(id, _) if voters.contains_key(id) => {
                return Err(VoterChangeError::Duplicate(*id));
            }
            VoterChange::Add(..) if voters.len() >= VOTERS_MAX => {
                return Err(VoterChangeError::TooMany);
            }
            VoterChange::Add(id, voter) => {
                let known = leadership.observers.get(id);
                if !known.is_some_and(|known| self.has_caught_up(known, voter.directory)) {
                    return Err(VoterChangeError::Lagging(*id));
                }
                voters.insert(*id, voter.clone());
            }
            VoterChange::Remove(id, directory) => {
                if !self.voters().counts(*id, Some(*directory)) {
                    return Err(VoterChangeError::NotFound(*id));
                }
                if voters.len() == 1 {
                    return Err(VoterChangeError::Last(*id));
                }
                voters.remove(id);
                if !self.would_be_led(voters.keys()) {
                    return Err(VoterChangeError::NoMajority(*id));
                }
            }
            VoterChange::Update(id, voter) => {
                if !self.voters().counts(*id, Some(voter.directory)) {
                    return Err(VoterChangeError::NotFound(*id));
                }
                voters.insert(*id, voter.clone());
            }
            VoterChange::Name(_) => {}
        }
        Ok(Voters::Dynamic(voters))
    }

    /// Whether a majority of these voters runs.
    fn would_be_led<'a>(&self, voters: impl ExactSizeIterator<Item = &'a NodeId>) -> bool {
        let Role::Leader(leadership) = &self.role else {
            return false;
        };
        let majority = voters.len() / 2 + 1;
        let since_ms = self.clock.newest_ms() - self.settings.fetch_timeout_ms;
        let runs = |id: &NodeId| {
            let known = leadership.followers.get(id);
            let heard_ms = known.and_then(|known| known.last_fetch_ms);
            *id == self.settings.me || heard_ms.is_some_and(|heard_ms| heard_ms >= since_ms)
        };
        voters.filter(|id| runs(id)).count() >= majority
    }

    fn has_caught_up(&self, known: &Progress, directory: DirectoryId) -> bool {
        let now_ms = self.clock.newest_ms();
        let within = |at: Option<i64>, ms: i64| at.is_some_and(|at| at >= now_ms - ms);
        known.directory == Some(directory)
            && within(known.last_fetch_ms, self.settings.fetch_timeout_ms)
            && within(known.last_caught_up_ms, CAUGHT_UP_WITHIN_MS)
    }

    /// The log holds another voter set, which is in force from now on.
    pub(crate) fn voters_appended(&mut self, end_offset: i64, voters: Voters, now_ms: i64) {
        self.appended(end_offset);
        if end_offset > self.history.end().offset {
            // Written too late, and cut again.
            return;
        }
        self.voters.append(end_offset, voters);
        let others = self.other_voters();
        let named = others.iter().map(|id| self.voters().directory(*id));
        let named: Vec<Option<DirectoryId>> = named.collect();
        let window_ms = self.settings.fetch_timeout_ms * 3 / 2;
        let Role::Leader(leadership) = &mut self.role else {
            return;
        };
        let mut known = std::mem::take(&mut leadership.followers);
        for (id, directory) in others.into_iter().zip(named) {
            let is_it = |known: &mut Progress| directory.is_none() || known.directory == directory;
            let progress = match known.get_mut(&id).is_some_and(is_it) {
                true => known.remove(&id),
                false => match leadership.observers.get_mut(&id).is_some_and(is_it) {
                    true => leadership.observers.remove(&id),
                    false => None,
                },
            };
            let progress = progress.unwrap_or(Progress::UNKNOWN);
            leadership.followers.insert(id, progress);
        }
        leadership.observers.extend(known);
        // A leader that was alone was not watched.
        leadership.quorum_deadline_ms = leadership.quorum_deadline_ms.max(now_ms + window_ms);
        self.advance_high_watermark(now_ms);
    }

    /// Whether this node asks for votes when there is no leader: a voter, and one whose removal is
    /// not known to be committed. Where nobody else has the record of it, only this node can lead
    /// to its commit. It does not vote for itself.
    pub(crate) fn may_stand(&self) -> bool {
        let (me, directory) = (self.settings.me, self.settings.directory);
        let was_voter = || {
            let previous = self.voters.previous();
            previous.is_some_and(|voters| voters.counts(me, directory))
        };
        self.is_voter() || (!self.voters_are_committed() && was_voter())
    }

    /// Called when this node rejects a candidate with an older log that counts it as a voter. If
    /// the record that added this node was never committed, the node is an observer in its own log,
    /// yet the candidate may be unable to win without it. After a few such ballots it stands once.
    pub(crate) fn stand_if_blocking(&mut self, now_ms: i64) {
        let knows_voters = self.voters().is_dynamic() && !self.voters().is_empty();
        if self.may_stand() || !knows_voters || !matches!(self.role, Role::Unattached { .. }) {
            return;
        }
        self.blocked_ballots += 1;
        if self.blocked_ballots >= BLOCKED_BALLOTS_MAX {
            self.blocked_ballots = 0;
            self.become_prospective(now_ms);
        }
    }

    /// This node's own vote, if it has one.
    pub(crate) fn own_vote(&self) -> BTreeSet<NodeId> {
        let me = self.settings.me;
        BTreeSet::from_iter(self.is_voter().then_some(me))
    }

    /// A leader that is no voter leads until the set without it, and a record of its own epoch,
    /// are committed.
    pub(crate) fn resign_if_removed(&mut self, now_ms: i64) {
        if self.has_committed_in_epoch() && !self.is_voter() && self.voters_are_committed() {
            self.resign(now_ms);
        }
    }
}
