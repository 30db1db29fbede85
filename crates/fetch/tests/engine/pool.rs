//! When a pool opens, and what ends the reads that use it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tarn_client::{Connection, ConnectionOptions, Peer};
use tarn_fetch::{ConnectionPool, PoolLimit, RangeEnd, RangeRead, RangeReader};
use tarn_types::LeaderEpoch;
use tarn_wire::{ApiKey, ErrorCode};

use crate::fake::{Fake, batch};

const ROUND_TRIP: Duration = Duration::from_millis(12);

/// A distant broker that accepts so many connections, and a pool for it.
async fn distant(max: usize, accepted: usize) -> (Fake, ConnectionPool) {
    let broker = Fake::start(16).await;
    broker.put("t", 4, (0..100).map(|n| batch(n, 4, 1, "v")).collect());
    broker.state.lock().round_trip = Some(ROUND_TRIP);
    let peer = Peer::bootstrap(broker.bootstrap().parse().unwrap());
    let attempts = AtomicUsize::new(0);
    let pool = ConnectionPool::new(max, Some(ROUND_TRIP), move || {
        let is_accepted = attempts.fetch_add(1, Ordering::Relaxed) < accepted;
        let open = Connection::open(peer.clone(), ConnectionOptions::default());
        Box::pin(async move { open.await.ok().filter(|_| is_accepted) })
    });
    (broker, pool)
}

fn whole_log() -> RangeRead {
    RangeRead::new("t".into(), 0, LeaderEpoch(4), 0..100)
}

/// Returns the offset that was reached, and why the read ended.
async fn run(pool: &ConnectionPool, read: RangeRead) -> (i64, RangeEnd) {
    let mut reader = RangeReader::new(pool.clone());
    reader.options.response_bytes_max = 1_000;
    reader.add(0usize, read);
    let mut offset = 0;
    loop {
        match reader.next().await.unwrap().1 {
            Ok(chunk) => offset = chunk.offsets.end,
            Err(end) => return (offset, end),
        }
    }
}

#[tokio::test]
async fn one_fast_response_a_quota_or_the_config_keeps_a_pool_closed() {
    type Cause = fn(&ConnectionPool);
    let causes: [(Cause, _); 3] = [
        (|it| it.observe_round_trip(ROUND_TRIP / 2), None),
        (|it| it.observe_throttle(1), Some(PoolLimit::Quota)),
        (|it| it.set_max(0), Some(PoolLimit::Configured)),
    ];
    for (cause, limit) in causes {
        let (broker, pool) = distant(4, 4).await;
        cause(&pool);
        assert!(!pool.open(32 << 20).await && !pool.is_available());
        assert_eq!(pool.limit(), limit);
        assert_eq!(broker.requests(ApiKey::API_VERSIONS), 0);
    }
}

#[tokio::test]
async fn a_pool_keeps_to_its_maximum_and_to_what_the_broker_accepts() {
    for accepted in [4, 2] {
        let (broker, pool) = distant(4, accepted).await;
        assert!(pool.open(32 << 20).await);
        assert_eq!(run(&pool, whole_log()).await, (100, RangeEnd::Complete));
        assert_eq!(broker.state.lock().connections, 4);
    }
    let (_broker, pool) = distant(4, 1).await;
    assert!(!pool.open(32 << 20).await);
    assert_eq!(pool.limit(), Some(PoolLimit::Rejected));
}

#[tokio::test]
async fn a_read_ends_at_a_new_leader_a_restart_or_a_long_throttle() {
    type Change = fn(&Fake);
    let fenced = RangeEnd::Rejected(ErrorCode::FENCED_LEADER_EPOCH);
    let changes: [(Change, _); 3] = [
        (|it| it.with("t", |log| log.epoch = 5), fenced),
        (Fake::hang_up, RangeEnd::Unavailable),
        (
            |it| it.state.lock().throttle_ms = 9_000,
            RangeEnd::Unavailable,
        ),
    ];
    for (change, end) in changes {
        let (broker, pool) = distant(4, 4).await;
        assert!(pool.open(32 << 20).await);
        change(&broker);
        assert_eq!(run(&pool, whole_log()).await, (0, end));
    }
}

#[tokio::test]
async fn a_read_never_uses_a_pool_that_was_opened_after_its_log_was_confirmed() {
    let (_broker, pool) = distant(4, 4).await;
    let read = whole_log();
    assert!(pool.open(32 << 20).await);
    assert_eq!(run(&pool, read).await, (0, RangeEnd::Unavailable));
}
