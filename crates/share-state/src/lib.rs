//! The share coordinator (KIP-932): the delivery state of share partitions, stored in
//! `__share_group_state` in Kafka's record formats, and the client that reaches it on any broker.
//!
//! `state` and `batches` are the pure state of one share partition. `shard` binds it to the
//! coordinator runtime and keeps the log short. `api` gives the five state requests one shape,
//! which `coordinator` serves and `client` routes.

mod api;
mod batches;
mod client;
mod coordinator;
mod end_offsets;
mod lane;
mod planned;
mod records;
mod shard;
mod state;

#[cfg(test)]
mod tests;

pub use api::StateRequest;
pub use client::StateClient;
pub use coordinator::{DISABLED, ShareCoordinator};
pub use planned::planned_tag;
pub use shard::ShareStateStats;
