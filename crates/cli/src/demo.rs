//! `tarn demo`, which the quickstart runs: a source and a destination in one process on loopback,
//! sample topics with a producer and a group, and a mirror, whose status it prints until Ctrl-C.
//! With `--source` the user's own Kafka is the source.
//!
//! Not here: anything that only a demo's broker or mirror could do. The brokers are configured by
//! Kafka's keys, and the code of the mirror tools creates the mirror.

mod cluster;
mod sample_producer;
mod screen;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use tarn_admin::{
    Admin, Events, MirrorRow, MirrorState, MirrorStatus, MirrorVerdict, PartitionRow, Topics,
};
use tarn_security::ClientSecurity;
use tarn_wire::ProtocolRevision;
use tokio::signal::unix::{SignalKind, signal};

use crate::CliError;
use crate::logging::{self, LogFormat};
use crate::mirror;
use crate::render::{self, Layout};
use cluster::Cluster;
use sample_producer::{GROUP, GROUP_TOPIC, SampleProducer};

/// Name of the mirror.
const MIRROR: &str = "demo";
/// The sample topics and their partitions.
const TOPICS: [(&str, i32); 3] = [("clicks", 2), ("orders", 3), (GROUP_TOPIC, 1)];
/// Pause between two descriptions of the mirror.
const REDRAW: Duration = Duration::from_millis(500);
/// With `--once`: how long the producer writes while the mirror runs.
const ONCE_WRITE_TIME: Duration = Duration::from_secs(3);
/// How long the mirror may take to reach lag 0.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);

/// Arguments of `tarn demo`.
#[derive(Debug, clap::Args)]
pub(crate) struct DemoArguments {
    /// Print the table once the lag is 0 and exit.
    #[arg(long)]
    once: bool,
    /// Nodes of the embedded destination; from three on each topic has three replicas.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
    /// Mirror from this Kafka instead of an embedded source.
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// With --source: which topics, a name or a regular expression.
    #[arg(long, value_name = "REGEX", default_value = ".*")]
    topic: String,
}

/// Runs the command.
pub(crate) fn main(arguments: &DemoArguments) -> ExitCode {
    logging::start(LogFormat::Text, "error");
    match crate::block_on(run(arguments)).and_then(|outcome| outcome) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("{e}");
            ExitCode::from(e.exit_code())
        }
    }
}

async fn run(arguments: &DemoArguments) -> Result<(), CliError> {
    let own_source = match arguments.source {
        None => Some(Cluster::start("source", 1, false).await?),
        Some(_) => None,
    };
    let destination = Cluster::start("destination", arguments.nodes, true).await?;
    let outcome = show(arguments, own_source.as_ref(), &destination).await;
    destination.stop().await;
    if let Some(source) = own_source {
        source.stop().await;
    }
    outcome
}

async fn show(
    arguments: &DemoArguments,
    own_source: Option<&Cluster>,
    destination: &Cluster,
) -> Result<(), CliError> {
    let (source, producer, pattern) = match own_source {
        Some(node) => {
            println!(
                "Embedded source: {}. Embedded destination: {}.",
                node.address(),
                destination.address()
            );
            (
                node.address(),
                Some(SampleProducer::start(&node.address(), &TOPICS).await?),
                ".*",
            )
        }
        None => {
            println!("Embedded destination: {}.", destination.address());
            (
                arguments.source.clone().unwrap_or_default(),
                None,
                arguments.topic.as_str(),
            )
        }
    };
    create_mirror(&source, destination, pattern).await?;
    let view = View {
        mirror_address: destination.address(),
        source,
        producer,
    };
    // A verification of the user's own Kafka would read all of its records again.
    if own_source.is_some() {
        // This covers a partition that the producer has outrun during the first verification.
        let continuous = ["config", MIRROR, "--set", "mirror.verify.continuous=true"];
        run_tool(&view.mirror_address, &continuous).await?;
        // The sample application keeps its offsets in its group.
        let no_gap = ["config", MIRROR, "--set", "mirror.failover.offset.gap=0"];
        run_tool(&view.mirror_address, &no_gap).await?;
        view.catch_up(None).await?;
        run_tool(&view.mirror_address, &["verify", MIRROR]).await?;
    }
    let console = destination
        .console_url()
        .map(|url| format!("Web console: {url}\n"));
    let console = console.unwrap_or_default();
    print!("{console}");
    if arguments.once {
        view.once().await
    } else {
        view.live(console).await
    }
}

