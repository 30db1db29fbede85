//! Copies partitions that are behind a distant broker over its extra connections.
//!
//! A fetcher hands such a partition over, and gets it back when it has caught up, when one
//! connection may store more, or when anything is unusual. So leader changes, divergence and gaps
//! are handled by fetchers alone.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tarn_client::{LocalStarts, REMOTE_READ_WAIT_MS, REMOTE_READS_MAX};
use tarn_fetch::{
    Behind, Chunk, ConnectionPool, FetchedPartition, LIVE_LAG_MAX, PoolLimit, RangeEnd, RangeKey,
    RangeOptions, RangeRead, RangeReader, Requested, Throttle,
};
use tarn_mirror_model::config::Isolation;
use tarn_mirror_model::limit::CopyLimit;
use tarn_types::{LeaderEpoch, NodeId, TimeMs, now_ms};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::debug;

use super::lag::Exchange;
use super::mirror::MirrorPlane;
use super::partition_response::{PartitionResponse, RequestedFrom};
use super::partition_state::{PartitionFetchState, last_epoch};

/// One connection can carry a lower rate, and a fetcher keeps to it more evenly.
const THROTTLED_RATE_MIN: i64 = 1 << 20;
/// How long a partition stays with its fetcher after its ranges brought no records.
const REST_AFTER_NO_RECORDS: Duration = Duration::from_secs(30);
/// How often settings are read, and partitions that have left are dropped.
const REVIEW_EVERY: Duration = Duration::from_millis(500);
/// How long the other reads of a copier wait while it lists the local starts of new ones.
const LIST_WAIT: Duration = Duration::from_secs(1);
/// The destination limits the copy if appends take this share of the time.
const APPEND_SHARE_MAX: f64 = 0.8;
/// Closing a partition waits for the write of at most so many bytes.
const PIECE_BYTES: usize = 256 << 10;

/// The part of a partition's state that concerns ranges. Resetting it revokes a handover.
#[derive(Debug, Default)]
pub(super) struct RangeState {
    /// Up to where the fetcher's last response allows reading.
    pub(super) source_end: i64,
    handover: Weak<Handover>,
    /// The log end at which ranges last failed. The fetcher must get past it.
    failed_at: Option<i64>,
    rests_until: Option<Instant>,
    is_append_bound: bool,
}

impl RangeState {
    pub(super) fn is_handed_over(&self) -> bool {
        self.handover.strong_count() > 0
    }

    fn belongs_to(&self, handover: &Handover) -> bool {
        std::ptr::eq(self.handover.as_ptr(), handover)
    }
}

/// The partition returns to its fetcher when this is dropped.
struct Handover {
    mirror: Arc<MirrorPlane>,
    partition: Arc<PartitionFetchState>,
    leader_epoch: LeaderEpoch,
    /// The offsets that were missing at first.
    backlog: Range<i64>,
}

impl RangeKey for Handover {
    fn may_request(&self) -> bool {
        self.is_valid() && !self.partition.local.awaits_upload()
    }

    fn throttles(&self) -> Vec<Arc<Throttle>> {
        let throttles = self.mirror.throttles.load();
        let own = throttles.of(self.partition.name());
        own.map(|(_, it)| it.clone()).collect()
    }

    fn discarded(&self, bytes: usize) {
        self.mirror.counters.discarded_bytes.add(bytes as u64);
    }
}

impl Handover {
    fn is_valid(&self) -> bool {
        let partition = &self.partition;
        partition.with(|s| s.ranges.belongs_to(self)) && allows_ranges(&self.mirror, partition)
    }

    /// Returns whether all of the chunk was appended.
    fn append(&self, chunk: Chunk) -> bool {
        let Handover {
            mirror, partition, ..
        } = self;
        if !self.is_valid() {
            return false;
        }
        mirror.counters.changes.add(1);
        mirror.counters.responses.add(1);
        mirror.source().reach().answered();
        let requested = Requested {
            offset: chunk.offsets.start,
            fenced_with: self.leader_epoch.known(),
            sent: chunk.sent,
            begun: Instant::now(),
            received: tarn_fetch::Moment::now(),
        };
        let from = RequestedFrom::AtEnd(requested.offset);
        let mut response = PartitionResponse::new(partition.clone(), chunk.start, from, requested);
        for piece in chunk.records.chunks(PIECE_BYTES) {
            response.push(piece);
        }
        if let Some(offsets) = response.skipped.take() {
            mirror.count_skipped(partition, offsets);
        }
        match response.finish() {
            Ok(mut progress) if progress.appended.is_some() => {
                partition.with(|s| {
                    if let Some(replica) = &mut s.read_replica {
                        progress.high_watermark = replica.responded(progress.high_watermark);
                    }
                });
                mirror.answered(partition, &progress, Exchange::since(progress.sent));
                partition.local.log().log_end_offset() == chunk.offsets.end
            }
            Ok(_) => false,
            Err(error) => {
                mirror.append_failed(partition, error);
                false
            }
        }
    }

