//! Acknowledged appends survive a power cut through the journal, and a replay undoes no later
//! change.

use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::time::Duration;

use tarn_records::{DECOMPRESSED_BYTES_MAX_DEFAULT, Unpaced};
use tarn_types::TimeMs;

use super::cleaning::Dice;
use super::*;
use crate::journal::{Replay, Replayed};

pub(super) const ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
pub(super) const OTHER_ID: &str = "QUFBQUFBQUFBQUFBQUFBQQ";
const BLOCK: u64 = 4096;

/// A log directory with a journal, whose syncs the test drives.
pub(super) struct Broker {
    pub(super) dir: Arc<LogDir>,
    pub(super) syncer: Arc<Syncer>,
    pub(super) config: LogConfig,
}

impl Broker {
    pub(super) fn start(home: &Home) -> Broker {
        let dir = LogDir::open(home.root()).unwrap();
        dir.begin_recovery_points().unwrap();
        dir.enable_journal();
        Broker {
            dir,
            syncer: Syncer::without_threads(SyncPolicy::default()),
            config: LogConfig::default(),
        }
    }

    pub(super) fn try_log(&self, partition: i32, id: &str) -> Result<Arc<PartitionLog>, LogError> {
        let config = self.config.clone();
        self.dir.open_log("t", partition, Some(id), config, NOW)
    }

    pub(super) fn log(&self, partition: i32) -> Arc<PartitionLog> {
        self.try_log(partition, ID).unwrap()
    }

    fn try_acknowledge(&self, logs: &[Arc<PartitionLog>]) -> Result<(), LogError> {
        let (sender, receiver) = mpsc::channel();
        for log in logs {
            let sender = sender.clone();
            let done = Box::new(move |outcome| sender.send(outcome).unwrap());
            self.syncer.sync_upto(log, log.log_end_offset(), done);
        }
        while self.syncer.sync_next() {}
        for log in logs {
            receiver.try_recv().unwrap()?;
            assert_eq!(log.durable_end(), log.log_end_offset());
        }
        Ok(())
    }

    /// Appends one batch and waits for its acknowledgement.
    pub(super) fn write(&self, log: &Arc<PartitionLog>, value_bytes: usize) {
        append(log, value_bytes);
        self.try_acknowledge(std::slice::from_ref(log)).unwrap();
        log.set_high_watermark(i64::MAX);
    }

    pub(super) fn syncs(&self) -> u64 {
        self.dir.state().counters().syncs.count()
    }

    /// Segments lose what was not synced: their length, or only their content. Returns the number
    /// of lost bytes.
    pub(super) fn cut_power(self, keep_length: bool) -> u64 {
        let files = self.dir.state().faults.synced_bytes.lock().clone();
        let mut lost = 0;
        for (path, synced) in files {
            let is_segment = path.extension().is_some_and(|it| it == "log");
            if !is_segment || !path.exists() {
                continue;
            }
            let file = fs::File::options().write(true).open(path).unwrap();
            let len = file.metadata().unwrap().len();
            lost += len.saturating_sub(synced);
            file.set_len(len.min(synced)).unwrap();
            if keep_length {
                file.set_len(len).unwrap();
            }
        }
        lost
    }
}

/// Appends a batch that differs from those of other offsets and partitions.
pub(super) fn append(log: &PartitionLog, value_bytes: usize) {
    let (end, mut batch) = (log.log_end_offset(), BatchBuilder::new());
    let value = vec![(end as u8) ^ (log.partition() as u8); value_bytes];
    batch.add(NOW + end, Some(&[(end % 5) as u8]), Some(&value), &[]);
    append_awaited(log, batch.build().unwrap());
}

pub(super) fn append_awaited(log: &PartitionLog, mut bytes: Vec<u8>) {
    let checked = log.check_produced(&bytes, NOW, DECOMPRESSED_BYTES_MAX_DEFAULT, &mut Unpaced);
    let checked = checked.unwrap().awaited();
    log.append_produced(&mut bytes, &checked, LeaderEpoch(1), NOW)
        .unwrap();
}

/// A crashed directory with three commits of one block each. Returns the content after each.
fn crashed() -> (Home, Vec<Vec<u8>>) {
    let home = Home::new();
    let broker = Broker::start(&home);
    let log = broker.log(0);
    let write = |_| {
        broker.write(&log, 100);
        all_bytes(&log)
    };
    let contents = (0..3).map(write).collect();
    assert!(broker.cut_power(false) > 0);
    (home, contents)
}

