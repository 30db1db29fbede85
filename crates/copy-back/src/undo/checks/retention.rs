//! Predicts what the target keeps once it has the returned records, from all that it will hold and
//! the configs that it will have. Changes nothing. `size_meter.rs` checks the real appends.
//!
//! Guards A-8.

mod earlier_runs;
mod last_values;
mod reconfiguration;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::slice;
use std::time::Duration;

use tarn_admin::brokers::{Key, Result, label};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, RestorePlan, span, utc};
use tarn_client::Bound;
use tarn_mirror_model::undo::{
    self, Cause, Decision, Displacement, Facts, Keeping, Loss, Partition, Removal, Selected,
};
use tarn_mirror_model::words::count;
use tarn_wire::Str;
use tarn_wire::messages::mirror_archive_response::RestoredPartition;

use self::earlier_runs::EarlierRuns;
use self::last_values::Appended;
pub(crate) use self::reconfiguration::{Effects, withhold};
use crate::copy::addition::{self, Addition, Depth, READ_BYTES};
use crate::copy::batch_limit::BatchLimit;
use crate::copy::batches::{Batch, TopicRules, pack_selected};
use crate::copy::configs::TopicConfigs;
use crate::copy::target::{TargetTopics, Topic, rules};
use crate::undo::checkpoint::{CopyState, Mistake};
use crate::undo::checks::size_meter::is_foreign;
use crate::undo::context::{Context, Step, TopicUndo};
use crate::undo::keys::tombstone;
use crate::undo::reader::scan;
use crate::undo::report::rows::UndoReport;
use crate::undo::run::compaction;
use crate::undo::run::target;
use crate::undo::survey::losses::Density;

/// Kafka's default of `log.retention.check.interval.ms`.
const CHECK_INTERVAL_MS: u64 = 300_000;
const CHECK_INTERVAL_MS_MAX: u64 = 3_600_000;
/// How long a retention check may take.
const CHECK_DURATION_MS: u64 = 5_000;

/// By topic.
pub(crate) type Decisions = BTreeMap<Str, Decision>;

pub(crate) struct RetentionCheck<'a> {
    pub(crate) context: &'a Context<'a>,
    /// The logs that have yet to be restored.
    pub(crate) restore: Option<&'a RestorePlan>,
    /// What the lost topics have yet to get.
    pub(crate) lacking: &'a TargetTopics,
}

/// The configs that a topic will have on the target.
pub(crate) fn future(
    current: Option<&TopicConfigs>,
    lacking: Option<&Topic>,
) -> Option<TopicConfigs> {
    let Some(current) = current else {
        return lacking.map(|topic| topic.configs.clone());
    };
    Some(match lacking {
        Some(topic) => current.with_settable(&topic.differences),
        None => current.clone(),
    })
}

/// One partition of a topic that gets records.
struct Log<'a> {
    topic: &'a TopicUndo,
    key: Key,
    state: &'a CopyState,
    on_target: Range<i64>,
    /// The offsets from here on are behind an open transaction.
    stable_end: i64,
    retention_bytes: Option<i64>,
    /// Those of the copy.
    rules: TopicRules,
}

impl Log<'_> {
    fn is_rollback(&self) -> bool {
        matches!(self.topic.task.mistake, Mistake::BadValues { .. })
    }

    /// Whether the size of the returned records can reject the undo of an empty partition.
    fn may_keep_less(&self) -> bool {
        let former = self.topic.task.extent.former;
        self.rules.stored_codec.is_some()
            || former.is_none_or(|former| former.retention_bytes != self.retention_bytes)
    }
}

/// What a partition has on the target, and what it gets.
#[derive(Default)]
struct Weights {
    held_records: i64,
    held_bytes: i64,
    held_oldest_ms: Option<i64>,
    /// By all runs together.
    returned: Addition,
    /// The part of `returned` that needs no further room.
    appended_bytes: i64,
}

