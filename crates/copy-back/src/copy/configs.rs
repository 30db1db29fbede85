//! The effective topic configs of both clusters: how they differ, and the requests that read them
//! and set them on Kafka.
//!
//! One request changes all configs of one topic. A kill leaves a topic with all of these changes or
//! with none, and repeating the request is harmless. The former values are not saved.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Result};
use tarn_admin::overlap::overlap;
use tarn_client::operations::{
    ConfigQuery, ResourceError, alter_configs, describe_configs, set_or_delete,
};
use tarn_metadata::ResourceType;
use tarn_mirror_model::config::comparison::{
    Difference, Effect, EffectiveConfigs, compare_topic, translated,
};
use tarn_mirror_model::config::exclusions::{Exclusions, is_tiering_config};
use tarn_mirror_model::undo::Keeping;
use tarn_wire::Str;

/// The `config_source` of a config that is set on the topic.
const SET_ON_TOPIC: i8 = 1;
/// Topics in one DescribeConfigs request.
const DESCRIBED_AT_ONCE: usize = 200;
/// Topics in the requests that are in flight.
const DESCRIBED_IN_FLIGHT: usize = 2_000;
/// Prefixes of topic configs that only make sense on the cluster where they are set.
const LOCAL_CONFIGS: [&str; 7] = [
    "mirror.",
    "tarn.",
    "leader.replication.",
    "follower.replication.",
    "min.insync.replicas",
    "message.downconversion.enable",
    "message.format.version",
];

/// Whether a topic config only makes sense on the cluster where it is set.
pub(crate) fn is_local(name: &str) -> bool {
    is_tiering_config(name) || LOCAL_CONFIGS.iter().any(|prefix| name.starts_with(prefix))
}

/// The effective configs of one topic.
#[derive(Clone, Default)]
pub(crate) struct TopicConfigs {
    values: BTreeMap<Str, Str>,
    set_on_topic: BTreeSet<Str>,
}

impl TopicConfigs {
    pub(crate) fn insert(&mut self, name: &Str, value: &Str, is_set_on_topic: bool) {
        if is_set_on_topic {
            self.set_on_topic.insert(name.detach());
        }
        self.values.insert(name.detach(), value.detach());
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(Str::as_str)
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.set_on_topic.contains(name)
    }

    pub(super) fn sets_tiering(&self) -> bool {
        self.set_on_topic.iter().any(|name| is_tiering_config(name))
    }

    pub(super) fn remove_tiering(&mut self) {
        self.values.retain(|name, _| !is_tiering_config(name));
        self.set_on_topic.retain(|name| !is_tiering_config(name));
    }

    pub(crate) fn has_policy(&self, policy: &str) -> bool {
        let policies = self.get("cleanup.policy").unwrap_or_default();
        policies.split(',').any(|listed| listed.trim() == policy)
    }

    /// These configs, once Tarn's values are set.
    pub(crate) fn with_settable(&self, differences: &[ConfigDifference]) -> TopicConfigs {
        let mut changed = self.clone();
        for difference in differences {
            if let Some(value) = &difference.settable {
                changed.insert(&difference.name, value, true);
            }
        }
        changed
    }

    pub(crate) fn keeping(&self) -> Keeping {
        Keeping::of(|name| self.get(name))
    }

    /// The configs that are set on the topic.
    pub(crate) fn overrides(&self) -> Vec<(Str, Str)> {
        let names = self.set_on_topic.iter();
        Vec::from_iter(names.map(|name| (name.clone(), self.values[name].clone())))
    }

    pub(crate) fn effective(&self) -> EffectiveConfigs {
        let values = self.values.iter();
        values
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }

    fn portable(&self) -> impl Iterator<Item = (&Str, &Str)> {
        self.values.iter().filter(move |(name, _)| !is_local(name))
    }
}

/// A config of Tarn's topic that Kafka's topic does not have.
pub(crate) struct ConfigDifference {
    pub(crate) name: Str,
    /// Tarn's effective value; `None` if this Kafka does not have the config.
    pub(crate) settable: Option<Str>,
    pub(crate) sentence: String,
    /// Whether Tarn's value is a lower `retention.bytes` or `retention.ms` than Kafka's.
    pub(crate) lowers_retention: bool,
}

fn lowers_retention(name: &str, on_tarn: &str, on_kafka: &str) -> bool {
    // A negative value means that there is no limit.
    let limit = |value: &str| value.trim().parse::<u64>().unwrap_or(u64::MAX);
    matches!(name, "retention.bytes" | "retention.ms") && limit(on_tarn) < limit(on_kafka)
}

fn is_loss(effect: Effect) -> bool {
    effect.removes_records() || effect == Effect::DropsTombstonesEarlier
}

/// The differences with which Kafka removes records that Tarn would keep.
pub(crate) fn removals(tarn: &TopicConfigs, kafka: &TopicConfigs) -> Vec<Difference> {
    let mut differences = compare_topic(&tarn.effective(), &kafka.effective());
    differences.retain(|difference| difference.effect.removes_records());
    differences
}

