//! The report of `check` as text.

use tarn_admin::check::{CheckItem, CheckReport, CheckStatus};

use super::{Layout, table};

/// Maximum number of details of an item in a summary.
const SUMMARY_DETAILS_MAX: usize = 5;

fn label(status: CheckStatus) -> &'static str {
    match status {
        CheckStatus::Pass => "PASS",
        CheckStatus::Warn => "WARN",
        CheckStatus::Unknown => "UNKNOWN",
        CheckStatus::Fail => "FAIL",
    }
}

/// A table of all items, followed by the details and remedies. Only `--full` shows the details of
/// passing items.
pub(crate) fn check(report: &CheckReport, layout: Layout) -> String {
    let verdict = match report.status {
        CheckStatus::Pass => "is ready for a failover",
        CheckStatus::Warn => "is ready for a failover, with warnings",
        CheckStatus::Unknown => "could not be checked completely",
        CheckStatus::Fail => "is not ready for a failover",
    };
    let row = |it: &CheckItem| [label(it.status).into(), it.id.clone(), it.summary.clone()];
    let rows = table(["STATUS", "ITEM", "SUMMARY"], report.items.iter().map(row));
    let mut items = Vec::from_iter(report.items.iter().filter(|it| {
        it.status != CheckStatus::Pass || (layout == Layout::Full && !it.details.is_empty())
    }));
    items.sort_by_key(|it| std::cmp::Reverse(it.status));
    let sections = String::from_iter(items.into_iter().map(|it| section(it, layout)));
    format!("Mirror {} {verdict}\n\n{rows}{sections}", report.mirror)
}

fn section(item: &CheckItem, layout: Layout) -> String {
    let mut lines = item.details.clone();
    let mut more = item.omitted_details;
    let mut hint = "over the size limit, or hidden from you";
    if layout == Layout::Summary && lines.len() > SUMMARY_DETAILS_MAX {
        more += lines.split_off(SUMMARY_DETAILS_MAX).len();
        hint = "--full shows more";
    }
    lines.extend((more > 0).then(|| format!("... and {more} more ({hint})")));
    lines.extend(item.remedy.iter().map(|it| format!("Remedy: {it}")));
    let lines = Layout::Full.lines("  ", lines);
    format!("\n{} {}\n{lines}", label(item.status), item.id)
}
