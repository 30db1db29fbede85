//! The one table of broker keys: Kafka 4.3's and ours. Parsing, DescribeConfigs (type BROKER), the
//! defaults of topic keys and the documentation read it, and the code through typed handles
//! (`typed`), so that no key is looked up by a string that could be wrong; `rules` alone reads by
//! name, to make a `Config`.
//!
//! Not here: topic keys (`tarn_metadata::config::topic`) and mirror keys (`tarn_mirror::config`).

mod effective;
mod inert;
mod inherited;
mod own;
#[cfg(test)]
mod readers;
mod sasl;
mod tls;
mod typed;
pub(crate) mod updates;

use std::collections::HashMap;
use std::sync::LazyLock;

use tarn_metadata::config::topic::TOPIC_CONFIGS;
use tarn_metadata::config::{ConfigDef, ConfigType, Validator};
use tarn_metadata::group_config;

pub(crate) use typed::*;

/// One broker config.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BrokerKey {
    pub(crate) def: ConfigDef,
    /// DescribeConfigs lists it only when it is set, as Kafka does.
    pub(crate) internal: bool,
    /// An ignored security config: any value but the default fails startup.
    pub(crate) unenforced: bool,
}

impl BrokerKey {
    const fn new(def: ConfigDef) -> BrokerKey {
        BrokerKey {
            def,
            internal: false,
            unenforced: false,
        }
    }

    /// Whether a change at run time takes effect at once.
    pub(crate) fn is_dynamic(&self) -> bool {
        self.def.dynamic && !self.def.ignored
    }

    const fn ignored(mut self) -> BrokerKey {
        self.def.ignored = true;
        self
    }

    const fn shown_when_set(mut self) -> BrokerKey {
        self.internal = true;
        self
    }

    /// The definition as the controller's rules see it.
    fn alterable(&self) -> ConfigDef {
        ConfigDef {
            dynamic: !self.is_read_only(),
            ..self.def
        }
    }
}

type Text = &'static str;

const fn dynamic(
    name: Text,
    kind: ConfigType,
    default: Option<Text>,
    valid: Validator,
    doc: Text,
) -> BrokerKey {
    BrokerKey::new(ConfigDef::new(name, kind, default, doc).valid(valid))
}

const fn read_only(
    name: Text,
    kind: ConfigType,
    default: Option<Text>,
    valid: Validator,
    doc: Text,
) -> BrokerKey {
    BrokerKey::new(dynamic(name, kind, default, valid, doc).def.read_only())
}

const fn inert(
    name: Text,
    kind: ConfigType,
    default: Option<Text>,
    valid: Validator,
    reason: Text,
) -> BrokerKey {
    read_only(name, kind, default, valid, reason).ignored()
}

const fn inert_dynamic(
    name: Text,
    kind: ConfigType,
    default: Option<Text>,
    valid: Validator,
    reason: Text,
) -> BrokerKey {
    dynamic(name, kind, default, valid, reason).ignored()
}

const fn inert_internal(
    name: Text,
    kind: ConfigType,
    default: Option<Text>,
    valid: Validator,
    reason: Text,
) -> BrokerKey {
    inert(name, kind, default, valid, reason).shown_when_set()
}

const fn unenforced(
    name: Text,
    kind: ConfigType,
    default: Option<Text>,
    valid: Validator,
    reason: Text,
) -> BrokerKey {
    BrokerKey {
        unenforced: true,
        ..inert(name, kind, default, valid, reason)
    }
}

static OF_GROUPS: LazyLock<Vec<BrokerKey>> = LazyLock::new(|| {
    let key = |def: &ConfigDef| BrokerKey {
        internal: group_config::INTERNAL_BROKER_CONFIGS.contains(&def.name),
        ..BrokerKey::new(*def)
    };
    group_config::BROKER_CONFIGS.iter().map(key).collect()
});

static BY_NAME: LazyLock<HashMap<&'static str, &'static BrokerKey>> =
    LazyLock::new(|| all().map(|key| (key.def.name, key)).collect());

static DEFINITIONS: LazyLock<Vec<ConfigDef>> =
    LazyLock::new(|| all().map(BrokerKey::alterable).collect());

/// The definitions alone, for the rules of the controller.
pub(crate) fn definitions() -> &'static [ConfigDef] {
    &DEFINITIONS
}

/// The broker configs that apply if `name` is not set, in order of precedence: minutes and hours
/// for `log.retention.ms`.
pub(crate) fn weaker_spellings(name: &str) -> impl Iterator<Item = &'static str> {
    let mut all = TOPIC_CONFIGS
        .iter()
        .filter_map(|def| def.synonyms.split_first());
    let found = all.find(|(first, _)| first.name == name);
    found
        .into_iter()
        .flat_map(|(_, weaker)| weaker)
        .map(|synonym| synonym.name)
}

/// All broker configs.
pub(crate) fn all() -> impl Iterator<Item = &'static BrokerKey> {
    effective::KEYS
        .iter()
        .chain(sasl::KEYS)
        .chain(tls::KEYS)
        .chain(own::KEYS)
        .chain(inherited::OF_TOPICS.iter())
        .chain(inherited::OF_MIRRORS.iter())
        .chain(OF_GROUPS.iter())
        .chain(inert::KEYS)
}

/// Finds a key. Per-listener forms (`listener.name.NAME.KEY`) are looked up by the key inside.
pub(crate) fn find(name: &str) -> Option<&'static BrokerKey> {
    if let Some(key) = BY_NAME.get(name) {
        return Some(key);
    }
    let inner = name.strip_prefix("listener.name.")?.split_once('.')?.1;
    // Mechanism prefixes of SASL keys: `listener.name.N.plain.sasl.jaas.config`.
    BY_NAME
        .get(inner)
        .or_else(|| BY_NAME.get(inner.split_once('.')?.1))
        .copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_inside_its_own_range() {
        for key in all() {
            if let Some(default) = key.def.default {
                assert!(
                    key.def.parse(default).is_ok(),
                    "{}: {:?}",
                    key.def.name,
                    key.def.parse(default)
                );
            }
        }
    }

    #[test]
    fn names_are_unique_and_documented() {
        assert_eq!(all().count(), BY_NAME.len());
        assert!(all().all(|key| !key.def.doc.is_empty()));
    }

    #[test]
    fn only_the_last_synonym_has_a_default_and_only_the_first_is_dynamic() {
        let row = |name| {
            let key = find(name).unwrap();
            (key.def.kind, key.def.default, key.is_dynamic())
        };
        assert_eq!(row("log.retention.ms"), (ConfigType::Long, None, true));
        assert_eq!(row("log.retention.minutes"), (ConfigType::Int, None, false));
        assert_eq!(
            row("log.retention.hours"),
            (ConfigType::Int, Some("168"), false)
        );
    }

    #[test]
    fn kafkas_keys_are_all_there() {
        let own = own::KEYS.len() + inherited::OF_MIRRORS.len();
        assert_eq!(all().count() - own, 363);
        for name in [
            "log.retention.ms",
            "ssl.keystore.password",
            "remote.log.reader.threads",
            "listener.name.internal.ssl.key.password",
        ] {
            assert!(find(name).is_some(), "{name}");
        }
    }
}
