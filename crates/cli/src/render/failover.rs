//! The preview and the result of a failover.

use std::collections::BTreeMap;

use tarn_admin::{ChangeReport, MirrorVerdict, TopicFence};
use tarn_mirror_model::promotion::FenceState;
use tarn_mirror_model::words::count;

use super::consistency::{consistent_point, torn_transactions};
use super::recovery::loss;
use super::table::Layout;

/// The verdict as the first paragraph of a report.
pub(crate) fn verdict(verdict: Option<&MirrorVerdict>) -> String {
    verdict.map_or(String::new(), |verdict| format!("{verdict}\n"))
}

/// The verdict and the warnings, with which a preview begins. The warning of a fence is first.
pub(crate) fn lead(report: &ChangeReport) -> String {
    let verdict = verdict(report.verdict.as_ref());
    let warnings = Layout::Full.lines("Warning: ", &report.warnings);
    match report.adds_fence {
        true => warnings + &verdict,
        false => verdict + &warnings,
    }
}

/// What the failover does to transactions and what it loses.
pub(crate) fn cost(report: &ChangeReport, is_consistent: bool, layout: Layout) -> String {
    let transactions = match report.consistency.as_ref() {
        Some(_) if is_consistent && report.topics.is_empty() => String::new(),
        Some(point) if is_consistent => consistent_point(point, layout),
        torn => torn_transactions(torn, layout),
    };
    let lost = report.loss.as_ref().map(|lost| loss(lost, layout));
    transactions + &lost.unwrap_or_default() + &fences(&report.fences)
}

/// One line for the fences with the same state and reason.
fn fences(fences: &[TopicFence]) -> String {
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for fence in fences {
        let key = (fence.state, fence.reason.as_deref().unwrap_or_default());
        groups.entry(key).or_default().push(&fence.topic);
    }
    let lines = groups.into_iter().map(|((state, reason), names)| {
        let topics = match names[..] {
            [name] => format!("topic {name}"),
            _ => count(names.len(), "topic"),
        };
        match state {
            FenceState::Pending => format!(
                "pending for {topics}. The cluster sets it when the source responds, if its ACLs \
                 allow that; see tarn mirror status."
            ),
            FenceState::Set => format!("set for {topics}. tarn mirror unfence lifts it."),
            FenceState::Impossible => format!("impossible for {topics}: {reason}"),
        }
    });
    Layout::Full.lines("Fence: ", lines)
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
