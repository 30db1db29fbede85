//! Which client quotas of a source are stored here, and which are taken back
//! (docs/kafka-differences.md). Pure. Not here: asking the source (`refresh/quotas.rs`).
//!
//! A hidden key of the mirror marks each quota as its copy, so that a mirror removes only those and
//! two mirrors do not overwrite each other for ever. No mirror changes a local quota.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::quota::{
    ENTITY_NAME_BYTES_MAX, QuotaOrigin, QuotaType, quota_name, quota_record,
};
use tarn_metadata::{Image, QuotaKey, Record};
use tarn_wire::Str;

use super::definition::{config_record, hidden_keys};

const MARK_PREFIX: &str = ".quota.";

/// One step toward the quotas of the source.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum QuotaChange {
    /// Sets or removes a copy, with its mark.
    Copy(QuotaKey, Option<f64>),
    /// Removes the mark of the named quota, which an operator has set or deleted.
    Unmark(String),
}

/// What makes the quotas here those of the source.
#[derive(Default)]
pub(crate) struct QuotaPlan {
    pub changes: Vec<QuotaChange>,
    /// Quotas that are not copied, each with the reason.
    pub skipped: Vec<(String, String)>,
    /// Quotas of the source that have a different local value.
    pub overridden: Vec<String>,
}

/// Whether the mirror has marked any quota as its copy.
pub(crate) fn has_copies(image: &Image, mirror: &str) -> bool {
    hidden_keys(image, mirror, MARK_PREFIX).next().is_some()
}

/// Compares the copies of a mirror with the quotas that it should have copied.
pub(crate) fn plan(image: &Image, mirror: &str, wanted: &BTreeMap<QuotaKey, f64>) -> QuotaPlan {
    let mut plan = QuotaPlan::default();
    let marks = hidden_keys(image, mirror, MARK_PREFIX);
    let mut stale: BTreeSet<&str> = marks.map(|(name, _)| name).collect();
    for quota in image.quotas().keys().filter(|it| !is_local(image, it)) {
        if stale.remove(quota_name(quota).as_str()) && !wanted.contains_key(quota) {
            plan.changes.push(QuotaChange::Copy(quota.clone(), None));
        }
    }
    // Before the new copies, which may set the same marks again.
    let unmarks = stale.into_iter().map(|it| QuotaChange::Unmark(it.into()));
    plan.changes.extend(unmarks);
    for (quota, value) in wanted {
        let mut skip = |why: &str| {
            plan.skipped
                .push((quota_name(quota), format!("not copied: {why}")))
        };
        if let Err(why) = check(quota, *value) {
            skip(why);
            continue;
        }
        let stored = image.quotas().get(quota);
        if is_local(image, quota) {
            if stored != Some(value) {
                plan.overridden.push(quota_name(quota));
            }
            continue;
        }
        match (stored.and(owner(image, quota)), stored == Some(value)) {
            (Some(_), true) => {}
            (Some(other), false) if *other != *mirror => {
                skip(&format!("mirror {other} has copied a different value"));
            }
            _ => plan
                .changes
                .push(QuotaChange::Copy(quota.clone(), Some(*value))),
        }
    }
    plan
}

/// The records of changes that were planned on an earlier image.
pub(crate) fn records(image: &Image, mirror: &str, changes: &[QuotaChange]) -> Vec<Record> {
    // A mark would bring a deleted mirror back.
    if image.mirror(mirror).is_none() {
        return Vec::new();
    }
    let mut records = Vec::new();
    for change in changes {
        match change {
            QuotaChange::Copy(quota, _) if is_local(image, quota) => {}
            QuotaChange::Copy(quota, value) => records.extend([
                quota_record(quota, *value, QuotaOrigin::Copied),
                config_record(mirror, &mark(&quota_name(quota)), value.map(|_| "copied")),
            ]),
            QuotaChange::Unmark(name) => records.push(config_record(mirror, &mark(name), None)),
        }
    }
    records
}

fn is_local(image: &Image, quota: &QuotaKey) -> bool {
    image.quota_origin(quota) == QuotaOrigin::Local
}

fn check(quota: &QuotaKey, value: f64) -> Result<(), &'static str> {
    let mut names = quota.0.iter().flat_map(|(_, name)| name);
    if QuotaType::of_entity(&quota.0).is_empty() {
        Err("this broker does not support its entity type")
    } else if QuotaType::of(quota).is_none() {
        Err("this broker does not support its quota key")
    } else if names.any(|it| it.len() > ENTITY_NAME_BYTES_MAX) {
        Err("an entity name is longer than 1024 bytes")
    } else if !value.is_finite() || value < 0.0 {
        Err("its value is not a non-negative number")
    } else {
        Ok(())
    }
}

fn mark(name: &str) -> String {
    format!("{MARK_PREFIX}{name}")
}

/// The mirror whose copy a quota is.
fn owner<'a>(image: &'a Image, quota: &QuotaKey) -> Option<&'a Str> {
    let mark = mark(&quota_name(quota));
    let marked = image
        .mirrors()
        .find(|(_, keys)| keys.contains_key(mark.as_str()));
    marked.map(|(mirror, _)| mirror)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(kind: &str, name: &str) -> QuotaKey {
        let entity = vec![(kind.into(), Some(name.into()))];
        (entity, QuotaType::Produce.key().into())
    }

    fn apply(image: &Image, records: &[Record]) -> Image {
        image.apply(records, image.offset() + 10, 1).unwrap().0
    }

    #[test]
    fn a_bad_quota_spoils_itself_only() {
        let wanted = BTreeMap::from([
            (quota("user", "a"), 1.0),
            (quota("user", "b"), f64::NAN),
            (quota("user", &"c".repeat(ENTITY_NAME_BYTES_MAX + 1)), 1.0),
            (quota("ip", "d"), 1.0),
            (quota("tenant", "e"), 1.0),
        ]);
        let plan = plan(&Image::default(), "m", &wanted);
        assert_eq!((plan.changes.len(), plan.skipped.len()), (1, 4));
    }

    #[test]
    fn a_local_quota_survives_the_sync_and_deleting_it_restores_the_copy() {
        let alice = quota("user", "alice");
        let source = |value| BTreeMap::from([(alice.clone(), value)]);
        let sync = |image: &Image, wanted: &BTreeMap<QuotaKey, f64>| {
            let changes = plan(image, "m", wanted).changes;
            apply(image, &records(image, "m", &changes))
        };
        let local = |value| [quota_record(&alice, value, QuotaOrigin::Local)];
        let mirror = config_record("m", "bootstrap.servers", Some("source:9092"));
        let copied = sync(&apply(&Image::default(), &[mirror]), &source(1.0));
        assert!(has_copies(&copied, "m"));

        // The operator's change lands between a plan and its decision.
        let planned = plan(&copied, "m", &source(2.0)).changes;
        let set = apply(&copied, &local(Some(9.0)));
        assert_eq!((planned.len(), records(&set, "m", &planned).len()), (1, 0));
        assert_eq!(plan(&set, "m", &source(2.0)).overridden.len(), 1);
        for wanted in [source(2.0), BTreeMap::new()] {
            let synced = sync(&set, &wanted);
            assert_eq!(*synced.quotas(), source(9.0));
            assert!(!has_copies(&synced, "m"));
        }

        let restored = sync(&apply(&set, &local(None)), &source(2.0));
        assert_eq!(*restored.quotas(), source(2.0));
        assert!(has_copies(&restored, "m") && !is_local(&restored, &alice));
    }
}
