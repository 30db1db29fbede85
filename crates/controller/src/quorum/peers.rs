//! Connections to the other voters: what this node asks them, one request at a time.
//!
//! Each peer has three lanes, each a task with a connection of its own: elections, replication
//! (whose Fetches wait at the leader, and must not hold up a vote), and decisions (which wait for
//! their commit, and so for Fetches). A request that could not be
//! sent in its time is dropped: the core asks again. A peer that is not who it should be costs one
//! line in the log, not one a try.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use tarn_client::{Backoff, ClientError, Connection, ConnectionOptions, Handle, HostPort, Peer};
use tarn_raft::Message;
use tarn_types::NodeId;
use tarn_wire::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use tarn_wire::{ErrorCode, Request, Str};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::event_loop::Command;
use crate::quorum::append::{self, AppendAnswer};
use crate::quorum::messages::{Outgoing, PeerAnswer};
use crate::quorum::wire_form::{self, Answered};
use crate::{ControllerError, Settings};

/// Requests that may wait for one lane of a peer; more are dropped.
const QUEUE_MAX: usize = 8;
/// Pause before a peer is connected to again, at first and at most.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));
/// When the same complaint about a voter is worth another line: a second process with the id of
/// this node gets each other answer of the leader.
const REPEATED_AFTER: Duration = Duration::from_secs(60);
/// Longest wait of a Fetch at the leader, as Kafka's.
const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);
/// Largest answer of a peer: as much as one batch of metadata can have, and more.
const RESPONSE_BYTES_MAX: usize = 80 << 20;
/// Pause between two looks for a node that is gone, and how long one may take.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
const LOOK_MAX: Duration = Duration::from_millis(200);
/// How often it is looked whether everything was sent, before a stop.
const FLUSH_PAUSE: Duration = Duration::from_millis(2);

/// The nodes that this one asks: the other voters, the leader, and, where it knows neither, those
/// of `controller.quorum.bootstrap.servers`.
#[derive(Default)]
pub(crate) struct Peers {
    links: BTreeMap<NodeId, Link>,
    /// Election messages without an answer.
    elections: Arc<AtomicUsize>,
    /// What a lane needs; none once the controller has halted.
    start: Option<Start>,
}

struct Start {
    settings: Arc<Settings>,
    commands: Sender<Command>,
    /// A lone node can do without.
    runtime: Option<tokio::runtime::Handle>,
}

