//! Decides what follows from the source's answers about the members of a mirror: growth, deletion,
//! re-creation, epochs to exceed. Pure; the steps of a refresh carry it out.

use std::collections::BTreeMap;

use tarn_metadata::{DesiredState, Image, Membership};
use tarn_mirror_model::config::DeletionPolicy;
use tarn_mirror_model::notice::{RECREATED_TEXT, lost_topic_remedy};
use tarn_mirror_model::words::count;
use tarn_mirror_source::seam::{SourceTopic, TopicAnswer};
use tarn_types::{LeaderEpoch, TopicIdPartition};
use tarn_wire::{Str, Uuid};

use super::definitions::Layout;

/// Text of a partition whose topic is gone at the source; tools of the July revision look for it.
pub(crate) const DELETED_TEXT: &str = "The source topic is deleted.";

/// So many refreshes in a row must find a topic absent before it counts as deleted, so that one
/// wrong answer deletes nothing. The data plane has double-checked each of them. Time must have
/// passed between them too: `mirror.source.topic.deletion.after.ms`.
pub(crate) const ABSENCES_MIN: u32 = 2;

/// How long a topic must have fewer partitions: one broker's metadata may lag after a topic grew.
const SHRUNK_AFTER_MS: i64 = 2_000;

/// An absence that lasts, of a topic or of some of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Absence {
    /// When it was first seen, epoch ms.
    pub first_ms: i64,
    /// Refreshes in a row that saw it.
    pub seen: u32,
}

/// When an absence becomes a deletion, and what follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeletionRule {
    /// `mirror.source.topic.deletion.policy`.
    pub policy: DeletionPolicy,
    /// `mirror.source.topic.deletion.after.ms`.
    pub after_ms: i64,
    /// Now, epoch ms.
    pub now_ms: i64,
}

/// A raise of our leader epoch is asked for when the source's comes closer to it than this, so that
/// the next elections at the source find ours above theirs already.
pub(crate) const EPOCH_MARGIN: i32 = 3;

/// What the steps of a refresh have to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RefreshPlan {
    /// Topics to grow: name, local id, partitions at the source.
    pub grow: Vec<(Str, Uuid, i32)>,
    /// Topics whose source id has become known.
    pub adopt: Vec<(Str, Uuid)>,
    /// Topics that can only be FAILED, with the text.
    pub fail: Vec<(Uuid, String)>,
    /// Deleted topics to fail over (`mirror.source.topic.deletion.policy=stop`).
    pub stop: Vec<Str>,
    /// Wanted topics that are there now.
    pub fulfil: Vec<SourceTopic>,
    /// Wanted topics that are not, with the reason.
    pub missing: Vec<(Str, String)>,
    /// Epochs to exceed: topic id, partition, epoch at the source.
    pub epochs: Vec<(TopicIdPartition, LeaderEpoch)>,
    /// Topics whose answer could not be used this time.
    pub unknown: Vec<(Str, String)>,
    /// Members that are the same topic on both sides, for config synchronisation.
    pub healthy: Vec<Str>,
    /// Their partitions and replicas at the source.
    pub layouts: BTreeMap<Str, Layout>,
    /// Members with fewer replicas than at the source, with the notice.
    pub less_durable: Vec<(Str, String)>,
    /// Absences that last, of the topics that were asked for.
    pub absences: BTreeMap<Str, Absence>,
    /// Topics to refresh again soon.
    pub recheck: Vec<Str>,
}

impl RefreshPlan {
    /// Adds the topics that this plan fails, and forgets those that are healthy or gone.
    pub(crate) fn update_lost_topics(&self, image: &Image, lost: &mut BTreeMap<Str, Uuid>) {
        lost.retain(|_, id| image.topic_by_id(id).is_some());
        for name in &self.healthy {
            lost.remove(name);
        }
        let failed = self.fail.iter().filter_map(|(id, _)| image.topic_by_id(id));
        lost.extend(failed.map(|topic| (topic.name.clone(), topic.id)));
    }

