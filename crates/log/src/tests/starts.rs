//! A raised log start offset touches no file, and counts as stored only when a crash keeps it.

use std::fs;
use std::sync::atomic::Ordering;

use super::journal::{Broker, append};
use super::*;

/// Flushed logs of three batches, each in its own segment if the segments are small.
fn filled(broker: &Broker, count: i32) -> Vec<Arc<PartitionLog>> {
    let logs = Vec::from_iter((0..count).map(|partition| broker.log(partition)));
    for log in &logs {
        (0..3).for_each(|_| append(log, 200));
        log.set_high_watermark(i64::MAX);
    }
    assert!(flush_all(&logs).iter().all(Result::is_ok));
    logs
}

fn files(log: &PartitionLog) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(log.dir())
        .unwrap()
        .map(|it| it.unwrap().path());
    let mut files = Vec::from_iter(paths.map(|it| (it.clone(), fs::read(it).unwrap())));
    files.sort();
    files
}

fn starts(log: &PartitionLog) -> (i64, i64) {
    (log.log_start_offset(), log.stored_start_offset())
}

#[test]
fn a_raise_changes_no_file_until_it_is_stored() {
    let home = Home::new();
    let mut broker = Broker::start(&home);
    broker.config.segment_bytes = 300;
    let log = filled(&broker, 1).remove(0);
    let before = files(&log);
    assert_eq!(log.raise_log_start(1).unwrap(), 1);
    assert_eq!(log.raise_log_start(2).unwrap(), 2);
    assert_eq!((starts(&log), log.segment_count()), ((2, 0), 3));
    assert_eq!(files(&log), before);
    broker.dir.store_log_starts().unwrap();
    assert_eq!((starts(&log), log.segment_count()), ((2, 2), 1));
    drop((log, broker));
    assert_eq!(starts(&Broker::start(&home).log(0)), (2, 2));
}

#[test]
fn many_raises_share_two_syncs_and_survive_a_crash() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let logs = filled(&broker, 70);
    for log in &logs {
        log.raise_log_start(2).unwrap();
    }
    let before = broker.syncs();
    broker.dir.store_log_starts().unwrap();
    // The syncs of single metadata files are not counted.
    let has_syncfs = broker.dir.state().can_sync_file_system();
    assert_eq!(broker.syncs() - before, if has_syncfs { 2 } else { 0 });
    assert!(logs.iter().all(|log| starts(log) == (2, 2)));
    drop((logs, broker));
    let broker = Broker::start(&home);
    assert!((0..70).all(|partition| starts(&broker.log(partition)) == (2, 2)));
}

#[test]
fn a_failed_syncfs_replaces_no_metadata_file_and_stores_nothing() {
    let home = Home::new();
    let broker = Broker::start(&home);
    if !broker.dir.state().can_sync_file_system() {
        eprintln!("skipped: this file system has no reliable syncfs");
        return;
    }
    let logs = filled(&broker, 70);
    let metadata = || fs::read(home.dir().join("partition.metadata")).unwrap();
    let before = metadata();
    for log in &logs {
        log.raise_log_start(2).unwrap();
    }
    let faults = &broker.dir.state().faults;
    faults.sync_fails.store(true, Ordering::SeqCst);
    assert!(broker.dir.store_log_starts().is_err());
    assert!(logs.iter().all(|log| starts(log) == (2, 0)));
    assert_eq!(metadata(), before);
}

#[test]
fn a_raise_stays_unstored_on_a_full_disk_and_does_not_outlive_a_restart_of_the_log() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let log = filled(&broker, 1).remove(0);
    log.raise_log_start(2).unwrap();
    *broker.dir.state().faults.space.lock() = Some(0);
    assert!(broker.dir.store_log_starts().is_err());
    assert_eq!(starts(&log), (2, 0));
    *broker.dir.state().faults.space.lock() = None;
    log.truncate_fully_and_start_at(1).unwrap();
    append(&log, 200);
    broker.dir.store_log_starts().unwrap();
    assert_eq!(starts(&log), (1, 1));
    drop((log, broker));
    let log = Broker::start(&home).log(0);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (1, 2));
}

#[test]
fn a_removal_that_a_full_disk_has_prevented_is_tried_again() {
    let home = Home::new();
    let mut broker = Broker::start(&home);
    broker.config.segment_bytes = 300;
    broker.config.write_buffer_min_rate = 0;
    let log = broker.log(0);
    // The journal names the first segment, and its release has to write the second one's buffer.
    broker.write(&log, 200);
    append(&log, 200);
    assert_eq!(log.raise_log_start(1).unwrap(), 1);
    *broker.dir.state().faults.space.lock() = Some(0);
    assert!(broker.dir.store_log_starts().is_err());
    assert_eq!(log.segment_count(), 2);
    *broker.dir.state().faults.space.lock() = None;
    broker.dir.store_log_starts().unwrap();
    assert_eq!((starts(&log), log.segment_count()), ((1, 1), 1));
}
