//! The handle other crates hold: read the image, follow it, and have decisions made.

use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Instant;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tarn_metadata::{Delta, Image, Record};
use tarn_raft::{Status, Voters};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::contact::Active;
use crate::event_loop::{Command, Decision, EventLoop, Start};
use crate::plan::end_eligibility;
use crate::relay::mailboxes::Mailboxes;
use crate::subscription::Subscribers;
use crate::{ControllerError, Ctx, Settings, Subscription};

/// Decisions that may wait at once; further callers wait before they queue.
const QUEUE_MAX: usize = 4_096;

/// What the event loop and all handles share.
pub(crate) struct Shared {
    image: ArcSwap<Image>,
    subscribers: Subscribers,
    /// Held while an image is published or a subscriber added, so that nobody misses one or gets
    /// one twice.
    publishing: Mutex<()>,
    halted: watch::Sender<Option<Arc<str>>>,
    /// Whether the image once had everything that was committed when a leader was first heard.
    caught_up: watch::Sender<bool>,
    /// Who votes, as far as this node's log says.
    voters: ArcSwap<Voters>,
    pub(crate) active: watch::Sender<Active>,
    pub(crate) mailboxes: Mailboxes,
}

impl Shared {
    pub(crate) fn new() -> Self {
        Self {
            image: ArcSwap::default(),
            subscribers: Subscribers::default(),
            publishing: Mutex::new(()),
            halted: watch::Sender::new(None),
            caught_up: watch::Sender::new(false),
            voters: ArcSwap::default(),
            active: watch::Sender::new(Active::Missing {
                since: Instant::now(),
            }),
            mailboxes: Mailboxes::default(),
        }
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// The first image, before anybody follows.
    pub(crate) fn start_from(&self, image: Image) {
        self.image.store(Arc::new(image));
    }

    pub(crate) fn publish(&self, image: Image, delta: &Delta) {
        let _publishing = self.publishing.lock();
        let image = Arc::new(image);
        self.image.store(image.clone());
        self.subscribers.publish(&image, delta);
    }

    pub(crate) fn voters(&self) -> Arc<Voters> {
        self.voters.load_full()
    }

    pub(crate) fn set_voters(&self, voters: Arc<Voters>) {
        self.voters.store(voters);
    }

    pub(crate) fn is_caught_up(&self) -> bool {
        *self.caught_up.borrow()
    }

    pub(crate) fn set_caught_up(&self) {
        self.caught_up.send_replace(true);
    }

    pub(crate) fn halt(&self, error: &ControllerError) {
        self.halted.send_if_modified(|halted| {
            let first = halted.is_none();
            halted.get_or_insert_with(|| error.to_string().into());
            first
        });
    }

    pub(crate) fn halted(&self) -> Option<ControllerError> {
        self.halted.borrow().clone().map(ControllerError::Halted)
    }
}

/// Says so when the event loop ends in another way than by being told to (a panic in a decision).
struct EndGuard(Arc<Shared>);

impl Drop for EndGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.halt(&ControllerError::Halted(
                "the controller thread panicked; see the server log".into(),
            ));
        }
        self.0.subscribers.close();
    }
}

/// Tells the event loop when the last handle is gone. (The queue does not: peers hold it too.)
struct LastHandle(Sender<Command>);

impl Drop for LastHandle {
    fn drop(&mut self) {
        // A loop that has ended needs no news.
        drop(self.0.send(Command::Abandoned));
    }
}

/// Handle to the controller of this node. Cheap to clone.
#[derive(Clone)]
pub struct Controller {
    pub(crate) settings: Arc<Settings>,
    pub(crate) shared: Arc<Shared>,
    commands: Sender<Command>,
    permits: Arc<Semaphore>,
    /// Lives as long as a handle does.
    _last: Arc<LastHandle>,
}

impl fmt::Debug for Controller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Controller")
            .field("node_id", &self.settings.node_id)
            .finish_non_exhaustive()
    }
}

impl Controller {
    /// Opens the metadata log and starts the event loop. A quorum of one leads and has replayed
    /// what is there when this returns (a new cluster gets its first records); a quorum of several
    /// elects afterwards. Errors: what is on disk cannot be used, with a sentence that says why.
    pub async fn start(settings: Settings) -> Result<Self, ControllerError> {
        let opened = tokio::task::spawn_blocking(move || Self::start_blocking(settings)).await;
        opened.unwrap_or_else(|panic| Err(ControllerError::Halted(panic.to_string().into())))
    }

