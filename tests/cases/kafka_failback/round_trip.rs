//! Whole failbacks: every kind of record, groups at every position, and mirroring afterwards.

use serde_json::json;
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;

use super::stages::assert_rejects_writes;
use super::*;
use crate::fixture::{
    all_codecs, assert_same_bytes, headers_and_nulls, leave_open, mirrored, open_transactional,
    sample_topic, three_transactions,
};

/// Kafka has 10 mirrored records in partition 0, then 3 of a transaction that the failover tears,
/// its marker, and 5 that were never mirrored.
fn fail_over_with_loss(kafka: &Kafka) -> (Tarn, String) {
    let (topic, source) = (sample_topic(kafka, "back", 2, 20), kafka.cluster());
    let torn = unique("torn");
    leave_open(&source, &topic, &torn, 3);
    let tarn = mirrored(kafka, &[(&topic, 2)]);
    run(
        &tarn,
        &format!("failover m {topic} --consistent=false --yes"),
    );
    source.call("txn_commit", json!({"name": torn}));
    source.call("producer_close", json!({"name": torn}));
    await_end(&source, &topic, 14);
    source.produce_many(&topic, 1, 5, 10, json!({}));
    (tarn, topic)
}

pub(super) fn write_every_kind(tarn: &Cluster, topic: &str) {
    headers_and_nulls(tarn, topic);
    three_transactions(tarn, topic, &unique("transactions"));
    all_codecs(tarn, topic, &["none", "gzip", "snappy", "lz4", "zstd"]);
    // Batches that are large enough to be forwarded, from a transaction.
    for codec in ["gzip", "lz4"] {
        let name = unique("large");
        let props = json!({"compression.type": codec, "batch.size": "200000", "linger.ms": "200",
            "transactional.id": name});
        tarn.call("producer_open", json!({"name": name, "props": props}));
        tarn.call("txn_begin", json!({"name": name}));
        let records = json!({"topic": topic, "name": name, "count": 700, "size": 1000});
        tarn.call("produce", records);
        tarn.call("txn_commit", json!({"name": name}));
        tarn.call("producer_close", json!({"name": name}));
    }
    tarn.call("create_partitions", json!({"topic": topic, "count": 4}));
    // The failback merges each new partition's two batches, which keep their offsets on Kafka.
    for _ in 0..2 {
        tarn.produce_many(topic, 3, 150, 100, json!({}));
        let record = json!([{"value": "no producer id", "partition": 3}]);
        tarn.produce(topic, record, json!({"enable.idempotence": "false"}));
    }
}

/// Commits a group at each kind of offset. Returns each group with the records it has not read.
fn commit_groups(tarn: &Cluster, topic: &str) -> Vec<(String, Vec<String>)> {
    let records = read(tarn, topic, 0, true);
    // In the first batch, at a marker, in an aborted transaction, in a forwarded batch, at the end.
    let offsets = [16, 23, 25, 200, tarn.end_offset(topic, 0)];
    let group = |offset| {
        let group = format!("{topic}-at-{offset}");
        commit(tarn, &group, (topic, 0), offset);
        let unread = content(&records, offset).into_iter().map(String::from);
        (group, unread.collect())
    };
    offsets.map(group).into()
}

