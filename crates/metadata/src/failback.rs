//! The state of a topic's failback to Apache Kafka, which is stored in a hidden key of its mirror.
//!
//! The value names the failover that it belongs to, so it has no effect on a later one. Releases
//! that do not know the key ignore it.

use std::collections::BTreeMap;
use std::ops::Bound;

use tarn_wire::messages::ConfigRecord;
use tarn_wire::{Str, Uuid};

use crate::{Image, Record, ResourceType};

/// The first format at which every broker enforces a cutover.
pub const CUTOVER_FORMAT: i16 = 8;

const KEY_PREFIX: &str = ".failback.";
/// Stands for the failover of a topic that is in no mirror.
const NO_FAILOVER: i64 = -1;
/// A failback that stays in one unfinished phase for longer than this counts as forgotten.
const PHASE_MS_MAX: i64 = 86_400_000;
// Optional fields at the end of the value, in any order, from format level 5.
const KEEP_OFFSETS: &str = "keep-offsets";
const CLAIMED_PHASE: &str = "claimed=";
const OPTIONS: &str = "options=";
const DIFFERENCES: &str = "differences=";
const SALVAGED_AT: &str = "salvaged=";
// The same from format level 6.
const CAUGHT_UP: &str = "caught-up";
const REJECTED_AT: &str = "rejected=";
const REJECTED_OPTIONS: &str = "rejected-options=";
// The same from format level 8.
const CUTOVER: &str = "cutover=";

/// Whether a failback has ended the writes to a topic on this cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(i8)]
pub enum Cutover {
    /// The topic accepts writes.
    #[default]
    NotDone = 0,
    /// The topic rejects the writes of clients.
    Done = 1,
    /// A failover or a release has ended the cutover, so the topic accepts writes again. Kafka can
    /// have records that applications have written in between.
    Reverted = 2,
}

impl Cutover {
    /// `None` for a value of a later release.
    pub fn from_code(code: i8) -> Option<Cutover> {
        let mut values = [Cutover::NotDone, Cutover::Done, Cutover::Reverted].into_iter();
        values.find(|value| *value as i8 == code)
    }
}

/// How far the failback of a topic has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum FailbackPhase {
    /// No run has selected the topic.
    #[default]
    NotBegun = 0,
    /// A run has selected the topic, and has written no records to Kafka.
    Begun = 1,
    /// A run has found no other producer on Kafka, and may have written records.
    Copying = 2,
    /// A run has verified the copy and translated the group offsets.
    Finished = 3,
}

impl FailbackPhase {
    /// `None` for a phase of a later release.
    pub fn from_code(code: i8) -> Option<FailbackPhase> {
        use FailbackPhase::{Begun, Copying, Finished, NotBegun};
        let mut phases = [NotBegun, Begun, Copying, Finished].into_iter();
        phases.find(|phase| *phase as i8 == code)
    }
}

/// The failback of one topic since its latest failover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailbackState {
    /// How far it has got.
    pub phase: FailbackPhase,
    /// How far a run of 0.5.0 or earlier has got without ALTER on the mirror. Only the next run
    /// relies on this.
    pub claimed_phase: Option<FailbackPhase>,
    /// Whether the topic still accepts writes.
    pub cutover: Cutover,
    /// When it entered the phase, or when a failover reverted its cutover, in epoch milliseconds.
    pub since_ms: i64,
    /// The only run that may write to Kafka; zero if there is none.
    pub run: Uuid,
    /// Whether an operator has declared that no failback is pending.
    pub is_released: bool,
    /// Whether the copy pads Kafka's log, so that records keep their offsets.
    pub keeps_offsets: bool,
    /// The options of the latest run, as bits that only the tools interpret.
    pub options: i16,
    /// What differed after the latest finished run, in the same form.
    pub differences: i16,
    /// When a salvage last completed, in epoch milliseconds; 0 if none has.
    pub salvaged_at_ms: i64,
    /// Whether the copy of the latest run has caught up with the applications.
    pub is_caught_up: bool,
    /// When the plan of a run was rejected, in epoch milliseconds; 0 if a run has begun since.
    pub rejected_at_ms: i64,
    /// The options of the rejected run, in the form of `options`.
    pub rejected_options: i16,
}

