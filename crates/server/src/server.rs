//! Start, wiring and shutdown of one node.
//!
//! Order of a start: ports (a taken port must not touch any data), identity of the directories,
//! locks, controller, registration, partitions, coordinators, mirror, and only then are clients
//! served. A shutdown goes the other way round, after other brokers have taken the leaderships.

mod directories;
mod format;
mod incarnations;
pub(crate) mod registration;
mod serving;
pub(crate) mod settings;
mod startup;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tarn_log::LogDir;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::Config;
use crate::console::ConsoleListener;
use crate::error::StartError;
use crate::metrics::Monitoring;
use crate::node::Node;
use crate::wiring;

use serving::Serving;

/// How long running requests may still take when a shutdown begins.
const REQUESTS_GRACE: Duration = Duration::from_millis(500);
/// Bound of each later step of a shutdown.
const STEP_MAX: Duration = Duration::from_millis(1000);
/// Bound of closing the logs, which syncs them.
const CLOSE_MAX: Duration = Duration::from_secs(30);

/// A bound listener.
#[derive(Debug, Clone)]
pub struct BoundListener {
    /// Its name.
    pub name: String,
    /// Where it listens.
    pub address: SocketAddr,
}

/// What a shutdown did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShutdownReport {
    /// Every log directory got its clean-shutdown marker.
    pub clean: bool,
}

/// A running node. Dropping it without [`Server::shutdown`] leaves the log directories without the
/// clean marker.
pub struct Server {
    bound: Vec<BoundListener>,
    node: Arc<Node>,
    serving: Serving,
    followers: Followers,
    monitoring: Monitoring,
    console: Option<ConsoleListener>,
    /// Locks of directories without partitions.
    _metadata_dirs: Vec<Arc<LogDir>>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.serving.abort();
        self.followers.stop.cancel();
    }
}

/// The tasks that carry what the controller and the disks say to the rest of the node.
struct Followers {
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Followers {
    fn start(node: &Arc<Node>) -> Followers {
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        tasks.spawn(wiring::follow_metadata(node.clone(), stop.clone()));
        if node.config.is_broker {
            tasks.spawn(directories::follow(node.clone(), stop.clone()));
        }
        if node.config.is_broker {
            tasks.spawn(registration::keep(node.clone(), stop.clone()));
            tasks.spawn(stop.clone().run_until_cancelled_owned(node.peers.run()));
        }
        Followers { tasks, stop }
    }

    async fn end(&self) {
        self.stop.cancel();
        self.tasks.close();
        bounded("metadata followers", STEP_MAX, self.tasks.wait()).await;
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Server(node {} at {:?})", self.node.id(), self.bound)
    }
}

impl Server {
    /// Starts a node: formats an empty directory of a one-node cluster, takes the locks, opens the
    /// port, recovers, and wires every component. Must be called inside a multi-threaded tokio
    /// runtime.
    pub async fn start(config: Config) -> Result<Server, StartError> {
        startup::start(config).await
    }

    /// The bound broker and controller listeners.
    pub fn listeners(&self) -> &[BoundListener] {
        &self.bound
    }

    /// Address of the first broker listener.
    pub fn address(&self) -> SocketAddr {
        self.bound[0].address
    }

    /// The bound socket of `console.listener`, for the caller to serve.
    pub fn take_console(&mut self) -> Option<ConsoleListener> {
        self.console.take()
    }

    /// Cluster id, 22 characters of base64url.
    pub fn cluster_id(&self) -> &str {
        &self.node.cluster_id
    }

    /// Resolves when the node had to stop by itself (for example the only log directory failed),
    /// with the reason.
    pub async fn failed(&self) -> String {
        let halted = self.node.replicas.halted();
        tokio::select! {
            () = halted.cancelled() => {
                "every log directory is offline; find the first disk error above, repair the disk \
                 and restart".to_owned()
            }
            error = self.node.controller.wait_halted() => error.to_string(),
            reason = self.node.registration.lost() => reason,
        }
    }

    /// Clean shutdown: no new connections, running requests finish or are cut, logs are synced and
    /// marked clean. Under 5 s, and up to 5 s more while other brokers take the leaderships over.
    pub async fn shutdown(self) -> ShutdownReport {
        tracing::info!(node = self.node.id().0, "shutting down");
        self.monitoring.stopping();
        registration::hand_over(&self.node).await;
        let Serving {
            closing,
            stop,
            connections,
            ..
        } = &self.serving;
        closing.cancel();
        connections.close();
        let _ = tokio::time::timeout(REQUESTS_GRACE, connections.wait()).await;
        stop.cancel();
        bounded("connections", STEP_MAX, connections.wait()).await;
        if let Some(mirror) = &self.node.mirror {
            bounded("mirror", STEP_MAX, mirror.shutdown()).await;
        }
        if let Some(remote) = &self.node.remote {
            bounded("tiering", STEP_MAX, remote.tasks.shutdown()).await;
        }
        bounded("transactions", STEP_MAX, self.node.transactions.shutdown()).await;
        bounded("groups", STEP_MAX, self.node.groups.shutdown()).await;
        bounded("share state", STEP_MAX, self.node.share_state.shutdown()).await;
        self.followers.end().await;
        // Last, because it gives the locks back.
        bounded("controller", STEP_MAX, self.node.controller.shutdown()).await;
        let clean = matches!(
            tokio::time::timeout(
                CLOSE_MAX,
                self.node.replicas.shutdown(self.node.registration.epoch())
            )
            .await,
            Ok(Ok(()))
        );
        bounded("metrics", STEP_MAX, self.monitoring.end()).await;
        tracing::info!(node = self.node.id().0, clean, "stopped");
        ShutdownReport { clean }
    }
}

/// Waits for a step, not longer than `limit`.
async fn bounded<T>(step: &str, limit: Duration, work: impl Future<Output = T>) {
    if tokio::time::timeout(limit, work).await.is_err() {
        tracing::warn!(step, "shutdown step timed out; continuing");
    }
}
