//! A mirror that keeps no records, and measures how old they are when they arrive.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::{ClientError, Connection, ConnectionOptions, Peer};
use tarn_fetch::{
    AfterError, CatchUpOrder, FetchOptions, FetchPolicy, FetchedPartition, FetcherKey, Finished,
    HeldBackReason, LogBounds, NextRequest, NoOffset, PartitionRequest, RequestLimits, Requested,
    Served, SharedRate, Throttle,
};
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition};
use tarn_wire::fetch_stream::{DivergingEpoch, FetchPartitionEnd, FetchPartitionStart};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::time::Instant;

use super::source::{Broker, Log, TOPIC_ID};

#[derive(Default)]
pub(super) struct Progress {
    pub(super) end: i64,
    pub(super) bytes: u64,
    /// The ends of the source that are not reached yet, and when it had them.
    source_ends: VecDeque<(i64, Instant)>,
    complete_at: Option<Instant>,
    longest_lag: Duration,
}

pub(super) struct Partition {
    topic: Str,
    number: i32,
    pub(super) log: Log,
    pub(super) progress: Mutex<Progress>,
}

impl Partition {
    pub(super) fn new(number: i32, log: Log) -> Arc<Partition> {
        Arc::new(Partition {
            topic: "t".into(),
            number,
            log,
            progress: Mutex::default(),
        })
    }

    fn measure_lag(&self) {
        let mut progress = self.progress.lock();
        let lag = self.log.written_at(progress.end).map(|at| at.elapsed());
        progress.longest_lag = progress.longest_lag.max(lag.unwrap_or_default());
    }

    pub(super) fn forget_lag(&self) {
        let mut progress = self.progress.lock();
        progress.source_ends.clear();
        progress.complete_at = None;
    }

    /// The longest time for which a new batch was missing since the last call.
    pub(super) fn take_longest_lag(&self) -> Duration {
        self.measure_lag();
        std::mem::take(&mut self.progress.lock().longest_lag)
    }
}

impl FetchedPartition for Partition {
    fn key(&self) -> TopicIdPartition {
        TopicIdPartition::new(TOPIC_ID, self.number)
    }

    fn topic(&self) -> &Str {
        &self.topic
    }

    fn partition(&self) -> i32 {
        self.number
    }

    fn topic_id(&self) -> Option<Uuid> {
        Some(TOPIC_ID)
    }

    fn directory(&self) -> &Path {
        Path::new("/nowhere")
    }
}

/// One node.
pub(super) struct Mirror {
    /// By their ids.
    pub(super) brokers: Vec<(Arc<Broker>, Arc<SharedRate>)>,
    pub(super) linger: Duration,
    pub(super) throttle: Option<Arc<Throttle>>,
}

impl FetchPolicy for Mirror {
    type Partition = Partition;
    type PartitionResponse = (FetchPartitionStart, Requested);
    type Progress = Served;
    type Error = ClientError;

    fn options(&self) -> FetchOptions {
        FetchOptions {
            replica_id: -1,
            replica_epoch: -1,
            wait_ms_max: 500,
            quiet_wait_ms_max: 1_000,
            linger: Some(self.linger),
            min_bytes: 1,
            partition_bytes_max: 1 << 20,
            response_bytes_max: None,
            read_committed: false,
            acknowledges: false,
        }
    }

    async fn connect(&self, key: FetcherKey) -> Result<Connection, ClientError> {
        let port = self.brokers[key.broker.0 as usize].0.port;
        let address = format!("127.0.0.1:{port}").parse().unwrap();
        let options = ConnectionOptions {
            request_timeout: Duration::from_secs(300),
            ..ConnectionOptions::default()
        };
        Connection::open(Peer::bootstrap(address), options).await
    }

    fn failed(&self, error: &ClientError) {
        panic!("{error}");
    }

