//! The table of a loss, its summary and its JSON: the same before a failover, after it and in the
//! history. Pure. Not here: where the rows come from.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tarn_mirror::findings::{Finding, MISSING_STATE};
use tarn_wire::Str;
use tarn_wire::messages::DescribeMirrorLossResponse;
use tarn_wire::messages::describe_mirror_loss_response::MirrorLossPartition;

use crate::mirrors::findings;
use crate::mirrors::report::{number, or_dash, utc};
use crate::mirrors::table::{span, table};

/// Most partitions of a topic for which empty rows are made.
const PARTITIONS_MAX: i32 = 100_000;

const HEADS: [&str; 10] = [
    "TOPIC",
    "PARTITION",
    "STATE",
    "SOURCE-END",
    "LOCAL-END",
    "LOST",
    "LOST-TIME",
    "BLIND",
    "OPEN-TXNS",
    "GROUPS-AHEAD",
];

/// What a leader told, with its time. −1 is "not known" everywhere.
#[derive(Default)]
struct Row {
    told: MirrorLossPartition,
    now_ms: i64,
}

fn distance(range: std::ops::Range<i64>) -> i64 {
    let (from, to) = (range.start, range.end);
    if from < 0 || to < 0 {
        -1
    } else {
        (to - from).max(0)
    }
}

fn known(number: impl Into<i64>) -> Option<i64> {
    Some(number.into()).filter(|number| *number >= 0)
}

impl Row {
    fn lost(&self) -> i64 {
        distance(self.told.local_end..self.told.source_end)
    }

    /// Rounded up to the next second: both times are those of questions, and a Fetch may wait that
    /// long for its records.
    fn lost_ms(&self) -> i64 {
        match distance(self.told.complete_until_ms..self.told.source_end_at_ms) {
            ms @ 0.. if self.lost() > 0 => (ms - ms % 1000).saturating_add(1000),
            ms => ms,
        }
    }

    /// From the source's last word to the failover, or to now.
    fn blind_ms(&self) -> i64 {
        let until_ms = known(self.told.failed_over_at_ms).unwrap_or(self.now_ms);
        distance(self.told.source_end_at_ms..until_ms)
    }

    /// The source has answered after the failover.
    fn is_exact(&self) -> bool {
        self.lost() >= 0 && (0..self.told.source_end_at_ms).contains(&self.told.failed_over_at_ms)
    }

    fn groups(&self) -> Vec<&str> {
        self.told.groups.iter().map(Str::as_str).collect()
    }

    fn cells(&self, topic: &str, partition: i32) -> [String; 10] {
        let told = &self.told;
        let at_least = if self.lost() < 0 || self.is_exact() {
            ""
        } else {
            ">="
        };
        let mut groups = number(told.group_count.into());
        if !told.groups.is_empty() {
            groups += &format!(": {}", self.groups().join(", "));
        }
        [
            topic.into(),
            partition.to_string(),
            or_dash(&told.state).into(),
            number(told.source_end),
            number(told.local_end),
            format!("{at_least}{}", number(self.lost())),
            span(self.lost_ms()),
            span(self.blind_ms()),
            number(told.open_transactions.into()),
            groups,
        ]
    }

    fn json(&self, topic: &str, partition: i32) -> Value {
        let told = &self.told;
        json!({
            "topic": topic,
            "partition": partition,
            "state": (!told.state.is_empty()).then_some(told.state.as_str()),
            "sourceEnd": known(told.source_end),
            "sourceEndAtMs": known(told.source_end_at_ms),
            "localEnd": known(told.local_end),
            "lost": known(self.lost()),
            "exact": self.is_exact(),
            "lostMs": known(self.lost_ms()),
            "blindMs": known(self.blind_ms()),
            "openTransactions": known(told.open_transactions),
            "groupsAhead": known(told.group_count),
            "groups": self.groups(),
            "failedOverAtMs": known(told.failed_over_at_ms),
        })
    }
}

/// The answers of several brokers as one table.
#[derive(Default)]
pub(crate) struct Loss {
    rows: BTreeMap<(Str, i32), Row>,
    /// Why something is not known.
    pub(crate) notes: BTreeSet<String>,
    pub(crate) findings: BTreeSet<Finding>,
}

impl Loss {
    /// Takes the rows of one answer. A partition that no answer has keeps an empty row.
    pub(crate) fn add(&mut self, answer: DescribeMirrorLossResponse) {
        let now_ms = answer.now_ms;
        self.notes.extend(answer.notes.iter().map(Str::to_string));
        self.findings
            .extend(answer.findings.into_iter().map(Finding::from));
        for topic in answer.topics {
            let name = topic.name;
            if topic.partition_count == 0 && topic.partitions.is_empty() {
                self.notes.insert(format!(
                    "Topic {name} does not exist here: nothing was copied"
                ));
            }
            for partition in 0..topic.partition_count.min(PARTITIONS_MAX) {
                self.rows.entry((name.clone(), partition)).or_default();
            }
            for told in topic.partitions {
                self.rows
                    .insert((name.clone(), told.partition_index), Row { told, now_ms });
            }
        }
    }