impl RetentionCheck<'_> {
    /// Fails if the target would remove returned or newer records, unless the operator accepts it.
    pub(crate) async fn run(&self, topics: &[TopicUndo]) -> Result<Decisions> {
        let context = self.context;
        let current = target::read_configs(context).await?;
        let mut checked = Vec::new();
        for topic in topics.iter().filter(|topic| topic.step != Step::Verified) {
            let configs = future(current.get(&topic.name), self.lacking.get(&topic.name));
            checked.extend(configs.map(|configs| (topic, configs)));
        }
        let mut partitions = self.partitions(&checked).await?.into_iter();
        let mut decisions = Decisions::new();
        for (topic, configs) in checked {
            let keeping = configs.keeping();
            let extent = topic.task.extent;
            let as_planned = Keeping {
                compacts: topic.task.is_table,
                ..keeping
            };
            let facts = Facts {
                former: extent.former.unwrap_or(as_planned),
                is_former_certain: extent.is_former_certain,
                target: Some(keeping),
                // The survey has selected the records.
                selected: Selected::ByName,
                expects_deletions: false,
                now_ms: tarn_types::now_ms(),
                partitions: partitions.by_ref().take(topic.partitions.len()).collect(),
            };
            let mut decision = undo::decide(&facts);
            // A suspended limit deletes nothing, and returns only once the compacted log fits.
            if compaction::is_suspended(&configs) && !context.options.accept_removal {
                decision.displacement = None;
                decision.displaced_partitions.clear();
            }
            let grows = facts.partitions.iter().any(|it| it.grows);
            if let Some(problem) = problem(&topic.name, &decision, facts.former, keeping, grows)
                && !context.options.accept_removal
            {
                let cluster = context.target.name;
                let has_become_table = keeping.compacts && !facts.former.compacts;
                let remedy = match current.contains_key(&topic.name) {
                    true if has_become_table => "Tarn cannot know which policy is right".to_owned(),
                    true => format!("Change that config on {cluster}"),
                    false => format!("Create the topic on {cluster} with another value"),
                };
                if topic.is_lost() && facts.former.compacts && !keeping.compacts {
                    return Err(AdminError::Precondition(format!(
                        "{problem}. {remedy} if it is a table. Only the last value of each key \
                         then returns. If it is a log, --accept-removal returns all its records"
                    )));
                }
                let growth = match grows {
                    true => {
                        ". Sizes are upper bounds: the records count as uncompressed, since \
                             compression.type differs"
                    }
                    false => "",
                };
                return Err(AdminError::Precondition(format!(
                    "{problem}. {remedy}{growth}. --accept-removal skips this check, and records \
                     can then be lost"
                )));
            }
            decisions.insert(topic.name.clone(), decision);
        }
        Ok(decisions)
    }

    /// The offsets of each partition that the target has of these topics, and its last stable one.
    async fn target_offsets(&self, names: &[&Str]) -> Result<BTreeMap<Key, (Range<i64>, i64)>> {
        let on_target = self.context.target_logs(names).await?;
        let keys = Vec::from_iter(on_target.keys().cloned());
        let target = &self.context.target;
        let last_stable = target.offsets(&keys, Bound::LastStable).await?;
        let mut found = BTreeMap::new();
        for ((key, offsets), stable_end) in on_target.into_iter().zip(last_stable) {
            let stable_end = stable_end.max(offsets.start).min(offsets.end);
            found.insert(key, (offsets, stable_end));
        }
        Ok(found)
    }

    /// The partitions of all topics, in their order. Each topic comes with its future configs.
    async fn partitions(&self, topics: &[(&TopicUndo, TopicConfigs)]) -> Result<Vec<Partition>> {
        let mut limited = Vec::new();
        let mut limited_partitions = 0;
        for (topic, configs) in topics {
            if configs.keeping().retention_bytes.is_some() {
                limited.push(&topic.name);
                limited_partitions += topic.partitions.len() as i64;
            }
        }
        let on_target = self.target_offsets(&limited).await?;
        let depth = Depth::Sample(READ_BYTES / limited_partitions.max(1));
        let merged_bytes_max = match limited.is_empty() {
            true => None,
            false => Some(BatchLimit::choose(&self.context.target, None).await.bytes),
        };
        let mut jobs = Vec::new();
        for (topic, configs) in topics {
            let retention_bytes = configs.keeping().retention_bytes;
            let rules = rules(configs, configs, merged_bytes_max);
            for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
                let (offsets, stable_end) = on_target.get(&key).cloned().unwrap_or_default();
                let log = Log {
                    topic,
                    key,
                    state,
                    on_target: offsets,
                    stable_end,
                    retention_bytes,
                    rules,
                };
                jobs.push(self.partition(log, depth));
            }
        }
        overlap(jobs).await
    }

    async fn partition(&self, log: Log<'_>, depth: Depth) -> Result<Partition> {
        let mut offsets = log.state.lost.clone();
        if log.is_rollback() && offsets.is_empty() {
            // The restore point has no records, and the keys of the target still get tombstones.
            offsets.push(0..log.state.planned_end);
        } else if log.state.lost_from(log.state.next).is_none() {
            return Ok(Partition::default());
        }
        let weights = match log.retention_bytes {
            Some(_) => self.weigh(&log, depth).await?,
            None => Weights::default(),
        };
        let extent = log.topic.task.extent;
        let loss = Loss {
            cause: Cause::UnusualDeletion,
            offsets,
            first_ms: extent.oldest_ms,
            last_ms: extent.newest_ms,
            bytes: weights.returned.bytes(),
        };
        Ok(Partition {
            losses: vec![loss],
            accepted_below: 0,
            held_records: weights.held_records,
            held_bytes: weights.held_bytes,
            appended_bytes: weights.appended_bytes,
            grows: weights.returned.grows,
        })
    }

    /// The returned records are measured only under a size limit. Samples can miss large records,
    /// so `sample` applies only if no size can reject the undo.
    async fn weigh(&self, log: &Log<'_>, sample: Depth) -> Result<Weights> {
        let is_limited = log.retention_bytes.is_some();
        let depth = if is_limited { Depth::Whole } else { sample };
        let held = self.held(log, log.on_target.start, depth).await?;
        let mut weights = Weights {
            held_bytes: held.bytes(),
            held_oldest_ms: held.timestamps_ms.map(|(oldest_ms, _)| oldest_ms),
            ..Weights::default()
        };
        if held.records > 0 {
            weights.held_records = log.on_target.end - log.on_target.start;
        }
        if is_limited {
            let can_reject = held.records > 0 || log.may_keep_less();
            let depth = if can_reject { Depth::Whole } else { sample };
            weights.returned = self.returned(log, &log.state.lost, depth).await?;
        }
        if is_limited && log.is_rollback() {
            let own = self.appended_from_target(log).await?;
            weights.returned.include(&own);
        }
        if is_limited && held.records > 0 {
            self.allow_for_earlier_runs(log, held.records, &mut weights)
                .await?;
        }
        Ok(weights)
    }

    /// Applies the rule of `size_meter.rs`: only the log from the first foreign record on must fit.
    async fn allow_for_earlier_runs(
        &self,
        log: &Log<'_>,
        foreign_records: i64,
        weights: &mut Weights,
    ) -> Result<()> {
        let state = log.state;
        let mut runs = EarlierRuns::default();
        let offsets = state.planned_end.max(log.on_target.start)..log.on_target.end;
        let add = |batch: &Batch| runs.add(batch, state, log.on_target.start);
        scan(&self.context.target, &log.key, offsets, add).await?;
        weights.held_records -= runs.offsets;
        let has_planned_records = foreign_records > runs.late_records;
        let free_bytes = if has_planned_records {
            0
        } else {
            runs.leading_bytes
        };
        let returned_bytes = weights.returned.bytes();
        if log.topic.task.is_table {
            // A table stores no progress, so its other batches count as a part of `returned`.
            weights.appended_bytes = free_bytes.min(returned_bytes);
            return Ok(());
        }
        weights.held_bytes += runs.leading_bytes + runs.trailing_bytes - free_bytes;
        let next = state.offset_after(state.next, runs.unrecorded);
        if next > state.span().start {
            let lost = state.lost_within(next..i64::MAX);
            let remaining = self.returned(log, &lost, Depth::Whole).await?;
            weights.appended_bytes = returned_bytes - remaining.bytes();
        }
        Ok(())
    }

    /// What the target has from this offset on, without the records that earlier runs of this undo
    /// have returned.
    async fn held(&self, log: &Log<'_>, from: i64, depth: Depth) -> Result<Addition> {
        let add = |total: &mut Addition, batch: &Batch| {
            if is_foreign(batch, log.state.planned_end) {
                total.include(&Addition::stored(slice::from_ref(batch)));
                // Without a timestamp, the time of its file counts, which can be any.
                total.add_timestamp(batch.header.max_timestamp.max(0));
            }
        };
        let weigh = |batches: &mut [Batch], _: i64| {
            let mut total = Addition::default();
            for batch in batches.iter() {
                add(&mut total, batch);
            }
            Ok(total)
        };
        let target = &self.context.target;
        let stable = from..log.stable_end;
        let mut total = addition::measure(target, &log.key, stable, depth, &weigh).await?;
        let unstable = from.max(log.stable_end)..log.on_target.end;
        scan(target, &log.key, unstable, |batch| add(&mut total, batch)).await?;
        Ok(total)
    }

    /// What a rollback makes of the target's own records: the values from between its restore point
    /// and its time, and at most a tombstone for each key of the later records.
    async fn appended_from_target(&self, log: &Log<'_>) -> Result<Addition> {
        let keys = log.topic.task.changed_keys.unwrap_or(i64::MAX);
        if keys == 0 {
            return Ok(Addition::default());
        }
        let target = &self.context.target;
        let cut = log.state.cut.as_ref();
        let values = cut.map_or(0..0, |cut| cut.point_stable..cut.around_to.start);
        let later = values.end..log.state.planned_end.min(log.on_target.end);
        let weigh = |batches: &mut [Batch], _: i64| Addition::converted(batches, &log.rules);
        let mut total =
            addition::measure(target, &log.key, values.clone(), Depth::Whole, &weigh).await?;
        let largest = total.largest_batch_bytes.saturating_mul(keys);
        let ranges = slice::from_ref(&values);
        let by_key =
            last_values::bytes_max(target, &log.key, ranges, Appended::Value, &log.rules).await?;
        total.record_bytes = largest.min(total.record_bytes).min(by_key);
        let now_ms = tarn_types::now_ms();
        let weigh = |batches: &mut [Batch], _: i64| {
            let select = |record| Some(tombstone(record, now_ms));
            pack_selected(batches, select, (0, 0), &log.rules).map(|packed| Addition {
                record_bytes: packed.iter().map(|batch| batch.stored_bytes).sum(),
                ..Addition::default()
            })
        };
        let ranges = slice::from_ref(&later);
        let by_key =
            last_values::bytes_max(target, &log.key, ranges, Appended::Tombstone, &log.rules)
                .await?;
        let mut tombstones =
            addition::measure(target, &log.key, later, Depth::Whole, &weigh).await?;
        tombstones.record_bytes = tombstones.record_bytes.min(by_key);
        total.include(&tombstones);
        Ok(total)
    }

    fn archived(&self, (name, index): &Key) -> Option<&RestoredPartition> {
        let mut logs = self.restore?.logs.iter();
        logs.find(|log| log.topic_name == *name && log.partition_index == *index)
    }

    /// What the undo appends for these lost offsets. A log in the archive cannot be read yet, so
    /// the run checks it again.
    async fn returned(
        &self,
        log: &Log<'_>,
        ranges: &[Range<i64>],
        depth: Depth,
    ) -> Result<Addition> {
        let mut total = Addition::default();
        let mut by_key = i64::MAX;
        let offsets: i64 = ranges.iter().map(|lost| lost.end - lost.start).sum();
        if let Some(whole) = self.archived(&log.key)
            && log.topic.awaits_restore()
        {
            let all = whole.end_offset - whole.start_offset;
            let density = Density {
                bytes: whole.bytes,
                offsets: all,
            };
            total.record_bytes = density.bytes_of(offsets.min(all));
        } else {
            let source = log.topic.source_of(&log.key);
            let weigh = |batches: &mut [Batch], _: i64| Addition::converted(batches, &log.rules);
            let tarn = &self.context.tarn;
            for lost in ranges {
                let part = addition::measure(tarn, &source, lost.clone(), depth, &weigh).await?;
                total.include(&part);
            }
            if log.topic.task.is_table && depth == Depth::Whole {
                by_key = last_values::bytes_max(tarn, &source, ranges, Appended::Value, &log.rules)
                    .await?;
            }
        }
        // A rollback appends only the keys that have changed, which can have the largest values.
        if let Some(keys) = log.topic.task.changed_keys {
            let density = Density {
                bytes: total.record_bytes,
                offsets,
            };
            let average = density.bytes_of(keys.min(offsets));
            let largest = total.largest_batch_bytes.saturating_mul(keys);
            total.record_bytes = largest.min(total.record_bytes).max(average);
        }
        total.record_bytes = total.record_bytes.min(by_key);
        Ok(total)
    }
}

