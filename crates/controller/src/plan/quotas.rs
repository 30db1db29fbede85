//! Validates changes of client quotas and turns them into records.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tarn_metadata::quota::{ENTITY_NAME_BYTES_MAX, IP, QuotaOrigin, QuotaType, quota_record};
use tarn_metadata::{Image, Record};
use tarn_wire::messages::alter_client_quotas_request::OpData;
use tarn_wire::{ErrorCode, Str};

use crate::ApiError;

/// Kafka accepts a value as an integer if it exceeds one by at most this much.
const FRACTION_MAX: f64 = 1e-6;

/// The records for the changes of one entity, whose parts are sorted: all or none. Setting a copied
/// quota makes it local, even with the same value.
pub(crate) fn plan_quotas(
    image: &Image,
    entity: &[(Str, Option<Str>)],
    ops: &[OpData],
) -> Result<Vec<Record>, ApiError> {
    let quota = |op: &OpData| (entity.to_vec(), op.key.clone());
    // A mirror may have copied an entity that cannot be set here, such as a host name.
    let removes_stored = |op: &OpData| op.remove && image.quotas().contains_key(&quota(op));
    if QuotaType::of_entity(entity).is_empty() {
        return Err(invalid(
            "a quota entity must be a user, a client-id, a user with a client-id, or an ip",
        ));
    }
    if ops.is_empty() || !ops.iter().all(removes_stored) {
        entity.iter().try_for_each(check_name)?;
    }
    let (mut records, mut seen) = (Vec::new(), BTreeSet::new());
    for op in ops {
        if !seen.insert(&op.key) {
            return Err(invalid("a quota key appears twice for this entity"));
        }
        let quota = quota(op);
        let value = (!op.remove).then_some(op.value);
        if let Some(value) = value {
            let kind = QuotaType::of(&quota).ok_or_else(|| unknown_key(entity))?;
            check_value(kind, value)?;
        }
        let adopts = value.is_some() && image.quota_origin(&quota) == QuotaOrigin::Copied;
        if adopts || image.quotas().get(&quota).copied() != value {
            records.push(quota_record(&quota, value, QuotaOrigin::Local));
        }
    }
    Ok(records)
}

fn check_name((kind, name): &(Str, Option<Str>)) -> Result<(), ApiError> {
    match name {
        Some(name) if !(1..=ENTITY_NAME_BYTES_MAX).contains(&name.len()) => Err(invalid(format!(
            "the name of a {kind} must be 1 to {ENTITY_NAME_BYTES_MAX} bytes long"
        ))),
        Some(name) if *kind == IP && name.parse::<IpAddr>().is_err() => Err(invalid(format!(
            "{name} is not an IP address; host names are not resolved"
        ))),
        _ => Ok(()),
    }
}

fn check_value(kind: QuotaType, value: f64) -> Result<(), ApiError> {
    let key = kind.key();
    if !value.is_finite() || value <= 0.0 {
        return Err(invalid(format!("{key} must be a number greater than 0")));
    }
    let max = match kind {
        QuotaType::Produce | QuotaType::Fetch => i64::MAX,
        QuotaType::Connection => i32::MAX.into(),
        QuotaType::Request | QuotaType::Mutation => return Ok(()),
    };
    if value > max as f64 || value.fract() > FRACTION_MAX {
        return Err(invalid(format!("{key} must be an integer up to {max}")));
    }
    Ok(())
}

fn unknown_key(entity: &[(Str, Option<Str>)]) -> ApiError {
    let keys = Vec::from_iter(QuotaType::of_entity(entity).iter().map(|kind| kind.key()));
    let keys = keys.join(", ");
    invalid(format!("unknown quota key; this entity can have {keys}"))
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(key: &str, value: Option<f64>) -> OpData {
        OpData {
            key: key.into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
            ..OpData::default()
        }
    }

    #[test]
    fn setting_a_copy_makes_it_local_and_repeating_that_writes_nothing() {
        let entity = vec![("user".into(), None)];
        let quota = (entity.clone(), Str::from("producer_byte_rate"));
        let copy = quota_record(&quota, Some(5.0), QuotaOrigin::Copied);
        let (copied, _) = Image::default().apply(&[copy], 1, 1).unwrap();
        let set = [op(&quota.1, Some(5.0))];
        let records = plan_quotas(&copied, &entity, &set).unwrap();
        let (adopted, _) = copied.apply(&records, 2, 1).unwrap();
        assert_eq!(adopted.quota_origin(&quota), QuotaOrigin::Local);
        assert!(plan_quotas(&adopted, &entity, &set).unwrap().is_empty());
    }

    #[test]
    fn a_copied_host_name_can_be_removed_but_not_set() {
        let entity = vec![("ip".into(), Some("localhost".into()))];
        let quota = (entity.clone(), Str::from("connection_creation_rate"));
        let copy = quota_record(&quota, Some(5.0), QuotaOrigin::Copied);
        let (image, _) = Image::default().apply(&[copy], 1, 1).unwrap();
        let plan = |value| plan_quotas(&image, &entity, &[op(&quota.1, value)]);
        assert_eq!(plan(None).unwrap().len(), 1);
        assert!(plan(Some(1.0)).is_err());
    }

    #[test]
    fn values_that_are_not_numbers_and_long_names_are_rejected() {
        let plan = |name: &str, value| {
            let entity = [("user".into(), Some(name.into()))];
            let ops = [op("request_percentage", Some(value))];
            plan_quotas(&Image::default(), &entity, &ops)
        };
        assert!(plan("a", f64::NAN).is_err() && plan("a", f64::INFINITY).is_err());
        assert!(plan(&"a".repeat(ENTITY_NAME_BYTES_MAX), 0.5).is_ok());
        assert!(plan(&"a".repeat(ENTITY_NAME_BYTES_MAX + 1), 0.5).is_err());
    }
}
