//! Reads the broker configs of consumer, streams and share groups.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::keys::BROKER_CONFIGS;
use super::reset::OffsetReset;
use super::settings::{
    ConsumerAssignor, ConsumerDefaults, ConsumerSettings, MigrationPolicy,
    ShareCoordinatorDefaults, ShareDefaults, ShareSettings, StreamsDefaults, StreamsSettings,
};
use crate::config::{self, split_list};

const ASSIGNORS: &str = "group.consumer.assignors";
const MIGRATION_POLICY: &str = "group.consumer.migration.policy";

/// The valid values that a broker's file sets for [`BROKER_CONFIGS`].
#[derive(Clone, Debug)]
pub(super) struct BrokerValues(BTreeMap<&'static str, String>);

impl BrokerValues {
    pub(super) fn new<'a>(value_of: impl Fn(&str) -> Option<&'a str>) -> Self {
        let set = BROKER_CONFIGS.iter().filter_map(|def| {
            let value = value_of(def.name).filter(|value| def.parse(value).is_ok())?;
            Some((def.name, value.trim().to_owned()))
        });
        Self(set.collect())
    }

    fn text(&self, name: &str) -> Option<&str> {
        let set = self.0.get(name).map(String::as_str);
        set.or_else(|| config::find(BROKER_CONFIGS, name)?.default)
    }

    fn number(&self, name: &str) -> Option<i32> {
        self.text(name)?.parse().ok()
    }

    pub(super) fn int(&self, name: &str) -> i32 {
        debug_assert!(self.number(name).is_some(), "no integer config {name}");
        self.number(name).unwrap_or_default()
    }

    fn size(&self, name: &str) -> usize {
        self.int(name) as usize
    }

    fn list(&self, name: &str) -> Vec<String> {
        split_list(self.text(name).unwrap_or_default())
    }

    /// The values that this broker allows for an integer group config.
    pub(super) fn range(&self, group_config: &str) -> RangeInclusive<i32> {
        let (protocol, name) = group_config.split_once('.').unwrap_or_default();
        let name = name.trim_start_matches("num.");
        let bound = |which| self.number(&format!("group.{protocol}.{which}.{name}"));
        bound("min").unwrap_or(0)..=bound("max").unwrap_or(i32::MAX)
    }

    fn has_protocol(&self, name: &str) -> bool {
        let protocols = self.list("group.coordinator.rebalance.protocols");
        protocols.iter().any(|protocol| protocol == name)
    }

    fn migration_policy(&self) -> Option<MigrationPolicy> {
        MigrationPolicy::from_config(self.text(MIGRATION_POLICY)?)
    }

    /// The configs with a value that is ignored, and why.
    pub(super) fn ignored(&self) -> Vec<(&'static str, String)> {
        let assignors = self.list(ASSIGNORS).into_iter();
        let unknown = assignors.filter(|name| ConsumerAssignor::from_config(name).is_none());
        let unknown = unknown.map(|name| (ASSIGNORS, format!("ignoring unknown assignor {name}")));
        let policy = "ignoring an unknown policy; using bidirectional".to_owned();
        let is_unknown = self.migration_policy().is_none();
        (unknown.chain(is_unknown.then_some((MIGRATION_POLICY, policy)))).collect()
    }

    pub(super) fn consumer(&self) -> ConsumerDefaults {
        let names = self.list(ASSIGNORS).into_iter();
        let known = names.filter_map(|name| ConsumerAssignor::from_config(&name));
        let mut assignors = Vec::from_iter(known);
        if assignors.is_empty() {
            assignors = vec![ConsumerAssignor::Uniform, ConsumerAssignor::Range];
        }
        ConsumerDefaults {
            enabled: self.has_protocol("consumer"),
            settings: ConsumerSettings {
                session_timeout_ms: self.int("group.consumer.session.timeout.ms"),
                heartbeat_interval_ms: self.int("group.consumer.heartbeat.interval.ms"),
                assignment_interval_ms: self.int("group.consumer.assignment.interval.ms"),
            },
            max_size: self.size("group.consumer.max.size"),
            assignors,
            migration_policy: (self.migration_policy()).unwrap_or(MigrationPolicy::Bidirectional),
        }
    }

    pub(super) fn streams(&self) -> StreamsDefaults {
        StreamsDefaults {
            enabled: self.has_protocol("streams"),
            settings: StreamsSettings {
                session_timeout_ms: self.int("group.streams.session.timeout.ms"),
                heartbeat_interval_ms: self.int("group.streams.heartbeat.interval.ms"),
                assignment_interval_ms: self.int("group.streams.assignment.interval.ms"),
                num_standby_replicas: self.int("group.streams.num.standby.replicas"),
                initial_rebalance_delay_ms: self.int("group.streams.initial.rebalance.delay.ms"),
            },
            max_size: self.size("group.streams.max.size"),
        }
    }

    pub(super) fn share(&self) -> ShareDefaults {
        ShareDefaults {
            settings: ShareSettings {
                session_timeout_ms: self.int("group.share.session.timeout.ms"),
                heartbeat_interval_ms: self.int("group.share.heartbeat.interval.ms"),
                assignment_interval_ms: self.int("group.share.assignment.interval.ms"),
                record_lock_duration_ms: self.int("group.share.record.lock.duration.ms"),
                delivery_count_limit: self.int("group.share.delivery.count.limit") as i16,
                max_record_locks: self.size("group.share.partition.max.record.locks"),
                auto_offset_reset: OffsetReset::Latest,
                read_committed: false,
                renew_enabled: true,
            },
            max_size: self.size("group.share.max.size"),
            max_share_sessions: self.size("group.share.max.share.sessions"),
            initialize_retry_interval_ms: self.int("group.share.initialize.retry.interval.ms"),
        }
    }

    pub(super) fn share_coordinator(&self) -> ShareCoordinatorDefaults {
        let factor = "share.coordinator.state.topic.replication.factor";
        ShareCoordinatorDefaults {
            topic_partitions: self.int("share.coordinator.state.topic.num.partitions"),
            topic_replication_factor: match self.0.contains_key(factor) {
                true => self.int(factor) as i16,
                false => -1,
            },
            topic_min_isr: self.int("share.coordinator.state.topic.min.isr"),
            topic_segment_bytes: self.int("share.coordinator.state.topic.segment.bytes"),
            updates_per_snapshot: self
                .size("share.coordinator.snapshot.update.records.per.snapshot"),
            write_timeout_ms: self.int("share.coordinator.write.timeout.ms") as u64,
            load_buffer_bytes: self.size("share.coordinator.load.buffer.size"),
            prune_interval_ms: self.int("share.coordinator.state.topic.prune.interval.ms"),
            cold_snapshot_interval_ms: self
                .int("share.coordinator.cold.partition.snapshot.interval.ms"),
        }
    }
}
