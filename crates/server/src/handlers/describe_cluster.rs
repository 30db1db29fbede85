//! DescribeCluster (60): brokers, or controllers, with their addresses.

use std::sync::Arc;

use tarn_client::HostPort;
use tarn_metadata::Image;
use tarn_mirror::standby::{ListenerState, StandbyListener};
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_types::NodeId;
use tarn_wire::messages::describe_cluster_response::{
    DescribeClusterBroker, DescribedClientListener, DescribedStandbyListener,
};
use tarn_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};
use tarn_wire::{ErrorCode, Str};

use crate::access;
use crate::dispatch::Call;
use crate::node::Node;

/// `endpoint_type` of brokers.
const BROKERS: i8 = 1;
/// `endpoint_type` of controllers.
const CONTROLLERS: i8 = 2;
/// The number of brokers whose addresses describe a listener.
const ADDRESSES_MAX: usize = 3;

pub(crate) async fn handle(
    node: &Arc<Node>,
    call: &Call,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let listener = &call.connection.listener;
    let here = if listener.controller {
        CONTROLLERS
    } else {
        BROKERS
    };
    if request.endpoint_type != here {
        return other_kind_of_node(request.endpoint_type);
    }
    let image = node.image();
    let brokers = if here == CONTROLLERS {
        controllers(node)
    } else {
        image
            .brokers()
            .values()
            .filter(|broker| broker.is_active() || request.include_fenced_brokers)
            .filter_map(|broker| {
                let (host, port) = node.endpoint(&image, broker.id, &listener.name)?;
                Some(DescribeClusterBroker {
                    broker_id: broker.id.0,
                    host,
                    port,
                    rack: broker.rack.clone(),
                    is_fenced: !broker.is_active(),
                    ..DescribeClusterBroker::default()
                })
            })
            .collect()
    };
    DescribeClusterResponse {
        error_message: None,
        endpoint_type: here,
        cluster_id: node.cluster_id.clone(),
        controller_id: controller_id(node, here).await.0,
        brokers,
        standby_listeners: standby_listeners(node, call, &image),
        client_listeners: client_listeners(node, call, &image),
        // The gate narrows them for a caller who has fewer.
        cluster_authorized_operations: access::cluster_operations(
            &Rights::ALL,
            request.include_cluster_authorized_operations,
        ),
        ..DescribeClusterResponse::default()
    }
}

fn addresses(node: &Node, image: &Image, listener: &str) -> Str {
    let addresses = image.active_brokers().filter_map(|broker| {
        let (host, port) = node.endpoint(image, broker, listener)?;
        let port = port.try_into().ok()?;
        Some(HostPort { host, port }.to_string())
    });
    let addresses = Vec::from_iter(addresses.take(ADDRESSES_MAX));
    addresses.join(",").into()
}

/// The listeners to which a failover sends applications, unless the caller uses the only one. The
/// caller must be allowed to describe a mirror.
fn client_listeners(node: &Node, call: &Call, image: &Image) -> Vec<DescribedClientListener> {
    let config = &node.config;
    let mut listeners = Vec::from_iter(&config.listeners);
    listeners.retain(|listener| {
        let mut standbys = config.standby_listeners.iter();
        !config.is_for_nodes_only(listener) && !standbys.any(|other| other.name == listener.name)
    });
    if matches!(listeners[..], [only] if only.name == *call.connection.listener.name) {
        return Vec::new();
    }
    let rights = node.rights(call);
    let mut mirrors = image.mirrors();
    if !mirrors.any(|(name, _)| rights.may(Operation::Describe, Resource::mirror(name))) {
        return Vec::new();
    }
    let described = listeners.iter().map(|listener| DescribedClientListener {
        name: listener.name.as_str().into(),
        addresses: addresses(node, image, &listener.name),
        ..Default::default()
    });
    let advertised = described.filter(|listener| !listener.addresses.is_empty());
    advertised.collect()
}

/// The standby listeners, for a caller who may describe their mirror or the cluster.
fn standby_listeners(node: &Node, call: &Call, image: &Image) -> Vec<DescribedStandbyListener> {
    let rights = node.rights(call);
    let is_visible = |listener: &&StandbyListener| {
        rights.may(Operation::Describe, Resource::mirror(&listener.mirror))
            || rights.may(Operation::Describe, Resource::CLUSTER)
    };
    let describe = |listener: &StandbyListener| {
        let state = ListenerState::of(listener, node.id(), image);
        DescribedStandbyListener {
            name: listener.name.clone(),
            mirror_name: state.mirror().cloned().unwrap_or_default(),
            mode: Str::from_static(state.mode.name()),
            phase: state.phase() as i8,
            text: state.to_string().into(),
            addresses: addresses(node, image, &listener.name),
            is_in_use: listener.name == *call.connection.listener.name,
            ..Default::default()
        }
    };
    let listeners = node.config.standby_listeners.iter();
    listeners.filter(is_visible).map(describe).collect()
}

/// The voters.
fn controllers(node: &Node) -> Vec<DescribeClusterBroker> {
    let voters = node.controller.voter_addresses().into_iter();
    let controller = |(id, address): (NodeId, HostPort)| DescribeClusterBroker {
        broker_id: id.0,
        host: address.host,
        port: i32::from(address.port),
        rack: None,
        ..DescribeClusterBroker::default()
    };
    voters.map(controller).collect()
}

/// Who is asked for changes: on a listener of controllers the one that leads; a broker takes them
/// itself.
async fn controller_id(node: &Node, endpoint_type: i8) -> NodeId {
    if endpoint_type != CONTROLLERS {
        return node.id();
    }
    let status = node.controller.quorum_status().await;
    let leader = status.ok().and_then(|status| status.leader);
    leader.unwrap_or(NodeId::NONE)
}

fn other_kind_of_node(asked: i8) -> DescribeClusterResponse {
    let error = if matches!(asked, BROKERS | CONTROLLERS) {
        ErrorCode::MISMATCHED_ENDPOINT_TYPE
    } else {
        ErrorCode::UNSUPPORTED_ENDPOINT_TYPE
    };
    let text = "this listener does not serve the requested endpoint type; use --bootstrap-server \
        with a broker listener, or --bootstrap-controller with a controller listener";
    DescribeClusterResponse {
        error_code: error.0,
        error_message: Some(Str::from_static(text)),
        ..DescribeClusterResponse::default()
    }
}
