//! From broker keys to the settings of each component.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_client::HostPort;
use tarn_controller::{Endpoint, Rebalance, Rules, Settings, Voter};
use tarn_group::GroupConfig;
use tarn_log::DescriptorShares;
use tarn_metadata::Image;
use tarn_replica::{CleanerConfig, Durability, ReplicaConfig};
use tarn_transport::SocketOptions;
use tarn_wire::{Str, Uuid};

use super::BoundListener;
use crate::config::keys::{self, Key};
use crate::config::{Config, Listener};
use crate::decompression::{Decompression, DecompressionLimits};
use crate::fetch_session::SessionLimits;
use crate::live;
use crate::memory_limit;
use crate::net::budget::{ByteBudget, Shares};
use crate::net::frames::ReadLimits;
use crate::net::listener::{ConnectionCaps, ListenerCaps, Peers};
use crate::quotas::{Quotas, Windows};
use std::time::Duration;

/// The budget of requests, and that of responses, if the system does not report its memory.
const BUDGET_BYTES_FALLBACK: u64 = 64 << 20;

/// Shortest time-out of the quorum: twice the time after which the controller looks at the clock.
const QUORUM_TIMEOUT_MS_MIN: i64 = 100;

/// How long a controller waits for the heartbeats of a broker before it fences it.
pub(super) fn broker_session(config: &Config) -> Duration {
    Duration::from_millis(config.number(keys::BROKER_SESSION_TIMEOUT_MS).max(1) as u64)
}

/// Maximum wait for a response from another broker.
pub(crate) fn request_timeout(config: &Config) -> Duration {
    Duration::from_millis(config.number(keys::REQUEST_TIMEOUT_MS).max(100) as u64)
}

/// Settings of the controller; `bound` are its listeners with the ports that were really bound.
pub(crate) fn controller(
    config: &Config,
    cluster_id: &str,
    directory_id: Uuid,
    bound: &[BoundListener],
    hooks: Rules,
) -> Settings {
    let broker_values: BTreeMap<String, String> = without_secrets(config)
        .map(|(k, v)| (k.to_owned(), v.trim().to_owned()))
        .collect();
    let mut settings = Settings::single(
        config.node_id.0,
        cluster_id,
        config.metadata_log_dir.clone(),
    );
    settings.directory_id = directory_id;
    settings.is_broker = config.is_broker;
    settings.is_controller = config.is_controller;
    settings.broker_session_timeout = broker_session(config);
    let check_seconds = config.number(keys::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS);
    settings.rebalance = Rebalance {
        enabled: config.flag(keys::AUTO_LEADER_REBALANCE_ENABLE),
        interval: Duration::from_secs(check_seconds.max(1) as u64),
        ..Rebalance::default()
    };
    quorum(config, bound, &mut settings);
    if config.has_peers() {
        // The first broker sets the format, after it has asked the other controllers.
        settings.bootstrap_features.clear();
    }
    settings.snapshot_after_bytes = config
        .number(keys::METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS)
        .max(1) as u64;
    let interval_ms = config
        .number(keys::METADATA_LOG_MAX_SNAPSHOT_INTERVAL_MS)
        .unsigned_abs();
    settings.snapshot_after = (interval_ms > 0).then(|| Duration::from_millis(interval_ms));
    settings.rules = Rules {
        num_partitions: config.number(keys::NUM_PARTITIONS) as i32,
        default_replication_factor: config.number(keys::DEFAULT_REPLICATION_FACTOR) as i16,
        request_partitions_max: config.number(keys::REQUEST_PARTITIONS_MAX) as i32,
        broker_configs: keys::definitions(),
        broker_values: Arc::new(broker_values),
        ..hooks
    };
    settings
}

/// The keys of the file for components that need no secret. An unknown key may be a misspelt one.
fn without_secrets(config: &Config) -> impl Iterator<Item = (&str, &str)> {
    let is_open = |(name, _): &(&str, &str)| keys::find(name).is_some_and(|key| !key.def.sensitive);
    config.static_pairs().filter(is_open)
}

