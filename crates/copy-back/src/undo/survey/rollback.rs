//! The part of the plan that only a rollback needs: where its times fall in each partition of the
//! target, and how many keys it changes and spares. Changes nothing.
//!
//! The restore point before `--to` has the old values. The target's own records from after that
//! point complete them up to the time.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::archive::request;
use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, RestoreOptions, RestorePlan, Topics, point_time, utc_ms};
use tarn_client::Bound;
use tarn_mirror_model::accepted::Acceptances;
use tarn_mirror_model::archive::ArchiveAction;
use tarn_records::Record;
use tarn_types::TimeMs;
use tarn_wire::messages::MirrorArchiveRequest;
use tarn_wire::messages::mirror_archive_response::{ArchiveTopic, PointBounds};
use tarn_wire::{Str, Uuid};

use crate::copy::key_slices::KEYS_MAX;
use crate::undo::checkpoint::{CopyState, Mistake, Receipt, Task};
use crate::undo::context::{Context, STAGING_PREFIX, Step, TopicUndo, UndoScope, parse};
use crate::undo::keys::Keys;
use crate::undo::obstacle::Obstacle;
use crate::undo::reader::{Deleted, Reader};
use crate::undo::report::rollback_text;
use crate::undo::rollback_rule::{Cut, Uncertain};
use crate::undo::survey::losses::restore_options;
use crate::undo::survey::rollback_scan;
use crate::undo::survey::time_window::{PointOffsets, TimeWindow};

const PREVIEW_DELETION: &str =
    "To see what an undo would return, run the command with --dry-run and without --to";

/// The error for a topic that was deleted on Tarn.
pub(crate) fn deleted(name: &Str) -> AdminError {
    AdminError::Precondition(format!("Topic {name} was deleted. {PREVIEW_DELETION}"))
}

/// Fails unless the target has the topic as a table.
pub(crate) fn check_topic(name: &Str, is_lost: bool, is_table: bool) -> Result<()> {
    if is_lost {
        return Err(AdminError::Precondition(format!(
            "Topic {name} was deleted at the source. {PREVIEW_DELETION}"
        )));
    }
    if !is_table {
        return Err(AdminError::Precondition(format!(
            "Topic {name} is not compacted, so --to does not apply. --since with --dry-run shows \
             which deleted records can return"
        )));
    }
    Ok(())
}

/// Plans the restore that has the old values. `options` has the time of the rollback.
pub(crate) async fn plan_restore(
    context: &Context<'_>,
    names: Vec<String>,
    mut options: RestoreOptions,
) -> Result<(RestorePlan, Mistake)> {
    let untiered = ("remote.storage.enable".into(), "false".into());
    options.configs.push(untiered);
    options.force = context.options.force;
    let topics = Topics::Names(names);
    let admin = context.admin;
    let attempt = || admin.plan_restore(&context.mirror, &topics, &options);
    let plan = context.tarn.retrying(attempt).await?;
    let keep_after_ms = match context.options.scope {
        UndoScope::Rollback { keep_after_ms, .. } => keep_after_ms,
        UndoScope::Reported | UndoScope::Since(_) => None,
    };
    let mistake = Mistake::BadValues {
        point_ms: plan.point_ms,
        keep_after_ms,
    };
    Ok((plan, mistake))
}

/// Plans the cuts of a continued rollback again if its checkpoints lack them, as they do below
/// format level 6. Without them it would replace values that were correct at its time.
async fn complete_continued(
    context: &Context<'_>,
    topic: &mut TopicUndo,
) -> Result<Option<String>> {
    let Mistake::BadValues {
        point_ms,
        keep_after_ms,
    } = topic.task.mistake
    else {
        return Ok(None);
    };
    if topic.step != Step::Staged || topic.partitions.iter().all(|state| state.cut.is_some()) {
        return Ok(None);
    }
    let unknown = Obstacle::UnknownTime(point_ms).error(&context.mirror, &topic.name);
    let UndoScope::Rollback { to_ms, .. } = context.options.scope else {
        return Err(unknown);
    };
    let names = vec![topic.name.to_string()];
    let plan = match plan_restore(context, names, restore_options(to_ms, None)).await {
        Ok((plan, _)) => plan,
        Err(error) => return Err(AdminError::Differs(format!("{error}\n{unknown}"))),
    };
    let Some(original) = plan.originals.first().filter(|_| plan.point_ms == point_ms) else {
        return Err(unknown);
    };
    let rollback = Rollback::read(context, &plan, to_ms, keep_after_ms).await?;
    rollback.limit(topic, original).await
}

