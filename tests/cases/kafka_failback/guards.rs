//! What a failback waits for, what it rejects, and the permissions it needs.

use std::net::TcpListener;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;

use super::tables::two_histories;
use super::*;
use crate::fixture::{leave_open, mirrored, sample_topic};
use crate::security::acls::{PASSWORD, grant, guarded};
use crate::subcommands::on_terminal;

/// A topic with 10 mirrored records, and 10 more on Tarn.
pub(super) fn failed_over(kafka: &Kafka) -> (Tarn, String) {
    let topic = sample_topic(kafka, "guarded", 1, 10);
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    run(&tarn, "failover m --all --yes");
    tarn.cluster().produce_many(&topic, 1, 10, 20, json!({}));
    (tarn, topic)
}

/// A member of `group` that reads and commits nothing more.
pub(super) fn member(bootstrap: &str, group: &str, topic: &str) -> BaseConsumer {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .create()
        .unwrap();
    consumer.subscribe(&[topic]).unwrap();
    wait::until(SOON, "the assignment", || {
        consumer.poll(std::time::Duration::from_millis(100));
        let count = consumer.assignment().unwrap().count();
        (count > 0).then_some(()).ok_or("none yet".into())
    });
    consumer
}

#[test]
fn another_writer_on_kafka_stops_the_copy_until_it_is_gone() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (failed_over(kafka), kafka.cluster());
    let (dr, writer, open) = (tarn.cluster(), unique("writer"), unique("open"));
    target.call(
        "load_start",
        json!({"name": writer, "topics": [topic], "rate": 100}),
    );
    await_end(&target, &topic, 11);
    let report = rejected(&tarn, "--all --quiet-period 3s", 1, "Another producer");
    assert_eq!(report["partitions"][0]["copiedRecords"], 0);
    target.call("load_stop", json!({"name": writer}));
    leave_open(&target, &topic, &writer, 1);
    rejected(&tarn, "--all", 1, "an open transaction");
    let before = target.end_offset(&topic, 0) + 1;
    target.call("txn_abort", json!({"name": writer}));
    target.call("producer_close", json!({"name": writer}));
    await_end(&target, &topic, before);

    // An open transaction on Tarn keeps the command following.
    leave_open(&dr, &topic, &open, 4);
    let mut running = start_failback(&tarn, "--all");
    await_end(&target, &topic, before + 10);
    target.produce(&topic, json!([{"value": "foreign"}]), json!({}));
    dr.call("txn_commit", json!({"name": open}));
    dr.call("producer_close", json!({"name": open}));
    assert_eq!(running.wait(SOON).unwrap().code(), Some(1));
    assert!(running.output().contains("Another producer"));

    let here = read(&dr, &topic, 0, true);
    let report = failback(&tarn, "--all");
    assert_eq!(report["partitions"][0]["kafkaOnlyTo"], before + 11);
    let mut there = read(&target, &topic, 0, true);
    there.retain(|it| it.0 != before + 10);
    assert_same_content(&content(&there, before), &content(&here, 10), &topic);
}

/// The error of `report` names the member of `group`. Only an answer at a terminal removes it.
fn remove_named_member(tarn: &Tarn, kafka: &Kafka, group: &str, report: &Value) {
    let message = report["error"]["message"].as_str().unwrap();
    let (_, listed) = message.split_once("Kafka lists ").expect(message);
    let host = format!(" of group {group} on host 127.");
    let (id, _) = listed.split_once(&host).expect(message);
    let is_member = || {
        let address = kafka.bootstrap();
        let script = format!("$TARN group describe {group} --bootstrap-server {address} --json");
        let output = shell(tarn, &script);
        let description: Value = serde_json::from_str(&output.stdout).unwrap();
        // Kafka periodically deletes the groups that have neither members nor offsets.
        if description["error"]["kind"] == "notFound" {
            return false;
        }
        assert_eq!(output.code, 0, "{output:?}");
        output.stdout.contains(id)
    };
    assert!(is_member());

    // The consumer on Tarn keeps the run from ending.
    let line = "failback m --all --quiet-period 0s --deadline 1s";
    let output = on_terminal(tarn, line, "echo y; echo y");
    assert_eq!(output.code, 2, "{output:?}");
    assert!(!is_member(), "{output:?}");
    let screen = &output.stdout;
    let (plan, rest) = screen.split_once("[y/N]").expect(screen);
    assert!(rest.contains(&format!("Kafka lists member {id}")), "{rest}");
    let (_, result) = rest.split_once("The failback is incomplete").expect(rest);
    assert!(plan.contains("Append up to "), "{plan}");
    let lines = plan.lines().count() + result.lines().count();
    assert!(lines <= 25 && !screen.contains("PARTITION"), "{screen}");
}