/// Repeats the check of the plan before the first append. The staging topics show the real sizes,
/// the lost topics have their configs, and producers may have written more.
pub(crate) async fn check_again(
    context: &Context<'_>,
    topics: &[TopicUndo],
    plan: &ClusterPlan,
) -> Result<()> {
    let lacking = TargetTopics::new();
    let check = RetentionCheck {
        context,
        restore: None,
        lacking: &lacking,
    };
    match unplanned_displacement(&check.run(topics).await?, plan) {
        Some(text) => Err(AdminError::Precondition(text)),
        None => Ok(()),
    }
}

/// The partitions whose newer records the decisions count as displaced.
pub(crate) fn displaced(decisions: &Decisions) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    for (name, decision) in decisions {
        for index in &decision.displaced_partitions {
            keys.insert((name.clone(), *index as i32));
        }
    }
    keys
}

/// `--accept-removal` covers a displacement only if the plan has shown it.
fn unplanned_displacement(decisions: &Decisions, plan: &ClusterPlan) -> Option<String> {
    for (name, decision) in decisions {
        let is_planned = plan.deletes.iter().any(|row| row.topic == name.as_str());
        if let Some(displacement) = decision.displacement
            && !is_planned
        {
            return Some(format!(
                "The records of {name} would displace {}. The plan did not show that. Change that \
                 config, or run the command again to accept it",
                displacement_words(displacement)
            ));
        }
    }
    None
}