/// Completes the continued rollbacks among `topics` and those that `restore` was planned for, and
/// removes those that have been done.
pub(crate) async fn complete(
    context: &Context<'_>,
    topics: &mut Vec<TopicUndo>,
    restore: Option<&RestorePlan>,
    warnings: &mut Vec<String>,
) -> Result<()> {
    for topic in topics.iter_mut() {
        warnings.extend(Box::pin(complete_continued(context, topic)).await?);
    }
    let UndoScope::Rollback {
        to_ms,
        keep_after_ms,
    } = context.options.scope
    else {
        return Ok(());
    };
    let Some(plan) = restore else {
        return Ok(());
    };
    let rollback = Rollback::read(context, plan, to_ms, keep_after_ms).await?;
    let mut done = BTreeSet::new();
    for original in &plan.originals {
        let name = &original.topic_name;
        let Some(topic) = topics.iter_mut().find(|topic| topic.name == *name) else {
            continue;
        };
        if topic.task.target_partitions != original.partitions {
            return Err(AdminError::Precondition(format!(
                "Topic {name} had another partition count then, so its keys have moved"
            )));
        }
        if let Some(time_ms) = rollback.done_to_ms(topic)? {
            warnings.push(format!(
                "{name} has been rolled back to {}, except for any keys that were spared. --force \
                 with --dry-run shows what another rollback would change",
                utc_ms(time_ms)
            ));
            done.insert(name);
            continue;
        }
        warnings.extend(rollback.limit(topic, original).await?);
    }
    topics.retain(|topic| !done.contains(&topic.name));
    Ok(())
}

/// Whether the offsets of a point are those of the target. What Tarn was given in an earlier
/// failover can have other offsets since the failback.
fn describes_target(point: &PointBounds, task: &Task) -> bool {
    let is_of_failover = task
        .failover_ms
        .is_some_and(|time_ms| time_ms <= point.time_ms);
    point.topic_id.0 == task.mirror_topic.id && (!point.is_writable || is_of_failover)
}

struct Rollback<'a> {
    context: &'a Context<'a>,
    plan: &'a RestorePlan,
    to_ms: i64,
    keep_after_ms: Option<i64>,
    /// The restore points around these times. Each partition of the plan has the plan's point.
    points: BTreeMap<Key, Vec<PointBounds>>,
    accepted: Acceptances,
}

