//! A failback is a state of its mirror: one run at a time, in the status and in the history.

use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::run_mirror;

use super::guards::{failed_over, member};
use super::stages::HeldFailback;
use super::*;
use crate::fixture::{leave_open, mirrored, sample_topic};

/// The group that is named after the topic must have an offset in it.
fn delete_with_offsets(target: &Cluster, topic: &str) {
    target.call("delete_topic", json!({"topic": topic}));
    wait::until(SOON, "Kafka has deleted the topic's offsets", || {
        let offset = committed(target, topic, (topic, 0));
        (offset < 0).then_some(()).ok_or(offset.to_string())
    });
}

fn await_events(tarn: &Tarn, kind: &str, words: &str) -> String {
    wait::until(SOON * 2, words, || {
        let events = run(tarn, &format!("history m --kind {kind}")).to_string();
        events.contains(words).then(|| events.clone()).ok_or(events)
    })
}

#[test]
fn a_suspended_run_stops_when_another_has_resumed_mirroring() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (failed_over(kafka), kafka.cluster());
    target.produce_many(&topic, 1, 5, 30, json!({}));
    commit(&tarn.cluster(), &topic, (&topic, 0), 15);
    let consumer = member(&tarn.bootstrap(), &topic, &topic);
    let arguments = format!("--all --skip-lost {topic}");
    let mut leftover = start_failback(&tarn, &arguments);
    await_end(&target, &topic, 25);
    leftover.freeze(true);
    drop(consumer);
    assert_eq!(failback(&tarn, &arguments)["resumed"], true);
    tarn.await_caught_up(&target, &topic, 1, SOON);

    leftover.freeze(false);
    assert_eq!(leftover.wait(SOON).unwrap().code(), Some(2));
    assert!(leftover.output().contains("is being mirrored"));
    assert_eq!(target.end_offset(&topic, 0), 25);
    assert!(notices(&tarn, "failback").is_empty());
}

#[test]
fn a_failback_is_in_the_status_and_the_history_and_is_no_split_brain() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (failed_over(kafka), kafka.cluster());
    let other = sample_topic(kafka, "abandoned", 1, 1);
    mirror_and_fail_over(&target, &tarn, &other, 1);
    await_events(&tarn, "loss", &topic);
    await_events(&tarn, "loss", &other);

    commit(&tarn.cluster(), &topic, (&topic, 0), 15);
    let consumer = member(&tarn.bootstrap(), &topic, &topic);
    let mut first = start_failback(&tarn, &topic);
    await_end(&target, &topic, 20);
    assert_eq!(notices(&tarn, "failback")[0]["item"], topic);
    let second = HeldFailback::start(&tarn, &tarn.bootstrap(), &failback_line(&topic));
    assert_eq!(first.wait(SOON).unwrap().code(), Some(2));
    assert!(first.output().contains("a later run has taken over"));
    let stop = "Stop the applications on Tarn";
    wait::until(SOON, "the status says that the copy has caught up", || {
        let status = run(&tarn, "status m").to_string();
        status.contains(stop).then_some(()).ok_or(status)
    });
    wait::until(SOON * 2, stop, || {
        let output = second.process.output();
        output.contains(stop).then_some(()).ok_or(output)
    });
    drop(consumer);
    second.kill_after_cutover();
    await_events(&tarn, "failback", "copy verified by User:ANONYMOUS");

    // Applications write to both topics on Kafka, but only one has returned.
    for name in [&topic, &other] {
        target.produce_many(name, 1, 3, 10, json!({}));
    }
    let split = await_events(&tarn, "split-brain", &other);
    assert!(!split.contains(&topic), "{split}");

    let released = run(&tarn, &format!("failback m {topic} --release --yes"));
    assert_eq!(released["topics"], json!([topic]));
    await_events(&tarn, "failback", "released by");
    tarn.cluster().produce_many(&topic, 1, 1, 10, json!({}));
}

#[test]
fn a_later_run_keeps_an_offset_that_was_reset_on_kafka() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (failed_over(kafka), kafka.cluster());
    let (dr, first, moving) = (tarn.cluster(), (topic.as_str(), 0), unique("moving"));
    target.produce_many(&topic, 1, 5, 30, json!({}));
    for group in [&topic, &moving] {
        commit(&dr, group, first, 15);
    }
    cut_over(&tarn, &format!("--all --skip-lost {topic}"));
    for group in [&topic, &moving] {
        assert_eq!(committed(&target, group, first), 20);
        commit(&target, group, first, 10);
    }
    commit(&dr, &moving, first, 16);
    failback(&tarn, "--all");
    assert_eq!(committed(&target, &topic, first), 10);
    assert_eq!(committed(&target, &moving, first), 21);
}

