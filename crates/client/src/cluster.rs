//! A cluster as a client sees it: bootstrap addresses, the brokers it names, and one shared
//! connection to each.
//!
//! Where the cluster's id is known, every shared connection proves it before it is used: what
//! another cluster says (an address that moved, a name that resolves wrongly for a moment) is never
//! learnt, and a node that turns out to be another cluster's is forgotten.
//!
//! Addresses are tried in rotation, a broker that cannot be reached is left alone for a while
//! (backoff), and a broken connection is made anew at the next call. There is no task here but
//! those of the handles and of a poll.

pub(crate) mod contact;
mod current;
mod identity;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_security::Credentials;
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::messages::metadata_request::MetadataRequestTopic;
use tarn_wire::messages::{MetadataRequest, MetadataResponse};
use tarn_wire::{ErrorCode, Request, Str, VersionRange};
use tokio::time::Instant;

use self::current::Confirm;
use crate::backoff::Backoff;
use crate::connection::{Connection, ConnectionOptions};
use crate::handle::Handle;
use crate::race::first_success;
use crate::{ClientError, HostPort, LeaderView, Peer, Result, text_cut};

/// Longest host name that is accepted from a broker, in bytes: the limit of the domain name
/// system.
const HOST_BYTES_MAX: usize = 255;
/// Most brokers that are kept from a metadata answer.
const BROKERS_MAX: usize = 10_000;
/// Versions in which Metadata is asked for: version 0 cannot ask for "no topics"; version 4 (0.11)
/// can forbid auto-creation.
const METADATA_VERSIONS: VersionRange =
    VersionRange::new(4..=<MetadataRequest as tarn_wire::Message>::VERSIONS.max);
/// Versions of Metadata whose leader epochs stay current during a reassignment (KAFKA-9212).
const CURRENT_EPOCHS: VersionRange = VersionRange::new(9..=METADATA_VERSIONS.max);
/// How often a question is sent before a connectivity error is reported.
const QUESTION_TRIES_MAX: usize = 3;
/// Most addresses tried for one call before it fails.
const TRIES_MAX: usize = 16;
/// How long one broker or bootstrap address is tried before the next one is tried as well.
const NEXT_PEER_AFTER: Duration = Duration::from_secs(1);

/// How to use a cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Addresses somebody wrote down; never empty.
    pub bootstrap: Vec<HostPort>,
    /// Keeps requests away from brokers with old metadata. Without it, any broker is trusted.
    pub leaders: Option<LeaderView>,
    /// For every connection.
    pub connection: ConnectionOptions,
    /// Takes the place of the security of `connection`, and is asked before each connection.
    pub credentials: Option<Credentials>,
    /// The only addresses that are connected to ([`HostPort::matches`]); empty allows all.
    pub allowed_addresses: Vec<String>,
    /// First pause after a failed connection attempt.
    pub reconnect_backoff: Duration,
    /// Longest pause after failed connection attempts.
    pub reconnect_backoff_max: Duration,
    /// Closes connections nobody used for this long; `None` keeps them.
    pub idle_max: Option<Duration>,
    /// Avoids Tarn brokers that have no contact with the controller.
    pub contact_check: Option<contact::ContactCheck>,
    /// The id of the cluster that must answer; `None` = not known, the first that answers is
    /// believed.
    pub cluster_id: Option<Str>,
}

impl ClusterOptions {
    /// Default limits for these addresses.
    pub fn new(bootstrap: Vec<HostPort>) -> Self {
        ClusterOptions {
            bootstrap,
            leaders: None,
            connection: ConnectionOptions::default(),
            credentials: None,
            allowed_addresses: Vec::new(),
            reconnect_backoff: Duration::from_millis(50),
            reconnect_backoff_max: Duration::from_secs(1),
            // Load balancers and NAT gateways forget a connection after as little as 240 s.
            idle_max: Some(Duration::from_secs(180)),
            contact_check: None,
            cluster_id: None,
        }
    }
}

/// A broker as the cluster advertises it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerNode {
    /// Node id.
    pub id: NodeId,
    /// Advertised address.
    pub address: HostPort,
    /// Rack, if any.
    pub rack: Option<Str>,
}

