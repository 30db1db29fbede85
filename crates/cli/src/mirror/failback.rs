//! `tarn mirror failback`.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use tarn_admin::{AdminError, Cancellation, ErrorKind, failback_choices};
use tarn_copy_back::failback::{self, FailbackOptions, FailbackReport};
use tokio::sync::oneshot;

use super::arguments::Target;
use super::session::Session;
use crate::console::is_confirmed;
use crate::error::CliError;
use crate::options::Confirm;
use crate::render::Layout;
use crate::terminal::Interrupts;
use crate::values::DURATION;
use crate::{properties, render};

const REMOVE_MEMBERS: &str = "\
Kafka can list a crashed consumer for minutes. Remove these members only if they no longer run.
Remove them from their groups on Kafka, instead of waiting?";

const ARE_STOPPED: &str = "\
Tarn rejects writes next. Are all applications stopped, also idle producers and those that use \
assign()?";

const NOT_STOPPED: &str = "\
There was no cutover, so Tarn still accepts writes. Stop the applications, and run the command \
again";

const NOT_MIRRORED: &str = "\
The applications can stay on Kafka, but Tarn is not their standby until the command is repeated.\n";

const COPY_OPTIONS: [&str; 13] = [
    "to_bootstrap_server",
    "to_command_config",
    "quiet_period",
    "deadline",
    "skip_lost",
    "reconcile_tables",
    "copy_new_topics",
    "copy_configs",
    "copy_acls",
    "accept_removal",
    "max_batch_bytes",
    "keep_offsets",
    "max_padding",
];

/// Return failed-over topics to Apache Kafka.
///
/// Copies the committed records written since the failover exactly once, and verifies them. Once
/// the applications have stopped, Tarn rejects writes, and the groups move to Kafka. Tarn then
/// mirrors the topics again. A plan that would skip records, mix tables or leave changes behind is
/// rejected until you choose. After an interruption, run it again; a new run stops an earlier one.
/// --timeout is how long a failing request is retried.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror failback prod --all --dry-run
  tarn mirror failback prod orders payments --to-command-config kafka.properties
  tarn mirror failback prod --all --skip-lost invoices --reconcile-tables")]
#[command(override_usage = "tarn mirror failback [OPTIONS] <MIRROR> <TOPIC...|--all>")]
pub(super) struct Failback {
    #[command(flatten)]
    pub(super) target: Target,
    /// The Kafka cluster [default: the mirror's bootstrap.servers]
    #[arg(long, value_name = "HOST:PORT")]
    to_bootstrap_server: Option<String>,
    /// Client properties (TLS, SASL) for Kafka.
    #[arg(long, value_name = "FILE")]
    to_command_config: Option<PathBuf>,
    /// How long Kafka must receive no writes before the copy, and Tarn before the cutover
    /// [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = DURATION.parser())]
    quiet_period: Option<Duration>,
    /// Stop with exit code 2 if the groups have not moved by then [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = DURATION.parser())]
    deadline: Option<Duration>,
    /// Let groups skip the records that only Kafka has in these topics, instead of replaying them.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    skip_lost: Vec<String>,
    /// Keep Tarn's table of a compacted topic that has two histories, which replaces Kafka's
    /// values. With false, keep Kafka's table, and save Tarn's records in files.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", hide_possible_values = true)]
    reconcile_tables: Option<bool>,
    /// Also copy the selected topics that are in no mirror. With false, leave them on Tarn.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", hide_possible_values = true)]
    copy_new_topics: Option<bool>,
    /// Set Tarn's topic configs on Kafka where they differ. With false, keep Kafka's.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", hide_possible_values = true)]
    copy_configs: Option<bool>,
    /// Create and delete the applications' ACLs on Kafka, so that they equal Tarn's. With false,
    /// keep Kafka's.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", hide_possible_values = true)]
    copy_acls: Option<bool>,
    /// Continue although Kafka's retention or compaction can remove copied records, unread records,
    /// or records that only Kafka has.
    #[arg(long)]
    accept_removal: bool,
    /// Merge batches only up to this size [default: 1 MiB, or what Kafka's consumer quotas allow]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1..))]
    max_batch_bytes: Option<u32>,
    /// Pad Kafka's logs with abort markers, so that records keep their offsets. Later runs do so
    /// too, unless they have --keep-offsets=false.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", hide_possible_values = true)]
    keep_offsets: Option<bool>,
    /// The most markers that one run writes, at 78 bytes each [default: 10000000]
    #[arg(long, value_name = "MARKERS", value_parser = clap::value_parser!(i64).range(0..))]
    max_padding: Option<i64>,
    /// Do not fail back: stop a running failback, accept writes again after its cutover, and stop
    /// keeping tombstones. For a topic that was created after the failover, this ends its notice.
    #[arg(long, conflicts_with_all = COPY_OPTIONS)]
    pub(super) release: bool,
    #[command(flatten)]
    confirm: Confirm,
}

