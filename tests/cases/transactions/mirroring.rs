//! Transactions beside failover, failback, drills and the offset sync.

use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;
use tarn_tests::{tools, wait};

use super::producer::{Client, Producer};
use super::protocol::Raw;
use super::{SETTINGS, await_stable, await_stable_offset, committed, stable_offset};
use crate::fixture::{SOON, unique};

const POLICY_VIOLATION: i64 = 44;
const QUICK_SYNC: [(&str, &str); 1] = [("mirror.groups.sync.interval.ms", "250")];

fn fail_over(tarn: &Tarn, mirror: &str) {
    tarn.mirrors_ok(&[
        "--remove",
        "--consistent=false",
        "--mirror",
        mirror,
        "--topic",
        ".*",
    ]);
    tarn.await_state(mirror, "STOPPED", SOON, |_| true);
}

fn await_offset(tarn: &Tarn, group: &str, topic: &str, wanted: i64) {
    wait::until(SOON, "the offset is synced", || {
        match stable_offset(&tarn.cluster(), group, topic)? {
            offset if offset == wanted => Ok(()),
            offset => Err(offset.to_string()),
        }
    });
}

/// Kafka's consume-transform-produce program, as a group member that aborts some transactions.
fn copy(bootstrap: &str, count: usize) {
    let arguments = format!(
        "--broker-list {bootstrap} --input-topic in --input-partition 0 --output-topic out \
         --transactional-id copier --consumer-group copier --transaction-size 20 \
         --max-messages {count} --enable-random-aborts --group-mode --use-group-metadata"
    );
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let output = tools::run(
        "org.apache.kafka.tools.TransactionalMessageCopier",
        &arguments,
    );
    assert_eq!(output.code, 0, "{output:?}");
}

#[test]
fn an_application_of_kafka_continues_exactly_once_after_a_failover() {
    let (mut kafka, mut tarn) = (Kafka::start(), Tarn::start_with(&SETTINGS));
    let (there, here) = (kafka.cluster(), tarn.cluster());
    let input: Vec<String> = (0..400).map(|n| n.to_string()).collect();
    let records =
        |values: &[String]| -> Value { values.iter().map(|it| json!({"value": it})).collect() };
    there.create_topic("in", 1, json!({}));
    there.create_topic("out", 1, json!({}));
    there.produce("in", records(&input[..200]), json!({}));
    copy(&kafka.bootstrap(), 200);
    there.produce("in", records(&input[200..]), json!({}));
    let mut survivor = Raw::init(kafka.port(), "survivor", "out");
    assert_eq!(survivor.produce(12, 0, "open at the failover"), 0);

    tarn.create_mirror("m", &kafka.bootstrap(), &QUICK_SYNC);
    tarn.add_topics("m", ".*");
    for topic in ["in", "out"] {
        tarn.await_caught_up(&there, topic, 1, SOON);
    }
    await_offset(&tarn, "copier", "in", 200);
    assert!(
        tarn.describe("m")
            .iter()
            .all(|row| row["topic"] == "in" || row["topic"] == "out")
    );
    survivor.move_to(tarn.port());
    assert_eq!(survivor.abort_marker(0), POLICY_VIOLATION);
    kafka.kill();
    fail_over(&tarn, "m");

    assert_eq!(
        (survivor.produce(12, 1, "late"), survivor.end(5, true)),
        (47, 49)
    );
    // INVALID_PRODUCER_EPOCH, from which Kafka Streams recovers.
    assert_eq!(survivor.commit_offset(5, 1), 47);
    copy(&tarn.bootstrap(), 200);
    survivor.bump_epoch();
    assert_eq!(
        (survivor.produce(12, 0, "400"), survivor.end(5, true)),
        (0, 0)
    );
    await_stable(&here, "out", 0);
    assert_eq!(
        committed(&tarn.bootstrap(), "out", 0),
        [input, vec!["400".into()]].concat()
    );
    assert_eq!(await_stable_offset(&here, "copier", "in"), 400);
    tarn.check_healthy();
}