/// What the last metadata answer said about the cluster itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// Cluster id; `None` when the cluster has none (or nothing was asked yet).
    pub cluster_id: Option<Str>,
    /// The controller, or [`NodeId::NONE`]; in KRaft clusters any broker that forwards to it.
    pub controller: NodeId,
    /// Live brokers by id.
    pub brokers: BTreeMap<NodeId, BrokerNode>,
}

/// Which topics a metadata question is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataTopics {
    /// Brokers, controller and cluster id only.
    None,
    /// Every topic the principal may see.
    All,
    /// These names.
    Names(Vec<Str>),
}

/// A cluster. Cheap to clone; the connections close with the last clone.
#[derive(Clone, Debug)]
pub struct Cluster {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    options: ClusterOptions,
    view: Mutex<ClusterView>,
    peers: Mutex<HashMap<Peer, Arc<PeerConnection>>>,
    rotation: AtomicUsize,
    contacts: Mutex<contact::Contacts>,
    rebootstraps: AtomicUsize,
    has_stale_epochs: AtomicBool,
    round_trip_min: Mutex<Option<Duration>>,
    /// Takes the place of a cluster id that the options lack.
    pinned_id: OnceLock<Str>,
    /// The nodes at whose advertised address another cluster has responded.
    suspects: Mutex<BTreeSet<NodeId>>,
}

/// The one connection to a peer; the lock makes sure that only one attempt to open it runs.
#[derive(Debug)]
struct PeerConnection {
    state: tokio::sync::Mutex<PeerState>,
}

#[derive(Debug)]
struct PeerState {
    handle: Option<Handle>,
    backoff: Backoff,
    failed: Option<(ClientError, Instant)>,
}

impl Cluster {
    /// A cluster behind these addresses. Connects when first asked.
    pub fn new(options: ClusterOptions) -> Cluster {
        let inner = Inner {
            options,
            view: Mutex::default(),
            peers: Mutex::default(),
            rotation: AtomicUsize::new(0),
            contacts: Mutex::default(),
            rebootstraps: AtomicUsize::new(0),
            has_stale_epochs: AtomicBool::new(false),
            round_trip_min: Mutex::new(None),
            pinned_id: OnceLock::new(),
            suspects: Mutex::default(),
        };
        Cluster {
            inner: Arc::new(inner),
        }
    }

    /// The same cluster through new connections.
    pub fn with_own_connections(&self) -> Cluster {
        let mut options = self.options().clone();
        let view = self.view();
        options.cluster_id = view.cluster_id;
        let cluster = Cluster::new(options);
        for node in view.brokers.into_values() {
            cluster.learn_node(node);
        }
        // A busy process connects slowly, and would take that for distance.
        *cluster.inner.round_trip_min.lock() = self.round_trip_min();
        cluster
    }

    /// The options it was made with.
    pub fn options(&self) -> &ClusterOptions {
        &self.inner.options
    }

    /// What is known of the cluster; empty before the first metadata answer.
    pub fn view(&self) -> ClusterView {
        self.inner.view.lock().clone()
    }

    /// A shared connection to any broker: one of those the cluster named, else a bootstrap address.
    ///
    /// # Errors
    /// [`ClientError::WrongCluster`] when another cluster answers at one of the addresses and the
    /// right one at none, else [`ClientError::NoBroker`] with the reason of every address that was
    /// tried. With a [`LeaderView`], [`ClientError::Outdated`] if no current broker responds.
    pub async fn any(&self) -> Result<Handle> {
        let handle = self.any_in_contact().await?;
        if self.trusts(handle.peer()) {
            return Ok(handle);
        }
        Ok(self
            .resolve(&MetadataTopics::None, Confirm::InDoubt)
            .await?
            .0)
    }

    async fn any_in_contact(&self) -> Result<Handle> {
        match &self.inner.options.contact_check {
            Some(check) => self.any_current(check).await,
            None => self.any_reachable().await,
        }
    }

    async fn any_reachable(&self) -> Result<Handle> {
        let mut reasons = Vec::new();
        let mut wrong = None;
        let attempt = |peer: Peer| async move { self.connect(&peer).await };
        let attempts = self.candidates().into_iter().map(attempt).collect();
        let errors = match first_success(attempts, NEXT_PEER_AFTER).await {
            Ok(handle) => return Ok(handle),
            Err(errors) => errors,
        };
        for error in errors {
            match error {
                ClientError::WrongCluster { .. } => wrong = Some(error),
                _ => reasons.push(error),
            }
        }
        Err(wrong.unwrap_or(ClientError::NoBroker(reasons)))
    }

