//! Fails Flink jobs over after every step of the tracker, and restores each of their checkpoints.

use super::jobs::{self, OFFSETS, TOPICS};
use super::*;
use crate::consistent::tracker::handover::{Adoptions, Scope};
use crate::consistent::tracker::ids::{IdRecord, Status};

const SCOPE: Scope<'_> = Scope {
    is_selected: &|_| true,
    is_unmirrored: &|_| false,
    is_two_phase: &|_| true,
    has_all: true,
    keeps_prepared: true,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Restored {
    Exact,
    /// A commit is rejected.
    Fails,
    Duplicates,
    /// Of a subtask that has nothing to commit, so that no request of it can be rejected.
    LosesIdleOutput,
    LosesOutput,
}

struct Mirror {
    random: Random,
    source: jobs::Source,
    is_loaded: bool,
    patterns: Vec<String>,
    tracker: Tracker,
    read: [usize; 2],
    copied: [usize; 4],
    paused: Option<usize>,
}

/// The destination after a failover.
struct FailedOver {
    ends: Vec<usize>,
    /// The transactions and logs in which they are committed, and those in which they are open.
    committed: BTreeSet<(usize, usize)>,
    open: BTreeSet<(usize, usize)>,
    adoptions: Adoptions,
}

fn log_of(topic: &str) -> usize {
    TOPICS.iter().position(|it| *it == topic).unwrap()
}

fn subtask_of(transaction: &jobs::Transaction) -> &str {
    transaction.id.rsplit_once('-').unwrap().0
}

impl Mirror {
    fn new(seed: u64, patterns: &[&str]) -> Mirror {
        let mut mirror = Mirror {
            random: Random(seed),
            source: jobs::Source::new(seed.is_multiple_of(2)),
            is_loaded: true,
            patterns: patterns.iter().map(|it| it.to_string()).collect(),
            tracker: Tracker::default(),
            read: [0; 2],
            copied: [0; 4],
            paused: None,
        };
        (0..20).for_each(|_| mirror.run_source());
        let topics = TOPICS.iter().enumerate().map(|(at, name)| MirroredTopic {
            name,
            id: [at as u8; 16],
            partitions: 1,
            is_stopped: false,
        });
        mirror.tracker.set_topics(&Vec::from_iter(topics));
        mirror.read_state();
        mirror.tracker.start();
        mirror
    }

    fn run_source(&mut self) {
        for _ in 0..self.random.below(10) {
            self.source.step(&mut self.random, self.is_loaded);
        }
    }

    /// The source runs between the two partitions.
    fn read_state(&mut self) {
        let began = self.tracker.state_read_begins(self.source.now_ms);
        let first = self.random.below(2);
        for partition in [first, 1 - first] {
            self.run_source();
            let records = self.source.state[partition][self.read[partition]..].to_vec();
            self.read[partition] += records.len();
            records.into_iter().for_each(|it| self.take(it));
        }
        self.tracker.state_was_read(began);
        self.select();
    }

    fn select(&mut self) {
        let ids = (&self.patterns[..], |_: &str| true);
        (self.tracker).select_applications(ids, &BTreeSet::from([TOPICS[OFFSETS]]));
    }

    fn take(&mut self, (transaction, status, time_ms): (jobs::Transaction, Status, i64)) {
        let logs = transaction.logs.iter();
        let partitions = Vec::from_iter(logs.map(|log| self.tracker.log_id(TOPICS[*log], 0)));
        let has_own_epoch = self.source.bumps_epochs && status != Status::Ongoing;
        let change = match status {
            Status::PrepareCommit => StateChange::PrepareCommit(Prepared {
                producer: Producer {
                    epoch: transaction.producer.epoch + i16::from(has_own_epoch),
                    ..transaction.producer
                },
                has_own_epoch,
                partitions: partitions.clone(),
                time_ms,
            }),
            Status::CompleteCommit => StateChange::CompleteCommit,
            _ => StateChange::Other,
        };
        let record = IdRecord {
            status,
            producer: transaction.producer,
            has_own_epoch,
            partitions,
            timeout_ms: 1,
            started_ms: transaction.started_ms,
            updated_ms: time_ms,
        };
        self.tracker.state_changed(&transaction.id, change, 0);
        self.tracker.id_changed(&transaction.id, record, 0);
    }

    fn last_stable_offset(&self, log: usize) -> i64 {
        let entries = &self.source.logs[log];
        let is_open =
            |it: &Entry| matches!(it, Entry::Record(at) if !entries.contains(&Entry::Marker(*at)));
        entries.iter().position(is_open).unwrap_or(entries.len()) as i64
    }

