//! What a broker does for the tracker of a mirror: it scans the logs that it leads, and applies
//! holds to all its replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_metadata::DesiredState;
use tarn_mirror_control::broker::Broker;
use tarn_replica::MirrorHold;
use tarn_types::TopicIdPartition;
use tarn_wire::messages::read_mirror_bounds_request::{PartitionHold, RequestedScan};
use tarn_wire::messages::read_mirror_bounds_response::{ScannedLog, ScannedTransaction};
use tokio::time::Instant;

/// The markers of one partition, and of all partitions, in one response.
const MARKERS_MAX: (usize, usize) = (5_000, 50_000);
/// A hold outlives its last renewal by two sync intervals and this margin.
const HOLD_MARGIN: Duration = Duration::from_secs(600);

/// A log that this broker leads and that is a prefix of the source's.
pub(super) struct CopiedLog {
    pub end: i64,
    /// A failover has fixed the end.
    pub is_final: bool,
    pub source_start: Option<i64>,
}

/// Blocks on disk. A log that cannot be read is left out.
pub(super) fn scan(broker: &Broker, wanted: Vec<(RequestedScan, CopiedLog)>) -> Vec<ScannedLog> {
    let mut budget = MARKERS_MAX.1;
    let scan = |(request, copy): (RequestedScan, CopiedLog)| {
        let replicas = &broker.replicas;
        let partition = replicas.partition_by_id(&request.topic_id, request.partition);
        let (log, from) = (partition.ok()?.log().clone(), request.from_offset);
        let epoch_before = |offset: i64| {
            let is_in_log = (log.log_start_offset()..log.log_end_offset()).contains(&(offset - 1));
            let epoch = is_in_log.then(|| log.epoch_for_offset(offset - 1));
            epoch.flatten().map_or(-1, |it| it.0)
        };
        let is_replaced = request.leader_epoch >= 0
            && from > log.log_start_offset()
            && epoch_before(from) != request.leader_epoch;
        let markers_max = budget.min(MARKERS_MAX.0);
        let scan = log
            .scan_transactions(from.max(0)..copy.end, markers_max)
            .ok()?;
        budget = budget.saturating_sub(scan.transactions.len());
        let transactions = scan.transactions.into_iter().map(|it| ScannedTransaction {
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            first_offset: it.records.as_ref().map_or(-1, |it| it.start),
            last_offset: it.records.map_or(-1, |it| it.end - 1),
            marker_offset: it.marker.map_or(-1, |it| it.offset),
            committed: it.marker.is_some_and(|it| it.committed),
            timestamp_ms: it.timestamp_ms,
            ..Default::default()
        });
        Some(ScannedLog {
            topic_id: request.topic_id,
            partition: request.partition,
            has_gap: scan.has_gap || is_replaced,
            next_offset: scan.next_offset,
            // An offset above the high watermark can still be replaced.
            leader_epoch: match scan.next_offset <= copy.end {
                true => epoch_before(scan.next_offset),
                false => request.leader_epoch,
            },
            log_start_offset: log.log_start_offset(),
            end_offset: copy.end,
            is_final: copy.is_final,
            compacted_to: log.compacted_to(),
            source_log_start_offset: copy.source_start.unwrap_or(-1),
            transactions: transactions.collect(),
            ..Default::default()
        })
    };
    wanted.into_iter().filter_map(scan).collect()
}

/// Replaces the holds of a mirror's replicas on this broker.
pub(super) fn hold(broker: &Broker, mirror: &str, holds: &[PartitionHold]) {
    let interval = broker.config(mirror).group_sync_interval(&broker.settings);
    let (image, until) = (broker.image(), Instant::now() + 2 * interval + HOLD_MARGIN);
    let holds = BTreeMap::from_iter(holds.iter().map(|it| {
        let hold = MirrorHold {
            compact_below: it.compact_below,
            delete_below: it.delete_below,
            until,
        };
        (TopicIdPartition::new(it.topic_id, it.partition), hold)
    }));
    // A consistent failover needs its holds until it has truncated.
    let members = image.members_of(mirror);
    for (_, member) in members.filter(|it| it.1.desired != DesiredState::Stopped) {
        let topic = image.topic_by_id(&member.topic_id);
        for index in 0..topic.map_or(0, |it| it.partition_count()) {
            if let Ok(partition) = broker.replicas.partition_by_id(&member.topic_id, index) {
                let key = TopicIdPartition::new(member.topic_id, index);
                partition.set_mirror_hold(holds.get(&key).copied());
            }
        }
    }
}
