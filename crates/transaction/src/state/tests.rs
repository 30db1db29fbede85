//! The state machine by example, and under seeded sequences of late, repeated and lost requests.

use std::collections::BTreeMap;

use tarn_wire::Str;

use super::Protocol::{V1, V2};
use super::*;
use crate::records;

const FENCED: ErrorCode = ErrorCode::PRODUCER_FENCED;
const CONCURRENT: ErrorCode = ErrorCode::CONCURRENT_TRANSACTIONS;
const INVALID_STATE: ErrorCode = ErrorCode::INVALID_TXN_STATE;
const LAST_EPOCH: i16 = i16::MAX - 1;

type Answer = Result<Producer, ErrorCode>;

/// One transactional id. Every state passes through its record, as in a coordinator change.
#[derive(Default)]
struct Machine {
    stored: Option<Transaction>,
    ids: i64,
}

impl Machine {
    /// A machine whose producer has this epoch.
    fn at(epoch: i16) -> (Machine, Producer) {
        let mut machine = Machine::default();
        let producer = Producer {
            epoch,
            ..machine.init(None).unwrap()
        };
        machine.store(Transaction {
            producer,
            ..machine.get().clone()
        });
        (machine, producer)
    }

    fn get(&self) -> &Transaction {
        self.stored.as_ref().unwrap()
    }

    fn store(&mut self, next: Transaction) {
        let record = records::encode(&Str::from("id"), Some(&next)).unwrap();
        self.stored = records::parse(record.key, record.value).unwrap().1;
        assert_eq!(self.stored, Some(next), "the record has the whole state");
    }

    fn run(&mut self, decide: impl Fn(Option<&Transaction>, Context) -> Decision) -> Answer {
        let mut context = Context {
            now_ms: 0,
            fresh_id: None,
        };
        loop {
            match decide(self.stored.as_ref(), context) {
                Ok(step) => {
                    if let (Some(stored), Some(next)) = (&self.stored, &step.next) {
                        stored.check_replacement(next);
                    }
                    step.next.into_iter().for_each(|next| self.store(next));
                    return step.answer;
                }
                Err(Rejection::Error(code)) => return Err(code),
                Err(Rejection::NeedsProducerId) => {
                    self.ids += 1;
                    assert_eq!(context.fresh_id.replace(self.ids), None);
                }
            }
        }
    }

    fn init(&mut self, expected: Option<Producer>) -> Answer {
        self.run(|stored, context| init(stored, expected, 1_000, context))
    }

    fn add(&mut self, producer: Producer, index: i32) -> Answer {
        let partitions = [TopicPartition::new("t", index)];
        self.run(|stored, context| stored.unwrap().add(producer, &partitions, 7, context))
    }

    fn end(&mut self, producer: Producer, commit: bool, protocol: Protocol) -> Answer {
        self.run(|stored, context| stored.unwrap().end(producer, commit, protocol, context))
    }

    fn time_out(&mut self) {
        if self.get().is_timed_out(1_001) {
            self.store(self.get().aborted(0));
        }
    }

    fn complete(&mut self) {
        if self.get().state.is_prepared() {
            self.store(self.get().completed(0));
        }
    }
}

#[test]
fn v1_keeps_its_epoch_and_repeats_its_outcome() {
    let (mut m, p) = Machine::at(0);
    assert_eq!(m.end(p, false, V1), Err(INVALID_STATE));
    for commit in [true, false] {
        assert_eq!(m.add(p, 0), Ok(p));
        assert_eq!(m.end(p, commit, V1), Ok(p));
        assert_eq!(m.end(p, commit, V1), Err(CONCURRENT));
        assert_eq!(m.add(p, 0), Err(CONCURRENT));
        m.complete();
        assert_eq!(m.end(p, commit, V1), Ok(p));
        assert_eq!(m.end(p, !commit, V1), Err(INVALID_STATE));
    }
}

