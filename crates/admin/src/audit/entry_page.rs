//! The incidents and the drills on the page of a report. Pure.

use tarn_mirror_model::effect::Act;
use tarn_mirror_model::words::count;

use super::entry::{Entry, EntryKind, Outcome, Step, TopicFigures};
use super::markup::Cell::{self, Alarm, Number, Text, Time};
use super::markup::{Html, NOTE, duration, number, select, time};

const FIGURES: &str = "\
Lost: offsets that the source had and the failover did not keep. They include transaction markers \
and aborted records. Salvaged: the committed records among them that were saved on this cluster \
afterwards. Truncated: offsets that this cluster removed at the failover, or in order to mirror \
again.";

/// Failovers are the last entries that the limit of rows leaves out.
pub(super) fn write_incidents(html: &mut Html, entries: &[Entry]) {
    let incidents = Vec::from_iter(entries.iter().filter(|it| it.kind != EntryKind::Drill));
    if incidents.iter().any(|entry| is_failover(entry)) {
        html.element(NOTE, FIGURES);
    }
    let rank = |entry: &&Entry| {
        (
            is_failover(entry),
            !entry.authors.is_empty(),
            entry.start_ms,
        )
    };
    for entry in select(html, &incidents, "most important", rank) {
        html.markup("<section class='entry'>");
        let heading = format!("{}, {} UTC", title(entry), time(entry.start_ms));
        html.element("h3", &heading);
        write_facts(html, entry);
        match is_failover(entry) {
            true => write_failover_topics(html, entry),
            false => write_other_topics(html, entry),
        }
        write_steps(html, entry);
        html.markup("</section>\n");
    }
}

pub(super) fn write_drills(html: &mut Html, entries: &[Entry]) {
    let drills = Vec::from_iter(entries.iter().filter(|it| it.kind == EntryKind::Drill));
    let mut rows = Vec::new();
    for entry in select(html, &drills, "latest", |entry| entry.start_ms) {
        let prefix = entry.drill_prefix.as_deref().unwrap_or_default();
        let topics = count(entry.topics.len(), "topic");
        rows.push([
            Time(entry.start_ms),
            Text(length(entry)),
            Text(entry.authors.join(", ")),
            Text(format!("{topics} as {prefix}*")),
            match entry.outcome {
                Outcome::TestFailed => Alarm(outcome_text(entry.outcome)),
                outcome => Text(outcome_text(outcome).into()),
            },
        ]);
    }
    html.table(["Began", "Duration", "By", "Copies", "Outcome"], rows);
}

fn is_failover(entry: &Entry) -> bool {
    matches!(entry.kind, EntryKind::Failover | EntryKind::Switchover)
}

fn title(entry: &Entry) -> &'static str {
    let has_report = entry.topics.values().any(|it| it.lost_offsets.is_some());
    let has_start = has_report || entry.steps.is_empty() || entry.has_step(Act::FailOver);
    match entry.kind {
        EntryKind::Failover if has_start => "Failover",
        EntryKind::Failover => "Recovery from an earlier failover",
        EntryKind::Switchover => "Planned switchover",
        EntryKind::SourceDeletion => "Deletion on the source",
        EntryKind::Truncation => "Truncation to match the source",
        EntryKind::Skip => "Records deleted on the source before they were mirrored",
        EntryKind::Erasure => "Deletion of restore points or saved records",
        EntryKind::MirrorDeletion => "Deletion of the mirror",
        EntryKind::Drill => "Drill",
    }
}

fn outcome_text(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Unknown => "Failed over; later steps are not recorded",
        Outcome::FailedOver => "Failed over; not mirrored",
        Outcome::Released => "Failback given up; not mirrored",
        Outcome::FailbackUnfinished => "Failback unfinished",
        Outcome::FailedBack => "Failed back; not mirrored",
        Outcome::Unanswered => "Neither undone nor accepted",
        Outcome::UndoAbandoned => "Undo abandoned",
        Outcome::UndoUnfinished => "Undo unfinished",
        Outcome::Untested => "No test result",
        Outcome::TestFailed => "Test failed",
        Outcome::TestPassed => "Test passed",
        Outcome::MirroredAgain => "Mirrored again",
        Outcome::Accepted => "Accepted",
        Outcome::Undone => "Undone",
        Outcome::Done => "Completed",
    }
}

fn length(entry: &Entry) -> String {
    match entry.end_ms {
        Some(end_ms) => duration(end_ms.saturating_sub(entry.start_ms).max(0)),
        None => "No end on record".into(),
    }
}

fn write_facts(html: &mut Html, entry: &Entry) {
    let authors = match entry.kind {
        _ if !entry.authors.is_empty() => entry.authors.join(", "),
        EntryKind::Truncation | EntryKind::Skip => "The mirror, automatically".into(),
        _ => "Not recorded".into(),
    };
    // The authors have undone or accepted the deletion. Tarn does not know who deleted.
    let authors_label = match entry.kind {
        EntryKind::SourceDeletion => "Handled by",
        _ => "By",
    };
    let mut length = length(entry);
    if let Some(end_ms) = entry.end_ms {
        length += &format!(", until {}", time(end_ms));
    }
    html.markup("<dl class='facts'>");
    for (name, value) in [
        ("Outcome", outcome_text(entry.outcome)),
        ("Duration", length.as_str()),
        (authors_label, authors.as_str()),
    ] {
        html.element("dt", name);
        html.element("dd", value);
    }
    html.markup("</dl>\n");
}

