//! What the truncation to a consistent point needs, and what speaks against it, before anything is
//! changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::config::applications::OFFSET_GAP_MAX;
use tarn_mirror_model::task::join_all;
use tarn_types::TopicIdPartition;
use tarn_wire::Str;
use tarn_wire::messages::ReadMirrorBoundsRequest;
use tarn_wire::messages::consistent_mirror_failover_response::ConsistentPartition;
use tarn_wire::messages::read_mirror_bounds_request::PlannedTruncation;
use tokio::time::timeout;

use super::Cycle;
use crate::consistent::tracker::Tracker;
use crate::offsets::coordinators::GroupsHere;
use crate::offsets::{bounds, plan};

/// How long a failover waits for the group coordinators to name the running consumers.
const CONSUMERS_WAIT: Duration = Duration::from_secs(2);

/// The partitions that cannot be examined and have no sign of transactions or of Kafka Connect. A
/// failover of only their topics would need no point, so they do not hold up the others.
#[derive(Default)]
pub(super) struct Unrelated<'a> {
    pub partitions: BTreeSet<TopicIdPartition>,
    /// The topics that have no other partitions.
    pub topics: BTreeSet<&'a str>,
}

/// Whether a group with members may read one of the partitions. That includes the groups of a
/// coordinator that has not responded.
fn may_be_read(here: Option<&GroupsHere>, keys: &BTreeSet<TopicIdPartition>) -> bool {
    let Some(here) = here.filter(|it| it.problems.is_empty()) else {
        return true;
    };
    let running = here.groups.values().filter(|it| it.has_members);
    let mut offsets = running.flat_map(|it| &it.offsets);
    offsets.any(|it| keys.contains(&plan::key(it)))
}

