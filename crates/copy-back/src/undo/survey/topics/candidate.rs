//! Selects the records of one topic with the shared decision. Changes nothing.

use std::ops::Range;

use tarn_admin::brokers::{Key, Result, label};
use tarn_admin::overlap::overlap;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::undo::{self, Facts, Keeping, Selected};
use tarn_mirror_model::words::subject;
use tarn_wire::Uuid;

use super::{Found, Survey};
use crate::undo::checkpoint::{CopyState, Mistake, Receipt, Task};
use crate::undo::context::{Logs, TopicUndo, keys_of};
use crate::undo::producer::producer_id;
use crate::undo::survey::losses::Former;
use crate::undo::survey::topics::Candidate;

fn offset_count<'r>(ranges: impl Iterator<Item = &'r Range<i64>>) -> i64 {
    ranges.map(|range| range.end - range.start).sum()
}

impl Survey<'_> {
    /// The offsets that the target has of each partition.
    fn target_ranges(&self, candidate: &Candidate, on_target: &Logs) -> Result<Vec<Range<i64>>> {
        let topic = &candidate.topic;
        let mut ranges = Vec::new();
        for key in keys_of(&topic.name, candidate.logs.len() as i32) {
            ranges.push(match on_target.get(&key) {
                Some(target) => target.clone(),
                None if key.1 < topic.task.target_partitions => {
                    return Err(self.context.target.omitted(&key));
                }
                None => 0..0,
            });
        }
        Ok(ranges)
    }

    /// Completes the logs with the timestamps that only the mirror topic has.
    async fn read_last(&self, candidate: &mut Candidate, targets: &[Range<i64>]) -> Result<()> {
        let topic = &candidate.topic;
        let keys = keys_of(&topic.name, targets.len() as i32);
        let former = candidate.former.keeping;
        let mut reads = Vec::new();
        for ((key, log), target) in keys.into_iter().zip(&mut candidate.logs).zip(targets) {
            let end = match topic.task.mistake {
                Mistake::Deletion { .. } => target.start,
                _ if topic.is_snapshot() => i64::MAX,
                _ => continue,
            };
            reads.push(log.read_last(&self.context.tarn, key, end, former));
        }
        overlap(reads).await.map(drop)
    }

    /// Whether a broker has found a deletion unusual that this undo covers.
    fn is_reported(&self, topic: &TopicUndo) -> bool {
        let name = &topic.name;
        let mut open = self.open_deletions(name).into_iter();
        let since_ms = topic.task.restored_since_ms;
        let is_recorded = since_ms.is_some_and(|ms| open.any(|it| it.time_ms > ms));
        is_recorded || self.notice(name, Cause::Deletion).is_some()
    }

    fn facts(&self, candidate: &Candidate, targets: &[Range<i64>]) -> Result<Facts> {
        let Candidate { topic, former, .. } = candidate;
        let name = &topic.name;
        let is_reported = self.is_reported(topic);
        let mut partitions = Vec::new();
        for (index, (log, target)) in candidate.logs.iter().zip(targets).enumerate() {
            let key = (name.clone(), index as i32);
            let is_deletion = matches!(topic.task.mistake, Mistake::Deletion { .. });
            let remaining = match is_deletion {
                true => target.clone(),
                false => log.deleted_below..log.offsets.end,
            };
            let cause = match is_reported {
                true => undo::Cause::UnusualDeletion,
                false => undo::Cause::Deletion {
                    bytes_left: log.bytes_of(&remaining),
                },
            };
            let mut losses = vec![log.deleted(cause, remaining.start, &self.receipt(&key)?)];
            if !is_deletion {
                losses.push(log.rest());
            }
            let topic_id = Uuid(topic.task.mirror_topic.id);
            partitions.push(undo::Partition {
                losses,
                accepted_below: self.accepted.start_offset(topic_id, key.1),
                ..undo::Partition::default()
            });
        }
        Ok(Facts {
            former: former.keeping,
            is_former_certain: former.is_certain,
            selected: self.selection.selected,
            expects_deletions: self.expected.matches(name),
            now_ms: tarn_types::now_ms(),
            partitions,
            // `retention.rs` adds the target, once the configs of the lost topics are known.
            ..Facts::default()
        })
    }

    /// Adds the topic, unless it has nothing to undo.
    pub(super) async fn add(
        &self,
        found: &mut Found,
        mut candidate: Candidate,
        on_target: &Logs,
    ) -> Result<()> {
        let targets = self.target_ranges(&candidate, on_target)?;
        self.read_last(&mut candidate, &targets).await?;
        let facts = self.facts(&candidate, &targets)?;
        let decision = undo::decide(&facts);
        let Candidate {
            mut topic,
            former,
            logs,
        } = candidate;
        let losses = facts.partitions.iter().flat_map(|it| &it.losses);
        let lost_offsets = offset_count(losses.flat_map(|loss| &loss.offsets));
        let partitions = facts.partitions.iter();
        let accepted_offsets: i64 = partitions.map(undo::Partition::accepted_offsets).sum();
        let returned_offsets = offset_count(decision.returned.iter().flatten());
        if returned_offsets < lost_offsets - accepted_offsets {
            found.left_out.push(topic.name.to_string());
        }
        let is_deletion = matches!(topic.task.mistake, Mistake::Deletion { .. });
        let is_accepted = self.accepted.has_topic(Uuid(topic.task.mirror_topic.id));
        if is_accepted || accepted_offsets > 0 {
            found.add_accepted(&topic);
        }
        let is_wanted = facts.selected == Selected::ByForce;
        // A lost topic returns even if it was empty.
        let has_work = decision.returns_records() || (!is_deletion && (is_wanted || !is_accepted));
        let mut last_times = Vec::new();
        for ((mut lost, log), target) in decision.returned.into_iter().zip(&logs).zip(&targets) {
            let key = (topic.name.clone(), topic.partitions.len() as i32);
            if is_deletion && target.start > log.offsets.end {
                let offsets = subject(target.start - log.offsets.end, "offset", ["was", "were"]);
                found.warnings.push(format!(
                    "{}: {offsets} deleted before the mirror could copy them",
                    label(&key)
                ));
            }
            if topic.is_lost() {
                let receipt = self.valid_receipt(found, &topic.task, &key, target)?;
                lost = receipt.missing_in(topic.task.target_id, lost);
            }
            if !lost.is_empty() {
                topic.task.extent.add_partition(log.first_ms);
                last_times.push(log.last_ms);
            }
            let state = self.copy_state(&topic.task, lost, target);
            topic.partitions.push(state);
        }
        if topic.is_snapshot() && last_times.iter().all(Option::is_some) {
            topic.task.extent.newest_ms = last_times.into_iter().flatten().max();
        }
        topic.task.extent.former = Some(self.former_keeping(&topic, former));
        // No later undo can return what this one leaves out of a lost topic.
        topic.task.extent.is_former_certain = former.is_certain && is_deletion;
        // Whatever its policy is now, the old values of a table must not replace newer ones.
        topic.task.is_table |= former.keeping.compacts && !self.may_return_as_log(&topic);
        topic.task.extent.awaits_retention = !self.knows_retention(&topic);
        if has_work {
            found.topics.push(topic);
        }
        Ok(())
    }

    /// A definition remembers a limit that was lowered shortly before its topic was deleted.
    fn knows_retention(&self, topic: &TopicUndo) -> bool {
        topic.is_lost() && topic.is_snapshot() && self.definitions.contains_key(&topic.name)
    }

    /// Without a definition, a table that Tarn has only as a log shows no change of policy. The
    /// mirror may not copy `cleanup.policy`, or be unable to read it.
    fn former_keeping(&self, topic: &TopicUndo, former: Former) -> Keeping {
        let copy = self.tarn_configs.get(&topic.name);
        let is_log_on_tarn = copy.is_some_and(|configs| !configs.has_policy("compact"));
        let is_unknown = is_log_on_tarn && !self.definitions.contains_key(&topic.name);
        let mut keeping = former.keeping;
        keeping.compacts |= is_unknown && topic.task.is_table && !topic.is_lost();
        keeping
    }

    /// The receipt of a lost topic. The undo deletes Tarn's copy, so it must not rely on records
    /// that the `target` has lost since an earlier undo was abandoned.
    fn valid_receipt(
        &self,
        found: &mut Found,
        task: &Task,
        key: &Key,
        target: &Range<i64>,
    ) -> Result<Receipt> {
        let mut receipt = self.receipt(key)?;
        if receipt.forget_removed(task.target_id, target) {
            found.warnings.push(format!(
                "{} no longer has all records that an abandoned undo has returned, so all of them \
                 return again. Those that it still has are then there twice",
                label(key)
            ));
        }
        Ok(receipt)
    }

    fn copy_state(&self, task: &Task, lost: Vec<Range<i64>>, target: &Range<i64>) -> CopyState {
        // An abandoned undo is repeated as the same producer, unless it is forced.
        let repeated_ms = self.context.options.force.then_some(task.planned_ms);
        let identity = format!(
            "{:?} {lost:?} {} {repeated_ms:?}",
            task.mirror_topic.id, target.start
        );
        CopyState {
            next: lost.first().map_or(0, |first| first.start),
            lost,
            planned_end: target.end,
            target_next: target.end,
            producer_id: producer_id(identity.as_bytes()),
            ..CopyState::default()
        }
    }
}
