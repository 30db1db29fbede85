//! The source's own definition of a mirrored topic, and its form in the metadata.
//!
//! A mirror topic has other replicas than its original, and the mirror excludes or overrides some
//! configs. So a topic that the source has lost is created from this definition. It is stored from
//! format level 6, and stays for as long as the mirror topic exists.

use std::collections::BTreeMap;

use tarn_metadata::{Image, Record, ResourceType, SOURCE_DEFINITION};
use tarn_wire::Str;
use tarn_wire::messages::ConfigRecord;

use crate::config::comparison::EffectiveConfigs;
use crate::undo::{KEEPING_CONFIGS, Keeping};

const PARTITIONS: &str = "partitions";
const REPLICATION_FACTOR: &str = "replicas";
const SET_PREFIX: &str = "set:";
const INHERITED_PREFIX: &str = "default:";
const FORMER_PREFIX: &str = "former:";
const LOWERED: &str = "lowered";
/// By this time, the source's retention check has applied a lower limit.
const FORMER_MEMORY_MS: i64 = 3_600_000;
/// A value in the metadata has at most 32,767 bytes.
const STORED_BYTES_MAX: usize = 32_000;
/// Prefixes of configs that are the state of a reassignment or of a mirror, and define no topic.
const TRANSIENT: [&str; 4] = [
    "follower.replication.",
    "leader.replication.",
    "mirror.",
    "tarn.",
];

/// A topic as its source last described it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicDefinition {
    /// The number of partitions.
    pub partitions: i32,
    /// The lowest number of replicas of a partition.
    pub replication_factor: i16,
    /// The configs that are set on the topic, including those that the mirror does not copy.
    pub set: BTreeMap<Str, Str>,
    /// The values that the topic inherits from the source's brokers, for the
    /// [compared configs](crate::config::comparison::COMPARED_TOPIC_CONFIGS).
    pub inherited: BTreeMap<Str, Str>,
    /// The [`KEEPING_CONFIGS`] from before a recent change with which the topic keeps less. If the
    /// topic is deleted soon after such a change, that change can be a mistake too.
    pub former: BTreeMap<Str, Str>,
    /// The time of that change, in epoch ms.
    pub lowered_ms: i64,
}

impl TopicDefinition {
    /// `None` if a response was incomplete.
    pub fn new(
        partitions: usize,
        replication_factor: i16,
        set: &[(Str, Str)],
        inherited: &[(Str, Str)],
    ) -> Option<TopicDefinition> {
        let definition = TopicDefinition {
            partitions: i32::try_from(partitions).ok()?,
            replication_factor,
            set: storable(set),
            inherited: storable(inherited),
            ..TopicDefinition::default()
        };
        definition.is_complete().then_some(definition)
    }

    /// The stored definition of a mirror topic. `None` below format level 6, or if the mirror has
    /// never been able to read the topic's configs.
    pub fn of(image: &Image, topic: &str) -> Option<TopicDefinition> {
        TopicDefinition::parse(image.source_definition(topic)?)
    }

    /// The effective value of a config, if it is set or compared.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.set.get(name).or_else(|| self.inherited.get(name));
        value.map(Str::as_str)
    }

    /// As [`TopicDefinition::get`], before a recent change with which the topic keeps less.
    pub fn former_value(&self, name: &str) -> Option<&str> {
        let former = self.former.get(name).map(Str::as_str);
        former.or_else(|| self.get(name))
    }

    /// Takes the former configs from the `stored` definition, which this one replaces.
    pub fn follow(&mut self, stored: &TopicDefinition, now_ms: i64) {
        let is_recent = now_ms - stored.lowered_ms < FORMER_MEMORY_MS;
        let mut former = BTreeMap::new();
        for name in KEEPING_CONFIGS {
            let value = match is_recent {
                true => stored.former_value(name),
                false => stored.get(name),
            };
            if let Some(value) = value {
                former.insert(Str::from(name), Str::from(value));
            }
        }
        let keeping = Keeping::of(|name| self.get(name));
        let before = Keeping::of(|name| former.get(name).map(Str::as_str));
        if keeping.keeps_less_than(before) {
            let is_unchanged = keeping == Keeping::of(|name| stored.get(name));
            self.former = former;
            self.lowered_ms = match is_unchanged {
                true => stored.lowered_ms,
                false => now_ms,
            };
        }
    }

    /// All known effective values.
    pub fn effective(&self) -> EffectiveConfigs {
        let entries = self.inherited.iter().chain(&self.set);
        entries
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }

    /// The record that stores it, unless it is stored already or cannot be stored.
    pub fn to_record(&self, image: &Image, topic: &Str) -> Option<Record> {
        let text = self.to_text();
        let stored = image.source_definition(topic).map(Str::as_str);
        if stored == Some(text.as_str()) || text.len() > STORED_BYTES_MAX {
            return None;
        }
        Some(Record::Config(ConfigRecord {
            resource_type: ResourceType::SOURCE_TOPIC.0,
            resource_name: topic.clone(),
            name: Str::from(SOURCE_DEFINITION),
            value: Some(Str::from(text)),
            ..Default::default()
        }))
    }

    /// Reads the stored form, and ignores the lines of later releases.
    pub fn parse(text: &str) -> Option<TopicDefinition> {
        let mut definition = TopicDefinition::default();
        for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
            if key == PARTITIONS {
                definition.partitions = value.parse().ok()?;
            } else if key == REPLICATION_FACTOR {
                definition.replication_factor = value.parse().ok()?;
            } else if let Some(name) = key.strip_prefix(SET_PREFIX) {
                definition.set.insert(Str::from(name), Str::from(value));
            } else if let Some(name) = key.strip_prefix(INHERITED_PREFIX) {
                let inherited = &mut definition.inherited;
                inherited.insert(Str::from(name), Str::from(value));
            } else if let Some(name) = key.strip_prefix(FORMER_PREFIX) {
                definition.former.insert(Str::from(name), Str::from(value));
            } else if key == LOWERED {
                definition.lowered_ms = value.parse().ok()?;
            }
        }
        definition.is_complete().then_some(definition)
    }

    fn to_text(&self) -> String {
        let mut lines = vec![
            format!("{PARTITIONS}={}", self.partitions),
            format!("{REPLICATION_FACTOR}={}", self.replication_factor),
        ];
        for (name, value) in &self.set {
            lines.push(format!("{SET_PREFIX}{name}={value}"));
        }
        for (name, value) in &self.inherited {
            lines.push(format!("{INHERITED_PREFIX}{name}={value}"));
        }
        for (name, value) in &self.former {
            lines.push(format!("{FORMER_PREFIX}{name}={value}"));
        }
        if !self.former.is_empty() {
            lines.push(format!("{LOWERED}={}", self.lowered_ms));
        }
        lines.join("\n")
    }

    /// Kafka reports every config, so a topic without a cleanup policy was not described.
    fn is_complete(&self) -> bool {
        self.partitions > 0 && self.replication_factor > 0 && self.get("cleanup.policy").is_some()
    }
}

