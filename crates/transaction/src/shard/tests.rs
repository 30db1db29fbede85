//! Loading, timeouts and expiry of a shard.

use std::sync::mpsc;
use std::time::Duration;

use super::*;
use crate::state::{Context, Protocol, init};

const EXPIRATION_MS: i64 = 100_000;

fn shard(stats: &Arc<TransactionStats>) -> (TransactionShard, mpsc::Receiver<Prepared>) {
    let config = TransactionConfig {
        partitions: 1,
        replication_factor: 1,
        min_in_sync: 1,
        segment_bytes: 1 << 20,
        load_bytes: 1 << 20,
        timeout_ms_max: 1_000,
        timeout_check_ms: 100,
        expiration_ms: EXPIRATION_MS,
        expiration_check_ms: 1_000,
        concurrent_backoff: Duration::ZERO,
        concurrent_wait_max: Duration::ZERO,
    };
    let (sender, receiver) = mpsc::channel();
    let sink = Arc::new(move |prepared: Prepared| sender.send(prepared).unwrap());
    (
        TransactionShard::new(0, Arc::new(config), stats.clone(), sink),
        receiver,
    )
}

fn replay(shard: &mut TransactionShard, records: impl IntoIterator<Item = CoordinatorRecord>) {
    for CoordinatorRecord { key, value } in records {
        let record = LoadedRecord {
            offset: 0,
            timestamp_ms: 0,
            key,
            value,
            producer: None,
        };
        shard.replay(record).unwrap();
    }
}

fn store(shard: &mut TransactionShard, id: &str, transaction: &Transaction) {
    replay(shard, records::encode(&id.into(), Some(transaction)));
}

/// One transaction when it is empty, open and committed.
fn stages() -> [Transaction; 3] {
    let context = Context {
        now_ms: 0,
        fresh_id: Some(5),
    };
    let empty = init(None, None, 1_000, context).unwrap().next.unwrap();
    let added = empty.add(empty.producer, &[TopicPartition::new("t", 0)], 0, context);
    let open = added.unwrap().next.unwrap();
    let ended = open.end(open.producer, true, Protocol::V2, context);
    [empty, open, ended.unwrap().next.unwrap()]
}

#[test]
fn a_new_coordinator_resumes_exactly_the_unfinished_transactions() {
    let (stats, [_, _, prepared]) = (Arc::default(), stages());
    let (mut shard, sent) = shard(&stats);
    shard.elected(LeaderEpoch(9));
    store(&mut shard, "finished", &prepared);
    store(&mut shard, "unfinished", &prepared);
    store(&mut shard, "finished", &prepared.completed(0));
    shard.follow_up().unwrap()();
    assert!(shard.follow_up().is_none());
    let [resumed] = <[Prepared; 1]>::try_from(Vec::from_iter(sent.try_iter())).unwrap();
    assert_eq!(
        (&*resumed.id, resumed.marker.coordinator_epoch),
        ("unfinished", 9)
    );
    assert!(shard.complete(&resumed, 0).is_some());

    drop(shard);
    assert_eq!(stats.ids.load(Ordering::Relaxed), 0);
    let (mut next, _sent) = self::shard(&stats);
    next.elected(LeaderEpoch(9));
    store(&mut next, "unfinished", &prepared);
    assert!(
        next.complete(&resumed, 0).is_none(),
        "its own markers may be in flight"
    );
}

#[test]
fn open_transactions_time_out_and_only_idle_ids_expire() {
    let (stats, [empty, open, prepared]) = (Arc::default(), stages());
    let (mut shard, _sent) = shard(&stats);
    for n in 0..100_000 {
        store(&mut shard, &format!("idle-{n}"), &empty);
    }
    store(&mut shard, "open", &open);
    store(&mut shard, "prepared", &prepared);
    shard.loaded(0);
    assert!(shard.on_deadline(1_000).records.is_empty());
    let mut now_ms = EXPIRATION_MS;
    while now_ms < EXPIRATION_MS + 500 {
        let records = shard.on_deadline(now_ms).records;
        assert!(records.len() <= CLEANUP_IDS_MAX + 1);
        replay(&mut shard, records);
        let next = shard.next_deadline_ms().unwrap();
        assert!(next > now_ms);
        now_ms = next;
    }
    let states: Vec<State> = shard.transactions.values().map(|it| it.state).collect();
    assert_eq!(states, [State::PrepareAbort, State::PrepareCommit]);
    assert_eq!(
        (
            stats.timed_out.get(),
            stats.prepared.load(Ordering::Relaxed)
        ),
        (1, 2)
    );
}
