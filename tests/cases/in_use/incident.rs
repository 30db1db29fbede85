//! The course of an incident: what fails when. The operator decides every command.

use std::time::Duration;

use serde_json::json;
use tarn_model::in_use::outage::{
    Habits, Operator, Phase, Scene as _, Step, shows_writes_on_kafka,
};
use tarn_model::in_use::{Bounds, Result, Topic};
use tarn_tests::driver::Cluster;
use tarn_tests::link::Condition;
use tarn_tests::wait;

use super::fixture::passed;
use super::plan::{Feature, Moment, Plan};
use super::scene::Scene;
use super::transcript::note;
use crate::fixture::leave_open;

const COPY_LIMIT: Duration = Duration::from_secs(90);

/// Panics if the oracle finds a harm, which keeps the directories of both clusters.
pub(super) fn run(plan: &Plan) {
    let mut scene = Scene::start(plan);
    let mut operator = Operator::new(Habits {
        ctrl_c: plan.ctrl_c.clone(),
        answers: plan.answers,
        ..Habits::default()
    });
    scene.mirror_a_backlog();
    let mut bounds = passed(run_outage(&mut scene, &mut operator, plan.second_failure));
    if plan.repeats() {
        if plan.last_milestone().is_none() {
            scene.mirror_a_backlog();
        }
        bounds.include(passed(run_outage(&mut scene, &mut operator, None)));
    }
    passed(scene.judge(&bounds));
    scene.fixture.check_tarn();
}

/// Leads to a healthy mirror, or to the milestone of a second failure. Returns the bounds that the
/// applications must keep.
fn run_outage(
    scene: &mut Scene,
    operator: &mut Operator,
    second_failure: Option<Moment>,
) -> Result<Bounds> {
    scene.fixture.set_link(Condition::Closed);
    if !scene.plan.has(Feature::NoLoss) && scene.has_returned() {
        scene.work_unmirrored();
    }
    scene.stop_kafka();
    scene.is_paused = true;
    operator.fail_over(scene)?;
    scene.is_paused = false;
    scene.move_applications();
    scene.work_after_failover();
    if second_failure == Some(Moment::FailedOver) {
        scene.fixture.crash_tarn();
        scene.work_after_failover();
    }
    scene.start_kafka();
    scene.restore_link();
    if scene.plan.has(Feature::IdleTopic) {
        operator.await_verdict(scene, "writes on Kafka", shows_writes_on_kafka)?;
    }

    let is_on_way_back = |moment: &Moment| !matches!(moment, Moment::FailedOver | Moment::Resumed);
    let mut pending = second_failure.filter(is_on_way_back);
    while let Some(step) = operator.next_step(scene)? {
        if let Some(moment) = pending
            && fail_if_due(scene, operator, moment, &step)?
        {
            pending = None;
            operator.progress.excuse();
        } else {
            let outcome = operator.follow(scene, &step)?;
            let ends_early = pending.is_some() && scene.plan.last_milestone().is_some();
            if ends_early && outcome.report["cutOver"] == true {
                scene.stop_on_tarn()?;
                if pending.take() == Some(Moment::AfterMove) {
                    // The status says to start the applications on Kafka.
                    operator.next_step(scene)?;
                }
                break;
            }
        }
    }
    assert_eq!(pending, None, "the advice has never reached this moment");
    scene.applications.stop_streams(&scene.fixture.kafka);
    Ok(operator.take_bounds())
}

/// Causes the second failure if this step begins its moment, and returns whether it has done so.
fn fail_if_due(
    scene: &mut Scene,
    operator: &mut Operator,
    moment: Moment,
    step: &Step,
) -> Result<bool> {
    match (moment, step.phase) {
        (Moment::BeforeCopy, Phase::Failback) => {
            scene.fixture.set_link(Condition::Closed);
            scene.work_after_failover();
            scene.is_paused = true;
            operator.await_verdict(scene, "no step", |verdict| verdict["action"].is_null())?;
            scene.is_paused = false;
        }
        (Moment::DuringCopy, Phase::Failback) => {
            let Some(line) = operator.preview(scene, step)? else {
                return Ok(false);
            };
            interrupt_copy(scene, &format!("{line} --yes"));
            scene.work_after_failover();
        }
        _ => return Ok(false),
    }
    scene.restore_link();
    Ok(true)
}

/// Runs a failback until Kafka has some of the copy, and then closes the link and kills the
/// command. An open transaction on Tarn keeps the command from ending before that.
fn interrupt_copy(scene: &mut Scene, line: &str) {
    const PRODUCER: &str = "unfinished";
    let tarn = Cluster {
        bootstrap: scene.fixture.tarn.bootstrap(),
    };
    leave_open(&tarn, Topic::Invoices.name(), PRODUCER, 1);
    let topics = [Topic::Orders, Topic::Invoices];
    let ends = |scene: &Scene| topics.map(|topic| scene.fixture.kafka.end_offset(topic.name()));
    let ends_before = ends(scene);
    let mut command = scene.fixture.shell.spawn(line);
    wait::until(COPY_LIMIT, "Kafka gets the first copied records", || {
        if let Err(error) = command.check_running() {
            panic!("{error:#}");
        }
        scene.work_if_due();
        let has_grown = ends(scene) != ends_before;
        has_grown.then_some(()).ok_or_else(|| command.tail(5))
    });
    scene.fixture.set_link(Condition::Closed);
    command.kill();
    note!("{}* The command is killed", command.output());
    for op in ["txn_abort", "producer_close"] {
        tarn.call(op, json!({"name": PRODUCER}));
    }
}
