//! What the two halves of mirroring say to each other: types and traits, no logic.
//!
//! The **data plane** (`source`, `fetcher`, `prepare`, `lookup`) talks to source clusters and to
//! local logs: it implements [`DataPlane`] and [`Source`]. The **control plane** (everything else)
//! decides: it calls those two and implements [`FetchEvents`]. Rules that hold across the seam:
//!
//! * The data plane keeps no intent. Whatever it does not hold (restart, leader change) the control
//!   plane hands to it again; every call is idempotent and may be repeated at any time.
//! * The data plane never writes a state and never changes metadata. It reports, and it asks
//!   through [`FetchEvents`].
//! * Nothing destructive (cutting a log) happens before the caller's [`PersistIntent`] has
//!   completed successfully.
//! * Absence is not a value: `None` means "not known yet", never zero and never "deleted".
//! * Every future of this seam ends: each implementation bounds its own network waits.

pub mod groups;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tarn_client::{HostPort, LeaderView, PartitionEnd, PartitionEnds, PartitionKey, Versions};
use tarn_metadata::QuotaKey;
use tarn_metadata::acl::{Acl, InvalidAcl};
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_model::config::comparison::EffectiveConfigs;
use tarn_mirror_model::counters::FetchCounters;
use tarn_mirror_model::limit::CopyLimit;
use tarn_mirror_model::notice::SourceRule;
use tarn_mirror_model::partition::{FailureKind, MirrorPartition, PrepareReason};
use tarn_mirror_model::rate::RecentCopy;
use tarn_types::{BoxFuture, LeaderEpoch, NodeId, TopicIdPartition};
use tarn_wire::messages::TraceMirrorTopicsRequest;
use tarn_wire::messages::trace_mirror_topics_response::MirrorPath;
use tarn_wire::{Str, Uuid};

use crate::throttles::ThrottleSettings;

/// Why a question to the source has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// No broker of the source could be talked to. The text says which address and why.
    #[error("{0}")]
    Unreachable(String),
    /// The source answered, but refuses this principal.
    #[error("not authorized at the source: {0}")]
    Denied(String),
    /// The source does not know this request (older release).
    #[error("the source does not support {0}")]
    Unsupported(String),
    /// The source answered something that cannot be used; a retry may help.
    #[error("{0}")]
    Other(String),
}

impl SourceError {
    /// Whether this says "the source could not be reached" (as opposed to "it said no").
    pub fn is_unreachable(&self) -> bool {
        matches!(self, SourceError::Unreachable(_))
    }
}

/// What the source says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceCluster {
    /// Cluster id; `None` when the source is too old to have one.
    pub cluster_id: Option<Str>,
}

/// Metadata of one partition at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePartition {
    /// Partition number.
    pub partition: i32,
    /// The leader, or [`NodeId::NONE`] at the moment.
    pub leader: NodeId,
    /// Leader epoch; `None` when the source is too old to tell.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// Metadata of one topic at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    /// Topic name.
    pub name: Str,
    /// Topic id; `None` when the source has no topic ids.
    pub id: Option<Uuid>,
    /// Partitions in ascending order, contiguous from 0.
    pub partitions: Vec<SourcePartition>,
    /// The lowest replica count of a partition (a reassignment inflates it); 0 if unknown.
    pub replication_factor: usize,
}

/// Answer about one named topic. Three-valued on purpose: only [`TopicAnswer::Absent`] is proof of
/// absence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicAnswer {
    /// It exists.
    Present(SourceTopic),
    /// Double-checked: the named question says unknown **and** the full topic list lacks it, from a
    /// source that names at least one broker and a controller.
    Absent,
    /// Not known right now (error per topic, disagreement between the two questions).
    Unknown(String),
}

/// Topic configurations at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceEntries {
    /// Key and value of every entry that is set on the topic itself.
    pub own: Vec<(Str, Str)>,
    /// Effective key and value of the carried and compared entries that the source's brokers or
    /// Kafka's defaults decide.
    pub inherited: Vec<(Str, Str)>,
    /// Whether `message.format.version` selects a format that cannot be mirrored.
    pub has_old_format: bool,
}

