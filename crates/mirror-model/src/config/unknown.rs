//! Properties that a mirror does not have: which can be ignored, and which are errors.
//!
//! A mirror's config is often a client's file, with settings for producers, consumers and the
//! application. A misspelt mirror config or an unsupported security setting is never ignored.

use tarn_security::properties_file::shown_key;

use super::acl_rules::ACL_INCLUDE;
use super::keys::{ALIASES, KEYS};

/// Prefixes of the settings of Kafka's clients and serializers, separated by spaces.
const CLIENT_PREFIXES: &str = "acks allow.auto. auto. basic.auth. batch. bearer.auth. buffer. \
    check.crcs client. compression. config.providers default.api. delivery. enable. \
    exclude.internal. fetch.max.wait.ms group. heartbeat. interceptor. isolation.level key. \
    linger. max. metadata. metric partition receive.buffer. reconnect. retries retry. \
    schema.registry. send.buffer. session. share. transaction value.";

/// Security settings that a client's authentication does not depend on: those of a broker, and
/// the renewal of Kerberos tickets, which is the library's job.
const INERT_SECURITY_PREFIXES: &str = "sasl.enabled.mechanisms sasl.kerberos. \
    sasl.mechanism.inter.broker.protocol sasl.oauthbearer.clock.skew. sasl.oauthbearer.expected. \
    sasl.oauthbearer.jwks. sasl.oauthbearer.scope.claim.name sasl.oauthbearer.sub.claim.name \
    security.inter.broker.protocol ssl.client.auth";

/// Prefixes under which every other unknown name is an error.
const RESERVED_PREFIXES: &str = ". mirror. security. ssl. sasl. topics. groups. acls.";

/// Names of librdkafka, with their counterparts.
const LIBRDKAFKA_NAMES: [(&str, &str); 6] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.password", "sasl.jaas.config"),
    ("sasl.username", "sasl.jaas.config"),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.certificate.location", "ssl.keystore.location"),
    ("ssl.key.location", "ssl.keystore.location"),
];

/// Maximum edit distance of a misspelling.
const TYPOS_MAX: usize = 2;

/// Words that are within that distance of each other, but have opposite meanings.
const OPPOSITES: [(&str, &str); 4] = [
    ("include", "exclude"),
    ("exclude", "include"),
    ("min", "max"),
    ("max", "min"),
];

fn has_prefix(key: &str, prefixes: &str) -> bool {
    prefixes.split(' ').any(|prefix| key.starts_with(prefix))
}

/// Turns the spelling of an environment variable into that of a config.
fn dotted(key: &str) -> String {
    key.to_ascii_lowercase().replace(['_', '-'], ".")
}

/// What to say about the unknown `key`. It never suggests a config with the opposite meaning.
pub(super) fn hint(key: &str) -> Option<String> {
    let name = closest(key)?;
    match is_opposite(&dotted(key), name) {
        false => Some(format!("did you mean {name}?")),
        true if name == ACL_INCLUDE => Some("ACLs have no exclude list".to_owned()),
        true => None,
    }
}

/// Whether `key` has the opposite of a word of `name`, possibly with one typo.
fn is_opposite(key: &str, name: &str) -> bool {
    let name_has = |word: &str| name.split('.').any(|part| part == word);
    OPPOSITES.iter().any(|&(word, opposite)| {
        let means_opposite = |part: &str| {
            let typos = strsim::osa_distance(part, opposite);
            typos <= 1 && typos < strsim::osa_distance(part, word)
        };
        name_has(word) && !name_has(opposite) && key.split('.').any(means_opposite)
    })
}

/// The mirror config whose name is `key`, or is spelt almost like it.
fn closest(key: &str) -> Option<&'static str> {
    let key = dotted(key);
    let names = KEYS.iter().map(|def| (def.name, def.name));
    // The names without `mirror.`.
    let short = KEYS
        .iter()
        .filter_map(|def| Some((def.name.strip_prefix("mirror.")?, def.name)));
    names
        .chain(short)
        .chain(ALIASES.iter().copied())
        .chain(LIBRDKAFKA_NAMES)
        .filter(|(spelling, _)| spelling.len().abs_diff(key.len()) <= TYPOS_MAX)
        .map(|(spelling, name)| (strsim::osa_distance(spelling, &key), name))
        .filter(|(distance, _)| *distance <= TYPOS_MAX)
        .min()
        .map(|(_, name)| name)
}

/// Whether `key` is a setting of Kafka's clients that a mirror does not use. The broker ignores
/// these when a mirror is created, whichever tool sends them.
pub fn is_client_setting(key: &str) -> bool {
    (has_prefix(key, CLIENT_PREFIXES) || has_prefix(key, INERT_SECURITY_PREFIXES))
        && closest(key).is_none()
}

/// Whether a tool may skip `key` in a file, with a warning.
pub fn is_harmless(key: &str) -> bool {
    // Not the remainder of a value whose line continuation is missing.
    let is_name = shown_key(key) == key;
    let is_reserved = has_prefix(&key.to_ascii_lowercase(), RESERVED_PREFIXES);
    is_name && (is_client_setting(key) || !is_reserved && closest(key).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_never_has_the_opposite_meaning() {
        let no_list = Some("ACLs have no exclude list");
        for (key, expected) in [
            ("mirror.acl.exclude", no_list),
            ("mirror.acls.exclude", no_list),
            ("acls.exclude", no_list),
            ("acl.exclude", no_list),
            ("ACLS_EXCLUDE", no_list),
            ("acls.xclude", no_list),
            ("acls.inclde", Some("did you mean mirror.acl.include?")),
            ("topic.exclude", Some("did you mean mirror.topics.exclude?")),
            ("mirror.cut.min.bytes", None),
            ("mirror.check.max.disk.free.percent", None),
        ] {
            assert_eq!(hint(key).as_deref(), expected, "{key}");
            assert!(!is_harmless(key), "{key}");
        }
    }

    #[test]
    fn no_mirror_config_is_ignored_even_with_a_character_missing() {
        let names = KEYS.iter().map(|def| def.name);
        for name in names.chain(ALIASES.iter().map(|(alias, _)| *alias)) {
            assert!(!is_harmless(name), "{name}");
            for at in 0..name.len() {
                let typo = format!("{}{}", &name[..at], &name[at + 1..]);
                assert!(!is_harmless(&typo), "{typo}");
            }
        }
    }
}
