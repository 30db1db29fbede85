//! Commands at a source that has acknowledged more than it serves, or has lost most of its brokers.

use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::{Kafka, RARE_LOG_TASKS};
use tarn_tests::kafka_cluster::KafkaHosts;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::{Tarn, run_mirror};
use tarn_tests::wait;

use crate::fixture::sample_topic;

const LIMIT: Duration = Duration::from_secs(120);
/// The pause between the probes of a wait that starts a process for each.
const COMMAND_INTERVAL: Duration = Duration::from_millis(500);
/// A stalled follower stays in the ISR for the whole case.
const STAYS_IN_SYNC: (&str, &str) = ("replica.lag.time.max.ms", "600000");
const STAYS_REGISTERED: (&str, &str) = ("broker.session.timeout.ms", "600000");

/// The exit code and the report of `tarn mirror LINE`.
fn run(tarn: &Tarn, line: &str) -> (i32, Value) {
    let output = run_mirror(&tarn.bootstrap(), &format!("{line} --json"));
    let report = serde_json::from_str(&output.stdout);
    (
        output.code,
        report.unwrap_or_else(|_| panic!("{line}: {output:?}")),
    )
}

fn mirror_of(source: &str, settings: &[(&str, &str)]) -> Tarn {
    let tarn = Tarn::start();
    tarn.create_mirror("m", source, settings);
    tarn.add_topics("m", "[a-z]+");
    tarn
}

/// The check and the preview each name the 100 records of `topic` and its ISR.
fn assert_undrained(tarn: &Tarn, topic: &str, isr: &str) {
    let assert_named = |value: &Value| {
        let text = value.to_string();
        assert!(
            text.contains(&format!("{topic}-0")) && text.contains(isr),
            "{text}"
        );
    };
    let (code, report) = run(tarn, "check m");
    let mut items = report["items"].as_array().unwrap().iter();
    let rpo = items.find(|item| item["id"] == "rpo").unwrap();
    assert!(code != 0 && rpo["status"] == "fail", "{rpo}");
    assert_named(rpo);
    let (_, preview) = run(
        tarn,
        &format!("failover m {topic} --consistent=false --dry-run"),
    );
    assert_eq!(preview["loss"]["lostAtLeast"], 100, "{preview}");
    assert_named(&preview["loss"]["warnings"]);
}

fn promote(topic: &str) -> String {
    format!("promote m {topic} --quiet-period 200ms --force --yes")
}

/// Sends 100 records to `stalled` as an idempotent producer with `acks=all`, and waits until the
/// leader has them. The thread returns the error code.
fn write_unacknowledged(hosts: &KafkaHosts, tarn: &Tarn) -> JoinHandle<Value> {
    let writer = raw::Writer {
        producer_id: 1 << 40,
        epoch: 0,
        sequence: 0,
        transactional: false,
    };
    let batch = raw::batch(writer, &["record"; 100]).to_vec();
    let request = json!({"TransactionalId": null, "Acks": -1, "TimeoutMs": LIMIT.as_millis(),
        "TopicData": [{"Name": "stalled", "PartitionData": [{"Records": batch}]}]});
    let mut client = RawClient::connect_to(hosts.address(1)).unwrap();
    client.set_read_limit(LIMIT).unwrap();
    let producer = thread::spawn(move || {
        let mut response = client.call_json("Produce", 9, &request).unwrap();
        response["Responses"][0]["PartitionResponses"][0]["ErrorCode"].take()
    });
    await_preview(tarn, "stalled", |loss| loss["lostAtLeast"] == 100);
    producer
}

fn await_preview(tarn: &Tarn, topic: &str, is_done: impl Fn(&Value) -> bool) {
    wait::until(LIMIT, &format!("the preview of {topic}"), || {
        let (_, preview) = run(
            tarn,
            &format!("failover m {topic} --consistent=false --dry-run"),
        );
        is_done(&preview["loss"])
            .then_some(())
            .ok_or(preview.to_string())
            .inspect_err(|_| thread::sleep(COMMAND_INTERVAL))
    });
}

/// The group `g` reads `wide` and writes to `written`.
fn commit(hosts: &KafkaHosts, offset: i64) {
    let fields = json!({"group": "g", "topic": "wide", "partition": 0, "offset": offset});
    hosts.kafka.cluster().call("commit_offset", fields);
}

