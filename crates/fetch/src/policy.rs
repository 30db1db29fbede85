//! What a user of the engine decides: what is asked for, what is done with a response, what an
//! error means.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tarn_client::{ClientError, Connection};
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition, now_ms};
use tarn_wire::fetch_stream::{
    DivergingEpoch, FetchPartitionEnd, FetchPartitionStart, NodeEndpoint,
};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::time::Instant;

use crate::sizing::Answer;
use crate::{
    CatchUpOrder, FetcherKey, HeldBackReason, LogBounds, NoOffset, PartitionRequest, Served,
    SharedRate, Throttle,
};

/// Options of all Fetches of a fetcher. Read before each, so that a change applies in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchOptions {
    /// Node id of a replica, −1 = a consumer.
    pub replica_id: i32,
    /// Broker epoch of a replica, −1 = a consumer.
    pub replica_epoch: i64,
    /// Longest wait for the first record.
    pub wait_ms_max: i32,
    /// The same while nothing comes.
    pub quiet_wait_ms_max: i32,
    /// Shortest interval between fetches that bring records and leave no partition behind. With
    /// `None`, it follows the number of partitions.
    pub linger: Option<Duration>,
    /// Least bytes of a response before the wait ends.
    pub min_bytes: i32,
    /// Most bytes for each partition, unless few partitions lag.
    pub partition_bytes_max: i32,
    /// Maximum bytes of a response. With `None`, responses grow when round trips limit throughput.
    pub response_bytes_max: Option<i32>,
    /// Nothing beyond the last stable offset.
    pub read_committed: bool,
    /// Each Fetch acknowledges what the last response brought, and somebody waits for that: it goes
    /// out at once, and partitions that join or may be asked for again do not wait for the end of a
    /// long poll.
    pub acknowledges: bool,
}

/// A partition being fetched, as the engine sees it.
pub trait FetchedPartition: Send + Sync + 'static {
    /// Topic id here and partition number: the order in which partitions are asked for.
    fn key(&self) -> TopicIdPartition;
    /// Name of the topic.
    fn topic(&self) -> &Str;
    /// Partition number.
    fn partition(&self) -> i32;
    /// Topic id at the leader; `None` = it has none, and the topic is asked for by name.
    fn topic_id(&self) -> Option<Uuid>;
    /// The log directory that it is written to.
    fn directory(&self) -> &Path;
}

/// Bounds of what a policy may ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// Version of the Fetch.
    pub version: i16,
    /// Most bytes, unless a batch is larger.
    pub bytes_max: i32,
}

/// Whether a partition is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRequest {
    /// Like this.
    Now(PartitionRequest),
    /// Not before this time.
    NotBefore(Instant),
    /// Not while it is [handed over](FetchPolicy::hand_over). It may return at any time.
    HandedOver,
    /// Not until something changes.
    Never,
}

/// One reading of both clocks, which many partitions share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The time of day. It is read first, so a time of day derived from both is never too late.
    pub time: TimeMs,
    /// The monotonic clock.
    pub instant: Instant,
}

impl Moment {
    /// Reads the clocks.
    pub fn now() -> Moment {
        Moment {
            time: TimeMs(now_ms()),
            instant: Instant::now(),
        }
    }
}

/// From where a partition was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requested {
    /// The fetch offset.
    pub offset: i64,
    /// The leader epoch that the leader compared with its own, `None` = none.
    pub fenced_with: Option<LeaderEpoch>,
    /// When the Fetch went out.
    pub sent: Instant,
    /// When the response began.
    pub begun: Instant,
    /// When the piece of the response arrived in which the partition begins.
    pub received: Moment,
}

/// What the records of a partition came to.
#[derive(Debug)]
pub enum Finished<P> {
    /// They were taken, or there were none.
    Good {
        /// What is left to record.
        progress: P,
        /// Something was appended.
        appended: bool,
        /// The leader has more.
        lagging: bool,
    },
    /// They were of no use, which the policy has dealt with.
    Unused,
    /// They could not be kept, which the policy has dealt with; the partition is named again in the
    /// session.
    Failed,
}

/// What follows an error of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterError {
    /// The policy has dealt with it.
    Nothing,
    /// The leader is asked for the bounds of its log ([`FetchPolicy::out_of_range`]).
    AskBounds,
}

