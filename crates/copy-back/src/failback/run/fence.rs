//! The run's registration with Tarn. A run writes to Kafka only while it is the latest one of the
//! failover that it was planned for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_admin::brokers::{Brokers, Key, Result, Retry};
use tarn_admin::failback_marks::FailbackMarks;
use tarn_admin::failback_state::checkpoint_group;
use tarn_admin::overlap::overlap;
use tarn_admin::{Admin, AdminError};
use tarn_metadata::FORMAT_VERSION;
use tarn_metadata::failback::{CUTOVER_FORMAT, Cutover, FailbackPhase};
use tarn_mirror_model::effect::Act;
use tarn_mirror_model::failback::{ConsentChange, FailbackAction};
use tarn_security::acl::Operation;
use tarn_types::now_ms;
use tarn_wire::messages::failback_mirror_topics_request::VerifiedOffsets;
use tarn_wire::messages::{FailbackMirrorTopicsRequest, FailbackMirrorTopicsResponse};
use tarn_wire::{Str, Uuid};

use crate::copy::access::{Need, Needs};
use crate::failback::options::FailbackOptions;

/// A confirmation that took longer is repeated, because the process may have been suspended.
const CONFIRMATION_AGE_MAX_MS: i64 = 2_000;
/// How long a failed run tries to learn whether it was fenced.
const EXPLANATION_LIMIT: Duration = Duration::from_secs(5);

/// A topic that has failed over, or is in no mirror.
#[derive(Clone, Copy, Default)]
pub(crate) struct Candidate {
    pub(crate) is_member: bool,
    /// It was created on Tarn during the outage.
    pub(crate) is_new: bool,
    pub(crate) phase: FailbackPhase,
    pub(crate) cutover: Cutover,
    /// After a reverted cutover, it is the time of that second failover, or an earlier one.
    pub(crate) since_ms: i64,
    pub(crate) tombstone_hold_ms: i64,
    keeps_offsets: bool,
}

pub(crate) struct Fence {
    admin: Admin,
    mirror: Str,
    run: Uuid,
    /// The choice that the run stores when it begins.
    keep_offsets: Option<bool>,
    retry_limit: Duration,
    planned_at_offset: i64,
    lacks_alter: bool,
    /// As they were when the run was planned.
    candidates: BTreeMap<Str, Candidate>,
}

impl Fence {
    /// Reads the state of the mirror's failbacks. Must precede everything else that a plan reads.
    pub(crate) async fn plan(
        admin: &Admin,
        tarn: &Brokers,
        mirror: &str,
        options: &FailbackOptions,
    ) -> Result<Fence> {
        let mut fence = Fence {
            admin: admin.through(tarn.with_own_connections().cluster),
            mirror: mirror.into(),
            run: Uuid::random(),
            keep_offsets: options.keep_offsets,
            retry_limit: tarn.retry_limit,
            planned_at_offset: -1,
            lacks_alter: false,
            candidates: BTreeMap::new(),
        };
        let request = fence.request(FailbackAction::Describe, &[]);
        let response = tarn.retrying(|| admin.call_own(&request)).await?;

        fence.lacks_alter = response.lacks_alter;
        fence.planned_at_offset = response.metadata_offset;
        for topic in response.topics {
            let unknown = || AdminError::failed("The failback is in a phase of a later release");
            let candidate = Candidate {
                is_member: topic.is_member,
                is_new: topic.is_new,
                since_ms: topic.since_ms,
                phase: FailbackPhase::from_code(topic.phase).ok_or_else(unknown)?,
                cutover: Cutover::from_code(topic.cutover).ok_or_else(unknown)?,
                tombstone_hold_ms: topic.tombstone_hold_ms,
                keeps_offsets: topic.keeps_offsets,
            };
            fence.candidates.insert(topic.name.detach(), candidate);
        }
        Ok(fence)
    }

    /// Fails if Tarn would reject a step of the failback of these topics. Changes nothing.
    pub(crate) async fn check_steps(&self, tarn: &Brokers, topics: &[String]) -> Result<()> {
        let broker = tarn
            .retrying(|| async { Ok(tarn.cluster.any().await?) })
            .await?;
        let level = broker.versions().finalized_level(FORMAT_VERSION);
        if level < CUTOVER_FORMAT {
            return Err(AdminError::Precondition(format!(
                "A failback needs format level {CUTOVER_FORMAT}, but Tarn has level {level}. When \
                 every node runs this release, finalize the upgrade: tarn features upgrade"
            )));
        }
        if self.lacks_alter {
            let text = format!("A failback needs ALTER on mirror {} on Tarn", self.mirror);
            return Err(AdminError::Precondition(text));
        }
        let mut needs = needs_to_change(topics);
        let group = checkpoint_group(&self.mirror);
        needs.on_group(Need::Certain, Operation::Delete, &group);
        needs
            .check(tarn, self.admin.events(), "The failback", None)
            .await?;
        // Without topics, these two requests only check the other permissions.
        self.confirm(&[]).await?;
        self.consent(ConsentChange::Withdraw, &[], Vec::new()).await
    }

