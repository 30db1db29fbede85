//! Where the logs of a mirror begin and end, as their leaders tell it. Decides nothing.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::DesiredState;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::lifecycle::PartitionStatus;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::task::join_all;
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages::ReadMirrorBoundsRequest;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tarn_wire::{Str, Uuid};

use super::GroupSync;
use super::coordinators::ask;

pub(super) type Bounds = BTreeMap<TopicIdPartition, MirrorBounds>;

/// Whether the log follows the source's in this state.
pub(super) fn is_mirroring(state: MirrorState) -> bool {
    matches!(state, MirrorState::Mirroring | MirrorState::EpochFencing)
}

/// Of a log on this broker. `end` is where the copy has ended, if it has.
pub(super) fn of_log(
    broker: &Broker,
    key: TopicIdPartition,
    end: Option<i64>,
    mirroring: bool,
) -> Option<MirrorBounds> {
    let found = broker
        .replicas
        .partition_by_id(&key.topic_id, key.partition);
    let log = found.ok()?.log().clone();
    let start = log.log_start_offset();
    let high_watermark = end.unwrap_or(log.high_watermark());
    let epoch = |offset| match log.epoch_for_offset(offset) {
        Some(epoch) if start < high_watermark => epoch.0,
        _ => -1,
    };
    Some(MirrorBounds {
        topic_id: key.topic_id,
        partition: key.partition,
        mirroring,
        log_start_offset: start,
        high_watermark,
        log_end_offset: end.unwrap_or(log.log_end_offset()),
        first_epoch: epoch(start),
        last_epoch: epoch(high_watermark - 1),
        ..Default::default()
    })
}

/// Of the partitions that this broker leads.
pub(super) fn led_here(sync: &GroupSync, mirror: &str) -> Vec<MirrorBounds> {
    let of = |status: PartitionStatus| {
        let is_desired = status.desired == DesiredState::Mirroring;
        let mirroring = is_mirroring(status.record?.state) && is_desired;
        of_log(&sync.broker, status.partition.key(), None, mirroring)
    };
    let statuses = sync.life.statuses(mirror);
    statuses.into_iter().filter_map(of).collect()
}

/// Asks the leaders of the topics' partitions.
pub(super) async fn of_cluster(
    sync: &GroupSync,
    mirror: &Str,
    topic_ids: &[Uuid],
    problems: &mut BTreeSet<String>,
) -> Bounds {
    let image = sync.broker.image();
    let leaders: BTreeSet<NodeId> = topic_ids
        .iter()
        .filter_map(|id| image.topic_by_id(id))
        .flat_map(|topic| topic.partitions.iter())
        .filter_map(|partition| partition.leader.known())
        .collect();
    let read = |node: NodeId| async move {
        if node == sync.broker.id() {
            return Ok((node, led_here(sync, mirror)));
        }
        let request = ReadMirrorBoundsRequest {
            mirror_name: mirror.clone(),
            ..Default::default()
        };
        let answer = ask(&sync.broker, node, &request).await;
        answer.map(|answer| (node, answer.partitions))
    };
    let mut bounds = Bounds::new();
    for answer in join_all(leaders.into_iter().map(read)).await {
        let Ok((node, partitions)) = answer.map_err(|why| problems.insert(why)) else {
            continue;
        };
        for it in partitions {
            let topic = image.topic_by_id(&it.topic_id);
            let partition = topic.and_then(|topic| topic.partition(it.partition));
            // A former leader may not have heard of its successor yet.
            if partition.is_some_and(|partition| partition.leader == node) {
                bounds.insert(TopicIdPartition::new(it.topic_id, it.partition), it);
            }
        }
    }
    bounds
}
