//! Runs the tracker beside a model of a source, and fails over after every step.

mod jobs;
mod scripted;
mod source;
mod two_phase;

use std::ops::Range;

use tarn_wire::Uuid;
use tarn_wire::messages::read_mirror_bounds_response::{ScannedLog, ScannedTransaction};

use self::source::{Entry, OFFSETS, Random, Source, State, TOPICS};
use super::point::Unproven;
use super::*;

struct World {
    random: Random,
    source: Source,
    is_loaded: bool,
    tracker: Tracker,
    /// How much of each log is copied, and how much of the internal ones is read.
    copied: [usize; OFFSETS],
    read: (usize, usize),
    paused: Option<usize>,
    /// The offsets of each log that the source removed before they were copied, and its log start.
    gaps: [Vec<Range<usize>>; OFFSETS],
    starts: [i64; OFFSETS],
    purges: BTreeSet<(usize, usize)>,
}

fn index_of(topic: &str) -> usize {
    TOPICS.iter().position(|it| *it == topic).unwrap_or(OFFSETS)
}

impl World {
    /// The mirror starts in the middle of the stream.
    fn new(seed: u64) -> World {
        let mut world = World {
            random: Random(seed),
            source: Source::default(),
            is_loaded: true,
            tracker: Tracker::default(),
            copied: [0; OFFSETS],
            read: (0, 0),
            paused: None,
            gaps: Default::default(),
            starts: [0; OFFSETS],
            purges: BTreeSet::new(),
        };
        (0..10).for_each(|_| world.run_source());
        world.set_topics(&[]);
        world.read_offsets();
        world.read_state();
        world.tracker.start();
        world
    }

    fn set_topics(&mut self, stopped: &[usize]) {
        let topics = TOPICS.iter().enumerate().map(|(at, name)| MirroredTopic {
            name,
            id: [at as u8; 16],
            partitions: 1,
            is_stopped: stopped.contains(&at),
        });
        self.tracker.set_topics(&Vec::from_iter(topics));
    }

    fn run_source(&mut self) {
        for _ in 0..self.random.below(12) {
            self.source.step(&mut self.random, self.is_loaded);
        }
    }

    fn log_id(&mut self, log: usize) -> LogId {
        self.tracker
            .log_id(TOPICS.get(log).unwrap_or(&CONSUMER_OFFSETS), 0)
    }

    fn read_state(&mut self) {
        for index in self.read.0..self.source.state.len() {
            let (at, state) = self.source.state[index];
            let it = self.source.transactions[at].clone();
            let prepared = Prepared {
                producer: it.producer,
                has_own_epoch: it.has_own_epoch,
                partitions: it.listed.iter().map(|log| self.log_id(*log)).collect(),
                time_ms: at as i64,
            };
            let change = match (state, it.commits) {
                (State::FailedCommit, _) | (State::Prepare, true) => {
                    StateChange::PrepareCommit(prepared)
                }
                (State::Complete, true) => StateChange::CompleteCommit,
                (_, false) => StateChange::Other,
            };
            self.tracker
                .state_changed(&it.worker.to_string(), change, 0);
        }
        self.read.0 = self.source.state.len();
    }

    fn read_offsets(&mut self) {
        for position in self.read.1..self.source.logs[OFFSETS].len() {
            let entry = self.source.logs[OFFSETS][position];
            let (Entry::Record(at) | Entry::Marker(at)) = entry else {
                unreachable!()
            };
            let (it, position) = (self.source.transactions[at].clone(), position as i64);
            if entry == Entry::Marker(at) {
                let (producer, committed) = (it.producer, it.commits);
                let marker = Marker {
                    producer,
                    offset: position,
                    committed,
                    time_ms: 0,
                };
                self.tracker.offsets_ended(0, marker);
            } else {
                let (offset, metadata) = (it.input.1, at.to_string());
                let committed = Committed {
                    offset,
                    leader_epoch: 0,
                    metadata,
                    position,
                    is_replaced: false,
                };
                let input = self.log_id(it.input.0);
                self.tracker
                    .offset_added((0, it.producer.id), ("g", input), committed);
            }
        }
        self.read.1 = self.source.logs[OFFSETS].len();
        self.tracker.offsets_read(0, self.read.1 as i64);
    }

