//! Checks that a restore fits on the disks, and tiers the topics with which it would not.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_metadata::Image;
use tarn_mirror_control::commands::restore::{RestoredTopic, TIERING};
use tarn_mirror_control::error::MirrorError;
use tarn_wire::Str;
use tarn_wire::messages::mirror_archive_response::RestoredPartition;

use super::Archive;
use super::catalog::{LoadedPoint, rejected};

/// Topics are tiered if they would take more of the free space than this.
const PLANNED_PERCENT_MAX: i64 = 90;
const MB: i64 = 1_000_000;

/// The free bytes of each log directory, for the brokers that have reported them.
type FreeSpace = BTreeMap<i32, Vec<i64>>;

#[derive(Debug, PartialEq, Eq)]
struct Shortage {
    broker: i32,
    needed: i64,
    free: i64,
}

/// The least that a broker writes for a log. A builder may link what is on its disk.
fn needed_bytes(log: &RestoredPartition, broker: i32) -> i64 {
    let downloaded = if log.is_tiered { 0 } else { log.remote_bytes };
    if log.builders.contains(&broker) {
        downloaded
    } else if log.replicas.contains(&broker) {
        downloaded + log.bytes - log.remote_bytes
    } else {
        0
    }
}

/// A broker that needs more than `percent` of its free space, or of its best directory for one log.
fn shortage(logs: &[RestoredPartition], space: &FreeSpace, percent: i64) -> Option<Shortage> {
    space.iter().find_map(|(&broker, dirs)| {
        let sizes = logs.iter().map(|log| needed_bytes(log, broker));
        let all = (
            sizes.clone().sum(),
            dirs.iter().copied().fold(0, i64::saturating_add),
        );
        let largest = (sizes.max()?, *dirs.iter().max()?);
        let is_short = |(needed, free): &(i64, i64)| *needed > free / 100 * percent;
        let (needed, free) = [all, largest].into_iter().find(is_short)?;
        Some(Shortage {
            broker,
            needed,
            free,
        })
    })
}

/// Tiers the largest of `candidates` until the logs fit, and returns those.
fn fit(
    logs: &mut [RestoredPartition],
    space: &FreeSpace,
    candidates: impl Iterator<Item = Str>,
) -> Result<Vec<Str>, Shortage> {
    let mut sizes = BTreeMap::<Str, i64>::new();
    for log in logs.iter().filter(|log| log.remote_bytes > 0) {
        *sizes.entry(log.topic_name.clone()).or_default() += log.remote_bytes;
    }
    let mut candidates = Vec::from_iter(candidates.filter(|name| sizes.contains_key(name)));
    candidates.sort_by_key(|name| sizes[name]);
    let mut tiered = Vec::new();
    while shortage(logs, space, PLANNED_PERCENT_MAX).is_some()
        && let Some(name) = candidates.pop()
    {
        for log in logs.iter_mut() {
            if log.topic_name == name && log.remote_bytes > 0 {
                log.is_tiered = true;
                // The other replicas copy the local part from this one.
                log.builders.truncate(1);
            }
        }
        tiered.push(name);
    }
    shortage(logs, space, 100).map_or(Ok(tiered), Err)
}

fn is_true(value: &Str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

/// Whether the topics of a mirror are tiered unless they have their own setting.
pub(super) fn tiers_by_default(image: &Image, mirror: &str) -> bool {
    let configs = image.mirror(mirror);
    let value = configs.and_then(|configs| configs.get("mirror.remote.storage.enable"));
    value.is_some_and(is_true)
}

impl Archive {
    fn may_tier(&self, topic: &RestoredTopic) -> bool {
        const POLICY: &str = "cleanup.policy";
        let is_compacted = match topic.configs.get(POLICY) {
            Some(policy) => policy.contains("compact"),
            None => {
                let inherited = self.broker.replicas.inherited_topic_config(POLICY);
                let policies = inherited.and_then(|value| value.into_list());
                policies.iter().flatten().any(|policy| policy == "compact")
            }
        };
        self.remote.is_some() && !is_compacted && topic.configs.get(TIERING).is_none_or(is_true)
    }

    /// Marks the logs that stay in the bucket, and returns warnings.
    pub(super) async fn plan_space(
        self: &Arc<Self>,
        loaded: &LoadedPoint,
        topics: &[RestoredTopic],
        logs: &mut [RestoredPartition],
    ) -> Result<Vec<String>, MirrorError> {
        let brokers = self.local_catalog(&loaded.mirror).await.brokers.into_iter();
        let space =
            FreeSpace::from_iter(brokers.map(|broker| (broker.broker_id, broker.free_bytes)));
        let candidates = topics.iter().filter(|topic| self.may_tier(topic));
        let names = candidates.clone().map(|topic| topic.original.clone());
        let tiered = fit(logs, &space, names).map_err(
            |Shortage {
                 broker,
                 needed,
                 free,
             }| {
                rejected(format!(
                    "the restore needs {} MB on broker {broker}, which has {} MB free; free disk \
                 space, or restore fewer topics. A topic can stay in the bucket unless it is \
                 compacted, or has {TIERING}=false",
                    needed / MB + 1,
                    free / MB
                ))
            },
        )?;
        let was_tiered =
            loaded.point.tiers_by_default || tiers_by_default(&self.broker.image(), &loaded.mirror);
        let mut warnings = Vec::new();
        let mut loses_tiering = false;
        for topic in candidates {
            if tiered.contains(&topic.original) {
                warnings.push(format!(
                    "{}{} does not fit on disk, so it will be tiered. Its records are copied \
                     within the bucket, which needs write access",
                    topic.prefix, topic.original
                ));
            } else {
                loses_tiering |= !topic.configs.contains_key(TIERING);
            }
        }
        let is_for_undo = loaded
            .since
            .as_ref()
            .is_some_and(|since| since.ends_at_high_watermark);
        if loses_tiering && !is_for_undo && was_tiered {
            warnings.push(format!(
                "Restored topics do not inherit the mirror's tiering; --config {TIERING}=true \
                 tiers them"
            ));
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_topics_are_tiered_until_the_rest_fits() {
        let log = |name: &str, remote_bytes| RestoredPartition {
            topic_name: name.into(),
            replicas: vec![1, 2],
            builders: vec![1, 2],
            bytes: remote_bytes + 100,
            remote_bytes,
            ..Default::default()
        };
        let table: [(&[i64], &[&str], _); 8] = [
            (&[], &["a", "b"], Ok("")),
            (&[20_000], &["a", "b"], Ok("")),
            (&[10_500], &["a", "b"], Ok("b")),
            (&[10_500], &[], Ok("")),
            (&[7_000, 7_000], &["a", "b"], Ok("b")),
            (&[1_000], &["a", "b"], Ok("b a")),
            (&[1_000], &["b"], Err(2_100)),
            (&[100], &["a", "b"], Err(200)),
        ];
        for (dirs, candidates, expected) in table {
            let mut logs = [log("a", 2_000), log("b", 8_000)];
            let space = FreeSpace::from([(2, dirs.to_vec()), (3, vec![0])]);
            let found = match fit(&mut logs, &space, candidates.iter().copied().map(Str::from)) {
                Ok(names) => Ok(Vec::from_iter(names.iter().map(Str::as_str)).join(" ")),
                Err(shortage) => Err(shortage.needed),
            };
            assert_eq!(found, expected.map(str::to_owned), "{dirs:?}");
        }
    }
}
