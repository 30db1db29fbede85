//! Rejects an undo whose records the target's limits on sizes and timestamps would reject. Changes
//! nothing.
//!
//! The records of a topic are read only if its limits are stricter than Kafka's defaults. Records
//! in the archive cannot be read before they are staged. So the plan checks their oldest timestamp,
//! and the run checks the records before its first change to the target.

use tarn_admin::brokers::Result;
use tarn_admin::overlap::overlap;
use tarn_mirror_model::words::count;
use tarn_types::now_ms;

use crate::copy::addition::{self, Addition, Depth};
use crate::copy::batches::{Batch, TopicRules};
use crate::copy::limits::Limits;
use crate::copy::space::reject_if_any;
use crate::copy::target::{TargetTopics, rules};
use crate::undo::context::{Context, Step, TopicUndo};
use crate::undo::run::target;

const TABLE_CHOICE: &str = "\
A compacted topic gets only some of these records. --force skips this check for compacted topics, \
and the undo then stops at the first record that is rejected";

/// Adds what it could not check to `unchecked`. `lacking` has the comparison of the lost topics.
pub(crate) async fn check(
    context: &Context<'_>,
    topics: &[TopicUndo],
    lacking: &TargetTopics,
    unchecked: &mut Vec<String>,
) -> Result<()> {
    if topics.is_empty() {
        return Ok(());
    }
    let current = target::read_configs(context).await?;
    let cluster = context.target.name;
    let mut findings = Vec::new();
    let mut choices = Vec::new();
    for topic in topics {
        let name = &topic.name;
        let (limits, packing) = match (lacking.get(name), current.get(name)) {
            (Some(lost), _) => {
                let limits = lost.limits.with_copied_configs;
                (limits, limits.applied_to(lost.rules))
            }
            (None, Some(configs)) => (Limits::of(configs), rules(configs, configs, None)),
            (None, None) => continue,
        };
        if topic.step == Step::Verified || !limits.is_strict() {
            continue;
        }
        if topic.task.is_table && context.options.force {
            unchecked.push(format!(
                "whether {name} accepts every record, because of --force"
            ));
            continue;
        }
        let addition = if topic.awaits_restore() {
            unchecked.push(format!(
                "the size and the timestamp of each record for {name}, which is in the archive. \
                 The run checks them before it changes {cluster}"
            ));
            let extent = topic.task.extent;
            let oldest_ms = extent.oldest_ms.max(extent.expired_before_ms);
            Addition {
                timestamps_ms: oldest_ms.map(|time_ms| (time_ms, time_ms)),
                ..Addition::default()
            }
        } else {
            measure(context, topic, &packing, limits.decompresses).await?
        };
        for (limit, fault) in limits.rejections(&addition, now_ms()) {
            let (config, sufficient) = (limit.name, fault.sufficient_value());
            let remedy = match current.contains_key(name) {
                true => format!("Raise {config} from {} to {sufficient}", limit.value),
                false => format!(
                    "Create the topic with {} and {config}={sufficient}",
                    count(topic.partitions.len(), "partition")
                ),
            };
            findings.push(format!("{name}: a record {fault}. {remedy} on {cluster}"));
            if topic.task.is_table {
                choices = vec![TABLE_CHOICE.to_owned()];
            }
        }
    }
    let summary = "The target would reject records of the undo";
    reject_if_any(summary, &findings, &choices)
}

/// All records that the checkpoints do not show as returned.
async fn measure(
    context: &Context<'_>,
    topic: &TopicUndo,
    packing: &TopicRules,
    decompresses: bool,
) -> Result<Addition> {
    let mut jobs = Vec::new();
    for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
        let source = topic.source_of(&key);
        jobs.push(async move {
            let weigh = |batches: &mut [Batch], from: i64| {
                Addition::packed(batches, from, packing, decompresses)
            };
            let mut total = Addition::default();
            for lost in &state.lost {
                let offsets = lost.start.max(state.next)..lost.end;
                let part = addition::measure(&context.tarn, &source, offsets, Depth::Whole, &weigh);
                total.include(&part.await?);
            }
            Ok(total)
        });
    }
    let mut total = Addition::default();
    for addition in overlap(jobs).await? {
        total.include(&addition);
    }
    Ok(total)
}