    fn scan(&self, log: usize, from: i64) -> ScannedLog {
        let end = self.copied[log] as i64;
        let transactions = (from..end).filter_map(|offset| {
            let entry = self.source.logs[log][offset as usize];
            let (Entry::Record(at) | Entry::Marker(at)) = entry else {
                return None;
            };
            let (transaction, is_marker) =
                (&self.source.transactions[at], entry == Entry::Marker(at));
            let bump = is_marker && (self.source.bumps_epochs || transaction.is_aborted);
            Some(ScannedTransaction {
                producer_id: transaction.producer.id,
                producer_epoch: transaction.producer.epoch + i16::from(bump),
                first_offset: if is_marker { -1 } else { offset },
                last_offset: offset,
                marker_offset: if is_marker { offset } else { -1 },
                committed: !transaction.is_aborted,
                ..Default::default()
            })
        });
        ScannedLog {
            topic_id: Uuid([log as u8; 16]),
            next_offset: from.max(end),
            end_offset: end,
            transactions: transactions.collect(),
            ..Default::default()
        }
    }

    fn read_source(&mut self) {
        self.read_state();
        if self.tracker.needs_second_read() {
            self.read_state();
        }
        let end = self.source.logs[OFFSETS].len() as i64;
        let offsets = self.tracker.new_offsets(|_, _| Some(end));
        self.tracker.observe_offsets(offsets);
        let starts = [0, 1, 2, 3].map(|log| self.last_stable_offset(log));
        self.tracker
            .start_at(|topic, _| Some(starts[log_of(topic)]));
        let ends = [0, 1, 2, 3].map(|log| {
            self.run_source();
            let has_leader = !self.is_loaded || self.random.below(20) > 0;
            has_leader.then_some(self.source.logs[log].len() as i64)
        });
        let end = |topic: &str, partition| ends[log_of(topic)].filter(|_| partition == 0);
        self.tracker.list_snapshot(end);
        self.tracker.observe(end);
        self.read_state();
        self.tracker.state_caught_up();
    }

    fn copy(&mut self) {
        self.run_source();
        for log in (0..TOPICS.len()).filter(|it| Some(*it) != self.paused) {
            let lag = self.random.below(if self.is_loaded { 4 } else { 1 });
            let end = self.source.logs[log].len().saturating_sub(lag);
            self.copied[log] = self.copied[log].max(end);
        }
    }

    fn advance(&mut self) {
        let scans = self.tracker.scans();
        let scans = Vec::from_iter(scans.map(|it| self.scan(it.0[0].into(), it.2)));
        self.tracker.scanned(&scans);
        self.select();
        assert_eq!(self.tracker.advance(0), None);
    }

    /// Another broker becomes the coordinator.
    fn move_coordinator(&mut self) {
        let stored = postcard::to_vec(&(&self.tracker, &self.tracker.applications)).unwrap();
        let (tracker, applications) = postcard::from_bytes(&stored).unwrap();
        self.tracker = Tracker {
            applications,
            ..tracker
        };
    }

    /// What the leaders do with the points. A plain failover has none.
    fn fail_over(&self, adoptions: Adoptions, is_consistent: bool) -> FailedOver {
        let (points, transactions) = (self.tracker.point(&|_| true), &self.source.transactions);
        let (mut ends, mut committed, mut open) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for (log, topic) in TOPICS.iter().enumerate() {
            let point = points.iter().find(|it| it.topic == *topic && is_consistent);
            let is_prepared = |at: usize| {
                let mut prepared = adoptions.values().flat_map(|it| &it.open);
                prepared.any(|it| {
                    it.producer.id == transactions[at].producer.id
                        && it.partitions.contains(&(topic.to_string(), 0))
                })
            };
            let mut entries = &self.source.logs[log][..self.copied[log]];
            if let Some(point) = point {
                let from = entries.len().min(point.offset as usize);
                let ends_here = |entry: &Entry| match entry {
                    Entry::Marker(at) => !transactions[*at].is_aborted || is_prepared(*at),
                    _ => point.is_exact,
                };
                let first = entries[from..].iter().position(ends_here);
                entries = &entries[..first.map_or(entries.len(), |at| from + at)];
            }
            for entry in entries {
                let Entry::Record(at) = *entry else { continue };
                let (has_marker, id) = (
                    entries.contains(&Entry::Marker(at)),
                    transactions[at].producer.id,
                );
                let gets_marker = !has_marker && point.is_some_and(|it| it.commits.contains(&id));
                if has_marker && !transactions[at].is_aborted || gets_marker {
                    committed.insert((at, log));
                } else if !has_marker && is_prepared(at) {
                    open.insert((at, log));
                }
            }
            ends.push(entries.len());
        }
        FailedOver {
            ends,
            committed,
            open,
            adoptions,
        }
    }

