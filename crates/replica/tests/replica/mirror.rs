//! The way of mirrored batches: visible as they arrive, below the epoch gate.

use std::time::Duration;

use tarn_log::MirrorBounds;
use tarn_records::{DECOMPRESSED_BYTES_MAX_DEFAULT, Unpaced};
use tarn_replica::{Durability, Isolation, LATEST_TIMESTAMP, ReplicaError};
use tarn_types::{LeaderEpoch, TimeMs};

use crate::world::{
    NOW, World, batch, bytes_of, fetch_now, fetch_until_woken, mirror, produce, read, source_batch,
    until_waiting,
};

#[tokio::test]
async fn batches_are_kept_as_they_are_and_visible_before_the_append_ends() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    world.join_mirror("t", false, 10).await;
    let (one, two) = (source_batch(0, 0, 3), source_batch(7, 0, 2));
    let mut append = partition.mirror_append(0, TimeMs(NOW)).expect("may mirror");
    append.push(&one).expect("pushes");
    append.push(&two[..20]).expect("pushes");
    assert_eq!(partition.high_watermark(), 3);
    append.push(&two[20..]).expect("pushes");
    let info = append.finish().expect("finishes");
    assert_eq!((info.end_offset, partition.high_watermark()), (9, 9));
    let mut both = one.clone();
    both.extend_from_slice(&two);
    assert_eq!(bytes_of(&fetch_now(&partition, 0).await), both);
}

#[tokio::test]
async fn one_call_shows_the_batches_before_a_bad_one_and_needs_a_mirror() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    let append = |offset, bytes: &[u8]| {
        partition.mirror_append_whole(offset, MirrorBounds::NONE, bytes, TimeMs(NOW))
    };
    let refused = append(0, &source_batch(0, 0, 3));
    assert!(matches!(refused, Err(ReplicaError::NotMirroring { .. })));
    world.join_mirror("t", false, 10).await;
    append(0, &source_batch(0, 0, 3)).expect("appends");
    assert_eq!(partition.high_watermark(), 3);
    let mut bytes = [source_batch(3, 0, 2), source_batch(5, 0, 2)].concat();
    *bytes.last_mut().expect("has bytes") ^= 1;
    append(3, &bytes).expect_err("the last CRC is wrong");
    assert_eq!(partition.high_watermark(), 5);
}

#[tokio::test]
async fn a_mirror_waits_for_the_disk_only_while_local_producers_do() {
    let mut world = World::with(Durability::PageCache).await;
    let (partition, local) = (world.topic("t").await, world.topic("local").await);
    world.join_mirror("t", false, 10).await;
    mirror(&partition, &source_batch(0, 0, 3));
    let durable_after_pace = async |after_ms| {
        partition.mirror_pace(TimeMs(NOW + after_ms)).await;
        partition.log().durable_end()
    };
    let produce_awaited = |count, after_ms| {
        for mut bytes in vec![batch(1); count] {
            let checked =
                local.check_produced(&bytes, NOW, DECOMPRESSED_BYTES_MAX_DEFAULT, &mut Unpaced);
            let checked = checked.expect("is valid").awaited();
            let appended = local.append_produced(&mut bytes, &checked, NOW + after_ms);
            appended.expect("appends");
        }
    };
    produce(&local, batch(1));
    produce_awaited(99, 0);
    assert_eq!(durable_after_pace(1_000).await, 0, "too few");
    produce_awaited(100, 1_000);
    assert_eq!(durable_after_pace(3_000).await, 0, "they have stopped");
    assert_eq!(durable_after_pace(2_000).await, 3);
}

#[tokio::test]
async fn a_batch_cut_off_in_the_middle_leaves_nothing() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    world.join_mirror("t", false, 10).await;
    let mut append = partition.mirror_append(0, TimeMs(NOW)).expect("may mirror");
    append.push(&source_batch(0, 0, 3)).expect("pushes");
    append.push(&source_batch(3, 0, 3)[..50]).expect("pushes");
    drop(append);
    assert_eq!(partition.log().log_end_offset(), 3);
    mirror(&partition, &source_batch(3, 0, 1));
    assert_eq!(partition.high_watermark(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_an_unpublished_epoch_is_hidden_until_the_image_shows_the_epoch() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    world.join_mirror("t", false, 10).await;
    mirror(&partition, &source_batch(0, 0, 2));
    mirror(&partition, &source_batch(2, 5, 2));
    assert_eq!(
        (partition.log().log_end_offset(), partition.high_watermark()),
        (4, 2)
    );
    let reads = [read(&partition, 2)];
    let waiting = tokio::spawn(async move { fetch_until_woken(1, &reads).await });
    until_waiting(&partition).await;
    world.bump("t", 4).await;
    assert_eq!(partition.high_watermark(), 2, "4 is not enough");
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(!waiting.is_finished());
    world.bump("t", 15).await;
    let answers = waiting.await.expect("no panic");
    assert!(!answers[0].is_empty());
    assert_eq!(partition.high_watermark(), 4);
}

#[tokio::test]
async fn the_gate_holds_after_a_restart() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    world.join_mirror("t", false, 10).await;
    mirror(&partition, &source_batch(0, 0, 2));
    mirror(&partition, &source_batch(2, 5, 2));
    drop(partition);
    world.restart(true).await;
    let partition = world.partition("t");
    assert_eq!(
        (partition.log().log_end_offset(), partition.high_watermark()),
        (4, 2)
    );
    assert!(
        partition.check_writable().is_err(),
        "read-only right after the start"
    );
}

