//! A failback's consent to truncate what was written to one topic since its latest failover. Pure.
//!
//! A hidden key of the mirror names that failover. The add keeps the key, because the leaders need
//! it afterwards, and the next failover makes it invalid. Further keys hold the offsets that the
//! failback has verified on Kafka, which a leader truncates without saving them.
//!
//! A removal can overtake an add that was checked with the consent. That add is then rejected.
//!
//! Guards M-60.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use tarn_log::EpochEntry;
use tarn_metadata::failback::{FailbackPhase, FailbackState};
use tarn_metadata::{DesiredState, Image, Record};
use tarn_mirror_model::failback::ConsentChange;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_types::LeaderEpoch;
use tarn_wire::{Str, Uuid};

use super::definition::config_record;
use crate::error::MirrorError;

const PREFIX: &str = ".consent.";
/// The partitions whose verified offsets share a key. That keeps a value below 17 kB.
const PAGE_PARTITIONS: i32 = 256;
/// An older consent no longer justifies a truncation.
const LIFETIME_MS: i64 = 86_400_000;
/// Kafka can lose records after their verification, so a later truncation saves all of them.
const VERIFICATION_LIFETIME_MS: i64 = 900_000;

/// Offsets whose committed records Kafka has. It lacks those that follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The offsets on this cluster. If the copied records are saved, the range is empty, and lies
    /// at their end.
    pub offsets: Range<i64>,
    /// The leader epoch of the last batch before their end.
    pub epoch: LeaderEpoch,
}

impl Verified {
    /// The offsets that a log with these `epochs` need not save. After an unclean election, a log
    /// can have other records at the verified offsets.
    pub(crate) fn within(&self, epochs: &[EpochEntry]) -> Range<i64> {
        let Some(index) = epochs.iter().position(|entry| entry.epoch == self.epoch) else {
            return 0..0;
        };
        let next = epochs.get(index + 1);
        let epoch_end = next.map_or(i64::MAX, |entry| entry.start_offset);
        let end = self.offsets.end.min(epoch_end);
        self.offsets.start.min(end)..end
    }
}

/// What a failback has allowed for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    /// The leader may truncate, and must save everything that is not verified.
    Valid(Option<Verified>),
    /// The leader may only finish a truncation that it has decided, and must save all of it.
    Expired,
}

impl Consent {
    /// `None` unless a failback of the topic's latest failover has consented.
    pub(crate) fn of(image: &Image, name: &MirrorPartition, now_ms: i64) -> Option<Consent> {
        let given_ms = given_at(image, &name.mirror, &name.topic)?;
        if is_expired(given_ms..now_ms) {
            return Some(Consent::Expired);
        }
        if now_ms.saturating_sub(given_ms) > VERIFICATION_LIFETIME_MS {
            return Some(Consent::Valid(None));
        }
        let key = page_key(&name.topic, name.partition / PAGE_PARTITIONS);
        let page = image.mirror(&name.mirror)?.get(key.as_str());
        let entries = page.map_or("", Str::as_str).split(';');
        let mut entries = entries.filter_map(parse_entry);
        let entry = entries.find(|(partition, _)| *partition == name.partition);
        Some(Consent::Valid(entry.map(|(_, verified)| verified)))
    }
}

/// One request that changes the consent of some topics.
#[derive(Clone, Debug)]
pub struct ConsentStep {
    /// The mirror.
    pub mirror: Str,
    /// What the request does.
    pub change: ConsentChange,
    /// The run that sends it.
    pub run: Uuid,
    /// The topics.
    pub topics: BTreeSet<Str>,
    /// By topic and partition. A partition without an entry is saved whole.
    pub verified: BTreeMap<(Str, i32), Verified>,
    /// The metadata offset on which the run is planned.
    pub planned_at_offset: i64,
    /// The time of the request.
    pub now_ms: i64,
}

impl ConsentStep {
    /// The records of all topics, or [`MirrorError::InvalidStates`] if the run is fenced for any.
    pub fn decide(&self, image: &Image) -> Result<Vec<Record>, MirrorError> {
        let mut records = Vec::new();
        for topic in &self.topics {
            let member = image.membership(topic);
            let is_added = member.is_some_and(|member| member.desired != DesiredState::Stopped);
            let is_latest_run = FailbackState::of(image, &self.mirror, topic).run == self.run;
            match self.change {
                ConsentChange::Give => records.extend(self.give(image, topic)?),
                ConsentChange::Withdraw if is_added || !is_latest_run => {}
                ConsentChange::End if !is_added => {}
                ConsentChange::Withdraw | ConsentChange::End => {
                    records.extend(removal(image, &self.mirror, topic));
                }
            }
        }
        Ok(records)
    }

