//! The steps of a start, in order, each with its own typed error.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_archive::Bucket;
use tarn_controller::Controller;
use tarn_controller::plan::older_broker;
use tarn_coordinator::NetworkPeers;
use tarn_group::GroupCoordinator;
use tarn_log::{LogDir, LogError};
use tarn_replica::{ReplicaConfig, ReplicaError, ReplicaManager};
use tarn_share_state::ShareCoordinator;
use tarn_tiering::Remote;
use tarn_transaction::TransactionCoordinator;
use tarn_wire::{Str, Uuid};

use super::registration::{self, Registration};
use super::serving::{self, Port, ServedNode, Serving, Socket};
use super::{BoundListener, Followers, Server, directories, format, incarnations, settings};
use crate::config::{BetweenNodes, Config, Listener, keys};
use crate::console::ConsoleListener;
use crate::error::StartError;
use crate::fetch_session::SessionCache;
use crate::live::Live;
use crate::metrics::Monitoring;
use crate::net::listener;
use crate::net::standby::{Gate, StandbyPort};
use crate::node::{Applied, Node};
use crate::storage::{self, FirstVoters};
use crate::tls::TlsListeners;
use crate::wiring::{self, Mirroring};

/// How often a start that waits for the metadata quorum says so.
const METADATA_TOLD_EVERY: Duration = Duration::from_secs(10);

pub(super) async fn start(config: Config) -> Result<Server, StartError> {
    let limit = tarn_log::raise_descriptor_limit();
    let shares = settings::shares(&config);
    tarn_log::set_open_files_max(shares.log_files);
    tracing::info!(limit, ?shares, "open file limit");
    settings::log_memory(&config);
    let (bound, sockets) = bind_all(&config).await?;
    let metrics_socket = bind_metrics(&config).await?;
    let (between_nodes, bucket) = {
        let config = config.clone();
        blocking(move || Ok((BetweenNodes::load(&config)?, config.bucket()?))).await?
    };
    let tls = {
        let (config, between_nodes) = (config.clone(), between_nodes.clone());
        blocking(move || TlsListeners::open(config, between_nodes)).await?
    };
    let monitoring = Monitoring::start(metrics_socket, &config, &tls);
    let console = bind_console(&config, &bound, &tls).await?;
    let identity = {
        let config = config.clone();
        blocking(move || storage::identity(&config)).await?
    };
    let (mut dirs, metadata_dirs) = open_formatted(&config, &identity).await?;
    let mut settings = settings::controller(
        &config,
        &identity.cluster_id,
        identity.metadata_directory_id,
        &bound,
        wiring::rules(),
    );
    let ids = dirs
        .iter()
        .filter_map(|dir| tarn_replica::directory_id(dir));
    settings.partition_dirs = ids.collect();
    settings.security = between_nodes.controllers.clone();
    let controller = Controller::start(settings)
        .await
        .map_err(|error| wiring::controller_failed(&config, error))?;
    let cluster_id = Str::from(identity.cluster_id.as_str());
    let assembly = Assembly {
        peers: wiring::peers(&config, &between_nodes.brokers, &cluster_id, &controller),
        between_nodes,
        bucket: bucket.map(Arc::new),
        advertised: with_bound_ports(&config, &bound),
        cluster_id,
        serving: Serving::new(&config, &controller.image()),
        controller,
        config,
        tls,
    };
    monitoring.controller_started(&assembly.controller, assembly.serving.traffic());
    let server = assembly.serve(&identity, &mut dirs, sockets).await;
    let (node, followers) = server.inspect_err(|_| assembly.serving.abort())?;
    monitoring.running(&node);
    let id = node.id().0;
    tracing::info!(node = id, cluster_id = %node.cluster_id, listeners = ?bound, "started");
    Ok(Server {
        bound,
        node,
        serving: assembly.serving,
        followers,
        monitoring,
        console,
        _metadata_dirs: metadata_dirs,
    })
}

/// What a node is made of.
struct Assembly {
    peers: NetworkPeers,
    between_nodes: BetweenNodes,
    bucket: Option<Arc<Bucket>>,
    config: Config,
    cluster_id: Str,
    /// Advertised listeners with the ports that were really bound.
    advertised: Vec<Listener>,
    controller: Controller,
    serving: Serving,
    tls: Arc<TlsListeners>,
}

