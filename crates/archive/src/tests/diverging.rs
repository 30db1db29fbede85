//! A replica truncates at another time than its manifest assumes, because it was offline or the
//! clocks differ. No state in the bucket may then combine the log from before and after.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use tarn_log::{AppendOrigin, LogConfig};
use tarn_records::{BatchBuilder, batches};
use tarn_types::{LeaderEpoch, TimeMs, TopicIdPartition, now_ms};
use tarn_wire::Uuid;

use super::replica::Replica;
use crate::*;

/// Three batches fit into an object, so objects end at multiples of three.
const SMALL_OBJECT_BYTES: usize = 230;

/// A replica with one batch for each of these leader epochs.
fn replica(epochs: &[i32]) -> Replica {
    let replica = Replica::new(LogConfig {
        archive: Some("m".into()),
        compact: true,
        segment_bytes: 300,
        ..LogConfig::default()
    });
    append(&replica, epochs);
    replica
}

fn append(replica: &Replica, epochs: &[i32]) {
    let log = &replica.log;
    for epoch in epochs {
        let mut builder = BatchBuilder::new();
        builder.add(1, Some(b"key"), Some(b"value"), &[]);
        let mut batch = builder.build().unwrap();
        let epoch = LeaderEpoch(*epoch);
        log.append_as_leader(&mut batch, epoch, AppendOrigin::Client, now_ms())
            .unwrap();
    }
    log.set_high_watermark(log.log_end_offset());
}

/// A time with some milliseconds between it and every change.
fn distinct_time() -> i64 {
    std::thread::sleep(Duration::from_millis(3));
    let time_ms = now_ms();
    std::thread::sleep(Duration::from_millis(3));
    time_ms
}

fn folder() -> PartitionFolder {
    let bucket = Arc::new(Bucket::new("memory", Arc::new(InMemory::new()), "".into()));
    ArchiveFolder::named(&bucket, "a").partition(TopicIdPartition::new(Uuid::ZERO, 0))
}

async fn upload(leader: &Replica, folder: &PartitionFolder, manifest: Manifest) -> Manifest {
    let upload = Upload {
        buffers: UploadBuffers::new(SMALL_OBJECT_BYTES),
        folder: folder.clone(),
        log: leader.log.clone(),
        sequence: 1,
        keeps_history: true,
        erases_below: None,
        replaces: false,
        bytes_max: u64::MAX,
        now_ms: distinct_time(),
    };
    let uploaded = upload.run(manifest, &mut Vec::new()).await.unwrap();
    uploaded.manifest
}

/// The leader epoch of each batch that the bucket has for these offsets at this time.
async fn stored_epochs(
    folder: &PartitionFolder,
    manifest: &Manifest,
    time_ms: i64,
    offsets: Range<i64>,
) -> Vec<i32> {
    let mut epochs = Vec::new();
    for object in manifest.at(time_ms, offsets.clone()).unwrap() {
        let bytes = folder.object(&object).await.unwrap();
        for batch in batches(&bytes) {
            let header = batch.unwrap().header;
            let offset = header.base_offset;
            if object.offsets.contains(&offset) && offsets.contains(&offset) {
                epochs.push(header.leader_epoch);
            }
        }
    }
    epochs
}

/// Every pair of an offset at which two logs diverge and a later offset, up to 9.
fn divergences() -> impl Iterator<Item = (usize, usize)> {
    (0..9).flat_map(|common| (common + 1..=9).map(move |end| (common, end)))
}

/// A log with epoch 1 below `common`, and with epoch 2 from there to `end`.
fn new_log(common: usize, end: usize) -> Vec<i32> {
    [vec![1; common], vec![2; end - common]].concat()
}

#[tokio::test]
async fn a_truncation_before_the_time_of_the_manifest_replaces_the_truncated_objects() {
    for (common, end) in divergences() {
        let folder = folder();
        let leader = replica(&[1; 9]);
        let mut manifest = upload(&leader, &folder, Manifest::default()).await;
        let expected = new_log(common, end);
        leader.log.truncate_to(common as i64).unwrap();
        append(&leader, &expected[common..]);
        // The clock of the previous leader was ahead.
        manifest.captured_ms = distinct_time();
        let time_ms = distinct_time();
        leader.log.truncate_to(0).unwrap();

        let manifest = upload(&leader, &folder, manifest).await;
        let stored = stored_epochs(&folder, &manifest, time_ms, 0..end as i64).await;
        assert_eq!(stored, expected);
    }
}

#[tokio::test]
async fn a_replica_that_truncates_late_leaves_the_states_of_its_absence_alone() {
    for (common, old_end) in divergences() {
        for end in [common + 1, 12] {
            let folder = folder();
            let expected = new_log(common, end);
            let absent = replica(&vec![1; old_end]);
            let manifest = upload(&replica(&expected), &folder, Manifest::default()).await;
            let time_ms = distinct_time();
            absent.log.truncate_to(common as i64).unwrap();
            append(&absent, &expected[common..]);

            let manifest = upload(&absent, &folder, manifest).await;
            for time_ms in [time_ms, manifest.captured_ms] {
                let stored = stored_epochs(&folder, &manifest, time_ms, 0..end as i64).await;
                assert_eq!(stored, expected, "the old log ended at {old_end}");
            }
        }
    }
}