/// The data files, the one that the checkpoint names first.
fn data_files(home: &Home) -> [PathBuf; 2] {
    let checkpoint = fs::read_to_string(home.root().join("replay-checkpoint")).unwrap();
    let generation = checkpoint.split_whitespace().nth(1).unwrap();
    let generation: u64 = generation.parse().unwrap();
    [0, 1].map(|n| {
        home.root()
            .join(format!("journal.{}", (generation + n) % 2))
    })
}

fn corrupt(path: &Path, position: u64) {
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(b"\xde\xad\xbe\xef", position).unwrap();
}

fn truncate(path: &Path, len: u64) {
    let file = fs::File::options().write(true).open(path).unwrap();
    file.set_len(len).unwrap();
}

fn zero(path: &Path) {
    fs::write(path, vec![0; fs::read(path).unwrap().len()]).unwrap();
}

pub(super) fn journal_files(home: &Home) -> Vec<String> {
    let entries = fs::read_dir(home.root()).unwrap();
    let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
    let of_journal = |name: &String| name.starts_with("journal") || name.starts_with("replay");
    names.filter(of_journal).collect()
}

#[test]
fn one_sync_acknowledges_many_new_logs_which_a_replay_creates_again() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let logs: Vec<_> = (0..100).map(|partition| broker.log(partition)).collect();
    for round in 1..=3 {
        for log in &logs {
            append(log, 50);
        }
        broker.try_acknowledge(&logs).unwrap();
        assert_eq!(broker.syncs(), round);
    }
    assert!(logs.iter().all(|log| log.unsynced_bytes() == 0));
    let expected: Vec<_> = logs.iter().map(|log| all_bytes(log)).collect();
    broker.cut_power(false);
    for log in logs.iter().step_by(2) {
        fs::remove_dir_all(log.dir()).unwrap();
    }
    let broker = Broker::start(&home);
    assert_eq!(journal_files(&home), [""; 0]);
    let found = broker.dir.scan().unwrap();
    assert!(found.iter().all(|it| it.topic_id.as_deref() == Some(ID)));
    let contents: Vec<_> = (0..100).map(|it| all_bytes(&broker.log(it))).collect();
    assert_eq!(contents, expected);
    assert_eq!(broker.log(0).integrity(), Integrity::Intact);
}

#[test]
fn a_checkpoint_flushes_large_logs_one_at_a_time() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let logs: Vec<_> = (0..70).map(|partition| broker.log(partition)).collect();
    let syncs_of_checkpoint = |value_bytes| {
        logs.iter().for_each(|log| append(log, value_bytes));
        broker.try_acknowledge(&logs).unwrap();
        let before = broker.syncs();
        broker.dir.checkpoint_journal().unwrap();
        assert!(logs.iter().all(|it| it.unflushed_bytes() == 0));
        broker.syncs() - before
    };
    // The first one also syncs the new directories.
    syncs_of_checkpoint(10);
    // One sync starts the next generation.
    assert_eq!(syncs_of_checkpoint(20_000), 1 + 70);
    let has_syncfs = broker.dir.state().can_sync_file_system();
    assert_eq!(syncs_of_checkpoint(10), 1 + if has_syncfs { 1 } else { 70 });
}

#[test]
fn a_checkpoint_without_producers_syncs_the_file_system_once_and_survives_a_power_cut() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let logs: Vec<_> = (0..70).map(|partition| broker.log(partition)).collect();
    let copied = batch(0, 0, 1, 20_000);
    for log in &logs {
        log.append_verbatim(0, &copied, NOW).unwrap();
    }
    broker.try_acknowledge(&logs).unwrap();
    let before = broker.syncs();
    broker.dir.checkpoint_journal().unwrap();
    if broker.dir.state().can_sync_file_system() {
        // The other sync starts the next generation.
        assert_eq!(broker.syncs() - before, 2);
    } else {
        assert!(broker.syncs() - before > 70);
    }
    drop(logs);
    assert_eq!(broker.cut_power(false), 0);
    let broker = Broker::start(&home);
    assert!((0..70).all(|partition| all_bytes(&broker.log(partition)) == copied));
}

