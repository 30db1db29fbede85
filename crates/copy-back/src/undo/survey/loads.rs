//! Estimates what an undo has yet to append to each partition, for the space and the time of its
//! plan. If the estimate for a log in the archive does not fit, the run measures that log once it
//! is restored. Changes nothing.

use std::collections::BTreeMap;

use tarn_admin::RestorePlan;
use tarn_admin::brokers::{Key, Result};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::overlap::overlap;
use tarn_mirror_model::config::MirrorConfig;
use tarn_wire::messages::mirror_archive_response::RestoredPartition;

use crate::copy::addition::{self, Addition, Depth, READ_BYTES};
use crate::copy::batch_limit::BatchLimit;
use crate::copy::batches::{Batch, TopicRules};
use crate::copy::lanes::LANES;
use crate::copy::limits::Limits;
use crate::copy::space::{self, Load, Room};
use crate::copy::target::{TargetTopics, rules};
use crate::undo::checkpoint::CopyState;
use crate::undo::context::{Context, Step, TopicUndo, staging_key};
use crate::undo::run::target;
use crate::undo::survey::losses::Density;

pub(crate) struct Sizes<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) topics: &'a [TopicUndo],
    pub(crate) restore: Option<&'a RestorePlan>,
    /// Whether the staging topics of the planned topics exist already.
    pub(crate) is_restored: bool,
    /// The comparison of the lost topics.
    pub(crate) lacking: &'a TargetTopics,
}

/// Fails if the undo would fill a disk of the target, now that its staging topics exist.
pub(crate) async fn check_restored(
    context: &Context<'_>,
    config: &MirrorConfig,
    topics: &[TopicUndo],
) -> Result<()> {
    let lacking = target::compare(context, config, topics).await?;
    let sizes = Sizes {
        context,
        topics,
        restore: None,
        is_restored: true,
        lacking: &lacking,
    };
    let mut unused_plan = ClusterPlan::new(context.target.name);
    sizes.add_to(&mut unused_plan).await?;
    Ok(())
}

impl Sizes<'_> {
    /// Fails if the undo would fill a disk of the target.
    pub(crate) async fn add_to(&self, plan: &mut ClusterPlan) -> Result<Room> {
        let Context { tarn, target, .. } = self.context;
        let partitions: usize = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        if partitions == 0 {
            return Ok(Room::Enough);
        }
        let batch_limit = BatchLimit::choose(target, None).await;
        plan.notes.extend(batch_limit.undo_notes());
        let share = READ_BYTES / partitions as i64;
        let mut loads = self.loads(Depth::Sample(share.max(1))).await?;
        let mut outcome = space::add_to(plan, &loads, LANES, tarn, target).await;
        // No option overrides a rejection, so samples must not cause one.
        let is_sampled = |load: &Load| load.can_reject && load.addition.is_estimate;
        if outcome.is_err() && loads.iter().any(is_sampled) {
            loads = self.loads(Depth::Whole).await?;
            outcome = space::add_to(plan, &loads, LANES, tarn, target).await;
        }
        outcome
    }

    async fn loads(&self, depth: Depth) -> Result<Vec<Load>> {
        let configs = target::read_configs(self.context).await?;
        let brokers = self.context.target.cluster.view().brokers.len();
        let mut archived: BTreeMap<Key, &RestoredPartition> = BTreeMap::new();
        for log in self.restore.iter().flat_map(|plan| &plan.logs) {
            archived.insert((log.topic_name.clone(), log.partition_index), log);
        }
        let mut loads = Vec::new();
        let mut jobs = Vec::new();
        for topic in self.topics.iter().filter(|it| it.step != Step::Verified) {
            let (limits, packing, replicas) = match self.lacking.get(&topic.name) {
                Some(lost) => {
                    let limits = lost.limits.with_copied_configs;
                    let packing = limits.applied_to(lost.rules);
                    (limits, packing, lost.new_replicas(brokers))
                }
                None => {
                    let current = configs.get(&topic.name).cloned().unwrap_or_default();
                    let replicas = topic.task.mirror_topic.replicas.max(1) as usize;
                    let packing = rules(&current, &current, None);
                    (Limits::of(&current), packing, replicas)
                }
            };
            for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
                let source = match self.is_restored {
                    true => staging_key(&key),
                    false => topic.source_of(&key),
                };
                let log = archived.get(&source).copied();
                let can_reject = is_measurable(topic.step, topic.task.is_table, log);
                let packing = can_reject.then_some(packing);
                jobs.push(self.remainder(source, state, log, packing, depth));
                loads.push((key, can_reject, limits, replicas));
            }
        }
        let additions = overlap(jobs).await?;
        let mut measured = Vec::new();
        for ((key, can_reject, limits, replicas), addition) in loads.into_iter().zip(additions) {
            if addition.bytes() > 0 {
                measured.push(Load {
                    key,
                    addition,
                    can_reject,
                    limits,
                    replicas,
                });
            }
        }
        Ok(measured)
    }

    /// The records that no run has returned. `archived` is their log if it has yet to be restored.
    /// With `packing`, the result has the batches of the copy instead of those that Tarn stores.
    async fn remainder(
        &self,
        source: Key,
        state: &CopyState,
        archived: Option<&RestoredPartition>,
        packing: Option<TopicRules>,
        depth: Depth,
    ) -> Result<Addition> {
        let mut total = Addition::default();
        if let Some(log) = archived {
            total.records = state.lost_below(i64::MAX);
            let all = log.end_offset - log.start_offset;
            let density = Density {
                bytes: log.bytes,
                offsets: all,
            };
            total.record_bytes = density.bytes_of(total.records.min(all));
            return Ok(total);
        }
        let tarn = &self.context.tarn;
        let weigh = |batches: &mut [Batch], from: i64| match &packing {
            Some(packing) => Addition::packed(batches, from, packing, false),
            None => Ok(Addition::stored(batches)),
        };
        for lost in &state.lost {
            let offsets = lost.start.max(state.next)..lost.end;
            total.include(&addition::measure(tarn, &source, offsets, depth, &weigh).await?);
        }
        Ok(total)
    }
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
