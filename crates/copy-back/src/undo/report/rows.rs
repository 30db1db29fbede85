//! The plan of an undo and its result, which have the same parts.

use std::collections::BTreeSet;

use serde::Serialize;
use tarn_admin::cluster_plan::{ClusterPlan, ResourceKind};
use tarn_admin::{point_time, utc};
use tarn_mirror_model::words::count;

use crate::copy::configs::TopicConfigs;
use crate::copy::target::Topic;
use crate::undo::checkpoint::Mistake;
use crate::undo::context::{Step, TopicUndo};
use crate::undo::report::warnings::Warnings;
use crate::undo::run::compaction;

/// What an undo will do, or has done.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UndoReport {
    /// The bootstrap servers of the cluster that gets the records.
    pub target: String,
    /// The topics that get records.
    pub topics: Vec<UndoneTopic>,
    /// The selected topics that have nothing to undo.
    pub unchanged: Vec<String>,
    /// The partitions of `topics`.
    pub partitions: Vec<UndonePartition>,
    /// Their synced groups.
    pub groups: Vec<GroupEffect>,
    /// What is not exact.
    pub warnings: Warnings,
    /// Whether the undo is complete.
    pub verified: bool,
    /// What the run does to the target, as planned before its first change.
    pub plan: ClusterPlan,
}

/// A topic of an undo.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UndoneTopic {
    /// Its name.
    pub topic: String,
    /// What has happened to it.
    pub mistake: Mistake,
    /// Whether an earlier run has begun its undo.
    pub resumed: bool,
    /// What is done, in order.
    pub steps: Vec<String>,
    /// The steps that are no reconfiguration, without numbers, so that topics can share a line.
    #[serde(skip)]
    pub(crate) shared_steps: Vec<String>,
}

/// A partition of an undo.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UndonePartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first original offset that is returned.
    pub start_offset: i64,
    /// The original offset after the last one.
    pub end_offset: i64,
    /// The new offset of the first record. In a plan, it is the lowest possible one.
    pub new_start_offset: i64,
    /// The new offset after the last record, if any has been appended.
    pub new_end_offset: Option<i64>,
    /// The records that have been appended and read back.
    pub records: i64,
}

/// What an undo means for a group in one partition.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupEffect {
    /// The group.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset that is committed for it; `None` if it keeps the one that it has.
    pub new_offset: Option<i64>,
    /// The returned offsets that it has read, and is moved past.
    pub skipped: i64,

    /// The most offsets that it can read twice.
    pub read_again_max: i64,
    /// The returned offsets that it is not known to have read.
    pub unread: i64,
    /// It has no valid offset and cannot be given one, so `auto.offset.reset` decides.
    pub may_miss: bool,
    /// It is empty if the operator has accepted repeats, and in a table.
    #[serde(skip)]
    pub(crate) harm: Harm,
}

/// Without the number of keys.
fn copy_step(topic: &TopicUndo) -> String {
    let records = match topic.task.mistake {
        Mistake::Deletion {
            since_ms: Some(time_ms),
        } => format!(
            "the records deleted since the restore point of {}",
            point_time(time_ms)
        ),
        Mistake::LostTopic if !topic.is_lost_at_source() => {
            "the records of the deleted topic".to_owned()
        }
        _ => "the records that only Tarn has".to_owned(),
    };
    match topic.task.is_table {
        true => format!("of {records}, append the last one of each key that has no newer record"),
        false => format!("append {records} in their original order, after any newer ones"),
    }
}

/// The words that complete [`copy_step`] for a compacted topic.
fn copied_keys(topic: &TopicUndo) -> String {
    if !topic.task.is_table {
        return String::new();
    }
    let states = topic.partitions.iter();
    let offsets: i64 = states.map(|state| state.lost_below(i64::MAX)).sum();
    format!(" (at most {})", count(offsets, "key"))
}

