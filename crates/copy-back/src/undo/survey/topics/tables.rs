//! Finds the tables among the topics whose restore point shows a log. A table can lose
//! `cleanup.policy=compact` long before its keys expire, so that point can have the mistake
//! already. Appended as a log, its old values would replace newer ones. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::Result;
use tarn_admin::{AdminError, point_time, some_of};
use tarn_mirror_model::archive::undo_since_ms;
use tarn_mirror_model::undo::Keeping;
use tarn_wire::Str;

use super::{Found, Survey};
use crate::undo::checkpoint::Mistake;
use crate::undo::context::{Step, TopicUndo};

/// Each point that is read lies this many times as far back as the previous one.
const STRIDE: usize = 4;

/// What shows that a topic was a table.
#[derive(Clone, Copy)]
struct Table {
    keeping: Keeping,
    /// A time at which it was one.
    time_ms: i64,
}

/// A topic that is planned as a log.
struct Log<'t> {
    topic: &'t TopicUndo,
    /// The time of the configs that show a log.
    time_ms: i64,
    /// The operator has accepted that it became a log after this time.
    converted_ms: Option<i64>,
}

/// The first and the last of the points, and fewer and fewer from the last one back.
fn sample(points_ms: &[i64]) -> BTreeSet<i64> {
    let distances = std::iter::successors(Some(1_usize), |it| it.checked_mul(STRIDE));
    let indexes = distances.map_while(|distance| points_ms.len().checked_sub(distance));
    let times = indexes.map(|index| points_ms[index]);
    times.chain(points_ms.first().copied()).collect()
}

/// Why the undo of a topic needs consent, if its point shows a log with the policy `then`. Tarn
/// cannot know which policy is the mistake, so it never advises removing `compact`.
fn doubt(
    name: &str,
    then: Keeping,
    compacts_now: bool,
    table: Option<Table>,
    is_lost: bool,
) -> Option<String> {
    const AS_TABLE: &str =
        "--accept-removal returns only the last value of each key that has no newer record";
    const AS_LOG: &str = "tarn mirror restore has all its records, if the mirror has an archive";
    let otherwise = match is_lost {
        true => "--accept-removal returns all its records as a log".to_owned(),
        false => format!("{AS_TABLE}, and {AS_LOG}"),
    };
    match (compacts_now, table) {
        (true, Some(_)) | (false, None) => None,
        (true, None) => Some(format!(
            "Topic {name} is compacted now, and had cleanup.policy={} before its records were \
             lost. Tarn cannot know which is right. If it is a table, {AS_TABLE}. If it is a log, \
             it cannot return to a compacted topic, and {AS_LOG}",
            then.policy()
        )),
        (false, Some(table)) => Some(format!(
            "Topic {name} was a table at {time}, and is not compacted now, so its old values could \
             replace newer ones. If that change was a mistake, give it cleanup.policy={}, and use \
             --since {time}. Otherwise {otherwise}",
            table.keeping.policy(),
            time = point_time(table.time_ms)
        )),
    }
}

