//! The partition leader's side of share groups (KIP-932): ShareFetch and ShareAcknowledge.
//!
//! `state` is the pure state machine of one share partition, and `partition` keeps it consistent
//! with the log and the share coordinator. Membership is in `tarn-group`, the stored state in
//! `tarn-share-state`, and authorization in the server.

mod acknowledgement;
mod fetch;
mod manager;
mod partition;
mod requests;
mod scan;
mod session;
mod state;
mod stats;
mod store;

pub use fetch::ShareFetch;
pub use manager::{Connection, ShareManager, ShareParts};
pub use requests::Caller;
pub use stats::ShareStats;
pub use store::TimestampSearch;

/// A topic ID and a partition index.
type PartitionKey = (tarn_wire::Uuid, i32);