/// Topic configurations at the source, or why there are none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopicConfigs {
    /// Topic name.
    pub name: Str,
    /// The entries, or why they cannot be read for this topic.
    pub entries: Result<SourceEntries, String>,
}

/// All ACLs of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceAcls {
    /// Those that can exist here.
    pub valid: Vec<Acl>,
    /// Principal and resource of the others, with the reason.
    pub invalid: BTreeMap<String, InvalidAcl>,
}

/// A mirror the source runs itself, as far as it matters for loops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceMirror {
    /// Its name over there.
    pub name: Str,
    /// The cluster id it mirrors from.
    pub source_cluster_id: Str,
    /// Topics that are not stopped there.
    pub active_topics: Vec<Str>,
    /// The rules by which it copies ACLs; empty if it copies none or does not say.
    pub acl_rules: Vec<String>,
}

/// Whether the source mirrors a topic from this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReverseMirror {
    /// It has no record of that.
    Never,
    /// It does now.
    Active,
    /// It did, and failed over after it had seen this leader epoch of ours.
    FailedOver(LeaderEpoch),
}

/// Whether a source can be talked to, as last seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reachability {
    /// Nothing has been tried yet.
    Untried,
    /// The last exchange succeeded.
    Reachable,
    /// All exchanges have failed since then.
    Unreachable {
        /// Epoch ms of the first failure in a row.
        since_ms: i64,
        /// The last reason, e.g. `advertised address nohost:9092 of node 1 does not resolve`.
        reason: Str,
        /// The class of that reason.
        fault: tarn_client::ConnectFault,
    },
}

impl Reachability {
    /// How a failed request is reported. Without a known fault, the source has not responded.
    pub fn failure_rule(&self) -> &'static SourceRule {
        SourceRule::of(match self {
            Reachability::Unreachable { fault, .. } => *fault,
            Reachability::Untried | Reachability::Reachable => {
                tarn_client::ConnectFault::NoResponse
            }
        })
    }
}

/// How long the path of a topic is waited for.
pub const TRACE_MS_MAX: i32 = 4_000;
/// The partitions of a mirror that a broker compares with a nearby source at a time.
pub const COMPARISONS_MIN: usize = 32;
/// The same for a distant source.
pub const COMPARISONS_MAX: usize = 512;

/// Log ends by topic and partition.
pub type LogEndsByPartition = BTreeMap<(Str, i32), i64>;

/// The SCRAM mechanisms of each user, by their numbers on the wire.
pub type ScramMechanisms = BTreeMap<Str, BTreeSet<i8>>;

/// A transaction that is open at the source.
#[derive(Clone, Debug)]
pub struct SourceTransaction {
    /// Its transactional id.
    pub id: Str,
    pub(crate) coordinator: NodeId,
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) timeout_ms: i32,
}

