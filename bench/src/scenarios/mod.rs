//! The registry of scenarios. Each is one `pub mod` line and one line in a list below; what it
//! measures stands in its own file.

use crate::scenario::Scenario;

mod running;

// The machine itself.
mod bare_requests;
pub mod machine_limits;

// Brokers: produce, consume, end to end, durability (P1–P8), Kafka's own tools (P13, P14).
mod broker;
pub mod broker_durability;
pub mod broker_latency;
pub mod broker_requests;
pub mod broker_throughput;
pub mod stock_clients;

// The Java producer with keys (K1–K4).
mod java_client;
pub mod keyed_produce;

// Transactions and groups (C1–C5).
pub mod coordination;
pub mod coordinator_memory;

// Three nodes: produce, catch-up, failover, mirror (R1–R6).
mod cluster;
pub mod cluster_failover;
pub mod cluster_mirror;
pub mod cluster_produce;
pub mod replica_catch_up;

// Scale, start, restart, idle, failover (P9–P12, X7, X11).
mod scale;
pub mod scale_mirror;
pub mod scale_partitions;
pub mod scale_restart;
pub mod scale_start;

// Mirrors beside MirrorMaker 2 and the previous release (X1–X6, X10, X12, X13).
pub mod mirror_bystander;
pub mod mirror_compressed;
pub mod mirror_copy;
pub mod mirror_fanin;
pub mod mirror_lag;
pub mod mirror_release;

// The consistent failover and the failback to Kafka (F1–F5).
pub mod consistent_failover;
pub mod kafka_failback;

// TLS at a broker and towards a source (S1–S4).
pub mod tls;

// Mirrors over a WAN link (X8).
pub mod wan;

/// The scenarios of docs/performance.md, the most important first.
const PUBLISHED: &[&dyn Scenario] = &[
    &keyed_produce::Variant::Plain,
    &keyed_produce::Variant::Replicated,
    &keyed_produce::Variant::Tls,
    &keyed_produce::Variant::SlowSync,
    &stock_clients::StockClients,
    &coordination::Coordination,
    &scale_mirror::IdleMirror,
    &mirror_bystander::MirrorBystander,
    &replica_catch_up::ReplicaCatchUp,
    &mirror_release::MirrorRelease,
    &mirror_copy::MirrorCopy,
    &scale_mirror::Failover,
    &consistent_failover::ConsistentFailover,
    &kafka_failback::KafkaFailback,
    &scale_start::Start,
];

const UNPUBLISHED: &[&dyn Scenario] = &[
    &mirror_lag::MirrorLag,
    &mirror_compressed::MirrorCompressed,
    &wan::WanLink,
    &scale_restart::Restart,
    &coordinator_memory::CoordinatorMemory,
    &machine_limits::MachineLimits,
    &broker_throughput::BrokerThroughput,
    &broker_requests::BrokerRequests,
    &broker_latency::BrokerLatency,
    &broker_durability::BrokerDurability,
    &cluster_produce::ClusterProduce,
    &cluster_failover::ClusterFailover,
    &cluster_mirror::ClusterMirror,
    &scale_partitions::Partitions,
    &mirror_fanin::MirrorFanIn,
    &tls::TlsBroker,
    &tls::TlsMirror,
];

/// Every scenario, in the order in which they run.
#[must_use]
pub fn all() -> Vec<&'static dyn Scenario> {
    [PUBLISHED, UNPUBLISHED].concat()
}

/// Whether docs/performance.md shows its results.
#[must_use]
pub fn is_published(scenario: &dyn Scenario) -> bool {
    PUBLISHED.iter().any(|it| it.name() == scenario.name())
}