    /// The source compacts the rest of a log, or deletes what is consumed. The copy skips that.
    fn remove_uncopied(&mut self, log: usize, is_purge: bool) {
        let source = &self.source;
        let mut consumed = source.logs[OFFSETS].iter().filter_map(|it| match it {
            Entry::Marker(at) => Some(&source.transactions[*at]),
            _ => None,
        });
        let end = match is_purge {
            true => {
                (consumed.rfind(|it| it.commits && it.input.0 == log)).map_or(0, |it| it.input.1)
            }
            false => source.last_stable_offset(log),
        };
        if end as usize > self.copied[log] {
            self.gaps[log].push(self.copied[log]..end as usize);
            self.copied[log] = end as usize;
            if is_purge {
                self.starts[log] = end;
                self.purges.insert((log, end as usize));
            }
        }
    }

    fn scan(&self, log: usize, from: i64) -> ScannedLog {
        let (mut transactions, end) = (Vec::new(), self.copied[log] as i64);
        let gap = self.gaps[log].last().filter(|it| it.end as i64 > from);
        for offset in gap.map_or(from, |it| it.end as i64)..end {
            let entry = self.source.logs[log][offset as usize];
            let (Entry::Record(at) | Entry::Marker(at)) = entry else {
                continue;
            };
            let it = &self.source.transactions[at];
            let [record, marker] = if entry == Entry::Marker(at) {
                [-1, offset]
            } else {
                [offset, -1]
            };
            transactions.push(ScannedTransaction {
                producer_id: it.producer.id,
                producer_epoch: it.producer.epoch,
                first_offset: record,
                last_offset: record,
                marker_offset: marker,
                committed: it.commits,
                ..Default::default()
            });
        }
        ScannedLog {
            topic_id: Uuid([log as u8; 16]),
            has_gap: gap.is_some(),
            source_log_start_offset: self.starts[log],
            next_offset: from.max(end),
            end_offset: end,
            transactions,
            ..Default::default()
        }
    }

    /// One step of the coordinator. The source runs between any two of its requests.
    fn step(&mut self) {
        self.run_source();
        self.read_state();
        self.run_source();
        self.read_offsets();
        let starts = [0, 1, 2, 3, 4].map(|log| self.source.last_stable_offset(log));
        self.tracker
            .start_at(|topic, _| Some(starts[index_of(topic)]));
        let mut ends = [None; OFFSETS + 1];
        for (log, end) in ends.iter_mut().enumerate() {
            if self.random.below(3) == 0 {
                self.run_source();
            }
            let has_leader = !self.is_loaded || self.random.below(10) > 0;
            *end = has_leader.then_some(self.source.logs[log].len() as i64);
        }
        self.tracker.observe(|topic, _| ends[index_of(topic)]);
        self.run_source();
        self.read_state();
        self.tracker.state_caught_up();
        self.run_source();
        for log in (0..OFFSETS).filter(|it| Some(*it) != self.paused) {
            let lag = if self.is_loaded {
                self.random.below(6)
            } else {
                0
            };
            let end = self.source.logs[log].len().saturating_sub(lag);
            self.copied[log] = self.copied[log].max(end);
        }
        let scans = self
            .tracker
            .scans()
            .map(|it| self.scan(it.0[0].into(), it.2));
        self.tracker.scanned(&Vec::from_iter(scans));
        assert_eq!(self.tracker.advance(0), None);
    }

