//! Reports how far the partitions of a mirror are copied.

use std::sync::Arc;

use tarn_types::{TopicIdPartition, now_ms};
use tokio::time::Instant;

use super::MirrorPlane;
use crate::fetcher::partition_state::{LogEnds, PartitionFetchState};
use crate::seam::FetchProgress;

/// The source's end is unknown when no answer has confirmed it for so long, beyond the waits of two
/// quiet Fetches. A fetcher takes note of partitions without news every 5 s at the latest.
const SILENCE_MS_MAX: i64 = 8_000;

impl MirrorPlane {
    /// The progress without a diagnosis, and the partition if it is being fetched.
    pub(in crate::fetcher) fn position(
        &self,
        key: TopicIdPartition,
    ) -> Option<(FetchProgress, Option<Arc<PartitionFetchState>>)> {
        let partition = self
            .assigned
            .lock()
            .get(&key)
            .and_then(|it| it.partition.clone());
        let Some(partition) = partition.filter(|it| it.is_live()) else {
            let tracker = self.trackers.lock().get(&key).cloned()?;
            return Some((tracker.lock().snapshot(None, now_ms()), None));
        };
        // A quiet Fetch waits twice as long as configured.
        let wait_ms = i64::from(self.settings.load().fetch.wait_ms_max);
        let silence_ms_max = SILENCE_MS_MAX + 4 * wait_ms;
        let mut tracker = partition.tracker.lock();
        // Read under the lock, so that the tracker has no later time or log end.
        let now_ms = now_ms();
        let local = partition.local.log().log_end_offset();
        tracker.lag.local_ends_at(local);
        let progress = tracker.snapshot(Some(silence_ms_max), now_ms);
        let source = progress.source_high_watermark.unwrap_or(-1);
        tracker.watchdog.observe(LogEnds { source, local }, now_ms);
        drop(tracker);
        Some((progress, Some(partition)))
    }

    pub(in crate::fetcher) fn progress(&self, key: TopicIdPartition) -> Option<FetchProgress> {
        let (mut progress, partition) = self.position(key)?;
        let Some(partition) = partition else {
            return Some(progress);
        };
        let is_behind = progress.lag_records != Some(0);
        let throttles = self.throttles.load();
        progress.throttle = throttles.shown(partition.name(), is_behind, Instant::now());
        progress.limit = is_behind.then(|| self.copy_limit(&partition)).flatten();
        if progress.error.is_none()
            && let Some((text, since_ms)) = self.stall_reason(&partition, &progress)
        {
            (progress.error, progress.error_since_ms) = (Some(text), Some(since_ms));
        }
        Some(progress)
    }
}
