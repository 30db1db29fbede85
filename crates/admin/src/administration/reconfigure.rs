//! Plans and makes an operator's changes to the configs of topics and brokers.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tarn_client::Handle;
use tarn_mirror_model::config::comparison::{self, EffectiveConfigs, compare_topic};
use tarn_types::NodeId;

use super::configs::{
    Configs, Described, Resource, alter_configs, configs, describe, send_changes,
};
use super::connection::ClusterAdmin;
use crate::brokers::Result;
use crate::effects::{Effect, EffectKind, listed};
use crate::error::AdminError;
use crate::units::{check_unit, without_unit};

const HIDDEN: &str = "(hidden)";
const POLICY: &str = "cleanup.policy";

/// New values by key. `None` unsets a config.
pub type ConfigValues = BTreeMap<String, Option<String>>;

/// Whose configs are read or changed.
#[derive(Debug, Clone)]
pub enum ConfigOwner {
    /// These topics.
    Topics(Vec<String>),
    /// One running broker.
    Broker(i32),
    /// The dynamic defaults of all brokers.
    AllBrokers,
}

impl ConfigOwner {
    fn resource(&self) -> Resource {
        match self {
            ConfigOwner::Topics(_) => Resource::Topic,
            ConfigOwner::Broker(_) | ConfigOwner::AllBrokers => Resource::Broker,
        }
    }

    fn names(&self) -> Vec<String> {
        match self {
            ConfigOwner::Topics(names) => names.clone(),
            ConfigOwner::Broker(id) => vec![id.to_string()],
            ConfigOwner::AllBrokers => vec![String::new()],
        }
    }

    fn label(&self, name: &str) -> String {
        match self {
            ConfigOwner::Topics(_) => name.to_owned(),
            ConfigOwner::Broker(id) => format!("broker {id}"),
            ConfigOwner::AllBrokers => "all brokers".to_owned(),
        }
    }
}

/// The effective value of a config before and after a change; `None` if it is unknown.
#[derive(Debug, Serialize)]
#[expect(missing_docs)]
pub struct ConfigEdit {
    pub resource: String,
    pub key: String,
    pub from: Option<String>,
    pub to: Option<String>,
    /// Whether the resource is known to have this setting already.
    #[serde(skip)]
    pub is_redundant: bool,
}

/// A change that the cluster has validated.
pub struct ConfigPlan {
    /// Without secrets.
    pub edits: Vec<ConfigEdit>,
    /// What the new values remove.
    pub effects: Vec<Effect>,
    owner: ConfigOwner,
    changes: Configs,
    /// The keys whose values brokers report.
    readable: BTreeSet<String>,
}

/// The value of `key` that applies if no source before `source` sets it.
fn value_from(described: &[Described], key: &str, source: i8) -> Option<String> {
    let find = |key: &str| {
        let config = described.iter().find(|config| config.name == *key)?;
        if config.config_source >= source && config.value.is_some() {
            return Some((&config.name, config.value.as_ref()?));
        }
        let synonym = config
            .synonyms
            .iter()
            .find(|synonym| synonym.source >= source)?;
        Some((&synonym.name, synonym.value.as_ref()?))
    };
    let in_unit = |unit| find(&format!("{}.{unit}", key.strip_suffix(".ms")?));
    let (name, value) = find(key)
        .or_else(|| in_unit("minutes"))
        .or_else(|| in_unit("hours"))?;
    // Tarn reports the synonyms of a topic config in the unit of that config, whatever their name.
    let unit = key
        .strip_suffix("ms")
        .and_then(|stem| name.strip_prefix(stem));
    let factor = match unit {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => return Some(value.to_string()),
    };
    let ms = value.parse::<i64>().ok()?.saturating_mul(factor);
    Some(ms.max(-1).to_string())
}

/// The topic config whose default a broker config is.
fn topic_key(key: &str) -> &str {
    key.trim_start_matches("log.")
        .trim_start_matches("cleaner.")
}

/// What the change from `before` to `after` removes, as the end of a sentence.
fn losses(before: &ConfigValues, after: &ConfigValues) -> Vec<(EffectKind, String)> {
    use comparison::Effect::{DropsTombstonesEarlier, LessDurable};
    let effective = |values: &ConfigValues| {
        let known = values
            .iter()
            .filter_map(|(key, value)| Some((topic_key(key), value.as_ref()?)));
        EffectiveConfigs::from_iter(known)
    };
    let before = effective(before);
    let after = effective(after);
    let unknown = compare_topic(&before, &before);
    let mut losses = Vec::new();
    for difference in compare_topic(&before, &after) {
        let kind = match difference.effect {
            _ if unknown.contains(&difference) => continue,
            effect if effect.removes_records() => EffectKind::LastCopy,
            DropsTombstonesEarlier | LessDurable => EffectKind::Protection,
            _ => continue,
        };
        let modal = if difference.is_known() { "will" } else { "may" };
        losses.push((kind, format!("{modal} {}", difference.effect)));
    }
    let is_on = |configs: &EffectiveConfigs, key| {
        configs
            .get(key)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    };
    for (key, when, result) in [
        (
            "mirror.local.retention",
            true,
            "apply retention to mirrored records",
        ),
        (
            "remote.storage.enable",
            false,
            "delete what only remote storage has",
        ),
    ] {
        if is_on(&before, key) != when && is_on(&after, key) == when {
            losses.push((EffectKind::LastCopy, format!("will {result}")));
        }
    }
    losses
}

