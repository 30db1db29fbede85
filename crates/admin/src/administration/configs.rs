//! Reads and writes the configs that are set on topics and brokers.

use std::collections::BTreeMap;

use tarn_client::Handle;
use tarn_wire::messages::describe_configs_request::DescribeConfigsResource;
use tarn_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use tarn_wire::{ErrorCode, Str, messages as m};

use super::connection::{BATCH_MAX, check};
use crate::brokers::Result;

/// The configs of each resource, by its name. In a change, `None` unsets a config.
pub(super) type Configs = BTreeMap<String, BTreeMap<String, Option<String>>>;

pub(super) type Described = m::describe_configs_response::DescribeConfigsResourceResult;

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
    let mut configs = BTreeMap::new();
    for names in names.chunks(BATCH_MAX) {
        let resources = names.iter().map(|name| DescribeConfigsResource {
            resource_type: resource as i8,
            resource_name: Str::from(*name),
            configuration_keys: keys.map(|keys| keys.iter().copied().map(Str::from).collect()),
            ..Default::default()
        });
        let request = m::DescribeConfigsRequest {
            resources: resources.collect(),
            include_synonyms: true,
            ..Default::default()
        };
        for result in broker.call(&request).await?.results {
            if result.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0 {
                continue;
            }
            let what = format!("describe the configs of {}", result.resource_name);
            check(result.error_code, &result.error_message, &what)?;
            configs.insert(result.resource_name.into(), result.configs);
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
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let config = |(key, value): (&String, &Option<String>)| AlterableConfig {
        name: key.into(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.as_ref().map(Str::from),
        ..Default::default()
    };
    for changes in Vec::from_iter(changes).chunks(BATCH_MAX) {
        let resources = changes.iter().map(|(name, configs)| AlterConfigsResource {
            resource_type: resource as i8,
            resource_name: Str::from(*name),
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        });
        let request = m::IncrementalAlterConfigsRequest {
            validate_only,
            resources: resources.collect(),
            ..Default::default()
        };
        for result in broker.call(&request).await?.responses {
            let what = match (resource, result.resource_name.as_str()) {
                (Resource::Topic, name) => format!("alter the configs of {name}"),
                (Resource::Broker, "") => "alter the configs of all brokers".to_owned(),
                (Resource::Broker, id) => format!("alter the configs of broker {id}"),
            };
            check(result.error_code, &result.error_message, &what)?;
        }
    }
    Ok(())
}
