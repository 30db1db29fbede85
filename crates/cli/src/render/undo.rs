//! The tables that `--full` adds to an undo, and the text of `undo --abandon`.

use std::ops::Range;

use tarn_copy_back::undo::{AbandonReport, GroupEffect, UndoReport, UndonePartition};
use tarn_mirror_model::archive::UNDO_TOPIC_PREFIX;
use tarn_mirror_model::words::count;

use tarn_admin::layout::{Layout, number, table};

fn offsets(Range { start, end }: Range<i64>) -> String {
    match start < end {
        true => format!("{start}-{}", end - 1),
        false => "-".to_owned(),
    }
}

pub(crate) fn tables(report: &UndoReport, layout: Layout) -> String {
    if layout == Layout::Summary || report.topics.is_empty() {
        return String::new();
    }
    let cells = |row: &UndonePartition| {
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
    let partitions = table(heads, report.partitions.iter().map(cells));
    if report.groups.is_empty() {
        return format!("\n{partitions}");
    }
    let cells = |row: &GroupEffect| {
        [
            row.group.clone(),
            row.topic.clone(),
            row.partition.to_string(),
            number(row.new_offset),
            number(row.read_again_max),
            number(row.unread),
            if row.may_miss { "yes" } else { "no" }.to_owned(),
        ]
    };
    let heads = [
        "GROUP",
        "TOPIC",
        "PARTITION",
        "MOVED-TO",
        "MAX-REPEATS",
        "MAX-UNREAD",
        "MAY-MISS",
    ];
    let groups = table(heads, report.groups.iter().map(cells));
    format!("\n{partitions}\n{groups}")
}

pub(crate) fn abandonment(report: &AbandonReport, layout: Layout) -> String {
    let unchanged = (!report.unchanged.is_empty()).then(|| layout.names(&report.unchanged));
    let unchanged = layout.lines("No unfinished undo: ", unchanged);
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
        report.plan.text(layout.rows_max())
    )
}

pub(crate) fn abandoned(report: &AbandonReport, layout: Layout) -> String {
    if report.topics.is_empty() {
        return abandonment(report, layout);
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