fn displacement_words(displacement: Displacement) -> String {
    format!(
        "up to {}, because retention.bytes is {}, and a partition needs about {}",
        count(displacement.records, "newer record"),
        displacement.retention_bytes,
        displacement.needed_bytes
    )
}

/// Why the undo needs the operator's consent. If a partition `grows`, its size is an upper bound.
fn problem(
    name: &str,
    decision: &Decision,
    former: Keeping,
    target: Keeping,
    grows: bool,
) -> Option<String> {
    let Some(removal) = decision.removal else {
        let words = displacement_words(decision.displacement?);
        return Some(format!("The records of {name} would displace {words}"));
    };
    let reason = match removal {
        Removal::Policy => format!(
            "cleanup.policy is {}, and was {}",
            target.policy(),
            former.policy()
        ),
        Removal::TimestampType => "message.timestamp.type is no longer LogAppendTime".to_owned(),
        Removal::Age {
            retention_ms,
            age_ms,
        } => format!(
            "retention.ms is {retention_ms}, and the oldest is {} old",
            span(age_ms)
        ),
        Removal::Size {
            retention_bytes,
            bytes,
        } if grows => {
            return Some(format!(
                "The records of {name} can be deleted again: retention.bytes is \
                 {retention_bytes}, and a partition needs up to {bytes}"
            ));
        }
        Removal::Size {
            retention_bytes,
            bytes,
        } => format!("retention.bytes is {retention_bytes}, and a partition needs about {bytes}"),
    };
    Some(format!(
        "The records of {name} would be deleted again: {reason}"
    ))
}