/// A source cluster of one mirror. Cheap to clone behind its `Arc`; connects when first asked.
pub trait Source: Send + Sync + 'static {
    /// Asks who the source is. Fresh, never cached.
    fn cluster(&self) -> BoxFuture<'_, Result<SourceCluster, SourceError>>;
    /// When the client certificate of the newest connection expires, epoch seconds.
    fn certificate_expires_at_secs(&self) -> Option<u64> {
        None
    }
    /// Names an address that the source advertises and another cluster has, if a request met one.
    fn wrong_advertised_address(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }
    /// All topics that are not internal, with partitions. For pattern resolution.
    fn all_topics(&self) -> BoxFuture<'_, Result<Vec<SourceTopic>, SourceError>>;
    /// The named topics, one answer per name, in the order asked.
    fn topics(&self, names: Vec<Str>) -> BoxFuture<'_, Result<Vec<TopicAnswer>, SourceError>>;
    /// Fresh ends of these topics, as far as their leaders report them within `wait`. Each topic is
    /// named with the id that it must have, if any.
    fn partition_ends(
        &self,
        _topics: Vec<(Str, Option<Uuid>)>,
        _wait: std::time::Duration,
    ) -> BoxFuture<'_, Result<PartitionEnds, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("log end offset queries".into())) })
    }
    /// The log ends of [`Source::partition_ends`], which include unreplicated records.
    fn log_ends(
        &self,
        topics: Vec<(Str, Option<Uuid>)>,
        wait: std::time::Duration,
    ) -> BoxFuture<'_, Result<LogEndsByPartition, SourceError>> {
        Box::pin(async move {
            let ends = self
                .partition_ends(topics, wait)
                .await?
                .partitions
                .into_iter();
            Ok(ends
                .filter_map(|(key, end)| Some((key, end.ok()?.end())))
                .collect())
        })
    }
    /// Configurations of the named topics, one answer per name.
    fn topic_configs(
        &self,
        names: Vec<Str>,
    ) -> BoxFuture<'_, Result<Vec<SourceTopicConfigs>, SourceError>>;
    /// Its client quotas (KIP-546), unchecked.
    fn quotas(&self) -> BoxFuture<'_, Result<BTreeMap<QuotaKey, f64>, SourceError>>;
    /// Its groups with their offsets, from all its coordinators.
    fn groups(&self, _query: groups::GroupQuery) -> BoxFuture<'_, groups::SourceGroups> {
        Box::pin(std::future::ready(groups::SourceGroups {
            problems: [SourceError::Unsupported("groups".to_owned()).to_string()].into(),
            ..Default::default()
        }))
    }
    /// The configs of its groups, unchecked.
    fn group_configs(
        &self,
        query: groups::GroupConfigQuery,
    ) -> BoxFuture<'_, Result<groups::SourceGroupConfigs, SourceError>>;
    /// Creates ACLs; one that exists is no error.
    fn create_acls(&self, _acls: Vec<Acl>) -> BoxFuture<'_, Result<(), SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("CreateAcls".into())) })
    }
    /// Deletes exactly these ACLs; one that is gone is no error. Returns whether any existed.
    fn delete_acls(&self, _acls: Vec<Acl>) -> BoxFuture<'_, Result<bool, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("DeleteAcls".into())) })
    }
    /// Fresh ends of all partitions of these topics, which must have these ids, or an error.
    fn stable_ends(
        &self,
        _topics: Vec<(Str, Option<Uuid>)>,
    ) -> BoxFuture<'_, Result<Vec<(PartitionKey, PartitionEnd)>, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("ListOffsets".into())) })
    }
    /// Of these offset ranges at one leader, the partitions whose range has only control batches.
    fn with_only_markers(
        &self,
        _leader: NodeId,
        _ranges: BTreeMap<PartitionKey, std::ops::Range<i64>>,
    ) -> BoxFuture<'_, Result<Vec<PartitionKey>, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("Fetch".into())) })
    }
    /// Its ACLs. A source without an authorizer gives an error, not an empty list.
    fn acls(&self) -> BoxFuture<'_, Result<SourceAcls, SourceError>>;
    /// The ids of its live brokers.
    fn broker_ids(&self) -> BoxFuture<'_, Result<BTreeSet<NodeId>, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("listing brokers".into())) })
    }
    /// The addresses that its live brokers advertise to the mirror.
    fn broker_addresses(&self) -> BoxFuture<'_, Result<Vec<HostPort>, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("listing brokers".into())) })
    }
    /// The compared configs of one of its brokers.
    fn broker_configs(&self) -> BoxFuture<'_, Result<EffectiveConfigs, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("describing brokers".into())) })
    }
    /// Whether the mirror has ALTER on the cluster; `None` if the source does not report that.
    fn may_alter(&self) -> BoxFuture<'_, Result<Option<bool>, SourceError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Its SCRAM users.
    fn scram_users(&self) -> BoxFuture<'_, Result<ScramMechanisms, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("listing SCRAM users".into())) })
    }
    /// The request versions that one of its brokers advertises.
    fn api_versions(&self) -> BoxFuture<'_, Result<Versions, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("ApiVersions".into())) })
    }
    /// Those of these groups that have members.
    fn groups_with_members(
        &self,
        _groups: BTreeSet<Str>,
    ) -> BoxFuture<'_, Result<BTreeSet<Str>, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("ListGroups".into())) })
    }
    /// Its transactional ids that the mirror may describe.
    fn transactional_ids(&self) -> BoxFuture<'_, Result<BTreeSet<Str>, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("ListTransactions".into())) })
    }
    /// The open transactions that include one of `topics`, as far as the mirror may describe them.
    fn open_transactions(
        &self,
        _topics: BTreeSet<Str>,
    ) -> BoxFuture<'_, Result<Vec<SourceTransaction>, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("ListTransactions".into())) })
    }
    /// Starts to abort a transaction, which fences its producer at the source.
    fn abort_transaction(&self, _: SourceTransaction) -> BoxFuture<'_, Result<(), SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("InitProducerId".into())) })
    }
    /// Where the source has these topics from. Empty when it is no Tarn.
    fn trace(
        &self,
        _: TraceMirrorTopicsRequest,
    ) -> BoxFuture<'_, Result<Vec<MirrorPath>, SourceError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
    /// Mirrors the source runs whose source is `cluster_id`, with topics that are not stopped.
    /// Empty when the source has no mirroring.
    fn mirrors_from(
        &self,
        cluster_id: Str,
    ) -> BoxFuture<'_, Result<Vec<SourceMirror>, SourceError>>;
    /// Whether it has mirrored the first partition of `topic` from the cluster with this id.
    fn reverse_mirror<'a>(
        &'a self,
        _cluster_id: &'a Str,
        _topic: &'a SourceTopic,
    ) -> BoxFuture<'a, Result<ReverseMirror, SourceError>> {
        Box::pin(std::future::ready(Ok(ReverseMirror::Never)))
    }
    /// As last seen by anything that talked to this source (fetchers included).
    fn reachability(&self) -> Reachability;
    /// Whether fewer than half of its brokers confirmed their leaders when they were last polled.
    /// [`Source::topics`] polls them.
    fn is_minority(&self) -> bool {
        false
    }
}

