//! A compacted topic returns as a table: no deleted key comes back, and no two histories mix.

use std::collections::BTreeMap;

use tarn_tests::kafka::Kafka;

use super::*;

/// Each word is `KEY=VALUE`, or `KEY` for a tombstone.
pub(super) fn put(cluster: &Cluster, topic: &str, words: &str) {
    let record = |word: &str| {
        let mut fields = word.split('=');
        json!({"key": fields.next(), "value": fields.next()})
    };
    cluster.produce(topic, words.split(' ').map(record).collect(), json!({}));
}

/// The digest of each key's latest value; `-` for a tombstone.
fn latest(cluster: &Cluster, topic: &str) -> BTreeMap<String, String> {
    let mut latest = BTreeMap::new();
    for (_, record) in read(cluster, topic, 0, true) {
        let fields = Vec::from_iter(record.split(':'));
        latest.insert(fields[1].to_owned(), fields[2].to_owned());
    }
    latest
}

fn table(cluster: &Cluster, topic: &str) -> BTreeMap<String, String> {
    let mut table = latest(cluster, topic);
    table.retain(|_, value| value != "-");
    table
}

fn tombstones(cluster: &Cluster, topic: &str) -> usize {
    let values = latest(cluster, topic).into_values();
    values.filter(|value| value == "-").count()
}

#[test]
fn tombstones_are_kept_for_the_failback_and_a_missing_one_is_found() {
    let (kafka, tarn) = (
        Kafka::shared(),
        Tarn::start_with(&[("log.cleaner.backoff.ms", "100")]),
    );
    let (target, dr) = (kafka.cluster(), tarn.cluster());
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    let [held, released] = ["held", "released"].map(unique);
    for topic in [&held, &released] {
        let configs = json!({"cleanup.policy": "compact", "segment.ms": "100",
            "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"});
        target.create_topic(topic, 1, configs);
        put(&target, topic, "alice=1 bob=1");
        mirror_and_fail_over(&target, &tarn, topic, 1);
    }
    run(&tarn, &format!("failback m {released} --release --yes"));
    let notices = json!(notices(&tarn, "tombstones")).to_string();
    assert!(notices.contains("kept 30d00h longer"), "{notices}");
    assert!(notices.contains(&held) && !notices.contains(&released));

    for topic in [&held, &released] {
        put(&dr, topic, "alice");
    }
    wait::until(SOON, "the released tombstone expires", || {
        for topic in [&held, &released] {
            put(&dr, topic, "tick=1");
        }
        let left = tombstones(&dr, &released);
        (left == 0).then_some(()).ok_or(left.to_string())
    });
    assert_eq!(tombstones(&dr, &held), 1);
    for arguments in ["--all --dry-run", "--all"] {
        let report = failback(&tarn, arguments);
        assert_eq!(left_behind(&report), [format!("table {released}")]);
    }
    assert_eq!(table(&target, &held), table(&dr, &held));
    assert_eq!(table(&target, &released).len(), 3);

    let report = failback(&tarn, "--all --reconcile-tables");
    assert_eq!(left_behind(&report), [""; 0]);
    assert_eq!(table(&target, &released), table(&dr, &released));
    assert_eq!(table(&target, &released).len(), 2);
}

/// In [`two_histories`], Kafka accepts a value of key a after the failover.
const SUPERSEDING: &str = "--all --accept-removal";

/// Only Kafka has a transfer from a to b, a new key and a deletion. On Tarn, a pays c.
fn two_histories(kafka: &Kafka) -> (Tarn, String) {
    let (target, tarn, topic) = (kafka.cluster(), Tarn::start(), unique("balances"));
    target.create_topic(&topic, 1, json!({"cleanup.policy": "compact"}));
    put(&target, &topic, "a=100 b=100 c=100 d=100");
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    mirror_and_fail_over(&target, &tarn, &topic, 1);
    put(&target, &topic, "a=90 b=110 d e=1");
    put(&tarn.cluster(), &topic, "a=95 c=105");
    (tarn, topic)
}

