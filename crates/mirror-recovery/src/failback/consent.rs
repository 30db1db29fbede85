//! Serves the action with which a failback consents to the truncation of its topics.

use std::collections::BTreeMap;

use tarn_metadata::Image;
use tarn_mirror_control::access::{need, need_topic};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::consent::{ConsentStep, Verified};
use tarn_mirror_control::durable::STORE_FAILBACK;
use tarn_mirror_control::error::{MirrorError, unknown_action};
use tarn_mirror_control::history::{Event, EventKind, History};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::failback::ConsentChange;
use tarn_mirror_model::words::count;
use tarn_security::acl::Operation::{Alter, AlterConfigs};
use tarn_security::acl::Resource;
use tarn_types::LeaderEpoch;
use tarn_wire::messages::{FailbackMirrorTopicsRequest, FailbackMirrorTopicsResponse};

/// The caller needs the permissions for `mirror.allow.full.truncation`, and those for the add.
pub(super) async fn serve(
    broker: &Broker,
    history: &History,
    caller: &Caller,
    request: FailbackMirrorTopicsRequest,
) -> Result<FailbackMirrorTopicsResponse, MirrorError> {
    for operation in [Alter, AlterConfigs] {
        let mirror = Resource::mirror(&request.mirror_name);
        need(&caller.rights, operation, mirror)?;
    }
    for topic in &request.topics {
        need_topic(&caller.rights, topic)?;
    }
    let step = step_of(request, broker.now_ms())?;
    let event = event_of(caller, &step);
    let decide = move |image: &Image| step.decide(image);
    let mut response = FailbackMirrorTopicsResponse::default();
    match broker.decide_records(STORE_FAILBACK, decide).await {
        Ok(()) => event.into_iter().for_each(|event| history.record(event)),
        Err(MirrorError::InvalidStates(reason)) => response.fenced_because = Some(reason.into()),
        Err(error) => return Err(error),
    }
    Ok(response)
}

fn step_of(request: FailbackMirrorTopicsRequest, now_ms: i64) -> Result<ConsentStep, MirrorError> {
    let change = ConsentChange::from_wire(request.consent_change)
        .ok_or_else(|| unknown_action(request.consent_change))?;
    let mut verified = BTreeMap::new();
    for entry in request.verified {
        let found = Verified {
            offsets: entry.first_offset..entry.end_offset,
            epoch: LeaderEpoch(entry.leader_epoch),
        };
        verified.insert((entry.topic_name, entry.partition_index), found);
    }
    Ok(ConsentStep {
        mirror: request.mirror_name,
        change,
        run: request.run_id,
        topics: request.topics.into_iter().collect(),
        verified,
        planned_at_offset: request.planned_at_offset,
        now_ms,
    })
}

fn event_of(caller: &Caller, step: &ConsentStep) -> Option<Event> {
    if step.change != ConsentChange::Give || step.topics.is_empty() {
        return None;
    }
    let unsaved = step.verified.values().filter(|it| !it.offsets.is_empty());
    let text = format!(
        "truncation allowed by {} from {}: {}, with {} whose copied records need not be saved",
        caller.principal,
        caller.address,
        count(step.topics.len(), "topic"),
        count(unsaved.count(), "partition")
    );
    let topics = step.topics.iter().map(|topic| topic.as_str());
    let effect = Effect::new(Act::AllowTruncation, &caller.author()).on_topics(topics);
    Some(Event::of_mirror(&step.mirror, EventKind::Failback, text).with_effect(effect))
}
