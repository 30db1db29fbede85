//! The rights of each mirror request, checked before anything is looked up, so that a refusal does
//! not tell whether a mirror exists. Not here: lists and descriptions, which are filtered as they
//! are made (`answers.rs`).

use tarn_controller::{ConfigChange, ConfigOp};
use tarn_metadata::Image;
use tarn_mirror_control::access::{need, need_keys, need_patterns, need_topic};
use tarn_mirror_control::commands::{AddTopic, AddTopics, Change, ChangeTopics, TopicResult};
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_security::acl::Operation::{Alter, Create, Delete, Describe};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;

use super::requests::MirrorRequest;

/// What a request needs as a whole.
pub(super) fn check(rights: &Rights, request: &MirrorRequest) -> Result<(), MirrorError> {
    if rights.are_all() {
        return Ok(());
    }
    match request {
        MirrorRequest::Create {
            mirror, configs, ..
        } => {
            need(rights, Create, Resource::mirror(mirror))?;
            let set = |(key, value): &(Str, Option<Str>)| {
                let (key, change) = (key.clone(), ConfigChange::Set(value.clone()?));
                Some(ConfigOp { key, change })
            };
            let ops: Vec<ConfigOp> = configs.iter().filter_map(set).collect();
            need_keys(rights, mirror, None, &ops)
        }
        MirrorRequest::Add(add) => {
            need(rights, Alter, Resource::mirror(&add.mirror))?;
            let stored = add.stored_include.iter().chain(&add.stored_exclude);
            need_patterns(rights, stored.map(Str::as_str))
        }
        MirrorRequest::Change(change) if is_observer_preview(rights, change) => {
            need(rights, Describe, Resource::mirror(&change.mirror))
        }
        MirrorRequest::Change(change) => {
            need(rights, Alter, Resource::mirror(&change.mirror))?;
            match change.topics.is_empty() {
                true => need_patterns(rights, change.stored_patterns.iter().map(Str::as_str)),
                // `refuse_members` looks at them.
                false => Ok(()),
            }
        }
        // The prototype asked for ALTER at first, and for DELETE later.
        MirrorRequest::Delete { mirror, .. } => match Resource::mirror(mirror) {
            mirror if rights.may(Alter, mirror) => Ok(()),
            mirror => need(rights, Delete, mirror),
        },
        MirrorRequest::List { .. } | MirrorRequest::Describe { .. } => Ok(()),
        // Whoever is no broker was refused before the body was read.
        MirrorRequest::ReadStates(_) | MirrorRequest::WriteStates(_) | MirrorRequest::Bump(_) => {
            Ok(())
        }
    }
}

/// A failover preview by a caller who cannot fail over. Other callers get the permission checks of
/// the real request, so that their dry run predicts its result.
fn is_observer_preview(rights: &Rights, request: &ChangeTopics) -> bool {
    request.validate_only
        && request.change == Change::Remove
        && !rights.may(Alter, Resource::mirror(&request.mirror))
}

/// Puts into an add the topics that were `found` for it at the source. One that is forbidden is
/// refused if the caller named it, whether the source has it or not. If only an expression matches
/// it, a caller who may not describe it hears nothing of it.
pub(super) fn admit_found(rights: &Rights, request: &mut AddTopics, mut found: Vec<AddTopic>) {
    if rights.are_all() {
        request.topics = found;
        return;
    }
    let plain = request
        .patterns
        .iter()
        .filter(|it| Patterns::are_plain(&[it]));
    let named = request.topics.iter().map(|topic| &topic.name).chain(plain);
    let refused = named.filter_map(|name| {
        Some(AddTopic {
            name: name.clone(),
            refused: Some(need_topic(rights, name).err()?),
            ..AddTopic::default()
        })
    });
    // The first of two entries with one name counts.
    let mut topics: Vec<AddTopic> = refused.collect();
    found.retain_mut(|topic| match need_topic(rights, &topic.name) {
        Ok(()) => true,
        Err(error) => {
            topic.refused = Some(error);
            rights.may(Describe, Resource::topic(&topic.name))
        }
    });
    // A stored name is a pattern, in which a dot matches other names too.
    let joining = found.iter().filter(|topic| topic.refused.is_none());
    let joining = joining.map(|topic| topic.name.as_str());
    request.store_names = request.store_names && need_patterns(rights, joining).is_ok();
    topics.extend(found);
    request.topics = topics;
}

/// Takes the forbidden topics out of a change, and gives their results. Each is named: a failover
/// must not look complete, and who may alter a mirror may describe its topics anyway.
pub(super) fn refuse_members(
    rights: &Rights,
    image: &Image,
    request: &mut ChangeTopics,
) -> Vec<TopicResult> {
    // A pattern that is too wide is not stored, and holds up no failover of the named topics.
    if need_patterns(rights, request.stored_patterns.iter().map(Str::as_str)).is_err() {
        request.stored_patterns.clear();
    }
    let mut refused = Vec::new();
    let is_preview = is_observer_preview(rights, request);
    request.topics.retain(|(name, _)| {
        let refuse = |error| refused.push(TopicResult::refused(name, error));
        let is_member = image
            .membership(name)
            .is_some_and(|it| it.mirror == request.mirror);
        (is_preview && is_member) || need_topic(rights, name).map_err(refuse).is_ok()
    });
    // A topic can be named, and be matched by a pattern too.
    refused.sort_by(|a, b| a.name.cmp(&b.name));
    refused.dedup();
    refused
}
