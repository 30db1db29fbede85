//! Sends requests to other brokers: directly, or through the active controller while the link to a
//! live broker is broken. A request takes only one of the two routes, and only its caller retries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_client::{
    Backoff, BrokerNode, ClientError, Cluster, ClusterOptions, ConnectFault, ConnectionOptions,
    Handle, HostPort,
};
use tarn_controller::{Controller, RelayClient};
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::messages::{ApiVersionsRequest, MetadataRequest, MetadataResponse};
use tarn_wire::{ApiKey, Str, Uuid, VersionRange};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::fence::{Attempt, STAMP_TAG, Stream};
use super::relayed::{Relayed, is_between_brokers};
use super::{PeerError, PeerRequest, PeerTransport};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough for a write that waits for the disks of its replicas.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// Many callers give up before a request times out, so probes find the links that drop packets.
const PROBE_EVERY: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a relayed request checks that its recipient is still live.
const LIVENESS_CHECK_EVERY: Duration = Duration::from_millis(20);
const POLL_BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The relayed requests that a broker serves concurrently. Further ones time out.
const SERVED_MAX: usize = 4_096;

/// A connection's requests are processed in order, and some of them wait for a third broker, so
/// each API has its own connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    from: NodeId,
    to: NodeId,
    api: ApiKey,
}

impl Lane {
    fn new(from: NodeId, to: NodeId, key: ApiKey) -> Lane {
        // Reads and writes of mirror states must stay in order.
        let api = match key {
            ApiKey::READ_MIRROR_STATES => ApiKey::WRITE_MIRROR_STATES,
            other => other,
        };
        Lane { from, to, api }
    }
}

/// A broker that did not respond to its last probe.
struct Silent {
    broker_epoch: i64,
    cause: ClientError,
}

type Reply = oneshot::Sender<Result<Bytes, String>>;

/// Reaches the other brokers on the inter-broker listener, and checks the cluster id on each new
/// connection. Cheap to clone.
#[derive(Clone)]
pub struct NetworkPeers(Arc<Peers>);

struct Peers {
    id: NodeId,
    options: ClusterOptions,
    listener: Option<Str>,
    controller: Controller,
    relay: RelayClient,
    clients: Mutex<BTreeMap<Lane, Cluster>>,
    streams: Mutex<BTreeMap<Lane, Arc<Stream>>>,
    silent: watch::Sender<BTreeMap<NodeId, Silent>>,
    /// The relayed requests that await a response, by id.
    pending: Mutex<BTreeMap<u128, Reply>>,
}

impl NetworkPeers {
    /// Connects on first use, with the security and at most the request timeout of `connection`.
    /// Without a `listener` it uses each broker's first one. `id` is this broker.
    pub fn new(
        id: NodeId,
        cluster_id: Str,
        listener: Option<Str>,
        connection: ConnectionOptions,
        controller: Controller,
    ) -> NetworkPeers {
        let connection = ConnectionOptions {
            client_id: Str::from("tarn-broker"),
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT_MAX.min(connection.request_timeout),
            ..connection
        };
        NetworkPeers(Arc::new(Peers {
            id,
            options: ClusterOptions {
                connection,
                cluster_id: Some(cluster_id),
                ..ClusterOptions::new(Vec::new())
            },
            listener,
            relay: RelayClient::new(controller.clone()),
            controller,
            clients: Mutex::default(),
            streams: Mutex::default(),
            silent: watch::Sender::default(),
            pending: Mutex::default(),
        }))
    }

    /// Probes the links and receives relayed messages, until the future is dropped.
    pub fn run(&self) -> BoxFuture<'static, ()> {
        let peers = self.0.clone();
        Box::pin(async move {
            tokio::join!(peers.probe_links(), peers.receive_relayed());
        })
    }

    /// What a broker tells clients about the brokers and all topics. The request is never relayed,
    /// and it has no more time than a probe.
    ///
    /// # Errors
    /// The broker cannot be reached, or does not respond in time.
    pub async fn metadata_of(&self, node: NodeId) -> Result<MetadataResponse, PeerError> {
        let peers = &self.0;
        tokio::select! {
            biased;
            cause = peers.silence_of(node) => Err(cause.into()),
            response = peers.request_metadata(node) => response,
            () = sleep(PROBE_TIMEOUT) => Err(PeerError::TimedOut),
        }
    }
}