impl Assembly {
    /// Brings up the broker, if this node is one, and serves the listeners: those of the controller
    /// first, where others need them for an election before there is metadata to start from.
    async fn serve(
        &self,
        identity: &storage::Identity,
        dirs: &mut Dirs,
        sockets: Vec<Socket>,
    ) -> Result<(Arc<Node>, Followers), StartError> {
        let (quorum, clients): (Vec<_>, Vec<_>) = sockets.into_iter().partition(|s| s.controller);
        // Newer metadata may mend what fails here.
        let _ = self.tls.refresh(&self.controller).await;
        // From now on: a node that waits for its quorum may be waiting for a new certificate.
        let follow = self.tls.clone().follow(self.controller.clone());
        let follow = self
            .serving
            .closing
            .clone()
            .run_until_cancelled_owned(follow);
        self.serving.connections.spawn(follow);
        let is_alone = self.controller.is_only_voter();
        // If nobody took its heartbeats, a broker of an earlier release would seem to be stopped.
        let is_needed =
            !is_alone || older_broker(&self.controller.image(), self.config.node_id).is_some();
        let (node, served) = if self.config.is_broker && is_needed {
            let alone = self.controller_alone().await?;
            let served = ServedNode::new(alone.clone());
            serving::serve(&served, quorum, &self.serving);
            self.unless_halted(wait_for_metadata(&self.controller, &self.config))
                .await?;
            let node = self.node(identity, dirs).await?;
            served.replace(node.clone());
            alone.replicas.halt().await;
            (node, served)
        } else {
            let node = self.node(identity, dirs).await?;
            let served = ServedNode::new(node.clone());
            serving::serve(&served, quorum, &self.serving);
            (node, served)
        };
        let followers = Followers::start(&node);
        if self.config.is_broker {
            wiring::start_replication(&node);
        }
        // Others send their clients here once the broker is unfenced. One that is alone is not
        // asked before: it would answer that there are no brokers.
        let (first, last) = match is_alone {
            true => (Vec::new(), clients),
            false => (clients, Vec::new()),
        };
        serving::serve(&served, first, &self.serving);
        self.unless_halted(registration::begin_to_serve(&node))
            .await??;
        serving::serve(&served, last, &self.serving);
        Ok((node, followers))
    }

    /// Waits for `work`, but not for a controller that has halted.
    async fn unless_halted<T>(&self, work: impl Future<Output = T>) -> Result<T, StartError> {
        tokio::select! {
            done = work => Ok(done),
            error = self.controller.wait_halted() => {
                Err(wiring::controller_failed(&self.config, error))
            }
        }
    }

    /// The node as the other controllers need it: without partitions, groups and mirrors.
    async fn controller_alone(&self) -> Result<Arc<Node>, StartError> {
        let settings = ReplicaConfig::new(self.config.node_id, Vec::new());
        let replicas = ReplicaManager::start_with_dirs(settings, Vec::new(), Arc::default());
        let replicas = replicas.await.map_err(partitions_failed)?;
        let (config, controller) = (&self.config, &self.controller);
        let shares = wiring::share_state(config, &self.peers, &replicas, controller);
        let groups = wiring::groups(settings::groups(config), &replicas, &shares, controller);
        let transactions =
            wiring::transactions(config, &self.peers, &replicas, controller, &groups);
        let none = Registration::none();
        let node = self.assemble(replicas, shares, groups, transactions, None, None, none);
        // There are no partitions that would have to follow.
        node.applied.reached(i64::MAX);
        Ok(node)
    }

