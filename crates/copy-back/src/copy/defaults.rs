//! The defaults that Kafka's brokers apply to a new topic.
//!
//! The controller handles CreateTopics with its own configs, and a dedicated controller can have
//! other defaults than the brokers. It then reports topic configs that no broker will apply, and
//! chooses a replication factor that nobody has intended.

use std::collections::BTreeMap;

use tarn_admin::brokers::Brokers;
use tarn_mirror_model::config::comparison::{
    COMPARED_TOPIC_CONFIGS, EffectiveConfigs, topic_defaults,
};
use tarn_wire::Str;

use super::configs::TopicConfigs;

#[derive(Default)]
pub(super) struct BrokerDefaults {
    /// By the name of the topic config.
    values: BTreeMap<&'static str, Str>,
    /// `None` if it is unknown.
    pub(super) replication_factor: Option<i16>,
}

impl BrokerDefaults {
    /// Without DESCRIBE_CONFIGS on the cluster, only what `existing` topics inherit is known.
    pub(super) async fn read(
        kafka: &Brokers,
        existing: &BTreeMap<Str, TopicConfigs>,
    ) -> BrokerDefaults {
        let Ok(described) = kafka.retrying(|| kafka.broker_configs()).await else {
            return BrokerDefaults::inherited_by(existing);
        };
        let mut configs = BTreeMap::new();
        for config in &described {
            if let Some(value) = &config.value {
                configs.insert(config.name.as_str(), value.as_str());
            }
        }
        BrokerDefaults::of_broker(&configs)
    }

    fn of_broker(configs: &BTreeMap<&str, &str>) -> BrokerDefaults {
        let effective = EffectiveConfigs::from_iter(configs);
        let values = topic_defaults(&effective).map(|(name, value)| (name, Str::from(value)));
        let replication_factor = configs.get("default.replication.factor");
        BrokerDefaults {
            values: values.collect(),
            replication_factor: replication_factor.and_then(|text| text.trim().parse().ok()),
        }
    }

    fn inherited_by(topics: &BTreeMap<Str, TopicConfigs>) -> BrokerDefaults {
        let mut defaults = BrokerDefaults::default();
        for &name in COMPARED_TOPIC_CONFIGS {
            let inheriting = topics.values().find(|configs| !configs.is_set(name));
            if let Some(value) = inheriting.and_then(|configs| configs.get(name)) {
                defaults.values.insert(name, value.into());
            }
        }
        defaults
    }

    /// Replaces the values that the controller has reported for a new topic.
    pub(super) fn correct(&self, mut reported: TopicConfigs) -> TopicConfigs {
        for (&name, value) in &self.values {
            if reported.get(name).is_some() {
                reported.insert(&name.into(), value, false);
            }
        }
        reported
    }
}

/// The replication factor to send in CreateTopics, or -1 for the controller's default.
///
/// A standby with one replica says nothing about what the primary should have. Neither does a
/// broker's default of 1, which it also has if only the controller is configured.
pub(super) fn replication_factor(on_tarn: usize, default: Option<i16>, brokers: usize) -> i16 {
    match on_tarn {
        0 | 1 => default.filter(|default| *default > 1).unwrap_or(-1),
        replicas => replicas.min(brokers) as i16,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy::configs::for_creation;

    const WEEK: &str = "cleanup.policy=delete retention.ms=604800000 retention.bytes=-1";

    fn pairs(line: &str) -> BTreeMap<&str, &str> {
        let words = line.split_whitespace();
        words.map(|word| word.split_once('=').unwrap()).collect()
    }

    /// A name that starts with `!` is set on the topic.
    fn topic(line: &str) -> TopicConfigs {
        let mut configs = TopicConfigs::default();
        for (name, value) in pairs(line) {
            let is_set = name.starts_with('!');
            configs.insert(&name.trim_start_matches('!').into(), &value.into(), is_set);
        }
        configs
    }

    /// The configs that are sent in CreateTopics, if Tarn and the controller keep a week.
    fn sent(defaults: &BrokerDefaults) -> String {
        let created = for_creation(&topic(WEEK), Some(defaults.correct(topic(WEEK))));
        let overrides = created.overrides().into_iter();
        Vec::from_iter(overrides.map(|(name, value)| format!("{name}={value}"))).join(" ")
    }

    #[test]
    fn a_new_topic_overrides_the_harmful_defaults_of_the_brokers() {
        for (broker, expected) in [
            ("", ""),
            ("log.retention.hours=168", ""),
            ("log.retention.hours=-1", ""),
            ("log.retention.hours=24", "retention.ms=604800000"),
            ("log.retention.hours=24 log.retention.ms=-1", ""),
            (
                "log.retention.hours=168 log.retention.minutes=5",
                "retention.ms=604800000",
            ),
            ("log.retention.bytes=1000", "retention.bytes=-1"),
        ] {
            let defaults = BrokerDefaults::of_broker(&pairs(broker));
            assert_eq!(sent(&defaults), expected, "{broker}");
        }
    }

    #[test]
    fn only_a_config_that_an_existing_topic_inherits_shows_a_default() {
        for (existing, expected) in [
            ("retention.ms=86400000", "retention.ms=604800000"),
            ("!retention.ms=86400000", ""),
        ] {
            let topics = BTreeMap::from([(Str::from("t"), topic(existing))]);
            let defaults = BrokerDefaults::inherited_by(&topics);
            assert_eq!(sent(&defaults), expected, "{existing}");
        }
    }

    #[test]
    fn a_topic_with_one_replica_on_tarn_gets_the_default_of_the_brokers() {
        for (on_tarn, brokers, broker_configs, expected) in [
            (1, 3, "default.replication.factor=2", 2),
            (1, 2, "default.replication.factor=3", 3),
            (1, 3, "default.replication.factor=1", -1),
            (1, 3, "", -1),
            (3, 5, "default.replication.factor=2", 3),
            (3, 2, "", 2),
        ] {
            let default = BrokerDefaults::of_broker(&pairs(broker_configs)).replication_factor;
            let actual = replication_factor(on_tarn, default, brokers);
            assert_eq!(actual, expected, "{on_tarn} {brokers} {broker_configs}");
        }
    }
}
