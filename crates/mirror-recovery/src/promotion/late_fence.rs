//! The fence of `failover --fence`: its requests, and the task of the mirror's coordinator that
//! sets it when the source responds. Not here: the stored states (`commands/fence.rs`).
//!
//! 1. The request stores the fence as pending. From then on, it does not depend on the tool.
//! 2. The coordinator waits for the source, and checks its cluster ID, the topic and its ACLs. A
//!    kill leaves the source unchanged.
//! 3. The coordinator stores the fence as setting, creates the mark and the denial, and stores the
//!    denial as the mirror's own. After a kill, the source may have them. Whatever cancels the
//!    fence from here on also releases it, so that the brokers lift it.
//! 4. The coordinator reads the source's ACLs again, and stores the fence as kept.
//!
//! After a broker is killed, the next coordinator continues with step 2.

mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::Image;
use tarn_mirror_control::access::need;
use tarn_mirror_control::commands::fence::{self, Fence, FenceChange, NoFence};
use tarn_mirror_control::commands::promotion::PromoteTopics;
use tarn_mirror_control::durable::STORE_PROMOTION;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_control::refresh::ask::{PREFLIGHT_MS_MAX, within};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::promotion::fence::SourceFences;
use tarn_mirror_model::promotion::{FenceState, PromoteAction};
use tarn_mirror_model::task::join_all;
use tarn_mirror_model::words::count;
use tarn_mirror_source::seam::{Source, SourceError, TopicAnswer};
use tarn_mirror_source::source::AskError;
use tarn_security::acl::Operation::Alter;
use tarn_security::acl::Resource;
use tarn_wire::Str;
use tarn_wire::messages::promote_mirror_topics_response::LateFence;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use self::survey::Acls;
use super::Promotions;

/// How often a new connection is attempted. The attempts overlap, because one whose packets were
/// dropped can take much longer than that to fail.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(2);
/// How long the source's brokers get to apply new ACLs before they are read again.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(250);

fn describe(image: &Image, mirror: &str, topic: &Str, is_preview: bool) -> LateFence {
    let check = if is_preview {
        fence::preview
    } else {
        fence::check
    };
    let impossible = |reason: String| (FenceState::Impossible, Some(reason.into()));
    let (state, reason) = match (check(image, mirror, topic), Fence::of(image, mirror, topic)) {
        (Err(reason), _) => impossible(reason.to_string()),
        _ if is_preview => (FenceState::Pending, None),
        (_, Some(Fence::Pending | Fence::Setting)) => (FenceState::Pending, None),
        (_, Some(Fence::Kept)) => (FenceState::Set, None),
        (_, Some(Fence::Impossible(reason))) => impossible(reason.to_string()),
        (_, None | Some(Fence::Held | Fence::Released)) => {
            impossible("it was cancelled, or the topic has changed at the source".into())
        }
    };
    LateFence {
        topic: topic.clone(),
        state: state as i8,
        reason,
        ..Default::default()
    }
}

impl Promotions {
    /// Serves the actions for late fences.
    pub(super) async fn late_fences(
        &self,
        caller: &Caller,
        run: &PromoteTopics,
        action: PromoteAction,
    ) -> Result<Vec<LateFence>, MirrorError> {
        // The caller borrows the mirror's permission to change ACLs, and so needs it here.
        need(&caller.rights, Alter, Resource::CLUSTER)?;
        let is_preview = action == PromoteAction::PreviewLateFence;
        if action == PromoteAction::RequestLateFence {
            self.promotion_step(STORE_PROMOTION, run, |run, image| {
                let request = |topic| fence::request(image, &run.mirror, topic);
                Ok(run.topics.iter().filter_map(request).collect())
            })
            .await?;
            let text = format!(
                "the fence of {} was requested by {} from {}",
                count(run.topics.len(), "topic"),
                caller.principal,
                caller.address
            );
            self.history
                .record(Event::of_mirror(&run.mirror, EventKind::Failover, text));
        } else if !is_preview {
            self.broker.latest_image().await?;
        }
        let image = self.broker.image();
        let describe = |topic| describe(&image, &run.mirror, topic, is_preview);
        Ok(run.topics.iter().map(describe).collect())
    }
}

