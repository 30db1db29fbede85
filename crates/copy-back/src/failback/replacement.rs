//! What only `--delete-lost-records` needs. It replaces logs on Kafka.

pub(crate) mod deletion;
pub(crate) mod replace;
pub(crate) mod replaced;
pub(crate) mod rewinds;
pub(crate) mod usage;
