//! `tarn mirror failback`.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use tarn_copy_back::failback::{self, FailbackOptions, FailbackReport};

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

const COPY_OPTIONS: [&str; 13] = [
    "to_bootstrap_server",
    "to_command_config",
    "quiet_period",
    "deadline",
    "resume_mirroring",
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
/// Copies the committed records written since the failover exactly once, verifies them, follows
/// until Tarn's producers and consumers stop, and translates group offsets. After an interruption,
/// run it again; a new run stops an earlier one. Differences in compacted topics, new topics,
/// configs and ACLs are listed, and each kind is copied only with its option. --timeout is how long
/// a failing request is retried.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror failback prod --all --dry-run
  tarn mirror failback prod orders payments --to-command-config kafka.properties
  tarn mirror failback prod --all --copy-new-topics
  tarn mirror failback prod --all --resume-mirroring --yes")]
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
    /// How long Kafka must receive no writes before the copy, and Tarn at its end [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = DURATION.parser())]
    quiet_period: Option<Duration>,
    /// Stop with exit code 2 if the copy has not ended by then [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = DURATION.parser())]
    deadline: Option<Duration>,
    /// Mirror the topics again once the copy is verified, which truncates them on Tarn.
    #[arg(long)]
    resume_mirroring: bool,
    /// Replace Kafka's value of each key of a compacted topic that differs, with Tarn's value or a
    /// tombstone.
    #[arg(long)]
    reconcile_tables: bool,
    /// Also copy the selected topics that are in no mirror.
    #[arg(long)]
    copy_new_topics: bool,
    /// Set Tarn's topic configs on Kafka where they differ.
    #[arg(long)]
    copy_configs: bool,
    /// Create and delete the applications' ACLs on Kafka, so that they equal Tarn's.
    #[arg(long)]
    copy_acls: bool,
    /// Continue although Kafka's retention or compaction can remove copied records, unread records,
    /// or records and values that only Kafka has.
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
    /// Do not fail back: stop a running failback, and stop keeping tombstones for one. For a topic
    /// that was created after the failover, this ends its notice.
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
            resume_mirroring: it.resume_mirroring,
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
        Box::pin(self.approve_and_run(it, planned?)).await
    }

    async fn approve_and_run(
        &self,
        it: &Failback,
        mut failback: failback::Failback<'_>,
    ) -> Result<(), CliError> {
        let (mirror, layout) = (&it.target.mirror, self.console.layout);
        let mut plan = failback.report().await;
        if it.confirm.dry_run {
            failback.check_rights_on_tarn().await?;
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
            + &plan.plan_text(it.resume_mirroring, is_salvaged, layout)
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
        let outcome = failback
            .run(&Interrupts::listen_with_hangup()?.cancellation)
            .await;
        let report = failback.report().await;
        let text = report.result_text(&plan, outcome.is_ok(), layout)
            + &render::failback::tables(&report, outcome.is_ok(), layout);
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
            "Release these topics from their failback: {names}\nA running failback stops, and \
             their tombstones expire after delete.retention.ms.\n"
        );
        if self.console.approve(&arguments.confirm, &fields, &plan)? {
            self.admin.release_failback(mirror, &topics).await?;
            self.console
                .report(&fields, &format!("Released: {names}\n"));
        }
        Ok(())
    }
}