    fn give(&self, image: &Image, topic: &Str) -> Result<Vec<Record>, MirrorError> {
        let fenced = |problem: &str| MirrorError::InvalidStates(format!("topic {topic} {problem}"));
        let member = image.membership(topic);
        let member = member.filter(|member| member.mirror == self.mirror);
        let member = member.ok_or_else(|| fenced("has left the mirror"))?;
        let mut records = removal(image, &self.mirror, topic);
        if member.desired == DesiredState::Stopped {
            let state = FailbackState::of(image, &self.mirror, topic);
            if state.run != self.run || self.run.is_zero() {
                return Err(fenced("belongs to a later run or failover"));
            }
            if state.phase != FailbackPhase::Finished {
                return Err(fenced("has no finished failback"));
            }
            records.extend(self.pages(image, topic)?);
        } else {
            // This run finishes the add of an interrupted one, and has verified nothing.
            if member.change_offset > self.planned_at_offset {
                return Err(fenced("is being mirrored"));
            }
            let given_ms = given_at(image, &self.mirror, topic);
            if given_ms.is_some_and(|given_ms| !is_expired(given_ms..self.now_ms)) {
                return Ok(Vec::new());
            }
        }
        let value = format!(
            "{};{};{}",
            member.topic_id, member.change_offset, self.now_ms
        );
        records.push(config_record(&self.mirror, &key(topic), Some(&value)));
        Ok(records)
    }

    fn pages(&self, image: &Image, topic: &Str) -> Result<Vec<Record>, MirrorError> {
        let count = image.topic(topic).map_or(0, |it| it.partition_count());
        let keys = (topic.clone(), i32::MIN)..=(topic.clone(), i32::MAX);
        let mut pages: BTreeMap<i32, Vec<String>> = BTreeMap::new();
        for ((_, partition), Verified { offsets, epoch }) in self.verified.range(keys) {
            let is_valid = (0..=offsets.end).contains(&offsets.start) && epoch.is_known();
            if !is_valid || !(0..count).contains(partition) {
                return Err(MirrorError::InvalidRequest(format!(
                    "the verified offsets of {topic}-{partition} are invalid"
                )));
            }
            let entry = format!("{partition},{},{},{epoch}", offsets.start, offsets.end);
            let page = pages.entry(partition / PAGE_PARTITIONS).or_default();
            page.push(entry);
        }
        let mut records = Vec::new();
        for (page, entries) in pages {
            let key = page_key(topic, page);
            records.push(config_record(&self.mirror, &key, Some(&entries.join(";"))));
        }
        Ok(records)
    }
}

/// The records that remove a topic's consent, whichever failover it belongs to.
pub(super) fn removal(image: &Image, mirror: &str, topic: &str) -> Vec<Record> {
    let first = key(topic);
    let stored = image.mirror(mirror);
    let Some(stored) = stored.filter(|stored| stored.contains_key(first.as_str())) else {
        return Vec::new();
    };
    let mut records = vec![config_record(mirror, &first, None)];
    let prefix = format!("{first}:");
    let from = (Bound::Included(prefix.as_str()), Bound::Unbounded);
    for (key, _) in stored.range::<str, _>(from) {
        if !key.starts_with(prefix.as_str()) {
            break;
        }
        records.push(config_record(mirror, key, None));
    }
    records
}

/// For a topic that is being added. The add would make the consent of an earlier failover valid.
pub(super) fn removal_if_outdated(image: &Image, mirror: &str, topic: &str) -> Vec<Record> {
    match given_at(image, mirror, topic) {
        Some(_) => Vec::new(),
        None => removal(image, mirror, topic),
    }
}

/// Whether a failback of the topic's latest failover has consented.
pub(crate) fn is_given(image: &Image, mirror: &str, topic: &str) -> bool {
    given_at(image, mirror, topic).is_some()
}

/// When the consent was given, if it belongs to the topic's latest failover.
fn given_at(image: &Image, mirror: &str, topic: &str) -> Option<i64> {
    let member = image.membership(topic)?;
    let value = image.mirror(mirror)?.get(key(topic).as_str())?;
    let mut fields = value.split(';');
    let topic_id: Uuid = fields.next()?.parse().ok()?;
    let change_offset: i64 = fields.next()?.parse().ok()?;
    let given_ms: i64 = fields.next()?.parse().ok()?;
    let is_same_topic = member.mirror == *mirror && member.topic_id == topic_id;
    let is_added = member.desired != DesiredState::Stopped;
    let is_current = is_added || member.change_offset == change_offset;
    (is_same_topic && is_current).then_some(given_ms)
}

fn is_expired(age_ms: Range<i64>) -> bool {
    age_ms.end.saturating_sub(age_ms.start) > LIFETIME_MS
}

fn key(topic: &str) -> String {
    format!("{PREFIX}{topic}")
}

/// No topic has a colon in its name.
fn page_key(topic: &str, page: i32) -> String {
    format!("{PREFIX}{topic}:{page}")
}

fn parse_entry(entry: &str) -> Option<(i32, Verified)> {
    let mut fields = entry.split(',');
    let partition: i32 = fields.next()?.parse().ok()?;
    let start: i64 = fields.next()?.parse().ok()?;
    let end: i64 = fields.next()?.parse().ok()?;
    let epoch = LeaderEpoch(fields.next()?.parse().ok()?);
    let verified = Verified {
        offsets: start..end,
        epoch,
    };
    Some((partition, verified))
}

#[cfg(test)]
mod tests;
