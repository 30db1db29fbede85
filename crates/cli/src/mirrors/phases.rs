//! What `--promote` and `--drill` share: the choice of topics, one line for each phase, signals,
//! and steps that are tried again. Not here: the phases themselves.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::destination::Destination;
use super::options::Options;
use super::{PartitionRow, selection, table};
use crate::CliError;

/// Pause before the cluster is asked again.
pub(super) const POLL: Duration = Duration::from_millis(200);

/// The partitions of the topics that the command names, or of all. A pattern that matches nothing
/// is an error: a slip of the finger must not leave a topic behind.
pub(super) async fn chosen(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<Vec<PartitionRow>, CliError> {
    let mut rows = destination.describe(Some(mirror)).await?.rows;
    let topics = selection::choose(&options.topics, rows.iter().map(|row| row.topic.as_str()))?;
    if topics.is_empty() {
        return Err(CliError::Failed(format!("Mirror {mirror} has no topics")));
    }
    rows.retain(|row| topics.contains(&row.topic));
    Ok(rows)
}

/// Whether the topic of the partition was removed from its mirror.
pub(super) fn is_removed(row: &PartitionRow) -> bool {
    row.desired_state.as_deref() == Some("STOPPED")
}

/// Prints a line when a phase has ended.
pub(super) struct Phases {
    began: Instant,
    json: bool,
}

impl Phases {
    pub(super) fn new(options: &Options) -> Phases {
        Phases {
            began: Instant::now(),
            json: options.json,
        }
    }

    /// `figures` is an object with what the text says, for `--json`.
    pub(super) fn done(&self, phase: &str, text: &str, mut figures: Value) {
        let elapsed_ms = self.began.elapsed().as_millis() as i64;
        if self.json {
            figures["phase"] = json!(phase);
            figures["elapsedMs"] = json!(elapsed_ms);
            figures["text"] = json!(text);
            println!("{figures}");
        } else {
            println!(
                "{:<10}{text} ({})",
                format!("{phase}:"),
                table::span(elapsed_ms)
            );
        }
    }
}

/// Ctrl-C and SIGTERM. Once this exists they do not end the process.
pub(super) struct Interrupts([Signal; 2]);

impl Interrupts {
    pub(super) fn new() -> Result<Interrupts, CliError> {
        let of = |kind| signal(kind).map_err(CliError::failed);
        Ok(Interrupts([
            of(SignalKind::interrupt())?,
            of(SignalKind::terminate())?,
        ]))
    }

    pub(super) async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }

    /// Runs `work` until it ends or is interrupted.
    pub(super) async fn or<T>(
        &mut self,
        work: impl Future<Output = Result<T, CliError>>,
    ) -> Result<T, CliError> {
        tokio::select! {
            done = work => done,
            () = self.next() => Err(CliError::failed("interrupted")),
        }
    }
}

/// Runs `step` until it succeeds; after `limit` gives its last error.
pub(super) async fn patiently<T>(
    limit: Duration,
    step: impl AsyncFn() -> Result<T, CliError>,
) -> Result<T, CliError> {
    let began = Instant::now();
    loop {
        match step().await {
            Err(CliError::Failed(_)) if began.elapsed() < limit => tokio::time::sleep(POLL).await,
            done => return done,
        }
    }
}
