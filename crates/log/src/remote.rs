//! The part of a tiered log that is in a bucket, as far as the log needs to know it.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use crate::error::LogError;
use crate::types::{EpochEntry, Slice};

/// Reads remote batches from a local cache. No method waits for the network: each returns
/// [`LogError::RemotePending`] until what it needs has been downloaded.
pub trait RemoteReader: Debug + Send + Sync {
    /// The first batches that end in `offsets`: at least one, and otherwise at most `bytes_max`.
    fn read(&self, offsets: Range<i64>, bytes_max: u64) -> Result<Option<Slice>, LogError>;

    /// The offsets and the largest timestamp of each object with some of `offsets`.
    fn timestamps(&self, offsets: Range<i64>) -> Result<Vec<(Range<i64>, i64)>, LogError>;
}

/// No record below `end_offset` has a timestamp above `max_timestamp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampBound {
    /// An offset at which the local part begins, or will.
    pub end_offset: i64,
    /// Epoch ms.
    pub max_timestamp: i64,
}

/// What the metadata says of the uploaded batches of a log.
#[derive(Clone, Debug)]
pub struct RemoteLog {
    /// The offsets that are in the bucket. Some are on disk too.
    pub offsets: Range<i64>,
    /// Their leader epochs.
    pub epochs: Vec<EpochEntry>,
    /// Their size.
    pub bytes: u64,
    /// The result of [`crate::PartitionLog::timestamp_bounds`] at their upload, if it is known.
    pub timestamps: Vec<TimestampBound>,
    /// A backfill may still need the segments that leave the disk, so the archive must get them.
    pub awaits_backfill: bool,
    /// `None` if this broker has no bucket.
    pub reader: Option<Arc<dyn RemoteReader>>,
}

impl RemoteLog {
    /// An upper bound of the timestamps below `offset`.
    pub(crate) fn max_timestamp_below(&self, offset: i64) -> i64 {
        let mut bounds = self.timestamps.iter();
        let covering = bounds.find(|bound| bound.end_offset >= offset);
        covering.map_or(i64::MAX, |bound| bound.max_timestamp)
    }

    pub(crate) fn reader(&self) -> Result<&dyn RemoteReader, LogError> {
        self.reader.as_deref().ok_or_else(|| LogError::Remote {
            reason: "archive.url is not set on this broker".into(),
            is_corrupt: false,
        })
    }
}
