//! The registry of scenarios. Each is one `pub mod` line and one line in the list below; what it
//! measures stands in its own file.

use crate::scenario::Scenario;

// Shared by scenarios.
mod broker;
mod cluster;
mod java_client;
mod running;
mod scale;

// Brokers beside Kafka.
pub mod applications;
pub mod coordination;
pub mod keyed_produce;
pub mod replica_catch_up;
pub mod stock_clients;

// Mirrors, alone or beside MirrorMaker 2 and an earlier release.
pub mod append_cost;
pub mod archive;
pub mod mirror_bystander;
pub mod mirror_compressed;
pub mod mirror_copy;
pub mod mirror_lag;
pub mod partitions;
pub mod scale_mirror;
pub mod size;
pub mod standby;
pub mod traffic;
pub mod untuned;
pub mod wan;

// The consistent failover and the failback to Kafka.
pub mod consistent_failover;
pub mod kafka_failback;

/// The scenarios of docs/performance.md, the most important first.
pub const ALL: &[&dyn Scenario] = &[
    &standby::Variant::Production,
    &standby::Variant::Loopback,
    &standby::Variant::Wan,
    &traffic::Traffic,
    &partitions::Partitions,
    &append_cost::AppendCost,
    &keyed_produce::Variant::Plain,
    &keyed_produce::Variant::Replicated,
    &keyed_produce::Variant::Tls,
    &keyed_produce::Variant::SlowSync,
    &applications::Applications,
    &stock_clients::StockClients,
    &coordination::Coordination,
    &scale_mirror::IdleMirror,
    &mirror_bystander::MirrorBystander,
    &replica_catch_up::ReplicaCatchUp,
    &mirror_copy::MirrorCopy,
    &scale_mirror::Failover,
    &consistent_failover::ConsistentFailover,
    &kafka_failback::KafkaFailback,
    &archive::Archive,
    &size::Size,
    &mirror_lag::MirrorLag,
    &mirror_compressed::MirrorCompressed,
    &untuned::Untuned,
    &wan::WanLink,
];