impl ConfigPlan {
    /// Adds the edits of one resource, and returns what they remove.
    fn add(&mut self, name: &str, described: &[Described]) -> Vec<(EffectKind, String)> {
        let source = self.owner.resource().own_source(name);
        let current = |config: &Described| {
            (
                config.name.to_string(),
                value_from(described, &config.name, source),
            )
        };
        let mut before = ConfigValues::from_iter(described.iter().map(current));
        let values = &self.changes[name];
        if !values.keys().any(|key| topic_key(key) == POLICY)
            && let Some(policy) = before.get_mut("log.cleanup.policy")
        {
            // A broker's defaults apply to topics of either policy.
            *policy = Some("compact,delete".into());
        }
        let mut after = before.clone();
        for (key, value) in values {
            let config = described.iter().find(|config| config.name == *key);
            let to = value
                .clone()
                .or_else(|| value_from(described, key, source + 1));
            let is_readable = config.is_some_and(|config| !config.is_sensitive);
            let shown = |value: String| if is_readable { value } else { HIDDEN.into() };
            self.readable.extend(is_readable.then(|| key.clone()));
            let mut synonyms = config.into_iter().flat_map(|config| &config.synonyms);
            let own = synonyms.find(|synonym| synonym.source == source && synonym.name == *key);
            let own = own.and_then(|synonym| synonym.value.as_deref());
            self.edits.push(ConfigEdit {
                resource: self.owner.label(name),
                key: key.clone(),
                from: before.get(key).cloned().flatten().map(shown),
                to: to.clone().map(shown),
                is_redundant: is_readable && own == value.as_deref(),
            });
            after.insert(key.clone(), to);
        }
        losses(&before, &after)
    }

    fn is_applied(&self, current: &Configs) -> bool {
        current.iter().all(|(name, current)| {
            let wanted = |key| self.changes.get(name)?.get(key)?.as_ref();
            self.readable
                .iter()
                .all(|key| current.get(key).and_then(Option::as_ref) == wanted(key))
        })
    }
}

impl ClusterAdmin {
    /// Only a broker itself describes and validates its own configs.
    async fn broker_for(&self, owner: &ConfigOwner) -> Result<Handle> {
        match *owner {
            ConfigOwner::Broker(id) if !self.running().contains(&NodeId(id)) => {
                Err(AdminError::NotFound(format!("Running broker {id}")))
            }
            ConfigOwner::Broker(id) => Ok(self.brokers.cluster.broker(NodeId(id)).await?),
            _ => self.broker().await,
        }
    }

    /// The configs that are set, by topic or broker. A secret has no value.
    pub async fn own_configs(&self, owner: &ConfigOwner) -> Result<BTreeMap<String, ConfigValues>> {
        let read = async || own_configs_at(&self.broker_for(owner).await?, owner).await;
        let found = self.retry(read).await?.into_iter();
        Ok(found
            .map(|(name, values)| (owner.label(&name), values))
            .collect())
    }

    /// Has the cluster validate new values, which may have units, and changes nothing.
    pub async fn plan_configs(
        &self,
        owner: &ConfigOwner,
        values: &ConfigValues,
    ) -> Result<ConfigPlan> {
        for (key, value) in values {
            let value = value.as_deref().unwrap_or_default();
            check_unit(key, value).map_err(AdminError::Precondition)?;
        }
        let values = ConfigValues::from_iter(values.iter().map(|(key, value)| {
            (
                key.clone(),
                value.as_ref().map(|value| without_unit(key, value.trim())),
            )
        }));
        let mut plan = ConfigPlan {
            edits: Vec::new(),
            effects: Vec::new(),
            owner: owner.clone(),
            changes: owner
                .names()
                .into_iter()
                .map(|name| (name, values.clone()))
                .collect(),
            readable: BTreeSet::new(),
        };
        let validate = async || {
            let broker = self.broker_for(owner).await?;
            send_changes(&broker, owner.resource(), &plan.changes, true).await
        };
        self.retry(validate).await?;
        let described = self.retry(async || self.all_configs(owner).await).await?;
        let mut by_loss: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for name in owner.names() {
            let missing = || AdminError::NotFound(owner.label(&name));
            for loss in plan.add(&name, described.get(&name).ok_or_else(missing)?) {
                by_loss.entry(loss).or_default().push(owner.label(&name));
            }
        }
        for ((kind, result), labels) in by_loss {
            let text = format!("With these configs, {} {result}", listed(&labels));
            plan.effects.push(kind.with(text));
        }
        for key in values.keys() {
            if !described
                .values()
                .flatten()
                .any(|config| config.name == *key)
            {
                self.events.warn(format!(
                    "the cluster does not list {key}. Check the spelling"
                ));
            }
        }
        if let ConfigOwner::Topics(topics) = owner {
            let keys = Vec::from_iter(values.keys().map(String::as_str));
            plan.effects
                .extend(self.mirrors().await.altering_topics(topics, &keys));
        }
        Ok(plan)
    }

