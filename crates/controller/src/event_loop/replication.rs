//! What passes between this node and its peers: requests of followers and candidates, the answers
//! of others, and fetched batches. Snapshots on their way are in `event_loop/download.rs`.

use std::time::Instant;

use bytes::Bytes;
use tarn_client::HostPort;
use tarn_log::LogError;
use tarn_raft::{BatchSpan, Event, FetchOutcome, Message, RequestId, SnapshotEpoch, Voters};
use tarn_types::{NodeId, now_ms};
use tarn_wire::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use tokio::sync::oneshot;
use tracing::warn;

use super::EventLoop;
use super::download::{Download, Downloaded};
use crate::quorum::fetched;
use crate::quorum::messages::{
    EpochAndLeader, FetchAnswer, FetchAsk, NoPiece, Outgoing, PeerAnswer, PeerRequest, PieceAnswer,
    PieceAsk, VoteAnswer,
};
use crate::quorum::peers::Peers;
use crate::quorum::voter_records;
use crate::{ControllerError, snapshot};

/// Fetches that may wait for news at once; further ones are answered at once.
const HELD_FETCHES_MAX: usize = 1_000;

/// What replication needs beside the core.
#[derive(Default)]
pub(super) struct Replication {
    pub(super) peers: Peers,
    /// Answers of the core to the request that it was just fed.
    replies: Vec<Message>,
    /// Fetches that wait for news.
    held: Vec<HeldFetch>,
    /// The Fetch whose answer is awaited.
    awaited: Option<RequestId>,
    /// Checked batches of the answer that the core was just fed.
    arriving: Bytes,
    /// The voter sets in them.
    arriving_voters: Vec<(i64, Voters)>,
    pub(super) download: Option<Download>,
    /// A whole snapshot that the core may want.
    pub(super) downloaded: Option<Downloaded>,
    /// What a peer did wrong last, so that it is told once.
    complaint: String,
}

/// A Fetch that waits for news.
struct HeldFetch {
    ask: FetchAsk,
    epoch: i32,
    until: Instant,
    reply: oneshot::Sender<FetchAnswer>,
}

impl Replication {
    pub(super) fn new(peers: Peers) -> Replication {
        Replication {
            peers,
            ..Replication::default()
        }
    }

    pub(super) fn complain(&mut self, from: NodeId, what: &str) {
        if self.complaint != what {
            warn!(node = %from, what, "received invalid data from a metadata quorum node");
            self.complaint = what.to_owned();
        }
    }
}

