//! Rejects an undo whose records the target's limits on sizes and timestamps would reject. Changes
//! nothing.
//!
//! The records of a topic are read only if its limits are stricter than Kafka's defaults. Records
//! in the archive cannot be read before they are staged. So the plan checks their oldest timestamp,
//! and the run checks the records before its first change to the target.

use tarn_admin::brokers::Result;
use tarn_mirror_model::words::count;
use tarn_types::now_ms;

use crate::copy::addition::Addition;
use crate::copy::limits::Limits;
use crate::copy::space::reject_if_any;
use crate::copy::target::TargetTopics;
use crate::undo::context::{Context, Loads, TopicUndo};

const TABLE_CHOICE: &str = "\
A compacted topic gets only some of these records. --force skips this check for compacted topics, \
and the undo then stops at the first record that is rejected";

/// Returns what it could not check. `lacking` has the comparison of the lost topics.
pub(crate) fn check(
    context: &Context<'_>,
    topics: &[TopicUndo],
    lacking: &TargetTopics,
    loads: &Loads,
) -> Result<Vec<String>> {
    let cluster = context.target.name;
    let mut unchecked = Vec::new();
    let mut findings = Vec::new();
    let mut choices = Vec::new();
    for topic in topics {
        let name = &topic.name;
        let of_topic = Vec::from_iter(topic.keys().iter().filter_map(|key| loads.get(key)));
        let Some(limits) = of_topic
            .first()
            .map(|it| it.limits)
            .filter(Limits::is_strict)
        else {
            continue;
        };
        if topic.task.is_table && context.options.force {
            unchecked.push(format!(
                "whether {name} accepts every record, because of --force"
            ));
            continue;
        }
        let mut addition = Addition::default();
        if topic.awaits_restore() {
            unchecked.push(format!(
                "the size and the timestamp of each record for {name}, which is in the archive. \
                 The run checks them before it changes {cluster}"
            ));
            let extent = topic.task.extent;
            let oldest_ms = extent.oldest_ms.max(extent.expired_before_ms);
            addition.timestamps_ms = oldest_ms.map(|time_ms| (time_ms, time_ms));
        } else {
            for load in of_topic {
                addition.include(&load.addition);
            }
        }
        let exists = lacking.get(name).is_none_or(|it| it.kafka_partitions > 0);
        for (limit, fault) in limits.rejections(&addition, now_ms()) {
            let (config, sufficient) = (limit.name, fault.sufficient_value());
            let remedy = match exists {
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
    reject_if_any(summary, &findings, &choices)?;
    Ok(unchecked)
}
