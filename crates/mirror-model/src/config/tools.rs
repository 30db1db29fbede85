//! Finds the client properties that a mirror obeys and the tools do not. A site often gives the
//! same file to both, and must not believe that it has the same effect.

use tarn_security::{ConnectionProperties, Properties};

use super::definition;
use super::security::is_security_key;

/// An option or the mirror names the address, and overrides the file as in Kafka's tools.
const ADDRESS: &str = "bootstrap.servers";

/// Whether a mirror obeys `key`, and the key is about its client and not about what it copies.
fn is_client_property(key: &str) -> bool {
    let Some(def) = definition(key) else {
        return false;
    };
    let is_of_client = match def.name.strip_prefix("mirror.") {
        Some(name) => name.starts_with("fetch.") || name.starts_with("socket."),
        None => true,
    };
    is_of_client && !def.ignored
}

/// The warning for a tool's client properties, if the tool ignores any that a mirror obeys. It has
/// no values.
pub fn ignored_by_tools(keys: &Properties) -> Option<String> {
    let connection = ConnectionProperties::of(keys);
    let mut ignored = Vec::new();
    for (key, value) in keys.iter() {
        let is_used = key == ADDRESS || is_security_key(key) || connection.has(key);
        if is_client_property(key) && !is_used && !value.trim().is_empty() {
            ignored.push(key);
        }
    }
    let names = ignored.join(", ");
    let warning = format!("ignored, because only a mirror uses them or they are invalid: {names}");
    (!ignored.is_empty()).then_some(warning)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::KEYS;

    fn warning(key: &str, value: &str) -> Option<String> {
        ignored_by_tools(&Properties::from_iter([(key, value)]))
    }

    #[test]
    fn the_tools_obey_each_client_property_of_a_mirror_or_warn() {
        let mut silent = Vec::new();
        for def in KEYS.iter().filter(|def| !def.name.starts_with("mirror.")) {
            let is_exempt = def.ignored || is_security_key(def.name);
            if !is_exempt && warning(def.name, "1000").is_none() {
                silent.push(def.name);
            }
        }
        let obeyed = [
            "bootstrap.servers",
            "client.id",
            "socket.connection.setup.timeout.ms",
            "connections.max.idle.ms",
        ];
        assert_eq!(silent, obeyed);
    }

    #[test]
    fn fetch_settings_and_invalid_values_draw_a_warning() {
        for (key, value, warns) in [
            ("fetch.max.bytes", "1", true),
            ("mirror.fetch.max.bytes", "1", true),
            ("socket.receive.buffer.bytes", "1", true),
            ("connections.max.idle.ms", "soon", true),
            ("connections.max.idle.ms", "-2", true),
            ("connections.max.idle.ms", "-1", false),
            ("socket.connection.setup.timeout.ms", "0", true),
            ("client.rack", "", false),
            ("mirror.topics.include", ".*", false),
            ("acks", "all", false),
        ] {
            let is_named = warning(key, value).is_some_and(|text| text.ends_with(key));
            assert_eq!(is_named, warns, "{key}={value}");
        }
    }
}