fn is_synced(tarn: &Tarn, offset: i64) -> Result<(), String> {
    let fields = json!({"group": "g", "topic": "wide", "partition": 0});
    match tarn.cluster().try_call("group_offset", fields) {
        Ok(found) if found["offset"] == offset => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

#[test(Long)]
fn commands_see_what_a_half_alive_kafka_holds_back() {
    let one_coordinator = ("offsets.topic.num.partitions", "1");
    let own = [STAYS_IN_SYNC, STAYS_REGISTERED, one_coordinator];
    let Some(mut hosts) = KafkaHosts::start(&[&own[..], &RARE_LOG_TASKS[..]].concat()) else {
        return;
    };
    hosts.create_topic("stalled", &[&[1, 2, 3]], json!({}));
    hosts.create_topic("short", &[&[1, 3]], json!({}));
    hosts.create_topic("wide", &[&[1, 2, 3], &[2, 3, 1]], json!({}));
    hosts.create_topic("written", &[&[1, 2, 3]], json!({}));
    // Commits do not need the follower that stalls.
    hosts.create_topic("__consumer_offsets", &[&[1, 3]], json!({}));
    hosts.produce(1, "wide", 0, 10, -1);
    commit(&hosts, 5);
    let settings = [
        ("request.timeout.ms", "5000"),
        ("mirror.groups.outputs", "g;written"),
    ];
    let tarn = mirror_of(&hosts.kafka.bootstrap(), &settings);
    wait::until(LIMIT, "the first offset", || is_synced(&tarn, 5));

    hosts.stall_follower(2, 1);
    let producer = write_unacknowledged(&hosts, &tarn);
    assert_undrained(&tarn, "stalled", "ISR [1, 2, 3]");
    hosts.produce(1, "written", 0, 100, 1);
    commit(&hosts, 10);
    let (code, report) = run(&tarn, &(promote("stalled") + " --timeout 8s"));
    let reason = report["error"]["message"].to_string();
    assert!(
        code == 2 && reason.contains("stalled-0") && reason.contains("ISR [1, 2, 3]"),
        "{report}"
    );
    assert_eq!(is_synced(&tarn, 5), Ok(()), "the offset passed its output");
    await_preview(&tarn, "wide", |loss| loss["heldGroups"][0]["group"] == "g");
    assert!(!producer.is_finished());
    hosts.heal();
    for topic in ["stalled", "written"] {
        let (code, report) = run(&tarn, &promote(topic));
        assert_eq!(code, 0, "{report}");
        assert_eq!(tarn.cluster().consume(topic, 0, true).len(), 100);
    }
    assert_eq!(producer.join().unwrap(), 0);
    wait::until(LIMIT, "the held offset", || is_synced(&tarn, 10));

    hosts.kafka.node(3).stop();
    hosts.await_partition(1, "short", 0, |row| row.isr_nodes.len() == 1);
    hosts.produce(1, "short", 0, 100, 1);
    assert_undrained(&tarn, "short", "ISR [1]");

    hosts.kafka.node(2).process().freeze(true);
    wait::until(LIMIT, "the verdict offers a failover", || {
        thread::sleep(COMMAND_INTERVAL);
        let status = run(&tarn, "status m").1.to_string();
        let is_offered = status.contains("partitions: 2 of 3 source brokers do not respond (2, 3)")
            && status.contains(r#""kind":"failover","command":"tarn mirror failover m --all"#);
        is_offered.then_some(()).ok_or(status)
    });
    let (code, report) = run(&tarn, "failover m --all --consistent=false --yes");
    assert_eq!(
        (code, &report["loss"]["lostAtLeast"]),
        (0, &json!(100)),
        "{report}"
    );
}

#[test]
fn a_late_marker_is_a_difference_only_if_it_ends_a_transaction() {
    let kafka = Kafka::shared();
    let source = kafka.cluster();
    let tarn = Tarn::start();
    tarn.create_mirror("m", &source.bootstrap, &[]);
    let [ended, open] = ["ended", "open"].map(|name| sample_topic(kafka, name, 1, 3));
    source.call(
        "producer_open",
        json!({"name": open, "props": {"transactional.id": open}}),
    );
    source.call("txn_begin", json!({"name": open}));
    source.call(
        "produce",
        json!({"name": open, "topic": open, "records": [{"value": "v"}]}),
    );
    for topic in [&ended, &open] {
        tarn.add_topics("m", topic);
        tarn.await_caught_up(&source, topic, 1, LIMIT);
    }
    let assert_exit = |line: &str, expected| {
        let (code, report) = run(&tarn, line);
        assert_eq!(code, expected, "{line}: {report}");
    };

    assert_exit(&format!("failover m {open} --consistent=false --yes"), 0);
    source.call("txn_commit", json!({"name": open}));
    source.call("producer_close", json!({"name": open}));
    wait::until(LIMIT, "the commit marker", || {
        let end = source.end_offset(&open, 0);
        (end == 5).then_some(()).ok_or(end.to_string())
    });
    assert_exit(&promote(&open), 3);

    assert_exit(&promote(&ended), 0);
    let marker = json!({"Markers": [{"ProducerId": 1_i64 << 40, "TransactionResult": true,
        "Topics": [{"Name": ended, "PartitionIndexes": [0]}]}]});
    let mut client = RawClient::connect(kafka.port()).unwrap();
    client.call_json("WriteTxnMarkers", 1, &marker).unwrap();
    assert_eq!(source.end_offset(&ended, 0), 4);
    assert_exit(&promote(&ended), 0);
    source.produce_many(&ended, 1, 1, 10, json!({}));
    assert_exit(&promote(&ended), 3);
}

/// Writes 100 records to the topic `held` with `acks=1`.
fn write_unreplicated(client: &mut RawClient) {
    let batch = raw::batch(raw::PLAIN, &["record"; 100]);
    client.append("held", 0, batch, 1, 7).unwrap();
}

#[test]
fn a_tarn_source_reveals_its_log_end() {
    let mut source = TarnCluster::start(&[STAYS_IN_SYNC, STAYS_REGISTERED]);
    let leader = source.controller();
    let follower = leader % 3 + 1;
    let topic = json!({"topic": "held", "assignment": [[leader, follower]]});
    source.cluster().call("create_topic", topic);
    let tarn = mirror_of(&source.bootstrap(), &[("request.timeout.ms", "2000")]);
    source.node(follower).kill();
    write_unreplicated(&mut RawClient::connect(source.node(leader).port()).unwrap());
    assert_undrained(&tarn, "held", "ISR [");
}

/// An ACL takes every permission on the cluster from the mirror. It also stalls the follower.
#[test]
#[ignore = "starts two brokers of each release"]
fn every_kafka_reveals_its_log_end_without_cluster_permissions() {
    const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
    for (version, authorizer) in [
        ("2.1.1", "kafka.security.auth.SimpleAclAuthorizer"),
        ("2.8.2", "kafka.security.authorizer.AclAuthorizer"),
        ("3.9.1", crate::security::AUTHORIZER),
        ("4.4.0", crate::security::AUTHORIZER),
    ] {
        let settings = [
            STAYS_IN_SYNC,
            ("authorizer.class.name", authorizer),
            ("allow.everyone.if.no.acl.found", "true"),
        ];
        let leader = Kafka::start_with(version, &settings);
        let _follower = leader.join(2);
        wait::until(LIMIT, "the follower registers", || {
            let topic = json!({"topic": "held", "assignment": [[1, 2]]});
            leader
                .cluster()
                .try_call("create_topic", topic)
                .map_err(|error| error.to_string())
        });
        let tarn = mirror_of(&leader.bootstrap(), &[]);
        let mut client = RawClient::connect(leader.port()).unwrap();
        let acl = json!({"ResourceType": 4, "ResourceName": "kafka-cluster",
            "ResourcePatternType": 3, "Principal": "User:admin", "Host": "*", "Operation": 2,
            "PermissionType": 3});
        client
            .call_json("CreateAcls", 1, &json!({"Creations": [acl]}))
            .unwrap();
        wait::until(LIMIT, "the ACL applies", || {
            let any = json!({"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1,
                "PermissionType": 1});
            let response = client.call_json("DescribeAcls", 1, &any).unwrap();
            let is_denied = response["ErrorCode"] == CLUSTER_AUTHORIZATION_FAILED;
            is_denied.then_some(()).ok_or(response.to_string())
        });
        write_unreplicated(&mut client);
        assert_undrained(&tarn, "held", "ISR [1, 2]");
        println!("Kafka {version} reveals its log end");
    }
}