/// The configs that somebody has set on either topic, or whose defaults lose data on Kafka. One
/// that is set only on Kafka and that the mirror never copies is not a difference.
pub(crate) fn differences(
    tarn: &TopicConfigs,
    kafka: &TopicConfigs,
    exclusions: &Exclusions,
) -> Vec<ConfigDifference> {
    let on_kafka = kafka.effective();
    let effects = compare_topic(&tarn.effective(), &on_kafka);
    let mut differences = Vec::new();
    for (name, value) in tarn.portable() {
        let effect = effects.iter().find(|effect| effect.name == name.as_str());
        let matters = tarn.set_on_topic.contains(name)
            || (kafka.set_on_topic.contains(name) && exclusions.reason(name, &[]).is_none())
            || effect.is_some_and(|difference| is_loss(difference.effect));
        let other = on_kafka.get(name);
        if !matters || other.is_some_and(|other| is_same_value(value, translated(name, other))) {
            continue;
        }
        let sentence = match (effect, other) {
            (Some(effect), _) => effect.display("Tarn", "Kafka").to_string(),
            (None, Some(other)) => format!("{name} is {value} on Tarn and {other} on Kafka"),
            (None, None) => format!("{name} is {value} on Tarn, and Kafka has no such config"),
        };
        differences.push(ConfigDifference {
            name: name.clone(),
            settable: kafka.get(name).map(|_| value.clone()),
            sentence,
            lowers_retention: other.is_some_and(|other| lowers_retention(name, value, other)),
        });
    }
    differences
}

pub(super) fn is_same_value(one: &str, other: &str) -> bool {
    if let (Ok(one), Ok(other)) = (one.trim().parse::<i64>(), other.trim().parse::<i64>()) {
        return one == other;
    }
    if let (Ok(one), Ok(other)) = (one.trim().parse::<f64>(), other.trim().parse::<f64>()) {
        return one == other;
    }
    let items =
        |list: &str| BTreeSet::from_iter(list.split(',').map(|it| it.trim().to_lowercase()));
    items(one) == items(other)
}

/// The configs of a topic that is created on Kafka without a definition of the source, given
/// Kafka's `defaults` if they are known. It gets the configs that are set on Tarn's topic, and
/// Tarn's effective value wherever Kafka's default would remove or reject records.
pub(crate) fn for_creation(tarn: &TopicConfigs, defaults: Option<TopicConfigs>) -> TopicConfigs {
    let are_defaults_known = defaults.is_some();
    let mut kafka = defaults.unwrap_or_default();
    for (name, value) in tarn.portable() {
        let is_supported = !are_defaults_known || kafka.get(name).is_some();
        if tarn.set_on_topic.contains(name) && is_supported {
            kafka.insert(name, value, true);
        }
    }
    override_harmful(&mut kafka, tarn, |_| true);
    kafka
}

/// Sets the value of `model` wherever `configs` would remove or reject records that `model` keeps.
/// Only the configs for which `applies` holds are changed.
pub(super) fn override_harmful(
    configs: &mut TopicConfigs,
    model: &TopicConfigs,
    applies: impl Fn(&str) -> bool,
) {
    // The first round can set a cleanup policy under which another default takes effect.
    for _ in 0..2 {
        for difference in compare_topic(&model.effective(), &configs.effective()) {
            let rejects = difference.effect == Effect::RejectsWrites;
            let is_harmful =
                is_loss(difference.effect) || (rejects && configs.get(difference.name).is_some());
            if let Some((name, value)) = model.values.get_key_value(difference.name)
                && is_harmful
                && applies(difference.name)
            {
                configs.insert(name, value, true);
            }
        }
    }
}

pub(crate) async fn read(
    brokers: &Brokers,
    topics: Vec<Str>,
) -> Result<BTreeMap<Str, TopicConfigs>> {
    let mut found = BTreeMap::new();
    for topics in topics.chunks(DESCRIBED_IN_FLIGHT) {
        let requests = topics.chunks(DESCRIBED_AT_ONCE);
        let described =
            overlap(requests.map(|topics| brokers.retrying(move || describe(brokers, topics))));
        found.extend(described.await?.into_iter().flatten());
    }
    Ok(found)
}

async fn describe(brokers: &Brokers, topics: &[Str]) -> Result<BTreeMap<Str, TopicConfigs>> {
    let query = ConfigQuery::all(ResourceType::TOPIC);
    let mut found = BTreeMap::new();
    for (topic, result) in describe_configs(&brokers.cluster, &query, topics).await? {
        let mut configs = TopicConfigs::default();
        for config in brokers.accepted(result, &format!("read the configs of {topic}"))? {
            if let Some(value) = &config.value {
                configs.insert(&config.name, value, config.config_source == SET_ON_TOPIC);
            }
        }
        found.insert(topic.detach(), configs);
    }
    Ok(found)
}

