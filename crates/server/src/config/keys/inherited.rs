//! Broker configs that only provide the default for a topic config or a mirror config. Their rows
//! are derived from those tables, so each type and default is written once.

use std::sync::LazyLock;

use tarn_metadata::config::Validator::{Any, AtLeast, ListOf};
use tarn_metadata::config::topic::TOPIC_CONFIGS;
use tarn_metadata::config::{BrokerSynonym, ConfigDef, ConfigType, Validator};

use super::BrokerKey;

pub(super) static OF_TOPICS: LazyLock<Vec<BrokerKey>> = LazyLock::new(|| {
    let rows = |topic: &'static ConfigDef| topic.synonyms.iter().map(move |s| synonym(topic, s));
    TOPIC_CONFIGS.iter().flat_map(rows).collect()
});

pub(super) static OF_MIRRORS: LazyLock<Vec<BrokerKey>> = LazyLock::new(|| {
    let doc = "Default for the mirror config of this name.";
    let configs = tarn_mirror::config::KEYS.iter();
    let inherited = configs.filter(|def| MIRROR_CONFIGS.contains(&def.name));
    inherited
        .map(|def| key(ConfigDef { doc, ..*def }))
        .collect()
});

/// The mirror configs for which a broker can set a default.
const MIRROR_CONFIGS: &[&str] = &[
    "mirror.allow.adopting.topics",
    "mirror.allow.full.truncation",
    "mirror.catch.up.order",
    "mirror.disconnect.fail.after.ms",
    "mirror.failback.tombstone.retention.ms",
    "mirror.fetch.backoff.ms",
    "mirror.fetch.isolation.level",
    "mirror.fetch.linger.ms",
    "mirror.fetch.max.bytes",
    "mirror.fetch.min.bytes",
    "mirror.fetch.response.max.bytes",
    "mirror.fetch.wait.max.ms",
    "mirror.lme.lookup.timeout.ms",
    "mirror.local.compaction",
    "mirror.local.retention",
    "mirror.max.extra.connections",
    "mirror.socket.timeout.ms",
    "mirror.source.topic.deletion.after.ms",
    "mirror.source.topic.deletion.policy",
    "mirror.throttled.rate",
    "mirror.visible.after",
];

/// Broker configs that accept other values than the config they are derived from.
const VALIDATORS: &[(&str, Validator)] = &[
    ("log.cleanup.policy", ListOf(&["compact", "delete"], false)),
    ("log.flush.interval.ms", Any),
    ("log.flush.scheduler.interval.ms", Any),
    ("log.retention.hours", Any),
    ("log.retention.minutes", Any),
    ("log.retention.ms", Any),
    ("log.roll.jitter.ms", Any),
    ("log.roll.ms", Any),
    ("mirror.fetch.max.bytes", AtLeast(0)),
    ("mirror.fetch.response.max.bytes", AtLeast(0)),
    ("mirror.lme.lookup.timeout.ms", AtLeast(1)),
];

/// As in Kafka, only the first of several synonyms is dynamic, and only the last has a default.
/// Texts are leaked because rows are static and built once.
fn synonym(topic: &ConfigDef, synonym: &BrokerSynonym) -> BrokerKey {
    let mut def = ConfigDef {
        name: synonym.name,
        default: topic
            .default
            .filter(|_| topic.synonyms.last() == Some(synonym)),
        dynamic: topic.synonyms.first() == Some(synonym),
        synonyms: &[],
        ..*topic
    };
    if let Some(unit_ms) = synonym.unit.millis() {
        let default_ms = def.default.and_then(|text| text.parse::<i64>().ok());
        def.default = default_ms.map(|ms| &*(ms / unit_ms).to_string().leak());
        def.kind = ConfigType::Int;
    }
    if !def.ignored {
        let stronger = topic.synonyms.iter().take_while(|other| *other != synonym);
        let stronger: Vec<&str> = stronger.map(|other| other.name).collect();
        let unless = match stronger.is_empty() {
            true => String::new(),
            false => format!(", unless {} is set", stronger.join(" or ")),
        };
        def.doc = format!("Default for the topic config {}{unless}.", topic.name).leak();
    }
    key(def)
}

fn key(def: ConfigDef) -> BrokerKey {
    let own = VALIDATORS.iter().find(|(name, _)| *name == def.name);
    BrokerKey::new(own.map_or(def, |(_, validator)| def.valid(*validator)))
}