    /// Records an absence and returns whether it is confirmed.
    fn is_missing(
        &mut self,
        name: &Str,
        known: &BTreeMap<Str, Absence>,
        rule: DeletionRule,
    ) -> bool {
        let before = known.get(name);
        let absence = Absence {
            first_ms: before.map_or(rule.now_ms, |a| a.first_ms),
            seen: before.map_or(1, |a| a.seen.saturating_add(1)),
        };
        self.absences.insert(name.clone(), absence);
        absence.seen >= ABSENCES_MIN
            && rule.now_ms.saturating_sub(absence.first_ms) >= rule.after_ms
    }
}

/// Plans from the answers, one per name. `absences` comes from the last plan of this mirror.
pub(crate) fn plan(
    image: &Image,
    mirror: &str,
    answers: &[(Str, TopicAnswer)],
    rule: DeletionRule,
    absences: &BTreeMap<Str, Absence>,
) -> RefreshPlan {
    let mut plan = RefreshPlan::default();
    for (name, answer) in answers {
        // The desired state may have changed while the source was being asked.
        let member = image
            .membership(name)
            .filter(|m| m.mirror == *mirror && m.desired == DesiredState::Mirroring);
        let Some(member) = member else { continue };
        match answer {
            TopicAnswer::Unknown(reason) => plan.unknown.push((name.clone(), reason.clone())),
            TopicAnswer::Absent if member.is_wanted() => {
                plan.missing
                    .push((name.clone(), "the source has no such topic".into()));
            }
            TopicAnswer::Absent => {
                if plan.is_missing(name, absences, rule) {
                    match rule.policy {
                        DeletionPolicy::Fail => {
                            plan.fail.push((member.topic_id, DELETED_TEXT.into()))
                        }
                        DeletionPolicy::Stop => plan.stop.push(name.clone()),
                    }
                }
            }
            TopicAnswer::Present(topic) if member.is_wanted() => plan.fulfil.push(topic.clone()),
            TopicAnswer::Present(topic) if has_shrunk(image, member, topic) => {
                let rule = DeletionRule {
                    after_ms: SHRUNK_AFTER_MS,
                    ..rule
                };
                if plan.is_missing(name, absences, rule) {
                    let text = format!(
                        "{RECREATED_TEXT}: it now has only {}. {}",
                        count(topic.partitions.len(), "partition"),
                        lost_topic_remedy(mirror, name)
                    );
                    plan.fail.push((member.topic_id, text));
                } else {
                    plan.recheck.push(name.clone());
                }
            }
            TopicAnswer::Present(topic) => present(image, member, topic, &mut plan),
        }
    }
    plan
}

/// A topic never loses partitions, so without a topic id this is the sign of another topic.
pub(super) fn has_shrunk(image: &Image, member: &Membership, topic: &SourceTopic) -> bool {
    let local = image.topic_by_id(&member.topic_id);
    (topic.id.is_none() || member.source_topic_id.is_zero())
        && local.is_some_and(|it| it.partition_count() > topic.partitions.len() as i32)
}

