//! Changes of a listener's `ssl.*` keys are tried by their broker before they are stored: only it
//! has the files. Not here: which keys may change (the controller), and using them (`crate::tls`).

use tarn_metadata::ResourceType;
use tarn_wire::messages::{
    AlterConfigsRequest, IncrementalAlterConfigsRequest, alter_configs_response,
    incremental_alter_configs_response,
};
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::node::Node;
use crate::tls::{DynamicKeys, is_listener_key};

const SET: i8 = 0;
const DELETE: i8 = 1;

/// Takes the resources out of `request` whose change would not work; gives their answers.
pub(super) async fn refuse_incremental(
    node: &Node,
    call: &Call,
    request: &mut IncrementalAlterConfigsRequest,
) -> Vec<incremental_alter_configs_response::AlterConfigsResourceResponse> {
    let mut refused = Vec::new();
    for resource in std::mem::take(&mut request.resources) {
        let changes = || resource.configs.iter().filter(|c| is_listener_key(&c.name));
        let name = &resource.resource_name;
        let checked =
            if !is_tried(node, call, resource.resource_type, name) || changes().count() == 0 {
                Ok(())
            } else if changes().any(|change| ![SET, DELETE].contains(&change.config_operation)) {
                Err("the ssl keys of a listener can only be set and deleted".to_owned())
            } else {
                let mut keys = node.tls.dynamic_keys(&node.image());
                for change in changes() {
                    match (change.config_operation, &change.value) {
                        (SET, Some(value)) => keys.insert(change.name.clone(), value.clone()),
                        _ => keys.remove(&change.name),
                    };
                }
                check(node, name, keys).await
            };
        match checked {
            Ok(()) => request.resources.push(resource),
            Err(text) => refused.push(
                incremental_alter_configs_response::AlterConfigsResourceResponse {
                    error_code: ErrorCode::INVALID_REQUEST.0,
                    error_message: Some(Str::from(text)),
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                    ..Default::default()
                },
            ),
        }
    }
    refused
}

/// The same for the request that replaces all keys of a resource.
pub(super) async fn refuse_replacing(
    node: &Node,
    call: &Call,
    request: &mut AlterConfigsRequest,
) -> Vec<alter_configs_response::AlterConfigsResourceResponse> {
    let mut refused = Vec::new();
    for resource in std::mem::take(&mut request.resources) {
        let keys = resource.configs.iter().filter(|c| is_listener_key(&c.name));
        let keys: DynamicKeys = keys
            .filter_map(|c| Some((c.name.clone(), c.value.clone()?)))
            .collect();
        let name = &resource.resource_name;
        let may_change = !keys.is_empty() || is_own(node, name);
        let checked = match is_tried(node, call, resource.resource_type, name) && may_change {
            true => check(node, name, keys).await,
            false => Ok(()),
        };
        match checked {
            Ok(()) => request.resources.push(resource),
            Err(text) => refused.push(alter_configs_response::AlterConfigsResourceResponse {
                error_code: ErrorCode::INVALID_REQUEST.0,
                error_message: Some(Str::from(text)),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            }),
        }
    }
    refused
}

/// What comes to a controller's listener for another node was tried by that one, or is meant to
/// mend one that does not start.
fn is_tried(node: &Node, call: &Call, kind: i8, name: &str) -> bool {
    ResourceType(kind) == ResourceType::BROKER
        && !name.is_empty()
        && (is_own(node, name) || !call.connection.listener.controller)
}

fn is_own(node: &Node, broker: &str) -> bool {
    broker == node.id().to_string()
}

async fn check(node: &Node, broker: &str, keys: DynamicKeys) -> Result<(), String> {
    if !is_own(node, broker) {
        let id = node.id();
        return Err(format!(
            "this is broker {id}; send ssl keys to the broker that they are for"
        ));
    }
    let (tls, image) = (node.tls.clone(), node.image());
    let checked = tokio::task::spawn_blocking(move || tls.check_change(&image, &keys));
    checked.await.map_err(|error| error.to_string())?
}
