//! What the operator is told before and after a failback.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::{some_of, span};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;

use crate::failback::report::rows::{
    FailbackReport, GroupOutcome, GroupTranslation, PaddingPlan, PartitionFailback,
    PartitionOffsets,
};

const CHANGED_OFFSETS: &str = "\
First delete the Kafka Streams state directories and the offsets that were stored outside Kafka.
Start Flink and Spark jobs without the state of their Kafka sources and sinks.
Group configs, quotas and users were not compared.";

const KEPT_OFFSETS: &str = "\
Start Flink jobs without the state of their Kafka sinks, which names Tarn's producers. Delete the
Kafka Streams state directories if a changelog keeps Kafka's table.
Group configs, quotas and users were not compared.";

/// The step that follows every verified failback, whether or not it has kept the offsets.
const RESTART_CLIENTS: &str =
    "Restart every client that has used Tarn. Otherwise it can stall on Kafka.";

const OLD_CONSUMERS: &str = "On Kafka 3.9 and older, consumers that use a protocol from before \
Kafka 0.11 stop at the markers if a fetch returns nothing else. Upgrade them first.";

const LOST_INPUT: &str =
    "Results computed on Tarn lack lost input that was not replayed, even if no group skips it.";

/// `None` if there are no names.
fn listed(text: &str, names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| format!("{text}: {}", some_of(names)))
}

impl PaddingPlan {
    pub(crate) fn cost(&self) -> String {
        format!(
            "Keeping the offsets takes {} on Kafka ({:.1} MB before replication, which counts \
             toward retention.bytes), and about {} for the slowest partition.",
            count(self.markers, "abort marker"),
            self.bytes as f64 / 1e6,
            span(self.seconds.max(1).saturating_mul(1_000))
        )
    }
}

impl FailbackReport {
    /// The sentences of a plan that has all its other parts.
    pub(crate) fn plan_notes(&self, plan: &ClusterPlan) -> Vec<String> {
        let mut notes = Vec::new();
        let may_skip = plan.groups.iter().any(|row| row.skips_as_it_is() > 0);
        let copies = plan.appends.iter().any(|append| append.records > 0);
        let replayed = self.partitions.iter();
        let replayed = replayed.filter(|row| self.replayed.contains(&row.topic));
        let replayed: i64 = replayed.map(|row| row.kafka_only_records).sum();
        if (may_skip || copies) && self.kafka_only_records() > replayed {
            notes.push(LOST_INPUT.to_owned());
        }
        if let Some(limit) = &self.batch_limit {
            notes.extend(limit.notes());
        }
        notes.extend(self.padding_notes());
        if let Some(resumption) = &self.resumption {
            notes.extend(resumption.plan_notes());
        }
        notes
    }

    /// The lines of a plan that are about keeping offsets.
    pub fn padding_notes(&self) -> Vec<String> {
        let Some(plan) = &self.padding else {
            return Vec::new();
        };
        let mut notes = vec![plan.cost()];
        let mut list = |text: &str, names: &[String]| notes.extend(listed(text, names));
        list(
            "These topics show no transactions, so these may be their first markers",
            &plan.first_markers,
        );
        list(
            "Offsets cannot be equal where Kafka has used them already, so stored positions can \
             repeat records in",
            &self.offsets_where(|offsets| !offsets.equal || offsets.ends_higher),
        );
        let too_slow = format!(
            "The copy handles about {} a second in each partition, so it cannot catch up until \
             the producers stop in",
            count(plan.transactions_per_second, "transaction")
        );
        list(&too_slow, &plan.cannot_catch_up);
        notes.push(
            "Some clients deliver markers as records, such as kafka-python 2.0.2 and the Reader \
             of kafka-go 0.4.51. Markers cannot be removed."
                .into(),
        );
        notes.push(OLD_CONSUMERS.into());
        notes.extend(plan.suggested_gap.map(|gap| {
            format!(
                "For the next failover, an offset gap of {gap} would cover ten minutes of lag at \
                 the average rate of the busiest partition."
            )
        }));
        notes
    }

    fn offsets_where(&self, applies: fn(PartitionOffsets) -> bool) -> Vec<String> {
        self.partitions_where(|row| row.offsets.is_some_and(applies))
    }

    fn partitions_where(&self, applies: impl Fn(&PartitionFailback) -> bool) -> Vec<String> {
        let rows = self.partitions.iter().filter(|row| applies(row));
        Vec::from_iter(rows.map(|row| format!("{}-{}", row.topic, row.partition)))
    }

    /// How the applications start on Kafka, once their groups are moved.
    pub fn start_steps(&self) -> [String; 3] {
        let start = "Start the applications on Kafka now.";
        [RESTART_CLIENTS.into(), self.stored_offsets(), start.into()]
    }

    fn stored_offsets(&self) -> String {
        let changed = self.partitions.iter().filter(|row| row.offsets.is_none());
        let mut changed = Vec::from_iter(changed.map(|row| row.topic.clone()));
        changed.dedup();
        if self.padding.is_none() {
            return CHANGED_OFFSETS.into();
        }
        if !changed.is_empty() {
            let topics = some_of(&changed);
            return format!("For the topics without --keep-offsets ({topics}):\n{CHANGED_OFFSETS}");
        }
        let result = match self.offsets_where(|offsets| !offsets.equal).is_empty() {
            true => {
                "Each copied record has the same offset on Kafka, so stored positions stay valid."
            }
            false => "No copied record has a lower offset on Kafka, so stored positions skip none.",
        };
        format!("{result}\n{KEPT_OFFSETS}")
    }

    fn higher_offsets_warning(&self) -> Option<String> {
        let names = self.offsets_where(|offsets| offsets.higher_records > 0);
        let text = "some offsets are higher on Kafka, so stored positions can repeat records in";
        listed(text, &names)
    }

