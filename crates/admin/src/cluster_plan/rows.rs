//! A plan with a row for each change. Pure.

use std::cmp::Reverse;

use tarn_mirror_model::words::count;
use tarn_types::one_line;

use super::{Append, ClusterPlan, GroupBounds, ResourceKind, Space, TopicRecords};
use crate::format::span;

const RECONFIGURED: [(ResourceKind, &str); 3] = [
    (ResourceKind::Topic, "topic"),
    (ResourceKind::Acl, "the ACLs of"),
    (ResourceKind::Group, "group"),
];

/// Collects the lines of a plan.
struct Lines {
    lines: Vec<String>,
    rows_max: usize,
}

impl Lines {
    /// Names come from other clusters, so control characters become spaces.
    fn push(&mut self, line: &str) {
        self.lines.push(one_line(line));
    }

    /// Adds a sentence for each of the first rows, and counts the others.
    fn section<T>(&mut self, rows: impl IntoIterator<Item = T>, sentence: impl Fn(T) -> String) {
        let mut rows = rows.into_iter();
        for row in rows.by_ref().take(self.rows_max) {
            self.push(&format!("{}.", sentence(row)));
        }
        let more = rows.count();
        if more > 0 {
            self.push(&format!("... and {more} more"));
        }
    }
}

fn largest_first<T, K: Ord>(rows: &[T], size: impl Fn(&T) -> K) -> Vec<&T> {
    let mut sorted = Vec::from_iter(rows);
    sorted.sort_by_key(|row| Reverse(size(row)));
    sorted
}

impl Append {
    fn sentence(&self) -> String {
        let records = count(self.records, "record");
        let markers = count(self.markers, "marker");
        let amount = match (self.records, self.markers) {
            (_, 0) => records,
            (0, _) => markers,
            _ => format!("{records} and {markers}"),
        };
        let size = match self.bytes {
            Some(bytes) => format!(" (at most {})", count(bytes, "byte")),
            None => String::new(),
        };
        format!("Append to {}: up to {amount}{size}", self.topic)
    }
}

impl GroupBounds {
    /// The bounds of a group that neither repeats nor skips a record.
    pub fn unaffected(group: &str, topic: &str) -> GroupBounds {
        GroupBounds {
            group: group.to_owned(),
            topic: topic.to_owned(),
            repeats: 0,
            skips: Some(0),
            skips_if_started: 0,
        }
    }

    /// The records that the group can skip without starting on Tarn, as far as they have a bound.
    pub fn skips_as_it_is(&self) -> i64 {
        self.skips.map_or(0, |skips| skips - self.skips_if_started)
    }

    fn sentence(&self) -> String {
        let mut effects = Vec::new();
        if self.repeats > 0 {
            effects.push(format!("repeat up to {}", count(self.repeats, "record")));
        }
        let skip = |skips| format!("skip up to {}", count(skips, "record"));
        match self.skips {
            None => effects.push("skip an unknown number of records".to_owned()),
            Some(0) => {}
            Some(skips) if self.skips_as_it_is() > 0 => effects.push(skip(skips)),
            Some(skips) => effects.push(skip(skips) + " if it starts to read on Tarn"),
        }
        let effects = effects.join(", and ");
        format!("Group {} in {}: can {effects}", self.group, self.topic)
    }
}

impl Space {
    fn sentence(self) -> String {
        format!(
            "Space: about {} with all replicas. The disk with the least room is on broker {}, \
             needs {} and has {} free",
            count(self.bytes, "byte"),
            self.broker,
            count(self.needed_bytes, "byte"),
            count(self.usable_bytes, "byte")
        )
    }
}

impl ClusterPlan {
    /// The heading and the indented [`ClusterPlan::lines`], or a single line.
    pub fn text(&self, rows_max: usize) -> String {
        let separator = if self.is_one_line { " " } else { "\n  " };
        let target = one_line(&self.target);
        let lines = self.lines(rows_max).join(separator);
        format!("Plan for {target}:{separator}{lines}\n")
    }

    /// Each kind of change has at most `rows_max` lines, beginning with the largest.
    pub fn lines(&self, rows_max: usize) -> Vec<String> {
        let mut lines = self.rows(rows_max);
        lines.extend(self.remarks(rows_max));
        lines.extend(self.start());
        lines
    }

