//! The planned switchover.
//!
//! Whatever ends the phases before the commit point (`promote/approach.rs`), an abort is sent next,
//! and its response says on which side of that point the cluster is. From there the workflow either
//! leaves everything as before, or only goes forward. The brokers keep all state.
//!
//! 1. Begin, and keep renewing the lease. Run the checks, and wait until the mirror has nearly
//!    caught up. A kill leaves the source unchanged, and the promotion ends with its lease.
//! 2. Have the brokers fence the source. **After a kill from here to the commit, the source rejects
//!    producers until the lease expires** and the brokers have lifted the fence.
//! 3. With `--abort-transactions`, have the brokers abort the source's open transactions. They stay
//!    aborted after a kill.
//! 4. Wait until the source is quiet, and sync the groups a last time.
//! 5. Commit. After a kill, all topics or none are promoted. If they are, the fence stays, and the
//!    brokers make the topics writable without the tool.
//! 6. Wait until the topics are writable, and compare the ends of the logs. After a kill, the next
//!    run repeats this step.

mod approach;
mod gate;
mod quiet;
mod readiness;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_client::{Cluster, MetadataTopics};
use tarn_mirror_model::findings::Finding;
use tarn_mirror_model::promotion::PromoteAction;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::state::MirrorState;
use tarn_wire::{Str, Uuid, messages as m};

use self::gate::Gate;
use self::quiet::Ends;
use crate::action::{Action, TopicChange};
use crate::check::{CheckItem, CheckOptions};
use crate::client::Admin;
use crate::cluster_plan::ClusterPlan;
use crate::consistent::{ADOPTION_WAIT, PLAIN_ADOPTION_WAIT};
use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::error_codes::accepted;
use crate::events::{Cancellation, Event, Progress};
use crate::format::span;
use crate::lag::Lag;
use crate::layout::Layout;
use crate::loss::Loss;
use crate::phases::{LateRange, Phase, still_fenced};
use crate::retry::retry_for;
use crate::topics::Topics;
use crate::verdict::MirrorVerdict;
use crate::verify;

/// How long the abort, and each phase after the commit point, is retried.
const STEP_LIMIT: Duration = Duration::from_secs(120);
/// How long the source gets to replicate what it has appended after the commit.
const MARKER_WAIT: Duration = Duration::from_millis(500);
/// How long the readiness check may take, if the deadline leaves that much time.
const CHECK_LIMIT: Duration = Duration::from_secs(30);
/// How long a source that is down from the start gets to return.
const SOURCE_GRACE: Duration = Duration::from_secs(10);
const NO_RESPONSE: &str = "the cluster has not responded yet";

/// How to promote.
#[derive(Debug, Clone)]
pub struct PromoteOptions {
    /// The promotion is aborted unless it commits within this time.
    pub deadline: Duration,
    /// Wait for all of that time, even if the source was down from the start.
    pub awaits_source: bool,
    /// How long the source must receive no writes.
    pub quiet_period: Duration,
    /// How long a fence outlives a caller that has died.
    pub lease: Duration,
    /// Whether to deny writes at the source with an ACL.
    pub fence: bool,
    /// Abort the source's open transactions on the topics, instead of waiting for them.
    pub abort_transactions: bool,
    /// Continue although groups, ACLs or configs cannot be synced, or a required check fails.
    pub force: bool,
}

impl Default for PromoteOptions {
    fn default() -> PromoteOptions {
        PromoteOptions {
            deadline: Duration::from_secs(300),
            awaits_source: false,
            quiet_period: Duration::from_secs(5),
            lease: Duration::from_secs(30),
            fence: true,
            abort_transactions: false,
            force: false,
        }
    }
}

/// A promotion whose topics are resolved.
#[derive(Debug)]
pub struct PromotePlan {
    /// The topics to promote.
    pub topics: BTreeSet<String>,
    /// All of them have left the mirror already, so only the final checks remain.
    pub is_committed: bool,
    /// The verdict on the mirror when the plan was made.
    pub verdict: Option<MirrorVerdict>,
    /// The offsets that remain to be copied, if that is known.
    pub lag: Option<i64>,
    /// The items of the readiness check that speak against the promotion.
    pub failing: Vec<CheckItem>,
    /// Whether similar warnings share a line.
    pub layout: Layout,
    /// The warnings that a preview has shown, which the run omits.
    pub shown_warnings: Vec<String>,
    gate: Gate,
    /// A topic that is paused, for which the brokers will reject the promotion.
    paused: Option<String>,
    mirror: String,
    /// Also selects findings about topics that have not joined the mirror.
    requested: Topics,
    options: PromoteOptions,
}

