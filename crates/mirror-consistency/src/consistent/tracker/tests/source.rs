//! A model of a source: two stages of transactional producers, and the logs that they write.

use crate::consistent::tracker::Producer;

/// Log 0 is the plain input, 1 and 2 are between the stages, 3 and 4 are the output.
pub(super) const TOPICS: [&str; 5] = ["in", "mid-a", "mid-b", "out-a", "out-b"];
/// The index of the one partition of `__consumer_offsets`.
pub(super) const OFFSETS: usize = TOPICS.len();

pub(super) struct Random(pub u64);

impl Random {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Entry {
    Plain,
    /// A record, or in `__consumer_offsets` the offset, of the transaction with this index.
    Record(usize),
    Marker(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub worker: usize,
    /// With the epoch of its markers.
    pub producer: Producer,
    pub has_own_epoch: bool,
    pub commits: bool,
    pub listed: Vec<usize>,
    /// The input log, and the offset that it commits there.
    pub input: (usize, i64),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Write(usize),
    State(State),
    Mark(usize),
}

/// A record of the transaction log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    /// A PrepareCommit record that the coordinator takes for unwritten.
    FailedCommit,
    Prepare,
    Complete,
}

#[derive(Default)]
pub(super) struct Source {
    pub logs: [Vec<Entry>; OFFSETS + 1],
    pub state: Vec<(usize, State)>,
    /// Every aborted transaction, and every fourth committed one, has a failed commit first.
    pub fails_commits: bool,
    pub transactions: Vec<Transaction>,
    /// For each worker, its transaction and the remaining steps in reverse.
    running: [Option<(usize, Vec<Step>)>; 5],
    epochs: [i16; 5],
}

impl Source {
    pub(super) fn last_stable_offset(&self, log: usize) -> i64 {
        let entries = &self.logs[log];
        let is_open =
            |it: &Entry| matches!(it, Entry::Record(at) if !entries.contains(&Entry::Marker(*at)));
        entries.iter().position(is_open).unwrap_or(entries.len()) as i64
    }

    /// Runs one step of a random worker. With `begins`, it may start a transaction.
    pub(super) fn step(&mut self, random: &mut Random, begins: bool) {
        let worker = random.below(self.running.len());
        let Some((at, steps)) = &mut self.running[worker] else {
            if begins {
                self.begin(worker, random);
            }
            return;
        };
        match steps.pop().unwrap() {
            Step::Write(log) => self.logs[log].push(Entry::Record(*at)),
            Step::Mark(log) => self.logs[log].push(Entry::Marker(*at)),
            Step::State(state) => {
                self.state.push((*at, state));
                if state == State::Complete {
                    self.running[worker] = None;
                }
            }
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.iter().all(Option::is_none)
    }

    /// Workers take turns on the inputs of their stage, as after a rebalance.
    fn begin(&mut self, worker: usize, random: &mut Random) {
        self.logs[0].push(Entry::Plain);
        let (input, outputs) = match worker {
            0 | 1 => (0, [1, 2]),
            _ => (1 + random.below(2), [3, 4]),
        };
        let mut running = self.running.iter().flatten();
        if running.any(|it| self.transactions[it.0].input.0 == input) {
            return;
        }
        let written = &outputs[random.below(2)..][..1];
        let mut written = [written, &outputs[..random.below(3)], &[OFFSETS]].concat();
        let mut listed = written.clone();
        // A partition that is added but not written gets an empty marker.
        listed.extend((random.below(12) == 0).then_some(outputs[1]));
        listed.sort_unstable();
        listed.dedup();
        let mut marked = listed.clone();
        // A new coordinator repeats markers.
        marked.extend((random.below(12) == 0).then(|| listed[random.below(listed.len())]));
        for logs in [&mut written, &mut marked] {
            let first = random.below(logs.len());
            logs.rotate_left(first);
        }
        let has_own_epoch = worker % 2 == 1;
        self.epochs[worker] += i16::from(has_own_epoch || random.below(30) == 0);
        let commits = random.below(6) > 0;
        let fails = self.fails_commits && (!commits || random.below(4) == 0);
        let steps = written.into_iter().map(Step::Write);
        let steps = steps
            .chain(fails.then_some(Step::State(State::FailedCommit)))
            .chain([Step::State(State::Prepare)])
            .chain(marked.into_iter().map(Step::Mark))
            .chain([Step::State(State::Complete)]);
        self.running[worker] = Some((self.transactions.len(), steps.rev().collect()));
        self.transactions.push(Transaction {
            worker,
            producer: Producer {
                id: worker as i64,
                epoch: self.epochs[worker],
            },
            has_own_epoch,
            commits,
            listed,
            input: (input, self.last_stable_offset(input)),
        });
    }
}