    fn restore(&self, destination: &FailedOver, job: usize, checkpoint: usize) -> Restored {
        let (source, mut committed) = (&self.source, destination.committed.clone());
        let mut committing = BTreeSet::new();
        for &at in &source.jobs[job].checkpoints[checkpoint].commits {
            let transaction = &source.transactions[at];
            committing.insert(subtask_of(transaction));
            let adoption = destination.adoptions.get(&transaction.id).cloned();
            let (adoption, producer) = (adoption.unwrap_or_default(), transaction.producer);
            if adoption.open.is_some_and(|it| it.producer == producer) {
                let open = destination.open.iter();
                committed
                    .extend(open.filter(|it| source.transactions[it.0].producer.id == producer.id));
            } else if adoption.committed != Some(producer) {
                return Restored::Fails;
            }
        }
        let mut result = Restored::Exact;
        for (log, entries) in source.logs.iter().enumerate() {
            for (offset, entry) in entries.iter().enumerate() {
                let Entry::Record(at) = *entry else { continue };
                let transaction = &source.transactions[at];
                let is_due = transaction.checkpoint.is_some_and(|it| it <= checkpoint);
                let is_visible = offset < destination.ends[log] && committed.contains(&(at, log));
                match (transaction.job == job, is_due, is_visible) {
                    (true, true, false) if committing.contains(subtask_of(transaction)) => {
                        return Restored::LosesOutput;
                    }
                    (true, true, false) if result == Restored::Exact => {
                        result = Restored::LosesIdleOutput;
                    }
                    (true, false, true) => result = Restored::Duplicates,
                    _ => {}
                }
            }
        }
        result
    }

    /// The checkpoints of a job that completed before this time, newest first.
    fn completed(&self, job: usize, before_ms: i64) -> impl Iterator<Item = usize> {
        let checkpoints = &self.source.jobs[job].checkpoints;
        let is_before = move |it: &usize| {
            checkpoints[*it]
                .completed_ms
                .is_some_and(|it| it <= before_ms)
        };
        (0..checkpoints.len()).rev().filter(is_before)
    }

    /// Returns the checkpoint of each job that the report recommends.
    fn assert_safe(&mut self, tally: &mut Tally) -> [Option<usize>; 2] {
        let (adoptions, effects) = self.tracker.consistent_handover(&SCOPE);
        let Some(safe_ms) = effects.safe_checkpoint_ms else {
            return [None; 2];
        };
        // Records can still arrive while the failover is decided.
        self.copy();
        let destination = self.fail_over(adoptions, true);
        let covered = self.source.offsets[..destination.ends[OFFSETS]].last();
        let is_rewound = !self.tracker.may_be_ahead(TOPICS[OFFSETS], true);
        assert!(
            !is_rewound || covered <= Some(&destination.ends[0]),
            "a connector skips input"
        );
        tally.rewound += usize::from(destination.ends[OFFSETS] < self.copied[OFFSETS]);
        tally.prepared += usize::from(!effects.prepared_ids.is_empty());
        [0, 1].map(|job| {
            let safe = self.completed(job, safe_ms).next()?;
            let commits = &self.source.jobs[job].checkpoints[safe];
            let is_lost =
                (commits.commits.iter()).any(|at| self.source.transactions[*at].is_aborted);
            let restored = self.restore(&destination, job, safe);
            assert!(
                restored == Restored::Exact || is_lost && restored == Restored::Fails,
                "{restored:?}"
            );
            assert!(commits.input_offset <= destination.ends[0], "lost input");
            for newer in self.completed(job, i64::MAX).take_while(|it| *it > safe) {
                let restored = self.restore(&destination, job, newer);
                assert!(
                    !matches!(restored, Restored::Duplicates | Restored::LosesOutput),
                    "{restored:?}"
                );
                tally.rejected += usize::from(restored == Restored::Fails);
            }
            tally.restored += 1;
            Some(safe)
        })
    }