/// Kafka ignores the white space in a list, so a line break in a value can become a space.
fn storable(configs: &[(Str, Str)]) -> BTreeMap<Str, Str> {
    let mut stored = BTreeMap::new();
    for (name, value) in configs {
        let is_transient = TRANSIENT.iter().any(|prefix| name.starts_with(prefix));
        if !is_transient && !name.contains(['=', '\n', '\r']) {
            let value = value.replace(['\n', '\r'], " ");
            stored.insert(name.detach(), Str::from(value.trim()));
        }
    }
    stored
}

#[cfg(test)]
mod tests {
    use tarn_wire::Uuid;
    use tarn_wire::messages::{RemoveTopicRecord, TopicRecord};

    use super::*;

    const TOPIC_ID: Uuid = Uuid([7; 16]);

    fn pairs(entries: &[(&str, &str)]) -> Vec<(Str, Str)> {
        let pair = |(name, value): &(&str, &str)| (Str::from(*name), Str::from(*value));
        entries.iter().map(pair).collect()
    }

    fn definition(set: &[(&str, &str)]) -> TopicDefinition {
        let inherited = pairs(&[("cleanup.policy", "delete")]);
        TopicDefinition::new(3, 2, &pairs(set), &inherited).unwrap()
    }

    fn applied(image: &Image, records: &[Record]) -> Image {
        let offset = image.offset() + records.len() as i64;
        image.apply(records, offset, 1).unwrap().0
    }

    fn image_with_topic() -> Image {
        let topic = Record::Topic(TopicRecord {
            name: Str::from("t"),
            topic_id: TOPIC_ID,
            ..Default::default()
        });
        applied(&Image::default(), &[topic])
    }

    #[test]
    fn a_definition_is_written_on_change_and_lasts_as_long_as_the_mirror_topic() {
        let topic = Str::from("t");
        let first = definition(&[("min.insync.replicas", "2"), ("vendor.rule", "a=b;c")]);

        let image = image_with_topic();
        let image = applied(&image, &[first.to_record(&image, &topic).unwrap()]);
        assert_eq!(first.to_record(&image, &topic), None);
        assert!(definition(&[]).to_record(&image, &topic).is_some());
        let from_snapshot = applied(&Image::default(), &image.to_records());
        assert_eq!(TopicDefinition::of(&from_snapshot, "t"), Some(first));

        let removal = Record::RemoveTopic(RemoveTopicRecord {
            topic_id: TOPIC_ID,
            ..Default::default()
        });
        assert_eq!(TopicDefinition::of(&applied(&image, &[removal]), "t"), None);
    }

    #[test]
    fn a_lowered_retention_is_remembered_for_an_hour_or_until_it_is_corrected() {
        const RETENTION: &str = "retention.ms";
        let mut stored = definition(&[(RETENTION, "900")]);
        for (minutes, value, former) in [
            (100, "900", "900"),
            (101, "50", "900"),
            (130, "40", "900"),
            (189, "40", "900"),
            (190, "40", "40"),
            (191, "-1", "-1"),
            (192, "30", "-1"),
            (193, "-1", "-1"),
        ] {
            let mut next = definition(&[(RETENTION, value)]);
            next.follow(&stored, minutes * 60_000);
            assert_eq!(next.former_value(RETENTION), Some(former), "{minutes}");
            assert_eq!(next.former.is_empty(), value == former, "{minutes}");
            stored = TopicDefinition::parse(&next.to_text()).unwrap();
            assert_eq!(stored, next);
        }
    }

    #[test]
    fn an_incomplete_description_is_no_definition() {
        let policy = pairs(&[("cleanup.policy", "delete")]);
        assert_eq!(TopicDefinition::new(0, 1, &[], &policy), None);
        assert_eq!(TopicDefinition::new(1, 0, &[], &policy), None);
        assert_eq!(TopicDefinition::new(1, 1, &[], &[]), None);
        assert_eq!(TopicDefinition::parse(""), None);
    }

    #[test]
    fn a_definition_has_no_throttles_and_a_value_cannot_add_a_line() {
        let found = definition(&[
            ("leader.replication.throttled.replicas", "0:1"),
            ("vendor.rule", "a\nreplicas=9"),
        ]);
        let expected = pairs(&[("vendor.rule", "a replicas=9")]);
        assert_eq!(Vec::from_iter(found.set.clone()), expected);
        assert_eq!(TopicDefinition::parse(&found.to_text()), Some(found));
    }
}
