//! The plan and the result of an undo. The result leaves out what the plan has said. Pure.

use tarn_admin::cluster_plan::{amount, grouped};
use tarn_admin::layout::Layout;
use tarn_mirror_model::words::count;

use crate::undo::report::rows::UndoReport;

impl UndoReport {
    /// The plan of a run.
    pub fn plan_text(&self, layout: Layout) -> String {
        let mut steps = Vec::new();
        for topic in &self.topics {
            for step in &topic.shared_steps {
                steps.push((step.as_str(), topic.topic.as_str()));
            }
        }
        let mut lines = Vec::new();
        for (step, topics) in grouped(steps) {
            lines.push(format!("{}: {step}.", layout.names(topics)));
        }
        if !self.unchanged.is_empty() {
            lines.push(format!(
                "Nothing to undo: {}.",
                layout.names(&self.unchanged)
            ));
        }
        if !self.topics.is_empty() {
            lines.push("The records get new offsets, and stay even if you give up.".to_owned());
        } else if self.plan.reconfigures.is_empty() {
            return Layout::Full.lines("", lines);
        }
        self.plan.text_with(lines, layout)
    }

    /// The result of a run.
    pub fn result_text(&self, layout: Layout) -> String {
        if self.topics.is_empty() {
            return self.plan_text(layout);
        }
        let rows = self.partitions.iter();
        let records = amount(rows.map(|row| (row.topic.as_str(), row.records)), "record");
        let records = records.unwrap_or_else(|| count(0, "record"));
        if !self.verified {
            return format!("The undo is not complete. So far it has returned {records}.\n");
        }
        format!("Returned {records}.\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::undo::checkpoint::Mistake;
    use crate::undo::report::rows::{UndonePartition, UndoneTopic};

    fn report(topics: usize) -> UndoReport {
        let mut report = UndoReport::default();
        for number in 0..topics {
            let topic = format!("t{number:03}");
            report.topics.push(UndoneTopic {
                topic: topic.clone(),
                mistake: Mistake::LostTopic,
                resumed: false,
                steps: Vec::new(),
                shared_steps: vec!["append the records".into(), "replace the copy".into()],
            });
            report.partitions.push(UndonePartition {
                topic: topic.clone(),
                partition: 0,
                start_offset: 0,
                end_offset: 10,
                new_start_offset: 0,
                new_end_offset: None,
                records: 10,
            });
        }
        report
    }

    #[test]
    fn an_undo_has_a_line_for_each_kind_of_step_and_one_for_its_result() {
        for topics in [12, 120] {
            let plan = report(topics);
            let text = plan.plan_text(Layout::Summary);
            let step = format!("t003 and {} more: replace the copy.", topics - 4);
            assert!(text.contains(&step), "{text}");
            assert_eq!(text.lines().count(), 6, "{text}");

            let mut result = plan.clone();
            let text = result.result_text(Layout::Summary);
            assert!(text.starts_with("The undo is not complete."), "{text}");
            result.verified = true;
            let text = result.result_text(Layout::Summary);
            assert!(text.starts_with(&format!("Returned {} records (", topics * 10)));
            assert_eq!(text.lines().count(), 1, "{text}");
        }
    }
}
