//! What a broker does for the tracker of a mirror: it scans the logs that it leads, and applies
//! holds to all its replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_log::PartitionLog;
use tarn_metadata::DesiredState;
use tarn_mirror_control::broker::Broker;
use tarn_replica::MirrorHold;
use tarn_types::TopicIdPartition;
use tarn_wire::messages::read_mirror_bounds_request::{PartitionHold, RequestedScan};
use tarn_wire::messages::read_mirror_bounds_response::{
    OldestOpenTransaction, ScannedLog, ScannedTransaction,
};
use tokio::time::Instant;

/// The markers of one partition, and of all partitions, in one response.
const MARKERS_MAX: (usize, usize) = (5_000, 50_000);
/// The open transactions of one partition whose age is reported.
const OLDEST_OPEN_MAX: usize = 32;
/// A hold outlives its last renewal by two sync intervals and this margin.
const HOLD_MARGIN: Duration = Duration::from_secs(600);

/// Scans the logs of one request.
#[derive(Default)]
pub(super) struct Scanner {
    markers: usize,
}

impl Scanner {
    /// `end` is where the copied records end. Blocks on disk; `None` if the log cannot be read.
    pub(super) fn scan(
        &mut self,
        log: &PartitionLog,
        request: &RequestedScan,
        end: i64,
    ) -> Option<ScannedLog> {
        let from = request.from_offset;
        let epoch_before = |offset: i64| {
            let is_in_log = (log.log_start_offset()..log.log_end_offset()).contains(&(offset - 1));
            let epoch = is_in_log.then(|| log.epoch_for_offset(offset - 1));
            epoch.flatten().map_or(-1, |it| it.0)
        };
        let epoch = epoch_before(from);
        let is_replaced = request.leader_epoch >= 0
            && from > log.log_start_offset()
            && epoch != request.leader_epoch;
        let markers_max = MARKERS_MAX
            .1
            .saturating_sub(self.markers)
            .min(MARKERS_MAX.0);
        let scan = log.scan_transactions(from.max(0)..end, markers_max).ok()?;
        self.markers += scan.transactions.len();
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
            has_gap: scan.has_gap,
            is_replaced,
            next_offset: scan.next_offset,
            // An offset above the high watermark can still be replaced.
            leader_epoch: match scan.next_offset {
                next if next > end => request.leader_epoch,
                next if next == from => epoch,
                next => epoch_before(next),
            },
            log_start_offset: log.log_start_offset(),
            end_offset: end,
            compacted_to: log.compacted_to(),
            transactions: transactions.collect(),
            oldest_open: oldest_open(log),
            ..Default::default()
        })
    }
}

fn oldest_open(log: &PartitionLog) -> Vec<OldestOpenTransaction> {
    let oldest = log.open_transactions().into_iter().take(OLDEST_OPEN_MAX);
    let described = oldest.map(|open| OldestOpenTransaction {
        producer_id: open.producer_id,
        last_timestamp_ms: open.last_timestamp,
        ..Default::default()
    });
    described.collect()
}

/// Replaces the holds of a mirror's replicas on this broker.
pub(super) fn hold(broker: &Broker, mirror: &str, holds: &[PartitionHold]) {
    let interval = broker.config(mirror).group_sync_interval(&broker.settings);
    let (image, until) = (broker.image(), Instant::now() + 2 * interval + HOLD_MARGIN);
    let holds = BTreeMap::from_iter(holds.iter().map(|it| {
        let hold = MirrorHold {
            compact_below: Some(it.compact_below).filter(|offset| *offset != i64::MAX),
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
