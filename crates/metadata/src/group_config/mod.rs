//! The settings of consumer, streams and share groups: a group's configs over the broker's.

mod broker;
mod keys;
mod reset;
mod settings;

use std::ops::RangeInclusive;

use tarn_types::NodeId;

use crate::config::{self, ConfigType, ConfigValue, InvalidConfig};
use crate::{ConfigResource, Configs, Image, ResourceType};
use crate::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION};
use broker::BrokerValues;

pub use keys::{BROKER_CONFIGS, GROUP_CONFIGS, INTERNAL_BROKER_CONFIGS};
pub use reset::OffsetReset;
pub use settings::{
    ConsumerAssignor, ConsumerDefaults, ConsumerSettings, MigrationPolicy,
    ShareCoordinatorDefaults, ShareDefaults, ShareSettings, StreamsDefaults, StreamsSettings,
};

/// The session timeout and the heartbeat interval of each protocol.
const SESSIONS: [[&str; 2]; 3] = [
    [
        "consumer.session.timeout.ms",
        "consumer.heartbeat.interval.ms",
    ],
    ["share.session.timeout.ms", "share.heartbeat.interval.ms"],
    [
        "streams.session.timeout.ms",
        "streams.heartbeat.interval.ms",
    ],
];

/// The broker configs of consumer, streams and share groups.
#[derive(Clone, Debug)]
pub struct GroupDefaults {
    /// `group.consumer.*`.
    pub consumer: ConsumerDefaults,
    /// `group.streams.*`.
    pub streams: StreamsDefaults,
    /// `group.share.*`.
    pub share: ShareDefaults,
    /// `share.coordinator.*`.
    pub share_coordinator: ShareCoordinatorDefaults,
    values: BrokerValues,
    /// The allowed values of each integer group config.
    ranges: Vec<(&'static str, RangeInclusive<i32>)>,
    /// The resources that hold this broker's dynamic configs, in order of precedence.
    dynamic: [ConfigResource; 2],
}

impl Default for GroupDefaults {
    fn default() -> Self {
        Self::new(NodeId(-1), |_| None)
    }
}

impl GroupDefaults {
    /// The defaults of a broker whose file sets the configs that `value_of` returns.
    pub fn new<'a>(node: NodeId, value_of: impl Fn(&str) -> Option<&'a str>) -> Self {
        let values = BrokerValues::new(value_of);
        let integers = GROUP_CONFIGS
            .iter()
            .filter(|def| def.kind == ConfigType::Int);
        let ranges = integers.map(|def| (def.name, values.range(def.name)));
        Self {
            consumer: values.consumer(),
            streams: values.streams(),
            share: values.share(),
            share_coordinator: values.share_coordinator(),
            ranges: ranges.collect(),
            values,
            dynamic: [node.to_string(), String::new()]
                .map(|name| ConfigResource::new(ResourceType::BROKER, name)),
        }
    }

    /// Whether this broker serves consumer groups (KIP-848).
    pub fn consumer_enabled(&self, image: &Image) -> bool {
        self.consumer.enabled && image.feature(GROUP_VERSION) > 0
    }

    /// Whether this broker serves streams groups.
    pub fn streams_enabled(&self, image: &Image) -> bool {
        self.streams.enabled && image.feature(STREAMS_VERSION) > 0
    }

    /// Whether this broker serves share groups.
    pub fn share_enabled(&self, image: &Image) -> bool {
        image.feature(SHARE_VERSION) > 0
    }

    /// The settings of a consumer group.
    pub fn consumer_settings(&self, image: &Image, group_id: &str) -> ConsumerSettings {
        let (own, mut it) = (self.overrides(image, group_id), self.consumer.settings);
        own.set("consumer.session.timeout.ms", &mut it.session_timeout_ms);
        own.set(
            "consumer.heartbeat.interval.ms",
            &mut it.heartbeat_interval_ms,
        );
        own.set_dynamic(
            "group.consumer.assignment.interval.ms",
            &mut it.assignment_interval_ms,
        );
        it
    }

    /// The settings of a streams group.
    pub fn streams_settings(&self, image: &Image, group_id: &str) -> StreamsSettings {
        let (own, mut it) = (self.overrides(image, group_id), self.streams.settings);
        own.set("streams.session.timeout.ms", &mut it.session_timeout_ms);
        own.set(
            "streams.heartbeat.interval.ms",
            &mut it.heartbeat_interval_ms,
        );
        own.set_dynamic(
            "group.streams.assignment.interval.ms",
            &mut it.assignment_interval_ms,
        );
        own.set("streams.num.standby.replicas", &mut it.num_standby_replicas);
        own.set(
            "streams.initial.rebalance.delay.ms",
            &mut it.initial_rebalance_delay_ms,
        );
        it
    }

