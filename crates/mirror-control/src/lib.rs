//! The control plane of mirroring: the controller's decisions ([`commands`]), the fenced store of
//! actual states ([`store`]), the life cycle of each partition that this broker leads
//! ([`lifecycle`], [`stop`], [`cuts`]), the refresh of each mirror from its source ([`refresh`]),
//! and [`describe`]. The recovery layer takes part through [`lifecycle::LifeCycleHooks`].
//!
//! Invariants (docs/development/invariants.md):
//!
//! * M-2 nothing but the mirror appends to a partition whose actual state is not STOPPED;
//! * M-3 STOPPED is final: nothing that happens at a source makes a stopped topic read-only again;
//! * M-5 the desired state (metadata records) and the stored state (`__mirror_state` records) are
//!   apart, and are compared again and again;
//! * M-6 a source that is down stops no failover and no other mirror;
//! * M-9 STOPPED is stored only for a log without open transactions, of which everything is on
//!   disk.

pub mod access;
pub mod broker;
pub mod commands;
pub mod cuts;
pub mod describe;
pub mod durable;
pub mod epochs;
pub mod error;
pub mod history;
pub mod idleness;
pub mod lifecycle;
pub mod placement;
pub mod refresh;
pub mod replicas;
pub mod revision;
pub mod standby;
pub mod stop;
pub mod store;