#[test]
fn keys_that_only_kafka_has_changed_get_tarns_values() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (two_histories(kafka), kafka.cluster());
    let expected = table(&tarn.cluster(), &topic);
    let plan = failback(&tarn, "--all --reconcile-tables --dry-run");
    assert_eq!(plan["changes"][0]["kind"], "table");
    assert_planned(&plan, "replaces", "give up to 3 keys Tarn's value");
    assert_eq!(plan["partitions"][0]["differingKeys"], 3);
    assert_eq!(target.end_offset(&topic, 0), 8);

    for _ in 0..2 {
        let report = failback(&tarn, "--all --reconcile-tables");
        let figures = ["reconciledKeys", "differingKeys", "kafkaOnlyRecords"];
        assert_eq!(figures.map(|it| &report["partitions"][0][it]), [3, 0, 4]);
        assert_eq!(table(&target, &topic), expected);
        assert_eq!(target.end_offset(&topic, 0), 13);
    }

    // The applications have moved, and their values stay.
    put(&target, &topic, "b=1");
    failback(&tarn, "--all --reconcile-tables --resume-mirroring");
    assert_eq!(target.end_offset(&topic, 0), 14);
}

#[test]
fn tables_that_differ_are_a_choice_with_their_key_count() {
    const CHOICE: &str = "3 keys have another value on Kafka than on Tarn. Choose before";
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (two_histories(kafka), kafka.cluster());
    let copy = command(&tarn.bootstrap(), &failback_line(SUPERSEDING));
    let result = process::run(copy, SOON * 6).unwrap().stdout;
    let (before_choice, after_choice) = result.split_once(CHOICE).expect(&result);
    let before_choice = before_choice.to_lowercase();
    assert!(
        !before_choice.contains("start the applications"),
        "{result}"
    );
    assert!(after_choice.contains("After you have chosen"), "{result}");

    let verdict = wait::until(SOON, "the status has the count", || {
        let verdict = run(&tarn, "status m")["mirrors"][0]["verdict"].take();
        match verdict["advice"].as_str().unwrap().contains(CHOICE) {
            true => Ok(verdict),
            false => Err(verdict.to_string()),
        }
    });
    let values = table(&target, &topic);
    let advised = verdict["action"]["command"].as_str().unwrap();
    let line = advised.strip_prefix("tarn mirror ").unwrap();
    let plan = run(&tarn, &format!("{line} --yes"));
    assert_eq!(plan["partitions"][0]["differingKeys"], 3);
    assert_eq!(table(&target, &topic), values);
}

#[test]
fn a_table_is_not_reconciled_once_applications_write_to_it_on_kafka() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (two_histories(kafka), kafka.cluster());
    let named = [format!("table {topic}")];
    let report = failback(&tarn, SUPERSEDING);
    assert_eq!(left_behind(&report), named);
    assert_planned(&report, "replaces", "the copy supersedes Kafka's value of");
    // Key a has Tarn's value too, and not only key c.
    let on_tarn = table(&tarn.cluster(), &topic);
    let mut equal = table(&target, &topic);
    equal.retain(|key, value| on_tarn.get(key) == Some(&*value));
    assert_eq!(equal.len(), 2, "{equal:?}");
    put(&target, &topic, "b=1");
    wait::until(SOON, "the status no longer offers the choice", || {
        let verdict = run(&tarn, "status m")["mirrors"][0]["verdict"].take();
        let is_over = verdict["diagnosis"] == "failedBack";
        is_over.then_some(()).ok_or(verdict.to_string())
    });
    let reconciling = "--all --reconcile-tables";
    rejected(&tarn, reconciling, 1, "cannot be reconciled");
    // Also if the checkpoint is lost.
    commit(&tarn.cluster(), CHECKPOINTS, (&topic, 0), 0);
    rejected(&tarn, reconciling, 1, "cannot be reconciled");
    assert_eq!(left_behind(&failback(&tarn, "--all")), named);
    assert_eq!(target.end_offset(&topic, 0), 11);
}