/// The line about the source does not name a cluster at another address.
fn other_cluster(arguments: &Failback, plan: &FailbackReport) -> String {
    let id = plan.target_cluster_id.as_ref();
    let id = id.filter(|_| arguments.to_bootstrap_server.is_some());
    Layout::Full.lines("Target: ", id.map(|id| format!("{id} at {}", plan.target)))
}

/// Runs a failback until the applications may start on Kafka.
async fn cut_over(
    failback: &mut failback::Failback<'_>,
    is_confirmed_ahead: bool,
    cancellation: &Cancellation,
) -> Result<(), AdminError> {
    failback.catch_up(cancellation).await?;
    if !is_confirmed_ahead && failback.ends_writes() {
        let (sender, answer) = oneshot::channel();
        // After Ctrl-C, the runtime would wait for a blocking task that still reads the terminal.
        std::thread::spawn(move || sender.send(is_confirmed(ARE_STOPPED).unwrap_or(false)));
        let answer = cancellation.unless_aborted(async { Ok(answer.await == Ok(true)) });
        if !answer.await.unwrap_or(false) {
            return Err(AdminError::NotReached(NOT_STOPPED.into()));
        }
    }
    failback.cut_over(cancellation).await
}

impl Session<'_> {
    pub(super) async fn failback(&self, it: &Failback) -> Result<(), CliError> {
        let mirror = &it.target.mirror;
        self.begin_change(mirror, it.confirm.dry_run);
        if it.release {
            return self.release_failback(it).await;
        }
        let options = FailbackOptions {
            bootstrap: it.to_bootstrap_server.clone(),
            security: properties::client_config(
                "--to-command-config",
                it.to_command_config.as_deref(),
            )?,
            allowed_addresses: Vec::new(),
            quiet_period: (it.quiet_period).unwrap_or(FailbackOptions::default().quiet_period),
            deadline: it.deadline,
            retry_limit: self.step_limit(),
            skip_lost: it.skip_lost.iter().cloned().collect(),
            reconcile_tables: it.reconcile_tables,
            copy_new_topics: it.copy_new_topics,
            copy_configs: it.copy_configs,
            copy_acls: it.copy_acls,
            accept_removal: it.accept_removal,
            max_batch_bytes: it.max_batch_bytes.map(|bytes| bytes as usize),
            keep_offsets: it.keep_offsets,
            max_padding: (it.max_padding).unwrap_or(FailbackOptions::default().max_padding),
        };
        let topics = it.target.topics()?;
        let planned = match it.confirm.dry_run {
            true => failback::plan(&self.admin, mirror, &topics, options).await,
            false => failback::plan_run(&self.admin, mirror, &topics, options).await,
        };
        let failback = planned.map_err(|error| self.with_commands(error))?;
        Box::pin(self.approve_and_run(it, failback)).await
    }

    /// Shows the open choices of an error, each answer with its whole command.
    fn with_commands(&self, error: AdminError) -> CliError {
        let AdminError::OpenChoices(mut choices) = error else {
            return error.into();
        };
        for answer in choices.iter_mut().flat_map(|choice| &mut choice.answers) {
            if let Some(option) = &answer.option {
                answer.command = self.console.command_with(option);
            }
        }
        self.console.record(json!({"choices": choices}));
        eprint!("{}", failback_choices::text(&choices));
        let heading = failback_choices::heading(&choices);
        let message = format!("{heading}. One command can have the options of several answers");
        CliError::new(ErrorKind::Rejected, message)
    }

    async fn approve_and_run(
        &self,
        it: &Failback,
        mut failback: failback::Failback<'_>,
    ) -> Result<(), CliError> {
        let (mirror, layout) = (&it.target.mirror, self.console.layout);
        let mut plan = failback.report().await;
        if it.confirm.dry_run {
            plan.plan.command = self.console.command_without_dry_run();
        }
        let verdict = self.step(self.admin.verdict(mirror)).await.ok();
        self.console.record(json!({"verdict": verdict}));
        let is_salvaged = verdict.as_ref().is_some_and(|verdict| verdict.is_salvaged);
        let lead = match plan.topics.is_empty() {
            true => render::failover::verdict(verdict.as_ref()),
            false => other_cluster(it, &plan),
        };
        let text = lead
            + &plan.plan_text(is_salvaged, layout)
            + &render::failback::tables(&plan, false, layout);
        let asks = it.confirm.dry_run || !plan.topics.is_empty();
        if asks && !self.console.approve(&it.confirm, &plan, &text)? {
            return Ok(());
        }
        if !it.confirm.yes {
            self.offer_to_remove_members(&failback).await;
        } else if !plan.topics.is_empty() {
            eprint!("{text}");
        }
        let cancellation = &Interrupts::listen_with_hangup()?.cancellation;
        let outcome = Box::pin(cut_over(&mut failback, it.confirm.yes, cancellation)).await;
        let report = failback.report().await;
        let text = report.result_text(&plan, outcome.is_ok(), layout)
            + &render::failback::tables(&report, outcome.is_ok(), layout);
        self.console.report(&report, &text);
        outcome.map_err(|error| self.with_commands(error))?;
        let outcome = Box::pin(failback.mirror_again(cancellation)).await;
        let report = failback.report().await;
        let text = match outcome {
            Ok(()) => report.standby_text(layout),
            Err(_) => NOT_MIRRORED.to_owned(),
        };
        self.console.report(&report, &text);
        Ok(outcome?)
    }

    /// Only an answer at a terminal removes a member. `--yes` never does.
    async fn offer_to_remove_members(&self, failback: &failback::Failback<'_>) {
        let members = failback.members_on_kafka().await;
        if members.is_empty() {
            return;
        }
        eprint!("{}", Layout::Full.lines("Kafka lists member ", &members));
        if is_confirmed(REMOVE_MEMBERS).unwrap_or(false) {
            failback.remove_members(&members).await;
        }
    }

    async fn release_failback(&self, arguments: &Failback) -> Result<(), CliError> {
        let (mirror, selection) = (&arguments.target.mirror, arguments.target.topics()?);
        let topics = self.admin.releasable_topics(mirror, &selection).await?;
        let fields = json!({"topics": topics});
        if topics.is_empty() {
            let text = "No selected topic has failed over, so there is nothing to release.\n";
            self.console.report(&fields, text);
            return Ok(());
        }
        if arguments.confirm.dry_run {
            Box::pin(failback::check_release(&self.admin, mirror, &topics)).await?;
        }
        let names = topics.join(", ");
        let plan = format!(
            "Release these topics from their failback: {names}\nA running failback stops, they \
             accept writes, and their tombstones expire after delete.retention.ms.\nIf the \
             applications have started on Kafka, both clusters are then writable. If Kafka has \
             failed, fail over instead.\n"
        );
        if self.console.approve(&arguments.confirm, &fields, &plan)? {
            self.admin.release_failback(mirror, &topics).await?;
            self.console
                .report(&fields, &format!("Released: {names}\n"));
        }
        Ok(())
    }
}
