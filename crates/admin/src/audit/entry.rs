//! One incident or drill of a report, and how an act changes it. Pure.

use std::collections::BTreeMap;

use serde::Serialize;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::timeline::MINUTE_MS;
use tarn_types::TimeMs;
use tarn_wire::Uuid;

use crate::loss::PartitionLoss;

/// Events of the same kind belong together if they follow each other within this time.
const CLOSE_MS: i64 = 10 * MINUTE_MS;

pub(super) fn is_close(other_ms: i64, time: TimeMs) -> bool {
    time.0.abs_diff(other_ms) <= CLOSE_MS.unsigned_abs()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum EntryKind {
    Failover,
    Switchover,
    /// An unusual deletion on the source, with its undo or its acceptance.
    SourceDeletion,
    Truncation,
    Skip,
    /// Restore points or saved records were deleted on this cluster.
    Erasure,
    MirrorDeletion,
    Drill,
}

/// An entry has the first of the outcomes of its topics, in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Outcome {
    /// Only the loss report of a failover is on record.
    #[default]
    Unknown,
    FailedOver,
    Released,
    FailbackUnfinished,
    FailedBack,
    Unanswered,
    UndoAbandoned,
    UndoUnfinished,
    Untested,
    TestFailed,
    TestPassed,
    // The remaining outcomes end an incident.
    MirroredAgain,
    Accepted,
    Undone,
    Done,
}

impl Outcome {
    pub(super) fn is_final(self) -> bool {
        self >= Outcome::MirroredAgain
    }

    fn after(self, act: Act) -> Outcome {
        use Outcome::*;
        match act {
            Act::FailOver | Act::Promote | Act::Salvage => self.max(FailedOver),
            Act::BeginFailback
            | Act::CopyBack
            | Act::ReplaceKeys
            | Act::BeginSourceDeletion
            | Act::DeleteOnSource => self.max(FailbackUnfinished),
            Act::FinishFailback => self.max(FailedBack),
            Act::Release if self < FailedBack => Released,
            Act::Add => MirroredAgain,
            Act::ReportDeletion if !matches!(self, UndoAbandoned | UndoUnfinished) => Unanswered,
            Act::BeginUndo => UndoUnfinished,
            Act::AbandonUndo => UndoAbandoned,
            Act::FinishUndo => Undone,
            Act::Accept => Accepted,
            _ => self,
        }
    }
}

/// What a loss report says about a partition.
#[derive(Debug, Default)]
struct PartitionFailover {
    time_ms: Option<i64>,
    lost_offsets: Option<i64>,
    is_exact: bool,
}

/// What an entry has done to one topic.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TopicFigures {
    pub(super) outcome: Outcome,
    /// `None` if no loss report has a number.
    pub(super) lost_offsets: Option<i64>,
    /// Otherwise `lost_offsets` is a lower bound.
    pub(super) is_loss_exact: bool,
    pub(super) salvaged_records: i64,
    /// The lost records that a failback of 0.5.0 or earlier has deleted on the source. `None` if a
    /// deletion has begun, and its end is not on record.
    #[serde(skip_serializing_if = "has_deleted_nothing")]
    pub(super) deleted_on_source_records: Option<i64>,
    pub(super) replaced_keys: i64,
    pub(super) truncated_offsets: i64,
    pub(super) skipped_offsets: i64,
    /// Truncated or salvaged records whose saved copy was deleted.
    pub(super) erased_records: i64,
    #[serde(skip)]
    pub(super) end_ms: Option<i64>,
    #[serde(skip)]
    partitions: BTreeMap<i32, PartitionFailover>,
}

fn has_deleted_nothing(records: &Option<i64>) -> bool {
    *records == Some(0)
}

impl TopicFigures {
    /// Returns the part of `count` that no earlier event has reported.
    fn add_count(&mut self, act: Act, count: i64) -> i64 {
        let sum = match act {
            Act::Salvage => &mut self.salvaged_records,
            Act::Truncate => &mut self.truncated_offsets,
            Act::Skip => &mut self.skipped_offsets,
            Act::DeleteSaved => &mut self.erased_records,
            Act::ReplaceKeys => return raise(&mut self.replaced_keys, count),
            Act::DeleteOnSource => {
                return raise(self.deleted_on_source_records.get_or_insert(0), count);
            }
            Act::BeginSourceDeletion => {
                self.deleted_on_source_records.take_if(|it| *it == 0);
                return 0;
            }
            _ => return 0,
        };
        *sum = sum.saturating_add(count);
        count
    }

    /// Whether the rows of a loss report are about a later failover of the topic.
    pub(super) fn precedes(&self, rows: &[&PartitionLoss]) -> bool {
        /// Two leaders of a partition can report slightly different times for one failover.
        const SAME_FAILOVER_MS: i64 = 30_000;
        rows.iter().any(|row| {
            let known = self.partitions.get(&row.partition);
            let known_ms = known.and_then(|known| known.time_ms);
            let limits = [
                self.end_ms,
                known_ms.map(|ms| ms.saturating_add(SAME_FAILOVER_MS)),
            ];
            let mut limits = limits.into_iter().flatten();
            limits.any(|limit_ms| row.failed_over_at_ms > Some(limit_ms))
        })
    }