impl Survey<'_> {
    fn planned_log<'t>(&self, topic: &'t TopicUndo) -> Option<Log<'t>> {
        if topic.step != Step::Planned || topic.task.extent.former?.compacts {
            return None;
        }
        let name = &topic.name;
        let time_ms = match topic.task.mistake {
            Mistake::Deletion { since_ms } => since_ms,
            _ => (topic.task.restored_since_ms).or_else(|| self.look_back_ms(name)),
        };
        let recorded = self.recorded_deletions(name).into_iter();
        let accepted = recorded.filter(|it| it.was_table && self.is_accepted(name, it));
        Some(Log {
            topic,
            time_ms: time_ms.unwrap_or(i64::MAX),
            converted_ms: accepted.map(|it| it.time_ms).max(),
        })
    }

    /// What the source's definition or the history shows. A change after the point is no evidence,
    /// because it can be the correction of a log that had wrongly got `compact`.
    fn remembered_table(&self, log: &Log<'_>) -> Option<Table> {
        let name = &log.topic.name;
        let definition = self.definitions.get(name);
        let definition = definition.filter(|it| !it.former.is_empty());
        let defined = definition.filter(|it| it.lowered_ms <= log.time_ms);
        let defined = defined.map(|it| Table {
            keeping: Keeping::of(|name| it.former_value(name)),
            time_ms: undo_since_ms(it.lowered_ms),
        });
        defined.filter(|it| it.keeping.compacts).or_else(|| {
            let mut open = self.open_deletions(name).into_iter();
            // Its time precedes the change by a few seconds.
            let before_ms = undo_since_ms(log.time_ms);
            let deletion = open.find(|it| it.was_table && it.since_ms < before_ms)?;
            let keeping = Keeping {
                compacts: true,
                ..Keeping::default()
            };
            let time_ms = deletion.since_ms;
            Some(Table { keeping, time_ms })
        })
    }

    /// Adds the topics of which the point of this time has a returned record in a table.
    async fn add_tables_at(
        &self,
        time_ms: i64,
        logs: &BTreeMap<Str, Log<'_>>,
        tables: &mut BTreeMap<Str, Table>,
    ) -> Result<()> {
        let mut names = Vec::new();
        for (name, log) in logs {
            let archived = self.archived_topic(name);
            let range = archived.and_then(|it| it.first_ms.zip(it.last_ms));
            let is_in_point = range.is_some_and(|(first, last)| (first..=last).contains(&time_ms));
            let counts = time_ms < log.time_ms && Some(time_ms) > log.converted_ms;
            if is_in_point && counts && !tables.contains_key(name) {
                names.push(name.to_string());
            }
        }
        if names.is_empty() {
            return Ok(());
        }
        let plan = self.point_of(names, time_ms).await?;
        let by_topic = plan.logs.chunk_by(|a, b| a.topic_name == b.topic_name);
        for (original, ends) in plan.originals.iter().zip(by_topic) {
            let Some(Log { topic, .. }) = logs.get(&original.topic_name) else {
                continue;
            };
            let keeping = self.former_in(original).keeping;
            let has_returned = topic.partitions.iter().zip(ends).any(|(state, then)| {
                let first = state.lost.first();
                first.is_some_and(|lost| lost.start < then.end_offset)
            });
            let is_same = original.topic_id.0 == topic.task.mirror_topic.id;
            if keeping.compacts && has_returned && is_same {
                let time_ms = plan.point_ms;
                tables.insert(topic.name.clone(), Table { keeping, time_ms });
            }
        }
        Ok(())
    }

    /// The tables among `logs`, each with the latest evidence.
    async fn tables(
        &self,
        logs: &BTreeMap<Str, Log<'_>>,
        warnings: &mut Vec<String>,
    ) -> BTreeMap<Str, Table> {
        let points_ms = &self.past.points_ms;
        let latest_ms = logs.values().map(|log| log.time_ms).max().unwrap_or(0);
        let mut times = sample(&points_ms[..points_ms.partition_point(|ms| *ms < latest_ms)]);
        times.extend(logs.keys().filter_map(|name| self.reported_since_ms(name)));
        let archived = logs.keys().filter_map(|name| self.archived_topic(name));
        times.extend(archived.filter_map(|it| it.first_ms));
        let mut tables = BTreeMap::new();
        for time_ms in times.into_iter().rev() {
            // A point that was discarded or purged meanwhile shows nothing.
            if let Err(error) = self.add_tables_at(time_ms, logs, &mut tables).await
                && error.is_retriable()
            {
                let names = Vec::from_iter(logs.keys().map(Str::to_string));
                warnings.push(format!(
                    "Tarn cannot tell whether {} was compacted earlier: {error}",
                    some_of(&names)
                ));
                break;
            }
        }
        for (name, log) in logs {
            if let Some(table) = self.remembered_table(log) {
                tables.entry(name.clone()).or_insert(table);
            }
        }
        tables
    }

    /// The mirror can have its own policy, which a lost topic does not get.
    fn is_table_only_on_tarn(&self, name: &Str) -> bool {
        let definition = self.definitions.get(name);
        !self.compacts_on_target(name)
            && definition.is_some_and(|it| !Keeping::of(|name| it.get(name)).compacts)
    }

    fn compacts_on_target(&self, name: &Str) -> bool {
        let on_target = self.target_configs.get(name);
        on_target.is_some_and(|configs| configs.has_policy("compact"))
    }

    /// Whether the topic was not compacted at its loss or, if it is not lost, is not compacted now.
    fn has_ended_as_log(&self, topic: &TopicUndo) -> bool {
        let name = &topic.name;
        if !topic.is_lost() {
            return !self.compacts_on_target(name);
        }
        let definition = self.definitions.get(name);
        let defined = definition.map(|it| Keeping::of(|config| it.get(config)));
        let copied = self.tarn_configs.get(name).map(|configs| configs.keeping());
        defined.or(copied).is_some_and(|keeping| !keeping.compacts)
    }

    /// The undo of a lost topic replaces Tarn's copy, so the operator can have all of its records,
    /// even if it was a table earlier.
    pub(super) fn may_return_as_log(&self, topic: &TopicUndo) -> bool {
        self.context.options.accept_removal
            && topic.is_lost()
            && self.has_ended_as_log(topic)
            && !self.compacts_on_target(&topic.name)
    }

    /// Fails if a lost log would return as a table without consent, because the undo then replaces
    /// Tarn's copy of the other records.
    fn check_omitted_records(&self, found: &mut Found) -> Result<()> {
        for topic in &found.topics {
            let is_new_table = topic.step == Step::Planned && topic.task.is_table;
            if is_new_table && self.has_ended_as_log(topic) {
                let name = &topic.name;
                let is_replaced = topic.is_lost() && self.compacts_on_target(name);
                if is_replaced && !self.context.options.accept_removal {
                    return Err(AdminError::Precondition(format!(
                        "Topic {name} was a log when it was deleted, and is compacted now. Tarn \
                         cannot know which policy is right. If it is a table, --accept-removal \
                         returns only the last value of each key that has no newer record, and \
                         the other records can be lost. If it is a log, it cannot return to a \
                         compacted topic"
                    )));
                }
                found.warnings.push(format!(
                    "Only the last value of each key of {} returns, and no record without a key, \
                     although its last cleanup.policy has no compact",
                    topic.name
                ));
            }
        }
        Ok(())
    }

    /// Plans each former table as a table. Fails if the policy is in doubt, without consent.
    pub(super) async fn settle_policies(&self, found: &mut Found) -> Result<()> {
        let planned = found.topics.iter().filter_map(|it| self.planned_log(it));
        let logs = BTreeMap::from_iter(planned.map(|log| (log.topic.name.clone(), log)));
        let tables = self.tables(&logs, &mut found.warnings).await;
        let names = BTreeSet::from_iter(logs.into_keys());
        for topic in &mut found.topics {
            let is_lost = topic.is_lost();
            let stays_log = !topic.task.is_table && self.may_return_as_log(topic);
            let (name, task) = (&topic.name, &mut topic.task);
            let Some(then) = task.extent.former.filter(|_| names.contains(name)) else {
                continue;
            };
            let table = tables.get(name).copied();
            let compacts_now = task.is_table && !self.is_table_only_on_tarn(name);
            if let Some(text) = doubt(name, then, compacts_now, table, is_lost)
                && !self.context.options.accept_removal
            {
                return Err(AdminError::Precondition(text));
            }
            if let Some(table) = table.filter(|_| !stays_log) {
                task.is_table = true;
                task.extent.former = Some(table.keeping);
                found.warnings.push(format!(
                    "{name} returns as a table, which it was at {time}. To include all that was \
                     deleted since then, use --since {time}",
                    time = point_time(table.time_ms)
                ));
            }
        }
        self.check_omitted_records(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_points_are_read() {
        assert!(sample(&[]).is_empty());
        let points_ms = Vec::from_iter(0..100);
        assert_eq!(sample(&points_ms), BTreeSet::from([0, 36, 84, 96, 99]));
    }

    #[test]
    fn no_rejection_advises_removing_compact() {
        let log = Keeping::of(|_| None);
        let table = Table {
            keeping: Keeping::of(|_| Some("compact")),
            time_ms: 20_000,
        };
        let earlier = "cleanup.policy=compact, and use --since 1970-01-01T00:00:20Z";
        for (compacts_now, table, expected) in [
            (false, None, None),
            (true, Some(table), None),
            (true, None, Some("cannot know which is right")),
            (false, Some(table), Some(earlier)),
        ] {
            let text = doubt("t", log, compacts_now, table, false);
            assert_eq!(text.is_some(), expected.is_some(), "{text:?}");
            if let Some((text, words)) = text.zip(expected) {
                assert!(text.contains(words), "{text}");
                assert!(!text.contains("give it cleanup.policy=delete"), "{text}");
            }
        }
    }
}
