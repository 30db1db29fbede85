//! Resuming while the applications run on Kafka, and forgotten ones on Tarn.

use tarn_tests::kafka::Kafka;

use super::guards::{failed_over, member};
use super::*;
use crate::fixture::leave_open;

/// Waits until the status reports the late record, and advises this command for it.
fn await_advice_for_late_record(tarn: &Tarn, command: &str) {
    wait::until(SOON, command, || {
        let verdict = run(tarn, "status m")["mirrors"][0]["verdict"].take();
        let is_advised = verdict["action"]["command"] == command
            && verdict["advice"].to_string().contains("lacks 1 offset");
        is_advised.then_some(()).ok_or(verdict.to_string())
    });
}

#[test]
fn forgotten_clients_on_tarn_do_not_stop_production_on_kafka() {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let (tarn, topic) = failed_over(kafka);
    let dr = tarn.cluster();
    let first = (topic.as_str(), 0);
    dr.produce_many(&topic, 1, 20, 1_000, json!({}));
    commit(&dr, &topic, first, 15);
    failback(&tarn, "--all");
    let copied = read(&dr, &topic, 0, true);

    let application = unique("application");
    leave_open(&target, &topic, &application, 1);
    let on_kafka = member(&kafka.bootstrap(), &topic, &topic);
    dr.produce(&topic, json!([{"value": "forgotten"}]), json!({}));
    await_advice_for_late_record(&tarn, "tarn mirror failback m --all --resume-mirroring");
    commit(&dr, &topic, first, 41);
    let on_tarn = member(&tarn.bootstrap(), &topic, &topic);
    run(&tarn, "config m --set mirror.cut.max.bytes=5000");
    let plan = failback(&tarn, "--all --resume-mirroring --dry-run");
    let figures = ["records", "unsavedPartitions", "lateRecords"];
    assert_eq!(figures.map(|it| &plan["resumption"][it]), [31, 1, 1]);
    let report = rejected(&tarn, "--all --resume-mirroring", 3, "truncated export");
    assert_eq!(report["resumed"], true);
    assert_eq!(committed(&target, &topic, first), 15);
    drop((on_kafka, on_tarn));

    target.call("txn_commit", json!({"name": application}));
    target.call("producer_close", json!({"name": application}));
    await_end(&target, &topic, 42);
    tarn.await_caught_up(&target, &topic, 1, SOON);
    let returned = read(&target, &topic, 0, true);
    assert_eq!(returned[..40], copied[..]);
    assert_eq!(returned.len(), 41);
    assert_eq!(read(&dr, &topic, 0, true), returned);
    let export = command(&tarn.bootstrap(), "truncated export m");
    let saved = process::run(export, SOON).unwrap().stdout;
    assert_eq!(saved.lines().count(), 1, "{saved}");
    assert!(saved.contains("forgotten"), "{saved}");
}

#[test]
fn resuming_waits_for_the_applications_on_tarn_until_a_producer_writes_to_kafka() {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let (tarn, topic) = failed_over(kafka);
    let dr = tarn.cluster();
    commit(&dr, &topic, (&topic, 0), 15);
    failback(&tarn, "--all");
    dr.produce(&topic, json!([{"value": "late"}]), json!({}));
    await_advice_for_late_record(&tarn, "tarn mirror failback m --all");
    let consumer = member(&tarn.bootstrap(), &topic, &topic);
    let mut running = start_failback(&tarn, "--all --resume-mirroring");
    await_end(&target, &topic, 21);
    running.check_running().unwrap();

    target.produce(&topic, json!([{"value": "returned"}]), json!({}));
    let status = running.wait(SOON * 2).unwrap();
    assert!(status.success(), "{}", running.output());
    drop(consumer);
    tarn.await_caught_up(&target, &topic, 1, SOON);
    assert_eq!(read(&dr, &topic, 0, true).len(), 22);
}