/// The value that a topic would inherit without its own. `None` if the broker reports none.
pub(crate) async fn inherited(brokers: &Brokers, topic: &Str, name: &str) -> Result<Option<Str>> {
    let query = ConfigQuery {
        include_synonyms: true,
        ..ConfigQuery::of_keys(ResourceType::TOPIC, &[name])
    };
    let describe = || async {
        let mut synonyms = Vec::new();
        let results = describe_configs(&brokers.cluster, &query, slice::from_ref(topic)).await?;
        for (_, result) in results {
            let configs = brokers.accepted(result, &format!("read the configs of {topic}"))?;
            let named = configs.into_iter().filter(|it| it.name.as_str() == name);
            synonyms.extend(named.flat_map(|config| config.synonyms));
        }
        let first = synonyms.into_iter().find(|it| it.source != SET_ON_TOPIC);
        Ok(first.and_then(|synonym| synonym.value))
    };
    brokers.retrying(describe).await
}

/// Sets the configs that have a value, and deletes the others.
pub(crate) async fn alter(
    kafka: &Brokers,
    topic: &Str,
    changes: Vec<(Str, Option<Str>)>,
    validate_only: bool,
) -> Result<()> {
    let configs = changes.into_iter();
    let configs = configs.map(|(name, value)| set_or_delete(name, value));
    let changes = [(topic.clone(), configs.collect())];
    let send = || async {
        let results = alter_configs(&kafka.cluster, ResourceType::TOPIC, &changes, validate_only);
        for (_, result) in results.await? {
            if result == Err(ResourceError::Omitted) {
                return Err(AdminError::Retriable(format!(
                    "Kafka did not report topic {topic}"
                )));
            }
            kafka.accepted(result, &format!("set the configs of {topic}"))?;
        }
        Ok(())
    };
    kafka.retrying(send).await
}

#[cfg(test)]
mod tests {
    use tarn_mirror_model::config::MirrorConfig;

    use super::*;

    const DEFAULTS: &str = "cleanup.policy=delete retention.ms=604800000 retention.bytes=-1 \
        max.message.bytes=1000 segment.bytes=9000 segment.ms=5 delete.retention.ms=7 \
        min.compaction.lag.ms=0 message.timestamp.type=CreateTime min.insync.replicas=1 \
        message.timestamp.after.max.ms=9 message.timestamp.before.max.ms=9";

    /// A name that starts with `!` is set on the topic.
    fn configs(changes: &str) -> TopicConfigs {
        let mut configs = TopicConfigs::default();
        for entry in DEFAULTS
            .split_whitespace()
            .chain(changes.split_whitespace())
        {
            let (name, value) = entry.split_once('=').unwrap();
            let is_set = name.starts_with('!');
            configs.insert(&name.trim_start_matches('!').into(), &value.into(), is_set);
        }
        configs
    }

    fn overrides(configs: &TopicConfigs) -> String {
        let entries = configs.overrides().into_iter();
        Vec::from_iter(entries.map(|(name, value)| format!("{name}={value}"))).join(" ")
    }

    #[test]
    fn a_created_topic_keeps_and_accepts_what_tarns_does() {
        let tarn = configs("retention.ms=-1 max.message.bytes=2000 !segment.ms=6 !unknown=1");
        for defaults in ["", "cleanup.policy=compact"] {
            let created = for_creation(&tarn, Some(configs(defaults)));
            let expected = "max.message.bytes=2000 retention.ms=-1 segment.ms=6";
            assert!(overrides(&created).ends_with(expected), "{defaults}");
            assert_eq!(removals(&tarn, &created), []);
        }
        assert_eq!(removals(&tarn, &for_creation(&tarn, None)), []);
        let longer = Some(configs("retention.ms=-1"));
        assert_eq!(overrides(&for_creation(&configs(""), longer)), "");
    }

    #[test]
    fn only_deliberate_and_harmful_differences_are_reported() {
        let config = MirrorConfig::new([("mirror.topic.properties.exclude", "segment.bytes")]);
        let exclusions = Exclusions::of(&config).unwrap();
        let names = |tarn, kafka| {
            let found = differences(&configs(tarn), &configs(kafka), &exclusions);
            Vec::from_iter(found.into_iter().map(|it| it.name.to_string()))
        };
        let harmless = "segment.ms=6 !segment.bytes=9999 !cleanup.policy=delete,compact";
        let local = "!min.insync.replicas=2 !cleanup.policy=compact,delete";
        assert_eq!(names(local, harmless), [""; 0]);
        let tiered = "!remote.storage.enable=true !local.retention.ms=1";
        assert_eq!(names(tiered, "remote.storage.enable=false"), [""; 0]);
        assert_eq!(
            overrides(&for_creation(&configs(tiered), Some(configs("")))),
            ""
        );
        assert_eq!(names("!segment.ms=6", ""), ["segment.ms"]);
        assert_eq!(names("", "!segment.ms=6"), ["segment.ms"]);
        assert_eq!(names("retention.ms=-1", ""), ["retention.ms"]);
        for (tarn, kafka, expected) in [
            ("!retention.bytes=20000", "!retention.bytes=38133", true),
            ("!retention.bytes=20000", "", true),
            ("!retention.ms=5", "", true),
            ("!retention.ms=-1", "", false),
            ("!segment.ms=4", "", false),
        ] {
            let found = differences(&configs(tarn), &configs(kafka), &exclusions);
            assert_eq!(found[0].lowers_retention, expected, "{tarn}");
        }
    }
}
