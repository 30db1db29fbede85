//! What speaks against the truncation to a consistent point, before anything is changed.

use std::collections::{BTreeMap, BTreeSet};

use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::task::join_all;
use tarn_wire::messages::ReadMirrorBoundsRequest;
use tarn_wire::messages::consistent_mirror_failover_response::ConsistentPartition;
use tarn_wire::messages::read_mirror_bounds_request::PlannedTruncation;

use super::Cycle;
use crate::offsets::bounds;

impl Cycle<'_> {
    /// Names a paused or FAILED topic that the `truncated` partitions wait for. Such a point can be
    /// hours old, although the other topics are up to date.
    pub(super) fn held_because(&self, truncated: &[ConsistentPartition]) -> Option<String> {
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
