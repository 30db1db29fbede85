//! What each key of a flow of MirrorMaker 2 becomes in a mirror, or why it becomes nothing. Pure.
//! Remarks name keys and never their values, which may be secrets.

use std::collections::{BTreeMap, BTreeSet};

use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::config::{self, BOOTSTRAP_SERVERS, TOPICS_EXCLUDE, TOPICS_INCLUDE};
use tarn_security::properties_file::shown_key;

use super::flows::Flow;

const GROUPS_EXCLUDE: &str = "mirror.groups.exclude";
const CONFIGS_EXCLUDE: &str = "mirror.topic.properties.exclude";

/// Defaults of MirrorMaker 2 that are not those of a mirror. It also excludes the groups of
/// Connect's sinks, which would then have no offsets after a failover.
const DEFAULTS: [(&str, &str); 4] = [
    (GROUPS_INTERVAL, "60000"),
    (TOPICS_INCLUDE, ".*"),
    (TOPICS_EXCLUDE, "mm2.*[.]internal,.*[.]replica,__.*"),
    (GROUPS_EXCLUDE, "console-consumer-.*,__.*"),
];

/// Topic configs that decide which records a topic keeps.
const RETENTION_CONFIGS: [&str; 3] = ["retention.ms", "retention.bytes", "cleanup.policy"];
/// A topic config that MirrorMaker 2 copies as soon as its exclude list omits it.
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// Keys of a flow that only change their names. Of two spellings the later one wins.
const RENAMED: [(&str, &str); 9] = [
    ("topics", TOPICS_INCLUDE),
    ("topics.blacklist", TOPICS_EXCLUDE),
    ("topics.exclude", TOPICS_EXCLUDE),
    ("groups", "mirror.groups.include"),
    ("groups.blacklist", GROUPS_EXCLUDE),
    ("groups.exclude", GROUPS_EXCLUDE),
    ("config.properties.blacklist", CONFIGS_EXCLUDE),
    ("config.properties.exclude", CONFIGS_EXCLUDE),
    ("sync.topic.acls.enabled", "mirror.acl.sync.enable"),
];

/// Keys in seconds with their keys in milliseconds.
const INTERVALS: [(&str, &str); 2] = [
    (
        "refresh.topics.interval.seconds",
        "mirror.metadata.refresh.interval.ms",
    ),
    ("sync.group.offsets.interval.seconds", GROUPS_INTERVAL),
];
const GROUPS_INTERVAL: &str = "mirror.groups.sync.interval.ms";

/// Where the consumer at the source gets its keys from; the later one wins.
const CONSUMER_PREFIXES: [&str; 4] = ["", "source.cluster.", "consumer.", "source.consumer."];

/// Keys of a consumer that have other names in a mirror.
const CONSUMER_KEYS: [(&str, &str); 6] = [
    ("isolation.level", "mirror.fetch.isolation.level"),
    ("fetch.max.bytes", "mirror.fetch.response.max.bytes"),
    ("max.partition.fetch.bytes", "mirror.fetch.max.bytes"),
    ("fetch.min.bytes", "mirror.fetch.min.bytes"),
    ("fetch.max.wait.ms", "mirror.fetch.wait.max.ms"),
    ("receive.buffer.bytes", "mirror.socket.receive.buffer.bytes"),
];

/// Keys that only say which flows there are.
const STRUCTURE: [&str; 6] = [
    "clusters",
    "enabled",
    "name",
    "connector.class",
    "source.cluster.alias",
    "target.cluster.alias",
];

/// Why a key becomes nothing, by a part of its name; the first row that fits counts.
const REASONS: [(&[&str], &str); 11] = [
    (
        &["source.authentication", "source.tls."],
        "Kubernetes secrets are not read: add the sasl.* and ssl.* configs (docs/security.md)",
    ),
    (
        &["target.", "producer."],
        "not needed: Tarn is the destination, and appends the batches itself",
    ),
    (
        &["transforms", "predicates", "filter.class"],
        "no counterpart: a mirror runs no classes and changes no record",
    ),
    (
        &["auto.offset.reset"],
        "not converted: a mirror starts at the log start, unless you set mirror.start.position",
    ),
    (
        &["checkpoints", "offset-syncs", "offset.lag"],
        "not needed: offsets are the same on both sides",
    ),
    (
        &["heartbeats", "metric"],
        "not needed: see tarn mirror status and /metrics",
    ),
    (
        &["exactly.once"],
        "not needed: a mirror never duplicates a record",
    ),
    (
        &[
            ".storage.",
            "converter",
            "task",
            "offset.flush",
            "rest",
            "listeners",
        ],
        "not needed: there is no Connect worker",
    ),
    (
        &["interval.seconds"],
        "no counterpart: a mirror has one interval for groups and one for the rest",
    ),
    (
        &["replication.factor"],
        "not a mirror config: set default.replication.factor on the brokers",
    ),
    (
        &["config.providers"],
        "not a mirror config: set it on the brokers (docs/security.md)",
    ),
];