impl EventLoop {
    /// Sends a message of the core: an answer to whoever asked, anything else to a peer.
    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        let what = match message {
            Message::VoteReply { .. } | Message::FetchReply { .. } => {
                self.replication.replies.push(message);
                return;
            }
            Message::Fetch { request, .. } => {
                self.replication.awaited = Some(request);
                Outgoing::Fetch(message, self.core.high_watermark().unwrap_or(-1))
            }
            message => Outgoing::Election(message, self.own_address()),
        };
        // What cannot be sent now is asked for again by the core when it is due.
        self.replication.peers.send(&self.settings, to, what);
    }

    /// Sends a heartbeat to the active controller; without one the channel ends.
    pub(super) fn pass_heartbeat(
        &self,
        request: BrokerHeartbeatRequest,
        reply: oneshot::Sender<Option<BrokerHeartbeatResponse>>,
    ) {
        match self.core.leader() {
            Some(leader) if leader == self.settings.me() => drop(reply.send(None)),
            Some(leader) => {
                let what = Outgoing::Heartbeat(request, reply);
                self.replication.peers.send(&self.settings, leader, what);
            }
            None => {}
        }
    }

    /// Answers a request of another node, at once or (a Fetch) when there is something new.
    pub(super) fn serve_peer(&mut self, request: PeerRequest) -> Result<(), ControllerError> {
        match request {
            PeerRequest::Vote(from, message, reply) => {
                let answer = self.ask_core(from, message)?;
                let granted = matches!(answer, Some(Message::VoteReply { granted: true, .. }));
                let known = self.epoch_and_leader();
                let _ = reply.send(VoteAnswer { known, granted });
            }
            PeerRequest::Epoch(from, message, at, reply) => {
                // A former leader, or somebody who knows no epoch, does not move the present one.
                if let Some(address) = at.filter(|_| message.epoch() >= self.core.epoch()) {
                    self.learn_address(from, address);
                }
                self.ask_core(from, message)?;
                let _ = reply.send(self.epoch_and_leader());
            }
            PeerRequest::Fetch(ask, reply) => self.serve_fetch(ask, reply)?,
            PeerRequest::Piece(ask, reply) => {
                let answer = self.serve_piece(ask)?;
                drop(reply.send(answer));
            }
        }
        Ok(())
    }

    /// Feeds a request to the core; gives what it answers.
    fn ask_core(
        &mut self,
        from: NodeId,
        message: Message,
    ) -> Result<Option<Message>, ControllerError> {
        self.replication.replies.clear();
        self.step(Event::Receive(from, message))?;
        Ok(self.replication.replies.pop())
    }

    fn own_address(&self) -> Option<HostPort> {
        self.settings.own_address(self.core.voters())
    }

    fn epoch_and_leader(&self) -> EpochAndLeader {
        let leader = self.core.leader();
        let address = match leader {
            Some(id) if id == self.settings.me() => self.own_address(),
            Some(id) => self.replication.peers.address(id),
            None => None,
        };
        EpochAndLeader {
            epoch: self.core.epoch(),
            leader,
            address,
        }
    }

    /// The leader and where it is reached, if another node leads.
    pub(super) fn leader_elsewhere(&self) -> Option<(NodeId, HostPort)> {
        let known = self.epoch_and_leader();
        let leader = known.leader.filter(|id| *id != self.settings.me());
        leader.zip(known.address)
    }

    /// A node says where it, or the leader, is reached. Where the configuration names the voters,
    /// it alone says that.
    fn learn_address(&mut self, id: NodeId, address: HostPort) {
        if let tarn_raft::Voters::Dynamic(voters) = self.core.voters()
            && id != self.settings.me()
        {
            let address = voter_records::on_own_listener(&self.settings, voters.get(&id), address);
            self.replication.peers.know(id, address);
        }
    }

    fn serve_fetch(
        &mut self,
        ask: FetchAsk,
        reply: oneshot::Sender<FetchAnswer>,
    ) -> Result<(), ControllerError> {
        self.heard(ask.from);
        let answer = self.ask_core(ask.from, ask.message.clone())?;
        let Some(Message::FetchReply { outcome, .. }) = answer else {
            return Ok(());
        };
        // Who asks again has given the former Fetch up.
        let held = &mut self.replication.held;
        held.retain(|held| held.ask.from != ask.from);
        let may_wait = ask.from.0 >= 0
            && !ask.wait_max.is_zero()
            && held.len() < HELD_FETCHES_MAX
            && matches!(outcome, FetchOutcome::Records(_));
        if !may_wait || self.has_news(&ask) {
            let answer = self.fetch_answer(&ask, outcome)?;
            drop(reply.send(answer));
            return Ok(());
        }
        let (epoch, until) = (self.core.epoch(), Instant::now() + ask.wait_max);
        self.replication.held.push(HeldFetch {
            ask,
            epoch,
            until,
            reply,
        });
        Ok(())
    }

    /// Whether a Fetch of this node waits here, on a connection that is open.
    pub(super) fn holds_fetch_of(&self, id: NodeId) -> bool {
        let mut held = self.replication.held.iter();
        held.any(|held| held.ask.from == id && !held.reply.is_closed())
    }

    fn has_news(&self, ask: &FetchAsk) -> bool {
        let committed = self.core.high_watermark().unwrap_or(-1);
        self.journal.end_offset() > ask.offset || committed > ask.known_high_watermark
    }

    /// Answers the Fetches for which there is something new, whose time is over, or whom this node
    /// does not lead any more.
    pub(super) fn answer_held_fetches(&mut self) -> Result<(), ControllerError> {
        if self.replication.held.is_empty() {
            return Ok(());
        }
        let now = Instant::now();
        for held in std::mem::take(&mut self.replication.held) {
            let lost = !self.core.is_leader() || self.core.epoch() != held.epoch;
            if lost || now >= held.until || self.has_news(&held.ask) {
                let outcome = match lost {
                    true => FetchOutcome::NotLeader,
                    false => FetchOutcome::Records(Vec::new()),
                };
                let answer = self.fetch_answer(&held.ask, outcome)?;
                if held.reply.send(answer).is_err() {
                    self.sessions.hung_up(held.ask.from, now);
                }
            } else if held.reply.is_closed() {
                // Its connection ended.
                self.sessions.hung_up(held.ask.from, now);
            } else {
                self.replication.held.push(held);
            }
        }
        Ok(())
    }

    fn fetch_answer(
        &self,
        ask: &FetchAsk,
        outcome: FetchOutcome,
    ) -> Result<FetchAnswer, ControllerError> {
        let records = match &outcome {
            FetchOutcome::Records(_) => match self.journal.read(ask.offset, ask.bytes_max) {
                // Deleted while the Fetch waited: the next one gets the snapshot.
                Err(ControllerError::Log(LogError::OffsetOutOfRange { .. })) => Bytes::new(),
                read => read?,
            },
            _ => Bytes::new(),
        };
        Ok(FetchAnswer {
            known: self.epoch_and_leader(),
            high_watermark: self.core.high_watermark(),
            log_start_offset: self.journal.start_offset(),
            outcome,
            records,
        })
    }

    fn serve_piece(&mut self, ask: PieceAsk) -> Result<PieceAnswer, ControllerError> {
        let leads = self.core.is_leader() && self.core.epoch() == ask.piece.epoch;
        let outcome = if leads {
            snapshot::read_piece(self.journal.dir(), ask.piece, ask.bytes_max)?
        } else {
            Err(NoPiece::NotLeader)
        };
        if outcome.is_ok() {
            let epoch = SnapshotEpoch(ask.piece.epoch);
            self.step(Event::SnapshotPiece(ask.from, ask.directory, epoch))?;
        }
        Ok(PieceAnswer {
            known: self.epoch_and_leader(),
            outcome,
        })
    }

    /// What a voter answered to this node.
    pub(super) fn take_answer(&mut self, answer: PeerAnswer) -> Result<(), ControllerError> {
        match answer {
            PeerAnswer::Piece(piece, got) => self.take_piece(piece, got),
            PeerAnswer::FetchLost(request) => self.step(Event::FetchLost(request)),
            PeerAnswer::Gone(id) => self.node_gone(id),
            PeerAnswer::Leader(id, address) => {
                self.learn_address(id, address);
                Ok(())
            }
            PeerAnswer::Append(from, id, answer) => {
                self.take_append_answer(from, id, answer);
                Ok(())
            }
            PeerAnswer::Message(from, message, records) => {
                let Some(message) = self.with_spans(from, message, &records) else {
                    return Ok(());
                };
                if let Message::FetchReply { high_watermark, .. } = &message
                    && self.first_heard.is_none()
                {
                    self.first_heard = *high_watermark;
                }
                self.step(Event::Receive(from, message))?;
                self.replication.arriving = Bytes::new();
                self.snapshot_if_due();
                Ok(())
            }
        }
    }

    /// Checks the batches beside the answer to a Fetch and puts their spans into it. `None`: they
    /// are wrong, and nothing of them counts; the Fetch is sent again after a while.
    fn with_spans(&mut self, from: NodeId, message: Message, records: &Bytes) -> Option<Message> {
        let Message::FetchReply {
            request,
            epoch,
            leader,
            high_watermark,
            outcome: FetchOutcome::Records(_),
        } = message
        else {
            return Some(message);
        };
        if self.replication.awaited != Some(request) {
            return None;
        }
        match fetched::check(records, self.core.log_end()) {
            Ok(fetched) => {
                self.replication.arriving = fetched.bytes;
                self.replication.arriving_voters = fetched.voters;
                Some(Message::FetchReply {
                    request,
                    epoch,
                    leader,
                    high_watermark,
                    outcome: FetchOutcome::Records(fetched.spans),
                })
            }
            Err(what) => {
                self.replication.complain(from, &what);
                None
            }
        }
    }

    /// Stores the batches that came with the answer that the core was just fed.
    pub(super) fn append_fetched(&mut self, spans: &[BatchSpan]) -> Result<(), ControllerError> {
        let bytes = std::mem::take(&mut self.replication.arriving);
        let end_offset =
            self.with_room(true, |this| this.journal.append_fetched(&bytes, now_ms()))?;
        if spans.last().map(|span| span.end_offset) != Some(end_offset) {
            let reason = format!(
                "the log ends at offset {end_offset} after appending the fetched batches {spans:?}"
            );
            return Err(self.journal.bad(reason));
        }
        self.bytes_since_snapshot += bytes.len() as u64;
        for (end_offset, voters) in std::mem::take(&mut self.replication.arriving_voters) {
            self.events
                .push_back(Event::VotersAppended { end_offset, voters });
        }
        self.events.push_back(Event::Durable { end_offset });
        Ok(())
    }
}
