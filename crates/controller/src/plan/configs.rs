//! Validates config changes and turns them into records.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::config::{self, ConfigDef, ConfigType, split_list, topic as topic_keys};
use tarn_metadata::group_config::{GROUP_CONFIGS, GroupDefaults};
use tarn_metadata::{ConfigResource, Image, Record, ResourceType};
use tarn_types::NodeId;
use tarn_wire::messages::ConfigRecord;
use tarn_wire::{ErrorCode, Str};

use super::internal_topics::{CLEANUP_POLICY, check_cleanup_policy};
use super::{ConfigChange, ConfigOp, Ctx};
use crate::ApiError;

/// Records for these changes of one resource, all or none. A change that changes nothing writes
/// nothing.
pub fn plan_alter(
    image: &Image,
    ctx: &Ctx,
    resource: &ConfigResource,
    ops: &[ConfigOp],
) -> Result<Vec<Record>, ApiError> {
    let mut seen = BTreeSet::new();
    if let Some(twice) = ops.iter().find(|op| !seen.insert(&op.key)) {
        return Err(ApiError::new(
            ErrorCode::INVALID_REQUEST,
            format!("duplicate config {} in the request", twice.key),
        ));
    }
    check_resource(image, ctx, resource)?;
    let rewritten = match ctx
        .rules
        .alter_hooks
        .iter()
        .find(|(kind, _)| *kind == resource.kind)
    {
        Some((_, hook)) => Some(hook(image, resource, ops)?),
        None => None,
    };
    let empty = BTreeMap::new();
    let present = image
        .configs(resource)
        .map_or(&empty, |configs| configs.as_ref());
    let mut records = Vec::new();
    for op in rewritten.as_deref().unwrap_or(ops) {
        let value = new_value(ctx, resource, present, op)?;
        if resource.kind == ResourceType::TOPIC && op.key == CLEANUP_POLICY {
            check_cleanup_policy(&resource.name, value.as_deref())?;
        }
        if present.get(&op.key) != value.as_ref() {
            records.push(record(resource, &op.key, value));
        }
    }
    if resource.kind == ResourceType::GROUP {
        check_group(ctx, present, ops)?;
    }
    Ok(records)
}

/// Checks the configs that a group has after the changes. Deleting is always possible, even if
/// the broker's limits no longer allow a value that remains.
fn check_group(ctx: &Ctx, present: &BTreeMap<Str, Str>, ops: &[ConfigOp]) -> Result<(), ApiError> {
    let defaults = GroupDefaults::new(NodeId(-1), |name| {
        ctx.rules.broker_values.get(name).map(String::as_str)
    });
    let mut configs = present.clone();
    for op in ops {
        match &op.change {
            ConfigChange::Delete => configs.remove(&op.key),
            ConfigChange::Set(value)
            | ConfigChange::Append(value)
            | ConfigChange::Subtract(value) => configs.insert(op.key.clone(), value.clone()),
        };
    }
    let only_deletes = ops.iter().all(|op| op.change == ConfigChange::Delete);
    if only_deletes && defaults.validate(present).is_err() {
        return Ok(());
    }
    Ok(defaults.validate(&configs)?)
}

/// The refusal of a topic key that nobody may set, or that does not exist; `Ok` with its definition
/// otherwise.
pub fn topic_config_refusal(key: &str) -> Result<&'static ConfigDef, ApiError> {
    if key == topic_keys::MIRROR_NAME {
        return Err(ApiError::new(
            ErrorCode::INVALID_REQUEST,
            topic_keys::MIRROR_NAME_REFUSAL,
        ));
    }
    topic_keys::find(key).ok_or_else(|| {
        ApiError::new(
            ErrorCode::INVALID_CONFIG,
            format!("unknown topic configuration: {key}"),
        )
    })
}

fn check_resource(image: &Image, ctx: &Ctx, resource: &ConfigResource) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    match resource.kind {
        // Whether the topic exists is the caller's question: a new topic's values are planned
        // before it does.
        ResourceType::TOPIC => Ok(()),
        ResourceType::BROKER if resource.name.is_empty() => Ok(()),
        ResourceType::BROKER => match resource.name.parse::<i32>() {
            Ok(id) if image.broker(NodeId(id)).is_some() => Ok(()),
            _ => invalid(format!("broker {} is not registered", resource.name)),
        },
        ResourceType::GROUP if resource.name.is_empty() => {
            invalid("the name of a group must not be empty".to_owned())
        }
        ResourceType::GROUP => Ok(()),
        kind if ctx
            .rules
            .alter_hooks
            .iter()
            .any(|(hooked, _)| *hooked == kind) =>
        {
            Ok(())
        }
        kind => invalid(format!(
            "configs of resource type {} cannot be altered with this request",
            kind.0
        )),
    }
}

