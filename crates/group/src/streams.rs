//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams topology.

mod assignment;
mod assignor;
mod describe;
mod endpoints;
mod group;
mod heartbeat;
mod layout;
mod records;
mod request;
mod tasks;
#[cfg(test)]
mod tests;
mod topology;

pub(crate) use group::StreamsGroup;
pub use heartbeat::StreamsHeartbeat;
pub(crate) use request::Heartbeat;
