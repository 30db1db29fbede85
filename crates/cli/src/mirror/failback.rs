//! `tarn mirror failback`.

use std::path::PathBuf;
use std::time::Duration;

use tarn_admin::failback::FailbackOptions;

use super::arguments::{Confirm, Target};
use super::session::Session;
use crate::error::CliError;
use crate::terminal::Interrupts;
use crate::values::DURATION;
use crate::{properties, render};

/// Return failed-over topics to Apache Kafka.
///
/// Copies the committed records written since the failover exactly once, verifies them, follows
/// until Tarn's producers and consumers stop, and translates group offsets. After an interruption,
/// run it again. --timeout is how long a failing request is retried.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror failback prod --all --dry-run
  tarn mirror failback prod orders payments --to-command-config kafka.properties
  tarn mirror failback prod --all --resume-mirroring --yes")]
#[command(override_usage = "tarn mirror failback [OPTIONS] <MIRROR> <TOPIC...|--all>")]
pub(super) struct Failback {
    #[command(flatten)]
    target: Target,
    /// The Kafka cluster [default: the mirror's bootstrap.servers]
    #[arg(long, value_name = "HOST:PORT")]
    to_bootstrap_server: Option<String>,
    /// Client properties (TLS, SASL) for Kafka.
    #[arg(long, value_name = "FILE")]
    to_command_config: Option<PathBuf>,
    /// How long Kafka must receive no writes before the copy, and Tarn at its end [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = DURATION.parser())]
    quiet_period: Option<Duration>,
    /// Stop with exit code 2 if the copy has not ended by then [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = DURATION.parser())]
    deadline: Option<Duration>,
    /// Mirror the topics again once the copy is verified, which truncates them on Tarn.
    #[arg(long)]
    resume_mirroring: bool,
    #[command(flatten)]
    confirm: Confirm,
}

impl Session<'_> {
    pub(super) async fn failback(&self, it: &Failback) -> Result<(), CliError> {
        let (mirror, layout) = (&it.target.mirror, self.console.layout);
        self.begin_change(mirror, it.confirm.dry_run);
        let options = FailbackOptions {
            bootstrap: it.to_bootstrap_server.clone(),
            security: properties::client_config(
                "--to-command-config",
                it.to_command_config.as_deref(),
            )?,
            quiet_period: (it.quiet_period).unwrap_or(FailbackOptions::default().quiet_period),
            deadline: it.deadline,
            retry_limit: self.step_limit(),
            resume_mirroring: it.resume_mirroring,
        };
        let topics = it.target.topics()?;
        let mut failback = self.admin.plan_failback(mirror, &topics, options).await?;
        let plan = failback.report().await;
        let text = render::failback::plan(&plan, it.resume_mirroring, layout);
        let asks = it.confirm.dry_run || !plan.topics.is_empty();
        if asks && !self.console.approve(&it.confirm, &plan, &text)? {
            return Ok(());
        }
        let outcome = failback
            .run(&Interrupts::listen_with_hangup()?.cancellation)
            .await;
        let report = failback.report().await;
        let text = render::failback::result(&report, mirror, outcome.is_ok(), layout);
        self.console.report(&report, &text);
        Ok(outcome?)
    }
}