/// One partition to be fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionAssignment {
    /// Which partition.
    pub partition: MirrorPartition,
    /// Topic id at the source; `None` = the source has none, fetch by name (Fetch ≤ 12).
    pub source_topic_id: Option<Uuid>,
    /// Local leader epoch under which this broker leads it. A later epoch for the same leadership
    /// is told through [`FetchEvents::raise_epoch`] or read from the partition; an older
    /// assignment never replaces a newer one.
    pub leader_epoch: LeaderEpoch,
}

/// How a log that is about to be prepared came to be: decides whether a full discard is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOrigin {
    /// The last mirror offset recorded when this mirror stopped the partition (log end before our
    /// own stop markers); `None` = no record.
    pub last_mirror_offset: Option<i64>,
    /// The last mirror epoch recorded with it.
    pub last_mirror_epoch: Option<i32>,
    /// This mirror has mirrored this topic id before (a state other than UNKNOWN is on record).
    pub written_by_this_mirror: bool,
}

/// Limits a start position to the records that the source had when the position was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartLimit {
    /// Only the timestamps decide.
    Unlimited,
    /// The source's end offsets are not stored yet.
    Pending,
    /// Every record from this offset on is copied.
    Offset(i64),
}

/// Everything `prepare` must know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrepareRequest {
    /// Which partition, under which leadership.
    pub assignment: PartitionAssignment,
    /// Why.
    pub reason: PrepareReason,
    /// Cluster id of this cluster, for the last-mirror-epoch look-up.
    pub own_cluster_id: Str,
    /// A cut that was already decided and persisted but may not have been carried out: carry it out
    /// first, without looking anything up.
    pub pending_truncation: Option<i64>,
    /// What is on record about the local log.
    pub origin: LogOrigin,
    /// `mirror.allow.full.truncation`, or the consent of a failback.
    pub allow_full_truncation: bool,
    /// See [`PlannedCut::verified`].
    pub verified: Option<std::ops::Range<i64>>,
    /// `mirror.start.position`: a new log begins with the first record at or after this time.
    pub start_time_ms: Option<i64>,
    /// How far that time may move the start of the log.
    pub start_limit: StartLimit,
    /// `mirror.local.retention` applies to the topic.
    pub has_local_retention: bool,
}

