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
pub mod stock_clients;

// Mirrors, alone or beside MirrorMaker 2.
pub mod append_cost;
pub mod archive;
pub mod archive_cost;
pub mod commands;
pub mod consistent_failover;
pub mod mirror_bystander;
pub mod mirror_copy;
pub mod mirror_failover;
pub mod partitions;
pub mod standby;
pub mod traffic;
pub mod untuned;

/// The scenarios of docs/performance.md, the most important first.
pub const ALL: &[&dyn Scenario] = &[
    &standby::Variant::OneReplica,
    &standby::Variant::ThreeReplicas,
    &standby::Variant::Wan,
    &traffic::Traffic,
    &partitions::Partitions,
    &append_cost::AppendCost,
    &keyed_produce::Variant::Plain,
    &keyed_produce::Variant::BothSync,
    &keyed_produce::Variant::SlowSync,
    &applications::Applications,
    &stock_clients::StockClients,
    &coordination::Coordination::Defaults,
    &coordination::Coordination::BothSync,
    &mirror_bystander::MirrorBystander,
    &mirror_copy::MirrorCopy,
    &mirror_failover::Failover,
    &consistent_failover::ConsistentFailover,
    &archive::Archive,
    &archive_cost::ArchiveCost,
    &commands::Commands,
    &untuned::Untuned,
];
