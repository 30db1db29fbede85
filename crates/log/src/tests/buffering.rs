//! Buffered appends read like written ones, reach their segment, and survive the process once they
//! are acknowledged.

use std::fs;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tarn_types::TimeMs;

use super::journal::{Broker, append, append_awaited};
use super::*;

fn buffering(home: &Home) -> Broker {
    let mut broker = Broker::start(home);
    broker.config.write_buffer_min_rate = 0;
    broker
}

fn in_file(home: &Home) -> u64 {
    fs::metadata(home.segment(0, "log")).unwrap().len()
}

/// The first pass finds the buffers active.
fn write_when_idle(broker: &Broker) {
    (0..2).for_each(|_| broker.dir.state().write_buffers.write_idle());
}

fn copy_from(log: &PartitionLog, offset: i64) -> Option<Bytes> {
    let slice = log.read_or_copy(offset, 1 << 20, i64::MAX, true);
    slice.unwrap().unwrap().copy
}

#[test]
fn acknowledged_batches_that_were_only_in_memory_are_replayed() {
    let home = Home::new();
    let broker = buffering(&home);
    let log = broker.log(0);
    (0..20).for_each(|_| broker.write(&log, 1_000));
    let acknowledged = copy_from(&log, 0).unwrap();
    append(&log, 1_000);
    assert_eq!(in_file(&home), 0);
    drop((log, broker));
    assert_eq!(all_bytes(&buffering(&home).log(0)), acknowledged);
}

#[test]
fn a_buffer_is_written_when_its_appends_stop() {
    let home = Home::new();
    let broker = buffering(&home);
    let log = broker.log(0);
    for _ in 0..3 {
        broker.write(&log, 1_000);
        broker.dir.state().write_buffers.write_idle();
    }
    assert_eq!(in_file(&home), 0);
    broker.dir.state().write_buffers.write_idle();
    assert_eq!(in_file(&home), log.size_bytes());
}

#[test]
fn small_appends_that_nobody_waits_for_can_share_a_commit_and_survive_a_power_cut() {
    let home = Home::new();
    let broker = buffering(&home);
    let logs = Vec::from_iter((0..10).map(|partition| broker.log(partition)));
    let sync_by_age = |value_bytes| {
        let before = broker.syncs();
        for log in &logs {
            append(log, value_bytes);
            broker.syncer.note_append_for_journal(log);
        }
        while broker.syncer.sync_next() {}
        broker.syncs() - before
    };
    assert!(sync_by_age(20_000) >= 10, "large appends are flushed");
    assert_eq!(sync_by_age(1_000), 1);
    drop(logs);
    broker.cut_power(false);
    let broker = buffering(&home);
    assert!((0..10).all(|partition| broker.log(partition).log_end_offset() == 2));
}

#[test]
fn an_append_that_is_not_awaited_is_written_with_everything_before_it() {
    let home = Home::new();
    let broker = buffering(&home);
    let log = broker.log(0);
    append(&log, 100);
    let mut batch = BatchBuilder::new();
    batch.add(NOW, None, Some(b"acks=1"), &[]);
    client(&log, batch.build().unwrap()).unwrap();
    assert_eq!(in_file(&home), log.size_bytes());
    log.verify(0..2).unwrap();
}

#[test]
fn every_read_returns_the_same_bytes_as_from_an_unbuffered_log() {
    let homes = [Home::new(), Home::new()];
    let brokers = [buffering(&homes[0]), Broker::start(&homes[1])];
    let logs = brokers.each_ref().map(|it| it.log(0));
    let (mut dice, mut copies) = (super::cleaning::Dice(1), 0);
    for end in 1..=sized(1_000, 100) as i64 {
        let bytes = dice.roll(3_000) as usize * if dice.roll(40) == 0 { 20 } else { 1 };
        logs.iter().for_each(|log| append(log, bytes));
        let back = if dice.roll(20) == 0 { 100 } else { 2 };
        let (offset, max) = ((end - 1 - dice.roll(back) as i64).max(0), dice.roll(9_000));
        let [buffered, written] = logs.each_ref().map(|log| {
            let slice = log.read_or_copy(offset, max, i64::MAX, true);
            slice.unwrap().unwrap()
        });
        assert_eq!(buffered.read().unwrap(), written.read().unwrap());
        assert!(written.copy.is_none());
        copies += usize::from(buffered.copy.is_some());
    }
    assert!(copies > 0);
    logs[0].verify(0..i64::MAX).unwrap();
    logs[0].flush().unwrap();
    let [buffered, written] = homes.each_ref().map(|it| it.segment(0, "log"));
    assert_eq!(fs::read(buffered).unwrap(), fs::read(written).unwrap());
}

