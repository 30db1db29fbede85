//! Keeps a reader from filling a broker's queue of reads from remote storage.
//!
//! From 4.2, Kafka starts one such read for each partition of a Fetch. It has room for 110 by
//! default, and rejects further ones, also those of other clients.

use super::{PartitionKey, PerPartition};
use crate::{Handle, Result};

/// The reads from remote storage that one reader has at a broker at a time.
pub const REMOTE_READS_MAX: usize = 16;

/// The offsets from which a broker has logs on its own disk.
#[derive(Debug, Default)]
pub struct LocalStarts(pub PerPartition<i64>);

impl LocalStarts {
    /// Lists them, unless the partitions are so few that all may be read at once.
    ///
    /// # Errors
    /// Any [`crate::ClientError`].
    pub async fn of_many(leader: &Handle, keys: &[PartitionKey]) -> Result<LocalStarts> {
        if keys.len() <= REMOTE_READS_MAX {
            return Ok(LocalStarts::default());
        }
        leader.local_starts(keys).await.map(LocalStarts)
    }

    /// The first local offset of a partition, if it was listed.
    pub fn get(&self, key: &PartitionKey) -> Option<i64> {
        self.0.get(key)?.as_ref().ok().copied()
    }

    /// Tells for each partition and offset in turn whether one Fetch still has room to read it.
    pub fn room(&self) -> impl FnMut(&PartitionKey, i64) -> bool {
        let mut remote_reads = 0;
        move |key, offset| {
            let is_remote = Some(offset) < self.get(key);
            remote_reads += usize::from(is_remote);
            !is_remote || remote_reads <= REMOTE_READS_MAX
        }
    }
}