/// Persists "about to cut the log to this offset" (`TruncateTo`) in the state store; resolves when
/// it is durable. An error means: do not cut, return [`PrepareOutcome::Retry`].
pub type PersistIntent = Arc<dyn Fn(i64) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The cut that a preparation needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedCut {
    /// First offset that goes.
    pub offset: i64,
    /// Why.
    pub reason: String,
    /// Why it may not be made without the operator's consent.
    pub refusal: Option<String>,
    /// What the standby lacks afterwards, if anything.
    pub shortfall: Option<Shortfall>,
    /// Set if a failback has consented. Kafka has the records of these offsets, so they are not
    /// saved. All other records are saved, even if `mirror.cut.max.bytes` is 0. Those after the
    /// range, even an empty one, are not known to be on Kafka.
    pub verified: Option<std::ops::Range<i64>>,
}

/// Truncated records that a failover loses until they are copied again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortfall {
    /// Their offsets in the local log.
    pub offsets: std::ops::Range<i64>,
    /// How many of them are in offset gaps.
    pub gap_offsets: i64,
    /// Some were written to this cluster, not copied from the source.
    pub has_local_writes: bool,
    /// The source's high watermark.
    pub source_end: i64,
}

/// Why a log was not cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CutError {
    /// The log is as it was, mostly because what would go cannot be kept. Try again.
    NotNow(String),
    /// The log refused.
    Failed(String),
}

/// How a preparation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrepareOutcome {
    /// The local log is a prefix of the source's (as far as epochs tell). `truncated_to` = the
    /// offset it was cut to, if it was.
    Ready {
        /// Log end after the cut; `None` = nothing was cut.
        truncated_to: Option<i64>,
    },
    /// Not decidable right now (source away, coordinator loading). Stay PREPARING, show the reason,
    /// come again later.
    Retry {
        /// For describe.
        reason: String,
    },
    /// The source answers, but cannot say what it mirrored from here. As `Retry`, for a limited
    /// time (`mirror.lme.lookup.timeout.ms`).
    Undecided {
        /// For describe.
        reason: String,
    },
    /// The partition must become FAILED.
    Fail(FetchFailure),
}

/// Why a partition cannot go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchFailure {
    /// What kind, which decides about retries.
    pub kind: FailureKind,
    /// For describe and the log: what happened and what to do.
    pub text: String,
}

/// Who shares a rate on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleScope {
    /// The partitions that `mirror.replication.throttled.replicas` lists, of all mirrors.
    Broker,
    /// The partitions of one mirror.
    Mirror,
    /// The partitions of one topic.
    Topic,
}

impl ThrottleScope {
    /// As describe shows it.
    pub fn name(self) -> &'static str {
        match self {
            ThrottleScope::Broker => "broker",
            ThrottleScope::Mirror => "mirror",
            ThrottleScope::Topic => "topic",
        }
    }
}

/// A rate that applies to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedThrottle {
    /// Who shares it.
    pub scope: ThrottleScope,
    /// The rate.
    pub bytes_per_second: i64,
    /// The partition is behind and waits for it.
    pub holds_back: bool,
}

/// What is known of the fetching of one partition. Kept after the partition was removed from
/// fetching, until [`DataPlane::forget_partition`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchProgress {
    /// The latest leader epoch in the source's metadata.
    pub source_leader_epoch: Option<LeaderEpoch>,
    /// Source high watermark of the last answer.
    pub source_high_watermark: Option<i64>,
    /// Source log start of the last answer.
    pub source_log_start: Option<i64>,
    /// Epoch ms of the last good answer for this partition.
    pub last_fetch_ms: Option<i64>,
    /// Epoch ms at which the last request went out whose answer told or confirmed the source's high
    /// watermark: whatever the source had committed by then lies below it.
    pub source_end_ms: Option<i64>,
    /// Epoch ms at which this broker last saw that high watermark rise.
    pub source_grew_ms: Option<i64>,
    /// Whatever the source had committed at this time, epoch ms, is in the local log.
    pub complete_until_ms: Option<i64>,
    /// Offsets between the local log end and that high watermark.
    pub lag_records: Option<i64>,
    /// Their size, estimated from the records that were copied; `None` while there are none.
    pub lag_bytes: Option<i64>,
    /// Age of the oldest record that is missing here, or may be; 0 only while none is known to be.
    /// `None` before the first answer, and before the first record of a backlog that it found.
    pub lag_ms: Option<i64>,
    /// Epoch ms since when the source's end is not known: more may be missing than the lags say.
    pub lag_unknown_since_ms: Option<i64>,
    /// The rate that holds the partition back, else the lowest that applies to it.
    pub throttle: Option<AppliedThrottle>,
    /// What limits the copy while the partition is behind, if that is known.
    pub limit: Option<CopyLimit>,
    /// What was copied recently; `None` until that has been measured.
    pub recent: Option<RecentCopy>,
    /// Batches were appended since the assignment was added (clears the failure record).
    pub appended: bool,
    /// Offsets that were gone at the source before they could be copied.
    pub skipped_offsets: u64,
    /// Offsets cut from the local log because the source diverged.
    pub truncated_offsets: u64,
    /// What is wrong right now although the state stays MIRRORING (disconnected, no leader, …).
    pub error: Option<Str>,
    /// Epoch ms since when `error` has been there.
    pub error_since_ms: Option<i64>,
}