impl FailbackState {
    /// The phase from which a run continues.
    pub fn run_phase(&self) -> FailbackPhase {
        self.claimed_phase.unwrap_or(self.phase)
    }

    /// Whether the cutover was reverted, and no run has begun since.
    pub fn is_reverted(&self) -> bool {
        self.cutover == Cutover::Reverted && self.run.is_zero()
    }

    /// Whether it has begun, is not given up, and has been in its phase for more than a day.
    pub fn is_overdue(&self, now_ms: i64) -> bool {
        let is_unfinished = matches!(self.phase, FailbackPhase::Begun | FailbackPhase::Copying);
        let is_given_up = self.is_released || self.is_reverted();
        is_unfinished && !is_given_up && now_ms.saturating_sub(self.since_ms) > PHASE_MS_MAX
    }

    /// The topics that reject writes because of a cutover, each with its mirror.
    pub fn cut_over_topics(image: &Image) -> BTreeMap<Str, Str> {
        let mut topics = BTreeMap::new();
        for (mirror, keys) in image.mirrors() {
            let from = (Bound::Included(KEY_PREFIX), Bound::Unbounded);
            let keys = keys.range::<str, _>(from);
            for topic in keys.map_while(|(key, _)| key.strip_prefix(KEY_PREFIX)) {
                if FailbackState::of(image, mirror, topic).cutover == Cutover::Done {
                    topics.insert(topic.into(), mirror.clone());
                }
            }
        }
        topics
    }

    /// The stored state, or the default if nothing is stored for the topic's latest failover.
    pub fn of(image: &Image, mirror: &str, topic: &str) -> FailbackState {
        let stored = image.mirror(mirror).and_then(|keys| keys.get(&*key(topic)));
        let current = stored.and_then(|value| parse(value, &failover_id(image, topic)));
        current.unwrap_or_default()
    }

    /// The record that stores this state for the topic's latest failover.
    pub fn to_record(&self, image: &Image, mirror: &str, topic: &str) -> Record {
        let mut value = format!(
            "{};{};{};{};{}",
            failover_id(image, topic),
            self.phase as i8,
            self.since_ms,
            self.run,
            self.is_released
        );
        if self.keeps_offsets {
            value = format!("{value};{KEEP_OFFSETS}");
        }
        if self.is_caught_up {
            value = format!("{value};{CAUGHT_UP}");
        }
        if let Some(phase) = self.claimed_phase {
            value = format!("{value};{CLAIMED_PHASE}{}", phase as i8);
        }
        for (name, number) in [
            (CUTOVER, self.cutover as i64),
            (OPTIONS, self.options.into()),
            (DIFFERENCES, self.differences.into()),
            (SALVAGED_AT, self.salvaged_at_ms),
            (REJECTED_AT, self.rejected_at_ms),
            (REJECTED_OPTIONS, self.rejected_options.into()),
        ] {
            if number != 0 {
                value = format!("{value};{name}{number}");
            }
        }
        record(mirror, topic, Some(&value))
    }

    /// The record that removes the topic's key, if there is one.
    pub fn removal(image: &Image, mirror: &str, topic: &str) -> Option<Record> {
        let is_stored = image.mirror(mirror)?.contains_key(&*key(topic));
        is_stored.then(|| record(mirror, topic, None))
    }
}

fn key(topic: &str) -> String {
    format!("{KEY_PREFIX}{topic}")
}

