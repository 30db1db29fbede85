//! Configuration of mirrors: the one table of keys of resource type 64 (docs/configuration.md),
//! their three spellings, and the typed view the rest of the crate uses. The broker-wide keys are
//! in [`broker`], the patterns in [`patterns`] and [`compiled`].
//!
//! A mirror exists if and only if it has at least one key in the metadata log; keys are stored
//! under their canonical spelling, that of April 2026; July 2026 differs in `mirror.acls.include`
//! alone.

pub mod acl_rules;
pub mod applications;
pub mod broker;
pub mod check;
pub mod classification;
pub mod comparison;
pub mod compiled;
pub mod exclusions;
mod groups;
mod keys;
mod look_around;
pub mod message_format;
pub mod output_rules;
pub mod patterns;
pub mod policy;
mod security;
mod source;
pub mod start;
pub mod tools;

mod unicode;
pub mod unknown;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::archive::RETENTION_CONFIG;
use tarn_metadata::config::{ConfigDef, ConfigValue, split_list};
use tarn_metadata::{ConfigResource, Image, ResourceType};
use tarn_security::properties_file::shown_key;
use tarn_wire::{STRING_BYTES_MAX, Str};

use self::acl_rules::{ACL_INCLUDE, ACL_SYNC};
pub use self::broker::BrokerSettings;
pub use self::keys::{ALIASES, CARRIED, KEYS};
use self::patterns::{PatternError, Patterns};
pub use self::source::{ConnectionSettings, FetchSettings, Isolation, SourceSettings};
use crate::verify::{ALL_PPM, BUDGET_PERCENT, Schedule};

/// Resource type of mirrors in DescribeConfigs, IncrementalAlterConfigs, ListConfigResources and
/// ConfigRecord.
pub const RESOURCE_TYPE: i8 = 64;

/// `mirror.source.cluster.id`: filled by the broker, then immutable.
pub const SOURCE_CLUSTER_ID: &str = "mirror.source.cluster.id";
/// `bootstrap.servers`: the one key every mirror must have.
pub const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
/// `mirror.topics.include`.
pub const TOPICS_INCLUDE: &str = "mirror.topics.include";
/// `mirror.topics.exclude`.
pub const TOPICS_EXCLUDE: &str = "mirror.topics.exclude";
/// The configs that are lists of topic patterns.
const TOPIC_PATTERN_KEYS: [&str; 5] = [
    TOPICS_INCLUDE,
    TOPICS_EXCLUDE,
    "mirror.archive.expected.deletions",
    "mirror.connect.offsets.topics",
    "mirror.failover.offset.gap.immediate.topics",
];
/// `mirror.quotas.sync.enable`.
pub const QUOTAS_SYNC: &str = "mirror.quotas.sync.enable";
/// `mirror.topic.properties.exclude`.
const PROPERTIES_EXCLUDE: &str = "mirror.topic.properties.exclude";

/// Every key of [`KEYS`] sorts after this; hidden keys begin with a dot and sort before it.
const AFTER_HIDDEN: &str = "/";

/// A config that is unknown or has an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConfig(pub String);

/// An entry of a list of topic patterns that can match no topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "The pattern {pattern:?} in {key} cannot match, because a topic name has only letters, digits, \
     '.', '_' and '-'. Separate patterns with commas, and do not quote them"
)]
pub struct FutilePattern {
    /// The config.
    pub key: &'static str,
    /// The entry.
    pub pattern: String,
}

/// Finds the definition behind any spelling of a key.
pub fn definition(key: &str) -> Option<&'static ConfigDef> {
    let canonical = canonical(key);
    KEYS.iter().find(|d| d.name == canonical)
}

/// The definition of `key` if its value in `server.properties` is the default for all mirrors. The
/// source's id, the start position, the configs that the tools read, and the syncs that need their
/// own permission, are set for each mirror.
pub fn inheritable(key: &str) -> Option<&'static ConfigDef> {
    let is_own = [SOURCE_CLUSTER_ID, QUOTAS_SYNC, start::START_POSITION].contains(&key)
        || policy::KEYS.contains(&key)
        || key.starts_with("mirror.acl.")
        // All brokers must agree on it, so it is read from the metadata.
        || key == RETENTION_CONFIG;
    let def = KEYS.iter().find(|def| def.name == key)?;
    (key.starts_with("mirror.") && !is_own).then_some(def)
}

