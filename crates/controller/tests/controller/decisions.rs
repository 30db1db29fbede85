//! Guards: a decision can be made on every node, and each is made exactly once, whatever becomes of
//! the leader.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::support::quorum::{Quorum, set};
use crate::support::registration;
use tarn_controller::{ApiError, Controller};
use tarn_metadata::{ConfigResource, Image, ResourceType};
use tarn_types::NodeId;
use tarn_wire::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest, ConfigRecord};
use tarn_wire::{ErrorCode, Uuid};
use tokio::task::JoinSet;

const COUNTER: &str = "counter";

fn counted(image: &Image) -> i64 {
    let everywhere = ConfigResource::new(ResourceType::BROKER, "");
    let value = image.config(&everywhere, COUNTER);
    value.map_or(0, |value| value.parse().unwrap())
}

/// Adds one to a counter that all nodes share; gives what it is then.
async fn count(controller: &Controller) -> i64 {
    let counted = controller.submit("count", |image, _| {
        let next = counted(image) + 1;
        let record = ConfigRecord {
            resource_type: 4,
            name: COUNTER.into(),
            value: Some(next.to_string().into()),
            ..Default::default()
        };
        Ok::<_, ApiError>((vec![record.into()], next))
    });
    counted.await.unwrap()
}

/// Counts on these nodes, some tasks on each, until the returned set is joined.
fn count_on(quorum: &Quorum, nodes: &[i32], times: usize) -> JoinSet<Vec<i64>> {
    let mut tasks = JoinSet::new();
    for id in nodes {
        for _ in 0..3 {
            let controller = quorum.controller(*id).clone();
            tasks.spawn(async move {
                let mut seen = Vec::new();
                for _ in 0..times {
                    seen.push(count(&controller).await);
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                seen
            });
        }
    }
    tasks
}

async fn each_once(quorum: &Quorum, tasks: JoinSet<Vec<i64>>, before: i64) -> i64 {
    let numbers: Vec<i64> = tasks.join_all().await.concat();
    let distinct: BTreeSet<i64> = numbers.iter().copied().collect();
    let all: BTreeSet<i64> = (before + 1..=before + numbers.len() as i64).collect();
    assert_eq!(distinct, all, "every decision counts once");
    let leader = quorum.leader().await;
    let end = counted(&quorum.controller(leader).image());
    assert_eq!(end, before + numbers.len() as i64);
    end
}

#[tokio::test(flavor = "multi_thread")]
async fn each_decision_is_made_once_though_leaders_die_under_it() {
    let mut quorum = Quorum::start().await;
    let mut end = 0;
    for _ in 0..3 {
        let leader = quorum.leader().await;
        let others: Vec<i32> = quorum
            .ids()
            .into_iter()
            .filter(|id| *id != leader)
            .collect();
        let tasks = count_on(&quorum, &others, 40);
        tokio::time::sleep(Duration::from_millis(60)).await;
        quorum.kill(leader).await;
        end = each_once(&quorum, tasks, end).await;
        quorum.revive(leader).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_loses_its_followers_finds_out_what_it_has_decided() {
    let mut quorum = Quorum::start().await;
    let mut end = 0;
    for _ in 0..3 {
        let leader = quorum.leader().await;
        let tasks = count_on(&quorum, &quorum.ids(), 40);
        tokio::time::sleep(Duration::from_millis(60)).await;
        // The others elect one of them; this one follows it.
        quorum.deafen(leader).await;
        end = each_once(&quorum, tasks, end).await;
        quorum.restore(leader).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_comes_too_late_again_and_again_gets_its_turn() {
    let quorum = Quorum::start().await;
    let leader = quorum.leader().await;
    let busy = quorum.controller(leader).clone();
    let mut writers = JoinSet::new();
    for writer in 0..8 {
        let busy = busy.clone();
        writers.spawn(async move {
            loop {
                set(&busy, &format!("busy{writer}"), "v").await.unwrap();
            }
        });
    }
    let other = quorum.controller(leader % 3 + 1);
    for _ in 0..10 {
        let asked = Instant::now();
        count(other).await;
        let waited = asked.elapsed();
        assert!(waited < Duration::from_secs(3), "{waited:?}");
        println!("decided after {waited:?} beside others");
    }
    writers.shutdown().await;
    for _ in 0..10 {
        let asked = Instant::now();
        count(other).await;
        println!("decided after {:?} alone", asked.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_vote_follows_and_decides() {
    let mut quorum = Quorum::start().await;
    quorum.leader().await;
    quorum.add_observer(4).await;
    let observer = quorum.controller(4).clone();
    let caught_up = observer.wait_caught_up();
    tokio::time::timeout(crate::support::quorum::WAIT_MAX, caught_up)
        .await
        .unwrap();
    assert_eq!(count(&observer).await, 1);
    let epoch = observer
        .register_and_unfence(registration(4))
        .await
        .unwrap();
    let beat = BrokerHeartbeatRequest {
        broker_id: 4,
        broker_epoch: epoch,
        current_metadata_offset: observer.image().offset(),
        cordoned_log_dirs: None,
        ..Default::default()
    };
    let answer = observer.heartbeat(beat).await;
    assert_eq!((answer.error_code, answer.is_fenced), (0, false));
    let leader = quorum.leader().await;
    // Another process with its id, and without its directories.
    let second = BrokerRegistrationRequest {
        log_dirs: vec![Uuid::from_halves(9, 9)],
        ..registration(4)
    };
    let refused = quorum.controller(leader).register_broker(second).await;
    let duplicate = ErrorCode::DUPLICATE_BROKER_REGISTRATION.0;
    assert_eq!(refused.error_code, duplicate);
    quorum.kill(leader).await;
    assert_eq!(count(&observer).await, 2);
    quorum.equal_images().await;
}

/// Waits until a node sees this broker fenced; gives how long it took.
async fn fenced_after(quorum: &Quorum, broker: i32) -> Duration {
    let since = Instant::now();
    let fenced = || async {
        let mut nodes = quorum.ids().into_iter();
        let fences = |id: i32| {
            quorum
                .controller(id)
                .image()
                .broker(NodeId(broker))?
                .fenced
                .then_some(())
        };
        nodes.find_map(fences)
    };
    quorum.wait("fencing", fenced).await;
    since.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_process_died_is_fenced_long_before_its_session_ends() {
    // No session expires during the test.
    let session = Duration::from_secs(3_600);
    let mut quorum =
        Quorum::start_with(move |settings| settings.broker_session_timeout = session).await;
    for id in 1..=3 {
        let controller = quorum.controller(id);
        controller
            .register_and_unfence(registration(id))
            .await
            .unwrap();
    }
    let leader = quorum.leader().await;
    // Fetches show that they live, without any heartbeat.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let image = quorum.equal_images().await;
    assert!(!image.is_empty());
    let live = quorum.controller(leader).image().active_brokers().count();
    assert_eq!(live, 3);
    let follower = leader % 3 + 1;
    quorum.kill(follower).await;
    let took = fenced_after(&quorum, follower).await;
    println!("a follower was fenced after {took:?}");
    quorum.revive(follower).await;
    quorum.equal_images().await;
    quorum.kill(leader).await;
    let took = fenced_after(&quorum, leader).await;
    println!("the leader was fenced after {took:?}");
}
