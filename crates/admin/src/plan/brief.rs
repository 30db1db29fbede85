//! The preview and the result of a failover by topic, for a person at a terminal. Pure.

use std::collections::{BTreeMap, BTreeSet};

use tarn_mirror_model::brief::{by_topic, names};
use tarn_mirror_model::promotion::FenceState;
use tarn_mirror_model::words::{count, subject};

use super::{ChangePlan, ChangeReport};
use crate::applications::{GAP_POSITION, REWIND_ADVICE, Stage};
use crate::consistent::Consistency;
use crate::format::span;
use crate::verdict::{Diagnosis, REWIND_STEP};

/// The phrases that scripts get beside the loss table, and their forms for a report without it.
const REWORDED: [(&str, &str); 3] = [
    (
        REWIND_ADVICE,
        "Rewind stored offsets that are above the end of the copy",
    ),
    (GAP_POSITION, "after the end of the copy"),
    (
        REWIND_STEP,
        "rewind only those above the end of the copy to that end",
    ),
];

fn reworded(line: &str) -> String {
    let mut line = line.to_owned();
    for (full, brief) in REWORDED {
        line = line.replace(full, brief);
    }
    line
}

impl ChangePlan {
    /// The lines that precede the question.
    pub fn brief_preview(&self) -> Vec<String> {
        let expected = &self.expected;
        let mut lines = Vec::new();
        if let Some(verdict) = &expected.verdict {
            lines.push(verdict.state.clone());
            // The advice for a source that is down is this command.
            if verdict.diagnosis != Diagnosis::SourceDown {
                lines.push(verdict.advice_line());
            }
        }
        let warnings = expected.warnings.iter();
        let position = if expected.adds_fence { 0 } else { lines.len() };
        let warnings = warnings.map(|text| format!("Warning: {text}"));
        lines.splice(position..position, warnings);
        let topics = self.topics_sentence("Fail over", expected);
        lines.push(format!("{topics} --full shows each partition."));
        lines.extend(self.brief_cost(expected, Stage::Preview));
        let point = expected.consistency.as_ref();
        if !self.change.consistent && point.is_some_and(|it| it.available && may_tear(it)) {
            lines.push("With --consistent, every transaction is kept whole or not at all.".into());
        }
        lines
    }

    /// The lines of the result. They omit what the preview has said, if there was one.
    pub fn brief_result(&self, report: &ChangeReport) -> Vec<String> {
        let mut heading = self.topics_sentence("Failed over", report);
        if let Some(loss) = &report.loss {
            let content = match loss.is_partial {
                true => "The loss report is not final yet. For the final one",
                false => "For each partition's loss and the end of its copy (LOCAL-END)",
            };
            let mirror = &self.change.mirror;
            heading += &format!(" {content}: tarn mirror history {mirror} --kind failover --full");
        }
        let shown = self.brief_cost(&self.expected, Stage::Result);
        let cost = self.brief_cost(report, Stage::Result).into_iter();
        let has_topics = !report.topics.is_empty() || !report.unchanged.is_empty();
        let mut lines = Vec::new();
        if has_topics || report.outcome(self.change.action).is_ok() {
            lines.push(heading);
        }
        lines.extend(cost.filter(|line| !shown.contains(line)));
        let steps = (1..).zip(report.next_steps.iter().map(|step| reworded(step)));
        lines.extend(steps.map(|(number, step)| format!("Step {number}: {step}")));
        lines
    }

    fn topics_sentence(&self, verb: &str, report: &ChangeReport) -> String {
        let topics = count(report.topics.len(), "topic");
        let mut text = format!("{verb} {topics} of mirror {}", self.change.mirror);
        if !report.topics.is_empty() {
            text += &format!(": {}", names(&report.topics));
        }
        if !report.unchanged.is_empty() {
            let others = subject(report.unchanged.len(), "topic", ["has", "have"]);
            text += &format!(" ({others} failed over already)");
        }
        text + "."
    }

