//! The partition log: segments, indexes, leader epochs, producer state, recovery, retention, and
//! the log directory that holds them, in Kafka's own file formats.
//!
//! Three layers, each knowing only the one below: `Segment` (one `.log` and its indexes),
//! [`PartitionLog`] (an ordered list of segments, shared with readers as a snapshot; offsets,
//! epochs, producers, transactions, limits), [`LogDir`] (lock file, checkpoints, clean-shutdown
//! marker). [`Syncer`] is the group commit beside them, through a write-ahead journal.
//!
//! What it may touch: files under the log directory, nothing else. No network, no async runtime,
//! no clock except to date what is archived (time comes in as `now_ms`, epoch milliseconds); only
//! [`Syncer`], the watchdog of the disks (`stall`) and the thread that closes files (`open_files`)
//! are threads. Every call may block on disk.
//!
//! Invariants (docs/development/invariants.md):
//! * L-1 the log end offset only moves forward, except by truncation; it moves by whole, checked
//!   batches only.
//! * L-2 readers never take the writer lock: they take a snapshot of the segment list and of the
//!   log end.
//! * L-3 a file never holds bytes past the log end when the writer lock is free, except those of a
//!   live [`MirrorAppend`].
//! * L-4 a failed write (other than for want of space, descriptors or memory) or a failed fsync
//!   takes the whole directory offline, for good; so does a call that does not come back for the
//!   configured time.
//! * L-5 every offset below `recovery_point()` was fdatasync'ed.
//! * L-6 log start offset ≤ high watermark ≤ log end offset.
//! * L-7 the leader epochs of a log's batches never go back.
//! * L-8 no journal entry outlives a change of the bytes that it copies.
//! * L-9 a journal file is reused only after the checkpoint of its entries.

mod checkpoint;
mod cleaner;
mod config;
mod descriptors;
mod dir;
mod disk;
mod download;
mod epochs;
mod error;
mod file_io;
mod index;
mod invariant;
mod journal;
mod listing;
mod meta_properties;
mod mirror;
mod names;
mod partition_log;
mod partition_metadata;
pub mod private;
mod producers;
mod rate;
mod remote;
mod removals;
mod reserve;
mod rewrite;
mod roll;
mod scan;
mod segment;
mod segment_checkpoint;
mod sync;
#[cfg(test)]
mod tests;
mod txn_index;
mod types;
mod write_buffer;

pub use cleaner::TombstoneHold;
pub use config::{LocalRetention, LogConfig, OpenOptions, TimestampType};
pub use descriptors::{DescriptorShares, is_shortage, raise_descriptor_limit};
pub use dir::{LogDir, PartitionDir, take_lock};
pub use disk::open_files::{open_files, set_open_files_max};
pub use disk::stall::{OFFLINE_AFTER, Responsiveness, WaitPermit, WorkerGroup};
pub use disk::state::{DirCounters, LogDirState};
pub use download::Download;
pub use error::{LogError, Rejection};
pub use invariant::{InvariantCheck, invariants_broken};
pub use listing::{ListedLog, list_logs};
pub use meta_properties::MetaProperties;
pub use mirror::{MirrorAppend, MirrorAppendInfo, MirrorBounds, WholeAppend};
pub use partition_log::offset_gap::gap_batch;
pub use partition_log::restore::RestoredLog;
pub use partition_log::snapshot::{SnapshotInfo, SnapshotOptions};
pub use partition_log::view::LogView;
pub use partition_log::{
    CheckedBatch, CleanOptions, CleanerPause, Damage, Generation, Marker, PartitionLog,
    Replacement, ScannedTransaction, ScrubStep, SegmentCheckpoints, TransactionScan, flush_all,
};
pub use partition_metadata::Integrity;
pub use remote::{RemoteLog, RemoteReader, TimestampBound};
pub use removals::{ArchiveFailure, LogKey, Removal, RemovalKind, Removals};
pub use sync::{AllSynced, SyncDone, SyncFailures, SyncPolicy, Syncer, Urgency};
pub use types::{
    AbortedTxn, ActiveProducer, AppendInfo, AppendOrigin, CleanOutcome, EpochEndOffset, EpochEntry,
    OpenTransaction, RemoteSlice, RetentionOutcome, RetentionRule, Slice, TailBytes,
    TimestampAndOffset,
};