#[test]
fn a_group_passes_the_records_that_only_kafka_has_even_if_tarn_has_deleted_what_it_read() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (failed_over(kafka), kafka.cluster());
    let (dr, first, idle) = (tarn.cluster(), (topic.as_str(), 0), unique("idle"));
    target.produce_many(&topic, 1, 6, 30, json!({}));
    commit(&dr, &topic, first, 20);
    commit(&dr, &idle, first, 10);
    // As Kafka Streams purges a repartition topic.
    dr.call("delete_records", json!({"topic": topic, "before": 20}));
    let arguments = format!("--all --skip-lost {topic}");
    let plan = failback(&tarn, &format!("{arguments} --dry-run"));
    assert_eq!(plan["skippingGroups"], json!([topic]));
    cut_over(&tarn, &arguments);
    let offsets = [&topic, &idle].map(|group| committed(&target, group, first));
    assert_eq!(offsets, [16, 10]);

    // Tarn's log is empty and ends at 20, but Kafka's offsets below 20 are other records.
    target.produce_many(&topic, 1, 10, 40, json!({}));
    let report = failback(&tarn, &arguments);
    assert_eq!(report["partitions"][0]["copiedRecords"], 0);
    let groups = report["groups"].as_array().unwrap();
    assert_eq!(
        Vec::from_iter(groups.iter().map(|row| &row["exact"])),
        [true; 2]
    );
    tarn.await_caught_up(&target, &topic, 1, SOON);
    assert_eq!(read(&dr, &topic, 0, false), read(&target, &topic, 0, false));
}

#[test]
fn markers_at_the_source_are_no_split_brain() {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let (tarn, written) = failed_over(kafka);
    let marked = sample_topic(kafka, "marked", 1, 1);
    leave_open(&target, &marked, &marked, 1);
    mirror_and_fail_over(&target, &tarn, &marked, 1);
    await_events(&tarn, "loss", &written);
    await_events(&tarn, "loss", &marked);
    target.call("txn_abort", json!({"name": marked}));
    target.call("producer_close", json!({"name": marked}));
    await_end(&target, &marked, 3);
    target.produce_many(&written, 1, 1, 10, json!({}));
    let split = await_events(&tarn, "split-brain", &written);
    assert!(!split.contains(&marked), "{split}");

    target.produce_many(&marked, 1, 1, 10, json!({}));
    let split = await_events(&tarn, "split-brain", &marked);
    assert!(!split.contains("at least 2"), "{split}");
}

#[test]
fn skipped_records_are_announced_before_the_copy_and_a_rebuilt_topic_has_none() {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let (tarn, topic) = failed_over(kafka);
    let dr = tarn.cluster();
    let first = (topic.as_str(), 0);
    let [idle, informed] = ["idle", "informed"].map(unique);
    target.produce_many(&topic, 1, 5, 30, json!({}));
    commit(&dr, &topic, first, 15);
    commit(&dr, &idle, first, 10);
    commit(&dr, &informed, first, 15);
    commit(&target, &informed, first, 15);
    let arguments = format!("--all --skip-lost {topic}");
    let plan = failback(&tarn, &format!("{arguments} --dry-run"));
    assert_eq!(plan["skippingGroups"], json!([topic]));
    let rows = plan["plan"]["groups"].as_array().unwrap();
    // Kafka has no offset of the first two groups, which may have expired after they had read.
    for (group, expected) in [
        (&topic, [5, 5, 0]),
        (&idle, [5, 5, 5]),
        (&informed, [5, 0, 0]),
    ] {
        let row = rows.iter().find(|row| row["group"] == *group).expect(group);
        let bounds = ["repeats", "skips", "skipsIfStarted"].map(|field| &row[field]);
        assert_eq!(bounds, expected, "{row}");
    }
    let line = failback_line(&format!("{arguments} --dry-run"));
    let text = run_mirror(&tarn.bootstrap(), &line).stdout;
    for words in ["lack lost input that was not replayed", "on Kafka twice"] {
        assert!(text.contains(words), "{text}");
    }
    assert!(!text.contains("delete the topics"), "{text}");
    cut_over(&tarn, &arguments);

    delete_with_offsets(&target, &topic);
    assert_eq!(failback(&tarn, "--all")["skippingGroups"], json!([]));
    assert_eq!(read(&target, &topic, 0, true), read(&dr, &topic, 0, true));
    assert_eq!(committed(&target, &topic, first), 15);
}

#[test]
fn an_offset_gap_does_not_rewind_the_groups_of_a_rebuilt_topic() {
    let kafka = Kafka::shared();
    let target = kafka.cluster();
    let topic = sample_topic(kafka, "rebuilt", 1, 10);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    let dr = tarn.cluster();
    let first = (topic.as_str(), 0);
    run(&tarn, "failover m --all --offset-gap 1000 --yes");
    dr.call("delete_records", json!({"topic": topic, "before": 2}));
    commit(&dr, &topic, first, 5);
    commit(&target, &topic, first, 5);
    delete_with_offsets(&target, &topic);
    failback(&tarn, "--all --keep-offsets=false");
    assert_eq!(committed(&target, &topic, first), 3);
}
