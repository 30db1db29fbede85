//! When compacted logs are cleaned, and how fast: one at a time, the one with the largest share of
//! new bytes first. Runs on a thread of its own, apart from every request. Not here: how a log is
//! cleaned (`tarn_log`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_client::RateLimiter;
use tarn_log::{CleanOptions, Integrity, LogError, TombstoneHold};
use tarn_metadata::failback::FailbackState;
use tarn_metadata::{DesiredState, Image};
use tarn_types::{defaults, now_ms};
use tokio::time::MissedTickBehavior;
use tracing::{error, info, warn};

use crate::guard::MirrorGuard;
use crate::manager::ReplicaManager;
use crate::partition::Partition;
use crate::topic_config;

/// A log that could not be cleaned is tried again after this time.
const FAILED_PAUSE: Duration = Duration::from_secs(3600);
/// The longest sleep of a throttled run; the end of the broker is noticed after it.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Settings of the cleaner.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanerConfig {
    /// `log.cleaner.enable`.
    pub enabled: bool,
    /// `log.cleaner.backoff.ms`: pause between two searches for something to clean.
    pub backoff_ms: u64,
    /// `log.cleaner.dedupe.buffer.size`: memory for the map of keys.
    pub map_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`, reads and writes together.
    pub bytes_per_second: f64,
}

impl Default for CleanerConfig {
    fn default() -> Self {
        CleanerConfig {
            enabled: defaults::LOG_CLEANER_ENABLE,
            backoff_ms: defaults::LOG_CLEANER_BACKOFF_MS,
            map_bytes: defaults::LOG_CLEANER_DEDUPE_BUFFER_SIZE,
            bytes_per_second: defaults::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND,
        }
    }
}

/// Limits the average rate of one run, so time spent without I/O is credited in full.
fn io_limiter(bytes_per_second: f64, now: Instant) -> RateLimiter {
    RateLimiter::empty(bytes_per_second.max(1.0), Duration::MAX, now.into())
}

/// Logs that could not be cleaned, since when.
type Failed = HashMap<(tarn_wire::Str, i32), Instant>;

impl ReplicaManager {
    pub(crate) async fn keep_cleaning(self: Arc<Self>) {
        let config = self.config.cleaner;
        if !config.enabled {
            return;
        }
        let mut ticks = tokio::time::interval(Duration::from_millis(config.backoff_ms.max(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut failed = Failed::new();
        while self
            .cancel
            .run_until_cancelled(ticks.tick())
            .await
            .is_some()
        {
            let manager = self.clone();
            let pass = tokio::task::spawn_blocking(move || {
                manager.clean_what_is_due(&mut failed);
                failed
            });
            failed = match pass.await {
                Ok(failed) => failed,
                Err(error) => {
                    error!(%error, "the log cleaner failed; restarting it");
                    Failed::new()
                }
            };
        }
    }

    /// One pass over all compacted logs. Blocks on disk.
    fn clean_what_is_due(&self, failed: &mut Failed) {
        failed.retain(|_, since| since.elapsed() < FAILED_PAUSE);
        let mut due = Vec::new();
        for partition in self.hosted.compacted() {
            let key = (partition.topic().clone(), partition.index());
            if !self.may_clean(&partition) || failed.contains_key(&key) {
                continue;
            }
            match partition.log().cleaning_due(self.clean_options(&partition)) {
                Ok(Some(ppm)) => due.push((ppm, partition)),
                Ok(None) => {}
                Err(error) => note_failure(failed, &partition, &error),
            }
        }
        due.sort_by_key(|(ppm, _)| std::cmp::Reverse(*ppm));
        for (_, partition) in due {
            if self.cancel.is_cancelled() {
                return;
            }
            self.clean(&partition, failed);
        }
    }

    fn clean(&self, partition: &Partition, failed: &mut Failed) {
        let config = self.config.cleaner;
        let mut limiter = io_limiter(config.bytes_per_second, Instant::now());
        let mut checked_at: Option<Instant> = None;
        let mut may_continue = || {
            checked_at.is_some_and(|at| at.elapsed() < SLEEP_MAX) || {
                checked_at = Some(Instant::now());
                self.may_clean(partition)
            }
        };
        let mut moved = |bytes| {
            limiter.record(bytes, Instant::now().into());
            loop {
                if self.cancel.is_cancelled() || !may_continue() {
                    return false;
                }
                let left = limiter.throttle_time(Instant::now().into());
                if left.is_zero() {
                    return true;
                }
                std::thread::sleep(left.min(SLEEP_MAX));
            }
        };
        match partition
            .log()
            .clean_with(self.clean_options(partition), &mut moved)
        {
            Ok(outcome) if outcome.segments_before > 0 => {
                partition.log().dir_state().note_activity();
                info!(?partition, ?outcome, "log cleaned");
            }
            Ok(_) => {}
            Err(error) => note_failure(failed, partition, &error),
        }
    }

    fn clean_options(&self, partition: &Partition) -> CleanOptions {
        partition
            .log()
            .limit_cleaner(partition.poll_compaction_limit());
        // Read before the ISR: the high watermark passes a replica only after it has left the ISR.
        let high_watermark = partition.high_watermark();
        let assignment = partition.assignment();
        let is_complete = assignment.isr.len() == assignment.replicas.len();
        CleanOptions {
            map_bytes: self.config.cleaner.map_bytes,
            now_ms: now_ms(),
            replicated_to: if is_complete { high_watermark } else { 0 },
            tombstone_hold: self.tombstone_hold(partition),
        }
    }

    /// A topic that has failed over keeps its new tombstones for a failback.
    fn tombstone_hold(&self, partition: &Partition) -> Option<TombstoneHold> {
        let (image, topic) = (self.image(), partition.topic());
        let member = image.membership(topic)?;
        if member.desired != DesiredState::Stopped
            || FailbackState::of(&image, &member.mirror, topic).is_released
        {
            return None;
        }
        // A partition that was added since the failover has none, and all its records are new.
        let failover = image.partition(topic, partition.index())?.mirror.failover;
        Some(TombstoneHold {
            from_offset: failover.map_or(0, |failover| failover.offset),
            extra_ms: self.tombstone_hold_ms(&image, &member.mirror),
        })
    }

    /// `mirror.failback.tombstone.retention.ms` for this mirror.
    pub fn tombstone_hold_ms(&self, image: &Image, mirror: &str) -> i64 {
        let config = &self.config;
        topic_config::tombstone_hold_ms(image, mirror, config.node_id, &config.broker_values)
    }

    /// Whether the topic's effective `cleanup.policy` includes `compact`.
    pub fn is_compacted(&self, image: &Image, topic: &str) -> bool {
        self.config_of(image, topic).log.compact
    }

    /// Each replica cleans its own log. In a mirror that awaits repair, an aborted record could
    /// replace a committed one.
    fn may_clean(&self, partition: &Partition) -> bool {
        partition.leader().is_known()
            && partition.log().config().compact
            && !partition.log().has_tier()
            && !self.keeps_history(partition)
            && (partition.guard() == MirrorGuard::Writable || !self.needs_repair(partition))
    }

    /// `mirror.local.compaction` for this mirror; `None` while an upgrade has left the choice open.
    pub fn local_compaction(&self, mirror: &str) -> Option<bool> {
        let config = &self.config;
        topic_config::local_compaction(&self.image(), mirror, config.node_id, &config.broker_values)
    }

    /// Whether the partition is in a mirror that is not compacted locally.
    pub fn keeps_history(&self, partition: &Partition) -> bool {
        partition.guard() != MirrorGuard::Writable
            && partition
                .membership()
                .is_some_and(|it| self.local_compaction(&it.mirror) != Some(true))
    }

    /// Whether this replica must be checked against the source or another replica, because its
    /// topic is or was compacted. An upgrade alone starts no check.
    pub fn needs_repair(&self, partition: &Partition) -> bool {
        let log = partition.log();
        let is_unchecked = log.config().compact
            && log.integrity() == Integrity::Unknown
            && partition.membership().is_some_and(|it| {
                it.desired != DesiredState::Stopped && self.local_compaction(&it.mirror).is_some()
            });
        is_unchecked || log.is_suspect()
    }
}

fn note_failure(failed: &mut Failed, partition: &Partition, error: &LogError) {
    if matches!(error, LogError::Closed { .. } | LogError::Superseded) {
        return;
    }
    warn!(
        topic = %partition.topic(),
        partition = partition.index(),
        %error,
        "failed to clean the log; retrying in an hour"
    );
    failed.insert(
        (partition.topic().clone(), partition.index()),
        Instant::now(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttled_run_waits_as_its_rate_says() {
        let now = Instant::now();
        let mut limiter = io_limiter(1000.0, now);
        let waits = [500, 500].map(|bytes| limiter.record(bytes, now.into()).as_millis());
        assert_eq!(waits, [500, 1000]);
        let mut free = io_limiter(f64::MAX, now);
        assert_eq!(free.record(u64::MAX, now.into()), Duration::ZERO);
    }
}
