//! Transactions that are open at a failover: the groups that they hold back, the loss report, and
//! the failback after each cluster has ended them on its own.

use std::thread;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::{self, RawClient, Writer};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::adoption::{CONSISTENT, PLAIN, await_preview, mirror, prepare};
use super::protocol::Raw;
use super::{await_stable, committed};
use crate::fixture::{SOON, open_transactional, sample_topic, unique};
use crate::kafka_failback::stages::kill_after_cutover;
use crate::security::acls::call_until;
use crate::subcommands::{fails, json, shell, text};

const FAILBACK: &str = "failback m --all --quiet-period 0s --yes";
const TWO_HOURS_MS: i64 = 7_200_000;
const TOPICS: [&str; 8] = [
    "adopted", "expired", "both", "late", "neither", "torn", "deleted", "mixed",
];
/// The [`results`] of these topics.
const EXPECTED: [&str; 8] = [
    "committed/aborted: has 1, 0 only there, group at 3",
    "committed/removed: has 1, 0 only there, group at 3",
    "committed/committed: has 1, 0 only there, group at 1",
    "aborted/committed: has 1, 1 only there, group at 0",
    "aborted/aborted: has 0, 0 only there, group at 1",
    "aborted/committed: has 1, 1 only there, group at 0",
    "aborted/committed: has 1, 1 only there, group at 0",
    "aborted/committed: has 2, 1 only there, group at 2",
];

fn commit_offset(port: u16, (group, topic): (&str, &str), offset: i64, metadata: &str) {
    let mut client = RawClient::connect(port).unwrap();
    call_until(&mut client, 0, "FindCoordinator", 3, json!({"Key": group}));
    let partition = json!({"CommittedOffset": offset, "CommittedMetadata": metadata});
    let topics = json!([{"Name": topic, "Partitions": [partition]}]);
    let request = json!({"GroupId": group, "GenerationIdOrMemberEpoch": -1, "Topics": topics});
    call_until(&mut client, 0, "OffsetCommit", 6, request);
}

