//! The event loop: one thread in which every decision is made, written and published, and in which
//! the quorum core is fed.
//!
//! The core decides what is committed. What it asks for is carried out in `event_loop/steps.rs`;
//! decisions wait in `event_loop/queue.rs`, become records in `event_loop/decisions.rs`, or go to
//! the leader by `event_loop/forwarding.rs`; what passes between this node and its peers is in
//! `event_loop/replication.rs`, who votes in `event_loop/membership.rs`, which brokers live in
//! `event_loop/liveness.rs`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use tarn_client::HostPort;
use tarn_metadata::{Image, Record, Replay};
use tarn_raft::{Core, DirectoryId, Election, Event, LogEnd, Status, VoterHistory, Voters};
use tarn_types::driven::{self, Progress};
use tarn_types::{NodeId, now_ms};
use tarn_wire::Uuid;
use tarn_wire::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use tokio::sync::oneshot;
use tracing::{error, warn};

use crate::controller::Shared;
use crate::journal::Journal;
use crate::quorum::messages::{PeerAnswer, PeerRequest};
use crate::quorum::peers::{self, Peers};
use crate::quorum_state::QuorumStateFile;
use crate::sessions::Sessions;
use crate::snapshot;
use crate::{ControllerError, Ctx, Rules, Settings};

use replication::Replication;
use standing::Standing;

use forwarding::Forwarding;
use membership::Membership;
pub(crate) use membership::{Step, Unchanged, VoterRequest};
use queue::{Turn, Waiting};

mod decisions;
mod download;
mod forwarding;
mod liveness;
mod membership;
mod queue;
mod replication;
mod standing;
mod steps;

/// After so long without a command the synced end of the log is made durable.
const SYNCED_END_AFTER: Duration = Duration::from_millis(500);
/// Snapshots kept: the newest, and the one before it should the newest turn out unreadable.
const SNAPSHOTS_KEPT: usize = 2;
/// How often the core of a quorum of several looks at the time.
const TICK: Duration = Duration::from_millis(50);
/// The same while a new leader is looked for: followers must not begin in the same moment.
const URGENT_TICK: Duration = Duration::from_millis(10);
/// How long a leader that stops waits until the others know.
const GOODBYE_MAX: Duration = Duration::from_millis(300);

/// One queued decision, whatever its types.
pub(crate) trait Decision: Send {
    /// Its name, for the log.
    fn name(&self) -> &'static str;
    /// Decides; keeps the answer until [`Decision::finish`]. A refusal writes nothing. Runs again
    /// where what it gave did not become true.
    fn decide(&mut self, image: &Image, ctx: &mut Ctx) -> Vec<Record>;
    /// Answers the caller: with what was decided, or with why that did not become true.
    fn finish(self: Box<Self>, committed: Result<(), ControllerError>);
    /// Whether it is for this node as the leader, and for no other.
    fn only_here(&self) -> bool {
        false
    }
    /// The other node that it came from.
    fn sender(&self) -> Option<NodeId> {
        None
    }
    /// Whether it came too late too often: its sender gets a turn.
    fn needs_turn(&self) -> bool {
        false
    }
}

/// What the loop is asked to do.
pub(crate) enum Command {
    /// Decide.
    Decide(Box<dyn Decision>),
    /// Hand a heartbeat to the active controller. `None`: that is this node.
    Heartbeat(
        BrokerHeartbeatRequest,
        oneshot::Sender<Option<BrokerHeartbeatResponse>>,
    ),
    /// This broker, in its present incarnation, sent a heartbeat.
    Beat(NodeId),
    /// Say how the quorum is.
    Describe(oneshot::Sender<Status>),
    /// Say who leads the quorum, and where, if another node does.
    Leader(oneshot::Sender<Option<(NodeId, HostPort)>>),
    /// Change who votes.
    Voters(VoterRequest),
    /// Take a snapshot now.
    Snapshot(oneshot::Sender<Result<(), ControllerError>>),
    /// A request of another node of the quorum.
    Request(PeerRequest),
    /// What a voter answered to this node.
    Answer(PeerAnswer),
    /// Stop cleanly.
    ShutDown(oneshot::Sender<Result<(), ControllerError>>),
    /// The last handle is gone.
    Abandoned,
}

/// What the loop is started with.
pub(crate) struct Start {
    pub(crate) settings: Arc<Settings>,
    pub(crate) shared: Arc<Shared>,
    /// Where answers of peers go: the loop's own queue.
    pub(crate) commands: Sender<Command>,
}

