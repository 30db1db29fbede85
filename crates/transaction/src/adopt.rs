//! AdoptTransactions: after a failover, the commits of a mirror's source can be repeated here, and
//! its prepared transactions can be ended. Repeating the request changes nothing.
//!
//! An adopted commit is stored beside the id's own state, so it can be repeated after the id is
//! used again. An adopted producer cannot write. Its markers get the coordinator epoch that the
//! partition has last seen for it, because the epochs of two clusters do not compare.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_coordinator::CoordinatorError;
use tarn_replica::{Marker, Producer};
use tarn_types::TopicPartition;
use tarn_wire::messages::AdoptTransactionsRequest;
use tarn_wire::messages::adopt_transactions_request::AdoptedTransaction;
use tarn_wire::{ErrorCode, Str};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::coordinator::TransactionCoordinator;
use crate::records;
use crate::shard::{Prepared, TransactionShard};
use crate::state::{FinalCommit, State, Transaction};

/// How long the markers of a transaction that cannot be adopted may take.
const ABORT_WAIT_MAX: Duration = Duration::from_secs(5);

/// What becomes of one transactional id.
#[derive(Debug)]
struct Adoption {
    next: Option<Transaction>,
    /// The id is in use on this cluster, so nobody can end the source's open transaction.
    must_abort: bool,
}

fn known(id: i64, epoch: i16) -> Option<Producer> {
    (id >= 0 && epoch >= 0).then_some(Producer { id, epoch })
}

fn partitions(source: &AdoptedTransaction) -> impl Iterator<Item = TopicPartition> {
    let partitions = source.partitions.iter();
    partitions.map(|it| TopicPartition::new(it.topic.detach(), it.partition))
}

fn owner(source: &AdoptedTransaction) -> Option<Producer> {
    known(source.owner_producer_id, source.owner_producer_epoch)
}

/// Reserves an id that is unused here for its latest producer at the source.
fn adopt_owner(next: &mut Transaction, source: &AdoptedTransaction, now_ms: i64) {
    let is_unused = next.is_adopted && next.is_idle_since(i64::MAX);
    let Some(owner) = owner(source).filter(|_| is_unused) else {
        return;
    };
    if owner.id != next.producer.id || owner.epoch > next.producer.epoch {
        next.producer = owner;
        next.previous = None;
        next.final_commit = None;
        // A mirror of this cluster must not attribute an earlier commit to the owner.
        next.state = State::Empty;
        next.updated_ms = now_ms;
    }
    if source.timeout_ms > 0 {
        next.timeout_ms = source.timeout_ms;
    }
    if next.producer == owner && source.source_log_offset >= 0 {
        next.final_commit = Some(Box::new(FinalCommit {
            mirror: source.mirror_name.detach(),
            source_cluster_id: source.source_cluster_id.detach(),
            source_log_offset: source.source_log_offset,
            repeatable_until_ms: source.repeatable_until_ms,
        }));
    }
}

/// Pure. Nothing that a local producer depends on is replaced.
fn decide(
    stored: Option<&Transaction>,
    metadata_offset: i64,
    source: &AdoptedTransaction,
    now_ms: i64,
) -> Adoption {
    let committed = known(
        source.committed_producer_id,
        source.committed_producer_epoch,
    );
    // In a failback, the source can report a producer of this cluster.
    let is_local = |id: i64| stored.is_some_and(|it| !it.is_adopted && it.producer.id == id);
    let committed = committed.filter(|producer| !is_local(producer.id));
    let open = known(source.open_producer_id, source.open_producer_epoch);
    let open = open.filter(|_| stored.is_none_or(|it| it.adopted_at < metadata_offset));
    let includes = |commit: Producer, it: Producer| commit.id == it.id && commit.epoch >= it.epoch;
    // After an earlier failover, mirroring may have truncated the commit of what is open again.
    let earlier = stored.and_then(|it| it.adopted_commit);
    let earlier = earlier.filter(|commit| !open.is_some_and(|it| includes(*commit, it)));
    let is_known = |producer: &Producer| earlier.is_some_and(|it| includes(it, *producer));
    let is_in_use = stored.is_some_and(|it| {
        !it.is_idle_since(if it.is_adopted {
            i64::MAX
        } else {
            source.seen_ms
        })
    });
    let adopted = |producer, state| Transaction {
        state,
        is_adopted: true,
        ..Transaction::empty(producer, source.timeout_ms, now_ms)
    };
    let mut next = match open {
        Some(producer) if !is_in_use => Some(Transaction {
            partitions: partitions(source).collect(),
            started_ms: now_ms,
            metadata_offset,
            adopted_at: metadata_offset,
            ..adopted(producer, State::Ongoing)
        }),
        _ => (stored.cloned())
            .or_else(|| Some(adopted(committed?, State::CompleteCommit)))
            .or_else(|| Some(adopted(owner(source)?, State::Empty))),
    };
    if let Some(next) = &mut next {
        adopt_owner(next, source, now_ms);
        next.adopted_commit = committed.filter(|it| !is_known(it)).or(earlier);
        // An id that was about to expire must last for the job that is restored.
        if next.adopted_commit != earlier && next.is_idle_since(now_ms) {
            next.updated_ms = now_ms;
        }
    }
    Adoption {
        next: next.filter(|next| Some(next) != stored),
        must_abort: open.is_some() && is_in_use,
    }
}

