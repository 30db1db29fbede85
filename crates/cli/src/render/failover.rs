//! The preview and the result of a failover.

use tarn_admin::{ChangeReport, MirrorVerdict};

use super::consistency::{consistent_point, torn_transactions};
use super::recovery::loss;
use super::table::Layout;

/// The verdict as the first paragraph of a report.
pub(crate) fn verdict(verdict: Option<&MirrorVerdict>) -> String {
    verdict.map_or(String::new(), |verdict| format!("{verdict}\n"))
}

/// The verdict and the warnings, with which a preview begins.
pub(crate) fn lead(report: &ChangeReport) -> String {
    verdict(report.verdict.as_ref()) + &Layout::Full.lines("Warning: ", &report.warnings)
}

/// What the failover does to transactions and what it loses.
pub(crate) fn cost(report: &ChangeReport, is_consistent: bool, layout: Layout) -> String {
    let transactions = match report.consistency.as_ref() {
        Some(_) if is_consistent && report.topics.is_empty() => String::new(),
        Some(point) if is_consistent => consistent_point(point, layout),
        torn => torn_transactions(torn, layout),
    };
    let lost = report.loss.as_ref().map(|lost| loss(lost, layout));
    match layout {
        Layout::Script if !is_consistent => lost.unwrap_or_default() + &transactions,
        _ => transactions + &lost.unwrap_or_default(),
    }
}

/// What remains to be done, if anything.
pub(crate) fn next_steps(report: &ChangeReport) -> String {
    if report.next_steps.is_empty() {
        return String::new();
    }
    let steps = (1..).zip(&report.next_steps);
    let steps = steps.map(|(number, step)| format!("  {number}. {step}\n"));
    format!("\nNext steps:\n{}", String::from_iter(steps))
}