/// The loop's own state.
pub(crate) struct EventLoop {
    settings: Arc<Settings>,
    rules: Arc<Rules>,
    shared: Arc<Shared>,
    journal: Journal,
    /// The space kept back may be used: at a start, and for decisions that create nothing.
    may_use_ballast: bool,
    quorum_state: QuorumStateFile,
    core: Core,
    /// What the core has to be told yet.
    events: VecDeque<Event>,
    standing: Standing,
    /// Decisions that are not made yet.
    queue: VecDeque<Waiting>,
    /// Whose decision comes next.
    turn: Option<Turn>,
    /// What is under way to the leader.
    forwarding: Forwarding,
    /// Which brokers live; kept while this node leads.
    sessions: Sessions,
    /// The node that was found to be gone last, and when.
    last_gone: Option<(NodeId, Instant)>,
    /// When leaderships are looked at next.
    next_rebalance: Instant,
    /// Everything below this offset is in the published image.
    published_end: i64,
    /// What the first leader that was heard had committed then.
    first_heard: Option<i64>,
    replication: Replication,
    membership: Membership,
    bytes_since_snapshot: u64,
    records_since_snapshot: u64,
    /// When the oldest of those records has waited long enough for a snapshot.
    snapshot_at: Option<Instant>,
}

/// What comes next.
enum Next {
    Command(Command),
    /// Nothing came for a while.
    Tick,
    /// Under a simulator, in place of blocking until this time.
    Idle(Option<Instant>),
}

/// When the loop has work without a command.
struct Deadlines {
    quiet_since: Option<Instant>,
    next_tick: Instant,
}

impl Deadlines {
    fn new() -> Self {
        Self {
            quiet_since: Some(Instant::now()),
            next_tick: Instant::now(),
        }
    }
}

impl EventLoop {
    /// Opens what is on disk. A quorum of one takes leadership, replays, and writes the first
    /// records of a new cluster; in a quorum of several that comes later.
    pub(crate) fn open(start: Start) -> Result<Self, ControllerError> {
        let settings = start.settings;
        let mut journal = Journal::open(&settings, now_ms())?;
        let quorum_state = QuorumStateFile::new(journal.dir());
        snapshot::delete_unfinished(journal.dir())?;
        let base = snapshot::load_newest(journal.dir())?;
        if let Some(base) = &base {
            start_at_snapshot(&mut journal, base.end)?;
        }
        let replay_from = base.as_ref().map_or(0, |base| base.end.offset);
        if journal.start_offset() > replay_from {
            let reason = format!(
                "the log starts at offset {}, but no valid snapshot covers the earlier offsets; \
                 restore the .checkpoint file",
                journal.start_offset()
            );
            return Err(journal.bad(reason));
        }
        // The first snapshot of a formatted directory names the voters and holds nothing else.
        let snapshot_end = base.as_ref().map(|base| base.end);
        let snapshot_end = snapshot_end.filter(|end| end.offset > 0);
        check_configuration(&settings, &journal, base.is_none())?;
        let stored = stored_election(
            &quorum_state,
            settings.me(),
            &journal,
            snapshot_end.is_some(),
        )?;
        let base = base.unwrap_or_default();
        let in_snapshot = base.voters.map(|voters| (replay_from, voters));
        let mut voters = membership::stored(&settings, in_snapshot, journal.voters(replay_from)?);
        if voters.newest().is_empty() {
            let former = quorum_state.configured_voters()?;
            voters = VoterHistory::new(former_voters(&settings, &journal, former)?);
        }
        let quorum = quorum(&settings, voters);
        let core = Core::new(quorum, stored, journal.history(), snapshot_end)?;
        start.shared.start_from(base.image.clone());
        let now = Instant::now();
        let mut this = Self {
            sessions: Sessions::new(settings.broker_session_timeout, now),
            next_rebalance: now + settings.rebalance.interval,
            rules: Arc::new(settings.rules.clone()),
            replication: Replication::new(Peers::start(&settings, &start.commands)?),
            settings,
            shared: start.shared,
            may_use_ballast: true,
            journal,
            quorum_state,
            core,
            events: VecDeque::new(),
            standing: Standing::follow(Replay::new(base.image), replay_from),
            queue: VecDeque::new(),
            turn: None,
            forwarding: Forwarding::default(),
            last_gone: None,
            published_end: replay_from,
            first_heard: None,
            membership: Membership::default(),
            bytes_since_snapshot: 0,
            records_since_snapshot: 0,
            snapshot_at: None,
        };
        this.step(Event::Start)?;
        this.journal.ballast.refill();
        Ok(this)
    }