/// Whether this broker has a fence of the mirror to set.
pub(super) fn is_due(promotions: &Promotions, mirror: &str) -> bool {
    let image = promotions.broker.image();
    promotions.store.coordinates(&image, mirror)
        && Fence::all(&image, mirror).any(|(_, fence)| fence.is_requested())
}

/// Runs while [`is_due`].
pub(super) async fn run(promotions: Arc<Promotions>, mirror: Str) {
    let set_delay = |reason| promotions.refresher.set_fence_delay(&mirror, reason);
    while let Some((source, cluster_id)) = await_source(&promotions, &mirror).await {
        let fencer = Fencer {
            promotions: &promotions,
            mirror: &mirror,
            source: &*source,
            cluster_id,
        };
        // The second round confirms what the first has set.
        let mut outcome = fencer.round().await;
        if outcome.is_ok() {
            sleep(CONFIRMATION_PAUSE).await;
            outcome = fencer.round().await;
        }
        set_delay(outcome.err().map(|error| error.to_string()));
        if is_due(&promotions, &mirror) {
            sleep(ATTEMPT_INTERVAL).await;
        }
    }
    set_delay(None);
}

/// A source with the cluster id that it has proven. Each further connection proves it again.
type Identified = (Arc<dyn Source>, Str);

async fn identify(
    source: Arc<dyn Source>,
    expected: Option<Str>,
) -> Result<Identified, SourceError> {
    match within(PREFLIGHT_MS_MAX, source.cluster()).await?.cluster_id {
        Some(found) if Some(&found) == expected.as_ref() => Ok((source, found)),
        Some(found) => Err(AskError::WrongCluster { found }.into()),
        None => Err(SourceError::Unsupported("cluster ids".into())),
    }
}

/// `None` when no fence is due any more.
async fn await_source(promotions: &Promotions, mirror: &Str) -> Option<Identified> {
    let refresher = &promotions.refresher;
    let mut attempts = JoinSet::new();
    let mut ticks = interval(ATTEMPT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while is_due(promotions, mirror) {
        tokio::select! {
            biased;
            Some(Ok(attempt)) = attempts.join_next() => match attempt {
                Ok(identified) => return Some(identified),
                Err(error) => refresher.set_fence_delay(mirror, Some(format!("{error}"))),
            },
            _ = ticks.tick() => {
                let expected = promotions.broker.config(mirror).source_cluster_id();
                // The mirror's own client also knows the brokers that are no bootstrap servers.
                for source in refresher.probe(mirror).into_iter().chain(refresher.source(mirror)) {
                    attempts.spawn(identify(source, expected.clone()));
                }
            }
        }
    }
    None
}

struct Fencer<'a> {
    promotions: &'a Promotions,
    mirror: &'a Str,
    source: &'a dyn Source,
    cluster_id: Str,
}

