//! The typed values of broker and group configs for each type of group.

use super::reset::OffsetReset;

/// What a consumer group can configure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// `consumer.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `consumer.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
}

/// What a streams group can configure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsSettings {
    /// `streams.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `streams.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `streams.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// `streams.num.standby.replicas`.
    pub num_standby_replicas: i32,
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
}

/// What a share group can configure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `share.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// `share.record.lock.duration.ms`.
    pub record_lock_duration_ms: i32,
    /// `share.delivery.count.limit`.
    pub delivery_count_limit: i16,
    /// `share.partition.max.record.locks`.
    pub max_record_locks: usize,
    /// `share.auto.offset.reset`.
    pub auto_offset_reset: OffsetReset,
    /// Whether `share.isolation.level` is `read_committed`.
    pub read_committed: bool,
    /// `share.renew.acknowledge.enable`.
    pub renew_enabled: bool,
}

/// The broker configs `group.consumer.*`.
#[derive(Clone, Debug)]
pub struct ConsumerDefaults {
    /// Whether `group.coordinator.rebalance.protocols` includes the protocol.
    pub enabled: bool,
    /// The settings of a group without configs.
    pub settings: ConsumerSettings,
    /// `group.consumer.max.size`.
    pub max_size: usize,
    /// `group.consumer.assignors`: never empty, and the first is the default.
    pub assignors: Vec<ConsumerAssignor>,
    /// `group.consumer.migration.policy`.
    pub migration_policy: MigrationPolicy,
}

/// The broker configs `group.streams.*`.
#[derive(Clone, Debug)]
pub struct StreamsDefaults {
    /// Whether `group.coordinator.rebalance.protocols` includes the protocol.
    pub enabled: bool,
    /// The settings of a group without configs.
    pub settings: StreamsSettings,
    /// `group.streams.max.size`.
    pub max_size: usize,
}

/// The broker configs `group.share.*`.
#[derive(Clone, Debug)]
pub struct ShareDefaults {
    /// The settings of a group without configs.
    pub settings: ShareSettings,
    /// `group.share.max.size`.
    pub max_size: usize,
    /// `group.share.max.share.sessions`.
    pub max_share_sessions: usize,
    /// `group.share.initialize.retry.interval.ms`.
    pub initialize_retry_interval_ms: i32,
}

/// The broker configs `share.coordinator.*`.
#[derive(Clone, Debug)]
pub struct ShareCoordinatorDefaults {
    /// `state.topic.num.partitions`.
    pub topic_partitions: i32,
    /// `state.topic.replication.factor`; -1 if it is not set.
    pub topic_replication_factor: i16,
    /// `state.topic.min.isr`.
    pub topic_min_isr: i32,
    /// `state.topic.segment.bytes`.
    pub topic_segment_bytes: i32,
    /// `snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: usize,
    /// `write.timeout.ms`.
    pub write_timeout_ms: u64,
    /// `load.buffer.size`.
    pub load_buffer_bytes: usize,
    /// `state.topic.prune.interval.ms`.
    pub prune_interval_ms: i32,
    /// `cold.partition.snapshot.interval.ms`.
    pub cold_snapshot_interval_ms: i32,
}

/// A server-side assignor of consumer groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerAssignor {
    /// Spreads all partitions evenly.
    Uniform,
    /// Gives a member the same partition numbers of each topic.
    Range,
}

impl ConsumerAssignor {
    /// The name in `group.remote.assignor`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignor of this name.
    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = [Self::Uniform, Self::Range].into_iter();
        all.find(|assignor| assignor.name() == name)
    }

    /// The broker config also accepts the names of Kafka's classes.
    pub(super) fn from_config(name: &str) -> Option<Self> {
        match name.strip_prefix("org.apache.kafka.coordinator.group.assignor.") {
            Some("UniformAssignor") => Some(Self::Uniform),
            Some("RangeAssignor") => Some(Self::Range),
            _ => Self::from_name(name),
        }
    }
}

/// How a group with members can change between the classic and the consumer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// In both directions.
    Bidirectional,
    /// From classic to consumer.
    Upgrade,
    /// From consumer to classic.
    Downgrade,
    /// Not at all.
    Disabled,
}

impl MigrationPolicy {
    /// Whether a classic group can become a consumer group.
    pub const fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    /// Whether a consumer group can become a classic group.
    pub const fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }

    pub(super) fn from_config(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "bidirectional" => Some(Self::Bidirectional),
            "upgrade" => Some(Self::Upgrade),
            "downgrade" => Some(Self::Downgrade),
            "disabled" => Some(Self::Disabled),
            _ => None,
        }
    }
}
