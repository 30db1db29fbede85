//! Rejects the undo of a table whose result would be wrong. Changes nothing.
//!
//! 1. Each key must be in the partition that its producer uses.
//! 2. Nobody else may write the table, because an old value could overtake a newer one.
//!
//! Guards A-5.

use tarn_admin::AdminError;
use tarn_admin::brokers::{Key, Result, label};
use tarn_client::Bound;
use tarn_mirror_model::words::count;

use crate::undo::context::{Context, Ends, Step, TopicUndo};

/// Fails without `--force` if the successor of a lost table has another partition count. An empty
/// one can still get the partitions that it lacks.
pub(crate) async fn check_partitions(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    let is_new = |it: &&TopicUndo| it.task.is_table && it.is_lost() && it.step == Step::Planned;
    for topic in topics.iter().filter(is_new) {
        let name = &topic.name;
        let logs = context.target_logs(&[name]).await?;
        let original = topic.partitions.len();
        let has_records = logs.values().any(|log| !log.is_empty());
        let has_moved = logs.len() > original || (logs.len() < original && has_records);
        if has_moved && !context.options.force {
            return Err(AdminError::Precondition(format!(
                "Topic {name} is a table that had {}, and was recreated with {}, so its keys \
                 would be in other partitions than their newer values. --force returns each key to \
                 its old partition, even if another partition has a newer value or a tombstone \
                 for it\n{}",
                count(original as i64, "partition"),
                logs.len(),
                context.restore_advice(&[topic])
            )));
        }
    }
    Ok(())
}

/// Returns the log end of each partition of a table that gets records. Fails if one has an open
/// transaction, or has grown since the plan found the `planned` ends.
pub(crate) async fn check_writers(
    context: &Context<'_>,
    topics: &[TopicUndo],
    planned: &Ends,
) -> Result<Ends> {
    let is_merged = |it: &&TopicUndo| it.task.is_table && it.step != Step::Verified;
    let mut ends = Ends::new();
    for topic in topics.iter().filter(is_merged) {
        for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
            ends.extend((!state.lost.is_empty()).then_some((key, 0)));
        }
    }
    if ends.is_empty() {
        return Ok(ends);
    }
    let existing = context.target.topics().await?;
    let exists = |(name, index): &&Key| existing.get(name).is_some_and(|it| *index < it.partitions);
    let keys = Vec::from_iter(ends.keys().filter(exists).cloned());
    let found = context.target.replicated_ends(&keys).await?;
    let stable = context.target.offsets(&keys, Bound::LastStable).await?;
    for ((key, end), stable) in keys.into_iter().zip(found).zip(stable) {
        if stable != end || planned.get(&key).is_some_and(|planned| *planned != end) {
            return Err(AdminError::Precondition(format!(
                "An application is writing to the table {}, so the undo could replace newer \
                 values. Stop its producer, and run the command again once no transaction is open",
                label(&key)
            )));
        }
        ends.insert(key, end);
    }
    Ok(ends)
}
