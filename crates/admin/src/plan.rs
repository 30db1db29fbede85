//! The first step of a topic change: a plan that names the topics and changes nothing. `preview`
//! adds what it would cost, and `run` changes those topics and no others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::promotion::FenceState;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::words::count;

use crate::action::{Action, TopicChange};
use crate::applications::{self, Stage};
use crate::client::Admin;
use crate::cluster_plan::ClusterPlan;
use crate::consistent::Consistency;
use crate::describe::{Description, MirrorMemory, PartitionRow, topics_to_unfence};
use crate::error::AdminError;
use crate::late_fence::TopicFence;
use crate::loss::Loss;
use crate::patterns;
use crate::topic_results::TopicResult;
use crate::topics::Topics;
use crate::truncated::TruncationPreview;
use crate::verdict::MirrorVerdict;

mod failover_text;
mod point;
mod preview;
mod recreated;
mod run;

pub use self::run::{BeforeChange, Limits};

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
#[serde(rename_all = "camelCase")]
pub struct ChangeReport {
    /// The verdict on the mirror before a failover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<MirrorVerdict>,
    /// Why the change may be a mistake.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether a failover will fence a topic that has no fence yet.
    #[serde(skip)]
    pub adds_fence: bool,
    /// Topics that are changed, or would be.
    pub topics: Vec<String>,
    /// Topics that already have the requested state.
    pub unchanged: Vec<String>,
    /// Those of them that reject writes after the cutover of a failback, until this failover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cut_over: Vec<String>,
    /// Topics that are rejected.
    pub failed: Vec<TopicFailure>,
    /// What a failover has lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// What a failover does to transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// The fences that a failover has requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fences: Vec<TopicFence>,
    /// What an add would truncate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub truncation: Option<TruncationPreview>,
    /// What remains to be done after a failover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub next_steps: Vec<String>,
    /// Why the change stopped, or the new state was not reached.
    #[serde(skip)]
    error: Option<AdminError>,
}

impl ChangeReport {
    /// The report of a request that has changed these sorted `topics`.
    pub fn of_topics(topics: Vec<String>) -> ChangeReport {
        ChangeReport {
            topics,
            ..ChangeReport::default()
        }
    }

    fn add(&mut self, TopicResult { topic, error }: TopicResult) {
        match error {
            None => self.topics.push(topic),
            Some(error) => self.failed.push(TopicFailure { topic, error }),
        }
    }

    fn note_cutovers(&mut self, memory: &MirrorMemory) {
        self.cut_over.clone_from(&self.unchanged);
        self.cut_over.retain(|topic| memory.is_cut_over(topic));
    }

    /// Call it once the report has its consistency.
    fn set_loss(&mut self, mut loss: Loss, change: &TopicChange, stage: Stage) {
        let point = self.consistency.as_ref();
        applications::explain(&mut loss, change, point, stage);
        loss.held_groups = point.map(|point| point.held_groups.clone());
        loss.held_groups_complete = Some(point.is_some_and(|point| point.held_groups_complete));
        self.loss = Some(loss);
    }

    /// The warnings that follow from a verdict on a failover.
    fn warnings_of(&self, verdict: Option<&MirrorVerdict>) -> Vec<String> {
        Vec::from_iter(match verdict {
            _ if self.adds_fence => MirrorVerdict::fence_warning(verdict),
            Some(verdict) if !self.topics.is_empty() => verdict.failover_warning(),
            _ => None,
        })
    }

    fn set_verdict(&mut self, verdict: Option<MirrorVerdict>) {
        self.warnings = self.warnings_of(verdict.as_ref());
        self.verdict = verdict;
    }

