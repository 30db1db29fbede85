//! The stored state of each topic's fence at the source, and the decisions about the late fence
//! that a failover requests. Pure.
//!
//! A late fence goes from `Pending` through `Setting` to `Kept`, and is then a promotion's fence.
//! The controller commits `Setting` before each request to the source. So whatever withdraws the
//! fence either prevents that request, or knows that there may be something to lift.
//!
//! The stored value also has the fence's [`Denial`], as in `kept;own`.

use std::collections::BTreeSet;

use tarn_metadata::failback::{Cutover, FailbackPhase, FailbackState};
use tarn_metadata::{DesiredState, Image, Record};
use tarn_mirror_model::config::SOURCE_CLUSTER_ID;
use tarn_mirror_model::promotion::fence::{Denial, denies_all_writes};
use tarn_wire::Str;

use super::definition::{config_record, hidden_keys};

const KEY_PREFIX: &str = ".fence.";

/// What is to become of a fence that may stand at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fence {
    /// The promotion holds it.
    Held,
    /// Its topic has moved here: it stays until an operator lifts it, and is not set again.
    Kept,
    /// The brokers lift it.
    Released,
    /// The brokers set it when the source responds. Nothing has been sent.
    Pending,
    /// The same, but the source may have it already.
    Setting,
    /// The brokers have given up. A fence that came weeks later would be a surprise.
    Impossible(NoFence),
}

/// Why a late fence cannot be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe them")]
pub enum NoFence {
    #[error("the topic has not failed over")]
    NotFailedOver,
    #[error("the source's cluster id is unknown")]
    UnknownSource,
    #[error("the failback of the topic has begun")]
    Failback,
    #[error("the topic is fenced on this cluster")]
    FencedHere,
    #[error("the source has deleted or recreated the topic")]
    OtherTopic,
    #[error("the source has no authorizer")]
    NoAuthorizer,
    #[error("the mirror's principal needs DESCRIBE and ALTER on the source cluster")]
    Denied,
    #[error("the topic has no ACL at the source, and the first one could lock out its consumers")]
    NoAcl,
}

/// The stored values. A state without one is not stored.
const NAMES: [(Fence, &str); 12] = [
    (Fence::Held, "held"),
    (Fence::Kept, "kept"),
    (Fence::Released, "released"),
    (Fence::Pending, "pending"),
    (Fence::Setting, "setting"),
    (Fence::Impossible(NoFence::UnknownSource), "unknown-source"),
    (Fence::Impossible(NoFence::Failback), "failback"),
    (Fence::Impossible(NoFence::FencedHere), "fenced-here"),
    (Fence::Impossible(NoFence::OtherTopic), "other-topic"),
    (Fence::Impossible(NoFence::NoAuthorizer), "no-authorizer"),
    (Fence::Impossible(NoFence::Denied), "denied"),
    (Fence::Impossible(NoFence::NoAcl), "no-acl"),
];

const DENIAL_NAMES: [(Denial, &str); 3] = [
    (Denial::Own, "own"),
    (Denial::Foreign, "foreign"),
    (Denial::Vanished, "vanished"),
];

fn stored_value<'a>(image: &'a Image, mirror: &str, topic: &str) -> Option<&'a str> {
    let key = format!("{KEY_PREFIX}{topic}");
    image.mirror(mirror)?.get(key.as_str()).map(Str::as_str)
}

impl Fence {
    fn parse(value: &str) -> Option<Fence> {
        let state = value.split(';').next()?;
        NAMES
            .into_iter()
            .find_map(|(fence, name)| (name == state).then_some(fence))
    }

    /// The stored state of a topic's fence.
    pub fn of(image: &Image, mirror: &str, topic: &str) -> Option<Fence> {
        Fence::parse(stored_value(image, mirror, topic)?)
    }

