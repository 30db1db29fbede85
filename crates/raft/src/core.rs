//! The core itself: its state, its inputs, and the rules that hold in every role.
//!
//! Does not own the changes of role (`transitions.rs`), what happens inside elections
//! (`election.rs`), between a leader and those who fetch from it (`replication.rs`), and around
//! snapshots (`snapshots.rs`).

use tarn_types::{NodeId, TimeMs};

use crate::clock::CoreClock;
use crate::election::Candidate;
use crate::role::Ballot;
use crate::{
    Action, DirectoryId, EpochHistory, Event, LogEnd, Message, RaftError, RequestId, Role,
    VoterHistory, Voters,
};

/// What a core needs to know about its node and its quorum. Times in milliseconds.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node.
    pub me: NodeId,
    /// Its data directory, if it has an id.
    pub directory: Option<DirectoryId>,
    /// The voter sets of the log, or the static one; this node need not be in it (then it only
    /// observes).
    pub voters: VoterHistory,
    /// Whom a node asks for the leader beside the voters that it knows
    /// (`controller.quorum.bootstrap.servers`). The shell knows their addresses by these ids,
    /// which are no ids of nodes.
    pub bootstrap: Vec<NodeId>,
    /// controller.quorum.election.timeout.ms: shortest wait before an election; up to twice that at
    /// random.
    pub election_timeout_ms: i64,
    /// controller.quorum.fetch.timeout.ms: a leader not heard for this long is lost; a leader not
    /// heard by a majority for 1.5 times this resigns. A Fetch is sent again after half of it, so
    /// a leader makes nobody wait that long.
    pub fetch_timeout_ms: i64,
    /// How long a node that has seen no leader since startup waits for the pre-votes of all voters
    /// once it has a majority. When voters start together, the most complete log then wins even if
    /// one of them has a stale or empty disk.
    pub first_election_wait_ms: i64,
    /// Seed of the election timers and of the ids of Fetches; must differ between nodes and
    /// between starts.
    pub seed: u64,
}

impl Settings {
    /// Kafka's default timeouts for a static quorum of these voters.
    pub fn new(me: NodeId, voters: Vec<NodeId>) -> Self {
        let seed = 0x9e37_79b9_7f4a_7c15 ^ (u64::from(me.0.unsigned_abs()) << 17);
        Self {
            me,
            directory: None,
            voters: VoterHistory::new(Voters::Static(voters.into_iter().collect())),
            bootstrap: Vec::new(),
            election_timeout_ms: 1_000,
            fetch_timeout_ms: 2_000,
            first_election_wait_ms: 0,
            seed,
        }
    }
}

/// What a node must remember of elections across restarts (the `quorum-state` file).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Election {
    /// Newest epoch this node has seen.
    pub epoch: i32,
    /// For whom it voted in that epoch.
    pub voted: Option<NodeId>,
    /// The directory of that node, if it named one.
    pub voted_directory: Option<DirectoryId>,
    /// Who leads that epoch, if known.
    pub leader: Option<NodeId>,
}

/// The KRaft core of one node.
#[derive(Clone, Debug)]
pub struct Core {
    pub(crate) settings: Settings,
    pub(crate) voters: VoterHistory,
    pub(crate) election: Election,
    pub(crate) role: Role,
    pub(crate) history: EpochHistory,
    pub(crate) durable_end: i64,
    pub(crate) high_watermark: Option<i64>,
    /// The newest local snapshot.
    pub(crate) snapshot: Option<LogEnd>,
    pub(crate) actions: Vec<Action>,
    pub(crate) clock: CoreClock,
    pub(crate) next_to_ask: usize,
    /// How many of the next ballots are short, because the leader is known to be gone.
    pub(crate) quick_ballots: u32,
    /// Pre-votes that this observer has blocked since it last had a leader; see
    /// [`Core::stand_if_blocking`].
    pub(crate) blocked_ballots: u32,
    /// From when a majority of pre-votes is enough; see [`Settings::first_election_wait_ms`].
    pub(crate) majority_suffices_ms: Option<i64>,
    random: u64,
    next_request: u64,
}

