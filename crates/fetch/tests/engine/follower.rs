//! A follower, as small as the engine allows: its logs are lists of batches in memory.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tarn_client::{ClientError, Connection, ConnectionOptions, HostPort, Peer};
use tarn_fetch::{
    AfterError, FetchOptions, FetchPolicy, FetchedPartition, FetcherKey, Finished, HeldBackReason,
    LogBounds, NextRequest, NoOffset, PartitionRequest, RequestLimits, Requested,
};
use tarn_types::{LeaderEpoch, NodeId, TopicIdPartition};
use tarn_wire::fetch_stream::{
    DivergingEpoch, FetchPartitionEnd, FetchPartitionStart, NodeEndpoint,
};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::time::Instant;

use crate::fake::{NODE, header};

/// The node id of this broker.
pub(crate) const REPLICA_ID: i32 = 5;
/// The epoch under which this broker is registered.
pub(crate) const REPLICA_EPOCH: i64 = 1;
/// First version of Fetch in which the leader compares the epoch of our last record with its log.
const DIVERGING_FROM: i16 = 12;

/// The local log, and what the leader said of it.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) start: i64,
    pub(crate) batches: Vec<Bytes>,
    pub(crate) errors: Vec<ErrorCode>,
    pub(crate) truncated_to: Vec<i64>,
    /// Offsets in the progress that the engine handed over.
    pub(crate) recorded: i64,
    /// It may not be asked for before.
    pub(crate) blocked_until: Option<Instant>,
    /// Complete responses that left it out.
    pub(crate) nothing_new: usize,
    /// How often the engine asked for its next request.
    pub(crate) renewed: usize,
    leader_epoch: i32,
    is_fenced: bool,
}

impl Log {
    fn end(&self) -> i64 {
        let last = self.batches.last();
        last.map_or(self.start, |batch| header(batch).next_offset())
    }
}

/// A partition that this broker follows.
pub(crate) struct Replica {
    topic: Str,
    topic_id: Option<Uuid>,
    log: Mutex<Log>,
}

impl Replica {
    /// Of a topic without an id.
    pub(crate) fn new(topic: &str, leader_epoch: i32) -> Arc<Replica> {
        Replica::of(topic, None, leader_epoch)
    }

    pub(crate) fn of(topic: &str, topic_id: Option<Uuid>, leader_epoch: i32) -> Arc<Replica> {
        let log = Log {
            leader_epoch,
            ..Log::default()
        };
        Arc::new(Replica {
            topic: Str::from(topic),
            topic_id,
            log: Mutex::new(log),
        })
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock()
    }

    pub(crate) fn end(&self) -> i64 {
        self.log().end()
    }

    /// The controller tells of a new leadership.
    pub(crate) fn become_follower_at(&self, leader_epoch: i32) {
        let mut log = self.log();
        (log.leader_epoch, log.is_fenced) = (leader_epoch, false);
    }
}

impl FetchedPartition for Replica {
    fn key(&self) -> TopicIdPartition {
        let mut id = [0; 16];
        let name = self.topic.as_bytes();
        id[..name.len()].copy_from_slice(name);
        TopicIdPartition::new(Uuid(id), 0)
    }

    fn topic(&self) -> &Str {
        &self.topic
    }

    fn partition(&self) -> i32 {
        0
    }

    fn topic_id(&self) -> Option<Uuid> {
        self.topic_id
    }

    fn directory(&self) -> &Path {
        Path::new("/nowhere")
    }
}

/// What a response brought of one partition.
pub(crate) struct Arrived {
    bytes: Vec<u8>,
    high_watermark: i64,
}

/// What the engine told of a broker, not of one partition.
#[derive(Default)]
pub(crate) struct Told {
    pub(crate) answered: usize,
    pub(crate) failures: Vec<String>,
    /// Node id, host and port of brokers that responses named.
    pub(crate) brokers: Vec<(i32, Str, i32)>,
    /// Of how many partitions responses are held back, and why.
    pub(crate) held_back: Vec<(usize, HeldBackReason)>,
}

/// The policy of all followed partitions.
pub(crate) struct Follower {
    pub(crate) port: u16,
    /// Longest wait of a Fetch.
    pub(crate) wait_ms: i32,
    /// False = it fetches like a mirror.
    pub(crate) acknowledges: bool,
    pub(crate) linger: Mutex<Duration>,
    pub(crate) told: Mutex<Told>,
}

impl FetchPolicy for Follower {
    type Partition = Replica;
    type PartitionResponse = Arrived;
    /// Offsets that were appended.
    type Progress = i64;
    type Error = ClientError;

    fn options(&self) -> FetchOptions {
        FetchOptions {
            replica_id: REPLICA_ID,
            replica_epoch: REPLICA_EPOCH,
            wait_ms_max: self.wait_ms,
            quiet_wait_ms_max: self.wait_ms * 2,
            linger: Some(*self.linger.lock()),
            min_bytes: 1,
            partition_bytes_max: 1 << 20,
            response_bytes_max: None,
            read_committed: false,
            acknowledges: self.acknowledges,
        }
    }