impl TransactionCoordinator {
    /// Stores the transactions, whose ids this broker must coordinate. Returns the ids whose open
    /// transaction was aborted instead.
    ///
    /// # Errors
    /// Some may not be stored. The request must be sent again.
    pub async fn adopt(
        self: &Arc<Self>,
        request: AdoptTransactionsRequest,
    ) -> Result<Vec<Str>, ErrorCode> {
        self.check_enabled()?;
        // With an older image, a partition that still rejects markers would count as settled.
        if self.image().offset() < request.metadata_offset {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        let mut shards = BTreeMap::<_, Vec<_>>::new();
        for source in request.transactions {
            let partition = self.partition_of(&source.transactional_id)?;
            shards.entry(partition).or_default().push(source);
        }
        let mut writes = JoinSet::new();
        for (partition, sources) in shards {
            let adopt = self
                .clone()
                .adopt_in(partition, sources, request.metadata_offset);
            writes.spawn(adopt);
        }
        let results: Result<Vec<_>, _> = writes.join_all().await.into_iter().collect();
        Ok(results?.concat())
    }

    async fn adopt_in(
        self: Arc<Self>,
        partition: i32,
        sources: Vec<AdoptedTransaction>,
        metadata_offset: i64,
    ) -> Result<Vec<Str>, ErrorCode> {
        let turn = move |shard: &mut TransactionShard, now_ms: i64| {
            let (mut written, mut rejected) = (Vec::new(), Vec::new());
            for source in sources {
                let id = &source.transactional_id;
                let stored = shard.transactions.get(id);
                let adoption = decide(stored, metadata_offset, &source, now_ms);
                if let Some(next) = &adoption.next {
                    // Its markers would be handed out a second time.
                    if next.state.is_prepared() {
                        let code = ErrorCode::CONCURRENT_TRANSACTIONS;
                        return Err(CoordinatorError::Rejected(code));
                    }
                    written.extend(records::encode(id, Some(next)));
                }
                rejected.extend(adoption.must_abort.then_some(source));
            }
            Ok((written, rejected))
        };
        let rejected = self.runtime.write(partition, turn).await;
        let mut aborted = Vec::new();
        for source in rejected.map_err(|error: CoordinatorError| error.code())? {
            let prepared = Arc::new(Prepared {
                id: source.transactional_id.clone(),
                state_partition: partition,
                marker: Marker {
                    producer: Producer {
                        id: source.open_producer_id,
                        epoch: source.open_producer_epoch,
                    },
                    committed: false,
                    coordinator_epoch: 0,
                    bumps_epoch: false,
                },
                is_adopted: true,
                partitions: partitions(&source).collect(),
                shard_lost: CancellationToken::new(),
            });
            let delivered = tokio::time::timeout(ABORT_WAIT_MAX, self.deliver_all(&prepared));
            delivered.await.map_err(|_| ErrorCode::REQUEST_TIMED_OUT)?;
            aborted.push(source.transactional_id);
        }
        Ok(aborted)
    }
}

#[cfg(test)]
mod tests;
