//! A start after a crash trusts no cached bytes, notices a lost journal, and works on a full disk.

use std::fs;
use std::time::UNIX_EPOCH;

use super::journal::{Broker, ID, OTHER_ID, journal_files};
use super::*;

/// Returns a check of whether the file has been written since this call.
fn watch_writes(path: PathBuf) -> impl Fn() -> bool {
    let file = fs::File::open(&path).unwrap();
    file.set_modified(UNIX_EPOCH).unwrap();
    move || file.metadata().unwrap().modified().unwrap() != UNIX_EPOCH
}

#[test]
fn a_replay_writes_entries_that_the_segment_seems_to_have() {
    let home = Home::new();
    let broker = Broker::start(&home);
    broker.write(&broker.log(0), 100);
    drop(broker);
    let is_written = watch_writes(home.segment(0, "log"));
    LogDir::open(home.root()).unwrap();
    assert!(is_written());
}

#[test]
fn recovery_rewrites_the_segments_above_the_recovery_point_and_no_others() {
    let home = Home::new();
    let config = LogConfig {
        segment_bytes: 200,
        ..LogConfig::default()
    };
    let log = home.open(&config);
    for _ in 0..3 {
        client(&log, batch(0, 0, 1, 100)).unwrap();
    }
    let content = all_bytes(&log);
    drop(log);
    for (point, expected) in [(1, [false, true, true]), (3, [false; 3])] {
        let watches = [0, 1, 2].map(|base| watch_writes(home.segment(base, "log")));
        let log = home.open_with(&config, false, Some(point)).unwrap();
        assert_eq!(watches.map(|is_written| is_written()), expected);
        assert_eq!(all_bytes(&log), content);
    }
}

#[test]
fn a_lost_journal_is_reported_until_the_loss_is_accepted() {
    let home = Home::new();
    let is_lost = || LogDir::open(home.root()).unwrap().has_lost_journal();
    let write = || {
        let broker = Broker::start(&home);
        broker.write(&broker.log(0), 10);
        broker.write(&broker.log(0), 10);
        broker.dir
    };
    drop(write());
    assert_eq!([is_lost(), is_lost()], [false; 2], "replayed");
    write().close_clean(1).unwrap();
    assert!(!is_lost(), "closed");
    drop(write());
    for name in journal_files(&home) {
        fs::remove_file(home.root().join(name)).unwrap();
    }
    assert_eq!([is_lost(), is_lost()], [true; 2]);
    let dir = LogDir::open(home.root()).unwrap();
    dir.accept_lost_journal().unwrap();
    drop(dir);
    assert!(!is_lost());
}

/// Crashes with three records in each of two logs, and leaves no space for those of partition 0.
/// Returns what they are.
fn crash_without_space(home: &Home, is_in_checkpoint: bool) -> Vec<u8> {
    let broker = Broker::start(home);
    for round in 0..3 {
        (0..2).for_each(|partition| broker.write(&broker.log(partition), 100));
        if round == 0 && is_in_checkpoint {
            broker.dir.state().journal.lock().switch().unwrap();
        }
    }
    let content = all_bytes(&broker.log(0));
    broker.cut_power(false);
    fs::remove_file(home.segment(0, "log")).unwrap();
    // Every write to this device fails with ENOSPC.
    std::os::unix::fs::symlink("/dev/full", home.segment(0, "log")).unwrap();
    content
}

fn free_space(home: &Home) {
    fs::remove_file(home.segment(0, "log")).unwrap();
    fs::write(home.segment(0, "log"), b"").unwrap();
}

fn assert_no_space<T: std::fmt::Debug>(outcome: Result<T, LogError>) {
    let is_full = matches!(outcome, Err(LogError::NoSpace { .. }));
    assert!(is_full, "{outcome:?}");
}

#[test]
fn a_log_without_space_for_its_entries_waits_while_the_others_change() {
    for is_in_checkpoint in [false, true] {
        let home = Home::new();
        let waiting = crash_without_space(&home, is_in_checkpoint);
        let broker = Broker::start(&home);
        assert_no_space(broker.try_log(0, ID));
        let other = broker.log(1);
        assert_eq!(other.truncate_to(1).unwrap(), 1);
        broker.write(&other, 7);
        let changed = all_bytes(&other);
        broker.dir.checkpoint_journal().unwrap();
        assert_no_space(broker.dir.close_clean(1));
        broker.cut_power(false);

        let broker = Broker::start(&home);
        assert_eq!(all_bytes(&broker.log(1)), changed);
        assert!(broker.dir.journal_needs_space());
        free_space(&home);
        assert_eq!(all_bytes(&broker.log(0)), waiting);
        broker.dir.retry_journal().unwrap();
        assert!(!broker.dir.journal_needs_space());
        assert_eq!(journal_files(&home), [""; 0]);
        (0..2).for_each(|_| broker.write(&broker.log(0), 10));
        assert!(broker.cut_power(false) > 0, "the journal is in use again");
        assert_eq!(Broker::start(&home).log(0).log_end_offset(), 5);
    }
}

#[test]
fn the_entries_of_a_waiting_log_do_not_reach_its_successor() {
    type Removal = fn(&LogDir);
    let removals: [(Removal, &str); 3] = [
        (|dir| dir.delete_log("t", 0).unwrap(), ID),
        (
            |dir| _ = dir.set_aside(&dir.scan().unwrap()[0]).unwrap(),
            ID,
        ),
        (
            |dir| fs::remove_dir_all(dir.path().join("t-0")).unwrap(),
            OTHER_ID,
        ),
    ];
    for (remove, topic_id) in removals {
        let home = Home::new();
        crash_without_space(&home, false);
        let broker = Broker::start(&home);
        remove(&broker.dir);
        let log = broker.try_log(0, topic_id).unwrap();
        broker.write(&log, 7);
        let content = all_bytes(&log);
        assert_eq!(log.log_end_offset(), 1);
        broker.cut_power(false);
        let log = Broker::start(&home).try_log(0, topic_id).unwrap();
        assert_eq!(all_bytes(&log), content);
    }
}

#[test]
fn logs_that_are_deleted_together_share_a_frame_which_a_full_disk_only_delays() {
    for is_full in [false, true] {
        let home = Home::new();
        let broker = Broker::start(&home);
        (0..20).for_each(|partition| broker.write(&broker.log(partition), 10));
        let (space, syncs) = (&broker.dir.state().faults.space, broker.syncs());
        *space.lock() = is_full.then_some(0);
        broker
            .dir
            .prepare_deletions(|_, partition| partition > 0)
            .unwrap();
        (1..20).for_each(|partition| broker.dir.delete_log("t", partition).unwrap());
        assert_eq!(broker.dir.journal_needs_space(), is_full);
        if is_full {
            assert_no_space(broker.try_log(1, OTHER_ID));
            *space.lock() = None;
            broker.dir.retry_journal().unwrap();
        } else {
            assert_eq!(broker.syncs(), syncs + 1);
        }
        broker.cut_power(false);
        let broker = Broker::start(&home);
        assert_eq!(broker.dir.scan().unwrap().len(), 1);
        assert_eq!(broker.log(0).log_end_offset(), 1);
    }
}