/// Creates the mirror with two commands of the tool: prints each as a person would type it, and
/// runs it with the tool's code.
async fn create_mirror(source: &str, destination: &Cluster, pattern: &str) -> Result<(), CliError> {
    let bootstrap = destination.address();
    println!("\n$ export TARN_BOOTSTRAP_SERVER={bootstrap}");
    run_tool(&bootstrap, &["create", MIRROR, "--source", source]).await?;
    run_tool(&bootstrap, &["add", MIRROR, "--regex", pattern]).await
}

/// Prints a command of the mirror tool and runs it.
async fn run_tool(bootstrap: &str, arguments: &[&str]) -> Result<(), CliError> {
    let shown: Vec<String> = arguments
        .iter()
        .map(|a| {
            if a.contains(['*', '|']) {
                format!("'{a}'")
            } else {
                (*a).to_owned()
            }
        })
        .collect();
    println!("$ bin/tarn mirror {}", shown.join(" "));
    mirror::run_line(&[arguments, &["--bootstrap-server", bootstrap]].concat()).await
}

/// The mirror that the demo prints, with the producer of its source.
struct View {
    mirror_address: String,
    source: String,
    producer: Option<SampleProducer>,
}

impl View {
    async fn admin(&self) -> Result<Admin, CliError> {
        let (plain, revision) = (ClientSecurity::default(), ProtocolRevision::April2026);
        Ok(Admin::connect(&self.mirror_address, &plain, revision, Events::default()).await?)
    }

    async fn rows(&self) -> Result<Vec<PartitionRow>, CliError> {
        Ok(self.admin().await?.describe(Some(MIRROR)).await?.rows)
    }

    /// The offsets of the sample group at the source and on the destination, if both are known.
    async fn group_offsets(&self) -> Option<(i64, i64)> {
        let admin = self.admin().await.ok()?;
        let mirror = admin.groups(Some(MIRROR), &Topics::All).await.ok()?.pop()?;
        let group = mirror.groups.iter().find(|it| it.group == GROUP)?;
        let row = group.offsets.iter().find(|it| it.topic == GROUP_TOPIC)?;
        row.source_offset.zip(row.offset)
    }

    /// The progress of the sample producer and of its group. Empty for the user's own source.
    async fn samples(&self) -> String {
        let Some(producer) = &self.producer else {
            return String::new();
        };
        let mut text = format!("\n{} records written to the source.\n", producer.produced());
        if let Some((source, destination)) = self.group_offsets().await {
            text += &format!(
                "Group {GROUP} is at offset {source} on the source, and at {destination} on the \
                 destination.\n"
            );
        }
        text
    }

    /// Waits until the mirror has [`caught_up`], and the sample group has equal offsets.
    async fn catch_up(&self, produced: Option<u64>) -> Result<Vec<PartitionRow>, CliError> {
        let deadline = Instant::now() + CATCH_UP_LIMIT;
        let are_equal = |(source, destination)| source == destination;
        loop {
            let rows = self.rows().await?;
            if caught_up(&rows, produced)
                && (self.producer.is_none() || self.group_offsets().await.is_some_and(are_equal))
            {
                return Ok(rows);
            }
            if Instant::now() > deadline {
                eprint!("{}{}", self.status(&rows), self.samples().await);
                return Err(CliError::failed(format!(
                    "the mirror of {} did not reach lag 0 within {} s",
                    self.source,
                    CATCH_UP_LIMIT.as_secs()
                )));
            }
            tokio::time::sleep(REDRAW).await;
        }
    }