    /// Addresses in the order they should be tried: open connections, then nodes and bootstrap
    /// addresses in turn, both in rotation.
    fn candidates(&self) -> Vec<Peer> {
        let nodes: Vec<Peer> = self
            .inner
            .view
            .lock()
            .brokers
            .values()
            .map(node_peer)
            .collect();
        let bootstrap = self
            .inner
            .options
            .bootstrap
            .iter()
            .cloned()
            .map(Peer::bootstrap);
        let turn = self.inner.rotation.fetch_add(1, Ordering::Relaxed);
        let rotated = |mut list: Vec<Peer>| {
            if !list.is_empty() {
                let by = turn % list.len();
                list.rotate_left(by);
            }
            list
        };
        // In turn, so that dead nodes, however many the cluster named, never stand before a living
        // bootstrap address.
        let mut all = alternate(rotated(nodes), rotated(bootstrap.collect()));
        let open = |peer: &Peer| {
            let connection = self.inner.peers.lock().get(peer).cloned();
            connection.is_some_and(|s| {
                s.state
                    .try_lock()
                    .is_ok_and(|s| s.handle.as_ref().is_some_and(|h| !h.is_closed()))
            })
        };
        all.sort_by_cached_key(|peer| match open(peer) {
            true if self.trusts(peer) => 0,
            true => 1,
            false => 2,
        });
        all.truncate(TRIES_MAX);
        all
    }

    /// A shared connection to this node.
    ///
    /// # Errors
    /// [`ClientError::UnknownNode`] when the cluster does not name it (ask for metadata first),
    /// else why it cannot be reached.
    pub async fn broker(&self, node: NodeId) -> Result<Handle> {
        let peer = self.peer_of(node)?;
        let handle = self.connect(&peer).await?;
        match self.inner.options.contact_check {
            Some(_) => self.unless_cut_off(handle).await,
            None => Ok(handle),
        }
    }

    /// A connection of one's own to this node, for a fetcher, with a request timeout of its own. No
    /// backoff: the caller has its own.
    ///
    /// # Errors
    /// As [`Cluster::broker`].
    pub async fn open_dedicated(
        &self,
        node: NodeId,
        client_id: Str,
        request_timeout: Duration,
    ) -> Result<Connection> {
        let peer = self.peer_of(node)?;
        let common = self.inner.options.connection.clone();
        let options = ConnectionOptions {
            client_id,
            request_timeout,
            ..common
        };
        self.open(peer, options).await
    }

    /// The shortest round trip to any of its brokers so far, as connecting showed it; `None` before
    /// the first connection.
    pub fn round_trip_min(&self) -> Option<Duration> {
        *self.inner.round_trip_min.lock()
    }

    async fn open(&self, peer: Peer, mut options: ConnectionOptions) -> Result<Connection> {
        let allowed = &self.inner.options.allowed_addresses;
        if !allowed.is_empty() && !allowed.iter().any(|one| peer.address.matches(one)) {
            let detail = "it is not in this broker's mirror.source.allowed.addresses".to_owned();
            return Err(ClientError::Connect { peer, detail });
        }
        if let Some(credentials) = &self.inner.options.credentials {
            options.security = credentials.current().await?;
        }
        let connection = Connection::open(peer, options).await?;
        let mut min = self.inner.round_trip_min.lock();
        let known = min.unwrap_or(Duration::MAX);
        *min = Some(known.min(connection.round_trip()));
        Ok(connection)
    }

    fn peer_of(&self, node: NodeId) -> Result<Peer> {
        self.inner
            .view
            .lock()
            .brokers
            .get(&node)
            .map(node_peer)
            .ok_or(ClientError::UnknownNode(node))
    }

    /// Boxed, so that it is not compiled again in every crate that sends requests.
    fn open_boxed<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Handle>> {
        Box::pin(self.open_proven(peer))
    }

