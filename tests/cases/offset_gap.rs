//! A failover that skips offsets, and the features that must not take them for records.

mod expired;
pub(crate) mod idle;

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::fixture::{SOON, sample_topic, unique};
use crate::subcommands::{json, text};

const GAP: i64 = 1_000_000;
const DEFAULT_GAP: (&str, &str) = ("mirror.failover.offset.gap", "1000000");

/// Appends a record to partition 0, and returns its offset.
fn append(cluster: &Cluster, topic: &str) -> i64 {
    cluster.produce(topic, json!([{"key": "k", "value": "new"}]), json!({}));
    cluster.end_offset(topic, 0) - 1
}

fn warns_of_reuse(report: &Value) -> bool {
    let warnings = report["loss"]["warnings"].to_string();
    warnings.contains("New records can reuse the offsets")
}

fn mirror(source: &Cluster, topics: &[&String], configs: &[(&str, &str)]) -> Tarn {
    let tarn = Tarn::start();
    tarn.create_mirror("m", &source.bootstrap, configs);
    for topic in topics {
        tarn.add_topics("m", topic);
        tarn.await_caught_up(source, topic, 1, SOON);
    }
    tarn
}

#[test]
fn the_option_overrides_the_config_and_a_switchover_skips_nothing() {
    let kafka = Kafka::shared();
    let topics = ["default", "none", "small", "promoted"].map(|it| sample_topic(kafka, it, 1, 10));
    let tarn = mirror(&kafka.cluster(), &topics.each_ref(), &[DEFAULT_GAP]);
    let [default, none, small, promoted] = &topics;
    text(&tarn, &format!("drill create m {default}"));
    assert_eq!(
        append(&tarn.cluster(), &format!("drill.{default}")),
        10 + GAP
    );
    text(&tarn, &format!("pause m {small}"));
    kafka.cluster().produce_many(small, 1, 20, 10, json!({}));

    let preview = json(
        &tarn,
        &format!("failover m {small} --offset-gap 5 --dry-run"),
    );
    assert!(
        preview.to_string().contains("more than the offset gap"),
        "{preview}"
    );
    let reports = [
        (default, ""),
        (none, "--offset-gap 0"),
        (small, "--offset-gap 50"),
    ]
    .map(|(topic, option)| json(&tarn, &format!("failover m {topic} {option} --yes")));
    assert_eq!(reports.each_ref().map(warns_of_reuse), [false, true, false]);
    assert!(!reports[1]["loss"].to_string().contains("--offset-gap"));
    let row = &reports[0]["loss"]["partitions"][0];
    assert_eq!(
        [&row["localEnd"], &row["lost"], &row["offsetGap"]],
        [10, 0, GAP]
    );
    text(
        &tarn,
        &format!("promote m {promoted} --quiet-period 0s --yes"),
    );
    let again = text(&tarn, &format!("failover m {small} --offset-gap 70 --yes"));
    assert!(again.contains("an offset gap of 50, not 70"), "{again}");
    let offsets = topics.each_ref().map(|it| append(&tarn.cluster(), it));
    assert_eq!(offsets, [10 + GAP, 10, 60, 10]);
    text(&tarn, &format!("verify m {default}"));
}

