//! Follows the status's advice from an outage back to Kafka, and judges what Kafka has afterwards.
//!
//! Cluster A has mirroring disabled and stands in for a Kafka that has been in use. Cluster B
//! mirrors it with the default configs, or with the file that `tarn mirror setup` writes. A
//! [`Plan`] says what goes wrong, but names no command: the operator takes those from the
//! status. [`mistakes`] has the same clusters, applications and oracle, and deletes data instead.

mod applications;
pub mod mistakes;
mod plan;
mod scene;
mod shell;
mod topics;
mod world;

use std::path::Path;

pub use plan::{Failure, Forgotten, Outage, Pace, Plan, SecondFailure};

use crate::in_use::Bounds;
use crate::in_use::outage::{Operator, Phase};
use crate::incident::Faults;
use crate::operator::Milestone;
use crate::requests::Result;
use applications::{Applications, OUTAGE_WORKLOAD};
use scene::Scene;
use world::{KAFKA, World};

/// The rounds in which the applications run on Kafka with a healthy mirror.
const PROTECTED_ROUNDS: usize = 2;
/// The markers of a larger gap would displace metrics, which the oracle does not allow for.
const OFFSET_GAP: &str = "mirror.failover.offset.gap=4\n";

/// Runs a plan, with all files below `dir`.
///
/// # Errors
/// The harm that the oracle has found, or else the step that did not succeed.
pub fn run(plan: &Plan, host: &dyn Faults, dir: &Path) -> Result {
    let world = World::start(plan.site(), plan, host, dir)?;
    let mut applications = Applications::start(&world, OUTAGE_WORKLOAD)?;
    if plan.has_excluded_topic {
        applications.write_log(KAFKA)?;
    }
    if plan.is_distant {
        world.make_kafka_distant();
    }
    shell::start_mirror(&world, if plan.has_gap { OFFSET_GAP } else { "" })?;
    applications.run_rounds(PROTECTED_ROUNDS)?;

    world.break_link();
    applications.run_rounds(plan.unmirrored_rounds)?;
    if plan.outage == Outage::Real {
        world.kill_kafka()?;
    }
    let mut scene = Scene::new(applications, plan);
    let mut operator = Operator::new(plan.habits());
    operator.fail_over(&mut scene)?;
    scene.applications.move_to_tarn(plan)?;
    scene.applications.run_rounds(plan.outage_rounds)?;

    world.end_outage()?;
    scene.applications.run_rounds(plan.reaction_rounds)?;
    let mut bounds = Bounds::default();
    while let Some(step) = operator.next_step(&mut scene)? {
        operator.follow(&mut scene, &step)?;
        if let Some((phase, rounds)) = scene.due_outage.take() {
            if rounds > 0 {
                // The status may say to start the applications on Kafka.
                operator.next_step(&mut scene)?;
                scene.applications.run_rounds(rounds)?;
            }
            bounds.include(survive_outage(&mut scene, &mut operator, phase)?);
        }
    }
    bounds.include(operator.take_bounds());
    scene.applications.judge(&bounds)
}

/// Kafka fails during this phase of a failback. Returns the bounds of the abandoned return.
fn survive_outage(scene: &mut Scene<'_>, operator: &mut Operator, phase: Phase) -> Result<Bounds> {
    let world = scene.applications.world;
    world.kill_kafka()?;
    let mut bounds = Bounds::default();
    if phase != Phase::After(Milestone::Copy) {
        scene.applications.stop_on_tarn()?;
        bounds = operator.take_bounds();
        operator.fail_over(scene)?;
    }
    scene.applications.restart_on_tarn()?;
    scene.applications.run_rounds(2)?;
    world.end_outage()?;
    Ok(bounds)
}
