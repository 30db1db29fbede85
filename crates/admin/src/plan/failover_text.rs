//! The preview and the result of a failover by topic. Pure.

use std::collections::{BTreeMap, BTreeSet};

use tarn_mirror_model::lists::{by_topic, names};
use tarn_mirror_model::promotion::FenceState;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::{count, subject};

use super::{ChangePlan, ChangeReport};
use crate::action::{PointChoice, TopicChange};
use crate::applications::Stage;
use crate::consistent::Consistency;
use crate::format::span;
use crate::layout::Layout;
use crate::loss::{Loss, no_response};
use crate::verdict::{Diagnosis, NO_POINT, REWIND_STEP};

const LAST_CHANCE: &str = "These options are off, and cannot be added after the failover:";
const ADD_CONSISTENT: &str =
    "  Add --consistent if applications use transactions or Kafka Connect.";
const ADD_GAP: &str = "  Add --offset-gap 1000000 if applications store offsets outside Kafka, as \
                       Flink and Spark do. Otherwise they can skip new records.";

impl ChangePlan {
    /// The plan of a plain failover that the KIP's request makes. `expected` is empty without a
    /// preview.
    pub fn of_request(change: TopicChange, expected: ChangeReport) -> ChangePlan {
        ChangePlan {
            change,
            expected,
            absent: BTreeSet::new(),
            fenced: BTreeSet::new(),
            left_out: None,
        }
    }

    /// The lines that precede the question.
    pub fn preview_lines(&self, layout: Layout) -> Vec<String> {
        let expected = &self.expected;
        let diagnosis = expected.verdict.as_ref().map(|verdict| verdict.diagnosis);
        let mut lines = Vec::new();
        if let Some(verdict) = &expected.verdict {
            lines.push(verdict.state.clone());
            // Their advice is this command, or has nothing to do with it.
            if !matches!(diagnosis, Some(Diagnosis::SourceDown | Diagnosis::Healthy)) {
                lines.extend(verdict.advice_lines());
            }
        }
        let warnings = expected.warnings.iter();
        let position = if expected.adds_fence { 0 } else { lines.len() };
        let warnings = warnings.map(|text| format!("Warning: {text}"));
        lines.splice(position..position, warnings);
        let topics = self.topics_sentence("Fail over", expected, layout);
        lines.push(match layout {
            Layout::Summary => format!("{topics} --full shows more."),
            Layout::Full => topics,
        });
        lines.extend(expected.loss.as_ref().and_then(Loss::headline_by_topic));
        lines.extend(self.cost(expected, Stage::Preview, layout));
        if layout == Layout::Summary && diagnosis == Some(Diagnosis::SourceDown) {
            lines.retain(|line| !line.starts_with(no_response()));
        }
        if !expected.topics.is_empty() {
            lines.extend(self.missing_options().into_iter().map(String::from));
        }
        if let fenced @ [_, ..] = &self.topics_to_fence()[..] {
            let topics = layout.names(fenced);
            lines.push(format!(
                "Once the source responds, a fence denies writes to {topics} there."
            ));
        }
        lines
    }

