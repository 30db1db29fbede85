//! Examples of acquisition, and a seeded model of members, a log and a share coordinator.

use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use AcknowledgeType::{Accept, Reject, Release, Renew};

const LIMIT: i16 = 5;
const RECORD_LOCKS: usize = 30;

fn rules(lock_until: Instant) -> Rules {
    Rules {
        delivery_limit: LIMIT,
        record_locks: RECORD_LOCKS,
        may_renew: true,
        lock_until,
    }
}

fn batch(offsets: Range<i64>, kind: BatchKind) -> Batch {
    let bytes = offsets.start as u64..offsets.end as u64;
    Batch {
        offsets,
        bytes,
        kind,
    }
}

fn member(index: usize) -> Str {
    Str::from(index.to_string().as_str())
}

/// One ShareFetch. Returns first offset, last offset and delivery count of each range.
fn fetch(
    state: &mut ShareState,
    log: &[Batch],
    (who, records, is_strict): (usize, i64, bool),
    rules: &Rules,
) -> Vec<(i64, i64, i16)> {
    let Some(cursor) = state.next_available(state.start(), RECORD_LOCKS) else {
        return Vec::new();
    };
    let mut demand = Demand {
        member: member(who),
        records,
        is_strict,
        batch_size: 500,
    };
    let mut got = Acquisition {
        cursor,
        ..Acquisition::default()
    };
    for batches in log[log.partition_point(|it| it.offsets.end <= cursor)..].chunks(3) {
        if !got.is_closed {
            state.acquire(batches, &mut demand, rules, &mut got);
        }
    }
    assert!(!is_strict || demand.records >= 0);
    let ranges = got.ranges.iter();
    let ranges = ranges.map(|it| (it.first_offset, it.last_offset, it.delivery_count));
    let is_sent = |offset: i64| got.bytes.iter().any(|it| it.contains(&(offset as u64)));
    assert!(ranges.clone().all(|it| (it.0..=it.1).all(is_sent)));
    ranges.collect()
}

fn settle(state: &mut ShareState, (first, last): (i64, i64), kind: AcknowledgeType) -> StateWrite {
    let offsets = first..=last;
    let (all, rules) = ([Acknowledgement { offsets, kind }], rules(Instant::now()));
    let queued = state.acknowledge(&member(0), &all, &rules, &ShareStats::default());
    assert_eq!(queued, Ok(true));
    let write = state.begin_write();
    state.end_write(true);
    write
}

#[test]
fn gaps_take_no_record_locks_and_never_hold_the_start_offset() {
    let log = [
        batch(1_000..1_001, BatchKind::Records),
        batch(1_001..1_002, BatchKind::Control),
        batch(1_002..9_000, BatchKind::Hidden),
        batch(1 << 40..(1 << 40) + 1, BatchKind::Records),
    ];
    let mut state = ShareState::load(0, Vec::new());
    let got = fetch(&mut state, &log, (0, 9, true), &rules(Instant::now()));
    assert_eq!(got, [(1_000, 1_000, 1), (1 << 40, 1 << 40, 1)]);
    assert_eq!(state.start(), 1_000);
    let write = settle(&mut state, (1_000, 1_000), Accept);
    assert_eq!((write.start, write.batches), (1 << 40, Vec::new()));
}

#[test]
fn a_record_that_keeps_failing_ends_up_alone() {
    let (log, rules) = ([batch(0..8, BatchKind::Records)], rules(Instant::now()));
    let (mut state, mut deliveries) = (ShareState::load(0, Vec::new()), Vec::new());
    while state.start() == 0 {
        let got = fetch(&mut state, &log, (0, 8, false), &rules);
        settle(&mut state, (got[0].0, got[0].1), Release);
        deliveries.extend(got);
    }
    let expected = [(0, 7, 1), (0, 7, 2), (0, 7, 3), (0, 3, 4), (0, 0, 5)];
    assert_eq!((deliveries, state.start()), (expected.to_vec(), 1));
}

#[test]
fn a_huge_batch_is_acquired_in_parts() {
    let log = [batch(0..1 << 30, BatchKind::Records)];
    let mut state = ShareState::load(0, Vec::new());
    let got = fetch(&mut state, &log, (0, 10, false), &rules(Instant::now()));
    assert!(got.len() == 1 && got[0].1 < 20_000, "{got:?}");
}

struct Held {
    who: usize,
    until: Instant,
    deliveries: i16,
    /// Its acknowledgement, and whether that is in the running write.
    answer: Option<(AcknowledgeType, bool)>,
}

