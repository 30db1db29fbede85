//! What the local archive and the bucket return of deleted records, after each change of the log.

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use tarn_log::{LogConfig, PartitionLog};
use tarn_records::{BatchBuilder, patch_base_offset_and_leader_epoch};
use tarn_types::{TimeMs, TopicIdPartition, now_ms};
use tarn_wire::Uuid;

use self::Change::{Append, Delete, Jump, Repair, Truncate};
use super::replica::Replica;
use crate::*;

#[derive(Clone, Copy, Debug)]
enum Change {
    /// Up to this offset.
    Append(i64),
    Delete(i64),
    Truncate(i64),
    Jump(i64),
    Repair,
}

fn append(log: &Arc<PartitionLog>, offset: i64) {
    let mut builder = BatchBuilder::new();
    builder.add(now_ms(), Some(b"key"), Some(b"value"), &[]);
    let mut batch = builder.build().unwrap();
    patch_base_offset_and_leader_epoch(&mut batch, offset, 0).unwrap();
    let mut append = log.mirror_append(offset, TimeMs(now_ms())).unwrap();
    append.push(&batch).unwrap();
    log.set_high_watermark(append.finish().unwrap().end_offset);
}

fn apply(log: &Arc<PartitionLog>, change: Change) {
    match change {
        Append(end) => (log.log_end_offset()..end).for_each(|offset| append(log, offset)),
        Delete(offset) => assert_eq!(log.advance_log_start(offset).unwrap(), offset),
        Truncate(offset) => assert_eq!(log.truncate_to(offset).unwrap(), offset),
        Jump(offset) => log.truncate_fully_and_start_at(offset).unwrap(),
        Repair => {
            let replacement = log.begin_replacement(log.generation(), TimeMs(now_ms()));
            replacement.unwrap().commit(log.integrity(), false).unwrap();
        }
    }
}

/// Uploads the log after each change.
async fn manifest_after(log: &Arc<PartitionLog>, changes: &[Change], replaces: bool) -> Manifest {
    let bucket = Arc::new(Bucket::new("memory", Arc::new(InMemory::new()), "".into()));
    let folder = ArchiveFolder::named(&bucket, "a").partition(TopicIdPartition::new(Uuid::ZERO, 0));
    let mut manifest = Manifest::default();
    for (sequence, change) in (1..).zip(changes) {
        apply(log, *change);
        // Each change and each upload gets a time of its own.
        std::thread::sleep(Duration::from_millis(3));
        let upload = Upload {
            buffers: UploadBuffers::new(OBJECT_BYTES),
            folder: folder.clone(),
            log: log.clone(),
            sequence,
            keeps_history: true,
            erases_below: None,
            replaces: replaces && matches!(change, Repair | Truncate(_)),
            bytes_max: u64::MAX,
            now_ms: now_ms(),
        };
        manifest = upload
            .run(manifest, &mut Vec::new())
            .await
            .unwrap()
            .manifest;
        std::thread::sleep(Duration::from_millis(3));
    }
    manifest
}

#[tokio::test]
async fn deleted_records_return_across_any_change_and_truncated_ones_do_not() {
    let cases: [(&[Change], &[i64]); 7] = [
        (&[Append(4), Delete(2), Repair], &[0, 1, 2, 3]),
        (
            &[Append(3), Delete(2), Repair, Jump(8), Append(9)],
            &[0, 1, 2, 8],
        ),
        (&[Append(5), Append(6), Truncate(2), Jump(8)], &[0, 1]),
        (
            &[Append(3), Delete(3), Append(6), Truncate(3), Jump(8)],
            &[0, 1, 2],
        ),
        (&[Append(4), Truncate(0), Jump(8), Append(9)], &[8]),
        (&[Append(5), Truncate(2), Append(3), Delete(3)], &[0, 1, 2]),
        (&[Jump(5), Append(7), Delete(6)], &[5, 6]),
    ];
    for (changes, expected) in cases {
        for replaces in [false, true] {
            let replica = Replica::new(LogConfig {
                archive: Some("m".into()),
                ..LogConfig::default()
            });
            let log = &replica.log;
            let manifest = manifest_after(log, changes, replaces).await;
            let offsets = 0..log.log_end_offset();

            let mut view = log.view_across_gaps(TimeMs(i64::MAX), 0).unwrap();
            view.skip_from(0);
            let is_local = |offset: &i64| view.size_bytes(*offset..offset + 1).unwrap() > 0;
            assert_eq!(
                Vec::from_iter(offsets.clone().filter(is_local)),
                expected,
                "{changes:?}"
            );
            assert_eq!(view.skipped_offsets(), offsets.end - expected.len() as i64);

            let undeleted = manifest.undeleted(&Undeletion {
                times: 0..now_ms(),
                log_start: log.log_start_offset(),
                empty_at: Some(0),
            });
            let mut objects = undeleted.at(0, offsets).unwrap();
            objects.retain(|object| !object.is_gap());
            let remote = Vec::from_iter(objects.into_iter().flat_map(|object| object.offsets));
            assert_eq!(remote, expected, "{changes:?} {manifest:?}");
        }
    }
}
