//! The `client` crate: an async Kafka client for machines.
//!
//! It talks to the source cluster of a mirror, between brokers, and for the command line. It owns
//! connections, version negotiation, correlation of answers, time limits, and the knowledge of
//! which broker is where. It knows no topics of ours, writes no files and keeps no data: record
//! batches of a streamed Fetch go to the caller piece by piece.
//!
//! Invariants:
//! * every wait ends: connecting, writing, the first byte and every further byte of an answer have
//!   a limit;
//! * nothing from the wire is trusted with memory: an answer beyond its limit closes the connection
//!   before it is read;
//! * every task belongs to a handle and ends with it.

mod address;
mod backoff;
mod cluster;
mod connect;
mod connection;
mod drained;
mod error;
mod handle;
mod inbound;
mod leaders;
mod lookup;
pub mod operations;
mod race;
mod rate_limiter;
mod reader;
mod versions;

pub use address::{HostPort, Peer};
pub use backoff::Backoff;
pub use cluster::contact::{ContactCheck, ControllerContact};
pub use cluster::{BrokerNode, Cluster, ClusterOptions, ClusterView, MetadataTopics};
pub use connect::refuses;
pub use connection::{Connection, ConnectionOptions};
pub use drained::{EndError, PartitionEnd, PartitionEnds, Undrained};
pub use error::{ClientError, ConnectFault, FOREIGN_TEXT_BYTES_MAX, text_cut};
pub use handle::Handle;
pub use leaders::LeaderView;
pub use lookup::CoordinatorKind;
pub use operations::{
    Bound, Commit, FETCH_VERSIONS, FetchOptions, FetchResult, Fetched, LocalStarts, PartitionError,
    PartitionKey, PerPartition, REMOTE_READS_MAX, Read, Retention, fetch_request,
};
pub use rate_limiter::RateLimiter;
pub use reader::{
    FetchSize, IsolationLevel, Leader, LogReader, REMOTE_READ_WAIT_MS, ReadError, ReadOutcome,
    THROTTLE_MS_MAX,
};
pub use tarn_security::ClientSecurity;
pub use versions::Versions;

/// What calls of this crate give.
pub type Result<T> = std::result::Result<T, ClientError>;