/// Stores the decisions in the tasks, and states them in the plan.
pub(crate) fn apply(
    decisions: &Decisions,
    has_archive: bool,
    topics: &mut [TopicUndo],
    report: &mut UndoReport,
) {
    for topic in topics {
        let Some(decision) = decisions.get(&topic.name) else {
            continue;
        };
        let is_only_copy = topic.is_snapshot() && !has_archive;
        let name = topic.name.as_str();
        let extent = &mut topic.task.extent;
        extent.awaits_retention = decision.is_in_doubt && is_only_copy;
        if topic.step == Step::Planned {
            extent.expired_before_ms = decision.expired_before_ms;
        }
        if let Some(time_ms) = extent.expired_before_ms {
            report.warnings.push(format!(
                "The first records of {name} are left out if they are from before {}, because \
                 its retention.ms no longer covers them. They return if you raise that config",
                utc(time_ms)
            ));
        }
        if decision.is_in_doubt {
            report.warnings.push(format!(
                "The records of {name} are far beyond its last known retention, so the next \
                 retention check can delete them. If that retention was a mistake, correct it first"
            ));
        }
        if let Some(displacement) = decision.displacement {
            let detail = displacement_words(displacement);
            report.plan.delete(name, displacement.records, detail);
        }
    }
}

async fn check_interval_ms(context: &Context<'_>) -> u64 {
    // An undo needs no permission to describe brokers.
    let configs = context.target.broker_configs().await.unwrap_or_default();
    let mut configs = configs.iter();
    let config = configs.find(|it| it.name.as_str() == "log.retention.check.interval.ms");
    let value: Option<u64> = config.and_then(|it| it.value.as_ref()?.as_str().parse().ok());
    let interval_ms = value.unwrap_or(CHECK_INTERVAL_MS);
    interval_ms.min(CHECK_INTERVAL_MS_MAX)
}

