//! Many logs share the syncs of a clean shutdown, which stays as durable as with their own.

use std::fs;
use std::sync::atomic::Ordering;

use super::journal::Broker;
use super::*;
use crate::disk::open_files::OpenFiles;
use crate::partition_log::close_all;

const LOGS: i32 = 70;

/// Logs with offsets 0 and 1 on disk. Offsets 2 and 3 are unsynced, and begin a leader epoch that
/// the epoch checkpoint lacks.
fn filled(broker: &Broker) -> Vec<Arc<PartitionLog>> {
    let logs = Vec::from_iter((0..LOGS).map(|partition| broker.log(partition)));
    for log in &logs {
        client(log, idempotent(7, 0, 0, 2, false)).unwrap();
    }
    assert!(flush_all(&logs).iter().all(Result::is_ok));
    for log in &logs {
        let mut bytes = idempotent(7, 0, 2, 2, false);
        log.append_as_leader(&mut bytes, LeaderEpoch(2), AppendOrigin::Client, NOW)
            .unwrap();
    }
    logs
}

fn epoch_file(log: &PartitionLog) -> String {
    fs::read_to_string(log.dir().join("leader-epoch-checkpoint")).unwrap()
}

fn snapshot_at_end(log: &PartitionLog) -> PathBuf {
    log.dir().join("00000000000000000004.snapshot")
}

#[test]
fn many_logs_share_the_syncs_of_a_shutdown_and_survive_a_power_cut() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let logs = filled(&broker);
    let contents = Vec::from_iter(logs.iter().map(|log| all_bytes(log)));
    let before = broker.syncs();
    broker.dir.close_clean(1).unwrap();
    let is_shared = broker.syncs() - before < LOGS as u64;
    assert_eq!(is_shared, broker.dir.state().can_sync_file_system());
    for log in logs {
        assert_eq!(epoch_file(&log), "0\n2\n1 0\n2 2\n");
        assert!(snapshot_at_end(&log).exists());
    }
    assert_eq!(broker.cut_power(false), 0);
    let broker = Broker::start(&home);
    assert!(broker.dir.was_clean());
    for (partition, content) in (0..LOGS).zip(contents) {
        let log = broker.log(partition);
        assert_eq!(all_bytes(&log), content);
        assert_eq!(log.recovery_point(), 4);
        assert_eq!(log.active_producers().len(), 1);
    }
}

#[test]
fn a_shutdown_syncs_once_for_each_group_that_the_open_files_allow_and_once_more() {
    const MANY_LOGS: i32 = 130;
    for (budget, expected_syncs) in [(65_536, 2), (320, 4)] {
        let root = tempfile::tempdir().unwrap();
        let state = LogDirState::with_open_files(root.path(), OpenFiles::new(budget));
        let open = |partition| {
            let options = OpenOptions {
                dir_state: Arc::clone(&state),
                ..options(root.path(), true, Some(0))
            };
            let dir = root.path().join(format!("t-{partition}"));
            PartitionLog::open(&dir, LogConfig::default(), options).unwrap()
        };
        let logs = Vec::from_iter((0..MANY_LOGS).map(open));
        for log in &logs {
            client(log, idempotent(7, 0, 0, 4, false)).unwrap();
        }
        let before = state.counters().syncs.count();
        close_all(&state, &logs).unwrap();
        let syncs = state.counters().syncs.count() - before;
        assert_eq!(
            syncs == expected_syncs,
            state.can_sync_file_system(),
            "{syncs} syncs with {budget} files"
        );
        for log in &logs {
            assert_eq!(log.durable_end(), 4);
            assert!(snapshot_at_end(log).exists());
        }
    }
}

#[test]
fn a_shutdown_whose_sync_fails_replaces_no_epoch_checkpoint_and_is_not_clean() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let logs = filled(&broker);
    let faults = &broker.dir.state().faults;
    faults.sync_fails.store(true, Ordering::SeqCst);
    assert!(broker.dir.close_clean(1).is_err());
    for log in logs {
        assert_eq!(epoch_file(&log), "0\n1\n1 0\n");
    }
    broker.cut_power(false);
    let broker = Broker::start(&home);
    assert!(!broker.dir.was_clean());
    for partition in 0..LOGS {
        let log = broker.log(partition);
        assert!(log.log_end_offset() >= 2);
        assert_eq!(log.epoch_for_offset(0), Some(LeaderEpoch(1)));
        let files = fs::read_dir(log.dir()).unwrap();
        let mut paths = files.map(|file| file.unwrap().path());
        assert!(!paths.any(|path| path.extension().is_some_and(|it| it == "tmp")));
    }
}
