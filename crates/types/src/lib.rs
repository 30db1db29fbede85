//! Types that several crates share: partitions by name and by id, leader epochs, node ids, time,
//! boxed futures, counters, the table of internal topics, Java's string hash, config defaults.
//!
//! A type belongs here when at least two crates pass it to each other and none of them owns its
//! meaning. No I/O but the time of day ([`now_ms`]). Not here: what goes over the wire
//! (`tarn_wire`), what a record batch holds (`tarn_records`).

mod counters;
pub mod defaults;
pub mod driven;
mod epoch;
mod future;
mod hash;
mod node;
pub mod pace;
mod partition;
pub mod synced_offset;
mod text;
mod time;
pub mod topics;

pub use counters::{Counter, DurationHistogram};
pub use epoch::LeaderEpoch;
pub use future::BoxFuture;
pub use hash::{java_string_hash, partition_for_key};
pub use node::NodeId;
pub use partition::{TopicIdPartition, TopicPartition};
pub use text::{escape_text, one_line};
pub use time::{Clock, TimeMs, now_ms, system_clock};
