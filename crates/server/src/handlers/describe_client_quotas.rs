//! DescribeClientQuotas (48, KIP-546): the stored quotas that match a filter, whether they were
//! set on this cluster or copied by a mirror.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_metadata::quota::{CLIENT_ID, IP, USER};
use tarn_wire::messages::describe_client_quotas_request::ComponentData;
use tarn_wire::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use tarn_wire::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::node::Node;

/// What a quota can be for.
const QUOTA_ENTITIES: [&str; 3] = [USER, CLIENT_ID, IP];
/// Match types of quota components.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;
/// Encoded size of a quota value, or of a part of an entity without its name.
const ELEMENT_BYTES: usize = 32;

pub(crate) async fn handle(
    node: &Arc<Node>,
    call: &Call,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err((code, text)) = check_components(&request.components) {
        return DescribeClientQuotasResponse {
            error_code: code.0,
            error_message: Some(Str::from(text)),
            entries: None,
            ..Default::default()
        };
    }
    let image = node.image();
    let mut found: BTreeMap<_, Vec<ValueData>> = BTreeMap::new();
    for ((entity, key), &value) in image.quotas() {
        if matches(&request, entity) {
            let value = ValueData {
                key: key.clone(),
                value,
                ..Default::default()
            };
            found.entry(entity).or_default().push(value);
        }
    }
    let part = |(entity_type, entity_name)| EntityData {
        entity_type,
        entity_name,
        ..Default::default()
    };
    let bytes = found.iter().map(|(entity, values)| {
        let names = entity.iter().filter_map(|(_, name)| name.as_ref());
        names.map(|name| name.len()).sum::<usize>() + (entity.len() + values.len()) * ELEMENT_BYTES
    });
    if let Err(code) = call.reserve_encoded(bytes.sum()) {
        return DescribeClientQuotasResponse {
            error_code: code.0,
            entries: None,
            ..Default::default()
        };
    }
    let entries = found.into_iter().map(|(entity, values)| EntryData {
        entity: entity.iter().cloned().map(part).collect(),
        values,
        ..Default::default()
    });
    DescribeClientQuotasResponse {
        entries: Some(entries.collect()),
        ..Default::default()
    }
}

/// Whether the entity has each component of the filter, and for a strict filter no other.
fn matches(filter: &DescribeClientQuotasRequest, entity: &[(Str, Option<Str>)]) -> bool {
    let has = |wanted: &ComponentData| {
        let part = entity.iter().find(|(kind, _)| *kind == wanted.entity_type);
        part.is_some_and(|(_, name)| wanted.match_type == MATCH_ANY || *name == wanted.match_)
    };
    filter.components.iter().all(has) && (!filter.strict || entity.len() == filter.components.len())
}

/// What Kafka refuses in a filter.
fn check_components(components: &[ComponentData]) -> Result<(), (ErrorCode, String)> {
    let invalid = |text: String| Err((ErrorCode::INVALID_REQUEST, text));
    let mut seen = BTreeMap::new();
    for component in components {
        let entity = component.entity_type.as_str();
        if entity.is_empty() {
            return invalid("an entity type must not be empty".to_owned());
        }
        if !QUOTA_ENTITIES.contains(&entity) {
            let text = format!("unknown entity type {entity}");
            return Err((ErrorCode::UNSUPPORTED_VERSION, text));
        }
        match (component.match_type, &component.match_) {
            (MATCH_EXACT, None) => {
                return invalid(format!("an exact match of {entity} needs a value"));
            }
            (MATCH_DEFAULT | MATCH_ANY, Some(_)) => {
                return invalid(format!(
                    "a match value for {entity} is only allowed with an exact match"
                ));
            }
            (MATCH_EXACT | MATCH_DEFAULT | MATCH_ANY, _) => {}
            (other, _) => return invalid(format!("unknown match type {other}")),
        }
        if seen.insert(entity, ()).is_some() {
            return invalid(format!("duplicate entity type {entity} in the filter"));
        }
    }
    if seen.contains_key(IP) && seen.len() > 1 {
        return invalid("ip cannot be combined with user or client-id".to_owned());
    }
    Ok(())
}
