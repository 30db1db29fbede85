//! A snapshot shares closed segments with its log, and neither side can change the other's bytes.

use std::fs;

use tarn_types::TimeMs;

use super::*;

const ID: &str = "AAAAAAAAAAAAAAAAAAAAAg";

fn open(dir: &LogDir, topic: &str) -> Arc<PartitionLog> {
    let config = LogConfig {
        segment_bytes: 1024,
        ..LogConfig::default()
    };
    let id = (topic == "copy").then_some(ID);
    dir.open_log(topic, 0, id, config, NOW).unwrap()
}

fn wanted(end_offset: i64, epoch: i32) -> SnapshotOptions {
    SnapshotOptions {
        topic: "copy".into(),
        topic_id: ID.into(),
        end_offset,
        last_epoch: LeaderEpoch(epoch),
        now_ms: NOW,
    }
}

/// Topic `t` with the offsets below 20, four in a segment, and a snapshot of those below 18.
fn with_snapshot(home: &Home) -> Arc<LogDir> {
    let dir = LogDir::open(home.root()).unwrap();
    let log = open(&dir, "t");
    for base in (0..20).step_by(2) {
        let bytes = batch(base, 1, 2, 200);
        log.append_verbatim(base, &bytes, NOW).unwrap();
    }
    for wrong in [wanted(17, 1), wanted(22, 1), wanted(18, 2)] {
        let taken = log.snapshot(&wrong, |_| Ok(()));
        assert!(matches!(taken, Err(LogError::Superseded)), "{taken:?}");
    }
    let info = log.snapshot(&wanted(18, 1), |_| Ok(())).unwrap();
    assert_eq!(info.linked_bytes, 8 * batch(0, 1, 2, 200).len() as u64);
    dir
}

fn first_segment(log: &PartitionLog) -> Vec<u8> {
    fs::read(names::segment_file(log.dir(), 0, names::LOG)).unwrap()
}

#[test]
fn a_truncation_of_either_side_leaves_the_other_alone() {
    // Inside of a segment, and at its end, where no byte is cut and the next append follows.
    for (cut, other, offset) in [("t", "copy", 2), ("copy", "t", 2), ("t", "copy", 4)] {
        let home = Home::new();
        let dir = with_snapshot(&home);
        let (cut, other) = (open(&dir, cut), open(&dir, other));
        let before = first_segment(&other);
        cut.update_config(LogConfig::default());
        assert_eq!(cut.truncate_to(offset).unwrap(), offset);
        let next = batch(offset, 2, 1, 9);
        cut.append_verbatim(offset, &next, NOW).unwrap();
        assert!(first_segment(&cut).ends_with(&next));
        assert_eq!(first_segment(&other), before);
    }
}

#[test]
fn a_snapshot_outlives_a_crash_that_makes_a_linked_segment_the_active_one() {
    let home = Home::new();
    drop(with_snapshot(&home));
    for entry in fs::read_dir(home.dir()).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if names::parse_segment_file(&name).is_some_and(|(base, _)| base > 0) {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    let dir = LogDir::open(home.root()).unwrap();
    let (log, copy) = (open(&dir, "t"), open(&dir, "copy"));
    assert_eq!((copy.high_watermark(), copy.recovery_point()), (18, 18));
    let before = first_segment(&copy);
    log.update_config(LogConfig::default());
    log.append_verbatim(4, &batch(4, 2, 1, 9), NOW).unwrap();
    assert_ne!(first_segment(&log), before);
    assert_eq!(first_segment(&copy), before);
}

#[test]
fn a_discarded_snapshot_is_not_adopted() {
    let home = Home::new();
    let dir = with_snapshot(&home);
    dir.discard_snapshots(|id, _| id == ID).unwrap();
    assert_eq!(open(&dir, "copy").log_end_offset(), 0);
}

#[test]
fn a_segment_is_closed_between_two_batches_of_a_live_append() {
    let home = Home::new();
    let log = home.open(&LogConfig::default());
    let mut append = log.mirror_append(0, TimeMs(NOW)).unwrap();
    append.push(&batch(0, 1, 1, 300_000)).unwrap();
    let second = batch(1, 1, 1, 200);
    append.push(&second[..100]).unwrap();
    assert!(!log.close_segment(TimeMs(NOW)).unwrap());
    append.push(&second[100..]).unwrap();
    assert!(log.close_segment(TimeMs(NOW)).unwrap());
    append.push(&batch(2, 1, 1, 200)).unwrap();
    assert_eq!(append.finish().unwrap().end_offset, 3);
    assert!(log.close_segment(TimeMs(NOW)).unwrap());
    assert_eq!(log.segment_count(), 2);
}

#[test]
fn segments_are_copied_on_a_file_system_without_hard_links() {
    let home = Home::new();
    let dir = LogDir::open(home.root()).unwrap();
    dir.state()
        .faults
        .no_hard_links
        .store(true, std::sync::atomic::Ordering::SeqCst);
    let log = open(&dir, "t");
    for base in (0..20).step_by(2) {
        log.append_verbatim(base, &batch(base, 1, 2, 200), NOW)
            .unwrap();
    }
    let info = log.snapshot(&wanted(20, 1), |_| Ok(())).unwrap();
    assert_eq!(info.linked_bytes, 0);
    assert_eq!(all_bytes(&open(&dir, "copy")), all_bytes(&log));
}
