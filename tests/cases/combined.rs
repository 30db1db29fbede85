//! Cases that combine features: replication, mirroring, compaction, security and upgrades.

mod availability;
mod commands;
mod compaction;
mod failover;
mod files;
mod requests;
mod sequences;
mod sources;
pub(crate) mod upgrade;