    fn skipped_records_warning(&self) -> Option<String> {
        let mut skipped: BTreeMap<(&str, &str), i64> = BTreeMap::new();
        for row in self.groups.iter().filter(|row| row.skipped_records > 0) {
            let reader = (row.group.as_str(), row.topic.as_str());
            *skipped.entry(reader).or_default() += row.skipped_records;
        }
        let mut items = Vec::new();
        for ((group, topic), records) in skipped {
            let records = count(records, "record");
            items.push(format!("{group} (up to {records} of {topic})"));
        }
        (!items.is_empty()).then(|| {
            format!(
                "these groups skip records that Kafka has deleted before they were read: {}",
                some_of(&items)
            )
        })
    }

    /// The sum of a figure over all partitions.
    pub fn sum(&self, figure: fn(&PartitionFailback) -> i64) -> i64 {
        self.partitions.iter().map(figure).sum()
    }

    /// What the operator must know about the result.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |applies: &dyn Fn(&GroupTranslation) -> bool, text: &str| {
            let rows = self.groups.iter().filter(|it| applies(it));
            let names = Vec::from_iter(BTreeSet::from_iter(rows.map(|it| it.group.as_str())));
            (!names.is_empty()).then(|| format!("{text}: {}", names.join(", ")))
        };
        let expired = self.sum(|it| it.expired_offsets);
        let duplicates = self.sum(|it| it.duplicate_records);
        let is_reconciled = self.sum(|it| it.reconciled_keys) > 0;
        let ahead = warning(
            &|it| it.kafka_offset > it.translated_offset,
            "these groups had read further on Kafka than on Tarn, and the reconciled tables lack \
             the effect of those records",
        );
        let warnings = [
            (duplicates > 0).then(|| format!("Kafka has {duplicates} of the copied records twice")),
            ahead.filter(|_| is_reconciled),
            self.weaker_topics.clone(),
            self.unresolved_warning(),
            self.higher_offsets_warning(),
            self.skipped_records_warning(),
            (expired > 0)
                .then(|| format!("Tarn deleted {} before the copy", count(expired, "offset"))),
            warning(
                &|it| it.passes_kafka_only && !self.replayed.contains(&it.topic),
                "these groups continue after records that only Kafka has, without having read them",
            ),
            warning(
                &|it| !it.exact && it.skipped_records == 0,
                "these groups may receive some records again",
            ),
            warning(
                &|it| it.outcome == GroupOutcome::ShareGroup,
                "set the start offsets of these share groups with tarn group reset",
            ),
        ];
        warnings.into_iter().flatten().collect()
    }

    pub(crate) fn unresolved_warning(&self) -> Option<String> {
        let names = self.partitions_where(|row| row.unresolved_transactions > 0);
        let text = "transactions that were open at the failover may have ended differently on the \
                    two clusters, so groups can miss or repeat their records in";
        listed(text, &names)
    }

    /// How the topics that are new on Kafka get a standby. `None` if there are none.
    pub fn standby_steps(&self) -> Option<String> {
        let mirror = &self.mirror;
        let delete_topics = Command::new(Subcommand::DeleteTopic).on_topics(&self.rebuilt);
        let delete_mirror = Command::mirror(Subcommand::Delete, mirror);
        let create_mirror =
            Command::mirror(Subcommand::Create, mirror).option("--source", &self.target);
        let add_topics = Command::mirror(Subcommand::Add, mirror).on_topics(&self.rebuilt);
        (!self.rebuilt.is_empty()).then(|| {
            format!(
                "A new topic has another ID, so Tarn must mirror it from the start:\n  \
                 1. Delete these topics on Tarn: {}\n  \
                 2. If Kafka is a new cluster: {delete_mirror}, then {} with its former configs\n  \
                 3. {}",
                delete_topics.full_line(),
                create_mirror.full_line(),
                add_topics.full_line(),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps_after_rebuilding(topics: &str, target: &str) -> Vec<String> {
        let report = FailbackReport {
            mirror: "m".into(),
            target: target.into(),
            rebuilt: topics.split(' ').map(String::from).collect(),
            ..FailbackReport::default()
        };
        let text = report.standby_steps().unwrap();
        text.lines().skip(1).map(String::from).collect()
    }

    #[test]
    fn a_plan_with_markers_names_the_clients_that_cannot_read_past_them() {
        let report = FailbackReport {
            padding: Some(PaddingPlan::default()),
            ..FailbackReport::default()
        };
        let notes = report.padding_notes().join("\n");
        for words in ["kafka-python 2.0.2", "kafka-go 0.4.51", "before Kafka 0.11"] {
            assert!(notes.contains(words), "{notes}");
        }
    }

    #[test]
    fn the_steps_name_every_rebuilt_topic() {
        let expected = [
            "  1. Delete these topics on Tarn: tarn topic delete a b c d e f g h i j k",
            "  2. If Kafka is a new cluster: tarn mirror delete m, then tarn mirror create m \
             --source a:9092,b:9092 with its former configs",
            "  3. tarn mirror add m a b c d e f g h i j k",
        ];
        let steps = steps_after_rebuilding("a b c d e f g h i j k", "a:9092,b:9092");
        assert_eq!(steps, expected);
    }

    #[test]
    fn the_steps_keep_names_from_becoming_options_or_patterns() {
        let expected = [
            "  1. Delete these topics on Tarn: tarn topic delete -- --yes a",
            "  2. If Kafka is a new cluster: tarn mirror delete m, then tarn mirror create m \
             --source '[::1]:9092' with its former configs",
            "  3. tarn mirror add -- m --yes a",
        ];
        assert_eq!(steps_after_rebuilding("--yes a", "[::1]:9092"), expected);
    }
}
