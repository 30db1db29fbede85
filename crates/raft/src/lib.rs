//! The KRaft core: elections and replication of the metadata log as a pure step function.
//!
//! Owns the decisions of KIP-595 (epochs, votes, pull-based replication, high watermark by
//! majority), of KIP-630 (snapshots), of KIP-996 (pre-vote), and of KIP-853 (voters are nodes with
//! their disks, and join and leave one at a time). Does not own the log's bytes, files, sockets,
//! clock or randomness: time arrives with every step, randomness is a seed, and everything that has
//! to happen comes out as an ordered list of [`Action`]s. One voter and three voters run the same
//! code.
//!
//! Invariants (docs/development/invariants.md), checked by the simulator in `tests/simulation`:
//! * R-1 at most one leader an epoch;
//! * R-2 the high watermark of a node never goes back;
//! * R-3 what is below any node's high watermark is the same on every node, for ever;
//! * R-4 the epoch of a node never falls;
//! * R-5 a leader holds everything that was committed before its epoch;
//! * R-6 a snapshot holds committed records only, under the offset and epoch of the last of them;
//! * R-7 a voter set differs from the one before by at most one voter, and only the newest of them
//!   may not be committed.

mod clock;
mod core;
mod election;
mod event;
mod history;
mod losses;
mod membership;
mod message;
mod replication;
mod role;
mod snapshots;
mod status;
mod transitions;
mod voters;

pub use core::{Core, Election, Settings};
pub use event::{Action, Event, SnapshotEpoch};
pub use history::{EpochHistory, LogEnd};
pub use membership::{VOTERS_MAX, VoterChange, VoterChangeError};
pub use message::{BatchSpan, DirectoryId, FetchOutcome, Message, RequestId};
pub use role::{Fetching, Role};
pub use status::{Status, VoterProgress};
pub use voters::{Endpoint, Voter, VoterHistory, Voters};

/// Why a core could not be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RaftError {
    /// The voter set is empty.
    #[error(
        "the quorum has no voters: set controller.quorum.bootstrap.servers or \
         controller.quorum.voters"
    )]
    NoVoters,
    /// The stored election state is older than the log.
    #[error(
        "the metadata log has epoch {log_epoch}, but the stored election state has epoch \
         {stored_epoch}: quorum-state is missing or was replaced by an old copy"
    )]
    EpochBehindLog {
        /// Newest epoch in the log.
        log_epoch: i32,
        /// Epoch of the stored election state.
        stored_epoch: i32,
    },
    /// The log was not replaced by an empty one at the end of the snapshot.
    #[error(
        "the metadata log ends at offset {} in epoch {}, before its snapshot, which ends at \
         offset {} in epoch {}: the log's records are older than the snapshot or were never \
         committed",
        log_end.offset, log_end.epoch, snapshot.offset, snapshot.epoch
    )]
    LogBehindSnapshot {
        /// End of the log.
        log_end: LogEnd,
        /// End of the newest snapshot.
        snapshot: LogEnd,
    },
    /// The log starts above what any snapshot holds.
    #[error(
        "the metadata log starts at offset {log_start}, but no usable snapshot covers the earlier \
         offsets: restore the .checkpoint file"
    )]
    SnapshotMissing {
        /// Where the log starts.
        log_start: i64,
    },
}
