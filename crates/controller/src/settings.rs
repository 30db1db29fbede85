//! What the controller is started with.

use std::path::PathBuf;
use std::time::Duration;

use tarn_client::HostPort;
use tarn_raft::Voters;
use tarn_security::ClientSecurity;
use tarn_types::{NodeId, defaults};
use tarn_wire::{Str, Uuid};

use crate::Rules;

/// Where a controller is reached, as it tells others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Listener name.
    pub name: Str,
    /// Host.
    pub host: Str,
    /// Port.
    pub port: u16,
}

/// One voter of the metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Its node id.
    pub id: NodeId,
    /// Host of its controller listener; empty for the only voter, whom nobody has to reach.
    pub host: Str,
    /// Port of its controller listener.
    pub port: u16,
}

impl Voter {
    pub(crate) fn address(&self) -> HostPort {
        HostPort {
            host: self.host.clone(),
            port: self.port,
        }
    }
}

/// How preferred leaders get their partitions back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rebalance {
    /// auto.leader.rebalance.enable.
    pub enabled: bool,
    /// leader.imbalance.check.interval.seconds.
    pub interval: Duration,
    /// leader.imbalance.per.broker.percentage.
    pub percentage: i64,
}

impl Default for Rebalance {
    fn default() -> Self {
        Self {
            enabled: defaults::AUTO_LEADER_REBALANCE_ENABLE,
            interval: Duration::from_secs(defaults::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS),
            percentage: 10,
        }
    }
}

/// Settings of one controller.
#[derive(Clone)]
pub struct Settings {
    /// node.id.
    pub node_id: i32,
    /// Whether process.roles has `controller`: this node can be a voter then, else it observes.
    pub is_controller: bool,
    /// Whether process.roles has `broker`.
    pub is_broker: bool,
    /// controller.quorum.voters; they count until the metadata log names the voters.
    pub voters: Vec<Voter>,
    /// controller.quorum.bootstrap.servers: whom a node asks for the leader that knows no voter.
    pub bootstrap: Vec<HostPort>,
    /// controller.quorum.auto.join.enable: a controller that follows becomes a voter by itself.
    pub auto_join: bool,
    /// controller.quorum.election.timeout.ms.
    pub election_timeout_ms: i64,
    /// controller.quorum.fetch.timeout.ms.
    pub fetch_timeout_ms: i64,
    /// How long a caller waits for a decision while the quorum has no leader that can make it.
    pub decision_timeout_ms: i64,
    /// broker.session.timeout.ms.
    pub broker_session_timeout: Duration,
    /// When leaderships go back to the preferred leaders.
    pub rebalance: Rebalance,
    /// Cluster id, checked against registrations.
    pub cluster_id: Str,
    /// metadata.log.dir: `__cluster_metadata-0` is created in it. It must be formatted and locked
    /// by the caller.
    pub metadata_dir: PathBuf,
    /// Id of that directory.
    pub directory_id: Uuid,
    /// Ids of the directories for partitions, which are locked by the caller too.
    pub partition_dirs: Vec<Uuid>,
    /// Where this controller is reached; the first is the one that controllers use.
    pub endpoints: Vec<Endpoint>,
    /// The listener on which a node without `endpoints` reaches controllers.
    pub listener: Str,
    /// How connections to controllers are secured.
    pub security: ClientSecurity,
    /// metadata.log.segment.bytes.
    pub segment_bytes: u32,
    /// metadata.log.max.record.bytes.between.snapshots.
    pub snapshot_after_bytes: u64,
    /// A snapshot is also taken after this many records.
    pub snapshot_after_records: u64,
    /// metadata.log.max.snapshot.interval.ms; `None` disables it.
    pub snapshot_after: Option<Duration>,
    /// Feature levels written at the very first start, beside metadata.version.
    pub bootstrap_features: Vec<(Str, i16)>,
    /// What decisions are made by.
    pub rules: Rules,
}

impl Settings {
    /// Defaults for a quorum of one.
    pub fn single(
        node_id: i32,
        cluster_id: impl Into<Str>,
        metadata_dir: impl Into<PathBuf>,
    ) -> Self {
        Self {
            node_id,
            is_controller: true,
            is_broker: true,
            voters: vec![Voter {
                id: NodeId(node_id),
                host: Str::default(),
                port: 0,
            }],
            bootstrap: Vec::new(),
            auto_join: false,
            election_timeout_ms: defaults::CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS,
            fetch_timeout_ms: defaults::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS,
            decision_timeout_ms: 20_000,
            broker_session_timeout: Duration::from_millis(defaults::BROKER_SESSION_TIMEOUT_MS),
            rebalance: Rebalance::default(),
            cluster_id: cluster_id.into(),
            metadata_dir: metadata_dir.into(),
            directory_id: Uuid::ZERO,
            partition_dirs: Vec::new(),
            endpoints: Vec::new(),
            listener: Str::default(),
            security: ClientSecurity::default(),
            segment_bytes: 64 << 20,
            snapshot_after_bytes: defaults::METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS,
            snapshot_after_records: 200_000,
            snapshot_after: None,
            bootstrap_features: tarn_metadata::NEW_CLUSTER_FEATURES
                .map(|(name, level)| (Str::from_static(name), level))
                .into(),
            rules: Rules::default(),
        }
    }

    /// This node.
    pub(crate) fn me(&self) -> NodeId {
        NodeId(self.node_id)
    }

    /// The voters of the configuration; they hold until the log names others.
    pub(crate) fn configured_voters(&self) -> Voters {
        match self.voters.is_empty() {
            true => Voters::default(),
            false => Voters::Static(self.voters.iter().map(|voter| voter.id).collect()),
        }
    }

    /// Where this controller is reached by the others: as `controller.quorum.voters` says while
    /// that names the voters, and then as the log does.
    pub(crate) fn own_address(&self, voters: &Voters) -> Option<HostPort> {
        let configured = self.voters.len() > 1 && !voters.is_dynamic();
        let mut named = self.voters.iter().filter(|_| configured);
        let named = named.find(|voter| voter.id == self.me() && voter.port > 0);
        let named = named.map(|voter| (&voter.host, voter.port));
        let own = self.endpoints.first().map(|own| (&own.host, own.port));
        named.or(own).map(|(host, port)| HostPort {
            host: host.clone(),
            port,
        })
    }

    /// Whether nodes that have no vote follow the metadata too, where the configuration names the
    /// voters. A lone node with both roles has all that the cluster has.
    pub(crate) fn has_observers(&self) -> bool {
        self.voters.len() > 1 || !self.is_broker
    }

    /// Whether the configuration has anybody else in the cluster.
    pub(crate) fn has_peers(&self) -> bool {
        self.has_observers() || !self.is_controller
    }

    /// How long a caller waits for a decision.
    pub(crate) fn decision_timeout(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.decision_timeout_ms).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The line stays in the file when `kraft.version` becomes 1, and the node may move later.
    #[test]
    fn an_address_in_the_file_counts_only_while_the_file_names_the_voters() {
        let mut settings = Settings::single(1, "c", "d");
        let voter = |id, host: &str| Voter {
            id: NodeId(id),
            host: Str::from(host),
            port: 9093,
        };
        settings.voters = vec![voter(1, "old"), voter(2, "other")];
        settings.endpoints = vec![Endpoint {
            name: Str::from("CONTROLLER"),
            host: Str::from("new"),
            port: 9093,
        }];
        let host = |voters: &Voters| settings.own_address(voters).unwrap().host;
        assert_eq!(host(&settings.configured_voters()).as_str(), "old");
        assert_eq!(host(&Voters::default()).as_str(), "new");
    }
}
