//! Runs a planned change, waits for the new state, and reports what a failover has lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_mirror_model::consistent::ConsistentAction;
use tarn_mirror_model::findings::Finding;
use tarn_mirror_model::promotion::FenceState;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tokio::time::timeout;

use super::{ChangePlan, ChangeReport, NAMES_PER_REQUEST};
use crate::action::{Action, TopicChange};
use crate::applications::Stage;
use crate::client::Admin;
use crate::consistent::{ADOPTION_WAIT, ApplicationEffects, PLAIN_ADOPTION_WAIT};
use crate::error::AdminError;
use crate::loss::{Loss, report_wait};
use crate::topic_results::TopicResult;
use crate::topics::Topics;
use crate::verdict::{MirrorVerdict, NextSteps, fence_step};
use crate::wait::EarlierFailures;

/// How long a repeated failover waits for its next steps.
const VERDICT_LIMIT: Duration = Duration::from_secs(3);

/// How long a change may take.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// How long to wait for the new state; `None` does not wait.
    pub wait: Option<Duration>,
    /// How long a consistent failover is retried while the cluster is unavailable.
    pub retry: Duration,
}

/// What must be read before a change, because the change erases it.
pub struct BeforeChange {
    wait: Option<Duration>,
    /// `None` unless the loss of a failover is reported.
    findings: Option<BTreeSet<Finding>>,
    failures: Option<EarlierFailures>,
    may_reach_source: bool,
}

impl Admin {
    /// Changes the topics of the plan. See [`ChangeReport::outcome`] for further errors.
    pub async fn run(&self, plan: &ChangePlan, limits: Limits) -> Result<ChangeReport, AdminError> {
        self.revert_cutovers(plan).await?;
        let mut report = match plan.change.consistent {
            true => self.apply_consistent(plan, limits).await?,
            false => self.apply(plan, limits.wait).await,
        };
        report.cut_over.clone_from(&plan.expected.cut_over);
        report.error = report.error.or(plan.check_complete().err());
        Ok(report)
    }

    /// The logs of these topics are as their failover has left them, so they need no point.
    async fn revert_cutovers(&self, plan: &ChangePlan) -> Result<(), AdminError> {
        let plain = TopicChange {
            consistent: false,
            ..plan.change.clone()
        };
        let mut report = ChangeReport::default();
        for names in plan.expected.cut_over.chunks(NAMES_PER_REQUEST) {
            self.change_exactly(&plain, names, &mut report).await?;
        }
        report.outcome(plain.action)
    }

    /// Call it before a change, and [`Admin::settle`] after it.
    pub async fn before_change(
        &self,
        change: &TopicChange,
        wait: Option<Duration>,
        reports_loss: bool,
    ) -> BeforeChange {
        let mut before = BeforeChange {
            wait,
            findings: None,
            failures: None,
            may_reach_source: false,
        };
        if reports_loss && change.action == Action::Failover {
            before.findings = Some(self.findings_before_failover(change).await);
        }
        if wait.is_some() && !change.consistent {
            before.failures = self.earlier_failures(change).await;
        }
        before
    }

    /// Waits for the topics of the report, and adds what a failover has lost.
    pub async fn settle(
        &self,
        change: &TopicChange,
        before: BeforeChange,
        report: &mut ChangeReport,
    ) {
        let topics = [report.topics.as_slice(), &report.unchanged].concat();
        self.settle_topics(change, before, topics, report).await;
    }

    /// Applies `change` to `names` only, and adds a result for each to `report`.
    async fn change_exactly(
        &self,
        change: &TopicChange,
        names: &[String],
        report: &mut ChangeReport,
    ) -> Result<(), AdminError> {
        let exact = |names| TopicChange {
            topics: Topics::Names(names),
            exclude: Vec::new(),
            ..change.clone()
        };
        let results = self.change_topics(&exact(names.to_vec())).await?;
        let mut errors = BTreeMap::from_iter(results.into_iter().map(|it| (it.topic, it.error)));
        // A broker rejects the topics of an add that it had no time to compare with the source.
        // So the rejected ones are sent again for as long as they become fewer.
        let mut sent = match change.action {
            Action::Add => errors.len(),
            _ => 0,
        };
        loop {
            let rejected = errors.iter().filter(|(_, error)| error.is_some());
            let rejected = Vec::from_iter(rejected.map(|(topic, _)| topic.clone()));
            if !(1..sent).contains(&rejected.len()) {
                break;
            }
            sent = rejected.len();
            let results = self
                .change_topics(&exact(rejected))
                .await
                .unwrap_or_default();
            errors.extend(results.into_iter().map(|it| (it.topic, it.error)));
        }
        for topic in names.iter().cloned() {
            let omitted = || Some("it has changed since the plan was made".into());
            let error = errors.remove(&topic).unwrap_or_else(omitted);
            report.add(TopicResult { topic, error });
        }
        Ok(())
    }

    /// Any change but a consistent failover.
    pub async fn apply(&self, plan: &ChangePlan, wait: Option<Duration>) -> ChangeReport {
        let (change, expected) = (&plan.change, &plan.expected);
        let mut report = ChangeReport {
            unchanged: expected.unchanged.clone(),
            failed: expected.failed.clone(),
            ..ChangeReport::default()
        };
        let before = self.before_change(change, wait, true).await;
        for names in expected.topics.chunks(NAMES_PER_REQUEST) {
            report.error = self.change_exactly(change, names, &mut report).await.err();
            if report.error.is_some() {
                return report;
            }
        }
        self.finish(plan, before, report).await
    }