impl Fencer<'_> {
    /// Advances each requested fence by one state. A topic that must wait holds up no other.
    async fn round(&self) -> Result<(), SourceError> {
        let broker = &self.promotions.broker;
        let image = broker.image();
        let requested = Fence::all(&image, self.mirror).filter(|(_, fence)| fence.is_requested());
        let requested = Vec::from_iter(requested);
        if requested.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(requested.iter().map(|(topic, _)| topic.clone()));
        let topics = within(PREFLIGHT_MS_MAX, self.source.topics(names.clone())).await?;
        let (acls, otherwise) = match within(PREFLIGHT_MS_MAX, self.source.acls()).await {
            Ok(acls) => (acls.valid, Acls::Absent),
            Err(SourceError::Unsupported(_)) => (Vec::new(), Acls::Disabled),
            Err(SourceError::Denied(_)) => (Vec::new(), Acls::Hidden),
            Err(error) => return Err(error),
        };
        let found = SourceFences::new(&broker.settings.cluster_id, self.mirror, acls);
        let fenceable = found.fenceable(&BTreeSet::from_iter(names));
        // After the ACLs: a Tarn source that mirrors a topic back lifts only the fences that exist.
        let conflicts = Vec::from_iter(topics.iter().map(|topic| self.conflict(&image, topic)));
        let conflicts = within(PREFLIGHT_MS_MAX, async { Ok(join_all(conflicts).await) }).await?;
        let mut changes = Vec::new();
        let mut outcome = Ok(());
        for ((topic, from), conflict) in requested.into_iter().zip(conflicts) {
            // Its own ACLs prove a fence only after the request that creates them.
            let is_proven = from == Fence::Setting || !found.needs_acls(&topic, None);
            let acls = if found.is_fenced(&topic) && is_proven {
                Acls::Fenced
            } else if fenceable.contains(&topic) {
                Acls::Fenceable
            } else {
                otherwise
            };
            match conflict.map(|conflict| survey::next(from, conflict, acls)) {
                Ok(Some(to)) => changes.push(FenceChange { topic, from, to }),
                Ok(None) => outcome = Err(SourceError::Denied(NoFence::Denied.to_string())),
                Err(error) => outcome = Err(error),
            }
        }
        let mut setting = self.store(changes).await?;
        setting.retain(|change| change.to == Fence::Setting);
        self.create(&found, setting).await.and(outcome)
    }

    /// Why the source's topic must stay writable, if it must.
    async fn conflict(
        &self,
        image: &Image,
        topic: &TopicAnswer,
    ) -> Result<Option<NoFence>, SourceError> {
        let topic = match topic {
            TopicAnswer::Present(topic) => topic,
            TopicAnswer::Absent => return Ok(Some(NoFence::OtherTopic)),
            TopicAnswer::Unknown(reason) => return Err(SourceError::Other(reason.clone())),
        };
        let Some(member) = image.membership(&topic.name) else {
            return Ok(Some(NoFence::NotFailedOver));
        };
        if !member.source_topic_id.is_zero() && topic.id != Some(member.source_topic_id) {
            return Ok(Some(NoFence::OtherTopic));
        }
        let refresher = &self.promotions.refresher;
        let has_returned = refresher.has_taken_back(self.source, image, topic).await?;
        Ok(has_returned.then_some(NoFence::Failback))
    }

    async fn create(
        &self,
        found: &SourceFences,
        mut setting: Vec<FenceChange>,
    ) -> Result<(), SourceError> {
        let topics = Vec::from_iter(setting.iter().map(|change| change.topic.clone()));
        let acls = found.acls_of(topics.iter());
        let created = within(PREFLIGHT_MS_MAX, self.source.create_acls(acls)).await;
        if created.is_ok() {
            self.promotions
                .claim_denials(self.mirror, Fence::Setting, &topics)
                .await;
        }
        let Err(SourceError::Denied(_)) = created else {
            return created;
        };
        for change in &mut setting {
            change.from = Fence::Setting;
            change.to = Fence::Impossible(NoFence::Denied);
        }
        self.store(setting).await.map(drop)
    }

    /// Has the controller decide, also if nothing changes, because this broker's metadata may be
    /// old. Returns the changes that hold.
    async fn store(&self, mut changes: Vec<FenceChange>) -> Result<Vec<FenceChange>, SourceError> {
        let broker = &self.promotions.broker;
        let mirror = self.mirror.clone();
        let proposed = changes.clone();
        let cluster_id = self.cluster_id.clone();
        let decide = move |image: &Image| {
            if fence::source_cluster_id(image, &mirror) != Some(&cluster_id) {
                return Err(MirrorError::UnknownMirror(mirror.to_string()));
            }
            let records = proposed
                .iter()
                .filter_map(|change| change.decide(image, &mirror));
            Ok(records.collect())
        };
        let decided = broker.decide_records(STORE_PROMOTION, decide).await;
        decided.map_err(|error| SourceError::Other(error.to_string()))?;
        let image = broker.image();
        changes.retain(|change| Fence::of(&image, self.mirror, &change.topic) == Some(change.to));
        for alike in changes.chunk_by(|left, right| left.to == right.to) {
            self.report(alike[0].to, &count(alike.len(), "topic"));
        }
        Ok(changes)
    }

    fn report(&self, state: Fence, topics: &str) {
        let event = |text: String| Event::of_mirror(self.mirror, EventKind::Failover, text);
        let event = match state {
            Fence::Kept => {
                self.promotions.refresher.forget_seen_fences(self.mirror);
                event(format!("fenced {topics} at the source after a failover"))
            }
            Fence::Impossible(reason) => {
                event(format!("cannot fence {topics}: {reason}")).warning()
            }
            Fence::Released => event(format!("withdrew the fence of {topics}")).warning(),
            Fence::Held | Fence::Pending | Fence::Setting => return,
        };
        self.promotions.history.record(event);
    }
}
