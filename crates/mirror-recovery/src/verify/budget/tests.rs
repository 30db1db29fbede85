//! Plans against a model of a source, which counts the bytes that it sends.

use std::collections::BTreeSet;

use super::*;

const BUDGET: Budget = Budget {
    percent: 10,
    sample_ppm: ALL_PPM,
};

/// The size of the batch at each offset.
type Sizes = fn(i64) -> u64;

fn bytes_of(sizes: Sizes, offsets: impl IntoIterator<Item = i64>) -> u64 {
    offsets.into_iter().map(sizes).sum()
}

fn extent(sizes: Sizes, offsets: Range<i64>, new_from: i64) -> Extent {
    Extent {
        bytes: bytes_of(sizes, offsets.clone()),
        new_bytes: bytes_of(sizes, new_from..offsets.end),
        offsets,
        new_from,
        ..Extent::default()
    }
}

/// The compared offsets and the sent bytes. Like Kafka, the source sends the first batch whole, and
/// cuts the last one.
fn read(sizes: Sizes, log: &Range<i64>, mut sample: Sample) -> (BTreeSet<i64>, u64) {
    let (mut compared, mut sent) = (BTreeSet::new(), 0);
    let mut next = log.start;
    while let Some(offset) = sample.advance(next).filter(|offset| *offset < log.end) {
        let limit = sample.fetch_bytes(sizes(offset)).min(1 << 20);
        let mut bytes = 0;
        next = offset;
        while next < log.end && bytes + sizes(next) <= limit {
            bytes += sizes(next);
            compared.insert(next);
            next += 1;
        }
        if next < log.end {
            bytes = limit;
        }
        sample.charge(bytes as usize);
        sent += bytes;
    }
    (compared, sent)
}

fn sampled(sizes: Sizes, extent: &Extent, budget: Budget) -> (BTreeSet<i64>, u64) {
    let plan = plan(std::slice::from_ref(extent), budget).remove(0);
    read(sizes, &extent.offsets, plan.sample)
}

#[test]
fn a_week_stays_within_the_budget_and_compares_a_twentieth_for_batches_of_any_size() {
    const DAY: i64 = 3_000;
    let shapes: [Sizes; 5] = [
        |_| 1_000,
        |_| 70_000,
        |_| 900_000,
        |offset| 100 << (offset * 7_919 % 14),
        |offset| if offset % 1_000 < 100 { 900_000 } else { 200 },
    ];
    for (shape, sizes) in shapes.into_iter().enumerate() {
        let (mut old, mut new, mut sent) = (0_u64, 0_u64, 0_u64);
        for day in 7..14 {
            let mut extent = extent(sizes, (day - 6) * DAY..(day + 1) * DAY, day * DAY);
            extent.rounds = day as u32;
            let (compared, bytes) = sampled(sizes, &extent, BUDGET);
            old += bytes_of(sizes, compared.range(..extent.new_from).copied());
            new += bytes_of(sizes, compared.range(extent.new_from..).copied());
            sent += bytes;
        }
        let produced = bytes_of(sizes, 7 * DAY..14 * DAY);
        let counts = format!("shape {shape}: {old} and {new} of {produced}, {sent} sent");
        assert!(sent * 100 <= produced * 11, "{counts}");
        assert!((old + new) * 100 >= produced * 5, "{counts}");
        assert!(old.min(new) * 100 >= produced * 2, "{counts}");
    }
}

/// The bytes that each of 70 rounds reads, if a day has so many batches and the log has a week.
fn rounds_with_debt(sizes: Sizes, day_batches: i64) -> Vec<u64> {
    let mut debt = 0;
    let mut rounds = Vec::new();
    for day in 7..77 {
        let offsets = (day - 6) * day_batches..(day + 1) * day_batches;
        let mut extent = extent(sizes, offsets.clone(), day * day_batches);
        extent.rounds = day as u32;
        extent.debt = debt;
        let plan = plan(&[extent], BUDGET).remove(0);
        rounds.push(read(sizes, &offsets, plan.sample).1);
        debt = plan.account.debt();
    }
    rounds
}