#[test]
fn a_failback_to_kafka_copies_the_records_and_not_the_gap() {
    let (kafka, source) = (Kafka::shared(), Kafka::shared().cluster());
    let [topic, unused] = ["gap", "unused"].map(|it| sample_topic(kafka, it, 1, 10));
    let idle = sample_topic(kafka, "idle", 1, 10);
    let immediate = (
        "mirror.failover.offset.gap.immediate.topics",
        unused.as_str(),
    );
    let tarn = mirror(
        &source,
        &[&topic, &unused, &idle],
        &[DEFAULT_GAP, immediate],
    );
    text(&tarn, "failover m --all --yes");
    let in_gap = json!({"group": unique("gap"), "topic": idle, "offset": 15});
    tarn.cluster().call("commit_offset", in_gap.clone());
    text(
        &tarn,
        &format!("failback m {idle} --quiet-period 0s --keep-offsets=false --yes"),
    );
    assert_eq!(source.call("group_offset", in_gap)["offset"], 10);

    // Only the gap is truncated, which needs no consent.
    text(&tarn, &format!("add m {unused} --yes"));
    source.produce_many(&unused, 1, 5, 10, json!({}));
    tarn.await_caught_up(&source, &unused, 1, SOON);

    source.produce_many(&topic, 1, 5, 10, json!({}));
    let first = append(&tarn.cluster(), &topic);
    append(&tarn.cluster(), &topic);
    let groups = [first - 7, first, first + 1].map(|offset| {
        let group = unique("gap");
        let commit = json!({"group": group, "topic": topic, "partition": 0, "offset": offset});
        tarn.cluster().call("commit_offset", commit);
        group
    });
    let failback = format!("failback m {topic} --keep-offsets=false --skip-lost {topic}");
    let plan = text(&tarn, &format!("{failback} --dry-run"));
    assert!(
        !plan.contains("1000002") && !plan.contains("1,000,002"),
        "{plan}"
    );
    let line = format!("{failback} --quiet-period 0s --yes");
    let report = json(&tarn, &line);
    let row = &report["partitions"][0];
    assert_eq!(
        [&row["copiedRecords"], &row["expiredOffsets"]],
        [2, 0],
        "{report}"
    );
    let offsets = groups.map(|group| {
        let fields = json!({"group": group, "topic": topic, "partition": 0});
        source.call("group_offset", fields)["offset"].take()
    });
    assert_eq!(offsets, [10, 10, 16]);
    tarn.await_caught_up(&source, &topic, 1, SOON);
    assert_eq!(tarn.cluster().end_offset(&topic, 0), 17);
    text(&tarn, "verify m");
    text(&tarn, &format!("failover m {idle} --offset-gap 7 --yes"));
    assert_eq!(append(&tarn.cluster(), &idle), 17);
}

#[test]
fn the_gap_is_replicated_compacted_and_mirrored_back() {
    let (first, mut second) = (
        Tarn::start(),
        TarnCluster::start(&[("log.cleaner.backoff.ms", "50")]),
    );
    let configs = json!({"cleanup.policy": "compact", "segment.ms": "1",
        "min.cleanable.dirty.ratio": "0.001"});
    first.cluster().create_topic("t", 1, configs);
    append(&first.cluster(), "t");
    second.node(1).create_mirror("m", &first.bootstrap(), &[]);
    text(second.node(1), "add m t --replication-factor 3 --yes");
    second
        .node(1)
        .await_caught_up(&first.cluster(), "t", 1, SOON);
    second.await_in_sync("t");
    text(second.node(1), "failover m t --offset-gap 1000000000 --yes");
    let leader = second.leader("t", 0);
    second.node(leader).kill();
    second.restart(leader);
    second.await_in_sync("t");
    assert_eq!(second.cluster().end_offset("t", 0), 1);
    assert_eq!(append(&second.cluster(), "t"), 1_000_000_001);

    first.create_mirror("back", &second.bootstrap(), &[]);
    text(&first, "add back t --yes");
    first.await_caught_up(&second.cluster(), "t", 1, SOON);
    wait::until(SOON, "the mirrored record is compacted away", || {
        append(&second.cluster(), "t");
        let records = second.cluster().consume("t", 0, true);
        let offset = records[0].split(':').nth(1).unwrap();
        (offset != "0").then_some(()).ok_or(format!("{records:?}"))
    });
    text(&first, "promote back t --quiet-period 0s --yes");
    assert_eq!(
        append(&first.cluster(), "t"),
        second.cluster().end_offset("t", 0)
    );
    second.check_healthy();
}
