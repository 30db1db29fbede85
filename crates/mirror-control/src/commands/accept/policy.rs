//! Decides which lost topics `mirror.source.topic.deletion.accept.after.ms` accepts. Pure.
//!
//! A hidden key of the mirror marks each lost topic, so that its delay outlasts a restart.

use std::collections::BTreeMap;

use tarn_metadata::{Image, Record};
use tarn_mirror_model::accepted::Fate;
use tarn_types::TimeMs;
use tarn_wire::Uuid;

use crate::commands::definition::{config_record, hidden_keys};

const PREFIX: &str = ".lost.";
const HELD: &str = "held";
/// The key of a topic that the policy has accepted. Its value is the time at which its delay began.
const RETIRED_PREFIX: &str = ".retired.";
/// For this long after its delay began, such a topic counts towards a mass deletion.
const RECENT_MS: i64 = 86_400_000;
/// More lost topics than this are a mass deletion in a mirror of any size.
const LOST_TOPICS_MAX: usize = 20;
/// Several lost topics are a mass deletion if they are more than one in this many.
const LOST_SHARE_DIVISOR: usize = 5;

/// What the policy remembers of a lost topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// Its delay began at this time, in epoch ms.
    Waiting(i64),
    /// Only an operator can accept it, because it was lost in a mass deletion or had an undo.
    Held,
}

/// What is known of a mirrored topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The ID of the mirror topic.
    pub topic_id: Uuid,
    /// By the latest response of the source.
    pub fate: Fate,
    /// Whether the refresh reports it as lost too, which takes several responses.
    pub is_confirmed: bool,
    /// Whether the operator has paused it.
    pub is_paused: bool,
    /// Whether the latest restore point has it.
    pub is_archived: bool,
    /// Whether the archive can keep its logs within its disk bounds.
    pub has_room: bool,
    /// Whether it has an unfinished undo.
    pub has_undo: bool,
    /// Its stored mark.
    pub mark: Option<Mark>,
}

/// What the policy does now.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The marks that change. `None` removes one.
    pub marks: Vec<(Uuid, Option<Mark>)>,
    /// The topics whose copies are deleted.
    pub accepted: Vec<Uuid>,
}

fn is_mass_deletion(topics: &[Observed], recent: usize) -> bool {
    let lost = recent + topics.iter().filter(|topic| topic.fate.is_lost()).count();
    let all = recent + topics.len();
    lost == all || lost > LOST_TOPICS_MAX || (lost > 1 && lost * LOST_SHARE_DIVISOR > all)
}

/// `topics` has every topic of the mirror that has not failed over. A delay begins at `now_ms`,
/// and ends by `expiry_ms`, which does not follow a jump of the clock at once.
/// `recent` is the result of [`recent`].
pub fn decide(
    topics: &[Observed],
    recent: usize,
    delay_ms: i64,
    TimeMs(now_ms): TimeMs,
    expiry_ms: i64,
) -> Outcome {
    let mut outcome = Outcome::default();
    // The size of a deletion is unknown unless the source has reported on every topic.
    if delay_ms <= 0 || topics.iter().any(|topic| topic.fate == Fate::Unknown) {
        return outcome;
    }
    let is_mass = is_mass_deletion(topics, recent);
    let has_any_undo = topics.iter().any(|topic| topic.has_undo);
    for topic in topics {
        let mark = match topic.mark {
            // The undo can be more recent than the response of the source.
            Some(Mark::Held) if topic.has_undo => Some(Mark::Held),
            _ if !topic.fate.is_lost() => None,
            unchanged if !topic.is_confirmed => unchanged,
            _ if is_mass || topic.has_undo => Some(Mark::Held),
            None => Some(Mark::Waiting(now_ms)),
            unchanged => unchanged,
        };
        let is_due = match mark {
            Some(Mark::Waiting(since_ms)) => expiry_ms.saturating_sub(since_ms) >= delay_ms,
            Some(Mark::Held) | None => false,
        };
        let stays_restorable = topic.is_archived && topic.has_room;
        let is_safe = topic.is_confirmed && stays_restorable && !topic.is_paused && !has_any_undo;
        if is_due && is_safe {
            outcome.accepted.push(topic.topic_id);
        } else if mark != topic.mark {
            outcome.marks.push((topic.topic_id, mark));
        }
    }
    outcome
}

