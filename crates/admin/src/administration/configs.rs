//! Reads and writes the configs that are set on topics and brokers.

use std::collections::BTreeMap;

use tarn_client::Handle;
use tarn_client::operations::{self, ConfigQuery, DescribedConfig, has_code, set_or_delete};
use tarn_metadata::ResourceType;
use tarn_wire::{ErrorCode, Str};

use super::connection::{BATCH_MAX, accepted};
use crate::brokers::Result;

/// The configs of each resource, by its name. In a change, `None` unsets a config.
pub(super) type Configs = BTreeMap<String, BTreeMap<String, Option<String>>>;

pub(super) type Described = DescribedConfig;

/// With its number on the wire.
#[derive(Clone, Copy)]
pub(super) enum Resource {
    Topic = 2,
    Broker = 4,
}

impl Resource {
    /// The source of the configs that are set on the resource `name`. Lower ones take precedence.
    pub(super) fn own_source(self, name: &str) -> i8 {
        match self {
            Resource::Topic => 1,
            Resource::Broker if name.is_empty() => 3,
            Resource::Broker => 2,
        }
    }
}

/// The configs that are set on the resources themselves, as they were written. Without `keys`,
/// all of them. A topic that does not exist is left out.
pub(super) async fn configs(
    broker: &Handle,
    resource: Resource,
    names: &[&str],
    keys: Option<&[&str]>,
) -> Result<Configs> {
    let mut configs = Configs::new();
    for (name, described) in describe(broker, resource, names, keys).await? {
        let own = described.into_iter().flat_map(|config| config.synonyms);
        let own = own.filter(|synonym| synonym.source == resource.own_source(&name));
        let own = own.map(|synonym| (synonym.name.into(), synonym.value.map(String::from)));
        configs.insert(name.clone(), own.collect());
    }
    Ok(configs)
}

/// As [`configs`], but with the inherited values.
pub(super) async fn describe(
    broker: &Handle,
    resource: Resource,
    names: &[&str],
    keys: Option<&[&str]>,
) -> Result<BTreeMap<String, Vec<Described>>> {
    let query = ConfigQuery {
        keys: keys.map(|keys| keys.iter().copied().map(Str::from).collect()),
        include_synonyms: true,
        ..ConfigQuery::all(ResourceType(resource as i8))
    };
    let names = Vec::from_iter(names.iter().copied().map(Str::from));
    let mut configs = BTreeMap::new();
    for (name, result) in operations::describe_configs(broker, &query, &names).await? {
        if !has_code(&result, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
            let described = accepted(result, &format!("describe the configs of {name}"))?;
            configs.insert(name.into(), described);
        }
    }
    Ok(configs)
}

pub(super) async fn alter_configs(
    broker: &Handle,
    resource: Resource,
    changes: &Configs,
) -> Result<()> {
    send_changes(broker, resource, changes, false).await
}

pub(super) async fn send_changes(
    broker: &Handle,
    resource: Resource,
    changes: &Configs,
    validate_only: bool,
) -> Result<()> {
    let mut resources = Vec::new();
    for (name, configs) in changes {
        let configs = configs.iter();
        let configs =
            configs.map(|(key, value)| set_or_delete(key.into(), value.as_ref().map(Str::from)));
        resources.push((Str::from(name), configs.collect()));
    }
    let resource_type = ResourceType(resource as i8);
    for batch in resources.chunks(BATCH_MAX) {
        let results = operations::alter_configs(broker, resource_type, batch, validate_only);
        for (name, result) in results.await? {
            let what = match (resource, name.as_str()) {
                (Resource::Topic, name) => format!("alter the configs of {name}"),
                (Resource::Broker, "") => "alter the configs of all brokers".to_owned(),
                (Resource::Broker, id) => format!("alter the configs of broker {id}"),
            };
            accepted(result, &what)?;
        }
    }
    Ok(())
}
