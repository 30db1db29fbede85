//! `tarn mirror undo`. The doc comments of the arguments are the help text.

use std::path::PathBuf;

use tarn_copy_back::undo::{self, Abandonment, UndoOptions, UndoReport, UndoScope};

use super::arguments::Target;
use super::session::Session;
use crate::error::CliError;
use crate::options::Confirm;
use crate::terminal::Interrupts;
use crate::values::TIME;
use crate::{properties, render};

/// Return deleted records or a deleted topic to the source.
///
/// The records are appended to the original topics, and get new offsets. After a failover they go
/// to Tarn's topics. Stop the producers, let the consumers read to the end, and stop them too. The
/// undo is rejected if a synced group could read a record twice or end with an older value, and
/// while an application writes to a compacted topic. Without a time, it undoes what the status
/// reports.
/// After an interruption, run it again. --timeout is how long a failing request is retried.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror undo prod orders --dry-run
  tarn mirror undo prod orders payments --since 2h --to-command-config kafka.properties --dry-run
  tarn mirror undo prod prices --abandon --dry-run")]
#[command(override_usage = "tarn mirror undo [OPTIONS] <MIRROR> <TOPIC...|--all>")]
pub(super) struct Undo {
    #[command(flatten)]
    pub(super) target: Target,
    /// Return what was deleted after the last restore point before this time: an age such as 2h, or
    /// a time such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = TIME.parser())]
    since: Option<i64>,
    /// Another address of the source [default: the mirror's bootstrap.servers]
    #[arg(long, value_name = "HOST:PORT")]
    to_bootstrap_server: Option<String>,
    /// Client properties (TLS, SASL) for the source.
    #[arg(long, value_name = "FILE")]
    to_command_config: Option<PathBuf>,
    /// Continue although retention or compaction will remove records.
    #[arg(long)]
    accept_removal: bool,
    /// Continue although groups can read records twice, or after newer ones. It does not apply to
    /// a compacted topic.
    #[arg(long)]
    accept_repeats: bool,
    /// Repeat an abandoned undo, and leave out open transactions and records that are unavailable.
    /// With --since and named topics, data whose deletion was accepted returns too. A compacted
    /// topic returns even if it was recreated with another partition count, or if its loss is older
    /// than its delete.retention.ms.
    #[arg(long)]
    force: bool,
    /// Give up an unfinished undo. What it has appended stays, and compaction resumes. With
    /// --force, a source that does not respond is left out.
    #[arg(long, conflicts_with_all = ["since", "accept_removal", "accept_repeats"])]
    abandon: bool,
    #[command(flatten)]
    confirm: Confirm,
}

impl Session<'_> {
    async fn abandon(&self, mut undos: Abandonment<'_>, confirm: &Confirm) -> Result<(), CliError> {
        let console = self.console;
        let mut plan = undos.report();
        if confirm.dry_run {
            Box::pin(undos.check_rights()).await?;
            plan.plan.command = console.command_without_dry_run();
        }
        let text = render::undo::abandonment(&plan, console.layout);
        let asks = confirm.dry_run || !plan.topics.is_empty();
        if asks && !console.ask("Give up the undo?", confirm, &plan, &text)? {
            return Ok(());
        }
        if confirm.yes && !plan.topics.is_empty() {
            eprint!("{text}");
        }
        undos
            .run(&Interrupts::listen_with_hangup()?.cancellation)
            .await?;
        let report = undos.report();
        console.report(&report, &render::undo::abandoned(&report, console.layout));
        Ok(())
    }

    pub(super) async fn undo(&self, arguments: &Undo) -> Result<(), CliError> {
        let mirror = &arguments.target.mirror;
        self.begin_change(mirror, arguments.confirm.dry_run);
        let options = UndoOptions {
            scope: (arguments.since).map_or(UndoScope::Reported, UndoScope::Since),
            bootstrap: arguments.to_bootstrap_server.clone(),
            security: properties::client_config(
                "--to-command-config",
                arguments.to_command_config.as_deref(),
            )?,
            allowed_addresses: Vec::new(),
            retry_limit: self.step_limit(),
            accept_removal: arguments.accept_removal,
            accept_repeats: arguments.accept_repeats,
            force: arguments.force,
        };
        let topics = arguments.target.topics()?;
        if arguments.abandon {
            let plan = undo::plan_abandonment(&self.admin, mirror, &topics, options);
            return self
                .abandon(Box::pin(plan).await?, &arguments.confirm)
                .await;
        }
        let undo = undo::plan(&self.admin, mirror, &topics, options).await?;
        Box::pin(self.approve_and_undo(arguments, undo)).await
    }

    async fn approve_and_undo(
        &self,
        arguments: &Undo,
        mut undo: undo::Undo<'_>,
    ) -> Result<(), CliError> {
        let console = self.console;
        let mut plan = undo.report();
        if arguments.confirm.dry_run {
            plan.plan.command = console.command_without_dry_run();
        }
        let layout = console.layout;
        let warnings = plan.warnings.lines(layout);
        self.warn_of_undo(&plan, &[]);
        let text = plan.plan_text(layout) + &render::undo::tables(&plan, layout);
        let asks = arguments.confirm.dry_run || !plan.topics.is_empty();
        if asks && !console.ask("Append these records?", &arguments.confirm, &plan, &text)? {
            return Ok(());
        }
        let has_changes = !plan.topics.is_empty() || !plan.plan.reconfigures.is_empty();
        if has_changes && (arguments.confirm.yes || !asks) {
            eprint!("{text}");
        }
        let outcome = undo
            .run(&Interrupts::listen_with_hangup()?.cancellation)
            .await;
        let report = undo.report();
        self.warn_of_undo(&report, &warnings);
        let mut text = report.result_text(layout);
        if report.verified {
            text += &render::undo::tables(&report, layout);
        }
        console.report(&report, &text);
        Ok(outcome?)
    }

    /// Prints the warnings that are not among those that are `known`.
    fn warn_of_undo(&self, report: &UndoReport, known: &[String]) {
        let mut warnings = report.warnings.lines(self.console.layout);
        warnings.retain(|warning| !known.contains(warning));

        for warning in &warnings {
            self.admin.events().warn(warning);
        }
    }
}