    /// What was not checked, and the notes.
    pub(super) fn remarks(&self, rows_max: usize) -> Vec<String> {
        let mut lines = Lines {
            lines: Vec::new(),
            rows_max,
        };
        lines.section(&self.unchecked, |what| format!("Not checked: {what}"));
        for note in &self.notes {
            lines.push(note);
        }
        lines.lines
    }

    pub(super) fn start(&self) -> Option<String> {
        let command = self.command.as_deref()?;
        Some(format!("To start: {}", one_line(command)))
    }

    pub(super) fn rows(&self, rows_max: usize) -> Vec<String> {
        let mut lines = Lines {
            lines: Vec::new(),
            rows_max,
        };
        self.add_changes(&mut lines);
        self.add_effects_on_readers(&mut lines);
        lines.section(self.space, Space::sentence);
        lines.section(&self.time, |time| {
            let duration = span(time.seconds.saturating_mul(1_000));
            format!("Time: about {duration}, {}", time.basis)
        });
        lines.section(&self.give_up, |how| format!("To give up: {how}"));
        lines.lines
    }

    fn add_changes(&self, lines: &mut Lines) {
        let appends = largest_first(&self.appends, |row| row.records);
        lines.section(appends, Append::sentence);
        let replaces = largest_first(&self.replaces, |row| row.keys);
        lines.section(replaces, |row| {
            format!("Replace in {}: {}", row.topic, row.detail)
        });
        let deletes = largest_first(&self.deletes, |row| row.records);
        lines.section(deletes, |row| {
            format!("Delete in {}: {}", row.topic, row.detail)
        });
        lines.section(&self.deleted_acls, |acl| format!("Delete ACL: {acl}"));
        let removals = self.replaces.len() + self.deletes.len() + self.deleted_acls.len();
        if removals == 0 && !self.is_one_line {
            let target = &self.target;
            lines.push(&format!("Nothing is deleted or replaced on {target}."));
        }
        for (kind, words) in RECONFIGURED {
            let rows = self.reconfigures.iter().filter(|row| row.kind == kind);
            lines.section(rows, |row| {
                format!("Reconfigure {words} {}: {}", row.name, row.detail)
            });
        }
        if let Some(amounts) = by_topic(&self.truncates, lines.rows_max) {
            lines.push(&format!("Then truncate on Tarn: {amounts}."));
        }
    }

    fn add_effects_on_readers(&self, lines: &mut Lines) {
        if let Some(amounts) = by_topic(&self.twice, lines.rows_max) {
            lines.push(&format!(
                "Work repeated on Tarn is then on Kafka twice: {amounts}."
            ));
        }
        let harm = |row: &GroupBounds| (row.skips.is_none(), row.skips_as_it_is(), row.repeats);
        let groups = largest_first(&self.groups, harm);
        lines.section(groups, GroupBounds::sentence);
    }
}