    /// Returns when the leaders of all `keys` reject writes. A later leader has replayed that too.
    pub(crate) async fn cut_over(&self, tarn: &Brokers, keys: Vec<Key>) -> Result<()> {
        let topics = BTreeSet::from_iter(keys.iter().map(|(topic, _)| topic.clone()));
        let topics = Vec::from_iter(topics);
        self.step(FailbackAction::CutOver, &topics, FailbackMarks::default())
            .await?;
        // A broker responds to a describe only when it enforces all committed cutovers.
        let request = self.request(FailbackAction::Describe, &[]);
        let ask_leaders = || async {
            // The fence has its own connections, which know no broker before this request.
            self.admin.brokers().await?;
            let leaders = tarn.by_leader(keys.clone(), |key| key)?.into_keys();
            overlap(leaders.map(|leader| self.admin.call_own_at(leader, &request))).await
        };
        tarn.retrying(ask_leaders).await.map(drop)
    }

    /// Whether the topic rejected writes when the run was planned.
    pub(crate) fn is_cut_over(&self, topic: &str) -> bool {
        self.candidate(topic).cutover == Cutover::Done
    }

    /// The topics on Tarn that are in no mirror.
    pub(crate) fn unmirrored_topics(&self) -> impl Iterator<Item = &str> {
        let candidates = self.candidates.iter();
        candidates.filter_map(|(name, topic)| (!topic.is_member).then_some(name.as_str()))
    }

    pub(crate) fn candidate(&self, topic: &str) -> Candidate {
        self.candidates.get(topic).copied().unwrap_or_default()
    }

    /// The choice of this run, or else the stored one.
    pub(crate) fn keeps_offsets(&self, topic: &str) -> bool {
        self.keep_offsets
            .unwrap_or(self.candidate(topic).keeps_offsets)
    }

    /// Fails if the run is fenced. Whatever was read from Tarn before the call belongs to the
    /// failover that the run was planned for.
    pub(crate) async fn confirm(&self, topics: &[Str]) -> Result<()> {
        let marks = FailbackMarks::default();
        self.step(FailbackAction::Confirm, topics, marks).await
    }

    /// Performs an action, and fails if the run is fenced.
    /// A begin stores the options of `marks`, and a finish its differences.
    pub(crate) async fn step(
        &self,
        action: FailbackAction,
        topics: &[Str],
        marks: FailbackMarks,
    ) -> Result<()> {
        let mut retry = Retry::new(self.retry_limit);
        loop {
            // The wall clock, because the monotonic one stops while a machine sleeps.
            let sent_ms = now_ms();
            let error = match self.send(action, topics, marks).await {
                Ok(Some(reason)) => return Err(fenced(&reason)),
                Ok(None) if now_ms() - sent_ms <= CONFIRMATION_AGE_MAX_MS => return Ok(()),
                Ok(None) if action != FailbackAction::Confirm => return Ok(()),
                Ok(None) => AdminError::Retriable("Tarn responds too slowly".into()),
                Err(error) => error,
            };
            retry.after(error).await?;
        }
    }

    /// Changes the consent to truncate the topics. Fails if the run is fenced.
    pub(crate) async fn consent(
        &self,
        change: ConsentChange,
        topics: &[Str],
        verified: Vec<VerifiedOffsets>,
    ) -> Result<()> {
        let request = FailbackMirrorTopicsRequest {
            consent_change: change as i8,
            verified,
            ..self.request(FailbackAction::Consent, topics)
        };
        match self.call(&request).await?.fenced_because {
            Some(reason) => Err(fenced(&reason)),
            None => Ok(()),
        }
    }