    async fn connect(&self, peer: &Peer) -> Result<Handle> {
        let connection = self.peer_connection(peer);
        let mut state = connection.state.lock().await;
        if let Some(handle) = state.handle.as_ref().filter(|h| !h.is_closed()) {
            return Ok(handle.clone());
        }
        state.handle = None;
        if let Some((error, until)) = &state.failed
            && Instant::now() < *until
        {
            return Err(ClientError::BackingOff(Box::new(error.clone())));
        }
        match self.open_boxed(peer).await {
            Ok(handle) => {
                state.backoff.reset();
                state.failed = None;
                state.handle = Some(handle.clone());
                Ok(handle)
            }
            // Said of this moment only: the right cluster may be there again at the next question,
            // and whoever asks has pauses of its own.
            Err(e @ ClientError::WrongCluster { .. }) => Err(e),
            Err(e) => {
                let wait = state.backoff.next_wait();
                state.failed = Some((e.clone(), Instant::now() + wait));
                Err(e)
            }
        }
    }

    /// A connection that has proven to lead to the cluster it should lead to.
    async fn open_proven(&self, peer: &Peer) -> Result<Handle> {
        let options = self.inner.options.connection.clone();
        let connection = self.open(peer.clone(), options).await?;
        let handle = Handle::new(connection, self.inner.options.idle_max);
        let current = handle.versions().common::<MetadataRequest>(CURRENT_EPOCHS);
        let handle = handle.with_leaders(current.and(self.inner.options.leaders.clone()));
        if self.expected_id().is_some() {
            let question = metadata_request(&MetadataTopics::None);
            let response = handle.call_within(&question, METADATA_VERSIONS).await?;
            self.prove(peer, &response)?;
        }
        Ok(handle)
    }

    /// Refuses the answer of another cluster; an answer without an id proves nothing. The node it
    /// came from is another's by now.
    fn prove(&self, peer: &Peer, response: &MetadataResponse) -> Result<()> {
        let found = response.cluster_id.as_ref().filter(|id| !id.is_empty());
        match (self.expected_id(), found) {
            (Some(expected), Some(found)) if expected != found => {
                if let Some(node) = peer.node {
                    self.inner.view.lock().brokers.remove(&node);
                    self.suspect(node);
                }
                Err(ClientError::WrongCluster {
                    peer: peer.clone(),
                    found: Str::from(text_cut(found)),
                    expected: expected.clone(),
                })
            }
            _ => Ok(()),
        }
    }

    fn peer_connection(&self, peer: &Peer) -> Arc<PeerConnection> {
        let options = &self.inner.options;
        let mut peers = self.inner.peers.lock();
        let new_peer = || {
            let backoff = Backoff::new(options.reconnect_backoff, options.reconnect_backoff_max);
            Arc::new(PeerConnection {
                state: tokio::sync::Mutex::new(PeerState {
                    handle: None,
                    backoff,
                    failed: None,
                }),
            })
        };
        peers.entry(peer.clone()).or_insert_with(new_peer).clone()
    }

