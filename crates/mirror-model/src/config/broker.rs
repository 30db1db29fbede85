//! What this broker is and how it mirrors: the broker-wide settings (docs/configuration.md),
//! filled by the server, which owns their keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::group_config::GroupDefaults;
use tarn_security::{ClientSecurity, RemoteRules};
use tarn_types::{NodeId, defaults};
use tarn_wire::Str;

use crate::standby::StandbyListener;
use crate::transition::RetryPolicy;

/// What this broker is, and how it mirrors.
#[derive(Clone, Debug)]
pub struct BrokerSettings {
    /// This broker.
    pub broker_id: NodeId,
    /// This cluster.
    pub cluster_id: Str,
    /// `inter.broker.listener.name`: where the other brokers are asked for the states that they
    /// coordinate. `None` = on the first listener that they have.
    pub inter_broker_listener: Option<Str>,
    /// How connections to that listener are secured.
    pub inter_broker_security: ClientSecurity,
    /// The listeners with `standby.mirror`.
    pub standby_listeners: Vec<StandbyListener>,
    /// `request.timeout.ms` of the broker.
    pub request_timeout: Duration,
    /// The files, variables and token endpoints that a mirror may name.
    pub remote_rules: Arc<RemoteRules>,
    /// `mirror.source.allowed.addresses`.
    pub allowed_addresses: Vec<String>,
    /// `tarn <version>`: told to tools in ListMirrors.
    pub product: Str,
    /// Whether this broker checks rights.
    pub has_authorizer: bool,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// The limits of group configs, and the enabled group protocols.
    pub group_defaults: GroupDefaults,
    /// `mirror.enable`.
    pub enabled: bool,
    /// `mirror.state.topic.num.partitions`.
    pub state_topic_partitions: i32,
    /// `mirror.state.topic.replication.factor`.
    pub state_topic_replication_factor: Option<i16>,
    /// `mirror.num.replica.fetchers`, if it is set.
    pub fetchers: Option<i32>,
    /// `mirror.metadata.refresh.interval.ms`.
    pub refresh_interval_ms: i64,
    /// The three `mirror.failed.retry.*`.
    pub retry: RetryPolicy,
    /// `mirror.wire.dialect.callers.max`: callers whose proven revision is remembered.
    pub callers_max: usize,
    /// `mirror.describe.configs.sensitive.values`.
    pub show_sensitive: bool,
    /// Values of mirror-level keys in server.properties: defaults for every mirror (canonical key →
    /// value). Only keys that were set.
    pub defaults: BTreeMap<String, String>,
}

impl BrokerSettings {
    /// Defaults for this broker.
    pub fn new(broker_id: NodeId, cluster_id: Str) -> BrokerSettings {
        BrokerSettings {
            broker_id,
            cluster_id,
            inter_broker_listener: None,
            inter_broker_security: ClientSecurity::default(),
            standby_listeners: Vec::new(),
            request_timeout: Duration::from_millis(defaults::REQUEST_TIMEOUT_MS),
            remote_rules: Arc::default(),
            allowed_addresses: Vec::new(),
            product: Str::from(concat!("tarn ", env!("CARGO_PKG_VERSION"))),
            has_authorizer: true,
            allows_without_acl: false,
            group_defaults: GroupDefaults::default(),
            enabled: true,
            state_topic_partitions: defaults::MIRROR_STATE_TOPIC_NUM_PARTITIONS,
            state_topic_replication_factor: None,
            fetchers: None,
            refresh_interval_ms: defaults::MIRROR_METADATA_REFRESH_INTERVAL_MS,
            retry: RetryPolicy::default(),
            callers_max: defaults::MIRROR_WIRE_DIALECT_CALLERS_MAX,
            show_sensitive: false,
            defaults: BTreeMap::new(),
        }
    }
}
