//! What a follower asks its leader for, does with a response, and makes of an error: its policy of
//! the fetch engine.
//!
//! Guards I-1: with durability `disk`, what a Fetch says of this broker's log ends is on its disk,
//! from the leader's high watermark on.
//!
//! A follower truncates by leader epoch. Epochs come from the batches, and empty epochs are not
//! recorded, so the same rule works for mirrored logs, which carry their source's epochs.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tarn_client::{ClientError, ConnectFault, Connection, ConnectionOptions, HostPort, Peer};
use tarn_fetch::{
    AfterError, FetchOptions, FetchPolicy, FetchedPartition, FetcherKey, Finished, HeldBackReason,
    LogBounds, NextRequest, NoOffset, PartitionRequest, RequestLimits, Requested,
};
use tarn_log::{LogDir, MirrorAppendInfo, Urgency};
use tarn_types::{LeaderEpoch, NodeId, TimeMs, TopicIdPartition};
use tarn_wire::fetch_stream::{DivergingEpoch, FetchPartitionEnd, FetchPartitionStart};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::ReplicationConfig;
use crate::durability::Durability;
use crate::error::ReplicaError;
use crate::offsets::EpochEnd;
use crate::partition::{Partition, ReplicaAppend};
use crate::role::LeaderBounds;
use crate::shared::Shared;

/// First version of Fetch in which the leader compares the epoch of our last record with its log.
/// An older leader is not followed: a tail that it never had would stay.
const DIVERGING_FROM: i16 = 12;
/// The longest wait for a connection: a leader that comes back is not to be missed for longer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A follower asks several times within `replica.lag.time.max.ms`, however quiet its leader is.
const QUIET_PART_OF_LAG_MAX: u32 = 8;
/// How soon the leader learns that a log start offset has been stored.
const STORED_START_CHECK_EVERY: Duration = Duration::from_millis(100);
/// Errors in a row after which the log tells of them, and again after each doubling.
const TOLD_FROM: u32 = 8;

/// Of all partitions that this broker follows.
pub struct FollowerPolicy {
    pub(crate) config: ReplicationConfig,
    pub(crate) shared: Arc<Shared>,
    pub(crate) dirs: Vec<Weak<LogDir>>,
    pub(crate) broker_epoch: Arc<AtomicI64>,
}

/// Why a fetcher ended.
#[derive(Debug, thiserror::Error)]
pub enum FetcherError {
    /// Its connection ended.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// It is not known where the leader is.
    #[error("broker {0} has no listener {1} in the metadata")]
    NoEndpoint(i32, Str),
}

/// A partition's part of a response.
pub struct LeaderResponse {
    epoch: LeaderEpoch,
    offset: i64,
    leader: LeaderBounds,
    received: TimeMs,
    /// The size of its records.
    records_bytes: usize,
    append: AppendState,
}

/// How far the records of a response have been appended. Large states are boxed, because most
/// responses hold a few small batches or only a high watermark.
enum AppendState {
    NotStarted,
    /// The records arrive in several pieces.
    Open(Box<ReplicaAppend>),
    /// The records arrived in one piece.
    Done(Appended),
    Failed(Box<ReplicaError>),
}

/// What a finished append means for the next Fetch.
#[derive(Default)]
struct Appended {
    has_batches: bool,
    is_cut_off: bool,
}

impl From<MirrorAppendInfo> for Appended {
    fn from(info: MirrorAppendInfo) -> Appended {
        Appended {
            has_batches: info.batches > 0,
            is_cut_off: info.partial_tail_bytes > 0,
        }
    }
}

impl FetchedPartition for Partition {
    fn key(&self) -> TopicIdPartition {
        TopicIdPartition::new(Partition::topic_id(self), self.index())
    }

    fn topic(&self) -> &Str {
        Partition::topic(self)
    }

    fn partition(&self) -> i32 {
        self.index()
    }

    fn topic_id(&self) -> Option<Uuid> {
        Some(Partition::topic_id(self))
    }