    /// The whole node. A broker is registered, and fenced until it is served.
    async fn node(
        &self,
        identity: &storage::Identity,
        dirs: &mut Dirs,
    ) -> Result<Arc<Node>, StartError> {
        let (config, controller) = (&self.config, &self.controller);
        // The keys of the file alone may let in whom later changes have shut out.
        self.tls.refresh(controller).await?;
        let (registration, missing) = match config.is_broker {
            true => self.join_as_broker(identity, dirs).await?,
            // No partition is ever here, and no leader of the quorum has to be waited for.
            false => (Registration::none(), Vec::new()),
        };
        let config = &config.with_stored(&controller.image());
        let remote = self
            .bucket
            .clone()
            .map(|it| wiring::remote(config, it, dirs, &self.cluster_id));
        let replicas = start_replicas(
            config,
            controller,
            std::mem::take(dirs),
            missing,
            remote.clone(),
        )
        .await?;
        let (security, id) = (&self.between_nodes.brokers, &self.cluster_id);
        let shares = wiring::share_state(config, &self.peers, &replicas, controller);
        let groups = wiring::groups(settings::groups(config), &replicas, &shares, controller);
        let transactions =
            wiring::transactions(&self.config, &self.peers, &replicas, controller, &groups);
        let coordinators = (&groups, &transactions);
        let mirror = wiring::mirror(
            config,
            (security, &self.peers),
            id,
            &replicas,
            controller,
            coordinators,
            &self.tls,
            remote.clone(),
        );
        if let Some(remote) = &remote {
            tarn_tiering::start(remote, controller, &replicas, mirror.is_some());
        }
        Ok(self.assemble(
            replicas,
            shares,
            groups,
            transactions,
            mirror,
            remote,
            registration,
        ))
    }

    /// Registers the broker with its directories; gives also the ids of those that are missing.
    async fn join_as_broker(
        &self,
        identity: &storage::Identity,
        dirs: &mut Dirs,
    ) -> Result<(Registration, Vec<Uuid>), StartError> {
        let (config, controller) = (&self.config, &self.controller);
        self.unless_halted(format::migrate(controller)).await?;
        let missing = compare_dirs(config, identity, controller, dirs).await?;
        let request = wiring::registration(config, identity, &self.advertised, dirs);
        let session = settings::broker_session(config);
        let registration = incarnations::register(controller, request, dirs, session).await?;
        directories::record(config, controller, dirs, &missing).await?;
        Ok((registration, missing))
    }

    fn assemble(
        &self,
        replicas: Arc<ReplicaManager>,
        share_state: Arc<ShareCoordinator>,
        groups: Arc<GroupCoordinator>,
        transactions: Arc<TransactionCoordinator>,
        mirror: Option<Mirroring>,
        remote: Option<Arc<Remote>>,
        registration: Registration,
    ) -> Arc<Node> {
        let (config, controller) = (&self.config, &self.controller);
        let image = controller.image();
        let (decompression, stop) = (settings::decompression(config), &self.serving.closing);
        let (client, pool) = (share_state.client(), decompression.clone());
        Arc::new(Node {
            shares: wiring::shares(config, &replicas, client, pool, stop.clone()),
            between_nodes: self.between_nodes.clone(),
            cluster_id: self.cluster_id.clone(),
            controller: controller.clone(),
            peers: self.peers.clone(),
            late_requests: Default::default(),
            share_state,
            groups,
            transactions,
            replicas,
            mirror,
            remote,
            sessions: Mutex::new(SessionCache::new(settings::sessions(config))),
            decompression,
            advertised: self.advertised.clone(),
            registration,
            producer_ids: Default::default(),
            streams_topics: Default::default(),
            applied: Applied::default(),
            stop: stop.clone(),
            live: Live::new(config, &image),
            connections: self.serving.counter.clone(),
            standby: config.standby_listeners.iter().map(Gate::new).collect(),
            quotas: Arc::new(settings::quotas(config, &image)),
            tls: self.tls.clone(),
            config: config.clone(),
        })
    }
}

/// Waits until this node has the metadata that the quorum has committed, and tells why it waits.
async fn wait_for_metadata(controller: &Controller, config: &Config) {
    while tokio::time::timeout(METADATA_TOLD_EVERY, controller.wait_caught_up())
        .await
        .is_err()
    {
        let status = controller.quorum_status().await.ok();
        let leader = status.and_then(|status| status.leader);
        let hint = single_node_hint(config.voters.len(), controller.kraft_version());
        tracing::warn!(
            leader = ?leader,
            "waiting for the metadata quorum: a majority of its voters must be running and \
             reachable (controller.quorum.voters or controller.quorum.bootstrap.servers){hint}"
        );
    }
}

