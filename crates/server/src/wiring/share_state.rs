//! The share coordinator with its settings and its client for other brokers.

use std::sync::Arc;

use tarn_controller::Controller;
use tarn_coordinator::{NetworkPeers, PeerClient};
use tarn_replica::ReplicaManager;
use tarn_share_state::ShareCoordinator;
use tarn_types::system_clock;

use crate::config::Config;

pub(crate) fn share_state(
    config: &Config,
    peers: &NetworkPeers,
    replicas: &Arc<ReplicaManager>,
    controller: &Controller,
) -> Arc<ShareCoordinator> {
    ShareCoordinator::new(
        config.group_defaults.share_coordinator.clone(),
        replicas.clone(),
        PeerClient::new(Arc::new(peers.clone())),
        super::topic_creator(controller, replicas),
        system_clock(),
    )
}
