//! `tarn mirror add`, `pause`, `resume`, `failover`, `promote` and `unfence`.

use serde_json::json;
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::{
    Action, AdminError, ChangePlan, ChangeReport, ErrorKind, FailoverOverrides, Limits, Loss,
    PromoteOptions, PromotePlan, Situation, TopicChange, finding_lines,
};
use tarn_mirror_model::words::count;

use super::arguments::{Add, Failover, Promote, Reversible, Target, Unfence};
use super::session::{Session, within};
use crate::error::CliError;
use crate::render::{self, Layout};
use crate::terminal::Interrupts;

/// Covers the requests around a change, such as those for the loss report.
const LOSS_REPORT_TIME: std::time::Duration = std::time::Duration::from_secs(5);

const PLAN_HAS_CHANGED: &str =
    "The warnings changed while you confirmed, so nothing has failed over. This is the new plan.";

fn change(target: &Target, action: Action) -> Result<TopicChange, CliError> {
    Ok(TopicChange::new(&target.mirror, action, target.topics()?))
}

/// The imperative, the past tense and the preposition before "mirror".
fn words(action: Action) -> [&'static str; 3] {
    match action {
        Action::Add => ["Add", "Added", "to"],
        Action::Failover => ["Fail over", "Failed over", "of"],
        Action::Pause => ["Pause", "Paused", "of"],
        Action::Resume | Action::Recover => ["Resume", "Resumed", "of"],
    }
}

