//! States all that a planned failback will do to Kafka, in the plan type that every command shares.
//! Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::label;
use tarn_admin::cluster_plan::{Append, ClusterPlan, ResourceKind, TimeEstimate, TopicRecords};
use tarn_admin::some_of;
use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::lists;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;

use crate::copy::creation::unknown_definition;
use crate::copy::duration::Workload;
use crate::copy::space;
use crate::failback::bounds::Progress;
use crate::failback::context::{Context, Transfer};
use crate::failback::padding::slots::MARKER_BYTES;
use crate::failback::report::rows::{FailbackReport, LimitsPlan};
use crate::failback::run::partition::{Course, Partition};
use crate::failback::survey::readers::Readers;
use crate::failback::survey::unmirrored::UnmirroredPartition;
use crate::failback::uncounted::Uncounted;

const LATER_RECORDS: &str =
    "The copy also takes later records. Once the applications have stopped, Tarn rejects writes.";

/// Tarn has both results of such work, so no comparison of the logs finds them.
const REPEATED_ON_TARN: &str = "further duplicates from groups whose synced offsets lagged";

impl Context<'_> {
    /// Sets the plan of the report, and its forecast of the groups that skip records.
    pub(crate) async fn announce(&mut self, copy: &Transfer) {
        let report = self.report_with(copy).await;
        let readers = Readers::read(self, copy).await;
        let left_out = Box::pin(self.admin.groups_left_out(&report.mirror, &report.topics)).await;
        let mut plan = ClusterPlan::new(&report.target);
        plan.time = self.estimate_time(copy).await;
        plan.space = space::summary(&report.limits.disks);
        let lanes = copy.lanes.lock_all().await;
        let mut partitions = Vec::from_iter(&copy.absent);
        for lane in &lanes {
            partitions.extend(&lane.partitions);
        }
        partitions.sort_by(|one, other| one.key.cmp(&other.key));
        self.add_records(&mut plan, &partitions);
        add_findings(&mut plan, &report.limits);
        self.add_topics_and_acls(&mut plan, copy);
        let mut skipping = BTreeSet::new();
        let mut only_on_kafka = Vec::new();
        match readers {
            Ok(readers) => {
                let by_topic = readers.add_to(&mut plan, self, copy, &partitions);
                skipping.extend(by_topic.into_values().flatten());
                only_on_kafka = readers.only_on_kafka(&partitions);
            }
            Err(error) => {
                let what = format!("which records the groups repeat or skip: {error}");
                plan.unchecked.push(what);
            }
        }
        if plan.appends.iter().any(|append| append.records > 0) {
            plan.unchecked.push(REPEATED_ON_TARN.to_owned());
        }
        plan.unchecked.extend(report.unresolved_warning());

        partitions.retain(|it| self.progress(it) != Progress::Finished && !it.is_left());
        plan.unchecked.extend(uncounted_records(&partitions));
        plan.notes = report.plan_notes(&plan);
        add_offset_notes(&mut plan, &partitions);
        plan.notes.extend(self.unknown_definitions(copy));
        add_groups_left_out(&mut plan, left_out);
        if !only_on_kafka.is_empty() && !partitions.is_empty() {
            plan.notes.push(format!(
                "These groups have some offsets only on Kafka, and continue from there: {}.",
                lists::names(only_on_kafka)
            ));
        }
        let weaker = report.weaker_topics.iter();
        plan.notes
            .extend(weaker.map(|it| format!("Warning: {it}.")));
        if !partitions.is_empty() {
            plan.notes.insert(0, LATER_RECORDS.to_owned());

            plan.give_up = Some(way_out(&report));
        }
        self.report.plan = plan;
        self.report.skipping_groups = Vec::from_iter(skipping);
    }

    /// A topic that was created on Tarn has never had another definition.
    fn unknown_definitions(&self, copy: &Transfer) -> Option<String> {
        let mut names = Vec::new();
        for (name, topic) in &copy.known.topics {
            let name = name.to_string();
            if topic.is_created_without_definition() && !self.report.new_topics.contains(&name) {
                names.push(name);
            }
        }
        (!names.is_empty()).then(|| format!("{}.", unknown_definition(&some_of(&names))))
    }

    pub(crate) fn progress(&self, partition: &Partition) -> Progress {
        if partition.is_behind() {
            Progress::Behind
        } else if self.fence.candidate(&partition.key.0).phase == FailbackPhase::Finished {
            Progress::Finished
        } else {
            Progress::CaughtUp
        }
    }

    async fn estimate_time(&self, copy: &Transfer) -> Option<TimeEstimate> {
        let report = &self.report;
        let limits = &report.limits;
        if limits.topics.is_empty() {
            return None;
        }
        let workload = Workload {
            records: limits.topics.iter().map(|topic| topic.records).sum(),
            bytes: limits.topics.iter().map(|topic| topic.bytes).sum(),
            largest_partition_bytes: limits.largest_partition_bytes,
            batch_bytes: report.batch_limit.as_ref()?.bytes as i64,
            padding_seconds: report.padding.as_ref().map_or(0, |it| it.seconds),
        };
        Some(workload.time(&self.tarn, &copy.kafka).await)
    }

    /// `partitions` is sorted.
    fn add_records(&self, plan: &mut ClusterPlan, partitions: &[&Partition]) {
        let measured = self.report.limits.topics.iter();
        let measured = BTreeMap::from_iter(measured.map(|it| (it.topic.as_str(), it.addition)));
        let mut is_size_unknown = false;
        for of_topic in partitions.chunk_by(|one, other| one.key.0 == other.key.0) {
            let topic = of_topic[0].key.0.as_str();
            let sum = |figure: fn(&Partition) -> i64| -> i64 {
                of_topic.iter().map(|partition| figure(partition)).sum()
            };
            let addition = measured.get(topic).copied().unwrap_or_default();
            let mut append = Append {
                topic: topic.to_owned(),
                records: match addition.is_estimate {
                    true => sum(|it| it.used_offsets(it.state.next.offset..it.end)),
                    false => addition.records,
                },
                markers: addition.marker_bytes / MARKER_BYTES,
                bytes: (!addition.is_estimate && !addition.is_compressed)
                    .then(|| addition.bytes_max()),
            };
            let keys = sum(|it| it.state.differing_keys.unwrap_or(0));
            if self.options.reconciles() && keys > 0 {
                let detail = format!(
                    "give up to {} Tarn's value or a tombstone",
                    count(keys, "key")
                );
                plan.replace(topic, keys, detail);
                append.records += keys;
                append.bytes = None;
                is_size_unknown = true;
            }
            if append.records > 0 || append.markers > 0 {
                plan.appends.push(append);
            }
            let row = |records: i64| {
                let topic = topic.to_owned();
                (records > 0).then_some(TopicRecords { topic, records })
            };
            let twice = sum(|it| match it.course {
                Course::KeepKafkas if it.state.copy.is_none() => 0,
                _ => it.state.kafka_only.records + it.state.duplicates,
            });
            let uncounted = sum(|it| Uncounted::of(it).twice());
            let unmirrored = self.report.unmirrored_partitions.iter();
            let unmirrored = unmirrored.filter(|it| it.topic == topic);
            let whole: i64 = unmirrored.map(UnmirroredPartition::records).sum();
            plan.twice.extend(row(twice + uncounted + whole));
            if self.can_mirror(topic) {
                let truncated = sum(|it| it.used_offsets(it.state.start..it.end));
                let truncated = truncated.max(self.measured_truncation(topic));
                plan.truncates.extend(row(truncated));
            }
        }
        if is_size_unknown {
            let what = "the size of the records that reconcile tables";
            plan.unchecked.push(what.to_owned());
        }
    }

    /// Also counts the records beyond the end of the copy.
    fn measured_truncation(&self, topic: &str) -> i64 {
        let resumption = self.report.resumption.as_ref();
        let records = resumption.and_then(|it| it.records_by_topic.get(topic));
        records.copied().unwrap_or(0)
    }

    fn add_topics_and_acls(&self, plan: &mut ClusterPlan, copy: &Transfer) {
        let brokers = copy.kafka.cluster.view().brokers.len();
        let mut sets_configs = false;
        for (name, topic) in &copy.known.topics {
            let partitions = count(topic.partitions, "partition");
            if topic.kafka_partitions == 0 {
                let partitions = count(topic.created_partitions(), "partition");
                let values = topic.created_values(brokers);
                let detail = format!("create it with {partitions}, {values}");
                plan.reconfigure(ResourceKind::Topic, name, detail);
            } else if topic.lacks_partitions() {
                let detail = format!("grow it from {} to {partitions}", topic.kafka_partitions);
                plan.reconfigure(ResourceKind::Topic, name, detail);
            }
            for difference in &topic.differences {
                if self.options.copies_configs() && difference.settable.is_some() {
                    let detail = format!("set Tarn's value, since {}", difference.sentence);
                    plan.reconfigure(ResourceKind::Topic, name, detail);
                    sets_configs = true;
                }
            }
        }
        if sets_configs {
            let what = "which older records Kafka removes once it has Tarn's configs";
            plan.unchecked.push(what.to_owned());
        }
        for acl in &copy.acls.only_on_tarn {
            let detail = format!("create {acl}");
            plan.reconfigure(ResourceKind::Acl, &acl.resource_name, detail);
        }
        for acl in &copy.acls.only_on_kafka {
            plan.deleted_acls.push(acl.to_string());
        }
    }
}