/// Where the metadata quorum is, and where this node is in it.
fn quorum(config: &Config, bound: &[BoundListener], settings: &mut Settings) {
    let endpoint = |l: &Listener| Endpoint {
        name: Str::from(l.name.as_str()),
        host: Str::from(l.host.as_str()),
        port: match l.port {
            0 => bound
                .iter()
                .find(|b| b.name == l.name)
                .map_or(0, |b| b.address.port()),
            port => port,
        },
    };
    let advertised = config.advertised_controller_listeners.iter();
    settings.endpoints = advertised.map(endpoint).collect();
    let listener = Str::from(config.listener_of_controllers());
    settings.endpoints.sort_by_key(|own| own.name != listener);
    settings.listener = listener;
    let timeout_ms = |key: Key<i64>| config.number(key).max(QUORUM_TIMEOUT_MS_MIN);
    settings.election_timeout_ms = timeout_ms(keys::CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS);
    settings.fetch_timeout_ms = timeout_ms(keys::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS);
    settings.auto_join = config.flag(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE);
    let bootstrap = config.bootstrap_controllers.iter();
    settings.bootstrap = bootstrap
        .map(|(host, port)| HostPort {
            host: Str::from(host.as_str()),
            port: *port,
        })
        .collect();
    let is_alone = config.voters.iter().all(|voter| voter.id == config.node_id);
    // A lone node is the only voter, whatever address it gives itself.
    if !is_alone || (config.voters.is_empty() && !settings.bootstrap.is_empty()) {
        let voter = |voter: &crate::config::Voter| Voter {
            id: voter.id,
            host: Str::from(voter.host.as_str()),
            port: voter.port,
        };
        settings.voters = config.voters.iter().map(voter).collect();
    }
    if config.bootstraps_from_itself() {
        settings.bootstrap.clear();
    }
}

pub(super) fn replicas(config: &Config) -> ReplicaConfig {
    let mut replica = ReplicaConfig::new(config.node_id, config.log_dirs.clone());
    let durability = config
        .text(keys::LOG_ACK_DURABILITY)
        .and_then(|text| text.parse().ok());
    replica.durability = durability.unwrap_or(Durability::Disk);
    replica.retention_check_ms = config.number(keys::LOG_RETENTION_CHECK_INTERVAL_MS) as u64;
    replica.checkpoint_ms = config
        .number(keys::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS)
        .max(1000) as u64;
    let threads = keys::NUM_RECOVERY_THREADS_PER_DATA_DIR;
    if config.is_set(threads.name()) {
        replica.recovery_threads = config.number(threads) as usize * config.log_dirs.len();
    }
    replica.cleaner = CleanerConfig {
        enabled: config.flag(keys::LOG_CLEANER_ENABLE),
        backoff_ms: config.number(keys::LOG_CLEANER_BACKOFF_MS).max(1) as u64,
        map_bytes: usize::try_from(buffer_bytes(config, keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE))
            .unwrap_or(usize::MAX),
        bytes_per_second: config
            .text(keys::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND)
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or(f64::MAX),
    };
    replica.replica_lag_max =
        Duration::from_millis(config.number(keys::REPLICA_LAG_TIME_MAX_MS).max(1) as u64);
    replica.recovery_wait = broker_session(config);
    replica.selects_by_rack = config
        .text(keys::REPLICA_SELECTOR_CLASS)
        .is_some_and(|class| class.ends_with("RackAwareReplicaSelector"));
    replica.stall_offline_after =
        Duration::from_millis(config.number(keys::LOG_DIR_STALL_TIMEOUT_MS).max(1) as u64);
    replica.broker_values = without_secrets(config)
        .map(|(k, v)| (Str::from(k), Str::from(v.trim())))
        .collect();
    replica
}