    /// Whether the answer has a partition that is in the table already.
    pub(crate) fn overlaps(&self, answer: &DescribeMirrorLossResponse) -> bool {
        answer.topics.iter().any(|topic| {
            let mut indexes = topic.partitions.iter().map(|it| it.partition_index);
            indexes.any(|index| self.rows.contains_key(&(topic.name.clone(), index)))
        })
    }

    /// Topic, index and end of the partitions that only the source has.
    pub(crate) fn missing_partitions(&self) -> impl Iterator<Item = (&Str, i32, i64)> {
        let missing = self
            .rows
            .iter()
            .filter(|it| it.1.told.state == MISSING_STATE);
        missing.map(|((topic, index), row)| (topic, *index, row.told.source_end))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn has_all_leaders(&self) -> bool {
        self.rows.values().all(|row| !row.told.state.is_empty())
    }

    pub(super) fn has_failed_over(&self) -> bool {
        self.rows
            .values()
            .all(|row| row.told.failed_over_at_ms >= 0)
    }

    fn known_rows(&self) -> impl Iterator<Item = &Row> {
        self.rows.values().filter(|row| row.lost() >= 0)
    }

    fn lost(&self) -> Option<i64> {
        self.known_rows().map(Row::lost).reduce(i64::saturating_add)
    }

    fn unknown(&self) -> usize {
        self.rows.len() - self.known_rows().count()
    }

    fn summary(&self) -> Vec<String> {
        let (all, mut lines) = (self.rows.len(), Vec::new());
        let oldest_ms = self.known_rows().map(|row| row.told.source_end_at_ms).min();
        if let Some((lost, as_of)) = self.lost().zip(oldest_ms.map(utc)) {
            let behind = self.known_rows().filter(|row| row.lost() > 0).count();
            let loss = format!("{lost} records in {behind} of {all} partitions, as of {as_of}.");
            let blind = span(self.known_rows().map(Row::blind_ms).max().unwrap_or(-1));
            if self.rows.values().all(Row::is_exact) {
                lines.push(format!("Only at the source: {loss}"));
            } else {
                let (verb, until) = match self.has_failed_over() {
                    true => ("The failover lost", "the failover"),
                    false => ("A failover now loses", "now"),
                };
                lines.push(format!("{verb} at least {loss}"));
                lines.push(format!(
                    "What the source acknowledged after that ({blind} until {until}) cannot be \
                     known here."
                ));
            }
        }
        if let unknown @ 1.. = self.unknown() {
            lines.push(format!(
                "The loss of {unknown} of {all} partitions is not known."
            ));
        }
        if !self.has_all_leaders() {
            lines.push("Where STATE is -, no leader of the partition has answered.".into());
        }
        lines
    }

    pub(crate) fn text(&self) -> String {
        let cells = self
            .rows
            .iter()
            .map(|((topic, partition), row)| row.cells(topic, *partition));
        let mut text = if self.is_empty() {
            String::new()
        } else {
            table(HEADS, cells)
        };
        for line in self.summary().iter().chain(&self.notes) {
            text += &line.replace(char::is_control, " ");
            text.push('\n');
        }
        text + &findings::warnings(&self.findings)
    }

    pub(crate) fn json(&self) -> Value {
        let rows = self
            .rows
            .iter()
            .map(|((topic, partition), row)| row.json(topic, *partition));
        let warnings = self.findings.iter().map(
            |it| json!({"kind": it.kind.name(), "topic": it.topic.as_deref(), "text": it.text}),
        );
        json!({
            "lostAtLeast": self.lost(),
            "unknownPartitions": self.unknown(),
            "partitions": rows.collect::<Vec<_>>(),
            "notes": self.notes,
            "warnings": warnings.collect::<Value>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::describe_mirror_loss_response::MirrorLossTopic;

    use super::*;

    #[test]
    fn a_partition_without_a_leader_is_unknown_and_not_zero() {
        let topic = MirrorLossTopic {
            name: "t".into(),
            partition_count: 2,
            ..Default::default()
        };
        let mut loss = Loss::default();
        loss.add(DescribeMirrorLossResponse {
            topics: vec![topic],
            ..Default::default()
        });
        assert!(loss.json()["lostAtLeast"].is_null() && !loss.has_all_leaders());
        assert_eq!(
            loss.summary()[0],
            "The loss of 2 of 2 partitions is not known."
        );
    }
}
