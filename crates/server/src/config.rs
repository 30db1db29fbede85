//! The broker's configuration: reading Kafka's `server.properties`, the one table of broker keys,
//! and the typed view the server starts from.
//!
//! Not here: topic keys (`tarn_metadata::config`) and mirror keys (`tarn_mirror`). Nothing here is
//! global: two configurations live side by side.

mod archive;
mod authorizer;
mod between_nodes;
mod console;
mod environment;
mod http;
pub(crate) mod keys;
mod listeners;
mod metrics;
mod page;
mod references;
mod rules;
mod sasl;
mod security;
mod standby;
mod stored;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tarn_metadata::config::{ConfigDef, ConfigValue};
use tarn_metadata::group_config::GroupDefaults;
use tarn_mirror::standby::StandbyListener;
use tarn_security::acl::Authorizer;
use tarn_security::properties_file::{parse as parse_properties, shown_key};
use tarn_security::{Properties, Providers, RemoteRules, SecurityProtocol};
use tarn_types::NodeId;

use environment::Environment;
use keys::Key;

pub(crate) use between_nodes::BetweenNodes;
pub(crate) use console::{CONSOLE_LISTENER_NAME, ConsoleConfig};
pub(crate) use listeners::{Listener, Voter};
pub(crate) use metrics::METRICS_LISTENER_NAME;
pub use page::configuration_page;
pub(crate) use sasl::{EnabledMechanism, ListenerSasl};

/// Why a configuration cannot be used. The text names file, line, key and the allowed range.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read configuration file {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// A key has a value outside its range, or a rule between keys is broken.
    #[error("{location}: {message}")]
    Invalid {
        /// `FILE:LINE`, a variable, `--override`, or `configuration` for a rule between keys.
        location: String,
        /// What is wrong and what is allowed.
        message: String,
    },
}

/// Something odd that does not stop the start (an unknown key, a key without effect).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigWarning {
    /// `FILE:LINE`, the name of a variable, or `--override`.
    pub location: String,
    /// One sentence.
    pub message: String,
    /// Nothing to worry about: keys that are known and have no effect here, as a stock
    /// `server.properties` has some.
    pub is_note: bool,
}

/// Text of a key that was set, and where.
#[derive(Clone, PartialEq, Eq)]
pub struct SetValue {
    /// The value, with its references resolved.
    pub value: String,
    /// `FILE:LINE`, the name of a variable, or `--override`.
    pub location: String,
}

/// The place alone: the value may be a secret.
impl std::fmt::Debug for SetValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "set at {}", self.location)
    }
}

/// Where a configuration comes from, in ascending order of precedence.
#[derive(Default)]
pub struct ConfigSources<'a> {
    /// Whether what is not set defaults to a single node on loopback.
    pub defaults: bool,
    /// A `server.properties`.
    pub file: Option<&'a Path>,
    /// Environment variables, of which `KAFKA_*` and `CLUSTER_ID` apply.
    pub environment: &'a [(OsString, OsString)],
    /// Names and values of configs.
    pub overrides: &'a [(String, String)],
}