impl PromotePlan {
    /// What the promotion does to the source, if anything.
    pub fn source_plan(&self) -> Option<ClusterPlan> {
        if self.is_committed {
            return None;
        }
        let fenced = self.topics.iter().filter(|_| self.options.fence);
        let fenced = Vec::from_iter(fenced.cloned());
        ClusterPlan::promote(&fenced, self.options.abort_transactions)
    }

    /// A line for each failing item. [`Admin::promote`] repeats them as warnings.
    pub fn warnings(&self) -> Vec<String> {
        self.gate.warnings.clone()
    }

    /// Fails if the brokers or a required check would reject the promotion.
    pub fn check(&self) -> Result<(), AdminError> {
        let Some(topic) = &self.paused else {
            return self.gate.check(&self.mirror);
        };
        let advice = without_source(self.verdict.as_ref());
        let advice = advice.as_deref().unwrap_or("Resume it first");
        Err(AdminError::Precondition(format!(
            "Cannot promote topic {topic}: it is paused. {advice}"
        )))
    }
}

/// The verdict in one line, if the mirror cannot use its source.
fn without_source(verdict: Option<&MirrorVerdict>) -> Option<String> {
    let verdict = verdict.filter(|verdict| verdict.situation.lacks_source())?;
    let state = &verdict.state;
    let advice = verdict.advice_lines().join(" ");
    Some(format!("A promote needs the source. {state} {advice}"))
}

/// One run of a promotion.
struct Promotion<'a> {
    admin: &'a Admin,
    plan: &'a PromotePlan,
    /// Separate connections for the lease and the abort, which must not queue after a slow request.
    control: Cluster,
    id: Uuid,
    began: Instant,
    /// Of the phases before the commit.
    progress: Progress,
    /// What the current phase is waiting for.
    waits_for: Mutex<String>,
    /// The findings that have been reported.
    reported: Mutex<BTreeSet<Finding>>,
}

impl Admin {
    /// Resolves the topics of a promotion. Changes nothing.
    pub async fn plan_promote(
        &self,
        mirror: &str,
        topics: &Topics,
        options: PromoteOptions,
    ) -> Result<PromotePlan, AdminError> {
        if options.deadline <= options.quiet_period {
            return Err(AdminError::InvalidArgument(format!(
                "The time limit ({:?}) must be longer than --quiet-period ({:?})",
                options.deadline, options.quiet_period
            )));
        }
        let description = self.describe_existing(mirror).await?;
        let mut rows = self.select_partitions(mirror, description.rows.clone(), topics)?;
        let is_committed = rows.iter().all(PartitionRow::is_removed);
        let is_required = self.policy(mirror).await?.require_check;
        let checked = match is_committed {
            true => Ok(Vec::new()),
            false => self.check_before_promote(mirror, &options).await,
        };
        let gate = Gate::new(&checked, is_required, options.force);
        let verdict = match &checked {
            Ok(items) if !is_committed => self.checked_verdict(mirror, items, false).await?,
            _ => self.verdict_of(mirror, &description, None).await,
        };
        rows.retain(|row| is_committed || !row.is_removed());
        let paused = rows
            .iter()
            .find(|row| row.desired_state == Some(MirrorState::Paused));
        Ok(PromotePlan {
            lag: Lag::of(&rows)
                .records
                .filter(|_| !verdict.situation.lacks_source()),
            verdict: Some(verdict),
            failing: gate.failing.clone(),
            layout: Layout::Full,
            shown_warnings: Vec::new(),
            gate,
            paused: paused.map(|row| row.topic.clone()),
            topics: rows.into_iter().map(|row| row.topic).collect(),
            is_committed,
            mirror: mirror.into(),
            requested: topics.clone(),
            options,
        })
    }

    async fn check_before_promote(
        &self,
        mirror: &str,
        options: &PromoteOptions,
    ) -> Result<Vec<CheckItem>, AdminError> {
        let limit = CHECK_LIMIT.min(options.deadline / 2);
        // Later requests must not queue behind a check that is given up.
        let admin = self.through(Cluster::new(self.cluster.options().clone()));
        for node in self.cluster.view().brokers.into_values() {
            admin.cluster.learn_node(node);
        }
        let items = admin.check_items(mirror, CheckOptions::default());
        let items = tokio::time::timeout(limit, items).await;
        items.map_err(|_| AdminError::Retriable(format!("it took longer than {limit:?}")))?
    }

