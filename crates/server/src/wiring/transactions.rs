//! The transaction coordinator with its settings and its client for other brokers.

use std::sync::Arc;
use std::time::Duration;

use tarn_client::ConnectionOptions;
use tarn_controller::Controller;
use tarn_coordinator::{NetworkPeers, PeerClient};
use tarn_group::GroupCoordinator;
use tarn_replica::ReplicaManager;
use tarn_security::ClientSecurity;
use tarn_transaction::{TransactionConfig, TransactionCoordinator, TransactionParts};
use tarn_types::system_clock;
use tarn_wire::Str;

use crate::config::Config;
use crate::config::keys::{self, Key};
use crate::server::settings::request_timeout;

pub(crate) fn transactions(
    config: &Config,
    peers: &NetworkPeers,
    replicas: &Arc<ReplicaManager>,
    controller: &Controller,
    groups: &Arc<GroupCoordinator>,
) -> Arc<TransactionCoordinator> {
    let parts = TransactionParts {
        replicas: replicas.clone(),
        groups: groups.clone(),
        peers: PeerClient::new(Arc::new(peers.clone())),
        creator: super::topic_creator(controller, replicas),
        clock: system_clock(),
    };
    TransactionCoordinator::new(settings(config), parts)
}

/// The connections to the other brokers, which all coordinators share.
pub(crate) fn peers(
    config: &Config,
    between_brokers: &ClientSecurity,
    cluster_id: &Str,
    controller: &Controller,
) -> NetworkPeers {
    let connection = ConnectionOptions {
        security: between_brokers.clone(),
        request_timeout: request_timeout(config),
        ..ConnectionOptions::default()
    };
    let listener = Some(Str::from(config.listener_between_brokers()));
    NetworkPeers::new(
        config.node_id,
        cluster_id.clone(),
        listener,
        connection,
        controller.clone(),
    )
}

fn settings(config: &Config) -> TransactionConfig {
    let int = |key: Key<i64>| config.number(key) as i32;
    let millis = |key: Key<i64>| Duration::from_millis(config.number(key).unsigned_abs());
    let replication_factor = keys::TRANSACTION_LOG_REPLICATION_FACTOR;
    TransactionConfig {
        partitions: int(keys::TRANSACTION_LOG_NUM_PARTITIONS),
        // Below 1: the creator of internal topics chooses.
        replication_factor: match config.is_set(replication_factor.name()) {
            true => int(replication_factor) as i16,
            false => -1,
        },
        min_in_sync: int(keys::TRANSACTION_LOG_MIN_ISR),
        segment_bytes: int(keys::TRANSACTION_LOG_SEGMENT_BYTES),
        load_bytes: int(keys::TRANSACTION_LOG_LOAD_BUFFER_SIZE) as usize,
        timeout_ms_max: int(keys::TRANSACTION_MAX_TIMEOUT_MS),
        timeout_check_ms: config.number(keys::TRANSACTION_TIMEOUT_CHECK_MS),
        expiration_ms: config.number(keys::TRANSACTIONAL_ID_EXPIRATION_MS),
        expiration_check_ms: config.number(keys::TRANSACTION_EXPIRATION_CHECK_MS),
        concurrent_backoff: millis(keys::ADD_PARTITIONS_BACKOFF_MS),
        concurrent_wait_max: millis(keys::ADD_PARTITIONS_BACKOFF_MAX_MS),
    }
}