#[test]
fn a_follower_buffers_only_whole_batches() {
    let (leader_home, home) = (Home::new(), Home::new());
    let leader = Broker::start(&leader_home).log(0);
    (0..4).for_each(|_| append(&leader, 100));
    let bytes = all_bytes(&leader);
    let size = bytes.len() / 4;
    let broker = buffering(&home);
    let log = broker.log(0);
    let follow = |from: usize, to: usize| {
        let mut append = log.mirror_append(from as i64, TimeMs(NOW)).unwrap();
        append.set_awaited();
        append.push(&bytes[from * size..to]).unwrap();
        append.finish().unwrap();
        in_file(&home) as usize
    };
    assert_eq!(follow(0, size), 0);
    assert_eq!(follow(1, 3 * size - 1), 2 * size);
    assert_eq!(follow(2, 4 * size), 2 * size);
    assert_eq!(all_bytes(&log), bytes);
}

#[test]
fn a_full_disk_keeps_buffered_batches_readable_and_in_the_journal() {
    let home = Home::new();
    let broker = buffering(&home);
    let log = broker.log(0);
    broker.write(&log, 100);
    let first = all_bytes(&log);
    broker.write(&log, 100);
    let second = copy_from(&log, 1).unwrap();
    let state = Arc::clone(broker.dir.state());
    *state.faults.space.lock() = Some(0);
    write_when_idle(&broker);
    let is_full = |error| matches!(error, LogError::NoSpace { .. });
    assert!(is_full(broker.dir.checkpoint_journal().unwrap_err()));
    let mut batch = BatchBuilder::new();
    batch.add(NOW, None, Some(b"rejected"), &[]);
    assert!(is_full(client(&log, batch.build().unwrap()).unwrap_err()));
    let slice = log.read_or_copy(0, 1 << 20, i64::MAX, true);
    assert_eq!(slice.unwrap().unwrap().read().unwrap(), first);
    assert_eq!(copy_from(&log, 1).unwrap(), second);
    drop((log, broker, state));
    let expected = [first, second.to_vec()].concat();
    assert_eq!(all_bytes(&buffering(&home).log(0)), expected);
}

#[test]
fn the_buffer_of_a_deleted_log_never_reaches_its_successor() {
    let home = Home::new();
    let broker = buffering(&home);
    let old = broker.log(0);
    broker.write(&old, 5_000);
    broker.dir.delete_log("t", 0).unwrap();
    let new = broker.log(0);
    broker.write(&new, 10);
    let expected = all_bytes(&new);
    write_when_idle(&broker);
    assert_eq!(fs::read(home.segment(0, "log")).unwrap(), expected);
    assert!(!matches!(old.verify(0..1), Err(LogError::Damaged { .. })));
}

#[test]
fn retention_keeps_buffered_records_without_a_timestamp() {
    let home = Home::new();
    let broker = buffering(&home);
    let log = broker.log(0);
    let mut batch = BatchBuilder::new();
    batch.add(-1, None, Some(b"new"), &[]);
    append_awaited(&log, batch.build().unwrap());
    log.set_high_watermark(1);
    let file = fs::File::open(home.segment(0, "log")).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(log.retention(NOW).unwrap().segments, 0);
}

#[test]
fn old_segments_are_deleted_although_a_full_disk_blocks_the_buffer() {
    let home = Home::new();
    let mut broker = buffering(&home);
    broker.config.segment_bytes = 1_500;
    let log = broker.log(0);
    for step in 0..6 {
        broker.write(&log, 600);
        if step == 1 {
            broker.dir.checkpoint_journal().unwrap();
        }
    }
    assert_eq!(log.segment_count(), 3);
    *broker.dir.state().faults.space.lock() = Some(0);
    log.advance_log_start(4).unwrap();
    assert_eq!(log.first_segment_base(), Some(2));
}

