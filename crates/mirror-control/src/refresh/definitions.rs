//! Follows the source's own definition of each topic, from the responses that a refresh has anyway.
//!
//! Configs are requested by name, so a response can describe a topic that is being deleted, or its
//! successor. A changed definition is therefore stored only if the source still has the same topic
//! afterwards. That takes one Metadata request for all changed topics, and none otherwise.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_metadata::{DesiredState, Image, Record};
use tarn_mirror_model::topic_definition::TopicDefinition;
use tarn_mirror_source::seam::{
    Source, SourceEntries, SourceTopic, SourceTopicConfigs, TopicAnswer,
};
use tarn_wire::{Str, Uuid};

/// What Metadata has said about a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    /// `None` if the source has no topic IDs.
    id: Option<Uuid>,
    partitions: usize,
    replication_factor: usize,
}

impl Layout {
    pub(crate) fn of(topic: &SourceTopic) -> Layout {
        Layout {
            id: topic.id.filter(|id| !id.is_zero()),
            partitions: topic.partitions.len(),
            replication_factor: topic.replication_factor,
        }
    }

    /// `None` if a response was incomplete.
    pub(crate) fn with_configs(&self, entries: &SourceEntries) -> Option<TopicDefinition> {
        TopicDefinition::new(
            self.partitions,
            i16::try_from(self.replication_factor).ok()?,
            &entries.own,
            &entries.inherited,
        )
    }
}

/// A definition that differs from the stored one.
pub(super) struct ChangedDefinition {
    topic: Str,
    layout: Layout,
    definition: TopicDefinition,
}

impl ChangedDefinition {
    /// `None` if the mirror no longer follows that topic of the source.
    pub(super) fn to_record(&self, image: &Image, mirror: &str) -> Option<Record> {
        let member = image.membership(&self.topic)?;
        let source_id = member.source_topic_id;
        let is_same_topic = source_id.is_zero() || self.layout.id.is_none_or(|id| id == source_id);
        let is_followed = member.mirror == *mirror
            && member.desired == DesiredState::Mirroring
            && !member.is_wanted();
        if !is_same_topic || !is_followed {
            return None;
        }
        self.definition.to_record(image, &self.topic)
    }

    fn is_confirmed_by(&self, answer: &TopicAnswer) -> bool {
        matches!(answer, TopicAnswer::Present(topic) if Layout::of(topic) == self.layout)
    }
}

/// The definitions to store. A topic whose configs were not reported keeps its definition.
pub(super) fn changed(
    image: &Image,
    mirror: &str,
    layouts: &BTreeMap<Str, Layout>,
    described: &[SourceTopicConfigs],
    now_ms: i64,
) -> Vec<ChangedDefinition> {
    let of_topic = |topic: &SourceTopicConfigs| {
        let layout = *layouts.get(&topic.name)?;
        let mut definition = layout.with_configs(topic.entries.as_ref().ok()?)?;
        if let Some(stored) = TopicDefinition::of(image, &topic.name) {
            definition.follow(&stored, now_ms);
        }
        let change = ChangedDefinition {
            topic: topic.name.detach(),
            layout,
            definition,
        };
        change.to_record(image, mirror).is_some().then_some(change)
    };
    described.iter().filter_map(of_topic).collect()
}

/// Those of `changes` whose topics the source still has. The next refresh tries the others again.
pub(super) async fn confirmed(
    source: &Arc<dyn Source>,
    changes: Vec<ChangedDefinition>,
) -> Vec<ChangedDefinition> {
    if changes.is_empty() {
        return changes;
    }
    let names = Vec::from_iter(changes.iter().map(|change| change.topic.clone()));
    let answers = source.topics(names).await.unwrap_or_default();
    let mut kept = Vec::new();
    for (change, answer) in changes.into_iter().zip(answers) {
        if change.is_confirmed_by(&answer) {
            kept.push(change);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use tarn_mirror_source::seam::SourcePartition;
    use tarn_types::NodeId;
    use tarn_wire::messages::MirrorMembershipRecord;

    use super::*;

    const MIRRORED: u8 = 7;
    const SUCCESSOR: u8 = 8;

    fn at_source(id: u8) -> SourceTopic {
        let partition = SourcePartition {
            partition: 0,
            leader: NodeId(1),
            leader_epoch: None,
        };
        SourceTopic {
            name: Str::from("t"),
            id: Some(Uuid([id; 16])),
            partitions: vec![partition],
            replication_factor: 2,
        }
    }

    fn applied(image: &Image, records: &[Record]) -> Image {
        let offset = image.offset() + records.len() as i64;
        image.apply(records, offset, 1).unwrap().0
    }

    fn mirrored() -> Image {
        let membership = Record::MirrorMembership(MirrorMembershipRecord {
            topic_name: Str::from("t"),
            topic_id: Uuid([MIRRORED; 16]),
            source_topic_id: Uuid([MIRRORED; 16]),
            mirror_name: Some(Str::from("m")),
            desired_state: DesiredState::Mirroring.code(),
            ..Default::default()
        });
        applied(&Image::default(), &[membership])
    }

    fn with_min_isr(value: &str) -> SourceEntries {
        SourceEntries {
            has_old_format: false,
            own: vec![(Str::from("min.insync.replicas"), Str::from(value))],
            inherited: vec![(Str::from("cleanup.policy"), Str::from("delete"))],
        }
    }

    fn changes(
        image: &Image,
        id: u8,
        entries: Result<SourceEntries, String>,
    ) -> Vec<ChangedDefinition> {
        let name = Str::from("t");
        let layouts = BTreeMap::from([(name.clone(), Layout::of(&at_source(id)))]);
        changed(
            image,
            "m",
            &layouts,
            &[SourceTopicConfigs { name, entries }],
            0,
        )
    }

    #[test]
    fn only_a_complete_and_different_description_of_the_same_topic_replaces_a_definition() {
        let image = mirrored();
        let first = changes(&image, MIRRORED, Ok(with_min_isr("2"))).remove(0);
        let image = applied(&image, &[first.to_record(&image, "m").unwrap()]);
        let stored = TopicDefinition::of(&image, "t").unwrap();
        assert_eq!(stored.replication_factor, 2);
        assert_eq!(stored.get("min.insync.replicas"), Some("2"));
        for (id, entries, expected) in [
            (MIRRORED, Ok(with_min_isr("1")), 1),
            (MIRRORED, Ok(with_min_isr("2")), 0),
            (MIRRORED, Ok(SourceEntries::default()), 0),
            (MIRRORED, Err("denied".to_owned()), 0),
            (SUCCESSOR, Ok(with_min_isr("1")), 0),
        ] {
            let found = changes(&image, id, entries.clone()).len();
            assert_eq!(found, expected, "{id} {entries:?}");
        }
    }

    #[test]
    fn configs_count_only_if_their_topic_still_exists_after_they_were_read() {
        let change = changes(&mirrored(), MIRRORED, Ok(with_min_isr("2"))).remove(0);
        for (answer, expected) in [
            (TopicAnswer::Present(at_source(MIRRORED)), true),
            (TopicAnswer::Present(at_source(SUCCESSOR)), false),
            (TopicAnswer::Absent, false),
            (TopicAnswer::Unknown(String::new()), false),
        ] {
            assert_eq!(change.is_confirmed_by(&answer), expected, "{answer:?}");
        }
    }
}