/// What must be true of one record.
#[derive(Default)]
struct Record {
    held: Option<Held>,
    /// A consumer was told that it is accepted or rejected.
    is_confirmed: bool,
    /// It may have been finished: by a write with an unknown outcome, or at the limit.
    may_be_done: bool,
    /// Deliveries whose release was confirmed.
    deliveries_min: i16,
    deliveries: i16,
}

struct World {
    random: fastrand::Rng,
    now: Instant,
    log: Vec<Batch>,
    records: BTreeMap<i64, Record>,
    state: ShareState,
    stats: ShareStats,
    writing: Option<StateWrite>,
    stored_start: i64,
    stored: BTreeMap<i64, (i16, RecordState)>,
}

impl World {
    fn below(&mut self, bound: u64) -> i64 {
        self.random.u64(..bound) as i64
    }

    fn rules(&self) -> Rules {
        rules(self.now + Duration::from_secs(30))
    }

    fn append(&mut self) {
        let gap = if self.below(8) == 0 {
            self.below(60)
        } else {
            0
        };
        let first = self.log.last().map_or(0, |it| it.offsets.end) + gap;
        let (len, kind) = match self.below(6) {
            0 => (1, BatchKind::Control),
            1 => (1 + self.below(5), BatchKind::Hidden),
            _ => (1 + self.below(9), BatchKind::Records),
        };
        if kind == BatchKind::Records {
            let records = (first..first + len).map(|offset| (offset, Record::default()));
            self.records.extend(records);
        }
        self.log.push(batch(first..first + len, kind));
    }

    fn fetch(&mut self, who: usize) {
        let (demand, rules) = ((who, 1 + self.below(12), self.below(2) == 0), self.rules());
        for (first, last, deliveries) in fetch(&mut self.state, &self.log, demand, &rules) {
            for offset in first..=last {
                let record = self.records.get_mut(&offset).expect("a record");
                assert!(record.held.is_none(), "{offset} has two owners");
                assert!(!record.is_confirmed, "{offset} came again");
                record.deliveries += 1;
                let possible = record.deliveries_min + 1..=record.deliveries.min(LIMIT);
                assert!(possible.contains(&deliveries), "{offset}: {deliveries}");
                record.may_be_done |= deliveries == LIMIT;
                record.held = Some(Held {
                    who,
                    until: rules.lock_until,
                    deliveries,
                    answer: None,
                });
            }
        }
        assert!(self.state.locked_records() < RECORD_LOCKS as i64 + 9);
    }

    /// Succeeds exactly if the member holds all of the offsets that are not finished.
    fn acknowledge(&mut self, who: usize, first: i64, last: i64, kind: AcknowledgeType) {
        let (offsets, rules) = (first..=last, self.rules());
        let relevant = first.max(self.state.start())..=last;
        let holds = |offset| {
            let held = self.records.get(&offset).and_then(|it| it.held.as_ref());
            held.is_some_and(|it| it.who == who && it.answer.is_none())
        };
        let is_valid = relevant.clone().all(holds);
        let all = [Acknowledgement { offsets, kind }];
        let result = (self.state).acknowledge(&member(who), &all, &rules, &self.stats);
        assert_eq!(result.is_ok(), is_valid, "{all:?}: {result:?}");
        for offset in relevant.filter(|_| is_valid) {
            let held = self
                .records
                .get_mut(&offset)
                .unwrap()
                .held
                .as_mut()
                .unwrap();
            match kind {
                Renew => held.until = rules.lock_until,
                _ => held.answer = Some((kind, false)),
            }
        }
    }

    fn drop_locks(&mut self, is_over: impl Fn(&Held) -> bool) {
        for record in self.records.values_mut() {
            record.held.take_if(|it| it.answer.is_none() && is_over(it));
        }
    }

    fn begin_write(&mut self) {
        self.writing = Some(self.state.begin_write());
        for record in self.records.values_mut() {
            if let Some((kind, is_written)) = record.held.as_mut().and_then(|it| it.answer.as_mut())
            {
                *is_written = true;
                record.may_be_done |= *kind != Release;
            }
        }
    }

    fn store(&mut self, write: &StateWrite) {
        self.stored_start = self.stored_start.max(write.start);
        for batch in &write.batches {
            for offset in batch.offsets.clone() {
                let new = (batch.deliveries, batch.state);
                let stored = self.stored.entry(offset).or_insert(new);
                *stored = new.max(*stored);
            }
        }
    }

