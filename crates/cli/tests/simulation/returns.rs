//! Outages of a Kafka in use, after which an operator follows the status's advice.

use tarn_model::in_use::Topic;
use tarn_model::in_use::outage::{Answers, Phase};
use tarn_model::incident::Shape::{Combined, Single};
use tarn_model::operator::{CtrlC, Milestone};
use tarn_model::returns::{Failure, Forgotten, Outage, Pace, Plan, SecondFailure};
use tarn_model::scratch;

use crate::{child, edited_plan, run_selected, steps_of};

/// The number of seeds in a default run.
const RETURNS: u64 = 4;

fn check(plan: &Plan) -> String {
    steps_of(|dir| child::way_back(plan, dir))
}

fn failure(failure: Failure, phase: Phase, request: usize) -> SecondFailure {
    SecondFailure {
        phase,
        failure,
        request,
    }
}

/// Each moment has the fields of a [`CtrlC`].
fn after_move(moments: &[(usize, usize, u64)]) -> Vec<(Phase, CtrlC)> {
    let presses = moments.iter().map(|&(requests, new_apis, delay_ms)| CtrlC {
        requests,
        new_apis,
        delay_ms,
    });
    Vec::from_iter(presses.map(|ctrl_c| (Phase::After(Milestone::Move), ctrl_c)))
}

#[test]
fn generated_returns_harm_no_application() {
    if let Some(json) = edited_plan() {
        let plan = serde_json::from_slice(&json).unwrap();
        return println!("{}", check(&plan));
    }
    run_selected(0..RETURNS, |seed, dir| {
        child::way_back(&Plan::generate(seed), dir)
    });
}

/// The leader dies before it stores which transactions the failover has aborted, and a purge then
/// removes their markers.
#[test]
fn a_crash_during_the_failover_harms_no_application() {
    check(&Plan {
        seed: 6,
        has_acls: true,
        unmirrored_rounds: 0,
        outage_rounds: 3,
        has_new_topic: true,
        forgotten: Some(Forgotten::OnTarn),
        week_after: Some(Phase::Failback),
        second_failure: Some(failure(Failure::TarnNode, Phase::Failover, 18)),
        ..Plan::simple()
    });
}

/// The second failover precedes the repair of a table that Kafka has kept.
#[test]
fn a_table_that_has_failed_over_before_its_repair_needs_a_choice() {
    let steps = check(&Plan {
        seed: 118,
        has_tenants: true,
        pace: Pace::SteadyWithMember,
        records_per_round: 4,
        unmirrored_rounds: 1,
        outage_rounds: 2,
        second_failure: Some(failure(
            Failure::Kafka(0),
            Phase::After(Milestone::Move),
            usize::MAX,
        )),
        answers: Answers {
            replays: false,
            reconciles: false,
            keeps_offsets: true,
            copies: true,
        },
        ..Plan::simple()
    });
    assert!(steps.contains("preceded a repair"), "{steps}");
}

/// The topics are added to the mirror again, and Kafka fails before their truncation.
#[test]
fn a_salvage_leaves_out_the_copy_of_a_log_that_was_not_truncated() {
    check(&Plan {
        seed: 338,
        shapes: [Single, Single],
        has_default_mirror: true,
        records_per_round: 3,
        unmirrored_rounds: 1,
        outage_rounds: 1,
        reaction_rounds: 0,
        forgotten: Some(Forgotten::OnKafka(Topic::Orders)),
        second_failure: Some(failure(
            Failure::Kafka(0),
            Phase::After(Milestone::Move),
            38,
        )),
        answers: Answers {
            replays: true,
            reconciles: false,
            keeps_offsets: true,
            copies: true,
        },
        ..Plan::simple()
    });
}

#[test]
fn a_topic_at_its_size_limit_is_mirrored_again_across_a_gap() {
    check(&Plan {
        seed: 175,
        has_acls: true,
        records_per_round: 3,
        outage: Outage::BrokenLink,
        moved: vec![Topic::Traces, Topic::Readings, Topic::Orders],
        outage_rounds: 2,
        has_new_topic: true,
        second_failure: Some(failure(Failure::TarnNode, Phase::Unfence, 12)),
        ..Plan::simple()
    });
}

#[test]
fn an_old_producer_of_a_topic_that_is_idle_on_tarn_does_not_mislead_the_advice() {
    check(&Plan {
        seed: 4,
        shapes: [Combined, Single],
        has_acls: true,
        pace: Pace::Slow,
        records_per_round: 3,
        outage_rounds: 2,
        has_new_topic: true,
        idle: Some(Topic::Receipts),
        reaction_rounds: 4,
        forgotten: Some(Forgotten::OnKafka(Topic::Receipts)),
        second_failure: Some(failure(Failure::KafkaNode, Phase::Salvage, 14)),
        ctrl_c: after_move(&[(6, 0, 323), (0, 2, 829), (20, 0, 126)]),
        ..Plan::simple()
    });
}

#[test]
fn a_slow_producer_that_outlasts_the_copy_does_not_mislead_the_advice() {
    check(&Plan {
        seed: 34,
        has_acls: true,
        has_tenants: true,
        pace: Pace::Slow,
        records_per_round: 4,
        unmirrored_rounds: 2,
        reaction_rounds: 2,
        ..Plan::simple()
    });
}

#[test]
fn ctrl_c_while_the_topics_are_added_again_does_not_mislead_the_advice() {
    check(&Plan {
        seed: 84,
        shapes: [Combined, Single],
        has_acls: true,
        has_tenants: true,
        is_distant: true,
        pace: Pace::Slow,
        outage_rounds: 3,
        has_new_topic: true,
        reaction_rounds: 3,
        ctrl_c: after_move(&[(0, 2, 638)]),
        ..Plan::simple()
    });
}

/// The two runs are equal until the failback.
#[test]
fn the_oracle_finds_the_newer_value_that_an_option_replaces_against_the_advice() {
    let mut plan = Plan {
        forgotten: Some(Forgotten::OnKafka(Topic::Profiles)),
        ..Plan::simple()
    };
    check(&plan);
    plan.extra_option = Some("--reconcile-tables".into());
    let failure = child::way_back(&plan, scratch("careless").path()).unwrap_err();
    let harm = r#"[TableMixed(Profiles), ValueGone { topic: Profiles, key: "0","#;
    assert!(failure.starts_with(harm), "{failure}");
}

/// From the add on, the ACL sync waits for the topics that are still on Tarn.
#[test]
fn the_advice_continues_after_some_topics_are_mirrored_again() {
    let steps = check(&Plan {
        has_acls: true,
        outage: Outage::BrokenLink,
        moved: vec![Topic::Orders],
        mirrors_staying_topics: true,
        has_new_topic: true,
        reaction_rounds: 3,
        ..Plan::simple()
    });
    let (_, after_add) = steps.split_once("$ tarn mirror add").expect(&steps);
    assert!(after_add.contains("$ tarn mirror failback"), "{steps}");
}

#[test]
fn no_application_is_harmed_if_kafka_fails_again_after_it_has_accepted_writes() {
    let after_move = Phase::After(Milestone::Move);
    let steps = check(&Plan {
        second_failure: Some(failure(Failure::Kafka(2), after_move, 0)),
        answers: Answers {
            replays: true,
            reconciles: true,
            ..Answers::default()
        },
        ..Plan::simple()
    });
    let (_, second_return) = steps.split_once("run on Tarn again").expect(&steps);
    assert!(
        second_return.contains("$ tarn mirror truncated export"),
        "{steps}"
    );
}
