//! Rejects the undo of a table whose result would be wrong. Changes nothing.
//!
//! 1. Each key must be in the partition that its producer uses.
//! 2. The merge must keep up with the producers. It cannot see the keys of an open transaction, so
//!    a long one makes it replace newer values faster than it can append them again.

use std::time::Duration;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, Retry, label};
use tarn_client::Bound;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;

use crate::undo::context::{Context, Step, TopicUndo};

/// How long a plan waits for the open transactions.
const PLAN_WAIT: Duration = Duration::from_secs(5);
/// A run also outlasts a transaction that ends by the default timeout of Kafka Streams.
pub(crate) const RUN_WAIT: Duration = Duration::from_secs(15);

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
                 would be in other partitions than their newer values. If the mirror has an \
                 archive, {} puts the earlier table into a new topic. --force returns each key to \
                 its old partition, even if another partition has a newer value or a tombstone \
                 for it",
                count(original as i64, "partition"),
                logs.len(),
                Command::mirror(Subcommand::Restore, &context.mirror)
                    .operand(name)
                    .with("--to TIME")
            )));
        }
    }
    Ok(())
}

/// The high watermarks of `keys`, once the transactions below them have ended. Fails with
/// [`AdminError::NotReached`] if that takes longer than `limit`.
pub(crate) async fn stable_ends(
    target: &Brokers,
    keys: &[Key],
    limit: Duration,
) -> Result<Vec<i64>> {
    let ends = target.offsets(keys, Bound::HighWatermark).await?;
    let mut retry = Retry::new(limit);
    loop {
        let stable = target.offsets(keys, Bound::LastStable).await?;
        let Some(index) = (0..keys.len()).find(|index| stable[*index] < ends[*index]) else {
            return Ok(ends);
        };
        let text = format!(
            "A transaction in {} has stayed open for {} seconds, so the undo could replace newer \
             values of that table. Stop its producer, and run the command again",
            label(&keys[index]),
            limit.as_secs()
        );
        let wait = retry.after(AdminError::Retriable(text.clone()));
        wait.await.map_err(|_| AdminError::NotReached(text))?;
    }
}

/// Fails if a partition that is to be merged has a long transaction.
pub(crate) async fn check_transactions(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    let is_merged = |it: &&TopicUndo| it.task.is_table && it.step != Step::Verified;
    let mut keys = Vec::new();
    for topic in topics.iter().filter(is_merged) {
        for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
            keys.extend((!state.lost.is_empty()).then_some(key));
        }
    }
    if keys.is_empty() {
        return Ok(());
    }
    let existing = context.target.topics().await?;
    keys.retain(|(name, index)| existing.get(name).is_some_and(|it| *index < it.partitions));
    // The first wait can meet the end of a long transaction. The second one then meets the next.
    for _ in 0..2 {
        match stable_ends(&context.target, &keys, PLAN_WAIT).await {
            Err(AdminError::NotReached(text)) => return Err(AdminError::Precondition(text)),
            outcome => outcome?,
        };
    }
    Ok(())
}
