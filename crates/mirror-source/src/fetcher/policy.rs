//! What a mirror asks for, does with a response, and makes of an error: its policy of the fetch
//! engine.
//!
//! A mirror asks as a consumer. Records are taken within what the source claims
//! ([`crate::claims`]), and, where the source has no topic ids, only when they are proven to follow
//! ours ([`super::proof`]).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::{BrokerNode, Connection, HostPort};
use tarn_fetch::{
    AfterError, Answer, Behind, CatchUpOrder, ConnectionPool, FetchOptions, FetchPolicy,
    FetcherKey, Finished, HeldBackReason, LogBounds, Moment, NextRequest, NoOffset,
    PartitionRequest, RequestLimits, Requested, Served, SharedRate, Throttle,
};
use tarn_mirror_model::config::Isolation;
use tarn_replica::DeferredWakeup;
use tarn_types::{LeaderEpoch, NodeId, TimeMs, now_ms};
use tarn_wire::fetch_stream::{
    DivergingEpoch, FetchPartitionEnd, FetchPartitionStart, NodeEndpoint,
};
use tarn_wire::{ErrorCode, Str};
use tokio::time::Instant;
use tracing::warn;

use super::answers::{OnError, OutOfRange, on_error, out_of_range};
use super::checks::no_value;
use super::demand::Demand;
use super::gap;
use super::lag::Exchange;
use super::mirror::MirrorPlane;
use super::partition_response::{PartitionProgress, PartitionResponse, RequestedFrom};
use super::partition_state::{LogEnds, PartitionFetchState, SourceLeader, is_empty, last_epoch};
use super::proof::{Wanted, tail};
use super::ranges::{Copiers, Declined, Job};
use crate::source::{FetcherError, NoValue, SourceClient, believed_bound, throttled};

/// Replica id and epoch of a consumer.
const CONSUMER: i32 = -1;
/// First version of Fetch in which the source compares the epoch of our last record with its log.
const DIVERGING_FROM: i16 = 12;
/// How often a partition that waits for its uploads is checked.
const UPLOAD_WAIT: Duration = Duration::from_millis(50);
/// How long fetchers use large responses after a backlog was unsuitable for ranges.
const UNSUITABLE_FOR: Duration = Duration::from_secs(10);
/// Shortest time between two warnings about records that the source withholds.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// One mirror over one set of connections; a changed source makes a new one.
pub(super) struct MirrorPolicy {
    mirror: Arc<MirrorPlane>,
    source: Arc<SourceClient>,
    warned_at: Mutex<Option<Instant>>,
    pub(super) demand: Mutex<Demand>,
    copiers: Mutex<Copiers>,
    unsuitable_until: Mutex<Option<Instant>>,
}

impl MirrorPolicy {
    pub(super) fn new(mirror: Arc<MirrorPlane>, source: Arc<SourceClient>) -> Arc<MirrorPolicy> {
        Arc::new(MirrorPolicy {
            mirror,
            source,
            warned_at: Mutex::default(),
            demand: Mutex::new(Demand::new(Instant::now())),
            copiers: Mutex::default(),
            unsuitable_until: Mutex::default(),
        })
    }

    fn pool(&self, key: FetcherKey) -> ConnectionPool {
        self.source.pool(key.broker, &self.mirror.settings())
    }

    /// The offset up to which the source would serve records. The `unstable` offsets reach from its
    /// last stable offset to its high watermark.
    fn readable_end(&self, unstable: Range<i64>) -> i64 {
        if !unstable.is_empty() && self.options().read_committed {
            return unstable.start;
        }
        unstable.end
    }

    fn find_leader(
        &self,
        partition: &Arc<PartitionFetchState>,
        tags: &FetchPartitionEnd,
        text: &str,
    ) {
        let hint = tags.current_leader.map(|l| SourceLeader {
            node: NodeId(l.leader_id),
            epoch: LeaderEpoch(l.leader_epoch),
        });
        let hint = hint.filter(|h| h.node.is_known());
        let known = partition.with(|s| s.leader);
        let name = partition.name();
        let highest = self.source.leaders().epoch(&name.topic, name.partition);
        let moved = hint.filter(|hint| hint.epoch >= highest && known != Some(*hint));
        if let Some(leader) = moved {
            self.source.remember(&partition.assignment, leader.epoch);
        }
        partition.with(|s| s.set_leader(moved));
        if moved.is_none() {
            partition.back_off(text, now_ms());
            self.mirror.refresh_wanted(&partition.name().topic);
        } else {
            self.mirror.stalled(partition, text);
        }
        self.mirror.wake();
    }