    /// For each data log, its end and the transactions that a reader sees there after a failover.
    fn fail_over(&self, is_consistent: bool) -> Vec<(usize, BTreeSet<usize>)> {
        let transactions = &self.source.transactions;
        let points = self.tracker.point(&|_| true);
        let result = |log: usize| {
            let mut entries = &self.source.logs[log][..self.copied[log]];
            let point = points
                .iter()
                .find(|it| it.topic == TOPICS[log] && is_consistent);
            if let Some(from) = point.map(|it| it.offset as usize) {
                let is_commit =
                    |it: &Entry| matches!(it, Entry::Marker(at) if transactions[*at].commits);
                let first = entries[from..].iter().position(is_commit);
                let end = first.map_or(entries.len(), |at| from + at);
                let gap = self.gaps[log].iter().find(|it| it.end > from);
                assert!(gap.is_none_or(|it| from <= it.start), "a point in a gap");
                entries = &entries[..gap.map_or(end, |it| end.min(it.start))];
            }
            let is_visible = |at: &usize| match entries.contains(&Entry::Marker(*at)) {
                true => transactions[*at].commits,
                false => {
                    point.is_some_and(|it| it.commits.contains(&transactions[*at].producer.id))
                }
            };
            let records = entries.iter().filter_map(|it| match it {
                Entry::Record(at) => Some(*at),
                _ => None,
            });
            (entries.len(), records.filter(is_visible).collect())
        };
        (0..OFFSETS).map(result).collect()
    }

    /// The transactions that are visible, or one that is torn.
    fn visible(&self, logs: &[(usize, BTreeSet<usize>)]) -> Result<BTreeSet<usize>, usize> {
        let visible = BTreeSet::from_iter(logs.iter().flat_map(|it| it.1.iter().copied()));
        for &at in &visible {
            let is_whole = logs
                .iter()
                .zip(&self.source.logs)
                .all(|((end, seen), entries)| {
                    let has = |part: &[Entry]| part.contains(&Entry::Record(at));
                    !has(&entries[*end..]) && has(entries) == seen.contains(&at)
                });
            if !is_whole || !self.source.transactions[at].commits {
                return Err(at);
            }
        }
        Ok(visible)
    }

    fn assert_consistent(&mut self) -> usize {
        let logs = self.fail_over(true);
        let visible = self.visible(&logs).expect("a torn transaction");
        for (log, (end, _)) in logs.iter().enumerate() {
            let passed = self.gaps[log].iter().filter(|it| it.start < *end);
            for entry in passed.flat_map(|it| &self.source.logs[log][it.clone()]) {
                let Entry::Record(at) = entry else { continue };
                let is_lost = self.source.transactions[*at].commits && !visible.contains(at);
                assert!(
                    !is_lost,
                    "a record of a lost transaction has replaced others"
                );
            }
        }
        for (input, (end, _)) in logs.iter().enumerate().take(3) {
            let id = self.log_id(input);
            let transactions = &self.source.transactions;
            let readers = (0..transactions.len())
                .filter(|at| transactions[*at].commits && transactions[*at].input.0 == input);
            let readers = Vec::from_iter(readers);
            let count = readers.iter().take_while(|at| visible.contains(at)).count();
            assert!(
                readers[count..].iter().all(|at| !visible.contains(at)),
                "a skipped commit"
            );
            let kept = self.tracker.kept_offset("g", id).map(|it| &it.committed);
            let last = readers[..count].last().map(usize::to_string);
            assert_eq!(
                kept.map(|it| it.metadata.clone()),
                last,
                "the offset of log {input}"
            );
            let read = kept.map_or(0, |it| it.offset as usize);
            let deleted = self.gaps[input]
                .iter()
                .filter(|it| self.purges.contains(&(input, it.end)));
            for gap in deleted {
                assert!(
                    *end <= gap.start || read >= gap.end,
                    "deleted input is read again"
                );
            }
            assert!(read <= *end, "an offset beyond the log");
            for entry in &self.source.logs[input][..read] {
                let Entry::Record(at) = entry else { continue };
                let is_lost = transactions[*at].commits && !visible.contains(at);
                assert!(!is_lost, "output of lost input");
            }
        }
        visible.len()
    }

    fn drain(&mut self) {
        self.is_loaded = false;
        while !self.source.is_idle() {
            self.run_source();
        }
        (0..4).for_each(|_| self.step());
    }
}

