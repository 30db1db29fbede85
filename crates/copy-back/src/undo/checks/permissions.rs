//! Checks the permissions on the target that only the run of an undo would use. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::Result;
use tarn_security::acl::Operation;
use tarn_wire::Str;

use crate::copy::access::{Need, Needs};
use crate::copy::configs::TopicConfigs;
use crate::undo::context::{Context, Step, TopicUndo};
use crate::undo::report::rows::GroupEffect;
use crate::undo::run::compaction;

fn need_to_append(topic: &TopicUndo) -> Need {
    let mut states = topic.partitions.iter();
    let has_offsets = states.any(|state| state.lost_below(state.next) < state.lost_below(i64::MAX));
    if topic.step == Step::Verified {
        Need::Never
    } else if topic.task.is_table {
        // Only the run finds out whether a key needs a record.
        Need::Possible
    } else if has_offsets {
        Need::Certain
    } else {
        Need::Never
    }
}

/// `configs` are `None` for a topic that the run creates.
fn changes_compaction(topic: &TopicUndo, configs: Option<&TopicConfigs>) -> bool {
    let is_paused = configs.and_then(compaction::resumption).is_some();
    let has_table_to_copy = topic.task.is_table && topic.step != Step::Verified;
    is_paused || (has_table_to_copy && configs.is_none_or(compaction::needs_pause))
}

pub(crate) async fn check(
    context: &Context<'_>,
    topics: &[TopicUndo],
    configs: &BTreeMap<Str, TopicConfigs>,
    effects: &[GroupEffect],
) -> Result<()> {
    let mut needs = Needs::default();
    for topic in topics {
        // The run reads back what it has written.
        for operation in [Operation::Read, Operation::Write] {
            needs.on_topic(need_to_append(topic), operation, &topic.name);
        }
        if changes_compaction(topic, configs.get(&topic.name)) {
            needs.on_topic(Need::Certain, Operation::AlterConfigs, &topic.name);
        }
    }
    let moves = effects.iter().filter(|effect| effect.new_offset.is_some());
    for group in BTreeSet::from_iter(moves.map(|effect| Str::from(&effect.group))) {
        needs.on_group(Need::Certain, Operation::Read, &group);
    }
    let events = context.admin.events();
    needs.check(&context.target, events, "The undo", None).await
}
