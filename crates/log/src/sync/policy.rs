//! How long appends may wait for their sync.

use std::time::Duration;

/// How soon a request needs a commit of the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// As soon as the disk is free.
    Immediate,
    /// It can wait for others, up to [`SyncPolicy::shared_commit_interval`].
    Shared,
}

/// When appends are synced that are not urgent.
#[derive(Debug, Clone, Copy)]
pub struct SyncPolicy {
    /// Sync a log once this many bytes are unsynced.
    pub dirty_bytes_max: u64,
    /// Sync a log this long after its first unsynced append, or when the disk is done with an
    /// earlier sync of many.
    pub dirty_age_max: Duration,
    /// The shortest time between two commits for [`Urgency::Shared`] alone. Each commit costs a
    /// sync and a whole block, however little it holds.
    pub shared_commit_interval: Duration,
}

impl Default for SyncPolicy {
    fn default() -> Self {
        SyncPolicy {
            dirty_bytes_max: 16 << 20,
            dirty_age_max: Duration::from_secs(1),
            shared_commit_interval: Duration::from_millis(4),
        }
    }
}
