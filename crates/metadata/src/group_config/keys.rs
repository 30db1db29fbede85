//! The tables of group configs and of the broker configs of consumer, streams and share groups.

use super::reset::OffsetReset;
use crate::config::ConfigType::{self, Boolean, Int, List, Short, String};
use crate::config::Validator::{self, Any, AtLeast, Between, ListOf, OneOf, Rule};
use crate::config::{BrokerSynonym, ConfigDef};

type Text = &'static str;

const fn key(
    name: Text,
    kind: ConfigType,
    default: Text,
    valid: Validator,
    doc: Text,
) -> ConfigDef {
    ConfigDef::new(name, kind, Some(default), doc).valid(valid)
}

const fn int(name: Text, default: Text, valid: Validator, doc: Text) -> ConfigDef {
    key(name, Int, default, valid, doc).read_only()
}

/// A group config whose default is the broker config `group.NAME`.
macro_rules! inherited {
    ($name:literal, $default:literal, $min:literal, $doc:expr) => {
        key($name, Int, $default, AtLeast($min), $doc)
            .synonyms(&[BrokerSynonym::same(concat!("group.", $name))])
    };
}

const ASSIGNMENT: Text = "Minimum time between two assignments of a group.";
const HEARTBEAT: Text = "Interval at which members send heartbeats.";
const SESSION: Text = "Time without a heartbeat after which a member is removed.";
const DELIVERIES: Text = "Number of deliveries after which a record is archived.";
const LOCKS: Text = "Maximum number of records in flight in one partition of a share group.";
const LOCK_DURATION: Text = "How long a member holds a record before it is delivered again.";
const DELAY: Text = "How long a new streams group waits for members before its first assignment.";
const STANDBYS: Text = "Number of standby replicas of each stateful task.";
const MAX_SIZE: Text = "Maximum number of members in a group of this type.";
const MIN: Text = "Lowest value of the group config of this name without `min`.";
const MAX: Text = "Highest value of the group config of this name without `max`.";

/// The configs of a group (resource type 32), sorted by name.
#[rustfmt::skip]
pub const GROUP_CONFIGS: &[ConfigDef] = &[
    inherited!("consumer.assignment.interval.ms", "1000", 0, ASSIGNMENT),
    inherited!("consumer.heartbeat.interval.ms", "5000", 1, HEARTBEAT),
    inherited!("consumer.session.timeout.ms", "45000", 1, SESSION),
    inherited!("share.assignment.interval.ms", "1000", 0, ASSIGNMENT),
    key("share.auto.offset.reset", String, "latest", Rule(OffsetReset::check, OffsetReset::RULE),
        "Where a share group starts in a partition for which it has no start offset."),
    inherited!("share.delivery.count.limit", "5", 2, DELIVERIES),
    inherited!("share.heartbeat.interval.ms", "5000", 1, HEARTBEAT),
    key("share.isolation.level", String, "read_uncommitted",
        OneOf(&["read_committed", "read_uncommitted"]),
        "With read_committed, records of open and aborted transactions are not delivered."),
    inherited!("share.partition.max.record.locks", "2000", 100, LOCKS),
    inherited!("share.record.lock.duration.ms", "30000", 1000, LOCK_DURATION),
    key("share.renew.acknowledge.enable", Boolean, "true", Any,
        "Whether members can renew the lock of a record."),
    inherited!("share.session.timeout.ms", "45000", 1, SESSION),
    inherited!("streams.assignment.interval.ms", "1000", 0, ASSIGNMENT),
    inherited!("streams.heartbeat.interval.ms", "5000", 1, HEARTBEAT),
    inherited!("streams.initial.rebalance.delay.ms", "3000", 0, DELAY),
    inherited!("streams.num.standby.replicas", "0", 0, STANDBYS),
    inherited!("streams.session.timeout.ms", "45000", 1, SESSION),
];

