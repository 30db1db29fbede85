//! What a planned change would cost, for a dry run or a confirmation.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_mirror_model::promotion::PromoteAction;
use tarn_mirror_model::words::subject;

use super::{ChangePlan, ChangeReport, FAILOVER_DESCRIBE_LIMIT};
use crate::action::{Action, TopicChange};
use crate::client::Admin;
use crate::error::AdminError;
use crate::loss::{Loss, report_wait};
use crate::verdict::Situation;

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
            let mut topics = [plan.expected.topics.as_slice(), &plan.expected.unchanged].concat();
            topics.retain(|topic| !plan.absent.contains(topic));
            let action = PromoteAction::PreviewLateFence;
            plan.expected.fences = self
                .late_fences(&plan.change.mirror, &topics, action)
                .await?;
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
        let verdict = tokio::time::timeout(FAILOVER_DESCRIBE_LIMIT, self.verdict(&change.mirror));
        report.add_verdict(verdict.await.ok().and_then(Result::ok));
        self.preview_plain(change, &mut report).await;
        report
    }

    /// Whether an add would still truncate only what its preview has shown.
    pub async fn is_preview_current(&self, plan: &ChangePlan) -> Result<bool, AdminError> {
        let Some(previewed) = &plan.expected.truncation else {
            return Ok(true);
        };
        let (mirror, topics) = (&plan.change.mirror, &plan.expected.topics);
        let now = self.preview_truncation(mirror, topics).await?;
        now.outcome()?;
        Ok(now.records() == 0 || now == *previewed)
    }

    async fn preview_plain(&self, change: &TopicChange, report: &mut ChangeReport) {
        let torn = self.torn_transactions(&change.mirror, &report.topics, report_wait(true));
        let (loss, torn) = tokio::join!(self.preview_loss(change, &report.topics), torn);
        report.consistency = torn;
        report.set_loss(loss, change);
        self.revise_verdict(&change.mirror, report).await;
    }

    /// The preview has probed the source, so it may have found what the verdict did not know.
    async fn revise_verdict(&self, mirror: &str, report: &mut ChangeReport) {
        let situation = report.verdict.as_ref().map(|verdict| verdict.situation);
        let lost = report.loss.as_ref().and_then(Loss::lost);
        if situation == Some(Situation::Healthy)
            && lost > Some(0)
            && let Ok(Ok(verdict)) =
                tokio::time::timeout(FAILOVER_DESCRIBE_LIMIT, self.verdict(mirror)).await
        {
            report.verdict = Some(verdict);
        }
    }

    async fn preview_point(
        &self,
        plan: &mut ChangePlan,
        limit: Duration,
    ) -> Result<(), AdminError> {
        let (mut loss, point) = tokio::join!(
            self.preview_loss(&plan.change, &plan.expected.topics),
            self.preview_consistent(&plan.change.mirror, plan.consistent_topics(), limit)
        );
        let point = plan.expected.consistency.insert(point?);
        point.outcome()?;
        loss.truncate_to(point);
        plan.expected.set_loss(loss, &plan.change);
        self.revise_verdict(&plan.change.mirror, &mut plan.expected)
            .await;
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
                "{topics} on this cluster, such as {topic}. A topic that is added rejects writes."
            ));
        }
        truncation.outcome()
    }
}
