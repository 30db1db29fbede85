//! What the plan of a failback reads from both clusters. Changes nothing.

pub(crate) mod boundary;
pub(crate) mod dating;
pub(crate) mod outcomes;
pub(crate) mod partitions;
pub(crate) mod pending;
pub(crate) mod readers;
pub(crate) mod standby;
pub(crate) mod state;
pub(crate) mod translation;
pub(crate) mod unmirrored;