/// Such as `up to 3 records of a, 1 record of b and 7 more topics`. `None` without rows.
fn by_topic(rows: &[TopicRecords], rows_max: usize) -> Option<String> {
    let mut amounts = Vec::new();
    let sorted = largest_first(rows, |row| row.records);
    for row in sorted.into_iter().take(rows_max) {
        amounts.push(format!("{} of {}", count(row.records, "record"), row.topic));
    }
    let more = match rows.len() - amounts.len() {
        0 => String::new(),
        topics => format!(" and {}", count(topics, "more topic")),
    };
    (!rows.is_empty()).then(|| format!("up to {}{more}", amounts.join(", ")))
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::super::TimeEstimate;
    use super::*;

    fn records(topic: &str, records: i64) -> TopicRecords {
        TopicRecords {
            topic: topic.into(),
            records,
        }
    }

    fn group(name: &str, [repeats, skips, skips_if_started]: [i64; 3]) -> GroupBounds {
        GroupBounds {
            group: name.into(),
            topic: "orders".into(),
            repeats,
            skips: Some(skips),
            skips_if_started,
        }
    }

    pub(crate) fn whole_plan() -> ClusterPlan {
        let mut plan = ClusterPlan {
            appends: vec![Append {
                topic: "orders".into(),
                records: 7,
                markers: 1,
                bytes: Some(900),
            }],
            deleted_acls: vec!["an old one".into()],
            truncates: vec![records("orders", 8)],
            twice: vec![records("audit", 1), records("orders", 3)],
            groups: vec![group("idle", [3, 3, 3]), group("a\nb", [0, 1, 0])],
            space: Some(Space {
                bytes: 2_700,
                broker: 2,
                needed_bytes: 900,
                usable_bytes: 5_000,
            }),
            time: Some(TimeEstimate {
                seconds: 61,
                basis: "at some rate".into(),
            }),
            unchecked: vec!["a quota".into()],
            notes: vec!["A note\nof two lines.".into()],
            give_up: Some("stop it".into()),
            command: Some("tarn mirror failback m --all".into()),
            ..ClusterPlan::new("kafka:9092")
        };
        plan.replace("prices", 1, "1 key".into());
        plan.replace("prices", 2, "2 keys".into());
        plan.delete("clicks", 5, "5 records".into());
        plan.reconfigure(ResourceKind::Group, "billing", "move it".into());
        plan.reconfigure(ResourceKind::Topic, "orders", "create it".into());
        plan
    }

    #[test]
    fn a_plan_has_a_line_for_each_effect_and_ends_with_its_command() {
        let expected = [
            "Append to orders: up to 7 records and 1 marker (at most 900 bytes).",
            "Replace in prices: 1 key; 2 keys.",
            "Delete in clicks: 5 records.",
            "Delete ACL: an old one.",
            "Reconfigure topic orders: create it.",
            "Reconfigure group billing: move it.",
            "Then truncate on Tarn: up to 8 records of orders.",
            "Work repeated on Tarn is then on Kafka twice: up to 3 records of orders, 1 record of \
             audit.",
            "Group a b in orders: can skip up to 1 record.",
            "Group idle in orders: can repeat up to 3 records, and skip up to 3 records if it \
             starts to read on Tarn.",
            "Space: about 2700 bytes with all replicas. The disk with the least room is on broker \
             2, needs 900 bytes and has 5000 bytes free.",
            "Time: about 1m01s, at some rate.",
            "To give up: stop it.",
            "Not checked: a quota.",
            "A note of two lines.",
            "To start: tarn mirror failback m --all",
        ];
        assert_eq!(whole_plan().lines(10), expected);
    }

    #[test]
    fn the_json_has_one_row_for_each_topic() {
        let plan = json!(whole_plan());
        let replaced = json!([{"topic": "prices", "keys": 3, "detail": "1 key; 2 keys"}]);
        assert_eq!(plan["replaces"], replaced);
        assert_eq!(plan["deletes"][0]["records"], 5);
        assert_eq!(plan["groups"][0]["skipsIfStarted"], 3);
        assert_eq!(json!(ClusterPlan::default()).get("command"), None);
    }

    #[test]
    fn a_plan_without_removals_says_so_and_a_summary_keeps_the_largest_rows() {
        let mut plan = ClusterPlan::new("k");
        let empty = "Plan for k:\n  Nothing is deleted or replaced on k.\n";
        assert_eq!(plan.text(1), empty);
        for number in 1..=500 {
            plan.twice.push(records(&format!("t{number}"), number));
            plan.groups.push(group("g", [number, 0, 0]));
        }
        let lines = plan.lines(1);
        assert!(lines[1].ends_with("up to 500 records of t500 and 499 more topics."));
        let groups = [
            "Group g in orders: can repeat up to 500 records.",
            "... and 499 more",
        ];
        assert_eq!(lines[2..], groups);
        assert_eq!(plan.lines(usize::MAX).len(), 502);
    }

    #[test]
    fn the_plan_of_a_fence_is_one_line() {
        let topics = ["a".to_owned(), "b".to_owned()];
        for (plan, words) in [
            (ClusterPlan::late_fence(&topics), "ACLs of a, b: deny WRITE"),
            (ClusterPlan::promote(&topics, true), "ACLs of a, b: deny"),
            (ClusterPlan::promote(&[], true), "transactions are aborted"),
            (ClusterPlan::unfence(&topics), "Delete ACL: the fence"),
        ] {
            let text = plan.unwrap().text(10);
            assert!(text.starts_with("Plan for the source: "), "{text}");
            assert!(text.lines().count() == 1 && text.contains(words), "{text}");
        }
        assert!(ClusterPlan::promote(&[], false).is_none());
        assert!(ClusterPlan::unfence(&[]).is_none());
    }
}