/// A flow as a mirror.
pub(super) struct Mirror {
    pub name: String,
    keys: BTreeMap<&'static str, String>,
    /// What will be different.
    pub remarks: Vec<String>,
    /// Why the broker would refuse it.
    pub errors: Vec<String>,
}

/// Converts one of `all` flows.
pub(super) fn mirror(flow: &Flow, all: &[Flow]) -> Mirror {
    let name = format!("{}-to-{}", flow.source, flow.target);
    let mut mirror = Mirror {
        name: name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-"),
        keys: DEFAULTS.map(|(key, value)| (key, value.to_owned())).into(),
        remarks: Vec::new(),
        errors: Vec::new(),
    };
    let mut left = flow.keys.clone();
    left.retain(|key, _| !STRUCTURE.contains(&key.as_str()));
    mirror.take_consumer_keys(&mut left);
    mirror.take_lists(&mut left);
    mirror.explain_excluded_configs();
    mirror.take_intervals(&mut left);
    mirror.take_policy(flow, all, &mut left);
    mirror.explain_added_exclusions(flow);
    mirror.explain(left.keys());
    mirror.check();
    mirror
}

impl Mirror {
    fn take_consumer_keys(&mut self, left: &mut BTreeMap<String, String>) {
        let names = config::KEYS.iter().map(|key| (key.name, key.name));
        let of_connection = names.filter(|(name, _)| !name.starts_with("mirror."));
        for (theirs, ours) in of_connection.chain(CONSUMER_KEYS) {
            let given = CONSUMER_PREFIXES.map(|prefix| left.remove(&format!("{prefix}{theirs}")));
            self.keys
                .extend(given.into_iter().flatten().map(|value| (ours, value)));
        }
    }

    fn take_lists(&mut self, left: &mut BTreeMap<String, String>) {
        for (theirs, ours) in RENAMED {
            self.keys
                .extend(left.remove(theirs).map(|value| (ours, value)));
        }
        let mut switch = |key| {
            left.remove(key)
                .map(|it| it.trim().eq_ignore_ascii_case("true"))
        };
        let mut remark = |text: &str| self.remarks.push(text.into());
        // MirrorMaker 2 still creates each topic with the source's configs.
        if switch("sync.topic.configs.enabled") == Some(false) {
            remark(
                "sync.topic.configs.enabled=false: no counterpart: topics are created with the \
                 source's configs, and also follow later changes",
            );
        }
        if [
            switch("refresh.topics.enabled"),
            switch("refresh.groups.enabled"),
        ]
        .contains(&Some(false))
        {
            remark("refresh.*.enabled=false: no counterpart: all matching topics are mirrored");
        }
        // Who has switched it off fails over by checkpoints, which a mirror does not have.
        if switch("sync.group.offsets.enabled") != Some(true) {
            remark("group offsets are copied instead of checkpoints");
        }
        let syncs_acls = self.keys.get("mirror.acl.sync.enable");
        if !syncs_acls.is_some_and(|it| it.trim().eq_ignore_ascii_case("false")) {
            remark("group ACLs and WRITE permissions are copied, too (docs/security.md)");
        }
    }

    fn explain_excluded_configs(&mut self) {
        let list = self
            .keys
            .get(CONFIGS_EXCLUDE)
            .map(|it| tarn_admin::comma_list(it));
        // `check` reports an invalid list.
        let Some(Ok(excluded)) = list.map(|list| Patterns::new(&list)) else {
            return;
        };
        let mut remark = |keys: &[&str], if_excluded: bool, text: &str| {
            let mut keys = keys.to_vec();
            keys.retain(|key| excluded.matches(key) == if_excluded);
            if !keys.is_empty() {
                self.remarks.push(format!("{}: {text}", keys.join(", ")));
            }
        };
        remark(
            &RETENTION_CONFIGS,
            true,
            "excluded, but a mirror topic has no retention of its own: it deletes what the source \
             deletes, and after a failover the destination's values apply at once",
        );
        remark(
            &[UNCLEAN_ELECTION],
            false,
            "not copied unless you add it to mirror.topic.properties.include",
        );
    }

    fn take_intervals(&mut self, left: &mut BTreeMap<String, String>) {
        for (theirs, ours) in INTERVALS {
            let Some(text) = left.remove(theirs) else {
                continue;
            };
            let Ok(seconds @ 1..) = text.trim().parse::<u32>() else {
                self.remarks
                    .push(format!("{theirs}: ignored: not a positive integer"));
                continue;
            };
            let ms = u64::from(seconds) * 1000;
            self.keys.insert(ours, ms.to_string());
        }
    }