    async fn connect(&self, key: FetcherKey) -> Result<Connection, ClientError> {
        assert_eq!(key.broker, NodeId(NODE));
        let address = HostPort {
            host: "127.0.0.1".into(),
            port: self.port,
        };
        Connection::open(Peer::bootstrap(address), ConnectionOptions::default()).await
    }

    fn answered(&self) {
        self.told.lock().answered += 1;
    }

    fn failed(&self, error: &ClientError) {
        self.told.lock().failures.push(format!("{error:?}"));
    }

    fn learn_broker(&self, endpoint: &NodeEndpoint) {
        let broker = (endpoint.node_id, endpoint.host.clone(), endpoint.port);
        self.told.lock().brokers.push(broker);
    }

    fn next_request(
        &self,
        partition: &Replica,
        limits: RequestLimits,
        now: Instant,
    ) -> NextRequest {
        let mut log = partition.log();
        log.renewed += 1;
        if let Some(until) = log.blocked_until.filter(|&until| until > now) {
            return NextRequest::NotBefore(until);
        }
        if log.is_fenced {
            return NextRequest::Never;
        }
        let last_epoch = log.batches.last();
        let last_epoch =
            last_epoch.map_or(LeaderEpoch::NONE, |b| LeaderEpoch(header(b).leader_epoch));
        NextRequest::Now(PartitionRequest {
            current_leader_epoch: LeaderEpoch(log.leader_epoch),
            fetch_offset: log.end(),
            last_fetched_epoch: if limits.version >= DIVERGING_FROM {
                last_epoch
            } else {
                LeaderEpoch::NONE
            },
            log_start_offset: log.start,
            bytes_max: limits.bytes_max,
        })
    }

    fn needs_start(&self, _: &Replica, _: Instant) -> bool {
        false
    }

    fn start_found(&self, _: &Arc<Replica>, _: Result<i64, NoOffset>) {
        unreachable!("nobody needs a start");
    }

    fn out_of_range(&self, partition: &Arc<Replica>, bounds: Result<LogBounds, NoOffset>) {
        let bounds = bounds.expect("the leader tells its bounds");
        let mut log = partition.log();
        assert!(log.end() < bounds.start, "{bounds:?}");
        log.batches.clear();
        log.start = bounds.start;
    }

    fn begin(
        &self,
        partition: &Arc<Replica>,
        start: FetchPartitionStart,
        requested: Requested,
    ) -> Option<Arrived> {
        assert_eq!(requested.offset, partition.end());
        Some(Arrived {
            bytes: Vec::new(),
            high_watermark: start.high_watermark,
        })
    }

    fn push(&self, _: &Arc<Replica>, response: &mut Arrived, piece: &[u8]) {
        response.bytes.extend_from_slice(piece);
    }

    fn finish(&self, partition: &Arc<Replica>, response: Arrived) -> Finished<i64> {
        let mut log = partition.log();
        let before = log.end();
        let mut rest = Bytes::from(response.bytes);
        while rest.len() >= tarn_records::HEADER_BYTES && rest.len() >= header(&rest).size() {
            let batch = rest.split_to(header(&rest).size());
            assert_eq!(header(&batch).base_offset, log.end());
            log.batches.push(batch);
        }
        let end = log.end();
        Finished::Good {
            progress: end - before,
            appended: end > before,
            lagging: response.high_watermark > end,
        }
    }

    fn error(
        &self,
        partition: &Arc<Replica>,
        code: ErrorCode,
        _: &FetchPartitionEnd,
        _: Requested,
    ) -> AfterError {
        let mut log = partition.log();
        log.errors.push(code);
        if code == ErrorCode::OFFSET_OUT_OF_RANGE {
            return AfterError::AskBounds;
        }
        // A mirror would look for another leader; a follower hears of it from the controller.
        log.is_fenced = true;
        AfterError::Nothing
    }

    fn diverged(&self, partition: &Arc<Replica>, diverging: DivergingEpoch, _: Requested) {
        let mut log = partition.log();
        let end = diverging.end_offset;
        log.batches
            .retain(|batch| header(batch).last_offset() < end);
        log.truncated_to.push(end);
    }

    fn record_progress(&self, progress: Vec<(Arc<Replica>, i64)>) {
        for (partition, offsets) in progress {
            partition.log().recorded += offsets;
        }
    }

    fn nothing_new<'a>(&self, partitions: impl Iterator<Item = &'a Arc<Replica>>, _: Instant) {
        for partition in partitions {
            partition.log().nothing_new += 1;
        }
    }

    fn held_back(&self, partitions: &[Arc<Replica>], reason: HeldBackReason) {
        self.told.lock().held_back.push((partitions.len(), reason));
    }
}
