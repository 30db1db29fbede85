//! AlterClientQuotas: one decision, with one result for each distinct entity.

use std::collections::BTreeMap;

use tarn_metadata::{Image, Record};
use tarn_wire::messages::alter_client_quotas_request::OpData;
use tarn_wire::messages::alter_client_quotas_response::{EntityData, EntryData};
use tarn_wire::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use tarn_wire::{ErrorCode, Str};

use crate::error::code_and_text;
use crate::plan::plan_quotas;
use crate::{ApiError, Controller};

/// Quota values that one request may change; Kafka has this bound for the records of any request.
const QUOTA_CHANGES_MAX: usize = 10_000;

/// Types and names, sorted.
type Entity = Vec<(Str, Option<Str>)>;
/// The changes of each entity, once for every time that the request names it.
type Changes = BTreeMap<Entity, Vec<Vec<OpData>>>;
type Outcomes = Vec<Result<(), ApiError>>;

impl Controller {
    /// AlterClientQuotas (49). An invalid entity does not affect the others.
    pub async fn alter_client_quotas(
        &self,
        request: AlterClientQuotasRequest,
    ) -> AlterClientQuotasResponse {
        let mut changes = Changes::new();
        for entry in request.entries {
            let parts = entry.entity.into_iter();
            let mut entity = Vec::from_iter(parts.map(|it| (it.entity_type, it.entity_name)));
            entity.sort();
            changes.entry(entity).or_default().push(entry.ops);
        }
        let entities = Vec::from_iter(changes.keys().cloned());
        let validate_only = request.validate_only;
        let altered = self.submit("alter client quotas", move |image, _| {
            let (records, outcomes) = alter(image, &changes)?;
            Ok::<_, ApiError>((if validate_only { Vec::new() } else { records }, outcomes))
        });
        let outcomes = altered
            .await
            .unwrap_or_else(|error| vec![Err(error); entities.len()]);
        AlterClientQuotasResponse {
            entries: std::iter::zip(entities, outcomes).map(result).collect(),
            ..AlterClientQuotasResponse::default()
        }
    }
}

fn alter(image: &Image, changes: &Changes) -> Result<(Vec<Record>, Outcomes), ApiError> {
    if changes.values().flatten().map(Vec::len).sum::<usize>() > QUOTA_CHANGES_MAX {
        let text = format!(
            "a request can change at most {QUOTA_CHANGES_MAX} quota values; split it into several \
             requests"
        );
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, text));
    }
    let (mut records, mut outcomes) = (Vec::new(), Vec::new());
    for (entity, entries) in changes {
        let planned = match &entries[..] {
            [ops] => plan_quotas(image, entity, ops),
            _ => Err(ApiError::new(
                ErrorCode::INVALID_REQUEST,
                "the entity appears more than once in the request",
            )),
        };
        outcomes.push(planned.map(|planned| records.extend(planned)));
    }
    Ok((records, outcomes))
}

fn result((entity, outcome): (Entity, Result<(), ApiError>)) -> EntryData {
    let part = |(entity_type, entity_name)| EntityData {
        entity_type,
        entity_name,
        ..EntityData::default()
    };
    let (error_code, error_message) = code_and_text(outcome);
    EntryData {
        error_code,
        error_message,
        entity: entity.into_iter().map(part).collect(),
        ..EntryData::default()
    }
}
