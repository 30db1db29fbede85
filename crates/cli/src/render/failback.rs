//! The tables that `--full` adds to the plan and the result of a failback.

use tarn_admin::layout::{Layout, number, table};
use tarn_copy_back::failback::{
    FailbackReport, GroupOutcome, GroupTranslation, PartitionFailback, StateItem, StateKind,
};

/// `is_done` says whether the run has ended without error, and so has made its changes.
pub(crate) fn tables(report: &FailbackReport, is_done: bool, layout: Layout) -> String {
    if layout == Layout::Summary {
        return String::new();
    }
    let mut tables = Vec::new();
    if !report.topics.is_empty() {
        tables.push(partitions(&report.partitions));
    }
    if !report.groups.is_empty() {
        tables.push(groups(&report.groups));
    }
    if is_done {
        tables.extend(differences("REMOVED-DIFFERENCE", &report.changes));
    }
    tables.extend(differences("LEFT-BEHIND", &report.left_behind));
    String::from_iter(tables.iter().map(|table| format!("\n{table}")))
}

fn differences(head: &str, items: &[StateItem]) -> Option<String> {
    let rows = items.iter().map(|item| {
        let kind = match item.kind {
            StateKind::Table => "table",
            StateKind::Topic => "topic",
            StateKind::Config => "config",
            StateKind::Acl => "ACL",
        };
        [kind.to_owned(), item.name.clone(), item.detail.clone()]
    });
    (!items.is_empty()).then(|| table([head, "NAME", "DETAIL"], rows))
}

fn partitions(rows: &[PartitionFailback]) -> String {
    let heads = [
        "TOPIC",
        "PARTITION",
        "START",
        "END",
        "COPIED",
        "REMAINING",
        "KAFKA-OFFSETS",
        "KAFKA-ONLY",
    ];
    let range = |from: Option<i64>, to: Option<i64>| Some(format!("{}-{}", from?, to? - 1));
    let rows = rows.iter().map(|it| {
        let only = range(it.kafka_only_from, it.kafka_only_to);
        [
            it.topic.clone(),
            it.partition.to_string(),
            number(it.start_offset),
            number(it.end_offset),
            number(it.copied_records),
            number(it.remaining()),
            range(it.kafka_first_offset, it.kafka_end_offset).unwrap_or("-".into()),
            only.map_or("0".into(), |at| {
                format!("{} in {at}", it.kafka_only_records)
            }),
        ]
    });
    table(heads, rows)
}

fn groups(rows: &[GroupTranslation]) -> String {
    let heads = [
        "GROUP",
        "TOPIC",
        "PARTITION",
        "TARN-OFFSET",
        "KAFKA-OFFSET",
        "RESULT",
    ];
    let rows = rows.iter().map(|it| {
        let result = match it.outcome {
            GroupOutcome::Committed => "committed",
            GroupOutcome::Unchanged => "unchanged",
            GroupOutcome::ActiveOnKafka => "not set: members on Kafka",
            GroupOutcome::ShareGroup => "not set: share group",
        };
        [
            it.group.clone(),
            it.topic.clone(),
            it.partition.to_string(),
            number(it.tarn_offset),
            number(it.kafka_offset),
            result.into(),
        ]
    });
    table(heads, rows)
}