#[test]
fn a_log_that_is_set_aside_without_its_segment_leaves_no_entries_for_its_successor() {
    let home = Home::new();
    let broker = Broker::start(&home);
    broker.write(&broker.log(0), 300);
    broker.log(0).active_segment().unwrap().remove().unwrap();
    let [stray] = &broker.dir.scan().unwrap()[..] else {
        panic!("one partition");
    };
    broker.dir.set_aside(stray).unwrap();
    broker.write(&broker.log(0), 10);
    let expected = all_bytes(&broker.log(0));
    broker.dir.checkpoint_journal().unwrap();
    broker.cut_power(false);
    assert_eq!(all_bytes(&Broker::start(&home).log(0)), expected);
}

#[test]
fn a_file_that_is_truncated_after_many_frames_is_detected() {
    let home = Home::new();
    let broker = Broker::start(&home);
    (0..4).for_each(|_| broker.write(&broker.log(0), 50_000));
    broker.cut_power(false);
    truncate(&data_files(&home)[0], 40 * BLOCK);
    let error = LogDir::open(home.root()).unwrap_err();
    assert!(error.to_string().contains("truncated"), "{error}");
}

#[test]
fn large_appends_bypass_the_journal_and_a_disabled_journal_has_no_files() {
    let home = Home::new();
    let broker = Broker::start(&home);
    broker.write(&broker.log(0), 200_000);
    broker.dir.state().set_journal_enabled(false);
    broker.write(&broker.log(0), 10);
    assert_eq!(broker.log(0).recovery_point(), 2);
    assert_eq!(journal_files(&home), [""; 0]);
    assert_eq!(broker.cut_power(false), 0);
}

#[test]
fn a_listing_names_the_logs_whose_records_only_the_journal_has() {
    let awaits_replay = |home: &Home| {
        let logs = crate::list_logs(home.root()).unwrap();
        Vec::from_iter(logs.values().map(|log| log.awaits_replay))
    };
    let (home, _) = crashed();
    assert_eq!(awaits_replay(&home), [true]);
    let broker = Broker::start(&home);
    broker.write(&broker.log(0), 100);
    assert_eq!(awaits_replay(&home), [false]);
}

#[test]
fn a_clean_shutdown_leaves_no_journal() {
    let home = Home::new();
    let broker = Broker::start(&home);
    broker.write(&broker.log(0), 10);
    assert_eq!(journal_files(&home).len(), 3);
    broker.dir.close_clean(1).unwrap();
    assert_eq!(journal_files(&home), [""; 0]);
    assert_eq!(broker.cut_power(false), 0);
    let broker = Broker::start(&home);
    assert!(broker.dir.was_clean());
    broker.write(&broker.log(0), 10);
    assert_eq!(broker.syncs(), 1, "a cleanly closed log needs no flush");
    assert!(broker.cut_power(false) > 0);
    assert_eq!(Broker::start(&home).log(0).log_end_offset(), 2);
}

#[test]
fn a_torn_last_frame_is_dropped() {
    let (home, contents) = crashed();
    corrupt(&data_files(&home)[0], 3 * BLOCK + 100);
    assert_eq!(all_bytes(&Broker::start(&home).log(0)), contents[1]);
}

#[test]
fn dropped_data_is_remembered_across_restarts_until_it_is_cleared() {
    let has_dropped = |home: &Home| {
        let broker = Broker::start(home);
        broker.log(0);
        broker.dir.state().dropped_data.is_set()
    };
    // The checksum, length, generation and entries of the last frame.
    for position in [0, 4, 8, 100] {
        let (home, _) = crashed();
        corrupt(&data_files(&home)[0], 3 * BLOCK + position);
        assert!(has_dropped(&home), "byte {position}");
        assert!(has_dropped(&home), "byte {position}, second start");
        Broker::start(&home).dir.state().dropped_data.clear();
        assert!(!has_dropped(&home));
    }
    // A higher sequence number looks like a later frame, so the directory fails instead.
    let (home, _) = crashed();
    corrupt(&data_files(&home)[0], 3 * BLOCK + 20);
    let opened = LogDir::open(home.root());
    assert!(matches!(opened, Err(LogError::InvalidJournal { .. })));

    let (home, contents) = crashed();
    assert!(!has_dropped(&home), "a crash alone");
    corrupt(&home.segment(0, "log"), contents[2].len() as u64 - 10);
    assert!(has_dropped(&home), "the last batch of a segment");
}