    /// Fails the topics over at a consistent point, all or none.
    async fn apply_consistent(
        &self,
        plan: &ChangePlan,
        limits: Limits,
    ) -> Result<ChangeReport, AdminError> {
        let (change, expected) = (&plan.change, &plan.expected);
        let before = self.before_change(change, limits.wait, true).await;
        let target = (change.mirror.as_str(), plan.consistent_topics());
        let action = ConsistentAction::FailOver;
        let failover = self.consistent(target, action, Some(change), limits.retry);
        let point = failover.await.map_err(|error| plan.with_ways_on(error))?;
        let mut report = ChangeReport {
            unchanged: expected.unchanged.clone(),
            error: plan.check_point(&point).err(),
            consistency: Some(point),
            ..ChangeReport::default()
        };
        if report.error.is_some() {
            return Ok(report);
        }
        report.topics.clone_from(&expected.topics);
        Ok(self.finish(plan, before, report).await)
    }

    async fn finish(
        &self,
        plan: &ChangePlan,
        mut before: BeforeChange,
        mut report: ChangeReport,
    ) -> ChangeReport {
        let ChangePlan { change, absent, .. } = plan;
        let verdict = plan.expected.verdict.as_ref();
        before.may_reach_source = verdict.is_some_and(MirrorVerdict::may_reach_source);
        // A topic that has failed over stays a member, so no pattern adds it again.
        if change.action == Action::Failover && change.store_patterns && !report.topics.is_empty() {
            let (mirror, topics) = (&change.mirror, &change.topics);
            self.remove_stored_patterns(mirror, topics, false).await;
        }
        let mut topics = [report.topics.as_slice(), &report.unchanged].concat();
        topics.retain(|topic| !absent.contains(topic));
        let to_fence = if change.fence {
            topics.clone()
        } else {
            Vec::new()
        };
        let lacks_source = verdict.is_some_and(|verdict| verdict.situation.lacks_source());
        let waits = before.wait.is_some() && !lacks_source;
        let fence = self.request_fences(&change.mirror, &to_fence, waits);
        let settle = self.settle_topics(change, before, topics, &mut report);
        let (fences, ()) = tokio::join!(biased; fence, settle);
        match fences {
            Ok(fences) => report.fences = fences,
            Err(error) => report.error = report.error.take().or(Some(error)),
        }
        // The steps were listed while the fences were being set.
        let states = Vec::from_iter(report.fences.iter().map(|fence| fence.state));
        if states.iter().any(|state| *state != FenceState::Impossible)
            && let Some(first_step) = report.next_steps.first_mut()
        {
            *first_step = fence_step(&states);
        }
        report
    }

    async fn settle_topics(
        &self,
        change: &TopicChange,
        before: BeforeChange,
        mut topics: Vec<String>,
        report: &mut ChangeReport,
    ) {
        let (mirror, has_waited) = (change.mirror.as_str(), before.wait.is_some());
        if topics.is_empty() {
            return;
        }
        if let Some(limit) = before.wait {
            let waited = self.wait(change, &topics, limit, before.failures.as_ref());
            report.error = waited.await.err();
        }
        if change.action == Action::Add {
            self.warn_of_unknown_retention(mirror, &change.topics).await;
        }
        let Some(findings) = before.findings else {
            return;
        };
        // Earlier failovers are reported again only if there is no new one.
        if !report.topics.is_empty() {
            topics.retain(|topic| report.topics.binary_search(topic).is_ok());
        }
        let loss = self.loss_after_failover(change, &topics, findings, has_waited);
        let plain = if change.consistent { &[] } else { &topics[..] };
        let torn = self.torn_transactions(mirror, plain, report_wait(has_waited));
        let (mut loss, torn) = tokio::join!(loss, torn);
        if has_waited && before.may_reach_source {
            self.recheck_loss(mirror, &topics, &mut loss).await;
        }
        report.consistency = report.consistency.take().or(torn);
        report.set_loss(loss, change, Stage::Result);
        let effects = report.consistency.as_ref();
        let effects = effects.and_then(|it| it.applications.as_ref());
        if has_waited && effects.is_some_and(ApplicationEffects::adopts_any) {
            let limit = if change.consistent {
                ADOPTION_WAIT
            } else {
                PLAIN_ADOPTION_WAIT
            };
            self.await_adoption(mirror, limit).await;
        }
        if report.error.is_none() {
            report.next_steps = self.next_steps(mirror, report, has_waited).await;
        }
    }

    async fn next_steps(
        &self,
        mirror: &str,
        report: &ChangeReport,
        has_waited: bool,
    ) -> Vec<String> {
        // The script reports a topic as changed even if it had failed over before.
        let has_failback = self.has_failback(mirror, &report.topics);
        let (clients, has_failback) = tokio::join!(
            biased;
            self.client_access(mirror, has_waited),
            timeout(report_wait(has_waited), has_failback),
        );
        if report.topics.is_empty() || has_failback == Ok(true) {
            return match timeout(VERDICT_LIMIT, self.verdict(mirror)).await {
                Ok(Ok(verdict)) => verdict.next_steps,
                _ => vec![format!(
                    "See {}",
                    Command::mirror(Subcommand::Status, mirror)
                )],
            };
        }
        let steps = NextSteps {
            mirror,
            clients: &clients,
            loss: report.loss.as_ref(),
            is_salvaged: false,
            consumer_outlook: Loss::consumer_outlook(report.loss.as_ref()),
        };
        steps.list(&[])
    }
}