fn present(image: &Image, member: &Membership, topic: &SourceTopic, plan: &mut RefreshPlan) {
    let Some(local) = image.topic_by_id(&member.topic_id) else {
        return;
    };
    if let Some(id) = topic.id.filter(|id| !id.is_zero()) {
        if member.source_topic_id.is_zero() {
            plan.adopt.push((member.topic.clone(), id));
        } else if member.source_topic_id != id {
            plan.fail.push((
                member.topic_id,
                format!(
                    "{RECREATED_TEXT}: its id is now {id} and was {} when it was added. {}",
                    member.source_topic_id,
                    lost_topic_remedy(&member.mirror, &member.topic)
                ),
            ));
            return;
        }
    }
    let there = topic.partitions.len() as i32;
    if there > local.partition_count() {
        plan.grow.push((member.topic.clone(), local.id, there));
    }
    for partition in &topic.partitions {
        let (Some(source), Some(here)) =
            (partition.leader_epoch, local.partition(partition.partition))
        else {
            continue;
        };
        if source > here.leader_epoch.plus(-EPOCH_MARGIN) {
            let key = TopicIdPartition::new(local.id, partition.partition);
            plan.epochs.push((key, source));
        }
    }
    let replicas = local.partitions.iter().map(|it| it.replicas.len()).min();
    if let Some(replicas) = replicas.filter(|it| *it < topic.replication_factor) {
        let text = format!(
            "the mirror topic is less durable than the source: replication factor {replicas} \
             instead of {}",
            topic.replication_factor
        );
        plan.less_durable.push((member.topic.clone(), text));
    }
    plan.healthy.push(member.topic.clone());
    plan.layouts.insert(member.topic.clone(), Layout::of(topic));
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::{PartitionRecord, TopicRecord};

    use super::*;
    use crate::commands::AddTopic;
    use crate::commands::AddTopics;
    use crate::commands::NewTopic;
    use crate::commands::Planner;
    use crate::commands::TopicAtSource;
    use crate::commands::add_topics;
    use crate::error::MirrorError;

    struct OnePartition;

    impl Planner for OnePartition {
        fn create_topic(
            &mut self,
            _: &Image,
            topic: NewTopic<'_>,
        ) -> Result<Vec<tarn_metadata::Record>, MirrorError> {
            let partition = PartitionRecord {
                topic_id: topic.id,
                partition_id: 0,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                ..Default::default()
            };
            let name = topic.name.clone();
            let topic = TopicRecord {
                name,
                topic_id: topic.id,
                ..Default::default()
            };
            Ok(vec![
                tarn_metadata::Record::Topic(topic),
                tarn_metadata::Record::Partition(partition),
            ])
        }

        fn grow(
            &mut self,
            _: &Image,
            _: &str,
            _: i32,
        ) -> Result<Vec<tarn_metadata::Record>, MirrorError> {
            Ok(Vec::new())
        }
    }

    /// Two refreshes within half a second are no deletion; with the policy `stop` they would be a
    /// failover.
    #[test]
    fn an_absence_needs_time_as_well_as_two_refreshes() {
        let key = tarn_wire::messages::ConfigRecord {
            resource_type: 64,
            resource_name: Str::from("m"),
            name: Str::from("bootstrap.servers"),
            value: Some(Str::from("a:1")),
            ..Default::default()
        };
        let image = Image::default();
        let image = image.apply(&[tarn_metadata::Record::Config(key)], 1, 1);
        let image = image.unwrap().0;
        let topic = AddTopic {
            name: Str::from("t"),
            fresh_id: Uuid([7; 16]),
            source: Some(TopicAtSource {
                partitions: 1,
                ..Default::default()
            }),
            ..Default::default()
        };
        let add = AddTopics {
            mirror: Str::from("m"),
            topics: vec![topic],
            ..Default::default()
        };
        let added = add_topics(&image, &mut OnePartition, &add).unwrap();
        assert_eq!(added.topics[0].error, None);
        let image = image.apply(&added.records, 2, 1).unwrap().0;
        let answers = [(Str::from("t"), TopicAnswer::Absent)];
        let planned = |now_ms, absences: &BTreeMap<Str, Absence>| {
            let rule = DeletionRule {
                policy: DeletionPolicy::Stop,
                after_ms: 30_000,
                now_ms,
            };
            plan(&image, "m", &answers, rule, absences)
        };
        let first = planned(1_000, &BTreeMap::new());
        let second = planned(1_500, &first.absences);
        assert!(first.stop.is_empty() && second.stop.is_empty());
        let late = planned(31_000, &second.absences);
        assert_eq!(late.stop, [Str::from("t")]);
        let first_but_late = planned(99_000, &BTreeMap::new());
        assert!(first_but_late.stop.is_empty(), "one refresh is not enough");
    }
}
