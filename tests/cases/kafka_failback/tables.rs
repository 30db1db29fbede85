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
    open_choices(&tarn, "--all", &[&format!("tables {released}")]);

    let expected = [&held, &released].map(|topic| table(&dr, topic));
    let report = failback(&tarn, "--all --reconcile-tables");
    let reconciled = [0, 1].map(|index| &report["partitions"][index]["reconciledKeys"]);
    assert_eq!(reconciled, [0, 1]);
    assert_eq!([&held, &released].map(|it| table(&target, it)), expected);
    assert_eq!(table(&target, &released).len(), 2);
}

/// Only Kafka has a transfer from a to b, a new key and a deletion. On Tarn, a pays c.
pub(super) fn two_histories(kafka: &Kafka) -> (Tarn, String) {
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
        cut_over(&tarn, "--all --reconcile-tables");
        assert_eq!(table(&target, &topic), expected);
        assert_eq!(target.end_offset(&topic, 0), 13);
    }

    // The applications have moved, and their values stay.
    put(&target, &topic, "b=1");
    let report = failback(&tarn, "--all --reconcile-tables");
    let figures = ["reconciledKeys", "kafkaOnlyRecords"];
    assert_eq!(figures.map(|it| &report["partitions"][0][it]), [3, 4]);
    assert_eq!(target.end_offset(&topic, 0), 14);
}

#[test]
fn no_printed_command_replaces_values_that_kafka_has_accepted_since_the_failover() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (two_histories(kafka), kafka.cluster());
    let values = table(&target, &topic);
    let open = format!("tables {topic}");
    open_choices(&tarn, "--all --accept-removal", &[&open]);
    let report = open_choices(&tarn, "--all", &[&open]);
    assert_eq!(answers(&report).len(), 1, "{report:#}");

    let report = answer(&tarn, &report, "--reconcile-tables=false");
    assert_eq!(report["resumption"]["uncopiedRecords"], 2);
    assert_eq!(target.end_offset(&topic, 0), 8);
    tarn.await_caught_up(&target, &topic, 1, SOON);
    assert_eq!(table(&tarn.cluster(), &topic), values);
    let saved = shell(&tarn, "tarn mirror truncated export m").stdout;
    let value = |line: &str| line.parse::<Value>().unwrap()["value"].take();
    assert_eq!(Vec::from_iter(saved.lines().map(value)), ["95", "105"]);
}

#[test]
fn a_table_is_not_reconciled_once_applications_write_to_it_on_kafka() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (two_histories(kafka), kafka.cluster());
    let keeping = "--all --reconcile-tables=false";
    cut_over(&tarn, keeping);
    put(&target, &topic, "b=1");
    let reconciling = "--all --reconcile-tables";
    rejected(&tarn, reconciling, 1, "cannot be reconciled");
    // Also if the checkpoint is lost.
    commit(&tarn.cluster(), CHECKPOINTS, (&topic, 0), 0);
    rejected(&tarn, reconciling, 1, "cannot be reconciled");
    assert_eq!(failback(&tarn, keeping)["resumed"], true);
    assert_eq!(target.end_offset(&topic, 0), 9);
}
