//! The bounds, write rate and expiry of the rings.

use tarn_mirror_model::timeline::{Causes, Coverage};

use super::*;

const START_MS: i64 = 20_000 * DAY_MS;

fn mirror() -> Identity {
    Identity {
        name: "m".into(),
        created_ms: Some(START_MS),
    }
}

fn add(periods: &mut Periods, after_ms: i64, rpo_ms: i64) -> Vec<CoordinatorRecord> {
    let sample = Sample {
        time_ms: START_MS + after_ms,
        coverage: Coverage::Complete,
        rpo_ms: Some(rpo_ms),
        target_ms: 1_000,
        causes: Causes::default(),
        copied: None,
    };
    periods.add(&[(mirror(), sample)]).unwrap()
}

fn replay(periods: &mut Periods, records: Vec<CoordinatorRecord>) {
    for CoordinatorRecord { key, value } in records {
        let record = LoadedRecord {
            offset: 0,
            timestamp_ms: 0,
            key,
            value,
            producer: None,
        };
        periods.replay(record).unwrap();
    }
}

fn read(periods: &Periods, range_ms: i64, after_ms: i64) -> ReadMirrorTimelineResponse {
    let request = ReadMirrorTimelineRequest {
        range_ms,
        ..Default::default()
    };
    periods
        .read(&mirror(), &request, START_MS + after_ms)
        .unwrap()
}

#[test]
fn the_rings_are_bounded_and_a_new_leader_reads_the_same() {
    let mut leader = Periods::default();
    let mut next_leader = Periods::default();
    let end_ms = 200 * DAY_MS;
    for after_ms in (MINUTE_MS..end_ms).step_by(29 * MINUTE_MS as usize) {
        replay(&mut next_leader, add(&mut leader, after_ms, 5));
    }
    assert_eq!(next_leader.mirrors["m"].len(), 25 * 60 + 91 * 24);
    let response = read(&next_leader, RETENTION_MS, end_ms);
    assert_eq!(response.periods.len(), 90 * 24);
    assert_eq!(response, read(&leader, RETENTION_MS, end_ms));
    assert_eq!(read(&leader, DAY_MS, end_ms).step_ms, MINUTE_MS);

    add(&mut leader, end_ms + 400 * DAY_MS, 5);
    let after_wrong_clock = read(&leader, RETENTION_MS, end_ms);
    assert_eq!(after_wrong_clock.periods.len(), 90 * 24 - 1);
}

#[test]
fn a_healthy_mirror_writes_once_a_minute_and_a_miss_at_once() {
    let mut periods = Periods::default();
    let mut written = Vec::new();
    for (number, rpo_ms) in (1..).zip([0, 0, 0, 0, 0, 0, 0, 5_000, 0]) {
        written.push(add(&mut periods, number * SAMPLE_MS, rpo_ms).len());
    }
    assert_eq!(written, [2, 0, 0, 0, 0, 2, 0, 2, 0]);
}

#[test]
fn only_a_deleted_mirror_without_a_retained_period_is_removed() {
    for (exists, day, is_removed) in [
        (true, 1_000, false),
        (false, -1_000, false),
        (false, 100, false),
        (false, 101, true),
    ] {
        let mut periods = Periods::default();
        add(&mut periods, SAMPLE_MS, 0);
        add(&mut periods, 10 * DAY_MS + SAMPLE_MS, 0);
        let tombstones = periods.expire(START_MS + day * DAY_MS, |_| exists).unwrap();
        assert_eq!(tombstones.is_empty(), !is_removed, "day {day}");
        replay(&mut periods, tombstones);
        assert_eq!(periods.mirrors.is_empty(), is_removed, "day {day}");
    }
}

#[test]
fn any_request_is_rejected_or_bounded() {
    let mut periods = Periods::default();
    add(&mut periods, SAMPLE_MS, 0);
    let now_ms = START_MS + DAY_MS;
    let numbers = [i64::MIN, -1, 0, 1, DAY_MS, START_MS, now_ms, i64::MAX];
    for case in 0..512 {
        let request = ReadMirrorTimelineRequest {
            since_ms: numbers[case % 8],
            until_ms: numbers[case / 8 % 8],
            range_ms: numbers[case / 64],
            ..Default::default()
        };
        match periods.read(&mirror(), &request, now_ms) {
            Ok(response) => {
                let length_ms = response.until_ms - response.since_ms;
                assert!((0..=DAY_MS).contains(&length_ms), "{request:?}");
            }
            Err(error) => assert!(matches!(error, MirrorError::InvalidRequest(_))),
        }
    }
}