    /// Serves until told to stop, or until a write fails.
    pub(crate) fn run(mut self, commands: &Receiver<Command>) {
        let mut deadlines = Deadlines::new();
        loop {
            match self.run_once(commands, &mut deadlines) {
                Ok(Progress::Worked | Progress::Idle(_)) => {}
                Ok(Progress::Ended) => return,
                Err(error) => break self.halt(&error),
            }
        }
        self.refuse_everything(commands);
    }

    /// [`EventLoop::run`] for a simulator: one iteration per call.
    pub(crate) fn into_worker(mut self, commands: Receiver<Command>) -> impl FnMut() -> Progress {
        let mut deadlines = Deadlines::new();
        move || {
            let turn = self.run_once(&commands, &mut deadlines);
            turn.inspect_err(|error| self.halt(error))
                .unwrap_or(Progress::Ended)
        }
    }

    fn halt(&self, error: &ControllerError) {
        error!(%error, "the controller halted");
        self.shared.halt(error);
    }

    fn run_once(
        &mut self,
        commands: &Receiver<Command>,
        deadlines: &mut Deadlines,
    ) -> Result<Progress, ControllerError> {
        match self.next(commands, &mut deadlines.quiet_since, deadlines.next_tick)? {
            Next::Command(command) => {
                if !self.serve(command, commands)? {
                    return Ok(Progress::Ended);
                }
            }
            Next::Idle(until) => return Ok(Progress::Idle(until)),
            Next::Tick => {}
        }
        let now = Instant::now();
        if self.has_peers() {
            if now >= deadlines.next_tick {
                deadlines.next_tick = match self.core.is_urgent() {
                    true => now + URGENT_TICK,
                    false => now + TICK,
                };
                self.step(Event::Tick)?;
                self.expire_decisions();
                self.check_sessions()?;
                self.rebalance_if_due()?;
                self.tell_leader_of_this_node();
            }
            self.settle()?;
            self.settle_voters();
            self.decide_queued()?;
            self.answer_held_fetches()?;
        }
        Ok(Progress::Worked)
    }

    /// Halted: every caller still gets an answer, for as long as there are callers.
    fn refuse_everything(mut self, commands: &Receiver<Command>) {
        self.replication = Replication::new(Peers::default());
        self.fail_pending(&self.halted());
        let queued = std::mem::take(&mut self.queue).into_iter();
        for waiting in queued.chain(self.forwarding.take_all()) {
            waiting.decision.finish(Err(self.halted()));
        }
        while let Ok(command) = commands.recv() {
            match command {
                Command::Decide(decision) => decision.finish(Err(self.halted())),
                Command::Describe(reply) => drop(reply.send(self.core.status(now_ms()))),
                Command::Snapshot(reply) => drop(reply.send(Err(self.halted()))),
                // Whoever asked learns by the end of the channel that nobody is here.
                Command::Request(_) | Command::Answer(_) | Command::Heartbeat(..) => {}
                Command::Beat(_) | Command::Leader(_) | Command::Voters(_) => {}
                Command::Abandoned => return,
                Command::ShutDown(reply) => {
                    drop(reply.send(Err(self.halted())));
                    return;
                }
            }
        }
    }

    fn halted(&self) -> ControllerError {
        self.shared.halted().unwrap_or(ControllerError::ShutDown)
    }

    /// Waits for a command, in a quorum of several not beyond the next tick, and uses the first
    /// pause to make the synced end durable.
    fn next(
        &mut self,
        commands: &Receiver<Command>,
        quiet_since: &mut Option<Instant>,
        next_tick: Instant,
    ) -> Result<Next, ControllerError> {
        let to_keep = self.journal.synced_end_is_unkept() || self.journal.ballast.is_short();
        let keep_at = quiet_since
            .filter(|_| to_keep)
            .map(|since| since + SYNCED_END_AFTER);
        let tick_at = self.has_peers().then_some(next_tick);
        self.snapshot_if_old();
        let received = match [keep_at, tick_at, self.snapshot_at]
            .into_iter()
            .flatten()
            .min()
        {
            until if driven::is_enabled() => match commands.recv_timeout(Duration::ZERO) {
                Err(RecvTimeoutError::Timeout) if until.is_none_or(|at| at > Instant::now()) => {
                    return Ok(Next::Idle(until));
                }
                received => received,
            },
            None => commands.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(at) => commands.recv_timeout(at.saturating_duration_since(Instant::now())),
        };
        match received {
            Ok(command) => {
                *quiet_since = Some(Instant::now());
                Ok(Next::Command(command))
            }
            Err(RecvTimeoutError::Disconnected) => Ok(Next::Command(Command::Abandoned)),
            Err(RecvTimeoutError::Timeout) => {
                if keep_at.is_some_and(|at| at <= Instant::now()) {
                    *quiet_since = None;
                    self.journal.keep_synced_end()?;
                    self.journal.ballast.refill();
                }
                Ok(Next::Tick)
            }
        }
    }

