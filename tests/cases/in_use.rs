//! Seeded incidents on a Kafka that has been in use, in which an operator follows the status. An
//! oracle that knows only the applications' writes and reads judges Kafka. See `docs/testing.md`.

mod advice;
mod applications;
mod fixture;
mod incident;
mod java;
mod keyboard;
mod mistakes;
mod operator;
mod plan;
mod scene;
mod seeds;
mod shell;
mod site;
mod tenants;
mod topics;
mod transcript;

use self::plan::{Feature, Outage, Plan};
use crate::cluster::kills::number_of;

fn run_outages(seeds: &[u64]) {
    seeds::run_all(seeds, 1, Plan::of, incident::run);
}

#[test(Long)]
fn a_false_alarm_harms_no_application() {
    let plan = Plan::of(97);
    assert_eq!(plan.outage, Outage::FalseAlarm);
    run_outages(&[plan.seed]);
}

#[test(Long)]
fn an_outage_under_streams_harms_no_application() {
    let plan = Plan::of(120);
    assert_eq!(plan.outage, Outage::Real);
    assert!(plan.has(Feature::Streams), "{plan:?}");
    run_outages(&[plan.seed]);
}

#[test(Long)]
#[ignore = "a long form"]
fn generated_incidents_harm_no_application() {
    run_outages(&seeds::selected());
}

#[test(Long)]
#[ignore = "a long form"]
fn generated_mistakes_harm_no_application() {
    let threads = number_of("TARN_TEST_INCIDENT_THREADS", 2);
    mistakes::run_all(&seeds::selected(), threads);
}
