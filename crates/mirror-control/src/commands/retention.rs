//! Keeps every record of a topic whose configs cannot be read at the source.
//!
//! Local defaults would otherwise delete, right after a failover, what the source retains. The
//! unlimited retention is set as carried topic configs, and a hidden key of the mirror marks the
//! topic, so both outlast a restart and a dead source.

use tarn_metadata::{Image, Record};
use tarn_mirror_model::config::MirrorConfig;
use tarn_wire::Str;

use super::carried::{Values, carried_configs};
use super::definition::{config_record, synced_keys};

const MARK_PREFIX: &str = ".retention.unknown.";
const POLICY: &str = "cleanup.policy";
const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// The configs under which nothing is deleted. Empty if the operator has chosen local retention by
/// excluding `retention.ms`.
pub(crate) fn unlimited(is_excluded: impl Fn(&str) -> bool) -> Vec<(Str, Str)> {
    let [time, size] = LIMITS;
    [(time, "-1"), (size, "-1"), (POLICY, "delete")]
        .into_iter()
        .filter(|(key, _)| !is_excluded(time) && !is_excluded(key))
        .map(|(key, value)| (Str::from(key), Str::from(value)))
        .collect()
}

/// Whether the mirror does not know the topic's retention at the source.
pub fn is_unknown(image: &Image, mirror: &str, topic: &str) -> bool {
    let key = format!("{MARK_PREFIX}{topic}");
    let stored = image.mirror(mirror);
    stored.is_some_and(|keys| keys.get(key.as_str()).is_some())
}

/// Whether [`is_unknown`] holds for any topic of any mirror.
pub fn is_any_unknown(image: &Image) -> bool {
    let mut keys = image.mirrors().flat_map(|(_, configs)| configs.keys());
    keys.any(|key| key.starts_with(MARK_PREFIX))
}

/// Sets or clears the mark, if that changes it.
pub(super) fn mark(image: &Image, mirror: &str, topic: &str, unknown: bool) -> Option<Record> {
    let key = format!("{MARK_PREFIX}{topic}");
    (unknown != is_unknown(image, mirror, topic))
        .then(|| config_record(mirror, &key, unknown.then_some("true")))
}

/// The synced and the carried configs as last known, with the retention replaced by `unlimited`.
pub(super) fn over_last_known(
    image: &Image,
    mirror: &str,
    topic: &str,
    unlimited: &[(Str, Str)],
) -> [Vec<(Str, Str)>; 2] {
    let local = |key: &str| image.topic_configs(topic)?.get(key).cloned();
    let mut synced: Values = synced_keys(image, mirror, topic)
        .iter()
        .filter_map(|key| Some((Str::from(key.as_str()), local(key)?)))
        .collect();
    let mut carried = carried_configs(image, mirror, topic);
    let mut has_operator_limit = false;
    for key in LIMITS {
        let ours = synced.remove(key).or(carried.remove(key));
        has_operator_limit |= local(key).is_some_and(|value| Some(value) != ours);
    }
    for (key, value) in unlimited {
        // On a topic that is compacted by default, `delete` would activate the operator's limit.
        if !(has_operator_limit && key.as_str() == POLICY) {
            carried.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    [synced, carried].map(Vec::from_iter)
}

/// Whether retention already applies to the topic, so that a failover does not change it.
pub fn has_local_retention(image: &Image, config: &MirrorConfig, topic: &str) -> bool {
    let configs = image.topic_configs(topic);
    match configs.and_then(|configs| configs.get("mirror.local.retention")) {
        Some(value) => value.eq_ignore_ascii_case("true"),
        None => config.has_local_retention(),
    }
}