/// The canonical spelling of a key: the one it is stored under. Unknown keys come back as they are.
pub fn canonical(key: &str) -> &str {
    ALIASES
        .iter()
        .find(|(alias, _)| *alias == key)
        .map_or(key, |(_, name)| name)
}

/// Checks one key and value of a create or alter. Gives the canonical key.
pub fn validate(key: &str, value: &str) -> Result<&'static str, InvalidConfig> {
    let def = known(key)?;
    check_length(key, value)?;
    def.parse(value).map_err(|e| InvalidConfig(e.to_string()))?;
    Ok(def.name)
}

/// Rejects a value that neither a request nor a metadata record can hold.
pub fn check_length(key: &str, value: &str) -> Result<(), InvalidConfig> {
    if value.len() <= STRING_BYTES_MAX {
        return Ok(());
    }
    Err(InvalidConfig(format!(
        "The value of {} has {} bytes, but a config may have at most {STRING_BYTES_MAX}",
        shown_key(key),
        value.len()
    )))
}

/// As [`definition`], with the refusal of an unknown key.
pub fn known(key: &str) -> Result<&'static ConfigDef, InvalidConfig> {
    definition(key).ok_or_else(|| {
        let hint = unknown::hint(key).map(|hint| format!(" ({hint})"));
        let (key, hint) = (shown_key(key), hint.unwrap_or_default());
        InvalidConfig(format!("Unknown mirror configuration: {key}{hint}"))
    })
}

/// [`validate`] for many configs, with their problems in one error.
pub fn validate_all<'a>(
    configs: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), InvalidConfig> {
    const PROBLEMS_MAX: usize = 20;
    let problems = configs.filter_map(|(key, value)| Some(validate(key, value).err()?.to_string()));
    let problems: Vec<String> = problems.take(PROBLEMS_MAX).collect();
    match problems.is_empty() {
        true => Ok(()),
        false => Err(InvalidConfig(problems.join("; "))),
    }
}

/// What to do when a topic is gone at the source (docs/mirroring.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionPolicy {
    /// FAILED, data kept, read-only (default).
    Fail,
    /// Fail over, as the prototypes do.
    Stop,
}

/// The configuration of one mirror: canonical key → value as written. Values are validated when
/// written; [`MirrorConfig::unusable`] names those that only another release can interpret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct MirrorConfig {
    values: BTreeMap<String, String>,
    defaults: BTreeMap<String, String>,
}

/// The keys alone: values may be secrets.
impl std::fmt::Debug for MirrorConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

impl MirrorConfig {
    /// From stored keys and values.
    pub fn new<K: AsRef<str>, V: Into<String>>(
        stored: impl IntoIterator<Item = (K, V)>,
    ) -> MirrorConfig {
        let values = stored
            .into_iter()
            .map(|(k, v)| (canonical(k.as_ref()).to_owned(), v.into()))
            .collect();
        MirrorConfig {
            values,
            defaults: BTreeMap::new(),
        }
    }

    /// The definition of a mirror in the image, over the broker's defaults; empty if there is no
    /// such mirror.
    pub fn of(image: &Image, mirror: &str, broker: &BrokerSettings) -> MirrorConfig {
        let stored = image.mirror(mirror);
        // Hidden keys hold what mirroring remembers of single topics; a mirror of thousands of
        // topics must not copy them each time.
        let mut config = MirrorConfig::new(
            stored
                .iter()
                .flat_map(|c| c.range::<str, _>((Bound::Included(AFTER_HIDDEN), Bound::Unbounded)))
                .map(|(k, v)| (k.as_str(), v.as_str())),
        );
        config.defaults = broker.defaults.clone();
        // Set at run time for all brokers, then for this one.
        for resource in [String::new(), broker.broker_id.to_string()] {
            let resource = ConfigResource::new(ResourceType::BROKER, resource);
            let set = image
                .configs(&resource)
                .into_iter()
                .flat_map(|set| set.iter());
            for (key, value) in set.filter(|(key, _)| inheritable(key).is_some()) {
                config.defaults.insert(key.to_string(), value.to_string());
            }
        }
        config
    }

