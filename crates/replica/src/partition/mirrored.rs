//! What a leader does because its partition is or was a mirror.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tarn_metadata::Failover;
use tarn_types::{LeaderEpoch, NodeId};

use super::Partition;
use crate::fetch::FetchRead;
use crate::guard::MirrorGuard;
use crate::offsets::EpochEnd;
use crate::purgatory::Wakeups;
use crate::role::Role;

/// While it lives, appends to a partition do not wake its followers. Dropping it does.
#[derive(Debug)]
pub struct DeferredWakeup(Option<Arc<Partition>>);

impl DeferredWakeup {
    /// Wakes each follower once, after all these partitions are marked for its response.
    pub fn wake_together(all: impl IntoIterator<Item = DeferredWakeup>) {
        let mut wakeups = Wakeups::default();
        for mut deferred in all {
            deferred.end(&mut wakeups);
        }
    }

    fn end(&mut self, wakeups: &mut Wakeups) {
        if let Some(partition) = self.0.take() {
            partition.deferred_wakeups.fetch_sub(1, Ordering::AcqRel);
            partition.follower_watchers.signal_with(wakeups);
        }
    }
}

impl Drop for DeferredWakeup {
    fn drop(&mut self) {
        self.end(&mut Wakeups::default());
    }
}

impl Partition {
    /// Lets each follower get the appends to many partitions in one response, which it syncs once.
    /// `None` if there are no followers.
    pub fn defer_wakeup(self: &Arc<Self>) -> Option<DeferredWakeup> {
        self.has_followers().then(|| {
            self.deferred_wakeups.fetch_add(1, Ordering::AcqRel);
            DeferredWakeup(Some(Arc::clone(self)))
        })
    }

    /// Whether a mirror guards this partition. Unlike [`Self::guard`], it copies nothing.
    pub(crate) fn is_guarded(&self) -> bool {
        self.state.lock().guard != MirrorGuard::Writable
    }

    /// Notes how long the mirror pauses between its fetches.
    pub fn set_mirror_linger_ms(&self, linger_ms: u32) {
        self.mirror_linger_ms.store(linger_ms, Ordering::Relaxed);
    }

    /// How long the mirror pauses between its fetches.
    pub(crate) fn mirror_linger(&self) -> Duration {
        Duration::from_millis(self.mirror_linger_ms.load(Ordering::Relaxed).into())
    }

    /// The latest failover of this partition that the metadata records.
    pub fn last_failover(&self) -> Option<Failover> {
        let image = self.shared.image.load();
        image
            .partition_by_id(&self.topic_id, self.index)?
            .mirror
            .failover
    }

    /// The diverging epoch that makes a stale replica truncate (see
    /// [`tarn_metadata::StaleReplicas`]). Once this leader has accepted one of its fetches, the
    /// rest of its log comes from this leader.
    pub(super) fn missed_truncation(&self, replica: NodeId, read: &FetchRead) -> Option<EpochEnd> {
        let is_verified = match &*self.role() {
            Role::Leader(leading) => leading.leadership.has_verified(replica),
            Role::Alone | Role::Follower(_) => true,
        };
        // An empty log above this one's start would never get the records below it.
        let is_empty = read.log_start_offset >= read.fetch_offset;
        if is_verified || is_empty && read.fetch_offset <= self.log.local_start_offset() {
            return None;
        }
        let image = self.shared.image.load();
        let partition = image.partition_by_id(&self.topic_id, self.index)?;
        let end_offset = partition.mirror.truncation_for(replica)?;
        (end_offset < read.fetch_offset).then_some(EpochEnd {
            epoch: read.last_fetched_epoch.max(LeaderEpoch(0)),
            end_offset,
        })
    }
}