    fn next_request(&self, it: &Partition, limits: RequestLimits, _: Instant) -> NextRequest {
        NextRequest::Now(PartitionRequest {
            current_leader_epoch: LeaderEpoch(0),
            fetch_offset: it.progress.lock().end,
            last_fetched_epoch: LeaderEpoch::NONE,
            log_start_offset: -1,
            bytes_max: limits.bytes_max,
        })
    }

    fn begin(
        &self,
        _: &Arc<Partition>,
        start: FetchPartitionStart,
        requested: Requested,
    ) -> Option<Self::PartitionResponse> {
        Some((start, requested))
    }

    fn push(&self, _: &Arc<Partition>, _: &mut Self::PartitionResponse, _: &[u8]) {}

    fn finish(
        &self,
        partition: &Arc<Partition>,
        (start, requested): Self::PartitionResponse,
    ) -> Finished<Served> {
        partition.measure_lag();
        let broker = &self.brokers[partition.log.broker].0;
        broker.unread.lock().remove(&partition.number);

        let (mut progress, mut served) = (partition.progress.lock(), Served::default());
        let received = u64::from(start.records_len.unwrap_or(0));
        while served.bytes + partition.log.size(progress.end) as u64 <= received {
            served.bytes += partition.log.size(progress.end) as u64;
            served.batches += 1;
            progress.end += 1;
        }
        progress.bytes += served.bytes;
        served.offsets = served.batches;
        served.offsets_left = start.high_watermark.abs_diff(progress.end);
        let source_end = (start.high_watermark, requested.sent);
        progress.source_ends.push_back(source_end);
        Finished::Good {
            appended: served.batches > 0,
            lagging: served.offsets_left > 0,
            progress: served,
        }
    }

    fn record_progress(&self, all: Vec<(Arc<Partition>, Served)>) {
        for (partition, _) in all {
            let progress = &mut *partition.progress.lock();
            let ends = &mut progress.source_ends;
            let reached = ends.partition_point(|it| it.0 <= progress.end);
            let latest = ends.drain(..reached).next_back().map(|it| it.1);
            progress.complete_at = progress.complete_at.max(latest);
        }
    }

    fn nothing_new<'a>(&self, all: impl Iterator<Item = &'a Arc<Partition>>, sent: Instant) {
        for mut progress in all.map(|it| it.progress.lock()) {
            if progress.source_ends.is_empty() && progress.complete_at.is_some() {
                progress.complete_at = Some(sent);
            }
        }
    }

    fn lag(&self, partition: &Partition, _: TimeMs) -> Option<Duration> {
        let progress = partition.progress.lock();
        if let Some(complete_at) = progress.complete_at {
            return Some(complete_at.elapsed());
        }
        // A mirror needs a second to estimate the lag from the rate of writes.
        let watched = progress.source_ends.front()?.1.elapsed();
        let oldest_missing = partition.log.written_at(progress.end)?;
        (watched.as_secs() >= 1).then(|| oldest_missing.elapsed())
    }

    fn shared_rate(&self, key: FetcherKey) -> Arc<SharedRate> {
        self.brokers[key.broker.0 as usize].1.clone()
    }

    fn throttles(&self, partitions: &[Arc<Partition>]) -> Vec<Vec<Arc<Throttle>>> {
        vec![Vec::from_iter(self.throttle.clone()); partitions.len()]
    }

    fn catch_up_order(&self) -> CatchUpOrder {
        CatchUpOrder::SmallLagFirst
    }

    fn served(&self, _: &Partition, served: &Served) -> Served {
        *served
    }

    fn held_back(&self, _: &[Arc<Partition>], _: HeldBackReason) {}

    fn out_of_range(&self, _: &Arc<Partition>, _: Result<LogBounds, NoOffset>) {
        unreachable!("the source has every offset");
    }

    fn error(
        &self,
        _: &Arc<Partition>,
        code: ErrorCode,
        _: &FetchPartitionEnd,
        _: Requested,
    ) -> AfterError {
        unreachable!("the source returned {code:?}");
    }

    fn diverged(&self, _: &Arc<Partition>, _: DivergingEpoch, _: Requested) {
        unreachable!("the source has one epoch");
    }
}