#[test]
fn a_missing_or_corrupt_journal_fails_the_directory_and_changes_no_log() {
    type Fault = fn(&Home);
    let faults: [(Fault, &str); 10] = [
        (|it| corrupt(&data_files(it)[0], 0), "later frames exist"),
        (|it| corrupt(&data_files(it)[0], BLOCK + 8), "frame 1 is"),
        (
            |it| corrupt(&data_files(it)[0], 2 * BLOCK + 99),
            "frame 2 is",
        ),
        (|it| zero(&data_files(it)[0]), "first frame"),
        (|it| truncate(&data_files(it)[0], 2 * BLOCK), "truncated"),
        (|it| truncate(&data_files(it)[1], 0), "truncated"),
        (|it| fs::remove_file(&data_files(it)[0]).unwrap(), "missing"),
        (|it| fs::remove_file(&data_files(it)[1]).unwrap(), "missing"),
        (
            |it| fs::remove_file(it.root().join("replay-checkpoint")).unwrap(),
            "missing",
        ),
        (
            |it| corrupt(&it.root().join("replay-checkpoint"), 4),
            "is corrupt",
        ),
    ];
    for (fault, expected) in faults {
        let (home, _) = crashed();
        fault(&home);
        for _ in 0..2 {
            let error = LogDir::open(home.root()).unwrap_err();
            assert!(matches!(error, LogError::InvalidJournal { .. }), "{error}");
            assert!(error.to_string().contains(expected), "{error}");
        }
        assert_eq!(fs::read(home.segment(0, "log")).unwrap(), b"");
        for name in journal_files(&home) {
            fs::remove_file(home.root().join(name)).unwrap();
        }
        assert_eq!(Broker::start(&home).log(0).log_end_offset(), 0);
    }
}

#[test]
fn an_interrupted_checkpoint_replays_both_generations_and_detects_a_gap_between_them() {
    for is_corrupt in [false, true] {
        let home = Home::new();
        let broker = Broker::start(&home);
        let log = broker.log(0);
        broker.write(&log, 100);
        broker.dir.state().journal.lock().switch().unwrap();
        broker.write(&log, 100);
        let expected = all_bytes(&log);
        assert_eq!(broker.cut_power(true), expected.len() as u64);
        if is_corrupt {
            corrupt(&data_files(&home)[0], BLOCK + 100);
            let error = LogDir::open(home.root()).unwrap_err();
            assert!(matches!(error, LogError::InvalidJournal { .. }), "{error}");
        } else {
            assert_eq!(all_bytes(&Broker::start(&home).log(0)), expected);
        }
    }
}

#[test]
fn an_interrupted_replay_or_removal_is_repeated() {
    let (home, contents) = crashed();
    let restored_bytes = || {
        let (replay, mut replayed) = (Replay::read(home.root()).unwrap(), Replayed::default());
        let key = ("t".to_owned(), 0);
        replay.unwrap().apply(&key, false, &mut replayed).unwrap();
        replayed.restored_bytes
    };
    assert_eq!(restored_bytes(), contents[2].len() as u64);
    fs::write(home.segment(0, "log"), &contents[2][..10]).unwrap();
    restored_bytes();
    let [first, _] = data_files(&home);
    let checkpoint = home.root().join("replay-checkpoint");
    fs::rename(&checkpoint, checkpoint.with_extension("inactive")).unwrap();
    fs::remove_file(first).unwrap();
    assert_eq!(all_bytes(&Broker::start(&home).log(0)), contents[2]);
    assert_eq!(journal_files(&home), [""; 0]);
}

#[test]
fn a_log_that_lacks_the_bytes_before_its_entries_fails_to_open_and_others_do_not() {
    for remove in [false, true] {
        let home = Home::new();
        let broker = Broker::start(&home);
        broker.write(&broker.log(0), 200_000);
        if remove {
            broker.dir.write_checkpoints().unwrap();
        }
        broker.write(&broker.log(0), 10);
        broker.write(&broker.log(1), 10);
        broker.cut_power(false);
        match remove {
            true => fs::remove_dir_all(home.dir()).unwrap(),
            false => fs::write(home.segment(0, "log"), b"").unwrap(),
        }
        for _ in 0..2 {
            let broker = Broker::start(&home);
            let error = broker.try_log(0, ID).unwrap_err();
            assert!(matches!(error, LogError::Missing { .. }), "{error}");
            assert_eq!(broker.log(1).log_end_offset(), 1);
        }
    }
}

