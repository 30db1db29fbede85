//! What a failback has done, or has found before it starts.

use std::collections::BTreeSet;

use serde::Serialize;
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_mirror_model::words::subject;
use tarn_wire::Str;

use crate::copy::addition::Addition;
use crate::copy::batch_limit::BatchLimit;
use crate::copy::disks::DiskUse;
use crate::failback::report::resumption::{Resumption, UNMEASURED_RESULT};
use crate::failback::run::partition::Partition;
use crate::failback::spanning::SpanningTransaction;
use crate::failback::survey::unmirrored::UnmirroredPartition;

/// The state of a failback.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FailbackReport {
    /// For the commands that it advises.
    #[serde(skip)]
    pub(crate) mirror: String,
    /// Whether Tarn rejects writes to the topics.
    pub cut_over: bool,
    /// Kafka's bootstrap servers.
    pub target: String,
    /// `None` if there was nothing to copy, so that Kafka was not contacted.
    pub target_cluster_id: Option<String>,
    /// The topics that have failed over.
    pub topics: Vec<String>,
    /// Topics that an interrupted failback was adding to the mirror again.
    pub resuming: Vec<String>,
    /// Topics that are being mirrored, and need no failback.
    pub unchanged: Vec<String>,
    /// Topics whose whole log is copied, because Kafka no longer has the topic that was mirrored.
    pub rebuilt: Vec<String>,
    /// Topics that `mirror.topics.exclude` matches, so that they are not mirrored again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<String>,
    /// Topics that are created on Kafka, or get more partitions there.
    pub created: Vec<String>,
    /// Topics that were created on Tarn and are copied. They are among `topics` and `rebuilt`.
    pub new_topics: Vec<String>,
    /// The differences between the clusters that the failback removes, with the operator's consent.
    pub changes: Vec<StateItem>,
    /// The differences that it leaves, and what it could not compare.
    pub left_behind: Vec<StateItem>,
    /// The groups that had to move and had members on Kafka when the failback was planned.
    pub active_on_kafka: Vec<String>,
    /// The groups that the plan expects to skip records that only Kafka has.
    pub skipping_groups: Vec<String>,
    /// The topics whose lost records a group would skip, and that Tarn has as a replay.
    #[serde(skip)]
    pub(crate) replayed: BTreeSet<String>,
    /// The warning for the topics that are created with fewer replicas, or without their tiering.
    #[serde(skip)]
    pub weaker_topics: Option<String>,
    /// Sorted by topic and partition.
    pub partitions: Vec<PartitionFailback>,
    /// The partitions that only Kafka has, in the topics whose failback has not finished before.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmirrored_partitions: Vec<UnmirroredPartition>,
    /// Sorted by group, topic and partition. Empty until the copy is complete.
    pub groups: Vec<GroupTranslation>,
    /// Whether every committed record has been read back from Kafka and compared.
    pub verified: bool,
    /// Whether the topics are mirrored again.
    pub resumed: bool,
    /// What resuming costs the standby, or has cost it. Set unless mirroring cannot resume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resumption: Option<Resumption>,
    /// Set if any topic keeps its offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub padding: Option<PaddingPlan>,
    /// What remained to be appended when the run was planned, compared with Kafka's limits.
    pub limits: LimitsPlan,
    /// `None` if there was nothing to copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_limit: Option<BatchLimit>,
    /// What the run does to Kafka, as planned before its first change.
    pub plan: ClusterPlan,
}

/// What it costs to keep the offsets of the records that remained when the run was planned.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PaddingPlan {
    /// The abort markers to write.
    pub markers: i64,
    /// Their size, before replication.
    pub bytes: i64,
    /// An estimate of the time that they add to the copy of the slowest partition.
    pub seconds: i64,
    /// An estimate of the transactions that the copy handles in each partition.
    pub transactions_per_second: i64,
    /// The partitions whose transactions have ended faster than that.
    pub cannot_catch_up: Vec<String>,
    /// The topics that get markers, and have no transactions among the records to copy.
    pub first_markers: Vec<String>,
    /// A smaller offset gap that covers ten minutes of the busiest partition.
    pub suggested_gap: Option<i64>,
}

