//! Seeded round trips from Apache Kafka to Tarn and back, with applications on both. Whatever a
//! command claims is compared with the outcome. See `docs/development/testing.md`.

mod audit;
mod claims;
mod cluster;
mod comparison;
mod distance;
mod failback;
mod failover;
mod faults;
mod names;
mod partial;
mod plan;
mod scene;
mod sink;
mod snapshot;
mod standby;
mod workload;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use tarn_model::numbers;

use self::plan::{Plan, TRIPS_PER_SEED, Trip};
use self::scene::{Primary, Scene};
use crate::cluster::kills::number_of;

/// Its first trip has a deposed leader and a suspended command. Its second has a rebuilt Kafka, and
/// a stalled follower on Tarn.
const DEFAULT_SEED: usize = 151;
const DEFAULT_TRIPS: usize = 2;

/// The plans that the environment selects.
fn plans() -> Vec<Plan> {
    let trips = number_of("TARN_TEST_TRIPS", DEFAULT_TRIPS);
    if let Some(seeds) = numbers("TARN_TEST_TRIP_SEED") {
        return Vec::from_iter(seeds.into_iter().map(|seed| Plan::of(seed, trips)));
    }
    let first = number_of("TARN_TEST_FIRST_TRIP_SEED", DEFAULT_SEED) as u64;
    let remaining = (1..=trips).rev().step_by(TRIPS_PER_SEED);
    Vec::from_iter(
        (first..)
            .zip(remaining)
            .map(|(seed, trips)| Plan::of(seed, trips)),
    )
}

fn run_trip(scene: &mut Scene<'_>, trip: &Trip) {
    let is_ready = failover::prepare(scene, trip);
    let failover = failover::run(scene, trip, is_ready);
    failback::run(scene, trip, &failover);
    scene.standby.await_copy(&scene.kafka, &scene.tarn);
}

/// Panics if a claim was violated, which keeps Tarn's directory.
fn run_plan(primary: &Primary, plan: &Plan) {
    println!("seed {}: {:?}", plan.seed, plan.setup);
    let mut scene = Scene::start(primary, plan);
    scene.standby.await_copy(&scene.kafka, &scene.tarn);
    if distance::is_distant() {
        distance::copy_backlog_in_ranges(&mut scene);
    }
    for (index, trip) in plan.trips.iter().enumerate() {
        println!("seed {}, trip {index}: {trip:?}", plan.seed);
        let started = Instant::now();
        run_trip(&mut scene, trip);
        println!("  the trip took {:.1?}", started.elapsed());
    }
    scene.claims.assert_kept();
}

#[test(Sensitive)]
fn every_claim_holds_from_kafka_to_tarn_and_back() {
    let plans = plans();
    let Some(primary) = Primary::start() else {
        return;
    };
    assert!(!plans.is_empty(), "no trips are selected");
    let mut failures = Vec::new();
    for plan in &plans {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run_plan(&primary, plan))) {
            let message = panic.downcast_ref::<String>().map_or("", String::as_str);
            let summary = message.lines().next().unwrap_or_default();
            failures.push(format!("TARN_TEST_TRIP_SEED={}: {summary}", plan.seed));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Also lists the plans, so that one can search them for a combination.
#[test]
fn a_hundred_trips_contain_every_kind_of_step_and_trouble() {
    let mut text = String::new();
    for seed in 0..number_of("TARN_TEST_TRIPS", 0).max(100) / TRIPS_PER_SEED {
        let plan = Plan::of(seed as u64, TRIPS_PER_SEED);
        for (index, trip) in plan.trips.iter().enumerate() {
            text += &format!("seed {seed}, trip {index}: {:?} {trip:?}\n", plan.setup);
        }
    }
    println!("{text}");
    let kinds = "Transfer Hang Count Crash Put Delete( Append Read CreateTopic DeleteTopic Grow \
                 Configure ToggleAcl Idle Suspended Overlapping EarlyConsumer Rebuilt LostTopic \
                 Check Switchover Failover Failback DeposedLeader StalledFollower TooFewInSync \
                 BrokenLink NoQuorum";
    for kind in kinds.split(' ') {
        assert!(text.contains(kind), "no plan has {kind}");
    }
}