    /// A write that is reported as failed may have been stored.
    fn end_write(&mut self, write: &StateWrite, is_durable: bool) {
        if is_durable || self.below(2) == 0 {
            self.store(write);
        }
        self.state.end_write(is_durable);
        for record in self.records.values_mut() {
            let Some(held) = &mut record.held else {
                continue;
            };
            match held.answer {
                Some((kind, true)) if is_durable => {
                    record.is_confirmed = kind != Release;
                    (record.deliveries_min, record.held) = (held.deliveries, None);
                }
                Some((_, true)) => held.answer = None,
                _ => {}
            }
        }
    }

    fn reload(&mut self) {
        if let Some(write) = self.writing.take().filter(|_| self.below(2) == 0) {
            self.store(&write);
        }
        let batches = self
            .stored
            .iter()
            .map(|(at, (deliveries, state))| StateBatch {
                offsets: *at..at + 1,
                state: *state,
                deliveries: *deliveries,
            });
        self.state = ShareState::load(self.stored_start, batches.collect());
        self.records.values_mut().for_each(|it| it.held = None);
    }

    fn step(&mut self) {
        let who = self.below(3) as usize;
        match self.below(40) {
            0..3 => self.append(),
            3..12 => self.fetch(who),
            12..28 => {
                let first = self.state.start() - 1 + self.below(25);
                let owner = self.records.get(&first).and_then(|it| it.held.as_ref());
                let who = owner.map_or(who, |it| it.who + usize::from(who == 0 && first % 4 == 0));
                let kind =
                    [Accept, Accept, Release, Release, Reject, Renew][self.below(6) as usize];
                let last = first + self.below(4);
                self.acknowledge(who, first, last, kind);
            }
            28..36 => match (self.writing.take(), self.below(5) > 0) {
                (Some(write), is_durable) => self.end_write(&write, is_durable),
                (None, _) => self.begin_write(),
            },
            36 | 37 => {
                let now = self.now + Duration::from_secs(self.below(20) as u64);
                self.now = now;
                self.state.expire(now, LIMIT, &self.stats);
                self.drop_locks(|held| held.until <= now);
            }
            38 => {
                self.state.release_member(&member(who), LIMIT, &self.stats);
                self.drop_locks(|held| held.who == who);
            }
            _ if who > 0 => self.reload(),
            _ => {
                let end = self.log.last().map_or(0, |it| it.offsets.end);
                // What retention removes stays removed across a reload.
                self.stored_start = self.stored_start.max(end.min(self.state.start() + 3));
                self.state.follow_log_start(self.stored_start);
                self.records = self.records.split_off(&self.stored_start.min(end));
            }
        }
        let finished = self.records.range(..self.state.start());
        for (offset, record) in finished {
            assert!(record.may_be_done, "{offset} was skipped");
        }
    }

    /// One member accepts all that it gets.
    fn drain(&mut self) {
        self.reload();
        for _ in 0..self.records.len() + 2 {
            self.fetch(0);
            let held = self.records.iter().filter(|it| it.1.held.is_some());
            for offset in held.map(|it| *it.0).collect::<Vec<_>>() {
                self.acknowledge(0, offset, offset, Accept);
            }
            self.begin_write();
            let write = self.writing.take().unwrap();
            self.end_write(&write, true);
        }
    }
}

#[test]
fn every_record_is_delivered_until_it_is_finished_and_to_one_member_at_a_time() {
    let (mut confirmed, mut exhausted) = (0, 0);
    for seed in 0..200 {
        let mut world = World {
            random: fastrand::Rng::with_seed(seed),
            now: Instant::now(),
            log: Vec::new(),
            records: BTreeMap::new(),
            state: ShareState::load(0, Vec::new()),
            stats: ShareStats::default(),
            writing: None,
            stored_start: 0,
            stored: BTreeMap::new(),
        };
        println!("seed {seed}");
        (0..500).for_each(|_| world.step());
        confirmed += world.records.values().filter(|it| it.is_confirmed).count();
        exhausted += world.stats.exhausted.get();
        world.append();
        world.drain();
        assert!(world.records.values().all(|it| it.may_be_done));
        assert_eq!(world.stored_start, world.log.last().unwrap().offsets.end);
    }
    assert!(
        confirmed > 200 && exhausted > 200,
        "{confirmed} {exhausted}"
    );
}