    /// Whether the partition is copied at least twice as fast as it is written.
    fn is_backlog(&self, chunk: &Chunk) -> bool {
        let copied = chunk.offsets.end.saturating_sub(self.backlog.start);
        let written = chunk.start.high_watermark.saturating_sub(self.backlog.end);
        chunk.records.len() >= PIECE_BYTES && copied / 2 >= written
    }

    fn ended(&self, why: RangeEnd) {
        let end = self.partition.local.log().log_end_offset();
        debug!(
            mirror = %self.mirror.name(),
            partition = %self.partition.name(),
            "copied offsets {} to {end} in ranges: {why:?}",
            self.backlog.start
        );
        let is_futile = match why {
            RangeEnd::Complete | RangeEnd::Unavailable => false,
            RangeEnd::NoRecords => true,
            RangeEnd::Rejected(_) | RangeEnd::Discontinuous => end == self.backlog.start,
        };
        self.partition.with(|s| {
            if !s.ranges.belongs_to(self) {
                return;
            }
            s.ranges.failed_at = (why != RangeEnd::Complete).then_some(end);
            if is_futile {
                s.ranges.rests_until = Some(Instant::now() + REST_AFTER_NO_RECORDS);
            }
        });
    }
}

fn allows_ranges(mirror: &MirrorPlane, partition: &PartitionFetchState) -> bool {
    let throttles = mirror.throttles.load();
    let mut throttles = throttles.of(partition.name());
    partition.is_ready(Instant::now())
        && mirror.wrong_cluster_until().is_none()
        && throttles.all(|(_, it)| it.bytes_per_second() >= THROTTLED_RATE_MIN)
}

/// Why a partition stays with its fetcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Declined {
    /// Until the next response or so.
    Briefly,
    /// The fetcher has to copy its backlog.
    Unsuitable,
}

pub(super) struct Job {
    handover: Arc<Handover>,
    read: RangeRead,
}

impl Job {
    /// Whether more connections could speed up a partition that is behind. Without a topic ID, a
    /// range could be of a recreated topic.
    pub(super) fn is_useful(
        mirror: &MirrorPlane,
        behind: &Behind<'_, PartitionFetchState>,
    ) -> bool {
        let partition = behind.partition;
        let throttles = mirror.throttles.load();
        let mut throttles = throttles.of(partition.name());
        partition.topic_id().is_some()
            && (behind.is_live || !throttles.any(|(_, it)| it.is_reached(Instant::now())))
            && allows_ranges(mirror, partition)
    }

    /// Takes a partition from its fetcher, which got a response from `node` to a Fetch `sent` then.
    pub(super) fn take(
        mirror: &Arc<MirrorPlane>,
        behind: &Behind<'_, PartitionFetchState>,
        node: NodeId,
        sent: Instant,
    ) -> Result<Job, Declined> {
        let partition = behind.partition;
        let now = Instant::now();
        let leader = partition.with(|s| s.leader).ok_or(Declined::Briefly)?;
        let end = partition.local.log().log_end_offset();
        let leader_epoch = mirror.source().fencing_epoch(leader.epoch);
        let last_epoch = last_epoch(&partition.local);
        // A fetcher forgets which partitions are live when its assignment changes.
        let lag = partition.tracker.lock().lag.time_behind(now_ms());
        let is_live = behind.is_live || lag.is_some_and(|it| it <= LIVE_LAG_MAX);
        partition.with(|s| {
            if s.ranges.rests_until > Some(now) || !leader_epoch.is_known() {
                return Err(Declined::Unsuitable);
            }
            let has_moved = s.leader != Some(leader) || s.fetch_from() != Some(node);
            let needs_fetcher = s.gap_after(end).is_some() || s.ranges.failed_at == Some(end);
            let backlog = end..s.ranges.source_end;
            if has_moved || needs_fetcher || backlog.is_empty() || s.ranges.is_handed_over() {
                return Err(Declined::Briefly);
            }
            let read = RangeRead {
                topic: partition.topic().clone(),
                topic_id: partition.topic_id(),
                partition: partition.partition(),
                leader_epoch,
                offsets: backlog.clone(),
                last_epoch,
                local_start: None,
                follows: true,
                is_live,
                confirmed_at: sent,
            };
            let handover = Arc::new(Handover {
                mirror: mirror.clone(),
                partition: partition.clone(),
                leader_epoch,
                backlog,
            });
            s.ranges.handover = Arc::downgrade(&handover);
            Ok(Job { handover, read })
        })
    }
}

/// One task for each broker and log directory, so that a stalled disk delays no other. A queue is
/// bounded by the number of partitions.
#[derive(Default)]
pub(super) struct Copiers {
    queues: HashMap<(NodeId, PathBuf), mpsc::UnboundedSender<Vec<Job>>>,
    tasks: JoinSet<()>,
}

impl Copiers {
    /// Starts the jobs of one fetcher, which are all in one log directory.
    pub(super) fn start(&mut self, node: NodeId, pool: ConnectionPool, jobs: Vec<Job>) {
        let Some(Job { handover, .. }) = jobs.first() else {
            return;
        };
        // A task ends only by a panic, which returns its partitions to their fetchers.
        while self.tasks.try_join_next().is_some() {}
        self.queues.retain(|_, queue| !queue.is_closed());
        let key = (node, handover.partition.directory().to_owned());
        let queue = self.queues.entry(key).or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            self.tasks
                .spawn(run(handover.mirror.clone(), node, pool, receiver));
            sender
        });
        queue.send(jobs).ok();
    }
}