#[test]
fn later_rounds_repay_batches_that_are_larger_than_the_budget() {
    let sizes: Sizes = |_| 256_000;
    for day_batches in [3, 8, 20, 100] {
        let sent: u64 = rounds_with_debt(sizes, day_batches).iter().sum();
        let produced = bytes_of(sizes, 0..70 * day_batches);
        let counts = format!("{day_batches} batches a day: {sent} of {produced}");
        assert!(sent * 100 <= produced * 11, "{counts}");
        assert!(sent * 100 >= produced * 9, "{counts}");
    }
}

#[test]
fn a_slow_log_is_compared_in_every_seventh_round_despite_its_debt() {
    let rounds = rounds_with_debt(|_| 900_000, 1);
    for week in rounds.chunks(7) {
        assert_eq!(week, [1_800_000, 0, 0, 0, 0, 0, 0]);
    }
}

#[test]
fn a_pass_between_rounds_reads_only_the_last_batch_and_later_rounds_repay_it() {
    let sizes: Sizes = |_| 256_000;
    for (is_between_rounds, expected) in [(true, (256_000, 257_000)), (false, (512_000, 1_000))] {
        let mut extent = extent(sizes, 0..56, 56);
        extent.debt = 1_000;
        extent.is_between_rounds = is_between_rounds;
        let plan = plan(&[extent], BUDGET).remove(0);
        let (compared, sent) = read(sizes, &(0..56), plan.sample);
        assert!(compared.contains(&55));
        assert_eq!((sent, plan.account.debt()), expected);
    }
}

#[test]
fn both_sides_of_a_place_are_compared_first_even_without_a_budget() {
    let shapes: [Sizes; 2] = [|_| 100, |_| 900_000];
    for sizes in shapes {
        let mut extent = extent(sizes, 0..10_000, 10_000);
        extent.places = vec![9_000, 1, 4_000];
        let places = plan(&[extent], BUDGET).remove(0).places.unwrap();
        let (compared, sent) = read(sizes, &(0..10_000), places);
        assert!(compared.is_superset(&[0, 1, 3_999, 4_000, 8_999, 9_000].into()));
        assert!(sent <= 3 * (40_000 + 2 * sizes(0)), "{sent}");
    }
}

#[test]
fn an_idle_log_costs_two_batches_and_each_round_reads_another_one() {
    let sizes: Sizes = |_| 1_000;
    let mut idle = extent(sizes, 0..10_000, 10_000);
    let mut all = BTreeSet::new();
    for round in 0..20 {
        idle.rounds = round;
        let (compared, sent) = sampled(sizes, &idle, BUDGET);
        assert!(sent == 2_000 && compared.contains(&9_999), "{compared:?}");
        all.extend(compared);
    }
    assert_eq!(all.len(), 21);
}

#[test]
fn a_busy_partition_pays_for_the_old_records_of_an_idle_one() {
    let sizes: Sizes = |_| 1_000;
    let extents = [extent(sizes, 0..9_000, 9_000), extent(sizes, 0..2_000, 0)];
    let idle = plan(&extents, BUDGET).remove(0);
    assert_eq!(read(sizes, &(0..9_000), idle.sample).0.len(), 101);
}

#[test]
fn a_small_log_and_the_rest_after_a_difference_are_compared_completely() {
    let sizes: Sizes = |_| 1_000;
    assert_eq!(
        sampled(sizes, &extent(sizes, 5..35, 35), BUDGET).0.len(),
        30
    );
    let mut differing = extent(sizes, 0..5_000, 5_000);
    differing.difference = Some(3_000);
    let (compared, _) = sampled(sizes, &differing, BUDGET);
    assert_eq!(compared.range(3_000..).count(), 2_000);
}

#[test]
fn the_sample_ratio_still_limits_a_round() {
    let sizes: Sizes = |_| 1_000;
    let budget = Budget {
        sample_ppm: ALL_PPM / 100,
        ..BUDGET
    };
    let (compared, _) = sampled(sizes, &extent(sizes, 0..10_000, 0), budget);
    assert!((99..=101).contains(&compared.len()), "{}", compared.len());
}