    /// Fails unless every topic was accepted and has reached its state.
    pub fn outcome(&self, action: Action) -> Result<(), AdminError> {
        let line = |it: &TopicFailure| format!("Cannot {action} topic {}: {}", it.topic, it.error);
        let mut lines = Vec::from_iter(self.failed.iter().map(line));
        let unfenced = self
            .fences
            .iter()
            .filter(|fence| fence.state == FenceState::Impossible);
        if let unfenced @ 1.. = unfenced.count() {
            lines.push(format!(
                "Cannot fence {} at the source. That does not affect the failover.",
                count(unfenced, "topic")
            ));
        }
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
    /// Topics whose fence at the source is set or pending.
    fenced: BTreeSet<String>,
    /// The error about selected topics that a failover leaves out.
    left_out: Option<AdminError>,
}

impl ChangePlan {
    /// What the change does to the source: a failover can set a fence, and an add lifts one.
    pub fn source_plan(&self) -> Option<ClusterPlan> {
        if self.change.action == Action::Add {
            let mut topics = self.expected.topics.clone();
            topics.retain(|topic| self.fenced.contains(topic));
            return ClusterPlan::unfence(&topics);
        }
        ClusterPlan::late_fence(&self.topics_to_fence())
    }

    fn topics_to_fence(&self) -> Vec<String> {
        let mut topics = [self.expected.topics.as_slice(), &self.expected.unchanged].concat();
        topics.retain(|topic| self.change.fence && !self.absent.contains(topic));
        topics
    }

    /// Fails if a topic is rejected. That does not hold up a plain failover of the others; any
    /// other change is all or nothing.
    pub fn check(&self) -> Result<(), AdminError> {
        match self.change.action {
            Action::Failover if !self.change.consistent => Ok(()),
            action => self.expected.outcome(action),
        }
    }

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
        let action = change.action;
        if !change.dry_run {
            self.require_controller().await?;
        }
        let (description, verdict) = self.describe_before(&change).await?;
        let rows = description.as_ref().map(|it| it.rows.as_slice());
        let mut members = members(rows.unwrap_or_default());
        let mut candidates = self.candidates(&change).await?;
        // A failover must not fence an excluded topic at the source, unless it is named.
        if action == Action::Failover {
            let excluded = rows.into_iter().flatten().filter(|row| row.is_excluded());
            for row in excluded.filter(|row| !change.topics.entries().contains(&row.topic)) {
                members.remove(row.topic.as_str());
                candidates.remove(&row.topic);
            }
        }
        let names = candidates.keys().map(String::as_str);
        let mut chosen = self.choose(&change, names.chain(members.keys().copied()))?;
        let left_out = self.leave_out_recreated(&change, rows.unwrap_or_default(), &mut chosen)?;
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
        if let Some(description) = description.as_ref().filter(|_| action == Action::Failover) {
            expected.note_cutovers(&description.memory_of(&change.mirror));
        }
        let notices = description.as_ref().map(|it| it.notices.as_slice());
        let fenced = topics_to_unfence(notices.unwrap_or_default()).map(String::from);
        let fenced = BTreeSet::from_iter(fenced);
        let mut selected = expected.topics.iter().chain(&expected.unchanged);
        expected.adds_fence = change.fence && selected.any(|topic| !fenced.contains(topic));
        expected.set_verdict(verdict);
        let mut plan = ChangePlan {
            change,
            expected,
            absent,
            fenced,
            left_out,
        };
        self.drop_missing_point(&mut plan).await;
        Ok(plan)
    }

    fn choose<'a>(
        &self,
        change: &TopicChange,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<BTreeSet<String>, AdminError> {
        match change.topics.choose(names, &self.events) {
            Err(AdminError::UnknownTopics(names)) if change.action == Action::Add => {
                Err(AdminError::NotAtSource(names))
            }
            chosen => chosen,
        }
    }

    /// Only a failover has a verdict, and only a failover goes on without a description.
    async fn describe_before(
        &self,
        change: &TopicChange,
    ) -> Result<(Option<Description>, Option<MirrorVerdict>), AdminError> {
        let mirror = change.mirror.as_str();
        let describe = self.describe(Some(mirror));
        if change.action != Action::Failover {
            return Ok((Some(describe.await?), None));
        }
        // A broker that hangs must not delay a failover, which is harmless to repeat.
        let Ok(Ok(description)) = tokio::time::timeout(FAILOVER_DESCRIBE_LIMIT, describe).await
        else {
            return Ok((None, None));
        };
        let verdict = self.quick_verdict(mirror, &description);
        Ok((Some(description), Some(verdict)))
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
