//! Partitions on this broker: leadership, who may append, what readers see, how long they wait, and
//! when an append counts as done.
//!
//! It may touch the log crate and the metadata image, and follows other brokers by the fetch
//! engine. It does not know the controller (the server hands images over, and takes changes of the
//! ISR there), requests of its own clients (the server translates), mirrors (it only keeps the
//! guard they set) nor groups.
//!
//! Invariants (docs/development/invariants.md):
//! * M-2 no local append while a mirror topic is not stopped; a partition of a mirror topic is
//!   read-only from its creation.
//! * L-7 the leader epochs of a log's batches never go back: a local append waits for an epoch
//!   above the mirrored ones.
//! * M-8 a mirrored batch with an epoch above the published one is not visible before the image
//!   shows that epoch.
//! * I-1 what a follower's Fetch says is on its disk; I-2 whoever may be elected has everything
//!   below the high watermark; I-3 a follower's log is a prefix of its leader's.
//! * The high watermark moves back only with a cut of the log. Every append, local or mirrored,
//!   wakes waiting fetches, at the latest when its request or response is complete.
//! * F-8 with durability `disk`, and with `mirror.visible.after=durable`, readers see nothing that
//!   is not on disk.
//! * A partition costs no task, no timer and no descriptor while it is idle. One broken log
//!   directory leaves the others alone.

mod acks;
mod background;
mod cleaning;
mod directories;
mod disk;
mod disk_work;
mod durability;
mod error;
mod fetch;
mod guard;
mod health;
mod hosted;
mod in_sync;
mod isr;
mod manager;
mod mirror_append;
mod mirror_hold;
mod offsets;
mod partition;
mod produced;
mod purgatory;
mod remote_read;
mod replication;
mod role;
mod scrub;
mod shared;
mod throttle;
mod tiering;
mod topic_config;
mod unused;
mod visibility;

pub use background::LogDirDescription;
pub use cleaning::CleanerConfig;
pub use directories::{Located, directory_id, locate, missing_directories};
pub use disk::SpareWorkers;
pub use durability::Durability;
pub use error::ReplicaError;
pub use fetch::{
    FetchData, FetchParams, FetchRead, FollowerReads, Isolation, Reader, ReplicaReader, fetch,
};
pub use guard::MirrorGuard;
pub use isr::{IsrError, IsrProposal, IsrWriter};
pub use manager::{Progress, ReplicaConfig, ReplicaManager, Revision};
pub use mirror_append::PartitionMirrorAppend;
pub use mirror_hold::MirrorHold;
pub use offsets::{
    EARLIEST_LOCAL_TIMESTAMP, EARLIEST_PENDING_UPLOAD_TIMESTAMP, EARLIEST_TIMESTAMP, EpochEnd,
    LATEST_TIERED_TIMESTAMP, LATEST_TIMESTAMP, ListedOffset, MAX_TIMESTAMP, must_look_up,
};
pub use partition::{
    ArchiveBaseline, Assignment, CommitWait, DeferredWakeup, FollowerStatus, Marker, NotCommitted,
    Partition, Producer, Replicas, VerificationGuard,
};
pub use remote_read::{ReadError, read_log};
pub use replication::{FollowerPolicy, ReplicationConfig};
pub use tarn_log::AppendOrigin;
pub use throttle::ThrottledReplicas;
pub use tiering::{RemoteStorage, Wake};
pub use topic_config::{BrokerValues, COMPACTS_BY_DEFAULT, TopicConfig};