    /// What a failover would lose now, and what would differ after the promotion.
    pub async fn preview_promote(&self, plan: &PromotePlan) -> Loss {
        let change = TopicChange::new(&plan.mirror, Action::Failover, plan.requested.clone());
        let topics = Vec::from_iter(plan.topics.iter().cloned());
        let mut loss = self.preview_loss(&change, &topics).await;
        let divided = Promotion::new(self, plan).divided_groups(&loss).await;
        loss.findings.extend(divided);
        loss
    }

    /// Fails if the brokers would reject the promotion. What a run would wait for is no rejection.
    /// If a check cannot be completed, this warns and succeeds. Changes nothing.
    pub async fn validate_promote(
        &self,
        plan: &PromotePlan,
        preview: &Loss,
    ) -> Result<(), AdminError> {
        if plan.is_committed {
            return Ok(());
        }
        match Promotion::new(self, plan).validate(preview).await {
            Err(error) if error.is_retriable() => {
                self.events
                    .warn(format!("The promote was not fully checked: {error}"));
                Ok(())
            }
            outcome => outcome.map_err(|error| {
                AdminError::Precondition(format!("A promote would be rejected: {error}"))
            }),
        }
    }

    /// Runs the switchover. [`AdminError::NotReached`] means that everything is as before.
    pub async fn promote(
        &self,
        plan: &PromotePlan,
        cancellation: &Cancellation,
    ) -> Result<(), AdminError> {
        plan.gate.check(&plan.mirror)?;
        let promotion = Promotion::new(self, plan);
        for warning in plan.warnings() {
            promotion.warn_unless_shown(warning);
        }
        // So that it knows the other brokers when the bootstrap broker dies.
        let connect = async { Ok(promotion.control.metadata(&MetadataTopics::None).await?) };
        cancellation.unless_aborted(connect).await?;
        if !plan.is_committed {
            if let Some(warning) = without_source(plan.verdict.as_ref()) {
                self.events.warn(warning);
            }
            promotion.commit_or_abort(cancellation).await?;
        }
        promotion.report(Phase::Commit {
            topics: plan.topics.clone(),
            earlier: plan.is_committed,
        });
        promotion.go_forward(cancellation).await
    }

    /// Lifts the fences that promotions have left on `topics` at the source. Returns the topics
    /// that keep their denial, because it may have another owner.
    pub async fn unfence(&self, mirror: &str, topics: &Topics) -> Result<Vec<String>, AdminError> {
        let names = match topics {
            Topics::All => BTreeSet::new(),
            Topics::Names(names) => names.iter().cloned().collect(),
            Topics::Patterns(_) => {
                let rows = self.partitions_of(mirror, topics).await?;
                rows.into_iter().map(|row| row.topic).collect()
            }
        };
        // A request without topics lifts every fence.
        if names.is_empty() && *topics != Topics::All {
            return Ok(Vec::new());
        }
        let plan = PromotePlan {
            topics: names,
            is_committed: true,
            verdict: None,
            lag: None,
            failing: Vec::new(),
            layout: Layout::Full,
            shown_warnings: Vec::new(),
            gate: Gate::default(),
            paused: None,
            mirror: mirror.into(),
            requested: topics.clone(),
            options: PromoteOptions::default(),
        };
        let promotion = Promotion::new(self, &plan);
        let response = promotion
            .send(&promotion.control, PromoteAction::Lift)
            .await?;
        if let Some(reason) = response.fence_message {
            return Err(AdminError::Failed(still_fenced(&reason)));
        }
        let findings = response.findings.iter();
        let still_denied = Vec::from_iter(findings.map(|finding| finding.topic.to_string()));
        promotion.report(Phase::Lift {
            still_denied: still_denied.clone(),
        });
        Ok(still_denied)
    }
}

