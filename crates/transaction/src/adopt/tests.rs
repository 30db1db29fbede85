//! What the producers of a mirror's source get after an adoption.

use tarn_wire::messages::adopt_transactions_request::AdoptedPartition;

use super::*;
use crate::state::{Context, Decision, Protocol, Rejection, init};

const COMMITTED: Producer = Producer { id: 7, epoch: 3 };
const OPEN: Producer = Producer { id: 7, epoch: 4 };
const LOCAL_ID: i64 = 1 << 62;
const SEEN_MS: i64 = 100;
const CONTEXT: Context = Context {
    now_ms: 200,
    fresh_id: Some(LOCAL_ID),
};
const UNKNOWN: Result<Producer, Rejection> =
    Err(Rejection::Error(ErrorCode::INVALID_PRODUCER_ID_MAPPING));

#[derive(Default)]
struct Id(Option<Transaction>);

impl Id {
    fn adopt(&mut self) -> bool {
        self.adopt_at(1)
    }

    /// Returns whether the open transaction must be aborted.
    fn adopt_at(&mut self, metadata_offset: i64) -> bool {
        let source = AdoptedTransaction {
            committed_producer_id: COMMITTED.id,
            committed_producer_epoch: COMMITTED.epoch,
            open_producer_id: OPEN.id,
            open_producer_epoch: OPEN.epoch,
            timeout_ms: 1_000,
            seen_ms: SEEN_MS,
            partitions: vec![AdoptedPartition::default()],
            ..Default::default()
        };
        let adoption = decide(self.0.as_ref(), metadata_offset, &source, CONTEXT.now_ms);
        self.store(adoption.next);
        adoption.must_abort
    }

    /// Through the record, and completing the transaction if it is decided.
    fn store(&mut self, next: Option<Transaction>) {
        let Some(next) = next else { return };
        let record = records::encode(&"id".into(), Some(&next)).unwrap();
        let next = records::parse(record.key, record.value).unwrap().1.unwrap();
        self.0 = Some(match next.state.is_prepared() {
            true => next.completed(CONTEXT.now_ms),
            false => next,
        });
    }

    fn apply(&mut self, decision: Decision) -> Result<Producer, Rejection> {
        let step = decision?;
        if let Some((stored, next)) = self.0.as_ref().zip(step.next.as_ref()) {
            stored.check_replacement(next);
        }
        self.store(step.next);
        Ok(step.answer?)
    }

    fn commit(&mut self, producer: Producer, protocol: Protocol) -> Result<Producer, Rejection> {
        self.apply(self.get().end(producer, true, protocol, CONTEXT))
    }

    fn init(&mut self) -> Result<Producer, Rejection> {
        self.apply(init(self.0.as_ref(), None, 1_000, CONTEXT))
    }

    fn adopt_owner(&mut self, owner: Producer, repeatable_until_ms: i64) {
        let source = AdoptedTransaction {
            owner_producer_id: owner.id,
            owner_producer_epoch: owner.epoch,
            repeatable_until_ms,
            source_log_offset: if repeatable_until_ms < 0 { -1 } else { 40 },
            timeout_ms: 1_000,
            ..Default::default()
        };
        self.store(decide(self.0.as_ref(), 1, &source, CONTEXT.now_ms).next);
    }

    fn arrive(&mut self, producer: Producer) -> Result<Producer, Rejection> {
        self.apply(crate::moved::abort(
            self.0.as_ref(),
            producer,
            9_000,
            CONTEXT,
        ))
    }

    fn get(&self) -> &Transaction {
        self.0.as_ref().unwrap()
    }
}

#[test]
fn an_adopted_commit_can_be_repeated_even_after_the_id_is_initialized() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let mut id = Id::default();
        assert!(!id.adopt());
        assert!(id.commit(COMMITTED, protocol).is_ok());
        assert_eq!(id.get().state, State::Ongoing);
        assert_eq!(id.commit(Producer { epoch: 5, ..OPEN }, protocol), UNKNOWN);
        let unknown = Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        assert_eq!(id.get().check_writer(OPEN), unknown);
        assert!(id.commit(OPEN, protocol).is_ok());
        assert_eq!(id.get().state, State::CompleteCommit);

        let local = Producer {
            id: LOCAL_ID,
            epoch: 1,
        };
        assert_eq!(id.init(), Ok(local));
        let before = id.get().clone();
        assert!(!id.adopt() && id.commit(OPEN, protocol).is_ok());
        assert_eq!(*id.get(), before);
    }
}

