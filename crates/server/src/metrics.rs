//! What a node tells monitoring over HTTP: metrics, whether it lives, whether it is ready
//! (docs/metrics.md). This file owns the listener's life and the order of a scrape.
//!
//! Nothing is registered anywhere: components keep plain counters, and a scrape reads them and the
//! newest metadata. It asks no other node and no source. `http` has the listener, `scrape` the
//! format, `requests` the counters of the byte paths; the other files name the metrics.

mod bucket;
mod cluster;
mod groups;
mod http;
mod mirrors;
mod process;
mod quotas;
pub(crate) mod requests;
mod scrape;
mod share_state;
mod shares;
mod standby;
mod storage;
mod transactions;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_controller::Controller;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::config::{Config, keys};
use crate::node::Node;
use crate::tls::TlsListeners;
use requests::Traffic;
use scrape::{Format, Scrape};

/// How long a scrape waits for the controller's thread, and for the file systems. A disk that hangs
/// must not hide the metrics that tell of it.
const PART_WAIT_MAX: Duration = Duration::from_millis(500);
/// The next scrape waits this many times as long as the last one computed, so that callers get a
/// quarter of a core …
const REST_FACTOR: u32 = 3;
/// … but no longer than this.
const REST_MAX: Duration = Duration::from_millis(500);

/// How far the node is in its life.
enum Phase {
    Starting,
    Running(Weak<Node>),
    Stopping,
}

/// What the listener knows of the node; it learns more while the node starts.
struct Monitored {
    config: Config,
    tls: Arc<TlsListeners>,
    started_ms: i64,
    quorum: OnceLock<(Controller, Traffic)>,
    phase: Mutex<Phase>,
    spaces: storage::Spaces,
    /// When the next scrape may begin. Held during a scrape.
    turn: Arc<tokio::sync::Mutex<Instant>>,
}

/// The HTTP listener of a node, if it has one. It ends when this is dropped.
pub(crate) struct Monitoring {
    monitored: Arc<Monitored>,
    tasks: TaskTracker,
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
}

impl Monitoring {
    /// Answers on `socket` from now on.
    pub(crate) fn start(
        socket: Option<tarn_transport::Listener>,
        config: &Config,
        tls: &Arc<TlsListeners>,
    ) -> Monitoring {
        let monitored = Arc::new(Monitored {
            config: config.clone(),
            tls: tls.clone(),
            started_ms: tarn_types::now_ms(),
            quorum: OnceLock::new(),
            phase: Mutex::new(Phase::Starting),
            spaces: storage::Spaces::new(config),
            turn: Arc::new(Instant::now().into()),
        });
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        if let Some(socket) = socket {
            http::serve(socket, &monitored, &tasks, &stop);
        }
        Monitoring {
            monitored,
            tasks,
            _stop_on_drop: stop.clone().drop_guard(),
            stop,
        }
    }

    /// The controller runs. The start may now wait for its quorum for any length of time.
    pub(crate) fn controller_started(&self, controller: &Controller, traffic: Traffic) {
        let _ = self.monitored.quorum.set((controller.clone(), traffic));
    }

    /// The start is complete.
    pub(crate) fn running(&self, node: &Arc<Node>) {
        *self.monitored.phase.lock() = Phase::Running(Arc::downgrade(node));
    }

    /// A shutdown begins.
    pub(crate) fn stopping(&self) {
        *self.monitored.phase.lock() = Phase::Stopping;
    }

    /// Closes the listener and its connections.
    pub(crate) async fn end(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Monitored {
    fn node(&self) -> Result<Arc<Node>, &'static str> {
        let waits = |(controller, _): &(Controller, _)| !controller.is_caught_up();
        match &*self.phase.lock() {
            Phase::Starting if self.quorum.get().is_some_and(waits) => {
                Err("starting: waiting for the metadata quorum")
            }
            Phase::Starting => Err("starting"),
            Phase::Running(node) => node.upgrade().ok_or("stopping"),
            Phase::Stopping => Err("stopping"),
        }
    }

    /// Why clients should not be sent here. Neither a dead source nor a quorum that is lost later
    /// is a reason: that would take all brokers out of service when they are needed most.
    fn readiness(&self) -> Result<(), &'static str> {
        let node = self.node()?;
        if !node.controller.is_caught_up() {
            return Err("waiting for the metadata quorum");
        }
        let is_active = node.image().active_brokers().any(|id| id == node.id());
        if node.config.is_broker && !is_active {
            return Err("fenced by the controller");
        }
        Ok(())
    }

    /// As [`Monitored::readiness`], for the clients of one listener.
    fn listener_readiness(&self, listener: &str) -> Result<(), &'static str> {
        self.readiness()?;
        match self.node()?.standby_gate(listener) {
            Some(gate) if !gate.is_open() => Err("the standby listener is closed"),
            _ => Ok(()),
        }
    }

    /// The text of `/metrics`; `None` only by a defect.
    async fn scrape(self: Arc<Self>, format: Format) -> Option<String> {
        let mut turn = self.turn.clone().lock_owned().await;
        tokio::time::sleep_until(*turn).await;
        let mut scrape = Scrape::default();
        if let Some((controller, _)) = self.quorum.get() {
            cluster::quorum(&mut scrape, controller, self.config.node_id).await;
        }
        self.spaces.collect(&mut scrape).await;
        // The thread holds the turn: callers who give up leave one thread behind, not one each.
        let work = tokio::task::spawn_blocking(move || {
            let begun = Instant::now();
            self.collect(&mut scrape);
            let text = scrape.encode(format);
            *turn = Instant::now() + (begun.elapsed() * REST_FACTOR).min(REST_MAX);
            text
        });
        work.await.ok()?.ok()
    }

    /// Everything that is in memory.
    fn collect(&self, scrape: &mut Scrape) {
        process::collect(scrape, self);
        if let Some((_, traffic)) = self.quorum.get() {
            traffic.collect(scrape);
        }
        let Ok(node) = self.node() else { return };
        if node.controller.is_caught_up() {
            cluster::metadata(scrape, &node.image());
        }
        let topics_max = self.config.number(keys::METRICS_MAX_TOPICS) as usize;
        if self.config.is_broker {
            storage::collect(scrape, &node, topics_max);
            bucket::collect(scrape, node.remote.as_deref(), &node.controller.image());
            shares::collect(scrape, &node.shares);
            standby::collect(scrape, &node.standby);
            quotas::collect(scrape, &node.quotas);
            share_state::collect(scrape, node.share_state.stats());
            groups::collect(scrape, node.groups.stats());
            transactions::collect(scrape, node.transactions.stats());
        }
        if let Some(mirror) = &node.mirror {
            mirrors::collect(scrape, &mirror.service, topics_max);
        }
    }
}
