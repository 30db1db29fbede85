//! The part of a loss report that was known in advance: groups that will not resume at their
//! offsets at the source, and what the last readiness check has predicted. Pure.

use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::remedy::{Command, Subcommand};

use super::report::Loss;
use crate::findings::separate_lines;

const NO_CHECK: &str = "No result of a readiness check that reached the source is available. This \
                        report can omit problems with groups, users, ACLs and related topics";

/// Whether a finding is about the offsets of a topic that is not among `topics`.
pub(super) fn is_about_other_topic(finding: &Finding, topics: &[String]) -> bool {
    let is_other = |topic: &str| topics.iter().all(|selected| selected != topic);
    finding.kind == FindingKind::Offsets && finding.topic.as_deref().is_some_and(is_other)
}

impl Loss {
    pub(super) fn warn_if_groups_are_unknown(&mut self, mirror: &str) {
        if !self.has_groups_ahead {
            let status = Command::mirror(Subcommand::Status, mirror).with("--groups");
            let text = format!(
                "Not all group offsets could be read, so a group may be ahead of the source and \
                 skip records. Compare them before the consumers start: {status}"
            );
            let finding = Finding::warning(FindingKind::Offsets, text);
            self.findings.insert(finding);
        }
    }

    pub(super) fn warn_if_check_is_unknown(&mut self) {
        if !self.has_check {
            let finding = Finding::warning(FindingKind::Check, NO_CHECK);
            self.findings.insert(finding);
        }
    }

    /// The lines about the harm that was known in advance, and those of the other findings.
    pub fn warning_lines(&self) -> (Vec<String>, Vec<String>) {
        let (harms, others): (Vec<&Finding>, Vec<&Finding>) = self
            .findings
            .iter()
            .partition(|finding| matches!(finding.kind, FindingKind::Offsets | FindingKind::Check));
        (separate_lines(harms), separate_lines(others))
    }

    /// Where consumers continue after the failover of a report.
    pub(crate) fn consumer_outlook(report: Option<&Loss>) -> &'static str {
        let mut findings = report.into_iter().flat_map(|loss| &loss.findings);
        if findings.any(|finding| finding.kind == FindingKind::Offsets) {
            "First follow the warnings about group offsets. Other groups resume at their synced \
             offsets."
        } else {
            "Consumers resume at their synced offsets."
        }
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::DescribeMirrorLossResponse;

    use super::*;

    #[test]
    fn what_no_broker_has_confirmed_is_reported_as_unknown() {
        for (has_check, has_groups_ahead, warnings) in [
            (true, true, 0),
            (false, true, 1),
            (true, false, 1),
            (false, false, 2),
        ] {
            let mut loss = Loss::default();
            loss.add(DescribeMirrorLossResponse {
                has_check,
                has_groups_ahead,
                ..Default::default()
            });
            // The response of another broker.
            loss.add(DescribeMirrorLossResponse::default());
            loss.warn_if_groups_are_unknown("m");
            loss.warn_if_check_is_unknown();
            assert_eq!(loss.warning_lines().0.len(), warnings);
            let outlook = Loss::consumer_outlook(Some(&loss));
            assert_eq!(outlook.starts_with("Consumers resume"), has_groups_ahead);
        }
    }
}