/// Reads one partition from one broker of the source, independently of the mirror's fetchers.
pub trait SourceLog: Send {
    /// The batches from `offset` on. The last one may be partial; an empty result proves nothing.
    /// Later batches below `read_ahead_to` may be requested too, for the following calls.
    fn read(
        &mut self,
        offset: i64,
        read_ahead_to: Option<i64>,
    ) -> BoxFuture<'_, Result<bytes::Bytes, SourceError>>;
}

/// The data plane as the control plane sees it.
pub trait DataPlane: Send + Sync + 'static {
    /// Where the work on partitions runs, apart from who serves clients: thousands of them are
    /// resumed or retried together.
    fn threads(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    /// Makes the source of a mirror known, or changes it. No I/O. Equal settings: no-op. Changed
    /// connection keys: all connections are made anew and **every partition already added goes on
    /// by itself**. Changed fetch keys: in place.
    fn configure(&self, settings: SourceSettings) -> Arc<dyn Source>;
    /// Takes the rates and orders of all mirrors, also of those that are not configured yet. They
    /// hold from the next Fetch on. Equal settings: no-op.
    fn throttle(&self, settings: ThrottleSettings) {
        let _ = settings;
    }
    /// How many partitions of a mirror to prepare or preview at a time.
    fn comparisons_max(&self, _mirror: &Str) -> usize {
        COMPARISONS_MIN
    }
    /// The view of a mirror's source. Every reader with its own connections shares it.
    fn leaders(&self, _mirror: &Str) -> LeaderView {
        LeaderView::default()
    }
    /// A source for one question (preflight); closed when dropped, not part of any mirror.
    fn probe(&self, settings: SourceSettings) -> Arc<dyn Source>;
    /// Ends everything of a mirror: tasks, connections, progress. The mirror is gone, and no append
    /// in flight, when the call returns (so that a new one of the name can follow at once); the
    /// future resolves when its tasks have ended.
    fn forget_mirror(&self, mirror: Str) -> BoxFuture<'static, ()>;
    /// Fetches this partition from now on, starting at its local log end. The same assignment again
    /// is a cheap no-op that only makes sure a task really serves it (the reconciler repeats it,
    /// ever more rarely). An unknown source leader is not an error: wait for metadata.
    fn add_partition(&self, assignment: PartitionAssignment);
    /// Stops fetching; returns when no append to the partition is in flight and none can start.
    /// Never talks to the source.
    fn remove_partition<'a>(&'a self, partition: &'a MirrorPartition) -> BoxFuture<'a, ()>;
    /// Makes the local log a prefix of the source's (PREPARING, ULE_RECOVERY). The partition is not
    /// being fetched meanwhile. Dropping the future cancels it at the next await.
    fn prepare(
        &self,
        request: PrepareRequest,
        intent: PersistIntent,
    ) -> BoxFuture<'static, PrepareOutcome>;
    /// What `prepare` would cut, or why that is not known. Changes nothing. The topic need not be a
    /// member; its id at the source is found out.
    fn preview(
        &self,
        _: PrepareRequest,
    ) -> BoxFuture<'_, Result<Option<PlannedCut>, FetchFailure>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Whether a rate applies to the mirror or to one of its topics.
    fn is_throttled(&self, _mirror: &Str) -> bool {
        false
    }
    /// A mirror's extra connections to a broker of its source.
    fn pool(&self, _mirror: &Str, _node: NodeId) -> Option<tarn_fetch::ConnectionPool> {
        None
    }
    /// Connects to the source's leader of a partition, to repair the local log.
    fn source_log(
        &self,
        _: PartitionAssignment,
    ) -> BoxFuture<'_, Result<Box<dyn SourceLog>, SourceError>> {
        Box::pin(async { Err(SourceError::Unsupported("repairs".into())) })
    }
    /// Last known progress; `None` = never fetched here.
    fn progress(&self, partition: &MirrorPartition) -> Option<FetchProgress>;
    /// The offsets, times and lags of [`DataPlane::progress`], for passes over all partitions. It
    /// may lack the throttle, the limit, and the error that describes a stall.
    fn position(&self, partition: &MirrorPartition) -> Option<FetchProgress> {
        self.progress(partition)
    }
    /// The source's last known log start offsets.
    fn source_log_starts(&self, _mirror: &Str) -> HashMap<TopicIdPartition, i64> {
        HashMap::new()
    }
    /// What was counted of a mirror since it was configured.
    fn counters(&self, _mirror: &Str) -> Option<Arc<FetchCounters>> {
        None
    }
    /// Drops what `progress` keeps.
    fn forget_partition(&self, partition: &MirrorPartition);
    /// The refresh loop hands over fresh source metadata (leaders, epochs), so that fetchers need
    /// no metadata calls of their own in the normal case.
    fn source_metadata(&self, mirror: &Str, topics: &[SourceTopic]);
}