impl Session<'_> {
    /// What a change does or did to its topics.
    fn summary(&self, plan: &ChangePlan, verb: &str, topics: &[String]) -> String {
        let (change, unchanged) = (&plan.change, &plan.expected.unchanged);
        let mut text = String::new();
        if !topics.is_empty() || unchanged.is_empty() {
            let place = format!("{} mirror {}", words(change.action)[2], change.mirror);
            text += &self.console.topics(verb, &place, topics);
        }
        if !unchanged.is_empty() {
            let place = format!("already {}", change.action.target_state());
            text += &self.console.topics("No change to", &place, unchanged);
        }
        text
    }

    fn plan_text(&self, plan: &ChangePlan) -> String {
        self.summary(plan, words(plan.change.action)[0], &plan.expected.topics)
    }

    async fn plan(&self, change: TopicChange, dry_run: bool) -> Result<ChangePlan, CliError> {
        self.begin_change(&change.mirror, dry_run);
        let change = TopicChange { dry_run, ..change };
        let plan = self.step(self.admin.plan(change)).await?;
        if let Err(error) = plan.check() {
            self.console
                .record(json!({"topics": [], "failed": plan.expected.failed}));
            return Err(unchanged(&error));
        }
        if plan.expected.topics.is_empty() {
            self.console.clear_effects();
        }
        Ok(plan)
    }

    async fn run(&self, plan: &ChangePlan, no_wait: bool) -> Result<(), CliError> {
        self.console.report_effects();
        let (change, retry) = (&plan.change, self.step_limit());
        let wait = (!no_wait).then_some(retry);
        // The wait and the retries have their own limits and better messages, so this one must not
        // end them.
        let limit = retry.saturating_mul(2).saturating_add(LOSS_REPORT_TIME);
        let run = self.admin.run(plan, Limits { wait, retry });
        let report = within((!change.consistent).then_some(limit), run).await?;
        if change.consistent
            && let Some(point) = &report.consistency
            && let Err(error) = plan.check_point(point)
        {
            self.console.record(&report);
            return Err(error.into());
        }
        self.console
            .report(&report, &self.result_text(plan, &report));
        Ok(report.outcome(change.action)?)
    }

    fn result_text(&self, plan: &ChangePlan, report: &ChangeReport) -> String {
        let change = &plan.change;
        match change.action {
            Action::Failover => render::failover::result(plan, report, self.console.layout),
            action => self.summary(plan, words(action)[1], &report.topics),
        }
    }

    pub(super) async fn pause_or_resume(
        &self,
        it: &Reversible,
        action: Action,
    ) -> Result<(), CliError> {
        let plan = self.plan(change(&it.target, action)?, it.dry_run).await?;
        if it.dry_run {
            self.console.dry_run(&plan.expected, &self.plan_text(&plan));
            return Ok(());
        }
        self.run(&plan, it.no_wait).await
    }

    /// Its previews take as long as there are partitions, so only an explicit `--timeout` limits
    /// them.
    pub(super) async fn add(&self, it: &Add) -> Result<(), CliError> {
        it.exclude
            .iter()
            .try_for_each(|it| tarn_admin::check_pattern(it))?;
        let change = TopicChange {
            exclude: it.exclude.clone(),
            replication_factor: it.replication_factor,
            ..change(&it.target, Action::Add)?
        };
        let mut plan = self.plan(change, it.confirm.dry_run).await?;
        let preview = self.admin.preview(&mut plan, self.step_limit());
        let previewed = within(self.timeout, preview).await;
        let Some(truncation) = &plan.expected.truncation else {
            return previewed;
        };
        self.console.record(json!({"truncation": truncation}));
        let effect = self
            .admin
            .truncation_effect(&it.target.mirror, truncation.records());
        self.console.add_effects(effect.await);
        let cost = match truncation.records() {
            0 => String::new(),
            records => format!(
                "Truncate {} that the source does not have.\nThey are saved first, unless \
                 mirror.cut.max.bytes is 0: see 'tarn mirror truncated'.\n\n{}",
                count(records, "record"),
                render::truncation_preview(truncation, self.console.layout)
            ),
        };
        if let Err(error) = truncation.outcome() {
            eprint!("{cost}");
            return Err(unchanged(&error));
        }
        let at_source = self.console.record_plan(plan.source_plan());
        if it.confirm.dry_run || !cost.is_empty() {
            let lead = render::failover::verdict(plan.expected.verdict.as_ref())
                + &Layout::Full.lines("Warning: ", &plan.expected.warnings);
            let text = lead + &self.plan_text(&plan) + &cost + &at_source;
            if !self.console.approve(&it.confirm, &plan.expected, &text)? {
                return Ok(());
            }
            if it.confirm.yes {
                eprint!("{cost}{at_source}");
            } else if !within(self.timeout, self.admin.is_preview_current(&plan)).await? {
                let message = "The logs changed while you confirmed. Nothing was changed. Stop the \
                               producers and run the command again.";
                return Err(CliError::new(ErrorKind::NotConfirmed, message));
            }
        } else {
            eprint!("{at_source}");
        }
        self.run(&plan, it.no_wait).await
    }

    pub(super) async fn failover(&self, it: &Failover) -> Result<(), CliError> {
        let (mirror, topics) = (&it.target.mirror, it.target.topics()?);
        let overrides = FailoverOverrides {
            consistent: it.consistent,
            offset_gap: it.offset_gap,
            fence: it.fence,
        };
        self.begin_change(mirror, it.confirm.dry_run);
        let change = self.admin.failover_change(mirror, topics, overrides);
        let change = self.step(change).await?;
        let mut plan = self.plan(change, it.confirm.dry_run).await?;
        let is_consistent = plan.change.consistent;
        let at_source = self.console.record_plan(plan.source_plan());
        // With --yes the preview would only add the wait for a dead source to the RTO.
        let changes_nothing = plan.expected.topics.is_empty()
            && plan.expected.cut_over.is_empty()
            && !plan.change.fence;
        if !it.confirm.dry_run && (it.confirm.yes || changes_nothing) {
            for warning in &plan.expected.warnings {
                self.admin.events().warn(warning);
            }
            eprint!("{at_source}");
            return self.run(&plan, it.no_wait).await;
        }
        let previewed = self.admin.preview(&mut plan, self.step_limit()).await;
        let expected = &plan.expected;
        if is_consistent && expected.consistency.is_some() {
            self.console
                .record(json!({"consistency": expected.consistency}));
        }
        if previewed.is_err() && expected.consistency.is_none() {
            self.console.record(json!({"verdict": expected.verdict}));
            eprint!("{}", render::failover::verdict(expected.verdict.as_ref()));
        }
        previewed?;
        let text = render::failover::preview(&plan, self.console.layout);
        if self.console.approve(&it.confirm, expected, &text)? {
            if !self.admin.is_preview_current(&plan).await? {
                eprintln!("{PLAN_HAS_CHANGED}");
                return Box::pin(self.failover(it)).await;
            }
            plan.approve();
            return self.run(&plan, it.no_wait).await;
        }
        expected.outcome(Action::Failover)?;
        if is_consistent && let Some(point) = &expected.consistency {
            plan.check_point(point)?;
        }
        plan.check_complete()?;
        if !is_consistent && expected.loss.as_ref().is_some_and(|loss| loss.is_partial) {
            let message = "The loss report is incomplete: a partition leader did not respond";
            return Err(CliError::new(ErrorKind::Incomplete, message));
        }
        Ok(())
    }

    pub(super) async fn promote(&self, it: &Promote) -> Result<(), CliError> {
        let (console, default) = (self.console, PromoteOptions::default());
        let (mirror, topics) = (&it.target.mirror, it.target.topics()?);

        self.begin_change(mirror, it.confirm.dry_run);
        let options = PromoteOptions {
            deadline: self.timeout.unwrap_or(default.deadline),
            awaits_source: self.timeout.is_some(),
            quiet_period: it.quiet_period.unwrap_or(default.quiet_period),
            lease: it.lease.unwrap_or(default.lease),
            fence: !it.no_fence,
            abort_transactions: it.abort_transactions,
            force: it.force,
        };
        let mut plan = self
            .step(self.admin.plan_promote(mirror, &topics, options))
            .await?;
        plan.layout = console.layout;
        console.record(json!({"failingItems": plan.failing}));
        plan.check()?;
        if plan.is_committed && it.confirm.dry_run {
            let verdict = render::failover::verdict(plan.verdict.as_ref());
            let text = console.topics("Verify", "that have already failed over", &plan.topics);
            let fields = json!({"topics": plan.topics, "verdict": plan.verdict});
            console.dry_run(fields, &(verdict + &text));
            return Ok(());
        }
        let at_source = console.record_plan(plan.source_plan());
        if it.confirm.dry_run || !(it.confirm.yes || plan.is_committed) {
            let loss = self.admin.preview_promote(&plan).await;
            let preview = promote_preview(it, &mut plan, &loss);
            let fields = json!({"topics": plan.topics, "loss": loss, "verdict": plan.verdict});
            if !console.approve(&it.confirm, fields, &(preview + &at_source))? {
                return Ok(self.admin.validate_promote(&plan, &loss).await?);
            }
        } else {
            eprint!("{at_source}");
        }
        console.report_effects();
        console.record(json!({"topics": plan.topics}));
        self.admin
            .promote(&plan, &Interrupts::listen()?.cancellation)
            .await?;
        let topics = count(plan.topics.len(), "topic");
        let names = console.layout.names(&plan.topics);
        let promoted = format!("Promoted {topics} of mirror {mirror}: {names}\n");
        let step = self.admin.client_access(mirror, true).await.after_promote();
        console.report(json!({"nextSteps": [step]}), &format!("{promoted}{step}\n"));
        Ok(())
    }

    pub(super) async fn unfence(&self, it: &Unfence) -> Result<(), CliError> {
        let (console, mirror, topics) = (self.console, &it.target.mirror, it.target.topics()?);
        self.begin_change(mirror, it.dry_run);
        let plan = self.step(self.admin.plan_unfence(mirror, &topics)).await?;
        let mut fenced = plan.fenced;
        if fenced.is_empty() {
            console.clear_effects();
        }
        let at_source = console.record_plan(ClusterPlan::unfence(&fenced));
        if it.dry_run {
            let text = console.topics("Unfence", "at the source", &fenced) + &at_source;
            console.dry_run(json!({"topics": fenced}), &text);
            return Ok(());
        }
        eprint!("{at_source}");
        console.report_effects();
        // --all also lifts a fence that no broker lists yet.
        let topics = if it.target.all { topics } else { plan.released };
        let still_denied = self.step(self.admin.unfence(mirror, &topics)).await?;
        // The plan takes a denial for the mirror's own until a refresh has read the source's ACLs.
        fenced.retain(|topic| !still_denied.contains(topic));
        let mut text = console.topics("Unfenced", "at the source", &fenced);
        if !still_denied.is_empty() {
            text += &console.topics("Writes are still denied to", "at the source", &still_denied);
        }
        let fields = json!({"topics": fenced, "stillDenied": still_denied});
        console.report(fields, &text);
        Ok(())
    }
}

