//! Uploads advance although requests fail or the log keeps changing.

use std::sync::Arc;

use tarn_log::{AppendOrigin, LogConfig};
use tarn_records::BatchBuilder;
use tarn_types::{LeaderEpoch, TopicIdPartition, now_ms};
use tarn_wire::Uuid;

use super::faulty::FaultyStore;
use super::replica::Replica;
use crate::*;

const RECORDS: i64 = 60;

/// Each record fills an object, and all have the same key.
fn filled_replica() -> Replica {
    let replica = Replica::new(LogConfig {
        segment_bytes: 2_000,
        roll_interval_ms: 0,
        compact: true,
        archive: Some("m".into()),
        ..LogConfig::default()
    });
    for _ in 0..RECORDS {
        let mut builder = BatchBuilder::new();
        builder.add(now_ms(), Some(b"key"), Some(&[0; 600]), &[]);
        let mut batch = builder.build().unwrap();
        replica
            .log
            .append_as_leader(&mut batch, LeaderEpoch(0), AppendOrigin::Client, now_ms())
            .unwrap();
    }
    replica.log.set_high_watermark(RECORDS);
    replica
}

/// An upload that began a second ago.
fn upload(replica: &Replica, store: &FaultyStore) -> Upload {
    let bucket = Arc::new(Bucket::new("memory", Arc::new(store.clone()), "".into()));
    Upload {
        buffers: UploadBuffers::new(1_000),
        folder: ArchiveFolder::named(&bucket, "a").partition(TopicIdPartition::new(Uuid::ZERO, 0)),
        log: replica.log.clone(),
        sequence: 1,
        keeps_history: true,
        erases_below: None,
        replaces: false,
        bytes_max: u64::MAX,
        now_ms: now_ms() - 1_000,
    }
}

#[tokio::test]
async fn finished_objects_survive_a_failed_request() {
    let replica = filled_replica();
    let store = FaultyStore::new(1);
    let upload = upload(&replica, &store);
    store.faults.lock().percent = 10;
    let partial = upload
        .run(Manifest::default(), &mut Vec::new())
        .await
        .unwrap();
    let finished = partial.manifest.ids().len();
    assert!(partial.error.is_some() && !partial.is_complete && finished > 0);

    store.faults.lock().percent = 0;
    let mut written = Vec::new();
    let rest = upload.run(partial.manifest, &mut written).await.unwrap();
    assert_eq!(rest.end_offset, RECORDS);
    assert_eq!(finished + written.len(), RECORDS as usize);
    let sizes = upload.folder.object_sizes().await.unwrap();
    assert!(rest.manifest.lost(&sizes).is_empty());
}

#[tokio::test]
async fn a_compaction_during_an_upload_does_not_delay_removals() {
    let replica = filled_replica();
    let upload = upload(&replica, &FaultyStore::new(1));
    replica.log.advance_log_start(10).unwrap();
    replica.log.flush().unwrap();
    replica.log.clean(1 << 20, now_ms(), &mut |_| true).unwrap();
    let uploaded = upload
        .run(Manifest::default(), &mut Vec::new())
        .await
        .unwrap();
    assert!(!uploaded.is_compared);
    assert_eq!(uploaded.manifest.start_offset(), 10);
    assert_eq!(uploaded.manifest.removed.len(), 10);
}

#[test]
fn the_tier_does_not_grow_beyond_a_gap_below_the_log_start_offset() {
    // The log starts at 36, and the objects have the offsets from 29 to 47.
    for (end_offset, is_compared, old_end, expected) in [
        (47, true, 0, 47),
        (47, false, 40, 40),
        (47, false, 60, 47),
        (13, true, 0, 13),
        (13, true, 40, 40),
    ] {
        let uploaded = Uploaded {
            manifest: Manifest::of_lost(29..47, &[], 0),
            end_offset,
            is_compared,
            is_complete: false,
            is_stale: false,
            error: None,
        };
        let found = uploaded.tier_end(&(0..old_end), 36);
        assert_eq!(found, expected, "{end_offset} {is_compared} {old_end}");
    }
}
