//! Seeded incidents on a Kafka that has been in use, in which an operator follows the status. An
//! oracle that knows only the applications' writes and reads judges Kafka.
//! See `docs/development/testing.md`.

mod applications;
mod fixture;
mod incident;
mod java;
mod keyboard;
mod mistakes;
mod plan;
mod scene;
mod seeds;
mod shell;
mod site;
mod tenants;
mod topics;
mod transcript;

use tarn_model::Random;
use tarn_model::in_use::outage::{Answers, Phase};
use tarn_model::operator::{CtrlC, Milestone};

use self::plan::{Feature, Outage, Plan};
use crate::cluster::kills::number_of;

/// Runs a plan on one broker. Ctrl-C comes so many requests after a cutover, with these delays.
fn check(seed: u64, outage: Outage, features: &[Feature], ctrl_c: &[(usize, u64)]) {
    let presses = ctrl_c.iter().map(|&(requests, delay_ms)| CtrlC {
        requests,
        new_apis: 0,
        delay_ms,
    });
    let plan = Plan {
        brokers: 1,
        has_default_mirror: false,
        outage,
        second_failure: None,
        ctrl_c: Vec::from_iter(presses.map(|it| (Phase::After(Milestone::Cutover), it))),
        answers: Answers::draw(&mut Random(seed)),
        features: features.iter().copied().collect(),
    };
    seeds::run_all(&[seed], 1, |_| plan.clone(), incident::run);
}

#[test(Long)]
fn a_false_alarm_harms_no_application() {
    let features = [
        Feature::TimeLimit,
        Feature::Table,
        Feature::AbsentTimestamps,
        Feature::StoredOffsets,
        Feature::SmallQuota,
        Feature::AclSweeper,
        Feature::SlowProducer,
    ];
    check(97, Outage::FalseAlarm, &features, &[(53, 167), (37, 59)]);
}

#[test(Long)]
fn an_outage_under_streams_harms_no_application() {
    use Feature::{SizeLimit, Streams, Table, TimeLimit};
    let features = [TimeLimit, SizeLimit, Table, Streams];
    check(120, Outage::Real, &features, &[(16, 0)]);
}

#[test(Long)]
#[ignore = "a long form"]
fn generated_incidents_harm_no_application() {
    seeds::run_all(&seeds::selected(), 1, Plan::of, incident::run);
}

#[test(Long)]
#[ignore = "a long form"]
fn generated_mistakes_harm_no_application() {
    let threads = number_of("TARN_TEST_INCIDENT_THREADS", 2);
    seeds::run_all(
        &seeds::selected(),
        threads,
        mistakes::plan_of,
        mistakes::run,
    );
}