    /// [`Controller::start`] for threads that may block. In a quorum of several, a tokio runtime
    /// must be entered.
    pub fn start_blocking(settings: Settings) -> Result<Self, ControllerError> {
        let shared = Arc::new(Shared::new());
        let settings = Arc::new(settings);
        let (commands, queue) = channel();
        let event_loop = EventLoop::open(Start {
            settings: settings.clone(),
            shared: shared.clone(),
            commands: commands.clone(),
        })?;
        if tarn_types::driven::is_enabled() {
            tarn_types::driven::spawn(event_loop.into_worker(queue));
            return Ok(Self::new(settings, shared, commands));
        }
        let guard = EndGuard(shared.clone());
        let spawned = std::thread::Builder::new()
            .name("controller".to_owned())
            .spawn(move || {
                let _guard = guard;
                event_loop.run(&queue);
            });
        spawned.map_err(|error| {
            ControllerError::file(
                "start the controller thread for",
                &settings.metadata_dir,
                error,
            )
        })?;
        Ok(Self::new(settings, shared, commands))
    }

    /// A handle whose commands go there.
    pub(crate) fn new(
        settings: Arc<Settings>,
        shared: Arc<Shared>,
        commands: Sender<Command>,
    ) -> Self {
        Self {
            settings,
            shared,
            _last: Arc::new(LastHandle(commands.clone())),
            commands,
            permits: Arc::new(Semaphore::new(QUEUE_MAX)),
        }
    }

    /// Hands a command to the event loop.
    pub(crate) fn send(&self, command: Command) -> Result<(), ControllerError> {
        self.commands.send(command).map_err(|_| self.gone())
    }

    /// The newest committed image.
    pub fn image(&self) -> Arc<Image> {
        self.shared.image()
    }

    /// Follows the image. The first item is the image as it is with everything in its delta.
    pub fn subscribe(&self) -> Subscription {
        let _publishing = self.shared.publishing.lock();
        self.shared.subscribers.add(&self.shared.image.load_full())
    }