impl<'a> Rollback<'a> {
    async fn read(
        context: &'a Context<'a>,
        plan: &'a RestorePlan,
        to_ms: i64,
        keep_after_ms: Option<i64>,
    ) -> Result<Rollback<'a>> {
        let mut rollback = Rollback {
            context,
            plan,
            to_ms,
            keep_after_ms: keep_after_ms.map(|time_ms| time_ms.max(to_ms)),
            points: BTreeMap::new(),
            accepted: context.admin.acceptances(&context.mirror).await?,
        };
        rollback.read_points().await?;
        Ok(rollback)
    }

    /// Decides which keys the rollback of a topic may change. The text is a warning.
    async fn limit(
        &self,
        topic: &mut TopicUndo,
        original: &ArchiveTopic,
    ) -> Result<Option<String>> {
        if self.has_same_offsets(topic, original) {
            return self.cut_topic(topic).await;
        }
        let warning = self.whole_table(original)?;
        // Each key of the point can get a value, and each key of the target a tombstone.
        let target = &self.context.target;
        let starts = target.offsets(&topic.keys(), Bound::LogStart).await?;
        let mut changed_keys = 0;
        for (state, start) in topic.partitions.iter().zip(starts) {
            changed_keys += state.lost_below(i64::MAX) + (state.planned_end - start).max(0);
        }
        topic.task.changed_keys = Some(changed_keys);
        Ok(Some(warning))
    }

    async fn read_points(&mut self) -> Result<()> {
        let context = self.context;
        let plan = self.plan;
        let mut names = Vec::new();
        for original in &plan.originals {
            names.push(original.topic_name.clone());
        }
        let mut times = BTreeSet::from([plan.point_ms, self.to_ms]);
        times.extend(self.keep_after_ms);
        for time_ms in times {
            let locate = MirrorArchiveRequest {
                time_ms,
                prefix: STAGING_PREFIX.into(),
                topics: names.clone(),
                ..request(&context.mirror, ArchiveAction::Locate)
            };
            let attempt = || context.admin.call_own(&locate);
            let bounds = match context.tarn.retrying(attempt).await {
                Ok(response) => response.bounds,
                Err(error) if error.is_unknown_action() => break,
                Err(error) => return Err(error),
            };
            for point in bounds {
                let key = (point.topic_name.clone(), point.partition_index);
                self.points.entry(key).or_default().push(point);
            }
        }
        // A broker of an earlier release reports only the end of the planned point, and no lag.
        let ids = plan.originals.iter();
        let ids = BTreeMap::from_iter(ids.map(|topic| (&topic.topic_name, topic.topic_id)));
        for log in &plan.logs {
            let key = (log.topic_name.clone(), log.partition_index);
            let points = self.points.entry(key).or_default();
            if points.iter().all(|point| point.time_ms != plan.point_ms) {
                points.push(PointBounds {
                    time_ms: plan.point_ms,
                    topic_id: ids.get(&log.topic_name).copied().unwrap_or_default(),
                    stable_offset: log.end_offset,
                    end_offset: log.end_offset,
                    high_watermark: log.end_offset,
                    ..Default::default()
                });
            }
        }
        Ok(())
    }

    fn planned_point(&self, key: &Key) -> Option<&PointBounds> {
        let mut points = self.points.get(key)?.iter();
        points.find(|point| point.time_ms == self.plan.point_ms)
    }

    /// The time of an earlier rollback that this one would repeat. A receipt below format level 6
    /// has only the time of the restore point.
    fn done_to_ms(&self, topic: &TopicUndo) -> Result<Option<i64>> {
        let stored = parse(&self.context.stored, &(topic.name.clone(), 0))?;
        let receipt = Receipt::current(stored, topic.task.failover_ms);
        let is_repeated = |time_ms: &i64| {
            [self.to_ms, self.plan.point_ms].contains(time_ms) && !self.context.options.force
        };
        let time_ms = receipt.rollback_time_ms.or(receipt.rolled_back_to_ms);
        Ok(time_ms.filter(is_repeated))
    }

    /// Whether the target continues the logs of the planned point.
    fn has_same_offsets(&self, topic: &TopicUndo, original: &ArchiveTopic) -> bool {
        let continues = |(key, state): (&Key, &CopyState)| {
            self.planned_point(key).is_some_and(|point| {
                describes_target(point, &topic.task) && point.end_offset <= state.planned_end
            })
        };
        let keys = topic.keys();
        original.topic_id.0 == topic.task.mirror_topic.id
            && keys.iter().zip(&topic.partitions).all(continues)
    }

    /// Without common offsets, only the whole table can return to the point. The text is a warning.
    fn whole_table(&self, original: &ArchiveTopic) -> Result<String> {
        let name = &original.topic_name;
        let problem = format!(
            "Topic {name} was recreated, truncated or failed back after the restore point of {}, \
             so the keys that were written after {} are unknown",
            point_time(self.plan.point_ms),
            utc_ms(self.to_ms)
        );
        let accepted = match self.accepted.get(original.topic_id) {
            Some(_) => " and return records whose deletion is accepted",
            None => "",
        };
        let effect = format!(
            "gives all keys their value of that point, which can replace correct values{accepted}. \
             --keep-after then compares only timestamps"
        );
        match self.context.options.force {
            true => Ok(format!("{problem}. This rollback {effect}")),
            false => Err(AdminError::Precondition(format!(
                "{problem}. --force {effect}"
            ))),
        }
    }

    /// Finds the times in one partition.
    async fn cut(&self, key: &Key, task: &Task, state: &CopyState) -> Result<Cut> {
        let planned_end = state.planned_end;
        let target = &self.context.target;
        let planned = self.planned_point(key);
        let planned = planned.ok_or_else(|| self.context.tarn.omitted(key))?;
        let mut points = Vec::new();
        // A continued rollback must judge the timestamps as its first run did.
        let now_ms = task.planned_ms;
        for point in &self.points[key] {
            if describes_target(point, task) && point.time_ms <= now_ms.max(planned.time_ms) {
                points.push(PointOffsets {
                    time_ms: point.time_ms,
                    complete_until_ms: Some(point.complete_until_ms).filter(|ms| *ms >= 0),
                    end_offset: point.end_offset,
                    high_watermark: point.high_watermark,
                });
            }
        }
        let window = TimeWindow::new(self.to_ms, &points, planned_end, TimeMs(now_ms));
        let around_to = rollback_scan::locate(target, key, window, planned_end).await?;
        let mut around_keep_after = None;
        if let Some(time_ms) = self.keep_after_ms {
            let window = TimeWindow::new(time_ms, &points, planned_end, TimeMs(now_ms));
            around_keep_after =
                Some(rollback_scan::locate(target, key, window, planned_end).await?);
        }
        Ok(Cut {
            to_ms: self.to_ms,
            point_stable: planned.stable_offset,
            point_end: planned.end_offset,
            around_to,
            around_keep_after,
            accepted_below: self
                .accepted
                .start_offset(Uuid(task.mirror_topic.id), key.1),
            is_forced: self.context.options.force,
        })
    }

    /// Gives each partition its cut, and counts the keys. If that is too much to read, each offset
    /// counts as a key, and the result has a warning.
    async fn cut_topic(&self, topic: &mut TopicUndo) -> Result<Option<String>> {
        let target = &self.context.target;
        let keys = topic.keys();
        let mut jobs = Vec::new();
        for (key, state) in keys.iter().zip(&topic.partitions) {
            jobs.push(self.cut(key, &topic.task, state));
        }
        let cuts = overlap(jobs).await?;
        let mut offsets = 0;
        for (state, cut) in topic.partitions.iter_mut().zip(&cuts) {
            offsets += state.planned_end - cut.point_stable;
            state.cut = Some(cut.clone());
        }
        if offsets > KEYS_MAX as i64 {
            topic.task.changed_keys = Some(offsets);
            return Ok(Some(rollback_text::uncounted(topic)));
        }
        let mistake = topic.task.mistake;
        let mut jobs = Vec::new();
        for ((key, state), cut) in keys.iter().zip(&topic.partitions).zip(cuts) {
            jobs.push(count_keys(target, key, mistake, cut, state));
        }
        let counts = overlap(jobs).await?;
        let mut changed_keys = 0;
        for (state, (changed, uncertain)) in topic.partitions.iter_mut().zip(counts) {
            changed_keys += changed;
            state.uncertain = Some(uncertain);
        }
        topic.task.changed_keys = Some(changed_keys);
        Ok(None)
    }
}

/// The most keys below the planned end that the rollback replaces, and the uncertain ones. The
/// restore point has the lost offsets of `state`.
async fn count_keys(
    target: &Brokers,
    key: &Key,
    mistake: Mistake,
    cut: Cut,
    state: &CopyState,
) -> Result<(i64, Uncertain)> {
    let end = state.planned_end;
    let offsets = cut.point_stable..end;
    let mut keys = Keys::new(mistake, end, KEYS_MAX);
    keys.limit_to(rollback_scan::read_rule(target, key, cut, end).await?);
    let add = |producer_id, record: &Record| keys.add_current(record, producer_id);
    Reader::new(target, key, offsets, Deleted::Skip)
        .for_each(add)
        .await?;
    Ok(keys.into_bounds(state.span()))
}