/// The figures of some topics together. What one of them lacks makes a sum a lower bound.
fn failover_row(name: String, topics: &[&TopicFigures], entry: &Entry) -> [Cell; 5] {
    let sum = |figure: fn(&TopicFigures) -> Option<i64>| {
        let known = topics.iter().filter_map(|topic| figure(topic));
        known.reduce(i64::saturating_add)
    };
    let cell = |total: Option<i64>, is_exact: bool| match total {
        Some(total) if is_exact => Number(number(total)),
        Some(total @ 1..) => Number(format!("at least {}", number(total))),
        _ => Number("unknown".into()),
    };
    // Steps can be missing if the failover precedes the period, or format level 6.
    let is_recorded = entry.has_step(Act::FailOver) || entry.has_step(Act::Promote);
    let outcome = topics.iter().map(|it| it.outcome).min().unwrap_or_default();
    let is_loss_exact = topics.iter().all(|it| it.is_loss_exact);
    [
        Text(name),
        cell(sum(|it| it.lost_offsets), is_loss_exact),
        cell(sum(|it| Some(it.salvaged_records)), is_recorded),
        cell(sum(|it| Some(it.truncated_offsets)), is_recorded),
        Text(outcome_text(outcome).into()),
    ]
}

fn write_failover_topics(html: &mut Html, entry: &Entry) {
    let topics = Vec::from_iter(&entry.topics);
    let mut rows = Vec::new();
    let rank = |(_, it): &(&String, &TopicFigures)| {
        (it.deleted_on_source_records != Some(0), it.lost_offsets)
    };
    for (name, figures) in select(html, &topics, "most affected topics", rank) {
        rows.push(failover_row(name.to_string(), &[*figures], entry));
    }
    if topics.len() > 1 {
        let all = Vec::from_iter(entry.topics.values());
        let name = format!("All {} topics", number(all.len() as i64));
        rows.push(failover_row(name, &all, entry));
    }
    let heads = ["Topic", "Lost", "Salvaged", "Truncated", "Outcome"];
    html.table(heads, rows);
}

fn write_other_topics(html: &mut Html, entry: &Entry) {
    let topics = Vec::from_iter(&entry.topics);
    let (head, figure): (&str, fn(&TopicFigures) -> i64) = match entry.kind {
        EntryKind::Truncation => ("Truncated offsets", |it| it.truncated_offsets),
        EntryKind::Skip => ("Skipped offsets", |it| it.skipped_offsets),
        EntryKind::Erasure if entry.has_step(Act::DeleteSaved) => {
            ("Saved records deleted", |it| it.erased_records)
        }
        _ => {
            let shown = select(html, &topics, "most important topics", |it| {
                !it.1.outcome.is_final()
            });
            let rows = shown.into_iter().map(|(name, figures)| {
                let outcome = outcome_text(figures.outcome);
                [Text(name.to_string()), Text(outcome.into())]
            });
            return html.table(["Topic", "Outcome"], rows.collect());
        }
    };
    let mut rows = Vec::new();
    for (name, figures) in select(html, &topics, "most affected topics", |it| figure(it.1)) {
        rows.push([Text(name.to_string()), Number(number(figure(figures)))]);
    }
    html.table(["Topic", head], rows);
}

fn write_steps(html: &mut Html, entry: &Entry) {
    let mut rows = Vec::new();
    for step in select(html, &entry.steps, "largest steps", |step| step.count) {
        let author = step.author.as_deref().unwrap_or("The mirror");
        rows.push([
            Time(step.first_ms),
            Text(step_text(step, entry)),
            Text(author.into()),
        ]);
    }
    html.table(["Time", "Step", "By"], rows);
}

fn step_text(step: &Step, entry: &Entry) -> String {
    let counted = |noun: &str| {
        let ending = if step.count == 1 { "" } else { "s" };
        format!("{} {noun}{ending}", number(step.count))
    };
    match step.act {
        Act::FailOver => "Failed over".into(),
        Act::Promote => "Switched over".into(),
        Act::Add => "Resumed mirroring".into(),
        Act::Salvage => format!("Salvaged {}", counted("record")),
        Act::BeginFailback => "Began a failback".into(),
        Act::CopyBack => "Began to append records to the source".into(),
        Act::ReplaceKeys => format!("Overwrote {} on the source", counted("key")),
        Act::BeginSourceDeletion => "Began to delete old logs on the source".into(),
        Act::DeleteOnSource => format!("Deleted {} on the source", counted("lost record")),
        Act::FinishFailback => "Verified the copy on the source".into(),
        Act::Release => "Released the failback".into(),
        Act::AllowTruncation => "Allowed the truncation of this cluster's logs".into(),
        Act::Truncate => format!("Truncated {}", counted("offset")),
        Act::Skip if is_failover(entry) => {
            format!(
                "Skipped {} after the failback's deletion",
                counted("offset")
            )
        }
        Act::Skip => format!("Skipped {}", counted("offset")),
        Act::ReportDeletion => "Reported an unusual deletion".into(),
        Act::BeginUndo => "Began an undo".into(),
        Act::FinishUndo => "Finished the undo".into(),
        Act::AbandonUndo => "Abandoned the undo".into(),
        Act::Accept => "Accepted the deletion".into(),
        Act::Purge => "Purged restore points".into(),
        Act::DeleteSaved => format!("Deleted {}", counted("saved record")),
        Act::DeleteMirror => "Deleted the mirror".into(),
        Act::CreateDrill => "Created the drill".into(),
        Act::PassTest | Act::FailTest => "Ran the test".into(),
        Act::DeleteDrill => "Deleted the drill".into(),
    }
}
