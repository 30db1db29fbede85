//! Describes and alters configs.

use std::collections::BTreeSet;

use tarn_metadata::ResourceType;
use tarn_wire::Str;
use tarn_wire::messages::describe_configs_request::DescribeConfigsResource;
use tarn_wire::messages::describe_configs_response::DescribeConfigsResourceResult;
use tarn_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use tarn_wire::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use super::resources::{
    PerResource, RESOURCES_PER_REQUEST_MAX, ResourceError, ResourceResult, Route, by_name, result,
};

/// One config of a resource, with its value and the source of that value.
pub type DescribedConfig = DescribeConfigsResourceResult;

/// Which configs to describe.
#[derive(Clone, Debug)]
pub struct ConfigQuery {
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// `None` selects all configs.
    pub keys: Option<Vec<Str>>,
    /// Whether each config lists its values from all sources.
    pub include_synonyms: bool,
    /// Whether a mirror also lists the configs that have their default. Only Tarn supports this.
    pub include_mirror_defaults: bool,
}

impl ConfigQuery {
    /// All configs, without synonyms.
    pub fn all(resource_type: ResourceType) -> ConfigQuery {
        ConfigQuery {
            resource_type,
            keys: None,
            include_synonyms: false,
            include_mirror_defaults: false,
        }
    }

    /// Only these configs, without synonyms.
    pub fn of_keys(resource_type: ResourceType, keys: &[&str]) -> ConfigQuery {
        ConfigQuery {
            keys: Some(keys.iter().copied().map(Str::from).collect()),
            ..ConfigQuery::all(resource_type)
        }
    }
}

/// DescribeConfigs, in one request for each [`RESOURCES_PER_REQUEST_MAX`] names.
///
/// # Errors
/// That of the first request that fails.
pub async fn describe_configs<R: Route>(
    route: &R,
    query: &ConfigQuery,
    names: &[Str],
) -> Result<PerResource<Vec<DescribedConfig>>, R::Error> {
    let mut results = Vec::new();
    for names in names.chunks(RESOURCES_PER_REQUEST_MAX) {
        let resource = |name: &Str| DescribeConfigsResource {
            resource_type: query.resource_type.0,
            resource_name: name.clone(),
            configuration_keys: query.keys.clone(),
            ..Default::default()
        };
        let request = DescribeConfigsRequest {
            resources: names.iter().map(resource).collect(),
            include_synonyms: query.include_synonyms,
            include_mirror_defaults: query.include_mirror_defaults,
            ..Default::default()
        };
        for mut found in route.send(&request).await?.results {
            found.configs.iter_mut().for_each(drop_repeated_policies);
            let configs = result(found.error_code, found.error_message, found.configs);
            results.push((found.resource_name, configs));
        }
    }
    Ok(by_name(names, results))
}

/// Kafka 3 accepts `compact,compact`, and reads it as a set. Tarn rejects a list with duplicates.
fn drop_repeated_policies(config: &mut DescribedConfig) {
    let is_policy = config.name == "cleanup.policy";
    let Some(value) = config.value.as_mut().filter(|_| is_policy) else {
        return;
    };
    let mut policies = Vec::from_iter(value.split(',').map(str::trim));
    let count = policies.len();
    let mut seen = BTreeSet::new();
    policies.retain(|policy| seen.insert(*policy));
    if policies.len() < count {
        *value = policies.join(",").into();
    }
}

/// As [`describe_configs`], for one resource.
///
/// # Errors
/// That of the request.
pub async fn describe_resource<R: Route>(
    route: &R,
    query: &ConfigQuery,
    name: &str,
) -> Result<ResourceResult<Vec<DescribedConfig>>, R::Error> {
    let found = describe_configs(route, query, &[name.into()]).await?.pop();
    Ok(found.map_or(Err(ResourceError::Omitted), |(_, configs)| configs))
}

/// What to do with a config, with its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    /// Sets the value.
    Set = 0,
    /// Restores the default.
    Delete = 1,
    /// Removes the value from a list.
    Subtract = 3,
}

impl ConfigOperation {
    /// This operation on the config `name`.
    pub fn on(self, name: Str, value: Option<Str>) -> AlterableConfig {
        AlterableConfig {
            name,
            config_operation: self as i8,
            value,
            ..Default::default()
        }
    }
}

/// Sets a config that has a value, and deletes one that has none.
pub fn set_or_delete(name: Str, value: Option<Str>) -> AlterableConfig {
    match value {
        Some(_) => ConfigOperation::Set.on(name, value),
        None => ConfigOperation::Delete.on(name, value),
    }
}

/// IncrementalAlterConfigs, with the changes of each named resource.
///
/// # Errors
/// That of the request.
pub async fn alter_configs<R: Route>(
    route: &R,
    resource_type: ResourceType,
    changes: &[(Str, Vec<AlterableConfig>)],
    validate_only: bool,
) -> Result<PerResource<()>, R::Error> {
    let resource = |(name, configs): &(Str, Vec<AlterableConfig>)| AlterConfigsResource {
        resource_type: resource_type.0,
        resource_name: name.clone(),
        configs: configs.clone(),
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: changes.iter().map(resource).collect(),
        validate_only,
        ..Default::default()
    };
    let responses = route.send(&request).await?.responses;
    let results = responses.into_iter().map(|found| {
        let altered = result(found.error_code, found.error_message, ());
        (found.resource_name, altered)
    });
    Ok(by_name(changes.iter().map(|(name, _)| name), results))
}
