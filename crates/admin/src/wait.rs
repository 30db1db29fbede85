//! Polls until the topics of a change have reached their state, or cannot reach it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tarn_mirror_model::state::MirrorState;
use tarn_types::pace;

use crate::action::TopicChange;
use crate::client::Admin;
use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::retry::POLL;

/// Maximum number of partitions whose errors are listed.
const REASONS_MAX: usize = 5;

/// The failures from before a command, which the leaders still report for a moment after it.
pub(crate) struct EarlierFailures {
    /// Topic, partition and time of each.
    failures: BTreeSet<(String, i32, Option<i64>)>,
    attempts_max: i64,
}

impl EarlierFailures {
    /// Whether the partition has a newer failure that the broker does not retry.
    fn has_failed_since(&self, row: &PartitionRow) -> bool {
        let is_retried = (0..self.attempts_max).contains(&i64::from(row.retry_attempt));
        row.is_failed() && !is_retried && !self.failures.contains(&failure(row))
    }
}

fn failure(row: &PartitionRow) -> (String, i32, Option<i64>) {
    (row.topic.clone(), row.partition, row.tarn.error_since_ms)
}

fn reasons<'a>(rows: impl Iterator<Item = &'a PartitionRow>) -> String {
    let lines = rows.filter_map(|row| {
        let (topic, text) = (&row.topic, row.error_message.as_ref()?);
        Some(format!(
            "\n{topic}-{} is {}: {text}",
            row.partition, row.state
        ))
    });
    lines.take(REASONS_MAX).collect()
}

impl Admin {
    /// Call this before a change that will be waited for. `None` if no failure ends that wait.
    pub(crate) async fn earlier_failures(&self, change: &TopicChange) -> Option<EarlierFailures> {
        if change.action.target_state() != MirrorState::Mirroring {
            return None;
        }
        let rows = self.describe(Some(&change.mirror)).await.ok()?.rows;
        Some(EarlierFailures {
            failures: rows
                .iter()
                .filter(|row| row.is_failed())
                .map(failure)
                .collect(),
            attempts_max: self.retry_attempts_max().await,
        })
    }

    /// Waits until all partitions of `topics` are in the target state of `change`.
    pub(crate) async fn wait(
        &self,
        change: &TopicChange,
        topics: &[String],
        limit: Duration,
        earlier: Option<&EarlierFailures>,
    ) -> Result<(), AdminError> {
        let began = Instant::now();
        let target = change.action.target_state();
        let progress = self.events.progress(format!("topics {target}"));
        loop {
            let rows = self.describe(Some(&change.mirror)).await?.rows;
            if let Some(reason) = self.stale_warning() {
                // Stale metadata can show the target state of an earlier change.
                if began.elapsed() >= limit {
                    return Err(AdminError::NotReached(format!(
                        "Not known to be {target}. {reason}"
                    )));
                }
                tokio::time::sleep(POLL).await;
                continue;
            }
            let mut arrived: BTreeMap<&str, bool> = BTreeMap::new();
            for row in &rows {
                *arrived.entry(&row.topic).or_insert(true) &= row.state == target;
            }
            let names = topics.iter().map(String::as_str);
            let waiting: Vec<&str> = names.filter(|it| arrived.get(it) != Some(&true)).collect();
            progress
                .of(topics.len() as u64)
                .set((topics.len() - waiting.len()) as u64);
            progress.detail(
                waiting
                    .first()
                    .map_or(String::new(), |it| format!("(not yet: {it})")),
            );
            if waiting.is_empty() {
                return Ok(());
            }
            let late = || {
                rows.iter()
                    .filter(|row| row.state != target && waiting.contains(&row.topic.as_str()))
            };
            let has_failed =
                |row: &&PartitionRow| earlier.is_some_and(|it| it.has_failed_since(row));
            if rows
                .iter()
                .filter(has_failed)
                .any(|row| topics.contains(&row.topic))
            {
                let reasons = reasons(late().filter(has_failed));
                return Err(AdminError::NotReached(format!(
                    "Not {target}: {}{reasons}",
                    waiting.join(", ")
                )));
            }
            if began.elapsed() >= limit {
                let reasons = reasons(late());
                return Err(AdminError::NotReached(format!(
                    "Not {target} within {} ms: {}{reasons}",
                    limit.as_millis(),
                    waiting.join(", ")
                )));
            }
            tokio::time::sleep(POLL.max(pace::after_change(rows.len()))).await;
        }
    }
}
