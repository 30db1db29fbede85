//! Combines the responses of the brokers into one sample of a mirror. Pure.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::timeline::{Cause, Causes, Copied, Coverage, SAMPLE_MS, Sample};
use tarn_types::NodeId;
use tarn_wire::messages::sample_mirrors_response::SampledMirror;
use tarn_wire::{Str, Uuid};

/// The sum of these numbers identifies a set of partitions. A count would not: during an election
/// two brokers can report one partition, and none another. Brokers must agree on this function.
pub(super) fn fingerprint(topic_id: Uuid, partition: i32) -> i64 {
    let id = u128::from_be_bytes(topic_id.0);
    let mut hash = ((id >> 64) as u64 ^ id as u64).wrapping_add(partition as u64);
    // SplitMix64.
    hash = hash.wrapping_add(0x9e37_79b9_7f4a_7c15);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (hash ^ (hash >> 31)) as i64
}

/// What a complete sample of a mirror covers, according to the metadata.
#[derive(Default)]
pub(super) struct Expected {
    /// The sum of the fingerprints of the partitions of each leader.
    leaders: BTreeMap<NodeId, i64>,
    has_offline_partition: bool,
    /// A topic was added, but does not exist here yet.
    has_missing_topic: bool,
}

impl Expected {
    pub(super) fn by_mirror(image: &Image) -> BTreeMap<Str, Expected> {
        let mut mirrors = BTreeMap::new();
        for (name, _) in image.mirrors() {
            mirrors.insert(name.clone(), Expected::default());
        }
        let members = image.memberships().values();
        for member in members.filter(|member| member.desired != DesiredState::Stopped) {
            let Some(expected) = mirrors.get_mut(&member.mirror) else {
                continue;
            };
            let Some(topic) = image.topic_by_id(&member.topic_id) else {
                expected.has_missing_topic = true;
                continue;
            };
            for (index, partition) in (0..).zip(&topic.partitions) {
                if let Some(leader) = partition.leader.known() {
                    let sum = expected.leaders.entry(leader).or_default();
                    *sum = sum.wrapping_add(fingerprint(topic.id, index));
                } else {
                    expected.has_offline_partition = true;
                }
            }
        }
        mirrors
    }
}

/// The brokers to sample, including those that have led partitions in the previous round.
pub(super) fn leaders(mirrors: &BTreeMap<Str, Expected>, previous: &Round) -> BTreeSet<NodeId> {
    let leaders = mirrors.values().flat_map(|mirror| mirror.leaders.keys());
    let former = mirrors.keys().flat_map(|name| previous.measured_by(name));
    leaders.copied().chain(former).collect()
}

/// The responses that arrived in one round.
#[derive(Default)]
pub(super) struct Round {
    pub(super) time_ms: i64,
    pub(super) brokers: BTreeMap<NodeId, Vec<SampledMirror>>,
}

impl Round {
    fn part(&self, broker: NodeId, mirror: &Str) -> Option<&SampledMirror> {
        let parts = self.brokers.get(&broker)?;
        parts.iter().find(|part| part.mirror_name == *mirror)
    }

    /// The brokers that have measured a partition of the mirror.
    fn measured_by(&self, mirror: &Str) -> impl Iterator<Item = NodeId> {
        let has_measured = |part: &SampledMirror| part.coverage != 0;
        let brokers = self.brokers.keys().copied();
        brokers.filter(move |broker| self.part(*broker, mirror).is_some_and(has_measured))
    }

