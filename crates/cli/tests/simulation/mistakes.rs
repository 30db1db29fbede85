//! Mistakes and intended deletions on a Kafka in use, which an operator answers as advised.

use tarn_model::in_use::Topic;
use tarn_model::in_use::mistakes::{Change, Event, Feature};
use tarn_model::returns::mistakes::Plan;
use tarn_model::scratch;

use crate::{child, edited_plan, run_selected, steps_of};

/// The seeds of a default run. They include an accept, a rerun after a kill, and an abandonment
/// after Ctrl-C.
const SEEDS: [u64; 3] = [2, 3, 13];

fn check(plan: &Plan) -> String {
    steps_of(|dir| child::mistakes(plan, dir))
}

#[test]
fn generated_mistakes_harm_no_application() {
    if let Some(json) = edited_plan() {
        return println!("{}", check(&serde_json::from_slice(&json).unwrap()));
    }
    run_selected(SEEDS.into_iter(), |seed, dir| {
        child::mistakes(&Plan::generate(seed), dir)
    });
}

/// The two runs are equal until the undo. The second one shows that the oracle can fail.
#[test]
fn a_recreated_topic_at_its_size_limit_loses_newer_records_only_with_consent() {
    let mut plan = Plan::script([Event::mistake(Change::RecreateTopic, Topic::Metrics)]);
    check(&plan);
    plan.extra_option = Some("--accept-removal".into());
    let failure = child::mistakes(&plan, scratch("careless").path()).unwrap_err();
    let harm = "[RecordsGone { topic: Metrics,";
    assert!(failure.starts_with(harm), "{failure}");
}

#[test]
fn a_table_that_loses_its_policy_gets_back_its_old_keys_and_keeps_its_new_values() {
    let event = Event::mistake(Change::LoseCleanupPolicy, Topic::Prices);
    check(&Plan::script([event]));
}

#[test]
fn running_groups_get_no_record_twice_or_late_unless_the_operator_has_chosen_that() {
    let mut event = Event::mistake(Change::DeleteRecords(50), Topic::Orders);
    event.pause_ms = 10_000;
    let mut plan = Plan::script([event]);
    plan.setting.point_interval_ms = 1_000;
    plan.features.remove(&Feature::WritesDuringUndo);
    plan.features.insert(Feature::RunningGroup);
    let steps = check(&plan);
    assert!(steps.contains("The applications stop"), "{steps}");
    let mut commands = steps
        .lines()
        .filter(|line| line.contains("$ tarn mirror undo"));
    assert!(
        commands.all(|line| !line.contains("--accept-repeats")),
        "{steps}"
    );
}
