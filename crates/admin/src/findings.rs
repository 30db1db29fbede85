//! Selects and formats the findings that brokers report about a failover.

use std::collections::{BTreeMap, BTreeSet};

use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::lists;

use crate::layout::Layout;
use crate::topics::Topics;

/// Maximum number of findings of one kind that are listed.
const LISTED_MAX: usize = 20;

/// The findings about the whole mirror and about `topics`.
pub(crate) fn selected(
    findings: impl IntoIterator<Item = impl Into<Finding>>,
    topics: &Topics,
) -> BTreeSet<Finding> {
    let mut findings: BTreeSet<Finding> = findings.into_iter().map(Into::into).collect();
    let topics = topics
        .select(findings.iter().filter_map(|it| it.topic.as_deref()))
        .topics;
    findings.retain(|it| it.topic.as_deref().is_none_or(|it| topics.contains(it)));
    findings
}

/// One line for each of the sorted `findings`, up to a limit for each kind.
pub(crate) fn separate_lines<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<String> {
    let mut lines = Vec::new();
    for of_kind in Vec::from_iter(findings).chunk_by(|a, b| a.kind == b.kind) {
        lines.extend(of_kind.iter().take(LISTED_MAX).map(|it| it.text.clone()));
        if let more @ 1.. = of_kind.len().saturating_sub(LISTED_MAX) {
            lines.push(format!("{more} more of kind {}", of_kind[0].kind.name()));
        }
    }
    lines
}

/// The lines of the sorted `findings`. In a summary, those of one kind about topics share a line.
/// The harms to groups and applications do not, because a later report may be unable to repeat
/// them. Neither do the findings that can announce a deletion of records.
pub fn finding_lines<'a>(
    findings: impl IntoIterator<Item = &'a Finding>,
    layout: Layout,
) -> Vec<String> {
    use FindingKind::{Application, Check, Configs, Group, Offsets, Retention};
    let mut separate = Vec::new();
    let mut similar = BTreeMap::<_, Vec<&Finding>>::new();
    for finding in findings {
        let is_harm = matches!(finding.kind, Offsets | Check | Group | Application);
        let can_delete = finding.kind == Retention || (finding.kind == Configs && finding.blocking);
        if layout == Layout::Full || is_harm || can_delete || finding.topic.is_none() {
            separate.push(finding);
        } else {
            let key = (finding.kind, finding.blocking);
            similar.entry(key).or_default().push(finding);
        }
    }
    let mut lines = separate_lines(separate);
    for findings in similar.into_values() {
        let mut line = findings[0].text.clone();
        let others = &findings[1..];
        if !others.is_empty() {
            let topics = BTreeSet::from_iter(others.iter().filter_map(|it| it.topic.as_deref()));
            let (more, topics) = (others.len(), lists::names(topics));
            line += &format!(" (--full shows {more} more of this kind, for {topics})");
        }
        lines.push(line);
    }
    lines
}
