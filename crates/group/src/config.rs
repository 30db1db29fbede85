//! Settings of the group coordinator.

use tarn_coordinator::InternalTopic;
use tarn_metadata::group_config::GroupDefaults;
use tarn_types::{defaults, topics};
use tarn_wire::Str;

use crate::classic::Limits;

/// The version of OffsetCommit and OffsetFetch for offsets in ZooKeeper. As on a KRaft cluster, it
/// gets UNSUPPORTED_VERSION.
pub const ZOOKEEPER_OFFSETS_VERSION: i16 = 0;

/// Settings; the defaults are those of a single broker.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// `offsets.topic.num.partitions`, used at creation only.
    pub offsets_topic_partitions: i32,
    /// `offsets.topic.replication.factor`, used at creation only.
    pub offsets_topic_replication_factor: i16,
    /// `offsets.topic.segment.bytes`, used at creation only.
    pub offsets_topic_segment_bytes: i32,
    /// `offsets.commit.timeout.ms`.
    pub commit_timeout_ms: u64,
    /// `offsets.retention.minutes`, in ms.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_ms: i64,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: usize,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`.
    pub members_max: usize,
    /// `group.max.id.bytes`: longest id or name that is stored (group, instance, client, protocol),
    /// 249 to `ID_BYTES_MAX`.
    pub id_bytes_max: usize,
    /// `group.max.protocols`: most protocols one member may offer.
    pub protocols_max: usize,
    /// `group.max.bytes`: most bytes of metadata, assignments and ids of one group.
    pub group_bytes_max: usize,
    /// `group.max.rebalance.timeout.ms`: longest wait for members to join again.
    pub rebalance_timeout_ms_max: i32,
    /// The configs of consumer, streams and share groups.
    pub defaults: GroupDefaults,
}

/// What fits the records of `__consumer_offsets` whatever is put in front of or behind it (a member
/// id ends with 37 characters of ours).
pub(crate) const ID_BYTES_MAX: usize = 32_000;
/// Longest metadata of an offset that fits its record.
pub(crate) const OFFSET_METADATA_BYTES_MAX: usize = i16::MAX as usize;

impl Default for GroupConfig {
    fn default() -> Self {
        GroupConfig {
            offsets_topic_partitions: defaults::OFFSETS_TOPIC_NUM_PARTITIONS,
            offsets_topic_replication_factor: 1,
            offsets_topic_segment_bytes: defaults::OFFSETS_TOPIC_SEGMENT_BYTES,
            commit_timeout_ms: defaults::OFFSETS_COMMIT_TIMEOUT_MS,
            offsets_retention_ms: defaults::OFFSETS_RETENTION_MINUTES * 60_000,
            offsets_retention_check_ms: defaults::OFFSETS_RETENTION_CHECK_INTERVAL_MS,
            offset_metadata_bytes_max: defaults::OFFSET_METADATA_MAX_BYTES,
            session_timeout_ms_min: defaults::GROUP_MIN_SESSION_TIMEOUT_MS,
            session_timeout_ms_max: defaults::GROUP_MAX_SESSION_TIMEOUT_MS,
            initial_rebalance_delay_ms: defaults::GROUP_INITIAL_REBALANCE_DELAY_MS,
            members_max: defaults::GROUP_MAX_SIZE,
            id_bytes_max: defaults::GROUP_MAX_ID_BYTES,
            protocols_max: defaults::GROUP_MAX_PROTOCOLS,
            group_bytes_max: defaults::GROUP_MAX_BYTES,
            rebalance_timeout_ms_max: defaults::GROUP_MAX_REBALANCE_TIMEOUT_MS,
            defaults: GroupDefaults::default(),
        }
    }
}

impl GroupConfig {
    pub(crate) fn limits(&self) -> Limits {
        Limits {
            session_timeout_ms_min: self.session_timeout_ms_min,
            session_timeout_ms_max: self.session_timeout_ms_max,
            initial_rebalance_delay_ms: self.initial_rebalance_delay_ms.max(0),
            members_max: self.members_max,
            id_bytes_max: self.id_bytes_max.min(ID_BYTES_MAX),
            protocols_max: self.protocols_max,
            group_bytes_max: self.group_bytes_max,
            rebalance_timeout_ms_max: self.rebalance_timeout_ms_max.max(0),
        }
    }

    pub(crate) fn topic(&self) -> InternalTopic {
        InternalTopic {
            name: Str::from_static(topics::CONSUMER_OFFSETS),
            partitions: self.offsets_topic_partitions,
            replication_factor: self.offsets_topic_replication_factor,
            configs: vec![
                (
                    Str::from_static("cleanup.policy"),
                    Str::from_static("compact"),
                ),
                (
                    Str::from_static("compression.type"),
                    Str::from_static("producer"),
                ),
                (
                    Str::from_static("segment.bytes"),
                    Str::from(self.offsets_topic_segment_bytes.to_string()),
                ),
            ],
        }
    }
}
