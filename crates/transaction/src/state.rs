//! The state machine of one transactional id. Pure: a request maps the stored state to an answer
//! and perhaps a new state, which takes effect when its record is replayed.
//!
//! Producers get epochs up to 32766. The last epoch is kept for markers, so that there is always
//! one to fence with. A producer that would get it gets a new producer id instead.

use std::collections::BTreeSet;

use tarn_replica::Producer;
use tarn_types::TopicPartition;
use tarn_wire::{ErrorCode, Str};

/// Right after a transaction, the Java producer can send the next V2 commit ahead of its records.
/// For this long such a commit gets a retriable error, and the producer sends the records first.
const EARLY_COMMIT_MS: i64 = 1_000;

/// Kafka's transaction states, with their numbers in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl State {
    pub(crate) const ALL: [State; 6] = [
        State::Empty,
        State::Ongoing,
        State::PrepareCommit,
        State::PrepareAbort,
        State::CompleteCommit,
        State::CompleteAbort,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Ongoing => "Ongoing",
            State::PrepareCommit => "PrepareCommit",
            State::PrepareAbort => "PrepareAbort",
            State::CompleteCommit => "CompleteCommit",
            State::CompleteAbort => "CompleteAbort",
        }
    }

    /// Decided, with markers still to be written.
    pub(crate) fn is_prepared(self) -> bool {
        matches!(self, State::PrepareCommit | State::PrepareAbort)
    }

    /// Whether the transaction was committed, once that is decided.
    pub(crate) fn outcome(self) -> Option<bool> {
        match self {
            State::Empty | State::Ongoing => None,
            State::PrepareCommit | State::CompleteCommit => Some(true),
            State::PrepareAbort | State::CompleteAbort => Some(false),
        }
    }
}

/// The protocol of an EndTxn request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// All transactions of a producer have the same epoch.
    V1,
    /// KIP-890: every transaction ends with an epoch bump.
    V2,
}

/// The last commit without KIP-890 that a switchover has seen of an id. It is whole here.
///
/// EndTxn does not say which transaction of an epoch it means. It repeats this one only if the
/// source has no later record of the id after the request has arrived. Guards T-5.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalCommit {
    /// The mirror that can read the source.
    pub mirror: Str,
    /// The cluster id of that source.
    pub source_cluster_id: Str,
    /// How far the id's partition of the source's transaction log had been read.
    pub source_log_offset: i64,
    pub(crate) repeatable_until_ms: i64,
}

/// What is stored for a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    /// While the transaction is prepared, the id and epoch of its markers.
    pub(crate) producer: Producer,
    /// The producer before the latest bump, unless that bump fenced it. It may retry.
    pub(crate) previous: Option<Producer>,
    /// The producer id that replaces an exhausted one when the transaction completes.
    pub(crate) next_id: Option<i64>,
    pub(crate) state: State,
    /// The latest decision bumped the epoch.
    pub(crate) bumped: bool,
    pub(crate) timeout_ms: i32,
    pub(crate) partitions: BTreeSet<TopicPartition>,
    pub(crate) started_ms: i64,
    pub(crate) updated_ms: i64,
    /// The metadata offset at which the transaction began.
    pub(crate) metadata_offset: i64,
    /// `producer` is that of a mirror's source. It can end its transaction, but cannot write.
    pub(crate) is_adopted: bool,
    /// A producer of a mirror's source that has committed. It may repeat that at any time.
    pub(crate) adopted_commit: Option<Producer>,
    /// The metadata offset of the latest failover whose open transaction was adopted, or -1.
    pub(crate) adopted_at: i64,
    /// Of the adopted `producer`.
    pub(crate) final_commit: Option<Box<FinalCommit>>,
    /// The id and epoch that the running producer had on the cluster from which it came.
    pub(crate) origin: Option<Producer>,
}