#[tokio::test]
async fn the_log_end_is_listed_with_the_sources_epoch_and_local_epochs_start_there() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    world.join_mirror("t", false, 10).await;
    world.bump("t", 12).await;
    mirror(&partition, &source_batch(0, 3, 2));
    let latest = partition
        .list_offset(
            LATEST_TIMESTAMP,
            Isolation::ReadUncommitted,
            LeaderEpoch::NONE,
            &mut tarn_records::Unpaced,
        )
        .expect("lists");
    assert_eq!((latest.offset, latest.leader_epoch.0), (2, 3));
    let end = partition
        .offset_for_leader_epoch(LeaderEpoch(12), LeaderEpoch::NONE)
        .expect("knows")
        .expect("an end");
    assert_eq!((end.epoch.0, end.end_offset), (12, 2));
    assert_eq!(
        partition
            .offset_for_leader_epoch(LeaderEpoch(13), LeaderEpoch::NONE)
            .expect("answers"),
        None
    );
}

#[tokio::test]
async fn cuts_move_the_high_watermark_back_and_are_refused_on_ordinary_topics() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    produce(&partition, batch(3));
    let error = partition.mirror_truncate_to(1).expect_err("not a mirror");
    assert!(
        matches!(error, ReplicaError::NotMirroring { .. }),
        "{error}"
    );
    world.join_mirror("t", false, 10).await;
    mirror(&partition, &source_batch(3, 0, 2));
    assert_eq!(partition.mirror_truncate_to(3).expect("cuts"), 3);
    assert_eq!(partition.high_watermark(), 3);
    partition
        .mirror_truncate_fully_and_start_at(50)
        .expect("discards");
    assert_eq!(
        (
            partition.high_watermark(),
            partition.log().log_start_offset()
        ),
        (50, 50)
    );
    mirror(&partition, &source_batch(50, 0, 4));
    assert_eq!(partition.mirror_advance_log_start(52).expect("moves"), 52);
    assert_eq!(partition.mirror_advance_log_start(51).expect("stays"), 52);
}

fn transaction_at(offset: i64) -> Vec<u8> {
    let builder = tarn_records::BatchBuilder::new().base_offset(offset);
    let mut builder = builder
        .leader_epoch(0)
        .producer(offset, 0, 0)
        .transactional();
    builder.add(NOW, Some(b"key"), Some(b"value"), &[]);
    builder.build().expect("builds").to_vec()
}

fn hold(compact_below: Option<i64>) -> tarn_replica::MirrorHold {
    tarn_replica::MirrorHold {
        compact_below,
        delete_below: 0,
        until: tokio::time::Instant::now() + Duration::from_secs(600),
    }
}

#[tokio::test]
async fn the_cleaner_waits_for_the_hold_of_a_first_transaction() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    world.join_mirror("t", false, 10).await;
    mirror(&partition, &source_batch(0, 0, 3));
    assert_eq!(partition.poll_compaction_limit(), 3);

    mirror(&partition, &transaction_at(3));
    assert_eq!(partition.poll_compaction_limit(), 3);
    // Lists of holds that were made before the transaction was scanned.
    partition.set_mirror_hold(None);
    assert_eq!(partition.poll_compaction_limit(), 3);
    partition.set_mirror_hold(Some(hold(None)));
    assert_eq!(partition.poll_compaction_limit(), 3);

    partition.set_mirror_hold(Some(hold(Some(4))));
    assert_eq!(partition.poll_compaction_limit(), 4);
    world.join_mirror("t", true, 11).await;
    assert_eq!(partition.poll_compaction_limit(), i64::MAX);
}

#[tokio::test]
async fn a_transaction_at_truncated_offsets_waits_for_its_own_hold() {
    let mut world = World::new().await;
    let partition = world.topic("t").await;
    world.join_mirror("t", false, 10).await;
    mirror(&partition, &source_batch(0, 0, 3));
    mirror(&partition, &transaction_at(30));
    assert_eq!(partition.poll_compaction_limit(), 30);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(10)).await;
    tokio::time::resume();
    assert_eq!(partition.poll_compaction_limit(), 31);

    partition.mirror_truncate_to(3).expect("truncates");
    mirror(&partition, &transaction_at(5));
    assert_eq!(partition.poll_compaction_limit(), 5);
}
