//! Mirroring resumes while the applications use the source, and with little room to save records.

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
fn a_late_record_is_copied_to_a_quiet_source() {
    check(&plan(Resumption::QuietSource));
}

#[test]
fn a_late_record_is_saved_and_reported_while_the_source_is_busy() {
    check(&plan(Resumption::BusySource));
}

#[test]
fn a_limit_of_zero_resumes_without_saving_the_verified_records() {
    check(&plan(Resumption::NoLimitNeeded));
}

#[test]
fn a_late_record_is_not_truncated_until_there_is_room_for_it() {
    check(&plan(Resumption::LateWithoutRoom));
}

#[test]
fn records_that_the_source_has_lost_since_the_failback_are_saved() {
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

/// Seed n kills the command at its request n. The last requests give the consent and add the topic.
#[test]
fn a_killed_resumption_saves_exactly_the_late_record() {
    let steps = check(&plan(Resumption::KilledAt(usize::MAX)));
    let sent = steps
        .lines()
        .find(|line| line.contains("resuming has sent"));
    let requests: u64 = sent.unwrap().rsplit(' ').nth(1).unwrap().parse().unwrap();
    println!("resuming sends {requests} requests");
    let last_ones = (1..=KILLS).map(|kill| requests.saturating_sub(7 * kill));
    run_selected(last_ones, |seed, dir| {
        child::incident(&plan(Resumption::KilledAt(seed as usize)), dir)
    });
}
