//! Remove, pause and resume: changing the desired state of topics that are members. None of them
//! asks the source, and remove is possible in every state.

use std::collections::BTreeSet;

use tarn_metadata::config::split_list;
use tarn_metadata::{DesiredState, Image, Record};
use tarn_mirror_model::config::applications::OFFSET_GAP_MAX;
use tarn_mirror_model::config::{MirrorConfig, TOPICS_EXCLUDE, TOPICS_INCLUDE, definition};
use tarn_mirror_model::effect::Act;
use tarn_wire::{Str, Uuid};

use super::definition::{config_record, merged};
use super::standby::Move;
use super::{Decision, TopicResult, failback, members, new_topics, omissions};
use crate::error::MirrorError;

/// What a request does to the topics that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Failover.
    Remove,
    /// Hold.
    Pause,
    /// Go on.
    Resume,
}

impl Change {
    /// As the operator types it.
    pub fn verb(self) -> &'static str {
        match self {
            Change::Remove => "remove",
            Change::Pause => "pause",
            Change::Resume => "resume",
        }
    }
}

/// A request to change topics (remove, stop, pause, resume), from its body to the decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeTopics {
    /// The mirror.
    pub mirror: Str,
    /// What.
    pub change: Change,
    /// Topics by name, with the id from the request (zero = none); before the decision, the members
    /// that the patterns match too.
    pub topics: Vec<(Str, Uuid)>,
    /// Resolved over the mirror's own topics (April 2026).
    pub patterns: Vec<Str>,
    /// Every topic of the mirror.
    pub all_topics: bool,
    /// Of a remove: taken out of include, or else put into exclude (July 2026).
    pub stored_patterns: Vec<Str>,
    /// Only say what would be done.
    pub validate_only: bool,
    /// Resume of a topic that is not paused is a success (July), for all or for these (FAILED ones,
    /// in every revision: it means "now").
    pub resume_always: bool,
    /// Topics with a FAILED partition.
    pub failed: BTreeSet<Str>,
    /// Metadata offset up to which the caller has checked the topics; `None` = it has not.
    pub state_validation_offset: Option<i64>,
    /// The offsets that each partition skips in a remove; see [`offset_gap`].
    pub offset_gap: Option<i32>,
    /// The caller of a remove has chosen not to use the consistent point.
    pub is_plain: bool,
    /// What a remove is part of.
    pub origin: Move,
    /// The time of an operator's remove, or 0 if it is part of another decision.
    pub now_ms: i64,
}

impl ChangeTopics {
    /// A request that names no topic yet.
    pub fn new(mirror: Str, change: Change) -> ChangeTopics {
        ChangeTopics {
            mirror,
            change,
            topics: Vec::new(),
            patterns: Vec::new(),
            all_topics: false,
            stored_patterns: Vec::new(),
            validate_only: false,
            resume_always: false,
            failed: BTreeSet::new(),
            state_validation_offset: None,
            offset_gap: None,
            is_plain: false,
            origin: Move::Failover,
            now_ms: 0,
        }
    }

    /// How the audit report shows it, if it does.
    pub fn act(&self) -> Option<Act> {
        (self.change == Change::Remove && self.origin != Move::Automatic).then_some(Act::FailOver)
    }
}

/// The offset gap of an operator's failover: the `requested` one, or the mirror's default.
pub fn offset_gap(config: &MirrorConfig, requested: Option<i32>) -> Result<i32, MirrorError> {
    match requested {
        None => Ok(config.offset_gap()),
        Some(gap @ 0..=OFFSET_GAP_MAX) => Ok(gap),
        Some(_) => Err(MirrorError::InvalidRequest(format!(
            "the offset gap must be between 0 and {OFFSET_GAP_MAX}"
        ))),
    }
}

/// Members of a mirror that patterns mean. Those whose desired state does not fit are left out, so
/// that a wide pattern is no error, unless they are named literally or nothing fits at all: then
/// each says why.
pub fn choose(
    image: &Image,
    request: &ChangeTopics,
    literal: &BTreeSet<Str>,
    is_chosen: &dyn Fn(&Str) -> bool,
) -> Vec<(Str, Uuid)> {
    let failed = &request.failed;
    let fits = |topic: &Str, desired: DesiredState| match request.change {
        Change::Remove => true,
        Change::Pause => desired != DesiredState::Stopped,
        Change::Resume => desired == DesiredState::Paused || failed.contains(topic),
    };
    let members: Vec<(&Str, DesiredState)> = image
        .members_of(&request.mirror)
        .filter(|(topic, _)| is_chosen(topic))
        .map(|(topic, member)| (topic, member.desired))
        .collect();
    let none_fits = !members.iter().any(|(topic, desired)| fits(topic, *desired));
    members
        .into_iter()
        .filter(|(topic, desired)| none_fits || fits(topic, *desired) || literal.contains(*topic))
        .map(|(topic, _)| (topic.clone(), Uuid::ZERO))
        .collect()
}