    /// Has one decision made, wherever the quorum is led: `decide` runs alone in an event loop,
    /// sees every decision before it, and gives records and an answer. The records are written,
    /// synced and applied all together or not at all; the answer (or the refusal) comes back after
    /// that, when the image here has them.
    ///
    /// It must not block, and it may run more than once: each time on a newer image, and only what
    /// it gave last counts. So it has no side effects and clones what it hands out.
    pub async fn submit<T, E, F>(&self, name: &'static str, decide: F) -> Result<T, E>
    where
        F: FnMut(&Image, &mut Ctx) -> Result<(Vec<Record>, T), E> + Send + 'static,
        T: Send + 'static,
        E: From<ControllerError> + Send + 'static,
    {
        self.queue(name, false, decide).await
    }

    /// As [`Controller::submit`], but only while this node leads the quorum.
    pub(crate) async fn submit_here<T, E, F>(&self, name: &'static str, decide: F) -> Result<T, E>
    where
        F: FnMut(&Image, &mut Ctx) -> Result<(Vec<Record>, T), E> + Send + 'static,
        T: Send + 'static,
        E: From<ControllerError> + Send + 'static,
    {
        self.queue(name, true, decide).await
    }

    async fn queue<T, E, F>(&self, name: &'static str, only_here: bool, decide: F) -> Result<T, E>
    where
        F: FnMut(&Image, &mut Ctx) -> Result<(Vec<Record>, T), E> + Send + 'static,
        T: Send + 'static,
        E: From<ControllerError> + Send + 'static,
    {
        self.check_contact()?;
        let Ok(_permit) = self.permits.acquire().await else {
            return Err(ControllerError::ShutDown.into());
        };
        let (reply, answer) = oneshot::channel();
        let queued = Queued {
            name,
            only_here,
            decide,
            outcome: None,
            reply,
        };
        if self
            .commands
            .send(Command::Decide(Box::new(queued)))
            .is_err()
        {
            return Err(self.gone().into());
        }
        answer.await.unwrap_or_else(|_| Err(self.gone().into()))
    }

    /// Resolves when this node's image has everything that was committed when a leader was first
    /// heard. The caller bounds the wait.
    pub async fn wait_caught_up(&self) {
        let mut caught_up = self.shared.caught_up.subscribe();
        // The sender lives as long as this handle.
        let _ = caught_up.wait_for(|reached| *reached).await;
    }

    /// Whether [`Controller::wait_caught_up`] would not wait.
    pub fn is_caught_up(&self) -> bool {
        self.shared.is_caught_up()
    }

    /// Whether other nodes belong to this cluster, or may come. A lone node with both roles takes
    /// no registration and no heartbeat from outside before its kraft.version is 1.
    pub fn expects_others(&self) -> bool {
        self.settings.has_peers() || self.voters().is_dynamic()
    }

    /// Whether this node is the only voter: no other can lead the quorum.
    pub fn is_only_voter(&self) -> bool {
        let voters = self.voters();
        voters.len() == 1 && voters.contains(self.settings.me())
    }

    /// Level of the feature kraft.version: 1 where the metadata log names the voters. A node whose
    /// configuration names none may follow a quorum whose log does not either.
    pub fn kraft_version(&self) -> i16 {
        let voters = self.voters();
        i16::from(voters.is_dynamic() && !voters.is_empty())
    }

    /// Who votes, as far as this node's log says.
    pub(crate) fn voters(&self) -> Arc<Voters> {
        self.shared.voters()
    }

    /// How the quorum is, as this node sees it.
    pub async fn quorum_status(&self) -> Result<Status, ControllerError> {
        let (reply, answer) = oneshot::channel();
        self.commands
            .send(Command::Describe(reply))
            .map_err(|_| self.gone())?;
        answer.await.map_err(|_| self.gone())
    }

    /// Takes a snapshot now.
    pub async fn snapshot(&self) -> Result<(), ControllerError> {
        let (reply, answer) = oneshot::channel();
        self.commands
            .send(Command::Snapshot(reply))
            .map_err(|_| self.gone())?;
        answer.await.unwrap_or_else(|_| Err(self.gone()))
    }

    /// Why the controller halted, if it did.
    pub fn halted(&self) -> Option<ControllerError> {
        self.shared.halted()
    }

    /// Waits until the controller halts; a broker that sees this has to stop.
    pub async fn wait_halted(&self) -> ControllerError {
        let mut halted = self.shared.halted.subscribe();
        match halted.wait_for(Option::is_some).await {
            Ok(reason) => {
                ControllerError::Halted(reason.clone().unwrap_or_else(|| "unknown".into()))
            }
            Err(_) => ControllerError::ShutDown,
        }
    }

    /// Finishes what is queued, takes a snapshot, closes the log. Later calls answer
    /// [`ControllerError::ShutDown`].
    pub async fn shutdown(&self) -> Result<(), ControllerError> {
        let (reply, answer) = oneshot::channel();
        if self.commands.send(Command::ShutDown(reply)).is_err() {
            return self.halted().map_or(Ok(()), Err);
        }
        answer.await.unwrap_or_else(|_| Err(self.gone()))
    }

    fn gone(&self) -> ControllerError {
        self.halted().unwrap_or(ControllerError::ShutDown)
    }
}

/// A decision with its types.
struct Queued<F, T, E> {
    name: &'static str,
    only_here: bool,
    decide: F,
    outcome: Option<Result<T, E>>,
    reply: oneshot::Sender<Result<T, E>>,
}

impl<F, T, E> Decision for Queued<F, T, E>
where
    F: FnMut(&Image, &mut Ctx) -> Result<(Vec<Record>, T), E> + Send,
    T: Send,
    E: From<ControllerError> + Send,
{
    fn name(&self) -> &'static str {
        self.name
    }

    fn decide(&mut self, image: &Image, ctx: &mut Ctx) -> Vec<Record> {
        match (self.decide)(image, ctx) {
            Ok((mut records, answer)) => {
                end_eligibility(image, &mut records);
                self.outcome = Some(Ok(answer));
                records
            }
            Err(refusal) => {
                self.outcome = Some(Err(refusal));
                Vec::new()
            }
        }
    }

    fn finish(self: Box<Self>, committed: Result<(), ControllerError>) {
        let outcome = match committed {
            Err(error) => Err(E::from(error)),
            Ok(()) => self
                .outcome
                .unwrap_or_else(|| Err(E::from(ControllerError::ShutDown))),
        };
        // A caller that went away does not undo what was committed.
        drop(self.reply.send(outcome));
    }

    fn only_here(&self) -> bool {
        self.only_here
    }
}
