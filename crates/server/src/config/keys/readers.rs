//! Tests that every effective broker config has code that reads it.

use std::fs;
use std::path::Path;

use tarn_metadata::config::topic::TOPIC_CONFIGS;

/// The product code below a path of the `crates` directory, without tests and tables of keys.
fn code(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    let skipped = [
        "config/keys",
        "config/keys.rs",
        "config/page.rs",
        "tests",
        "tests.rs",
    ];
    if skipped.iter().any(|name| path.ends_with(name)) {
        return String::new();
    }
    if path.is_dir() {
        return fs::read_dir(path)
            .unwrap()
            .map(|entry| code(entry.unwrap().path()))
            .collect();
    }
    let text = fs::read_to_string(path).unwrap();
    text.split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap()
        .to_owned()
}

/// A typed handle counts as a reader, because an unused one is dead code to the compiler. Other
/// crates count only for the configs that the server passes on to them.
#[test]
fn every_effective_config_is_read() {
    let server = code("server/src") + include_str!("typed.rs");
    let [replica, mirror, security, controller] =
        ["replica", "mirror", "security", "controller"].map(|name| code(format!("{name}/src")));
    let names = |code: &str, name: &str| code.contains(&format!("\"{name}\""));
    let is_read = |name: &str| {
        let mut topic_keys = TOPIC_CONFIGS.iter();
        let topic_key = topic_keys.find(|def| def.synonyms.iter().any(|s| s.name == name));
        let in_logs = topic_key.map_or(name, |def| def.name);
        let is_security = ["ssl.", "sasl.", "config."]
            .iter()
            .any(|p| name.starts_with(p));
        // These names are assembled from a prefix and a suffix.
        let prefixes = [
            "sasl.oauthbearer.jwks.endpoint.",
            "ssl.keystore.",
            "ssl.truststore.",
        ];
        let suffix = prefixes.iter().find_map(|prefix| name.strip_prefix(prefix));
        names(&server, name)
            || names(&replica, in_logs)
            || names(&controller, in_logs)
            || (name.starts_with("mirror.") && names(&mirror, name))
            || (is_security && names(&security, name))
            || suffix.is_some_and(|suffix| names(&security, suffix))
    };
    let effective = super::all()
        .filter(|key| !key.def.ignored)
        .map(|key| key.def.name);
    let unread: Vec<&str> = effective.filter(|name| !is_read(name)).collect();
    assert!(unread.is_empty(), "no code reads {unread:?}");
    assert!(!is_read("num.io.threads"));
}