/// The broker configs behind [`GroupDefaults`](super::GroupDefaults).
#[rustfmt::skip]
pub const BROKER_CONFIGS: &[ConfigDef] = &[
    key("group.consumer.assignment.interval.ms", Int, "1000", AtLeast(0), ASSIGNMENT),
    key("group.consumer.assignors", List, "uniform,range", Any,
        "Assignors that consumers can request; the first is the default. Only uniform and range \
         exist.").read_only(),
    int("group.consumer.heartbeat.interval.ms", "5000", AtLeast(1), HEARTBEAT),
    int("group.consumer.max.assignment.interval.ms", "15000", AtLeast(0), MAX),
    int("group.consumer.max.heartbeat.interval.ms", "15000", AtLeast(1), MAX),
    int("group.consumer.max.session.timeout.ms", "60000", AtLeast(1), MAX),
    int("group.consumer.max.size", "2147483647", AtLeast(1), MAX_SIZE),
    key("group.consumer.migration.policy", String, "bidirectional", Any,
        "How a group with members can change between the classic and the consumer protocol: \
         bidirectional, upgrade, downgrade or disabled.").read_only(),
    int("group.consumer.min.assignment.interval.ms", "0", AtLeast(0), MIN),
    int("group.consumer.min.heartbeat.interval.ms", "5000", AtLeast(1), MIN),
    int("group.consumer.min.session.timeout.ms", "45000", AtLeast(1), MIN),
    int("group.consumer.session.timeout.ms", "45000", AtLeast(1), SESSION),
    key("group.coordinator.rebalance.protocols", List, "classic,consumer,streams",
        ListOf(&["consumer", "classic", "share", "streams"], false),
        "Leaving out consumer or streams disables that protocol on this broker. Classic and share \
         groups do not depend on it.").read_only(),
    key("group.share.assignment.interval.ms", Int, "1000", AtLeast(0), ASSIGNMENT),
    int("group.share.delivery.count.limit", "5", Between(2, 10), DELIVERIES),
    int("group.share.heartbeat.interval.ms", "5000", AtLeast(1), HEARTBEAT),
    int("group.share.initialize.retry.interval.ms", "30000", AtLeast(1),
        "Time after which the initialization of a share partition is retried."),
    int("group.share.max.assignment.interval.ms", "15000", AtLeast(0), MAX),
    int("group.share.max.delivery.count.limit", "10", Between(5, 25), MAX),
    int("group.share.max.heartbeat.interval.ms", "15000", AtLeast(1), MAX),
    int("group.share.max.partition.max.record.locks", "4000", Between(2000, 10000),
        "Highest value of the group config share.partition.max.record.locks."),
    int("group.share.max.record.lock.duration.ms", "60000", Between(30000, 3600000), MAX),
    int("group.share.max.session.timeout.ms", "60000", AtLeast(1), MAX),
    int("group.share.max.share.sessions", "2000", AtLeast(1),
        "Maximum number of share sessions on a broker."),
    int("group.share.max.size", "200", Between(1, 1000), MAX_SIZE),
    int("group.share.min.assignment.interval.ms", "0", AtLeast(0), MIN),
    int("group.share.min.delivery.count.limit", "2", Between(2, 5), MIN),
    int("group.share.min.heartbeat.interval.ms", "5000", AtLeast(1), MIN),
    int("group.share.min.partition.max.record.locks", "100", Between(100, 2000), MIN),
    int("group.share.min.record.lock.duration.ms", "15000", Between(1000, 30000), MIN),
    int("group.share.min.session.timeout.ms", "45000", AtLeast(1), MIN),
    int("group.share.partition.max.record.locks", "2000", Between(100, 10000), LOCKS),
    int("group.share.record.lock.duration.ms", "30000", Between(1000, 3600000), LOCK_DURATION),
    int("group.share.session.timeout.ms", "45000", AtLeast(1), SESSION),
    key("group.streams.assignment.interval.ms", Int, "1000", AtLeast(0), ASSIGNMENT),
    int("group.streams.heartbeat.interval.ms", "5000", AtLeast(1), HEARTBEAT),
    int("group.streams.initial.rebalance.delay.ms", "3000", AtLeast(0), DELAY),
    int("group.streams.max.assignment.interval.ms", "15000", AtLeast(0), MAX),
    int("group.streams.max.heartbeat.interval.ms", "15000", AtLeast(1), MAX),
    int("group.streams.max.session.timeout.ms", "60000", AtLeast(1), MAX),
    int("group.streams.max.size", "2147483647", AtLeast(1), MAX_SIZE),
    int("group.streams.max.standby.replicas", "2", AtLeast(0),
        "Highest value of the group config streams.num.standby.replicas."),
    int("group.streams.min.assignment.interval.ms", "0", AtLeast(0), MIN),
    int("group.streams.min.heartbeat.interval.ms", "5000", AtLeast(1), MIN),
    int("group.streams.min.session.timeout.ms", "45000", AtLeast(1), MIN),
    int("group.streams.num.standby.replicas", "0", AtLeast(0), STANDBYS),
    int("group.streams.session.timeout.ms", "45000", AtLeast(1), SESSION),
    int("share.coordinator.cold.partition.snapshot.interval.ms", "300000", AtLeast(1),
        "Age at which the state of an idle share partition is written again, so that older \
         records can be deleted."),
    int("share.coordinator.load.buffer.size", "5242880", AtLeast(1),
        "Bytes read at a time when a partition of __share_group_state is loaded."),
    int("share.coordinator.snapshot.update.records.per.snapshot", "500", Between(0, 500),
        "Number of updates of a share partition between two records of its whole state."),
    key("share.coordinator.state.topic.min.isr", Short, "2", AtLeast(1),
        "The min.insync.replicas with which __share_group_state is created.").read_only(),
    int("share.coordinator.state.topic.num.partitions", "50", AtLeast(1),
        "Partition count with which __share_group_state is created."),
    int("share.coordinator.state.topic.prune.interval.ms", "300000", AtLeast(1),
        "Interval at which obsolete records of __share_group_state are deleted."),
    key("share.coordinator.state.topic.replication.factor", Short, "3", AtLeast(1),
        "Replication factor with which __share_group_state is created. If not set, the default is \
         lowered to the number of live brokers.").read_only(),
    int("share.coordinator.state.topic.segment.bytes", "104857600", AtLeast(1),
        "Segment size with which __share_group_state is created."),
    int("share.coordinator.write.timeout.ms", "5000", AtLeast(1),
        "How long a write of share state waits to be replicated."),
];

/// Those of [`BROKER_CONFIGS`] that DescribeConfigs lists only when they are set.
pub const INTERNAL_BROKER_CONFIGS: &[&str] = &[
    "group.share.initialize.retry.interval.ms",
    "share.coordinator.cold.partition.snapshot.interval.ms",
    "share.coordinator.state.topic.prune.interval.ms",
];