    /// Whether nothing is stored: such a mirror does not exist.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The written value, under any spelling.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(canonical(key)).map(String::as_str)
    }

    /// All written keys and values, canonical.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(k, v)| (k.as_str(), v.as_str()))
    }

    /// Sets a value (a decision checks the outcome with it before it writes).
    pub fn set(&mut self, key: &str, value: &str) {
        self.values
            .insert(canonical(key).to_owned(), value.to_owned());
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &str) {
        self.values.remove(canonical(key));
    }

    /// The value that is set for this mirror or for the broker; `None` if the config is not set.
    fn explicit(&self, key: &str) -> Option<ConfigValue> {
        let def = definition(key)?;
        let parse = |raw: &str| def.parse(raw).ok();
        let written = self.get(key).and_then(parse);
        written.or_else(|| self.defaults.get(def.name).and_then(|raw| parse(raw)))
    }

    /// Whether the config is set for this mirror, or for all mirrors of the broker.
    pub fn is_set(&self, key: &str) -> bool {
        self.get(key).is_some() || self.defaults.contains_key(key)
    }

    /// A configured number of fetchers is all the connections, unless this is configured too.
    fn extra_connections_max(&self, fetchers: Option<i32>) -> usize {
        let key = "mirror.max.extra.connections";
        if fetchers.is_some() && self.explicit(key).is_none() {
            return 0;
        }
        usize::try_from(self.number(key)).unwrap_or(0)
    }

    fn explicit_int32(&self, key: &str) -> Option<i32> {
        self.explicit(key)?.as_i64()?.try_into().ok()
    }

    fn value(&self, key: &str) -> Option<ConfigValue> {
        let def = definition(key)?;
        self.explicit(key).or_else(|| def.parse(def.default?).ok())
    }

    fn integer(&self, key: &str) -> Option<i64> {
        self.value(key)?.as_i64()
    }

    /// A key that has a default in the table.
    pub fn number(&self, key: &str) -> i64 {
        let number = self.integer(key);
        debug_assert!(number.is_some(), "{key} has no default");
        number.unwrap_or_default()
    }

    /// As [`MirrorConfig::number`], of type int.
    fn int32(&self, key: &str) -> i32 {
        i32::try_from(self.number(key)).unwrap_or(i32::MAX)
    }

    /// The value of a boolean config.
    pub fn flag(&self, key: &str) -> bool {
        self.value(key).and_then(|v| v.as_bool()).unwrap_or(false)
    }

    /// `mirror.failover.consistent`, if it is set.
    pub fn consistency_choice(&self) -> Option<bool> {
        self.explicit(policy::CONSISTENT)?.as_bool()
    }

    /// The value of a string config.
    pub fn text(&self, key: &str) -> Option<String> {
        self.value(key)?.into_text()
    }

    /// A list as written. One that does not compile fails where it is used: its default would
    /// select other names.
    pub(crate) fn list(&self, key: &str) -> Vec<String> {
        let written = self.get(key).or(self.defaults.get(key).map(String::as_str));
        split_list(
            written
                .or_else(|| definition(key)?.default)
                .unwrap_or_default(),
        )
    }

    /// The stored keys that this release does not know or whose values it cannot parse. May block.
    pub fn unusable(&self) -> Vec<String> {
        let invalid = self
            .iter()
            .filter(|(key, value)| validate(key, value).is_err());
        invalid.map(|(key, _)| key.to_owned()).collect()
    }

    /// `bootstrap.servers`; empty when missing.
    pub fn bootstrap_servers(&self) -> Vec<Str> {
        split_list(self.get(BOOTSTRAP_SERVERS).unwrap_or_default())
            .into_iter()
            .map(Str::from)
            .collect()
    }

    /// The stored source cluster id; `None` until it is known.
    pub fn source_cluster_id(&self) -> Option<Str> {
        self.get(SOURCE_CLUSTER_ID)
            .filter(|id| !id.is_empty())
            .map(Str::from)
    }

    /// `mirror.source.topic.deletion.policy`.
    pub fn deletion_policy(&self) -> DeletionPolicy {
        match self.text("mirror.source.topic.deletion.policy").as_deref() {
            Some("stop") => DeletionPolicy::Stop,
            _ => DeletionPolicy::Fail,
        }
    }

    /// `mirror.source.topic.deletion.after.ms`.
    pub fn deletion_after_ms(&self) -> i64 {
        self.number("mirror.source.topic.deletion.after.ms")
    }

    /// `mirror.allow.adopting.topics`.
    pub fn may_adopt_topics(&self) -> bool {
        self.flag("mirror.allow.adopting.topics")
    }

    /// `mirror.verify.*`; `None` unless the mirror is verified continuously.
    pub fn verify_schedule(&self) -> Option<Schedule> {
        let ConfigValue::Double(ratio) = self.value("mirror.verify.sample.ratio")? else {
            return None;
        };
        self.flag("mirror.verify.continuous").then(|| Schedule {
            interval: Duration::from_millis(self.number("mirror.verify.interval.ms") as u64),
            bytes_per_second: self.number("mirror.verify.rate"),
            sample_ppm: ((ratio * f64::from(ALL_PPM)).round() as i32).max(1),
            budget_percent: u32::try_from(self.number(BUDGET_PERCENT)).ok(),
        })
    }

    /// `mirror.allow.full.truncation`.
    pub fn may_truncate_fully(&self) -> bool {
        self.flag("mirror.allow.full.truncation")
    }

    /// `mirror.local.retention`, which a topic can override.
    pub fn has_local_retention(&self) -> bool {
        self.flag("mirror.local.retention")
    }

    /// `mirror.cut.max.bytes`.
    pub fn cut_bytes_max(&self) -> u64 {
        self.number("mirror.cut.max.bytes").unsigned_abs()
    }

    /// `mirror.lme.lookup.timeout.ms`.
    pub fn lookup_timeout_ms(&self) -> i64 {
        self.number("mirror.lme.lookup.timeout.ms")
    }

    /// `mirror.metadata.refresh.interval.ms` of this mirror, or the broker's.
    pub fn refresh_interval_ms(&self, broker: &BrokerSettings) -> i64 {
        self.integer("mirror.metadata.refresh.interval.ms")
            .unwrap_or(broker.refresh_interval_ms)
    }

    /// Topics that join by themselves: include minus exclude. Include is empty by default.
    pub fn topic_patterns(&self) -> Result<(Arc<Patterns>, Arc<Patterns>), PatternError> {
        let (include, exclude) = self.topic_lists();
        Ok((Patterns::shared(&include)?, Patterns::shared(&exclude)?))
    }

    /// The entries of `mirror.topics.exclude` that fail over the mirror topics that they match. The
    /// default entry is copied into every written list, so it does not count. May block.
    pub fn failover_patterns(&self) -> Result<Arc<Patterns>, PatternError> {
        let default = definition(TOPICS_EXCLUDE).and_then(|def| def.default);
        let mut chosen = self.list(TOPICS_EXCLUDE);
        chosen.retain(|entry| Some(entry.as_str()) != default);
        Patterns::shared(&chosen)
    }

    /// The written topic patterns that can match no topic. The brokers accept them.
    pub fn futile_patterns(&self) -> Vec<FutilePattern> {
        let mut futile = Vec::new();
        for key in TOPIC_PATTERN_KEYS {
            let mut list = split_list(self.get(key).unwrap_or_default());
            list.retain(|pattern| patterns::matches_no_topic(pattern));
            futile.extend(
                list.into_iter()
                    .map(|pattern| FutilePattern { key, pattern }),
            );
        }
        futile
    }

    /// Compiles every list of patterns that the crate asks this definition for, away from async
    /// workers; known while the result is held.
    pub async fn prepare_patterns(&self) -> Vec<Arc<Patterns>> {
        let mut held = Vec::new();
        for key in [TOPICS_INCLUDE, TOPICS_EXCLUDE, PROPERTIES_EXCLUDE] {
            let written = self
                .get(key)
                .or_else(|| self.defaults.get(key).map(String::as_str));
            let default = definition(key).and_then(|def| def.default);
            // A written list that is refused is told where it is used.
            for list in written.into_iter().chain(default).map(split_list) {
                held.extend(Patterns::prepared(list).await.ok());
            }
        }
        held
    }

    /// The lists behind [`MirrorConfig::topic_patterns`], as written.
    pub fn topic_lists(&self) -> (Vec<String>, Vec<String>) {
        (self.list(TOPICS_INCLUDE), self.list(TOPICS_EXCLUDE))
    }

    /// The rules by which ACLs are copied; `None` unless this mirror's own keys ask for that. The
    /// default of a new mirror is stored when it is created, because it needs a permission.
    pub fn acl_rules(&self) -> Option<Vec<String>> {
        let is_on = match self.get(ACL_SYNC) {
            Some(_) => self.flag(ACL_SYNC),
            None => self.get(ACL_INCLUDE).is_some(),
        };
        // Not through the table of keys, which would compile them here.
        is_on.then(|| self.list(ACL_INCLUDE))
    }

    /// Whether ACLs are not synced, although nobody has switched the sync off.
    pub fn is_acl_sync_undecided(&self) -> bool {
        self.get(ACL_SYNC).is_none() && self.get(ACL_INCLUDE).is_none()
    }

    /// Whether the source's client quotas are copied. Only the mirror's own key counts, because
    /// setting it needs a right of its own.
    pub fn syncs_quotas(&self) -> bool {
        self.get(QUOTAS_SYNC).is_some() && self.flag(QUOTAS_SYNC)
    }

    /// Topic configs that are not synchronised.
    pub fn excluded_properties(&self) -> Result<Arc<Patterns>, PatternError> {
        Patterns::shared(&self.list(PROPERTIES_EXCLUDE))
    }

    /// What the data plane needs to reach and read the source.
    pub fn source_settings(&self, mirror: &Str, broker: &BrokerSettings) -> SourceSettings {
        let isolation = match self.text("mirror.fetch.isolation.level").as_deref() {
            Some("read_committed") => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        };
        SourceSettings {
            mirror: mirror.clone(),
            cluster_id: self.source_cluster_id(),
            connection: ConnectionSettings {
                bootstrap_servers: self.bootstrap_servers(),
                client_id: self
                    .text("client.id")
                    .filter(|it| !it.is_empty())
                    .map(Str::from),
                client_rack: self.text("client.rack").unwrap_or_default().into(),
                credentials: self.credentials(broker),
                allowed_addresses: broker.allowed_addresses.clone(),
                request_timeout_ms: self.int32("request.timeout.ms"),
                connect_timeout_ms: self.number("socket.connection.setup.timeout.ms"),
                idle_ms_max: self.number("connections.max.idle.ms"),
                socket_timeout_ms: self.int32("mirror.socket.timeout.ms"),
                // The table shows the prototype's default; a fixed size is applied only if somebody
                // asked for one.
                receive_buffer_bytes: self
                    .explicit_int32("mirror.socket.receive.buffer.bytes")
                    .unwrap_or(-1),
            },
            fetch: FetchSettings {
                wait_ms_max: self.int32("mirror.fetch.wait.max.ms"),
                linger_ms: self
                    .explicit_int32("mirror.fetch.linger.ms")
                    .map(i32::unsigned_abs),
                min_bytes: self.int32("mirror.fetch.min.bytes"),
                partition_bytes_max: self.int32("mirror.fetch.max.bytes"),
                response_bytes_max: self.explicit_int32("mirror.fetch.response.max.bytes"),
                backoff_ms: self.number("mirror.fetch.backoff.ms"),
                isolation,
                fetchers: broker.fetchers,
                extra_connections_max: self.extra_connections_max(broker.fetchers),
                disconnect_fail_after_ms: self
                    .integer("mirror.disconnect.fail.after.ms")
                    .filter(|ms| *ms > 0),
            },
        }
    }
}