#[test]
fn entries_are_not_replayed_into_the_directory_of_another_topic() {
    let (home, _) = crashed();
    let metadata = format!("version: 0\ntopic_id: {OTHER_ID}\n");
    fs::write(home.dir().join("partition.metadata"), metadata).unwrap();
    let log = Broker::start(&home).try_log(0, OTHER_ID).unwrap();
    assert_eq!(log.log_end_offset(), 0);
}

#[test]
fn a_failed_sync_acknowledges_nothing_and_takes_the_directory_offline() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let log = broker.log(0);
    broker.write(&log, 10);
    append(&log, 10);
    let faults = &broker.dir.state().faults;
    faults.sync_fails.store(true, Ordering::SeqCst);
    let outcome = broker.try_acknowledge(std::slice::from_ref(&log));
    assert!(matches!(outcome, Err(LogError::Offline { .. })));
    assert_eq!(log.durable_end(), 1);
}

#[test]
fn the_journal_stays_bounded_with_and_without_working_checkpoints() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let logs: Vec<_> = (0..40).map(|partition| broker.log(partition)).collect();
    let blocker = home.root().join("replay-checkpoint.tmp");
    let round = || {
        for log in &logs {
            append(log, 120_000);
        }
        broker.try_acknowledge(&logs).unwrap();
    };
    let sizes = || data_files(&home).map(|it| fs::metadata(it).unwrap().len() >> 20);
    (0..sized(16, 1)).for_each(|_| round());
    assert!(sizes().iter().all(|size| *size <= 40), "{:?}", sizes());
    // Every write to this device fails with ENOSPC.
    std::os::unix::fs::symlink("/dev/full", &blocker).unwrap();
    (0..sized(24, 1)).for_each(|_| round());
    assert!(sizes().iter().all(|size| *size <= 68), "{:?}", sizes());
    fs::remove_file(blocker).unwrap();
    broker.dir.checkpoint_journal().unwrap();
    let end = logs[0].log_end_offset();
    broker.cut_power(false);
    let broker = Broker::start(&home);
    assert!((0..40).all(|it| broker.log(it).log_end_offset() == end));
}

/// Replaces the log by a copy without its first batch, which moves all other bytes.
fn replace(log: &Arc<PartitionLog>) {
    let bytes = all_bytes(log);
    let all: Vec<_> = tarn_records::batches(&bytes).flatten().collect();
    if all.len() < 2 {
        return;
    }
    let replacement = log.begin_replacement(log.generation(), TimeMs(NOW));
    let replacement = replacement.unwrap();
    replacement.append(&bytes[all[0].bytes.len()..]).unwrap();
    replacement.commit(Integrity::Repaired, false).unwrap();
}

#[test]
fn power_cuts_between_all_kinds_of_changes_leave_exactly_what_was_acknowledged() {
    let config = LogConfig {
        compact: true,
        segment_bytes: 1_500,
        roll_interval_ms: 0,
        ..LogConfig::default()
    };
    let mut lost = 0;
    for seed in 0..sized(24, 2) as u64 {
        let config = LogConfig {
            write_buffer_min_rate: (seed % 2) as u32,
            ..config.clone()
        };
        let (home, mut dice) = (Home::new(), Dice(seed));
        let start = || Broker {
            config: config.clone(),
            ..Broker::start(&home)
        };
        let mut broker = start();
        for step in 0..150 {
            let partition = dice.roll(2) as i32;
            let log = broker.log(partition);
            let (first, end) = (log.log_start_offset(), log.log_end_offset());
            let offset = first + dice.roll((end - first) as u64 + 1) as i64;
            match dice.roll(30) {
                0 | 1 => _ = log.truncate_to(offset).unwrap(),
                2 => log.truncate_fully_and_start_at(offset).unwrap(),
                3 => broker.dir.delete_log("t", partition).unwrap(),
                4 | 5 => {
                    log.advance_log_start(offset).unwrap();
                    log.keep_log_start().unwrap();
                }
                6 | 7 => _ = log.clean(1 << 16, NOW, &mut |_| true).unwrap(),
                8 => replace(&log),
                9 => broker.dir.checkpoint_journal().unwrap(),
                10 => {
                    SegmentCheckpoints::begin(&[log], 0)
                        .write(|| false)
                        .unwrap();
                    broker.dir.write_checkpoints().unwrap();
                }
                11..=13 => {
                    let state = |broker: &Broker| {
                        let logs = [0, 1].map(|it| broker.log(it));
                        logs.map(|it| (it.log_end_offset(), all_bytes(&it)))
                    };
                    let before = state(&broker);
                    lost += broker.cut_power(step % 2 == 0);
                    broker = start();
                    assert_eq!(state(&broker), before, "seed {seed}, step {step}");
                }
                _ => broker.write(&log, dice.roll(300) as usize),
            }
        }
    }
    assert!(lost > 0, "the journal had nothing to restore");
}

