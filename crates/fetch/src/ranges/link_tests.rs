//! Counts the bytes and the time that plans need for uneven logs, over a model of a distant link.

use std::iter::repeat_n;

use bytes::Bytes;
use tarn_records::{BatchBuilder, BatchHeader, LENGTH_PREFIX_BYTES};
use tarn_types::LeaderEpoch;

use super::LIVE_ENLARGED_FACTOR;
use super::plan::{Density, Plan, Wanted};
use super::waste::RangeSize;

/// What a connection to an untuned broker carries in a round trip. The model's unit of time is
/// one byte on one connection.
const WINDOW_BYTES: usize = 100_000;
const CONNECTIONS: usize = 32;
/// As a pool chooses for such connections.
const SIZE: RangeSize = RangeSize {
    bytes: 7 * WINDOW_BYTES,
    full_bytes: 7 * WINDOW_BYTES,
    bytes_max: 16 << 20,
    is_live: false,
};
const OVERHEAD_BYTES: usize = 100;
/// A pool has three samples after so many round trips at the earliest.
const SAMPLED_AFTER: usize = 25 * WINDOW_BYTES;

/// The records and the bytes of each batch.
type Shape = Vec<(usize, usize)>;

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        let product = self.0.wrapping_mul(6_364_136_223_846_793_005);
        self.0 = product.wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }
}

/// Adds the runs of batches that `run` returns, until the log has so many bytes.
fn shape(bytes: usize, mut run: impl FnMut() -> Shape) -> Shape {
    let mut batches = Vec::new();
    let mut total = 0;
    while total < bytes {
        let more = run();
        total += more.iter().map(|it| it.1).sum::<usize>();
        batches.extend(more);
    }
    batches
}

/// Records of 2^x bytes, where x is about normal with a mean of 11 and a deviation of 2.2.
fn documents() -> Shape {
    documents_of(108_000_000, &mut Random(1))
}

fn documents_of(bytes: usize, random: &mut Random) -> Shape {
    shape(bytes, || {
        let mut records = 0;
        let mut bytes = 0;
        while records < 8 && bytes < 16_000 {
            let sum: usize = (0..3).map(|_| random.below(1_000)).sum();
            let exponent: f64 = 11.0 + 2.2 * (sum as f64 - 1_498.5) / 500.0;
            records += 1;
            bytes += (exponent.exp2() as usize).min(900_000);
        }
        vec![(records, bytes + OVERHEAD_BYTES)]
    })
}

fn alternating() -> Shape {
    let period = repeat_n((1, 10_000), 2_000).chain(repeat_n((150, 16_000), 1_200));
    Vec::from_iter(period).repeat(3)
}

/// Runs of batches with 1 to 2,000 records of 100 bytes to 800 kB.
fn random_runs(seed: u64) -> Shape {
    let mut random = Random(seed);
    shape(167_000_000, || {
        let record_bytes: usize = 100 << random.below(14);
        let records = (1 + random.below(2_000)).min(900_000 / record_bytes);
        vec![(records, records * record_bytes + OVERHEAD_BYTES); 1 + random.below(20)]
    })
}

/// Equal records in batches of 1 kB to 1 MB.
fn mixed_batches() -> Shape {
    let mut random = Random(3);
    shape(200_000_000, || {
        let records: usize = 1 << random.below(11);
        vec![(records, records * 1_000)]
    })
}

/// A producer with a batch size of 256 kB fills half of its batches.
fn partly_filled_batches() -> Shape {
    let mut random = Random(4);
    shape(600_000_000, || {
        let records = (1 + random.below(512)).min(256);
        vec![(records, records * 1_000 + OVERHEAD_BYTES)]
    })
}

/// One large record follows each run of small batches.
fn rare_large_records(bytes: usize, run: usize, large_bytes: usize) -> Shape {
    shape(bytes, || {
        Vec::from_iter(repeat_n((16, 16_000), run).chain([(1, large_bytes)]))
    })
}

