//! AlterConfigs (33) and IncrementalAlterConfigs (44). The controller validates and stores configs,
//! but cannot read files, so the broker first tests the changes that name keystores or credentials.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_controller::{
    ApiError, ConfigChange, ConfigUpdate, ConfigUpdateResult, ConfigUpdates, UpdateMode,
};
use tarn_metadata::{ConfigResource, ResourceType};
use tarn_mirror::config::MirrorConfig;
use tarn_security::acl::Rights;
use tarn_wire::{ErrorCode, Str};

use super::{broker_loggers, mirrors};
use crate::dispatch::Call;
use crate::node::Node;
use crate::tls::{DynamicKeys, is_listener_key};

/// Results are in request order, except that updates which the broker rejects come last.
pub(crate) async fn handle(
    node: &Arc<Node>,
    call: &Call,
    request: ConfigUpdates,
) -> Vec<ConfigUpdateResult> {
    let validate_only = request.validate_only;
    let (mut updates, mut rejected) = (Vec::new(), Vec::new());
    for update in request.updates {
        let checked = match update.resource.kind {
            ResourceType::BROKER => check_listener_tls(node, call, &update).await,
            ResourceType::MIRROR => check_mirror_security(node, &update).await,
            ResourceType::TOPIC => {
                warn_if_synced(node, &update);
                Ok(())
            }
            _ => Ok(()),
        };
        match checked {
            Ok(()) => updates.push(update),
            error => rejected.push(update.result(error)),
        }
    }

    let order: Vec<bool> = updates.iter().map(is_log_level).collect();
    let (loggers, updates): (Vec<_>, Vec<_>) = updates.into_iter().partition(is_log_level);
    // Log levels can be changed while the controller is unavailable.
    let mut stored = match updates.is_empty() && !loggers.is_empty() {
        true => Vec::new(),
        false => store(node, call, updates, validate_only).await,
    }
    .into_iter();
    let mut loggers = loggers
        .iter()
        .map(|update| update.result(broker_loggers::alter(node, update, validate_only)));
    let results = order.into_iter().filter_map(|is_logger| match is_logger {
        true => loggers.next(),
        false => stored.next(),
    });
    results.chain(rejected).collect()
}

/// Log levels are local to this broker and not stored. As in Kafka, only IncrementalAlterConfigs
/// can change them; the controller rejects the other API.
fn is_log_level(update: &ConfigUpdate) -> bool {
    update.resource.kind == ResourceType::BROKER_LOGGER && update.mode == UpdateMode::Incremental
}

/// Submits the updates to the controller, adds those of mirrors to the mirror history, and waits
/// until this broker has applied them.
async fn store(
    node: &Node,
    call: &Call,
    updates: Vec<ConfigUpdate>,
    validate_only: bool,
) -> Vec<ConfigUpdateResult> {
    let names = |update: &ConfigUpdate| update.ops.iter().map(|op| op.key.clone()).collect();
    let mirror_changes: BTreeMap<ConfigResource, Vec<Str>> = updates
        .iter()
        .filter(|update| update.resource.kind == ResourceType::MIRROR && !validate_only)
        .map(|update| (update.resource.clone(), names(update)))
        .collect();
    let request = ConfigUpdates {
        updates,
        validate_only,
    };
    let results = node.controller.alter_configs(request).await;
    for ConfigUpdateResult { resource, outcome } in &results {
        if let (Ok(()), Some(mirror), Some(names)) =
            (outcome, &node.mirror, mirror_changes.get(resource))
        {
            let caller = mirrors::caller(node, call, Rights::ALL);
            let service = &mirror.service;
            service.record_alteration(&caller, &resource.name, names);
        }
    }
    node.wait_applied().await;
    results
}

/// Loads the `ssl.*` configs that a listener would have after the update. Only the broker that they
/// are for has the files.
async fn check_listener_tls(
    node: &Node,
    call: &Call,
    update: &ConfigUpdate,
) -> Result<(), ApiError> {
    let invalid = |message: String| ApiError::new(ErrorCode::INVALID_REQUEST, message);
    let (id, target) = (node.id(), &update.resource.name);
    let is_local = *target == id.to_string();
    // An update for another broker that arrives on a controller listener was checked by that
    // broker, or is meant to repair one that does not start.
    if target.is_empty() || (!is_local && call.connection.listener.controller) {
        return Ok(());
    }
    let ops = update.ops.iter().filter(|op| is_listener_key(&op.key));
    let replaces_local = is_local && update.mode == UpdateMode::Replace;
    if ops.clone().next().is_none() && !replaces_local {
        return Ok(());
    }
    if !is_local {
        return Err(invalid(format!(
            "this is broker {id}; send SSL config changes for broker {target} to that broker"
        )));
    }
    let (tls, image) = (node.tls.clone(), node.image());
    let mut configs = match update.mode {
        UpdateMode::Incremental => tls.dynamic_keys(&image),
        UpdateMode::Replace => DynamicKeys::new(),
    };
    for op in ops {
        match &op.change {
            ConfigChange::Set(value) => configs.insert(op.key.clone(), value.clone()),
            ConfigChange::Delete => configs.remove(&op.key),
            ConfigChange::Append(_) | ConfigChange::Subtract(_) => {
                let message = "the SSL configs of a listener support only SET and DELETE";
                return Err(invalid(message.to_owned()));
            }
        };
    }
    let checked = tokio::task::spawn_blocking(move || tls.check_change(&image, &configs)).await;
    checked
        .unwrap_or_else(|error| Err(error.to_string()))
        .map_err(invalid)
}

/// Loads the credentials that a mirror would have after the update. This only reports a mistake
/// early: each broker loads them again when it connects to the source.
async fn check_mirror_security(node: &Node, update: &ConfigUpdate) -> Result<(), ApiError> {
    let Some(mirror) = &node.mirror else {
        return Ok(());
    };
    let apply = |config: &mut MirrorConfig| {
        if update.mode == UpdateMode::Replace {
            *config = MirrorConfig::default();
        }
        for op in &update.ops {
            match &op.change {
                ConfigChange::Set(value) => config.set(&op.key, value),
                ConfigChange::Delete => config.remove(&op.key),
                ConfigChange::Append(_) | ConfigChange::Subtract(_) => {}
            }
        }
    };
    let checked = mirror.service.check_security(&update.resource.name, apply);
    checked
        .await
        .map_err(|error| ApiError::new(ErrorCode::INVALID_CONFIG, error.to_string()))
}

/// A config that the mirror syncs from the source may be changed, but the change will not last.
fn warn_if_synced(node: &Node, update: &ConfigUpdate) {
    let (image, topic) = (node.image(), &update.resource.name);
    let Some(membership) = image.membership(topic).filter(|it| it.is_read_only()) else {
        return;
    };
    let synced = tarn_mirror::synced_keys(&image, &membership.mirror, topic);
    let keys = update.ops.iter().map(|op| &op.key);
    for key in keys.filter(|key| synced.iter().any(|synced| synced == key.as_str())) {
        tracing::warn!(
            %topic, %key, mirror = %membership.mirror,
            "this config is synced from the source; the mirror will overwrite the change"
        );
    }
}
