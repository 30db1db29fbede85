//! Continues a copy after the source has deleted records that were not copied yet.
//!
//! The log normally starts again at the source's log start offset. While a consistent point or a
//! group offset needs its records, they stay, and an empty batch covers the missing offsets. The
//! last of them get an ABORT marker for each open transaction, whose own marker may be lost. All of
//! this is below the source's log start offset, and is deleted when the hold ends.

use std::ops::Range;

use tarn_log::{LogError, MirrorBounds, OpenTransaction};
use tarn_mirror_model::failback::COPYING_PRODUCERS;
use tarn_records::{
    BatchBuilder, BatchHeader, EndTxnMarker, NO_TIMESTAMP, Unpaced, end_transaction_marker,
    patch_base_offset_and_leader_epoch,
};
use tarn_replica::ReplicaError;
use tarn_types::{LeaderEpoch, now_ms};

use super::partition_state::{PartitionFetchState, is_empty, last_epoch};

/// The offsets that one empty batch covers.
const OFFSETS_MAX: i64 = 1 << 30;

/// A compacted log would need a repair, and a source without topic ids needs a common last batch.
fn can_keep_records(partition: &PartitionFetchState) -> bool {
    let local = &partition.local;
    partition.assignment.source_topic_id.is_some()
        && !is_empty(local)
        && !local.log().config().compact
}

/// Whether the local records must stay although the source starts at `source_start`.
fn keeps_records(partition: &PartitionFetchState, source_start: i64) -> bool {
    can_keep_records(partition) && partition.local.holds_records_below(source_start)
}

/// Whether the skip must wait for the source's first batch. That batch may begin below the log
/// start offset, or show that the archive has no deletion to report.
pub(super) fn needs_first_batch(partition: &PartitionFetchState, source_start: i64) -> bool {
    let is_archived = partition.local.log().config().archive.is_some();
    keeps_records(partition, source_start) || (is_archived && can_keep_records(partition))
}

/// Whether the source's log begins with a failback's copy of the local records. A copy that only
/// appends has the same producer, but its first record is newer than every local one. If the
/// timestamps do not show that, the copy counts as a replacement. A failback never replaces a log
/// that has `LogAppendTime`.
fn begins_replacement(partition: &PartitionFetchState, first: &BatchHeader) -> bool {
    if first.producer_id >> 32 != COPYING_PRODUCERS || first.base_sequence != 0 {
        return false;
    }
    if first.is_log_append_time() {
        return false;
    }
    if first.base_timestamp < 0 {
        return true;
    }
    let log = partition.local.log();
    let original = log.offset_for_timestamp(first.base_timestamp, &mut Unpaced);
    !matches!(original, Ok(None))
}

/// As [`skip`], given the header of the source's first batch. If a failback has replaced the
/// source's log, the local records will be copied again, so they neither stay nor count as deleted.
pub(super) fn skip_to_batch(
    partition: &PartitionFetchState,
    gap: Range<i64>,
    header: &[u8],
) -> Result<(), ReplicaError> {
    let first = BatchHeader::parse(header);
    let is_replaced = first.is_ok_and(|first| begins_replacement(partition, &first));
    if !is_replaced {
        return skip(partition, gap);
    }
    partition.discard_log(|local| {
        local.expect_deletion_below(gap.end);
        local.mirror_truncate_fully_and_start_at(gap.end)
    })
}

/// The batches that cover `gap`; `None` if it is too small for them, or too large for a batch.
fn filler(gap: Range<i64>, epoch: LeaderEpoch, open: &[OpenTransaction]) -> Option<Vec<u8>> {
    let markers_from = gap.end - open.len() as i64;
    let mut batches = match markers_from - gap.start {
        0 => Vec::new(),
        count @ 1..OFFSETS_MAX => BatchBuilder::new()
            .base_offset(gap.start)
            .leader_epoch(epoch.0)
            .last_offset_delta(count as i32 - 1)
            .build()
            .ok()?,
        _ => return None,
    };
    for (offset, it) in (markers_from..).zip(open) {
        let abort = EndTxnMarker {
            committed: false,
            coordinator_epoch: it.coordinator_epoch.max(0),
        };
        // Without a timestamp, a scan for transactions reports it as a gap.
        let marker = end_transaction_marker(abort, it.producer_id, it.producer_epoch, NO_TIMESTAMP);
        let mut marker = marker.ok()?;
        patch_base_offset_and_leader_epoch(&mut marker, offset, epoch.0).ok()?;
        batches.append(&mut marker);
    }
    Some(batches)
}