    fn directory(&self) -> &std::path::Path {
        self.log().dir_state().path()
    }
}

impl FollowerPolicy {
    /// Something went wrong with one partition: it is left alone for a while, and told of when that
    /// lasts.
    fn block(&self, partition: &Partition, why: &dyn std::fmt::Display) {
        let failures = partition.block(self.config.backoff);
        if failures >= TOLD_FROM && failures.is_power_of_two() {
            warn!(
                ?partition,
                failures, "cannot replicate the partition from its leader: {why}"
            );
        } else {
            debug!(?partition, "{why}");
        }
    }

    /// A leader that rejects a login or a certificate is reachable.
    fn note_connection_attempt(&self, leader: NodeId, error: Option<&ClientError>) {
        let is_unreachable = error.is_some_and(|error| {
            error.is_connectivity() && error.fault() == ConnectFault::NoResponse
        });
        let mut unreachable = self.shared.unreachable_leaders.lock();
        if is_unreachable {
            unreachable.insert(leader, Instant::now());
        } else {
            unreachable.remove(&leader);
        }
    }

    fn is_settled(&self, partition: &Partition) -> bool {
        let log = partition.log();
        self.shared.durability == Durability::PageCache || log.durable_end() >= log.log_end_offset()
    }
}

impl LeaderResponse {
    fn push(&mut self, partition: &Arc<Partition>, piece: &[u8]) -> Result<(), ReplicaError> {
        match &mut self.append {
            AppendState::NotStarted if piece.len() == self.records_bytes => {
                let info = partition.replica_append_whole(
                    self.epoch,
                    self.offset,
                    piece,
                    self.received,
                )?;
                self.append = AppendState::Done(info.into());
            }
            AppendState::NotStarted => {
                let mut append =
                    partition.replica_append(self.epoch, self.offset, self.received)?;
                append.push(piece)?;
                self.append = AppendState::Open(Box::new(append));
            }
            AppendState::Open(append) => append.push(piece)?,
            AppendState::Done(_) | AppendState::Failed(_) => {}
        }
        Ok(())
    }
}

impl FetchPolicy for FollowerPolicy {
    type Partition = Partition;
    type PartitionResponse = LeaderResponse;
    type Progress = ();
    type Error = FetcherError;

    const RECORDS_PROGRESS: bool = false;

    fn options(&self) -> FetchOptions {
        let quiet_max = self.shared.lag_max / QUIET_PART_OF_LAG_MAX;
        FetchOptions {
            replica_id: self.shared.node_id.0,
            replica_epoch: self.broker_epoch.load(Ordering::Acquire),
            wait_ms_max: self.config.wait_ms_max,
            quiet_wait_ms_max: i32::try_from(quiet_max.as_millis()).unwrap_or(i32::MAX),
            linger: Some(Duration::ZERO),
            min_bytes: self.config.min_bytes,
            partition_bytes_max: self.config.partition_bytes_max,
            response_bytes_max: self.config.response_bytes_max,
            read_committed: false,
            acknowledges: true,
        }
    }

    async fn connect(&self, key: FetcherKey) -> Result<Connection, FetcherError> {
        let listener = &self.config.listener;
        let image = self.shared.image.load_full();
        let endpoint = image
            .broker(key.broker)
            .and_then(|broker| broker.endpoint(listener))
            .ok_or_else(|| FetcherError::NoEndpoint(key.broker.0, listener.clone()))?;
        let peer = Peer {
            address: HostPort {
                host: endpoint.host.clone(),
                port: endpoint.port,
            },
            node: Some(key.broker),
        };
        let id = format!("broker-{}-fetcher-{}", self.shared.node_id.0, key.index);
        let options = ConnectionOptions {
            client_id: Str::from(id),
            connect_timeout: self.config.connection.connect_timeout.min(CONNECT_TIMEOUT),
            ..self.config.connection.clone()
        };
        let opened = Connection::open(peer, options).await;
        self.note_connection_attempt(key.broker, opened.as_ref().err());
        let connection = opened?;
        self.shared.lost_leaders.answered(key.broker);
        Ok(connection)
    }