#[test]
fn the_command_follows_producers_and_waits_for_consumers() {
    let kafka = Kafka::shared();
    let ((tarn, topic), target) = (failed_over(kafka), kafka.cluster());
    let (dr, first) = (tarn.cluster(), (topic.as_str(), 0));
    commit(&dr, &topic, first, 15);
    let consumer = member(&tarn.bootstrap(), &topic, &topic);
    rejected(&tarn, "--all --deadline 3s", 2, "deadline");
    assert_eq!(committed(&target, &topic, first), -1);

    // A member on Kafka would process the copy again, so nothing is written.
    let on_kafka = member(&kafka.bootstrap(), &topic, &topic);
    dr.produce_many(&topic, 1, 5, 20, json!({}));
    let plan = failback(&tarn, "--all --dry-run");
    assert_eq!(plan["activeOnKafka"], json!([topic]));
    let end = target.end_offset(&topic, 0);
    let report = rejected(&tarn, "--all --timeout 3s", 2, "have members on Kafka");
    assert_eq!(target.end_offset(&topic, 0), end);
    remove_named_member(&tarn, kafka, &topic, &report);
    drop(on_kafka);

    dr.call(
        "load_start",
        json!({"name": topic, "topics": [topic], "rate": 500}),
    );
    let mut running = start_failback(&tarn, "--all --quiet-period 1s --timeout 20s");
    await_end(&target, &topic, 1000);
    dr.call("load_stop", json!({"name": topic}));
    await_end(&target, &topic, dr.end_offset(&topic, 0));
    let on_kafka = member(&kafka.bootstrap(), &topic, &topic);
    drop(consumer);
    assert_eq!(running.wait(SOON).unwrap().code(), Some(2));
    assert!(running.output().contains("have members on Kafka"));
    let [here, there] = [&dr, &target].map(|it| read(it, &topic, 0, false));
    assert_same_content(&content(&there, 0), &content(&here, 0), &topic);
    // The member has prevented the cutover.
    dr.produce_many(&topic, 1, 1, 20, json!({}));

    drop(on_kafka);
    assert_eq!(failback(&tarn, "--all")["verified"], true);
    assert_eq!(committed(&target, &topic, first), 15);
}

#[test]
fn a_truncation_that_cannot_save_the_only_copy_waits_and_leaves_no_consent() {
    let (tarn, topic) = two_histories(Kafka::shared());
    let written = read(&tarn.cluster(), &topic, 0, true);
    let arguments = "--all --reconcile-tables=false";
    run(&tarn, "config m --set mirror.cut.max.bytes=1");
    let report = rejected(&tarn, arguments, 2, "has no room");
    assert_eq!([&report["verified"], &report["resumed"]], [true, false]);
    assert!(!has_consent(&tarn));
    // As if a run below format level 6 was killed before the add.
    run(&tarn, &format!("config m --set {CONSENT}=true"));
    rejected(&tarn, arguments, 2, "has no room");
    assert!(!has_consent(&tarn));
    assert_eq!(read(&tarn.cluster(), &topic, 0, true), written);

    // As if the command of an earlier release was killed after the add.
    run(
        &tarn,
        &format!("config m --unset mirror.cut.max.bytes --set {CONSENT}=true"),
    );
    run(&tarn, &format!("add m {topic} --yes"));
    assert_eq!(failback(&tarn, arguments)["resumed"], true);
    assert!(!has_consent(&tarn));
}

