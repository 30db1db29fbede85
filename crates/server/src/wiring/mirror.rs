//! Mirroring as the server holds it: its control plane and its data plane, started together and
//! ended in the right order.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_archive::{Bucket, Downloads};
use tarn_controller::{Controller, Rules};
use tarn_coordinator::NetworkPeers;
use tarn_group::GroupCoordinator;
use tarn_log::LogDir;
use tarn_metadata::ResourceType;
use tarn_mirror::FetchPlane;
use tarn_mirror::RetryPolicy;
use tarn_mirror::config::BrokerSettings;
use tarn_mirror::service::{MirrorService, Seams, alter_hook};
use tarn_replica::ReplicaManager;
use tarn_security::ClientSecurity;
use tarn_tiering::Remote;
use tarn_transaction::TransactionCoordinator;
use tarn_wire::Str;
use tokio::runtime::Handle;

use super::adoption::Adoption;
use super::group_offsets::GroupOffsets;
use super::local_node::ThisNode;
use crate::config::Config;
use crate::config::keys::{self, Key};
use crate::tls::TlsListeners;

/// Handle to everything of mirroring.
pub(crate) struct Mirroring {
    pub(crate) service: Arc<MirrorService>,
    plane: Arc<FetchPlane>,
}

impl Mirroring {
    /// Ends every task of mirroring: deciding first, then fetching, so that nothing is started
    /// again.
    pub(crate) async fn shutdown(&self) {
        self.service.shutdown().await;
        self.plane.shutdown().await;
    }
}

/// Rules of the controller that mirroring brings. They hold also while mirroring is switched
/// off: what is stored must stay sensible.
pub(crate) fn rules() -> Rules {
    Rules {
        alter_hooks: vec![(ResourceType::MIRROR, alter_hook())],
        ..Rules::default()
    }
}

/// The bucket, with its cache in the first log directory.
pub(crate) fn remote(
    config: &Config,
    bucket: Arc<Bucket>,
    dirs: &[Arc<LogDir>],
    cluster_id: &str,
) -> Arc<Remote> {
    let directory = dirs
        .first()
        .map(|it| it.path().to_owned())
        .unwrap_or_default();
    let cache_bytes = config.number(keys::ARCHIVE_CACHE_BYTES).unsigned_abs();
    let downloads = Downloads::new(&Handle::current(), directory, cache_bytes);
    Arc::new(Remote::new(bucket, downloads, cluster_id))
}

/// Starts mirroring, unless it is switched off. Waits for no source.
pub(crate) fn mirror(
    config: &Config,
    (between_brokers, peers): (&ClientSecurity, &NetworkPeers),
    cluster_id: &str,
    replicas: &Arc<ReplicaManager>,
    controller: &Controller,
    (groups, transactions): (&Arc<GroupCoordinator>, &Arc<TransactionCoordinator>),
    tls: &Arc<TlsListeners>,
    remote: Option<Arc<Remote>>,
) -> Option<Mirroring> {
    if !config.flag(keys::MIRROR_ENABLE) || !config.is_broker {
        return None;
    }
    let plane = FetchPlane::new(replicas.clone());
    let settings = BrokerSettings {
        inter_broker_security: between_brokers.clone(),
        has_authorizer: config.authorizer.is_some(),
        allows_without_acl: (config.authorizer.as_ref()).is_some_and(|it| it.allows_without_acl()),
        ..broker_settings(config, cluster_id)
    };
    let seams = Seams {
        peers: Some(Arc::new(peers.clone())),
        groups: Some(Arc::new(GroupOffsets(groups.clone()))),
        transactions: Some(Arc::new(Adoption(transactions.clone()))),
        node: Some(Arc::new(ThisNode {
            config: config.clone(),
            replicas: replicas.clone(),
            tls: tls.clone(),
        })),
        remote,
        ..Seams::default()
    };
    let service = MirrorService::start(
        controller.clone(),
        replicas.clone(),
        super::topic_creator(controller, replicas),
        settings,
        plane.clone(),
        seams,
        |events| plane.bind(events),
    );
    Some(Mirroring { service, plane })
}

fn broker_settings(config: &Config, cluster_id: &str) -> BrokerSettings {
    // The second name is another spelling of the first, for the prototype's configurations.
    let either = |first: Key<Option<i64>>, second: Key<Option<i64>>| {
        let key = if config.is_set(first.name()) || !config.is_set(second.name()) {
            first
        } else {
            second
        };
        config.integer(key)
    };
    let mut settings = BrokerSettings::new(config.node_id, Str::from(cluster_id));
    let partitions = either(
        keys::MIRROR_STATE_TOPIC_NUM_PARTITIONS,
        keys::MIRROR_TOPIC_NUM_PARTITIONS,
    );
    settings.standby_listeners = config.standby_listeners.clone();
    settings.group_defaults = config.group_defaults.clone();
    settings.inter_broker_listener = Some(Str::from(config.listener_between_brokers()));
    settings.state_topic_partitions =
        partitions.map_or(settings.state_topic_partitions, |n| n as i32);
    let replicas = either(
        keys::MIRROR_STATE_TOPIC_REPLICATION_FACTOR,
        keys::MIRROR_TOPIC_REPLICATION_FACTOR,
    );
    settings.state_topic_replication_factor = replicas.map(|n| n as i16);
    settings.fetchers = config
        .explicit(keys::MIRROR_NUM_REPLICA_FETCHERS)
        .map(|fetchers| fetchers as i32);
    settings.refresh_interval_ms = config.number(keys::MIRROR_METADATA_REFRESH_INTERVAL_MS);
    settings.retry = RetryPolicy {
        initial_backoff_ms: config.number(keys::MIRROR_FAILED_RETRY_INITIAL_BACKOFF_MS),
        backoff_ms_max: config.number(keys::MIRROR_FAILED_RETRY_MAX_BACKOFF_MS),
        step_backoff_ms: config.number(keys::MIRROR_TRUNCATION_BACKOFF_MS),
        attempts_max: config.number(keys::MIRROR_FAILED_RETRY_MAX_ATTEMPTS) as i16,
    };
    settings.request_timeout = crate::server::settings::request_timeout(config);
    settings.callers_max = config.number(keys::MIRROR_WIRE_DIALECT_CALLERS_MAX) as usize;
    settings.show_sensitive = config.flag(keys::MIRROR_DESCRIBE_CONFIGS_SENSITIVE_VALUES);
    settings.remote_rules = config.remote_rules.clone();
    settings.allowed_addresses = config.source_addresses();
    settings.defaults = mirror_defaults(config);
    settings
}

/// Mirror keys that stand in the broker's file: defaults of every mirror.
fn mirror_defaults(config: &Config) -> BTreeMap<String, String> {
    config
        .static_pairs()
        .filter(|(name, _)| tarn_mirror::config::inheritable(name).is_some())
        .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
        .collect()
}
