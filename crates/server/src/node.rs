//! What handlers see of the server: the components it consists of, its configuration, and what is
//! in force. Not here: what is known of the calling connection (`dispatch`).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_controller::Controller;
use tarn_coordinator::{LateRequestFence, NetworkPeers};
use tarn_group::GroupCoordinator;
use tarn_metadata::Image;
use tarn_replica::{ReplicaError, ReplicaManager};
use tarn_security::acl::{Operation, Requester, Resource, Rights};
use tarn_share_state::ShareCoordinator;
use tarn_transaction::TransactionCoordinator;
use tarn_types::NodeId;
use tarn_wire::{ErrorCode, Str};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::access::audit;
use crate::config::{Config, Listener};
use crate::decompression::Decompression;
use crate::dispatch::{Call, ConnectionContext};
use crate::fetch_session::SessionCache;
use crate::live::Live;
use crate::net::listener::ConnectionCounter;
use crate::net::standby::Gate;
use crate::quotas::Quotas;
use crate::server::registration::Registration;
use crate::tls::TlsListeners;
use crate::wiring::Mirroring;

/// Error code with which the prototype refuses writes to a mirror topic.
const READ_ONLY_TOPIC: i16 = 134;

/// One node, as handlers see it.
pub(crate) struct Node {
    pub(crate) config: Config,
    /// How connections to other nodes are secured.
    pub(crate) between_nodes: crate::config::BetweenNodes,
    pub(crate) cluster_id: Str,
    pub(crate) controller: Controller,
    pub(crate) peers: NetworkPeers,
    pub(crate) late_requests: LateRequestFence,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) share_state: Arc<ShareCoordinator>,
    pub(crate) groups: Arc<GroupCoordinator>,
    pub(crate) transactions: Arc<TransactionCoordinator>,
    pub(crate) shares: Arc<tarn_share::ShareManager>,
    pub(crate) mirror: Option<Mirroring>,
    /// `None` without `archive.url`.
    pub(crate) remote: Option<Arc<tarn_tiering::Remote>>,
    pub(crate) sessions: Mutex<SessionCache>,
    /// Where compressed records are read.
    pub(crate) decompression: Decompression,
    /// Advertised listeners with the ports that were really bound.
    pub(crate) advertised: Vec<Listener>,
    /// This broker's registration with the controller.
    pub(crate) registration: Registration,
    pub(crate) producer_ids: tokio::sync::Mutex<crate::handlers::init_producer_id::IdBlock>,
    pub(crate) streams_topics: crate::handlers::streams_groups::CreationAttempts,
    /// How far the partitions have followed the metadata.
    pub(crate) applied: Applied,
    pub(crate) stop: CancellationToken,
    /// What requests read of the configuration.
    pub(crate) live: Live,
    /// Open connections and their caps.
    pub(crate) connections: Arc<ConnectionCounter>,
    /// The standby listeners.
    pub(crate) standby: Vec<Arc<Gate>>,
    /// Client quotas and their usage.
    pub(crate) quotas: Arc<Quotas>,
    /// Keys and certificates of the listeners.
    pub(crate) tls: Arc<TlsListeners>,
}

/// How long a request waits for the partitions to follow a change it made.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(5);

/// Metadata offset up to which this node's partitions are in line.
#[derive(Debug)]
pub(crate) struct Applied(watch::Sender<i64>);

impl Default for Applied {
    fn default() -> Applied {
        Applied(watch::Sender::new(-1))
    }
}

impl Applied {
    /// Notes that the partitions are in line with the image of `offset`.
    pub(crate) fn reached(&self, offset: i64) {
        self.0
            .send_modify(|reached| *reached = offset.max(*reached));
    }
}

impl Node {
    /// The newest metadata.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.controller.image()
    }

    /// Waits, not for long, until the partitions are in line with the newest image, so that what a
    /// request created can be used at once.
    pub(crate) async fn wait_applied(&self) {
        let offset = self.image().offset();
        let mut reached = self.applied.0.subscribe();
        let wait = tokio::time::timeout(
            APPLY_WAIT_MAX,
            reached.wait_for(|reached| *reached >= offset),
        );
        tokio::select! {
            _ = wait => {}
            () = self.stop.cancelled() => {}
        }
    }

    /// `None` unless it is a standby listener.
    pub(crate) fn standby_gate(&self, listener: &str) -> Option<&Arc<Gate>> {
        self.standby
            .iter()
            .find(|gate| gate.listener.name == *listener)
    }

    /// Whether mirror APIs are served.
    pub(crate) fn mirror_enabled(&self) -> bool {
        self.mirror.is_some()
    }

    /// This node's id.
    pub(crate) fn id(&self) -> NodeId {
        self.config.node_id
    }

    /// What the sender of a request may do now.
    #[inline]
    pub(crate) fn rights(&self, call: &Call) -> Rights {
        let Some(authorizer) = &self.config.authorizer else {
            return Rights::ALL;
        };
        let requester = Requester {
            principal: call.connection.principal().clone(),
            host: call.connection.peer.ip().to_canonical(),
            api: call.key.name(),
        };
        let caught_up = self.controller.is_caught_up();
        let acls = caught_up.then(|| self.image().acls().clone());
        authorizer.rights(requester, acls, audit::denied)
    }

    /// Whether a request may be one of another broker of this cluster: its sender has
    /// CLUSTER_ACTION. Without an authoriser it comes from this host, or on the listener that only
    /// brokers use. Where there is none, any will do while there are others.
    pub(crate) fn may_be_broker(&self, call: &Call) -> bool {
        if self.config.authorizer.is_some() {
            return self
                .rights(call)
                .may(Operation::ClusterAction, Resource::CLUSTER);
        }
        let connection = &call.connection;
        let for_brokers = |name: &str| self.config.is_for_brokers_only(name);
        let no_other_way = !self.config.listeners.iter().any(|l| for_brokers(&l.name));
        let others = |id| id != self.id();
        connection.is_from_broker() || no_other_way && self.image().active_brokers().any(others)
    }

    /// Host and port of a broker as clients of `listener` reach it.
    pub(crate) fn endpoint(
        &self,
        image: &Image,
        broker: NodeId,
        listener: &str,
    ) -> Option<(Str, i32)> {
        if broker == self.id() {
            let own = self
                .advertised
                .iter()
                .find(|l| l.name == listener)
                .or(self.advertised.first())?;
            return Some((Str::from(own.host.as_str()), i32::from(own.port)));
        }
        let endpoint = image.broker(broker)?.endpoint(listener)?;
        Some((endpoint.host.clone(), i32::from(endpoint.port)))
    }

    /// Kafka error code of a partition's refusal, for this connection.
    pub(crate) fn code(&self, error: &ReplicaError, connection: &ConnectionContext) -> ErrorCode {
        match error {
            ReplicaError::ReadOnly { .. } => self.read_only_code(connection),
            error => error.code(),
        }
    }

    /// The read-only error: 44, or 134 where the client or the configuration knows it.
    pub(crate) fn read_only_code(&self, connection: &ConnectionContext) -> ErrorCode {
        let prototype = self.live.read_only_error_code == READ_ONLY_TOPIC;
        if prototype || connection.mirror.lock().knows_read_only_error() {
            ErrorCode(READ_ONLY_TOPIC)
        } else {
            ErrorCode::POLICY_VIOLATION
        }
    }
}