    fn has_newer_leader(&self, partition: &PartitionFetchState) -> bool {
        let name = partition.name();
        let highest = self.source.leaders().epoch(&name.topic, name.partition);
        let epoch = partition.with(|s| s.leader?.epoch.known());
        epoch.is_some_and(|epoch| epoch < highest)
    }

    fn refresh_topic(&self, partition: &Arc<PartitionFetchState>, text: &str) {
        partition.with(|s| s.set_leader(None));
        partition.back_off(text, now_ms());
        self.mirror.refresh_wanted(&partition.name().topic);
        self.mirror.wake();
    }

    fn no_bounds(&self, partition: &Arc<PartitionFetchState>, why: &NoValue) {
        no_value(&self.mirror, partition, why, "ListOffsets");
        self.mirror.wake();
    }
}

/// From where a partition was asked for with this offset.
fn requested_from(partition: &PartitionFetchState, offset: i64) -> RequestedFrom {
    let needs_proof = partition.assignment.source_topic_id.is_none();
    if needs_proof && offset >= 0 && offset < partition.local.log().log_end_offset() {
        RequestedFrom::AtTail
    } else {
        RequestedFrom::AtEnd(offset)
    }
}

/// Whether records behind our log end may be taken without our last batch in front of them.
fn may_take(partition: &PartitionFetchState, from: RequestedFrom, begun: Instant) -> bool {
    if partition.assignment.source_topic_id.is_some() || from == RequestedFrom::AtTail {
        return true;
    }
    let end = partition.local.log().log_end_offset();
    is_empty(&partition.local) || partition.with(|s| s.overlap.may_take(begun, end))
}

impl FetchPolicy for MirrorPolicy {
    type Partition = PartitionFetchState;
    type PartitionResponse = PartitionResponse;
    type Progress = PartitionProgress;
    type Error = FetcherError;

    fn options(&self) -> FetchOptions {
        let settings = self.mirror.settings();
        let fetch = &settings.fetch;
        FetchOptions {
            replica_id: CONSUMER,
            replica_epoch: CONSUMER.into(),
            wait_ms_max: fetch.wait_ms_max,
            quiet_wait_ms_max: fetch.wait_ms_max.saturating_mul(2),
            linger: fetch.linger_ms.map(|it| Duration::from_millis(it.into())),
            min_bytes: fetch.min_bytes,
            partition_bytes_max: fetch.partition_bytes_max,
            response_bytes_max: fetch.response_bytes_max,
            read_committed: fetch.isolation == Isolation::ReadCommitted,
            acknowledges: false,
        }
    }

    fn rack(&self) -> Str {
        self.mirror.rack()
    }

    /// Connects and makes sure that this is still the cluster the mirror was made for.
    async fn connect(&self, key: FetcherKey) -> Result<Connection, FetcherError> {
        let settings = self.mirror.settings();
        self.source
            .connect_fetcher(key.broker, key.index, &settings)
            .await
    }

    fn takes_backlogs(&self, key: FetcherKey) -> bool {
        let pool = self.pool(key);
        pool.is_available()
            && pool.alone_bytes_max().is_none()
            && *self.unsuitable_until.lock() < Some(Instant::now())
    }

    fn backlog_bytes_max(&self, key: FetcherKey) -> i32 {
        self.pool(key).alone_bytes_max().unwrap_or(i32::MAX)
    }

    fn served_live(&self, key: FetcherKey, lag: Duration) {
        self.pool(key).observe_live(lag);
    }

