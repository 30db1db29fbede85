//! Serves the action with which a failback records what it has changed on the source. A fenced run
//! is recorded too, because its change has happened.

use tarn_mirror_control::access::need;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::error::{MirrorError, unknown_action};
use tarn_mirror_control::history::{Event, EventKind, History};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::failback::CHECKPOINT_GROUP_PREFIX;
use tarn_mirror_model::words::count;
use tarn_security::acl::Operation::Read;
use tarn_security::acl::Resource;
use tarn_wire::messages::FailbackMirrorTopicsRequest;

/// The caller needs the permissions of a run.
pub(super) fn serve(
    broker: &Broker,
    history: &History,
    caller: &Caller,
    request: &FailbackMirrorTopicsRequest,
) -> Result<(), MirrorError> {
    let mirror = &request.mirror_name;
    let checkpoints = format!("{CHECKPOINT_GROUP_PREFIX}{mirror}");
    need(&caller.rights, Read, Resource::group(&checkpoints))?;
    let image = broker.image();
    if image.mirror(mirror).is_none() {
        return Err(MirrorError::UnknownMirror(mirror.to_string()));
    }
    let act = Act::from_wire(request.act).ok_or_else(|| unknown_action(request.act))?;
    let author = caller.author();
    let mut effect = Effect::new(act, &author);
    for (topic, number) in request.topics.iter().zip(&request.counts) {
        need(&caller.rights, Read, Resource::topic(topic))?;
        if image.topic(topic).is_none() {
            let text = "a topic of the failback does not exist";
            return Err(MirrorError::InvalidRequest(text.into()));
        }
        effect = effect.count(topic, *number);
    }
    let total = effect.counts.values().copied().fold(0, i64::saturating_add);
    let what = match act {
        Act::ReplaceKeys => format!("{} overwritten on the source", count(total, "key")),
        // The tool of 0.5.0 sends these two when it finishes the replacement of a log.
        Act::BeginSourceDeletion => "deletion of old logs on the source begun".to_owned(),
        Act::DeleteOnSource => {
            let records = count(total, "lost record");
            format!("old logs with {records} deleted on the source")
        }
        _ => return Err(unknown_action(request.act)),
    };
    let topics = effect.counts.iter().map(|(topic, number)| match number {
        0 => topic.clone(),
        _ => format!("{topic} ({number})"),
    });
    let text = format!("{what} by {author}: {}", Vec::from_iter(topics).join(", "));
    let event = Event::of_mirror(mirror, EventKind::Failback, text);
    history.record(event.with_effect(effect));
    Ok(())
}
