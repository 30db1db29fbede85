//! What a connection keeps of a follower's fetch session, so that its next request does not look up
//! and read every partition again.

use std::sync::Arc;

use tarn_replica::{FetchData, FetchParams, FollowerReads, Partition, Reader};
use tarn_wire::ErrorCode;

use crate::fetch_session::{Asked, PartitionKey, SessionCache};
use crate::turn::Turn;

/// The response for one partition.
pub(crate) struct Piece {
    pub(crate) key: PartitionKey,
    /// The partition's slot in its session, if that is known.
    pub(crate) slot: Option<usize>,
    pub(crate) data: FetchData,
}

/// Identifies a request of a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionRequest {
    pub(crate) session_id: i32,
    pub(crate) epoch: i32,
}

/// The open partitions of one session.
#[derive(Debug)]
pub(crate) struct FollowerSession {
    latest: SessionRequest,
    reads: FollowerReads,
    /// In the order of `reads`.
    keys: Vec<PartitionKey>,
    /// The slot of each of `reads` in the cached session. Empty until the first resumption.
    slots: Vec<usize>,
    /// By slot, the index in `reads`.
    indexes: Vec<usize>,
}

impl FollowerSession {
    pub(crate) fn new(
        latest: SessionRequest,
        keys: Vec<PartitionKey>,
        reads: FollowerReads,
    ) -> Self {
        FollowerSession {
            latest,
            reads,
            slots: Vec::new(),
            indexes: Vec::new(),
            keys,
        }
    }

    /// Whether this is the next request of this session, from the same replica, and forgets no
    /// partition. No slot has then changed, unless the cache rejects the request's epoch.
    pub(crate) fn is_continued_by(&self, reader: Reader, asked: &Asked) -> bool {
        asked.is_incremental()
            && asked.session_id == self.latest.session_id
            && self.latest.epoch.checked_add(1) == Some(asked.session_epoch)
            && reader == Reader::Replica(self.reads.replica())
            && asked.forgotten.is_empty()
    }

    /// Applies a request that continues this session to the cache and to the open partitions.
    /// `None` if the session now has other partitions.
    pub(crate) fn resume(
        mut self,
        cache: &mut SessionCache,
        asked: Asked,
        now_ms: i64,
    ) -> Result<Option<Self>, ErrorCode> {
        self.latest.epoch = asked.session_epoch;
        if self.slots.is_empty() {
            let session = cache.session(asked.session_id);
            let slots = session.and_then(|session| session.slots_of(&self.keys));
            self.slots = slots.unwrap_or_default();
            self.indexes = vec![0; self.slots.len()];
            for (index, &slot) in self.slots.iter().enumerate() {
                self.indexes[slot] = index;
            }
        }
        let mut is_same = !self.slots.is_empty();
        cache.advance(asked, now_ms, |slot, wanted| {
            let Some(&index) = self.indexes.get(slot) else {
                is_same = false;
                return;
            };
            self.reads.update(index, |read| {
                read.fetch_offset = wanted.fetch_offset;
                read.max_bytes = wanted.max_bytes;
                read.current_leader_epoch = wanted.current_leader_epoch;
                read.last_fetched_epoch = wanted.last_fetched_epoch;
                read.log_start_offset = wanted.log_start_offset;
            });
        })?;
        Ok(is_same.then_some(self))
    }

    /// Renews the reads if they have expired. `None` if `find` no longer returns the partitions
    /// that are open.
    pub(crate) async fn renewed(
        mut self,
        find: impl Fn(&PartitionKey) -> Option<Arc<Partition>>,
    ) -> Option<Self> {
        if !self.reads.is_expired() {
            return Some(self);
        }
        if !self.reads.needs_full_renewal() {
            self.reads.renew_moved_starts();
            return Some(self);
        }
        let mut turn = Turn::default();
        for (index, key) in self.keys.iter().enumerate() {
            turn.spend(1).await;
            if !Arc::ptr_eq(&find(key)?, self.reads.partition(index)) {
                return None;
            }
        }
        self.reads.renew();
        Some(self)
    }

    /// Returns the partitions that changed, and the session if the next request can resume it.
    /// After an error it cannot, because the partition may have been replaced.
    pub(crate) async fn fetch(
        mut self,
        params: &FetchParams,
        stop: impl Future<Output = ()>,
    ) -> (Vec<Piece>, Option<Self>) {
        let changed = self.reads.fetch(params, stop).await;
        let can_resume =
            self.latest.session_id != 0 && !changed.iter().any(|(_, data)| data.is_urgent());
        let piece = |(index, data): (usize, FetchData)| Piece {
            key: self.keys[index].clone(),
            slot: self.slots.get(index).copied(),
            data,
        };
        let changed = changed.into_iter().map(piece).collect();
        (changed, can_resume.then_some(self))
    }
}
