//! The broker's part of a planned switch (docs/failover.md): it tells where the logs of the
//! source end, sets and lifts fences there, and has the decisions made.
//!
//! Not here: the decisions (`commands/promotion.rs`), and the phases, which the tool runs.
//!
//! A fence at the source takes these steps. Its state is in Tarn's metadata, so
//! `promotion/leases.rs` continues on the mirror's coordinator after the tool or a broker is
//! killed.
//!
//! 1. Store the fence as held. A kill leaves the source unchanged.
//! 2. Create two ACLs at the source: the mark, and then the denial. Store the denial as the
//!    mirror's own. After a kill, the source may reject producers until the promotion's lease
//!    expires, and only the mark may show whose the denial is.
//! 3. The commit stores the fence as kept, and it stays until an operator lifts it. An abort or an
//!    expired lease stores it as released, unless the topic has failed over in the meantime.
//! 4. Delete the ACLs of a released fence: the mirror's own denial, and then the mark. Store the
//!    denial as vanished, so that one which an operator creates later stays. After a kill, the
//!    coordinator tries again. **While Tarn is down or cannot reach the source, the fence stays.**
//! 5. Forget the released fence a minute later. Until then, step 4 is repeated, because a delayed
//!    request of step 2 can set the fence again.

mod check;
mod late_fence;
mod leases;
mod markers;
mod transactions;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tarn_metadata::{Image, Record};
use tarn_mirror_consistency::offsets::GroupSync;
use tarn_mirror_control::access::{need, need_topic};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::fence::{Fence, stored_denial};
use tarn_mirror_control::commands::promotion::PromoteTopics;
use tarn_mirror_control::durable::{COMMIT_PROMOTION, STORE_PROMOTION};
use tarn_mirror_control::error::{MirrorError, unknown_action};
use tarn_mirror_control::history::{Event, EventKind, History};
use tarn_mirror_control::refresh::Refresher;
use tarn_mirror_control::refresh::ask::{PREFLIGHT_MS_MAX, within};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_control::store::StateStore;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::promotion::PromoteAction;
use tarn_mirror_model::promotion::fence::{Denial, SourceFences};
use tarn_mirror_model::words;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_security::acl::Operation::{Alter, Describe, Read};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::messages::list_source_ends_response::SourcePartitionEnd;
use tarn_wire::messages::{
    ListSourceEndsRequest, ListSourceEndsResponse, PromoteMirrorTopicsRequest,
    PromoteMirrorTopicsResponse,
};
use tarn_wire::{ErrorCode, Str};
use tokio::runtime::Handle;

use crate::check::Checks;
use crate::readiness::Readiness;

/// The leases that a caller may ask for.
const LEASE_MS: RangeInclusive<i32> = 1_000..=3_600_000;

/// One decision of a promotion.
type Step = fn(&PromoteTopics, &Image) -> Result<Vec<Record>, MirrorError>;

/// The result of lifting the released fences.
#[derive(Default)]
struct Lifted {
    /// The topics of which an ACL was deleted.
    topics: Vec<Str>,
    /// The topics that keep a denial, because it may have another owner.
    still_denied: Vec<Str>,
}

impl Lifted {
    /// Adds the result to the response. A request without `named` topics is about all topics.
    fn report(self, named: &BTreeSet<Str>, response: &mut PromoteMirrorTopicsResponse) {
        response.topics = self.topics;
        for topic in self.still_denied {
            if named.is_empty() || named.contains(&topic) {
                let text = "an ACL that may have another owner still denies all writes";
                let finding = Finding::warning(FindingKind::Acl, text).about(&topic);
                response.findings.push(finding.into());
            }
        }
    }
}

/// Serves the steps of promotions, and aborts those whose tool has died.
pub struct Promotions {
    broker: Arc<Broker>,
    store: StateStore,
    history: History,
    refresher: Arc<Refresher>,
    groups: Arc<GroupSync>,
    readiness: Arc<Readiness>,
    checks: Arc<Checks>,
}

