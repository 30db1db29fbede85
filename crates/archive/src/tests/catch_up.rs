//! A replica that is behind at some time, and later copies a log that has been compacted since.

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use tarn_log::LogConfig;
use tarn_records::{BatchBuilder, patch_base_offset_and_leader_epoch};
use tarn_types::{TimeMs, TopicIdPartition, now_ms};
use tarn_wire::Uuid;

use super::replica::Replica;
use crate::*;

#[tokio::test]
async fn a_replica_has_no_state_of_the_offsets_that_it_copied_later() {
    let replica = Replica::new(LogConfig {
        compact: true,
        archive: Some("m".into()),
        ..LogConfig::default()
    });
    let log = &replica.log;
    let copy = |offset| {
        let mut builder = BatchBuilder::new();
        builder.add(now_ms(), Some(b"key"), Some(b"value"), &[]);
        let mut batch = builder.build().unwrap();
        patch_base_offset_and_leader_epoch(&mut batch, offset, 0).unwrap();
        let append = log.mirror_append(log.log_end_offset(), TimeMs(now_ms()));
        let mut append = append.unwrap();
        append.push(&batch).unwrap();
        log.set_high_watermark(append.finish().unwrap().end_offset);
    };
    copy(0);
    // The leader has offset 1 now, but has dropped it when this replica returns.
    let time_ms = now_ms();
    std::thread::sleep(Duration::from_millis(3));
    copy(2);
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
