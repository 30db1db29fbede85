//! The scrub: reads every log in the background, slowly, and compares checksums, so that rot is
//! found before a reader finds it. Also the rebuilding of indexes that were found wrong, and giving
//! back blocks that idle logs have reserved. One task for each log directory.
//!
//! A corrupt replica is logged here; `health.rs` has it leave the ISR and be rebuilt.
//!
//! Guards F-7: rot is found before a reader finds it.

use std::sync::Arc;
use std::time::Duration;

use tarn_client::RateLimiter;
use tarn_log::{LogDir, LogError, Responsiveness, ScrubStep};
use tarn_types::defaults;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use crate::manager::ReplicaManager;
use crate::partition::{Fault, Partition};
use crate::topic_config;

/// Broker key: bytes read a second from each directory; 0 = no scrub.
const RATE: &str = "log.scrub.bytes.per.second";
/// Broker key: time from the beginning of one pass over a directory to that of the next.
const INTERVAL: &str = "log.scrub.interval.ms";
/// The first scrub begins this long after the start.
const FIRST_AFTER: Duration = Duration::from_secs(600);
/// Bytes read at once.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// Reads in one step. Small partitions share a step, which saves waking a thread for each.
const STEP_READS_MAX: u32 = 100;
/// Shortest pause after a step, for each of its reads. A rate above the default shortens it.
const READ_PAUSE: Duration = Duration::from_millis(10);
/// How often the task checks whether it is wanted at all, and whether an index is to be rebuilt.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How often progress is logged.
const LOG_EVERY: Duration = Duration::from_secs(600);
/// How often blocks are given back that were reserved by logs which are idle since.
const GIVE_BACK: Duration = Duration::from_secs(60);
/// What one pass over a directory read and found.
#[derive(Debug, Default)]
struct Pass {
    /// Partitions that are not finished; the last one is being read.
    left: Vec<Arc<Partition>>,
    /// Where its next read begins; `None` at its log start.
    next_offset: Option<i64>,
    bytes: u64,
    /// Pieces of records that are not what was written.
    damaged: usize,
}

impl ReplicaManager {
    pub(crate) fn start_scrubs(self: &Arc<Self>) {
        let dirs: Vec<Arc<LogDir>> = self.dirs.iter().cloned().collect();
        for dir in dirs {
            let manager = self.clone();
            self.tasks.spawn(async move {
                let work = async {
                    tokio::join!(manager.keep_house(&dir), manager.scrub_forever(&dir));
                };
                manager.cancel.run_until_cancelled(work).await;
            });
        }
    }

    fn scrub_number(&self, key: &str, default: i64) -> u64 {
        let (node, broker) = (self.config.node_id, &self.config.broker_values);
        topic_config::broker_number(&self.image(), node, broker, key, default).max(0) as u64
    }
    fn scrub_interval(&self) -> Duration {
        Duration::from_millis(self.scrub_number(INTERVAL, defaults::LOG_SCRUB_INTERVAL_MS))
    }

