//! The plan and the result of a failback for a person at a terminal. The result leaves out what the
//! plan has said. Pure.

use std::collections::BTreeSet;

use tarn_admin::cluster_plan::amount;
use tarn_mirror_model::brief::names;
use tarn_mirror_model::words::{count, subject};
use tarn_types::one_line;

use crate::failback::report::rows::{FailbackReport, GroupOutcome, PartitionFailback, StateKind};

const RESTART: &str = "Restart every client that has used Tarn. Otherwise it can stall on Kafka.";

const DELETE_STATE: &str = "\
First delete the Kafka Streams state directories and the offsets that were stored outside Kafka.
Start Flink and Spark jobs without the state of their Kafka sources and sinks.";

const PROCESS_SKIPPED: &str = "\
To process the skipped records, rebuild the application's state (tarn group reset), or replay the \
salvaged inputs unless you already have: a second replay duplicates them. Never replay a compacted \
topic.";

/// A run that resumes mirroring cannot tell whether the applications have moved before it.
const IF_NOT_MOVED: &str = "If you have not yet moved the applications to Kafka:";

/// What a run without the option leaves behind.
const LEFT_BEHIND: [(StateKind, &str); 4] = [
    (
        StateKind::Topic,
        "Topics that are not copied (see --copy-new-topics)",
    ),
    (
        StateKind::Table,
        "Compacted topics that can keep other values on Kafka (see --reconcile-tables)",
    ),
    (
        StateKind::Config,
        "Topics that keep other configs on Kafka (see --copy-configs)",
    ),
    (
        StateKind::Acl,
        "Resources that keep other ACLs on Kafka (see --copy-acls)",
    ),
];

fn list(lead: &str, subjects: &[String]) -> Option<String> {
    (!subjects.is_empty()).then(|| format!("{lead}: {}.", names(subjects)))
}

impl FailbackReport {
    /// The plan of a run that has topics. `is_salvaged` says whether a salvage has run.
    pub fn brief_plan(&self, resumes: bool, is_salvaged: bool) -> String {
        let mut lines = Vec::new();
        let counted = self.partitions.iter();
        let counted = counted.map(|row| (row.topic.as_str(), row.kafka_only_records));
        let unmirrored = self.unmirrored_partitions.iter();
        let unmirrored = unmirrored.map(|it| (it.topic.as_str(), it.records()));
        if let Some(records) = amount(counted.chain(unmirrored), "record")
            && !is_salvaged
        {
            lines.push(format!(
                "Only Kafka has up to {records}. Run tarn mirror salvage to save them."
            ));
        }
        lines.extend(list("Not failed over, so not copied", &self.unchanged));
        lines.extend(list("Finish resuming", &self.resuming));
        let rebuilt = "New on Kafka, so the whole log is copied";
        lines.extend(list(rebuilt, &self.rebuilt));
        lines.extend(self.brief_left_behind());
        let active = "The copy waits until these groups have no members on Kafka";
        lines.extend(list(active, &self.active_on_kafka));
        if resumes {
            lines.push("Mirroring resumes once the copy is verified.".to_owned());
        }
        self.plan.brief_text(lines)
    }

    fn brief_left_behind(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (kind, lead) in LEFT_BEHIND {
            let mut subjects = BTreeSet::new();
            for item in self.left_behind.iter().filter(|item| item.kind == kind) {
                // An ACL can have the resource name `*` too, so such an item explains itself.
                if item.name == "*" {
                    lines.push(format!("Left behind: {}.", item.detail));
                } else {
                    subjects.insert(item.name.clone());
                }
            }
            lines.extend(list(lead, &Vec::from_iter(subjects)));
        }
        lines
    }

    /// The result of the run that had the `plan`. `is_ok` says whether it has ended without error.
    pub fn brief_result(&self, plan: &FailbackReport, is_ok: bool) -> String {
        let mut lines = vec![self.brief_outcome(is_ok)];
        if let Some(keys) = self.amount_of(|row| row.reconciled_keys, "key") {
            lines.push(format!("Reconciled {keys}."));
        }
        lines.extend(self.brief_groups());
        for warning in self.warnings() {
            if Some(&warning) != plan.weaker_topics.as_ref() {
                lines.push(format!("Warning: {warning}"));
            }
        }
        if self.skip_remedy().is_some() {
            lines.push(PROCESS_SKIPPED.to_owned());
        }
        let announced = plan.brief_left_behind();
        let left_behind = self.brief_left_behind().into_iter();
        lines.extend(left_behind.filter(|line| !announced.contains(line)));
        for line in &mut lines {
            *line = one_line(line);
        }
        lines.extend(self.table_choice());
        // After an error, the only next step is the one that the error names.
        if self.verified && (is_ok || self.resumed) {
            lines.extend(self.brief_next_steps());
        }
        lines.join("\n") + "\n"
    }

    fn amount_of(&self, figure: fn(&PartitionFailback) -> i64, noun: &str) -> Option<String> {
        let rows = self.partitions.iter();
        amount(rows.map(|row| (row.topic.as_str(), figure(row))), noun)
    }

    fn brief_outcome(&self, is_ok: bool) -> String {
        let records = self.amount_of(|row| row.copied_records, "record");
        let records = records.unwrap_or_else(|| count(0, "record"));
        if self.has_failed_to_resume {
            return format!("Copied and verified {records}. Mirroring has not resumed.");
        }
        match self.verified && (is_ok || self.resumed) {
            true => format!("Copied and verified {records}."),
            false => format!("The failback is incomplete. So far it has copied {records}."),
        }
    }