    fn failed(&self, error: &FetcherError) {
        debug!("a replica fetcher stopped: {error}");
    }

    fn next_request(
        &self,
        partition: &Partition,
        limits: RequestLimits,
        now: Instant,
    ) -> NextRequest {
        let Some((_, epoch)) = partition.followed() else {
            return NextRequest::Never;
        };
        if limits.version < DIVERGING_FROM || partition.log().dir_state().offline_reason().is_some()
        {
            return NextRequest::Never;
        }
        if let Some(until) = partition.blocked_until().filter(|&until| until > now) {
            return NextRequest::NotBefore(until);
        }
        if let Some(fault) = partition.fault() {
            self.block(partition, &fault);
            return NextRequest::NotBefore(partition.blocked_until().unwrap_or(now));
        }
        if let Some(until) = partition.throttled_until(now) {
            return NextRequest::NotBefore(until);
        }
        if !self.is_settled(partition) && !partition.claims_nothing() {
            // The sync failed, which has been told.
            self.block(partition, &"the local log is not synced to disk");
            let until = partition.blocked_until().unwrap_or(now);
            return NextRequest::NotBefore(until);
        }
        let log = partition.log();
        NextRequest::Now(PartitionRequest {
            current_leader_epoch: epoch,
            fetch_offset: log.log_end_offset(),
            last_fetched_epoch: log.latest_epoch().unwrap_or(LeaderEpoch::NONE),
            // The leader acknowledges DeleteRecords by this offset.
            log_start_offset: log.stored_start_offset(),
            bytes_max: limits.bytes_max,
        })
    }

    /// Brings to the disk what the last response brought, all partitions together. One that is
    /// still behind is not waited for: it would catch up no faster than the disk answers.
    async fn settle(&self, partitions: &[Arc<Partition>], touched: &[usize]) {
        let mut syncs = Vec::with_capacity(touched.len());
        let touched = || touched.iter().filter_map(|&index| partitions.get(index));
        for partition in touched() {
            if !self.is_settled(partition) {
                if partition.claims_nothing() {
                    partition.sync_later();
                } else {
                    syncs.push((&**partition, partition.log().log_end_offset()));
                }
            }
        }
        if let Some(synced) = Partition::sync_together(syncs.iter().copied(), Urgency::Immediate)
            && let Ok(failures) = synced.await
        {
            for (partition, _) in syncs {
                if let Some(error) = failures.of(partition.log()) {
                    self.block(partition, &partition.failed(error));
                }
            }
        }
        for partition in touched() {
            if let Err(error) = partition.follow_log_start() {
                self.block(partition, &error);
            }
        }
    }

    fn is_outdated(&self, partition: &Partition, request: PartitionRequest) -> bool {
        let log = partition.log();
        // The flag first: once it is clear, the local start offset is the stored one.
        log.has_unstored_start()
            || log.local_start_offset() != request.log_start_offset
            || log.log_end_offset() != request.fetch_offset
            || partition.leader_epoch() != request.current_leader_epoch
            || partition.fault().is_some()
            || log.dir_state().offline_reason().is_some()
    }

    /// A new leader epoch comes with a nudge, and a new log end with a response.
    fn local_changes(&self) -> Option<u64> {
        let mut changes = self.shared.faults.load(Ordering::Acquire);
        for dir in &self.dirs {
            let dir = dir.upgrade()?;
            let state = dir.state();
            changes += state.start_moves() + u64::from(state.offline_reason().is_some());
        }
        Some(changes)
    }

    fn renew_at(&self, partition: &Partition, now: Instant) -> Option<Instant> {
        let is_storing = partition.log().has_unstored_start();
        is_storing.then(|| now + STORED_START_CHECK_EVERY)
    }

