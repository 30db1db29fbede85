//! Gates of the requests about configurations. Not here: which further rights the keys of a mirror
//! need (`tarn_mirror`).

use std::collections::HashSet;

use tarn_controller::{ConfigChange, ConfigOp};
use tarn_metadata::ResourceType;
use tarn_security::acl::Operation::{self, AlterConfigs, ClusterAction, Describe, DescribeConfigs};
use tarn_security::acl::Resource;
use tarn_wire::{ErrorCode, Str, messages as m};

use super::{Access, Verdict, cluster, lacks};

type Refused = (ErrorCode, Option<Str>);

/// Also for mirrors: clients of these APIs know no error of theirs.
const CLUSTER_DENIED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;

/// What has no resource type of its own in ACLs belongs to the cluster.
fn refusal(access: Access<'_>, operation: Operation, kind: i8, name: &str) -> Option<Refused> {
    let (resource, code) = match ResourceType(kind) {
        ResourceType::TOPIC => (Resource::topic(name), ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        ResourceType::GROUP => (Resource::group(name), ErrorCode::GROUP_AUTHORIZATION_FAILED),
        ResourceType::MIRROR => (Resource::mirror(name), CLUSTER_DENIED),
        _ => (Resource::CLUSTER, CLUSTER_DENIED),
    };
    (!access.rights.check(operation, resource)).then(|| (code, lacks(operation, resource)))
}

/// `seen` has the mirrors that the request has named: checking one costs as much as its lists.
fn change_refusal(
    access: Access<'_>,
    seen: &mut HashSet<Str>,
    kind: i8,
    name: &Str,
    ops: impl FnOnce() -> Vec<ConfigOp>,
) -> Option<Refused> {
    // Kafka's controllers ask for another right than its brokers.
    let operation = match ResourceType(kind) {
        ResourceType::BROKER_LOGGER if access.call.connection.listener.controller => ClusterAction,
        _ => AlterConfigs,
    };
    let refused = refusal(access, operation, kind, name);
    if refused.is_some() || ResourceType(kind) != ResourceType::MIRROR {
        return refused;
    }
    if !seen.insert(name.clone()) {
        let text = Str::from_static("the mirror is named twice in one request");
        return Some((ErrorCode::INVALID_REQUEST, Some(text)));
    }
    let image = access.node.image();
    let checked = tarn_mirror::check_alteration(access.rights, &image, name, &ops());
    checked.err().map(|error| (error.code, error.text()))
}

/// DESCRIBE_CONFIGS.
pub(crate) fn describe(
    access: Access<'_>,
    request: &mut m::DescribeConfigsRequest,
) -> Verdict<m::DescribeConfigsResponse> {
    let refusal = |asked: &m::describe_configs_request::DescribeConfigsResource| {
        let (kind, name) = (asked.resource_type, &asked.resource_name);
        let (code, error_message) = refusal(access, DescribeConfigs, kind, name)?;
        Some(m::describe_configs_response::DescribeConfigsResult {
            error_code: code.0,
            error_message,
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
    request: &mut m::IncrementalAlterConfigsRequest,
) -> Verdict<m::IncrementalAlterConfigsResponse> {
    use m::incremental_alter_configs_response::AlterConfigsResourceResponse;
    let mut seen = HashSet::new();
    let refusal = |asked: &m::incremental_alter_configs_request::AlterConfigsResource| {
        let (kind, name) = (asked.resource_type, &asked.resource_name);
        // The controller refuses a resource that has an operation which cannot be read.
        let ops = || asked.configs.iter().flat_map(ConfigOp::try_from).collect();
        let (code, error_message) = change_refusal(access, &mut seen, kind, name, ops)?;
        Some(AlterConfigsResourceResponse {
            error_code: code.0,
            error_message,
            resource_type: kind,
            resource_name: name.clone(),
            ..Default::default()
        })
    };
    Verdict::each(&mut request.resources, refusal, |all| &mut all.responses)
}

/// ALTER_CONFIGS, for the old form, which deletes the keys that it does not name.
pub(crate) fn replace(
    access: Access<'_>,
    request: &mut m::AlterConfigsRequest,
) -> Verdict<m::AlterConfigsResponse> {
    let image = access.node.image();
    let mut seen = HashSet::new();
    let refusal = |asked: &m::alter_configs_request::AlterConfigsResource| {
        let (kind, name) = (asked.resource_type, &asked.resource_name);
        let op = |key: &Str, value: Option<Str>| ConfigOp {
            key: key.clone(),
            change: value.map_or(ConfigChange::Delete, ConfigChange::Set),
        };
        let ops = || {
            let stored = image.mirror(name).into_iter().flat_map(|keys| keys.keys());
            let is_named = |key: &Str| asked.configs.iter().any(|set| set.name == *key);
            // Keys with a dot in front are the mirror's own notes, and stay.
            let gone = stored.filter(|key| !key.starts_with('.') && !is_named(key));
            let set = asked
                .configs
                .iter()
                .map(|set| op(&set.name, set.value.clone()));
            set.chain(gone.map(|key| op(key, None))).collect()
        };
        let (code, error_message) = change_refusal(access, &mut seen, kind, name, ops)?;
        Some(m::alter_configs_response::AlterConfigsResourceResponse {
            error_code: code.0,
            error_message,
            resource_type: kind,
            resource_name: name.clone(),
            ..Default::default()
        })
    };
    Verdict::each(&mut request.resources, refusal, |all| &mut all.responses)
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