    /// Records a change of Kafka in the history, unless `counts` has no partition. A failure is
    /// only a warning, because the failback must not stop halfway for its record.
    pub(crate) async fn record(&self, act: Act, counts: BTreeMap<Key, i64>) {
        let mut totals = BTreeMap::<Str, i64>::new();
        for ((topic, _), count) in counts {
            *totals.entry(topic).or_default() += count;
        }
        if totals.is_empty() {
            return;
        }
        let topics = Vec::from_iter(totals.keys().cloned());
        let request = FailbackMirrorTopicsRequest {
            act: act as i8,
            counts: totals.into_values().collect(),
            ..self.request(FailbackAction::Record, &topics)
        };
        if let Err(error) = self.call(&request).await {
            let text = format!("The history and the report lack a change of Kafka: {error}");
            self.admin.events().warn(text);
        }
    }

    async fn call(
        &self,
        request: &FailbackMirrorTopicsRequest,
    ) -> Result<FailbackMirrorTopicsResponse> {
        let mut retry = Retry::new(self.retry_limit);
        loop {
            match self.admin.call_own(request).await {
                Ok(response) => return Ok(response),
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// Lets the status advise stopping the applications. Returns whether another attempt is
    /// pointless. The copy does not depend on the report.
    pub(crate) async fn report_caught_up(&self, topics: &[Str]) -> bool {
        let report = self.send(FailbackAction::CaughtUp, topics, FailbackMarks::default());
        !report.await.is_err_and(|error| error.is_retriable())
    }

    /// Records a guard's stop as a rejection, so that the status advises a dry run. A fenced run
    /// records nothing. A failure is ignored.
    pub(crate) async fn report_stop(&self, topics: &[Str]) {
        let report = async {
            let marks = FailbackMarks::default();
            let confirmation = self.send(FailbackAction::Confirm, topics, marks).await;
            if matches!(confirmation, Ok(None)) {
                let _ = self.send(FailbackAction::Rejected, topics, marks).await;
            }
        };
        let _ = tokio::time::timeout(EXPLANATION_LIMIT, report).await;
    }

    /// Replaces an error that may be a consequence of being fenced.
    pub(crate) async fn explain(&self, error: AdminError, topics: &[Str]) -> AdminError {
        let confirmation = self.send(FailbackAction::Confirm, topics, FailbackMarks::default());
        match tokio::time::timeout(EXPLANATION_LIMIT, confirmation).await {
            Ok(Ok(Some(reason))) => fenced(&reason),
            _ => error,
        }
    }

    /// Returns why the run is fenced, if it is.
    async fn send(
        &self,
        action: FailbackAction,
        topics: &[Str],
        marks: FailbackMarks,
    ) -> Result<Option<String>> {
        let request = FailbackMirrorTopicsRequest {
            options: marks.options,
            differences: marks.differences,
            ..self.request(action, topics)
        };
        let response = self.admin.call_own(&request).await?;
        Ok(response.fenced_because.map(|reason| reason.to_string()))
    }

    fn request(&self, action: FailbackAction, topics: &[Str]) -> FailbackMirrorTopicsRequest {
        FailbackMirrorTopicsRequest {
            mirror_name: self.mirror.clone(),
            action: action as i8,
            run_id: self.run,
            topics: topics.to_vec(),
            planned_at_offset: self.planned_at_offset,
            keep_offsets: self.keep_offsets.map_or(-1, i8::from),
            ..Default::default()
        }
    }
}

/// What a release, a cutover or an add needs on its topics.
fn needs_to_change(topics: &[String]) -> Needs {
    let mut needs = Needs::default();
    for topic in topics {
        needs.on_topic(Need::Certain, Operation::AlterConfigs, &Str::from(topic));
    }
    needs
}

/// For a dry run: fails if Tarn would deny the release of the topics. Changes nothing.
pub async fn check_release(admin: &Admin, mirror: &str, topics: &[String]) -> Result<()> {
    let request = FailbackMirrorTopicsRequest {
        mirror_name: mirror.into(),
        action: FailbackAction::Describe as i8,
        ..Default::default()
    };
    if admin
        .call_own(&request)
        .await
        .is_ok_and(|response| response.lacks_alter)
    {
        let text = format!("--release needs ALTER on mirror {mirror} on Tarn");
        return Err(AdminError::Precondition(text));
    }
    let cluster = admin.cluster().with_leader_view();
    let tarn = Brokers::new("Tarn", cluster, Vec::new(), Duration::ZERO);
    let needs = needs_to_change(topics);
    needs.check(&tarn, admin.events(), "--release", None).await
}

fn fenced(reason: &str) -> AdminError {
    AdminError::NotReached(format!(
        "This run of the failback has stopped, because {reason}. Check tarn mirror status before \
         you run the command again"
    ))
}