    /// What `tarn mirror status` prints, without notices.
    fn status(&self, rows: &[PartitionRow]) -> String {
        let mirror = MirrorRow {
            mirror: MIRROR.into(),
            source_bootstrap: self.source.clone(),
            ..MirrorRow::default()
        };
        let verdict = MirrorVerdict::new(MIRROR, rows, &[], &self.mirror_address);
        let status = MirrorStatus::new(mirror, verdict, rows, Vec::new());
        render::status(&status, Layout::Summary)
    }

    /// Redraws until Ctrl-C or SIGTERM. `console` is the line with the web console's address.
    async fn live(mut self, console: String) -> Result<(), CliError> {
        let listen = |kind| {
            signal(kind).map_err(|e| CliError::failed(format!("cannot listen for signals: {e}")))
        };
        let (mut interrupt, mut terminate) = (
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
        );
        let mut screen = screen::Screen::new(console);
        let mut ticks = tokio::time::interval(REDRAW);
        loop {
            tokio::select! {
                _ = interrupt.recv() => break,
                _ = terminate.recv() => break,
                _ = ticks.tick() => {}
            }
            let rows = self.rows().await?;
            screen.draw(
                &self.status(&rows),
                &self.samples().await,
                &screen::commands_to_try(&self.mirror_address, first_topic(&rows)),
            );
        }
        if let Some(producer) = &mut self.producer {
            producer.stop().await;
            if let Err(error) = producer.check() {
                eprintln!("{error}");
            }
        }
        println!("\nStopped. The embedded brokers and their data have been deleted.");
        Ok(())
    }

    /// Waits for lag 0, prints the table, and prints commands to try.
    async fn once(mut self) -> Result<(), CliError> {
        let mut produced = None;
        if let Some(producer) = &mut self.producer {
            tokio::time::sleep(ONCE_WRITE_TIME).await;
            producer.stop().await;
            producer.check()?;
            produced = Some(producer.produced());
        }
        let rows = self.catch_up(produced).await?;
        println!("$ bin/tarn mirror status {MIRROR}");
        print!("{}{}", self.status(&rows), self.samples().await);
        println!("\nWhile bin/quickstart.sh runs without --once, try in another terminal:");
        print!(
            "{}",
            screen::commands_to_try(&self.mirror_address, first_topic(&rows))
        );
        Ok(())
    }
}

/// A topic for the commands to try: one that has records, if any has.
fn first_topic(rows: &[PartitionRow]) -> &str {
    rows.iter()
        .find(|r| r.destination_offset > 0)
        .or(rows.first())
        .map_or("orders", |r| r.topic.as_str())
}

/// Whether every partition has the state MIRRORING and lag 0, and the destination has all records
/// that the producer wrote, if that is known.
fn caught_up(rows: &[PartitionRow], produced: Option<u64>) -> bool {
    let arrived: i64 = rows.iter().map(|r| r.destination_offset.max(0)).sum();
    !rows.is_empty()
        && rows
            .iter()
            .all(|r| r.state == MirrorState::Mirroring && r.current_lag() == Some(0))
        && produced.is_none_or(|n| u64::try_from(arrived).is_ok_and(|a| a >= n))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(state: MirrorState, destination_offset: i64, lag: i64) -> PartitionRow {
        PartitionRow {
            source_offset: destination_offset + lag,
            destination_offset,
            lag,
            state,
            ..PartitionRow::unknown(MIRROR, "t", 0)
        }
    }

    #[test]
    fn caught_up_needs_state_lag_and_everything_that_was_written() {
        assert!(!caught_up(&[], None));
        assert!(caught_up(&[row(MirrorState::Mirroring, 5, 0)], None));
        assert!(!caught_up(
            &[
                row(MirrorState::Mirroring, 5, 0),
                row(MirrorState::Preparing, -1, -1)
            ],
            None
        ));
        assert!(!caught_up(&[row(MirrorState::Mirroring, 5, 1)], None));
        // A broker may describe lag 0 before it knows of the last records.
        assert!(!caught_up(&[row(MirrorState::Mirroring, 5, 0)], Some(6)));
        assert!(caught_up(
            &[
                row(MirrorState::Mirroring, 5, 0),
                row(MirrorState::Mirroring, 1, 0)
            ],
            Some(6)
        ));
    }
}