struct Link {
    address: HostPort,
    election: mpsc::Sender<Queued>,
    replication: mpsc::Sender<Queued>,
    decisions: mpsc::Sender<Queued>,
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// The nodes of `controller.quorum.bootstrap.servers` but this one. Their own ids are not known, so
/// the core asks them by others.
pub(crate) fn bootstrap(settings: &Settings) -> impl Iterator<Item = (NodeId, &HostPort)> {
    let is_other = |address: &&HostPort| {
        let mut own = settings.endpoints.iter();
        !own.any(|own| own.host == address.host && own.port == address.port)
    };
    let ids = (0..).map(|n| NodeId(NodeId::NONE.0 - 1 - n));
    ids.zip(settings.bootstrap.iter().filter(is_other))
}

/// A request and until when it is worth sending.
#[derive(Debug)]
struct Queued {
    what: Outgoing,
    until: Instant,
    /// Counts it as long as it is under way.
    _under_way: Option<UnderWay>,
}

#[derive(Debug)]
struct UnderWay(Arc<AtomicUsize>);

impl UnderWay {
    fn new(count: &Arc<AtomicUsize>) -> UnderWay {
        count.fetch_add(1, Ordering::AcqRel);
        UnderWay(count.clone())
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The time in which a request must be answered: the core sends a Fetch again after it.
fn request_timeout(settings: &Settings) -> Duration {
    Duration::from_millis(u64::try_from(settings.fetch_timeout_ms / 2).unwrap_or(1))
}

impl Peers {
    /// Starts the lanes to whom the configuration names; answers go to the event loop. Must be
    /// called where a tokio runtime is, unless this node is the only one.
    pub(crate) fn start(
        settings: &Arc<Settings>,
        commands: &Sender<Command>,
    ) -> Result<Peers, ControllerError> {
        let runtime = match tokio::runtime::Handle::try_current() {
            Err(error) if settings.has_peers() => {
                let reason = format!("a multi-node cluster needs an async runtime: {error}");
                return Err(ControllerError::Halted(reason.into()));
            }
            runtime => runtime.ok(),
        };
        let mut peers = Peers {
            start: Some(Start {
                settings: settings.clone(),
                commands: commands.clone(),
                runtime,
            }),
            ..Peers::default()
        };
        let me = settings.me();
        for voter in settings.voters.iter().filter(|voter| voter.id != me) {
            peers.know(voter.id, voter.address());
        }
        for (id, address) in bootstrap(settings) {
            peers.know(id, address.clone());
        }
        Ok(peers)
    }

    /// This node is reached there.
    pub(crate) fn know(&mut self, id: NodeId, address: HostPort) {
        let Some(start) = &self.start else {
            return;
        };
        let is_same = |link: &Link| link.address == address;
        let Some(runtime) = &start.runtime else {
            return;
        };
        if self.links.get(&id).is_some_and(is_same) {
            return;
        }
        let mut tasks = Vec::new();
        let mut lane = || {
            let (sender, queue) = mpsc::channel(QUEUE_MAX);
            let settings = start.settings.clone();
            let lane = Lane::new(settings, id, address.clone(), start.commands.clone());
            tasks.push(runtime.spawn(lane.run(queue)));
            sender
        };
        let (election, replication, decisions) = (lane(), lane(), lane());
        let link = Link {
            address,
            election,
            replication,
            decisions,
            tasks,
        };
        self.links.insert(id, link);
    }

    /// Forgets the nodes that are not wanted any more, but not those of the configuration's
    /// bootstrap servers.
    pub(crate) fn keep(&mut self, is_wanted: impl Fn(NodeId) -> bool) {
        self.links.retain(|id, _| !id.is_known() || is_wanted(*id));
    }

    /// Where this node is reached, if that is known.
    pub(crate) fn address(&self, id: NodeId) -> Option<HostPort> {
        self.links.get(&id).map(|link| link.address.clone())
    }

    /// Where tasks of this node run.
    pub(crate) fn runtime(&self) -> Option<tokio::runtime::Handle> {
        self.start.as_ref()?.runtime.clone()
    }

    /// Looks whether anybody listens at these addresses of a node; the loop is told if not.
    pub(crate) fn look_for(&self, id: NodeId, addresses: Vec<HostPort>) {
        let Some((start, runtime)) = self.start.as_ref().zip(self.runtime()) else {
            return;
        };
        let commands = start.commands.clone();
        runtime.spawn(async move {
            if is_gone(&addresses).await {
                drop(commands.send(Command::Answer(PeerAnswer::Gone(id))));
            }
        });
    }

    /// Hands a request to the lane of a peer; false if it was dropped. `timeout` is how long it is
    /// worth sending.
    pub(crate) fn send(&self, settings: &Settings, to: NodeId, what: Outgoing) -> bool {
        let Some(link) = self.links.get(&to) else {
            return false;
        };
        let election = matches!(what, Outgoing::Election(..));
        let queued = Queued {
            what,
            until: Instant::now() + request_timeout(settings),
            _under_way: election.then(|| UnderWay::new(&self.elections)),
        };
        let lane = match &queued.what {
            Outgoing::Election(..) => &link.election,
            Outgoing::Fetch(..) | Outgoing::Piece(_) => &link.replication,
            Outgoing::Append(_) | Outgoing::Heartbeat(..) => &link.decisions,
        };
        lane.try_send(queued).is_ok()
    }

    /// Waits until the peers have taken what was sent about elections, not longer than `wait_max`.
    pub(crate) fn flush_elections(&self, wait_max: Duration) {
        // Under a simulator neither the senders nor the clock run meanwhile.
        if tarn_types::driven::is_enabled() {
            return;
        }
        let until = std::time::Instant::now() + wait_max;
        while self.elections.load(Ordering::Acquire) > 0 && std::time::Instant::now() < until {
            std::thread::sleep(FLUSH_PAUSE);
        }
    }
}

/// Why a peer did not answer.
enum NoAnswer {
    /// The request is too late.
    Late,
    /// It cannot be reached, or not be understood.
    Client(ClientError),
    /// It refused.
    Refused(String),
}

/// The event loop is not there any more.
struct LoopEnded;

impl NoAnswer {
    /// Whether the connection ended, or there was none.
    fn is_lost(&self) -> bool {
        match self {
            NoAnswer::Client(ClientError::TimedOut { .. }) => false,
            NoAnswer::Client(error) => error.is_connectivity(),
            NoAnswer::Late | NoAnswer::Refused(_) => false,
        }
    }
}

impl From<ClientError> for NoAnswer {
    fn from(error: ClientError) -> Self {
        NoAnswer::Client(error)
    }
}

struct Lane {
    settings: Arc<Settings>,
    to: NodeId,
    address: HostPort,
    commands: Sender<Command>,
    connection: Option<Handle>,
    backoff: Backoff,
    /// Not connected to before that.
    retry_at: Instant,
    /// What was complained of last, and when.
    complaint: Option<(String, Instant)>,
    /// It was told, and no answer came since.
    complained: bool,
}

impl Lane {
    fn new(
        settings: Arc<Settings>,
        to: NodeId,
        address: HostPort,
        commands: Sender<Command>,
    ) -> Lane {
        Lane {
            settings,
            to,
            address,
            commands,
            connection: None,
            backoff: Backoff::new(RECONNECT.0, RECONNECT.1),
            retry_at: Instant::now(),
            complaint: None,
            complained: false,
        }
    }

    async fn run(mut self, mut queue: mpsc::Receiver<Queued>) {
        while let Some(queued) = queue.recv().await {
            let queued = match queued.what {
                Outgoing::Heartbeat(request, reply) => {
                    self.pass_heartbeat(&request, queued.until, reply).await;
                    continue;
                }
                _ => queued,
            };
            // Whether an append whose answer was lost is written is for the loop to find out.
            let may_repeat =
                self.connection.is_some() && !matches!(queued.what, Outgoing::Append(_));
            let mut answer = self.exchange(&queued.what, queued.until).await;
            if may_repeat && matches!(&answer, Err(why) if why.is_lost()) {
                // The peer may have been restarted since. What else there is may be asked twice.
                answer = self.exchange(&queued.what, queued.until).await;
            }
            let told = match answer {
                Ok(answer) => {
                    self.answers_again();
                    self.tell(answer)
                }
                Err(why) => self.give_up(queued.what, why).await,
            };
            if told.is_err() {
                return;
            }
        }
    }

    /// Tells the loop that there is no answer, and, where the peer's process seems to have ended,
    /// that it has.
    async fn give_up(&mut self, what: Outgoing, why: NoAnswer) -> Result<(), LoopEnded> {
        let is_lost = why.is_lost();
        let append = match &why {
            // A Kafka leads: it makes its own decisions only.
            NoAnswer::Client(error @ ClientError::Unsupported { .. }) => {
                AppendAnswer::Refused(ControllerError::Refused {
                    code: ErrorCode::NOT_CONTROLLER,
                    reason: error.to_string().into(),
                })
            }
            _ => AppendAnswer::Lost,
        };
        self.complain(why);
        match what {
            Outgoing::Piece(piece) => self.tell(PeerAnswer::Piece(piece, None))?,
            Outgoing::Append(ask) => {
                self.tell(PeerAnswer::Append(self.to, ask.id, append))?;
            }
            Outgoing::Fetch(Message::Fetch { request, .. }, _) if is_lost => {
                self.tell(PeerAnswer::FetchLost(request))?;
            }
            _ => {}
        }
        if is_lost && is_gone(std::slice::from_ref(&self.address)).await {
            self.tell(PeerAnswer::Gone(self.to))?;
        }
        Ok(())
    }

    fn tell(&self, answer: PeerAnswer) -> Result<(), LoopEnded> {
        let sent = self.commands.send(Command::Answer(answer));
        sent.map_err(|_| LoopEnded)
    }

    /// Tells the loop where the leader is that a peer named.
    fn tell_leader(&self, leader: Option<(NodeId, HostPort)>) {
        // Mostly it is the peer itself, where it was asked.
        let is_here =
            |(id, address): &(NodeId, HostPort)| *id == self.to && *address == self.address;
        if let Some((id, address)) = leader.filter(|leader| !is_here(leader)) {
            // Whether the loop has ended is seen with the answer itself.
            drop(self.tell(PeerAnswer::Leader(id, address)));
        }
    }

    async fn exchange(&mut self, what: &Outgoing, until: Instant) -> Result<PeerAnswer, NoAnswer> {
        let settings = self.settings.clone();
        let (to, s) = (self.to, &*settings);
        let plain = |message| PeerAnswer::Message(to, message, Bytes::new());
        match what {
            Outgoing::Election(
                Message::Vote {
                    epoch,
                    log_end,
                    pre_vote,
                    voter_directory,
                    ..
                },
                _,
            ) => {
                let voter = (to, *voter_directory);
                let request = wire_form::vote_request(s, voter, *epoch, *log_end, *pre_vote);
                let response = self.call(&request, until).await?;
                self.tell_leader(wire_form::leader_of_vote(&response));
                understood(wire_form::vote_reply(s, &response, *pre_vote)).map(plain)
            }
            Outgoing::Election(Message::BeginEpoch { epoch }, own) => {
                let request = wire_form::begin_request(s, own, to, *epoch);
                let response = self.call(&request, until).await?;
                understood(wire_form::begin_reply(s, &response)).map(plain)
            }
            Outgoing::Election(Message::EndEpoch { epoch, successors }, own) => {
                let request = wire_form::end_request(s, own, *epoch, successors);
                let response = self.call(&request, until).await?;
                understood(wire_form::end_reply(s, &response)).map(plain)
            }
            Outgoing::Fetch(
                Message::Fetch {
                    epoch,
                    log_end,
                    request: id,
                    ..
                },
                known_high_watermark,
            ) => {
                let wait_max = FETCH_WAIT_MAX.min(request_timeout(s) / 2);
                let hw = *known_high_watermark;
                let request = wire_form::fetch_request(s, *epoch, *log_end, wait_max, hw);
                let response = self.call(&request, until).await?;
                self.tell_leader(wire_form::leader_of_fetch(&response));
                let (message, records) = understood(wire_form::fetch_reply(s, response, *id))?;
                Ok(PeerAnswer::Message(to, message, records))
            }
            Outgoing::Piece(piece) => {
                let request = wire_form::piece_request(s, *piece);
                let response = self.call(&request, until).await?;
                let bytes = understood(wire_form::piece_reply(s, &response, *piece))?;
                Ok(PeerAnswer::Piece(*piece, Some(bytes)))
            }
            Outgoing::Append(ask) => {
                let response = self.call(&append::request(s, ask), until).await?;
                Ok(PeerAnswer::Append(to, ask.id, append::reply(&response)))
            }
            // Answers go back on the connection that asked; heartbeats have their own way.
            Outgoing::Election(..) | Outgoing::Fetch(..) | Outgoing::Heartbeat(..) => {
                Err(NoAnswer::Late)
            }
        }
    }

    /// Without an answer the channel ends.
    async fn pass_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        until: Instant,
        reply: oneshot::Sender<Option<BrokerHeartbeatResponse>>,
    ) {
        match self.call(request, until).await {
            Ok(response) => drop(reply.send(Some(response))),
            Err(why) => self.complain(why),
        }
    }

    async fn call<R: Request>(
        &mut self,
        request: &R,
        until: Instant,
    ) -> Result<R::Response, NoAnswer> {
        let connection = self.connected(until).await?;
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(NoAnswer::Late);
        }
        let answer = connection.call_for(request, R::VERSIONS, left).await;
        if answer.is_err() {
            self.connection = None;
        }
        Ok(answer?)
    }