fn definition(
    ctx: &Ctx,
    resource: &ConfigResource,
    key: &str,
) -> Result<Option<&'static ConfigDef>, ApiError> {
    match resource.kind {
        ResourceType::TOPIC => topic_config_refusal(key).map(Some),
        ResourceType::BROKER => match config::find(ctx.rules.broker_configs, base_key(key)) {
            None => Err(ApiError::new(
                ErrorCode::INVALID_CONFIG,
                format!("unknown broker configuration: {key}"),
            )),
            Some(def) if !def.dynamic => {
                let message = format!(
                    "config {key} cannot be updated dynamically; set it in the properties file and \
                     restart the broker"
                );
                Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
            }
            Some(def) => check_scope(resource, key).map(|()| Some(def)),
        },
        // `check_group` rejects an unknown config.
        ResourceType::GROUP => Ok(config::find(GROUP_CONFIGS, key)),
        _ => Ok(None),
    }
}

/// The `KEY` of `listener.name.NAME.KEY`; any other key as it is.
fn base_key(key: &str) -> &str {
    let own = key
        .strip_prefix("listener.name.")
        .and_then(|rest| rest.split_once('.'));
    own.map_or(key, |(_, base)| base)
}

/// Keys of TLS change for one listener of one broker, limits on connections also for a listener,
/// `standby.mode` only for a listener, and no other key does.
fn check_scope(resource: &ConfigResource, key: &str) -> Result<(), ApiError> {
    let base = base_key(key);
    let (is_tls, is_of_listener) = (base.starts_with("ssl."), base != key);
    let is_limit = matches!(base, "max.connections" | "max.connection.creation.rate");
    let is_standby = base == "standby.mode";
    let message = if is_tls && (!is_of_listener || resource.name.is_empty()) {
        format!(
            "{base} can only be updated per listener and per broker; set listener.name.NAME.{base} \
             on one broker"
        )
    } else if is_standby && !is_of_listener {
        format!("{base} can only be updated per listener; set listener.name.NAME.{base}")
    } else if is_of_listener && !is_tls && !is_limit && !is_standby {
        format!("config {base} cannot be updated per listener")
    } else if key.contains(char::is_uppercase) {
        format!("the listener name in the prefix of {base} must be in lower case")
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}

fn new_value(
    ctx: &Ctx,
    resource: &ConfigResource,
    present: &BTreeMap<Str, Str>,
    op: &ConfigOp,
) -> Result<Option<Str>, ApiError> {
    if op.change == ConfigChange::Delete
        && resource.kind == ResourceType::BROKER
        && (present.contains_key(&op.key)
            || config::find(ctx.rules.broker_configs, base_key(&op.key)).is_some())
    {
        // Kafka's tools clear what they may have set, and another release may have stored a
        // config that cannot be set in this one.
        return Ok(None);
    }
    let def = definition(ctx, resource, &op.key)?;
    let is_one_broker = resource.kind == ResourceType::BROKER && !resource.name.is_empty();
    if is_one_broker && *op.key == *"min.insync.replicas" && op.change != ConfigChange::Delete {
        let message = "min.insync.replicas cannot be set for a single broker: set it for the \
                       topic, or as the cluster default";
        return Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
    }
    let value = match &op.change {
        ConfigChange::Delete => return Ok(None),
        ConfigChange::Set(value) => value.clone(),
        ConfigChange::Append(elements) => edit_list(ctx, def, present, &op.key, |list| {
            let known = BTreeSet::from_iter(list.iter());
            let fresh: Vec<String> = split_list(elements)
                .into_iter()
                .filter(|element| !known.contains(element))
                .collect();
            list.extend(fresh);
        })?,
        ConfigChange::Subtract(elements) => {
            let gone = BTreeSet::from_iter(split_list(elements));
            edit_list(ctx, def, present, &op.key, |list| {
                list.retain(|element| !gone.contains(element))
            })?
        }
    };
    if let Some(def) = def {
        def.parse(&value)?;
    }
    Ok(Some(value))
}

fn edit_list(
    ctx: &Ctx,
    def: Option<&ConfigDef>,
    present: &BTreeMap<Str, Str>,
    key: &Str,
    edit: impl FnOnce(&mut Vec<String>),
) -> Result<Str, ApiError> {
    if def.is_some_and(|def| def.kind != ConfigType::List) {
        return Err(ApiError::new(
            ErrorCode::INVALID_CONFIG,
            format!("config {key} is not a list, so it supports only SET and DELETE"),
        ));
    }
    let default = def.and_then(|def| {
        let from_broker = def.synonyms.iter().find_map(|synonym| {
            ctx.rules
                .broker_values
                .get(synonym.name)
                .map(|value| synonym.to_topic_value(value))
        });
        from_broker.or_else(|| def.default.map(str::to_owned))
    });
    let now = present
        .get(key)
        .map(|value| value.as_str().to_owned())
        .or(default)
        .unwrap_or_default();
    let mut list = split_list(&now);
    edit(&mut list);
    Ok(Str::from(list.join(",")))
}

fn record(resource: &ConfigResource, key: &Str, value: Option<Str>) -> Record {
    ConfigRecord {
        resource_type: resource.kind.0,
        resource_name: resource.name.clone(),
        name: key.clone(),
        value,
        ..ConfigRecord::default()
    }
    .into()
}
