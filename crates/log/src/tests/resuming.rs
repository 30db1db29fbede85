//! A recovery that continues from a segment checkpoint finds the log as it was.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::FileExt;

use tarn_records::Unpaced;

use super::cleaning::Dice;
use super::journal::{Broker, ID};
use super::*;
use crate::segment_checkpoint::FILE;

fn start(home: &Home, segment_bytes: u32) -> (Broker, Arc<PartitionLog>) {
    let mut broker = Broker::start(home);
    broker.config.segment_bytes = segment_bytes;
    broker.config.index_interval_bytes = 150;
    let log = broker.log(0);
    (broker, log)
}

fn begin(log: &Arc<PartitionLog>) -> SegmentCheckpoints {
    SegmentCheckpoints::begin(std::slice::from_ref(log), 0)
}

fn finish(broker: &Broker, log: &PartitionLog, checkpoints: SegmentCheckpoints) {
    log.flush().unwrap();
    broker.dir.write_checkpoints().unwrap();
    checkpoints.write(|| false).unwrap();
}

/// Appends a batch with a random timestamp, a transactional batch or a marker.
fn append(log: &PartitionLog, dice: &mut Dice) {
    let producers = log.active_producers();
    let sequences = producers
        .iter()
        .map(|it| (it.producer_id, it.last_sequence));
    let (sequences, id): (HashMap<_, _>, _) = (sequences.collect(), dice.roll(3) as i64);
    let is_open = log
        .open_transactions()
        .iter()
        .any(|it| it.producer_id == id);
    let (mut bytes, origin) = match dice.roll(3) {
        0 if is_open => (
            marker(id, 0, dice.roll(3) == 0, 0),
            AppendOrigin::Coordinator,
        ),
        1 => {
            let sequence = sequences.get(&id).map_or(0, |last| last + 1);
            (idempotent(id, 0, sequence, 2, true), AppendOrigin::Client)
        }
        _ => {
            let mut batch = BatchBuilder::new();
            batch.add(NOW + dice.roll(1_000) as i64, None, Some(b"value"), &[]);
            (batch.build().unwrap(), AppendOrigin::Client)
        }
    };
    let epoch = log.latest_epoch().map_or(0, |it| it.0) + i32::from(dice.roll(10) == 0);
    log.append_as_leader(&mut bytes, LeaderEpoch(epoch), origin, NOW)
        .unwrap();
}

/// Everything that a recovery derives from the batches.
fn state(log: &PartitionLog) -> impl PartialEq + std::fmt::Debug + use<> {
    let by_time = |step: i64| log.offset_for_timestamp(NOW + step * 100, &mut Unpaced);
    (
        all_bytes(log),
        log.epochs(),
        log.active_producers(),
        log.open_transactions(),
        log.aborted_transactions(0..i64::MAX).unwrap(),
        log.max_timestamp(&mut Unpaced).unwrap(),
        Vec::from_iter((0..10).map(|step| by_time(step).unwrap())),
        log.repair_indexes().unwrap(),
    )
}

#[test]
fn a_crash_changes_nothing_whatever_happened_since_the_checkpoint() {
    let mut crashes_with_checkpoint = 0;
    for seed in 0..sized(30, 2) as u64 {
        let (home, mut dice) = (Home::new(), Dice(seed));
        let (mut broker, mut log) = start(&home, 4_000);
        let mut pending = None;
        for step in 0..200 {
            match dice.roll(30) {
                0 => _ = log.truncate_to(log.log_end_offset() - dice.roll(8) as i64),
                1..=5 => match pending.take() {
                    Some(checkpoints) => finish(&broker, &log, checkpoints),
                    None => pending = Some(begin(&log)),
                },
                6 | 7 => {
                    let before = state(&log);
                    crashes_with_checkpoint += usize::from(home.dir().join(FILE).exists());
                    pending = None;
                    drop((broker, log));
                    (broker, log) = start(&home, 4_000);
                    assert_eq!(state(&log), before, "seed {seed}, step {step}");
                }
                _ => append(&log, &mut dice),
            }
        }
    }
    assert!(crashes_with_checkpoint >= sized(100, 1));
}

/// A crashed log with one segment, and a checkpoint in its middle.
fn crashed(home: &Home) -> impl PartialEq + std::fmt::Debug + use<> {
    let (mut dice, (broker, log)) = (Dice(1), start(home, 1 << 20));
    (0..100).for_each(|_| append(&log, &mut dice));
    assert!(!log.aborted_transactions(0..i64::MAX).unwrap().is_empty());
    finish(&broker, &log, begin(&log));
    (0..100).for_each(|_| append(&log, &mut dice));
    state(&log)
}

