//! Records the transactions that are open at a failover. A failback needs them, even after
//! retention or compaction has removed their markers.

use tarn_log::PartitionLog;
use tarn_metadata::ConsistentPoint;
use tarn_wire::messages::describe_mirror_loss_response::SpanningTransaction;
use tarn_wire::messages::mirror_source_end_value::OpenAtFailover;

use super::known::Known;

/// The most transactions of one partition. A failback looks for the others in the logs.
const RECORDED_MAX: usize = 64;

/// The transactions with records below `end` and no marker, the prepared ones first.
pub(super) fn record(
    log: &PartitionLog,
    end: i64,
    point: Option<&ConsistentPoint>,
) -> Vec<OpenAtFailover> {
    let mut recorded = Vec::new();
    for open in log.open_transactions() {
        if open.first_offset < end {
            recorded.push(OpenAtFailover {
                producer_id: open.producer_id,
                first_offset: open.first_offset,
                is_committed: point.is_some_and(|point| point.commits.contains(&open.producer_id)),
                is_prepared: point.is_some_and(|point| point.prepared.contains(&open.producer_id)),
                ..Default::default()
            });
        }
    }
    recorded.sort_by_key(|open| !open.is_prepared);
    recorded.truncate(RECORDED_MAX);
    recorded
}

pub(super) fn describe(known: &Known) -> Vec<SpanningTransaction> {
    let describe = |open: &OpenAtFailover| SpanningTransaction {
        producer_id: open.producer_id,
        first_offset: open.first_offset,
        is_committed: open.is_committed,
        is_prepared: open.is_prepared,
        ..Default::default()
    };
    known.spanning_transactions.iter().map(describe).collect()
}
