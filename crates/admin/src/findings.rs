//! Selects and formats the findings that brokers report about a failover.

use std::collections::BTreeSet;

use tarn_mirror_model::findings::Finding;
use tarn_mirror_model::older_peers::{Meaning, Text, interpret};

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

/// Whether groups wait for a topic to be copied. Its remedy is of no use after a failover, but
/// brokers of an earlier release still report it then.
pub(crate) fn is_about_held_offsets(finding: &Finding) -> bool {
    interpret(Text::Finding(&finding.text)) == Some(Meaning::HeldGroups)
}

/// One line for each of the sorted `findings`, up to a limit for each kind.
pub fn finding_lines<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<String> {
    let mut lines = Vec::new();
    for of_kind in Vec::from_iter(findings).chunk_by(|a, b| a.kind == b.kind) {
        lines.extend(of_kind.iter().take(LISTED_MAX).map(|it| it.text.clone()));
        if let more @ 1.. = of_kind.len().saturating_sub(LISTED_MAX) {
            lines.push(format!("{more} more of kind {}", of_kind[0].kind.name()));
        }
    }
    lines
}