/// A partition that a response has left behind.
#[derive(Debug)]
pub struct Behind<'a, T> {
    /// Its place in the assignment.
    pub index: usize,
    /// The partition.
    pub partition: &'a Arc<T>,
    /// It lacks only recent records, and goes before backlogs.
    pub is_live: bool,
}

/// See the module. Calls come from the task of a fetcher, are short, and wait for nothing unless
/// they give a future. Which connection serves which partition is told to
/// [`FetcherManager::assign`](crate::FetcherManager::assign).
///
/// A **mirror** asks as a consumer, takes records within what the source claims, and reports a
/// divergence to its control plane. A **follower** asks with its replica id and epoch, appends
/// whole batches, truncates on a diverging epoch, and reports its log end with its next request.
///
/// What a policy is only told of does nothing by default.
pub trait FetchPolicy: Send + Sync + 'static {
    /// One partition.
    type Partition: FetchedPartition;
    /// A partition's part of a response while it is read. Dropped without [`FetchPolicy::finish`],
    /// it drops an unfinished batch.
    type PartitionResponse: Send + 'static;
    /// What a good response leaves to record, after the next Fetch went out.
    type Progress: Send + Sync + 'static;
    /// Why a fetcher ended.
    type Error: From<ClientError> + std::fmt::Debug + Send + 'static;

    /// Whether the policy implements [`FetchPolicy::record_progress`].
    const RECORDS_PROGRESS: bool = true;

    /// Options of the Fetches.
    fn options(&self) -> FetchOptions;

    /// The rack to send, so that the leader can name a preferred read replica (KIP-392).
    fn rack(&self) -> Str {
        Str::EMPTY
    }

    /// Opens the connection of a fetcher, and proves that it leads to the right cluster.
    fn connect(
        &self,
        key: FetcherKey,
    ) -> impl Future<Output = Result<Connection, Self::Error>> + Send;

    /// The broker answered a Fetch.
    fn answered(&self) {}

    /// The fetcher ends because of this.
    fn failed(&self, error: &Self::Error);

    /// A response names a broker, which may lead some partitions by now.
    fn learn_broker(&self, _endpoint: &NodeEndpoint) {}

    /// How the partition is asked for next. Called for partitions whose answer may be another one
    /// now, and for all after each `assign`. Every few seconds it is also called for all
    /// partitions of a follower, and for the others unless they are idle.
    fn next_request(
        &self,
        partition: &Self::Partition,
        limits: RequestLimits,
        now: Instant,
    ) -> NextRequest;

    /// Whether a scan must renew this request of an idle partition, which may have changed without
    /// a response or a nudge. Only for a policy that [acknowledges](FetchOptions::acknowledges).
    fn is_outdated(&self, _partition: &Self::Partition, _request: PartitionRequest) -> bool {
        true
    }

    /// A counter that grows after an idle partition may have become [outdated](Self::is_outdated).
    /// While the counter stays the same, a scan skips idle partitions. `None` = no counter.
    fn local_changes(&self) -> Option<u64> {
        None
    }

    /// When the next request has to be made again, even if no response mentions the partition. Only
    /// for a policy that [acknowledges](FetchOptions::acknowledges): see [`Self::is_outdated`].
    fn renew_at(&self, _partition: &Self::Partition, _now: Instant) -> Option<Instant> {
        None
    }

    /// Comes before the next requests of the `touched` ones among `partitions` are made: what a
    /// Fetch says may have to be on disk first.
    fn settle(
        &self,
        _partitions: &[Arc<Self::Partition>],
        _touched: &[usize],
    ) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Whether the leader has to be asked where its log begins before the partition can be fetched.
    fn needs_start(&self, _partition: &Self::Partition, _now: Instant) -> bool {
        false
    }

    /// Where the leader's log begins, for a partition that needed it.
    fn start_found(&self, _partition: &Arc<Self::Partition>, _start: Result<i64, NoOffset>) {}

    /// The bounds of the leader's log, which does not have the offset that was asked for.
    fn out_of_range(&self, partition: &Arc<Self::Partition>, bounds: Result<LogBounds, NoOffset>);

    /// A partition's part of a response begins. `None` = what it brings is not wanted.
    fn begin(
        &self,
        partition: &Arc<Self::Partition>,
        start: FetchPartitionStart,
        requested: Requested,
    ) -> Option<Self::PartitionResponse>;

    /// The next piece of its records.
    fn push(
        &self,
        partition: &Arc<Self::Partition>,
        response: &mut Self::PartitionResponse,
        piece: &[u8],
    );

    /// All its records came, without an error.
    fn finish(
        &self,
        partition: &Arc<Self::Partition>,
        response: Self::PartitionResponse,
    ) -> Finished<Self::Progress>;

    /// The leader answered the partition with an error.
    fn error(
        &self,
        partition: &Arc<Self::Partition>,
        code: ErrorCode,
        tags: &FetchPartitionEnd,
        requested: Requested,
    ) -> AfterError;

    /// The leader's log differs from ours.
    fn diverged(
        &self,
        partition: &Arc<Self::Partition>,
        diverging: DivergingEpoch,
        requested: Requested,
    );

    /// Good responses, once nothing waits for it any more.
    fn record_progress(&self, _progress: Vec<(Arc<Self::Partition>, Self::Progress)>) {}

    /// Complete responses left these out: the leader has nothing new, which is an answer too.
    /// The last of them answered a Fetch that was `sent` then.
    fn nothing_new<'a>(
        &self,
        _partitions: impl Iterator<Item = &'a Arc<Self::Partition>>,
        _sent: Instant,
    ) {
    }

    /// The throttles of each of these partitions; empty = there are none. Their fetcher waits for
    /// all of them. Read again after each [`assign`](crate::FetcherManager::assign).
    fn throttles(&self, _partitions: &[Arc<Self::Partition>]) -> Vec<Vec<Arc<Throttle>>> {
        Vec::new()
    }

    /// Read together with the throttles; needs [`FetchPolicy::served`].
    fn catch_up_order(&self) -> CatchUpOrder {
        CatchUpOrder::RoundRobin
    }

    /// What a good response brought and left, for throttles and the order of catch-up.
    fn served(&self, _partition: &Self::Partition, _progress: &Self::Progress) -> Served {
        Served::default()
    }

    /// The time since the leader last had no more of the partition than is here, if that is known.
    /// The current response does not count yet. Partitions with a short lag are live.
    fn lag(&self, _partition: &Self::Partition, _now: TimeMs) -> Option<Duration> {
        None
    }

    /// What all readers of the fetcher's broker share. Read together with the throttles.
    fn shared_rate(&self, _key: FetcherKey) -> Arc<SharedRate> {
        Arc::default()
    }

    /// A throttle or the order of catch-up keeps partitions waiting, so no response tells where
    /// their logs end. Repeated while that lasts.
    fn partitions_wait(&self) {}

    /// Follows records of a backlog. The rest of the response is read when this is done.
    fn pace(&self, _partition: &Self::Partition) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Whether [`FetchPolicy::hand_over`] takes backlogs from this fetcher, now or in a moment.
    fn takes_backlogs(&self, _key: FetcherKey) -> bool {
        false
    }

    /// The limit for the responses of a fetcher that keeps its backlogs.
    fn backlog_bytes_max(&self, _key: FetcherKey) -> i32 {
        i32::MAX
    }

    /// A response had records of a live partition, of about this age.
    fn served_live(&self, _key: FetcherKey, _lag: Duration) {}

    /// A response has left these partitions behind. Its Fetch was `sent` then. Returns the indices
    /// of those that the policy reads itself from now on.
    fn hand_over<'a>(
        &self,
        _key: FetcherKey,
        _behind: impl Iterator<Item = Behind<'a, Self::Partition>>,
        _sent: Instant,
        _answer: Answer,
    ) -> Vec<usize> {
        Vec::new()
    }

    /// A quota of the broker has throttled a response.
    fn throttled(&self, _key: FetcherKey, _throttle_ms: i32) {}

    /// A response has left records at the broker, or is taking long to arrive.
    fn busy(&self) {}

    /// The broker has records of this partition and sent none. The next Fetch requests `bytes`.
    fn withheld(&self, _partition: &Self::Partition, _bytes: i32) {}

    /// The broker holds its responses back, or answers without anything.
    fn held_back(&self, partitions: &[Arc<Self::Partition>], reason: HeldBackReason);
}