impl PeerTransport for NetworkPeers {
    fn send(
        &self,
        node: NodeId,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        debug_assert!(is_between_brokers(request.key), "{}", request.key);
        let peers = self.0.clone();
        Box::pin(async move { peers.send(node, request).await })
    }
}

/// A rejected login or certificate is not a broken link, and the relay must not bypass it.
fn is_unreachable(error: &ClientError) -> bool {
    error.is_connectivity() && error.fault() == ConnectFault::NoResponse
}

async fn call(handle: &Handle, request: PeerRequest, stamp: Bytes) -> Result<Bytes, ClientError> {
    let tags = [(STAMP_TAG, stamp)];
    let tags = request.flexible.then_some(tags.as_slice());
    handle
        .call_tagged(request.key, request.version, tags, request.body)
        .await
}

impl Peers {
    async fn send(&self, node: NodeId, request: PeerRequest) -> Result<Bytes, PeerError> {
        let lane = Lane::new(self.id, node, request.key);
        let connected = tokio::select! {
            biased;
            cause = self.silence_of(node) => Err(cause.into()),
            connected = self.connect(lane) => connected,
        };
        let attempt = Attempt::begin(self.streams.lock().entry(lane).or_default().clone());
        let stamp = attempt.stamp();
        let response = match connected {
            Ok(handle) => tokio::select! {
                biased;
                response = call(&handle, request, stamp) => response?,
                cause = self.silence_of(node) => return Err(cause.into()),
            },
            Err(PeerError::Connection(cause)) if is_unreachable(&cause) => tokio::select! {
                biased;
                () = self.fencing_of(node) => return Err(cause.into()),
                response = self.send_relayed(node, request, stamp) => {
                    response.map_err(|relay| self.broken_link(node, cause, relay))?
                }
            },
            Err(error) => return Err(error),
        };
        attempt.complete();
        Ok(response)
    }

    async fn request_metadata(&self, node: NodeId) -> Result<MetadataResponse, PeerError> {
        let lane = Lane::new(self.id, node, ApiKey::METADATA);
        let request = MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let handle = self.connect(lane).await?;
        Ok(handle.call(&request).await?)
    }

    fn broken_link(&self, to: NodeId, cause: ClientError, relay: String) -> PeerError {
        PeerError::BrokenLink {
            from: self.id,
            to,
            cause: Box::new(cause),
            relay,
        }
    }

    async fn connect(&self, lane: Lane) -> Result<Handle, PeerError> {
        let address = self
            .address(lane.to)
            .ok_or(PeerError::NotRegistered(lane.to))?;
        let new_client = || Cluster::new(self.options.clone());
        let client = self
            .clients
            .lock()
            .entry(lane)
            .or_insert_with(new_client)
            .clone();
        client.learn_node(BrokerNode {
            id: lane.to,
            address,
            rack: None,
        });
        Ok(client.broker(lane.to).await?)
    }

    fn address(&self, node: NodeId) -> Option<HostPort> {
        let image = self.controller.image();
        let broker = image.broker(node)?;
        let endpoint = match &self.listener {
            Some(name) => broker.endpoint(name),
            None => broker.endpoints.first(),
        }?;
        Some(HostPort {
            host: endpoint.host.clone(),
            port: endpoint.port,
        })
    }

    /// The epoch of a broker that is not fenced.
    fn live_epoch(&self, node: NodeId) -> Option<i64> {
        let image = self.controller.image();
        let broker = image.broker(node)?;
        (!broker.fenced).then_some(broker.epoch)
    }

    /// Resolves when the broker is fenced or restarted.
    async fn fencing_of(&self, node: NodeId) {
        let epoch = self.live_epoch(node);
        while epoch.is_some() && self.live_epoch(node) == epoch {
            sleep(LIVENESS_CHECK_EVERY).await;
        }
    }

