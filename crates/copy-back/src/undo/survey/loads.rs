//! Measures what an undo has yet to append to each partition. The checks of the record limits, of
//! the retention and of the disks all use this one result. A log in the archive cannot be read, so
//! the run measures again once it is restored. Changes nothing.

use std::collections::BTreeMap;
use std::ops::Range;

use tarn_admin::RestorePlan;
use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::overlap::overlap;
use tarn_records::Record;
use tarn_wire::messages::mirror_archive_response::RestoredPartition;

use crate::copy::addition::{self, Addition, Depth, READ_BYTES};
use crate::copy::batch_limit::BatchLimit;
use crate::copy::batches::{Batch, TopicRules, pack_selected};
use crate::copy::key_slices::KeySlices;
use crate::copy::lanes::LANES;
use crate::copy::limits::Limits;
use crate::copy::records::scan;
use crate::copy::space::{self, Load};
use crate::copy::target::{TargetTopics, rules};
use crate::undo::checkpoint::CopyState;
use crate::undo::context::{Context, Loads, Step, TopicUndo, staging_key};
use crate::undo::run::log_copy;
use crate::undo::run::target;
use crate::undo::survey::losses::Density;

/// A few megabytes. Several partitions are measured at the same time.
const KEYS_MAX: usize = 100_000;

pub(crate) struct Sizes<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) topics: &'a [TopicUndo],
    /// The logs that have yet to be restored.
    pub(crate) restore: Option<&'a RestorePlan>,
    /// Whether the staging topics of the planned topics exist already.
    pub(crate) is_restored: bool,
}

/// One partition of an undo.
struct Log<'a> {
    topic: &'a TopicUndo,
    state: CopyState,
    /// The partition on Tarn that has its records.
    source: Key,
    /// That partition, if it has yet to be restored.
    archived: Option<&'a RestoredPartition>,
    rules: TopicRules,
    load: Load,
}

impl Sizes<'_> {
    /// Fails if the undo would fill a disk of the target. `lacking` is the comparison of the lost
    /// topics, without the configs that stay unset.
    pub(crate) async fn add_to(
        &self,
        plan: &mut ClusterPlan,
        lacking: &TargetTopics,
        loads: &Loads,
    ) -> Result<()> {
        let Context { tarn, target, .. } = self.context;
        if self.topics.iter().all(|topic| topic.partitions.is_empty()) {
            return Ok(());
        }
        let is_unmeasured = |it: &&TopicUndo| {
            let first = loads.get(&(it.name.clone(), 0));
            it.task.is_table
                && it.awaits_restore()
                && first.is_some_and(|it| it.limits.size.is_some())
        };
        plan.unchecked
            .extend(self.topics.iter().filter(is_unmeasured).map(|topic| {
            format!(
                "whether the last values of {} fit its retention.bytes. The run checks that first",
                topic.name
            )
        }));
        let batch_limit = BatchLimit::choose(target, None).await;
        plan.notes.extend(batch_limit.undo_notes());
        let appended = |mut loads: Loads| {
            for ((name, _), load) in &mut loads {
                let lost = lacking.get(name);
                load.limits = lost.map_or(load.limits, |it| it.limits.with_copied_configs);
            }
            Vec::from_iter(loads.into_values().filter(|it| it.addition.bytes() > 0))
        };
        let outcome = space::add_to(plan, &appended(loads.clone()), LANES, tarn, target).await;
        // No option overrides a rejection, so samples must not cause one.
        let is_sampled = |load: &Load| load.can_reject && load.addition.is_estimate;
        if outcome.is_err() && loads.values().any(is_sampled) {
            let loads = appended(self.measure(lacking, true).await?);
            return space::add_to(plan, &loads, LANES, tarn, target).await;
        }
        outcome
    }

    /// Without `is_exact`, a long log is estimated unless a limit of its topic can reject the undo.
    pub(crate) async fn measure(&self, lacking: &TargetTopics, is_exact: bool) -> Result<Loads> {
        let partitions: usize = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        if partitions == 0 {
            return Ok(Loads::new());
        }
        let sample = Depth::Sample((READ_BYTES / partitions as i64).max(1));
        let configs = target::read_configs(self.context).await?;
        let brokers = self.context.target.cluster.view().brokers.len();
        let mut archived: BTreeMap<Key, &RestoredPartition> = BTreeMap::new();
        for log in self.restore.iter().flat_map(|plan| &plan.logs) {
            archived.insert((log.topic_name.clone(), log.partition_index), log);
        }
        let mut jobs = Vec::new();
        for topic in self.topics.iter().filter(|it| it.step != Step::Verified) {
            let (limits, rules, replicas) = if let Some(lost) = lacking.get(&topic.name) {
                let limits = lost.limits.with_copied_configs;
                (
                    limits,
                    limits.applied_to(lost.rules),
                    lost.new_replicas(brokers),
                )
            } else {
                let current = configs.get(&topic.name).cloned().unwrap_or_default();
                let replicas = topic.task.mirror_topic.replicas.max(1) as usize;
                (
                    Limits::of(&current),
                    rules(&current, &current, None),
                    replicas,
                )
            };
            for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
                let source = match self.is_restored {
                    true => staging_key(&key),
                    false => topic.source_of(&key),
                };
                let archived = archived.get(&source).copied();
                let load = Load {
                    key,
                    addition: Addition::default(),
                    can_reject: is_measurable(topic.step, topic.task.is_table, archived),
                    limits,
                    replicas,
                };
                let log = Log {
                    topic,
                    state: state.clone(),
                    source,
                    archived,
                    rules,
                    load,
                };
                let is_whole = is_exact || limits.is_strict() || log.can_exceed_size_limit();
                let depth = if is_whole { Depth::Whole } else { sample };
                jobs.push(log.measure(self.context, depth));
            }
        }
        let loads = overlap(jobs).await?.into_iter();
        Ok(loads.map(|load| (load.key.clone(), load)).collect())
    }
}