async fn run(
    mirror: Arc<MirrorPlane>,
    node: NodeId,
    pool: ConnectionPool,
    mut queue: mpsc::UnboundedReceiver<Vec<Job>>,
) {
    let mut copier = Copier {
        mirror,
        reader: RangeReader::new(pool.clone()),
        pool,
        reviewed_at: Instant::now(),
        appending: Duration::ZERO,
    };
    let mut reviews = tokio::time::interval(REVIEW_EVERY);
    reviews.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_work = false;
    loop {
        tokio::select! {
            biased;
            jobs = queue.recv() => {
                let Some(jobs) = jobs else { return };
                copier.configure();
                let local_starts = local_starts(&copier.mirror, node, &jobs).await;
                for Job { handover, mut read } in jobs {
                    let key = (read.topic.clone(), read.partition);
                    read.local_start = local_starts.as_ref().and_then(|it| it.get(&key));
                    copier.reader.add(handover, read);
                }
                has_work = true;
            }
            _ = reviews.tick(), if has_work => copier.review(),
            next = copier.reader.next(), if has_work => match next {
                Some((handover, Ok(chunk))) => copier.append(&handover, chunk).await,
                Some((handover, Err(end))) => handover.ended(end),
                None => has_work = false,
            }
        }
    }
}

/// Where the backlogs leave the broker's remote storage. Live partitions are local.
async fn local_starts(mirror: &MirrorPlane, node: NodeId, jobs: &[Job]) -> Option<LocalStarts> {
    let backlogs = jobs.iter().map(|it| &it.read).filter(|it| !it.is_live);
    let keys = Vec::from_iter(backlogs.map(|it| (it.topic.clone(), it.partition)));
    let source = mirror.source();
    let list = async {
        let broker = source.cluster().ok()?.broker(node).await.ok()?;
        LocalStarts::of_many(&broker, &keys).await.ok()
    };
    let list = (keys.len() > REMOTE_READS_MAX).then_some(list)?;
    tokio::time::timeout(LIST_WAIT, list).await.ok()?
}

struct Copier {
    mirror: Arc<MirrorPlane>,
    pool: ConnectionPool,
    reader: RangeReader<Arc<Handover>>,
    reviewed_at: Instant,
    /// The time in appends since then.
    appending: Duration,
}

impl Copier {
    async fn append(&mut self, handover: &Arc<Handover>, chunk: Chunk) {
        let began = Instant::now();
        // Requests that were just spawned on this thread must not wait for the disk.
        tokio::task::yield_now().await;
        let is_backlog = handover.is_backlog(&chunk);
        if !handover.append(chunk) {
            handover.ended(RangeEnd::Discontinuous);
            self.reader.retain(|it| !Arc::ptr_eq(it, handover));
        } else if is_backlog {
            handover.partition.local.mirror_pace(TimeMs(now_ms())).await;
        }
        self.appending += began.elapsed();
    }

    fn configure(&mut self) {
        let settings = self.mirror.settings();
        let fetch = &settings.fetch;
        self.pool.set_max(fetch.extra_connections_max);
        self.reader.options = RangeOptions {
            read_committed: fetch.isolation == Isolation::ReadCommitted,
            wait_ms: fetch.wait_ms_max.max(REMOTE_READ_WAIT_MS),
            response_bytes_max: fetch.response_bytes_max.unwrap_or(i32::MAX),
            order: self.mirror.throttles.load().order(self.mirror.name()),
        };
    }

    fn review(&mut self) {
        self.configure();
        let elapsed = std::mem::replace(&mut self.reviewed_at, Instant::now()).elapsed();
        let is_bound = std::mem::take(&mut self.appending) > elapsed.mul_f64(APPEND_SHARE_MAX);
        if self.pool.alone_bytes_max().is_some() {
            self.reader.abandon_large_reads();
        }
        self.reader.retain(|it| {
            it.partition.with(|s| s.ranges.is_append_bound = is_bound);
            it.is_valid()
        });
        self.mirror.note_waiting_partitions();
    }
}

impl MirrorPlane {
    /// What limits the copy of a partition that is behind, if that is known.
    pub(super) fn copy_limit(&self, partition: &PartitionFetchState) -> Option<CopyLimit> {
        if partition.with(|s| s.ranges.is_handed_over() && s.ranges.is_append_bound) {
            return Some(CopyLimit::Destination);
        }
        let node = partition.with(|s| s.fetch_from())?;
        Some(match self.source().existing_pool(node)?.limit()? {
            PoolLimit::Configured => CopyLimit::Connections,
            PoolLimit::Rejected => CopyLimit::SourceConnections,
            PoolLimit::Quota => CopyLimit::SourceQuota,
            PoolLimit::NoGain => CopyLimit::Network,
        })
    }
}