    fn brief_cost(&self, report: &ChangeReport, stage: Stage) -> Vec<String> {
        let mut lines = Vec::new();
        match &report.consistency {
            Some(_) if self.change.consistent && report.topics.is_empty() => {}
            Some(point) if self.change.consistent => lines.push(consistent_point(point, stage)),
            Some(torn) => lines.extend(torn_transactions(torn)),
            None => {}
        }
        if let Some(loss) = &report.loss {
            lines.extend(loss.brief().iter().map(|line| reworded(line)));
        }
        // The plan for the source and the first of the next steps describe the other fences.
        let mut unfenced = BTreeMap::<&str, Vec<&str>>::new();
        for fence in &report.fences {
            if fence.state == FenceState::Impossible {
                let reason = fence.reason.as_deref().unwrap_or_default();
                unfenced.entry(reason).or_default().push(&fence.topic);
            }
        }
        for (reason, topics) in unfenced {
            let topics = names(topics);
            lines.push(format!("Warning: Cannot fence {topics}: {reason}"));
        }
        lines
    }
}

fn consistent_point(point: &Consistency, stage: Stage) -> String {
    let (is, aborts, truncates) = match stage {
        Stage::Preview => ("is", "aborts", "truncates"),
        Stage::Result => ("was", "aborted", "truncated"),
    };
    if point.partitions.is_empty() {
        return format!(
            "The consistent point {is} the end of the copy. Every copied commit {is} kept."
        );
    }
    let when = match point.goes_back_ms {
        Some(back_ms) => format!("{} before the newest copied commit", span(back_ms)),
        None => "before the offsets of connectors whose output may not be copied".into(),
    };
    let rows = point.partitions.iter();
    let lengths = rows.map(|it| (it.topic.as_str(), it.end_offset.saturating_sub(it.offset)));
    format!(
        "The consistent point {is} {when}. The failover {aborts} the transactions that span it, \
         and {truncates} {} ({}), which tarn mirror truncated can export.",
        count(point.truncated_offsets, "record"),
        by_topic(lengths)
    )
}

fn may_tear(point: &Consistency) -> bool {
    point.torn_count > Some(0) || point.unmatched_commits > 0
}