impl Promotions {
    /// Starts the task that watches the leases.
    pub fn start(
        store: StateStore,
        history: History,
        refresher: Arc<Refresher>,
        groups: Arc<GroupSync>,
        readiness: Arc<Readiness>,
        checks: Arc<Checks>,
    ) -> Arc<Promotions> {
        let broker = readiness.broker.clone();
        let promotions = Arc::new(Promotions {
            broker,
            store,
            history,
            refresher,
            groups,
            readiness,
            checks,
        });
        let own = promotions.clone();
        let run = move |task| leases::run(own.clone(), task);
        promotions
            .broker
            .tasks
            .start("promotion-leases", None, &Handle::current(), run);
        promotions
    }
}

/// With a code that tells the tool to ask again.
fn unanswered(error: SourceError) -> MirrorError {
    MirrorError::Other {
        code: ErrorCode::NETWORK_EXCEPTION,
        text: format!("the source is not responding: {error}"),
    }
}

/// The end of the event of a request that names this many topics.
fn scope(action: PromoteAction, topics: usize) -> String {
    match topics {
        0 if action == PromoteAction::Lift => " (all topics)".to_owned(),
        0 => String::new(),
        named => format!(" ({} named)", words::count(named, "topic")),
    }
}

impl Promotions {
    /// Serves ListSourceEnds.
    pub async fn list_source_ends(
        &self,
        caller: &Caller,
        request: ListSourceEndsRequest,
    ) -> Result<ListSourceEndsResponse, MirrorError> {
        let mirror = &request.mirror_name;
        need(&caller.rights, Describe, Resource::mirror(mirror))?;
        let image = self.broker.image();
        let mut topics = Vec::new();
        for name in BTreeSet::from_iter(&request.topics) {
            let member = image.membership(name).filter(|it| it.mirror == *mirror);
            let foreign = || MirrorError::InvalidRequest(format!("'{name}' is not in the mirror"));
            let id = member.ok_or_else(foreign)?.source_topic_id;
            topics.push((name.clone(), (!id.is_zero()).then_some(id)));
        }
        let source = self.running_source(mirror).map_err(unanswered)?;
        let ends = within(PREFLIGHT_MS_MAX, source.stable_ends(topics)).await;
        let ends = ends.map_err(unanswered)?;
        let markers = markers::only_markers_from(&*source, &image, &ends).await;
        let partitions = ends.into_iter().map(|(key, end)| SourcePartitionEnd {
            only_markers_from: markers.get(&key).copied().unwrap_or(-1),
            topic_name: key.0,
            partition_index: key.1,
            high_watermark: end.high_watermark,
            last_stable_offset: end.last_stable,
            log_end_offset: end.log_end.unwrap_or(-1),
            leader_id: end.leader.0,
            isr_nodes: end.isr,
            ..Default::default()
        });
        Ok(ListSourceEndsResponse {
            partitions: partitions.collect(),
            ..Default::default()
        })
    }
}

fn check_begin(request: &PromoteMirrorTopicsRequest) -> Result<(), MirrorError> {
    if request.topics.is_empty() || !LEASE_MS.contains(&request.lease_ms) {
        let text = "a promotion requires at least one topic and a lease between 1 s and 1 h";
        return Err(MirrorError::InvalidRequest(text.into()));
    }
    Ok(())
}

fn check_rights(
    rights: &Rights,
    action: PromoteAction,
    request: &PromoteMirrorTopicsRequest,
) -> Result<(), MirrorError> {
    need(rights, Alter, Resource::mirror(&request.mirror_name))?;
    if action == PromoteAction::Lift {
        need(rights, Alter, Resource::CLUSTER)?;
    }
    for topic in &request.topics {
        need_topic(rights, topic)?;
        if matches!(action, PromoteAction::Begin | PromoteAction::Validate) {
            // The check of the tails needs it, when it is too late to refuse.
            need(rights, Read, Resource::topic(topic))?;
        }
    }
    Ok(())
}