pub(super) fn groups(config: &Config) -> GroupConfig {
    let int = |key: Key<i64>| config.number(key) as i32;
    let replication_factor = keys::OFFSETS_TOPIC_REPLICATION_FACTOR;
    GroupConfig {
        offsets_topic_partitions: int(keys::OFFSETS_TOPIC_NUM_PARTITIONS),
        // Below 1: the creator of internal topics chooses.
        offsets_topic_replication_factor: match config.is_set(replication_factor.name()) {
            true => int(replication_factor) as i16,
            false => -1,
        },
        offsets_topic_segment_bytes: int(keys::OFFSETS_TOPIC_SEGMENT_BYTES),
        commit_timeout_ms: config
            .number(keys::OFFSETS_COMMIT_TIMEOUT_MS)
            .unsigned_abs(),
        offsets_retention_ms: config
            .number(keys::OFFSETS_RETENTION_MINUTES)
            .saturating_mul(60_000),
        offsets_retention_check_ms: config.number(keys::OFFSETS_RETENTION_CHECK_INTERVAL_MS),
        offset_metadata_bytes_max: config.number(keys::OFFSET_METADATA_MAX_BYTES).max(0) as usize,
        session_timeout_ms_min: int(keys::GROUP_MIN_SESSION_TIMEOUT_MS),
        session_timeout_ms_max: int(keys::GROUP_MAX_SESSION_TIMEOUT_MS),
        initial_rebalance_delay_ms: int(keys::GROUP_INITIAL_REBALANCE_DELAY_MS),
        members_max: int(keys::GROUP_MAX_SIZE).max(1) as usize,
        id_bytes_max: int(keys::GROUP_MAX_ID_BYTES).max(1) as usize,
        protocols_max: int(keys::GROUP_MAX_PROTOCOLS).max(1) as usize,
        group_bytes_max: int(keys::GROUP_MAX_BYTES).max(1) as usize,
        rebalance_timeout_ms_max: int(keys::GROUP_MAX_REBALANCE_TIMEOUT_MS),
        defaults: config.group_defaults.clone(),
    }
}

/// Who gets how many of the descriptors of this process.
pub(super) fn shares(config: &Config) -> DescriptorShares {
    DescriptorShares::of_process(u64::try_from(config.number(keys::LOG_OPEN_FILES_MAX)).ok())
}

/// Caps on connections as the file and the image have them.
pub(crate) fn caps(config: &Config, image: &Image) -> ConnectionCaps {
    let cap = |key: Key<i64>| usize::try_from(live::number(config, image, key)).unwrap_or(0);
    let overrides = live::text(config, image, keys::MAX_CONNECTIONS_PER_IP_OVERRIDES);
    let overrides = overrides.unwrap_or_default();
    let overrides = overrides.split(',').filter_map(|item| {
        let (host, number) = item.trim().rsplit_once(':')?;
        Some((host.parse().ok()?, number.trim().parse().ok()?))
    });
    let of_listener = |listener: &Listener| {
        let own = |key| live::number_of_listener(config, image, listener, key);
        let peers = if config.controller_listeners.contains(listener) {
            Peers::Controllers
        } else if config.is_for_brokers_only(&listener.name) {
            Peers::Brokers
        } else {
            Peers::Clients
        };
        let caps = ListenerCaps {
            open: own(keys::MAX_CONNECTIONS).map(|cap| cap as usize),
            per_second: own(keys::MAX_CONNECTION_CREATION_RATE).map(|cap| cap as u32),
            peers,
        };
        (listener.name.clone(), caps)
    };
    let listeners = config.listeners.iter().chain(&config.controller_listeners);
    let shares = shares(config);
    ConnectionCaps {
        per_second: cap(keys::MAX_CONNECTION_CREATION_RATE) as u32,
        listeners: listeners.map(of_listener).collect(),
        total: cap(keys::MAX_CONNECTIONS).min(shares.connections),
        descriptors: shares.connections,
        reserved_descriptors: shares.kept_back / 2,
        per_ip: cap(keys::MAX_CONNECTIONS_PER_IP),
        overrides: overrides.collect(),
    }
}

/// The client quotas of `image`, without any usage.
pub(super) fn quotas(config: &Config, image: &Image) -> Quotas {
    let windows = |count: Key<i64>, seconds: Key<i64>| Windows {
        count: config.number(count) as u32,
        size: Duration::from_secs(config.number(seconds).unsigned_abs()),
    };
    let quotas = Quotas::new(
        windows(keys::QUOTA_WINDOW_NUM, keys::QUOTA_WINDOW_SIZE_SECONDS),
        windows(
            keys::CONTROLLER_QUOTA_WINDOW_NUM,
            keys::CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS,
        ),
    );
    quotas.follow(image, true, enforces_copied_quotas(config, image));
    quotas
}

