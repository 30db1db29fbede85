//! Topic changes in two steps: a plan that names the topics and changes nothing, and its execution,
//! which changes those topics and no others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::consistent::ConsistentAction;
use tarn_mirror_model::findings::Finding;
use tarn_mirror_model::state::MirrorState;

use crate::action::{Action, TopicChange};
use crate::client::Admin;
use crate::consistent::Consistency;
use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::loss::{Loss, report_wait};
use crate::patterns;
use crate::topic_results::TopicResult;
use crate::topics::Topics;
use crate::wait::EarlierFailures;

/// How long a failover waits to learn which topics have failed over already.
const FAILOVER_DESCRIBE_LIMIT: Duration = Duration::from_secs(2);
/// Names in one request, which keeps it within a broker's limits on pattern lists.
pub(crate) const NAMES_PER_REQUEST: usize = 1_000;

/// A topic that cannot be changed.
#[derive(Debug, Clone, Serialize)]
pub struct TopicFailure {
    /// The topic.
    pub topic: String,
    /// The reason.
    pub error: String,
}

/// The topics of a change by outcome, each list sorted.
#[derive(Debug, Default, Serialize)]
pub struct ChangeReport {
    /// Topics that are changed, or would be.
    pub topics: Vec<String>,
    /// Topics that already have the requested state.
    pub unchanged: Vec<String>,
    /// Topics that are rejected.
    pub failed: Vec<TopicFailure>,
    /// What a failover has lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// What a failover does to transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// Why the change stopped, or the new state was not reached.
    #[serde(skip)]
    error: Option<AdminError>,
}

impl ChangeReport {
    fn add(&mut self, TopicResult { topic, error }: TopicResult) {
        match error {
            None => self.topics.push(topic),
            Some(error) => self.failed.push(TopicFailure { topic, error }),
        }
    }

    /// Fails unless every topic was accepted and has reached its state.
    pub fn outcome(&self, action: Action) -> Result<(), AdminError> {
        let line = |it: &TopicFailure| format!("Cannot {action} topic {}: {}", it.topic, it.error);
        let mut lines = Vec::from_iter(self.failed.iter().map(line));
        match &self.error {
            Some(error) if lines.is_empty() => return Err(error.clone()),
            error => lines.extend(error.iter().map(AdminError::to_string)),
        }
        AdminError::unless_empty(lines)
    }
}

/// A change whose topics are resolved and validated.
#[derive(Debug)]
pub struct ChangePlan {
    /// The change as it was requested.
    pub change: TopicChange,
    /// The expected outcome.
    pub expected: ChangeReport,
    /// Topics of a failover that have no partitions to wait for.
    absent: BTreeSet<String>,
}

impl ChangePlan {
    /// The topics of a consistent failover. If all have failed over already, the command reports
    /// whether that was consistent.
    pub fn consistent_topics(&self) -> &[String] {
        match self.expected.topics.is_empty() {
            true => &self.expected.unchanged,
            false => &self.expected.topics,
        }
    }
}

/// The desired state of a topic, and whether one of its partitions is FAILED.
type Member = (MirrorState, bool);

fn members(rows: &[PartitionRow]) -> BTreeMap<&str, Member> {
    let topics = rows.chunk_by(|a, b| a.topic == b.topic).map(|rows| {
        let desired = rows[0].desired_state.unwrap_or(rows[0].state);
        (
            rows[0].topic.as_str(),
            (desired, rows.iter().any(PartitionRow::is_failed)),
        )
    });
    topics.collect()
}