#[test]
fn batches_before_the_checkpoint_are_left_to_the_scrub() {
    for has_checkpoint in [true, false] {
        let home = Home::new();
        crashed(&home);
        let file = fs::File::options().write(true).open(home.segment(0, "log"));
        file.unwrap().write_all_at(b"rot", 64).unwrap();
        if !has_checkpoint {
            fs::remove_file(home.dir().join(FILE)).unwrap();
        }
        let opened = Broker::start(&home).try_log(0, ID);
        assert_eq!(opened.is_ok(), has_checkpoint, "{opened:?}");
    }
}

#[test]
fn the_whole_segment_is_scanned_if_a_file_does_not_match_the_checkpoint() {
    let changes: [fn(&mut Vec<u8>); 4] = [
        Vec::clear,
        |bytes| bytes.truncate(bytes.len() - 1),
        |bytes| bytes.fill(0),
        |bytes| bytes.iter_mut().rev().take(4).for_each(|it| *it ^= 1),
    ];
    for name in ["index", "timeindex", "txnindex", FILE] {
        for change in changes.map(Some).into_iter().chain([None]) {
            let home = Home::new();
            let before = crashed(&home);
            let path = match name {
                FILE => home.dir().join(FILE),
                extension => home.segment(0, extension),
            };
            let mut bytes = fs::read(&path).unwrap();
            fs::remove_file(&path).unwrap();
            if let Some(change) = change {
                change(&mut bytes);
                fs::write(&path, bytes).unwrap();
            }
            let (_broker, log) = start(&home, 1 << 20);
            assert_eq!(
                format!("{:?}", state(&log)),
                format!("{before:?}"),
                "{name}"
            );
            assert!(!home.dir().join(FILE).exists(), "{name}");
        }
    }
}

#[test]
fn a_checkpoint_that_a_power_cut_brings_back_after_a_truncation_is_not_used() {
    let home = Home::new();
    crashed(&home);
    let stale = fs::read(home.dir().join(FILE)).unwrap();
    let (broker, log) = start(&home, 1 << 20);
    log.truncate_to(20).unwrap();
    assert!(!home.dir().join(FILE).exists());
    let mut dice = Dice(2);
    (0..200).for_each(|_| append(&log, &mut dice));
    let before = state(&log);
    drop((broker, log));
    fs::write(home.dir().join(FILE), stale).unwrap();
    let (_broker, log) = start(&home, 1 << 20);
    assert_eq!(state(&log), before);
    assert!(!home.dir().join(FILE).exists());
}

#[test]
fn the_epoch_of_an_earlier_segment_survives_the_deletion_of_all_records() {
    let home = Home::new();
    let (broker, log) = start(&home, 200);
    for _ in 0..2 {
        client(&log, batch(0, 0, 1, 100)).unwrap();
    }
    assert_eq!(log.segment_count(), 2);
    log.set_high_watermark(2);
    finish(&broker, &log, begin(&log));
    log.advance_log_start(2).unwrap();
    log.keep_log_start().unwrap();
    drop((broker, log));
    let (_broker, log) = start(&home, 200);
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch(1)));
}

#[test]
fn a_transaction_stays_unstable_until_its_marker_is_replicated() {
    let home = Home::new();
    let (broker, log) = start(&home, 1 << 20);
    client(&log, idempotent(1, 0, 0, 2, true)).unwrap();
    coordinator(&log, marker(1, 0, true, 0)).unwrap();
    log.set_high_watermark(2);
    finish(&broker, &log, begin(&log));
    drop((broker, log));
    let (_broker, log) = start(&home, 1 << 20);
    assert_eq!((log.high_watermark(), log.last_stable_offset()), (2, 0));
}

#[test]
fn a_pending_checkpoint_creates_no_file_of_a_deleted_log() {
    let home = Home::new();
    let (broker, log) = start(&home, 1 << 20);
    client(&log, idempotent(1, 0, 0, 2, true)).unwrap();
    let pending = begin(&log);
    coordinator(&log, marker(1, 0, false, 0)).unwrap();
    broker.dir.delete_log("t", 0).unwrap();
    pending.write(|| false).unwrap();
    assert_eq!(broker.dir.state().offline_reason(), None);
}