    pub(super) fn sample(
        &self,
        mirror: &Str,
        expected: &Expected,
        target_ms: i64,
        previous: &Round,
    ) -> Sample {
        let coverage = if expected.has_offline_partition || expected.has_missing_topic {
            Coverage::Partial
        } else if expected.leaders.is_empty() {
            Coverage::NoTopics
        } else {
            Coverage::Complete
        };
        let mut sample = Sample {
            time_ms: self.time_ms,
            coverage,
            rpo_ms: None,
            target_ms,
            causes: Causes::default(),
            copied: self.copied_since(previous, mirror, expected),
        };
        let is_silent = |leader| !self.brokers.contains_key(leader);
        if expected.has_offline_partition || expected.leaders.keys().any(is_silent) {
            sample.causes.insert(Cause::LeaderUnavailable);
        }
        // An outage and its failover can both lie between two samples.
        if coverage == Coverage::NoTopics {
            let former = previous.measured_by(mirror);
            for part in former.filter_map(|broker| self.part(broker, mirror)) {
                sample.causes.merge(Causes(part.causes));
            }
        }
        for (leader, partitions) in &expected.leaders {
            let part = self.part(*leader, mirror);
            if part.is_none_or(|part| part.coverage != *partitions) {
                sample.coverage = Coverage::Partial;
            }
            if let Some(part) = part {
                let rpo_ms = (part.worst_rpo_ms >= 0).then_some(part.worst_rpo_ms);
                sample.rpo_ms = sample.rpo_ms.max(rpo_ms);
                sample.causes.merge(Causes(part.causes));
            }
        }
        sample
    }

    /// `None` unless every leader responded in two consecutive rounds, without a restart.
    fn copied_since(&self, previous: &Round, mirror: &Str, expected: &Expected) -> Option<Copied> {
        let increase = |before: i64, now: i64| now.checked_sub(before).filter(|by| *by >= 0);
        let mut copied = Copied::default();
        for leader in expected.leaders.keys() {
            let before = previous.part(*leader, mirror)?;
            let now = self.part(*leader, mirror)?;
            copied.merge(Copied {
                bytes: increase(before.bytes, now.bytes)?,
                offsets: increase(before.offsets, now.offsets)?,
            });
        }
        (self.time_ms == previous.time_ms + SAMPLE_MS).then_some(copied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(partitions: &[i32]) -> i64 {
        let each = partitions
            .iter()
            .map(|index| fingerprint(Uuid::ZERO, *index));
        each.fold(0, i64::wrapping_add)
    }

    /// Brokers 1, 2 and so on have measured these partitions.
    fn round(number: i64, bytes: i64, brokers: &[&[i32]]) -> Round {
        let response = |partitions: &&[i32]| {
            vec![SampledMirror {
                mirror_name: "m".into(),
                coverage: sum(partitions),
                bytes,
                ..Default::default()
            }]
        };
        Round {
            time_ms: number * SAMPLE_MS,
            brokers: (1..)
                .map(NodeId)
                .zip(brokers.iter().map(response))
                .collect(),
        }
    }

    #[test]
    fn a_sample_needs_each_partition_from_its_leader() {
        use Coverage::{Complete, Partial};
        let all: &[&[i32]] = &[&[0, 3], &[1, 2]];
        let mut expected = Expected {
            leaders: [(NodeId(1), sum(all[0])), (NodeId(2), sum(all[1]))].into(),
            ..Expected::default()
        };
        let previous = round(1, 100, all);
        for (case, round, coverage, bytes) in [
            ("all respond", round(2, 130, all), Complete, Some(60)),
            ("restarted", round(2, 5, all), Complete, None),
            ("skipped round", round(3, 130, all), Complete, None),
            ("silent", round(2, 130, &[&[0, 3]]), Partial, None),
            ("no lag", round(2, 100, &[&[0, 3], &[1]]), Partial, Some(0)),
            ("twice", round(2, 100, &[all[0]; 2]), Partial, Some(0)),
        ] {
            let sample = round.sample(&"m".into(), &expected, 1, &previous);
            assert_eq!(sample.coverage, coverage, "{case}");
            assert_eq!(sample.copied.map(|copied| copied.bytes), bytes, "{case}");
        }
        expected.has_offline_partition = true;
        let sample = round(2, 100, all).sample(&"m".into(), &expected, 1, &previous);
        assert_eq!(sample.coverage, Partial);
        assert!(sample.causes.contains(Cause::LeaderUnavailable));
    }
}
