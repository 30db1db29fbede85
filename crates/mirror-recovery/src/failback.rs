//! The broker's part of a failback to Apache Kafka: it fences runs and reports their state. The
//! tool does the copy.

mod consent;
mod record;

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_metadata::failback::{Cutover, FailbackPhase, FailbackState};
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::access::{need, need_topic};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::failback::FailbackStep;
use tarn_mirror_control::commands::{drill, new_topics};
use tarn_mirror_control::durable::STORE_FAILBACK;
use tarn_mirror_control::error::{MirrorError, unavailable, unknown_action};
use tarn_mirror_control::history::{Event, EventKind, History};
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::failback::{CHECKPOINT_GROUP_PREFIX, FailbackAction};
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::words::span;
use tarn_security::acl::Operation::{Alter, Describe, Read};
use tarn_security::acl::{Resource, Rights};
use tarn_types::topics::is_internal;
use tarn_wire::Str;
use tarn_wire::messages::failback_mirror_topics_response::FailbackTopic;
use tarn_wire::messages::{FailbackMirrorTopicsRequest, FailbackMirrorTopicsResponse};

/// The maximum number of topics that an event names.
const NAMED_TOPICS_MAX: usize = 10;

/// Serves FailbackMirrorTopics.
pub struct Failbacks {
    broker: Arc<Broker>,
    history: History,
}

impl Failbacks {
    pub(crate) fn new(broker: Arc<Broker>, history: History) -> Failbacks {
        Failbacks { broker, history }
    }

    /// Serves FailbackMirrorTopics.
    pub async fn serve(
        &self,
        caller: &Caller,
        request: FailbackMirrorTopicsRequest,
    ) -> Result<FailbackMirrorTopicsResponse, MirrorError> {
        need(
            &caller.rights,
            Describe,
            Resource::mirror(&request.mirror_name),
        )?;
        let action = FailbackAction::from_wire(request.action)
            .ok_or_else(|| unknown_action(request.action))?;
        if action == FailbackAction::Describe {
            let image = self.broker.latest_image().await?;
            return self.describe(&image, &caller.rights, &request.mirror_name);
        }
        if action == FailbackAction::Consent {
            return consent::serve(&self.broker, &self.history, caller, request).await;
        }
        if action == FailbackAction::Record {
            record::serve(&self.broker, &self.history, caller, &request)?;
            return Ok(FailbackMirrorTopicsResponse::default());
        }
        let step = FailbackStep {
            mirror: request.mirror_name,
            action,
            run: request.run_id,
            topics: request.topics.into_iter().collect(),
            planned_at_offset: request.planned_at_offset,
            keep_offsets: (request.keep_offsets >= 0).then_some(request.keep_offsets > 0),
            options: request.options,
            differences: request.differences,
            now_ms: self.broker.now_ms(),
        };
        check_rights(&caller.rights, &step)?;
        let event = event_of(caller, &step);
        // A confirmation is a decision too, so that it sees every committed change.
        let decide = move |image: &Image| step.decide(image);
        let mut response = FailbackMirrorTopicsResponse::default();
        match self.broker.decide_records(STORE_FAILBACK, decide).await {
            Ok(()) => event
                .into_iter()
                .for_each(|event| self.history.record(event)),
            Err(MirrorError::InvalidStates(reason)) => {
                response.fenced_because = Some(reason.into());
            }
            Err(error) => return Err(error),
        }
        Ok(response)
    }

