//! What a planned change would cost, for a dry run or a confirmation.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_mirror_model::promotion::{FenceState, PromoteAction};
use tarn_mirror_model::words::subject;

use super::{ChangePlan, ChangeReport, FAILOVER_DESCRIBE_LIMIT};
use crate::action::{Action, TopicChange};
use crate::applications::Stage;
use crate::client::Admin;
use crate::error::AdminError;
use crate::loss::{Loss, report_wait};
use crate::verdict::FailoverCost;

impl ChangePlan {
    /// Whether the previewed change cannot be undone, or ends the writes to a topic.
    pub fn is_irreversible(&self) -> bool {
        // The preview has a row for each partition that the destination already has.
        let truncation = self.expected.truncation.as_ref();
        self.change.action == Action::Failover
            || truncation.is_some_and(|preview| !preview.partitions.is_empty())
    }
}

impl Admin {
    /// Adds the cost of the change to `plan.expected`, and fails if the change would be rejected.
    /// An unavailable coordinator is retried for `limit`.
    pub async fn preview(&self, plan: &mut ChangePlan, limit: Duration) -> Result<(), AdminError> {
        if plan.change.fence {
            let topics = plan.topics_to_fence();
            let action = PromoteAction::PreviewLateFence;
            plan.expected.fences = self
                .late_fences(&plan.change.mirror, &topics, action)
                .await?;
            let mut fences = plan.expected.fences.iter();
            plan.expected.adds_fence &= fences.any(|it| it.state != FenceState::Impossible);
        }
        match plan.change.action {
            Action::Add => self.preview_add(plan).await,
            Action::Failover if plan.change.consistent => self.preview_point(plan, limit).await,
            Action::Failover => {
                self.preview_plain(&plan.change, &mut plan.expected).await;
                Ok(())
            }
            Action::Pause | Action::Resume | Action::Recover => Ok(()),
        }
    }

    /// The preview of a plain failover of `topics`, for a caller that has no plan.
    pub async fn preview_failover(&self, change: &TopicChange, topics: &[String]) -> ChangeReport {
        let mut report = ChangeReport::of_topics(topics.to_vec());
        self.preview_plain(change, &mut report).await;
        report
    }

    /// Whether a failover still has the warnings of its preview, and an add would still truncate
    /// only what its preview has shown.
    pub async fn is_preview_current(&self, plan: &ChangePlan) -> Result<bool, AdminError> {
        if plan.change.action == Action::Failover {
            return Ok(self.has_same_warnings(plan).await);
        }
        let Some(previewed) = &plan.expected.truncation else {
            return Ok(true);
        };
        let (mirror, topics) = (&plan.change.mirror, &plan.expected.topics);
        let now = self.preview_truncation(mirror, topics).await?;
        now.outcome()?;
        Ok(now.records() == 0 || now == *previewed)
    }

    /// It does not wait for the source, and a broker that hangs does not stop the failover.
    async fn has_same_warnings(&self, plan: &ChangePlan) -> bool {
        let (mirror, expected) = (plan.change.mirror.as_str(), &plan.expected);
        let describe = tokio::time::timeout(FAILOVER_DESCRIBE_LIMIT, self.describe(Some(mirror)));
        let Ok(Ok(description)) = describe.await else {
            return true;
        };
        // Each warning says that the source is or may be up. Those words can alternate while a
        // mirror starts to copy, and the risk stays the same.
        let is_same =
            |verdict| expected.warnings_of(Some(&verdict)).len() == expected.warnings.len();
        // The preview had the complete verdict, which takes longer.
        is_same(self.quick_verdict(mirror, &description))
            || is_same(self.verdict_of(mirror, &description, None).await)
    }

    async fn preview_plain(&self, change: &TopicChange, report: &mut ChangeReport) {
        let torn = self.torn_transactions(&change.mirror, &report.topics, report_wait(true));
        let (loss, torn) = tokio::join!(self.preview_harm(change, &report.topics), torn);
        report.consistency = torn;
        report.set_loss(loss, change, Stage::Preview);
        self.revise_verdict(change, report).await;
    }

    /// Gives the verdict the loss of this preview, and what its probe of the source has found.
    async fn revise_verdict(&self, change: &TopicChange, report: &mut ChangeReport) {
        let mirror = change.mirror.as_str();
        let describe = tokio::time::timeout(FAILOVER_DESCRIBE_LIMIT, self.describe(Some(mirror)));
        let Ok(Ok(description)) = describe.await else {
            // The plan's verdict has not considered transactions.
            report
                .verdict
                .take_if(|verdict| verdict.diagnosis.advises_failover());
            return;
        };
        let cost = FailoverCost {
            topics: report.topics.clone(),
            is_consistent: change.consistent,
            lost_offsets: report.loss.as_ref().and_then(Loss::lost),
        };
        let verdict = self.preview_verdict(mirror, &description, cost).await;
        report.set_verdict(Some(verdict));
    }

    async fn preview_point(
        &self,
        plan: &mut ChangePlan,
        limit: Duration,
    ) -> Result<(), AdminError> {
        let (mut loss, point) = tokio::join!(
            self.preview_harm(&plan.change, &plan.expected.topics),
            self.preview_consistent(&plan.change.mirror, plan.consistent_topics(), limit)
        );
        if point.is_err() {
            // The verdict says which part of this cluster is down.
            self.revise_verdict(&plan.change, &mut plan.expected).await;
        }
        let point = point.map_err(|error| plan.with_ways_on(error))?;
        let known = plan.check_known(&point);
        let point = plan.expected.consistency.insert(point);
        known?;
        loss.truncate_to(point);
        plan.expected.set_loss(loss, &plan.change, Stage::Preview);
        self.revise_verdict(&plan.change, &mut plan.expected).await;
        Ok(())
    }

    async fn preview_add(&self, plan: &mut ChangePlan) -> Result<(), AdminError> {
        let (mirror, expected) = (&plan.change.mirror, &mut plan.expected);
        let truncation = self.preview_truncation(mirror, &expected.topics).await?;
        let truncation = expected.truncation.insert(truncation);
        let existing = BTreeSet::from_iter(truncation.partitions.iter().map(|row| &row.topic));
        if let Some(topic) = existing.first() {
            let topics = subject(existing.len(), "topic", ["already exists", "already exist"]);
            expected.warnings.push(format!(
                "{topics} on this cluster, such as {topic}. A topic that is added rejects writes. \
                 The groups that the mirror syncs are reset to the source's offsets."
            ));
        }
        truncation.outcome()
    }
}
