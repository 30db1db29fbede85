//! The operator fails over although Kafka is healthy. The status advises no failback unless it
//! knows that the applications have left Kafka.

use std::time::Duration;

use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Direction, Link};
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;
use tarn_wire::ApiKey;

use super::*;
use crate::fixture::{mirrored, sample_topic};

/// Waits for the first verdict that advises a command.
fn next_verdict(tarn: &Tarn) -> Value {
    wait::until(SOON * 2, "the next step is known", || {
        let verdict = run(tarn, "status m")["mirrors"][0]["verdict"].take();
        match verdict["action"].is_object() {
            true => Ok(verdict),
            false => Err(verdict.to_string()),
        }
    })
}

#[test]
fn following_the_status_after_a_false_alarm_keeps_every_record_on_kafka() {
    let kafka = Kafka::shared();
    let production = kafka.cluster();
    let topic = sample_topic(kafka, "alarm", 1, 10);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    run(&tarn, "config m --set mirror.failover.consistent=true");
    // The pause stands for the broken link: the mirror misses one record.
    run(&tarn, "pause m --all");
    production.produce_many(&topic, 1, 1, 10, json!({}));
    run(&tarn, "failover m --all --yes");
    production.produce_many(&topic, 1, 999, 10, json!({}));
    let written = read(&production, &topic, 0, true);
    assert_eq!(written.len(), 1_010);

    let add = format!("add m {topic}");
    let verdict = next_verdict(&tarn);
    assert_eq!(verdict["diagnosis"], "mirrorAgain", "{verdict}");
    assert_eq!(verdict["usage"][0]["writtenOnTarn"], 0);
    assert_eq!(verdict["action"]["command"], format!("tarn mirror {add}"));
    run(&tarn, &format!("{add} --yes"));
    tarn.await_caught_up(&production, &topic, 1, SOON);
    assert!(read(&production, &topic, 0, true) == written);
    assert!(read(&tarn.cluster(), &topic, 0, true) == written);
    wait::until(SOON, "no action is needed", || {
        let verdict = run(&tarn, "status m")["mirrors"][0]["verdict"].take();
        let is_healthy = verdict["diagnosis"] == "healthy";
        is_healthy.then_some(()).ok_or(verdict.to_string())
    });
}

#[test]
fn no_failback_is_advised_while_the_loss_report_is_late() {
    let kafka = Kafka::shared();
    let topic = sample_topic(kafka, "advised", 1, 5);
    let port = free_port();
    let front = free_port();
    let settings = Settings::default().listener_at("SLOW", "PLAINTEXT", port, front);
    let tarn = Tarn::start_with(&settings.pairs());
    let link = Link::tapping(front, port, Direction::Requests, |frame| {
        if frame.starts_with(&ApiKey::DESCRIBE_MIRROR_LOSS.0.to_be_bytes()) {
            std::thread::sleep(Duration::from_secs(5));
        }
    });
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    tarn.add_topics("m", &topic);
    tarn.await_caught_up(&kafka.cluster(), &topic, 1, SOON);
    run(&tarn, "pause m --all");
    kafka.cluster().produce_many(&topic, 1, 3, 10, json!({}));
    run(&tarn, "failover m --all --yes");
    tarn.cluster().produce_many(&topic, 1, 1, 10, json!({}));
    run(&tarn, "config m --set mirror.failover.consistent=true");
    assert_eq!(run(&tarn, "salvage m --all")["records"], 3);

    let verdict = |at: &str| run_at(at, "status m", 0)["mirrors"][0]["verdict"].take();
    let action = wait::until(SOON * 2, "a failback is advised", || {
        let verdict = verdict(&tarn.bootstrap());
        let is_failback = verdict["action"]["kind"] == "failback";
        is_failback
            .then(|| verdict["action"].clone())
            .ok_or(verdict.to_string())
    });
    assert_eq!(action["options"], json!([]));
    let late = verdict(&link.bootstrap());
    assert_eq!(late["diagnosis"], "awaitingSource");
    assert_eq!(late["action"], Value::Null);
}