/// `mirror.quotas.enforce` as the file and the image have it.
pub(crate) fn enforces_copied_quotas(config: &Config, image: &Image) -> bool {
    live::flag(config, image, keys::MIRROR_QUOTAS_ENFORCE)
}

pub(super) fn read_limits(config: &Config) -> ReadLimits {
    let idle = config.number(keys::CONNECTIONS_MAX_IDLE_MS);
    ReadLimits {
        frame_bytes_max: config.number(keys::SOCKET_REQUEST_MAX_BYTES) as usize,
        // Kafka reads a negative or absent limit as "never"; a year is that.
        idle: if idle > 0 {
            Duration::from_millis(idle as u64)
        } else {
            Duration::from_secs(365 * 86_400)
        },
        frame_time_max: Duration::from_millis(config.number(keys::SOCKET_FRAME_TIMEOUT_MS) as u64),
    }
}

/// The size of a buffer, at least 1 MiB. Its default is capped at an eighth of the memory.
fn buffer_bytes(config: &Config, key: Key<i64>) -> u64 {
    let bytes = config.number(key).max(1 << 20) as u64;
    let cap = memory_limit::part(8).filter(|_| !config.is_set(key.name()));
    cap.map_or(bytes, |cap| bytes.min(cap))
}

/// Logs the memory limit and the budgets that result from it.
pub(super) fn log_memory(config: &Config) {
    let (requests, responses) = budgets(config);
    tracing::info!(
        limit = memory_limit::bytes(),
        requests = requests.limit_bytes(),
        responses = responses.limit_bytes(),
        decompression = buffer_bytes(config, keys::DECOMPRESSION_MEMORY_BYTES),
        cleaner = buffer_bytes(config, keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE),
        "memory budgets in bytes"
    );
}

/// The budgets of requests and of answers.
pub(super) fn budgets(config: &Config) -> (ByteBudget, ByteBudget) {
    let percent = |key: Key<i64>| config.number(key).clamp(1, 100) as u64;
    let shares = Shares {
        connection_percent: percent(keys::QUEUED_MAX_PERCENT_PER_CONNECTION),
        address_percent: percent(keys::QUEUED_MAX_PERCENT_PER_IP),
    };
    let budget = |key: Key<i64>, memory_divisor: u64| {
        let bytes = u64::try_from(config.number(key)).ok();
        let bytes = bytes.filter(|bytes| *bytes > 0);
        let default = || memory_limit::part(memory_divisor).unwrap_or(BUDGET_BYTES_FALLBACK);
        ByteBudget::new(bytes.unwrap_or_else(default), shares)
    };
    (
        budget(keys::QUEUED_MAX_REQUEST_BYTES, 4),
        budget(keys::QUEUED_MAX_RESPONSE_BYTES, 8),
    )
}

pub(super) fn sessions(config: &Config) -> SessionLimits {
    let limit = |key: Key<i64>| usize::try_from(config.number(key)).unwrap_or(0);
    SessionLimits {
        sessions: limit(keys::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS),
        partitions_per_session: limit(keys::FETCH_SESSION_MAX_PARTITIONS),
        partitions: limit(keys::FETCH_SESSIONS_MAX_PARTITIONS),
    }
}

pub(super) fn decompression(config: &Config) -> Decompression {
    let threads = config.number(keys::DECOMPRESSION_THREADS);
    Decompression::new(DecompressionLimits {
        threads: usize::try_from(threads).unwrap_or(0),
        memory_bytes: buffer_bytes(config, keys::DECOMPRESSION_MEMORY_BYTES),
    })
}

/// Sizes of the socket buffers that were set by hand; any other is left to the system, whose tuning
/// is better on long paths.
pub(super) fn socket_options(config: &Config) -> SocketOptions {
    let bytes = |key: Key<i64>| {
        let set = config.is_set(key.name()).then(|| config.number(key))?;
        usize::try_from(set).ok().filter(|bytes| *bytes > 0)
    };
    SocketOptions {
        send_buffer: bytes(keys::SOCKET_SEND_BUFFER_BYTES),
        receive_buffer: bytes(keys::SOCKET_RECEIVE_BUFFER_BYTES),
    }
}
