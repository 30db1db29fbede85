//! `--wait`: polls until the topics of a command have reached their state, or cannot reach it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::PartitionRow;
use super::destination::Destination;
use super::options::{Options, Verb};
use super::phases::POLL;
use super::progress::Progress;
use crate::CliError;

/// Maximum number of partitions whose errors are listed.
const REASONS_MAX: usize = 5;

/// The failures from before a command, which the leaders still report for a moment after it.
pub(super) struct EarlierFailures {
    /// Topic, partition and time of each.
    failures: BTreeSet<(String, i32, i64)>,
    attempts_max: i64,
}

impl EarlierFailures {
    /// `None` if no failure ends the wait of this command.
    pub(super) async fn read(
        options: &Options,
        destination: &Destination,
        mirror: &str,
    ) -> Option<Self> {
        options
            .wait
            .filter(|_| !matches!(options.verb, Verb::Remove | Verb::Pause))?;
        let rows = destination.describe(Some(mirror)).await.ok()?.rows;
        Some(EarlierFailures {
            failures: rows
                .iter()
                .filter(|row| row.is_failed())
                .map(failure)
                .collect(),
            attempts_max: destination.retry_attempts_max().await,
        })
    }

    /// Whether the partition has a newer failure that the broker does not retry.
    fn has_failed_since(&self, row: &PartitionRow) -> bool {
        let is_retried = (0..self.attempts_max).contains(&i64::from(row.retry_attempt));
        row.is_failed() && !is_retried && !self.failures.contains(&failure(row))
    }
}

fn failure(row: &PartitionRow) -> (String, i32, i64) {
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

/// Waits until all partitions of `topics` have the state that the verb leads to.
pub(super) async fn wait(
    destination: &Destination,
    options: &Options,
    mirror: &str,
    topics: &[String],
    limit: Duration,
    earlier: Option<&EarlierFailures>,
) -> Result<(), CliError> {
    let deadline = Instant::now() + limit;
    let target = options.verb.target_state();
    let progress = Progress::new(format!("topics {target}"));
    loop {
        let rows = destination.describe(Some(mirror)).await?.rows;
        let mut arrived: BTreeMap<&str, bool> = BTreeMap::new();
        for row in &rows {
            *arrived.entry(&row.topic).or_insert(true) &= row.state == target;
        }
        let names = topics.iter().map(String::as_str);
        let waiting: Vec<&str> = names.filter(|it| arrived.get(it) != Some(&true)).collect();
        progress
            .of(topics.len() as u64)
            .set((topics.len() - waiting.len()) as u64);
        progress.say(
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
        let has_failed = |row: &&PartitionRow| earlier.is_some_and(|it| it.has_failed_since(row));
        if rows
            .iter()
            .filter(has_failed)
            .any(|row| topics.contains(&row.topic))
        {
            let reasons = reasons(late().filter(has_failed));
            return Err(CliError::TimedOut(format!(
                "Not {target}: {}{reasons}",
                waiting.join(", ")
            )));
        }
        if Instant::now() >= deadline {
            let reasons = reasons(late());
            return Err(CliError::TimedOut(format!(
                "Not {target} within {} ms: {}{reasons}",
                limit.as_millis(),
                waiting.join(", ")
            )));
        }
        tokio::time::sleep(POLL).await;
    }
}
