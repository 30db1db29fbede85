//! Changes of a mirror's security keys are tried before they are stored. That reads files, which
//! no decision of the controller may do. It only spares the operator a mirror that stands still:
//! each broker judges the keys again when it connects. Not here: all other keys (`tarn_mirror`).

use std::collections::BTreeMap;

use tarn_metadata::ResourceType;
use tarn_mirror::config::MirrorConfig;
use tarn_security::acl::Rights;
use tarn_wire::messages::alter_configs_response::AlterConfigsResourceResponse as Replaced;
use tarn_wire::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use tarn_wire::messages::{AlterConfigsRequest, IncrementalAlterConfigsRequest};
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::node::Node;

const SET: i8 = 0;
const DELETE: i8 = 1;

/// Takes the mirrors out of `request` whose change would not work; gives their answers.
pub(super) async fn refuse_incremental(
    node: &Node,
    request: &mut IncrementalAlterConfigsRequest,
) -> Vec<AlterConfigsResourceResponse> {
    let mut refused = Vec::new();
    for resource in std::mem::take(&mut request.resources) {
        let change = |config: &mut MirrorConfig| {
            for key in &resource.configs {
                match (key.config_operation, &key.value) {
                    (SET, Some(value)) => config.set(&key.name, value),
                    (DELETE, _) => config.remove(&key.name),
                    _ => {}
                }
            }
        };
        match refusal(
            node,
            resource.resource_type,
            &resource.resource_name,
            change,
        )
        .await
        {
            None => request.resources.push(resource),
            error_message => refused.push(AlterConfigsResourceResponse {
                error_code: ErrorCode::INVALID_CONFIG.0,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            }),
        }
    }
    refused
}

/// The same for the request that replaces all keys of a resource.
pub(super) async fn refuse_replacing(
    node: &Node,
    request: &mut AlterConfigsRequest,
) -> Vec<Replaced> {
    let mut refused = Vec::new();
    for resource in std::mem::take(&mut request.resources) {
        let change = |config: &mut MirrorConfig| {
            let keys = resource.configs.iter();
            *config = MirrorConfig::new(keys.filter_map(|c| Some((&*c.name, c.value.as_deref()?))));
        };
        match refusal(
            node,
            resource.resource_type,
            &resource.resource_name,
            change,
        )
        .await
        {
            None => request.resources.push(resource),
            error_message => refused.push(Replaced {
                error_code: ErrorCode::INVALID_CONFIG.0,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            }),
        }
    }
    refused
}

/// The keys of mirrors that a request alters, for their histories.
#[derive(Default)]
pub(super) struct Alterations(BTreeMap<Str, Vec<Str>>);

impl Alterations {
    pub(super) fn asked<'a>(&mut self, kind: i8, name: &Str, keys: impl Iterator<Item = &'a Str>) {
        if ResourceType(kind) == ResourceType::MIRROR {
            self.0.insert(name.clone(), keys.cloned().collect());
        }
    }

    pub(super) fn done(&self, node: &Node, call: &Call, kind: i8, name: &Str) {
        if ResourceType(kind) == ResourceType::MIRROR
            && let (Some(mirror), Some(keys)) = (&node.mirror, self.0.get(name))
        {
            let caller = super::mirrors::caller(node, call, Rights::ALL);
            mirror.service.record_alteration(&caller, name, keys);
        }
    }
}

async fn refusal(
    node: &Node,
    kind: i8,
    name: &str,
    change: impl FnOnce(&mut MirrorConfig),
) -> Option<Str> {
    let is_mirror = ResourceType(kind) == ResourceType::MIRROR;
    let service = &node.mirror.as_ref().filter(|_| is_mirror)?.service;
    let error = service.check_security(name, change).await.err()?;
    Some(Str::from(error.to_string()))
}
