//! What the history and the archive show of earlier deletions. The undo of a lost topic is the last
//! one that can return them. Changes nothing.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use tarn_admin::brokers::Result;
use tarn_admin::{ArchivedTopic, RestorePlan, Topics, some_of, utc, utc_ms};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::undo::{Keeping, Selected};
use tarn_wire::Str;

use super::{Found, Survey};
use crate::undo::context::{Context, Step, UndoScope};
use crate::undo::survey::losses::restore_options;
use crate::undo::survey::topics::archived::RecordedDeletion;

/// The points are searched for the causes of this many of the last deletions of each topic.
const EXPLAINED_MAX: usize = 8;

/// What the topics kept, by the time of a point.
type Points = BTreeMap<i64, BTreeMap<Str, Keeping>>;

impl Survey<'_> {
    /// What a topic kept in a point. A plan costs the broker as much for one topic as for all, so
    /// the first request for a point also names the other topics whose deletions it may explain.
    async fn keeping_at(
        &self,
        name: &Str,
        time_ms: i64,
        known: &mut Points,
    ) -> Result<Option<Keeping>> {
        if let Entry::Vacant(entry) = known.entry(time_ms) {
            let may_explain = |name: &&Str| {
                let mut deletions = self.past.deletions(name).iter();
                let is_purged = self
                    .past
                    .topics(name)
                    .iter()
                    .any(|it| it.purged_ms >= Some(time_ms));
                !is_purged
                    && deletions.any(|it| {
                        self.past
                            .points_around(name, it.time_ms)
                            .binary_search(&time_ms)
                            .is_ok()
                    })
            };
            let names = self.selection.names.iter().filter(may_explain);
            let all = self
                .keepings_at(names.map(Str::to_string).collect(), time_ms)
                .await;
            // One topic that the point lacks fails the request, and each topic is then asked alone.
            entry.insert(all.unwrap_or_default());
        }
        match known[&time_ms].get(name) {
            Some(keeping) => Ok(Some(*keeping)),
            None => Ok(self
                .keepings_at(vec![name.to_string()], time_ms)
                .await?
                .remove(name)),
        }
    }

    async fn keepings_at(
        &self,
        names: Vec<String>,
        time_ms: i64,
    ) -> Result<BTreeMap<Str, Keeping>> {
        let plan = self.point_of(names, time_ms).await?;
        let topics = plan.originals.iter();
        Ok(topics
            .map(|it| (it.topic_name.clone(), self.former_in(it).keeping))
            .collect())
    }

    /// Moves the `--since` of a deletion before a recent change with which the topic keeps less.
    async fn explain(
        &self,
        name: &Str,
        deletion: &mut RecordedDeletion,
        known: &mut Points,
    ) -> Result<()> {
        let mut points_ms = self.past.points_around(name, deletion.time_ms);
        let [first_ms, .., last_ms] = *points_ms else {
            return Ok(());
        };
        let before = self.keeping_at(name, first_ms, known).await?;
        let after = self.keeping_at(name, last_ms, known).await?;
        let both = before.zip(after);
        let Some((before, after)) = both.filter(|(then, later)| later.keeps_less_than(*then))
        else {
            return Ok(());
        };
        deletion.was_table = before.compacts && !after.compacts;
        // The change lies between the first and the last of the remaining points.
        while points_ms.len() > 2 {
            let middle = points_ms.len() / 2;
            points_ms = match self.keeping_at(name, points_ms[middle], known).await? {
                Some(then) if !then.keeps_less_than(before) => &points_ms[middle..],
                _ => &points_ms[..=middle],
            };
        }
        deletion.since_ms = deletion.since_ms.min(points_ms[0]);
        Ok(())
    }

    /// Completes the deletions of the selected topics, whose events have only a time.
    pub(super) async fn find_changed_configs(&mut self) {
        let selection = self.selection;
        let mut known = Points::new();
        for name in &selection.names {
            let mut deletions = self.past.deletions(name).to_vec();
            for deletion in deletions.iter_mut().rev().take(EXPLAINED_MAX) {
                // A point that was discarded or purged meanwhile shows nothing.
                if let Err(error) = self.explain(name, deletion, &mut known).await
                    && error.is_retriable()
                {
                    self.past.gap = Some(error.to_string());
                    return;
                }
            }
            self.past.recorded.insert(name.to_string(), deletions);
        }
    }

    /// The present mirror topic in the archive.
    pub(super) fn archived_topic(&self, name: &Str) -> Option<&ArchivedTopic> {
        let id = self.on_tarn.get(name)?.id.to_string();
        self.past.topics(name).iter().find(|it| it.topic_id == id)
    }

    /// The deletions in the present mirror topic, and not in an earlier one of its name.
    pub(super) fn recorded_deletions(&self, name: &Str) -> Vec<RecordedDeletion> {
        let Some(info) = self.on_tarn.get(name) else {
            return Vec::new();
        };
        let id = info.id.to_string();
        let others = self.past.topics(name).iter().filter(|it| it.topic_id != id);
        let ended_ms = others.filter_map(|it| it.last_ms).max();
        let ended_ms = ended_ms.max(self.replaced_ms(name));
        let deletions = self.past.deletions(name).iter().copied();
        deletions.filter(|it| Some(it.time_ms) > ended_ms).collect()
    }

    fn replaced_ms(&self, name: &Str) -> Option<i64> {
        self.receipt(&(name.clone(), 0)).ok()?.replaced_ms
    }

    /// A receipt from below format level 6 has none.
    fn covered_ms(&self, name: &Str) -> Vec<Range<i64>> {
        let receipt = self.receipt(&(name.clone(), 0));
        receipt.map(|it| it.covered_ms).unwrap_or_default()
    }

    pub(super) fn is_accepted(&self, name: &Str, deletion: &RecordedDeletion) -> bool {
        let info = self.on_tarn.get(name);
        let acceptance = info.and_then(|info| self.accepted.get(info.id));
        acceptance.is_some_and(|it| it.time_ms >= deletion.time_ms)
    }

    /// Those that are neither undone nor accepted.
    pub(super) fn open_deletions(&self, name: &Str) -> Vec<RecordedDeletion> {
        let mut deletions = self.recorded_deletions(name);
        let covered_ms = self.covered_ms(name);
        deletions.retain(|it| !it.is_undone(&covered_ms) && !self.is_accepted(name, it));
        deletions
    }

    fn can_return(&self, name: &Str, deletion: &RecordedDeletion) -> bool {
        let purged_ms = self.archived_topic(name).and_then(|it| it.purged_ms);
        let first_ms = self.past.points_ms.first();
        first_ms.is_some_and(|ms| *ms < deletion.time_ms) && purged_ms < Some(deletion.since_ms)
    }

    /// The `--since` that covers the open deletions whose records the archive still has.
    pub(super) fn recorded_since_ms(&self, name: &Str) -> Option<i64> {
        let open = self.open_deletions(name).into_iter();
        let returnable = open.filter(|it| self.can_return(name, it));
        returnable.map(|it| it.since_ms).min()
    }

    /// Names the open deletions that the undo of a lost topic leaves.
    pub(super) fn warn_of_earlier_deletions(&self, found: &mut Found) {
        let mut lost = Vec::new();
        for topic in &found.topics {
            if !topic.is_lost() || topic.step != Step::Planned {
                continue;
            }
            let name = &topic.name;
            lost.push(name.to_string());
            let since_ms = match self.context.options.scope {
                UndoScope::Since(time_ms) => Some(time_ms),
                _ => self.last_point_ms(name),
            };
            let open = self.open_deletions(name).into_iter();
            let (kept, gone): (Vec<_>, Vec<_>) = open.partition(|it| self.can_return(name, it));
            if let Some(deletion) = gone.last() {
                found.warnings.push(format!(
                    "Records of {name} that were deleted at {} do not return, because the archive \
                     no longer has that time",
                    utc(deletion.time_ms)
                ));
            }
            if let Some(deletion) = kept.iter().find(|it| Some(it.time_ms) <= since_ms) {
                found.warnings.push(format!(
                    "Records of {name} that were deleted at {} do not return, and no later undo \
                     can return them. To include them, use --since {}",
                    utc(deletion.time_ms),
                    utc(deletion.since_ms)
                ));
            }
        }
        if let Some(gap) = self.past.gap.as_ref().filter(|_| !lost.is_empty()) {
            found.warnings.push(format!(
                "Tarn cannot tell whether records of {} were deleted before the topic was: {gap}. \
                 Such records return only with --since and a time before their deletion, and no \
                 later undo can return them",
                some_of(&lost)
            ));
        }
    }

    /// The topics as they were at a time, even if some of their records are unavailable.
    pub(super) async fn point_of(&self, names: Vec<String>, time_ms: i64) -> Result<RestorePlan> {
        let Context { admin, mirror, .. } = self.context;
        let mut options = restore_options(time_ms, None);
        options.force = true;
        let topics = Topics::Names(names);
        admin.plan_restore(mirror, &topics, &options).await
    }

    async fn log_starts(&self, name: &Str, time_ms: i64) -> Result<Vec<i64>> {
        let plan = self.point_of(vec![name.to_string()], time_ms).await?;
        Ok(plan.logs.iter().map(|log| log.start_offset).collect())
    }

    /// A time at which the archive has records of the `former` topic that were deleted after
    /// `since_ms`, and that the undo of `replacing_ms` has not covered.
    async fn left_at_ms(
        &self,
        name: &Str,
        former: &ArchivedTopic,
        since_ms: i64,
        replacing_ms: &Range<i64>,
    ) -> Result<Option<i64>> {
        let Some((first_ms, last_ms)) = former.first_ms.zip(former.last_ms) else {
            return Ok(None);
        };
        let from_ms = since_ms.max(first_ms).min(last_ms);
        let covered_ms = self.covered_ms(name);
        let mut deletions = self.past.deletions(name).iter();
        let open = deletions.find(|it| it.time_ms > from_ms && !it.is_undone(&covered_ms));
        if let Some(deletion) = open.filter(|it| it.time_ms <= replacing_ms.end) {
            return Ok(Some(deletion.since_ms.max(from_ms).min(last_ms)));
        }
        let to_ms = last_ms.min(replacing_ms.start);
        if self.selection.selected == Selected::WithOthers || to_ms <= from_ms {
            return Ok(None);
        }
        let before = self.log_starts(name, from_ms).await?;
        let after = self.log_starts(name, to_ms).await?;
        let has_moved = before.iter().zip(&after).any(|(then, later)| then < later);
        Ok(has_moved.then_some(from_ms))
    }

    /// Names the records of replaced topics that only a restore has. Their offsets mean nothing in
    /// the present topic, so no receipt could keep an undo from returning them twice.
    pub(super) async fn warn_of_former_topics(&self, found: &mut Found) {
        let UndoScope::Since(since_ms) = self.context.options.scope else {
            return;
        };
        let mirror = &self.context.mirror;
        for name in &self.selection.names {
            let Some(replaced_ms) = self.replaced_ms(name).filter(|ms| *ms > since_ms) else {
                continue;
            };
            let mut doubt = self.past.gap.clone();
            let mut left_ms = None;
            let covered_ms = self.covered_ms(name);
            if let Some(replacing_ms) = covered_ms.iter().find(|it| it.end == replaced_ms) {
                for former in self.past.topics(name) {
                    if left_ms.is_some() || former.first_ms > Some(replaced_ms) {
                        break;
                    }
                    match self.left_at_ms(name, former, since_ms, replacing_ms).await {
                        Ok(time_ms) => left_ms = time_ms,
                        Err(error) => doubt = Some(error.to_string()),
                    }
                }
            } else if self.has_archive {
                doubt = Some("it has not stored how far back that undo has reached".into());
            }
            let replaced = format!("An undo has replaced {name} at {}", utc(replaced_ms));
            if let Some(time_ms) = left_ms {
                found.warnings.push(format!(
                    "{replaced}. Records that were deleted from the former topic before that are \
                     left, and no undo can return them now. To get them on Tarn: {}",
                    Command::mirror(Subcommand::Restore, mirror)
                        .operand(name)
                        .option("--to", &utc_ms(time_ms))
                ));
            } else if let Some(doubt) = doubt {
                found.warnings.push(format!(
                    "{replaced}. Tarn cannot tell whether deleted records of the former topic are \
                     left, which only tarn mirror restore would have: {doubt}"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_undone_only_by_a_later_undo_from_an_earlier_point() {
        let deletion = RecordedDeletion::noticed_at(100_000);
        for (covered_ms, is_undone) in [
            (90_000..200_000, true),
            (100_000..200_000, true),
            (110_000..200_000, false),
            (90_000..99_000, false),
            (100_000..100_000, false),
        ] {
            let found = deletion.is_undone(std::slice::from_ref(&covered_ms));
            assert_eq!(found, is_undone, "{covered_ms:?}");
        }
    }
}
