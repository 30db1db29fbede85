//! States with which values an undo creates a lost topic, and what a recreated topic still lacks.

use tarn_admin::cluster_plan::ResourceKind;
use tarn_admin::some_of;

use crate::copy::configs;
use crate::copy::creation::unknown_definition;
use crate::copy::target::TargetTopics;
use crate::undo::context::{Context, TopicUndo};
use crate::undo::report::rows::UndoReport;

/// `lacking` is the comparison of the lost topics.
pub(crate) fn announce(
    report: &mut UndoReport,
    context: &Context<'_>,
    topics: &[TopicUndo],
    lacking: &TargetTopics,
) {
    let brokers = context.target.cluster.view().brokers.len();
    let mut unknown = Vec::new();
    for topic in topics {
        let name = &topic.name;
        let Some(lost) = lacking.get(name) else {
            continue;
        };
        if lost.kafka_partitions == 0 {
            let detail = format!("give it {}", lost.created_values(brokers));
            report.plan.reconfigure(ResourceKind::Topic, name, detail);
        }
        if topic.task.last_point_ms.is_some() {
            for (config, value) in &topic.task.mirror_topic.configs {
                if configs::is_local(config) && !lost.configs.is_set(config) {
                    let detail = format!("set {config}={value}");
                    report.plan.reconfigure(ResourceKind::Topic, name, detail);
                }
            }
        } else if lost.is_created_without_definition() {
            unknown.push(name.to_string());
        }
        let shortcomings = lost.shortcomings();
        if !shortcomings.is_empty() {
            report.warnings.push(format!(
                "{name} was recreated without these values of the original, and an undo does not \
                 change them on a topic that is in use: {}",
                shortcomings.join(", ")
            ));
        }
    }
    if !unknown.is_empty() {
        report.warnings.push(unknown_definition(&some_of(&unknown)));
    }
}
