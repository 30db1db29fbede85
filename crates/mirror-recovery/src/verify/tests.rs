//! The verdicts over made-up logs, through files as two directories have them.

use std::fs;

use tarn_records::{
    BatchBuilder, BatchView, EndTxnMarker, end_transaction_marker, mirror_pid_reset,
    patch_base_offset_and_leader_epoch,
};
use tokio::sync::Semaphore;

use super::compare::{Side, records};
use super::keys::DroppedKeys;
use super::*;

/// A record for each letter, which is its key; `_` is one that compaction has dropped.
fn filled(builder: BatchBuilder, offset: i64, keys: &str) -> Vec<u8> {
    let builder = builder.base_offset(offset).leader_epoch(1);
    let mut builder = builder.last_offset_delta(keys.len() as i32 - 1);
    for (delta, key) in (0..).zip(keys.bytes()).filter(|it| it.1 != b'_') {
        builder.add_at(delta, 1000, Some(&[key]), Some(b"value"), &[]);
    }
    builder.build().unwrap()
}

fn batch(offset: i64, keys: &str) -> Vec<u8> {
    filled(BatchBuilder::new(), offset, keys)
}

fn at(offset: i64, mut batch: Vec<u8>) -> Vec<u8> {
    patch_base_offset_and_leader_epoch(&mut batch, offset, 2).unwrap();
    batch
}

fn marker(offset: i64, committed: bool) -> Vec<u8> {
    let marker = EndTxnMarker {
        committed,
        coordinator_epoch: 0,
    };
    at(offset, end_transaction_marker(marker, 7, 0, 1000).unwrap())
}

fn compared(topic: &str, logs: [&[Vec<u8>]; 2]) -> ComparedLogs {
    let roots = logs.map(|log| {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join(format!("{topic}-0"));
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join(format!("{:020}.log", 0)), log.concat()).unwrap();
        root
    });
    let mut directories = Directories::list([roots[0].path(), roots[1].path()]).unwrap();
    directories.assume_compacted("compacted");
    directories.compare(&(topic.into(), 0), 0).unwrap()
}

/// Offset, kind and side of the difference; empty without one.
fn found(topic: &str, logs: [&[Vec<u8>]; 2]) -> String {
    let result = compared(topic, logs).result;
    assert_eq!(result.error_message, None);
    let text = |it: &BatchDifference| format!("{} {} {}", it.offset, it.kind, it.side);
    result.differences.iter().map(text).collect()
}

#[test]
fn every_flipped_byte_is_found_at_its_batch_on_either_side() {
    let good = [batch(0, "ab"), batch(2, "cd"), batch(4, "ef")];
    for (index, bit) in (0..good[1].len()).flat_map(|it| [(it, 1), (it, 0x80)]) {
        let mut bad = good.clone();
        bad[1][index] ^= bit;
        for logs in [[&good[..], &bad], [&bad, &good]] {
            let plain = found("plain", logs);
            assert!(plain.starts_with("2 "), "byte {index}, bit {bit}: {plain}");
            // There a base offset that is too high looks like a gap until the next batch.
            assert_ne!(found("compacted", logs), "", "byte {index}, bit {bit}");
        }
    }
}

#[test]
fn compaction_may_drop_only_what_a_later_record_replaces() {
    let all = [batch(0, "ab"), batch(2, "cd"), batch(4, "acd")];
    let cleaned = [batch(0, "_b"), batch(4, "acd")];
    assert_eq!(found("compacted", [&all, &cleaned]), "");
    assert_eq!(found("compacted", [&cleaned, &all[..2]]), "");
    assert_eq!(found("plain", [&all, &cleaned]), "0 bytes -1");
    assert_eq!(found("compacted", [&all, &all[1..]]), "1 missing 1");
    assert_eq!(found("compacted", [&all, &[batch(0, "_x")]]), "1 bytes -1");
}

#[test]
fn compaction_may_drop_an_aborted_record_and_no_committed_one() {
    for (committed, expected) in [(false, ""), (true, "0 missing 0")] {
        let writer = BatchBuilder::new().producer(7, 0, 0).transactional();
        let all = [filled(writer, 0, "a"), marker(1, committed)];
        assert_eq!(found("compacted", [&all[1..], &all]), expected);
    }
}

#[test]
fn keys_without_room_are_counted_as_unchecked() {
    let (bytes, mut keys) = (
        batch(0, "abc"),
        DroppedKeys::new(Arc::new(Semaphore::new(1))),
    );
    let batch = BatchView::first(&bytes).unwrap();
    for record in records(&batch).unwrap() {
        keys.dropped(Side::Source, &batch, &record);
    }
    assert!(keys.conclude().is_err());
    assert_eq!(keys.give_up(), 2);
}

#[test]
fn a_torn_or_preallocated_end_is_only_shorter() {
    let all = [batch(0, "ab"), batch(2, "cd")];
    for end in [
        all[1][..30].to_vec(),
        all[1][..70].to_vec(),
        vec![0; 300_000],
    ] {
        let logs = [&all[..], &[all[0].clone(), end]];
        assert_eq!(found("plain", logs), "");
        assert_eq!(
            compared("plain", logs).extents.map(|it| it.longer_offsets),
            [2, 0]
        );
    }
}

#[test]
fn logs_part_at_a_failover_unless_both_have_its_markers() {
    let reset = |offset| at(offset, mirror_pid_reset("source", 1000).unwrap());
    let source = [batch(0, "ab"), batch(2, "cde")];
    let promoted = [batch(0, "ab"), marker(2, false), reset(3), batch(4, "x")];
    assert_eq!(found("plain", [&source, &promoted]), "");
    let extents = compared("plain", [&source, &promoted]).extents;
    assert_eq!(
        extents.map(|it| (it.longer_records, it.is_failed_over)),
        [(3, false), (1, true)]
    );
    assert_eq!(found("plain", [&promoted[1..], &promoted]), "0 missing 0");
}