/// The control plane as the data plane sees it. Calls return at once unless they give a future.
pub trait FetchEvents: Send + Sync + 'static {
    /// Asks for a local leader epoch of at least `min_epoch`; resolves with the epoch in force once
    /// this broker's own partition carries it. Requests are coalesced. Called *before* a batch with
    /// a higher epoch is exposed (reactive), or early (proactive; ignore the result).
    fn raise_epoch(
        &self,
        partition: &MirrorPartition,
        min_epoch: LeaderEpoch,
    ) -> BoxFuture<'static, Result<LeaderEpoch, String>>;
    /// The source's log diverged from ours (DivergingEpoch, or its end is below ours). The data
    /// plane has stopped fetching the partition; the control plane goes through ULE_RECOVERY:
    /// `prepare(Divergence)`, then `add_partition`.
    fn diverged(&self, partition: &MirrorPartition, text: String);
    /// The partition cannot go on; the data plane has stopped fetching it. The control plane makes
    /// it FAILED and retries by `add_partition` or `prepare` by its policy.
    fn failed(&self, partition: &MirrorPartition, failure: FetchFailure);
    /// The source dropped these offsets before they could be copied; the copy goes on after them.
    fn skipped(&self, _partition: &MirrorPartition, _offsets: std::ops::Range<i64>) {}
    /// The source has these offsets, but `mirror.start.position` leaves them out.
    fn left_out(&self, _partition: &MirrorPartition, _offsets: std::ops::Range<i64>) {}
    /// The source had deleted these offsets before the first record of the partition was copied.
    fn starts_after(&self, _partition: &MirrorPartition, _offsets: std::ops::Range<i64>) {}
    /// Makes sure of room, stores the `intent` (`None`: it is stored), keeps what goes, and cuts;
    /// gives the new log end. Dropping the future gives up a cut that is not kept yet.
    fn cut(
        &self,
        partition: &MirrorPartition,
        planned: PlannedCut,
        intent: Option<PersistIntent>,
    ) -> BoxFuture<'static, Result<i64, CutError>>;
    /// Fresh source metadata of this topic would help (unknown topic id, moved leader without a
    /// hint, …): refresh it now instead of at the next interval. Coalesced, and limited in rate by
    /// topic, by the control plane.
    fn refresh_wanted(&self, mirror: &Str, topic: &Str);
    /// The source answered another cluster id than the stored one. Nothing is fetched until
    /// `configure` changes.
    fn wrong_cluster(&self, mirror: &Str, found: &str);
}
