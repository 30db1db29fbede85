//! Measures what the recreated topics hold, and withholds the configs that would remove it. Changes
//! nothing.
//!
//! The plan does this, and the run again just before it sets the configs.
//!
//! Guards A-8.

use std::collections::BTreeMap;

use tarn_admin::brokers::Result;
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, RestorePlan};
use tarn_mirror_model::undo::{HeldLog, RETENTION_LIMITS, Reconfiguration, Reconfigured};
use tarn_mirror_model::words::count;
use tarn_wire::Str;

use super::{Log, RetentionCheck};
use crate::copy::addition::{Depth, READ_BYTES};
use crate::copy::configs::TopicConfigs;
use crate::copy::target::{TargetTopics, Topic, rules};
use crate::undo::checkpoint::CopyState;
use crate::undo::context::{Context, TopicUndo};
use crate::undo::report::rows::UndoReport;

/// With a lower value, compaction removes records that it keeps now.
const COMPACTION_DELAYS: [&str; 2] = ["delete.retention.ms", "min.compaction.lag.ms"];

/// What the configs that the recreated topics lack mean for their records.
#[derive(Clone, Default)]
pub(crate) struct Effects {
    /// The values that stay unset, by topic and config.
    withheld: BTreeMap<(Str, Str), Str>,
    by_topic: BTreeMap<Str, Reconfigured>,
}

fn change_of(topic: &Topic) -> Reconfiguration {
    let present = &topic.configs;
    let wanted = present.with_settable(&topic.differences);
    let mut without_limits = wanted.clone();
    for name in RETENTION_LIMITS {
        let value = present.get(name).unwrap_or("-1");
        without_limits.insert(&name.into(), &value.into(), false);
    }
    let is_lowered = |name: &str| {
        let number = |configs: &TopicConfigs| -> Option<i64> { configs.get(name)?.parse().ok() };
        number(&wanted) < number(present)
    };
    Reconfiguration {
        present: present.keeping(),
        wanted: wanted.keeping(),
        without_limits: without_limits.keeping(),
        compacts_earlier: COMPACTION_DELAYS.into_iter().any(is_lowered),
    }
}

async fn held_log(check: &RetentionCheck<'_>, log: Log<'_>, depth: Depth) -> Result<HeldLog> {
    if log.on_target.is_empty() {
        return Ok(HeldLog::default());
    }
    let weights = check.weigh(&log, depth).await?;
    let remaining_bytes = weights.returned.bytes() - weights.appended_bytes;
    Ok(HeldLog {
        records: weights.held_records,
        bytes: weights.held_bytes.saturating_add(remaining_bytes),
        oldest_ms: weights.held_oldest_ms,
    })
}

/// Removes from `lacking` the configs that stay unset. These include all that the plan has
/// withheld, whose effects are `planned`. `restore` has the logs that have yet to be restored.
pub(crate) async fn withhold(
    context: &Context<'_>,
    restore: Option<&RestorePlan>,
    topics: &[TopicUndo],
    lacking: &mut TargetTopics,
    planned: &Effects,
) -> Result<Effects> {
    planned.remove_from(lacking);
    let check = RetentionCheck {
        context,
        restore,
        lacking,
    };
    let mut effects = Effects {
        withheld: planned.withheld.clone(),
        by_topic: decide(&check, topics).await?,
    };
    for (name, result) in &effects.by_topic {
        for difference in &lacking[name].differences {
            if let Some(value) = &difference.settable
                && result.withheld.contains(&difference.name.as_str())
            {
                let config = (name.clone(), difference.name.clone());
                effects.withheld.insert(config, value.clone());
            }
        }
    }
    effects.remove_from(lacking);
    Ok(effects)
}