impl UndoReport {
    /// `lacking` is the comparison of a lost topic. `configs` are those that it will have.
    pub(crate) fn add_topic(
        &mut self,
        topic: &TopicUndo,
        lacking: Option<&Topic>,
        configs: Option<&TopicConfigs>,
    ) {
        let resumed = topic.is_resumed;
        let mut steps = Vec::new();
        if resumed {
            steps.push(format!(
                "continue the undo of {}",
                utc(topic.task.planned_ms)
            ));
        }
        if let Some(lacking) = lacking {
            let partitions = count(lacking.partitions, "partition");
            if lacking.kafka_partitions == 0 {
                let partitions = count(lacking.created_partitions(), "partition");
                steps.push(format!("create it with {partitions} and its configs"));
            } else if lacking.lacks_partitions() {
                steps.push(format!("grow it to {partitions}"));
            }
            if ![0, lacking.partitions].contains(&lacking.kafka_partitions) {
                let lead = "The partition count has changed, so a key can be in two partitions of";
                self.warnings.push_about(lead, &topic.name);
            }
            for difference in &lacking.differences {
                steps.extend(
                    difference
                        .settable
                        .iter()
                        .map(|value| format!("set {}={value}", difference.name)),
                );
            }
        }
        if topic.task.is_table {
            let limit = match configs.is_some_and(compaction::suspends) {
                true => " and suspend its retention.bytes",
                false => "",
            };
            steps.push(format!(
                "pause its compaction{limit} until the undo is complete"
            ));
        }
        for change in steps.iter().skip(usize::from(resumed)) {
            let plan = &mut self.plan;
            plan.reconfigure(ResourceKind::Topic, &topic.name, change.clone());
        }
        self.add_copy(topic, steps);
    }

    /// `steps` are those before the copy.
    fn add_copy(&mut self, topic: &TopicUndo, mut steps: Vec<String>) {
        let resumed = topic.is_resumed;
        let mut shared_steps = Vec::new();
        if resumed {
            shared_steps.push("continue the unfinished undo".to_owned());
        }
        shared_steps.push(copy_step(topic));
        steps.push(copy_step(topic) + copied_keys(topic).as_str());
        if topic.task.last_point_ms.is_some() {
            let lead = "These topics have left the mirror, and get no more restore points";
            self.warnings.push_about(lead, &topic.name);
        } else if topic.is_lost() {
            let step = "replace Tarn's copy with a mirror of the new topic";
            steps.push(step.to_owned());
            shared_steps.push(step.to_owned());
            let lead = "An unknown number of records was never mirrored, and cannot be returned to";
            self.warnings.push_about(lead, &topic.name);
        }
        self.topics.push(UndoneTopic {
            topic: topic.name.to_string(),
            mistake: topic.task.mistake,
            resumed,
            steps,
            shared_steps,
        });
    }

    pub(crate) fn with_progress(mut self, topics: &[TopicUndo]) -> UndoReport {
        for topic in topics {
            if topic.task.is_table && topic.step == Step::Staged && !self.verified {
                let lead = "Until the undo is complete, compaction stays paused in";
                self.warnings.push_about(lead, &topic.name);
            }
            for (partition, state) in (0..).zip(&topic.partitions) {
                let copy = state.copy.as_ref();
                self.partitions.push(UndonePartition {
                    topic: topic.name.to_string(),
                    partition,
                    start_offset: state.span().start,
                    end_offset: state.span().end,
                    new_start_offset: copy.map_or(state.planned_end, |copy| copy.start),
                    new_end_offset: copy.map(|copy| copy.end),
                    records: state.records,
                });
                if state.duplicates > 0 {
                    self.warnings.push(format!(
                        "{}-{partition} has {} twice, because a request was delayed",
                        topic.name,
                        count(state.duplicates, "record")
                    ));
                }
            }
        }
        let at_risk = self.groups.iter().filter(|effect| effect.may_miss);
        let at_risk = BTreeSet::from_iter(at_risk.map(|effect| effect.group.clone()));
        for group in at_risk {
            let lead = "These groups have no valid offset and can miss records. Stop them before \
                        an undo, or reset their offsets";
            self.warnings.push_about(lead, &group);
        }
        self
    }
}

/// The offsets of one partition that a group must not get without consent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Harm {
    /// It has read them, and cannot be moved past them.
    pub(crate) repeated: i64,
    /// It may have read them, or it would read them after newer records.
    pub(crate) doubtful: i64,
}
