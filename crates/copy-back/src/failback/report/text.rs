//! The plan and the result of a failback. The result leaves out what the plan has said. Pure.

use std::collections::BTreeSet;

use tarn_admin::cluster_plan::amount;
use tarn_admin::layout::Layout;
use tarn_mirror_model::words::{count, subject};
use tarn_types::one_line;

use crate::failback::report::rows::{FailbackReport, GroupOutcome, PartitionFailback, StateKind};

const NOT_COPIED: &str = "Not failed over, so not copied";

/// What a run leaves behind.
const LEFT_BEHIND: [(StateKind, &str); 3] = [
    (StateKind::Topic, "Topics that are not copied"),
    (StateKind::Config, "Topics that keep other configs on Kafka"),
    (StateKind::Acl, "Resources that keep other ACLs on Kafka"),
];

fn list(lead: &str, subjects: &[String], layout: Layout) -> Option<String> {
    (!subjects.is_empty()).then(|| format!("{lead}: {}.", layout.names(subjects)))
}

impl FailbackReport {
    /// The plan of a run. `is_salvaged` says whether a salvage has run.
    pub fn plan_text(&self, is_salvaged: bool, layout: Layout) -> String {
        let mut lines = Vec::new();
        let counted = self.partitions.iter();
        let counted = counted.filter(|row| !self.replayed.contains(&row.topic));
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
        lines.extend(list(NOT_COPIED, &self.unchanged, layout));
        lines.extend(list("Finish resuming", &self.resuming, layout));
        let rebuilt = "New on Kafka, so the whole log is copied, and Tarn cannot mirror it again";
        lines.extend(list(rebuilt, &self.rebuilt, layout));
        let excluded = "Excluded, so Tarn does not mirror it again";
        lines.extend(list(excluded, &self.excluded, layout));
        lines.extend(self.left_behind_lines(layout));
        let active = "The copy waits until these groups have no members on Kafka";
        lines.extend(list(active, &self.active_on_kafka, layout));
        if self.topics.is_empty() {
            return Layout::Full.lines("", lines);
        }

        self.plan.text_with(lines, layout)
    }

    fn left_behind_lines(&self, layout: Layout) -> Vec<String> {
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
            lines.extend(list(lead, &Vec::from_iter(subjects), layout));
        }
        lines
    }

    /// The result up to the move of the groups, of the run that had the `plan`. `is_ok` says
    /// whether it has got there without error.
    pub fn result_text(&self, plan: &FailbackReport, is_ok: bool, layout: Layout) -> String {
        let has_topics = !self.topics.is_empty();
        let mut lines = Vec::from_iter(match has_topics {
            true => Some(self.outcome_line(is_ok)),
            false => list(NOT_COPIED, &self.unchanged, layout),
        });
        if let Some(keys) = self.amount_of(|row| row.reconciled_keys, "key") {
            lines.push(format!("Reconciled {keys}."));
        }
        lines.extend(self.moved_groups(layout));
        for warning in self.warnings() {
            if Some(&warning) != plan.weaker_topics.as_ref() {
                lines.push(format!("Warning: {warning}"));
            }
        }
        // A run without topics shows no plan.
        let announced = match has_topics {
            true => plan.left_behind_lines(layout),
            false => Vec::new(),
        };
        let left_behind = self.left_behind_lines(layout).into_iter();
        lines.extend(left_behind.filter(|line| !announced.contains(line)));
        for line in &mut lines {
            *line = one_line(line);
        }
        // After an error, the only next step is the one that the error names.
        if is_ok && has_topics {
            lines.extend(self.start_steps());
        }
        String::from_iter(lines.into_iter().map(|line| line + "\n"))
    }

    fn amount_of(&self, figure: fn(&PartitionFailback) -> i64, noun: &str) -> Option<String> {
        let rows = self.partitions.iter();
        amount(rows.map(|row| (row.topic.as_str(), figure(row))), noun)
    }

    fn outcome_line(&self, is_ok: bool) -> String {
        let records = self.amount_of(|row| row.copied_records, "record");
        let records = records.unwrap_or_else(|| count(0, "record"));
        let incomplete = format!("The failback is incomplete. So far it has copied {records}.");
        match (is_ok, self.cut_over) {
            (true, _) => format!("Copied and verified {records}. Tarn rejects writes."),
            (false, true) => format!("{incomplete} Tarn may reject writes until it is repeated."),
            (false, false) => incomplete,
        }
    }

    /// The warnings and the error name the groups that are not set.
    fn moved_groups(&self, layout: Layout) -> Option<String> {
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
            format!("{groups_have} offsets on Kafka: {}.", layout.names(set))
        })
    }

    /// What follows that result, once the topics that can be mirrored are mirrored again.
    pub fn standby_text(&self, layout: Layout) -> String {
        let mut topics = [self.resuming.as_slice(), &self.topics].concat();
        topics
            .retain(|it| self.resumed && !self.rebuilt.contains(it) && !self.excluded.contains(it));
        let mut lines = self.standby_notes();
        lines.extend(list("Mirroring again", &topics, layout));
        lines.extend(self.standby_steps());
        String::from_iter(lines.into_iter().map(|line| line + "\n"))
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
    fn a_failback_has_the_same_lines_for_12_and_120_partitions_and_none_twice() {
        for topics in [12, 120] {
            let plan = report(topics);
            let mut result = plan.clone();
            result.verified = true;
            let text = plan.plan_text(false, Layout::Summary)
                + &result.result_text(&plan, true, Layout::Summary);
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
    fn a_failback_that_fails_after_its_verification_does_not_send_applications_back() {
        let plan = report(1);
        let mut result = plan.clone();
        result.verified = true;
        let text = result.result_text(&plan, false, Layout::Summary);
        assert!(text.starts_with("The failback is incomplete."), "{text}");
        assert!(!text.contains("Start the applications"), "{text}");
    }
}