/// What an action means for one topic.
#[derive(Debug, PartialEq, Eq)]
enum Effect {
    Change,
    AlreadyDone,
    /// An error if the topic was named; skipped otherwise.
    NotApplicable(&'static str),
}

fn effect(action: Action, member: Option<Member>) -> Effect {
    use MirrorState::{Paused, Stopped};
    match (action, member) {
        (Action::Add, Some((Paused, _))) => Effect::NotApplicable("it is paused; resume it"),
        (Action::Pause | Action::Resume | Action::Recover, Some((Stopped, _))) => {
            Effect::NotApplicable("it has failed over; add it to mirror it again")
        }
        (Action::Add | Action::Resume | Action::Recover, Some((_, true))) => Effect::Change,
        (_, Some((desired, _))) if desired == action.target_state() => Effect::AlreadyDone,
        _ => Effect::Change,
    }
}

impl Admin {
    /// Resolves and validates a change. An entry that matches no topic is an error.
    pub async fn plan(&self, change: TopicChange) -> Result<ChangePlan, AdminError> {
        let (action, describe) = (change.action, self.describe(Some(&change.mirror)));
        let rows = match action {
            // A broker that hangs must not delay a failover, which is harmless to repeat.
            Action::Failover => tokio::time::timeout(FAILOVER_DESCRIBE_LIMIT, describe)
                .await
                .ok()
                .and_then(|it| Some(it.ok()?.rows)),
            _ => Some(describe.await?.rows),
        };
        let members = members(rows.as_deref().unwrap_or_default());
        let mut candidates = self.candidates(&change).await?;
        let names = candidates
            .keys()
            .map(String::as_str)
            .chain(members.keys().copied());
        let chosen = match change.topics.choose(names, &self.events) {
            Err(AdminError::UnknownTopics(names)) if action == Action::Add => {
                Err(AdminError::NotAtSource(names))
            }
            chosen => chosen,
        }?;
        let excluded = patterns::select(chosen.iter().map(String::as_str), &change.exclude, &[]);
        let (mut expected, mut absent) = (ChangeReport::default(), BTreeSet::new());
        for topic in chosen
            .into_iter()
            .filter(|it| excluded.binary_search(it).is_err())
        {
            let member = members.get(topic.as_str()).copied();
            if action == Action::Failover && rows.is_some() && member.is_none() {
                absent.insert(topic.clone());
            }
            let error = match (effect(action, member), candidates.remove(&topic)) {
                (Effect::AlreadyDone, _) => {
                    expected.unchanged.push(topic);
                    continue;
                }
                (Effect::Change, Some(error)) => error,
                _ if !matches!(change.topics, Topics::Names(_)) => continue,
                (Effect::Change, None) => {
                    Some("it was not found, or access to it is denied".into())
                }
                (Effect::NotApplicable(reason), _) => Some(reason.into()),
            };
            expected.add(TopicResult { topic, error });
        }
        Ok(ChangePlan {
            change,
            expected,
            absent,
        })
    }

    /// The topics among which a change selects, each with the error of a dry run.
    async fn candidates(
        &self,
        change: &TopicChange,
    ) -> Result<BTreeMap<String, Option<String>>, AdminError> {
        let dry_run = TopicChange {
            topics: match change.action {
                Action::Add => change.topics.clone(),
                _ => Topics::All,
            },
            exclude: Vec::new(),
            dry_run: true,
            ..change.clone()
        };
        let results = self.change_topics(&dry_run).await?;
        Ok(results.into_iter().map(|it| (it.topic, it.error)).collect())
    }

    /// Applies `change` to `names` only, and adds a result for each to `report`.
    async fn change_exactly(
        &self,
        change: &TopicChange,
        names: &[String],
        report: &mut ChangeReport,
    ) -> Result<(), AdminError> {
        let exact = TopicChange {
            topics: Topics::Names(names.to_vec()),
            exclude: Vec::new(),
            ..change.clone()
        };
        let results = self.change_topics(&exact).await?;
        let mut errors = BTreeMap::from_iter(results.into_iter().map(|it| (it.topic, it.error)));
        for topic in names.iter().cloned() {
            let omitted = || Some("it has changed since the plan was made".into());
            let error = errors.remove(&topic).unwrap_or_else(omitted);
            report.add(TopicResult { topic, error });
        }
        Ok(())
    }

