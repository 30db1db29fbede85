//! States what a planned undo will do to its target, in the plan type that every command shares.
//! Pure.

use std::collections::BTreeMap;

use tarn_admin::cluster_plan::{Append, ClusterPlan, GroupBounds, ResourceKind};
use tarn_admin::some_of;

use crate::undo::context::{TopicUndo, UndoOptions};
use crate::undo::report::rows::{GroupEffect, UndoReport};

const OTHER_CONSUMERS: &str =
    "consumers without a synced offset, which can repeat every record of a log";
const REPEATS: &str =
    "Because of --accept-repeats, a consumer can end with the older value of a key.";

impl UndoReport {
    /// Completes the plan, which has the changes to the topics already.
    pub(crate) fn announce(&mut self, topics: &[TopicUndo], options: &UndoOptions) {
        let plan = &mut self.plan;
        plan.target.clone_from(&self.target);
        if topics.is_empty() {
            return;
        }
        for topic in topics {
            add_records(plan, topic);
        }
        add_groups(plan, &self.groups);
        if topics.iter().any(|topic| !topic.task.is_table) {
            plan.unchecked.push(OTHER_CONSUMERS.to_owned());
            plan.notes
                .extend(options.accept_repeats.then(|| REPEATS.to_owned()));
        }
        if options.accept_removal {
            let what = "which records retention or compaction removes, because of --accept-removal";
            plan.unchecked.push(what.to_owned());
        }
        let mut give_up =
            "press Ctrl-C, and run the command with --abandon instead of a time. What \
                           was appended or changed by then stays"
                .to_owned();
        if topics.iter().any(|topic| topic.task.is_table) {
            give_up += ", and compaction stays paused until the undo is finished or abandoned";
        }
        plan.give_up = Some(give_up);
    }
}

fn add_records(plan: &mut ClusterPlan, topic: &TopicUndo) {
    let name = topic.name.as_str();
    let mut records = 0;
    for state in &topic.partitions {
        records += state.lost_below(i64::MAX) - state.lost_below(state.next);
    }
    if records > 0 {
        plan.appends.push(Append {
            topic: name.to_owned(),
            records,
            ..Append::default()
        });
    }
}

/// `effects` is sorted by group.
fn add_groups(plan: &mut ClusterPlan, effects: &[GroupEffect]) {
    for of_group in effects.chunk_by(|one, other| one.group == other.group) {
        let group = &of_group[0].group;
        let mut rows: BTreeMap<&str, GroupBounds> = BTreeMap::new();
        let mut moved = Vec::new();
        for effect in of_group {
            let unaffected = || GroupBounds::unaffected(group, &effect.topic);
            let row = rows.entry(&effect.topic).or_insert_with(unaffected);
            row.repeats += effect.read_again_max;
            if effect.may_miss {
                // Its consumers can also skip any number of newer records.
                row.skips = None;
            }
            if effect.new_offset.is_some() {
                moved.push(effect.topic.clone());
            }
        }
        rows.retain(|_, row| row.repeats > 0 || row.skips != Some(0));
        plan.groups.extend(rows.into_values());
        moved.dedup();
        if !moved.is_empty() {
            let detail = format!("commit its offsets in {}", some_of(&moved));
            plan.reconfigure(ResourceKind::Group, group, detail);
        }
    }
}