#[test]
fn buffers_have_a_budget_and_are_written_and_freed_in_the_background() {
    let home = Home::new();
    let broker = buffering(&home);
    let logs: Vec<_> = (0..1_030).map(|partition| broker.log(partition)).collect();
    for log in &logs {
        (0..2).for_each(|_| append(log, 20_000));
    }
    let is_buffered = |log: &&Arc<PartitionLog>| copy_from(log, 1).is_some();
    assert_eq!(logs.iter().filter(is_buffered).count(), 1_024);
    let syncer = Syncer::start(1, SyncPolicy::default());
    syncer.sync_upto_blocking(&logs[0], 2).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while broker.dir.state().write_buffers.is_in_use() {
        assert!(Instant::now() < deadline, "the buffers were not freed");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(in_file(&home), logs[0].size_bytes());
    assert_eq!(logs.iter().filter(is_buffered).count(), 0);
}

#[test]
fn a_group_of_syncs_completes_once_with_one_commit_per_directory() {
    let homes = [Home::new(), Home::new()];
    let brokers = homes.each_ref().map(buffering);
    let of_broker = |n: usize| (&*brokers[n % 2].syncer, brokers[n % 2].log(n as i32));
    let logs = Vec::from_iter((0..6).map(of_broker));
    for fails in [false, true] {
        logs.iter().for_each(|(_, log)| append(log, 10));
        let faults = &brokers[0].dir.state().faults;
        faults
            .sync_fails
            .store(fails, std::sync::atomic::Ordering::SeqCst);
        let (sender, receiver) = std::sync::mpsc::channel();
        let ends = logs
            .iter()
            .map(|(it, log)| (*it, log, log.log_end_offset()));
        Syncer::sync_all(
            ends.collect(),
            Urgency::Immediate,
            Box::new(move |it| sender.send(it).unwrap()),
        );
        while brokers[0].syncer.sync_next() {}
        assert!(receiver.try_recv().is_err());
        while brokers[1].syncer.sync_next() {}
        let failures = receiver.try_recv().unwrap();
        let failed = Vec::from_iter(logs.iter().map(|(_, log)| failures.of(log).is_some()));
        assert_eq!(failed, [fails, false, fails, false, fails, false]);
    }
    assert_eq!(brokers[1].syncs(), 2);
    let durable = Vec::from_iter(logs.iter().map(|(_, log)| log.durable_end()));
    assert_eq!(durable, [1, 2, 1, 2, 1, 2]);
}

/// Copies one batch as a leader without followers does.
fn copy_for_journal(log: &Arc<PartitionLog>, value_bytes: usize) {
    let end = log.log_end_offset();
    let mut append = log.mirror_append(end, TimeMs(NOW)).unwrap();
    append.set_journaled();
    append.push(&batch(end, 0, 1, value_bytes)).unwrap();
    append.finish().unwrap();
}

#[test]
fn copies_for_the_journal_cost_one_commit_and_no_write_and_survive_the_process() {
    let home = Home::new();
    let broker = buffering(&home);
    let logs = Vec::from_iter((0..10).map(|partition| broker.log(partition)));
    for round in 1..=3 {
        for log in &logs {
            copy_for_journal(log, 1_000);
            assert!(log.awaits_journal());
            broker.syncer.commit_soon(log);
        }
        while broker.syncer.sync_next() {}
        assert!(!logs.iter().any(|log| log.awaits_journal()));
        assert_eq!((broker.syncs(), in_file(&home)), (round, 0));
    }
    drop((logs, broker));
    let broker = buffering(&home);
    assert!((0..10).all(|partition| broker.log(partition).log_end_offset() == 3));
}

#[test]
fn a_copy_is_written_with_its_predecessors_if_the_journal_would_be_late_or_cost_more() {
    for (value_bytes, commit_begun_ms, is_written) in [
        (100, i64::MAX, false),
        (100, NOW - 49, false),
        (100, NOW - 50, true),
        (16_000, i64::MAX, true),
    ] {
        let home = Home::new();
        let broker = buffering(&home);
        let log = broker.log(0);
        copy_for_journal(&log, 1_000);
        let begun = &broker.dir.state().commit_begun_ms;
        begun.store(commit_begun_ms, std::sync::atomic::Ordering::Relaxed);
        copy_for_journal(&log, value_bytes);
        assert_eq!(log.awaits_journal(), !is_written);
        let expected = if is_written { log.size_bytes() } else { 0 };
        assert_eq!(in_file(&home), expected);
    }
}

#[test]
fn a_truncation_ends_the_wait_for_the_journal() {
    let home = Home::new();
    let broker = buffering(&home);
    let log = broker.log(0);
    (0..3).for_each(|_| copy_for_journal(&log, 100));
    assert_eq!(log.truncate_to(2).unwrap(), 2);
    assert!(!log.awaits_journal());
    assert_eq!(in_file(&home), log.size_bytes());
    copy_for_journal(&log, 100);
    assert!(
        !log.awaits_journal(),
        "only a flush can follow a truncation"
    );
}
