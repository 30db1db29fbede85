//! The client with which a broker sends requests to the other brokers of its cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_client::{BrokerNode, ClientError, Cluster, ClusterOptions, ConnectionOptions, HostPort};
use tarn_metadata::Image;
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::{
    ApiKey, ErrorCode, Message, Outcome, Request, Str, WireError, decode_exact, encode_body,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough for a write that waits for the disks of its replicas.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// Why a request to another broker failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The metadata has no address for the broker.
    #[error("broker {0} is not registered")]
    NotRegistered(NodeId),
    /// The connection failed. The broker may have processed the request.
    #[error(transparent)]
    Connection(#[from] ClientError),
    /// No response arrived in time. The broker may have processed the request.
    #[error("the request timed out")]
    TimedOut,
    /// The request cannot be encoded.
    #[error("the request cannot be encoded: {0}")]
    InvalidRequest(WireError),
    /// The response cannot be decoded.
    #[error("the response cannot be decoded: {0}")]
    InvalidResponse(WireError),
    /// The broker returned a top-level error.
    #[error("{message}")]
    Rejected {
        /// The error code.
        code: ErrorCode,
        /// The broker's message, or the name of the code.
        message: String,
    },
}

/// An encoded request.
#[derive(Debug)]
pub struct PeerRequest {
    /// The API.
    pub key: ApiKey,
    /// The version of the body.
    pub version: i16,
    /// Whether the headers have tagged fields.
    pub flexible: bool,
    /// The body.
    pub body: Bytes,
}

/// Carries requests to other brokers: over the network, or in memory in a simulation.
pub trait PeerTransport: Send + Sync + 'static {
    /// Returns the body of the response. Every call ends.
    fn send(
        &self,
        node: NodeId,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>>;
}

/// Sends typed requests to other brokers. The caller chooses the version by the cluster's feature
/// levels, which every broker supports.
#[derive(Clone)]
pub struct PeerClient(Arc<dyn PeerTransport>);

impl PeerClient {
    /// A client on this transport.
    pub fn new(transport: Arc<dyn PeerTransport>) -> PeerClient {
        PeerClient(transport)
    }

    /// Sends a request. A top-level error in the response is [`PeerError::Rejected`].
    pub async fn call<R: Request<Response: Outcome>>(
        &self,
        node: NodeId,
        request: &R,
        version: i16,
    ) -> Result<R::Response, PeerError> {
        let response: R::Response = self.exchange(node, request, version).await?;
        match response.error() {
            (0, _) => Ok(response),
            (code, message) => Err(PeerError::Rejected {
                code: ErrorCode(code),
                message: message.map_or(ErrorCode(code).name(), |it| it).to_owned(),
            }),
        }
    }

    /// Sends a request and decodes the response as an `M`, whatever errors it contains.
    pub async fn exchange<R: Request, M: Message>(
        &self,
        node: NodeId,
        request: &R,
        version: i16,
    ) -> Result<M, PeerError> {
        let frame = encode_body(request, version).map_err(PeerError::InvalidRequest)?;
        let request = PeerRequest {
            key: R::KEY,
            version,
            flexible: version >= R::FLEXIBLE_FROM,
            // Only responses contain file ranges.
            body: frame.to_bytes().unwrap_or_default(),
        };
        let response = self.0.send(node, request).await?;
        decode_exact(response, version).map_err(PeerError::InvalidResponse)
    }
}

/// Reaches the other brokers on the inter-broker listener, and checks the cluster id on each new
/// connection. A connection's requests are processed in order, and some of them wait for a third
/// broker, so each API has its own connections.
pub struct NetworkPeers {
    options: ClusterOptions,
    listener: Option<Str>,
    image: Box<dyn Fn() -> Arc<Image> + Send + Sync>,
    clients: Mutex<BTreeMap<ApiKey, Cluster>>,
}

impl NetworkPeers {
    /// Connects on first use, with the security and at most the request timeout of `connection`.
    /// Without a `listener` it uses each broker's first one. `image` returns the latest metadata.
    pub fn new(
        cluster_id: Str,
        listener: Option<Str>,
        connection: ConnectionOptions,
        image: impl Fn() -> Arc<Image> + Send + Sync + 'static,
    ) -> NetworkPeers {
        let connection = ConnectionOptions {
            client_id: Str::from("tarn-broker"),
            connect_timeout: CONNECT_TIMEOUT,
            request_timeout: REQUEST_TIMEOUT_MAX.min(connection.request_timeout),
            ..connection
        };
        NetworkPeers {
            options: ClusterOptions {
                connection,
                cluster_id: Some(cluster_id),
                ..ClusterOptions::new(Vec::new())
            },
            listener,
            image: Box::new(image),
            clients: Mutex::default(),
        }
    }

    fn address(&self, node: NodeId) -> Option<HostPort> {
        let image = (self.image)();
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
}

impl PeerTransport for NetworkPeers {
    fn send(
        &self,
        node: NodeId,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let PeerRequest {
            key,
            version,
            flexible,
            body,
        } = request;
        let address = self.address(node);
        // Reads and writes of mirror states must stay in order.
        let api = match key {
            ApiKey::READ_MIRROR_STATES => ApiKey::WRITE_MIRROR_STATES,
            other => other,
        };
        let connect = || Cluster::new(self.options.clone());
        let cluster = self
            .clients
            .lock()
            .entry(api)
            .or_insert_with(connect)
            .clone();
        Box::pin(async move {
            cluster.learn_node(BrokerNode {
                id: node,
                address: address.ok_or(PeerError::NotRegistered(node))?,
                rack: None,
            });
            let handle = cluster.broker(node).await?;
            Ok(handle.call_raw(key, version, flexible, body).await?)
        })
    }
}
