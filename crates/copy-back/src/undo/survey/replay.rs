//! Completes what the plan of an undo says about its replay: the stale keys, what the bounds of the
//! groups leave out, and what avoids a replay. Changes nothing.
//!
//! Guards A-5.

use tarn_admin::brokers::Result;
use tarn_admin::cluster_plan::{ClusterPlan, StaleKeys};
use tarn_admin::some_of;

use crate::undo::context::{Context, Step, TopicUndo};
use crate::undo::run::groups::Readers;
use crate::undo::survey::stale_keys;

const OTHER_CONSUMERS: &str =
    "later keys, and consumers without a known offset, which can repeat every record";

const STALE_VALUES: &str =
    "A consumer that keeps the last record of each key can end with the older value.";

const AVOIDANCE: &str =
    "To avoid repeats, first stop the producers, and stop each group at the log end.";

/// `plan` has the bounds of the groups already.
pub(crate) async fn add_to(
    plan: &mut ClusterPlan,
    context: &Context<'_>,
    topics: &[TopicUndo],
    readers: &Readers,
) -> Result<()> {
    if !readers.unreadable.is_empty() {
        plan.unchecked.push(format!(
            "what these groups repeat, because their offsets cannot be read: {}",
            some_of(&readers.unreadable)
        ));
    }
    // In a compacted topic, no returned record stays after a newer one, and no group passes any.
    let mut logs = Vec::from_iter(topics);
    logs.retain(|topic| !topic.task.is_table && topic.step != Step::Verified);
    if logs.is_empty() {
        return Ok(());
    }
    let comparisons = stale_keys::compare(context, &logs).await?;
    let mut uncompared = Vec::new();
    for (topic, comparison) in logs.iter().zip(comparisons) {
        let keys = comparison.stale_keys();
        if keys > 0 {
            let topic = topic.name.to_string();
            plan.stale_keys.push(StaleKeys { topic, keys });
        }
        if !comparison.is_exact() {
            uncompared.push(topic.name.to_string());
        }
    }
    if !uncompared.is_empty() {
        plan.unchecked.push(format!(
            "the exact number of stale keys in {}, because not all records were read",
            some_of(&uncompared)
        ));
    }
    plan.unchecked.push(OTHER_CONSUMERS.to_owned());
    let has_stale_keys = !plan.stale_keys.is_empty();
    if has_stale_keys {
        plan.notes.push(STALE_VALUES.to_owned());
    }
    if has_stale_keys || plan.groups.iter().any(|row| row.repeats > 0) {
        plan.notes.push(AVOIDANCE.to_owned());
    }
    Ok(())
}
