//! Outages of a Kafka in use, after which an operator follows the status's advice.

use tarn_model::returns::{Forgotten, Outage, Plan, Topic};
use tarn_model::scratch;

use crate::{child, edited_plan, run_selected, steps_of};

/// The number of seeds in a default run.
const RETURNS: u64 = 4;

fn check(plan: &Plan) -> String {
    steps_of(|dir| child::way_back(plan, dir))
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

/// 6: the leader dies before it stores which transactions the failover has aborted, and a purge
/// then removes their markers. 175: a topic at its size limit is mirrored again across a gap.
#[test]
fn returns_that_failed_once_harm_no_application() {
    for seed in [6, 175] {
        check(&Plan::generate_outage(seed));
    }
}

/// 4: an old producer writes to a topic that is idle on Tarn. 34: a slow producer outlasts the
/// copy. 84: Ctrl-C comes while the topics are added again.
#[test]
fn running_applications_and_ctrl_c_do_not_mislead_the_advice() {
    for seed in [4, 34, 84] {
        check(&Plan::generate(seed));
    }
}

/// The two runs are equal until the failback.
#[test]
fn the_oracle_finds_the_newer_value_that_an_accepted_removal_loses() {
    let mut plan = Plan {
        forgotten: Some(Forgotten::OnKafka(Topic::Profiles)),
        ..Plan::simple()
    };
    check(&plan);
    plan.extra_option = Some("--accept-removal".into());
    let failure = child::way_back(&plan, scratch("careless").path()).unwrap_err();
    assert!(failure.starts_with("[ValueGone { key: 0,"), "{failure}");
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