pub(super) fn round_trip(kafka: &Kafka) {
    let ((tarn, topic), target) = (fail_over_with_loss(kafka), kafka.cluster());
    let (dr, first) = (tarn.cluster(), (topic.as_str(), 0));
    write_every_kind(&dr, &topic);
    let groups = commit_groups(&dr, &topic);
    let (idle, further) = (format!("{topic}-idle"), format!("{topic}-further"));
    commit(&dr, &idle, first, 14);
    commit(&dr, &further, first, 4);
    commit(&target, &further, first, 16);

    let arguments = format!("--all --skip-lost {topic}");
    let plan = failback(&tarn, &format!("{arguments} --dry-run"));
    let only = [
        "kafkaOnlyRecords",
        "kafkaOnlyFrom",
        "kafkaOnlyTo",
        "startOffset",
    ];
    assert_eq!(
        only.map(|it| plan["partitions"][0][it].clone()),
        [8, 10, 19, 13]
    );
    assert_eq!(plan["created"], json!([topic]));
    assert_eq!(target.end_offset(&topic, 0), 19);
    assert_eq!(committed(&dr, CHECKPOINTS, first), -1);
    let unconfirmed = run_at(&tarn.bootstrap(), &format!("failback m {arguments}"), 1);
    assert_eq!(unconfirmed["error"]["kind"], "notConfirmed");

    let written = [0, 1, 2, 3].map(|partition| read(&dr, &topic, partition, true));
    let copied = copy(&tarn, &arguments);
    let report = failback(&tarn, &arguments);
    assert_eq!([&report["verified"], &report["resumed"]], [true; 2]);
    assert_eq!(report["partitions"], copied["partitions"]);
    for (partition, start, copy_start) in [(0, 13, 19), (1, 10, 10), (2, 0, 0), (3, 0, 0)] {
        let here = &written[partition as usize];
        let there = read(&target, &topic, partition, false);
        assert_same_content(&content(&there, copy_start), &content(here, start), &topic);
    }
    let there = read(&target, &topic, 0, true);
    for (group, unread) in &groups {
        let unread = Vec::from_iter(unread.iter().map(String::as_str));
        let actual = content(&there, committed(&target, group, first));
        assert_same_content(&actual, &unread, group);
    }
    // Groups that read nothing new on Tarn receive the records that only Kafka has, including those
    // of the torn transaction.
    assert_eq!(
        [&idle, &further].map(|it| committed(&target, it, first)),
        [10, 16]
    );
    for row in report["groups"].as_array().unwrap() {
        let has_moved = row["group"] != idle && row["group"] != further;
        assert_eq!(
            [&row["exact"], &row["passesKafkaOnly"]],
            [true, has_moved],
            "{row}"
        );
    }

    is_the_standby_again(kafka, &tarn, &topic);
}

fn is_the_standby_again(kafka: &Kafka, tarn: &Tarn, topic: &str) {
    let target = kafka.cluster();
    assert!(!has_consent(tarn));
    tarn.await_caught_up(&target, topic, 4, SOON);
    (0..4).for_each(|partition| assert_same_bytes(kafka, tarn, topic, partition));
    assert_eq!(committed(&tarn.cluster(), CHECKPOINTS, (topic, 0)), -1);
    let again = failback(tarn, "--all");
    assert_eq!(
        [&again["unchanged"], &again["topics"]],
        [&json!([topic]), &json!([])]
    );

    // The next failover starts afresh.
    run(
        tarn,
        &format!("failover m {topic} --consistent=false --yes"),
    );
    let end = target.end_offset(topic, 1);
    let record = json!([{"value": "second", "partition": 1}]);
    tarn.cluster().produce(topic, record, json!({}));
    failback(tarn, "--all");
    assert_eq!(target.end_offset(topic, 1), end + 1);
}

#[test]
fn committed_records_and_groups_return_to_kafka_and_mirroring_resumes() {
    round_trip(Kafka::shared());
}

