//! The decisions that accept a deletion as intended (docs/mistakes.md). Pure.
//!
//! One commit stores the acceptance, deletes the copy of a lost topic, and adds the topic that has
//! replaced it at the source. So no interruption leaves a part of these changes.
//!
//! Guards A-15.

pub mod policy;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use tarn_controller::plan::plan_deletion;
use tarn_metadata::failback::FailbackState;
use tarn_metadata::{DesiredState, Image, Membership, Record};
use tarn_mirror_model::accepted::{Acceptance, Acceptances, AcceptedKind};
use tarn_mirror_model::remedy::Command;
use tarn_types::TimeMs;
use tarn_wire::{Str, Uuid};

use super::definition::config_record;
use super::{members, undo};
use crate::error::MirrorError;

/// The acceptance of a topic that no longer exists is remembered for at least this long.
const MEMORY_MS_MIN: i64 = 7 * 86_400_000;

/// What was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The source has confirmed that it has no topic of this name.
    DeletedTopic,
    /// The source has confirmed that it has another topic of this name.
    RecreatedTopic,
    /// The records below these offsets, one for each partition.
    Records(Vec<i64>),
}

/// A deletion that is to be accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The name of the topic.
    pub topic: Str,
    /// The ID of the mirror topic. It protects a later topic of the same name.
    pub topic_id: Uuid,
    /// What was deleted.
    pub loss: Loss,
}

/// Whether an undo of the topic has begun, and is neither finished nor abandoned.
pub fn has_unfinished_undo(image: &Image, topic: &str) -> bool {
    let member = image.membership(topic);
    member.is_some_and(|member| undo::is_unfinished(image, &member.mirror, topic))
}

/// Fails unless the mirror exists.
pub fn check_mirror(image: &Image, mirror: &str) -> Result<(), MirrorError> {
    if !members::mirror_exists(image, mirror) {
        return Err(MirrorError::UnknownMirror(mirror.to_owned()));
    }
    Ok(())
}

/// Fails while the topic has an unfinished undo, which contradicts an acceptance.
pub fn check_no_undo(image: &Image, mirror: &str, topic: &str) -> Result<(), MirrorError> {
    if !has_unfinished_undo(image, topic) {
        return Ok(());
    }
    Err(MirrorError::InvalidRequest(format!(
        "An undo of {topic} is unfinished. Finish it, or give it up with {}",
        Command::abandon_undo(mirror, [topic])
    )))
}

fn removal(mirror: &str, acceptance: &Acceptance) -> Vec<Record> {
    let keys = acceptance.keys().into_iter();
    keys.map(|(key, _)| config_record(mirror, &key, None))
        .collect()
}

/// Forgets the topics that are gone, once the archive can no longer list them.
fn expired(image: &Image, mirror: &str, now_ms: i64) -> Vec<Record> {
    let retention = image.archive_retention(mirror, now_ms);
    let now_ms = image.expiry_ms(now_ms);
    let horizon_ms = retention.map_or(now_ms, |windows| windows.horizon_ms(0, TimeMs(now_ms)));
    let listed_ms = now_ms.saturating_sub(horizon_ms).saturating_mul(2);
    let oldest_ms = now_ms.saturating_sub(listed_ms.max(MEMORY_MS_MIN));
    let accepted = Acceptances::of(image, mirror);
    let is_expired = |entry: &&Acceptance| {
        entry.time_ms < oldest_ms && image.topic_by_id(&entry.topic_id).is_none()
    };
    let entries = accepted.iter().filter(is_expired);
    entries.flat_map(|entry| removal(mirror, entry)).collect()
}

/// Forgets the accepted offsets that can have other records once the topics join the mirror again.
/// Those are the offsets from after a failover, and all offsets of a source without topic IDs,
/// which may have recreated the topic.
pub(super) fn forget_reused(image: &Image, mirror: &str, added: &[Str]) -> Vec<Record> {
    let may_be_reused = |entry: &Acceptance| {
        let may_be_another_topic = image.membership(&entry.topic).is_some_and(|member| {
            member.desired == DesiredState::Stopped && member.source_topic_id.is_zero()
        });
        entry.kind == AcceptedKind::LocalRecords || may_be_another_topic
    };
    let topics = added.iter().filter_map(|name| image.topic(name));
    let accepted = topics.filter_map(|topic| Acceptance::of(image, mirror, topic.id));
    let reused = accepted.filter(may_be_reused);
    reused.flat_map(|entry| removal(mirror, &entry)).collect()
}