/// What a decision needs besides the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context {
    pub(crate) now_ms: i64,
    /// An unused producer id, supplied after [`Rejection::NeedsProducerId`].
    pub(crate) fresh_id: Option<i64>,
}

impl Context {
    fn fresh_producer(self) -> Result<Producer, Rejection> {
        let id = self.fresh_id.ok_or(Rejection::NeedsProducerId)?;
        Ok(Producer { id, epoch: 0 })
    }
}

/// Why a request gets no producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    Error(ErrorCode),
    /// Decide again with [`Context::fresh_id`].
    NeedsProducerId,
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Self {
        Rejection::Error(code)
    }
}

/// The state to store, and the answer once it is stored.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) next: Option<Transaction>,
    /// The id and epoch with which the producer continues.
    pub(crate) answer: Result<Producer, ErrorCode>,
}

impl Step {
    fn store(next: Transaction) -> Decision {
        Ok(Step {
            answer: Ok(next.successor()),
            next: Some(next),
        })
    }

    pub(crate) fn unchanged(producer: Producer) -> Decision {
        Ok(Step {
            next: None,
            answer: Ok(producer),
        })
    }
}

/// A rejection changes nothing.
pub(crate) type Decision = Result<Step, Rejection>;

/// InitProducerId. `expected` is the caller's current id and epoch, or `None` for a new instance.
pub(crate) fn init(
    stored: Option<&Transaction>,
    expected: Option<Producer>,
    timeout_ms: i32,
    context: Context,
) -> Decision {
    let is_arriving = expected.is_some_and(|caller| stored.is_none_or(|id| id.yields_to(caller)));
    let origin = if is_arriving || expected.is_none() {
        expected
    } else {
        stored.and_then(|stored| stored.origin)
    };
    let producer = match stored {
        // Also for a producer that comes from another cluster, or whose id has expired.
        None => context.fresh_producer()?,
        Some(stored) => {
            let is_retry = expected.is_some() && expected == stored.previous;
            let may_replace = is_retry || is_arriving;
            if expected.is_some_and(|it| !may_replace && !stored.is_held_by(it)) {
                return Err(ErrorCode::PRODUCER_FENCED.into());
            }
            if stored.state.is_prepared() {
                return Err(ErrorCode::CONCURRENT_TRANSACTIONS.into());
            }
            if stored.state == State::Ongoing {
                let fenced = Transaction {
                    previous: expected,
                    origin,
                    ..stored.aborted(context.now_ms)
                };
                return Ok(Step {
                    next: Some(fenced),
                    answer: Err(ErrorCode::CONCURRENT_TRANSACTIONS),
                });
            }
            match stored.producer.epoch.saturating_add(i16::from(!is_retry)) {
                // Flink takes epoch 0 for an unused id, and stops looking for open transactions.
                _ if stored.is_adopted => Producer {
                    epoch: 1,
                    ..context.fresh_producer()?
                },
                i16::MAX => context.fresh_producer()?,
                epoch => Producer {
                    epoch,
                    ..stored.producer
                },
            }
        }
    };
    Step::store(Transaction {
        previous: expected,
        origin,
        adopted_commit: stored.and_then(|it| it.adopted_commit),
        adopted_at: stored.map_or(-1, |it| it.adopted_at),
        ..Transaction::empty(producer, timeout_ms, context.now_ms)
    })
}

impl Transaction {
    pub(crate) fn empty(producer: Producer, timeout_ms: i32, now_ms: i64) -> Transaction {
        Transaction {
            producer,
            previous: None,
            next_id: None,
            state: State::Empty,
            bumped: false,
            timeout_ms,
            partitions: BTreeSet::new(),
            started_ms: -1,
            updated_ms: now_ms,
            metadata_offset: -1,
            is_adopted: false,
            adopted_commit: None,
            adopted_at: -1,
            final_commit: None,
            origin: None,
        }
    }

