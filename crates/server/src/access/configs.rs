//! Gates of the requests about configurations. Not here: which further rights the keys of a mirror
//! need (`tarn_mirror`).

use std::collections::HashSet;

use tarn_controller::{ApiError, ConfigUpdate, ConfigUpdateResult, ConfigUpdates};
use tarn_metadata::ResourceType;
use tarn_mirror::config::{TOPICS_INCLUDE, policy};
use tarn_security::acl::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Describe, DescribeConfigs,
};
use tarn_security::acl::Resource;
use tarn_wire::{ErrorCode, Str, messages as m};

use super::{Access, Verdict, cluster, lacks};

/// Also for mirrors: clients of these APIs know no error of theirs.
const CLUSTER_DENIED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;

/// What has no resource type of its own in ACLs belongs to the cluster.
fn authorize(
    access: Access<'_>,
    operation: Operation,
    kind: ResourceType,
    name: &str,
) -> Result<(), ApiError> {
    let (resource, code) = match kind {
        ResourceType::TOPIC => (Resource::topic(name), ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        ResourceType::GROUP => (Resource::group(name), ErrorCode::GROUP_AUTHORIZATION_FAILED),
        ResourceType::MIRROR => (Resource::mirror(name), CLUSTER_DENIED),
        _ => (Resource::CLUSTER, CLUSTER_DENIED),
    };
    if access.rights.check(operation, resource) {
        return Ok(());
    }
    let message = lacks(operation, resource).unwrap_or_default();
    Err(ApiError::new(code, message))
}

/// `seen` has the mirrors that the request has named: checking one costs as much as its lists.
fn authorize_update(
    access: Access<'_>,
    seen: &mut HashSet<Str>,
    update: &ConfigUpdate,
) -> Result<(), ApiError> {
    let (kind, name) = (update.resource.kind, &update.resource.name);
    // Kafka's controllers require a different permission than its brokers.
    let operation = match kind {
        ResourceType::BROKER_LOGGER if access.call.connection.listener.controller => ClusterAction,
        _ => AlterConfigs,
    };
    authorize(access, operation, kind, name)?;
    if kind != ResourceType::MIRROR {
        return Ok(());
    }
    if !seen.insert(name.clone()) {
        let message = "duplicate mirror in the request";
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    let image = access.node.image();
    let ops = update.effective_ops(&image);
    let addresses = access.node.config.source_addresses();
    tarn_mirror::check_alteration(access.rights, &image, name, &ops, &addresses)
}

/// A failover reads the configs that it obeys, and the include list from which it removes patterns.
fn reads_for_failover(
    access: Access<'_>,
    asked: &m::describe_configs_request::DescribeConfigsResource,
) -> bool {
    if ResourceType(asked.resource_type) != ResourceType::MIRROR {
        return false;
    }
    let mirror = Resource::mirror(&asked.resource_name);
    let may = |operation| access.rights.may(operation, mirror);
    let is_policy = |key: &Str| policy::KEYS.contains(&key.as_str());
    match asked.configuration_keys.as_deref() {
        None | Some([]) => false,
        Some([key]) if key.as_str() == TOPICS_INCLUDE => may(Alter),
        Some(keys) => keys.iter().all(is_policy) && (may(Describe) || may(Alter)),
    }
}

/// DESCRIBE_CONFIGS, except for the configs of a mirror that a failover reads.
pub(crate) fn describe(
    access: Access<'_>,
    request: &mut m::DescribeConfigsRequest,
) -> Verdict<m::DescribeConfigsResponse> {
    let refusal = |asked: &m::describe_configs_request::DescribeConfigsResource| {
        if reads_for_failover(access, asked) {
            return None;
        }
        let (kind, name) = (asked.resource_type, &asked.resource_name);
        let error = authorize(access, DescribeConfigs, ResourceType(kind), name).err()?;
        Some(m::describe_configs_response::DescribeConfigsResult {
            error_code: error.code.0,
            error_message: error.text(),
            resource_type: kind,
            resource_name: name.clone(),
            ..Default::default()
        })
    };
    Verdict::each(&mut request.resources, refusal, |all| &mut all.results)
}

/// ALTER_CONFIGS.
pub(crate) fn alter(
    access: Access<'_>,
    request: &mut ConfigUpdates,
) -> Verdict<Vec<ConfigUpdateResult>> {
    let mut seen = HashSet::new();
    let refusal = |update: &ConfigUpdate| {
        let error = authorize_update(access, &mut seen, update).err()?;
        Some(update.result(Err(error)))
    };
    Verdict::each(&mut request.updates, refusal, |results| results)
}

/// DESCRIBE_CONFIGS on the cluster. Mirrors are listed as by ListMirrors.
pub(crate) fn list(
    access: Access<'_>,
    request: &mut m::ListConfigResourcesRequest,
) -> Verdict<m::ListConfigResourcesResponse> {
    let rights = access.rights.clone();
    cluster::describe_configs(access, request).and(move |response| {
        response.config_resources.retain(|listed| {
            ResourceType(listed.resource_type) != ResourceType::MIRROR
                || rights.may(Describe, Resource::mirror(&listed.resource_name))
        });
    })
}
