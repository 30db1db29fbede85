//! Groups the events of the history into incidents and drills. Pure.

#[cfg(test)]
pub(super) mod fixture;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::timeline::HOUR_MS;
use tarn_types::TimeMs;

use super::entry::{Entry, EntryKind, Outcome, TopicFigures, is_close};
use crate::history::HistoryEvent;
use crate::loss::Loss;

/// The leaders truncate within this time after a topic is added to the mirror again.
const RESUMPTION_MS: i64 = HOUR_MS;

/// The incidents and drills of these events, oldest first. The events can have any order.
pub(super) fn entries<'a>(events: impl IntoIterator<Item = &'a HistoryEvent>) -> Vec<Entry> {
    let mut events = Vec::from_iter(events);
    events.sort_by_key(|event| event.time_ms);
    let mut grouping = Grouping::default();
    for event in events {
        let time = TimeMs(event.time_ms);
        if let Some(loss) = &event.loss {
            grouping.add_loss(loss, time);
        }
        if let Some(effect) = &event.effect {
            grouping.add_effect(effect, time);
        }
    }
    let mut entries = grouping.entries;
    entries.iter_mut().for_each(Entry::conclude);
    entries.sort_by_key(|entry| entry.start_ms);
    entries
}

/// Whether an entry says all that the event does. Only its text has the size of a deletion.
pub(super) fn is_summarized(event: &HistoryEvent) -> bool {
    let act = event.effect.as_ref().map(|effect| effect.act);
    event.loss.is_some() || act.is_some_and(|act| act != Act::ReportDeletion)
}

#[derive(Default)]
struct Grouping {
    entries: Vec<Entry>,
    /// The index of the latest failover of each topic.
    failovers: BTreeMap<String, usize>,
    /// The index of the latest deletion on the source of each topic.
    deletions: BTreeMap<String, usize>,
}

impl Grouping {
    fn add_loss(&mut self, loss: &Loss, time: TimeMs) {
        let all = Vec::from_iter(loss.partitions());
        for rows in all.chunk_by(|one, other| one.topic == other.topic) {
            let topic = &rows[0].topic;
            let times = rows.iter().filter_map(|row| row.failed_over_at_ms);
            let start = times.min().map_or(time, TimeMs);
            let index = match self.failover_of(topic) {
                Some((index, figures)) if !figures.precedes(rows) => index,
                _ => self.begin_failover(topic, start),
            };
            let entry = &mut self.entries[index];
            entry.start_ms = entry.start_ms.min(start.0);
            entry.topic(topic).add_loss(rows);
        }
    }

    fn add_effect(&mut self, effect: &Effect, time: TimeMs) {
        match effect.act {
            Act::CreateDrill | Act::PassTest | Act::FailTest | Act::DeleteDrill => {
                self.add_to_drill(effect, time);
            }
            Act::DeleteMirror => {
                let index = self.begin(EntryKind::MirrorDeletion, time);
                self.entries[index].add_step(effect, time, 0);
            }
            act => {
                for topic in effect.counts.keys() {
                    if let Some(index) = self.entry_for(act, topic, time) {
                        self.entries[index].apply(effect, time, topic);
                    }
                }
            }
        }
    }

    fn add_to_drill(&mut self, effect: &Effect, time: TimeMs) {
        let found = self.entries.iter().rposition(|entry| {
            entry.drill_prefix.as_ref() == Some(&effect.drill_prefix)
                && (effect.drill_id.is_zero() || effect.drill_id == entry.drill_id)
        });
        let index = match found {
            Some(index) => index,
            // The drill was created before the period, or these are the topics of a restore.
            None if effect.act == Act::DeleteDrill => return,
            None => self.begin(EntryKind::Drill, time),
        };
        let entry = &mut self.entries[index];
        if found.is_none() {
            entry.drill_prefix = Some(effect.drill_prefix.clone());
            entry.drill_id = effect.drill_id;
        }
        match effect.act {
            Act::PassTest => entry.outcome = Outcome::TestPassed,
            Act::FailTest => entry.outcome = Outcome::TestFailed,
            _ => {}
        }
        for topic in effect.counts.keys() {
            entry.topic(topic);
        }
        entry.add_step(effect, time, 0);
    }

