//! The course of an incident in which data is deleted or overwritten on Kafka, by mistake or on
//! purpose. The operator decides every command.

mod damage;
mod operator;
mod plan;
mod scene;
mod users;

use self::damage::Damage;
use self::operator::Operator;
use self::plan::{Event, Feature, Intent, Plan};
use self::scene::Scene;
use super::seeds;

pub(super) fn run_all(selected: &[u64], threads: usize) {
    seeds::run_all(selected, threads, Plan::of, run);
}

/// Panics if the oracle finds a harm, which keeps the directories of both clusters.
fn run(plan: &Plan) {
    let mut scene = Scene::start(plan);
    let mut operator = Operator::default();
    for events in &plan.stages {
        scene.await_stage();
        let mut damages = cause_all(&mut scene, &mut operator, events);
        // An undo must leave the intended deletions alone, although nobody has accepted them yet.
        damages.sort_by_key(|damage| damage.intent == Intent::Intended);
        for damage in damages {
            operator.answer(&mut scene, damage);
        }
        operator.await_health(&scene);
    }
    scene.judge(&operator.bounds);
    scene.await_standby();
    operator.await_health(&scene);
    scene.fixture.check_tarn();
}

/// Causes the events of one stage, and returns what they have done to each topic.
fn cause_all(scene: &mut Scene, operator: &mut Operator, events: &[Event]) -> Vec<Damage> {
    let has_lag = scene.plan.has(Feature::Lag);
    if has_lag {
        scene.begin_lag();
    }
    let mut damages = Vec::new();
    for of_topic in events.chunk_by(|one, other| one.topic == other.topic) {
        let mut damage = Damage::begin(of_topic[0]);
        for event in of_topic {
            damage.cause(scene, event.change);
            if !has_lag {
                operator.await_command(scene, &damage);
            }
        }
        damages.push(damage);
    }
    if has_lag {
        scene.end_lag();
    }
    damages
}