    fn serve(
        &mut self,
        command: Command,
        commands: &Receiver<Command>,
    ) -> Result<bool, ControllerError> {
        let mut next = Some(command);
        while let Some(command) = next.take() {
            match command {
                Command::Decide(decision) => {
                    next = self.gather(decision, commands);
                    self.decide_queued()?;
                }
                Command::Beat(id) => self.beat(id),
                Command::Heartbeat(request, reply) => self.pass_heartbeat(request, reply),
                Command::Describe(reply) => drop(reply.send(self.core.status(now_ms()))),
                Command::Leader(reply) => drop(reply.send(self.leader_elsewhere())),
                Command::Voters(asked) => self.change_voters(asked)?,
                Command::Abandoned => return Ok(false),
                Command::Snapshot(reply) => drop(reply.send(self.take_snapshot())),
                Command::Request(request) => self.serve_peer(request)?,
                Command::Answer(answer) => self.take_answer(answer)?,
                Command::ShutDown(reply) => {
                    drop(reply.send(self.close()));
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Writes a snapshot of what is committed, and deletes what two snapshots make superfluous.
    fn take_snapshot(&mut self) -> Result<(), ControllerError> {
        let image = self.shared.image();
        if self.records_since_snapshot == 0 || image.epoch() == 0 {
            return Ok(());
        }
        let voters = self.core.voters_at(snapshot::end_of(&image).offset);
        let end = snapshot::write(self.journal.dir(), &image, voters, now_ms())?;
        tracing::info!(
            offset = end.offset,
            epoch = end.epoch,
            "wrote a metadata snapshot"
        );
        self.bytes_since_snapshot = 0;
        self.records_since_snapshot = 0;
        self.step(Event::SnapshotTaken(end))?;
        let covered = match snapshot::delete_old(self.journal.dir(), SNAPSHOTS_KEPT)? {
            Some(oldest) if snapshot::list(self.journal.dir())?.len() == SNAPSHOTS_KEPT => oldest,
            _ => return Ok(()),
        };
        self.journal.delete_below(covered.offset)?;
        self.step(Event::LogStartsAt(self.journal.start_offset()))
    }

    /// Takes a snapshot when its time has come, and schedules the next one.
    fn snapshot_if_old(&mut self) {
        let now = Instant::now();
        if self.snapshot_at.take_if(|at| *at <= now).is_some()
            && let Err(error) = self.take_snapshot()
        {
            error!(%error, "failed to write a metadata snapshot");
        }
        self.snapshot_at = match self.records_since_snapshot {
            0 => None,
            _ => self
                .snapshot_at
                .or_else(|| now.checked_add(self.settings.snapshot_after?)),
        };
    }

    fn snapshot_if_due(&mut self) {
        if self.bytes_since_snapshot >= self.settings.snapshot_after_bytes
            || self.records_since_snapshot >= self.settings.snapshot_after_records
        {
            // The log holds everything, so a failed snapshot is tried again later; meanwhile
            // nothing of the log is deleted.
            if let Err(error) = self.take_snapshot() {
                error!(%error, "failed to write a metadata snapshot");
            }
            self.bytes_since_snapshot = 0;
            self.records_since_snapshot = 0;
        }
    }

    fn close(&mut self) -> Result<(), ControllerError> {
        let snapshot = self.take_snapshot();
        self.step(Event::Resign)?;
        self.replication.peers.flush_elections(GOODBYE_MAX);
        self.journal.close()?;
        snapshot
    }
}

/// What the configuration says of the voters has to fit this node, and what it has.
fn check_configuration(
    settings: &Settings,
    journal: &Journal,
    has_no_snapshot: bool,
) -> Result<(), ControllerError> {
    let configured = settings.configured_voters();
    if configured.is_dynamic() {
        return Ok(());
    }
    let node_id = settings.node_id;
    let reason = match (configured.contains(settings.me()), settings.is_controller) {
        (false, true) => format!("controller.quorum.voters does not include node {node_id}"),
        (true, false) => format!(
            "controller.quorum.voters includes node {node_id}, but its process.roles does not \
             include `controller`"
        ),
        _ => {
            let is_new = journal.end_offset() == 0 && has_no_snapshot;
            let names_others = peers::bootstrap(settings).next().is_some();
            if !(is_new && configured.len() == 1 && names_others) {
                return Ok(());
            }
            "the log is empty and controller.quorum.voters lists only this node, but \
             controller.quorum.bootstrap.servers lists other nodes; remove \
             controller.quorum.voters to join them, or remove controller.quorum.bootstrap.servers \
             to start a new cluster"
                .to_owned()
        }
    };
    Err(journal.bad(reason))
}

/// Who votes where neither the log nor the configuration says so any more: Kafka's own file for one
/// node names bootstrap servers only. Where others vote too, their addresses went with the key.
fn former_voters(
    settings: &Settings,
    journal: &Journal,
    former: BTreeSet<NodeId>,
) -> Result<Voters, ControllerError> {
    let is_new = former.is_empty() && journal.end_offset() == 0;
    if is_new && settings.is_controller && settings.bootstrap.is_empty() {
        // There is no quorum to join, so this node starts its own.
        return Ok(Voters::Static(BTreeSet::from([settings.me()])));
    }
    if !settings.is_controller || !former.contains(&settings.me()) {
        return Ok(Voters::default());
    }
    if former.len() > 1 {
        let reason = "the log does not contain the voter set yet and controller.quorum.voters is \
            not set; restore that config, and remove it only after tarn features upgrade \
            --feature kraft.version=1";
        return Err(journal.bad(reason.to_owned()));
    }
    Ok(Voters::Static(former))
}

/// Settings of the core.
fn quorum(settings: &Settings, voters: VoterHistory) -> tarn_raft::Settings {
    let random = Uuid::random().0;
    let seed = random
        .first_chunk()
        .map_or(1, |half| u64::from_be_bytes(*half));
    tarn_raft::Settings {
        election_timeout_ms: settings.election_timeout_ms,
        fetch_timeout_ms: settings.fetch_timeout_ms,
        first_election_wait_ms: settings.election_timeout_ms.saturating_mul(3),
        seed,
        directory: (!settings.directory_id.is_zero())
            .then_some(DirectoryId(settings.directory_id.0)),
        voters,
        bootstrap: peers::bootstrap(settings).map(|(id, _)| id).collect(),
        ..tarn_raft::Settings::new(settings.me(), Vec::new())
    }
}

/// A log that ends before a snapshot does is in the snapshot, or was never committed.
fn start_at_snapshot(journal: &mut Journal, end: LogEnd) -> Result<(), ControllerError> {
    let log = journal.history();
    let starts_there = log.start_offset() == end.offset && log.end().offset == end.offset;
    if starts_there || log.end() >= end {
        return Ok(());
    }
    warn!(
        log_end = ?log.end(),
        snapshot_end = ?end,
        "the metadata log ends before its snapshot; restarting the log at the snapshot's end offset"
    );
    journal.start_at(end)
}

/// The stored election. It stands on disk before the first record of the log does, so a log without
/// it has lost it: it may hold a vote.
fn stored_election(
    file: &QuorumStateFile,
    me: NodeId,
    journal: &Journal,
    has_snapshot: bool,
) -> Result<Election, ControllerError> {
    let begun = has_snapshot || journal.end_offset() > 0;
    let remedy = || QuorumStateFile::remedy(journal.history().end().epoch, me);
    match file.read() {
        Ok(Some(stored)) => Ok(stored),
        Ok(None) if begun => {
            let reason = format!(
                "the election state is missing, but the metadata log is not empty: {}",
                remedy()
            );
            let path = file.path().to_owned();
            Err(ControllerError::BadFile { path, reason })
        }
        Ok(None) => Ok(Election::default()),
        Err(ControllerError::BadFile { path, reason }) => {
            let reason = format!("{reason}: {}", remedy());
            Err(ControllerError::BadFile { path, reason })
        }
        Err(error) => Err(error),
    }
}
