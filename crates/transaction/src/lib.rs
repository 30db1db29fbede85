//! The transaction coordinator (KIP-98, KIP-360, KIP-890), with its state in `__transaction_state`
//! in Kafka's record formats.
//!
//! `state` is the pure state machine of one transactional id. `shard` binds it to the coordinator
//! runtime, and `markers` finishes the transactions that it has decided. `verify` and
//! `write_markers` are the side of a partition leader. `adopt` takes over the transactions of a
//! mirror's source at a failover, and `moved` its running producers.
//!
//! Invariants (docs/development/invariants.md):
//! * T-1 a decision is replicated before a client or a partition learns of it, and never changes.
//! * T-2 a transaction completes only when every partition has its marker, or no longer takes one.
//!   The next transaction of the id cannot begin before that.
//! * T-3 a partition accepts a transactional batch only for a transaction that will send it a
//!   marker.
//! * T-4 a producer that a mirror's source has fenced never fences its successor.
//! * T-5 a commit that is repeated after a switchover succeeds only for a copied transaction.

mod admin;
mod adopt;
mod config;
mod coordinator;
mod markers;
mod moved;
mod producer_api;
mod records;
mod shard;
mod state;
mod verify;
mod write_markers;

pub use config::TransactionConfig;
pub use coordinator::{DISABLED, TransactionCoordinator, TransactionParts};
pub use producer_api::{BROKER_VERSIONS_FROM, topic_results};
pub use shard::TransactionStats;
pub use state::FinalCommit;
pub use verify::Verification;
pub use write_markers::marker_results;