/// A log of one of the kinds that producers write, with batches of 16 kB to 1 MB.
fn random_log(bytes: usize, random: &mut Random) -> (String, Log) {
    let kilobytes = (16 << random.below(6)) * (100 + random.below(96)) / 100;
    let batch = |kilobytes: usize| vec![(kilobytes, kilobytes * 1_000)];
    let (kind, shape) = match random.below(5) {
        0 => ("equal", shape(bytes, || batch(kilobytes))),
        1 => (
            "varied",
            shape(bytes, || batch(16 + random.below(kilobytes))),
        ),
        2 => ("mixed", shape(bytes, || batch(16 << random.below(7)))),
        3 => ("documents", documents_of(bytes, random)),
        _ => {
            let run = 10 + random.below(150);
            ("rare", rare_large_records(bytes, run, kilobytes * 1_000))
        }
    };
    (format!("{kind} {kilobytes} kB"), Log::new(&shape))
}

/// A plan reads only the headers of batches, so all other bytes are zero.
struct Log {
    bytes: Bytes,
    /// The position and the header of each batch.
    batches: Vec<(usize, BatchHeader)>,
}

impl Log {
    fn new(shape: &[(usize, usize)]) -> Log {
        let mut bytes = vec![0; shape.iter().map(|it| it.1).sum()];
        let mut batches = Vec::new();
        let mut position = 0;
        let mut offset = 0;
        for &(records, size) in shape {
            let mut builder = BatchBuilder::new()
                .base_offset(offset)
                .last_offset_delta(records as i32 - 1)
                .leader_epoch(0);
            builder.add_at(0, 0, None, None, &[]);
            let empty: Bytes = builder.build().unwrap().into();
            let batch = &mut bytes[position..position + size];
            batch[..empty.len()].copy_from_slice(&empty);
            let length = (size - LENGTH_PREFIX_BYTES) as i32;
            batch[8..LENGTH_PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
            batches.push((position, BatchHeader::parse(batch).unwrap()));
            position += size;
            offset += records as i64;
        }
        let bytes = bytes.into();
        Log { bytes, batches }
    }

    /// The end offset and the size of the log when so many of its bytes have been produced.
    fn end(&self, produced: usize) -> (i64, usize) {
        let is_whole = |it: &(usize, BatchHeader)| it.0 + it.1.size() <= produced;
        let (position, last) = self.batches[self.batches.partition_point(is_whole).max(1) - 1];
        (last.next_offset(), position + last.size())
    }

    /// As Kafka reads: at least one batch, and a partial one at the end.
    fn read(&self, wanted: &Wanted, size: usize) -> Bytes {
        let is_before = |it: &(usize, BatchHeader)| it.1.next_offset() <= wanted.offsets.start;
        let Some(&(position, first)) = self.batches.get(self.batches.partition_point(is_before))
        else {
            return Bytes::new();
        };
        let end = position + (wanted.bytes + wanted.slack_bytes).max(first.size());
        self.bytes.slice(position..end.min(size))
    }
}

/// In percent of the log's size, and of the rate of one connection that never waits.
struct Outcome {
    sent: usize,
    rate: usize,
    /// The highest share of the log that the plan would have abandoned, after the pool's samples.
    abandoned: Option<usize>,
}

/// Copies all but the first batch.
fn copy(log: &Log) -> Outcome {
    let (_, first) = log.batches[0];
    let (_, last) = log.batches[log.batches.len() - 1];
    let mut plan = Plan::new(first.next_offset()..last.next_offset(), LeaderEpoch(0));
    let mut in_flight: Vec<(usize, Wanted, Bytes)> = Vec::new();
    let mut now = 0;
    let mut sent = 0;
    let mut copied = first.size();
    let mut abandoned = None;
    while !plan.remaining.is_empty() {
        while in_flight.len() < CONNECTIONS
            && let Some(wanted) = plan.wanted(SIZE, Density::GUESS)
        {
            plan.requested(&wanted);
            let records = log.read(&wanted, log.bytes.len());
            sent += records.len();
            in_flight.push((now + WINDOW_BYTES + records.len(), wanted, records));
        }
        assert!(sent < 10 * log.bytes.len(), "no progress");
        let earliest = (0..in_flight.len()).min_by_key(|&index| in_flight[index].0);
        let (arrival, wanted, records) = in_flight.remove(earliest.unwrap());
        now = arrival;
        assert!(plan.received(&wanted, &records, ()));
        while let Some(next) = plan.pop().unwrap() {
            assert_eq!(next.records.as_ptr(), log.bytes[copied..].as_ptr());
            copied += next.records.len();
        }
        if now >= SAMPLED_AFTER && plan.is_cheap_to_abandon() {
            abandoned = abandoned.max(Some(plan.pending_bytes() * 100 / log.bytes.len()));
        }
    }
    assert_eq!(copied, log.bytes.len());
    Outcome {
        sent: sent * 100 / copied,
        rate: copied * 100 / now,
        abandoned,
    }
}

/// A producer, and the link that a mirror follows it over.
#[derive(Debug)]
struct Load {
    /// The bytes that exist at first.
    backlog: usize,
    /// The producer's rate, in percent of that of a connection that never waits.
    rate: usize,
    /// What a connection carries in a round trip, which stands for the distance.
    window: usize,
}

impl Load {
    /// As a pool and its reader choose.
    fn size(&self, remaining_bytes: usize) -> RangeSize {
        let full_bytes = (7 * self.window).min(2 << 20);
        let is_live = self.backlog == 0;
        RangeSize {
            bytes: (remaining_bytes / 16).clamp(256 << 10, full_bytes),
            full_bytes,
            is_live,
            bytes_max: if is_live {
                LIVE_ENLARGED_FACTOR * full_bytes
            } else {
                16 << 20
            },
        }
    }
}

#[derive(Debug)]
struct Followed {
    /// In percent of the log's size.
    sent: usize,
    /// The most requests at a time.
    connections: usize,
    /// The longest lag of a live partition, in round trips.
    lag: usize,
}

/// Copies all but the first batch, with a new plan whenever one has caught up.
fn follow(log: &Log, load: &Load) -> Followed {
    let (_, first) = log.batches[0];
    let mut plan = Plan::new(first.next_offset()..first.next_offset(), LeaderEpoch(0));
    let mut in_flight: Vec<(usize, Wanted, Bytes, i64)> = Vec::new();
    let (mut now, mut sent, mut connections, mut lag) = (0, 0, 0, 0);
    let mut copied = first.size();
    while copied < log.bytes.len() {
        let (end, size) = log.end(load.backlog + now * load.rate / 100);
        if plan.is_complete() {
            in_flight.clear();
            plan = Plan::new(plan.remaining.start..end, LeaderEpoch(0));
            plan.follows = true;
        }
        let range_size = load.size(plan.remaining_bytes(Density::GUESS));
        while in_flight.len() < CONNECTIONS
            && let Some(wanted) = plan.wanted(range_size, Density::GUESS)
        {
            plan.requested(&wanted);
            let records = log.read(&wanted, size);
            sent += records.len();
            in_flight.push((now + load.window + records.len(), wanted, records, end));
        }
        // As a reader does, this requests ranges both before and after it delivers a response.
        if let Some(next) = plan.pop().unwrap() {
            assert_eq!(next.records.as_ptr(), log.bytes[copied..].as_ptr());
            lag = lag.max(now.saturating_sub(copied * 100 / load.rate.max(1)));
            copied += next.records.len();
            continue;
        }
        if in_flight.is_empty() && plan.wanted(range_size, Density::GUESS).is_some() {
            continue;
        }
        connections = connections.max(in_flight.len());
        let Some(earliest) = (0..in_flight.len()).min_by_key(|&index| in_flight[index].0) else {
            assert!(plan.is_complete(), "no progress");
            now += load.window;
            continue;
        };
        let (arrival, wanted, records, end) = in_flight.remove(earliest);
        now = arrival;
        plan.remaining.end = plan.remaining.end.max(end);
        plan.received(&wanted, &records, ());
    }
    Followed {
        sent: sent * 100 / copied,
        connections,
        lag: lag / load.window,
    }
}

/// Takes the sent percentages of a hundred logs.
fn assert_few_cost_more_than_a_fifth(mut sent: Vec<usize>) {
    sent.sort_unstable();
    assert!(
        sent[50] <= 107 && sent[89] <= 120 && sent[99] <= 145,
        "{sent:?}"
    );
}

fn random_window(random: &mut Random) -> usize {
    WINDOW_BYTES + random.below(2 * WINDOW_BYTES)
}

#[test]
fn a_partition_that_one_request_keeps_up_with_gets_no_second_one() {
    let mut random = Random(5);
    for _ in 0..40 {
        let load = Load {
            backlog: 0,
            rate: 5 + random.below(40),
            window: random_window(&mut random),
        };
        let log = Log::new(&documents_of(20_000_000, &mut random));
        let followed = follow(&log, &load);
        let is_cheap = followed.connections == 1 && followed.sent <= 105;
        assert!(is_cheap, "{load:?}: {followed:?}");
    }
}

#[test]
fn live_records_of_any_shape_and_rate_are_sent_little_more_than_once() {
    let mut sent = Vec::new();
    let mut random = Random(6);
    for _ in 0..100 {
        let load = Load {
            backlog: 0,
            rate: 10 + random.below(400),
            window: random_window(&mut random),
        };
        let (name, log) = random_log(60_000_000, &mut random);
        let followed = follow(&log, &load);
        assert!(followed.lag <= 100, "{name}, {load:?}: {followed:?}");
        sent.push(followed.sent);
    }
    assert_few_cost_more_than_a_fifth(sent);
}

#[test]
fn a_short_backlog_of_any_shape_is_sent_little_more_than_once() {
    let mut random = Random(7);
    let sent = |log: &Log, window| {
        let load = Load {
            backlog: log.bytes.len(),
            rate: 0,
            window,
        };
        follow(log, &load).sent
    };
    let rare = Log::new(&rare_large_records(24_000_000, 80, 700_000));
    for window in [WINDOW_BYTES, 2 * WINDOW_BYTES, 3 * WINDOW_BYTES] {
        let sent = sent(&rare, window);
        assert!(sent <= 117, "{window}: {sent}%");
    }
    let all = (0..100).map(|_| {
        let (_, log) = random_log(10_000_000 + random.below(50_000_000), &mut random);
        sent(&log, random_window(&mut random))
    });
    assert_few_cost_more_than_a_fifth(all.collect());
}

#[test]
fn a_backlog_of_any_shape_is_sent_little_more_than_once() {
    let cases = [
        ("even", vec![(16, 16_000); 12_000], 1_900),
        ("large batches", vec![(100, 1_000_000); 200], 1_900),
        ("partly filled", partly_filled_batches(), 2_200),
        ("documents", documents(), 800),
        ("alternating", alternating(), 900),
        ("random runs", random_runs(2), 600),
        ("other random runs", random_runs(5), 600),
        ("mixed batches", mixed_batches(), 400),
    ];
    for (name, shape, rate_min) in cases {
        let Outcome { sent, rate, .. } = copy(&Log::new(&shape));
        let case = format!("{name}: sent {sent}%, rate {rate}%");
        println!("{case}");
        assert!(sent < 120 && rate >= rate_min, "{case}");
    }
}

#[test]
fn only_a_backlog_that_is_much_larger_than_its_pending_ranges_is_abandoned() {
    let large = Log::new(&documents().repeat(8));
    assert!(copy(&large).abandoned.is_some_and(|it| it <= 15));
    for shape in [documents(), alternating(), random_runs(2), random_runs(5)] {
        let abandoned = copy(&Log::new(&shape)).abandoned;
        assert!(abandoned <= Some(15), "{abandoned:?}");
    }
}

#[test]
fn nine_tenths_of_a_full_link_are_stored_with_batches_of_mixed_sizes() {
    let sent = copy(&Log::new(&mixed_batches())).sent;
    assert!(sent < 111, "sent {sent}%");
}
