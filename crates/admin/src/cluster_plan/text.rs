//! The plan of a failback or an undo. A summary has one line for each kind of effect, however many
//! topics and groups there are. Pure.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tarn_mirror_model::lists::{LISTED_MAX, by_topic, names};
use tarn_mirror_model::words::count;
use tarn_types::one_line;

use super::{ClusterPlan, GroupBounds, ResourceKind, TopicRecords};
use crate::format::span;
use crate::layout::Layout;

/// Such as `3 records in a`, or `5 records (3 in a, 2 in b)`. `None` if the sum is zero.
pub fn amount<'a>(rows: impl IntoIterator<Item = (&'a str, i64)>, noun: &str) -> Option<String> {
    let rows = Vec::from_iter(rows.into_iter().filter(|(_, number)| *number > 0));
    let first = rows.first()?.0;
    let total = rows.iter().map(|row| row.1).fold(0, i64::saturating_add);
    let total = count(total, noun);
    Some(match rows.iter().all(|row| row.0 == first) {
        true => format!("{total} in {first}"),
        false => format!("{total} ({})", by_topic(rows)),
    })
}

/// The names that have each text, in the order in which the texts first appear.
pub fn grouped<'a>(
    rows: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Vec<(&'a str, Vec<&'a str>)> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for (text, name) in rows {
        match groups.iter_mut().find(|group| group.0 == text) {
            Some(group) => group.1.push(name),
            None => groups.push((text, vec![name])),
        }
    }
    groups
}

fn records_of(rows: &[TopicRecords]) -> Option<String> {
    let rows = rows.iter().map(|row| (row.topic.as_str(), row.records));
    amount(rows, "record")
}

/// The largest removals with their causes, and the sum of the others. A row has the topic, its
/// number and its cause.
fn removals(verb: &str, noun: &str, mut rows: Vec<(&str, i64, &str)>) -> Vec<String> {
    rows.sort_by_key(|row| Reverse(row.1));
    let others = rows.split_off(rows.len().min(LISTED_MAX));
    let mut lines = Vec::new();
    for (topic, _, detail) in rows {
        lines.push(format!("{verb} in {topic}: {detail}."));
    }
    if !others.is_empty() {
        let sum = others.iter().map(|row| row.1).fold(0, i64::saturating_add);
        let topics = names(others.iter().map(|row| row.0));
        lines.push(format!("{verb} in {topics}: up to {}.", count(sum, noun)));
    }
    lines
}

impl ClusterPlan {
    /// The heading, the effects, and the `further` lines of the command.
    pub fn text_with(&self, further: Vec<String>, layout: Layout) -> String {
        let mut lines = vec![format!("Plan for {}:", self.target)];
        if layout == Layout::Full {
            lines.extend(self.rows(usize::MAX));
        } else {
            lines.extend(self.record_totals());
            lines.extend(self.reconfiguration_totals());
            lines.extend(self.reader_totals());
        }
        lines.extend(further);
        lines.extend(self.remarks(usize::MAX));
        if layout == Layout::Summary {
            let time = self.time.as_ref().map_or(String::new(), |time| {
                format!("Time: about {}. ", span(time.seconds.saturating_mul(1_000)))
            });
            lines.push(format!("{time}--full shows the whole plan."));
        }
        lines.extend(self.start());
        // Names come from other clusters.
        let printable = lines.iter().map(|line| one_line(line));
        Vec::from_iter(printable).join("\n  ") + "\n"
    }

    fn record_totals(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let appends = || self.appends.iter();
        let records = appends().map(|row| (row.topic.as_str(), row.records));
        let markers = appends().map(|row| (row.topic.as_str(), row.markers));
        let appended = [amount(records, "record"), amount(markers, "marker")];
        for what in appended.into_iter().flatten() {
            lines.push(format!("Append up to {what}."));
        }
        let replaces = self.replaces.iter();
        let replaces = replaces.map(|row| (row.topic.as_str(), row.keys, row.detail.as_str()));
        lines.extend(removals("Replace", "key", replaces.collect()));
        let deletes = self.deletes.iter();
        let deletes = deletes.map(|row| (row.topic.as_str(), row.records, row.detail.as_str()));
        lines.extend(removals("Delete", "record", deletes.collect()));
        if !self.deleted_acls.is_empty() {
            let acls = count(self.deleted_acls.len(), "ACL");
            lines.push(format!("Delete {acls}: {}.", names(&self.deleted_acls)));
        }
        if self.replaces.len() + self.deletes.len() + self.deleted_acls.len() == 0 {
            let target = &self.target;
            lines.push(format!("Nothing is deleted or replaced on {target}."));
        }
        lines
    }