impl<'a> Promotion<'a> {
    fn new(admin: &'a Admin, plan: &'a PromotePlan) -> Promotion<'a> {
        Promotion {
            admin,
            plan,
            control: Cluster::new(admin.cluster.options().clone()),
            id: Uuid::random(),
            began: Instant::now(),
            progress: admin.events.progress("partitions"),
            waits_for: Mutex::new(NO_RESPONSE.into()),
            reported: Mutex::default(),
        }
    }

    fn report(&self, phase: Phase) {
        self.admin
            .events
            .send(Event::Phase(phase.report(self.began.elapsed())));
    }

    fn topic_names(&self) -> Vec<Str> {
        self.plan.topics.iter().map(Str::from).collect()
    }

    async fn send(
        &self,
        cluster: &Cluster,
        step: PromoteAction,
    ) -> Result<m::PromoteMirrorTopicsResponse, AdminError> {
        accepted(cluster.call_any(&self.request(step)).await?)
    }

    fn request(&self, step: PromoteAction) -> m::PromoteMirrorTopicsRequest {
        m::PromoteMirrorTopicsRequest {
            mirror_name: self.plan.mirror.as_str().into(),
            action: step as i8,
            promotion_id: self.id,
            topics: self.topic_names(),
            lease_ms: self
                .plan
                .options
                .lease
                .as_millis()
                .try_into()
                .unwrap_or(i32::MAX),
            ..Default::default()
        }
    }

    async fn list_source_ends(&self) -> Result<m::ListSourceEndsResponse, AdminError> {
        let request = m::ListSourceEndsRequest {
            mirror_name: self.plan.mirror.as_str().into(),
            topics: self.topic_names(),
            ..Default::default()
        };
        accepted(self.admin.cluster.call_any(&request).await?)
    }

    async fn source_ends(&self) -> Result<Ends, AdminError> {
        Ok(Ends::new(&self.list_source_ends().await?.partitions))
    }

    async fn rows(&self) -> Result<Vec<PartitionRow>, AdminError> {
        let mut rows = self.admin.describe(Some(&self.plan.mirror)).await?.rows;
        rows.retain(|row| self.plan.topics.contains(&row.topic));
        Ok(rows)
    }

    /// Ends only if the source was down when the plan was made, and still is a little later.
    async fn source_stays_down(&self) -> AdminError {
        let plan = self.plan;
        if !plan.options.awaits_source && without_source(plan.verdict.as_ref()).is_some() {
            tokio::time::sleep(SOURCE_GRACE).await;
            let verdict = self
                .admin
                .through(self.control.clone())
                .verdict(&plan.mirror)
                .await;
            if let Some(reason) = without_source(verdict.as_ref().ok()) {
                return AdminError::NotReached(format!("Not promoted. {reason}"));
            }
        }
        std::future::pending().await
    }

    /// `Ok`: the topics are removed.
    async fn commit_or_abort(&self, cancellation: &Cancellation) -> Result<(), AdminError> {
        let deadline = self.plan.options.deadline;
        let error = tokio::select! {
            biased;
            () = cancellation.aborted() => {
                AdminError::NotReached("Not promoted: interrupted".into())
            }
            () = tokio::time::sleep(deadline) => {
                let (span, reason) = (span(deadline.as_millis() as i64), self.waits_for.lock());
                AdminError::NotReached(format!(
                    "Not promoted within {span}: {reason}\nA promote needs the source. If it is \
                     lost, use tarn mirror failover"
                ))
            }
            error = self.source_stays_down() => error,
            done = self.approach() => match done {
                Ok(()) => return Ok(()),
                Err(rejection @ AdminError::NotReady(_)) => rejection,
                Err(reason) => AdminError::Precondition(format!("Not promoted: {reason}")),
            },
        };
        let abort = retry_for(STEP_LIMIT, || async {
            match self.send(&self.control, PromoteAction::Abort).await {
                Err(error) if error.is_retriable() => Err(error),
                response => Ok(response),
            }
        });
        let response = cancellation.unless_abandoned(abort).await.map_err(|reason| {
            AdminError::Failed(format!(
                "The cluster did not confirm the abort: {reason}. Either all topics are promoted \
                 or none is; check the mirror's status. If none is, the brokers lift the fences \
                 when the lease expires."
            ))
        })??;
        if response.committed {
            return Ok(());
        }
        let fenced = response.fence_message.is_some();
        self.report(Phase::Abort {
            fenced,
            problem: response.fence_message.map(String::from),
        });
        Err(if fenced {
            AdminError::failed(error)
        } else {
            error
        })
    }

    async fn go_forward(&self, cancellation: &Cancellation) -> Result<(), AdminError> {
        let too_late = async {
            cancellation.aborted().await;
            self.admin.events.warn(
                "The switchover is committed and continues. Interrupt again to stop waiting.",
            );
            std::future::pending().await
        };
        let finished = tokio::select! {
            finished = cancellation.unless_abandoned(self.finish()) => finished,
            never = too_late => never,
        };
        finished.map_err(|error| match error {
            AdminError::Differs(_) => error,
            _ => AdminError::Failed(format!(
                "The switchover is committed, but not verified: {error}. Run the command again."
            )),
        })
    }

    /// The phases after the commit point.
    async fn finish(&self) -> Result<(), AdminError> {
        // Gives producers that are still running the time to show up.
        let watched = tokio::time::sleep(self.plan.options.quiet_period);
        let progress = self.admin.events.progress("partitions STOPPED");
        let partitions = retry_for(STEP_LIMIT, || async {
            let rows = self.rows().await?;
            let left = Vec::from_iter(rows.iter().filter(|row| row.state != MirrorState::Stopped));
            progress
                .of(rows.len() as u64)
                .set((rows.len() - left.len()) as u64);
            left.first().map_or(Ok(rows.len()), |it| {
                Err(AdminError::Retriable(format!(
                    "{}-{} is {}",
                    it.topic, it.partition, it.state
                )))
            })
        })
        .await?;
        drop(progress);
        self.report(Phase::Writable { partitions });
        let mirror = &self.plan.mirror;
        let adopted = async {
            // This makes the mirror's coordinator read the last commits of the source.
            let (admin, topics) = (self.admin, &Vec::from_iter(self.plan.topics.clone()));
            admin
                .torn_transactions(mirror, topics, PLAIN_ADOPTION_WAIT)
                .await;
            admin.adopt_final_commits(mirror, topics).await;
            admin.await_adoption(mirror, ADOPTION_WAIT).await;
        };
        tokio::join!(watched, adopted);
        retry_for(STEP_LIMIT, || self.check_tails()).await
    }

    /// Markers alone change nothing, unless a transaction was open at the failover.
    async fn remove_repeated_markers(&self, late: &mut Vec<LateRange>) -> Result<(), AdminError> {
        // A marker cannot be read before the source has replicated it.
        tokio::time::sleep(MARKER_WAIT).await;
        let mut markers_from = BTreeMap::new();
        for end in self.list_source_ends().await?.partitions {
            if end.only_markers_from >= 0 {
                let key = (end.topic_name.to_string(), end.partition_index);
                markers_from.insert(key, end.only_markers_from);
            }
        }
        if markers_from.is_empty() {
            return Ok(());
        }
        let topics = Vec::from_iter(self.plan.topics.iter().cloned());
        let loss = self.admin.current_loss(&self.plan.mirror, &topics).await;
        let settled = loss
            .partitions()
            .filter(|row| row.open_transactions == Some(0) && row.prepared_transactions == 0);
        let settled = BTreeSet::from_iter(settled.map(|row| (row.topic.clone(), row.partition)));
        late.retain(|range| {
            let key = (range.topic.clone(), range.partition);
            !settled.contains(&key) || markers_from.get(&key) != Some(&range.first)
        });
        Ok(())
    }

    async fn check_tails(&self) -> Result<(), AdminError> {
        let topics = Vec::from_iter(self.plan.topics.iter().cloned());
        let tails = verify::tails(self.admin, &self.plan.mirror, &topics).await?;
        tails.outcome()?;
        let copied = tails.partitions.iter();
        let copied: BTreeMap<_, _> = copied
            .map(|it| ((it.topic.to_string(), it.partition_index), it.end_offset))
            .collect();
        let mut late = Vec::new();
        let ends = self.source_ends().await?;
        self.warn(ends.unknown_log_end().into_iter().collect());
        for (key, source) in ends.0 {
            let end = source.end();
            // The destination has nothing of a partition that was created since.
            let first = copied.get(&key).copied().unwrap_or(0);
            if end > first {
                let (topic, partition) = key;
                late.push(LateRange {
                    topic,
                    partition,
                    first,
                    last: end - 1,
                });
            }
        }
        if !late.is_empty() {
            self.remove_repeated_markers(&mut late).await?;
        }
        let is_equal = late.is_empty();
        self.report(Phase::Verify { tails, late });
        if is_equal {
            return Ok(());
        }
        let salvage = Command::mirror(Subcommand::Salvage, &self.plan.mirror).on_all_topics();
        Err(AdminError::Differs(format!(
            "These offsets are only at the source. Stop their producers, and then save the \
             records: {salvage}"
        )))
    }
}