    /// After a plain failover, no checkpoint succeeds whose own transactions are not whole.
    fn assert_plain(&self) {
        let destination = self.fail_over(self.tracker.plain_handover(&SCOPE).0, false);
        for (at, transaction) in self.source.transactions.iter().enumerate() {
            let adoption = destination.adoptions.get(&transaction.id);
            let is_whole = |log: &usize| destination.committed.contains(&(at, *log));
            let is_adopted = adoption.is_some_and(|it| it.committed == Some(transaction.producer));
            assert!(
                !is_adopted || transaction.logs.iter().all(is_whole),
                "{transaction:?}"
            );
        }
    }

    /// Whether the copy has a point. The tracker sometimes cannot read the source.
    fn step(&mut self) -> bool {
        if self.is_loaded && self.random.below(8) == 0 {
            self.paused = Some(self.random.below(4 * TOPICS.len()));
        }
        if !self.is_loaded || self.random.below(6) > 0 {
            self.read_source();
        }
        self.copy();
        self.advance();
        self.tracker.check(&|_| true).is_ok()
    }
}

#[derive(Debug, Default)]
struct Tally {
    restored: usize,
    prepared: usize,
    rejected: usize,
    rewound: usize,
}

#[test]
fn every_point_is_consistent_for_the_checkpoint_that_it_recommends() {
    let seeds = std::env::var("TARN_TRACKER_SEEDS").map_or(100, |it| it.parse().unwrap());
    let mut tally = Tally::default();
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut mirror = Mirror::new(seed, &["job.*"]);
        let times_out = seed % 5 == 0;
        for step in 0..30 {
            if step % 9 == 8 {
                mirror.move_coordinator();
            }
            if times_out && step == 20 {
                mirror.source.time_out();
            }
            if mirror.step() {
                mirror.assert_plain();
                mirror.assert_safe(&mut tally);
            }
        }
        (mirror.is_loaded, mirror.paused) = (false, None);
        (0..60).for_each(|_| mirror.run_source());
        (0..4).for_each(|_| _ = mirror.step());
        let newest = [0, 1].map(|job| mirror.completed(job, i64::MAX).next());
        assert_eq!(mirror.assert_safe(&mut tally), newest);
        assert!(times_out || !mirror.tracker.needs_snapshot());
    }
    let least = 2 * seeds as usize;
    let counts = [
        tally.restored / 10,
        tally.prepared,
        tally.rejected,
        tally.rewound,
    ];
    assert!(counts.iter().all(|count| *count > least), "{tally:?}");
}

/// The control: why `mirror.transactions.two.phase.ids` is needed.
#[test]
fn a_job_that_is_not_selected_can_lack_an_exact_checkpoint() {
    let mut without = 0;
    for seed in 0..20 {
        let mut mirror = Mirror::new(seed, &[]);
        for _ in 0..30 {
            if mirror.step() {
                let (adoptions, effects) = mirror.tracker.consistent_handover(&SCOPE);
                assert!(effects.safe_checkpoint_ms.is_none() && effects.prepared_ids.is_empty());
                let destination = mirror.fail_over(adoptions, true);
                let checkpoints = mirror.completed(0, i64::MAX);
                let results =
                    Vec::from_iter(checkpoints.map(|it| mirror.restore(&destination, 0, it)));
                without += usize::from(!results.is_empty() && !results.contains(&Restored::Exact));
            }
        }
    }
    assert!(without > 10, "{without}");
}

#[test]
fn the_form_of_an_id_never_makes_its_commit_repeatable() {
    let unlisted = Scope {
        is_two_phase: &|_| false,
        ..SCOPE
    };
    // The source of an even seed has KIP-890.
    for seed in 0..4 {
        let mut mirror = Mirror::new(seed, &[]);
        (0..30).for_each(|_| _ = mirror.step());
        (mirror.is_loaded, mirror.paused) = (false, None);
        (0..60).for_each(|_| mirror.run_source());
        (0..4).for_each(|_| _ = mirror.step());
        let tracker = &mirror.tracker;
        let of_listed = tracker.plain_handover(&SCOPE).0;
        assert!(!of_listed.is_empty(), "seed {seed}");
        let of_unlisted = tracker.plain_handover(&unlisted).0;
        if mirror.source.bumps_epochs {
            assert_eq!(of_unlisted, of_listed, "seed {seed}");
            continue;
        }
        assert_eq!(of_unlisted, Adoptions::new(), "seed {seed}");
        assert_eq!(tracker.consistent_handover(&unlisted).0, Adoptions::new());
        // After a switchover, the source confirms that such a commit is the last one of its id.
        assert!(!tracker.final_commits(&unlisted).is_empty(), "seed {seed}");
    }
}