#[test]
fn a_rebuilt_kafka_gets_the_topics_and_their_whole_logs() {
    let (mut source, kafka, topic) = (Tarn::start(), Kafka::shared(), unique("rebuilt"));
    let (tarn, target, first) = (Tarn::start(), kafka.cluster(), (topic.as_str(), 0));
    let (old, dr) = (source.cluster(), tarn.cluster());
    old.create_topic(&topic, 2, json!({"retention.ms": "777000000"}));
    old.produce_many(&topic, 2, 40, 10, json!({}));
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    mirror_and_fail_over(&old, &tarn, &topic, 2);
    dr.produce_many(&topic, 2, 20, 20, json!({}));
    dr.call("delete_records", json!({"topic": topic, "before": 5}));
    commit(&dr, &topic, first, 12);

    let to = format!("--all --to-bootstrap-server {}", kafka.bootstrap());
    rejected(&tarn, "--all", 1, "is Tarn, not Apache Kafka");
    rejected(&tarn, &to, 1, "is not the source of mirror m");
    source.kill();

    target.create_topic(&topic, 1, json!({}));
    target.produce_many(&topic, 1, 1, 10, json!({}));
    rejected(&tarn, &to, 1, "is not the topic that was mirrored");
    target.call("delete_topic", json!({"topic": topic}));
    wait::until(SOON, "the topic is gone", || {
        let found = target.try_call("describe_topic", json!({"topic": topic}));
        found.err().map(drop).ok_or("it exists".into())
    });

    for _ in 0..2 {
        assert_eq!(failback(&tarn, &to)["rebuilt"], json!([topic]));
        for partition in 0..2 {
            let [here, there] = [&dr, &target].map(|it| read(it, &topic, partition, false));
            assert_same_content(&content(&there, 0), &content(&here, 0), &topic);
        }
        assert_eq!(committed(&target, &topic, first), 7);
    }
    assert_rejects_writes(&dr, &topic);
    let configs = target.call("topic_config", json!({"topic": topic}));
    assert!(configs.to_string().contains("777000000"), "{configs}");

    // The steps that the command prints.
    dr.call("delete_topic", json!({"topic": topic}));
    run(&tarn, "delete m --yes");
    run(&tarn, &format!("create m --source {}", kafka.bootstrap()));
    run(&tarn, &format!("add m {topic}"));
    tarn.await_caught_up(&target, &topic, 2, SOON);
}

#[test]
fn what_a_consistent_failover_truncated_counts_as_records_that_only_kafka_has() {
    let kafka = Kafka::shared();
    let [ahead, behind] = ["ahead", "behind"].map(|it| sample_topic(kafka, it, 1, 0));
    let (tarn, target) = (
        mirrored(kafka, &[(&ahead, 1), (&behind, 1)]),
        kafka.cluster(),
    );
    open_transactional(&target, &ahead);
    let transfer = |end| {
        target.call("txn_begin", json!({"name": ahead}));
        for topic in [&ahead, &behind] {
            target.call(
                "produce",
                json!({"topic": topic, "name": ahead, "count": 2}),
            );
        }
        target.call("txn_commit", json!({"name": ahead}));
        for topic in [&ahead, &behind] {
            await_end(&target, topic, end);
        }
        tarn.await_caught_up(&target, &ahead, 1, SOON);
    };
    transfer(3);
    tarn.await_caught_up(&target, &behind, 1, SOON);
    run(&tarn, &format!("pause m {behind}"));
    transfer(6);
    target.call("producer_close", json!({"name": ahead}));
    let line = "failover m --all --consistent --yes";
    wait::until(SOON, "a consistent point", || {
        let dry_run = command(&tarn.bootstrap(), &format!("{line} --dry-run"));
        let output = process::run(dry_run, SOON).unwrap();
        (output.code == 0).then_some(()).ok_or(output.stderr)
    });
    run(&tarn, line);
    let dr = tarn.cluster();
    let kept = read(&dr, &ahead, 0, true).len();
    assert!(kept <= 2, "the second transfer is not on Tarn");
    dr.produce_many(&ahead, 1, 10, 20, json!({}));
    let here = read(&dr, &ahead, 0, true);

    let report = failback(&tarn, "--all");
    for row in report["partitions"].as_array().unwrap() {
        assert_eq!(row["kafkaOnlyRecords"], 4 - kept, "{report:#}");
    }
    let there = read(&target, &ahead, 0, false);
    assert_same_content(&content(&there, 6), &content(&here[kept..], 0), &ahead);
    tarn.await_caught_up(&target, &ahead, 1, SOON);
    assert_same_bytes(kafka, &tarn, &ahead, 0);
}