/// Moves the log end to the end of `gap`, unless the assignment is over.
pub(super) fn skip(partition: &PartitionFetchState, gap: Range<i64>) -> Result<(), ReplicaError> {
    let (local, epoch) = (&partition.local, last_epoch(&partition.local));
    let batches = keeps_records(partition, gap.end)
        .then(|| filler(gap.clone(), epoch, &local.log().open_transactions()));
    let Some(batches) = batches.flatten() else {
        return partition.discard_log(|local| local.mirror_truncate_fully_and_start_at(gap.end));
    };
    let bounds = MirrorBounds {
        leader_epoch_max: epoch,
        offset_end: gap.end,
    };
    let over = || ReplicaError::Log(LogError::Superseded);
    let id = partition.open_append(gap.start, bounds, now_ms())?;
    let id = id.ok_or_else(over)?;
    partition.push(id, &batches)?;
    partition.take_own_append(id).ok_or_else(over)?.finish()?;
    partition.with(|s| s.log_start_due = s.log_start_due.max(Some(gap.end)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tarn_replica::MirrorHold;
    use tokio::time::Instant;

    use super::*;
    use crate::fetcher::testing::{LEADER, NOW, World, batch};

    /// A log with ten plain records and an open transaction at offset 10.
    async fn world(delete_below: i64) -> World {
        let world = World::ready().await;
        let mut open = BatchBuilder::new()
            .base_offset(10)
            .leader_epoch(LEADER.epoch.0)
            .producer(7, 0, 0)
            .transactional();
        open.add(NOW, None, Some(b"open"), &[]);
        let id = world.partition.open_append(0, MirrorBounds::NONE, NOW);
        let (id, bytes) = (id.unwrap().unwrap(), [batch(0), open.build().unwrap()]);
        world.partition.push(id, &bytes.concat()).unwrap();
        drop(world.partition.take_own_append(id));
        world.partition.local.set_mirror_hold(Some(MirrorHold {
            compact_below: Some(0),
            delete_below,
            until: Instant::now() + Duration::from_secs(600),
        }));
        world
    }

    #[tokio::test]
    async fn held_records_stay_and_open_transactions_end_after_the_gap() {
        for end in [12, 20] {
            let world = world(5).await;
            skip(&world.partition, 11..end).unwrap();
            let log = world.partition.local.log();
            assert_eq!((log.log_start_offset(), log.log_end_offset()), (0, end));
            assert_eq!(log.open_transactions(), []);
            assert_eq!(
                log.aborted_transactions(0..end).unwrap()[0].first_offset,
                10
            );
            assert!(!log.scan_transactions(0..11, 9).unwrap().has_gap);
            assert!(log.scan_transactions(11..12, 9).unwrap().has_gap);
        }
    }

    #[tokio::test]
    async fn a_copy_of_newer_records_at_the_log_start_is_no_replacement() {
        let copy = || BatchBuilder::new().producer(COPYING_PRODUCERS << 32, 0, 0);
        let later = NOW + 60_000;
        for (mut first, timestamp, start) in [
            (copy(), NOW, 20),
            (copy(), later, 0),
            (copy(), NO_TIMESTAMP, 20),
            (copy().log_append_time(later), later, 0),
            (copy().log_append_time(NOW), NOW, 0),
            (BatchBuilder::new(), NOW, 0),
        ] {
            let world = world(5).await;
            first.add(timestamp, None, Some(b"first"), &[]);
            skip_to_batch(&world.partition, 11..20, &first.build().unwrap()).unwrap();
            let log = world.partition.local.log();
            assert_eq!((log.log_start_offset(), log.log_end_offset()), (start, 20));
        }
    }

    #[tokio::test]
    async fn the_log_starts_again_without_a_hold_or_after_a_huge_gap() {
        for (delete_below, end) in [(20, 20), (5, 1 << 40)] {
            let world = world(delete_below).await;
            skip(&world.partition, 11..end).unwrap();
            let log = world.partition.local.log();
            assert_eq!((log.log_start_offset(), log.log_end_offset()), (end, end));
        }
    }
}
