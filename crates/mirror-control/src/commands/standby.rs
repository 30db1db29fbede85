//! Decides when a standby has taken over, and when the standby listeners of its mirror open and
//! close (docs/moving-clients.md). Pure.
//!
//! An opening stores the names of the topics that have failed over, in a resource that outlives the
//! mirror. The listeners close with the record that returns the last of those topics, and the names
//! are removed afterwards. Guards M-50.

use std::collections::BTreeSet;

use tarn_metadata::failback::{FailbackPhase, FailbackState};
use tarn_metadata::{ConfigResource, DesiredState, Image, Record, ResourceType};
use tarn_wire::Str;
use tarn_wire::messages::ConfigRecord;

use super::definition::config_record;
use super::omissions;

/// Hidden key of a mirror with its latest [`Move`]. It is not set after a failover.
const LATEST_MOVE: &str = ".latest-move";
const AUTOMATIC: &str = "automatic";
const FAILBACK: &str = "failback";
/// Precedes the metadata offset on which the switchover was decided.
const SWITCHOVER: &str = "switchover@";

/// Why topics changed sides. Only a failover and a switchover open listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// An operator's failover.
    Failover,
    /// The commit of a switchover.
    Switchover,
    /// The copy of topics has ended, because they were excluded or deleted at the source, or
    /// because their mirror is being deleted.
    Automatic,
    /// The last topic has returned.
    Failback,
}

impl Move {
    /// The record that makes this the mirror's latest move, unless nothing changes.
    pub(super) fn to_record(self, image: &Image, mirror: &str) -> Option<Record> {
        let value = match self {
            Move::Failover => None,
            Move::Switchover => Some(format!("{SWITCHOVER}{}", image.offset())),
            Move::Automatic => Some(AUTOMATIC.to_owned()),
            Move::Failback => Some(FAILBACK.to_owned()),
        };
        (image.mirror(mirror).is_some() && latest_move(image, mirror) != value.as_deref())
            .then(|| config_record(mirror, LATEST_MOVE, value.as_deref()))
    }
}

fn latest_move<'a>(image: &'a Image, mirror: &str) -> Option<&'a str> {
    image.mirror(mirror)?.get(LATEST_MOVE).map(Str::as_str)
}

/// The topics of the mirror's latest move, if that was a switchover.
pub fn switched_topics(image: &Image, mirror: &str) -> Option<BTreeSet<Str>> {
    let offset: i64 = latest_move(image, mirror)?
        .strip_prefix(SWITCHOVER)?
        .parse()
        .ok()?;
    let switched = image
        .members_of(mirror)
        .filter(|(_, member)| member.stopped && member.change_offset > offset);
    Some(switched.map(|(topic, _)| topic.clone()).collect())
}

/// Whether the latest move was a switchover. An exclusion replaces the stored move, so it counts
/// too.
pub fn is_switched_over(image: &Image, mirror: &str) -> bool {
    match latest_move(image, mirror) {
        Some(AUTOMATIC) => failed_over(image, mirror).any(|it| omissions::is_excluded(image, it)),
        latest => latest.is_some_and(|latest| latest.starts_with(SWITCHOVER)),
    }
}

/// Whether an operator has failed over all topics of the mirror, and none is mirrored again. The
/// mirror then reserves no name and follows nothing at its source.
///
/// A mirror whose last topic the broker has stopped, because the topic was excluded or deleted at
/// the source, is still a standby. So is a mirror without topics.
pub fn has_taken_over(image: &Image, mirror: &str) -> bool {
    mirrored_topics(image, mirror).next().is_none()
        && failed_over(image, mirror).next().is_some()
        && latest_move(image, mirror) != Some(AUTOMATIC)
}

/// What a mirror means for its standby listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// There is no such mirror.
    UnknownMirror,
    /// No topic has failed over.
    Mirroring,
    /// These topics have not failed over, and others have.
    Partial(Vec<Str>),
    /// No topic is mirrored, because of a failback or because the broker removed the last one.
    Held,
    /// The failover of these topics is not complete.
    Stopping(Vec<Str>),
    /// The opening can be stored.
    Due,
    /// Applications use this cluster.
    Open,
    /// All topics have returned, and the opening can be removed.
    Returned,
}

