//! What an event of the history has done, who did it, and to which topics. The audit report builds
//! its entries from these values, and never from the text of an event. Stored from format level 6.

use std::collections::BTreeMap;

use serde::Serialize;
use tarn_wire::Uuid;
use tarn_wire::messages::MirrorEventValue;
use tarn_wire::messages::mirror_event_value::AffectedTopic;

/// The most topics that an effect names, so that its event fits into a record.
const TOPICS_MAX: usize = 1_000;
/// Stands for the topics beyond that limit. It is not a valid name.
const OTHER_TOPICS: &str = "(other topics)";

/// What was done, with its stored number. A count is 0 unless its unit is given here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[repr(i8)]
pub enum Act {
    /// Topics were failed over.
    FailOver = 1,
    /// A planned switchover was committed.
    Promote = 2,
    /// Topics were added to the mirror.
    Add = 3,
    /// Lost records were saved. It counts the new records.
    Salvage = 4,
    /// A run of a failback began.
    BeginFailback = 5,
    /// A failback began to append records to the source.
    CopyBack = 6,
    /// A failback overwrote keys on the source. It counts the keys of all runs.
    ReplaceKeys = 7,
    /// A failback of 0.5.0 or earlier is about to delete old logs on the source.
    BeginSourceDeletion = 8,
    /// Such a failback deleted old logs on the source. It counts the lost records of all runs.
    DeleteOnSource = 9,
    /// The copy of a failback was verified.
    FinishFailback = 10,
    /// A failback was released.
    Release = 11,
    /// A failback allowed the truncation that mirroring needs in order to resume.
    AllowTruncation = 12,
    /// A log on this cluster was truncated. It counts offsets.
    Truncate = 13,
    /// The source no longer had the next offsets. It counts them.
    Skip = 14,
    /// The source deleted records that its retention would have kept. In place of a count, it has
    /// the epoch ms at which the deletion began.
    ReportDeletion = 15,
    /// A run of an undo began.
    BeginUndo = 16,
    /// An undo was finished. In place of a count, it has the epoch ms of its `--since`.
    FinishUndo = 17,
    /// An undo was abandoned.
    AbandonUndo = 18,
    /// A deletion on the source was accepted.
    Accept = 19,
    /// Restore points were purged.
    Purge = 20,
    /// Truncated or salvaged records were deleted. It counts records.
    DeleteSaved = 21,
    /// The mirror was deleted.
    DeleteMirror = 22,
    /// Topics of a drill were created.
    CreateDrill = 23,
    /// The command of a drill exited with 0.
    PassTest = 24,
    /// The command of a drill failed.
    FailTest = 25,
    /// Topics of a drill were deleted.
    DeleteDrill = 26,
}

impl Act {
    const ALL: [Act; 26] = [
        Act::FailOver,
        Act::Promote,
        Act::Add,
        Act::Salvage,
        Act::BeginFailback,
        Act::CopyBack,
        Act::ReplaceKeys,
        Act::BeginSourceDeletion,
        Act::DeleteOnSource,
        Act::FinishFailback,
        Act::Release,
        Act::AllowTruncation,
        Act::Truncate,
        Act::Skip,
        Act::ReportDeletion,
        Act::BeginUndo,
        Act::FinishUndo,
        Act::AbandonUndo,
        Act::Accept,
        Act::Purge,
        Act::DeleteSaved,
        Act::DeleteMirror,
        Act::CreateDrill,
        Act::PassTest,
        Act::FailTest,
        Act::DeleteDrill,
    ];

    /// `None` for 0, and for an act of a later release.
    pub fn from_wire(number: i8) -> Option<Act> {
        Act::ALL.into_iter().find(|act| *act as i8 == number)
    }
}

/// An act with its author and its topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    /// What was done.
    pub act: Act,
    /// A principal with its address, or the name of a config. Empty if a broker acted by itself.
    pub author: String,
    /// The count of each topic, in the unit of the act.
    pub counts: BTreeMap<String, i64>,
    /// Empty unless the act concerns a drill.
    pub drill_prefix: String,
    /// Zero for whichever drill has the prefix.
    pub drill_id: Uuid,
}

impl Effect {
    /// An effect without topics.
    pub fn new(act: Act, author: &str) -> Effect {
        Effect {
            act,
            author: author.into(),
            counts: BTreeMap::new(),
            drill_prefix: String::new(),
            drill_id: Uuid::ZERO,
        }
    }

    /// Adds to the count of a topic.
    pub fn count(mut self, topic: &str, count: i64) -> Effect {
        let named = self.counts.len() - usize::from(self.counts.contains_key(OTHER_TOPICS));
        let has_room = named < TOPICS_MAX || self.counts.contains_key(topic);
        let name = if has_room { topic } else { OTHER_TOPICS };
        let total = self.counts.entry(name.into()).or_default();
        *total = total.saturating_add(count.max(0));
        self
    }

    /// Adds topics without a count.
    pub fn on_topics<'a>(self, topics: impl IntoIterator<Item = &'a str>) -> Effect {
        let topics = topics.into_iter();
        topics.fold(self, |effect, topic| effect.count(topic, 0))
    }

    /// The effect of a stored event, if it has one that this release knows.
    pub fn from_wire(event: &MirrorEventValue) -> Option<Effect> {
        let mut effect = Effect::new(Act::from_wire(event.act)?, &event.author);
        effect.drill_prefix = event.drill_prefix.to_string();
        effect.drill_id = event.drill_id;
        for topic in &event.affected_topics {
            effect = effect.count(&topic.name, topic.count);
        }
        Some(effect)
    }

    /// Adds the effect to an event that is about to be stored.
    pub fn write_to(&self, event: &mut MirrorEventValue) {
        event.act = self.act as i8;
        event.author = self.author.as_str().into();
        event.drill_prefix = self.drill_prefix.as_str().into();
        event.drill_id = self.drill_id;
        let topics = self.counts.iter().map(|(name, count)| AffectedTopic {
            name: name.as_str().into(),
            count: *count,
            ..Default::default()
        });
        event.affected_topics = topics.collect();
    }

    /// About how much memory it takes.
    pub fn size_bytes(&self) -> usize {
        let names = self.counts.keys();
        let counts: usize = names.map(|it| size_of::<(String, i64)>() + it.len()).sum();
        size_of::<Effect>() + self.author.len() + self.drill_prefix.len() + counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_act_is_read_as_it_was_stored() {
        assert_eq!(Effect::from_wire(&MirrorEventValue::default()), None);
        for act in Act::ALL {
            let mut effect = Effect::new(act, "User:ann").count("orders", 7);
            effect.drill_prefix = "drill.".into();
            effect.drill_id = Uuid::random();
            let mut event = MirrorEventValue::default();
            effect.write_to(&mut event);
            assert_eq!(Effect::from_wire(&event), Some(effect));
        }
    }

    #[test]
    fn topics_beyond_the_limit_keep_their_total() {
        let mut effect = Effect::new(Act::Salvage, "");
        for index in 0..TOPICS_MAX + 3 {
            effect = effect.count(&format!("t{index}"), 2);
        }
        assert_eq!(effect.counts.len(), TOPICS_MAX + 1);
        assert_eq!(effect.counts[OTHER_TOPICS], 6);
        let mut event = MirrorEventValue::default();
        effect.write_to(&mut event);
        assert_eq!(Effect::from_wire(&event), Some(effect));
    }
}
