//! Flink keeps its input offsets and its prepared transactions in its own checkpoints, and commits
//! those transactions again at every restore. An exactly-once copy job moves from Kafka to Tarn.
//!
//! `TARN_TEST_FLINK_ROUNDS` is the number of rounds, and `TARN_TEST_FIRST_FLINK_ROUND` the first.

mod gate;
mod job;
mod round;
mod site;

use std::time::Instant;

use tarn_tests::link::Condition;

use self::job::{Job, NEW};
use self::round::Plan;
use self::site::Site;
use super::numbers;
use super::standby::GAP;
use crate::cluster::kills::number_of;

/// Flink's strategies for naming transactions.
const NAMINGS: [&str; 2] = ["INCREMENTING", "POOLING"];

#[test]
fn flink_continues_with_exact_output() {
    let site = Site::start();
    let first = number_of("TARN_TEST_FIRST_FLINK_ROUND", 0);
    for number in first..first + number_of("TARN_TEST_FLINK_ROUNDS", 1) {
        let (plan, started) = (Plan::of(number), Instant::now());
        print!("round {number}, {plan:?}: ");
        let summary = round::run(&site, &plan);
        println!("{summary}, {:.1?}", started.elapsed());
    }
}

/// The control: the same outage and restore without Tarn.
#[test]
#[ignore = "a long form"]
fn flink_on_kafka_alone_commits_a_prepared_transaction_at_the_restore() {
    let site = Site::start();
    for naming in NAMINGS {
        let mut job = Job::start(&site, naming);
        job.await_checkpoints(3);
        let id = site.hold_a_commit();
        site.cut_off();
        job.kill();
        job.stop_input();
        let kafka = site.kafka.bootstrap();
        job.restore(&kafka, &job.newest_checkpoint().path);
        let records = job.finish_exactly(&kafka);
        println!("{naming}: held the commit of {id}, {records} records exact");
    }
}

#[test]
#[ignore = "a long form"]
fn flink_fails_to_restore_a_checkpoint_whose_transaction_was_aborted() {
    let site = Site::start();
    for naming in NAMINGS {
        let mut job = Job::start(&site, naming);
        let mut standby = job.mirror(1, false);
        job.await_checkpoints(2);
        let id = site.hold_a_commit();
        site.flink_link.set(Condition::Closed);
        job.kill();
        job.stop_input();
        standby.await_copy(&site.kafka, &job.input);
        standby.await_copy(&site.kafka, &job.output);
        site.cut_off();
        standby.run_ok("failover m --all --consistent=false --yes");

        job.restore(&standby.bootstrap(), &job.newest_checkpoint().path);
        let status = job.await_end();
        let failure = status["failure"].as_str().unwrap_or_default();
        assert!(failure.contains("InvalidPidMappingException"), "{status}");
        println!("{naming}: the restore fails without the commit of {id}");
    }
}

#[test]
#[ignore = "a long form"]
fn flink_reads_every_new_record_after_an_offset_gap() {
    let site = Site::start();
    let kafka = site.kafka.bootstrap();
    let mut job = Job::start(&site, NAMINGS[0]);
    let mut standby = job.mirror(1, false);
    standby.run_ok(&format!("pause m {}", job.input));
    job.await_checkpoints(3);
    job.stop_input();
    let processed = numbers::read(&kafka, &job.input);
    job.await_output(&kafka, &processed);
    // The savepoint of an idle job has offsets, but no transaction.
    job.await_checkpoints(2);
    let savepoint = job.stop_with_savepoint();
    standby.await_copy(&site.kafka, &job.output);
    site.cut_off();
    standby.run_ok(&format!(
        "failover m --all --consistent=false --yes --offset-gap {GAP}"
    ));

    let tarn = standby.bootstrap();
    let copied = numbers::read(&tarn, &job.input);
    assert!(copied.len() < processed.len(), "the input did not lag");
    job.restore(&tarn, &savepoint);
    assert_eq!(job.finish(&tarn), [processed, NEW.collect()].concat());
}