/// The offset and its metadata.
fn fetch_offset(port: u16, (group, topic): (&str, &str)) -> (i64, String) {
    let mut client = RawClient::connect(port).unwrap();
    let request = json!({"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]});
    let response = call_until(&mut client, 0, "OffsetFetch", 7, request);
    let partition = &response["Topics"][0]["Partitions"][0];
    let metadata = partition["Metadata"].as_str().unwrap_or_default();
    (
        partition["CommittedOffset"].as_i64().unwrap(),
        metadata.into(),
    )
}

fn expire(cluster: &Cluster, topic: &str) {
    let end = cluster.end_offset(topic, 0);
    cluster.call("delete_records", json!({"topic": topic, "before": end}));
}

/// For each topic: the outcomes, the records on Kafka, and what became of the group.
fn results(report: &Value, topics: &[String], group: &str) -> Vec<String> {
    let kafka = Kafka::shared();
    let describe = |topic: &String| {
        let mut rows = report["partitions"].as_array().unwrap().iter();
        let partition = rows.find(|row| row["topic"] == *topic).unwrap();
        let (offset, metadata) = fetch_offset(kafka.port(), (group, topic));
        let transaction = &partition["spanningTransactions"][0];

        format!(
            "{}/{}: has {}, {} only there, group at {offset}{metadata}",
            transaction["onTarn"].as_str().unwrap_or("-"),
            transaction["onKafka"].as_str().unwrap_or("-"),
            committed(&kafka.bootstrap(), topic, 0).len(),
            partition["kafkaOnlyRecords"],
        )
    };
    topics.iter().map(describe).collect()
}

/// Mirrors one open transaction in each topic, of which the first four are prepared, and fails
/// over. The last topic also has a plain record.
fn fail_over_with_open_transactions(topics: &[String], job: &str) -> (Tarn, Vec<Raw>) {
    let kafka = Kafka::shared();
    let names = Vec::from_iter(topics.iter().map(String::as_str));
    let tarn = mirror(&kafka.bootstrap(), &names, job);
    let mut producers = Vec::new();
    for (index, topic) in topics.iter().enumerate() {
        producers.push(match index {
            ..4 => prepare(kafka.port(), (&format!("{job}-{index}"), 1), topic),
            _ => Raw::begin(kafka.port(), topic, topic, "open"),
        });
    }
    let source = kafka.cluster();
    source.produce_many(topics.last().unwrap(), 1, 1, 10, json!({}));
    for topic in topics {
        tarn.await_caught_up(&source, topic, 1, SOON);
    }
    await_preview(&tarn, CONSISTENT, |point| {
        point["preparedIds"][3].is_string()
    });
    text(&tarn, &format!("{CONSISTENT} --yes"));
    (tarn, producers)
}

#[test]
fn a_failback_follows_both_outcomes_of_each_transaction() {
    let kafka = Kafka::shared();
    let job = unique("job");
    let topics = TOPICS.map(|stem| sample_topic(kafka, stem, 1, 0));
    let [adopted, expired, _, late, _, _, deleted, mixed] = &topics;
    let (mut tarn, mut producers) = fail_over_with_open_transactions(&topics, &job);
    let [source, standby] = [kafka.cluster(), tarn.cluster()];
    let rejected = shell(&tarn, &format!("tarn mirror {FAILBACK}"));
    assert!(
        rejected.stderr.contains("an open transaction at offset 0"),
        "{rejected:?}"
    );

    for (producer, topic) in producers.iter().zip(&topics).take(3) {
        producer.await_commit_at(tarn.port()).unwrap();
        await_stable(&standby, topic, 0);
    }
    let kafka_commits = [false, false, true, true, false, true, true, true];
    for ((producer, topic), commits) in producers.iter_mut().zip(&topics).zip(kafka_commits) {
        assert_eq!(producer.end(3, commits), 0);
        await_stable(&source, topic, 0);
        commit_offset(
            tarn.port(),
            (&job, topic),
            standby.end_offset(topic, 0),
            " stale",
        );
    }
    expire(&source, expired);
    expire(&standby, deleted);
    tarn.stop();
    tarn.restart();
    // Only there does the group pass a record that only Kafka has.
    let preview = format!("{FAILBACK} --dry-run");
    let choices = fails(&tarn, &preview, (1, "rejected"))["choices"].take();
    assert_eq!(choices[0]["names"], json!([mixed]), "{choices}");
    let failback = format!("{FAILBACK} --skip-lost {mixed}");
    thread::scope(|scope| {
        let port = tarn.port();
        let job = &job;
        // One transaction ends on Tarn while the command runs.
        scope.spawn(move || {
            wait::until(SOON, "the copy", || {
                match kafka.cluster().end_offset(adopted, 0) {
                    3 => Ok(()),
                    end => Err(end.to_string()),
                }
            });
            Raw::init(port, &format!("{job}-3-1"), late);
        });
        kill_after_cutover(&tarn, &failback);
    });
    let report = json(&tarn, &preview);
    assert_eq!(results(&report, &topics, &job), EXPECTED);
    fail_back_again(&tarn, &topics, &job);
}

fn fail_back_again(tarn: &Tarn, topics: &[String; 8], job: &str) {
    let kafka = Kafka::shared();
    let [adopted, expired, both, late, .., mixed] = topics;
    // One checkpoint is as earlier releases store it, and one is lost.
    let key = ("tarn-failback-m", adopted.as_str());
    let (offset, checkpoint) = fetch_offset(tarn.port(), key);
    let mut checkpoint: Value = serde_json::from_str(&checkpoint).unwrap();
    for field in ["origin", "translated"] {
        checkpoint.as_object_mut().unwrap().remove(field).unwrap();
    }
    commit_offset(tarn.port(), key, offset, &checkpoint.to_string());
    commit_offset(kafka.port(), (job, adopted), 0, "");
    commit_offset(tarn.port(), (key.0, expired), 0, "");
    // After a cutover, Tarn also rejects deletions.
    text(tarn, "failback m --all --release --yes");
    expire(&tarn.cluster(), both);
    let plan = text(tarn, &format!("{FAILBACK} --dry-run"));
    let warning = format!("groups can miss or repeat their records in: {both}-0.\n");
    assert!(plan.contains(&warning), "{plan}");
    let mut expected = EXPECTED;
    expected[2] = "removed/committed: has 1, 0 only there, group at 1";
    let report = json(tarn, FAILBACK);
    let groups = report["groups"].as_array().unwrap().iter();
    assert_eq!(Vec::from_iter(groups.map(|row| &row["exact"])), [true; 8]);
    assert_eq!(results(&report, topics, job), expected);
    for topic in [adopted, late, mixed] {
        tarn.await_caught_up(&kafka.cluster(), topic, 1, SOON);
        let on_kafka = committed(&kafka.bootstrap(), topic, 0);
        assert_eq!(committed(&tarn.bootstrap(), topic, 0), on_kafka);
    }
}

/// Writes a transactional record that no coordinator knows of, as a delayed request does.
fn hang(kafka: &Kafka, topic: &str, timestamp: i64) {
    let writer = Writer {
        producer_id: 1 << 40,
        epoch: 0,
        sequence: 0,
        transactional: true,
    };
    let mut batch = raw::batch(writer, &["hanging"]).to_vec();
    // The first and the largest timestamp, and then the checksum.
    batch[27..43].copy_from_slice(&timestamp.to_be_bytes().repeat(2));
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    let request = json!({"TransactionalId": "hanging", "Acks": -1, "TimeoutMs": 20_000,
        "TopicData": [{"Name": topic, "PartitionData": [{"Records": batch}]}]});
    let mut client = RawClient::connect(kafka.port()).unwrap();
    call_until(&mut client, 0, "Produce", 11, request);
}

#[test]
fn a_hanging_transaction_holds_no_group_and_a_failover_names_those_that_a_running_one_holds() {
    let settings = [
        ("transaction.max.timeout.ms", "3600000"),
        ("transaction.partition.verification.enable", "false"),
    ];
    let kafka = Kafka::start_with(KAFKA_CURRENT, &settings);
    let source = kafka.cluster();
    let input = sample_topic(&kafka, "input", 1, 100);
    let output = sample_topic(&kafka, "output", 1, 1);
    let old_ms = jiff::Timestamp::now().as_millisecond() - TWO_HOURS_MS;
    let running = unique("running");
    open_transactional(&source, &running);
    hang(&kafka, &output, old_ms);
    let mut tarn = mirror(&kafka.bootstrap(), &[&input, &output], "none");
    let sync = |tarn: &Tarn, group: &str| {
        commit_offset(kafka.port(), (group, &input), 90, "");
        wait::until(SOON, "the offset", || {
            match fetch_offset(tarn.port(), (group, &input)) {
                (90, _) => Ok(()),
                (offset, _) => Err(offset.to_string()),
            }
        });
    };
    sync(&tarn, "idle");
    tarn.stop();
    tarn.restart();
    sync(&tarn, "busy");

    // Its record is as old, but the source can still commit it.
    source.call("txn_begin", json!({"name": running}));
    let records = json!([{"value": "replayed", "timestamp": old_ms}]);
    source.call(
        "produce",
        json!({"topic": output, "name": running, "records": records}),
    );
    tarn.await_caught_up(&source, &output, 1, SOON);
    commit_offset(kafka.port(), ("busy", &input), 95, "");
    let reason = format!("topic {output} has an open transaction");
    let held = json!([{"group": "busy", "reason": reason}]);
    for line in [PLAIN, CONSISTENT] {
        wait::until(SOON, "the preview names the group", || {
            let loss = json(&tarn, &format!("{line} --dry-run"))["loss"].take();
            (loss["heldGroups"] == held)
                .then_some(())
                .ok_or(loss.to_string())
        });
    }
    for _ in 0..2 {
        let result = text(&tarn, &format!("{PLAIN} --yes"));
        let sentences = [
            ", except for open transactions and held group offsets.\n",
            "Transactions were open in 1 partition.",
            &format!("({reason}): busy\n"),
        ];
        assert!(
            sentences.iter().all(|words| result.contains(words)),
            "{result}"
        );
    }
    for group in ["idle", "busy"] {
        assert_eq!(fetch_offset(tarn.port(), (group, &input)).0, 90);
    }
    source.call("txn_abort", json!({"name": running}));
    source.call("producer_close", json!({"name": running}));
}

#[test]
fn a_coordinator_that_restarts_without_the_source_says_that_held_groups_are_unknown() {
    let mut source = Tarn::start();
    for topic in ["input", "output"] {
        source.cluster().create_topic(topic, 1, json!({}));
    }
    let write = |topic| {
        source
            .cluster()
            .produce(topic, json!([{"value": "v"}]), json!({}))
    };
    write("input");
    let mut tarn = mirror(&source.bootstrap(), &["input", "output"], "none");
    tarn.await_caught_up(&source.cluster(), "input", 1, SOON);
    text(&tarn, "pause m output");
    write("output");
    commit_offset(source.port(), ("held", "input"), 1, "");
    let await_held = |tarn: &Tarn, groups: Value, is_complete: bool| {
        wait::until(SOON, "the coordinator's held groups", || {
            let loss = json(tarn, "failover m input --consistent=false --dry-run")["loss"].take();
            (loss["heldGroups"] == groups && loss["heldGroupsComplete"] == is_complete)
                .then_some(())
                .ok_or(loss.to_string())
        });
    };
    tarn.stop();
    tarn.restart();
    let held = json!([{"group": "held", "reason": "topic output is paused"}]);
    await_held(&tarn, held, true);

    source.kill();
    tarn.stop();
    tarn.restart();
    await_held(&tarn, json!([]), false);
    let result = text(&tarn, &format!("{PLAIN} --yes"));
    assert!(
        result.contains("could not confirm which offsets were held back"),
        "{result}"
    );
}