/// Changes desired states. Each topic gets its own result.
pub fn change_topics(image: &Image, request: &ChangeTopics) -> Result<Decision, MirrorError> {
    if !members::mirror_exists(image, &request.mirror) {
        return Err(MirrorError::UnknownMirror(request.mirror.to_string()));
    }
    let mut decision = Decision::default();
    let mut seen = BTreeSet::new();
    for (topic, id) in &request.topics {
        if !seen.insert(topic.clone()) {
            continue;
        }
        match change_one(image, request, topic, *id) {
            Ok(record) => {
                decision.records.extend(record);
                decision.topics.push(TopicResult::done(topic));
            }
            Err(error) => decision.topics.push(TopicResult::refused(topic, error)),
        }
    }
    let is_automatic = request.origin == Move::Automatic;
    omissions::carry_over(image, &request.mirror, &mut decision.records, is_automatic)?;
    let accepted = decision.topics.iter().filter(|it| it.error.is_none());
    let accepted = BTreeSet::from_iter(accepted.map(|it| &it.name));
    if request.change == Change::Remove && !is_automatic && !accepted.is_empty() {
        let reverted = failback::revert_cutovers(image, &request.mirror, &accepted, request.now_ms);
        decision.records.extend(reverted);
    }
    if request.change == Change::Remove && !decision.records.is_empty() {
        decision
            .records
            .extend(request.origin.to_record(image, &request.mirror));
        if !is_automatic {
            let outage = new_topics::begin_outage(image, &request.mirror);
            decision.records.extend(outage);
        }
    }
    let refused: Vec<&Str> = decision
        .topics
        .iter()
        .filter(|t| t.error.is_some())
        .map(|t| &t.name)
        .collect();
    // A refused request changes nothing; a name that was refused is not put on a list either.
    let all_refused = !refused.is_empty() && refused.len() == decision.topics.len();
    if request.change == Change::Remove && !all_refused {
        let patterns: Vec<String> = request
            .stored_patterns
            .iter()
            .filter(|p| !refused.contains(p))
            .map(|p| p.to_string())
            .collect();
        let records = drop_patterns(image, &request.mirror, patterns);
        decision.records.extend(records);
    }
    Ok(decision)
}

fn change_one(
    image: &Image,
    request: &ChangeTopics,
    topic: &Str,
    id: Uuid,
) -> Result<Option<Record>, MirrorError> {
    let Some(member) = image.membership(topic) else {
        return Err(match image.topic(topic) {
            Some(_) => MirrorError::TopicInNoMirror(topic.to_string()),
            None => MirrorError::UnknownTopic(topic.to_string()),
        });
    };
    if member.mirror != request.mirror {
        return Err(MirrorError::TopicNotInMirror(format!(
            "Topic '{topic}' is in mirror '{}', not in mirror '{}'",
            member.mirror, request.mirror
        )));
    }
    members::check_unchanged(member, request.state_validation_offset)?;
    if !id.is_zero() && id != member.topic_id && id != member.source_topic_id {
        return Err(MirrorError::InconsistentTopicId(format!(
            "Topic '{topic}' has id {}, not {id}",
            member.topic_id
        )));
    }
    let to = |desired| {
        Some(members::desire(
            topic,
            member.topic_id,
            &member.mirror,
            desired,
            member.source_topic_id,
        ))
    };
    match (request.change, member.desired) {
        (Change::Remove, _) if member.is_wanted() => Ok(Some(members::cleared(member))),
        (Change::Remove, DesiredState::Stopped) | (Change::Pause, DesiredState::Paused) => Ok(None),
        (Change::Remove, _) => {
            let gap = request.offset_gap.unwrap_or(0);
            Ok(Some(members::failed_over(member, gap)))
        }
        (Change::Pause, DesiredState::Stopped) => {
            Err(MirrorError::TopicBeingRemoved(topic.to_string()))
        }
        (Change::Pause, DesiredState::Mirroring) => Ok(to(DesiredState::Paused)),
        (Change::Resume, DesiredState::Paused) => Ok(to(DesiredState::Mirroring)),
        (Change::Resume, DesiredState::Stopped) => {
            Err(MirrorError::TopicNotPaused(topic.to_string()))
        }
        (Change::Resume, DesiredState::Mirroring) => {
            resume_active(request, topic, to(DesiredState::Mirroring))
        }
    }
}

fn resume_active(
    request: &ChangeTopics,
    topic: &Str,
    again: Option<Record>,
) -> Result<Option<Record>, MirrorError> {
    if request.failed.contains(topic) {
        return Ok(again);
    }
    if request.resume_always {
        Ok(None)
    } else {
        Err(MirrorError::TopicNotPaused(topic.to_string()))
    }
}

/// Removal by pattern must last: out of include, or else into exclude (July form).
fn drop_patterns(image: &Image, mirror: &Str, patterns: Vec<String>) -> Vec<Record> {
    let stored = |key: &str| {
        let default = definition(key).and_then(|d| d.default).unwrap_or_default();
        image
            .mirror(mirror)
            .and_then(|c| c.get(key))
            .map_or(default.to_owned(), |v| v.to_string())
    };
    let include = stored(TOPICS_INCLUDE);
    let listed = split_list(&include);
    let (included, others): (Vec<String>, Vec<String>) =
        patterns.into_iter().partition(|p| listed.contains(p));
    let mut records = Vec::new();
    if !included.is_empty() {
        let include = merged(&include, &[], &included);
        records.push(config_record(mirror, TOPICS_INCLUDE, Some(&include)));
    }
    // A pattern that nothing includes only needs an exclusion while there are patterns that could
    // bring the topics back.
    if !others.is_empty() && !listed.is_empty() {
        let exclude = merged(&stored(TOPICS_EXCLUDE), &others, &[]);
        records.push(config_record(mirror, TOPICS_EXCLUDE, Some(&exclude)));
    }
    records
}