    fn reconfiguration_totals(&self) -> Vec<String> {
        let of_kind = |kind: ResourceKind| {
            let rows = self.reconfigures.iter().filter(move |row| row.kind == kind);
            rows.map(|row| (row.detail.as_str(), row.name.as_str()))
        };
        let mut lines = Vec::new();
        let mut changes = grouped(of_kind(ResourceKind::Topic));
        let others = changes.split_off(changes.len().min(LISTED_MAX));
        for (detail, topics) in changes {
            lines.push(format!("Reconfigure {}: {detail}.", names(topics)));
        }
        let topics = BTreeSet::from_iter(others.into_iter().flat_map(|change| change.1));
        if !topics.is_empty() {
            lines.push(format!("Make further changes to {}.", names(topics)));
        }
        for (kind, words) in [
            (ResourceKind::Acl, "Change the ACLs of"),
            (ResourceKind::Group, "Commit offsets for these groups:"),
        ] {
            let subjects = BTreeSet::from_iter(of_kind(kind).map(|row| row.1));
            if !subjects.is_empty() {
                lines.push(format!("{words} {}.", names(subjects)));
            }
        }
        if let Some(records) = records_of(&self.truncates) {
            lines.push(format!("Then truncate on Tarn up to {records}."));
        }
        lines
    }

    fn reader_totals(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(records) = records_of(&self.twice) {
            lines.push(format!(
                "Work repeated on Tarn is then on Kafka twice: up to {records}."
            ));
        }
        if let Some(effect) = self.group_effect("skip", GroupBounds::skips_as_it_is) {
            lines.push(format!("{effect}."));
        }
        if let Some(effect) = self.group_effect("skip", |row| row.skips_if_started) {
            lines.push(format!("{effect} if started on Tarn."));
        }
        if let Some(effect) = self.group_effect("repeat", |row| row.repeats) {
            lines.push(format!("{effect}."));
        }
        lines
    }

    /// Such as `Groups a, b can skip up to 3 records in t`. The number is the sum of the groups.
    fn group_effect(&self, verb: &str, figure: fn(&GroupBounds) -> i64) -> Option<String> {
        let rows = Vec::from_iter(self.groups.iter().filter(|row| figure(row) > 0));
        let by_topic = rows.iter().map(|row| (row.topic.as_str(), figure(row)));
        let records = amount(by_topic, "record")?;
        let groups = BTreeSet::from_iter(rows.iter().map(|row| row.group.as_str()));
        let noun = if groups.len() == 1 { "Group" } else { "Groups" };
        Some(format!(
            "{noun} {} can {verb} up to {records}",
            names(groups)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::rows::tests::whole_plan;
    use super::*;

    #[test]
    fn a_summary_states_every_kind_of_effect() {
        let expected = [
            "Plan for kafka:9092:",
            "Append up to 7 records in orders.",
            "Append up to 1 marker in orders.",
            "Replace in prices: 1 key; 2 keys.",
            "Delete in clicks: 5 records.",
            "Delete 1 ACL: an old one.",
            "Reconfigure orders: create it.",
            "Commit offsets for these groups: billing.",
            "Then truncate on Tarn up to 8 records in orders.",
            "Work repeated on Tarn is then on Kafka twice: up to 4 records (3 in orders, 1 in \
             audit).",
            "Group a b can skip up to 1 record in orders.",
            "Group idle can skip up to 3 records in orders if started on Tarn.",
            "Group idle can repeat up to 3 records in orders.",
            "Not checked: a quota.",
            "A note of two lines.",
            "Time: about 1m01s. --full shows the whole plan.",
            "To start: tarn mirror failback m --all",
        ];
        let text = whole_plan().text_with(Vec::new(), Layout::Summary);
        assert_eq!(Vec::from_iter(text.lines().map(str::trim)), expected);
    }

    #[test]
    fn a_summary_sums_the_deletions_that_it_does_not_explain() {
        let mut plan = ClusterPlan::new("k");
        for number in 1..=120 {
            plan.delete(&format!("t{number}"), number, "a cause".into());
        }
        let lines = plan.record_totals();
        assert_eq!(lines[0], "Delete in t120: a cause.");
        let others = "Delete in t116, t115, t114, t113 and 112 more: up to 6786 records.";
        assert_eq!(lines[LISTED_MAX..], [others]);
    }
}
