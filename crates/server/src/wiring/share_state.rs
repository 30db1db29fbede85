//! The share coordinator with its settings and its client for other brokers.

use std::sync::Arc;

use tarn_controller::Controller;
use tarn_replica::ReplicaManager;
use tarn_security::ClientSecurity;
use tarn_share_state::ShareCoordinator;
use tarn_types::system_clock;
use tarn_wire::Str;

use crate::config::Config;

pub(crate) fn share_state(
    config: &Config,
    between_brokers: &ClientSecurity,
    cluster_id: &Str,
    replicas: &Arc<ReplicaManager>,
    controller: &Controller,
) -> Arc<ShareCoordinator> {
    ShareCoordinator::new(
        config.group_defaults.share_coordinator.clone(),
        replicas.clone(),
        super::transactions::peers(config, between_brokers, cluster_id, controller),
        super::topic_creator(controller, replicas),
        system_clock(),
    )
}
