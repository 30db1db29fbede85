//! The client with which a broker sends requests to the other brokers of its cluster.

pub(crate) mod fence;
pub(crate) mod network;
mod relayed;

use std::sync::Arc;

use bytes::Bytes;
use tarn_client::ClientError;
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::{
    ApiKey, ErrorCode, Message, Outcome, Request, WireError, decode_exact, encode_body,
};

/// Why a request to another broker failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The metadata has no address for the broker.
    #[error("broker {0} is not registered")]
    NotRegistered(NodeId),
    /// The connection failed. The broker may have processed the request.
    #[error(transparent)]
    Connection(#[from] ClientError),
    /// Neither route works. The broker may have processed the request.
    #[error(
        "broker {from} cannot reach broker {to} ({cause}), and cannot relay through the controller \
         ({relay}); if both brokers are running, repair the link between them or stop one of them"
    )]
    BrokenLink {
        /// This broker.
        from: NodeId,
        /// The other one.
        to: NodeId,
        /// Why the direct connection failed.
        cause: Box<ClientError>,
        /// Why the relay failed.
        relay: String,
    },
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
