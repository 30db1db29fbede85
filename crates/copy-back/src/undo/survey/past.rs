//! What the history and the archive show of earlier deletions. A notice ends after an hour or with
//! a restart, and the undo of a lost topic is the last one that can return them. Changes nothing.

use std::collections::BTreeMap;

use tarn_admin::brokers::Result;
use tarn_admin::{ArchivedTopic, HistoryQuery, RestorePlan, Topics, some_of, utc, utc_ms};
use tarn_mirror_model::undo::{Recorded, RecordedDeletion, Selected};
use tarn_wire::Str;

use super::{Found, Survey};
use crate::undo::context::{Context, Step, UndoScope};
use crate::undo::losses::restore_options;

const EVENTS_MAX: usize = 100_000;

/// Empty without an archive, and in a rollback.
#[derive(Default)]
pub(super) struct Past {
    /// Ascending.
    pub(super) points_ms: Vec<i64>,
    /// By name. The latest topic of a name comes last.
    archived: BTreeMap<String, Vec<ArchivedTopic>>,
    recorded: BTreeMap<String, Recorded>,
    /// Why deletions may be missing.
    gap: Option<String>,
}

impl Past {
    pub(super) async fn read(context: &Context<'_>) -> Past {
        let mut past = Past::default();
        if let Err(error) = past.fill(context).await {
            past.gap = Some(error.to_string());
        }
        past
    }

    async fn fill(&mut self, context: &Context<'_>) -> Result<()> {
        let Context { admin, mirror, .. } = context;
        let archive = admin.archive(mirror, None, i64::MAX).await?;
        self.points_ms = archive.points_ms;
        for topic in archive.topics {
            let of_name = self.archived.entry(topic.topic.clone()).or_default();
            of_name.push(topic);
        }
        let query = HistoryQuery {
            topics: Topics::All,
            kinds: vec!["deletion".into(), "archive".into()],
            since_ms: None,
            until_ms: None,
            limit: EVENTS_MAX,
        };
        let history = admin.read_history(mirror, &query).await?;
        for event in history.events {
            if let Some(topic) = event.topic {
                let recorded = self.recorded.entry(topic).or_default();
                recorded.add(&event.kind, event.time_ms, &event.text);
            }
        }
        let first_ms = self.points_ms.first().copied().unwrap_or(i64::MAX);
        if history.has_older || history.unreadable > 0 || history.retained_since_ms > Some(first_ms)
        {
            self.gap = Some("the history does not reach back as far as the archive".into());
        }
        Ok(())
    }

    fn topics(&self, name: &str) -> &[ArchivedTopic] {
        self.archived.get(name).map_or(&[], Vec::as_slice)
    }
}

impl Survey<'_> {
    /// The present mirror topic in the archive.
    pub(super) fn archived_topic(&self, name: &Str) -> Option<&ArchivedTopic> {
        let id = self.on_tarn.get(name)?.id.to_string();
        self.past.topics(name).iter().find(|it| it.topic_id == id)
    }

    /// The deletions in the present mirror topic, and not in an earlier one of its name.
    pub(super) fn recorded_deletions(&self, name: &Str) -> Vec<RecordedDeletion> {
        let recorded = self.past.recorded.get(name.as_str());
        let Some((info, recorded)) = self.on_tarn.get(name).zip(recorded) else {
            return Vec::new();
        };
        let id = info.id.to_string();
        let others = self.past.topics(name).iter().filter(|it| it.topic_id != id);
        let ended_ms = others.filter_map(|it| it.last_ms).max();
        let ended_ms = ended_ms.max(self.replaced_ms(name));
        let deletions = recorded.deletions.iter().copied();
        deletions.filter(|it| Some(it.time_ms) > ended_ms).collect()
    }

    fn replaced_ms(&self, name: &Str) -> Option<i64> {
        self.receipt(&(name.clone(), 0)).ok()?.replaced_ms
    }

    pub(super) fn is_accepted(&self, name: &Str, deletion: &RecordedDeletion) -> bool {
        let info = self.on_tarn.get(name);
        let acceptance = info.and_then(|info| self.accepted.get(info.id));
        acceptance.is_some_and(|it| it.time_ms >= deletion.time_ms)
    }

    /// Those that are neither undone nor accepted.
    pub(super) fn open_deletions(&self, name: &Str) -> Vec<RecordedDeletion> {
        let mut deletions = self.recorded_deletions(name);
        deletions.retain(|it| !it.is_undone && !self.is_accepted(name, it));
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
    /// `since_ms`, and that the undo of `replaced_ms` has not covered.
    async fn left_at_ms(
        &self,
        name: &Str,
        former: &ArchivedTopic,
        since_ms: i64,
        replaced_ms: i64,
    ) -> Result<Option<i64>> {
        let Some((first_ms, last_ms)) = former.first_ms.zip(former.last_ms) else {
            return Ok(None);
        };
        let from_ms = since_ms.max(first_ms).min(last_ms);
        let recorded = self.past.recorded.get(name.as_str());
        let open = recorded.and_then(|it| it.open_after(from_ms).next());
        if let Some(deletion) = open.filter(|it| it.time_ms <= replaced_ms) {
            return Ok(Some(deletion.since_ms.max(from_ms).min(last_ms)));
        }
        let returned_ms = recorded.and_then(|it| it.replaced_since_ms(replaced_ms));
        // The event has the time of the point without its milliseconds.
        let to_ms = returned_ms.map_or(last_ms, |ms| last_ms.min(ms + 999));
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
            for former in self.past.topics(name) {
                if left_ms.is_some() || former.first_ms > Some(replaced_ms) {
                    break;
                }
                match self.left_at_ms(name, former, since_ms, replaced_ms).await {
                    Ok(time_ms) => left_ms = time_ms,
                    Err(error) => doubt = Some(error.to_string()),
                }
            }
            let replaced = format!("An undo has replaced {name} at {}", utc(replaced_ms));
            if let Some(time_ms) = left_ms {
                found.warnings.push(format!(
                    "{replaced}. Records that were deleted from the former topic before that are \
                     left, and no undo can return them now. To get them on Tarn: tarn mirror \
                     restore {mirror} {name} --to {}",
                    utc_ms(time_ms)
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