impl Promotions {
    /// Serves PromoteMirrorTopics.
    pub async fn promote(
        &self,
        caller: &Caller,
        request: PromoteMirrorTopicsRequest,
    ) -> Result<PromoteMirrorTopicsResponse, MirrorError> {
        let (rights, mirror) = (&caller.rights, &request.mirror_name);
        let action = PromoteAction::from_wire(request.action)
            .ok_or_else(|| unknown_action(request.action))?;
        check_rights(rights, action, &request)?;
        if matches!(action, PromoteAction::Begin | PromoteAction::Validate) {
            check_begin(&request)?;
        }
        let run = PromoteTopics {
            mirror: mirror.clone(),
            id: request.promotion_id,
            topics: request.topics.iter().cloned().collect(),
            lease_ms: request.lease_ms.unsigned_abs(),
        };
        let note = |what| {
            let text = format!("{what} by {} from {}", caller.principal, caller.address);
            self.note_promotion(mirror, text + &scope(action, run.topics.len()));
        };
        let step = |name, decision: Step| self.promotion_step(name, &run, decision);
        let mut answer = PromoteMirrorTopicsResponse::default();
        match action {
            PromoteAction::Begin => {
                step(STORE_PROMOTION, PromoteTopics::begin).await?;
                // Partitions and settings that the source has got lately.
                self.refresher.refresh_soon(mirror);
                note("begun");
            }
            PromoteAction::Renew => step(STORE_PROMOTION, PromoteTopics::renew).await?,
            PromoteAction::Fence => {
                (answer.topics, answer.fence_message) = self.fence(rights, &run).await?
            }
            PromoteAction::Check | PromoteAction::FinalSync | PromoteAction::Validate => {
                answer = self.check(rights, &run, action).await?
            }
            PromoteAction::AbortTransactions => answer = self.abort_open(caller, &run).await?,
            PromoteAction::RequestLateFence
            | PromoteAction::PreviewLateFence
            | PromoteAction::DescribeLateFence => {
                answer.fences = self.late_fences(caller, &run, action).await?
            }
            PromoteAction::Commit => {
                step(COMMIT_PROMOTION, PromoteTopics::commit).await?;
                self.note_commit(caller, &run);
            }
            PromoteAction::Abort => {
                let was_running = run.running(&self.broker.image()).is_ok();
                step(STORE_PROMOTION, PromoteTopics::abort).await?;
                if was_running && !run.is_committed(&self.broker.image()) {
                    note("aborted");
                }
            }
            PromoteAction::Lift => {
                step(STORE_PROMOTION, PromoteTopics::lift).await?;
                note("fences released");
            }
        }
        answer.committed = run.is_committed(&self.broker.image());
        if matches!(action, PromoteAction::Abort | PromoteAction::Lift) {
            match self.lift_released(mirror).await {
                Ok(lifted) => lifted.report(&run.topics, &mut answer),
                Err(error) => answer.fence_message = Some(error.to_string().into()),
            }
        }
        Ok(answer)
    }

    async fn promotion_step(
        &self,
        name: &'static str,
        run: &PromoteTopics,
        step: Step,
    ) -> Result<(), MirrorError> {
        let run = run.clone();
        self.broker
            .decide_records(name, move |image| step(&run, image))
            .await
    }

    fn note_commit(&self, caller: &Caller, run: &PromoteTopics) {
        let author = caller.author();
        let named = scope(PromoteAction::Commit, run.topics.len());
        let text = format!("committed by {author}{named}");
        let topics = run.topics.iter().map(|topic| topic.as_str());
        let effect = Effect::new(Act::Promote, &author).on_topics(topics);
        let event = Event::of_mirror(&run.mirror, EventKind::Promote, text);
        self.history.record(event.with_effect(effect));
    }

    fn note_promotion(&self, mirror: &str, text: String) {
        self.history
            .record(Event::of_mirror(mirror, EventKind::Promote, text));
    }

    fn running_source(&self, mirror: &str) -> Result<Arc<dyn Source>, SourceError> {
        let unknown = || SourceError::Other("this broker has not loaded the mirror yet".into());
        self.refresher.source(mirror).ok_or_else(unknown)
    }

    async fn source_fences(&self, mirror: &str) -> Result<SourceFences, SourceError> {
        let acls = within(PREFLIGHT_MS_MAX, self.running_source(mirror)?.acls()).await?;
        Ok(SourceFences::new(
            &self.broker.settings.cluster_id,
            mirror,
            acls.valid,
        ))
    }