impl Log<'_> {
    /// Records of any size may return to an empty partition that keeps them as their topic did.
    fn can_exceed_size_limit(&self) -> bool {
        let Some(limit) = self.load.limits.size else {
            return false;
        };
        let former = self.topic.task.extent.former;
        let is_as_before = former.is_some_and(|it| it.retention_bytes == Some(limit.bytes));
        let is_empty = self.topic.step == Step::Planned && self.state.planned_end == 0;
        !(is_empty && is_as_before && self.rules.stored_codec.is_none())
    }

    async fn measure(mut self, context: &Context<'_>, depth: Depth) -> Result<Load> {
        let task = &self.topic.task;
        let is_limited = self.load.limits.size.is_some();
        if is_limited && self.topic.step == Step::Staged && !task.is_table {
            log_copy::catch_up(context, task, &self.load.key, &mut self.state).await;
        }
        let lost = self.state.lost_within(self.state.next..i64::MAX);
        let mut total = Addition::default();
        if self.archived.is_some() && is_limited && task.is_table {
            // Only its last values return, and their size is unknown until they are restored.
        } else if let Some(log) = self.archived {
            total.records = self.state.lost_below(i64::MAX);
            let (bytes, offsets) = (log.bytes, log.end_offset - log.start_offset);
            total.record_bytes = Density { bytes, offsets }.bytes_of(total.records.min(offsets));
        } else if is_limited && task.is_table {
            total = last_values(&context.tarn, &self.source, &lost, &self.rules).await?;
        } else {
            let is_packed = self.load.can_reject || depth == Depth::Whole;
            let weigh = |batches: &mut [Batch], from: i64| match is_packed {
                true => Addition::packed(batches, from, &self.rules),
                false => Ok(Addition::stored(batches)),
            };
            for offsets in lost {
                let part = addition::measure(&context.tarn, &self.source, offsets, depth, &weigh);
                total.include(&part.await?);
            }
        }
        self.load.addition = total;
        Ok(self.load)
    }
}

/// The batches with the last record of each key. If there are too many keys, every record of some
/// keys counts.
async fn last_values(
    brokers: &Brokers,
    key: &Key,
    ranges: &[Range<i64>],
    rules: &TopicRules,
) -> Result<Addition> {
    let mut last = KeySlices::<i64>::new(KEYS_MAX);
    for offsets in ranges {
        let note = |batch: &Batch| {
            // The second pass reports a batch that cannot be read.
            let records = batch.records().into_iter().filter(|_| batch.is_visible);
            let records = records.flatten().map_while(std::result::Result::ok);
            for record in records.filter(|it| offsets.contains(&it.offset)) {
                last.update(&record, |offset, latest| *offset = latest.offset);
            }
        };
        scan(brokers, key, offsets.clone(), note).await?;
    }
    let mut total = Addition::default();
    for offsets in ranges {
        let select = |record: Record| {
            let is_last = last.get(&record).is_none_or(|it| *it == record.offset);
            (is_last && offsets.contains(&record.offset)).then_some(record)
        };
        let weigh = |batches: &mut [Batch], _: i64| {
            Addition::of(batches, pack_selected(batches, select, (0, 0), rules)?)
        };
        let part = addition::measure(brokers, key, offsets.clone(), Depth::Whole, &weigh);
        total.include(&part.await?);
    }
    Ok(total)
}

/// Whether Tarn's log shows what the undo will append. It does not in these cases:
///
/// * A table gets only the latest value of each key, and only if the target needs that value.
/// * A log in the archive cannot be read before it is restored.
/// * An earlier run can have returned far more records than its checkpoints show.
fn is_measurable(step: Step, is_table: bool, archived: Option<&RestoredPartition>) -> bool {
    !is_table && archived.is_none() && step == Step::Planned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_undo_of_a_log_that_can_be_read_is_measured() {
        let log = RestoredPartition::default();
        for (step, is_table, archived, expected) in [
            (Step::Planned, false, None, true),
            (Step::Planned, true, None, false),
            (Step::Planned, false, Some(&log), false),
            (Step::Planned, true, Some(&log), false),
            (Step::Staged, false, None, false),
            (Step::Staged, true, None, false),
        ] {
            let found = is_measurable(step, is_table, archived);
            assert_eq!(found, expected, "{step:?} {is_table}");
        }
    }
}