    /// Rebuilds indexes that a reader found wrong, and gives back the reservations of idle logs.
    async fn keep_house(self: &Arc<Self>, dir: &Arc<LogDir>) {
        let mut gave_back = Instant::now();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if dir.state().responsiveness() != Responsiveness::Quick {
                continue;
            }
            if dir.state().take_repair() {
                let (manager, dir) = (self.clone(), dir.clone());
                let repaired = tokio::task::spawn_blocking(move || manager.repair(&dir));
                if let Err(error) = repaired.await {
                    error!(%error, "the task that rebuilds indexes failed");
                }
            }
            if gave_back.elapsed() >= GIVE_BACK {
                gave_back = Instant::now();
                let state = dir.state().clone();
                let _ = tokio::task::spawn_blocking(move || state.give_back_idle()).await;
            }
        }
    }

    fn repair(&self, dir: &LogDir) {
        for partition in self.in_dir(dir) {
            if let Err(error) = partition.log().repair_indexes()
                && !matches!(error, LogError::Closed { .. })
            {
                warn!(?partition, %error, "an index could not be rebuilt");
            }
        }
    }

    async fn scrub_forever(self: &Arc<Self>, dir: &Arc<LogDir>) {
        let begun = Instant::now();
        while begun.elapsed() < FIRST_AFTER.min(self.scrub_interval()) {
            tokio::time::sleep(CHECK_EVERY).await;
        }
        loop {
            let begun = Instant::now();
            self.scrub_dir(dir).await;
            while begun.elapsed() < self.scrub_interval() {
                tokio::time::sleep(CHECK_EVERY).await;
            }
        }
    }

    /// One pass over a directory.
    async fn scrub_dir(self: &Arc<Self>, dir: &Arc<LogDir>) {
        let mut pass = Pass {
            left: self.in_dir(dir),
            ..Pass::default()
        };
        let path = dir.path().display().to_string();
        let (total, mut told) = (pass.left.len(), Instant::now());
        debug!(dir = path, partitions = total, "log scrub started");
        let mut limiter = RateLimiter::empty(1.0, Duration::ZERO, Instant::now());
        while !pass.left.is_empty() {
            let rate = self.scrub_number(RATE, defaults::LOG_SCRUB_BYTES_PER_SECOND);
            if rate == 0 || dir.state().responsiveness() != Responsiveness::Quick {
                tokio::time::sleep(CHECK_EVERY).await;
                continue;
            }
            if dir.state().offline_reason().is_some() {
                break;
            }
            let before = pass.bytes;
            let step = move || (pass.step(STEP_BYTES_MAX.min(rate)), pass);
            let reads;
            (reads, pass) = match tokio::task::spawn_blocking(step).await {
                Ok(done) => done,
                Err(error) => return error!(%error, "the log scrub task failed"),
            };
            limiter.set_rate(rate as f64);
            let pause = limiter.record(pass.bytes - before, Instant::now());
            let speedup = (rate as f64 / defaults::LOG_SCRUB_BYTES_PER_SECOND as f64).max(1.0);
            tokio::time::sleep(pause.max((READ_PAUSE * reads).div_f64(speedup))).await;
            if told.elapsed() >= LOG_EVERY {
                told = Instant::now();
                info!(
                    dir = path,
                    partitions = total - pass.left.len(),
                    of = total,
                    bytes = pass.bytes,
                    "log scrub in progress"
                );
            }
        }
        info!(
            dir = path,
            partitions = total,
            bytes = pass.bytes,
            damaged = pass.damaged,
            "log scrub finished"
        );
    }
}

impl Pass {
    /// Checks about `bytes_max` bytes, and gives the number of reads. Blocks on disk.
    fn step(&mut self, bytes_max: u64) -> u32 {
        let (until, mut reads) = (self.bytes + bytes_max, 0);
        while self.bytes < until
            && reads < STEP_READS_MAX
            && let Some(partition) = self.left.pop()
        {
            let log = partition.log();
            reads += u32::from(log.segment_count() > 0);
            let from = self.next_offset.take();
            let from = from.unwrap_or_else(|| log.local_start_offset());
            match log.scrub(from, until - self.bytes) {
                Ok(step) => self.next_offset = self.take(&partition, step),
                Err(error) => debug!(?partition, %error, "skipped scrubbing the partition"),
            }
            if self.next_offset.is_some() {
                self.left.push(partition);
            }
        }
        reads
    }

    /// Counts a step, tells what was found; gives where the next one begins.
    fn take(&mut self, partition: &Partition, step: ScrubStep) -> Option<i64> {
        self.bytes += step.bytes;
        if let Some(damage) = step.damage {
            self.damaged += 1;
            partition.set_fault(Some(Fault::Corrupt));
            partition.log().dir_state().counters().damaged.add(1);
            error!(
                topic = %partition.topic(), partition = partition.index(), offset = damage.offset,
                file = %damage.file.display(), position = damage.position, reason = damage.reason,
                "the log scrub found corrupt records; the replica will be rebuilt if another \
                 replica is in sync, otherwise restore it from a backup"
            );
        }
        step.next_offset
    }
}