    fn hand_over<'a>(
        &self,
        key: FetcherKey,
        behind: impl Iterator<Item = Behind<'a, PartitionFetchState>>,
        sent: Instant,
        answer: Answer,
    ) -> Vec<usize> {
        let pool = self.pool(key);
        pool.observe_behind(key.index, answer);
        if pool.is_disabled() || pool.alone_bytes_max().is_some() {
            return Vec::new();
        }
        let behind = Vec::from_iter(behind.filter(|it| Job::is_useful(&self.mirror, it)));
        // A response to a later Fetch proves that the pool has reached the fetcher's process.
        if behind.is_empty() || pool.try_open(behind.len()).is_none_or(|since| since > sent) {
            return Vec::new();
        }
        let mut taken = Vec::new();
        let mut jobs = Vec::new();
        for candidate in behind {
            match Job::take(&self.mirror, &candidate, key.broker, sent) {
                Ok(job) => {
                    taken.push(candidate.index);
                    jobs.push(job);
                }
                Err(Declined::Briefly) => {}
                Err(Declined::Unsuitable) => {
                    *self.unsuitable_until.lock() = Some(Instant::now() + UNSUITABLE_FOR);
                }
            }
        }
        self.copiers.lock().start(key.broker, pool, jobs);
        taken
    }

    fn throttled(&self, key: FetcherKey, throttle_ms: i32) {
        self.pool(key).observe_throttle(throttle_ms);
    }

    fn answered(&self) {
        self.mirror.counters.responses.add(1);
        self.source.reach().answered();
    }

    fn busy(&self) {
        if self.demand.lock().note_busy(Instant::now()) {
            self.mirror.wake();
        }
    }

    async fn pace(&self, partition: &PartitionFetchState) {
        partition.local.mirror_pace(TimeMs(now_ms())).await;
    }

    fn failed(&self, error: &FetcherError) {
        self.mirror.counters.errors.add(1);
        if let FetcherError::Client(e) = error
            && e.is_connectivity()
        {
            self.source.reach().broker_failed(now_ms());
        }
    }

    fn learn_broker(&self, endpoint: &NodeEndpoint) {
        let port = u16::try_from(endpoint.port).ok().filter(|&p| p > 0);
        if let (Ok(cluster), Some(port)) = (self.source.cluster(), port) {
            let address = HostPort {
                host: endpoint.host.clone(),
                port,
            };
            cluster.learn_node(BrokerNode {
                id: NodeId(endpoint.node_id),
                address,
                rack: endpoint.rack.clone(),
            });
        }
    }

    fn next_request(
        &self,
        partition: &PartitionFetchState,
        limits: RequestLimits,
        now: Instant,
    ) -> NextRequest {
        let wanted = partition.with(|s| {
            if s.ranges.is_handed_over() {
                return Err(NextRequest::HandedOver);
            }
            if !s.is_ready(now) || s.needs_start {
                let later = s.blocked_until.filter(|&until| until > now);
                return Err(later.map_or(NextRequest::Never, NextRequest::NotBefore));
            }
            // Read after the check above, because ranges move the log end.
            let end = partition.local.log().log_end_offset();
            let wanted = s.overlap.wanted(now, end);
            Ok((end, s.leader, s.bytes_min, s.gap_after(end), wanted))
        });
        let (end, leader, bytes_min, after_gap, wanted) = match wanted {
            Ok(wanted) => wanted,
            Err(not_now) => return not_now,
        };
        if partition.local.awaits_upload() {
            return NextRequest::NotBefore(now + UPLOAD_WAIT);
        }
        let bytes_max = limits.bytes_max.max(bytes_min);
        let records = (after_gap.unwrap_or(end), bytes_max);
        let (fetch_offset, bytes_max) = match wanted {
            Wanted::Proof => tail(partition.local.log()).map_or(records, |(offset, bytes)| {
                (offset, bytes_max.saturating_add(bytes))
            }),
            Wanted::Growth if after_gap.is_none() && !is_empty(&partition.local) => (end, 1),
            Wanted::Growth | Wanted::Records => records,
        };
        let last_fetched_epoch = if limits.version >= DIVERGING_FROM && fetch_offset == end {
            last_epoch(&partition.local)
        } else {
            LeaderEpoch::NONE
        };
        NextRequest::Now(PartitionRequest {
            current_leader_epoch: leader
                .map_or(LeaderEpoch::NONE, |l| self.source.fencing_epoch(l.epoch)),
            fetch_offset,
            last_fetched_epoch,
            log_start_offset: -1,
            bytes_max,
        })
    }

    fn needs_start(&self, partition: &PartitionFetchState, now: Instant) -> bool {
        partition.is_ready(now) && partition.with(|s| s.needs_start)
    }

    fn start_found(&self, partition: &Arc<PartitionFetchState>, start: Result<i64, NoOffset>) {
        match start.map_err(NoValue::from).and_then(believed_bound) {
            Ok(start) => self.mirror.start_at(partition, start),
            Err(e) => self.no_bounds(partition, &e),
        }
    }

    fn out_of_range(
        &self,
        partition: &Arc<PartitionFetchState>,
        bounds: Result<LogBounds, NoOffset>,
    ) {
        let believed = bounds.map_err(NoValue::from).and_then(|b| {
            believed_bound(b.start)?;
            believed_bound(b.end)?;
            Ok(b)
        });
        let LogBounds { start, end } = match believed {
            Ok(bounds) => bounds,
            Err(e) => return self.no_bounds(partition, &e),
        };
        let local_end = partition.local.log().log_end_offset();
        match out_of_range(local_end, last_epoch(&partition.local), start..end) {
            OutOfRange::StartAt(new) => {
                partition.tracker.lock().progress.source_log_start = Some(start);
                match start < end && gap::needs_first_batch(partition, start) {
                    true => partition.with(|s| s.gap = Some(local_end..start)),
                    false => self.mirror.skip_to(partition, new),
                }
            }
            OutOfRange::Diverged(text) => self.mirror.diverged(partition, text),
            OutOfRange::Again(text) => partition.back_off(&text, now_ms()),
        }
    }

    fn begin(
        &self,
        partition: &Arc<PartitionFetchState>,
        start: FetchPartitionStart,
        requested: Requested,
    ) -> Option<PartitionResponse> {
        let ends = LogEnds {
            source: start.high_watermark,
            local: partition.local.log().log_end_offset(),
        };
        // Now, because a source that dies in the middle of the records had them all the same.
        if ends.source > ends.local && believed_bound(ends.source).is_ok() {
            self.mirror.counters.changes.add(1);
            partition
                .tracker
                .lock()
                .ends_at(ends, Exchange::between(requested.sent, requested.received));
        }
        let from = requested_from(partition, requested.offset);
        let has_records = start.records_len.is_some_and(|len| len > 0);
        if let Some(node) = NodeId(start.preferred_read_replica).known() {
            self.mirror.use_read_replica(partition, node, ends.source);
        }
        let has_news = has_records
            || self.readable_end(start.last_stable_offset..start.high_watermark) > ends.local;
        if has_news && !may_take(partition, from, requested.begun) {
            return None;
        }
        Some(PartitionResponse::new(
            partition.clone(),
            start,
            from,
            requested,
        ))
    }

    fn push(&self, _: &Arc<PartitionFetchState>, response: &mut PartitionResponse, piece: &[u8]) {
        response.push(piece);
        if let Some(offsets) = response.skipped.take() {
            self.mirror.count_skipped(&response.partition, offsets);
        }
    }

    fn finish(
        &self,
        partition: &Arc<PartitionFetchState>,
        response: PartitionResponse,
    ) -> Finished<PartitionProgress> {
        let begun = response.begun;
        let is_redirect = response.start.preferred_read_replica >= 0;
        let bytes = response.start.records_len.unwrap_or(0);
        let mut progress = match response.finish() {
            Ok(progress) => progress,
            Err(error) => {
                self.mirror.append_failed(partition, error);
                return Finished::Failed;
            }
        };
        if progress.unproven {
            // It is compared in full, as compaction may have changed the batch.
            partition.with(|s| s.overlap_not_proven());
            self.mirror.wake();
            return Finished::Unused;
        }
        let source_end = self.readable_end(progress.last_stable_offset..progress.high_watermark);
        partition.with(|s| {
            s.ranges.source_end = source_end;
            s.bytes_min = progress.cut_batch_bytes;
            if let Some(replica) = s.read_replica.as_mut().filter(|_| !is_redirect) {
                progress.high_watermark = replica.responded(progress.high_watermark);
            }
        });
        if partition.assignment.source_topic_id.is_none() {
            let served = self.served(partition, &progress);
            let behind = served.offsets_left > 0;
            let end = partition.local.log().log_end_offset();
            partition.with(|s| {
                if progress.proven {
                    s.overlap.proven(begun);
                }
                if progress.proven || behind || served.batches > 0 {
                    s.overlap.took(served.batches, behind);
                }
                if progress.proven && behind && served.batches == 0 {
                    s.overlap.continue_at(end);
                }
            });
        }
        if progress.moved_nothing {
            self.mirror.took_nothing(partition, &progress, bytes);
            return Finished::Unused;
        }
        Finished::Good {
            appended: progress.appended.is_some(),
            lagging: progress.high_watermark > partition.local.log().log_end_offset(),
            progress,
        }
    }

    fn error(
        &self,
        partition: &Arc<PartitionFetchState>,
        code: ErrorCode,
        tags: &FetchPartitionEnd,
        _: Requested,
    ) -> AfterError {
        self.mirror.counters.changes.add(1);
        let text = format!(
            "the source returned {} for {}: {}",
            code.name(),
            partition.name(),
            code.message()
        );
        // A follower learns the high watermark a moment after the leader.
        if code != ErrorCode::OFFSET_NOT_AVAILABLE && self.mirror.return_to_leader(partition, &text)
        {
            return AfterError::Nothing;
        }
        match on_error(code) {
            OnError::FindLeader => self.find_leader(partition, tags, &text),
            OnError::RefreshTopic => self.refresh_topic(partition, &text),
            OnError::Wait => partition.back_off(&text, now_ms()),
            OnError::CompareBounds => {
                self.mirror.stalled(partition, &text);
                return AfterError::AskBounds;
            }
            OnError::Fail(failure) => self.mirror.failed(partition, failure),
        }
        AfterError::Nothing
    }

    fn diverged(
        &self,
        partition: &Arc<PartitionFetchState>,
        diverging: DivergingEpoch,
        _: Requested,
    ) {
        let text = format!(
            "the log diverged from the source: epoch {} ends at offset {} at the source, but the \
             destination log ends at {}",
            diverging.epoch,
            diverging.end_offset,
            partition.local.log().log_end_offset()
        );
        if !self.mirror.return_to_leader(partition, &text) {
            self.mirror.diverged(partition, text);
        }
    }

    fn record_progress(&self, progress: Vec<(Arc<PartitionFetchState>, PartitionProgress)>) {
        let now = Moment::now();
        for (partition, progress) in &progress {
            let at = Exchange::between(progress.sent, now);
            self.mirror.answered(partition, progress, at);
        }
        DeferredWakeup::wake_together(progress.into_iter().filter_map(|(_, it)| it.wakeup));
    }

    fn nothing_new<'a>(
        &self,
        partitions: impl Iterator<Item = &'a Arc<PartitionFetchState>>,
        sent: Instant,
    ) {
        let at = Exchange::since(sent);
        for partition in partitions {
            // A deposed leader has no news, and returns no error.
            if self.has_newer_leader(partition) {
                partition.with(|s| s.set_leader(None));
                self.mirror.wake();
                continue;
            }
            partition.tracker.lock().nothing_new(at);
            if let Some(offset) = partition.with(|s| s.log_start_due.take()) {
                self.mirror.follow_log_start(partition, offset);
            }
        }
    }

    fn throttles(&self, partitions: &[Arc<PartitionFetchState>]) -> Vec<Vec<Arc<Throttle>>> {
        let all = self.mirror.throttles.load();
        let of = |p: &Arc<PartitionFetchState>| all.of(p.name()).map(|it| it.1.clone()).collect();
        partitions.iter().map(of).collect()
    }

    fn catch_up_order(&self) -> CatchUpOrder {
        self.mirror.throttles.load().order(self.mirror.name())
    }

    fn served(&self, partition: &PartitionFetchState, progress: &PartitionProgress) -> Served {
        let end = self.readable_end(progress.last_stable_offset..progress.high_watermark);
        let left = end.saturating_sub(partition.local.log().log_end_offset());
        let appended = progress.appended.as_ref();
        let offsets = appended.and_then(|it| Some(it.end_offset.abs_diff(it.first_offset?)));
        Served {
            offsets_left: u64::try_from(left).unwrap_or(0),
            offsets: offsets.unwrap_or(0),
            batches: appended.map_or(0, |it| it.batches),
            bytes: appended.map_or(0, |it| it.bytes),
        }
    }

    fn lag(&self, partition: &PartitionFetchState, now: TimeMs) -> Option<Duration> {
        partition.tracker.lock().lag.time_behind(now.0)
    }

    fn shared_rate(&self, key: FetcherKey) -> Arc<SharedRate> {
        self.pool(key).shared_rate
    }

    fn partitions_wait(&self) {
        self.mirror.note_waiting_partitions();
    }

    fn withheld(&self, partition: &PartitionFetchState, bytes: i32) {
        // Once is normal: a batch may not have fitted after those of other partitions.
        let is_repeated =
            std::mem::replace(&mut partition.tracker.lock().watchdog.is_withheld, true);
        let mut warned_at = self.warned_at.lock();
        if is_repeated && warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            *warned_at = Some(Instant::now());
            warn!(mirror = %self.mirror.name(), partition = %partition.name(), bytes,
                "the source has more records but returns none; reducing the fetch size");
        }
    }

    fn held_back(&self, partitions: &[Arc<PartitionFetchState>], reason: HeldBackReason) {
        let text = match reason {
            HeldBackReason::Throttled(throttle_ms) => throttled(throttle_ms),
            HeldBackReason::Empty(times) => {
                format!("the source responds immediately without records ({times} times in a row)")
            }
        };
        let now = now_ms();
        for partition in partitions.iter().filter(|p| p.is_live()) {
            partition.tracker.lock().set_error(&text, now);
        }
    }
}