/// Explains why the bounds of these partitions can be far too high.
fn uncounted_records(unfinished: &[&Partition]) -> Option<String> {
    let uncounted = unfinished.iter().filter(|it| !Uncounted::of(it).is_empty());
    let names = Vec::from_iter(uncounted.map(|it| label(&it.key)));
    (!names.is_empty()).then(|| {
        format!(
            "how many records only Kafka has committed in {}, because the logs do not show it. \
             The numbers of this plan count each offset that can be such a record",
            some_of(&names)
        )
    })
}

fn add_groups_left_out(plan: &mut ClusterPlan, groups: Option<Vec<String>>) {
    match groups {
        Some(groups) if groups.is_empty() => {}
        Some(groups) => plan.notes.push(format!(
            "These groups have read topics on Tarn that this failback leaves out, so they can \
             repeat that work on Kafka: {}.",
            groups.join(", ")
        )),
        None => {
            let what = "what the groups repeat in the topics that this failback leaves out";
            plan.unchecked.push(what.to_owned());
        }
    }
}

fn add_findings(plan: &mut ClusterPlan, limits: &LimitsPlan) {
    for removal in &limits.removals {
        plan.delete(&removal.topic, removal.records, removal.detail.clone());
    }
    plan.unchecked.extend_from_slice(&limits.unchecked);
}

/// What the copy does to stored offsets. It is irreversible, so the result would be too late.
/// This note comes first. `unfinished` is sorted.
fn add_offset_notes(plan: &mut ClusterPlan, unfinished: &[&Partition]) {
    let mut topics = Vec::new();
    let mut has_begun = false;
    for partition in unfinished.iter().filter(|it| it.state.kept.is_none()) {
        let state = &partition.state;
        topics.push(partition.key.0.to_string());
        has_begun |= state.copy.is_some() || state.intent.is_some();
    }
    topics.dedup();
    if topics.is_empty() {
        return;
    }
    let mut note = format!(
        "Offsets can change in {}, which invalidates Kafka Streams state and stored offsets.",
        lists::names(&topics)
    );
    if !has_begun {
        note += " --keep-offsets prevents that, but only from the first run on.";
    }

    plan.notes.insert(0, note);
}

fn way_out(report: &FailbackReport) -> String {
    let failback = Command::mirror(Subcommand::Failback, &report.mirror);
    let release = failback.on_topics(&report.topics).with("--release");
    format!(
        "press Ctrl-C, and run {release} to end the failback. What was appended or changed by then \
         stays on Kafka, and a group that was not moved receives the copied records again"
    )
}