impl Core {
    /// A core over what was found on disk. `history` must be durable as a whole. `snapshot` is the
    /// end of the newest local snapshot, if any. Where a crash came between a snapshot and the log
    /// that starts there, the log's end is below the snapshot's, compared as [`LogEnd`]s are (a
    /// tail that was never committed may be longer): the shell replaces it first, by an empty log
    /// that starts where the snapshot ends.
    pub fn new(
        mut settings: Settings,
        stored: Election,
        mut history: EpochHistory,
        snapshot: Option<LogEnd>,
    ) -> Result<Self, RaftError> {
        let voters = std::mem::take(&mut settings.voters);
        if voters.newest().is_empty() && settings.bootstrap.is_empty() {
            return Err(RaftError::NoVoters);
        }
        if let Some(snapshot) = snapshot {
            history.learn_base(snapshot);
            if history.end() < snapshot {
                return Err(RaftError::LogBehindSnapshot {
                    log_end: history.end(),
                    snapshot,
                });
            }
        }
        let log_start = history.start_offset();
        if log_start > snapshot.map_or(0, |snapshot| snapshot.offset) {
            return Err(RaftError::SnapshotMissing { log_start });
        }
        let log_epoch = history.end().epoch;
        // A lost quorum-state may have held a vote; in a quorum of several, starting over could
        // vote twice in one epoch.
        if stored.epoch < log_epoch && voters.newest().len() != 1 {
            return Err(RaftError::EpochBehindLog {
                log_epoch,
                stored_epoch: stored.epoch,
            });
        }
        let election = if stored.epoch < log_epoch {
            Election {
                epoch: log_epoch,
                ..Election::default()
            }
        } else {
            stored
        };
        Ok(Self {
            voters,
            election,
            role: Role::Unattached {
                election_deadline_ms: i64::MAX,
            },
            durable_end: history.end().offset,
            high_watermark: snapshot.map(|snapshot| snapshot.offset),
            snapshot,
            history,
            actions: Vec::new(),
            clock: CoreClock::new(),
            next_to_ask: 0,
            quick_ballots: 0,
            blocked_ballots: 0,
            majority_suffices_ms: None,
            random: settings.seed | 1,
            next_request: settings.seed,
            settings,
        })
    }

    /// Feeds one event; gives what has to be done, in order. `now_ms` is the time of day, which may
    /// be set back or forward; a step forward counts as a pause of the process.
    pub fn step(&mut self, event: Event, now_ms: i64) -> Vec<Action> {
        let now_ms = self.clock.tell(now_ms);
        match event {
            Event::Start => self.start(now_ms),
            Event::Tick => self.tick(now_ms),
            Event::Receive(from, message) => self.receive(from, message, now_ms),
            Event::Appended { end_offset } => self.appended(end_offset),
            Event::VotersAppended { end_offset, voters } => {
                self.voters_appended(end_offset, voters, now_ms)
            }
            Event::Durable { end_offset } => self.durable(end_offset, TimeMs(now_ms)),
            Event::SnapshotTaken(end) => self.snapshot_taken(end),
            Event::LogStartsAt(offset) => self.log_starts_at(offset),
            Event::SnapshotPiece(peer, directory, epoch) => {
                self.snapshot_piece(peer, directory, epoch.0, now_ms)
            }
            Event::SnapshotFetched(end) => self.snapshot_fetched(end, now_ms),
            Event::SnapshotFailed(end) => self.snapshot_failed(end, now_ms),
            Event::NodeGone(id) => self.node_gone(id, now_ms),
            Event::FetchLost(request) => self.fetch_lost(request, now_ms),
            Event::Resign => self.resign(now_ms),
        }
        std::mem::take(&mut self.actions)
    }

    /// The present role.
    pub fn role(&self) -> &Role {
        &self.role
    }

    /// The present epoch.
    pub fn epoch(&self) -> i32 {
        self.election.epoch
    }

    /// True if this node leads its epoch.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Committed end of the log, once known.
    pub fn high_watermark(&self) -> Option<i64> {
        self.high_watermark
    }

    /// End of the local log.
    pub fn log_end(&self) -> LogEnd {
        self.history.end()
    }

    /// Epoch starts of the local log.
    pub fn history(&self) -> &EpochHistory {
        &self.history
    }

    /// True if this node may vote and lead: a voter, with the directory that the voter set names.
    pub fn is_voter(&self) -> bool {
        self.counts(self.settings.me, self.settings.directory)
    }

    /// True if this node is a voter with this directory.
    pub(crate) fn counts(&self, id: NodeId, directory: Option<DirectoryId>) -> bool {
        self.voters().counts(id, directory)
    }