    /// Resolves when the link to a live broker is known to drop packets.
    async fn silence_of(&self, node: NodeId) -> ClientError {
        let mut changes = self.silent.subscribe();
        loop {
            if let Some(silent) = changes.borrow_and_update().get(&node)
                && self.live_epoch(node) == Some(silent.broker_epoch)
            {
                return silent.cause.clone();
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    async fn probe_links(self: &Arc<Self>) {
        loop {
            let mut probes = JoinSet::new();
            for broker in self.controller.image().brokers().values() {
                if broker.fenced {
                    self.clear_silence(broker.id);
                } else if broker.id != self.id {
                    probes.spawn(self.clone().probe(broker.id, broker.epoch));
                }
            }
            while probes.join_next().await.is_some() {}
            sleep(PROBE_EVERY).await;
        }
    }

    fn clear_silence(&self, node: NodeId) -> bool {
        self.silent
            .send_if_modified(|all| all.remove(&node).is_some())
    }

    async fn probe(self: Arc<Self>, node: NodeId, broker_epoch: i64) {
        let ping = async {
            let handle = self
                .connect(Lane::new(self.id, node, ApiKey::API_VERSIONS))
                .await?;
            let request = ApiVersionsRequest::default();
            Ok(handle
                .call_for(&request, VersionRange::new(0..=0), PROBE_TIMEOUT)
                .await?)
        };
        match ping.await {
            Err(PeerError::Connection(cause @ ClientError::TimedOut { .. })) => {
                if !self.silent.borrow().contains_key(&node) {
                    warn!(broker = %node, %cause, "a broker that is not fenced does not respond");
                }
                // TCP would resume these connections long after the link is repaired.
                self.clients.lock().retain(|lane, _| lane.to != node);
                let silent = Silent {
                    broker_epoch,
                    cause,
                };
                self.silent
                    .send_modify(|all| drop(all.insert(node, silent)));
            }
            // A request finds any other failure by itself, without a delay.
            outcome => {
                if self.clear_silence(node) && outcome.is_ok() {
                    info!(broker = %node, "the broker responds again");
                }
            }
        }
    }

    async fn send_relayed(
        &self,
        node: NodeId,
        request: PeerRequest,
        stamp: Bytes,
    ) -> Result<Bytes, String> {
        let id = u128::from_be_bytes(Uuid::random().0);
        let (reply, response) = oneshot::channel();
        self.pending.lock().insert(id, reply);
        let exchange = async {
            let payload = Relayed::Request { request, stamp }.encode(id);
            self.relay
                .send(node, payload)
                .await
                .map_err(|error| error.to_string())?;
            response.await.map_err(|error| error.to_string())?
        };
        let response = timeout(self.options.connection.request_timeout, exchange).await;
        response.unwrap_or_else(|_| Err(PeerError::TimedOut.to_string()))
    }

    async fn receive_relayed(self: &Arc<Self>) {
        let mut served = JoinSet::new();
        let mut backoff = Backoff::new(POLL_BACKOFF_MIN, PROBE_EVERY);
        loop {
            self.pending.lock().retain(|_, reply| !reply.is_closed());
            if self.controller.image().brokers().len() < 2 {
                sleep(PROBE_EVERY).await;
                continue;
            }
            let messages = match self.relay.poll().await {
                Ok(messages) => messages,
                Err(error) => {
                    debug!(%error, "cannot poll for relayed requests; retrying");
                    sleep(backoff.next_wait()).await;
                    continue;
                }
            };
            backoff.reset();
            while served.try_join_next().is_some() {}
            for message in messages {
                let sender = NodeId(message.sender);
                match Relayed::decode(message.payload) {
                    Some((id, Relayed::Response(response))) => {
                        if let Some(reply) = self.pending.lock().remove(&id) {
                            let _ = reply.send(response);
                        }
                    }
                    Some((id, Relayed::Request { request, stamp }))
                        if is_between_brokers(request.key) && served.len() < SERVED_MAX =>
                    {
                        served.spawn(self.clone().serve(sender, id, request, stamp));
                    }
                    _ => debug!(%sender, "dropped a relayed message"),
                }
            }
        }
    }

    /// Sends a relayed request to this broker's own inter-broker listener, so that it is
    /// authenticated, authorized, fenced and limited like a direct one.
    async fn serve(self: Arc<Self>, sender: NodeId, id: u128, request: PeerRequest, stamp: Bytes) {
        let response = async {
            let handle = self
                .connect(Lane::new(sender, self.id, request.key))
                .await?;
            Ok(call(&handle, request, stamp).await?)
        };
        let response = response.await.map_err(|error: PeerError| error.to_string());
        let payload = Relayed::Response(response).encode(id);
        if let Err(error) = self.relay.send(sender, payload).await {
            debug!(%sender, %error, "cannot relay a response");
        }
    }
}