    /// Changes the topics of the plan, and waits up to `wait` for their new state. See
    /// [`ChangeReport::outcome`] for errors.
    pub async fn apply(&self, plan: &ChangePlan, wait: Option<Duration>) -> ChangeReport {
        let (change, expected) = (&plan.change, &plan.expected);
        let is_failover = change.action == Action::Failover;
        let mut report = ChangeReport {
            unchanged: expected.unchanged.clone(),
            failed: expected.failed.clone(),
            ..ChangeReport::default()
        };
        let findings = match is_failover {
            true => self.quick_findings(&change.mirror, &change.topics).await,
            false => BTreeSet::new(),
        };
        let earlier = match wait {
            Some(_) => self.earlier_failures(change).await,
            None => None,
        };
        for names in expected.topics.chunks(NAMES_PER_REQUEST) {
            report.error = self.change_exactly(change, names, &mut report).await.err();
            if report.error.is_some() {
                return report;
            }
        }
        self.settle(plan, report, (findings, earlier), wait).await
    }

    /// Fails the topics of the plan over at a consistent point, all or none, and waits as
    /// [`Admin::apply`] does. An unavailable cluster is retried for `limit`.
    pub async fn apply_consistent(
        &self,
        plan: &ChangePlan,
        wait: Option<Duration>,
        limit: Duration,
    ) -> Result<ChangeReport, AdminError> {
        let (change, expected) = (&plan.change, &plan.expected);
        let findings = self.quick_findings(&change.mirror, &change.topics).await;
        let target = (change.mirror.as_str(), plan.consistent_topics());
        let point = self
            .consistent(target, ConsistentAction::FailOver, limit)
            .await?;
        let mut report = ChangeReport {
            unchanged: expected.unchanged.clone(),
            error: point.outcome().err(),
            consistency: Some(point),
            ..ChangeReport::default()
        };
        if report.error.is_some() {
            return Ok(report);
        }
        report.topics.clone_from(&expected.topics);
        Ok(self.settle(plan, report, (findings, None), wait).await)
    }

    /// Waits for the topics of the report, and adds what a failover has lost.
    async fn settle(
        &self,
        ChangePlan { change, absent, .. }: &ChangePlan,
        mut report: ChangeReport,
        (findings, earlier): (BTreeSet<Finding>, Option<EarlierFailures>),
        wait: Option<Duration>,
    ) -> ChangeReport {
        let (mirror, topics) = (change.mirror.as_str(), &change.topics);
        let is_failover = change.action == Action::Failover;
        if is_failover && !report.topics.is_empty() {
            self.remove_stored_patterns(mirror, topics, false).await;
        }
        let mut settled = [report.topics.as_slice(), &report.unchanged].concat();
        settled.retain(|it| !absent.contains(it));
        if settled.is_empty() {
            return report;
        }
        if let Some(limit) = wait {
            report.error = self
                .wait(change, &settled, limit, earlier.as_ref())
                .await
                .err();
        }
        if is_failover && self.is_tarn() {
            // Earlier failovers are reported again only if there is no new one.
            if !report.topics.is_empty() {
                settled.retain(|it| report.topics.binary_search(it).is_ok());
            }
            let loss = self.loss_after_failover(change, &settled, findings, wait.is_some());
            let plain = if report.consistency.is_none() {
                &settled[..]
            } else {
                &[]
            };
            let torn = self.torn_transactions(mirror, plain, report_wait(wait.is_some()));
            let (loss, torn) = tokio::join!(loss, torn);
            (report.loss, report.consistency) = (Some(loss), report.consistency.or(torn));
        } else if change.action == Action::Add {
            self.warn_of_unknown_retention(mirror, topics).await;
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_change_does_nothing_but_retries_failed_partitions() {
        for action in [Action::Add, Action::Failover, Action::Pause, Action::Resume] {
            let done = Some((action.target_state(), false));
            assert_eq!(effect(action, done), Effect::AlreadyDone);
        }
        let failed = Some((MirrorState::Mirroring, true));
        assert_eq!(effect(Action::Resume, failed), Effect::Change);
        let stopped = Some((MirrorState::Stopped, false));
        assert_eq!(effect(Action::Add, stopped), Effect::Change);
        assert!(matches!(
            effect(Action::Resume, stopped),
            Effect::NotApplicable(_)
        ));
    }
}