    /// Who leads the epoch, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.known_leader()
    }

    /// Who leads the epoch, as far as others may be told: not a node that has resigned.
    pub(crate) fn known_leader(&self) -> Option<NodeId> {
        match self.role {
            Role::Resigned { .. } => None,
            _ => self.election.leader,
        }
    }

    pub(crate) fn majority(&self) -> usize {
        self.voters().len() / 2 + 1
    }

    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        let all = self.voters().ids().into_iter();
        all.filter(|id| *id != self.settings.me).collect()
    }

    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        self.actions.push(Action::Send(to, message));
    }

    /// A Fetch from the end of what is on disk, and its id. Whoever leads may count it, also where
    /// this node does not know that it is a voter.
    pub(crate) fn new_fetch(&mut self) -> (RequestId, Message) {
        let end = self.history.end();
        let log_end = match self.durable_end < end.offset {
            true => LogEnd {
                epoch: self.history.epoch_before(self.durable_end).unwrap_or(0),
                offset: self.durable_end,
            },
            false => end,
        };
        self.next_request = self.next_request.wrapping_add(1);
        let request = RequestId(self.next_request);
        let message = Message::Fetch {
            epoch: self.election.epoch,
            log_end,
            directory: self.settings.directory,
            request,
        };
        (request, message)
    }

    /// Between one and two election timeouts from now, at random so that candidates do not collide
    /// for ever.
    pub(crate) fn election_deadline(&mut self, now_ms: i64) -> i64 {
        let timeout_ms = self.settings.election_timeout_ms;
        now_ms + timeout_ms + self.random_below(timeout_ms)
    }

    /// From 0 to below `limit`.
    pub(crate) fn random_below(&mut self, limit: i64) -> i64 {
        // xorshift64: no quality needed, only that nodes with different seeds differ.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random % limit.max(1) as u64) as i64
    }

    fn start(&mut self, now_ms: i64) {
        if self.is_voter() && self.voters().len() == 1 {
            self.become_candidate(now_ms);
            return;
        }
        let me = self.settings.me;
        match self.election.leader.filter(|leader| *leader != me) {
            Some(leader) => self.become_follower(self.election.epoch, leader, now_ms),
            None if !self.may_stand() => self.ask_some_voter(now_ms),
            None => {
                // A former leader must not go on in an epoch whose tail it may have lost: it waits
                // for, or starts, a newer one.
                self.election.leader = None;
                self.become_unattached(now_ms);
            }
        }
    }

    fn tick(&mut self, now_ms: i64) {
        match &self.role {
            Role::Unattached {
                election_deadline_ms: deadline_ms,
            }
            | Role::Resigned {
                election_deadline_ms: deadline_ms,
            }
            | Role::Prospective(Ballot { deadline_ms, .. })
            | Role::Candidate(Ballot { deadline_ms, .. })
                if now_ms >= *deadline_ms =>
            {
                if self.may_stand() {
                    self.become_prospective(now_ms);
                } else {
                    self.ask_some_voter(now_ms);
                }
            }
            Role::Follower { .. } => self.tick_follower(now_ms),
            Role::Leader(_) => self.tick_leader(now_ms),
            _ => {}
        }
    }

    fn receive(&mut self, from: NodeId, message: Message, now_ms: i64) {
        if from == self.settings.me || !self.may_say(from, &message) {
            return;
        }
        // A Fetch moves nobody's epoch (Kafka's rule): everybody may send one.
        let is_fetch = matches!(message, Message::Fetch { .. });
        if message.epoch() > self.election.epoch && !is_fetch {
            let leader = match &message {
                Message::BeginEpoch { .. } => Some(from),
                Message::VoteReply { leader, .. } | Message::FetchReply { leader, .. } => *leader,
                _ => None,
            };
            self.enter_epoch(message.epoch(), leader, now_ms);
        }
        match message {
            Message::Vote {
                epoch,
                log_end,
                pre_vote,
                directory,
                voter_directory,
            } => {
                let candidate = Candidate {
                    id: from,
                    directory,
                    log_end,
                };
                self.on_vote(candidate, epoch, pre_vote, voter_directory, now_ms)
            }
            Message::VoteReply {
                epoch,
                leader,
                granted,
                pre_vote,
            } => self.on_vote_reply(from, epoch, leader, granted, pre_vote, now_ms),
            Message::BeginEpoch { epoch } => self.learn_leader(epoch, from, now_ms),
            Message::EndEpoch { epoch, successors } => {
                self.on_end_epoch(from, epoch, &successors, now_ms)
            }
            Message::Fetch { .. } => self.on_fetch(from, message, now_ms),
            Message::FetchReply { .. } => self.on_fetch_reply(from, message, now_ms),
        }
    }

    /// Who is no voter has no say in elections; it is told so if it asks for a vote. Where the log
    /// names the voters, this node may not have the newest set yet: then anybody may lead, and
    /// whoever asks for a vote shows that it knows this node's disk.
    fn may_say(&mut self, from: NodeId, message: &Message) -> bool {
        match message {
            Message::Fetch { .. } => true,
            Message::Vote {
                directory,
                voter_directory: None,
                pre_vote,
                ..
            } if !self.counts(from, *directory) => {
                let reply = Message::VoteReply {
                    epoch: self.election.epoch,
                    leader: self.known_leader(),
                    granted: false,
                    pre_vote: *pre_vote,
                };
                self.send(from, reply);
                false
            }
            Message::Vote {
                voter_directory: Some(_),
                ..
            } => true,
            Message::BeginEpoch { .. } | Message::FetchReply { .. } | Message::EndEpoch { .. }
                if self.voters().is_dynamic() =>
            {
                true
            }
            _ => self.voters().contains(from),
        }
    }
}
