//! A replica that is behind at some time, and later copies a log that has been compacted since.

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use tarn_log::{LogConfig, PartitionLog};
use tarn_records::{BatchBuilder, patch_base_offset_and_leader_epoch};
use tarn_types::{TimeMs, TopicIdPartition, now_ms};
use tarn_wire::Uuid;

use super::replica::Replica;
use crate::*;

fn compacted() -> Replica {
    Replica::new(LogConfig {
        compact: true,
        archive: Some("m".into()),
        ..LogConfig::default()
    })
}

fn copy(log: &Arc<PartitionLog>, offset: i64, time: TimeMs) {
    let mut builder = BatchBuilder::new();
    builder.add(now_ms(), Some(b"key"), Some(b"value"), &[]);
    let mut batch = builder.build().unwrap();
    patch_base_offset_and_leader_epoch(&mut batch, offset, 0).unwrap();
    let append = log.mirror_append(log.log_end_offset(), time);
    let mut append = append.unwrap();
    append.push(&batch).unwrap();
    log.set_high_watermark(append.finish().unwrap().end_offset);
}

#[tokio::test]
async fn a_replica_has_no_state_of_the_offsets_that_it_copied_later() {
    let replica = compacted();
    let log = &replica.log;
    copy(log, 0, TimeMs(now_ms()));
    // The leader has offset 1 now, but has dropped it when this replica returns.
    let time_ms = now_ms();
    std::thread::sleep(Duration::from_millis(3));
    copy(log, 2, TimeMs(now_ms()));
    assert_eq!(log.view(TimeMs(time_ms), 0).unwrap().exact_end_offset(), 1);
    assert_eq!(log.view(TimeMs(i64::MAX), 0).unwrap().exact_end_offset(), 3);

    let bucket = Arc::new(Bucket::new("memory", Arc::new(InMemory::new()), "".into()));
    let upload = Upload {
        buffers: UploadBuffers::new(OBJECT_BYTES),
        folder: ArchiveFolder::named(&bucket, "a").partition(TopicIdPartition::new(Uuid::ZERO, 0)),
        log: log.clone(),
        sequence: 1,
        keeps_history: true,
        erases_below: None,
        replaces: false,
        bytes_max: u64::MAX,
        now_ms: now_ms() + 3,
    };
    let manifest = upload
        .run(Manifest::default(), &mut Vec::new())
        .await
        .unwrap()
        .manifest;
    assert_eq!(manifest.at(time_ms, 0..2), Err(1));
    assert!(manifest.at(upload.now_ms, 0..3).is_ok());
}

#[test]
fn a_replica_that_already_awaits_a_repair_records_its_next_catch_up() {
    let replica = compacted();
    let log = &replica.log;
    copy(log, 0, TimeMs(now_ms()));
    copy(log, 2, TimeMs(now_ms()));
    assert!(log.is_suspect());
    let time_ms = now_ms();
    std::thread::sleep(Duration::from_millis(3));
    copy(log, 4, TimeMs(time_ms + 60_000));
    assert_eq!(log.view(TimeMs(time_ms), 0).unwrap().exact_end_offset(), 3);
}

#[tokio::test]
async fn a_backfill_keeps_its_objects_across_deadlines_and_shares_them_between_states() {
    let replica = compacted();
    for offset in 0..4 {
        copy(&replica.log, offset, TimeMs(now_ms()));
    }
    let view = Arc::new(replica.log.view(TimeMs(i64::MAX), 0).unwrap());
    let bucket = Arc::new(Bucket::new("memory", Arc::new(InMemory::new()), "".into()));
    let mut backfill = Backfill {
        // One batch fits into an object.
        buffers: UploadBuffers::new(100),
        folder: ArchiveFolder::named(&bucket, "a").partition(TopicIdPartition::new(Uuid::ZERO, 0)),
        manifest: Manifest::default(),
        sequence: 1,
        deadline: std::time::Instant::now(),
    };
    for _ in 0..3 {
        assert_eq!(backfill.manifest.at(15, 0..3), Err(0));
        backfill.add_state(&view, 0..3, 10..20).await.unwrap();
    }
    backfill.add_state(&view, 1..4, 20..30).await.unwrap();
    assert!(backfill.manifest.at(15, 0..3).is_ok());
    assert!(backfill.manifest.at(25, 1..4).is_ok());
    assert_eq!(backfill.manifest.removed.len(), 4);
    assert_eq!(backfill.folder.object_sizes().await.unwrap().len(), 4);
}
