//! Which client quotas of a source are stored here, and which are taken back (docs/mirroring.md).
//! Pure. Not here: asking the source (`refresh/quotas.rs`).
//!
//! A hidden key of the mirror marks each quota as its copy, so that a mirror removes only those and
//! two mirrors do not overwrite each other for ever.

use std::collections::BTreeMap;

use tarn_metadata::{Image, QuotaKey, Record};
use tarn_wire::Str;
use tarn_wire::messages::ClientQuotaRecord;
use tarn_wire::messages::client_quota_record::EntityData;

use super::definition::config_record;

/// Longest name of a user, a client or an address, in bytes.
const NAME_LEN_MAX: usize = 1024;
/// The quotas of users and clients.
const CLIENT_KEYS: &[&str] = &[
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
];

/// What makes the quotas here those of the source.
#[derive(Default)]
pub(crate) struct QuotaPlan {
    /// Each change with its mark.
    pub changes: Vec<[Record; 2]>,
    /// Quotas that are not copied, each with the reason.
    pub skipped: Vec<(String, String)>,
}

/// Compares the copies of a mirror with the quotas that it should have copied.
pub(crate) fn plan(image: &Image, mirror: &str, wanted: &BTreeMap<QuotaKey, f64>) -> QuotaPlan {
    let mut plan = QuotaPlan::default();
    for (quota, value) in wanted {
        let mut skip = |why: &str| {
            plan.skipped
                .push((name(quota), format!("not copied: {why}")))
        };
        if let Err(why) = check(quota, *value) {
            skip(why);
            continue;
        }
        match (
            owner(image, quota),
            image.quotas().get(quota) == Some(value),
        ) {
            (Some(_), true) => {}
            (Some(other), false) if *other != *mirror => {
                skip(&format!("mirror {other} has copied a different value"));
            }
            _ => plan.changes.push(change(mirror, quota, Some(*value))),
        }
    }
    let gone = image
        .quotas()
        .keys()
        .filter(|quota| !wanted.contains_key(quota));
    let ours = gone.filter(|quota| owner(image, quota).is_some_and(|it| *it == *mirror));
    plan.changes
        .extend(ours.map(|quota| change(mirror, quota, None)));
    plan
}

fn check((entity, key): &QuotaKey, value: f64) -> Result<(), &'static str> {
    let types: Vec<&str> = entity.iter().map(|(kind, _)| kind.as_str()).collect();
    let keys = match types[..] {
        ["user" | "client-id"] | ["client-id", "user"] => CLIENT_KEYS,
        ["ip"] => &["connection_creation_rate"],
        _ => return Err("this broker does not support its entity type"),
    };
    if !keys.contains(&key.as_str()) {
        Err("this broker does not support its quota key")
    } else if entity
        .iter()
        .flat_map(|(_, name)| name)
        .any(|it| it.len() > NAME_LEN_MAX)
    {
        Err("an entity name is longer than 1024 bytes")
    } else if !value.is_finite() || value < 0.0 {
        Err("its value is not a non-negative number")
    } else {
        Ok(())
    }
}

/// Such as `client-id=<default> user="alice" producer_byte_rate`; each valid quota has its own.
fn name((entity, key): &QuotaKey) -> String {
    let part = |(kind, name): &(Str, Option<Str>)| match name {
        Some(name) => format!("{kind}=\"{}\" ", name.escape_default()),
        None => format!("{kind}=<default> "),
    };
    entity.iter().map(part).collect::<String>() + key.as_str()
}

fn mark(quota: &QuotaKey) -> String {
    format!(".quota.{}", name(quota))
}

/// The mirror whose copy a quota is.
fn owner<'a>(image: &'a Image, quota: &QuotaKey) -> Option<&'a Str> {
    let mark = mark(quota);
    let marked = image
        .mirrors()
        .find(|(_, keys)| keys.contains_key(mark.as_str()));
    marked.map(|(mirror, _)| mirror)
}

fn change(mirror: &str, quota: &QuotaKey, value: Option<f64>) -> [Record; 2] {
    let part = |(entity_type, entity_name)| EntityData {
        entity_type,
        entity_name,
        ..Default::default()
    };
    let record = ClientQuotaRecord {
        entity: quota.0.iter().cloned().map(part).collect(),
        key: quota.1.clone(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
        ..Default::default()
    };
    [
        Record::ClientQuota(record),
        config_record(mirror, &mark(quota), value.map(|_| "copied")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_quota_spoils_itself_only() {
        let quota = |kind: &str, name: &str, key: &str, value: f64| {
            ((vec![(kind.into(), Some(name.into()))], key.into()), value)
        };
        let wanted = BTreeMap::from([
            quota("user", "a", CLIENT_KEYS[0], 1.0),
            quota("user", "b", CLIENT_KEYS[0], f64::NAN),
            quota("user", &"c".repeat(NAME_LEN_MAX + 1), CLIENT_KEYS[0], 1.0),
            quota("ip", "d", CLIENT_KEYS[0], 1.0),
            quota("tenant", "e", CLIENT_KEYS[0], 1.0),
        ]);
        let plan = plan(&Image::default(), "m", &wanted);
        assert_eq!((plan.changes.len(), plan.skipped.len()), (1, 4));
    }
}