    /// What neither the command nor the mirror's configs have chosen. The cost describes the rest.
    fn missing_options(&self) -> Vec<&'static str> {
        let mut lines = Vec::new();
        let mut options = Vec::new();
        match &self.expected.consistency {
            _ if self.change.point_choice != PointChoice::Declined => {}
            Some(point) if !point.available => lines.push(NO_POINT),
            _ => options.push(ADD_CONSISTENT),
        }
        if self.expected.loss.as_ref().is_some_and(Loss::lacks_gap) {
            options.push(ADD_GAP);
        }
        if !options.is_empty() {
            lines.push(LAST_CHANCE);
        }
        [lines, options].concat()
    }

    /// The lines of the result. They omit what the preview has said, if there was one.
    pub fn result_lines(&self, report: &ChangeReport, layout: Layout) -> Vec<String> {
        let mut heading = self.topics_sentence("Failed over", report, layout);
        let mut cost = Vec::new();
        // The recorded loss of a topic that was cut over is that of its first failover.
        let is_outdated = report.topics.is_empty() && !report.cut_over.is_empty();
        if let Some(loss) = report.loss.as_ref().filter(|_| !is_outdated) {
            let content = match loss.is_partial {
                true => "The loss report is not final yet. For the final one",
                false => "For the loss and the end of the copy (LOCAL-END)",
            };
            let mirror = &self.change.mirror;
            let history =
                Command::mirror(Subcommand::History, mirror).with("--kind failover --full");
            heading += &format!(" {content}: {history}");
            let preview = self.expected.loss.as_ref();
            if !preview.is_some_and(|preview| loss.repeats(preview)) {
                cost.extend(loss.headline_by_topic());
            }
        }
        cost.extend(self.cost(report, Stage::Result, layout));
        let shown = self.cost(&self.expected, Stage::Result, layout);
        let has_topics = !report.topics.is_empty() || !report.unchanged.is_empty();
        let mut lines = Vec::new();
        if has_topics || report.outcome(self.change.action).is_ok() {
            lines.push(heading);
        }
        lines.extend(cost.into_iter().filter(|line| !shown.contains(line)));
        let steps = &report.next_steps;
        let lacks_gap = report.loss.as_ref().is_some_and(Loss::lacks_gap);
        if lacks_gap && steps.iter().all(|step| step != REWIND_STEP) {
            lines.push(format!("Warning: {REWIND_STEP}"));
        }
        let steps = (1..).zip(steps);
        lines.extend(steps.map(|(number, step)| format!("Step {number}: {step}")));
        lines
    }

    fn topics_sentence(&self, verb: &str, report: &ChangeReport, layout: Layout) -> String {
        let changed = BTreeSet::from_iter(report.topics.iter().chain(&report.cut_over));
        let topics = count(changed.len(), "topic");
        let mut text = format!("{verb} {topics} of mirror {}", self.change.mirror);
        if !changed.is_empty() {
            text += &format!(": {}", layout.names(changed));
        }
        if let others @ 1.. = report.unchanged.len() - report.cut_over.len() {
            let others = subject(others, "topic", ["has", "have"]);
            text += &format!(" ({others} failed over already)");
        }
        if !report.cut_over.is_empty() {
            text += &format!(
                ". This ends the failback of {}, so Tarn accepts writes again and has every record \
                 up to the cutover. It lacks what Kafka has accepted since",
                layout.names(&report.cut_over)
            );
        }
        text + "."
    }

    fn cost(&self, report: &ChangeReport, stage: Stage, layout: Layout) -> Vec<String> {
        let mut lines = Vec::new();
        match &report.consistency {
            Some(_) if self.change.consistent && report.topics.is_empty() => {}
            Some(point) if self.change.consistent => lines.push(consistent_point(point, stage)),
            Some(torn) => lines.extend(torn_transactions(torn)),
            None => {}
        }
        if let Some(loss) = &report.loss {
            lines.extend(loss.lines_by_topic(layout));
        }
        // The preview and the first of the next steps describe the other fences.
        let mut unfenced = BTreeMap::<&str, Vec<&str>>::new();
        for fence in &report.fences {
            if fence.state == FenceState::Impossible {
                let reason = fence.reason.as_deref().unwrap_or_default();
                unfenced.entry(reason).or_default().push(&fence.topic);
            }
        }
        for (reason, topics) in unfenced {
            let topics = layout.names(topics);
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
    let when = match &point.held_because {
        Some(reason) => format!("{when}, because {reason}"),
        None => when,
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

    use tarn_client::ConnectFault;
    use tarn_mirror_model::findings::{Finding, FindingKind};
    use tarn_mirror_model::state::MirrorState;
    use tarn_wire::messages::DescribeMirrorLossResponse;
    use tarn_wire::messages::describe_mirror_loss_response::{
        MirrorLossPartition, MirrorLossTopic,
    };

    use super::*;
    use crate::action::Action;
    use crate::client_access::ClientAccess;
    use crate::consistent::TruncatedPartition;
    use crate::describe::PartitionRow;
    use crate::error::AdminError;
    use crate::topics::Topics;
    use crate::verdict::{MirrorVerdict, NextSteps};

    /// The clusters, the caution and the question.
    const OTHER_ROWS: usize = 4;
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

    /// The source is down, and `orders` loses 2 records. There are no transactions.
    fn ordinary_report(change: &TopicChange, stage: Stage) -> ChangeReport {
        let mut report = ChangeReport::of_topics(vec!["orders".into(), "payments".into()]);
        let mut response = DescribeMirrorLossResponse::default();
        for (topic, source_end) in report.topics.iter().zip([7, 5]) {
            let row = MirrorLossPartition {
                state: "STOPPED".into(),
                local_end: 5,
                source_end,
                source_end_at_ms: 1_000,
                failed_over_at_ms: match stage {
                    Stage::Preview => -1,
                    Stage::Result => 9_000,
                },
                ..Default::default()
            };
            response.topics.push(MirrorLossTopic {
                name: topic.as_str().into(),
                partitions: vec![row],
                ..Default::default()
            });
        }
        let mut loss = Loss::default();
        loss.add(response);
        report.consistency = Some(Consistency {
            available: true,
            held_groups_complete: true,
            ..Consistency::default()
        });
        let clients = ClientAccess {
            address: "dr-1.example.com:9094,dr-2.example.com:9094,dr-3.example.com:9094".into(),
            ..ClientAccess::default()
        };
        let steps = NextSteps {
            mirror: &change.mirror,
            clients: &clients,
            loss: Some(&loss),
            is_salvaged: false,
            consumer_outlook: Loss::consumer_outlook(Some(&loss)),
        };
        report.next_steps = steps.list(&[FenceState::Pending]);
        if matches!(stage, Stage::Preview) {
            let note = format!("{}: connection refused", no_response());
            loss.notes.insert(note);
        }
        report.set_loss(loss, change, stage);
        report
    }

    fn ordinary_plan(change: TopicChange) -> ChangePlan {
        let mut expected = ordinary_report(&change, Stage::Preview);
        let mut row = PartitionRow::unknown("prod", "orders", 0);
        row.state = MirrorState::Mirroring;
        row.tarn.source_fault = Some(ConnectFault::NoResponse);
        row.tarn.lag_unknown_since_ms = Some(1_000);
        expected.verdict = Some(MirrorVerdict::new("prod", &[row], &[], ""));
        ChangePlan::of_request(change, expected)
    }

    #[test]
    fn an_ordinary_failover_fits_in_25_rows_of_80_columns_and_says_each_thing_once() {
        let mut change = TopicChange::new("prod", Action::Failover, Topics::All);
        change.fence = true;
        let result = ordinary_report(&change, Stage::Result);
        let plan = ordinary_plan(change);
        let run = [
            plan.preview_lines(Layout::Summary),
            plan.result_lines(&result, Layout::Summary),
        ]
        .concat();
        let rows: usize = run.iter().map(|line| line.len().div_ceil(80)).sum();
        let text = run.join("\n");
        assert!(rows + OTHER_ROWS <= 25, "{rows} rows:\n{text}");
        for (words, times) in [
            ("has been unreachable", 1),
            ("did not respond", 0),
            ("at least 2 records", 1),
            ("after 1970-01-01T00:00:01Z can be lost too", 1),
            ("a fence denies writes to orders, payments", 1),
            ("--offset-gap", 1),
            ("rewind only those above the end of the copy", 1),
            ("(LOCAL-END): tarn mirror history prod", 1),
            ("tarn mirror salvage prod --all", 1),
        ] {
            assert_eq!(text.matches(words).count(), times, "{words}:\n{text}");
        }
    }

    #[test]
    fn a_result_states_a_loss_that_the_preview_has_not_shown() {
        let change = TopicChange::new("prod", Action::Failover, Topics::All);
        let result = report(&change, 2, Stage::Result);
        let text = ordinary_plan(change)
            .result_lines(&result, Layout::Summary)
            .join("\n");
        assert!(text.contains("lost at least 80 records"), "{text}");
    }

    #[test]
    fn a_preview_says_whether_each_option_that_cannot_be_added_later_is_on() {
        for (consistent, has_point, gap, expected) in [
            (false, true, 0, [ADD_CONSISTENT, ADD_GAP]),
            (true, true, 0, ["The consistent point is", ADD_GAP]),
            (false, true, 9, [ADD_CONSISTENT, "skips 9 offsets"]),
            (false, false, 9, [NO_POINT, "skips 9 offsets"]),
            (false, true, 1, [ADD_CONSISTENT, "more than the offset gap"]),
        ] {
            let mut change = TopicChange::new("prod", Action::Failover, Topics::All);
            change.consistent = consistent;
            if consistent {
                change.point_choice = PointChoice::Unasked;
            }
            change.offset_gap = Some(gap);
            let mut plan = ordinary_plan(change);
            plan.expected.consistency.as_mut().unwrap().available = has_point;
            let text = plan.preview_lines(Layout::Summary).join("\n");
            for words in expected {
                assert!(text.contains(words), "{words} is not in:\n{text}");
            }
            for advice in [ADD_CONSISTENT, ADD_GAP] {
                assert_eq!(text.contains(advice), expected.contains(&advice), "{text}");
            }
            assert_eq!(text.contains(LAST_CHANCE), has_point, "{text}");
        }
    }

    #[test]
    fn a_failover_that_has_only_an_error_has_no_heading() {
        let plan = ChangePlan {
            expected: ChangeReport::default(),
            change: TopicChange::new("m", Action::Failover, Topics::All),
            absent: BTreeSet::new(),
            fenced: BTreeSet::new(),
            left_out: None,
        };
        for (topic, has_error, expected) in [
            (None, true, ""),
            (None, false, "Failed over 0 topics of mirror m."),
            (Some("a"), true, "Failed over 1 topic of mirror m: a."),
        ] {
            let mut result = ChangeReport::of_topics(Vec::from_iter(topic.map(String::from)));
            result.error = has_error.then_some(AdminError::Interrupted);
            assert_eq!(
                plan.result_lines(&result, Layout::Summary).concat(),
                expected
            );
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
                left_out: None,
            };
            let run = [
                plan.preview_lines(Layout::Summary),
                plan.result_lines(&result, Layout::Summary),
            ]
            .concat();
            // This plan has no verdict, which would take one more line.
            assert!(run.len() + OTHER_ROWS < 25, "{run:#?}");
            assert_eq!(BTreeSet::from_iter(&run).len(), run.len(), "{run:#?}");
            let preview = plan.preview_lines(Layout::Summary).join("\n");
            assert!(preview.contains(ADD_GAP), "{preview}");

            // With --yes, the result is the only report.
            plan.expected = ChangeReport::default();
            let only_result = plan.result_lines(&result, Layout::Summary).join("\n");
            for (text, verb) in [(preview, "truncates"), (only_result, "truncated")] {
                for harm in [
                    lost,
                    &format!("{verb} {} records (8 in t00", topics * 8),
                    "accepted after 1970-01-01T00:00:01Z can be lost too",
                    &format!("open in {} partitions", topics * 4),
                    "such as g, have consumed lost records of t00",
                    SKIP,
                    "offsets outside Kafka",
                    &format!("No ACL covers t00 (--full shows {} more", topics - 1),
                ] {
                    assert!(text.contains(harm), "{harm} is not in:\n{text}");
                }
            }
        }
    }
}
