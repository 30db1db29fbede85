//! The plan and the result of an undo as text.

use std::collections::BTreeSet;
use std::ops::Range;

use tarn_copy_back::undo::{AbandonReport, GroupEffect, UndoReport, UndonePartition};
use tarn_mirror_model::archive::UNDO_TOPIC_PREFIX;
use tarn_mirror_model::brief::names;
use tarn_mirror_model::words::count;

use super::table::{Layout, number};

fn offsets(Range { start, end }: Range<i64>) -> String {
    match start < end {
        true => format!("{start}-{}", end - 1),
        false => "-".to_owned(),
    }
}

fn tables(report: &UndoReport, layout: Layout) -> String {
    let cells = |row: &&UndonePartition| {
        let new = match row.new_end_offset {
            _ if !report.verified => format!("from {}", row.new_start_offset),
            end => offsets(row.new_start_offset..end.unwrap_or(0)),
        };
        [
            row.topic.clone(),
            row.partition.to_string(),
            offsets(row.start_offset..row.end_offset),
            new,
        ]
    };
    let heads = ["TOPIC", "PARTITION", "OLD-OFFSETS", "NEW-OFFSETS"];
    let size = |row: &&UndonePartition| row.end_offset - row.start_offset;
    let partitions = layout.ordered_table(heads, &report.partitions, size, cells);
    if report.groups.is_empty() {
        return format!("\n{partitions}");
    }
    let cells = |row: &&GroupEffect| {
        [
            row.group.clone(),
            row.topic.clone(),
            row.partition.to_string(),
            number(row.new_offset),
            match row.read_again == row.read_again_max {
                true => number(row.read_again),
                false => format!("{} to {}", row.read_again, row.read_again_max),
            },
            number(row.unread),
            if row.may_miss { "yes" } else { "no" }.to_owned(),
        ]
    };
    let heads = [
        "GROUP",
        "TOPIC",
        "PARTITION",
        "MOVED-TO",
        "READS-AGAIN",
        "MAX-UNREAD",
        "MAY-MISS",
    ];
    let groups = layout.ordered_table(
        heads,
        &report.groups,
        |row| (row.may_miss, row.read_again_max),
        cells,
    );
    format!("\n{partitions}\n{groups}")
}

/// A line for each topic, or one line for all of them in a brief report.
fn topic_lines(lead: &str, topics: &[String], layout: Layout, is_brief: bool) -> String {
    match is_brief && !topics.is_empty() {
        true => layout.lines(lead, [names(topics)]),
        false => layout.lines(lead, topics),
    }
}

pub(crate) fn plan(report: &UndoReport, layout: Layout, is_brief: bool) -> String {
    let unchanged = topic_lines("Nothing to undo: ", &report.unchanged, layout, is_brief);
    if report.topics.is_empty() {
        return match report.plan.reconfigures.is_empty() {
            true => unchanged,
            false => unchanged + &layout.plan(&report.plan),
        };
    }
    // The plan at the end has the steps that reconfigure a topic.
    let changes = report.plan.reconfigures.iter();
    let changes = BTreeSet::from_iter(changes.map(|change| (&change.name, &change.detail)));
    let mut steps = Vec::new();
    for topic in &report.topics {
        for step in &topic.steps {
            if !changes.contains(&(&topic.topic, step)) {
                steps.push(format!("{}: {step}", topic.topic));
            }
        }
    }
    format!(
        "{unchanged}On {}:\n{}{}\n{}",
        report.target,
        layout.lines("  ", steps),
        tables(report, layout),
        layout.plan(&report.plan)
    )
}

pub(crate) fn result(report: &UndoReport, layout: Layout, is_brief: bool) -> String {
    if report.topics.is_empty() {
        return plan(report, layout, is_brief);
    }
    let records: i64 = report.partitions.iter().map(|row| row.records).sum();
    let returned = format!(
        "Returned {} to {} on {}",
        count(records, "record"),
        count(report.topics.len(), "topic"),
        report.target
    );
    match report.verified {
        true => format!("{returned}\n{}", tables(report, layout)),
        false => format!("{returned} so far. The undo is not complete.\n"),
    }
}

pub(crate) fn abandonment(report: &AbandonReport, layout: Layout, is_brief: bool) -> String {
    let unchanged = topic_lines("No unfinished undo: ", &report.unchanged, layout, is_brief);
    if report.topics.is_empty() {
        return unchanged;
    }
    let mut steps = Vec::new();
    for topic in &report.topics {
        steps.extend(
            topic
                .steps
                .iter()
                .map(|step| format!("{}: {step}", topic.topic)),
        );
    }
    format!(
        "{unchanged}Give up the undo of {}:\n{}\n{}",
        count(report.topics.len(), "topic"),
        layout.lines("  ", steps),
        layout.plan(&report.plan)
    )
}

pub(crate) fn abandoned(report: &AbandonReport, layout: Layout, is_brief: bool) -> String {
    if report.topics.is_empty() {
        return abandonment(report, layout, is_brief);
    }
    let kept = report
        .topics
        .iter()
        .filter(|topic| topic.keeps_staging_topic);
    let kept = Vec::from_iter(kept.map(|topic| format!("{UNDO_TOPIC_PREFIX}{}", topic.topic)));
    format!(
        "Abandoned the undo of {}\n{}",
        count(report.topics.len(), "topic"),
        layout.lines("Kept on Tarn, because it may be the last copy: ", kept)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_report_has_one_line_for_its_unchanged_topics() {
        let topics = ["a", "b", "c", "d", "e"].map(String::from);
        for (length, is_brief, expected) in [
            (5, true, "Nothing to undo: a, b, c, d and 1 more\n"),
            (2, false, "Nothing to undo: a\nNothing to undo: b\n"),
            (0, true, ""),
        ] {
            let report = UndoReport {
                unchanged: topics[..length].to_vec(),
                ..UndoReport::default()
            };
            assert_eq!(result(&report, Layout::Summary, is_brief), expected);
        }
    }
}
