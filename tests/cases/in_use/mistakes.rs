//! The course of an incident in which data is deleted or overwritten on Kafka, by mistake or on
//! purpose. The operator decides every command.

mod damage;
mod plan;
mod scene;
mod users;

use tarn_model::in_use::Result;
use tarn_model::in_use::mistakes::{Damage, Event, Operator};

pub(super) use self::plan::plan_of;
use self::plan::{Plan, Setting};
use self::scene::Scene;
use super::fixture::passed;

/// Panics if the oracle finds a harm, which keeps the directories of both clusters.
pub(super) fn run(plan: &Plan) {
    let mut scene = Scene::start(plan);
    let mut operator = Operator::new(plan);
    for events in &plan.stages {
        scene.await_stage(events[0]);
        let mut damages = passed(cause_all(&mut scene, &mut operator, events));
        // An undo must leave the intended deletions alone, although nobody has accepted them yet.
        damages.sort_by_key(|damage| damage.first.is_intended);
        passed(operator.answer(&mut scene, &damages));
        passed(operator.await_health(&mut scene));
    }
    passed(scene.judge(&operator.bounds));
    passed(operator.judge_order(&scene.users.applications.ledger));
    scene.await_standby();
    passed(operator.await_health(&mut scene));
    scene.fixture.check_tarn();
}

/// Causes the events of one stage, and returns once the status shows what they have done.
fn cause_all(
    scene: &mut Scene,
    operator: &mut Operator<'_, Setting>,
    events: &[Event],
) -> Result<Vec<Damage>> {
    let has_lag = events.iter().any(|event| event.has_lag);
    if has_lag {
        scene.begin_lag();
    }
    let mut damages = Vec::new();
    for of_topic in events.chunk_by(|one, other| one.topic == other.topic) {
        let mut damage = damage::cause(scene, of_topic[0])?;
        for &event in &of_topic[1..] {
            scene.await_notice(&damage);
            operator.await_command(scene, &damage)?;
            damage.last = damage::cause(scene, event)?.last;
        }
        damages.push(damage);
    }
    if has_lag {
        scene.end_lag();
    }
    for damage in &damages {
        scene.await_notice(damage);
        operator.await_command(scene, damage)?;
    }
    Ok(damages)
}