    fn out_of_range(&self, partition: &Arc<Partition>, bounds: Result<LogBounds, NoOffset>) {
        let Some(epoch) = partition.take_out_of_range() else {
            return;
        };
        let bounds = match bounds {
            Ok(bounds) => bounds,
            Err(why) => {
                return self.block(
                    partition,
                    &format!("cannot get the leader's log start and end offsets: {why:?}"),
                );
            }
        };
        let end = partition.log().log_end_offset();
        let done = if end < bounds.start {
            partition.start_over_at(epoch, bounds.start)
        } else if end > bounds.end {
            let leader = EpochEnd {
                epoch: LeaderEpoch(i32::MAX),
                end_offset: bounds.end,
            };
            partition.cut_to_leader(epoch, leader).map(|_| ())
        } else {
            // It was out of range a moment ago; the next Fetch finds out.
            return self.block(
                partition,
                &"the fetch offset was reported out of range, but is now within the leader's log",
            );
        };
        if let Err(error) = done {
            self.block(partition, &error);
        }
    }

    fn begin(
        &self,
        _: &Arc<Partition>,
        start: FetchPartitionStart,
        requested: Requested,
    ) -> Option<Self::PartitionResponse> {
        Some(LeaderResponse {
            epoch: requested.fenced_with?,
            offset: requested.offset,
            leader: LeaderBounds {
                high_watermark: start.high_watermark,
                log_start: start.log_start_offset,
            },
            received: requested.received.time,
            records_bytes: start.records_len.unwrap_or(0) as usize,
            append: AppendState::NotStarted,
        })
    }

    fn push(&self, partition: &Arc<Partition>, response: &mut LeaderResponse, piece: &[u8]) {
        if let Err(error) = response.push(partition, piece) {
            response.append = AppendState::Failed(Box::new(error));
        }
    }

    fn finish(&self, partition: &Arc<Partition>, response: LeaderResponse) -> Finished<()> {
        let appended = match response.append {
            AppendState::NotStarted => Ok(Appended::default()),
            AppendState::Open(append) => append.finish().map(Appended::from),
            AppendState::Done(appended) => Ok(appended),
            AppendState::Failed(error) => Err(*error),
        };
        let appended = match appended {
            Ok(appended) => appended,
            Err(error) => {
                // Whoever follows no more has nothing to wait for.
                if !matches!(error, ReplicaError::NotFollower { .. }) {
                    self.block(partition, &error);
                }
                return Finished::Failed;
            }
        };
        let is_news = partition.follow_bounds(response.epoch, response.leader);
        let is_behind = response.leader.high_watermark > partition.log().log_end_offset();
        Finished::Good {
            progress: (),
            appended: is_news || appended.has_batches,
            lagging: appended.is_cut_off || is_behind,
        }
    }

    fn error(
        &self,
        partition: &Arc<Partition>,
        code: ErrorCode,
        _: &FetchPartitionEnd,
        requested: Requested,
    ) -> AfterError {
        if code == ErrorCode::OFFSET_OUT_OF_RANGE
            && let Some(epoch) = requested.fenced_with
        {
            partition.note_out_of_range(epoch);
            return AfterError::AskBounds;
        }
        self.block(partition, &code.name());
        AfterError::Nothing
    }

    fn diverged(
        &self,
        partition: &Arc<Partition>,
        diverging: DivergingEpoch,
        requested: Requested,
    ) {
        let Some(epoch) = requested.fenced_with else {
            return;
        };
        let leader = EpochEnd {
            epoch: LeaderEpoch(diverging.epoch),
            end_offset: diverging.end_offset,
        };
        if let Err(error) = partition.cut_to_leader(epoch, leader) {
            self.block(partition, &error);
        }
    }

    fn held_back(&self, partitions: &[Arc<Partition>], reason: HeldBackReason) {
        debug!(
            partitions = partitions.len(),
            ?reason,
            "the leader is delaying or throttling fetch responses"
        );
    }
}