/// Sends Ctrl-C, and returns the output.
fn interrupt(mut running: Process) -> String {
    let pid = Pid::from_raw(running.id().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    let code = running.wait(SOON).unwrap().code();
    let output = running.output();
    assert!(
        code == Some(2) && output.contains("Run the command again"),
        "{output}"
    );
    output
}

#[test]
fn with_a_node_down_ctrl_c_leaves_nothing_that_the_next_run_cannot_finish() {
    let (kafka, mut nodes) = (Kafka::shared(), TarnCluster::start(&[]));
    let (topic, target, dr) = (
        sample_topic(kafka, "three", 3, 30),
        kafka.cluster(),
        nodes.cluster(),
    );
    nodes.node(1).create_mirror("m", &kafka.bootstrap(), &[]);
    mirror_and_fail_over(&target, nodes.node(1), &topic, 3);
    dr.produce_many(&topic, 3, 300, 20, json!({}));
    commit(&dr, &topic, (&topic, 0), 15);
    let written = [0, 1, 2].map(|it| read(&dr, &topic, it, false));
    nodes.await_in_sync(&topic);
    nodes.node(3).kill();
    let tarn = &*nodes.node(1);

    let consumer = member(&tarn.bootstrap(), &topic, &topic);
    let running = start_failback(tarn, "--all");
    await_end(&target, &topic, 11);
    assert!(interrupt(running).contains("The failback is incomplete"));
    drop(consumer);

    // A source that never responds holds the command where it has allowed the truncation.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (silent, source) = (silent.local_addr().unwrap(), kafka.bootstrap());
    let patient = "--set request.timeout.ms=600000 --set socket.connection.setup.timeout.ms=600000";
    run(
        tarn,
        &format!("config m --set bootstrap.servers={silent} {patient}"),
    );
    let arguments = format!("--all --to-bootstrap-server {source}");
    let running = start_failback(tarn, &arguments);
    let await_output = |line: &str, words: &str| {
        wait::until(SOON * 2, words, || {
            let output = process::run(command(&tarn.bootstrap(), line), SOON * 2).unwrap();
            let text = output.stdout + &output.stderr;
            text.contains(words).then_some(()).ok_or(text)
        });
    };
    await_output("history m --kind failback", "truncation allowed");
    interrupt(running);
    assert!(!has_consent(tarn));

    run(tarn, &format!("config m --set bootstrap.servers={source}"));
    // The interrupted run has withdrawn its consent.
    await_output(&format!("add m {topic} --dry-run"), CONSENT);
    assert_eq!(failback(tarn, &arguments)["resumed"], true);
    tarn.await_caught_up(&target, &topic, 3, SOON);
    for (partition, here) in (0..).zip(&written) {
        let there = read(&target, &topic, partition, false);
        assert_same_content(&content(&there, 0), &content(here, 0), &topic);
    }
    assert_eq!(committed(&target, &topic, (&topic, 0)), 15);
}

/// The permissions are those in docs/security.md.
#[test]
fn the_documented_permissions_are_enough() {
    let (source, standby) = (guarded(&["operator"]), guarded(&["operator"]));
    let kafka = Kafka::start_with(KAFKA_CURRENT, &source.pairs());
    let (tarn, topic) = (
        Tarn::start_with(&standby.pairs()),
        sample_topic(&kafka, "t", 1, 10),
    );
    // The reader below has no login on either cluster.
    let no_check = ("mirror.promote.require.check", "false");
    tarn.create_mirror("m", &kafka.bootstrap(), &[no_check]);
    tarn.add_topics("m", &topic);
    // A promote fences only topics that have an ACL.
    let acl = ["allow read topic t*"];
    grant(
        &mut RawClient::connect(kafka.port()).unwrap(),
        "reader",
        &acl,
    );
    run(&tarn, "promote m --all --quiet-period 100ms --yes");
    tarn.cluster().produce_many(&topic, 1, 10, 20, json!({}));
    commit(&tarn.cluster(), "app", (&topic, 0), 15);
    rejected(&tarn, "--all", 1, "tarn mirror unfence m");
    run(&tarn, "unfence m --all");

    let file = tarn.dir().join("operator.properties");
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=org.apache.\
         kafka.common.security.plain.PlainLoginModule required username=\"operator\" \
         password=\"{PASSWORD}\";\n"
    );
    std::fs::write(&file, properties).unwrap();
    let (file, to) = (file.display(), source.bootstrap("USERS"));
    let line = failback_line(&format!(
        "--all --command-config {file} --to-command-config {file} --to-bootstrap-server {to}"
    ));
    let allow = |port, acls: &[&str]| {
        let acls = Vec::from_iter(acls.iter().map(|it| format!("allow {it}")));
        grant(&mut RawClient::connect(port).unwrap(), "operator", &acls);
    };
    // Brokers apply ACLs a moment after they are created.
    let await_output = |line: &str, code, words: &str| {
        wait::until(SOON, words, || {
            let output = process::run(command(&standby.bootstrap("USERS"), line), SOON).unwrap();
            let text = output.stdout + &output.stderr;
            assert!(!text.contains(PASSWORD));
            (output.code == code && text.contains(words))
                .then_some(())
                .ok_or(text)
        });
    };
    let status = format!("status m --command-config {file}");
    await_output(&status, 1, "you lack the DESCRIBE permission");
    let on_topics = ["read topic t*", "describe_configs topic t*"];
    allow(tarn.port(), &on_topics);
    allow(
        tarn.port(),
        &["describe mirror m", "describe_configs mirror m"],
    );
    allow(tarn.port(), &["describe group *"]);
    allow(kafka.port(), &on_topics);
    allow(kafka.port(), &["read group app"]);
    // A permission that only a later step needs stops the command before the copy too.
    for (words, port, acl) in [
        ("needs ALTER on mirror m", tarn.port(), "alter mirror m"),
        (
            "ALTER_CONFIGS on topic",
            tarn.port(),
            "alter_configs topic t*",
        ),
        (
            "DELETE on group",
            tarn.port(),
            "delete group tarn-failback-m",
        ),
        ("tarn-failback-m", tarn.port(), "read group tarn-failback-m"),
        ("ALTER_CONFIGS", tarn.port(), "alter_configs mirror m"),
        ("WRITE on topic", kafka.port(), "write topic t*"),
    ] {
        await_output(&line, 1, words);
        assert_eq!(kafka.cluster().end_offset(&topic, 0), 10);
        allow(port, &[acl]);
    }
    await_output(&line, 0, "Mirroring again");
    assert_eq!(committed(&kafka.cluster(), "app", (&topic, 0)), 15);
    assert_eq!(kafka.cluster().end_offset(&topic, 0), 20);
}
