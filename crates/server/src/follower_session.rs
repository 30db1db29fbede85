//! What a connection keeps of a follower's fetch session, so that its next request does not look up
//! and read every partition again.

use std::collections::HashMap;

use tarn_replica::{FetchData, FetchParams, FollowerReads, Reader};

use crate::fetch_session::{Asked, PartitionKey};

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
    /// Filled when the session is first resumed, which an idle one never is.
    indexes: HashMap<PartitionKey, usize>,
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
            indexes: HashMap::new(),
            keys,
        }
    }

    /// Applies the changes of a request. `None` unless it is the next one of this session, from the
    /// same replica and for the same partitions.
    pub(crate) fn resume(mut self, reader: Reader, asked: &Asked) -> Option<Self> {
        let is_next = asked.session_id == self.latest.session_id
            && self.latest.epoch.checked_add(1) == Some(asked.session_epoch)
            && reader == Reader::Replica(self.reads.replica());
        if !is_next || !asked.forgotten.is_empty() || self.reads.is_expired() {
            return None;
        }
        self.latest.epoch = asked.session_epoch;
        if self.indexes.is_empty() {
            self.indexes = self.keys.iter().cloned().zip(0..).collect();
        }
        for (key, wanted) in &asked.partitions {
            self.reads.update(*self.indexes.get(key)?, |read| {
                read.fetch_offset = wanted.fetch_offset;
                read.max_bytes = wanted.max_bytes;
                read.current_leader_epoch = wanted.current_leader_epoch;
                read.last_fetched_epoch = wanted.last_fetched_epoch;
                read.log_start_offset = wanted.log_start_offset;
            });
        }
        Some(self)
    }

    /// Returns the partitions that changed, and the session if the next request can resume it.
    /// After an error it cannot, because the partition may have been replaced.
    pub(crate) async fn fetch(
        mut self,
        params: &FetchParams,
        stop: impl Future<Output = ()>,
    ) -> (Vec<(PartitionKey, FetchData)>, Option<Self>) {
        let changed = self.reads.fetch(params, stop).await;
        let can_resume =
            self.latest.session_id != 0 && !changed.iter().any(|(_, data)| data.is_urgent());
        let with_key = |(index, data): (usize, FetchData)| (self.keys[index].clone(), data);
        let changed = changed.into_iter().map(with_key).collect();
        (changed, can_resume.then_some(self))
    }
}