    /// The warnings and the error name the groups that are not set.
    fn brief_groups(&self) -> Option<String> {
        let mut set = BTreeSet::new();
        let mut not_set = BTreeSet::new();
        for row in &self.groups {
            let groups = match row.outcome {
                GroupOutcome::Committed | GroupOutcome::Unchanged => &mut set,
                GroupOutcome::ActiveOnKafka | GroupOutcome::ShareGroup => &mut not_set,
            };
            groups.insert(row.group.as_str());
        }
        set.retain(|group| !not_set.contains(group));
        (!set.is_empty()).then(|| {
            let groups_have = subject(set.len(), "group", ["has its", "have their"]);
            format!("{groups_have} offsets on Kafka: {}.", names(set))
        })
    }

    fn brief_next_steps(&self) -> Vec<String> {
        let state = match self.padding.is_none() {
            true => DELETE_STATE.to_owned(),
            false => self.stored_offsets(),
        };
        let mut lines = vec![RESTART.to_owned(), state];
        if !self.resumed {
            lines.push(self.next_steps(&self.mirror).trim_end().to_owned());
            return lines;
        }
        let steps = lines.join("\n").replace('\n', "\n  ");
        let mut lines = vec![format!("{IF_NOT_MOVED}\n  {steps}")];
        match &self.resumption {
            Some(resumption) => lines.extend(resumption.brief_result_notes()),
            None => lines.extend(self.standby_notes()),
        }
        let topics = [self.resuming.as_slice(), &self.topics].concat();
        lines.extend(list("Mirroring again", &topics));
        lines
    }
}

#[cfg(test)]
mod tests {
    use tarn_admin::cluster_plan::{Append, GroupBounds, TopicRecords};

    use super::*;
    use crate::failback::report::rows::{GroupTranslation, StateItem};

    /// Each topic has a partition with 3 lost and 10 copied records, a group and another config.
    fn report(topics: usize) -> FailbackReport {
        let mut report = FailbackReport::default();
        for number in 0..topics {
            let topic = format!("t{number:03}");
            report.topics.push(topic.clone());
            report.partitions.push(PartitionFailback {
                topic: topic.clone(),
                copied_records: 10,
                kafka_only_records: 3,
                ..PartitionFailback::default()
            });
            report.groups.push(GroupTranslation {
                group: "billing".into(),
                topic: topic.clone(),
                partition: 0,
                tarn_offset: 10,
                kafka_offset: 13,
                translated_offset: 13,
                exact: true,
                skipped_records: 0,
                passes_kafka_only: true,
                outcome: GroupOutcome::Committed,
            });
            let item = StateItem::new(StateKind::Config, &topic, "it differs".into());
            report.left_behind.push(item);
            report.plan.appends.push(Append {
                topic: topic.clone(),
                records: 10,
                ..Append::default()
            });
            report.plan.groups.push(GroupBounds {
                group: "billing".into(),
                topic: topic.clone(),
                repeats: 0,
                skips: Some(3),
                skips_if_started: 0,
            });
            report.plan.twice.push(TopicRecords { topic, records: 3 });
        }
        report
    }

    #[test]
    fn a_brief_failback_has_the_same_lines_for_12_and_120_partitions_and_none_twice() {
        for topics in [12, 120] {
            let plan = report(topics);
            let mut result = plan.clone();
            result.verified = true;
            let text = plan.brief_plan(false, false) + &result.brief_result(&plan, true);
            for words in [
                format!("Append up to {} records (10 in t000, ", topics * 10),
                format!("on Kafka twice: up to {} records", topics * 3),
                format!("Group billing can skip up to {} records", topics * 3),
                format!("Only Kafka has up to {} records", topics * 3),
                format!("t003 and {} more.", topics - 4),
                format!("Copied and verified {} records", topics * 10),
                "without having read them: billing".to_owned(),
            ] {
                assert_eq!(text.matches(&words).count(), 1, "{words}:\n{text}");
            }
            assert_eq!(text.lines().count(), 16, "{text}");
        }
    }

    #[test]
    fn a_brief_failback_does_not_ask_to_repeat_a_replay_or_the_move_of_the_applications() {
        let conditional = "\nIf you have not yet moved the applications to Kafka:\n  \
            Restart every client that has used Tarn. Otherwise it can stall on Kafka.\n  \
            First delete the Kafka Streams state directories and the offsets that were stored \
            outside Kafka.\n  \
            Start Flink and Spark jobs without the state of their Kafka sources and sinks.\n";
        for resumed in [false, true] {
            let plan = report(1);
            let mut result = plan.clone();
            result.verified = true;
            result.resumed = resumed;
            let text = result.brief_result(&plan, true);
            assert_eq!(text.contains(conditional), resumed, "{text}");
            assert_eq!(text.contains("\nRestart every client"), !resumed, "{text}");
            assert!(text.contains("inputs unless you already have"), "{text}");
        }
    }

    #[test]
    fn a_brief_failback_that_fails_after_its_verification_does_not_send_applications_back() {
        let plan = report(1);
        let mut result = plan.clone();
        result.verified = true;
        let text = result.brief_result(&plan, false);
        assert!(text.starts_with("The failback is incomplete."), "{text}");
        assert!(!text.contains("Start the applications"), "{text}");
    }

    #[test]
    fn a_brief_failback_that_only_fails_to_resume_reports_its_copy_as_verified() {
        let plan = report(1);
        let mut result = plan.clone();
        result.verified = true;
        result.has_failed_to_resume = true;
        let text = result.brief_result(&plan, false);
        let outcome = text.lines().next().unwrap();
        assert!(
            outcome.starts_with("Copied and verified 10 records"),
            "{text}"
        );
        assert!(outcome.ends_with(". Mirroring has not resumed."), "{text}");
    }
}