impl Cycle<'_> {
    pub(super) fn unrelated<'t>(&self, topics: &'t BTreeSet<Str>) -> Unrelated<'t> {
        let transactional = self.tracker().map(Tracker::transactional_topics);
        let (transactional, mut found) = (transactional.unwrap_or_default(), Unrelated::default());
        for name in topics {
            let is_related = transactional.contains(name.as_str())
                || self.view.applications.offsets_topics.contains(name);
            let Some(topic) = self.view.image.topic(name).filter(|_| !is_related) else {
                continue;
            };
            let before = found.partitions.len();
            for (index, partition) in (0..).zip(&topic.partitions) {
                let key = TopicIdPartition::new(topic.id, index);
                // A comparison ends by itself while the source responds.
                let is_stuck = match self.bounds.get(&key) {
                    Some(log) if log.has_transactions => false,
                    Some(log) => self.pace.is_source_down && bounds::stable_offset(log).is_none(),
                    None => !partition.leader.is_known(),
                };
                found.partitions.extend(is_stuck.then_some(key));
            }
            if found.partitions.len() - before == topic.partitions.len() {
                found.topics.insert(name.as_str());
            }
        }
        found
    }

    /// The offset gap that keeps new records off the `truncated` offsets, if a group with members
    /// reads one of those partitions. A consumer that ignores leader epochs would skip the records.
    pub(super) async fn consumer_gap(&self, truncated: &[ConsistentPartition]) -> i32 {
        let key = |it: &ConsistentPartition| {
            let id = self.view.active.get(&it.topic)?;
            Some(TopicIdPartition::new(*id, it.partition))
        };
        let keys = BTreeSet::from_iter(truncated.iter().filter_map(key));
        let mut ids = Vec::from_iter(keys.iter().map(|key| key.topic_id));
        ids.dedup();
        if ids.is_empty() {
            return 0;
        }
        let here = timeout(CONSUMERS_WAIT, self.round.coordinators.read(&ids)).await;
        if !may_be_read(here.ok().as_ref(), &keys) {
            return 0;
        }
        let lengths = truncated.iter().map(|it| it.end_offset - it.offset);
        lengths.fold(0, i64::max).min(OFFSET_GAP_MAX.into()) as i32
    }

    /// Why only an operator may choose the point for `topics`. A plain failover has the same
    /// defects and also tears transactions, so these are no reason to withhold the point.
    pub(super) fn needs_consent(
        &self,
        topics: &BTreeSet<Str>,
        truncated: &[ConsistentPartition],
    ) -> Option<Str> {
        let reason = self.uncovered_offsets(&|topic| topics.contains(topic));
        let reason = reason.or_else(|| self.unrepaired(topics));
        reason
            .or_else(|| self.held_because(truncated))
            .map(Str::from)
    }

    /// Names a partition of `topics` that may lack the marker of a transaction.
    fn unrepaired(&self, topics: &BTreeSet<Str>) -> Option<String> {
        let logs = self.bounds.iter();
        let mut suspect = logs.filter(|(_, log)| log.needs_repair && log.has_transactions);
        suspect.find_map(|(key, _)| {
            let name = &self.view.image.topic_by_id(&key.topic_id)?.name;
            topics.contains(name).then(|| {
                let index = key.partition;
                format!("{name}-{index} waits for a repair, so aborted records can look committed")
            })
        })
    }

    /// Names a paused or FAILED topic that the `truncated` partitions wait for. Such a point can be
    /// hours old, although the other topics are up to date.
    fn held_because(&self, truncated: &[ConsistentPartition]) -> Option<String> {
        let truncated = BTreeSet::from_iter(truncated.iter().map(|it| it.topic.as_str()));
        let awaited = self.tracker()?.topics_awaited_by(&truncated);
        let halted = self.bounds.iter().filter(|(_, log)| !log.mirroring);
        let topic = halted
            .filter_map(|(key, _)| self.view.image.topic_by_id(&key.topic_id))
            .find(|topic| awaited.contains(topic.name.as_str()))?;
        let reason = self.lag_reason(&topic.name);
        Some(format!("topic {} {reason}", topic.name))
    }

    /// Why a leader could not save its part of the `truncated` records. Its partitions would then
    /// be neither mirrored nor writable. An error is worth a retry.
    pub(super) async fn lack_of_room(
        &self,
        truncated: &[ConsistentPartition],
    ) -> Result<Option<String>, MirrorError> {
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for it in truncated {
            let image = &self.view.image;
            let partition = image.partition(&it.topic, it.partition);
            let leader = partition.and_then(|partition| partition.leader.known());
            let Some((leader, topic)) = leader.zip(image.topic(&it.topic)) else {
                let name = format!("{}-{}", it.topic, it.partition);
                return Err(unavailable(format!("{name} has no leader")));
            };
            by_leader
                .entry(leader)
                .or_default()
                .push(PlannedTruncation {
                    topic_id: topic.id,
                    partition: it.partition,
                    offset: it.offset,
                    ..Default::default()
                });
        }
        let (sync, mirror) = (self.round.sync, self.round.mirror);
        let ask = |(leader, truncations)| async move {
            let request = ReadMirrorBoundsRequest {
                mirror_name: mirror.clone(),
                has_selection: true,
                truncations,
                ..Default::default()
            };
            (leader, bounds::ask_broker(sync, leader, request).await)
        };
        for (leader, response) in join_all(by_leader.into_iter().map(ask)).await {
            if let Some(lack) = response.map_err(unavailable)?.lack_of_room {
                return Ok(Some(format!(
                    "broker {leader} must save the records that it truncates, and has {lack}"
                )));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::Uuid;
    use tarn_wire::messages::read_group_offsets_response::{StoredGroup, StoredOffset};

    use super::*;

    #[test]
    fn only_a_complete_response_rules_out_a_running_consumer() {
        let truncated = BTreeSet::from([TopicIdPartition::new(Uuid::ZERO, 0)]);
        for (has_members, partition, problem, expected) in [
            (true, 0, None, true),
            (true, 1, None, false),
            (false, 0, None, false),
            (false, 0, Some("a coordinator is loading"), true),
        ] {
            let offset = StoredOffset {
                partition,
                ..Default::default()
            };
            let group = StoredGroup {
                has_members,
                offsets: vec![offset],
                ..Default::default()
            };
            let mut here = GroupsHere::default();
            here.groups.insert("g".into(), group);
            here.problems.extend(problem.map(String::from));
            assert_eq!(may_be_read(Some(&here), &truncated), expected);
        }
        assert!(may_be_read(None, &truncated));
    }
}
