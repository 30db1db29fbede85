//! `tarn mirror add`, `pause`, `resume`, `failover`, `promote` and `unfence`.

use serde_json::json;
use tarn_admin::{
    Action, AdminError, ChangePlan, ChangeReport, ErrorKind, Loss, PromoteOptions, TopicChange,
    Topics, TruncationPreview, finding_lines, report_wait,
};

use super::arguments::{Add, Failover, Promote, Reversible, Target, Unfence};
use super::session::{Session, within};
use crate::error::CliError;
use crate::render;
use crate::terminal::Interrupts;

/// Covers the requests around a change, such as those for the loss report.
const LOSS_REPORT_TIME: std::time::Duration = std::time::Duration::from_secs(5);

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

    /// Plans a change that is all or nothing: one rejected topic rejects it.
    async fn plan_all(&self, change: TopicChange, dry_run: bool) -> Result<ChangePlan, CliError> {
        self.begin_change(&change.mirror, dry_run);
        let plan = self.step(self.admin.plan(change)).await?;
        if let Err(error) = plan.expected.outcome(plan.change.action) {
            self.console
                .record(json!({"topics": [], "failed": plan.expected.failed}));
            return Err(unchanged(&error));
        }
        Ok(plan)
    }

    async fn apply(&self, plan: &ChangePlan, no_wait: bool) -> Result<(), CliError> {
        let wait = (!no_wait).then(|| self.step_limit());
        let apply = async { Ok(self.admin.apply(plan, wait).await) };
        // The wait has its own limit and a better message, so this one must not end it.
        let limit = self
            .step_limit()
            .saturating_mul(2)
            .saturating_add(LOSS_REPORT_TIME);
        self.report_change(plan, &within(Some(limit), apply).await?, String::new())
    }

    /// `details` follow the summary of the topics.
    fn report_change(
        &self,
        plan: &ChangePlan,
        report: &ChangeReport,
        details: String,
    ) -> Result<(), CliError> {
        let (action, torn) = (plan.change.action, report.consistency.as_ref());
        let mut text = self.summary(plan, words(action)[1], &report.topics) + &details;
        text += &render::torn_transactions(torn, self.console.layout);
        if let Some(loss) = &report.loss {
            text += &render::loss(loss, self.console.layout);
            if loss.is_partial {
                let mirror = &plan.change.mirror;
                text += &format!(
                    "For the final report: tarn mirror history {mirror} --kind failover\n"
                );
            }
        }
        self.console.report(report, &text);
        Ok(report.outcome(action)?)
    }

    pub(super) async fn pause_or_resume(
        &self,
        it: &Reversible,
        action: Action,
    ) -> Result<(), CliError> {
        let plan = self
            .plan_all(change(&it.target, action)?, it.dry_run)
            .await?;
        if it.dry_run {
            self.console.dry_run(&plan.expected, &self.plan_text(&plan));
            return Ok(());
        }
        self.apply(&plan, it.no_wait).await
    }

    pub(super) async fn add(&self, it: &Add) -> Result<(), CliError> {
        it.exclude
            .iter()
            .try_for_each(|it| tarn_admin::check_pattern(it))?;
        let change = TopicChange {
            exclude: it.exclude.clone(),
            replication_factor: it.replication_factor,
            ..change(&it.target, Action::Add)?
        };
        let plan = self.plan_all(change, it.confirm.dry_run).await?;
        let preview = self.preview_truncation(&plan).await?;
        self.console.record(json!({"truncation": preview}));
        let cost = match preview.records() {
            0 => String::new(),
            records => format!(
                "Truncate {records} record(s) that the source does not have.\nThey are saved \
                 first, unless mirror.cut.max.bytes is 0: see 'tarn mirror truncated'.\n\n{}",
                render::truncation_preview(&preview, self.console.layout)
            ),
        };
        if let Err(error) = preview.outcome() {
            eprint!("{cost}");
            return Err(unchanged(&error));
        }
        if it.confirm.dry_run || !cost.is_empty() {
            let text = self.plan_text(&plan) + &cost;
            if !self.console.approve(&it.confirm, &plan.expected, &text)? {
                return Ok(());
            }
            if it.confirm.yes {
                eprint!("{cost}");
            } else if self.preview_truncation(&plan).await? != preview {
                let message = "The logs changed while you confirmed. Nothing was changed. Stop the \
                               producers and run the command again.";
                return Err(CliError::new(ErrorKind::NotConfirmed, message));
            }
        }
        self.apply(&plan, it.no_wait).await
    }

    /// It takes as long as there are partitions, so only an explicit `--timeout` limits it.
    async fn preview_truncation(&self, plan: &ChangePlan) -> Result<TruncationPreview, CliError> {
        let (mirror, topics) = (&plan.change.mirror, &plan.expected.topics);
        within(self.timeout, self.admin.preview_truncation(mirror, topics)).await
    }

    /// A rejected topic does not hold up the others, and neither does an incomplete loss report.
    pub(super) async fn failover(&self, it: &Failover) -> Result<(), CliError> {
        if it.consistent {
            return self.consistent_failover(it).await;
        }
        self.begin_change(&it.target.mirror, it.confirm.dry_run);
        let mut plan = self
            .step(self.admin.plan(change(&it.target, Action::Failover)?))
            .await?;
        // With --yes the preview would only add the wait for a dead source to the RTO.
        if it.confirm.dry_run || !(it.confirm.yes || plan.expected.topics.is_empty()) {
            let (admin, topics) = (&self.admin, &plan.expected.topics);
            let torn = admin.torn_transactions(&it.target.mirror, topics, report_wait(true));
            let (loss, torn) = tokio::join!(admin.preview_loss(&plan.change, topics), torn);
            let text = self.plan_text(&plan)
                + &render::torn_transactions(torn.as_ref(), self.console.layout)
                + &render::loss(&loss, self.console.layout);
            let is_partial = loss.is_partial;
            (plan.expected.loss, plan.expected.consistency) = (Some(loss), torn);
            if !self.console.approve(&it.confirm, &plan.expected, &text)? {
                plan.expected.outcome(Action::Failover)?;
                let message = "The loss report is incomplete: a partition leader did not respond";
                return match is_partial {
                    true => Err(CliError::new(ErrorKind::Incomplete, message)),
                    false => Ok(()),
                };
            }
        }
        self.apply(&plan, it.no_wait).await
    }

    async fn consistent_failover(&self, it: &Failover) -> Result<(), CliError> {
        let change = change(&it.target, Action::Failover)?;
        let mut plan = self.plan_all(change, it.confirm.dry_run).await?;
        let (admin, layout, limit) = (&self.admin, self.console.layout, self.step_limit());
        if it.confirm.dry_run || !(it.confirm.yes || plan.expected.topics.is_empty()) {
            let (loss, point) = tokio::join!(
                admin.preview_loss(&plan.change, &plan.expected.topics),
                admin.preview_consistent(&it.target.mirror, plan.consistent_topics(), limit)
            );
            let point = point?;
            self.console.record(json!({"consistency": point}));
            point.outcome()?;
            let text = self.plan_text(&plan)
                + &render::consistent_point(&point, layout)
                + &render::loss(&loss, layout);
            (plan.expected.loss, plan.expected.consistency) = (Some(loss), Some(point));
            if !self.console.approve(&it.confirm, &plan.expected, &text)? {
                return Ok(());
            }
        }
        let report = admin.apply_consistent(&plan, (!it.no_wait).then_some(limit), limit);
        let report = report.await?;
        let point = report.consistency.as_ref();
        if let Some(unknown) = point.filter(|it| !it.available) {
            self.console.record(&report);
            unknown.outcome()?;
        }
        let point = point.filter(|_| !report.topics.is_empty());
        let details = point.map(|it| render::consistent_point(it, layout));
        self.report_change(&plan, &report, details.unwrap_or_default())
    }

    pub(super) async fn promote(&self, it: &Promote) -> Result<(), CliError> {
        let (console, default) = (self.console, PromoteOptions::default());
        let change = change(&it.target, Action::Failover)?;
        let (mirror, place) = (&change.mirror, format!("of mirror {}", change.mirror));
        self.begin_change(mirror, it.confirm.dry_run);
        let options = PromoteOptions {
            deadline: self.timeout.unwrap_or(default.deadline),
            quiet_period: it.quiet_period.unwrap_or(default.quiet_period),
            lease: it.lease.unwrap_or(default.lease),
            fence: !it.no_fence,
            force: it.force,
        };
        let plan = self
            .step(self.admin.plan_promote(mirror, &change.topics, options))
            .await?;
        if let Some(topic) = &plan.paused {
            let message = format!("Cannot promote topic {topic}: it is paused. Resume it first");
            return Err(CliError::new(ErrorKind::Rejected, message));
        }
        if plan.is_committed && it.confirm.dry_run {
            let text = console.topics("Verify", "that have already failed over", &plan.topics);
            console.dry_run(json!({"topics": plan.topics}), &text);
            return Ok(());
        }
        if it.confirm.dry_run || !(it.confirm.yes || plan.is_committed) {
            let topics = Vec::from_iter(plan.topics.iter().cloned());
            let loss = self.admin.preview_loss(&change, &topics).await;
            let text = console.topics("Promote", &place, &topics) + &self.promote_cost(it, &loss);
            if !console.approve(&it.confirm, json!({"topics": topics, "loss": loss}), &text)? {
                return Ok(());
            }
        }
        console.record(json!({"topics": plan.topics}));
        self.admin
            .promote(&plan, &Interrupts::listen()?.cancellation)
            .await?;
        console.report((), &console.topics("Promoted", &place, &plan.topics));
        Ok(())
    }

    fn promote_cost(&self, it: &Promote, loss: &Loss) -> String {
        let lag = loss.partitions().map(|it| it.lost).sum::<Option<i64>>();
        let lag = lag.map_or("unknown".into(), |it| format!("{it} records"));
        let producers = match it.no_fence {
            true => "Stop the producers at the source yourself",
            false => {
                "Producers are fenced only if the source has ACLs and the mirror may alter them"
            }
        };
        let warnings = loss
            .notes
            .iter()
            .cloned()
            .chain(finding_lines(&loss.findings));
        let warnings = self.console.layout.lines("Warning: ", warnings);
        format!(
            "{producers}.\nGroups, ACLs and configs are checked when the promote starts.\n\
             The topics fail over when the lag (now {lag}) is 0.\n{warnings}"
        )
    }

    pub(super) async fn unfence(&self, it: &Unfence) -> Result<(), CliError> {
        let (console, mirror, topics) = (self.console, &it.target.mirror, it.target.topics()?);
        self.begin_change(mirror, it.dry_run);
        let fenced = self.step(self.admin.fenced_topics(mirror, &topics)).await?;
        let fields = json!({"topics": fenced});
        if it.dry_run {
            console.dry_run(fields, &console.topics("Unfence", "at the source", &fenced));
            return Ok(());
        }
        // --all also lifts a fence that no broker lists yet.
        let topics = if it.target.all {
            topics
        } else {
            Topics::Names(fenced.clone())
        };
        self.step(self.admin.unfence(mirror, &topics)).await?;
        console.report(
            fields,
            &console.topics("Unfenced", "at the source", &fenced),
        );
        Ok(())
    }
}

fn unchanged(error: &AdminError) -> CliError {
    CliError::new(
        ErrorKind::Rejected,
        format!("Nothing was changed.\n{error}"),
    )
}