fn torn_transactions(point: &Consistency) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(torn @ 1..) = point.torn_count {
        let ids = point.torn.iter();
        let ids = ids.map(|it| it.transactional_id.as_deref().unwrap_or("(hidden)"));
        lines.push(format!(
            "Warning: A plain failover tears {}, such as those of {}.",
            count(torn, "transaction"),
            names(BTreeSet::from_iter(ids))
        ));
    }
    if point.unmatched_commits > 0 {
        lines.push(format!(
            "Warning: The transactions of {} are unknown and may be torn.",
            count(point.unmatched_commits, "copied commit marker")
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use tarn_mirror_model::findings::{Finding, FindingKind};
    use tarn_wire::messages::DescribeMirrorLossResponse;
    use tarn_wire::messages::describe_mirror_loss_response::{
        MirrorLossPartition, MirrorLossTopic,
    };

    use super::*;
    use crate::action::{Action, TopicChange};
    use crate::consistent::TruncatedPartition;
    use crate::error::AdminError;
    use crate::loss::Loss;
    use crate::topics::Topics;

    /// The clusters, the verdict, the caution and the question.
    const OTHER_LINES: usize = 5;
    const PARTITIONS: Range<i32> = 0..4;
    const SKIP: &str = "Group g skips 3 records";

    /// Each partition loses 10 offsets, of which the consistent point truncates 2.
    fn report(change: &TopicChange, topics: usize, stage: Stage) -> ChangeReport {
        let mut report = ChangeReport::of_topics((0..topics).map(|n| format!("t{n:02}")).collect());
        let row = |partition_index| MirrorLossPartition {
            partition_index,
            state: "STOPPED".into(),
            local_end: 90,
            source_end: 100,
            source_end_at_ms: 1_000,
            failed_over_at_ms: match stage {
                Stage::Preview => -1,
                Stage::Result => 9_000,
            },
            open_transactions: 1,
            group_count: 1,
            groups: vec!["g".into()],
            ..Default::default()
        };
        let mut response = DescribeMirrorLossResponse::default();
        let mut loss = Loss::default();
        let mut point = Consistency {
            held_groups_complete: true,
            ..Consistency::default()
        };
        for topic in &report.topics {
            response.topics.push(MirrorLossTopic {
                name: topic.as_str().into(),
                partition_count: PARTITIONS.end,
                partitions: PARTITIONS.map(row).collect(),
                ..Default::default()
            });
            let unusable = Finding::warning(FindingKind::Access, format!("No ACL covers {topic}"));
            loss.findings.insert(unusable.about(topic));
            for partition in PARTITIONS {
                point.truncated_offsets += 2;
                point.partitions.push(TruncatedPartition {
                    topic: topic.clone(),
                    partition,
                    offset: 90,
                    end_offset: 92,
                    time_ms: 500,
                });
            }
        }
        loss.add(response);
        loss.notes.insert("The source did not respond".into());
        let skip = Finding::warning(FindingKind::Offsets, SKIP);
        loss.findings.insert(skip.about("t02"));
        report.consistency = Some(point);
        report.set_loss(loss, change, stage);
        report
    }

    #[test]
    fn a_result_rewinds_only_the_offsets_above_the_end_of_the_copy() {
        let change = TopicChange::new("m", Action::Failover, Topics::All);
        let mut result = report(&change, 3, Stage::Result);
        result.next_steps = vec![REWIND_STEP.into()];
        let plan = ChangePlan {
            expected: ChangeReport::default(),
            change,
            absent: BTreeSet::new(),
            fenced: BTreeSet::new(),
        };
        let text = plan.brief_result(&result).join("\n");
        for phrase in [
            "the end of its copy (LOCAL-END): tarn mirror history m",
            "Rewind stored offsets that are above the end of the copy",
            "Step 1: rewind only those above the end of the copy to that end",
        ] {
            assert!(text.contains(phrase), "{phrase} is not in:\n{text}");
        }
    }

    #[test]
    fn a_failover_that_has_only_an_error_has_no_heading() {
        let plan = ChangePlan {
            expected: ChangeReport::default(),
            change: TopicChange::new("m", Action::Failover, Topics::All),
            absent: BTreeSet::new(),
            fenced: BTreeSet::new(),
        };
        for (topic, has_error, expected) in [
            (None, true, ""),
            (None, false, "Failed over 0 topics of mirror m."),
            (Some("a"), true, "Failed over 1 topic of mirror m: a."),
        ] {
            let mut result = ChangeReport::of_topics(Vec::from_iter(topic.map(String::from)));
            result.error = has_error.then_some(AdminError::Interrupted);
            assert_eq!(plan.brief_result(&result).concat(), expected);
        }
    }

    #[test]
    fn a_failover_fits_on_a_screen_and_hides_no_harm() {
        let of_12 = "120 records, counting transaction markers and aborted records: 40 in t00";
        for (topics, lost) in [(3, of_12), (30, "40 in t03, 1040 in 26 other topics.")] {
            let mut change = TopicChange::new("m", Action::Failover, Topics::All);
            change.consistent = true;
            let mut result = report(&change, topics, Stage::Result);
            result.next_steps = vec![String::new(); 5];
            let mut plan = ChangePlan {
                expected: report(&change, topics, Stage::Preview),
                change,
                absent: BTreeSet::new(),
                fenced: BTreeSet::new(),
            };
            let run = [plan.brief_preview(), plan.brief_result(&result)].concat();
            assert!(run.len() + OTHER_LINES <= 25, "{run:#?}");
            assert_eq!(BTreeSet::from_iter(&run).len(), run.len(), "{run:#?}");
            let preview = plan.brief_preview().join("\n");
            assert!(
                preview.contains("add --offset-gap 1000000 now"),
                "{preview}"
            );

            // With --yes, the result is the only report.
            plan.expected = ChangeReport::default();
            let only_result = plan.brief_result(&result).join("\n");
            for (text, verb) in [(preview, "truncates"), (only_result, "truncated")] {
                for harm in [
                    lost,
                    &format!("{verb} {} records (8 in t00", topics * 8),
                    "accepted after 1970-01-01T00:00:01Z are not counted",
                    &format!("open in {} partitions", topics * 4),
                    "such as g, have consumed lost records of t00",
                    SKIP,
                    "New records can reuse the offsets of lost ones",
                    &format!("No ACL covers t00 (--full shows {} more", topics - 1),
                ] {
                    assert!(text.contains(harm), "{harm} is not in:\n{text}");
                }
            }
        }
    }
}