    fn describe(
        &self,
        image: &Image,
        rights: &Rights,
        mirror: &Str,
    ) -> Result<FailbackMirrorTopicsResponse, MirrorError> {
        if image.mirror(mirror).is_none_or(|keys| keys.is_empty()) {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        let drills = image
            .mirrors()
            .flat_map(|(name, _)| drill::list(image, name));
        let drills = BTreeSet::from_iter(drills.map(|drill| &drill.topic.name));
        let hold_ms = self.broker.replicas.tombstone_hold_ms(image, mirror);
        let new = new_topics::list(image, mirror);
        let new = BTreeSet::from_iter(new.into_iter().map(|topic| &topic.name));
        let mut topics = Vec::new();
        for name in image.topics().iter().map(|topic| &topic.name) {
            let member = image.membership(name);
            let is_listed = match member {
                Some(member) => member.mirror == *mirror && member.desired == DesiredState::Stopped,
                None => {
                    !is_internal(name)
                        && !drills.contains(name)
                        && rights.may(Describe, Resource::topic(name))
                }
            };
            if is_listed {
                let state = FailbackState::of(image, mirror, name);
                // A run lists the last offsets once each leader has reported the cutover.
                if state.cutover == Cutover::Done && !self.broker.replicas.is_cut_over(name) {
                    return Err(unavailable("this broker has not applied the cutover yet"));
                }
                topics.push(FailbackTopic {
                    cutover: state.cutover as i8,
                    name: name.clone(),
                    is_member: member.is_some(),
                    is_new: new.contains(name),
                    since_ms: state.since_ms,
                    phase: state.run_phase() as i8,
                    keeps_offsets: state.keeps_offsets,
                    tombstone_hold_ms: if member.is_some() { hold_ms } else { 0 },
                    ..Default::default()
                });
            }
        }
        Ok(FailbackMirrorTopicsResponse {
            metadata_offset: image.offset(),
            lacks_alter: !rights.may(Alter, Resource::mirror(mirror)),
            topics,
            ..Default::default()
        })
    }
}

fn check_rights(rights: &Rights, step: &FailbackStep) -> Result<(), MirrorError> {
    need(rights, Alter, Resource::mirror(&step.mirror))?;
    let mut topics = step.topics.iter();
    if matches!(
        step.action,
        FailbackAction::Release | FailbackAction::CutOver
    ) {
        return topics.try_for_each(|topic| need_topic(rights, topic));
    }
    if step.action == FailbackAction::Salvaged {
        return topics.try_for_each(|topic| need(rights, Read, Resource::topic(topic)));
    }
    let checkpoints = format!("{CHECKPOINT_GROUP_PREFIX}{}", step.mirror);
    need(rights, Read, Resource::group(&checkpoints))?;
    topics.try_for_each(|topic| need(rights, Read, Resource::topic(topic)))
}

fn event_of(caller: &Caller, step: &FailbackStep) -> Option<Event> {
    let (what, act) = match step.action {
        FailbackAction::Describe | FailbackAction::Confirm | FailbackAction::Salvaged => {
            return None;
        }
        FailbackAction::CaughtUp | FailbackAction::Rejected | FailbackAction::Consent => {
            return None;
        }
        FailbackAction::Record => return None,
        _ if step.topics.is_empty() => return None,
        FailbackAction::Begin => ("begun", Some(Act::BeginFailback)),
        FailbackAction::Copy => ("copy started", Some(Act::CopyBack)),
        FailbackAction::CutOver => ("cutover", None),
        FailbackAction::Finish => ("copy verified", Some(Act::FinishFailback)),
        FailbackAction::Release => ("released", Some(Act::Release)),
    };
    let names = step.topics.iter().take(NAMED_TOPICS_MAX).map(Str::as_str);
    let mut text = format!(
        "{what} by {} from {}: {}",
        caller.principal,
        caller.address,
        Vec::from_iter(names).join(", ")
    );
    if let more @ 1.. = step.topics.len().saturating_sub(NAMED_TOPICS_MAX) {
        text += &format!(" and {more} more");
    }
    let mut event = Event::of_mirror(&step.mirror, EventKind::Failback, text);
    if let Some(act) = act {
        let topics = step.topics.iter().map(Str::as_str);
        event = event.with_effect(Effect::new(act, &caller.author()).on_topics(topics));
    }
    Some(event)
}

/// Whether the topic's log on Kafka is expected to grow, because a failback writes to it or has
/// returned its applications.
pub(crate) fn has_returned(image: &Image, mirror: &str, topic: &str) -> bool {
    FailbackState::of(image, mirror, topic).phase >= FailbackPhase::Copying
}

/// The failbacks of a mirror's topics, and the tombstones that are kept for them.
pub(crate) fn notices(broker: &Broker, mirror: &Str) -> Vec<Notice> {
    let image = broker.image();
    let hold_ms = broker.replicas.tombstone_hold_ms(&image, mirror);
    let mut notices = Vec::new();
    for (topic, member) in image.members_of(mirror) {
        if member.desired != DesiredState::Stopped {
            continue;
        }
        let state = FailbackState::of(&image, mirror, topic);
        // The applications stay on Kafka, also after a release.
        if state.is_released && state.phase != FailbackPhase::Finished {
            continue;
        }
        let progress = match state.phase {
            FailbackPhase::NotBegun => None,
            _ if state.is_reverted() => None,
            FailbackPhase::Begun | FailbackPhase::Copying => Some((
                Cause::FailbackUnfinished,
                "the failback to Kafka has not finished; the verdict of tarn mirror status says \
                 what continuing it does",
            )),
            FailbackPhase::Finished => Some((
                Cause::FailbackVerified,
                "the copy on Kafka is verified, and Kafka's new records are not mirrored yet; the \
                 verdict of tarn mirror status has the next step",
            )),
        };
        if let Some((cause, text)) = progress {
            notices.push(Notice::of_topic(cause, topic, text).since(state.since_ms));
        }
        if hold_ms > 0 && !state.is_released && broker.replicas.is_compacted(&image, topic) {
            let text = format!(
                "tombstones written since the failover are kept {} longer than \
                 delete.retention.ms, for a failback; tarn mirror failback --release ends this",
                span(hold_ms)
            );
            notices.push(Notice::of_topic(Cause::Tombstones, topic, text));
        }
    }
    notices
}

/// The topics that were created during an outage, and have records on this broker.
pub(crate) fn new_topic_notices(broker: &Broker, mirror: &str) -> Vec<Notice> {
    const TEXT: &str =
        "it was created after the failover, and its records are only on this cluster";
    let image = broker.image();
    let mut notices = Vec::new();
    for topic in new_topics::list(&image, mirror) {
        let has_records = |index: i32| {
            let partition = broker.replicas.partition_by_id(&topic.id, index);
            partition.is_ok_and(|led| led.log().log_end_offset() > led.log().log_start_offset())
        };
        if led_by(topic, broker.id()).any(has_records) {
            notices.push(Notice::of_topic(Cause::NewTopic, &topic.name, TEXT));
        }
    }
    notices
}
