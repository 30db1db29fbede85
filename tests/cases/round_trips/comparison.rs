//! Judges a verified failback: everything is equal on both clusters, or the report names it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::claims::{Claim, Claims};
use super::cluster::items;
use super::plan::Consent;
use super::snapshot::{Log, Partition, Record, Snapshot, TopicState};

/// The states around the failback of all mirrors.
pub(super) struct Comparison<'a> {
    /// Tarn, before anything was written there.
    pub(super) failed_over: &'a Snapshot,
    /// Tarn, with everything that was written there.
    pub(super) tarn: &'a Snapshot,
    /// Kafka, before the failback.
    pub(super) returned: &'a Snapshot,
    /// Kafka, after the failback.
    pub(super) kafka: &'a Snapshot,
    /// A time after all snapshots.
    pub(super) now_ms: i64,
    pub(super) reports: &'a [Value],
    pub(super) consent: Consent,
    /// The topics of which the operator has chosen Kafka's table.
    pub(super) kept_tables: &'a BTreeSet<String>,
}

fn texts<'a>(records: impl IntoIterator<Item = &'a Record>) -> Vec<&'a str> {
    records.into_iter().map(Record::text).collect()
}

impl Comparison<'_> {
    pub(super) fn judge(&self, claims: &mut Claims) {
        for (name, state) in &self.tarn.topics {
            let Some(copy) = self.kafka.topics.get(name) else {
                if !self.is_left_behind("topic", name) {
                    claims.violate(Claim::LeftBehind, format!("{name} is only on Tarn"));
                }
                continue;
            };
            if !self.is_left_behind("config", name) {
                self.judge_configs(name, state, copy, claims);
            }
            if state.is_compacted() {
                self.judge_table(name, state, copy, claims);
            }
        }
        for (partition, log) in self.tarn.logs() {
            let is_log = !self.tarn.topics[&partition.topic].is_compacted();
            if is_log && self.kafka.topics.contains_key(&partition.topic) {
                self.judge_records(&partition, log, claims);
                self.judge_kafka_only(&partition, claims);
            }
        }
        for (group, offsets) in &self.tarn.offsets {
            for partition in offsets.keys() {
                self.judge_position(group, partition, claims);
            }
        }
        for acl in self.tarn.acls.symmetric_difference(&self.kafka.acls) {
            if !self.is_left_behind("acl", &acl.topic) {
                claims.violate(Claim::LeftBehind, format!("only one cluster has {acl:?}"));
            }
        }
    }

    fn rows(&self, field: &'static str) -> impl Iterator<Item = &Value> {
        self.reports
            .iter()
            .flat_map(move |report| items(&report[field]))
    }

    fn rows_of(&self, field: &'static str, partition: &Partition) -> Vec<&Value> {
        let is_about =
            |row: &&Value| row["topic"] == partition.topic && row["partition"] == partition.index;
        self.rows(field).filter(is_about).collect()
    }

    /// Whether a difference is named, and the operator has not asked the failback to remove it.
    fn is_left_behind(&self, kind: &str, name: &str) -> bool {
        let has_consent = match kind {
            "topic" => self.consent.new_topics,
            "config" => self.consent.configs,
            _ => self.consent.acls,
        };
        !has_consent
            && self
                .rows("leftBehind")
                .any(|row| row["kind"] == kind && row["name"] == name)
    }

    /// The offset on Tarn from which Kafka needs the records.
    fn first_new_offset(&self, partition: &Partition) -> i64 {
        match self.tarn.shares(self.returned, &partition.topic) {
            true => self.failed_over.end(partition),
            false => 0,
        }
    }

    /// A broker default with which Kafka keeps records longer than Tarn is no difference.
    fn judge_configs(
        &self,
        name: &str,
        state: &TopicState,
        copy: &TopicState,
        claims: &mut Claims,
    ) {
        let keeps_longer = copy.expiry(self.now_ms) <= state.expiry(self.now_ms);
        for (key, expected) in &state.configs {
            let actual = &copy.configs[key];
            let is_default = !expected.is_set_on_topic && !actual.is_set_on_topic;
            let is_harmless = key == "retention.ms" && is_default && keeps_longer;
            if actual.value != expected.value && !is_harmless {
                let detail = format!("{key} of {name} is {actual:?} instead of {expected:?}");
                claims.violate(Claim::LeftBehind, detail);
            }
        }
    }

    fn judge_table(&self, name: &str, state: &TopicState, copy: &TopicState, claims: &mut Claims) {
        let chosen = match self.kept_tables.contains(name) {
            true => &self.returned.topics[name],
            false => state,
        };
        let (expected, actual) = (chosen.table(), copy.table());
        if expected != actual {
            let detail = format!("{name} is {actual:?} instead of {expected:?}");
            claims.violate(Claim::Tables, detail);
        }
    }

    /// Records that Tarn's retention keeps must be on Kafka, and its retention must keep them too.
    fn judge_records(&self, partition: &Partition, log: &Log, claims: &mut Claims) {
        let expiry = |snapshot: &Snapshot| snapshot.topics[&partition.topic].expiry(self.now_ms);
        let on_both = expiry(self.tarn).max(expiry(self.kafka));
        let may_expire =
            self.consent.removal && self.returned.topics.contains_key(&partition.topic);
        let needed = if may_expire {
            on_both
        } else {
            expiry(self.tarn)
        };
        let written = log.since(self.first_new_offset(partition)).iter();
        let expected = texts(written.filter(|record| record.timestamp >= needed));
        let copy = self
            .kafka
            .log(partition)
            .map(|copy| copy.since(self.returned.end(partition)));
        let copy = copy.unwrap_or_default().iter();
        let actual = texts(copy.filter(|record| record.timestamp >= on_both));
        if actual != expected {
            let detail = format!("Kafka keeps {actual:?} of {expected:?} in {partition}");
            claims.violate(Claim::Records, detail);
        }
    }

    fn judge_kafka_only(&self, partition: &Partition, claims: &mut Claims) {
        let Some(log) = self.returned.log(partition) else {
            return;
        };
        // The count depends on when records were deleted.
        let expiry = self.returned.topics[&partition.topic].expiry(self.now_ms);
        let is_expiring = log.records.iter().any(|record| record.timestamp < expiry);
        let mirrored = self.failed_over.log(partition);
        if is_expiring || log.start > 0 || mirrored.is_some_and(|copy| copy.start > 0) {
            return;
        }
        let mut only = log.records.clone();
        only.retain(|record| mirrored.is_none_or(|copy| !copy.has(record.offset)));
        let rows = self.rows_of("partitions", partition);
        if rows
            .first()
            .is_none_or(|row| row["kafkaOnlyRecords"] != only.len())
        {
            let detail = format!(
                "only Kafka has {:?} in {partition}, but: {rows:?}",
                texts(&only)
            );
            claims.violate(Claim::KafkaOnly, detail);
        }
    }

    fn judge_position(&self, group: &str, partition: &Partition, claims: &mut Claims) {
        let Some((here, there)) = self.tarn.log(partition).zip(self.kafka.log(partition)) else {
            return;
        };
        let unread_on_tarn = texts(self.tarn.unread(group, partition));
        let unread_on_kafka = texts(self.kafka.unread(group, partition));
        let read_earlier = (self.returned.log(partition))
            .map(|log| texts(log.before(self.returned.offset(group, partition))))
            .unwrap_or_default();
        let mut skipped = texts(there.before(self.kafka.offset(group, partition)));
        skipped.retain(|value| unread_on_tarn.contains(value));
        skipped.retain(|value| !unread_on_kafka.contains(value) && !read_earlier.contains(value));
        let mut repeated = texts(here.before(self.tarn.offset(group, partition)));
        repeated.retain(|value| unread_on_kafka.contains(value) && !unread_on_tarn.contains(value));
        let mut rows = self.rows_of("groups", partition);
        rows.retain(|row| row["group"] == group);
        let may_repeat = rows.iter().any(|row| row["exact"] == false);
        if !skipped.is_empty() || !(repeated.is_empty() || may_repeat) {
            let detail = format!("{group} skips {skipped:?} and repeats {repeated:?}: {rows:?}");
            claims.violate(Claim::Positions, detail);
        }
    }
}
