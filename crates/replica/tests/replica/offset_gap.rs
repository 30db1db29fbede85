//! The offset gap of a failover: when it is written, and what consumers get inside it.

use std::ops::Range;
use std::sync::Arc;

use tarn_metadata::Record;
use tarn_records::{BatchBuilder, batches};
use tarn_replica::{AppendOrigin, Partition, fetch};
use tarn_types::LeaderEpoch;
use tarn_wire::ErrorCode;
use tarn_wire::messages::MirrorPartitionRecord;

use crate::world::{
    NOW, World, abort_marker, batch, bytes_of, fetch_now, id, mirror, params, produce, read,
    source_batch, until_waiting,
};

const GAP: Range<i64> = 10..1_010;
const OUT_OF_RANGE: Result<Vec<i64>, ErrorCode> = Err(ErrorCode::OFFSET_OUT_OF_RANGE);
const MONTH_MS: i64 = 30 * 24 * 3_600_000;

fn idempotent(sequence: i32, timestamp: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new().producer(7, 1, sequence);
    builder.add(timestamp, None, Some(b"value"), &[]);
    builder.build().expect("builds")
}

async fn fail_over(world: &mut World, epoch: i32, gap: Range<i64>) {
    let failover = MirrorPartitionRecord {
        topic_id: id("t"),
        failover_epoch: epoch,
        failover_offset: gap.start,
        gap_start_offset: gap.start,
        gap_end_offset: gap.end,
        ..Default::default()
    };
    world.bump("t", epoch).await;
    world.apply(&[Record::MirrorPartition(failover)]).await;
    world.join_mirror("t", true, epoch.into()).await;
}

/// Ten records in epoch 0, followed by a deferred gap.
async fn failed_over() -> (World, Arc<Partition>) {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    produce(&partition, batch(9));
    produce(&partition, idempotent(0, NOW));
    fail_over(&mut world, 1, GAP).await;
    (world, partition)
}

/// The offset after each batch that a consumer gets.
async fn batch_ends(partition: &Arc<Partition>, offset: i64) -> Result<Vec<i64>, ErrorCode> {
    let data = fetch_now(partition, offset).await;
    if !data.error.is_none() {
        return Err(data.error);
    }
    let bytes = bytes_of(&data);
    let ends = batches(&bytes).map(|batch| batch.expect("is valid").header.next_offset());
    Ok(ends.collect())
}

#[tokio::test]
async fn only_a_new_batch_changes_an_idle_partition() {
    let (mut world, partition) = failed_over().await;
    assert_eq!(produce(&partition, idempotent(0, NOW)), 9, "a retry");
    let mut fenced = abort_marker(7);
    let rejected = partition.append(&mut fenced, AppendOrigin::Coordinator, NOW);
    rejected.expect_err("has an old producer epoch");
    assert_eq!(batch_ends(&partition, GAP.start).await, Ok(vec![]));
    assert_eq!(batch_ends(&partition, GAP.end + 1).await, OUT_OF_RANGE);
    drop(partition);
    world.restart(true).await;
    world.bump("t", 2).await;

    let partition = world.partition("t");
    let end_of = |epoch| {
        let end = partition.offset_for_leader_epoch(LeaderEpoch(epoch), LeaderEpoch::NONE);
        end.expect("leads").expect("is known").end_offset
    };
    assert_eq!([0, 1, 2].map(end_of), [10, 10, 10]);
    assert_eq!(produce(&partition, batch(2)), GAP.end);
    assert_eq!(produce(&partition, batch(1)), GAP.end + 2);
    assert_eq!([0, 1, 2].map(end_of), [10, 10, 1_013]);
    drop(partition);
    world.restart(false).await;
    let ends = batch_ends(&world.partition("t"), 15).await;
    assert_eq!(ends, Ok(vec![1_010, 1_012, 1_013]));
}

#[tokio::test]
async fn a_marker_follows_the_gap() {
    let (_world, partition) = failed_over().await;
    let marker = partition.append(&mut abort_marker(8), AppendOrigin::MirrorStop, NOW);
    assert_eq!(marker.expect("appends").first_offset, GAP.end);
}

#[tokio::test]
async fn a_fetch_of_a_lost_offset_writes_the_gap_except_in_a_state_log() {
    for (config, value, end) in [
        ("retention.ms", "604800000", GAP.end),
        ("cleanup.policy", "compact,delete", GAP.end),
        ("cleanup.policy", "compact", GAP.start),
        ("retention.ms", "-1", GAP.start),
        ("retention.ms", "9223372036854775807", GAP.start),
    ] {
        let (mut world, partition) = failed_over().await;
        world.configure("t", config, value).await;
        assert_eq!(batch_ends(&partition, 15).await, Ok(vec![]));
        assert_eq!(partition.high_watermark(), end, "{config}={value}");
        assert_eq!(partition.log().empty_tail_start(), GAP.start);
    }
}

#[tokio::test]
async fn a_fetch_in_a_deferred_gap_waits_for_the_first_record() {
    let (mut world, partition) = failed_over().await;
    world.configure("t", "retention.ms", "-1").await;
    let reads = [read(&partition, 15)];
    let waiting = tokio::spawn(async move { fetch(&params(60_000, 1), &reads).await });
    until_waiting(&partition).await;
    produce(&partition, batch(1));
    let response = waiting.await.expect("ends");
    assert_eq!(batches(&bytes_of(&response[0])).count(), 2);
}

#[tokio::test]
async fn a_deferred_gap_expires_with_the_first_new_record() {
    let (_world, partition) = failed_over().await;
    let later_ms = NOW + MONTH_MS;
    let mut first = idempotent(1, later_ms);
    let appended = partition.append(&mut first, AppendOrigin::Client, later_ms);
    appended.expect("appends");
    partition.log().retention(later_ms).expect("deletes");
    assert_eq!(partition.log().log_start_offset(), GAP.start);
}

#[tokio::test]
async fn a_deleted_gap_is_in_range_until_a_new_record_is_deleted() {
    let (_world, partition) = failed_over().await;
    assert_eq!(partition.delete_records(15).expect("deletes"), GAP.start);
    produce(&partition, batch(2));
    for (log_start, offset, expected) in [
        (500, 10, Ok(vec![500])),
        (1_010, 9, OUT_OF_RANGE),
        (1_010, 10, Ok(vec![1_010])),
        (1_010, 1_009, Ok(vec![1_010])),
        (1_011, 10, OUT_OF_RANGE),
        (1_011, 1_010, OUT_OF_RANGE),
    ] {
        partition.delete_records(log_start).expect("deletes");
        let found = batch_ends(&partition, offset).await;
        assert_eq!(found, expected, "{offset} below {log_start}");
    }
}

#[tokio::test]
async fn mirroring_again_cancels_the_gap() {
    let (mut world, partition) = failed_over().await;
    world.join_mirror("t", false, 2).await;
    assert_eq!(batch_ends(&partition, 15).await, OUT_OF_RANGE);
    mirror(&partition, &source_batch(10, 0, 3));
    partition.log().advance_log_start(12).expect("deletes");
    assert_eq!(batch_ends(&partition, 10).await, OUT_OF_RANGE);
    fail_over(&mut world, 3, 13..13).await;
    assert_eq!(batch_ends(&partition, 10).await, OUT_OF_RANGE);
    assert_eq!(produce(&partition, batch(1)), 13);
}
