//! [`Peers`]: how the brokers of this cluster ask each other about mirrors. Requests and answers
//! are bodies of the mirror APIs; what is asked is decided by `store` and `describe`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_client::{BrokerNode, Cluster, ClusterOptions, ConnectionOptions, HostPort};
use tarn_metadata::Image;
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::{ApiKey, Message, Request, Str, decode_exact, encode_body};

use crate::config::BrokerSettings;
use crate::metadata::Metadata;

/// How long it may take to connect to another broker.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// How long another broker may take to answer: a state that it writes waits for the disks of the
/// replicas.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Version of every body of the mirror APIs.
const VERSION: i16 = 0;

/// The other brokers of this cluster. Every call ends, with an answer or with the reason why there
/// is none.
pub trait Peers: Send + Sync + 'static {
    /// Sends the body of a request with this key to a broker; gives the body of the answer.
    fn call(
        &self,
        node: NodeId,
        key: ApiKey,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// Asks a broker and reads the answer.
pub(crate) async fn ask<R: Request>(
    peers: &Arc<dyn Peers>,
    node: NodeId,
    request: &R,
) -> Result<R::Response, String> {
    ask_for::<R, R::Response>(peers, node, request).await
}

/// As [`ask`], for requests that brokers answer each other in another form than clients.
pub(crate) async fn ask_for<R: Request, A: Message>(
    peers: &Arc<dyn Peers>,
    node: NodeId,
    request: &R,
) -> Result<A, String> {
    let body = encode_body(request, VERSION).map_err(|e| e.to_string())?;
    let body = body.to_bytes().ok_or("a request holds no file ranges")?;
    let answer = peers.call(node, R::KEY, body).await?;
    decode_exact::<A>(answer, VERSION)
        .map_err(|e| format!("broker {node} answered in an unknown form: {e}"))
}

/// The other brokers over the network, on the listener between brokers. Each connection proves the
/// id of this cluster before it is used. Requests of one connection are answered one after the
/// other, and for some the other broker asks a third one; so each API has its own connections.
pub(crate) struct NetworkPeers {
    options: ClusterOptions,
    clients: Mutex<BTreeMap<ApiKey, Cluster>>,
    metadata: Arc<dyn Metadata>,
    listener: Option<Str>,
}

impl NetworkPeers {
    /// Connects when first asked.
    pub(crate) fn new(metadata: Arc<dyn Metadata>, broker: &BrokerSettings) -> NetworkPeers {
        let connection = ConnectionOptions {
            client_id: Str::from("tarn-broker"),
            security: broker.inter_broker_security.clone(),
            connect_timeout: CONNECT_LIMIT,
            request_timeout: ANSWER_LIMIT.min(broker.request_timeout),
            ..ConnectionOptions::default()
        };
        // Addresses come from the metadata of this node, so nobody is asked for them.
        let options = ClusterOptions {
            connection,
            cluster_id: Some(broker.cluster_id.clone()),
            ..ClusterOptions::new(Vec::new())
        };
        NetworkPeers {
            options,
            clients: Mutex::default(),
            metadata,
            listener: broker.inter_broker_listener.clone(),
        }
    }
}

/// Where a broker is reached by the others.
fn address(image: &Image, node: NodeId, listener: Option<&str>) -> Option<HostPort> {
    let broker = image.broker(node)?;
    let endpoint = match listener {
        Some(name) => broker.endpoint(name),
        None => broker.endpoints.first(),
    }?;
    Some(HostPort {
        host: endpoint.host.clone(),
        port: endpoint.port,
    })
}

impl Peers for NetworkPeers {
    fn call(
        &self,
        node: NodeId,
        key: ApiKey,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let image = self.metadata.image();
        let address = address(&image, node, self.listener.as_deref());
        // Reads and writes of states keep their order.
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
            let address = address.ok_or_else(|| format!("broker {node} is not registered"))?;
            cluster.learn_node(BrokerNode {
                id: node,
                address,
                rack: None,
            });
            let handle = cluster.broker(node).await.map_err(|e| e.to_string())?;
            let answer = handle.call_raw(key, VERSION, true, body).await;
            answer.map_err(|e| e.to_string())
        })
    }
}
