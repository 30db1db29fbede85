//! The course of an incident: what fails when. The operator decides every command.

use std::time::Duration;

use serde_json::json;
use tarn_model::in_use::{Bounds, Topic};
use tarn_tests::driver::Cluster;
use tarn_tests::link::Condition;
use tarn_tests::wait;

use super::advice::Advice;
use super::fixture::assert_harmless;
use super::operator::Operator;
use super::plan::{Feature, Phase, Plan};
use super::scene::Scene;
use super::shell::DRY_RUN;
use super::transcript::note;
use crate::fixture::leave_open;

const COPY_LIMIT: Duration = Duration::from_secs(90);

/// Panics if the oracle finds a harm, which keeps the directories of both clusters.
pub(super) fn run(plan: &Plan) {
    let mut scene = Scene::start(plan);
    let mut bounds = run_outage(&mut scene, plan.second_failure);
    if plan.second_failure == Some(Phase::Resumed) {
        bounds.include(run_outage(&mut scene, None));
    }
    assert_harmless(&scene.judge(&bounds));
    scene.fixture.check_tarn();
}

/// Leads from a healthy mirror to a healthy mirror, and returns what the plans have announced.
fn run_outage(scene: &mut Scene, second_failure: Option<Phase>) -> Bounds {
    let mut operator = Operator::new(&scene.plan);
    scene.mirror_a_backlog();
    scene.fixture.set_link(Condition::Closed);
    if !scene.plan.has(Feature::NoLoss) {
        scene.work_unmirrored();
    }
    scene.stop_kafka();
    operator.fail_over(&scene.fixture.shell);
    scene.move_applications();
    scene.work_after_failover();
    if second_failure == Some(Phase::FailedOver) {
        scene.fixture.crash_tarn();
        scene.work_after_failover();
    }
    scene.start_kafka();
    scene.restore_link();
    if scene.plan.has(Feature::IdleTopic) {
        operator.await_writes_on_kafka(scene);
    }

    let is_on_way_back = |phase: &Phase| !matches!(phase, Phase::FailedOver | Phase::Resumed);
    let mut pending = second_failure.filter(is_on_way_back);
    while let Some(advice) = operator.next_advice(scene) {
        if pending.is_some_and(|phase| fail_if_due(scene, &mut operator, phase, &advice)) {
            pending = None;
            operator.progress.excuse();
        } else {
            operator.follow(scene, &advice);
        }
    }
    assert_eq!(pending, None, "the advice has never reached this phase");
    scene.return_applications();
    scene.applications.stop_streams(&scene.fixture.kafka);
    operator.bounds
}

/// Causes the second failure if this advice begins its phase, and returns whether it has done so.
fn fail_if_due(scene: &mut Scene, operator: &mut Operator, phase: Phase, advice: &Advice) -> bool {
    match phase {
        Phase::BeforeCopy if advice.fails_back() => {
            scene.fixture.set_link(Condition::Closed);
            scene.work_after_failover();
            operator.await_advice_to_wait(&scene.fixture.shell);
        }
        Phase::DuringCopy if advice.fails_back() => {
            if operator.preview(scene, &advice.line).code != 0 {
                return false;
            }
            interrupt_copy(scene, &(advice.line.replace(DRY_RUN, "") + " --yes"));
            scene.work_after_failover();
        }
        Phase::BeforeResume if advice.resumes() => {
            scene.fixture.set_link(Condition::Closed);
            scene.fixture.crash_tarn();
        }
        _ => return false,
    }
    scene.restore_link();
    true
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