fn producers_sentence(it: &Promote) -> &'static str {
    match it.no_fence {
        true => "Stop the producers at the source yourself",
        false => "Producers are fenced only if the source has ACLs and the mirror may alter them",
    }
}

/// The preview of a promote. The plan remembers its warnings, so that the run omits them.
fn promote_preview(it: &Promote, plan: &mut PromotePlan, loss: &Loss) -> String {
    let mut lines = Vec::new();
    let mut lacks_source = false;
    if let Some(verdict) = &plan.verdict {
        lacks_source = verdict.situation.lacks_source();
        lines.push(verdict.state.clone());
        if verdict.situation != Situation::Healthy {
            lines.extend(verdict.advice_lines());
        }
    }
    lines.push(format!(
        "Promote {} of mirror {}: {}",
        count(plan.topics.len(), "topic"),
        it.target.mirror,
        plan.layout.names(&plan.topics)
    ));
    if lacks_source {
        lines.push("A promote needs the source, and changes nothing without it.".into());
    } else {
        let lag = plan
            .lag
            .map_or("unknown".into(), |lag| count(lag, "record"));
        lines.push(format!("{}.", producers_sentence(it)));
        lines.push(format!(
            "The topics fail over when the lag (now {lag}) is 0."
        ));
    }
    let mut warnings = plan.warnings();
    warnings.extend(loss.notes.iter().cloned());
    warnings.extend(finding_lines(&loss.findings, plan.layout));
    let text = Layout::Full.lines("", lines) + &Layout::Full.lines("Warning: ", &warnings);
    plan.shown_warnings = warnings;
    text
}

fn unchanged(error: &AdminError) -> CliError {
    CliError::new(
        ErrorKind::Rejected,
        format!("Nothing was changed.\n{error}"),
    )
}