/// The manifest of an upload of `epochs` in which the requests for the offsets in `gap` failed.
async fn upload_with_gap(epochs: &[i32], folder: &PartitionFolder, gap: Range<i64>) -> Manifest {
    let mut manifest = upload(&replica(epochs), folder, Manifest::default()).await;
    let is_stored = |object: &Object| !gap.contains(&object.offsets.start);
    manifest.current.retain(is_stored);
    manifest
}

#[tokio::test]
async fn a_replica_that_truncates_late_fills_no_gap_with_its_truncated_batches() {
    for (common, old_end) in divergences() {
        for gap in [0..6, 3..6, 3..9] {
            let folder = folder();
            let expected = new_log(common, 12);
            let follower = replica(&vec![1; old_end]);
            let manifest = upload_with_gap(&expected, &folder, gap.clone()).await;
            distinct_time();
            follower.log.truncate_to(common as i64).unwrap();
            append(&follower, &expected[common..]);

            let manifest = upload(&follower, &folder, manifest).await;
            let stored = stored_epochs(&folder, &manifest, manifest.captured_ms, 0..12).await;
            assert_eq!(stored, expected, "old end {old_end}, gap {gap:?}");
        }
    }
}

#[tokio::test]
async fn an_earlier_state_of_the_same_log_fills_a_gap_although_it_is_truncated_later() {
    let folder = folder();
    let expected = new_log(9, 12);
    let follower = replica(&expected[..8]);
    let manifest = upload_with_gap(&expected, &folder, 3..9).await;
    let time_ms = distinct_time();
    let log = &follower.log;
    log.flush().unwrap();
    log.clean(1 << 20, now_ms(), &mut |_| true).unwrap();
    assert!(log.compacted_to() > 0);
    append(&follower, &expected[8..]);
    distinct_time();
    log.truncate_to(0).unwrap();

    let manifest = upload(&follower, &folder, manifest).await;
    let stored = stored_epochs(&folder, &manifest, time_ms, 0..8).await;
    assert_eq!(stored, expected[..8]);
}

#[tokio::test]
async fn a_replica_that_was_only_behind_keeps_the_objects_beyond_its_end() {
    let expected = new_log(4, 9);
    for end in 1..9 {
        let folder = folder();
        let behind = replica(&expected[..end]);
        let manifest = upload(&replica(&expected), &folder, Manifest::default()).await;
        let time_ms = distinct_time();
        behind.log.truncate_to(0).unwrap();

        let manifest = upload(&behind, &folder, manifest).await;
        let stored = stored_epochs(&folder, &manifest, time_ms, 0..9).await;
        assert_eq!(stored, expected, "the replica ended at {end}");
    }
}

#[tokio::test]
async fn a_log_with_lower_epochs_replaces_the_objects_unless_it_is_truncated_later() {
    let folder = folder();
    let manifest = upload(&replica(&[7; 6]), &folder, Manifest::default()).await;
    let successor = replica(&[3; 9]);
    let time_ms = distinct_time();
    let log = &successor.log;
    log.flush().unwrap();
    log.clean(1 << 20, now_ms(), &mut |_| true).unwrap();
    assert!(log.compacted_to() > 0);

    let manifest = upload(&successor, &folder, manifest).await;
    let stored = stored_epochs(&folder, &manifest, time_ms, 0..9).await;
    assert_eq!(stored, [3; 9]);
}

#[tokio::test]
async fn a_replica_that_is_behind_after_a_late_truncation_keeps_the_objects_beyond_its_end() {
    let folder = folder();
    let expected = new_log(4, 9);
    let absent = replica(&[1; 6]);
    let manifest = upload(&replica(&expected), &folder, Manifest::default()).await;
    distinct_time();
    absent.log.truncate_to(4).unwrap();
    let time_ms = distinct_time();
    absent.log.truncate_to(0).unwrap();

    let manifest = upload(&absent, &folder, manifest).await;
    let stored = stored_epochs(&folder, &manifest, time_ms, 0..9).await;
    assert_eq!(stored, expected);
}

#[test]
fn a_view_knows_which_of_its_batches_were_truncated_since() {
    let replica = replica(&[1; 9]);
    let log = &replica.log;
    let time = TimeMs(distinct_time());
    assert_eq!(log.view(time, 0).unwrap().untruncated_end_offset(), 9);
    for (offset, expected) in [(4, 4), (6, 4), (2, 2), (0, 2)] {
        log.truncate_to(offset).unwrap();
        let view = log.view(time, 0).unwrap();
        assert_eq!(view.end_offset(), 9);
        assert_eq!(view.untruncated_end_offset(), expected, "{offset}");
        append(&replica, &[2; 5]);
    }
}