#[test]
fn a_late_v2_end_does_not_end_the_next_transaction() {
    let (mut m, first) = Machine::at(0);
    m.add(first, 0).unwrap();
    let second = m.end(first, true, V2).unwrap();
    assert_eq!(second, Producer { epoch: 1, ..first });
    m.complete();
    assert_eq!(m.end(first, true, V2), Ok(second));
    assert_eq!(m.end(first, false, V2), Err(INVALID_STATE));
    // A commit without a write may have overtaken its records, but not for long.
    assert_eq!(m.end(second, true, V2), Err(CONCURRENT));
    let later = Context {
        now_ms: EARLY_COMMIT_MS,
        fresh_id: None,
    };
    let rejection = m.get().end(second, true, V2, later).unwrap_err();
    assert_eq!(rejection, INVALID_STATE.into());
    m.add(second, 0).unwrap();
    assert_eq!(m.end(first, true, V2), Err(FENCED));
    assert_eq!(m.get().state, State::Ongoing);
}

#[test]
fn a_commit_after_a_timeout_is_fenced_and_changes_nothing() {
    for protocol in [V1, V2] {
        let (mut m, p) = Machine::at(0);
        m.add(p, 0).unwrap();
        for step in [Machine::time_out, Machine::complete] {
            step(&mut m);
            let before = m.get().clone();
            assert_eq!(m.end(p, true, protocol), Err(FENCED));
            assert_eq!(*m.get(), before);
        }
    }
}

#[test]
fn a_fenced_producer_changes_nothing_and_cannot_return() {
    let (mut m, old) = Machine::at(0);
    m.add(old, 0).unwrap();
    assert_eq!(m.init(None), Err(CONCURRENT));
    m.complete();
    assert_eq!(m.end(old, false, V2), Err(FENCED));
    assert_eq!(m.init(Some(old)), Err(FENCED));
    let new = m.init(None).unwrap();
    m.add(new, 0).unwrap();
    let before = m.get().clone();
    assert_eq!(m.init(Some(old)), Err(FENCED));
    assert_eq!(m.add(old, 1), Err(FENCED));
    assert_eq!(*m.get(), before);
}

#[test]
fn a_producer_of_another_cluster_gets_a_new_id_and_may_retry() {
    let (mut m, foreign) = (Machine::default(), Producer { id: 900, epoch: 41 });
    let local = m.init(Some(foreign)).unwrap();
    assert_eq!(local, Producer { id: 1, epoch: 0 });
    assert_eq!(m.init(Some(foreign)), Ok(local));
    assert_eq!(
        m.end(foreign, true, V2),
        Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
    );
}

#[test]
fn a_commit_and_its_retry_at_the_last_epoch_give_one_new_producer_id() {
    let (mut m, old) = Machine::at(LAST_EPOCH);
    m.add(old, 0).unwrap();
    let new = m.end(old, true, V2).unwrap();
    assert_eq!(new, Producer { id: 2, epoch: 0 });
    assert_eq!(
        m.get().producer,
        Producer {
            epoch: i16::MAX,
            ..old
        },
        "of the markers"
    );
    assert_eq!(m.end(old, true, V2), Err(CONCURRENT));
    assert_eq!(m.add(new, 0), Err(CONCURRENT));
    m.complete();
    assert_eq!(m.end(old, true, V2), Ok(new));
    assert_eq!(m.add(new, 0), Ok(new));
}

#[test]
fn a_timeout_or_a_fence_at_the_last_epoch_gives_a_new_producer_id() {
    let recoveries: [fn(&mut Machine, Producer) -> Answer; 2] =
        [|m, old| m.end(old, false, V2), |m, old| m.init(Some(old))];
    let new = Producer { id: 2, epoch: 0 };
    for recover in recoveries {
        let (mut m, old) = Machine::at(LAST_EPOCH);
        m.add(old, 0).unwrap();
        m.time_out();
        m.complete();
        assert_eq!(m.end(old, true, V2), Err(FENCED));
        assert_eq!(
            m.add(
                Producer {
                    epoch: i16::MAX,
                    ..old
                },
                0
            ),
            Err(FENCED)
        );
        assert_eq!([recover(&mut m, old), recover(&mut m, old)], [Ok(new); 2]);
    }
    let (mut m, old) = Machine::at(LAST_EPOCH);
    m.add(old, 0).unwrap();
    assert_eq!(m.init(None), Err(CONCURRENT));
    assert_eq!(m.get().producer.epoch, i16::MAX);
    m.complete();
    assert_eq!(m.init(None), Ok(new));
    assert_eq!(m.init(Some(old)), Err(FENCED));
}

