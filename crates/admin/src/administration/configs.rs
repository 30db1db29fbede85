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

/// With its number on the wire.
#[derive(Clone, Copy)]
pub(super) enum Resource {
    Topic = 2,
    Broker = 4,
}

/// The configs that are set on the resources themselves, as they were written. Without `keys`,
/// all of them. A topic that does not exist is left out.
pub(super) async fn configs(
    broker: &Handle,
    resource: Resource,
    names: &[&str],
    keys: Option<&[&str]>,
) -> Result<Configs> {
    let own_source = match resource {
        Resource::Topic => 1,
        Resource::Broker => 2,
    };
    let mut configs = Configs::new();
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
            let own = result.configs.into_iter().flat_map(|it| it.synonyms);
            let own = own.filter(|it| it.source == own_source);
            let own = own.map(|it| (it.name.into(), it.value.map(String::from)));
            configs.insert(result.resource_name.into(), own.collect());
        }
    }
    Ok(configs)
}

pub(super) async fn alter_configs(
    broker: &Handle,
    resource: Resource,
    changes: &Configs,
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
            resources: resources.collect(),
            ..Default::default()
        };
        for result in broker.call(&request).await?.responses {
            let what = format!("alter the configs of {}", result.resource_name);
            check(result.error_code, &result.error_message, &what)?;
        }
    }
    Ok(())
}