/// How well a partition keeps its offsets. Until it is copied, this is a forecast.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionOffsets {
    /// Whether each copied record has the same offset on both clusters.
    pub equal: bool,
    /// The records that have a higher offset on Kafka.
    pub higher_records: i64,
    /// A position from Tarn at or above this offset repeats none of them.
    pub equal_from: i64,
    /// Whether Kafka's log was to end above Tarn's, so that further records get higher offsets.
    pub ends_higher: bool,
    /// The markers that all runs have written so far.
    pub markers: i64,
}

impl PartitionOffsets {
    fn of(partition: &Partition) -> Option<PartitionOffsets> {
        let kept = partition.state.kept?;
        let forecast = &partition.padding.forecast;
        let mut alignment = kept.alignment;
        if partition.is_behind() && forecast.alignment.higher > alignment.higher {
            alignment = forecast.alignment;
        }
        Some(PartitionOffsets {
            equal: alignment.higher == 0 && alignment.lower == 0,
            higher_records: alignment.higher,
            equal_from: alignment.equal_from,
            ends_higher: forecast.ends_higher,
            markers: kept.slots.filled,
        })
    }
}

/// A difference between the clusters other than records.
#[derive(Debug, Clone, Serialize)]
pub struct StateItem {
    /// What differs.
    pub kind: StateKind,
    /// The topic, or the resource name of an ACL; `*` for all.
    pub name: String,
    /// The difference, and how to remove it.
    pub detail: String,
}

impl StateItem {
    pub(crate) fn new(kind: StateKind, name: &str, detail: String) -> StateItem {
        StateItem {
            kind,
            name: name.to_owned(),
            detail,
        }
    }
}

/// The subject of a [`StateItem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum StateKind {
    /// The latest values of a compacted topic.
    Table,
    /// A topic that is in no mirror.
    Topic,
    /// A topic config.
    Config,
    /// An ACL.
    Acl,
}

impl FailbackReport {
    /// The records that Kafka has and Tarn does not. With unmirrored partitions, it is an upper
    /// bound.
    pub fn kafka_only_records(&self) -> i64 {
        let counted = self.partitions.iter().map(|it| it.kafka_only_records);
        let unmirrored = self.unmirrored_partitions.iter();
        counted
            .chain(unmirrored.map(UnmirroredPartition::records))
            .sum()
    }

    /// What the result says about the standby once mirroring has resumed.
    pub fn standby_notes(&self) -> Vec<String> {
        match &self.resumption {
            _ if !self.resumed => Vec::new(),
            Some(resumption) => resumption.result_notes(&self.mirror),
            None => vec![UNMEASURED_RESULT.to_owned()],
        }
    }

    /// Adds the tables that are reconciled, given each partition's number of differing keys.
    pub(crate) fn add_tables(&mut self, partitions: &[(Str, i64)]) {
        for of_topic in partitions.chunk_by(|a, b| a.0 == b.0) {
            let keys: i64 = of_topic.iter().map(|(_, keys)| *keys).sum();
            let keys = subject(keys, "key", ["has", "have"]);
            let detail =
                format!("after the copy, up to {keys} another value on Kafka than on Tarn");
            self.changes
                .push(StateItem::new(StateKind::Table, &of_topic[0].0, detail));
        }
    }
}

/// The copy of one partition.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(Default))]
#[serde(rename_all = "camelCase")]
pub struct PartitionFailback {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset on Tarn at which the copy starts.
    pub start_offset: i64,
    /// The offset on Tarn up to which it is verified.
    pub next_offset: i64,
    /// Tarn's last stable offset, or the end of the copy if nothing more is copied.
    pub end_offset: i64,
    /// The records that all runs have copied and verified.
    pub copied_records: i64,
    /// Offsets that Tarn deleted before they were copied.
    pub expired_offsets: i64,
    /// The offset on Kafka of the first copied record.
    pub kafka_first_offset: Option<i64>,
    /// The offset on Kafka after the last copied record.
    pub kafka_end_offset: Option<i64>,
    /// Committed records that Kafka has and Tarn does not.
    pub kafka_only_records: i64,
    /// The offset on Kafka of the first of them.
    pub kafka_only_from: Option<i64>,
    /// The offset after the last of them.
    pub kafka_only_to: Option<i64>,
    /// The keys of a compacted topic whose values differ after the copy, if it was compared.
    pub differing_keys: Option<i64>,
    /// The values and tombstones that all runs have written to reconcile it.
    pub reconciled_keys: i64,
    /// Copied records that Kafka has twice.
    pub duplicate_records: i64,
    /// The transactions that were open at `start_offset`.
    pub spanning_transactions: Vec<SpanningTransaction>,
    /// How many of those may have different outcomes that the failback could not handle.
    pub unresolved_transactions: usize,
    /// Set if the partition keeps its offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offsets: Option<PartitionOffsets>,
    #[serde(skip)]
    pub(crate) remaining: i64,
}

