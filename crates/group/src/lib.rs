//! The group coordinator: classic, consumer, streams and share groups and committed offsets, stored
//! in `__consumer_offsets` in Kafka's record formats.
//!
//! Each protocol is a pure state machine. The shard connects them to waiting requests, timers and
//! records on the coordinator runtime, and [`GroupCoordinator`] translates requests and responses.
//! The crate knows no sockets.
//!
//! Invariants:
//! * A reply goes out only when what it tells is durable.
//! * An offset is forgotten by a tombstone (delete, expiry, deleted topic) and by nothing else.
//! * An offset of a transaction is pending until its marker, in memory and after a reload.
//! * While a partition loads, the answer is "loading", in the shape of the request's version; never
//!   "no offsets".
//! * Offsets of mirror topics may be committed: the read-only rule is about records.

mod api;
mod classic;
mod config;
mod consumer;
mod coordinator;
mod group;
mod managed;
mod offsets;
mod re2;
mod records;
mod shard;
mod share;
mod stats;
mod streams;

pub use config::{GroupConfig, ZOOKEEPER_OFFSETS_VERSION};
pub use consumer::TopicAccess;
pub use coordinator::{AnswerBudget, GroupCoordinator, RequestContext};
pub use re2::{Alphabet, InvalidExpression, Re2};
pub use stats::{GroupStats, TypeStats};
pub use streams::StreamsHeartbeat;