/// Empty if this node cannot be joining a single node that rejects others.
fn single_node_hint(configured_voters: usize, kraft_version: i16) -> &'static str {
    if configured_voters > 1 || kraft_version > 0 {
        return "";
    }
    ". A single-node cluster rejects other nodes until its kraft.version is 1. To join one, run: \
     tarn features -b THAT_NODE:PORT upgrade --feature kraft.version=1"
}

async fn start_replicas(
    config: &Config,
    controller: &Controller,
    dirs: Dirs,
    missing: Vec<Uuid>,
    remote: Option<Arc<Remote>>,
) -> Result<Arc<ReplicaManager>, StartError> {
    let mut replica_settings = settings::replicas(config);
    replica_settings.missing_dirs = missing;
    replica_settings.remote_storage = remote.map(|it| it as _);
    ReplicaManager::start_with_dirs(replica_settings, dirs, controller.image())
        .await
        .map_err(partitions_failed)
}

fn partitions_failed(error: ReplicaError) -> StartError {
    StartError::Component {
        component: "the partitions",
        reason: error.to_string(),
    }
}

fn backlog(config: &Config) -> u32 {
    config.number(keys::SOCKET_LISTEN_BACKLOG_SIZE).max(1) as u32
}

async fn bind(
    config: &Config,
    wanted: &Listener,
) -> Result<(tarn_transport::Listener, SocketAddr), StartError> {
    let failed = |source| StartError::Bind {
        listener: wanted.name.clone(),
        address: format!("{}:{}", wanted.host, wanted.port),
        source,
    };
    let listener = listener::bind(&wanted.host, wanted.port, backlog(config))
        .await
        .map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

async fn bind_metrics(config: &Config) -> Result<Option<tarn_transport::Listener>, StartError> {
    let Some(wanted) = &config.metrics_listener else {
        return Ok(None);
    };
    let (listener, address) = bind(config, wanted).await?;
    tracing::info!(%address, "serving /metrics, /healthz and /readyz");
    Ok(Some(listener))
}

async fn bind_console(
    config: &Config,
    bound: &[BoundListener],
    tls: &Arc<TlsListeners>,
) -> Result<Option<ConsoleListener>, StartError> {
    let Some(console) = config.console.clone() else {
        return Ok(None);
    };
    let socket = bind(config, &console.listener).await?;
    let (advertised, tls) = (with_bound_ports(config, bound), tls.clone());
    let config = config.clone();
    let open = move || ConsoleListener::new(&config, &console, socket, &advertised, &tls);
    blocking(open).await.map(Some)
}

async fn bind_all(config: &Config) -> Result<(Vec<BoundListener>, Vec<Socket>), StartError> {
    let mut bound = Vec::new();
    let mut sockets = Vec::new();
    let all = config
        .listeners
        .iter()
        .map(|l| (l, false))
        .chain(config.controller_listeners.iter().map(|l| (l, true)));
    for (wanted, controller) in all {
        let (listener, address) = bind(config, wanted).await?;
        bound.push(BoundListener {
            name: wanted.name.clone(),
            address,
        });
        let port = match config.is_standby(&wanted.name) {
            true => Port::Standby(StandbyPort::new(listener, address, backlog(config))),
            false => Port::Open(listener),
        };
        sockets.push(Socket {
            port,
            name: Arc::from(wanted.name.as_str()),
            controller,
            sasl: config.listener_sasl(wanted)?,
        });
    }
    Ok((bound, sockets))
}

/// Advertised listeners; port 0 takes the port that was really bound.
fn with_bound_ports(config: &Config, bound: &[BoundListener]) -> Vec<Listener> {
    let mut advertised = config.advertised_listeners.clone();
    for listener in advertised.iter_mut().filter(|listener| listener.port == 0) {
        if let Some(bound) = bound.iter().find(|bound| bound.name == listener.name) {
            listener.port = bound.address.port();
        }
    }
    advertised
}

/// Opened and locked directories.
type Dirs = Vec<Arc<LogDir>>;

/// The directories for partitions, and the metadata directory when it is none of them (it is only
/// locked).
fn split_dirs(config: &Config, dirs: Vec<Arc<LogDir>>) -> Result<(Dirs, Dirs), StartError> {
    if !dirs.iter().any(|dir| dir.path() == config.metadata_log_dir) {
        return Err(StartError::LogDir {
            path: config.metadata_log_dir.clone(),
            reason: "it contains the metadata log and cannot be opened; see the error above"
                .to_owned(),
        });
    }
    let (partitions, metadata): (Vec<_>, Vec<_>) = dirs
        .into_iter()
        .partition(|dir| config.log_dirs.iter().any(|path| path == dir.path()));
    Ok((partitions, metadata))
}

/// Opens the directories that are formatted.
async fn open_formatted(
    config: &Config,
    identity: &storage::Identity,
) -> Result<(Dirs, Dirs), StartError> {
    let formatted = all_dirs(config)
        .into_iter()
        .filter(|path| !identity.unformatted.contains(path))
        .collect();
    let (dirs, metadata_dirs) = split_dirs(config, open_dirs(formatted).await?)?;
    directories::refuse_lost_metadata(config, &dirs)?;
    Ok((dirs, metadata_dirs))
}

/// Holds the directories against the metadata, and adds new ones; gives the ids of those that are
/// missing.
async fn compare_dirs(
    config: &Config,
    identity: &storage::Identity,
    controller: &Controller,
    dirs: &mut Dirs,
) -> Result<Vec<Uuid>, StartError> {
    let image = controller.image();
    let missing = directories::missing(config, &image, dirs);
    missing.refuse_empty(&identity.unformatted)?;
    missing.log();
    directories::refuse_emptied(config, &image, dirs)?;
    add_new_dirs(config, identity, dirs).await?;
    directories::remember(config, dirs);
    Ok(missing.ids)
}

/// Formats the empty directories, which are known to be new by now, and opens them.
async fn add_new_dirs(
    config: &Config,
    identity: &storage::Identity,
    dirs: &mut Dirs,
) -> Result<(), StartError> {
    if !identity.unformatted.is_empty() {
        let (wanted, cluster_id) = (config.clone(), identity.cluster_id.clone());
        blocking(move || {
            // Only directories for partitions are new here.
            storage::format(&wanted, &cluster_id, &FirstVoters::Configured, true)
        })
        .await?;
        tracing::info!(dirs = ?identity.unformatted, "formatted new log directories");
        dirs.extend(open_dirs(identity.unformatted.clone()).await?);
        let position = |dir: &Arc<LogDir>| config.log_dirs.iter().position(|p| p == dir.path());
        dirs.sort_by_key(position);
    }
    if dirs.is_empty() {
        let path = config.log_dirs[0].clone();
        return Err(StartError::LogDir {
            path,
            reason: "no log directory can be opened; see the errors above".to_owned(),
        });
    }
    Ok(())
}

/// The log directories, and the metadata directory when it is another one.
fn all_dirs(config: &Config) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = config.log_dirs.clone();
    if !paths.contains(&config.metadata_log_dir) {
        paths.push(config.metadata_log_dir.clone());
    }
    paths
}