    /// The id and epoch of the next transaction.
    fn successor(&self) -> Producer {
        self.next_id
            .map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    fn is_held_by(&self, producer: Producer) -> bool {
        producer == self.successor() && producer.epoch < i16::MAX
    }

    /// Whether a running producer of another cluster may take the id. That cluster's order of
    /// producers decides, not the order in which they arrive. Guards T-4.
    fn yields_to(&self, caller: Producer) -> bool {
        if self.is_adopted {
            return caller.id == self.producer.id && caller.epoch >= self.producer.epoch;
        }
        self.origin
            .is_some_and(|origin| caller.id == origin.id && caller.epoch > origin.epoch)
    }

    /// The commit that `producer` may repeat if the source confirms it.
    pub(crate) fn final_commit_of(&self, producer: Producer, now_ms: i64) -> Option<&FinalCommit> {
        let commit = self.final_commit.as_deref()?;
        (self.producer == producer && now_ms < commit.repeatable_until_ms).then_some(commit)
    }

    /// Whether the last known transaction of a producer of a mirror's source is committed here.
    pub(crate) fn has_adopted_commit(&self, producer: Producer, now_ms: i64) -> bool {
        self.adopted_commit == Some(producer) || self.final_commit_of(producer, now_ms).is_some()
    }

    /// Whether `producer` may write now.
    pub(crate) fn check_writer(&self, producer: Producer) -> Result<(), ErrorCode> {
        if self.is_adopted {
            // Flink would skip a transaction that is rejected with any other code.
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if !self.is_held_by(producer) {
            Err(match producer.id == self.producer.id {
                true => ErrorCode::PRODUCER_FENCED,
                false => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            })
        } else if self.state.is_prepared() {
            Err(ErrorCode::CONCURRENT_TRANSACTIONS)
        } else {
            Ok(())
        }
    }

    /// AddPartitionsToTxn, which begins a transaction if none is open.
    pub(crate) fn add(
        &self,
        producer: Producer,
        partitions: &[TopicPartition],
        metadata_offset: i64,
        context: Context,
    ) -> Decision {
        self.check_writer(producer)?;
        if partitions.iter().all(|it| self.partitions.contains(it)) {
            return Step::unchanged(producer);
        }
        let mut next = self.clone();
        if self.state != State::Ongoing {
            next.state = State::Ongoing;
            next.previous = None;
            next.started_ms = context.now_ms;
            next.metadata_offset = metadata_offset;
        }
        next.partitions.extend(partitions.iter().cloned());
        next.updated_ms = context.now_ms;
        Step::store(next)
    }

    /// EndTxn.
    pub(crate) fn end(
        &self,
        producer: Producer,
        commit: bool,
        protocol: Protocol,
        context: Context,
    ) -> Decision {
        if self.is_adopted || self.adopted_commit == Some(producer) {
            return self.end_adopted(producer, commit, protocol, context.now_ms);
        }
        let is_retry = self.state.outcome().is_some()
            && match protocol {
                Protocol::V1 => self.is_held_by(producer),
                Protocol::V2 => self.previous == Some(producer),
            };
        if is_retry {
            return self.end_again(commit, protocol, context);
        }
        self.check_writer(producer)?;
        let bump = protocol == Protocol::V2;
        // A V2 producer cannot know whether its failed writes began a transaction.
        if self.state != State::Ongoing && (commit || !bump) {
            if bump && (0..EARLY_COMMIT_MS).contains(&(context.now_ms - self.updated_ms)) {
                tracing::debug!(producer_id = producer.id, "EndTxn came before any write");
                return Err(ErrorCode::CONCURRENT_TRANSACTIONS.into());
            }
            return Err(ErrorCode::INVALID_TXN_STATE.into());
        }
        let mut next = self.prepared(commit, bump, context.now_ms);
        if next.producer.epoch == i16::MAX {
            next.next_id = Some(context.fresh_producer()?.id);
        }
        Step::store(next)
    }

    /// EndTxn of a producer of a mirror's source.
    fn end_adopted(
        &self,
        producer: Producer,
        commit: bool,
        protocol: Protocol,
        now_ms: i64,
    ) -> Decision {
        let is_open = self.is_adopted && self.state == State::Ongoing && self.producer == producer;
        let is_repeated = commit && self.adopted_commit == Some(producer);
        if !is_open && !is_repeated {
            return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING.into());
        }
        let bump = protocol == Protocol::V2;
        let ended = || Transaction {
            adopted_commit: commit.then_some(producer).or(self.adopted_commit),
            ..self.prepared(commit, bump, now_ms)
        };
        Ok(Step {
            next: is_open.then(ended),
            answer: Ok(Producer {
                epoch: producer.epoch.saturating_add(i16::from(bump)),
                ..producer
            }),
        })
    }

    fn end_again(&self, commit: bool, protocol: Protocol, context: Context) -> Decision {
        if self.state.outcome() != Some(commit) {
            Err(match (protocol, commit) {
                // The coordinator aborted first, as after a timeout (KAFKA-20785).
                (Protocol::V2, true) => ErrorCode::PRODUCER_FENCED.into(),
                _ => ErrorCode::INVALID_TXN_STATE.into(),
            })
        } else if self.state.is_prepared() {
            Err(ErrorCode::CONCURRENT_TRANSACTIONS.into())
        } else if self.producer.epoch == i16::MAX {
            // The coordinator's own abort took the last epoch.
            Step::store(Transaction {
                producer: context.fresh_producer()?,
                updated_ms: context.now_ms,
                ..self.clone()
            })
        } else {
            Step::unchanged(self.producer)
        }
    }

    fn prepared(&self, commit: bool, bump: bool, now_ms: i64) -> Transaction {
        let epoch = self.producer.epoch.saturating_add(i16::from(bump));
        Transaction {
            producer: Producer {
                epoch,
                ..self.producer
            },
            previous: bump.then_some(self.producer),
            state: if commit {
                State::PrepareCommit
            } else {
                State::PrepareAbort
            },
            bumped: bump,
            started_ms: if self.state == State::Ongoing {
                self.started_ms
            } else {
                now_ms
            },
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    /// An open transaction, aborted by the coordinator. The bump keeps its producer from writing.
    pub(crate) fn aborted(&self, now_ms: i64) -> Transaction {
        self.prepared(false, true, now_ms)
    }

    /// A prepared transaction whose markers are all written.
    pub(crate) fn completed(&self, now_ms: i64) -> Transaction {
        Transaction {
            producer: self.successor(),
            next_id: None,
            state: match self.state {
                State::PrepareCommit => State::CompleteCommit,
                _ => State::CompleteAbort,
            },
            partitions: BTreeSet::new(),
            updated_ms: now_ms,
            final_commit: None,
            ..*self
        }
    }

    /// Asserts that a request may replace this state with `next`.
    pub(crate) fn check_replacement(&self, next: &Transaction) {
        let is_allowed = match self.state {
            // Only the marker writer completes a transaction.
            State::PrepareCommit | State::PrepareAbort => false,
            State::Ongoing => next.partitions.is_superset(&self.partitions),
            State::Empty | State::CompleteCommit | State::CompleteAbort => {
                next.state.outcome() != Some(true) || self.state == next.state
            }
        };
        tarn_log::invariant!(
            "T-1",
            is_allowed,
            "a request moved producer {} from {} to {}",
            self.producer.id,
            self.state.name(),
            next.state.name()
        );
    }

    pub(crate) fn is_timed_out(&self, now_ms: i64) -> bool {
        self.state == State::Ongoing
            && self.started_ms.saturating_add(self.timeout_ms.into()) < now_ms
    }

    pub(crate) fn is_idle_since(&self, since_ms: i64) -> bool {
        self.state != State::Ongoing && !self.state.is_prepared() && self.updated_ms <= since_ms
    }
}

#[cfg(test)]
mod tests;
