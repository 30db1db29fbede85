//! Plans against a model of a broker's log.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tarn_records::BatchBuilder;

use super::*;

fn batch(offsets: Range<i64>, epoch: i32, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new()
        .base_offset(offsets.start)
        .last_offset_delta((offsets.end - offsets.start - 1) as i32)
        .leader_epoch(epoch);
    builder.add_at(0, 0, None, Some(&vec![0; bytes]), &[]);
    builder.build().unwrap().into()
}

fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).unwrap()
}

/// As Kafka reads: at least one batch, a partial one at the end, and from one segment only.
fn read(log: &[Bytes], segment_batches: usize, wanted: &Wanted) -> Bytes {
    let first = log.partition_point(|it| header(it).next_offset() <= wanted.offsets.start);
    let segment_end = (first + 1).next_multiple_of(segment_batches).min(log.len());
    let mut records = Vec::new();
    for batch in &log[first..segment_end] {
        if records.len() < wanted.bytes {
            records.extend_from_slice(batch);
        }
    }
    records.truncate(wanted.bytes.max(log[first].len()));
    records.into()
}

#[derive(Default)]
struct Run {
    copy: Vec<u8>,
    transferred: usize,
    rounds: usize,
    is_discontinuous: bool,
}

/// Copies all but the first batch over 16 connections. In each round, `delays` selects the
/// responses that do not arrive yet.
fn copy(log: &[Bytes], segment_batches: usize, bytes: usize, delays: &[bool]) -> Run {
    let first = header(&log[0]);
    let end = header(log.last().unwrap()).next_offset();
    let mut plan = Plan::new(first.next_offset()..end, LeaderEpoch(first.leader_epoch));
    let mut run = Run::default();
    let mut in_flight = Vec::new();
    let mut delays = delays.iter();
    while !plan.remaining.is_empty() && !run.is_discontinuous {
        while in_flight.len() < 16
            && let Some(wanted) = plan.wanted(RangeSize::fixed(bytes), Density::GUESS)
        {
            plan.requested(&wanted);
            in_flight.push(wanted);
        }
        run.rounds += 1;
        assert!(!in_flight.is_empty() && run.rounds < 2_000, "no progress");
        for wanted in in_flight.extract_if(.., |_| delays.next() != Some(&true)) {
            let records = read(log, segment_batches, &wanted);
            run.transferred += records.len();
            assert!(plan.received(&wanted, &records, ()));
        }
        run.is_discontinuous = loop {
            match plan.pop() {
                Ok(Some(next)) => run.copy.extend_from_slice(&next.records),
                other => break other.is_err(),
            }
        };
    }
    run
}