#[test]
fn every_point_is_consistent_and_the_last_one_keeps_everything() {
    let seeds = std::env::var("TARN_TRACKER_SEEDS").map_or(150, |it| it.parse().unwrap());
    let (mut points, mut torn_plainly, mut truncating, mut before_gaps) = (0, 0, 0, 0);
    for seed in 0..seeds {
        println!("seed {seed}");
        let (mut world, mut kept) = (World::new(seed), None);
        world.source.fails_commits = seed % 3 == 0;
        for step in 0..30 {
            if world.random.below(8) == 0 {
                world.paused = Some(world.random.below(3 * OFFSETS));
            }
            if step % 7 == 3 {
                let stored = postcard::to_vec(&world.tracker).unwrap();
                world.tracker = postcard::from_bytes(&stored).unwrap();
            }
            let log = 1 + world.random.below(OFFSETS - 1);
            let id = world.log_id(log);
            if seed % 2 == 1
                && step % 4 == 0
                && kept.is_some()
                && world.tracker.logs[&id].has_transactions
            {
                world.remove_uncopied(log, log < 3);
            }
            world.step();
            before_gaps += usize::from(
                world
                    .tracker
                    .logs
                    .values()
                    .any(|it| it.before_gap.is_some()),
            );
            if world.tracker.check(&|_| true).is_err() {
                assert_eq!(kept, None, "an established point was lost");
                continue;
            }
            let now = world.assert_consistent();
            assert!(kept.replace(now) <= Some(now), "the point moved backward");
            points += 1;
            torn_plainly += usize::from(world.visible(&world.fail_over(false)).is_err());
            let point = world.tracker.point(&|_| true);
            truncating += usize::from(point.iter().any(|it| !it.commits.is_empty()));
        }
        world.paused = None;
        world.drain();
        assert_eq!(world.tracker.check(&|_| true), Ok(()));
        let commits = world
            .source
            .transactions
            .iter()
            .filter(|it| it.commits)
            .count();
        assert_eq!(world.assert_consistent(), commits);
        assert_eq!(world.tracker.window_len(), 0);
    }
    println!("{points} points, {torn_plainly} plain failovers torn, {truncating} with new commits");
    assert!(points > 15 * seeds as usize && torn_plainly > points / 10 && truncating > 0);
    assert!(before_gaps > points / 10, "{before_gaps}");
}

/// An established tracker after a topic was paused under load.
fn with_paused_output() -> World {
    let mut world = World::new(1);
    world.drain();
    (world.is_loaded, world.paused) = (true, Some(4));
    (0..20).for_each(|_| world.step());
    world.drain();
    world
}

#[test]
fn a_paused_topic_is_named_as_the_cause_and_in_torn_transactions() {
    let world = with_paused_output();
    let tracker = &world.tracker;
    assert_eq!(tracker.topic_of(tracker.blocked_groups()["g"].0), "out-b");
    let (torn, unmatched) = tracker.torn(&|_| true);
    let logs = world.fail_over(false);
    let is_torn = |at: &&usize| {
        world.source.transactions[**at].listed.contains(&4) && !logs[4].1.contains(at)
    };
    assert_eq!(
        (torn.len(), unmatched),
        (logs[3].1.iter().filter(is_torn).count(), 0)
    );
    assert_eq!(tracker.name_of(torn[0].missing_in[0]), "out-b-0");
    let hold = tracker.holds().into_iter().find(|it| it.topic_id[0] == 3);
    assert!(hold.unwrap().compact_below < world.copied[3] as i64);
}

#[test]
fn there_is_no_point_without_proof() {
    let check = |world: &World| world.tracker.check(&|_| true).unwrap_err();
    let mut world = with_paused_output();
    let tied = world.tracker.check(&|it| it != "out-b");
    assert!(matches!(tied, Err(Unproven::Tied(_, other)) if other == "out-b"));
    world.set_topics(&[3]);
    assert!(matches!(check(&world), Unproven::TiedToStopped(_, other) if other == "out-a"));

    let damaged = |log: usize, damage: fn(&mut ScannedLog)| {
        let mut world = with_paused_output();
        let mut scan = world.scan(log, world.copied[log] as i64);
        damage(&mut scan);
        world.tracker.scanned(&[scan]);
        check(&world)
    };
    let compacted = damaged(3, |it| it.compacted_to = it.end_offset);
    assert_eq!(compacted, Unproven::Compacted("out-a-0".into()));
    let deleted = damaged(1, |it| it.log_start_offset = it.end_offset);
    assert!(matches!(deleted, Unproven::Deleted(log, 2..) if log == "mid-a-0"));
    let skipped = Unproven::Skipped("mid-a-0".into());
    assert_eq!(damaged(1, |it| it.is_replaced = true), skipped);
    let restarted = damaged(1, |it| {
        (it.has_gap, it.log_start_offset) = (true, it.end_offset + 1)
    });
    assert_eq!(restarted, skipped);
}

