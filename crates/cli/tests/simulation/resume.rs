//! A killed failback is finished while the applications use the source, and with little room to
//! save records.

use tarn_model::incident::{Command, Plan, Resumption, Shape, Step};

use crate::{child, run_selected, steps_of};

/// A default run kills the command at so many of its requests.
const KILLS: u64 = 4;

fn plan(resumption: Resumption) -> Plan {
    let steps = [
        Step::CatchUp,
        Step::Run(Command::Failover),
        Step::ResumeAfterFailback(resumption),
    ];
    Plan {
        shapes: [Shape::Single; 2],
        partitions: 1,
        ..Plan::script(steps)
    }
}

fn check(plan: &Plan) -> String {
    steps_of(|dir| child::incident(plan, dir))
}

#[test]
fn a_failback_is_finished_while_the_source_is_busy() {
    check(&plan(Resumption::BusySource));
}

#[test]
fn a_limit_of_zero_resumes_without_saving_the_verified_records() {
    check(&plan(Resumption::NoLimitNeeded));
}

#[test]
fn records_that_the_source_has_lost_since_the_cutover_are_copied_again() {
    check(&plan(Resumption::AfterLossOfCopy));
}

#[test]
fn an_add_long_after_a_killed_resumption_saves_the_records_that_were_verified() {
    check(&plan(Resumption::AddAfterLossOfCopy));
}

#[test]
fn a_new_leader_truncates_with_the_stored_consent() {
    check(&Plan {
        shapes: [Shape::Single, Shape::Combined],
        ..plan(Resumption::LeaderChange)
    });
}

#[test]
fn a_withdrawal_that_races_with_the_add_leaves_the_topic_writable_or_mirrored() {
    let steps = check(&plan(Resumption::WithdrawalDuringAdd));
    assert!(steps.contains("the add was first"), "{steps}");
}

/// The number of requests of the run that this kind of resumption kills.
fn requests_of(killed_at: fn(usize) -> Resumption) -> u64 {
    let steps = check(&plan(killed_at(usize::MAX)));
    let (_, sent) = steps.split_once("the run has sent ").expect(&steps);
    let requests = sent.split_once(' ').unwrap().0.parse().unwrap();
    println!("the run sends {requests} requests");
    requests
}

/// Seed n kills the command at its request n. The last requests give the consent and add the topic.
#[test]
fn a_killed_resumption_leaves_no_consent_for_the_whole_mirror() {
    let requests = requests_of(Resumption::KilledAt);
    let last_ones = (1..=KILLS).map(|kill| requests.saturating_sub(7 * kill));
    run_selected(last_ones, |seed, dir| {
        child::incident(&plan(Resumption::KilledAt(seed as usize)), dir)
    });
}

/// Seed n kills the command at its request n.
#[test]
fn a_killed_failback_leaves_tarn_writable_only_before_the_cutover_and_is_finished_by_the_next() {
    let requests = requests_of(Resumption::FirstRunKilledAt);
    run_selected((0..requests).rev().step_by(13), |seed, dir| {
        child::incident(&plan(Resumption::FirstRunKilledAt(seed as usize)), dir)
    });
}
