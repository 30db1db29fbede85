//! The differences between a mirror and its description in a file. Pure.

use std::collections::BTreeSet;

use serde::Serialize;
use tarn_metadata::check_topic_name;
use tarn_mirror_model::config::acl_rules::ACL_SYNC;
use tarn_mirror_model::config::patterns::exactly;
use tarn_mirror_model::config::{self, MirrorConfig, SOURCE_CLUSTER_ID, TOPICS_EXCLUDE};

use super::file::{CONSENTS, MirrorSpec};
use crate::client::ConfigChange;
use crate::describe::ConfigRow;

/// What an apply does to one mirror.
#[derive(Debug, Default, Serialize)]
pub struct MirrorDiff {
    /// The mirror.
    pub mirror: String,
    /// Whether it does not exist yet.
    pub create: bool,
    /// Sorted by key.
    pub configs: Vec<ConfigDiff>,
    /// The topics to add, sorted.
    pub topics: Vec<String>,
    /// The topics whose copy the new configs end, sorted. That needs a confirmation.
    #[serde(rename = "endedTopics", skip_serializing_if = "Vec::is_empty")]
    pub ended_topics: Vec<String>,
    /// Differences that an apply leaves alone, sorted by reason.
    pub skipped: Vec<Skipped>,
    /// Whether the mirror has been reconciled.
    pub applied: bool,
    /// The configs that it should have, including secrets.
    #[serde(skip)]
    pub(super) wanted: MirrorConfig,
    #[serde(skip)]
    pub(super) replication_factor: Option<i16>,
}

/// A config that is written.
#[derive(Debug, Serialize)]
pub struct ConfigDiff {
    /// Its canonical name.
    pub key: String,
    /// How it changes.
    pub change: Edit,
    /// `None` if it is not set, or is a secret.
    pub from: Option<String>,
    /// `None` if it is unset, or is a secret.
    pub to: Option<String>,
    /// Whether it is a secret.
    pub sensitive: bool,
}

/// How a config changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Edit {
    /// It is set for the first time.
    Add,
    /// It gets another value.
    Alter,
    /// It returns to its default.
    Remove,
    /// It is a secret that the cluster hides, so it is written without being compared.
    Rewrite,
}

/// A topic or a config that differs from the file and is not changed.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Skipped {
    /// Why.
    pub reason: SkipReason,
    /// The topic or the config.
    pub name: String,
}

/// Why a difference is left alone, the most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum SkipReason {
    /// A config that allows truncation is set.
    Consent,
    /// A listed topic exists on the destination outside this mirror. An add could truncate it.
    LocalTopic,
    /// A listed topic has failed over.
    FailedOver,
    /// A listed topic is paused.
    Paused,
    /// A mirrored topic is not in the file. Only an exclusion ends its copy.
    UnlistedTopic,
    /// A secret, or a config of a later release, is not in the file. It could not be restored.
    UnlistedConfig,
    /// `mirror.topics.exclude` names a topic, perhaps because it was deleted on the destination.
    Excluded,
}

impl MirrorDiff {
    /// Compares the configs. `current` has those that are set; `None` if there is no such mirror.
    pub(super) fn of(name: &str, spec: &MirrorSpec, current: Option<&[ConfigRow]>) -> MirrorDiff {
        let mut diff = MirrorDiff {
            mirror: name.into(),
            create: current.is_none(),
            wanted: spec.config.clone(),
            replication_factor: spec.replication_factor,
            ..MirrorDiff::default()
        };
        let current = current.unwrap_or_default();
        let row = |key: &str| current.iter().find(|it| it.key == key);
        if let Some(list) = row(TOPICS_EXCLUDE).and_then(|it| it.value.as_ref()) {
            diff.keep_excluded_names(list, &spec.topics);
        }
        let keys = diff.wanted.iter().map(|it| it.0.to_owned());
        for key in BTreeSet::from_iter(keys.chain(current.iter().map(|it| it.key.clone()))) {
            diff.compare(&key, row(&key));
        }
        diff
    }

    /// Brokers add the name of a deleted topic to the list, so that no pattern brings it back.
    fn keep_excluded_names(&mut self, current: &str, listed: &BTreeSet<String>) {
        let (_, mut list) = self.wanted.topic_lists();
        let (_, current) = MirrorConfig::new([(TOPICS_EXCLUDE, current)]).topic_lists();
        let in_file = BTreeSet::from_iter(list.clone());
        for entry in current.into_iter().filter(|it| !in_file.contains(it)) {
            let name = entry.replace("[.]", ".");
            if check_topic_name(&name).is_ok() && exactly(&name) == entry && !listed.contains(&name)
            {
                self.skip(SkipReason::Excluded, &name);
                list.push(entry);
            }
        }
        if list.len() > in_file.len() {
            self.wanted.set(TOPICS_EXCLUDE, &list.join(","));
        }
    }

