//! `--keep-offsets` gives records the offsets that they have on Tarn, or says where it cannot.

use std::time::{Duration, Instant};

use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::Recorder;
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;

use super::guards::failed_over;
use super::*;
use crate::fixture::{
    assert_same_bytes, leave_open, mirrored, open_transactional, sample_topic, three_transactions,
};
use crate::security::acls::call_until;

/// Kafka has exactly Tarn's committed records from `offset` on, and the logs end together.
#[track_caller]
pub(super) fn assert_kept(
    tarn: &Cluster,
    kafka: &Cluster,
    (topic, partition): (&str, i32),
    offset: i64,
) {
    let [expected, actual] = [(tarn, true), (kafka, false)].map(|(cluster, committed)| {
        let mut records = read(cluster, topic, partition, committed);
        records.retain(|record| record.0 >= offset);
        records
    });
    let difference = actual.iter().zip(&expected).find(|(a, b)| a != b);
    assert_eq!(
        (difference, actual.len()),
        (None, expected.len()),
        "{topic}-{partition}"
    );
    assert_eq!(
        kafka.end_offset(topic, partition),
        tarn.end_offset(topic, partition)
    );
}

fn text(tarn: &Tarn, arguments: &str) -> String {
    let command = command(&tarn.bootstrap(), &failback_line(arguments));
    let output = process::run(command, SOON * 6).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    output.stdout
}

/// A failover with a gap and a torn transaction, and then one without loss.
fn two_round_trips(kafka: &Kafka) {
    let target = kafka.cluster();
    let topic = sample_topic(kafka, "kept", 2, 20);
    let first = (topic.as_str(), 0);
    leave_open(&target, &topic, &topic, 3);
    let tarn = mirrored(kafka, &[(&topic, 2)]);
    let dr = tarn.cluster();
    run(
        &tarn,
        "failover m --all --consistent=false --yes --offset-gap 100",
    );
    target.call("txn_commit", json!({"name": topic}));
    target.call("producer_close", json!({"name": topic}));
    await_end(&target, &topic, 14);
    target.produce_many(&topic, 1, 5, 10, json!({}));
    super::round_trip::write_every_kind(&dr, &topic);
    commit(&dr, &topic, first, 125);

    let all = format!("--all --skip-lost {topic}");
    let plan = failback(&tarn, &format!("{all} --keep-offsets --dry-run"));
    let markers = plan["padding"]["markers"].as_i64().unwrap();
    assert_eq!(plan["padding"]["firstMarkers"], json!([]));
    let announced = plan["plan"]["appends"][0]["markers"].as_i64();
    assert!(announced >= Some(markers), "{plan:#}");
    assert_planned(&plan, "reconfigures", "grow it from 2 to 4 partitions");
    let limited =
        |limit| format!("{all} --keep-offsets --max-batch-bytes 50000 --max-padding {limit}");
    rejected(&tarn, &limited(markers - 1), 1, "exceeds --max-padding");
    assert_eq!(target.end_offset(&topic, 0), 19);
    let report = copy(&tarn, &limited(markers));
    let mut written = 0;
    for (partition, offset) in [(0, 19), (1, 0), (2, 0), (3, 0)] {
        assert_kept(&dr, &target, (&topic, partition), offset);
        let offsets = &report["partitions"][partition as usize]["offsets"];
        assert_eq!(offsets["equal"], true);
        written += offsets["markers"].as_i64().unwrap();
    }
    assert_eq!(written, markers);
    late_markers_are_rejected(kafka, &topic);

    // The choice outlasts the checkpoint, and the copy waits for an open transaction.
    commit(&dr, CHECKPOINTS, first, 0);
    leave_open(&dr, &topic, &topic, 2);
    dr.produce_many(&topic, 1, 2, 10, json!({}));
    let impatient = format!("{all} --deadline 500ms");
    rejected(&tarn, &impatient, 2, "The deadline has passed");
    dr.call("txn_abort", json!({"name": topic}));
    dr.call("producer_close", json!({"name": topic}));
    cut_over(&tarn, &all);
    assert_kept(&dr, &target, first, 19);
    assert_eq!(committed(&target, &topic, first), 125);
    assert!(text(&tarn, &all).contains("stored positions stay valid"));
    tarn.await_caught_up(&target, &topic, 4, SOON);
    assert_same_bytes(kafka, &tarn, &topic, 0);

    run(&tarn, "failover m --all --consistent=false --yes");
    three_transactions(&dr, &topic, &topic);
    assert_eq!(failback(&tarn, "--all --dry-run")["padding"], Value::Null);
    cut_over(&tarn, "--all --keep-offsets");
    assert_kept(&dr, &target, first, 19);
}

