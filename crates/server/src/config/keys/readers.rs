//! Tests that every effective broker, topic and mirror config has code that reads it.

use std::fs;
use std::path::Path;

use tarn_metadata::config::ConfigDef;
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

fn names(code: &str, name: &str) -> bool {
    code.contains(&format!("\"{name}\""))
}

fn mirror_code() -> String {
    let layers = [
        "",
        "-consistency",
        "-control",
        "-model",
        "-recovery",
        "-restore",
        "-source",
    ];
    layers
        .map(|layer| code(format!("mirror{layer}/src")))
        .concat()
        + &code("metadata/src/archive")
}

fn is_read_by_security(security: &str, name: &str) -> bool {
    // These names are assembled from a prefix and a suffix.
    let prefixes = [
        "sasl.oauthbearer.jwks.endpoint.",
        "ssl.keystore.",
        "ssl.truststore.",
    ];
    let suffix = prefixes.iter().find_map(|prefix| name.strip_prefix(prefix));
    let is_security = ["ssl.", "sasl.", "config."]
        .iter()
        .any(|p| name.starts_with(p));
    is_security && (names(security, name) || suffix.is_some_and(|it| names(security, it)))
}

fn assert_read<'a>(
    configs: impl IntoIterator<Item = &'a ConfigDef>,
    is_read: impl Fn(&str) -> bool,
) {
    let effective = configs
        .into_iter()
        .filter(|def| !def.ignored)
        .map(|def| def.name);
    let unread: Vec<&str> = effective.filter(|name| !is_read(name)).collect();
    assert!(unread.is_empty(), "no code reads {unread:?}");
}

/// A typed handle counts as a reader, because an unused one is dead code to the compiler. Other
/// crates count only for the configs that the server passes on to them.
#[test]
fn every_effective_config_is_read() {
    let server = code("server/src") + include_str!("typed.rs");
    let logs = code("replica/src") + &code("controller/src");
    let mirror = mirror_code() + &code("tiering/src");
    let security = code("security/src");
    let is_read = |name: &str| {
        let mut topic_keys = TOPIC_CONFIGS.iter();
        let topic_key = topic_keys.find(|def| def.synonyms.iter().any(|s| s.name == name));
        // The tests of `group_config` check its table.
        names(&server, name)
            || super::OF_GROUPS.iter().any(|key| key.def.name == name)
            || names(&logs, topic_key.map_or(name, |def| def.name))
            || (["mirror.", "archive."]
                .iter()
                .any(|it| name.starts_with(it))
                && names(&mirror, name))
            || is_read_by_security(&security, name)
    };
    assert_read(super::all().map(|key| &key.def), is_read);
    assert!(!is_read("num.io.threads"));
}

#[test]
fn every_effective_topic_config_is_read() {
    let (logs, mirror) = (code("replica/src") + &code("controller/src"), mirror_code());
    let is_read =
        |name: &str| names(&logs, name) || (name.starts_with("mirror.") && names(&mirror, name));
    assert_read(TOPIC_CONFIGS, is_read);
    assert!(!is_read("remote.log.delete.on.disable"));
}

#[test]
fn every_effective_mirror_config_is_read() {
    let (mirror, security) = (mirror_code() + &code("replica/src"), code("security/src"));
    let is_read = |name: &str| names(&mirror, name) || is_read_by_security(&security, name);
    assert_read(tarn_mirror::config::KEYS, is_read);
    assert!(!is_read("socket.connection.setup.timeout.max.ms"));
}