/// Locks and opens every directory. One that is broken is left out while another one works; one
/// that is locked never is.
async fn open_dirs(paths: Vec<PathBuf>) -> Result<Vec<Arc<LogDir>>, StartError> {
    blocking(move || {
        let mut dirs = Vec::new();
        let mut first_failure = None;
        for path in paths {
            match LogDir::open(&path) {
                Ok(dir) => dirs.push(dir),
                Err(LogError::Locked { .. }) => return Err(StartError::Locked { path }),
                Err(error) => {
                    if matches!(error, LogError::InvalidJournal { .. }) {
                        super::incarnations::mark_stale(&path);
                    }
                    tracing::error!(dir = %path.display(), %error, "failed to open the log \
                        directory; skipping it");
                    first_failure.get_or_insert(StartError::LogDir {
                        path,
                        reason: error.to_string(),
                    });
                }
            }
        }
        match first_failure {
            Some(error) if dirs.is_empty() => Err(error),
            _ => Ok(dirs),
        }
    })
    .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => Err(StartError::Component {
            component: "the log directories",
            reason: error.to_string(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_may_be_joining_a_single_node_names_the_command() {
        for (voters, level, expected) in [(1, 0, true), (0, 0, true), (3, 0, false), (1, 1, false)]
        {
            let hint = single_node_hint(voters, level);
            assert_eq!(
                hint.ends_with("upgrade --feature kraft.version=1"),
                expected
            );
        }
    }
}
