//! Generates the configuration reference, `docs/configuration.md`, from the config tables.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::config::ConfigDef;
use tarn_metadata::config::topic::{LEGACY_TOPIC_CONFIGS, TOPIC_CONFIGS};
use tarn_metadata::group_config::GROUP_CONFIGS;
use tarn_mirror::config::{ALIASES, KEYS as MIRROR_CONFIGS};

use super::keys::{self, BrokerKey, updates::Update};

const INTRODUCTION: &str = "\
# Configuration reference

<!-- Generated from the config tables by `cargo run -p xtask -- config-doc`. Do not edit. -->

[Mirror configs](#mirror-configs) · [Broker configs](#broker-configs) ·
[Topic configs](#topic-configs) · [Group configs](#group-configs) ·
[Ignored configs](#ignored-configs)

*Default* is the value that DescribeConfigs reports for a config that is not set. Where a
description says what happens \"if not set\", that applies instead, and setting the config, even to
its default, overrides it. Limits that no config changes are in [Fixed limits](limits.md).
";

const BROKERS: &str = "
## Broker configs

Set these in `server.properties`, with `tarn server --override` or as
[environment variables](nodes.md#environment-variables). An invalid value fails startup,
and an unknown name logs a warning. `tarn cluster config` overrides the file for configs with one
of these marks. A change of any other is rejected, or stored without effect.

| Mark | A change applies |
|---|---|
| *Dynamic* | At once |
| *Per listener* | At once, with the prefix `listener.name.NAME.` |
| *At restart* | From the next start |

The broker configs that [topic configs](#topic-configs) name as their default are dynamic and take
the same values, unless they are listed here.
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
    ("Archive and bucket", &["archive."]),
    ("Transactions", &["add.partitions.", "transaction"]),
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

Set these at any time with `tarn topic config`. A topic without its own value uses the first of the
listed broker configs that is set.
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

Set these at any time with `tarn mirror apply` or `tarn mirror config`. A `mirror.*` config in
`server.properties` is the default for all mirrors, except `mirror.archive.retention.ms`,
`mirror.source.cluster.id`, `mirror.start.position`, `mirror.acl.*`, `mirror.quotas.sync.enable`,
`mirror.failover.consistent`, `mirror.failover.fence` and `mirror.promote.require.check`. Defaults
that are marked *Broker default* here, or *Dynamic* [below](#mirroring), can also be changed for a
running broker.
A mirror inherits nothing else, including `ssl.*` and `sasl.*`.
";

const IGNORED: &str = "
## Ignored configs

Tarn validates these configs and reports them in DescribeConfigs, so existing files and tools keep
working, but they have no effect. A broker logs those in its file at startup. See also
[Differences from Kafka](kafka-differences.md).
";

const UNENFORCED: &str = "
### Security configs that fail startup

Ignoring these would weaken security, so a broker does not start if one differs from its default.
";

/// The text of `docs/configuration.md`.
pub fn configuration_page() -> String {
    let mut page = INTRODUCTION.to_owned();
    page += MIRRORS;
    page += &table(MIRROR_CONFIGS.iter().map(|def| (def, mirror_mark(def))));
    page += "\n### Aliases\n\n| Alias | Mirror config |\n|---|---|\n";
    page.extend(
        ALIASES
            .iter()
            .map(|(alias, name)| format!("| `{alias}` | `{name}` |\n")),
    );
    page += BROKERS;
    for (title, _) in SECTIONS {
        let rows = keys::all().filter(|key| section(key) == *title && !is_listed_elsewhere(key));
        page += &format!("\n### {title}\n");
        page += &table(rows.map(|key| (&key.def, broker_mark(key))));
    }
    page += TOPICS;
    let topic_configs = || TOPIC_CONFIGS.iter().chain(LEGACY_TOPIC_CONFIGS);
    page += &table(topic_configs().map(|def| (def, "")));
    page += GROUPS;
    page += &table(GROUP_CONFIGS.iter().map(|def| (def, "")));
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

/// Whether a broker config is a dynamic default of `def` that takes the same values.
fn is_default_of(key: &BrokerKey, def: &ConfigDef) -> bool {
    let is_synonym = def
        .synonyms
        .iter()
        .any(|synonym| synonym.name == key.def.name);
    let is_inherited = def.name.starts_with("mirror.") && def.name == key.def.name;
    (is_synonym || is_inherited)
        && key.update() == Update::Live
        && key.def.default == def.default
        && values(&key.def) == values(def)
}

/// Whether the row of a topic or mirror config says everything about a broker config.
fn is_listed_elsewhere(key: &BrokerKey) -> bool {
    let mut configs = TOPIC_CONFIGS.iter().chain(MIRROR_CONFIGS);
    configs.any(|def| !def.ignored && is_default_of(key, def))
}

fn broker_mark(key: &BrokerKey) -> &'static str {
    match key.update() {
        Update::Live if key.def.name.starts_with("ssl.") => " *Per listener.*",
        Update::Live if key.def.name.starts_with("standby.") => " *Per listener.*",
        Update::Live => " *Dynamic.*",
        Update::AtRestart => " *At restart.*",
        Update::Ignored | Update::Rejected => "",
    }
}

fn mirror_mark(def: &ConfigDef) -> &'static str {
    if !def.dynamic {
        " *Fixed.*"
    } else if keys::all().any(|key| is_default_of(key, def)) {
        " *Broker default.*"
    } else {
        ""
    }
}

/// The configs that have an effect, each with its mark, sorted by name. Those that differ only in
/// their names share a row.
fn table<'a>(configs: impl Iterator<Item = (&'a ConfigDef, &'a str)>) -> String {
    let mut names_by_cells: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for (def, mark) in configs.filter(|(def, _)| !def.ignored) {
        names_by_cells
            .entry(cells(def, mark))
            .or_default()
            .insert(def.name);
    }
    let mut rows = Vec::from_iter(names_by_cells);
    rows.sort_by_key(|(_, names)| names.first().copied());
    let mut table = "\n| Name | Default | Values | Description |\n|---|---|---|---|\n".to_owned();
    for (cells, names) in rows {
        table += &format!("| {} | {cells} |\n", code_list(names));
    }
    table
}

fn values(def: &ConfigDef) -> String {
    let kind = format!("{:?}", def.kind).to_lowercase();
    let range = def.range_text();
    match range.trim_start_matches("must be ") {
        "" => kind,
        valid => format!("{kind}: {valid}"),
    }
}

/// The cells after a config's name.
fn cells(def: &ConfigDef, mark: &str) -> String {
    let default = match def.default {
        None => String::new(),
        Some("") => "empty".to_owned(),
        Some(text) => code_list(text.split(',')),
    };
    let synonyms = match def.synonyms {
        [] => String::new(),
        all => format!(" Broker config: {}.", code_list(all.iter().map(|s| s.name))),
    };
    format!("{default} | {} | {}{synonyms}{mark}", values(def), def.doc)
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
