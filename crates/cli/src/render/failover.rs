//! The preview and the result of a failover. `--full` adds their tables.

use std::collections::BTreeMap;

use tarn_admin::layout::{Layout, or_dash, table};
use tarn_admin::{
    ChangePlan, ChangeReport, MirrorVerdict, TornTransaction, TruncatedPartition, utc,
};

use super::recovery::loss_table;

/// The verdict as the first paragraph of a report.
pub(crate) fn verdict(verdict: Option<&MirrorVerdict>) -> String {
    verdict.map_or(String::new(), |verdict| format!("{verdict}\n"))
}

pub(crate) fn preview(plan: &ChangePlan, layout: Layout) -> String {
    Layout::Full.lines("", plan.preview_lines(layout)) + &tables(plan, &plan.expected, layout)
}

pub(crate) fn result(plan: &ChangePlan, report: &ChangeReport, layout: Layout) -> String {
    Layout::Full.lines("", plan.result_lines(report, layout)) + &tables(plan, report, layout)
}

fn tables(plan: &ChangePlan, report: &ChangeReport, layout: Layout) -> String {
    if layout == Layout::Summary {
        return String::new();
    }
    let transactions = match &report.consistency {
        Some(_) if plan.change.consistent && report.topics.is_empty() => None,
        Some(point) if plan.change.consistent => truncations(&point.partitions),
        Some(point) => torn_transactions(&point.torn),
        None => None,
    };
    let loss = report.loss.as_ref().map(|loss| loss_table(loss, layout));
    let tables = transactions.into_iter().chain(loss);
    String::from_iter(tables.map(|table| format!("\n{table}")))
}

fn truncations(partitions: &[TruncatedPartition]) -> Option<String> {
    let heads = [
        "TOPIC",
        "PARTITION",
        "TRUNCATE-TO",
        "COPIED-TO",
        "FIRST-LOST-COMMIT",
    ];
    let rows = partitions.iter().map(|it| {
        let time = (it.time_ms >= 0).then(|| utc(it.time_ms));
        [
            it.topic.clone(),
            it.partition.to_string(),
            it.offset.to_string(),
            it.end_offset.to_string(),
            or_dash(&time.unwrap_or_default()).to_owned(),
        ]
    });
    (!partitions.is_empty()).then(|| table(heads, rows))
}

/// One row for the transactions of a producer that are torn in the same way.
fn torn_transactions(torn: &[TornTransaction]) -> Option<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for it in torn {
        let id = it.transactional_id.as_deref().unwrap_or("(hidden)");
        let key = (id, it.producer_id, &it.committed_in, &it.missing_in);
        *counts.entry(key).or_default() += 1;
    }
    let heads = [
        "TRANSACTIONAL-ID",
        "PRODUCER",
        "TORN",
        "COMMITTED-IN",
        "MISSING-IN",
    ];
    let rows = counts.into_iter();
    let rows = rows.map(|((id, producer, committed, missing), count)| {
        [
            id.to_owned(),
            producer.to_string(),
            count.to_string(),
            committed.join(","),
            missing.join(","),
        ]
    });
    (!torn.is_empty()).then(|| table(heads, rows))
}
