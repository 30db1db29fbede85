//! A model of a source with two exactly-once Flink jobs, and a source connector that feeds them.

use std::collections::{BTreeMap, VecDeque};

use super::source::{Entry, Random};
use crate::consistent::tracker::Producer;
use crate::consistent::tracker::ids::Status;

pub(super) const TOPICS: [&str; 4] = ["in", "out-a", "out-b", "connect-offsets"];
pub(super) const OFFSETS: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub job: usize,
    pub id: String,
    pub producer: Producer,
    pub logs: Vec<usize>,
    pub started_ms: i64,
    /// The checkpoint that has flushed it.
    pub checkpoint: Option<usize>,
    pub is_aborted: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Checkpoint {
    /// The transactions that a restore commits.
    pub commits: Vec<usize>,
    pub input_offset: usize,
    pub completed_ms: Option<i64>,
}

#[derive(Default)]
struct Subtask {
    current: usize,
    snapshots: usize,
    /// Flushed, and not known to be committed.
    flushed: VecDeque<usize>,
    /// The logs that the first of them has yet to get a marker in, once its commit has begun.
    markers: Option<Vec<usize>>,
    /// The numbers of the ids that can be used again, and the next new one.
    pool: Vec<usize>,
    numbers: usize,
}

#[derive(Default)]
pub(super) struct Job {
    subtasks: [Subtask; 2],
    pub checkpoints: Vec<Checkpoint>,
}

#[derive(Default)]
pub(super) struct Source {
    pub now_ms: i64,
    /// KIP-890.
    pub bumps_epochs: bool,
    pub logs: [Vec<Entry>; 4],
    /// For each record of the offsets topic, the end of the input that it stands for.
    pub offsets: Vec<usize>,
    /// Two partitions of the transaction log: the transaction as it was, its state, and the time.
    pub state: [Vec<(Transaction, Status, i64)>; 2],
    pub transactions: Vec<Transaction>,
    /// The second one uses the naming POOLING.
    pub jobs: [Job; 2],
    producers: BTreeMap<String, Producer>,
}

impl Source {
    pub(super) fn new(bumps_epochs: bool) -> Source {
        let mut source = Source {
            bumps_epochs,
            ..Source::default()
        };
        for (job, subtask) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            source.initialize(job, subtask);
        }
        source
    }

    fn record(&mut self, at: usize, status: Status) {
        self.now_ms += 1;
        let transaction = self.transactions[at].clone();
        self.state[transaction.producer.id as usize % 2].push((transaction, status, self.now_ms));
    }

    fn initialize(&mut self, job: usize, index: usize) {
        let subtask = &mut self.jobs[job].subtasks[index];
        let number = subtask.pool.pop().unwrap_or_else(|| {
            subtask.numbers += 1;
            subtask.numbers
        });
        subtask.current = self.transactions.len();
        let (id, count) = (format!("job{job}-{index}-{number}"), self.producers.len());
        let producer = self.producers.entry(id.clone()).or_insert(Producer {
            id: count as i64,
            epoch: -2,
        });
        producer.epoch += 2;
        self.transactions.push(Transaction {
            job,
            id,
            producer: *producer,
            logs: Vec::new(),
            started_ms: -1,
            checkpoint: None,
            is_aborted: false,
        });
        self.record(self.transactions.len() - 1, Status::Empty);
    }

    /// Without `is_loaded`, the jobs only finish their checkpoints.
    pub(super) fn step(&mut self, random: &mut Random, is_loaded: bool) {
        self.now_ms += 1;
        let (job, index) = (random.below(2), random.below(2));
        match random.below(if is_loaded { 24 } else { 14 }) {
            0..=3 => self.snapshot(job, index),
            4..=11 => self.commit(job, index),
            12 | 13 => self.complete(job),
            14 | 15 => self.logs[0].push(Entry::Plain),
            16 => {
                self.offsets.push(self.logs[0].len());
                self.logs[OFFSETS].push(Entry::Plain);
            }
            17 => {
                let checkpoints = &mut self.jobs[job].checkpoints;
                if checkpoints
                    .last()
                    .is_none_or(|it| it.completed_ms.is_some())
                {
                    checkpoints.push(Checkpoint::default());
                }
            }
            _ => self.write(job, index, 1 + random.below(2)),
        }
    }

    fn write(&mut self, job: usize, index: usize, log: usize) {
        let at = self.jobs[job].subtasks[index].current;
        let transaction = &mut self.transactions[at];
        if transaction.logs.is_empty() {
            transaction.started_ms = self.now_ms;
        }
        if !transaction.logs.contains(&log) {
            transaction.logs.push(log);
            self.record(at, Status::Ongoing);
        }
        self.logs[log].push(Entry::Record(at));
    }

    fn snapshot(&mut self, job: usize, index: usize) {
        let Job {
            subtasks,
            checkpoints,
        } = &mut self.jobs[job];
        let subtask = &mut subtasks[index];
        let Some(checkpoint) = checkpoints.get_mut(subtask.snapshots) else {
            return;
        };
        let transaction = &mut self.transactions[subtask.current];
        if !transaction.logs.is_empty() {
            transaction.checkpoint = Some(subtask.snapshots);
            subtask.flushed.push_back(subtask.current);
        }
        checkpoint.commits.extend(&subtask.flushed);
        checkpoint.input_offset = self.logs[0].len();
        subtask.snapshots += 1;
        self.initialize(job, index);
    }

    fn complete(&mut self, job: usize) {
        let job = &mut self.jobs[job];
        let is_taken = (job.subtasks.iter()).all(|it| it.snapshots == job.checkpoints.len());
        if let Some(last) = job.checkpoints.last_mut().filter(|_| is_taken) {
            last.completed_ms.get_or_insert(self.now_ms);
        }
    }

    fn commit(&mut self, job: usize, index: usize) {
        let Job {
            subtasks,
            checkpoints,
        } = &mut self.jobs[job];
        let subtask = &mut subtasks[index];
        let Some(&at) = subtask.flushed.front() else {
            return;
        };
        let transaction = &self.transactions[at];
        if transaction.is_aborted
            || checkpoints[transaction.checkpoint.unwrap()]
                .completed_ms
                .is_none()
        {
            return;
        }
        match subtask.markers.as_mut().map(Vec::pop) {
            None => {
                subtask.markers = Some(transaction.logs.clone());
                self.record(at, Status::PrepareCommit);
            }
            Some(Some(log)) => self.logs[log].push(Entry::Marker(at)),
            Some(None) => {
                let number = transaction.id.rsplit('-').next().unwrap().parse::<usize>();
                subtask.pool.extend(number.ok().filter(|_| job == 1));
                subtask.flushed.pop_front();
                subtask.markers = None;
                self.record(at, Status::CompleteCommit);
            }
        }
    }

    /// The source aborts a prepared transaction of the first job, if there is one.
    pub(super) fn time_out(&mut self) {
        let subtask = &self.jobs[0].subtasks[0];
        let Some(&at) = subtask.flushed.back().filter(|_| subtask.markers.is_none()) else {
            return;
        };
        self.transactions[at].is_aborted = true;
        self.record(at, Status::Ended);
        for log in self.transactions[at].logs.clone() {
            self.logs[log].push(Entry::Marker(at));
        }
    }
}