impl Stage {
    /// The stage of `mirror` in `image`.
    pub fn of(image: &Image, mirror: &str) -> Stage {
        if opened_for(image, mirror).next().is_some() {
            // A failback of all topics leaves the omitted ones out, and must close the listeners.
            let mut served = served_topics(image, mirror);
            let is_in_use = served.any(|topic| omissions::of(image, topic).is_none());
            let mut topics = moved_topics(image, mirror);
            // Deleting every topic is not a failback.
            return match !is_in_use && topics.any(|topic| has_returned(image, topic)) {
                true => Stage::Returned,
                false => Stage::Open,
            };
        }
        if image.mirror(mirror).is_none() {
            return Stage::UnknownMirror;
        }
        if failed_over(image, mirror).next().is_none() {
            return Stage::Mirroring;
        }
        let is_held = matches!(latest_move(image, mirror), Some(AUTOMATIC | FAILBACK))
            || served_topics(image, mirror).next().is_none();
        let left = Vec::from_iter(mirrored_topics(image, mirror).cloned());
        let stopping = image
            .members_of(mirror)
            .filter(|(_, member)| member.desired == DesiredState::Stopped && !member.stopped);
        let stopping = Vec::from_iter(stopping.map(|(topic, _)| topic.clone()));
        match (is_held, left.is_empty()) {
            (true, true) => Stage::Held,
            (true, false) => Stage::Mirroring,
            (false, false) => Stage::Partial(left),
            (false, true) if stopping.is_empty() => Stage::Due,
            (false, true) => Stage::Stopping(stopping),
        }
    }
}

/// The topics of the mirror that exist and have not failed over, unless the source has lost them.
pub fn mirrored_topics<'a>(image: &'a Image, mirror: &'a str) -> impl Iterator<Item = &'a Str> {
    image
        .members_of(mirror)
        .filter(|(_, member)| member.desired != DesiredState::Stopped && !member.is_wanted())
        .map(|(topic, _)| topic)
        .filter(move |topic| !omissions::is_lost(image, mirror, topic))
}

/// The topics that have failed over and not returned. A topic can occur twice.
pub fn served_topics<'a>(image: &'a Image, mirror: &'a str) -> impl Iterator<Item = &'a Str> {
    moved_topics(image, mirror)
        .filter(|topic| image.topic(topic).is_some() && !has_returned(image, topic))
}

fn moved_topics<'a>(image: &'a Image, mirror: &'a str) -> impl Iterator<Item = &'a Str> {
    opened_for(image, mirror).chain(failed_over(image, mirror))
}

fn opened_for<'a>(image: &'a Image, mirror: &'a str) -> impl Iterator<Item = &'a Str> {
    let stored = image.configs(&ConfigResource::new(ResourceType::STANDBY, mirror));
    stored.into_iter().flat_map(|topics| topics.keys())
}

fn failed_over<'a>(image: &'a Image, mirror: &'a str) -> impl Iterator<Item = &'a Str> {
    image
        .members_of(mirror)
        .filter(|(_, member)| member.desired == DesiredState::Stopped)
        .map(|(topic, _)| topic)
}

/// Whether the topic is mirrored again, by any mirror, or its failback to Kafka has finished.
fn has_returned(image: &Image, topic: &str) -> bool {
    image.membership(topic).is_some_and(|member| {
        member.desired != DesiredState::Stopped
            || FailbackState::of(image, &member.mirror, topic).phase == FailbackPhase::Finished
    })
}

/// The records that store an opening or remove one; none in any other stage.
pub fn advance(image: &Image, mirror: &str) -> Vec<Record> {
    let mut records = before_deletion(image, mirror);
    // A repeated failback goes through its phases again, which must not open the listeners.
    if Stage::of(image, mirror) == Stage::Returned {
        records.extend(Move::Failback.to_record(image, mirror));
    }
    records
}

/// As [`advance`], for a mirror that is deleted in the same decision.
pub fn before_deletion(image: &Image, mirror: &str) -> Vec<Record> {
    let record = |topic: &Str, value: Option<&str>| {
        Record::Config(ConfigRecord {
            resource_type: ResourceType::STANDBY.0,
            resource_name: mirror.into(),
            name: topic.clone(),
            value: value.map(Str::from),
            ..Default::default()
        })
    };
    match Stage::of(image, mirror) {
        Stage::Due => served_topics(image, mirror)
            .map(|topic| record(topic, Some("open")))
            .collect(),
        Stage::Returned => opened_for(image, mirror)
            .map(|topic| record(topic, None))
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
