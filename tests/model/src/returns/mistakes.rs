//! Deletes or spoils data on a Kafka in use, by mistake or on purpose, and judges what Kafka has
//! once an operator has answered each event.
//!
//! A [`Plan`] says what happens and what was intended. The operator takes the undo or the accept
//! from the status. Only commands and their JSON are used, so a plan also runs on other builds.

mod plan;
mod scene;

use std::collections::BTreeMap;
use std::path::Path;

pub use super::world::Site;
pub use plan::{Plan, Setting};

use super::PROTECTED_ROUNDS;
use super::applications::Running;
use super::shell;
use super::world::World;
use crate::in_use::mistakes::{Damage, Operator, Scene as _};
use crate::incident::Faults;
use crate::requests::{MIRROR, Result};
use scene::Scene;

/// A restore point has every topic before the first event, and a deleted topic is noticed soon.
const MIRROR_CONFIGS: &str = "\
mirror.archive.point.interval.ms=1000
mirror.source.topic.deletion.after.ms=0
";

/// Runs a plan, with all files below `dir`.
///
/// # Errors
/// The harm that the oracle has found, or else the step that did not succeed. The events follow on
/// the same line.
pub fn run(plan: &Plan, host: &dyn Faults, dir: &Path) -> Result {
    play(plan, host, dir).map_err(|error| {
        let events = Vec::from_iter(plan.events().map(|event| event.to_string()));
        let error = error.replace('\n', " ");
        format!("{error} | Events: {}", events.join(", then "))
    })
}

fn play(plan: &Plan, host: &dyn Faults, dir: &Path) -> Result {
    let world = World::start(plan.setting.site, plan, host, dir)?;
    let mut scene = Scene::start(&world, plan)?;
    let mut operator = Operator::new(plan);
    shell::start_mirror(&world, MIRROR_CONFIGS)?;
    scene.applications.run_rounds(PROTECTED_ROUNDS)?;
    set_point_interval(&world, plan.setting.point_interval_ms)?;

    for events in &plan.stages {
        let mut damages = BTreeMap::<_, Damage>::new();
        for &event in events {
            if let Some(damage) = scene.cause(event)? {
                damages.entry(event.topic).or_insert(damage).last = event;
            }
        }
        if !damages.is_empty() {
            scene
                .applications
                .run_rounds(plan.setting.reaction_rounds)?;
            operator.answer(&mut scene, &Vec::from_iter(damages.into_values()))?;
            scene.applications.running = Running::ALL;
            operator.await_health(&mut scene)?;
        }
    }

    scene.applications.judge(&operator.bounds)?;
    operator.judge_order(&scene.applications.ledger)?;
    for topic in scene.applications.topics() {
        scene.judge_definition(topic)?;
        scene.await_mirrored(topic)?;
    }
    operator.await_health(&mut scene)
}

fn set_point_interval(world: &World<'_>, interval_ms: u64) -> Result {
    let config = format!("mirror.archive.point.interval.ms={interval_ms}");
    let outcome = shell::run(
        world,
        &format!("tarn mirror config {MIRROR} --set {config}"),
    )?;
    match outcome.code {
        0 => Ok(()),
        _ => Err(format!("config failed: {}", outcome.error())),
    }
}