/// The mirror of `t` on `tarn` follows `source`, whose group `t` has no offset yet.
fn the_sync_skips_a_group_with_pending_offsets(source: &Tarn, tarn: &Tarn) {
    let mut local = Raw::init(tarn.port(), &unique("local"), "t");
    assert_eq!(
        (local.add(), local.produce(12, 0, "v")),
        (POLICY_VIOLATION, POLICY_VIOLATION)
    );
    assert_eq!(local.commit_offset(5, 0), 0);
    for group in ["t", "control"] {
        source.cluster().call(
            "commit_offset",
            json!({"group": group, "topic": "t", "offset": 1}),
        );
    }
    await_offset(tarn, "control", "t", 1);
    wait::stays(Duration::from_secs(1), "the group is skipped", || {
        let answer = tarn
            .cluster()
            .call("group_offset", json!({"group": "t", "topic": "t"}));
        (answer["offset"] == -1)
            .then_some(())
            .ok_or(answer.to_string())
    });
    assert_eq!(local.end(5, false), 0);
    await_offset(tarn, "t", "t", 1);
}

fn a_drill_ends_with_a_transaction_open(tarn: &Tarn) {
    tarn.subcommand_ok("drill create m");
    let mut producer = Raw::init(tarn.port(), "rehearsal", "drill.t");
    assert_eq!(
        (producer.produce(12, 0, "v"), producer.commit_offset(5, 1)),
        (0, 0)
    );
    tarn.subcommand_ok("drill delete m --yes");
    assert_eq!(producer.end(5, true), 0);
    producer.await_state("CompleteCommit");
}

#[test]
fn a_drill_and_a_failback_end_the_open_transactions() {
    let (mut a, mut b) = (Tarn::start_with(&SETTINGS), Tarn::start_with(&SETTINGS));
    a.cluster().create_topic("t", 1, json!({}));
    a.cluster().create_topic("local", 1, json!({}));
    let producer = Producer::open(Client::Java, &a.bootstrap(), "app", 600_000).unwrap();
    producer.begin("t", &[(0, "committed")]).unwrap();
    producer.end(true).unwrap();
    producer.begin("t", &[(0, "open and mirrored")]).unwrap();
    producer.send("local", &[(0, "open")]).unwrap();
    b.create_mirror(
        "m",
        &a.bootstrap(),
        &[QUICK_SYNC[0], ("mirror.groups.outputs", ".*;")],
    );
    b.add_topics("m", "t");
    b.await_caught_up(&a.cluster(), "t", 1, SOON);
    the_sync_skips_a_group_with_pending_offsets(&a, &b);
    a_drill_ends_with_a_transaction_open(&b);

    fail_over(&b, "m");
    producer.send("t", &[(0, "open and not mirrored")]).unwrap();
    let at_b = Producer::open(Client::Librdkafka, &b.bootstrap(), "app", 60_000).unwrap();
    at_b.begin("t", &[(0, "at b")]).unwrap();
    at_b.end(true).unwrap();
    await_stable(&b.cluster(), "t", 0);
    a.create_mirror("back", &b.bootstrap(), &[]);
    a.add_topics("back", "t");
    a.await_caught_up(&b.cluster(), "t", 1, SOON);
    for topic in ["t", "local"] {
        await_stable(&a.cluster(), topic, 0);
    }
    producer.end(true).unwrap_err();
    assert!(committed(&a.bootstrap(), "local", 0).is_empty());

    // This succeeds only once the aborted transaction has completed.
    let producer = Producer::open(Client::Java, &a.bootstrap(), "app", 60_000).unwrap();
    fail_over(&a, "back");
    producer.begin("t", &[(0, "at a again")]).unwrap();
    producer.end(true).unwrap();
    await_stable(&a.cluster(), "t", 0);
    assert_eq!(
        committed(&a.bootstrap(), "t", 0),
        ["committed", "at b", "at a again"]
    );
    a.check_healthy();
    b.check_healthy();
}
