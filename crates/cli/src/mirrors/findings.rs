//! Selects and formats the findings that brokers report about a failover. Pure.

use std::collections::BTreeSet;

use tarn_mirror::findings::Finding;

use super::selection::Selection;

/// Maximum number of findings of one kind that are listed.
const LISTED_MAX: usize = 20;

/// The findings about the whole mirror and about the topics that `patterns` select.
pub(super) fn selected(
    findings: impl IntoIterator<Item = impl Into<Finding>>,
    patterns: &[String],
) -> BTreeSet<Finding> {
    let mut findings: BTreeSet<Finding> = findings.into_iter().map(Into::into).collect();
    let topics = Selection::new(
        patterns,
        findings.iter().filter_map(|it| it.topic.as_deref()),
    )
    .topics;
    findings.retain(|it| it.topic.as_deref().is_none_or(|it| topics.contains(it)));
    findings
}

/// One line for each of the sorted `findings`, beginning with `lead`.
pub(super) fn lines<'a>(lead: &str, findings: impl IntoIterator<Item = &'a Finding>) -> String {
    let mut text = String::new();
    for of_kind in Vec::from_iter(findings).chunk_by(|a, b| a.kind == b.kind) {
        text.extend(
            of_kind
                .iter()
                .take(LISTED_MAX)
                .map(|it| format!("{lead}{}\n", it.text)),
        );
        if let more @ 1.. = of_kind.len().saturating_sub(LISTED_MAX) {
            text += &format!("{lead}{more} more of kind {}\n", of_kind[0].kind.name());
        }
    }
    text
}

pub(super) fn warnings<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> String {
    lines("Warning: ", findings)
}
