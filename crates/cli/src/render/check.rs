//! The report of `check` as text.

use tarn_admin::check::{CheckItem, CheckReport, CheckStatus, Item};

use super::failover::verdict;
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

/// The verdict on the mirror, a table of the items, and their details and remedies. Only `--full`
/// shows the details of passing items.
pub(crate) fn check(report: &CheckReport, layout: Layout, strict: bool) -> String {
    let lead = verdict(report.verdict.as_ref());
    // Then the check cannot pass, and the verdict has said why.
    let is_explained = (report.situation())
        .is_some_and(|situation| situation.lacks_source() || situation.is_after_failover());
    match layout {
        Layout::Summary if is_explained => lead + &problems(report),
        Layout::Full if is_explained => lead + &items(report.items.iter(), layout),
        _ => {
            let (mirror, items) = (&report.mirror, items(report.items.iter(), layout));
            let readiness = readiness(report, strict);
            format!("{lead}Mirror {mirror} {readiness}\n\n{items}")
        }
    }
}

fn readiness(report: &CheckReport, strict: bool) -> &'static str {
    match report.status {
        CheckStatus::Pass => "is ready for a failover",
        CheckStatus::Warn if strict => "is not ready for a failover: --strict counts warnings",
        CheckStatus::Warn => "is ready for a failover, with warnings",
        CheckStatus::Unknown => "could not be checked completely",
        CheckStatus::Fail => "is not ready for a failover",
    }
}

/// Leaves out what passes, the RPO, and the details of the items that repeat the source's error.
fn problems(report: &CheckReport) -> String {
    let shown = report.items.iter().filter(|item| {
        matches!(item.status, CheckStatus::Fail | CheckStatus::Warn) && item.id != Item::Rpo.id()
    });
    let mut text = items(shown, Layout::Summary);
    let unknown = report.ids(CheckStatus::Unknown).join(", ");
    if !unknown.is_empty() {
        text += &format!("\nNot checked (--full shows why): {unknown}\n");
    }
    text
}

fn items<'a>(items: impl Iterator<Item = &'a CheckItem> + Clone, layout: Layout) -> String {
    let row = |it: &CheckItem| [label(it.status).into(), it.id.clone(), it.summary.clone()];
    let rows = table(["STATUS", "ITEM", "SUMMARY"], items.clone().map(row));
    let mut detailed = Vec::from_iter(items.filter(|it| {
        it.status != CheckStatus::Pass || (layout == Layout::Full && !it.details.is_empty())
    }));
    detailed.sort_by_key(|it| std::cmp::Reverse(it.status));
    rows + &String::from_iter(detailed.into_iter().map(|it| section(it, layout)))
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
    let commands = item
        .remedies
        .iter()
        .filter(|advice| advice.command().is_some());
    let lines = Layout::Full.lines("  ", lines) + &layout.lines("  ", commands);
    format!("\n{} {}\n{lines}", label(item.status), item.id)
}