    /// The settings of a share group.
    pub fn share_settings(&self, image: &Image, group_id: &str) -> ShareSettings {
        let (own, mut it) = (self.overrides(image, group_id), self.share.settings);
        own.set("share.session.timeout.ms", &mut it.session_timeout_ms);
        own.set("share.heartbeat.interval.ms", &mut it.heartbeat_interval_ms);
        own.set_dynamic(
            "group.share.assignment.interval.ms",
            &mut it.assignment_interval_ms,
        );
        own.set(
            "share.record.lock.duration.ms",
            &mut it.record_lock_duration_ms,
        );
        own.set("share.delivery.count.limit", &mut it.delivery_count_limit);
        own.set("share.partition.max.record.locks", &mut it.max_record_locks);
        let reset = own.text("share.auto.offset.reset");
        it.auto_offset_reset = (reset.and_then(OffsetReset::parse)).unwrap_or(it.auto_offset_reset);
        if let Some(level) = own.text("share.isolation.level") {
            it.read_committed = level == "read_committed";
        }
        if let Some(enabled) = own.text("share.renew.acknowledge.enable") {
            it.renew_enabled = enabled.eq_ignore_ascii_case("true");
        }
        it
    }

    /// Checks all configs of one group against this broker's limits.
    ///
    /// # Errors
    /// The first config that is unknown or has an invalid value.
    pub fn validate(&self, configs: &Configs) -> Result<(), InvalidConfig> {
        let invalid = |name: &str, reason: String| InvalidConfig {
            name: name.to_owned(),
            value: configs.get(name).map_or("", |it| it.as_str()).to_owned(),
            reason,
        };
        for (name, value) in configs {
            let def = config::find(GROUP_CONFIGS, name);
            let def = def.ok_or_else(|| invalid(name, "unknown group config".to_owned()))?;
            if let (ConfigValue::Integer(value), Some(range)) =
                (def.parse(value)?, self.range(name))
                && !range.contains(&(value as i32))
            {
                let (min, max) = (range.start(), range.end());
                let reason = format!("the broker configs allow values between {min} and {max}");
                return Err(invalid(name, reason));
            }
        }
        for names @ [session, heartbeat] in SESSIONS {
            let [timeout, interval] = names.map(|name| {
                let own = configs.get(name).and_then(|it| it.trim().parse().ok());
                own.unwrap_or_else(|| self.values.int(&format!("group.{name}")))
            });
            let set = names.into_iter().find(|name| configs.contains_key(*name));
            if let Some(name) = set.filter(|_| timeout <= interval) {
                let reason = format!("{session} must be greater than {heartbeat}");
                return Err(invalid(name, reason));
            }
        }
        Ok(())
    }

    /// The broker configs that Kafka would reject at startup, each with the reason.
    pub fn warnings(&self) -> Vec<(String, String)> {
        let ignored = self.values.ignored().into_iter();
        let mut warnings = Vec::from_iter(ignored.map(|(name, text)| (name.to_owned(), text)));
        for (name, range) in &self.ranges {
            let name = format!("group.{name}");
            if !range.contains(&self.values.int(&name)) {
                let (min, max) = (range.start(), range.end());
                let text = format!("is outside of the configured limits, {min} to {max}");
                warnings.push((name, text));
            }
        }
        for names in SESSIONS {
            let [session, heartbeat] = names.map(|name| format!("group.{name}"));
            if self.values.int(&session) <= self.values.int(&heartbeat) {
                warnings.push((session, format!("should be greater than {heartbeat}")));
            }
        }
        warnings
    }

    fn range(&self, name: &str) -> Option<&RangeInclusive<i32>> {
        let found = self.ranges.iter().find(|(key, _)| *key == name);
        found.map(|(_, range)| range)
    }

    fn overrides<'a>(&'a self, image: &'a Image, group_id: &str) -> Overrides<'a> {
        let configs = image.configs(&ConfigResource::group(group_id));
        Overrides {
            defaults: self,
            image,
            configs: configs.map(|configs| &**configs),
        }
    }
}

/// What the metadata sets for one group.
struct Overrides<'a> {
    defaults: &'a GroupDefaults,
    image: &'a Image,
    configs: Option<&'a Configs>,
}

impl Overrides<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        Some(self.configs?.get(name)?.trim())
    }

    /// A stored value is clamped, because the limits may have changed since it was validated.
    fn clamped<T: TryFrom<i32>>(&self, name: &str, text: Option<&str>) -> Option<T> {
        let value: i32 = text?.parse().ok()?;
        let range = self.defaults.range(name)?;
        value.max(*range.start()).min(*range.end()).try_into().ok()
    }

    fn set<T: TryFrom<i32>>(&self, name: &str, field: &mut T) {
        if let Some(value) = self.clamped(name, self.text(name)) {
            *field = value;
        }
    }

    /// Like `set`, for a group config whose default is a dynamic broker config.
    fn set_dynamic(&self, broker_config: &str, field: &mut i32) {
        let name = broker_config.trim_start_matches("group.");
        let mut resources = self.defaults.dynamic.iter();
        let dynamic = resources.find_map(|resource| self.image.config(resource, broker_config));
        let text = self.text(name).or(dynamic.map(|value| value.trim()));
        *field = self.clamped(name, text).unwrap_or(*field);
    }
}

#[cfg(test)]
mod tests;