#[test]
fn a_stuck_point_is_given_up_and_found_again() {
    let mut world = with_paused_output();
    let limit = Duration::from_secs(1);
    assert_eq!(world.tracker.expire(limit, 1_000), None);
    assert_eq!(world.tracker.expire(limit, 1_001), Some(Restart::TooOld));
    world.drain();
    let why = world.tracker.check(&|_| true).unwrap_err();
    assert_eq!(why, Unproven::Restarted("out-b-0".into(), Restart::TooOld));
    assert!(world.tracker.kept_offsets().all(|it| !it.2.is_proven));
    world.paused = None;
    world.drain();
    assert_eq!(world.tracker.check(&|_| true), Ok(()));
    assert!(world.tracker.kept_offsets().all(|it| it.2.is_proven));
    world.assert_consistent();
}

#[test]
fn a_marker_without_a_transaction_ends_the_point() {
    let mut world = World::new(2);
    world.drain();
    let at = world
        .source
        .transactions
        .iter()
        .position(|it| it.commits)
        .unwrap();
    world.source.logs[3].extend([Entry::Record(at), Entry::Marker(at)]);
    let end = world.source.logs[3].len();
    world
        .tracker
        .observe(|topic, _| (topic == "out-a").then_some(end as i64));
    world.tracker.state_caught_up();
    world.copied[3] = end;
    world.tracker.scanned(&[world.scan(3, end as i64 - 2)]);
    assert_eq!(world.tracker.advance(0), Some(Restart::Contradiction));
    assert!(world.tracker.check(&|_| true).is_err());
}

#[test]
fn a_plain_commit_leaves_the_offsets_of_earlier_transactions_as_lower_bounds() {
    let mut world = with_paused_output();
    let input = world.log_id(1);
    let kept = |world: &World| {
        world
            .tracker
            .kept_offset("g", input)
            .unwrap()
            .committed
            .clone()
    };
    let before = kept(&world).offset;
    world
        .tracker
        .offset_replaced(("g", Some(input)), Some(1_000));
    world.paused = None;
    world.drain();
    world.assert_consistent();
    assert!(kept(&world).is_replaced && kept(&world).offset > before);
    world.tracker.offset_replaced(("g", Some(input)), Some(1));
    assert_eq!(kept(&world).offset, 1);
}

#[test]
fn a_new_topic_casts_doubt_only_on_the_offsets_of_tied_ones() {
    let mut world = with_paused_output();
    let is_proven = |world: &World| world.tracker.kept_offsets().any(|it| it.2.is_proven);
    world.paused = None;
    world.drain();
    let [unrelated, tied] = ["other", "out-a"].map(|it| world.tracker.log_id(it, 0));
    world.tracker.rejoin(&[unrelated].into());
    assert!(is_proven(&world));
    world.tracker.rejoin(&[tied].into());
    assert!(!is_proven(&world));
}

#[test]
fn a_transaction_that_is_torn_before_there_is_a_point_is_reported_as_a_deadlock() {
    let mut deadlocks = 0;
    for seed in 0..20 {
        let mut world = World::new(seed);
        world.paused = Some(4);
        (0..20).for_each(|_| world.step());
        world.drain();
        assert!(!world.tracker.awaits_failed_over_topic(), "it may resume");
        world.set_topics(&[4]);
        let mut scan = world.scan(4, world.copied[4] as i64);
        scan.is_final = true;
        world.tracker.scanned(&[scan]);
        world.tracker.advance(0);
        let has_no_point = !world.tracker.logs[&LogId::offsets(0)].has_point();
        assert_eq!(world.tracker.awaits_failed_over_topic(), has_no_point);
        deadlocks += usize::from(has_no_point);
    }
    assert!(deadlocks > 0);
}