#[test]
fn an_aborted_transaction_gets_the_error_that_stops_a_job_and_is_not_adopted_again() {
    let timeout = |id: &mut Id| id.store(Some(id.get().aborted(CONTEXT.now_ms)));
    let restart = |id: &mut Id| assert!(id.init().is_err() && id.init().is_ok());
    for abort in [timeout, restart] {
        let mut id = Id::default();
        id.adopt();
        abort(&mut id);
        id.adopt();
        for protocol in [Protocol::V1, Protocol::V2] {
            assert_eq!(id.commit(OPEN, protocol), UNKNOWN);
            assert!(id.commit(COMMITTED, protocol).is_ok());
        }
    }
}

#[test]
fn an_id_that_is_in_use_keeps_its_producer() {
    let local = Producer {
        id: LOCAL_ID,
        epoch: 9,
    };
    for (used_ms, is_in_use) in [(SEEN_MS, false), (SEEN_MS + 1, true)] {
        let mut id = Id(Some(Transaction::empty(local, 1_000, used_ms)));
        assert_eq!(id.adopt(), is_in_use);
        assert_eq!(id.get().check_writer(local).is_ok(), is_in_use);
        assert!(id.commit(COMMITTED, Protocol::V1).is_ok());
        assert_eq!(id.commit(OPEN, Protocol::V1) == UNKNOWN, is_in_use);
    }
}

#[test]
fn a_later_failover_adopts_the_same_transaction_again() {
    let mut id = Id::default();
    id.adopt();
    assert!(id.commit(OPEN, Protocol::V2).is_ok());
    assert!(!id.adopt_at(2));
    let adopted = (id.get().state, id.get().adopted_commit);
    assert_eq!(adopted, (State::Ongoing, Some(COMMITTED)));
}

#[test]
fn a_failback_does_not_take_a_local_producer_for_one_of_the_source() {
    let mut id = Id(Some(Transaction::empty(COMMITTED, 1_000, SEEN_MS + 1)));
    id.adopt();
    assert_eq!(id.get().adopted_commit, None);
}

#[test]
fn a_commit_that_shares_its_epoch_needs_the_source_until_it_expires() {
    let later_ms = CONTEXT.now_ms + 1;
    let offset = |id: &Id, producer, now_ms| {
        let commit = id.get().final_commit_of(producer, now_ms);
        commit.map(|commit| commit.source_log_offset)
    };
    let mut id = Id::default();
    // The last adoption is that of a mirror's coordinator that knows nothing of the switchover.
    for (until_ms, expected) in [(-1, None), (later_ms, Some(40)), (-1, Some(40))] {
        id.adopt_owner(COMMITTED, until_ms);
        assert_eq!(offset(&id, COMMITTED, CONTEXT.now_ms), expected);
        assert_eq!(offset(&id, COMMITTED, later_ms), None);
        assert_eq!(offset(&id, OPEN, CONTEXT.now_ms), None);
        assert_eq!(id.commit(COMMITTED, Protocol::V1), UNKNOWN);
    }
    assert_eq!(id.arrive(COMMITTED), UNKNOWN, "a commit cannot be aborted");
    id.adopt_owner(OPEN, -1);
    assert_eq!(id.get().final_commit, None);
    id.init().unwrap();
    id.adopt_owner(OPEN, later_ms);
    assert_eq!(id.get().final_commit, None);
}

#[test]
fn the_successor_keeps_the_id_whichever_producer_arrives_first() {
    let [zombie, successor] = [COMMITTED, OPEN];
    let fenced = Err(ErrorCode::PRODUCER_FENCED.into());
    for known in [None, Some(zombie), Some(successor)] {
        let mut id = Id::default();
        known.inspect(|owner| id.adopt_owner(*owner, -1));
        let early = id.arrive(zombie);
        assert_eq!(early == fenced, known == Some(successor));
        let continued = id.arrive(successor).unwrap();
        assert_eq!(id.arrive(successor), Ok(continued), "a retry");
        assert_eq!(id.arrive(zombie), fenced);
        assert!(!early.is_ok_and(|early| id.get().check_writer(early).is_ok()));
        assert_eq!(id.get().check_writer(continued), Ok(()));
        assert_eq!(id.get().timeout_ms, known.map_or(9_000, |_| 1_000));

        // A new instance on this cluster succeeds every producer of the source.
        id.init().unwrap();
        assert_eq!(id.arrive(Producer { epoch: 9, ..OPEN }), fenced);
    }
}
