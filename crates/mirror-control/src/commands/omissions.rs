//! Decides which failed-over topics take no part in the way back (docs/failback.md). Pure.
//!
//! The exclude list alone cannot tell, because an operator can fail a topic over and exclude it
//! afterwards. So the failover by an exclusion also releases the topic. The loss of a topic is a
//! difference in its failback state, which is stored while the source still responds.

use std::collections::BTreeSet;

use tarn_metadata::failback::{FailbackPhase, FailbackState};
use tarn_metadata::{DesiredState, Image, Record};
use tarn_mirror_model::config::{MirrorConfig, TOPICS_EXCLUDE};
use tarn_mirror_model::failback::Omission;
use tarn_wire::Str;

use super::standby::{Move, mirrored_topics};
use crate::error::{MirrorError, unavailable};

pub(super) fn is_matched(image: &Image, mirror: &str, topic: &str) -> bool {
    let list = image
        .mirror(mirror)
        .and_then(|keys| keys.get(TOPICS_EXCLUDE));
    let config = MirrorConfig::new(list.map(|list| (TOPICS_EXCLUDE, list.as_str())));
    let patterns = config.failover_patterns();
    patterns.is_ok_and(|patterns| patterns.matches(topic))
}

/// `None` unless the topic has failed over, and no failback of it has begun.
pub fn of(image: &Image, topic: &str) -> Option<Omission> {
    let member = image.membership(topic);
    let mirror = &member
        .filter(|member| member.desired == DesiredState::Stopped)?
        .mirror;
    let state = FailbackState::of(image, mirror, topic);
    if state.phase != FailbackPhase::NotBegun {
        None
    } else if state.is_released && is_matched(image, mirror, topic) {
        Some(Omission::Excluded)
    } else {
        Omission::from_differences(state.differences)
    }
}

/// Whether the topic was taken out of its mirror, so that no application counts as having moved.
pub fn is_excluded(image: &Image, topic: &str) -> bool {
    of(image, topic) == Some(Omission::Excluded)
}

/// The topics of the mirror that have failed over, except for the excluded ones.
pub fn moved_topics(image: &Image, mirror: &str) -> BTreeSet<Str> {
    let members = image.members_of(mirror);
    let stopped = members.filter(|(_, member)| member.desired == DesiredState::Stopped);
    let topics = stopped.map(|(topic, _)| topic.clone());
    topics.filter(|topic| !is_excluded(image, topic)).collect()
}

/// The record that stores whether the source has lost a mirrored topic, unless nothing changes.
pub(crate) fn note_loss(image: &Image, mirror: &str, topic: &str, is_lost: bool) -> Option<Record> {
    let member = image.membership(topic)?;
    let is_mirrored = member.mirror == *mirror && member.desired != DesiredState::Stopped;
    let state = FailbackState {
        differences: if is_lost { Omission::Lost as i16 } else { 0 },
        ..FailbackState::default()
    };
    let is_news = is_mirrored && state != FailbackState::of(image, mirror, topic);
    is_news.then(|| state.to_record(image, mirror, topic))
}

/// Whether the source has lost a topic that has not failed over.
pub(super) fn is_lost(image: &Image, mirror: &str, topic: &str) -> bool {
    FailbackState::of(image, mirror, topic).differences == Omission::Lost as i16
}

/// The records of [`note_loss`] for each topic. A lost topic holds up no failover, but losing the
/// last mirrored topic must not complete an earlier failover of the others.
pub(crate) fn note_losses(image: &Image, mirror: &str, news: &[(Str, bool)]) -> Vec<Record> {
    let record = |(topic, is_lost): &(Str, bool)| note_loss(image, mirror, topic, *is_lost);
    let mut records = Vec::from_iter(news.iter().filter_map(record));
    let mut mirrored = mirrored_topics(image, mirror).peekable();
    let loses_last = mirrored.peek().is_some()
        && mirrored.all(|topic| news.iter().any(|it| it.0 == *topic && it.1));
    if loses_last && !records.is_empty() && !moved_topics(image, mirror).is_empty() {
        records.extend(Move::Automatic.to_record(image, mirror));
    }
    records
}

/// Completes `records` that change the desired states of topics that have not failed over. A loss
/// outlasts the change. If the change `is_automatic`, it releases the excluded topics.
pub(super) fn carry_over(
    image: &Image,
    mirror: &str,
    records: &mut Vec<Record>,
    is_automatic: bool,
) -> Result<(), MirrorError> {
    let mut states = Vec::new();
    for record in records.iter_mut() {
        let Record::MirrorMembership(member) = record else {
            continue;
        };
        let topic = member.topic_name.clone();
        let state = FailbackState {
            differences: FailbackState::of(image, mirror, &topic).differences,
            is_released: is_automatic && is_matched(image, mirror, &topic),
            ..FailbackState::default()
        };
        if state != FailbackState::default() && member.mirror_name.is_some() {
            // Set explicitly, so that the state can refer to it.
            member.change_offset = image.offset() + 1;
            states.push((topic, state));
        }
    }
    if states.is_empty() {
        return Ok(());
    }
    let last_offset = image.offset() + records.len() as i64;
    let changed = image.apply(records, last_offset, image.epoch());
    let (changed, _) = changed.map_err(unavailable)?;
    for (topic, state) in states {
        records.push(state.to_record(&changed, mirror, &topic));
    }
    Ok(())
}