    /// The stored states of a mirror, by topic.
    pub fn all<'a>(image: &'a Image, mirror: &str) -> impl Iterator<Item = (Str, Fence)> + use<'a> {
        hidden_keys(image, mirror, KEY_PREFIX)
            .filter_map(|(topic, value)| Some((topic.into(), Fence::parse(value)?)))
    }

    /// The topics whose fence is in this state.
    pub fn topics(self, image: &Image, mirror: &str) -> BTreeSet<Str> {
        Fence::all(image, mirror)
            .filter_map(|(topic, fence)| (fence == self).then_some(topic))
            .collect()
    }

    /// Whether the brokers are trying to set it.
    pub fn is_requested(self) -> bool {
        matches!(self, Fence::Pending | Fence::Setting)
    }

    /// What becomes of a requested fence that must not stand.
    pub fn withdrawn(self, reason: NoFence) -> Fence {
        match self {
            Fence::Setting => Fence::Released,
            _ => Fence::Impossible(reason),
        }
    }
}

fn record(mirror: &str, topic: &str, fence: Option<Fence>, denial: Option<Denial>) -> Record {
    let name = NAMES
        .into_iter()
        .find_map(|(named, name)| (Some(named) == fence).then_some(name));
    let denial_name = DENIAL_NAMES
        .into_iter()
        .find_map(|(named, name)| (Some(named) == denial).then_some(name));
    let value = name.map(|name| match denial_name {
        Some(denial_name) => format!("{name};{denial_name}"),
        None => name.to_owned(),
    });
    config_record(mirror, &format!("{KEY_PREFIX}{topic}"), value.as_deref())
}

/// Changes the state of a fence. Its stored denial stays for as long as it applies.
pub(super) fn fence_record(
    image: &Image,
    mirror: &str,
    topic: &str,
    fence: Option<Fence>,
) -> Record {
    let denial = stored_denial(image, mirror, topic).filter(|denial| match fence {
        Some(Fence::Kept | Fence::Released) => true,
        // A new fence has not vanished.
        Some(Fence::Held | Fence::Setting) => *denial != Denial::Vanished,
        Some(Fence::Pending | Fence::Impossible(_)) | None => false,
    });
    record(mirror, topic, fence, denial)
}

/// What the mirror last knew about the denial of a topic's fence.
pub fn stored_denial(image: &Image, mirror: &str, topic: &str) -> Option<Denial> {
    let (_, stored_name) = stored_value(image, mirror, topic)?.split_once(';')?;
    DENIAL_NAMES
        .into_iter()
        .find_map(|(denial, name)| (name == stored_name).then_some(denial))
}

/// Stores the denials of the fences that are still in the state `fence`.
pub(crate) fn denial_records(
    image: &Image,
    mirror: &str,
    fence: Fence,
    denials: &[(Str, Option<Denial>)],
) -> Vec<Record> {
    let mut records = Vec::new();
    for (topic, denial) in denials {
        let is_current = Fence::of(image, mirror, topic) == Some(fence);
        if is_current && stored_denial(image, mirror, topic) != *denial {
            records.push(record(mirror, topic, Some(fence), *denial));
        }
    }
    records
}

/// Whether a failover's fence denies writes at the source, as far as the metadata shows.
pub fn is_in_force(image: &Image, mirror: &str, topic: &str) -> bool {
    let exists = stored_denial(image, mirror, topic).is_some_and(|it| it != Denial::Vanished);
    exists && Fence::of(image, mirror, topic) == Some(Fence::Kept)
}

/// Whether a fence that still stands has lost its purpose: it was released, or its topic no longer
/// exists on this cluster. Any other fence is the normal state after a failover.
pub fn is_left_over(image: &Image, mirror: &str, topic: &str) -> bool {
    let fence = Fence::of(image, mirror, topic);
    fence == Some(Fence::Released) || (fence == Some(Fence::Kept) && image.topic(topic).is_none())
}

