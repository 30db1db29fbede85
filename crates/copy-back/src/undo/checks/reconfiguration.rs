//! Measures what the recreated topics hold, and withholds the configs that would remove it. Changes
//! nothing.
//!
//! The plan does this, and the run again just before it sets the configs.
//!
//! Guards A-8.

use std::collections::BTreeMap;
use std::ops::Range;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::overlap::overlap;
use tarn_mirror_model::undo::{HeldLog, RETENTION_LIMITS, Reconfiguration, Reconfigured};
use tarn_mirror_model::words::count;
use tarn_wire::Str;

use crate::copy::configs::TopicConfigs;
use crate::copy::records::Uncommitted;
use crate::copy::size_meter::{Protected, SizeLimit, SizeMeter, config_command};
use crate::copy::target::{TargetTopics, Topic};
use crate::undo::context::{Context, Loads, TopicUndo};
use crate::undo::producer::own;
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

/// A partition of a recreated topic.
struct Log {
    key: Key,
    offsets: Range<i64>,
    planned_end: i64,
    /// What returns to it.
    more_bytes: i64,
    /// The size limit that the topic should get.
    limit: Option<SizeLimit>,
}

impl Log {
    async fn held(self, target: &Brokers, change: Reconfiguration) -> Result<HeldLog> {
        let Range { start, end } = self.offsets;
        let mut held = HeldLog {
            records: end - start,
            ..HeldLog::default()
        };
        if start == end || !change.lowers_limit() {
            return Ok(held);
        }
        // Retention deletes in the order of the offsets, so nothing expires before the first batch.
        let first = Uncommitted::read(target, &self.key, start).await?.batches;
        let first_ms = first.first().map(|batch| batch.header.max_timestamp);
        held.oldest_ms = first_ms.filter(|time_ms| *time_ms >= 0);
        if let Some(limit) = self.limit {
            let mut meter = SizeMeter::new(self.key, Protected::Foreign(0, own(self.planned_end)));
            let shortage = meter.shortage(target, end, limit, self.more_bytes).await?;
            held.bytes = shortage.map_or(0, |it| it.needed_bytes);
        }
        Ok(held)
    }
}

/// Removes from `lacking` the configs that stay unset. These include all that the plan has
/// withheld, whose effects are `planned`.
pub(crate) async fn withhold(
    context: &Context<'_>,
    topics: &[TopicUndo],
    loads: &Loads,
    lacking: &mut TargetTopics,
    planned: &Effects,
) -> Result<Effects> {
    planned.remove_from(lacking);
    let mut effects = Effects {
        withheld: planned.withheld.clone(),
        by_topic: BTreeMap::new(),
    };
    let mut changed = Vec::new();
    for topic in topics {
        let lost = lacking
            .get(&topic.name)
            .map(|it| (topic, it, change_of(it)));
        changed.extend(lost.filter(|(_, _, it)| it.lowers_limit() || it.compacts_more()));
    }
    if changed.is_empty() {
        return Ok(effects);
    }
    let names = Vec::from_iter(changed.iter().map(|(topic, _, _)| &topic.name));
    let on_target = context.target_logs(&names).await?;
    for (topic, lost, change) in changed {
        let name = &topic.name;
        let mut jobs = Vec::new();
        // The recreated topic can have more partitions than the lost one.
        for (key, offsets) in on_target.range((name.clone(), 0)..(name.clone(), i32::MAX)) {
            let log = Log {
                key: key.clone(),
                offsets: offsets.clone(),
                planned_end: topic.planned_end(key),
                more_bytes: loads.get(key).map_or(0, |load| load.addition.bytes_max()),
                limit: lost.limits.with_copied_configs.size,
            };
            jobs.push(log.held(&context.target, change));
        }
        let result = change.decide(&overlap(jobs).await?, tarn_types::now_ms());
        for difference in &lost.differences {
            if let Some(value) = &difference.settable
                && result.withheld.contains(&difference.name.as_str())
            {
                let config = (name.clone(), difference.name.clone());
                effects.withheld.insert(config, value.clone());
            }
        }
        effects.by_topic.insert(name.clone(), result);
    }
    effects.remove_from(lacking);
    Ok(effects)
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

    /// Adds the commands that set those configs.
    pub(crate) fn advise(&self, target: &Brokers, warnings: &mut Vec<String>) {
        for ((name, config), value) in &self.withheld {
            let command = config_command(target, name).set(config, value);
            warnings.push(format!(
                "To set {config} of {name} once its new records are read, run: {}",
                command.full_line()
            ));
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
            let is_known = report
                .warnings
                .single
                .iter()
                .any(|it| it.starts_with(&prefix));
            if result.compacted_records > 0 && shown.compacted_records == 0 && !is_known {
                let words = compaction_words(result.compacted_records);
                report.warnings.push(format!("{prefix}{words}"));
            }
        }
        self.warn(&mut report.warnings.single);
        Ok(())
    }
}