#[test]
fn commits_that_race_truncations_and_checkpoints_lose_and_revive_nothing() {
    race(1);
    race(0);
}

fn race(write_buffer_min_rate: u32) {
    let home = Home::new();
    let mut broker = Broker::start(&home);
    broker.config.write_buffer_min_rate = write_buffer_min_rate;
    let syncer = Syncer::start(2, SyncPolicy::default());
    let logs: Vec<_> = (0..3).map(|partition| broker.log(partition)).collect();
    std::thread::scope(|scope| {
        for log in &logs {
            let (syncer, dir) = (&syncer, &broker.dir);
            scope.spawn(move || {
                let mut dice = Dice(log.partition() as u64);
                for _ in 0..sized(200, 20) {
                    let end = log.log_end_offset();
                    append(log, dice.roll(300) as usize);
                    syncer.sync_upto(log, end + 1, Box::new(|_| ()));
                    match dice.roll(20) {
                        0..=2 => _ = log.truncate_to(end - 1).unwrap(),
                        3 => dir.checkpoint_journal().unwrap(),
                        4 => (0..2).for_each(|_| dir.state().write_buffers.write_idle()),
                        _ => _ = syncer.sync_upto_blocking(log, end + 1).unwrap(),
                    }
                }
                let end = log.log_end_offset();
                syncer.sync_upto_blocking(log, end).unwrap();
            });
        }
    });
    drop(syncer);
    let expected: Vec<_> = logs.iter().map(|log| all_bytes(log)).collect();
    broker.cut_power(false);
    let broker = Broker::start(&home);
    let contents: Vec<_> = (0..3).map(|it| all_bytes(&broker.log(it))).collect();
    assert_eq!(contents, expected);
}

#[test]
fn shared_requests_wait_for_the_interval_an_urgent_request_or_the_shutdown() {
    let home = Home::new();
    let broker = Broker::start(&home);
    let log = broker.log(0);
    broker.write(&log, 100);
    let start = |shared_commit_interval| {
        let policy = SyncPolicy {
            shared_commit_interval,
            ..SyncPolicy::default()
        };
        Syncer::start(1, policy)
    };
    let request = |syncer: &Syncer, urgency| {
        append(&log, 100);
        let (sender, done) = mpsc::channel();
        let requests = vec![(syncer, &log, log.log_end_offset())];
        Syncer::sync_all(requests, urgency, Box::new(move |_| _ = sender.send(())));
        done
    };
    let await_durable = |done: mpsc::Receiver<()>| {
        done.recv_timeout(Duration::from_secs(60)).unwrap();
        assert_eq!(log.durable_end(), log.log_end_offset());
    };

    let syncer = start(Duration::from_hours(1));
    await_durable(request(&syncer, Urgency::Shared));
    let syncs = broker.syncs();
    let waiting = request(&syncer, Urgency::Shared);
    assert!(waiting.recv_timeout(Duration::from_millis(50)).is_err());
    await_durable(request(&syncer, Urgency::Immediate));
    await_durable(waiting);
    assert_eq!(broker.syncs(), syncs + 1);
    let waiting = request(&syncer, Urgency::Shared);
    drop(syncer);
    await_durable(waiting);

    let syncer = start(Duration::from_millis(20));
    for _ in 0..3 {
        await_durable(request(&syncer, Urgency::Shared));
    }
}