#[test]
fn a_final_scan_from_a_leader_with_older_metadata_does_not_end_the_scans_of_a_mirrored_topic() {
    let mut world = with_paused_output();
    world.paused = None;
    world.drain();
    let mut scan = world.scan(3, world.copied[3] as i64);
    scan.is_final = true;
    world.tracker.scanned(&[scan]);
    assert!(world.tracker.scans().any(|(id, ..)| id == [3; 16]));
}

#[test]
fn a_full_window_gives_up_the_point_before_a_gap_and_reports_that_it_is_stuck() {
    let mut world = with_paused_output();
    world.paused = None;
    world.drain();
    let log = world.log_id(3);
    let mut scan = world.scan(3, world.copied[3] as i64);
    scan.has_gap = true;
    world.tracker.scanned(&[scan]);
    for id in 0..60_000 {
        if id == 10 {
            world.tracker.advance(0);
            assert_eq!(world.tracker.expire(Duration::MAX, 0), None);
            assert!(world.tracker.check(&|_| true).is_ok() && !world.tracker.is_stuck());
        }
        let prepared = Prepared {
            producer: Producer { id, epoch: 0 },
            has_own_epoch: true,
            partitions: vec![log],
            time_ms: id,
        };
        world
            .tracker
            .state_changed(&format!("t{id}"), StateChange::PrepareCommit(prepared), 0);
    }
    world.tracker.advance(0);
    assert_eq!(world.tracker.expire(Duration::MAX, 0), None);
    let why = world.tracker.check(&|_| true).unwrap_err();
    assert_eq!(why, Unproven::Skipped("out-a-0".into()));
    assert!(world.tracker.is_stuck());
}

#[test]
fn the_state_grows_with_the_transactions_in_flight_and_not_with_their_total() {
    let mut world = World::new(2);
    world.drain();
    let (log, start) = (world.log_id(3), world.copied[3] as i64);
    let (tracker, mut sizes) = (&mut world.tracker, Vec::new());
    let producer = |number: i64| Producer {
        id: 100 + number / 1_000,
        epoch: (number % 1_000) as i16,
    };
    for step in 0..2_000 {
        for number in step * 100..(step + 1) * 100 {
            let prepared = Prepared {
                producer: producer(number),
                has_own_epoch: true,
                partitions: vec![log],
                time_ms: 0,
            };
            let id = format!("id-{number}");
            tracker.state_changed(&id, StateChange::PrepareCommit(prepared), 0);
            tracker.state_changed(&id, StateChange::CompleteCommit, 0);
        }
        // The copy is one step behind.
        let copied = (step - 1).max(0) * 100..step * 100;
        let transactions = copied.map(|number| ScannedTransaction {
            producer_id: producer(number).id,
            producer_epoch: producer(number).epoch,
            first_offset: start + 2 * number,
            last_offset: start + 2 * number,
            marker_offset: start + 2 * number + 1,
            committed: true,
            ..Default::default()
        });
        tracker.scanned(&[ScannedLog {
            topic_id: Uuid([3; 16]),
            next_offset: start + 200 * step,
            end_offset: start + 200 * step,
            transactions: transactions.collect(),
            ..Default::default()
        }]);
        assert_eq!((tracker.advance(0), tracker.window_len()), (None, 200));
        if step == 200 || step == 1_999 {
            sizes.push(postcard::to_vec(&tracker).unwrap().len());
        }
    }
    // The numbers in it get longer.
    assert!(sizes[1] < sizes[0] * 11 / 10, "{sizes:?}");
}

/// A change of the serialized types needs a new version of the checkpoint.
#[test]
fn the_stored_form_is_unchanged() {
    let stored = postcard::to_vec(&with_paused_output().tracker).unwrap();
    assert_eq!(
        (stored.len(), tarn_records::crc32c(&stored)),
        (2_105, 1_825_320_220)
    );
}