/// Waits for the target's next retention check if Tarn has the only copy of records that it may
/// delete, and fails if it does.
pub(crate) async fn await_check(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    let awaits = |it: &&TopicUndo| it.step == Step::Staged && it.task.extent.awaits_retention;
    let waiting = Vec::from_iter(topics.iter().filter(awaits));
    if waiting.is_empty() || context.options.accept_removal {
        return Ok(());
    }
    let wait_ms = check_interval_ms(context).await + CHECK_DURATION_MS;
    let cluster = context.target.name;
    context.admin.events().warn(format!(
        "The records are on {cluster}. Tarn keeps its copy for {}, until the next retention check",
        span(wait_ms.cast_signed())
    ));
    tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    let names = Vec::from_iter(waiting.iter().map(|topic| &topic.name));
    let logs = context.target_logs(&names).await?;
    for topic in waiting {
        for (key, state) in topic.keys().iter().zip(&topic.partitions) {
            let log = logs.get(key).ok_or_else(|| context.target.omitted(key))?;
            let copy = state.copy.as_ref();
            if copy.is_some_and(|copy| log.start > copy.start) {
                return Err(AdminError::NotReached(format!(
                    "The retention on {cluster} has deleted returned records of {}, and Tarn has \
                     kept their only copy. If that retention is right, finish the undo with \
                     --accept-removal. Otherwise correct it, run the command with --abandon, and \
                     then with --force --dry-run",
                    label(key)
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consent_covers_only_a_displacement_that_the_plan_has_shown() {
        let displacement = Displacement {
            records: 5,
            retention_bytes: 100,
            needed_bytes: 150,
        };
        let decision = Decision {
            displacement: Some(displacement),
            ..Decision::default()
        };
        let decisions = Decisions::from([
            (Str::from("fits"), Decision::default()),
            (Str::from("full"), decision),
        ]);
        let mut plan = ClusterPlan::default();
        let text = unplanned_displacement(&decisions, &plan).unwrap();
        assert!(text.contains("full would displace up to 5 newer"), "{text}");
        plan.delete("full", 4, String::new());
        assert_eq!(unplanned_displacement(&decisions, &plan), None);
    }
}