/// Changes when the topic is recreated or its desired state is set.
fn failover_id(image: &Image, topic: &str) -> String {
    let topic_id = image.topic(topic).map_or(Uuid::ZERO, |topic| topic.id);
    let member = image.membership(topic);
    let change_offset = member.map_or(NO_FAILOVER, |member| member.change_offset);
    format!("{topic_id}@{change_offset}")
}

fn parse(value: &str, failover_id: &str) -> Option<FailbackState> {
    let mut fields = value.split(';');
    if fields.next()? != failover_id {
        return None;
    }
    let mut state = FailbackState {
        phase: FailbackPhase::from_code(fields.next()?.parse().ok()?)?,
        since_ms: fields.next()?.parse().ok()?,
        run: fields.next()?.parse().ok()?,
        is_released: fields.next()?.parse().ok()?,
        ..FailbackState::default()
    };
    for field in fields {
        if field == KEEP_OFFSETS {
            state.keeps_offsets = true;
        } else if field == CAUGHT_UP {
            state.is_caught_up = true;
        } else if let Some(code) = field.strip_prefix(CUTOVER) {
            state.cutover = Cutover::from_code(code.parse().ok()?)?;
        } else if let Some(time_ms) = field.strip_prefix(REJECTED_AT) {
            state.rejected_at_ms = time_ms.parse().ok()?;
        } else if let Some(bits) = field.strip_prefix(REJECTED_OPTIONS) {
            state.rejected_options = bits.parse().ok()?;
        } else if let Some(code) = field.strip_prefix(CLAIMED_PHASE) {
            state.claimed_phase = code.parse().ok().and_then(FailbackPhase::from_code);
        } else if let Some(bits) = field.strip_prefix(OPTIONS) {
            state.options = bits.parse().ok()?;
        } else if let Some(bits) = field.strip_prefix(DIFFERENCES) {
            state.differences = bits.parse().ok()?;
        } else if let Some(time_ms) = field.strip_prefix(SALVAGED_AT) {
            state.salvaged_at_ms = time_ms.parse().ok()?;
        }
    }
    Some(state)
}

fn record(mirror: &str, topic: &str, value: Option<&str>) -> Record {
    Record::Config(ConfigRecord {
        resource_type: ResourceType::MIRROR.0,
        resource_name: mirror.into(),
        name: key(topic).into(),
        value: value.map(Into::into),
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = "AQEBAQEBAQEBAQEBAQEBAQ@7;2;1000;AgICAgICAgICAgICAgICAg;false";

    #[test]
    fn only_an_unfinished_failback_is_overdue_after_a_day() {
        use FailbackPhase::{Begun, Copying, Finished, NotBegun};
        for (phase, is_released, age_ms, expected) in [
            (Begun, false, PHASE_MS_MAX + 1, true),
            (Copying, false, PHASE_MS_MAX + 1, true),
            (Copying, false, PHASE_MS_MAX, false),
            (Copying, true, PHASE_MS_MAX + 1, false),
            (Finished, false, PHASE_MS_MAX + 1, false),
            (NotBegun, false, PHASE_MS_MAX + 1, false),
        ] {
            let state = FailbackState {
                phase,
                is_released,
                since_ms: 1000,
                ..FailbackState::default()
            };
            assert_eq!(state.is_overdue(1000 + age_ms), expected, "{state:?}");
        }
    }

    #[test]
    fn a_stored_value_applies_only_to_its_failover() {
        let expected = FailbackState {
            phase: FailbackPhase::Copying,
            since_ms: 1000,
            run: Uuid([2; 16]),
            ..FailbackState::default()
        };
        assert_eq!(parse(STORED, "AQEBAQEBAQEBAQEBAQEBAQ@7"), Some(expected));
        assert_eq!(parse(STORED, "AQEBAQEBAQEBAQEBAQEBAQ@8"), None);
        for len in 0..STORED.len() {
            assert_eq!(parse(&STORED[..len], "AQEBAQEBAQEBAQEBAQEBAQ@7"), None);
        }
    }
}