    /// Gives the topics that are fenced now, and why others are not.
    async fn fence(
        &self,
        rights: &Rights,
        run: &PromoteTopics,
    ) -> Result<(Vec<Str>, Option<Str>), MirrorError> {
        let unfenced = |why: String| Ok((Vec::new(), Some(why.into())));
        let failed = |error| match error {
            SourceError::Denied(_) | SourceError::Unsupported(_) => unfenced(error.to_string()),
            _ => Err(unanswered(error)),
        };
        // The caller borrows the mirror's right to change ACLs, and so needs that right here.
        if let Err(error) = need(rights, Alter, Resource::CLUSTER) {
            return unfenced(error.to_string());
        }
        let found = match self.source_fences(&run.mirror).await {
            Ok(found) => found,
            Err(error) => return failed(error),
        };
        let fenced = PromoteTopics {
            topics: found.fenceable(&run.topics),
            ..run.clone()
        };
        let before = self.broker.image();
        // The fence is stored before it is set, so that no kill leaves one that nobody lifts.
        self.promotion_step(STORE_PROMOTION, &fenced, PromoteTopics::hold_fences)
            .await?;
        let mut unset = Vec::from_iter(fenced.topics.iter().cloned());
        unset.retain(|it| found.needs_acls(it, stored_denial(&before, &run.mirror, it)));
        let acls = found.acls_of(unset.iter());
        if !acls.is_empty() {
            let source = self.running_source(&run.mirror).map_err(unanswered)?;
            if let Err(error) = within(PREFLIGHT_MS_MAX, source.create_acls(acls)).await {
                return failed(error);
            }
            self.claim_denials(&run.mirror, Fence::Held, &unset).await;
            let was_released = |it| Fence::of(&before, &run.mirror, it) == Some(Fence::Released);
            if unset
                .iter()
                .any(|it| !found.is_fenced(it) || was_released(it.as_str()))
            {
                let topics = words::count(fenced.topics.len(), "topic");
                let text = format!("fenced {topics} at the source");
                self.note_promotion(&run.mirror, text);
            }
            // An abort may have overtaken this request. After an error `leases` tries again.
            let _ = self.lift_released(&run.mirror).await;
        }
        let why = run.topics.difference(&fenced.topics).next().map(|topic| {
            format!(
                "{topic} has no ACL at the source, and adding the first one could lock out its \
                 consumers"
            )
        });
        Ok((fenced.topics.into_iter().collect(), why.map(Str::from)))
    }

    /// Stores that the mirror has created the denials of `topics`, whose fences are in `state`.
    async fn claim_denials(&self, mirror: &Str, state: Fence, topics: &[Str]) {
        let own = |topic: &Str| (topic.clone(), Some(Denial::Own));
        let denials = Vec::from_iter(topics.iter().map(own));
        // After an error, the marks still prove it to the next check or lift.
        let _ = self.refresher.store_denials(mirror, state, denials).await;
    }

    /// Deletes the mirror's own ACLs of the released fences.
    async fn lift_released(&self, mirror: &Str) -> Result<Lifted, SourceError> {
        let released = Fence::Released.topics(&self.broker.image(), mirror);
        if released.is_empty() {
            return Ok(Lifted::default());
        }
        let found = self.source_fences(mirror).await?;
        // A new run may have taken some over while the source was asked.
        let image = self.broker.image();
        let mut acls = Vec::new();
        let mut lifted = Lifted::default();
        let mut denials = Vec::new();
        for topic in Fence::Released.topics(&image, mirror) {
            let stored = stored_denial(&image, mirror, &topic);
            let own_acls = found.acls_to_lift(&topic, stored);
            let after_lift = match found.denial(&topic, stored) {
                Some(Denial::Own) => Some(Denial::Vanished),
                unchanged => unchanged,
            };
            if !own_acls.is_empty() {
                lifted.topics.push(topic.clone());
            }
            if after_lift == Some(Denial::Foreign) {
                lifted.still_denied.push(topic.clone());
            }
            acls.extend(own_acls);
            // The response may be older than the denial of a fence that was released meanwhile.
            if released.contains(&topic) {
                denials.push((topic, after_lift));
            }
        }
        if !lifted.topics.is_empty() {
            let source = self.running_source(mirror)?;
            // A request and the watch of the leases can both get here.
            if within(PREFLIGHT_MS_MAX, source.delete_acls(acls)).await? {
                let topics = words::count(lifted.topics.len(), "topic");
                self.note_promotion(mirror, format!("lifted the fence of {topics}"));
            }
        }
        let stored = self
            .refresher
            .store_denials(mirror, Fence::Released, denials);
        // After an error `leases` tries again.
        let _ = stored.await;
        Ok(lifted)
    }
}
