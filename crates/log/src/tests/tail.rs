//! A read of the tail returns the bytes that were appended, or nothing after any other change.

use std::os::unix::fs::FileExt;

use tarn_types::TimeMs;

use super::cleaning::Dice;
use super::journal::{Broker, append};
use super::*;

fn tail(log: &PartitionLog, offset: i64) -> Option<Vec<u8>> {
    match log.read_tail(offset, u64::MAX)? {
        TailBytes::Copied(bytes) => Some(bytes.to_vec()),
        TailBytes::Written(file, range) => {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            file.read_exact_at(&mut bytes, range.start).unwrap();
            Some(bytes)
        }
    }
}

fn mirror(log: &Arc<PartitionLog>, bytes: &[u8]) {
    let append = log.mirror_append(log.log_end_offset(), TimeMs(NOW));
    let mut append = append.unwrap();
    append.set_awaited();
    append.push(bytes).unwrap();
    append.finish().unwrap();
}

#[test]
fn the_tail_has_the_last_four_appends_whether_they_are_buffered_or_written() {
    for (min_rate, is_buffered) in [(0, true), (u32::MAX, false)] {
        let home = Home::new();
        let mut broker = Broker::start(&home);
        broker.config.write_buffer_min_rate = min_rate;
        let log = broker.log(0);
        let batches = Vec::from_iter((0..5).map(|at| batch(2 * at, 1, 2, 100)));
        batches.iter().for_each(|bytes| mirror(&log, bytes));
        for at in 1..5 {
            assert_eq!(tail(&log, 2 * at as i64), Some(batches[at..].concat()));
        }
        for offset in [0, 7, 10, 11] {
            assert_eq!(tail(&log, offset), None, "{offset}");
        }
        let size = batches[4].len() as u64;
        assert!(log.read_tail(8, size - 1).is_none());
        let last = log.read_tail(8, size).unwrap();
        assert_eq!(matches!(last, TailBytes::Copied(_)), is_buffered);
    }
}

#[test]
fn the_tail_never_has_truncated_or_deleted_records() {
    let home = Home::new();
    let mut broker = Broker::start(&home);
    broker.config.write_buffer_min_rate = 0;
    broker.config.segment_bytes = 8_000;
    let log = broker.log(0);
    // The batches of the log. Each has one record, and no two were appended with the same bytes.
    let mut expected: Vec<(i64, Vec<u8>)> = Vec::new();
    let (mut dice, mut served) = (Dice(3), 0);
    for step in 0..sized(200, 50) {
        let end = log.log_end_offset();
        let recent = (end - dice.roll(4) as i64).max(log.log_start_offset());
        match dice.roll(20) {
            0 | 1 => {
                log.truncate_to(recent).unwrap();
                expected.retain(|(offset, _)| *offset < recent);
            }
            2 => {
                log.set_high_watermark(end);
                log.advance_log_start(recent).unwrap();
                expected.retain(|(offset, _)| *offset >= recent);
            }
            3 => {
                log.truncate_fully_and_start_at(recent).unwrap();
                expected.clear();
            }
            4 | 5 => (0..2).for_each(|_| broker.dir.state().write_buffers.write_idle()),
            _ => {
                let bytes = batch(end, 1, 1, 100 + step);
                mirror(&log, &bytes);
                assert_eq!(tail(&log, end).as_ref(), Some(&bytes));
                expected.push((end, bytes));
            }
        }
        for offset in end - 8..end + 2 {
            let Some(found) = tail(&log, offset) else {
                continue;
            };
            let from = expected.iter().position(|it| it.0 == offset).unwrap();
            let bytes = expected[from..].iter().flat_map(|it| &it.1);
            assert!(found.iter().eq(bytes), "offset {offset} in step {step}");
            served += 1;
        }
    }
    assert!(served > 0);
}

#[test]
fn compaction_forgets_the_tail() {
    let home = Home::new();
    let log = home.open(&LogConfig {
        compact: true,
        delete: false,
        segment_bytes: 1_000,
        ..LogConfig::default()
    });
    (0..6).for_each(|offset| mirror(&log, &batch(offset, 1, 1, 300)));
    log.set_high_watermark(6);
    log.flush().unwrap();
    let outcome = log.clean(1 << 20, NOW + 10, &mut |_| true).unwrap();
    assert!(outcome.bytes_after < outcome.bytes_before);
    assert!((0..6).all(|offset| tail(&log, offset).is_none()));
}

#[test]
fn the_tail_of_a_deleted_log_never_has_the_records_of_its_successor() {
    let home = Home::new();
    let mut broker = Broker::start(&home);
    broker.config.write_buffer_min_rate = 0;
    let old = broker.log(0);
    append(&old, 100);
    assert!(tail(&old, 0).is_some());
    broker.dir.delete_log("t", 0).unwrap();
    let new = broker.log(0);
    append(&new, 5_000);
    new.flush().unwrap();
    assert_eq!(tail(&old, 0), None);
}