/// What all the answers of one sequence have said.
#[derive(Default)]
struct History {
    /// Every producer that was handed out, with the instance that got it.
    producers: Vec<(Producer, u32)>,
    instance: u32,
    /// The outcome of each V2 transaction, which its producer id and epoch identify.
    outcomes: BTreeMap<(i64, i16), bool>,
}

impl History {
    fn got(&mut self, producer: Producer, instance: u32) {
        assert_eq!(instance, self.instance, "a fenced instance succeeded");
        assert!(producer.epoch < i16::MAX);
        let (latest, owner) = self.producers[self.producers.len() - 1];
        assert!((producer.id, producer.epoch) >= (latest.id, latest.epoch));
        if producer == latest {
            assert_eq!(owner, instance, "two instances have one epoch");
        } else {
            self.producers.push((producer, instance));
        }
    }

    fn decided(&mut self, writer: Producer, commit: bool) {
        let first = self
            .outcomes
            .entry((writer.id, writer.epoch))
            .or_insert(commit);
        assert_eq!(*first, commit, "a transaction has two outcomes");
    }
}

fn check_transition(before: &Transaction, after: &Transaction) {
    if before.state.is_prepared() {
        assert!(
            after == before || *after == before.completed(0),
            "a decision changed"
        );
    } else if before.state == State::Ongoing {
        assert!(after.state == State::Ongoing || after.state.is_prepared());
        assert!(
            after.partitions.is_superset(&before.partitions),
            "a marker would be missing"
        );
        assert_eq!(after.producer.id, before.producer.id);
        let bump = after.state.is_prepared() && after.bumped;
        assert_eq!(
            after.producer.epoch,
            before.producer.epoch + i16::from(bump)
        );
    } else {
        assert_ne!(after.state, State::PrepareCommit, "nothing was open");
    }
}

/// Returns whether the producer id was replaced.
fn run_sequence(seed: u64) -> bool {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut below = |bound: usize| random.usize(..bound);
    let protocol = [V1, V2][below(2)];
    let (mut m, first) = Machine::at([0, LAST_EPOCH - below(8) as i16][below(2)]);
    let mut history = History::default();
    history.producers.push((first, 0));
    for _ in 0..200 {
        let age = [0, 0, 0, 1, 1, 2, 3][below(7)].min(history.producers.len() - 1);
        let (producer, instance) = history.producers[history.producers.len() - 1 - age];
        let (before, commit) = (m.get().clone(), below(2) == 0);
        match below(16) {
            0 => {
                if let Ok(new) = m.init(None) {
                    history.instance += 1;
                    history.got(new, history.instance);
                }
            }
            1 => m
                .init(Some(producer))
                .into_iter()
                .for_each(|it| history.got(it, instance)),
            2 => m.time_out(),
            3..=6 => m.complete(),
            7..=11 => m
                .add(producer, below(4) as i32)
                .into_iter()
                .for_each(|it| history.got(it, instance)),
            _ => {
                if let Ok(next) = m.end(producer, commit, protocol) {
                    assert_eq!(m.get().state.outcome(), Some(commit));
                    history.got(next, instance);
                    if protocol == V2 {
                        history.decided(producer, commit);
                    }
                }
            }
        }
        check_transition(&before, m.get());
        if protocol == V2
            && before.state == State::Ongoing
            && let Some(commit) = m.get().state.outcome()
        {
            history.decided(before.producer, commit);
        }
    }
    // Whatever happened, a new instance can commit.
    m.time_out();
    m.complete();
    let last = m.init(None).unwrap();
    m.add(last, 0).unwrap();
    m.end(last, true, protocol).unwrap();
    last.id != first.id
}

#[test]
fn no_sequence_of_requests_changes_a_decision_or_revives_a_fenced_producer() {
    let run = |seed: &u64| {
        let rotated = std::panic::catch_unwind(|| run_sequence(*seed));
        rotated.unwrap_or_else(|_| panic!("seed {seed}"))
    };
    assert!(
        (0..2_000).filter(run).count() > 500,
        "the last epoch is reached often"
    );
}