    /// A later report replaces an earlier one, unless it knows less.
    pub(super) fn add_loss(&mut self, rows: &[&PartitionLoss]) {
        for row in rows {
            let known = self.partitions.entry(row.partition).or_default();
            known.time_ms = known.time_ms.or(row.failed_over_at_ms);
            if row.lost.is_some() && (row.exact || !known.is_exact) {
                known.lost_offsets = row.lost;
                known.is_exact = row.exact;
            }
        }
        let lost = self.partitions.values().filter_map(|it| it.lost_offsets);
        self.lost_offsets = lost.reduce(i64::saturating_add);
        self.is_loss_exact = self.partitions.values().all(|it| it.is_exact);
    }
}

/// For a total that every run of a failback reports again. Returns the increase.
fn raise(total: &mut i64, reported: i64) -> i64 {
    let increase = (reported - *total).max(0);
    *total += increase;
    increase
}

/// Events of an entry that are close to each other, and have the same act and the same author.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Step {
    pub(super) act: Act,
    /// `None` if a broker acted by itself.
    pub(super) author: Option<String>,
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
    /// In the unit of the act.
    pub(super) count: i64,
}

/// An incident or a drill.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entry {
    pub(super) kind: EntryKind,
    pub(super) outcome: Outcome,
    /// The time of the first event on record.
    pub(super) start_ms: i64,
    /// `None` if no end is on record.
    pub(super) end_ms: Option<i64>,
    /// Everyone who took a step, in order.
    pub(super) authors: Vec<String>,
    pub(super) drill_prefix: Option<String>,
    pub(super) steps: Vec<Step>,
    pub(super) topics: BTreeMap<String, TopicFigures>,
    #[serde(skip)]
    pub(super) drill_id: Uuid,
}

impl Entry {
    pub(super) fn new(kind: EntryKind, start: TimeMs) -> Entry {
        Entry {
            kind,
            outcome: match kind {
                EntryKind::Drill => Outcome::Untested,
                _ => Outcome::Done,
            },
            start_ms: start.0,
            end_ms: None,
            authors: Vec::new(),
            drill_prefix: None,
            steps: Vec::new(),
            topics: BTreeMap::new(),
            drill_id: Uuid::ZERO,
        }
    }

    pub(super) fn has_step(&self, act: Act) -> bool {
        self.steps.iter().any(|step| step.act == act)
    }

    pub(super) fn last_ms(&self) -> i64 {
        let times = self.steps.iter().map(|step| step.last_ms);
        times.fold(self.start_ms, i64::max)
    }

    pub(super) fn topic(&mut self, name: &str) -> &mut TopicFigures {
        let figures = self.topics.entry(name.into());
        figures.or_insert_with(|| TopicFigures {
            deleted_on_source_records: Some(0),
            ..TopicFigures::default()
        })
    }

    pub(super) fn add_step(&mut self, effect: &Effect, time: TimeMs, count: i64) {
        let author = Some(effect.author.clone()).filter(|author| !author.is_empty());
        if author.is_some() && !self.authors.contains(&effect.author) {
            self.authors.push(effect.author.clone());
        }
        let same = self.steps.iter_mut().rfind(|step| {
            step.act == effect.act && step.author == author && is_close(step.last_ms, time)
        });
        match same {
            Some(step) => {
                step.last_ms = time.0;
                step.count = step.count.saturating_add(count);
            }
            None => self.steps.push(Step {
                act: effect.act,
                author,
                first_ms: time.0,
                last_ms: time.0,
                count,
            }),
        }
    }

    /// Adds the part of an effect that concerns one of its topics.
    pub(super) fn apply(&mut self, effect: &Effect, time: TimeMs, topic: &str) {
        let figures = self.topic(topic);
        let count = effect.counts.get(topic).copied().unwrap_or(0);
        let count = figures.add_count(effect.act, count);
        figures.outcome = figures.outcome.after(effect.act);
        figures.end_ms = match figures.outcome.is_final() {
            true => figures.end_ms.or(Some(time.0)),
            false => None,
        };
        self.add_step(effect, time, count);
    }

    /// Derives the outcome and the end, after the last event.
    pub(super) fn conclude(&mut self) {
        if matches!(self.kind, EntryKind::Failover | EntryKind::SourceDeletion) {
            let outcomes = self.topics.values().map(|topic| topic.outcome);
            self.outcome = outcomes.min().unwrap_or_default();
            let ends = self.topics.values().filter_map(|topic| topic.end_ms);
            self.end_ms = ends.max().filter(|_| self.outcome.is_final());
            if self.has_step(Act::Promote) && !self.has_step(Act::FailOver) {
                self.kind = EntryKind::Switchover;
            }
            return;
        }
        if self.kind != EntryKind::Drill || self.has_step(Act::DeleteDrill) {
            self.end_ms = Some(self.last_ms());
        }
        for topic in self.topics.values_mut() {
            topic.outcome = self.outcome;
        }
    }
}