    /// The entry to which an act on a topic belongs. Begins one if necessary.
    fn entry_for(&mut self, act: Act, topic: &str, time: TimeMs) -> Option<usize> {
        let open = self.open_failover(topic, time);
        let index = match act {
            Act::FailOver | Act::Promote => {
                open.unwrap_or_else(|| self.begin_failover(topic, time))
            }
            Act::Add => {
                let (index, figures) = self.failover_of(topic)?;
                return (!figures.outcome.is_final()).then_some(index);
            }
            Act::Salvage
            | Act::BeginFailback
            | Act::CopyBack
            | Act::ReplaceKeys
            | Act::BeginSourceDeletion
            | Act::DeleteOnSource
            | Act::FinishFailback
            | Act::Release
            | Act::AllowTruncation => self.failover_for_way_back(topic, time),
            Act::Truncate => {
                let resumed = self.just_resumed(topic, time).map(|(index, _)| index);
                let failover = open.or(resumed);
                failover.unwrap_or_else(|| self.recent(EntryKind::Truncation, time))
            }
            // The mirror resumes after the log that the failback has deleted. That is no new loss.
            Act::Skip => match self.just_resumed(topic, time) {
                Some((index, figures)) if figures.deleted_on_source_records != Some(0) => index,
                _ => self.recent(EntryKind::Skip, time),
            },
            Act::ReportDeletion
            | Act::BeginUndo
            | Act::FinishUndo
            | Act::AbandonUndo
            | Act::Accept => self.deletion_for(act, topic, time),
            Act::Purge | Act::DeleteSaved => self.recent(EntryKind::Erasure, time),
            Act::DeleteMirror
            | Act::CreateDrill
            | Act::PassTest
            | Act::FailTest
            | Act::DeleteDrill => return None,
        };
        Some(index)
    }

    fn failover_of(&self, topic: &str) -> Option<(usize, &TopicFigures)> {
        let index = *self.failovers.get(topic)?;
        Some((index, self.entries[index].topics.get(topic)?))
    }

    /// The failover in which the topic still is, as far as the history shows.
    fn open_failover(&self, topic: &str, time: TimeMs) -> Option<usize> {
        let (index, figures) = self.failover_of(topic)?;
        let is_open = match figures.outcome {
            // The end of a failover from before format level 6 is not on record.
            Outcome::Unknown => is_close(self.entries[index].start_ms, time),
            outcome => !outcome.is_final(),
        };
        is_open.then_some(index)
    }

    fn just_resumed(&self, topic: &str, time: TimeMs) -> Option<(usize, &TopicFigures)> {
        let (index, figures) = self.failover_of(topic)?;
        (time.0.saturating_sub(figures.end_ms?) <= RESUMPTION_MS).then_some((index, figures))
    }

    fn begin_failover(&mut self, topic: &str, time: TimeMs) -> usize {
        let recent = self.latest(EntryKind::Failover).filter(|index| {
            let entry = &self.entries[*index];
            is_close(entry.start_ms, time) && !entry.topics.contains_key(topic)
        });
        let index = recent.unwrap_or_else(|| self.begin(EntryKind::Failover, time));
        self.failovers.insert(topic.into(), index);
        index
    }

    /// A topic without a failover was created during the outage, or failed over before the period.
    fn failover_for_way_back(&mut self, topic: &str, time: TimeMs) -> usize {
        if let Some((index, _)) = self.failover_of(topic) {
            return index;
        }
        let unfinished = self.latest(EntryKind::Failover).filter(|index| {
            let mut topics = self.entries[*index].topics.values();
            topics.any(|figures| !figures.outcome.is_final())
        });
        let index = unfinished.unwrap_or_else(|| self.begin(EntryKind::Failover, time));
        self.failovers.insert(topic.into(), index);
        index
    }

    fn deletion_for(&mut self, act: Act, topic: &str, time: TimeMs) -> usize {
        let unanswered = self.deletions.get(topic).copied().filter(|index| {
            let figures = self.entries[*index].topics.get(topic);
            act != Act::ReportDeletion && figures.is_some_and(|it| !it.outcome.is_final())
        });
        let index = unanswered.unwrap_or_else(|| self.recent(EntryKind::SourceDeletion, time));
        self.deletions.insert(topic.into(), index);
        index
    }

    fn latest(&self, kind: EntryKind) -> Option<usize> {
        self.entries.iter().rposition(|entry| entry.kind == kind)
    }

    /// The latest entry of a kind if it has just had an event, and otherwise a new one.
    fn recent(&mut self, kind: EntryKind, time: TimeMs) -> usize {
        let latest = self.latest(kind);
        let recent = latest.filter(|index| is_close(self.entries[*index].last_ms(), time));
        recent.unwrap_or_else(|| self.begin(kind, time))
    }

    fn begin(&mut self, kind: EntryKind, time: TimeMs) -> usize {
        self.entries.push(Entry::new(kind, time));
        self.entries.len() - 1
    }
}