/// The simulator's proof rests on this: Kafka rejects the markers that an earlier or a later
/// attempt would send for the last offset that was filled.
fn late_markers_are_rejected(kafka: &Kafka, topic: &str) {
    const INVALID_PRODUCER_EPOCH: i64 = 47;
    const COORDINATOR_FENCED: i64 = 52;
    let mut client = RawClient::connect(kafka.port()).unwrap();
    let topics = json!([{"Name": topic, "PartitionIndexes": [0]}]);
    let described = call_until(
        &mut client,
        0,
        "DescribeProducers",
        0,
        json!({"Topics": topics}),
    );
    let producers = described["Topics"][0]["Partitions"][0]["ActiveProducers"].as_array();
    let number = |producer: &Value, field: &str| producer[field].as_i64().unwrap();
    let padding = producers
        .unwrap()
        .iter()
        .max_by_key(|producer| number(producer, "ProducerId"))
        .unwrap();
    for (attempts, code) in [(-1, INVALID_PRODUCER_EPOCH), (1, COORDINATOR_FENCED)] {
        let marker = json!({
            "ProducerId": padding["ProducerId"],
            "ProducerEpoch": number(padding, "ProducerEpoch") + attempts,
            "CoordinatorEpoch": number(padding, "CoordinatorEpoch") - attempts,
            "Topics": topics,
        });
        let response = client
            .call_json("WriteTxnMarkers", 1, &json!({"Markers": [marker]}))
            .unwrap();
        assert_eq!(
            response["Markers"][0]["Topics"][0]["Partitions"][0]["ErrorCode"],
            code
        );
    }
}

#[test]
fn offsets_are_kept_through_two_round_trips() {
    two_round_trips(Kafka::shared());
}

#[test]
fn older_kafka_versions_are_failed_back_to() {
    let versions = ["2.8.2", "3.9.1"];
    for version in &versions[..if is_full() { 2 } else { 1 }] {
        let kafka = Kafka::start_with(version, &[]);
        super::round_trip::round_trip(&kafka);
        if is_full() {
            two_round_trips(&kafka);
        }
    }
}

#[test]
fn compaction_retention_and_new_topics_are_padded_and_tables_reconciled() {
    let kafka = Kafka::shared();
    let tarn = Tarn::start_with(&[("log.cleaner.backoff.ms", "100")]);
    let target = kafka.cluster();
    let dr = tarn.cluster();
    let [emptied, new, table] = ["emptied", "new", "table"].map(unique);
    target.create_topic(&table, 1, json!({"cleanup.policy": "compact"}));
    target.create_topic(&emptied, 1, json!({}));
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    for topic in [&table, &emptied] {
        mirror_and_fail_over(&target, &tarn, topic, 1);
    }
    dr.create_topic(&new, 1, json!({}));
    for (topic, before) in [(&emptied, 10), (&new, 4)] {
        dr.produce_many(topic, 1, 10, 10, json!({"linger.ms": "100"}));
        dr.call("delete_records", json!({"topic": topic, "before": before}));
    }
    super::tables::put(&target, &table, "lost=1");
    super::tables::put(&dr, &table, "a=1 b=1 c=1 d=1 a=2 c=2");
    let set = json!({"segment.ms": "100", "min.cleanable.dirty.ratio": "0.001"});
    dr.call("alter_topic", json!({"topic": table, "set": set}));
    let here = wait::until(SOON, "Tarn compacts", || {
        super::tables::put(&dr, &table, &format!("{}=1", unique("tick")));
        let here = read(&dr, &table, 0, true);
        let is_compacted = here[0].0 > 0 && here[1].0 > here[0].0 + 1;
        is_compacted.then_some(here).ok_or("no holes".into())
    });

    let arguments =
        "--all --keep-offsets --copy-new-topics --reconcile-tables --copy-configs=false";
    let report = copy(&tarn, arguments);
    cut_over(&tarn, arguments);
    assert_eq!(
        report["padding"]["firstMarkers"],
        json!([emptied, new, table])
    );
    for topic in [&emptied, &new] {
        assert_kept(&dr, &target, (topic, 0), 0);
    }
    let there = read(&target, &table, 0, false);
    let [_lost, copied @ .., tombstone] = there.as_slice() else {
        panic!("{there:?}");
    };
    assert_eq!(copied, here);
    assert_eq!(tombstone.0, dr.end_offset(&table, 0));
}

