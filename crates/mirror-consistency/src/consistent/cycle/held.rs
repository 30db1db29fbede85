//! The groups that a failover leaves behind their offsets at the source, because those offsets
//! were still waiting for their output.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tarn_types::TopicIdPartition;
use tarn_wire::messages::consistent_mirror_failover_response::HeldMirrorGroup;
use tarn_wire::{Str, Uuid};
use tokio::time::timeout;

use super::{Cycle, View};
use crate::offsets::plan;
use crate::offsets::round::Topics;

/// How long a report waits for the group coordinators. Without them, it names every group that
/// was waiting.
const COORDINATORS_WAIT: Duration = Duration::from_millis(200);

/// An offset of the source that is not synced.
#[derive(Clone, Debug)]
pub(super) struct HeldOffset {
    group: Str,
    key: TopicIdPartition,
    /// At most the end of the copy.
    offset: i64,
    reason: Str,
}

impl Cycle<'_> {
    /// The offsets that wait now in these topics.
    fn held_offsets(&self, topic_ids: &BTreeSet<Uuid>) -> Vec<HeldOffset> {
        let mut waiting = Vec::from_iter(self.offsets.barrier.newest_offsets());
        if let Some(tracker) = self.tracker() {
            for (group, input, offset) in tracker.unkept_offsets() {
                if let Some(id) = self.view.active.get(tracker.topic_of(input)) {
                    waiting.push((group, TopicIdPartition::new(*id, input.partition), offset));
                }
            }
        }
        waiting.retain(|(_, key, _)| topic_ids.contains(&key.topic_id));
        let groups = self.held_groups(Duration::ZERO).into_iter();
        let reasons = BTreeMap::from_iter(groups.map(|held| (held.group, Str::from(held.reason))));
        let mut held = Vec::new();
        for (group, key, offset) in waiting {
            if let Some((group, reason)) = reasons.get_key_value(group) {
                let log = self.bounds.get(&key);
                held.push(HeldOffset {
                    group: group.clone(),
                    key,
                    offset: log.map_or(offset, |log| offset.min(log.high_watermark)),
                    reason: reason.clone(),
                });
            }
        }
        held
    }

    /// Keeps the waiting offsets of the topics that fail over in `next`, which drops them.
    pub(super) fn remember_held(&mut self, next: &View) {
        let stopped = next.image.members_of(self.round.mirror);
        let stopped = stopped.filter(|(name, _)| !next.active.contains_key(*name));
        let stopped = BTreeSet::from_iter(stopped.map(|(_, member)| member.topic_id));
        let remembered = &mut self.offsets.held_at_failover;
        remembered.retain(|held| stopped.contains(&held.key.topic_id));
        let active = self.view.active.values().copied();
        let stopping = BTreeSet::from_iter(active.filter(|id| stopped.contains(id)));
        if !stopping.is_empty() {
            let held = self.held_offsets(&stopping);
            self.offsets.held_at_failover.extend(held);
        }
    }

    /// Every offset that the source has in these topics is now synced or waits.
    pub(super) fn note_polled(&mut self, topics: &Topics) {
        for (name, id) in topics {
            // The offsets of a topic that has failed over during the poll were dropped.
            if self.view.mirroring.contains_key(name) {
                self.offsets.unpolled.remove(id);
            }
        }
    }

    /// Whether [`Cycle::groups_left_behind`] is complete.
    pub(super) fn knows_held_groups(&self, topics: &BTreeSet<Str>) -> bool {
        let mut members = topics
            .iter()
            .filter_map(|name| self.view.image.membership(name));
        !self.view.selection.selects_any()
            || members.all(|member| !self.offsets.unpolled.contains(&member.topic_id))
    }

    /// The groups that a failover of `topics` leaves behind, or has left behind.
    pub(super) async fn groups_left_behind(&self, topics: &BTreeSet<Str>) -> Vec<HeldMirrorGroup> {
        let members = topics
            .iter()
            .filter_map(|name| self.view.image.membership(name));
        let ids = BTreeSet::from_iter(members.map(|member| member.topic_id));
        let waiting = self.held_offsets(&ids);
        let mut offsets = Vec::from_iter(self.offsets.held_at_failover.iter().chain(&waiting));
        offsets.retain(|held| ids.contains(&held.key.topic_id));
        if offsets.is_empty() {
            return Vec::new();
        }
        // The final sync or a switchover may have written some of them.
        let ids = Vec::from_iter(ids);
        let local = timeout(COORDINATORS_WAIT, self.round.coordinators.read(&ids)).await;
        let mut synced = HashMap::new();
        for (id, group) in local.iter().flat_map(|local| &local.groups) {
            for stored in &group.offsets {
                synced.insert((id, plan::key(stored)), stored.offset);
            }
        }
        let mut reasons = BTreeMap::new();
        for held in offsets {
            let synced = synced.get(&(&held.group, held.key));
            if synced.is_none_or(|offset| *offset < held.offset) {
                reasons.entry(&held.group).or_insert(&held.reason);
            }
        }
        let describe = |(group, reason): (&Str, &Str)| HeldMirrorGroup {
            group_id: group.clone(),
            reason: reason.clone(),
            ..Default::default()
        };
        reasons.into_iter().map(describe).collect()
    }
}