/// Runs of similar batches, with gaps of any size and rising epochs.
fn logs() -> impl Strategy<Value = Vec<Bytes>> {
    let gap = prop_oneof![4 => Just(0i64), 2 => 1..30i64, 1 => 1..1i64 << 40];
    let bytes = prop_oneof![0..300usize, 0..9_000usize];
    vec((gap, 0..2i32, 1..40i64, bytes, 1..12usize), 2..40).prop_map(|runs| {
        let mut log = Vec::new();
        let mut offset = 0;
        let mut epoch = 0;
        for (gap, elections, offsets, bytes, count) in runs {
            offset += gap;
            epoch += elections;
            for _ in 0..count {
                log.push(batch(offset..offset + offsets, epoch, bytes));
                offset += offsets;
            }
        }
        log
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_batch_is_delivered_once_and_in_order(
        log in logs(),
        segment_batches in 1..200usize,
        // Only the larger responses can show that a log is uneven.
        bytes in prop_oneof![1..30_000usize, 30_000..100_000usize],
        delays in vec(any::<bool>(), 0..500),
    ) {
        let run = copy(&log, segment_batches, bytes, &delays);
        prop_assert!(!run.is_discontinuous && run.copy == log[1..].concat());
    }
}

#[test]
fn ranges_are_parallel_and_overlap_little() {
    type Shape = fn(i64) -> (i64, usize);
    let shapes: [(&str, i64, Shape); 3] = [
        ("small", 8_000, |_| (10, 2_000)),
        ("larger than a range", 64, |_| (100, 500_000)),
        ("compacted", 8_000, |n| {
            (1 + n * n % 37, (n * 7_919 % 4_001) as usize)
        }),
    ];
    for (name, count, shape) in shapes {
        let mut log = Vec::new();
        let mut offset = 0;
        for (offsets, bytes) in (0..count).map(shape) {
            log.push(batch(offset..offset + offsets, 0, bytes));
            offset += offsets;
        }
        let run = copy(&log, log.len(), 256 << 10, &[]);
        assert!(run.copy == log[1..].concat(), "{name}");
        let percent = run.transferred * 100 / run.copy.len();
        assert!(percent <= 120, "{name}: {percent}% were transferred");
        assert!(run.rounds <= 9, "{name}: {} rounds", run.rounds);
    }
}

#[test]
fn a_margin_cuts_little_from_large_batches_that_are_equal_or_fill_a_range() {
    type Sizes = fn(i64) -> usize;
    let cases: [(&str, Sizes, usize); 4] = [
        ("one equal batch fills a range", |_| 258_000, 256 << 10),
        ("a range has room for 1.5", |_| 258_000, 400_000),
        ("a range has room for 4", |_| 258_000, 1 << 20),
        (
            "one of varying size fills a range",
            |n| 255_000 + (n * 7_919 % 50_000) as usize,
            256 << 10,
        ),
    ];
    for (name, size, bytes) in cases {
        let log = Vec::from_iter((0..65).map(|n| batch(n * 256..(n + 1) * 256, 0, size(n))));
        let run = copy(&log, log.len(), bytes, &[]);
        assert!(run.copy == log[1..].concat(), "{name}");
        let percent = run.transferred * 100 / run.copy.len();
        assert!(percent <= 104, "{name}: {percent}% were transferred");
    }
}

#[test]
fn a_range_needs_evidence_that_it_continues_the_log() {
    let range = |from: i64| Wanted {
        offsets: from..from + 10,
        last_fetched_epoch: LeaderEpoch::NONE,
        bytes: 1,
        slack_bytes: 0,
        depth: 0,
        is_next: from == 10,
    };
    let last = || batch(10..20, 5, 1);
    let at = |offset, epoch| batch(offset..offset + 10, epoch, 2);
    // After offsets 0 to 19: the request, its response, and the new end.
    let cases = [
        ("adjacent", 20, vec![at(20, 5)], Some(30)),
        ("inside the next batch", 25, vec![at(20, 5)], Some(30)),
        ("overlapping", 15, vec![last(), at(20, 6)], Some(30)),
        ("a gap in the log", 20, vec![at(50, 5)], Some(60)),
        ("a later gap", 15, vec![last(), at(50, 5)], Some(60)),
        ("offset 20 may exist", 21, vec![at(21, 5)], Some(20)),
        ("nothing new", 15, vec![last()], Some(20)),
        ("truncated afterwards", 20, vec![at(20, 4)], Some(20)),
        ("truncated before", 20, vec![at(20, 6)], Some(20)),
        ("replaced", 15, vec![at(10, 5), at(20, 5)], None),
        (
            "descending",
            15,
            vec![last(), at(20, 5), at(0, 5)],
            Some(20),
        ),
    ];
    for (name, from, response, expected) in cases {
        let mut plan = Plan::new(10..100, LeaderEpoch(5));
        plan.received(&range(10), &last(), ());
        assert_eq!(plan.pop().unwrap().unwrap().records, last());
        plan.received(&range(from), &response.concat().into(), ());
        let end = plan.pop().ok().map(|_| plan.remaining.start);
        assert_eq!(end, expected, "{name}");
    }
}

#[test]
fn only_the_next_range_carries_the_last_epoch_and_an_empty_response_proves_nothing() {
    let mut plan = Plan::new(0..100, LeaderEpoch(4));
    let first = plan.wanted(RangeSize::fixed(1), Density::GUESS).unwrap();
    plan.requested(&first);
    assert_eq!(
        plan.wanted(RangeSize::fixed(1), Density::GUESS),
        None,
        "sizes are unknown"
    );
    assert!(!plan.received(&first, &Bytes::new(), ()));
    let again = plan.wanted(RangeSize::fixed(1), Density::GUESS).unwrap();
    assert!(again.offsets == first.offsets && again.bytes > first.bytes);
    assert_eq!(again.last_fetched_epoch, LeaderEpoch(4));
    plan.received(&again, &batch(0..10, 5, 1), ());
    assert_eq!(plan.pop().unwrap().unwrap().offsets, 0..10);
    for expected in [(10, LeaderEpoch(5)), (20, LeaderEpoch::NONE)] {
        let wanted = plan.wanted(RangeSize::fixed(1), Density::GUESS).unwrap();
        assert_eq!((wanted.offsets.start, wanted.last_fetched_epoch), expected);
        plan.requested(&wanted);
    }
}