async fn decide(
    check: &RetentionCheck<'_>,
    topics: &[TopicUndo],
) -> Result<BTreeMap<Str, Reconfigured>> {
    let mut changed = Vec::new();
    for topic in topics {
        if let Some(lost) = check.lacking.get(&topic.name) {
            let change = change_of(lost);
            if change.lowers_limit() || change.compacts_more() {
                changed.push((topic, lost, change));
            }
        }
    }
    if changed.is_empty() {
        return Ok(BTreeMap::new());
    }
    let names = Vec::from_iter(changed.iter().map(|(topic, _, _)| &topic.name));
    let on_target = check.target_offsets(&names).await?;
    let depth = Depth::Sample(READ_BYTES / on_target.len().max(1) as i64);
    // The recreated topic can have more partitions than the lost one.
    let without_records = CopyState::default();
    let mut results = BTreeMap::new();
    for (topic, lost, change) in changed {
        let limits = lost.limits.with_copied_configs;
        let all = (topic.name.clone(), 0)..(topic.name.clone(), i32::MAX);
        let mut logs = Vec::new();
        let mut jobs = Vec::new();
        for (key, (offsets, stable_end)) in on_target.range(all) {
            if !change.lowers_limit() {
                logs.push(HeldLog {
                    records: offsets.end - offsets.start,
                    ..HeldLog::default()
                });
                continue;
            }
            let state = topic.partitions.get(key.1 as usize);
            let log = Log {
                topic,
                key: key.clone(),
                state: state.unwrap_or(&without_records),
                on_target: offsets.clone(),
                stable_end: *stable_end,
                retention_bytes: change.wanted.retention_bytes,
                rules: limits.applied_to(rules(&lost.configs, &lost.configs, None)),
            };
            jobs.push(held_log(check, log, depth));
        }
        logs.extend(overlap(jobs).await?);
        let result = change.decide(&logs, tarn_types::now_ms());
        results.insert(topic.name.clone(), result);
    }
    Ok(results)
}

fn compaction_words(records: i64) -> String {
    format!(
        "up to {} since its recreation, because compaction then keeps only the latest value of \
         each key",
        count(records, "record")
    )
}

fn deletion_words(records: i64) -> String {
    format!(
        "up to {} since its recreation, because its retention applies once cleanup.policy has \
         delete",
        count(records, "record")
    )
}

impl Effects {
    fn remove_from(&self, lacking: &mut TargetTopics) {
        for (name, config) in self.withheld.keys() {
            if let Some(topic) = lacking.get_mut(name) {
                topic.retain_differences(|it| it.name != *config);
            }
        }
    }

    /// Adds to the plan what the configs can remove.
    pub(crate) fn announce(&self, plan: &mut ClusterPlan) {
        for (name, result) in &self.by_topic {
            let (deleted, compacted) = (result.deleted_records, result.compacted_records);
            if deleted > 0 {
                plan.delete(name, deleted, deletion_words(deleted));
            }
            if compacted > 0 {
                plan.delete(name, compacted, compaction_words(compacted));
            }
        }
    }

    /// Names the configs that stay unset.
    pub(crate) fn warn(&self, warnings: &mut Vec<String>) {
        for ((name, config), value) in &self.withheld {
            let warning = format!(
                "{name} was recreated without {config}={value}. The undo leaves that config unset, \
                 because it could remove records that were written since"
            );
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
    }

    /// Compares what the run has found with the plan. Fails if retention would delete records, and
    /// the plan did not show that.
    pub(crate) fn check(&self, planned: &Effects, report: &mut UndoReport) -> Result<()> {
        for (name, result) in &self.by_topic {
            let shown = planned.by_topic.get(name).cloned().unwrap_or_default();
            if result.deleted_records > 0 && shown.deleted_records == 0 {
                return Err(AdminError::Precondition(format!(
                    "{name} would lose {}. The plan did not show that. Run the command again for \
                     a new plan",
                    deletion_words(result.deleted_records)
                )));
            }
            let prefix = format!("Unlike in the plan, {name} can lose ");
            let is_known = report.warnings.iter().any(|it| it.starts_with(&prefix));
            if result.compacted_records > 0 && shown.compacted_records == 0 && !is_known {
                let words = compaction_words(result.compacted_records);
                report.warnings.push(format!("{prefix}{words}"));
            }
        }
        self.warn(&mut report.warnings);
        Ok(())
    }
}