    /// Asks any broker; tries the next one when a broker could not be reached *before* the request
    /// was sent.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn call_any<R: Request>(&self, request: &R) -> Result<R::Response> {
        self.call_through(|| self.any(), request).await
    }

    /// Asks any broker something that may safely be asked twice; the next broker is tried on every
    /// connectivity error.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn ask_any<R: Request>(
        &self,
        question: &R,
        wanted: VersionRange,
    ) -> Result<R::Response> {
        let mut last = None;
        for _ in 0..QUESTION_TRIES_MAX {
            match self.any().await?.call_within(question, wanted).await {
                Err(e) if e.is_connectivity() => last = Some(e),
                other => return other,
            }
        }
        Err(last.unwrap_or(ClientError::NoBroker(Vec::new())))
    }

    /// Sends a request to this node.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn call_broker<R: Request>(&self, node: NodeId, request: &R) -> Result<R::Response> {
        self.broker(node).await?.call(request).await
    }

    /// Asks for metadata and remembers brokers, controller and cluster id. Never creates topics.
    ///
    /// # Errors
    /// Any [`ClientError`]. Errors of single topics are in the answer.
    pub async fn metadata(&self, topics: &MetadataTopics) -> Result<MetadataResponse> {
        Ok(self.resolve(topics, Confirm::InDoubt).await?.1)
    }

    /// The metadata of whichever broker responds.
    async fn any_metadata(&self, topics: &MetadataTopics) -> Result<(Handle, MetadataResponse)> {
        let request = metadata_request(topics);
        let mut last = None;
        for _ in 0..QUESTION_TRIES_MAX {
            let handle = self.any_in_contact().await?;
            match handle.call_within(&request, METADATA_VERSIONS).await {
                Err(e) if e.is_connectivity() => last = Some(e),
                Err(e) => return Err(e),
                Ok(response) => match self.check_metadata(&handle, &response) {
                    Err(e @ ClientError::Refused { .. }) => last = Some(e),
                    checked => return checked.map(|()| (handle, response)),
                },
            }
        }
        Err(last.unwrap_or(ClientError::NoBroker(Vec::new())))
    }

    fn check_metadata(&self, handle: &Handle, response: &MetadataResponse) -> Result<()> {
        let code = response.error_code;
        if code == ErrorCode::REBOOTSTRAP_REQUIRED.0 {
            self.rebootstrap();
        }
        if code != ErrorCode::NONE.0 {
            return Err(ClientError::refused(handle.peer(), "Metadata", code, None));
        }
        self.prove(handle.peer(), response)?;
        let current = handle.versions().common::<MetadataRequest>(CURRENT_EPOCHS);
        self.inner
            .has_stale_epochs
            .store(current.is_none(), Ordering::Relaxed);
        Ok(())
    }

    /// Forgets all brokers and shared connections, leaving the bootstrap addresses (KIP-1102).
    fn rebootstrap(&self) {
        let known = std::mem::take(&mut self.inner.view.lock().brokers);
        self.inner.peers.lock().clear();
        if !known.is_empty() {
            self.inner.rebootstraps.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How often the cluster has invalidated its broker addresses. Dedicated connections must be
    /// reopened when this changes.
    pub fn rebootstraps(&self) -> usize {
        self.inner.rebootstraps.load(Ordering::Relaxed)
    }

    /// Whether the leader epochs of the last metadata are only lower bounds, as before Kafka 2.4.
    pub fn has_stale_epochs(&self) -> bool {
        self.inner.has_stale_epochs.load(Ordering::Relaxed)
    }

    fn learn(&self, response: &MetadataResponse) {
        let brokers = brokers_of(response);
        {
            let mut view = self.inner.view.lock();
            view.cluster_id = response
                .cluster_id
                .as_ref()
                .filter(|id| !id.is_empty())
                .map(|id| Str::from(text_cut(id)));
            view.controller = NodeId(response.controller_id);
            // An empty list is what a starting broker knows, not a cluster without brokers.
            if !brokers.is_empty() {
                view.brokers = brokers;
            }
        }
        self.forget_old_peers();
    }

    /// Drops the connections of nodes that are gone or moved to another address.
    fn forget_old_peers(&self) {
        let view = self.inner.view.lock();
        let current = |peer: &Peer| match peer.node {
            None => true,
            Some(node) => view
                .brokers
                .get(&node)
                .is_some_and(|b| b.address == peer.address),
        };
        self.inner.peers.lock().retain(|peer, _| current(peer));
    }

    /// Adds or moves a broker that an answer other than Metadata named (Fetch, Produce and others
    /// name new leaders).
    pub fn learn_node(&self, node: BrokerNode) {
        if node.address.host.len() > HOST_BYTES_MAX {
            return;
        }
        self.inner.view.lock().brokers.insert(node.id, node);
        self.forget_old_peers();
    }
}

/// The first of `a`, the first of `b`, the second of `a`, and so on; what is left of the longer one
/// comes last.
fn alternate(a: Vec<Peer>, b: Vec<Peer>) -> Vec<Peer> {
    let (mut a, mut b) = (a.into_iter(), b.into_iter());
    let mut all = Vec::with_capacity(a.len() + b.len());
    loop {
        let pair = [a.next(), b.next()];
        if pair.iter().all(Option::is_none) {
            return all;
        }
        all.extend(pair.into_iter().flatten());
    }
}

fn brokers_of(response: &MetadataResponse) -> BTreeMap<NodeId, BrokerNode> {
    let node = |b: &tarn_wire::messages::metadata_response::MetadataResponseBroker| {
        let port = u16::try_from(b.port).ok().filter(|&p| p > 0)?;
        // No name is longer, so whoever sends a longer one has no address.
        if b.host.len() > HOST_BYTES_MAX {
            return None;
        }
        let address = HostPort {
            host: b.host.detach(),
            port,
        };
        let id = NodeId(b.node_id);
        let rack = b.rack.as_ref().map(|rack| Str::from(text_cut(rack)));
        Some((id, BrokerNode { id, address, rack }))
    };
    let brokers = response.brokers.iter().take(BROKERS_MAX);
    brokers.filter_map(node).collect()
}

fn node_peer(node: &BrokerNode) -> Peer {
    Peer {
        address: node.address.clone(),
        node: Some(node.id),
    }
}

fn metadata_request(topics: &MetadataTopics) -> MetadataRequest {
    let by_name = |name: &Str| MetadataRequestTopic {
        name: Some(name.clone()),
        ..Default::default()
    };
    let list = match topics {
        MetadataTopics::None => Some(Vec::new()),
        MetadataTopics::All => None,
        MetadataTopics::Names(names) => Some(names.iter().map(by_name).collect()),
    };
    MetadataRequest {
        topics: list,
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::metadata_response::MetadataResponseBroker;

    use super::*;

    fn answer(cluster_id: &str, hosts: &[&str]) -> MetadataResponse {
        let broker = |(id, host): (usize, &&str)| MetadataResponseBroker {
            node_id: id as i32,
            host: Str::from(*host),
            port: 9092,
            ..Default::default()
        };
        MetadataResponse {
            cluster_id: Some(Str::from(cluster_id)),
            brokers: hosts.iter().enumerate().map(broker).collect(),
            ..Default::default()
        }
    }

    fn cluster(cluster_id: &str) -> Cluster {
        let bootstrap = HostPort::parse_list("localhost:1").unwrap();
        let mut options = ClusterOptions::new(bootstrap);
        options.cluster_id = Some(Str::from(cluster_id));
        Cluster::new(options)
    }

    /// No host name is that long.
    #[test]
    fn a_host_name_that_is_none_is_not_learnt() {
        let cluster = cluster("a");
        let long = "x".repeat(32_700);
        cluster.learn(&answer("a", &["good", &long]));
        let view = cluster.view();
        assert_eq!(view.brokers.keys().collect::<Vec<_>>(), [&NodeId(0)]);
    }

    #[test]
    fn a_pinned_id_is_required_like_a_configured_one() {
        let bootstrap = HostPort::parse_list("localhost:1").unwrap();
        let cluster = Cluster::new(ClusterOptions::new(bootstrap));
        cluster.learn(&answer("a", &["moved"]));
        let peer = node_peer(&cluster.view().brokers[&NodeId(0)]);
        assert!(cluster.prove(&peer, &answer("b", &[])).is_ok());
        cluster.pin_id();
        assert!(cluster.prove(&peer, &answer("b", &[])).is_err());
        assert!(cluster.inner.suspects.lock().contains(&NodeId(0)));
    }

    /// The node at whose address another cluster answers is forgotten, the others stay.
    #[test]
    fn a_node_that_answers_as_another_cluster_is_forgotten() {
        let cluster = cluster("a");
        cluster.learn(&answer("a", &["good", "moved"]));
        let peer = node_peer(&cluster.view().brokers[&NodeId(1)]);
        let refused = cluster.prove(&peer, &answer("b", &["elsewhere"]));
        assert!(matches!(refused, Err(ClientError::WrongCluster { found, .. }) if found == *"b"));
        assert_eq!(
            cluster.view().brokers.keys().collect::<Vec<_>>(),
            [&NodeId(0)]
        );
        assert!(cluster.prove(&peer, &answer("a", &[])).is_ok());
        assert!(cluster.prove(&peer, &answer("", &[])).is_ok(), "no proof");
    }

    #[test]
    fn new_connections_keep_the_shortest_round_trip() {
        let cluster = cluster("a");
        let round_trip = Some(Duration::from_millis(1));
        *cluster.inner.round_trip_min.lock() = round_trip;
        assert_eq!(cluster.with_own_connections().round_trip_min(), round_trip);
    }
}