#[test]
fn offsets_that_cannot_be_equal_are_named() {
    let kafka = Kafka::shared();
    let topic = sample_topic(kafka, "reused", 1, 10);
    let first = (topic.as_str(), 0);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    let target = kafka.cluster();
    let dr = tarn.cluster();
    run(&tarn, "failover m --all --yes");
    let start = dr.end_offset(&topic, 0);
    // Kafka is two offsets ahead, until the aborted transaction makes room.
    target.produce_many(&topic, 1, start as u32 - 10 + 2, 10, json!({}));
    three_transactions(&dr, &topic, &topic);
    commit(&dr, &topic, first, start + 1);
    let arguments = format!("--all --keep-offsets --skip-lost {topic}");
    let plan = text(&tarn, &format!("{arguments} --dry-run"));
    let offsets = &copy(&tarn, &arguments)["partitions"][0]["offsets"];
    assert_eq!(
        [&offsets["higherRecords"], &offsets["equalFrom"]],
        [3, start + 5]
    );
    assert_kept(&dr, &target, first, start + 5);
    for output in [plan, text(&tarn, &arguments)] {
        let warning = format!("can repeat records in: {topic}-0");
        assert!(output.contains(&warning), "{output}");
        assert!(!output.contains("stay valid"), "{output}");
    }
    assert_eq!(committed(&target, &topic, first), start + 3);
}

#[test]
fn the_choice_to_keep_offsets_can_be_withdrawn_but_not_made_again() {
    let (tarn, topic) = failed_over(Kafka::shared());
    let dr = tarn.cluster();
    for arguments in ["--all --keep-offsets", "--all --keep-offsets=false"] {
        three_transactions(&dr, &topic, &topic);
        copy(&tarn, arguments);
    }
    for _ in 0..2 {
        rejected(&tarn, "--all --keep-offsets", 1, "cannot be kept");
        commit(&dr, CHECKPOINTS, (&topic, 0), 0);
    }
    assert!(text(&tarn, "--all").contains("First delete the Kafka Streams state"));
}

#[test]
fn a_log_that_ends_with_its_gap_is_failed_back() {
    let kafka = Kafka::shared();
    let [padded, plain] = ["padded", "plain"].map(|stem| sample_topic(kafka, stem, 1, 0));
    let tarn = mirrored(kafka, &[(&padded, 1), (&plain, 1)]);
    run(
        &tarn,
        "config m --set mirror.failover.offset.gap.immediate.topics=.*",
    );
    run(&tarn, "failover m --all --yes --offset-gap 100");
    cut_over(&tarn, &format!("{plain} --keep-offsets=false"));
    cut_over(&tarn, &format!("{padded} --keep-offsets"));
    assert!(text(&tarn, "--all").contains(&format!("without --keep-offsets ({plain})")));
    assert_eq!(
        [&padded, &plain].map(|topic| kafka.cluster().end_offset(topic, 0)),
        [100, 0]
    );
}

/// Prints the rates that the documentation gives.
#[test]
#[ignore = "copies transactions over a slow link; a soak test"]
fn the_plan_says_that_a_distant_copy_cannot_catch_up() {
    const TRANSACTIONS: u32 = 300;
    let port = free_port();
    let front = free_port();
    let settings = Settings::default().listener_at("FAR", "PLAINTEXT", port, front);
    let _link = Recorder::start(front, port, Duration::from_millis(30));
    let kafka = Kafka::start_with(KAFKA_CURRENT, &settings.pairs());
    for (name, bootstrap) in [
        ("far", settings.bootstrap("FAR")),
        ("near", kafka.bootstrap()),
    ] {
        let topic = sample_topic(&kafka, name, 1, 0);
        let tarn = mirrored(&kafka, &[(&topic, 1)]);
        let dr = tarn.cluster();
        run(&tarn, "failover m --all --yes");
        open_transactional(&dr, &topic);
        for _ in 0..TRANSACTIONS {
            dr.call("txn_begin", json!({"name": topic}));
            dr.call(
                "produce",
                json!({"topic": topic, "name": topic, "count": 1}),
            );
            dr.call("txn_commit", json!({"name": topic}));
        }
        dr.call("producer_close", json!({"name": topic}));
        let arguments = format!("--all --keep-offsets --to-bootstrap-server {bootstrap}");
        let plan = text(&tarn, &format!("{arguments} --dry-run"));
        assert!(name == "near" || plan.contains("cannot catch up"), "{plan}");
        let began = Instant::now();
        cut_over(&tarn, &arguments);
        let rate = f64::from(TRANSACTIONS) / began.elapsed().as_secs_f64();
        println!("{plan}{name}: {rate:.1} transactions a second");
        assert_kept(&dr, &kafka.cluster(), (&topic, 0), 0);
    }
}
