//! The engine with a policy that is no mirror: a follower of a scripted broker. It asks as a
//! replica, by topic ids and by names, from a log of its own, keeps whole batches only, and makes
//! something else of an error.

#[path = "../fake/mod.rs"]
mod fake;
mod follower;
mod pool;
mod rates;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_fetch::{FetcherKey, FetcherManager, HeldBackReason};
use tarn_types::NodeId;
use tarn_wire::{ApiKey, ErrorCode};
use tokio::time::timeout;

use fake::{Fake, NODE, NodeEndpoint, batch};
use follower::{Follower, REPLICA_EPOCH, REPLICA_ID, Replica};

/// Longest wait for a condition.
const WAIT_MAX: Duration = Duration::from_secs(10);

struct World {
    leader: Fake,
    policy: Arc<Follower>,
    fetchers: FetcherManager<Follower>,
}

impl World {
    async fn start(fetch_version_max: i16) -> World {
        World::with_wait(fetch_version_max, 100).await
    }

    async fn with_wait(fetch_version_max: i16, wait_ms: i32) -> World {
        World::new(fetch_version_max, wait_ms, true).await
    }

    async fn new(fetch_version_max: i16, wait_ms: i32, acknowledges: bool) -> World {
        let leader = Fake::start(fetch_version_max).await;
        World {
            policy: Arc::new(Follower {
                port: leader.port,
                wait_ms,
                acknowledges,
                linger: Mutex::default(),
                told: Mutex::default(),
            }),
            fetchers: FetcherManager::default(),
            leader,
        }
    }