    async fn connected(&mut self, until: Instant) -> Result<Handle, NoAnswer> {
        if let Some(open) = self.connection.as_ref().filter(|open| !open.is_closed()) {
            return Ok(open.clone());
        }
        if self.retry_at >= until {
            return Err(NoAnswer::Late);
        }
        tokio::time::sleep_until(self.retry_at).await;
        let timeout = request_timeout(&self.settings);
        let options = ConnectionOptions {
            client_id: Str::from(format!("controller-{}", self.settings.node_id)),
            security: self.settings.security.clone(),
            connect_timeout: timeout,
            request_timeout: timeout,
            response_bytes_max: RESPONSE_BYTES_MAX,
            ..ConnectionOptions::default()
        };
        let peer = Peer {
            address: self.address.clone(),
            node: self.to.known(),
        };
        match Connection::open(peer, options).await {
            Ok(connection) => {
                self.backoff.reset();
                Ok(self
                    .connection
                    .insert(Handle::new(connection, None))
                    .clone())
            }
            Err(error) => {
                self.retry_at = Instant::now() + self.backoff.next_wait();
                Err(error.into())
            }
        }
    }

    fn complain(&mut self, why: NoAnswer) {
        let complaint = match why {
            NoAnswer::Late => return,
            NoAnswer::Client(error) => error.to_string(),
            NoAnswer::Refused(text) => text,
        };
        let is_fresh = |(text, told_at): &(String, Instant)| {
            *text == complaint && told_at.elapsed() < REPEATED_AFTER
        };
        if !self.complaint.as_ref().is_some_and(is_fresh) {
            warn!(
                voter = %self.to, address = %self.address, reason = complaint,
                "request to a metadata quorum voter failed; retrying"
            );
            self.complaint = Some((complaint, Instant::now()));
            self.complained = true;
        }
    }

    fn answers_again(&mut self) {
        if std::mem::take(&mut self.complained) {
            info!(voter = %self.to, address = %self.address, "the voter is responding again");
        }
    }
}

/// Whether all of these addresses refuse connections, and do so again.
async fn is_gone(addresses: &[HostPort]) -> bool {
    for round in 0..2 {
        if round > 0 {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
        for address in addresses {
            if !tarn_client::refuses(address, LOOK_MAX).await {
                return false;
            }
        }
    }
    !addresses.is_empty()
}

fn understood<T>(answer: Answered<T>) -> Result<T, NoAnswer> {
    answer.map_err(NoAnswer::Refused)
}