    fn compare(&mut self, key: &str, current: Option<&ConfigRow>) {
        let definition = config::definition(key);
        let sensitive = definition.is_none_or(|it| it.sensitive);
        let (from, to) = (current.map(|it| it.value.as_deref()), self.wanted.get(key));
        let parse = |value| definition.and_then(|it| it.parse(value).ok());
        let flag = from.flatten().and_then(parse).and_then(|it| it.as_bool());
        let change = match (from, to) {
            (None, _) => Edit::Add,
            (Some(None), Some(_)) => Edit::Rewrite,
            (Some(Some(from)), Some(to)) if parse(from) == parse(to) => return,
            (Some(_), Some(_)) => Edit::Alter,
            (Some(_), None) if key == SOURCE_CLUSTER_ID => return,
            // A broker stores this default when it creates a mirror.
            (Some(_), None) if key == ACL_SYNC && flag == Some(true) => return,
            (Some(_), None) if CONSENTS.contains(&key) => {
                if flag != Some(false) {
                    self.skip(SkipReason::Consent, key);
                }
                return;
            }
            (Some(_), None) if sensitive => return self.skip(SkipReason::UnlistedConfig, key),
            (Some(_), None) => Edit::Remove,
        };
        let shown = |value: Option<&str>| value.filter(|_| !sensitive).map(String::from);
        self.configs.push(ConfigDiff {
            key: key.into(),
            change,
            from: shown(from.flatten()),
            to: shown(to),
            sensitive,
        });
    }

    pub(super) fn skip(&mut self, reason: SkipReason, name: &str) {
        let name = name.into();
        self.skipped.push(Skipped { reason, name });
    }

    /// Whether anything is known to change. A rewritten secret is not.
    pub fn has_changes(&self) -> bool {
        self.changes_config(|_| true) || !self.topics.is_empty()
    }

    pub(super) fn changes_config(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        let mut configs = self.configs.iter();
        configs.any(|it| it.change != Edit::Rewrite && is_wanted(&it.key))
    }

    pub(super) fn config_changes(&self) -> Vec<ConfigChange> {
        let change = |it: &ConfigDiff| match self.wanted.get(&it.key) {
            Some(value) => ConfigChange::Set(it.key.clone(), value.into()),
            None => ConfigChange::Unset(it.key.clone()),
        };
        let mut changes = Vec::from_iter(self.configs.iter().map(change));
        // A new address needs the secrets again, also those that a broker has disclosed as equal.
        for (key, value) in self.wanted.iter() {
            let is_secret = config::definition(key).is_some_and(|it| it.sensitive);
            if is_secret && self.configs.iter().all(|it| it.key != key) {
                changes.push(ConfigChange::Set(key.into(), value.into()));
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn diff(current: &[(&str, Option<&str>)], file: &[(&str, &str)], topic: &str) -> MirrorDiff {
        let row = |(key, value): &(&str, Option<&str>)| ConfigRow {
            mirror: "m".into(),
            key: key.to_string(),
            value: value.map(String::from),
            is_set: true,
            is_secret: value.is_none(),
        };
        let spec = MirrorSpec {
            config: MirrorConfig::new(file.iter().copied()),
            topics: [topic.into()].into(),
            ..MirrorSpec::default()
        };
        MirrorDiff::of("m", &spec, Some(&Vec::from_iter(current.iter().map(row))))
    }

    #[test]
    fn another_spelling_of_a_value_is_no_change() {
        let current = [
            ("bootstrap.servers", Some("a:1, b:1")),
            ("mirror.local.retention", Some("TRUE")),
        ];
        let file = [
            ("bootstrap.servers", "a:1,b:1"),
            ("mirror.local.retention", "true"),
        ];
        assert!(diff(&current, &file, "t").configs.is_empty());
    }

    /// `mirror.describe.configs.sensitive.values` makes brokers return them.
    #[test]
    fn secrets_that_a_broker_discloses_stay_hidden_and_unknown_configs_stay_set() {
        let current = [
            ("ssl.key.password", Some("s3cret")),
            ("mirror.later", Some("s3cret")),
        ];
        let diff = diff(&current, &[("ssl.key.password", "new-s3cret")], "t");
        assert!(!format!("{diff:?}{}", json!(diff)).contains("s3cret"));
        let set = ConfigChange::Set("ssl.key.password".into(), "new-s3cret".into());
        assert!(diff.has_changes() && diff.config_changes() == [set]);
    }

    #[test]
    fn a_new_address_is_sent_with_a_secret_that_has_not_changed() {
        let (address, login) = ("bootstrap.servers", "sasl.jaas.config");
        let current = [(address, Some("a:1")), (login, Some("s3cret"))];
        let diff = diff(&current, &[(address, "b:1"), (login, "s3cret")], "t");
        let set = |key: &str, value: &str| ConfigChange::Set(key.into(), value.into());
        assert!(diff.config_changes() == [set(address, "b:1"), set(login, "s3cret")]);
    }

    #[test]
    fn a_file_that_does_not_name_the_acl_sync_neither_starts_nor_stops_it() {
        assert!(diff(&[], &[], "t").configs.is_empty());
        let running = [(ACL_SYNC, Some("true"))];
        assert!(diff(&running, &[], "t").configs.is_empty());
        assert!(diff(&running, &[(ACL_SYNC, "false")], "t").has_changes());
        let unset = ConfigChange::Unset(ACL_SYNC.into());
        assert!(diff(&[(ACL_SYNC, Some("false"))], &[], "t").config_changes() == [unset]);
    }

    #[test]
    fn an_excluded_name_stays_until_the_file_lists_the_topic() {
        let current = [(TOPICS_EXCLUDE, Some("__.*,a[.]b,tmp-.*"))];
        let to = |topic| diff(&current, &[], topic).configs.remove(0).to;
        assert_eq!([to("t"), to("a.b")], [Some("__.*,a[.]b".into()), None]);
    }
}