    /// Has exactly these fetched, or makes the fetcher scan the same again.
    fn assign(&mut self, replicas: &[&Arc<Replica>]) {
        let key = FetcherKey {
            broker: NodeId(NODE),
            index: 0,
        };
        let group = replicas.iter().map(|&r| r.clone()).collect();
        self.fetchers
            .assign(&self.policy, BTreeMap::from([(key, group)]));
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let wait = async {
            while !holds() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        timeout(WAIT_MAX, wait)
            .await
            .unwrap_or_else(|_| panic!("not within time: {what}"));
    }

    fn batches(&self, topic: &str) -> Vec<Bytes> {
        self.leader.state.lock().topics[topic].1[0].batches.clone()
    }
}

/// Batches of ten records each from `bases`, of one leader epoch.
fn history(epoch: i32, bases: &[i64]) -> Vec<Bytes> {
    let of = |&base: &i64| batch(base, epoch, 10, "leader");
    bases.iter().map(of).collect()
}

#[tokio::test]
async fn a_follower_copies_as_the_replica_that_it_is() {
    // What the leader announces, whether topics have ids, and what follows: version of Fetch and
    // epoch of the replica in it.
    for (announced, by_id, version, epoch) in [
        (16, true, 16, REPLICA_EPOCH),
        (16, false, 12, -1),
        (11, false, 11, -1),
    ] {
        let mut world = World::start(announced).await;
        world.leader.state.lock().grants_sessions = true;
        world.leader.put("a", 4, history(4, &[0, 10, 20]));
        world.leader.put("b", 2, history(2, &[0]));
        let id_of = |topic: &str| by_id.then(|| world.leader.state.lock().topics[topic].0);
        let a = Replica::of("a", id_of("a"), 4);
        let b = Replica::of("b", id_of("b"), 2);
        // It has the first batch already.
        a.log().batches = history(4, &[0]);
        world.assign(&[&a, &b]);
        world
            .until("both are whole", || a.end() == 30 && b.end() == 10)
            .await;
        assert_eq!(a.log().batches, world.batches("a"));
        assert_eq!(b.log().batches, world.batches("b"));
        world
            .leader
            .with("b", |p| p.batches.extend(history(2, &[10])));
        world.until("the new record came", || b.end() == 20).await;
        let replicas = world.leader.state.lock().replicas.clone();
        assert_eq!(Vec::from_iter(replicas), [(version, REPLICA_ID, epoch)]);
        // What is recorded came from good responses, and the engine records each of them once.
        world
            .until("all is recorded", || {
                a.log().recorded == 20 && b.log().recorded == 20
            })
            .await;
        world
            .until("both hear that there is nothing new", || {
                a.log().nothing_new > 0 && b.log().nothing_new > 0
            })
            .await;
        world.fetchers.shutdown().await;
        let asked = world.leader.requests(ApiKey::FETCH);
        let told = world.policy.told.lock();
        // One request may be without its response.
        assert!(
            (asked - 1..=asked).contains(&told.answered),
            "{} of {asked}",
            told.answered
        );
        assert!(told.failures.is_empty(), "{:?}", told.failures);
    }
}

#[tokio::test]
async fn a_mirror_keeps_the_request_of_an_idle_partition_until_something_changes() {
    let mut world = World::new(16, 50, false).await;
    world.leader.state.lock().grants_sessions = true;
    world.leader.put("a", 0, history(0, &[0]));
    let (idle, fenced) = (Replica::new("a", 0), Replica::new("b", 0));
    world.leader.put("b", 1, history(0, &[0]));
    world.assign(&[&idle, &fenced]);
    let scans = || idle.log().nothing_new;
    world.until("it has become idle", || scans() >= 3).await;
    let renewed = idle.log().renewed;
    let seen = scans();
    world.until("it is confirmed", || scans() >= seen + 2).await;
    assert_eq!(idle.log().renewed, renewed);

    // A partition that is not being fetched needs no nudge.
    fenced.become_follower_at(1);
    world
        .until("the other resumes", || fenced.end() == 10)
        .await;
    assert_eq!(idle.log().renewed, renewed);

    world.assign(&[&idle, &fenced]);
    world
        .until("a nudge renews it", || idle.log().renewed > renewed)
        .await;
    world
        .leader
        .with("a", |p| p.batches.extend(history(0, &[10])));
    world
        .until("a new record arrives", || idle.end() == 20)
        .await;
    world.fetchers.shutdown().await;
}

#[tokio::test]
async fn no_partition_waits_for_the_end_of_a_long_poll_of_others() {
    let wait_ms = i32::try_from(WAIT_MAX.as_millis()).expect("a wait") * 3;
    let mut world = World::with_wait(16, wait_ms).await;
    for topic in ["a", "b", "c"] {
        world.leader.put(topic, 0, history(0, &[0]));
    }
    let [a, b, c] = ["a", "b", "c"].map(|topic| Replica::new(topic, 0));
    b.log().blocked_until = Some(tokio::time::Instant::now() + Duration::from_millis(300));
    world.assign(&[&a, &b]);
    world.until("one is whole", || a.end() == 10).await;
    world
        .until("one is asked for when it may be", || b.end() == 10)
        .await;
    world.assign(&[&a, &b, &c]);
    world.until("one joins", || c.end() == 10).await;
    world.fetchers.shutdown().await;
}

#[tokio::test]
async fn a_broker_that_a_response_names_is_told() {
    for (version, told) in [(16, true), (15, false)] {
        let mut world = World::start(version).await;
        world.leader.put("t", 0, history(0, &[0]));
        world.leader.state.lock().endpoints = vec![NodeEndpoint {
            node_id: 9,
            host: "elsewhere".into(),
            port: 9092,
            ..Default::default()
        }];
        let id = world.leader.state.lock().topics["t"].0;
        let replica = Replica::of("t", Some(id), 0);
        world.assign(&[&replica]);
        world.until("it is whole", || replica.end() == 10).await;
        world
            .until("the next response came", || {
                world.policy.told.lock().answered > 1
            })
            .await;
        let brokers = world.policy.told.lock().brokers.clone();
        assert_eq!(brokers.contains(&(9, "elsewhere".into(), 9092)), told);
        world.fetchers.shutdown().await;
    }
}

#[tokio::test]
async fn a_throttle_is_told_for_all_partitions_and_waited_for() {
    const THROTTLE_MS: i32 = 70;
    let mut world = World::start(16).await;
    world.leader.put("a", 0, history(0, &[0]));
    world.leader.put("b", 0, history(0, &[0]));
    let (a, b) = (Replica::new("a", 0), Replica::new("b", 0));
    world.assign(&[&a, &b]);
    world
        .until("both are whole", || a.end() == 10 && b.end() == 10)
        .await;
    world.leader.state.lock().throttle_ms = THROTTLE_MS;
    let told = || world.policy.told.lock().held_back.clone();
    world.until("it is told", || !told().is_empty()).await;
    let before = world.leader.requests(ApiKey::FETCH);
    tokio::time::sleep(Duration::from_millis(350)).await;
    let asked = world.leader.requests(ApiKey::FETCH) - before;
    assert!((1..=6).contains(&asked), "{asked} in five throttle times");
    let reason = HeldBackReason::Throttled(THROTTLE_MS);
    assert!(
        told().iter().all(|told| *told == (2, reason)),
        "{:?}",
        told()
    );
    world.leader.state.lock().throttle_ms = 0;
    world
        .leader
        .with("b", |p| p.batches.extend(history(0, &[10])));
    world.until("it goes on", || b.end() == 20).await;
    world.fetchers.shutdown().await;
}

#[tokio::test]
async fn the_log_start_of_a_replica_is_told_with_each_request() {
    let mut world = World::start(16).await;
    world.leader.put("t", 0, history(0, &[0, 10]));
    let seen = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let seen_by_leader = seen.clone();
    world.leader.lie(move |_, asked, _| {
        let position = (
            asked.log_start_offset,
            asked.fetch_offset,
            asked.last_fetched_epoch,
        );
        seen_by_leader.lock().push(position);
    });
    let replica = Replica::new("t", 0);
    replica.log().start = 10;
    world.assign(&[&replica]);
    world.until("it is whole", || replica.end() == 20).await;
    world
        .until("it asks at its new end", || {
            seen.lock().contains(&(10, 20, 0))
        })
        .await;
    assert_eq!(seen.lock().first(), Some(&(10, 10, -1)));
    world.fetchers.shutdown().await;
}

#[tokio::test]
async fn a_follower_whose_log_diverged_cuts_it_and_goes_on_by_itself() {
    let mut world = World::start(16).await;
    let mut batches = history(4, &[0, 10]);
    batches.extend(history(5, &[20, 30]));
    world.leader.put("t", 5, batches);
    let replica = Replica::new("t", 5);
    // A tail of epoch 4 that the new leader never had.
    replica.log().batches = history(4, &[0, 10, 20]);
    world.assign(&[&replica]);
    world
        .until("it has the leader's history", || replica.end() == 40)
        .await;
    assert_eq!(replica.log().batches, world.batches("t"));
    assert_eq!(replica.log().truncated_to, [20]);
    world.fetchers.shutdown().await;
}

#[tokio::test]
async fn a_fenced_follower_waits_for_its_new_epoch_and_holds_up_no_neighbour() {
    let mut world = World::start(16).await;
    world.leader.put("a", 5, history(5, &[0]));
    world.leader.put("b", 5, history(5, &[0]));
    let (fenced, good) = (Replica::new("a", 4), Replica::new("b", 5));
    world.assign(&[&fenced, &good]);
    world.until("one is whole", || good.end() == 10).await;
    world
        .until("the other was told", || !fenced.log().errors.is_empty())
        .await;
    world
        .leader
        .with("b", |p| p.batches.extend(history(5, &[10])));
    world
        .until("the neighbour goes on", || good.end() == 20)
        .await;
    let errors = fenced.log().errors.clone();
    assert_eq!(errors, [ErrorCode::FENCED_LEADER_EPOCH], "asked once");
    world
        .until("the good one has nothing new", || {
            good.log().nothing_new > 0
        })
        .await;
    assert_eq!(fenced.log().nothing_new, 0, "nobody asked for it");
    fenced.become_follower_at(5);
    world.assign(&[&fenced, &good]);
    world.until("it goes on", || fenced.end() == 10).await;
    world
        .until("it has nothing new", || fenced.log().nothing_new > 0)
        .await;
    world.fetchers.shutdown().await;
}

#[tokio::test]
async fn a_follower_behind_the_leaders_log_start_begins_anew_there() {
    let mut world = World::start(16).await;
    world.leader.put("t", 0, history(0, &[100, 110]));
    let replica = Replica::new("t", 0);
    replica.log().batches = history(0, &[0]);
    world.assign(&[&replica]);
    world.until("it is whole", || replica.end() == 120).await;
    assert_eq!(replica.log().batches, world.batches("t"));
    assert_eq!(replica.log().errors, [ErrorCode::OFFSET_OUT_OF_RANGE]);
    world.fetchers.shutdown().await;
}

#[tokio::test]
async fn a_connection_that_breaks_ends_the_fetcher_with_its_error() {
    let mut world = World::start(16).await;
    world.leader.put("t", 0, history(0, &[0]));
    let replica = Replica::new("t", 0);
    world.assign(&[&replica]);
    world.until("it is whole", || replica.end() == 10).await;
    world.leader.hang_up();
    let ended = timeout(WAIT_MAX, world.fetchers.ended())
        .await
        .expect("it ends");
    let tarn_fetch::Outcome::Ended(end) = ended.outcome else {
        panic!("no panic");
    };
    assert!(end.answered);
    let error = format!("{:?}", end.error.expect("it ended with one"));
    assert_eq!(world.policy.told.lock().failures, [error], "told once");
    world
        .leader
        .with("t", |p| p.batches.extend(history(0, &[10])));
    world.assign(&[&replica]);
    world
        .until("a new fetcher goes on", || replica.end() == 20)
        .await;
    world.fetchers.shutdown().await;
}
