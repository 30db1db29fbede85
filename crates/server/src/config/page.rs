//! Generates the configuration reference, `docs/configuration.md`, from the config tables.

use std::collections::BTreeMap;

use tarn_metadata::config::ConfigDef;
use tarn_metadata::config::topic::{LEGACY_TOPIC_CONFIGS, TOPIC_CONFIGS};
use tarn_metadata::group_config::GROUP_CONFIGS;
use tarn_mirror::config::{ALIASES, KEYS as MIRROR_CONFIGS};

use super::keys::{self, BrokerKey, updates::Update};

const INTRODUCTION: &str = "\
# Configuration reference

<!-- Generated from the config tables by `cargo run -p xtask -- config-doc`. Do not edit. -->

[Broker configs](#broker-configs) · [Topic configs](#topic-configs) ·
[Group configs](#group-configs) · [Mirror configs](#mirror-configs) ·
[Ignored configs](#ignored-configs)

*Default* is the value that DescribeConfigs reports for a config that is not set. Where a
description says what happens \"if not set\", that applies instead, and setting the config, even to
its default, overrides it. Limits that no config changes are in [limits.md](limits.md).

## Broker configs

Set these in `server.properties`, with `tarn server --override` or as
[environment variables](install.md#environment-variables). An invalid value fails startup,
and an unknown name logs a warning. *Dynamic* says what `kafka-configs.sh --alter` does:

| Dynamic | A change |
|---|---|
| yes | applies at once, and overrides the file |
| per listener | applies at once, and needs the prefix `listener.name.NAME.` |
| at restart | is stored, and overrides the file from the next start |
| no | is rejected, or stored without effect; edit the file and restart |
";

/// Sections of the broker configs with the prefixes of their names. The last match wins.
#[rustfmt::skip]
const SECTIONS: &[(&str, &[&str])] = &[
    ("Node and cluster", &[""]),
    ("Listeners, connections and requests", &[
        "advertised.", "connections.", "decompression.", "fetch.", "inter.", "listener", "max.",
        "produce.", "queued.", "request.", "response.", "socket.", "standby.", "unstable."]),
    ("Logs", &["compression.", "log.", "message.", "num.recovery.", "producer."]),
    ("Replication", &[
        "follower.", "leader.replication.", "min.insync.", "num.replica.", "replica.", "unclean."]),
    ("Consumer groups", &["group.", "offset"]),
    ("Streams groups", &["group.streams."]),
    ("Share groups", &["group.share.", "share."]),
    ("Quotas", &["controller.quota.", "quota."]),
    ("Mirroring", &["mirror."]),
    ("Metrics", &["metrics."]),
    ("Web console", &["console."]),
    ("Security", &[
        "allow.", "authorizer.", "config.providers", "connection.failed.",
        "connections.max.reauth.", "sasl.", "security.", "ssl.", "super."]),
];

const TOPICS: &str = "
## Topic configs

All topic configs are dynamic: set them with `kafka-topics.sh --create --config` or
`kafka-configs.sh --alter`. A topic without its own value uses the first of the listed broker
configs that is set.
";

const GROUPS: &str = "
## Group configs

Set these with `kafka-configs.sh --alter --entity-type groups --entity-name GROUP`, also before the
group exists. They have no effect on classic groups, and remain when a group is deleted. A value
must be within the broker configs with `min` and `max` in their names; if those change, the nearest
allowed value applies. A session timeout must be greater than the heartbeat interval.
";

const MIRRORS: &str = "
## Mirror configs

Set these when you create or alter a mirror ([mirroring.md](mirroring.md)). A `mirror.*` config in
`server.properties` is the default for all mirrors, except `mirror.source.cluster.id`,
`mirror.start.position`, `mirror.acl.*` and `mirror.quotas.sync.enable`. Those listed under
[broker configs](#mirroring) can also be changed for a running broker. A mirror inherits nothing
else, including `ssl.*` and `sasl.*`.
";

const IGNORED: &str = "
## Ignored configs

Tarn validates these configs and reports them in DescribeConfigs, so existing files and tools keep
working, but they have no effect. A broker logs those in its file at startup. See also
[kafka-differences.md](kafka-differences.md).
";

const UNENFORCED: &str = "
### Security configs that fail startup

Ignoring these would weaken security, so a broker does not start if one differs from its default.
";

/// The text of `docs/configuration.md`.
pub fn configuration_page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (title, _) in SECTIONS {
        let rows = keys::all().filter(|key| section(key) == *title);
        page += &format!("\n### {title}\n");
        page += &table(rows.map(|key| (&key.def, dynamic(key))));
    }
    page += TOPICS;
    let topic_configs = || TOPIC_CONFIGS.iter().chain(LEGACY_TOPIC_CONFIGS);
    page += &table(topic_configs().map(|def| (def, "yes")));
    page += GROUPS;
    page += &table(GROUP_CONFIGS.iter().map(|def| (def, "yes")));
    page += MIRRORS;
    page += &table(MIRROR_CONFIGS.iter().map(|def| match def.dynamic {
        true => (def, "yes"),
        false => (def, "no"),
    }));
    page += "\n### Aliases\n\n| Alias | Mirror config |\n|---|---|\n";
    page.extend(
        ALIASES
            .iter()
            .map(|(alias, name)| format!("| `{alias}` | `{name}` |\n")),
    );
    let broker = |unenforced| {
        let keys = keys::all().filter(move |key| key.unenforced == unenforced);
        by_reason(keys.map(|key| &key.def))
    };
    page += IGNORED;
    page += &format!("\n### Ignored broker configs\n{}", broker(false));
    page += &format!(
        "\n### Ignored topic configs\n{}",
        by_reason(topic_configs())
    );
    page += &format!(
        "\n### Ignored mirror configs\n{}",
        by_reason(MIRROR_CONFIGS)
    );
    page + UNENFORCED + &broker(true)
}

fn section(key: &BrokerKey) -> &'static str {
    let matches = |prefixes: &[&str]| prefixes.iter().any(|p| key.def.name.starts_with(p));
    let found = SECTIONS.iter().rfind(|(_, prefixes)| matches(prefixes));
    found.map_or("", |(title, _)| title)
}

fn dynamic(key: &BrokerKey) -> &'static str {
    match key.update() {
        Update::Live if key.def.name.starts_with("ssl.") => "per listener",
        Update::Live if key.def.name.starts_with("standby.") => "per listener",
        Update::Live => "yes",
        Update::AtRestart => "at restart",
        Update::Ignored | Update::Rejected => "no",
    }
}

/// The configs that have an effect, each with its *Dynamic* cell, sorted by name.
fn table<'a>(configs: impl Iterator<Item = (&'a ConfigDef, &'a str)>) -> String {
    let mut configs: Vec<_> = configs.filter(|(def, _)| !def.ignored).collect();
    configs.sort_by_key(|(def, _)| def.name);
    let rows: String = configs
        .iter()
        .map(|(def, dynamic)| row(def, dynamic))
        .collect();
    let head = "| Name | Type | Default | Valid values | Dynamic | Description |";
    format!("\n{head}\n|---|---|---|---|---|---|\n{rows}")
}

fn row(def: &ConfigDef, dynamic: &str) -> String {
    let kind = format!("{:?}", def.kind).to_lowercase();
    let default = match def.default {
        None => String::new(),
        Some("") => "empty".to_owned(),
        Some(text) => code_list(text.split(',')),
    };
    let range = def.range_text();
    let valid = range.trim_start_matches("must be ");
    let synonyms = match def.synonyms {
        [] => String::new(),
        all => format!(" Broker config: {}.", code_list(all.iter().map(|s| s.name))),
    };
    let (name, doc) = (def.name, def.doc);
    format!("| `{name}` | {kind} | {default} | {valid} | {dynamic} | {doc}{synonyms} |\n")
}

/// The ignored configs, one row for each reason.
fn by_reason<'a>(configs: impl IntoIterator<Item = &'a ConfigDef>) -> String {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for def in configs.into_iter().filter(|def| def.ignored) {
        groups.entry(def.doc).or_default().push(def.name);
    }
    let mut table = "\n| Reason | Configs |\n|---|---|\n".to_owned();
    for (reason, mut names) in groups {
        names.sort_unstable();
        table += &format!("| {reason} | {} |\n", code_list(names));
    }
    table
}

fn code_list<'a>(items: impl IntoIterator<Item = &'a str>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("`{item}`")).collect();
    items.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            configuration_page() == written,
            "docs/configuration.md is out of date: cargo run -p xtask -- config-doc"
        );
    }

    #[test]
    fn the_page_names_every_config() {
        let page = configuration_page();
        let broker = keys::all().map(|key| &key.def);
        for def in broker
            .chain(TOPIC_CONFIGS)
            .chain(GROUP_CONFIGS)
            .chain(MIRROR_CONFIGS)
        {
            assert!(page.contains(&format!("`{}`", def.name)), "{}", def.name);
        }
    }
}