    /// A mirror keeps the names of topics, which only the identity policy does.
    fn take_policy(&mut self, flow: &Flow, all: &[Flow], left: &mut BTreeMap<String, String>) {
        let Flow { source, target, .. } = flow;
        let policy = left.remove("replication.policy.class").unwrap_or_default();
        let separator = left.remove("replication.policy.separator");
        let separator = separator.as_deref().map_or(".", str::trim);
        let is_off = |value: String| !value.trim().eq_ignore_ascii_case("true");
        let keeps_dots = left.remove("replication.policy.internal.topic.separator.enabled");
        let dot = literal(if keeps_dots.is_some_and(is_off) {
            "."
        } else {
            separator
        });
        // Internal topics, which MirrorMaker 2 never copies, whatever its lists say.
        self.exclude_topics([
            "__.*".to_owned(),
            "[.].*".to_owned(),
            format!("mm2.*{dot}internal"),
            format!(".*{dot}checkpoints{dot}internal"),
        ]);
        let alias = |key: &str, name: &String| flow.keys.get(key).unwrap_or(name).trim().to_owned();
        match policy.trim().rsplit('.').next() {
            Some("IdentityReplicationPolicy") => {}
            Some("" | "DefaultReplicationPolicy") => {
                self.exclude_topics(came_from(&alias("target.cluster.alias", target), separator));
                let prefix = alias("source.cluster.alias", source) + separator;
                if !prefix.is_empty() {
                    self.remarks.push(format!(
                        "topics keep their names: consumers of {prefix}NAME must read NAME"
                    ));
                }
            }
            _ => self
                .remarks
                .push("replication.policy.class: no counterpart: topics keep their names".into()),
        }
        for other in all.iter().filter(|it| it.source != *source) {
            if other.target == *target || (other.source == *target && other.target == *source) {
                self.remarks.push(format!(
                    "a topic that {}->{} matches too can be in one of the two mirrors only",
                    other.source, other.target
                ));
            }
        }
    }

    fn exclude_topics(&mut self, patterns: impl IntoIterator<Item = String>) {
        let list = self.keys.entry(TOPICS_EXCLUDE).or_default();
        let mut entries = tarn_admin::comma_list(list);
        for pattern in patterns {
            if !entries.contains(&pattern) {
                entries.push(pattern);
            }
        }
        *list = entries.join(",");
    }

    /// Names the exclusions that the flow has only because MirrorMaker 2 implies them.
    fn explain_added_exclusions(&mut self, flow: &Flow) {
        for key in [TOPICS_EXCLUDE, GROUPS_EXCLUDE] {
            let spellings = RENAMED.iter().filter(|(_, ours)| *ours == key);
            let written = spellings.filter_map(|(theirs, _)| flow.keys.get(*theirs));
            let written =
                BTreeSet::from_iter(written.flat_map(|list| tarn_admin::comma_list(list)));
            let mut added = tarn_admin::comma_list(&self.keys[key]);
            added.retain(|entry| !written.contains(entry));
            if !added.is_empty() {
                let added = added.join(",");
                self.remarks.push(format!(
                    "{key}: added, as MirrorMaker 2 implies them: {added}"
                ));
            }
        }
    }

    /// Names each key that is left, under its reason.
    fn explain<'a>(&mut self, left: impl Iterator<Item = &'a String>) {
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for key in left {
            let row = REASONS
                .iter()
                .find(|(parts, _)| parts.iter().any(|it| key.contains(it)));
            let reason = row.map_or("no counterpart", |(_, reason)| reason);
            by_reason.entry(reason).or_default().push(shown_key(key));
        }
        let line = |(reason, keys): (&str, Vec<&str>)| format!("{}: {reason}", keys.join(", "));
        self.remarks.extend(by_reason.into_iter().map(line));
    }

    fn check(&mut self) {
        let refused = self
            .keys
            .iter()
            .filter_map(|(key, value)| config::validate(key, value).err());
        self.errors
            .extend(refused.map(|error| format!("not converted: {error}")));
        let futile = config::MirrorConfig::new(self.keys.clone()).futile_patterns();
        self.errors
            .extend(futile.iter().map(|error| format!("not converted: {error}")));
        if !self.keys.contains_key(BOOTSTRAP_SERVERS) {
            self.errors.push(format!(
                "not converted: its source has no {BOOTSTRAP_SERVERS}"
            ));
        }
    }

    /// The properties file.
    pub(super) fn text(&self, with_secrets: bool) -> String {
        let line = |(key, value): (&&str, &String)| {
            if with_secrets || !config::definition(key).is_some_and(|it| it.sensitive) {
                format!("{key}={}\n", escaped(value))
            } else {
                format!("# {key} is a secret; --output DIR writes it\n")
            }
        };
        self.keys.iter().map(line).collect()
    }
}

/// The topics that `DefaultReplicationPolicy` does not send back to `target`: split at the
/// separator, their names have the alias as any part but the last. An empty separator splits a name
/// into characters.
fn came_from(target: &str, separator: &str) -> Option<String> {
    let can_be_part = match separator {
        "" => target.len() == 1,
        _ => !target.contains(separator),
    };
    let (target, separator) = (literal(target), literal(separator));
    can_be_part.then(|| format!("(.*{separator})?{target}{separator}.+"))
}

/// A part of a topic name as a regular expression.
fn literal(text: &str) -> String {
    text.replace('.', "[.]")
}

/// A value as a properties file holds it.
fn escaped(value: &str) -> String {
    let unit = |(at, unit): (usize, u16)| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(b'\n') => r"\n".to_owned(),
        Ok(b' ') if at == 0 => r"\ ".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!(r"\u{unit:04x}"),
    };
    value.encode_utf16().enumerate().map(unit).collect()
}