/// The typed configuration of one node.
#[derive(Debug, Clone)]
pub struct Config {
    /// `node.id` (or `broker.id`).
    pub node_id: NodeId,
    /// `CLUSTER_ID`: empty log directories are formatted with it, and others must have it.
    pub(crate) cluster_id: Option<String>,
    /// Whether `process.roles` names the broker.
    pub is_broker: bool,
    /// Whether it names the controller; a broker alone follows the metadata of others.
    pub is_controller: bool,
    /// Broker listeners (controller listeners left out).
    pub listeners: Vec<Listener>,
    /// Controller listeners.
    pub controller_listeners: Vec<Listener>,
    /// The broker listeners with `standby.mirror`.
    pub(crate) standby_listeners: Vec<StandbyListener>,
    /// The HTTP listener of `metrics.listener`.
    pub(crate) metrics_listener: Option<Listener>,
    /// The web console of `console.listener`.
    pub(crate) console: Option<ConsoleConfig>,
    /// Advertised broker listeners, same names as `listeners`. Port 0 = the bound port.
    pub advertised_listeners: Vec<Listener>,
    /// `listener.security.protocol.map`; it has every listener, and those of the controllers.
    protocols: BTreeMap<String, SecurityProtocol>,
    /// `controller.quorum.voters`, possibly empty (the node is then the only voter).
    pub voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`: host and port of each.
    pub bootstrap_controllers: Vec<(String, u16)>,
    /// Where the other controllers reach this one.
    pub advertised_controller_listeners: Vec<Listener>,
    /// Who decides about rights; `None` = everybody may do everything.
    pub(crate) authorizer: Option<Authorizer>,
    /// `log.dirs` (or `log.dir`), at least one.
    pub log_dirs: Vec<PathBuf>,
    /// Where `__cluster_metadata-0` lives: `metadata.log.dir` or the first of `log.dirs`.
    pub metadata_log_dir: PathBuf,
    /// The configs of consumer, streams and share groups.
    pub(crate) group_defaults: GroupDefaults,
    /// Every key that was set in the file or by override, last one wins.
    pub set: BTreeMap<String, SetValue>,
    /// What configuration that arrives by a request may name on this node.
    pub(crate) remote_rules: Arc<RemoteRules>,
}

impl Config {
    /// Reads `path` (None = nothing but overrides and defaults), then applies `overrides` (key,
    /// value) in order. Warnings are returned, not logged, because the log is not up yet.
    pub fn load(
        path: Option<&Path>,
        overrides: &[(String, String)],
    ) -> Result<(Config, Vec<ConfigWarning>), ConfigError> {
        Config::from_sources(&ConfigSources {
            file: path,
            overrides,
            ..ConfigSources::default()
        })
    }

    /// As [`Config::load`], from all kinds of source.
    pub fn from_sources(
        sources: &ConfigSources<'_>,
    ) -> Result<(Config, Vec<ConfigWarning>), ConfigError> {
        let mut set = sources.file.map(read_file).transpose()?.unwrap_or_default();
        let environment = Environment::read(sources.environment)?;
        set.extend(environment.configs);
        for (key, value) in sources.overrides {
            set.insert(
                key.clone(),
                SetValue {
                    value: value.clone(),
                    location: "--override".to_owned(),
                },
            );
        }
        environment::derive_listeners(&mut set);
        if sources.defaults {
            environment::add_defaults(&mut set);
        }
        let written = references::resolve(&mut set)?;
        let mut warnings = environment.warnings;
        warnings.extend(check_values(&set)?);
        let mut config = rules::build(set)?;
        config.cluster_id = environment.cluster_id;
        // Earlier releases ignored these configs, so a file that started then must still start.
        for (name, problem) in config.group_defaults.warnings() {
            let set = config.set.get(&name);
            warnings.push(ConfigWarning {
                location: set.map_or("configuration", |set| &set.location).to_owned(),
                message: format!("{name}: {problem}"),
                is_note: false,
            });
        }
        between_nodes::check(&config)?;
        config.standby_listeners = standby::listeners(&config)?;
        config.metrics_listener = metrics::listener(&config)?;
        config.console = ConsoleConfig::of(&config)?;
        let mut files = environment.secret_files;
        files.extend(sources.file.map(Path::to_owned));
        config.remote_rules = Arc::new(references::remote_rules(&config, &written, files)?);
        Ok((config, warnings))
    }

    /// A configuration from `(key, value)` pairs alone: for embedded servers (demo, tests).
    pub fn from_pairs(pairs: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let pairs: Vec<(String, String)> = pairs
            .iter()
            .map(|(k, v)| (k.to_string(), v.to_string()))
            .collect();
        Config::load(None, &pairs).map(|(config, _)| config)
    }

    /// The keys of the file as a listener sees them: `listener.name.NAME.KEY` is its `KEY`.
    pub fn listener_properties(&self, listener: &str) -> Properties {
        let set = self.set.iter().map(|(key, set)| (key, &set.value));
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        set.collect::<Properties>().overridden_by(&prefix)
    }

    /// The protocol of a listener of this node, or of one in `controller.listener.names`.
    pub fn protocol_of(&self, listener: &str) -> SecurityProtocol {
        let protocol = self.protocols.get(&listener.to_ascii_uppercase());
        protocol.copied().unwrap_or_default()
    }

    /// Whether a key was set in the file or by override.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.set.contains_key(name)
    }

    /// Text of a key: what was set, else the default; `None` when the default is null.
    pub(crate) fn text(&self, key: Key<&'static str>) -> Option<&str> {
        text_of(&self.set, key.name())
    }

    /// As [`Config::text`], by the name of a broker config.
    pub(crate) fn text_by_name(&self, name: &str) -> Option<&str> {
        text_of(&self.set, name)
    }

    /// Value of an integer key that may have none.
    pub(crate) fn integer(&self, key: Key<Option<i64>>) -> Option<i64> {
        value_of(&self.set, key.name())?.as_i64()
    }

    /// `mirror.source.allowed.addresses`.
    pub(crate) fn source_addresses(&self) -> Vec<String> {
        let addresses = self.text(keys::MIRROR_SOURCE_ALLOWED_ADDRESSES);
        tarn_metadata::config::split_list(addresses.unwrap_or_default())
    }

    /// Value of an integer key.
    pub(crate) fn number(&self, key: Key<i64>) -> i64 {
        let number = value_of(&self.set, key.name()).and_then(|value| value.as_i64());
        debug_assert!(number.is_some(), "{} was not checked", key.name());
        number.unwrap_or_default()
    }

    /// Value of an integer config if it is set, even to its default.
    pub(crate) fn explicit(&self, key: Key<i64>) -> Option<i64> {
        self.is_set(key.name()).then(|| self.number(key))
    }

    /// Value of a boolean key.
    pub(crate) fn flag(&self, key: Key<bool>) -> bool {
        let flag = value_of(&self.set, key.name()).and_then(|value| value.as_bool());
        debug_assert!(flag.is_some(), "{} was not checked", key.name());
        flag.unwrap_or_default()
    }

    /// Whether the metadata quorum may have other nodes than this one: another voter is named, or
    /// addresses where a quorum is found.
    pub fn has_peers(&self) -> bool {
        let is_other = |voter: &Voter| voter.id != self.node_id;
        self.voters.iter().any(is_other) || !self.bootstrap_controllers.is_empty()
    }

    /// Whether this node has both roles and `controller.quorum.bootstrap.servers` names only its
    /// own listener on loopback, as Kafka's sample file does. There is no other quorum to join.
    pub(crate) fn bootstraps_from_itself(&self) -> bool {
        let ip = |host: &str| match host {
            "" => Some(IpAddr::from(Ipv4Addr::UNSPECIFIED)),
            "localhost" => Some(IpAddr::from(Ipv4Addr::LOCALHOST)),
            _ => host.parse().ok(),
        };
        let is_own = |(host, port): &(String, u16)| {
            let on_port = self.controller_listeners.iter().filter(|l| l.port == *port);
            let mut bound = on_port.filter_map(|listener| ip(&listener.host));
            ip(host).is_some_and(|named| {
                named.is_loopback() && bound.any(|own| own == named || own.is_unspecified())
            })
        };
        self.is_broker
            && self.voters.iter().all(|voter| voter.id == self.node_id)
            && !self.bootstrap_controllers.is_empty()
            && self.bootstrap_controllers.iter().all(is_own)
    }

    /// Whether only brokers use this listener: the one of `inter.broker.listener.name`, when
    /// clients have another one.
    pub fn is_for_brokers_only(&self, listener: &str) -> bool {
        let named = self
            .text(keys::INTER_BROKER_LISTENER_NAME)
            .is_some_and(|name| name.eq_ignore_ascii_case(listener));
        named && self.listeners.iter().any(|l| l.name != listener)
    }

    /// Whether no client uses this listener: it is a controller's, or one for brokers only.
    pub(crate) fn is_for_nodes_only(&self, listener: &Listener) -> bool {
        self.controller_listeners.contains(listener) || self.is_for_brokers_only(&listener.name)
    }

    /// Default of a topic key on this broker: the strongest broker key that is set, converted to
    /// the topic's unit; else the topic key's default.
    pub fn topic_default(&self, def: &ConfigDef) -> Option<String> {
        for synonym in def.synonyms {
            if let Some(set) = self.set.get(synonym.name) {
                return Some(synonym.to_topic_value(set.value.trim()));
            }
        }
        def.default.map(str::to_owned)
    }

    /// The broker-level settings that are shared with the other components as text: every key that
    /// was set.
    pub fn static_pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.set
            .iter()
            .map(|(key, set)| (key.as_str(), set.value.as_str()))
    }
}

fn read_file(path: &Path) -> Result<BTreeMap<String, SetValue>, ConfigError> {
    let text = tarn_security::input::read_text(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    let located = |line: usize| format!("{}:{line}", path.display());
    let entries = parse_properties(&text).map_err(|error| ConfigError::Invalid {
        location: located(error.line),
        message: error.message,
    })?;
    let entries = entries.into_iter().map(|entry| {
        let (value, location) = (entry.value, located(entry.line));
        (entry.key, SetValue { value, location })
    });
    Ok(entries.collect())
}

fn text_of<'a>(set: &'a BTreeMap<String, SetValue>, name: &str) -> Option<&'a str> {
    debug_assert!(keys::find(name).is_some(), "no key has the name {name}");
    match set.get(name) {
        Some(set) => Some(set.value.trim()),
        None => keys::find(name).and_then(|key| key.def.default),
    }
}

fn value_of(set: &BTreeMap<String, SetValue>, name: &str) -> Option<ConfigValue> {
    let key = keys::find(name)?;
    key.def.parse(text_of(set, name)?).ok()
}

/// Checks every value against the table; gives the warnings, and one note for all keys without
/// effect.
fn check_values(set: &BTreeMap<String, SetValue>) -> Result<Vec<ConfigWarning>, ConfigError> {
    let mut problems = Vec::new();
    let mut warnings = Vec::new();
    let mut inert: Vec<&str> = Vec::new();
    for (name, set) in set
        .iter()
        .filter(|(name, _)| !Providers::is_declaration(name))
    {
        let Some(key) = keys::find(name) else {
            let message = match tarn_mirror::config::inheritable(name) {
                Some(def) => def.parse(&set.value).err().map(|error| error.to_string()),
                None => Some(format!("ignoring unknown config `{}`", shown_key(name))),
            };
            warnings.extend(message.map(|message| ConfigWarning {
                location: set.location.clone(),
                message,
                is_note: false,
            }));
            continue;
        };
        let invalid = || Some(key.def.parse(&set.value).err()?.to_string());
        if let Some(message) = security::problem(name, &set.value).or_else(invalid) {
            problems.push((&set.location, message));
        }
        if key.def.ignored {
            inert.push(name);
        }
    }
    if let [(location, first), others @ ..] = &problems[..] {
        let others = others.iter().map(|(at, text)| format!("\n{at}: {text}"));
        return Err(ConfigError::Invalid {
            location: location.to_string(),
            message: std::iter::once(first.clone()).chain(others).collect(),
        });
    }
    if let Some(first) = inert.first() {
        warnings.push(ConfigWarning {
            location: set[*first].location.clone(),
            message: format!(
                "ignoring configs that have no effect in Tarn: {}",
                inert.join(", ")
            ),
            is_note: true,
        });
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests;