impl PartitionFailback {
    pub(crate) fn of(partition: &Partition) -> PartitionFailback {
        let (state, only) = (&partition.state, partition.state.kafka_only);
        PartitionFailback {
            topic: partition.key.0.to_string(),
            partition: partition.key.1,
            start_offset: state.start,
            next_offset: state.next.offset,
            end_offset: partition.end.max(state.next.offset),
            copied_records: state.records,
            expired_offsets: state.expired,
            kafka_first_offset: state.copy.map(|(first, _)| first.get()),
            kafka_end_offset: state.copy.map(|(_, end)| end.get()),
            kafka_only_records: only.records,
            kafka_only_from: (only.records > 0).then_some(only.from.get()),
            kafka_only_to: (only.records > 0).then_some(only.to.get()),
            differing_keys: state.differing_keys,
            reconciled_keys: state.reconciled_keys,
            duplicate_records: state.duplicates,
            spanning_transactions: partition.spanning.transactions.clone(),
            unresolved_transactions: partition.spanning.unresolved(),
            offsets: PartitionOffsets::of(partition),
            remaining: partition.used_offsets(state.next.offset..partition.end),
        }
    }

    /// The offsets that remain to be copied, including markers and aborted records, but not an
    /// offset gap.
    pub fn remaining(&self) -> i64 {
        self.remaining
    }
}

/// The offset of one group in one partition.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupTranslation {
    /// The group.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset on Tarn.
    pub tarn_offset: i64,
    /// The offset that the group has on Kafka, or should have.
    pub kafka_offset: i64,
    /// The offset on Kafka that corresponds to the one on Tarn.
    pub translated_offset: i64,
    /// If false, the group may receive some records again, or has `skipped_records`.
    pub exact: bool,
    /// The most records that the group skips because Kafka has deleted them.
    pub skipped_records: i64,
    /// Whether the offset is beyond records that only Kafka has and the group has not read.
    pub passes_kafka_only: bool,
    /// What was done.
    pub outcome: GroupOutcome,
}

/// What was done with a translated offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum GroupOutcome {
    /// It was committed on Kafka.
    Committed,
    /// The group is there already or further, or an earlier run has committed the offset.
    Unchanged,
    /// It was not committed, because the group has members on Kafka.
    ActiveOnKafka,
    /// It was not committed, because it is the start offset of a share group.
    ShareGroup,
}

/// What a run appends to Kafka, and how that compares with Kafka's limits.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LimitsPlan {
    /// The topics that grow.
    pub topics: Vec<TopicAddition>,
    /// The log directories that grow, as far as their free space is known.
    pub disks: Vec<DiskUse>,
    /// The records that Kafka can remove because of the copy. The operator has accepted that, or a
    /// salvage has saved them.
    pub removals: Vec<Removal>,
    /// What could not be checked, and why.
    pub unchecked: Vec<String>,
    /// The most that is appended to one partition.
    #[serde(skip)]
    pub(crate) largest_partition_bytes: i64,
}

/// What Kafka can remove from a topic because of the copy.
#[derive(Debug, Clone, Serialize)]
pub struct Removal {
    /// The topic.
    pub topic: String,
    /// An upper bound of the records that retention deletes.
    pub records: i64,
    /// That bound and its cause, in words.
    pub detail: String,
}

impl Removal {
    pub(crate) fn new(topic: &str, records: i64, detail: String) -> Removal {
        Removal {
            topic: topic.to_owned(),
            records,
            detail,
        }
    }
}

/// What remained to be appended to a topic when the run was planned.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicAddition {
    /// The topic.
    pub topic: String,
    /// The committed records.
    pub records: i64,
    /// Their size and that of the markers, before replication.
    pub bytes: i64,
    /// Whether both figures are estimated from samples. They are then no upper bounds.
    pub estimated: bool,
    #[serde(skip)]
    pub(crate) addition: Addition,
}