/// One key as DescribeConfigs shows it.
#[derive(Clone, Debug)]
pub struct DescribedKey {
    /// The spelling the caller asked for, or the canonical one.
    pub name: String,
    /// Value; `None` when redacted or null.
    pub value: Option<String>,
    /// Whether it was written for this mirror (source DYNAMIC_BROKER_CONFIG, which the stock tools
    /// filter by) or is the default.
    pub is_set: bool,
    /// Never shown.
    pub sensitive: bool,
    /// The definition, for type and documentation.
    pub definition: &'static ConfigDef,
}

/// DescribeConfigs of a mirror: the keys asked for (any spelling; unknown ones are left out), or
/// all. `show_sensitive` is the broker switch `mirror.describe.configs.sensitive.values`.
pub fn describe(
    config: &MirrorConfig,
    asked: Option<&[Str]>,
    show_sensitive: bool,
) -> Vec<DescribedKey> {
    let one = |name: &str, def: &'static ConfigDef| {
        let written = config.get(def.name);
        let hidden = def.sensitive && !show_sensitive;
        DescribedKey {
            name: name.to_owned(),
            value: if hidden {
                None
            } else {
                written.or(def.default).map(str::to_owned)
            },
            is_set: written.is_some(),
            sensitive: hidden,
            definition: def,
        }
    };
    match asked {
        Some(names) => names
            .iter()
            .filter_map(|n| definition(n).map(|d| one(n, d)))
            .collect(),
        None => KEYS.iter().map(|d| one(d.name, d)).collect(),
    }
}

#[cfg(test)]
mod tests;