/// The topics whose denial at the source of `mirror` was created by a mirror of this cluster. That
/// includes a denial that has just been lifted, because a broker of the source may still list it.
pub fn own_denials(image: &Image, mirror: &str) -> BTreeSet<Str> {
    let source = source_cluster_id(image, mirror);
    let mut topics = BTreeSet::new();
    for (other, _) in image.mirrors() {
        if source_cluster_id(image, other) != source {
            continue;
        }
        for (topic, fence) in Fence::all(image, other) {
            let denial = stored_denial(image, other, &topic);
            let is_lifted = fence == Fence::Released && denial == Some(Denial::Vanished);
            if is_lifted || denial == Some(Denial::Own) {
                topics.insert(topic);
            }
        }
    }
    topics
}

pub(super) fn is_removed(image: &Image, mirror: &str, topic: &str) -> bool {
    let member = image.membership(topic);
    member.is_some_and(|member| member.mirror == *mirror && member.desired == DesiredState::Stopped)
}

/// The only cluster that the mirror may fence.
pub fn source_cluster_id<'a>(image: &'a Image, mirror: &str) -> Option<&'a Str> {
    image
        .mirror(mirror)?
        .get(SOURCE_CLUSTER_ID)
        .filter(|id| !id.is_empty())
}

/// What would prevent a late fence once the topic has failed over.
pub fn preview(image: &Image, mirror: &str, topic: &Str) -> Result<(), NoFence> {
    let failback = FailbackState::of(image, mirror, topic);
    if source_cluster_id(image, mirror).is_none() {
        Err(NoFence::UnknownSource)
    } else if failback.phase != FailbackPhase::NotBegun
        && failback.cutover != Cutover::Done
        && !failback.is_reverted()
    {
        Err(NoFence::Failback)
    } else if denies_all_writes(image, topic) {
        Err(NoFence::FencedHere)
    } else {
        Ok(())
    }
}

/// Whether this cluster has taken the topic's writes over, and may fence the source.
pub fn check(image: &Image, mirror: &str, topic: &Str) -> Result<(), NoFence> {
    if !is_removed(image, mirror, topic) || image.topic(topic).is_none() {
        return Err(NoFence::NotFailedOver);
    }
    // A fence would leave neither cluster writable.
    if FailbackState::of(image, mirror, topic).cutover == Cutover::Done {
        return Err(NoFence::Failback);
    }
    preview(image, mirror, topic)
}

/// Requests a late fence, also one that was lifted or found impossible before.
pub fn request(image: &Image, mirror: &str, topic: &Str) -> Option<Record> {
    check(image, mirror, topic).ok()?;
    let next = match Fence::of(image, mirror, topic) {
        Some(Fence::Pending | Fence::Setting) => return None,
        None | Some(Fence::Impossible(_)) => Fence::Pending,
        Some(Fence::Held | Fence::Kept | Fence::Released) => Fence::Setting,
    };
    Some(fence_record(image, mirror, topic, Some(next)))
}

/// Cancels a late fence that is not set yet.
pub(super) fn cancel(image: &Image, mirror: &str, topic: &str) -> Option<Record> {
    let next = match Fence::of(image, mirror, topic)? {
        Fence::Pending | Fence::Impossible(_) => None,
        Fence::Setting => Some(Fence::Released),
        Fence::Held | Fence::Kept | Fence::Released => return None,
    };
    Some(fence_record(image, mirror, topic, next))
}

/// What the mirror's coordinator has concluded about a requested fence.
#[derive(Clone, Debug)]
pub struct FenceChange {
    /// The topic.
    pub topic: Str,
    /// The state that the conclusion is based on.
    pub from: Fence,
    /// The next state.
    pub to: Fence,
}

impl FenceChange {
    /// `None` if nothing changes, or if the state has changed meanwhile.
    pub fn decide(&self, image: &Image, mirror: &str) -> Option<Record> {
        let stored = Fence::of(image, mirror, &self.topic).filter(|fence| *fence == self.from)?;
        let next = match check(image, mirror, &self.topic) {
            Ok(()) => self.to,
            Err(reason) => stored.withdrawn(reason),
        };
        (next != stored).then(|| fence_record(image, mirror, &self.topic, Some(next)))
    }
}

#[cfg(test)]
mod tests;