/// The offsets to store, which include those of the earlier acceptance.
fn raised(earlier: Option<&Acceptance>, offsets: &[i64]) -> Vec<i64> {
    let accepted = |partition| earlier.map_or(0, |entry| entry.start_offset(partition));
    let offsets = (0..).zip(offsets);
    Vec::from_iter(offsets.map(|(partition, offset)| accepted(partition).max(*offset)))
}

/// The records of one deletion. There are none if the topic's loss is accepted already. An
/// acceptance of records is stored even if no offset rises, because compaction raises none.
fn accept_one(
    image: &Image,
    mirror: &Str,
    deletion: &Deletion,
    now_ms: i64,
) -> Result<Vec<Record>, MirrorError> {
    let name = &deletion.topic;
    let earlier = Acceptance::of(image, mirror, deletion.topic_id);
    if earlier.as_ref().map(|entry| entry.kind) == Some(AcceptedKind::Topic) {
        return Ok(Vec::new());
    }
    let changed = || {
        let text = format!("Topic {name} has changed since the plan. Run the command again");
        MirrorError::InvalidRequest(text)
    };
    let is_planned =
        |member: &Membership| member.mirror == *mirror && member.topic_id == deletion.topic_id;
    let member = image.membership(name).filter(|member| is_planned(member));
    let member = member.ok_or_else(changed)?;
    let topic = image.topic_by_id(&deletion.topic_id).ok_or_else(changed)?;
    check_no_undo(image, mirror, name)?;
    let has_failed_over = member.desired == DesiredState::Stopped;
    let (kind, start_offsets) = match &deletion.loss {
        Loss::Records(offsets) if offsets.len() != topic.partitions.len() => return Err(changed()),
        Loss::Records(offsets) if has_failed_over => (
            AcceptedKind::LocalRecords,
            raised(earlier.as_ref(), offsets),
        ),
        Loss::Records(offsets) => (AcceptedKind::Records, raised(earlier.as_ref(), offsets)),
        // Applications may have written to it.
        Loss::DeletedTopic | Loss::RecreatedTopic if has_failed_over => return Err(changed()),
        Loss::DeletedTopic | Loss::RecreatedTopic => (AcceptedKind::Topic, Vec::new()),
    };
    let acceptance = Acceptance {
        topic: name.clone(),
        topic_id: topic.id,
        kind,
        time_ms: now_ms,
        start_offsets,
    };
    let mut records = earlier.map_or_else(Vec::new, |entry| removal(mirror, &entry));
    for (key, value) in acceptance.keys() {
        records.push(config_record(mirror, &key, Some(&value)));
    }
    if kind == AcceptedKind::Topic {
        records.extend(policy::mark(image, mirror, topic.id, None));
        records.extend(FailbackState::removal(image, mirror, name));
        records.extend(plan_deletion(topic));
    }
    if deletion.loss == Loss::RecreatedTopic {
        let wanted = DesiredState::Mirroring;
        records.push(members::desire(
            name,
            Uuid::ZERO,
            mirror,
            wanted,
            Uuid::ZERO,
        ));
    }
    Ok(records)
}

/// Accepts all `deletions`, or none. Also returns those that were not accepted before.
pub fn accept(
    image: &Image,
    mirror: &Str,
    deletions: &[Deletion],
    now_ms: i64,
) -> Result<(Vec<Record>, Vec<Deletion>), MirrorError> {
    check_mirror(image, mirror)?;
    let mut records = Vec::new();
    let mut accepted = BTreeMap::new();
    for deletion in deletions {
        if accepted.contains_key(&deletion.topic) {
            continue;
        }
        let own = accept_one(image, mirror, deletion, now_ms)?;
        if !own.is_empty() {
            accepted.insert(deletion.topic.clone(), deletion.clone());
        }
        records.extend(own);
    }
    if !records.is_empty() {
        records.extend(expired(image, mirror, image.expiry_ms(now_ms)));
    }
    Ok((records, accepted.into_values().collect()))
}