/// The stored marks of a mirror. A value that cannot be read counts as [`Mark::Held`].
pub fn marks(image: &Image, mirror: &str) -> BTreeMap<Uuid, Mark> {
    let parse = |(id, value): (&str, &str)| {
        let mark = value.parse().map_or(Mark::Held, Mark::Waiting);
        Some((id.parse::<Uuid>().ok()?, mark))
    };
    hidden_keys(image, mirror, PREFIX)
        .filter_map(parse)
        .collect()
}

/// Sets or removes a mark, if that changes it.
pub fn mark(image: &Image, mirror: &str, topic_id: Uuid, mark: Option<Mark>) -> Option<Record> {
    let key = format!("{PREFIX}{topic_id}");
    let value = mark.map(|mark| match mark {
        Mark::Waiting(since_ms) => since_ms.to_string(),
        Mark::Held => HELD.to_owned(),
    });
    let stored = image.mirror(mirror)?.get(key.as_str());
    let is_changed = stored.map(|stored| stored.as_str()) != value.as_deref();
    is_changed.then(|| config_record(mirror, &key, value.as_deref()))
}

/// Leaves the loss of a topic to an operator.
pub fn hold(image: &Image, mirror: &str, topic: &str) -> Option<Record> {
    let member = image.membership(topic)?;
    if member.mirror != *mirror || member.is_wanted() {
        return None;
    }
    mark(image, mirror, member.topic_id, Some(Mark::Held))
}

/// Removes the marks of the topics that no longer exist.
pub fn forget_deleted(image: &Image, mirror: &str) -> Vec<Record> {
    let ids = marks(image, mirror).into_keys();
    let deleted = ids.filter(|topic_id| image.topic_by_id(topic_id).is_none());
    deleted
        .filter_map(|topic_id| mark(image, mirror, topic_id, None))
        .collect()
}

fn is_recent(value: &str, expiry_ms: i64) -> bool {
    let since_ms = value.parse::<i64>();
    since_ms.is_ok_and(|since_ms| expiry_ms.saturating_sub(since_ms) < RECENT_MS)
}

/// The number of topics that the policy has accepted, and that still count as lost. Otherwise a
/// short delay would accept a mass deletion one topic at a time.
pub fn recent(image: &Image, mirror: &str, expiry_ms: i64) -> usize {
    let retired = hidden_keys(image, mirror, RETIRED_PREFIX);
    retired
        .filter(|(_, value)| is_recent(value, expiry_ms))
        .count()
}

/// Stores what [`recent`] counts, and forgets what it no longer counts. `image` is from before
/// the policy has accepted the topics.
pub fn retire(image: &Image, mirror: &str, accepted: &[Uuid], expiry_ms: i64) -> Vec<Record> {
    let mut records = Vec::new();
    for (id, value) in hidden_keys(image, mirror, RETIRED_PREFIX) {
        if !is_recent(value, expiry_ms) {
            let key = format!("{RETIRED_PREFIX}{id}");
            records.push(config_record(mirror, &key, None));
        }
    }
    let marks = marks(image, mirror);
    for topic_id in accepted {
        let since_ms = match marks.get(topic_id) {
            Some(Mark::Waiting(since_ms)) => *since_ms,
            Some(Mark::Held) | None => expiry_ms,
        };
        let key = format!("{RETIRED_PREFIX}{topic_id}");
        records.push(config_record(mirror, &key, Some(&since_ms.to_string())));
    }
    records
}
