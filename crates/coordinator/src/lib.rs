//! One runtime for every coordinator: an event loop per internal-topic partition this broker leads.
//!
//! A coordinator keeps its state in memory and its truth in a compacted internal topic
//! (`__consumer_offsets`, `__transaction_state`, `__mirror_state`). The [`Runtime`] owns everything
//! they share: loading, fencing, order, durability and timers. A coordinator brings a [`Shard`]:
//! the state of one partition with the rule how a record or a transaction marker changes it, and
//! pure decisions that read the shard and give records.
//!
//! Invariants:
//! * Order is decide → append → replay into the shard → (synced and below the high watermark) →
//!   reply. A reply, of a read too, never shows state that could still be lost.
//! * A shard is served only when the whole partition was replayed. A log that cannot be read drops
//!   what was read and starts again; until then the answer is "loading", never "nothing there". One
//!   record that the shard cannot take is skipped, and the log names it.
//! * Losing one partition drops the shard of that partition and no other.
//! * S-1: a shard serves one [`Leadership`]. It appends under the leader epoch of that leadership
//!   only, and one that was lost and regained loads again, also when that was never seen.
//! * The number of partitions comes from the topic in the metadata image, never from a local
//!   setting.
//! * Queues are bounded; every task belongs to the runtime and ends with it.

mod clock_steps;
mod error;
mod event_loop;
mod growth;
mod leadership;
mod peers;
mod runtime;
mod shard;
mod store;
mod topic;

#[cfg(test)]
mod tests;

pub use error::CoordinatorError;
pub use growth::{INTERNAL_REPLICAS, missing_replicas};
pub use leadership::Leadership;
pub use peers::fence::LateRequestFence;
pub use peers::network::NetworkPeers;
pub use peers::{PeerClient, PeerError, PeerRequest, PeerTransport};
pub use runtime::{Runtime, RuntimeConfig};
pub use shard::{CoordinatorRecord, LoadedMarker, LoadedRecord, Outcome, ReplayError, Shard};
pub use store::{Chunk, LedPartition, ReplicaStore, Store};
pub use topic::{InternalTopic, TopicCreator};