    /// Includes the defaults. One broker stands for all.
    async fn all_configs(&self, owner: &ConfigOwner) -> Result<BTreeMap<String, Vec<Described>>> {
        let asked = match (owner, self.running().first()) {
            (ConfigOwner::AllBrokers, Some(id)) => &ConfigOwner::Broker(id.0),
            _ => owner,
        };
        let names = asked.names();
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let broker = self.broker_for(asked).await?;
        let described = describe(&broker, asked.resource(), &names, None).await?;
        Ok(match owner {
            ConfigOwner::AllBrokers => owner
                .names()
                .into_iter()
                .zip(described.into_values())
                .collect(),
            _ => described,
        })
    }

    /// Makes the change, and waits until the running brokers show it.
    pub async fn apply_configs(&self, plan: &ConfigPlan) -> Result<()> {
        let owner = &plan.owner;
        let send = async || {
            alter_configs(
                &self.broker_for(owner).await?,
                owner.resource(),
                &plan.changes,
            )
            .await
        };
        self.retry(send).await?;
        self.await_applied(async |broker| {
            let broker = match owner {
                ConfigOwner::Broker(_) => self.broker_for(owner).await?,
                _ => broker,
            };
            Ok(plan.is_applied(&own_configs_at(&broker, owner).await?))
        })
        .await
    }
}

async fn own_configs_at(broker: &Handle, owner: &ConfigOwner) -> Result<Configs> {
    let names = owner.names();
    let names = Vec::from_iter(names.iter().map(String::as_str));
    configs(broker, owner.resource(), &names, None).await
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::describe_configs_response::DescribeConfigsSynonym;

    use super::*;
    use crate::effects::EffectKind::{LastCopy, Protection};

    #[test]
    fn an_inherited_retention_is_converted_to_milliseconds_once() {
        for (key, inherited, value, expected) in [
            ("log.retention.ms", "log.retention.hours", "1", "3600000"),
            ("log.retention.ms", "log.retention.minutes", "1", "60000"),
            ("log.retention.ms", "log.retention.hours", "-1", "-1"),
            ("retention.ms", "log.retention.hours", "3600000", "3600000"),
        ] {
            let described = Described {
                name: key.into(),
                config_source: 1,
                synonyms: vec![DescribeConfigsSynonym {
                    name: inherited.into(),
                    value: Some(value.into()),
                    source: 4,
                    ..Default::default()
                }],
                ..Default::default()
            };
            assert_eq!(value_from(&[described], key, 2).unwrap(), expected);
        }
    }

    #[test]
    fn a_change_that_may_remove_records_is_a_loss_and_an_unrelated_one_is_not() {
        for (key, from, to, expected) in [
            ("retention.ms", Some("9"), Some("8"), Some(LastCopy)),
            ("retention.ms", Some("-1"), Some("8"), Some(LastCopy)),
            ("retention.ms", Some("9"), None, Some(LastCopy)),
            ("retention.ms", None, Some("9"), Some(LastCopy)),
            ("retention.ms", Some("9"), Some("-1"), None),
            ("log.retention.bytes", Some("-1"), Some("8"), Some(LastCopy)),
            (POLICY, Some("delete"), Some("compact"), Some(LastCopy)),
            (POLICY, Some("compact"), Some("delete"), Some(LastCopy)),
            (
                "min.insync.replicas",
                Some("2"),
                Some("1"),
                Some(Protection),
            ),
            ("remote.storage.enable", Some("true"), None, Some(LastCopy)),
            ("segment.ms", Some("9"), Some("8"), None),
        ] {
            let values = |value: Option<&str>| {
                let mut values = ConfigValues::from([(POLICY.into(), Some("delete".into()))]);
                values.insert(key.into(), value.map(String::from));
                values
            };
            let found = losses(&values(from), &values(to));
            assert_eq!(
                found.first().map(|loss| loss.0),
                expected,
                "{key} {from:?} {to:?}"
            );
        }
    }
}
