//! Real producers and `kafka-transactions.sh`.

use serde_json::json;
use tarn_tests::tarn::Tarn;
use tarn_tests::tools;

use super::producer::{Client, Producer};
use super::{SETTINGS, await_stable, await_stable_offset, committed};
use crate::combined::upgrade::features;
use crate::combined::upgrade::fixtures::{SECOND, open};

fn commit_abort_fence_and_time_out(tarn: &Tarn, client: Client) {
    let (cluster, bootstrap, name) = (tarn.cluster(), tarn.bootstrap(), &format!("{client:?}"));
    cluster.create_topic(name, 2, json!({}));
    let open = |timeout_ms| Producer::open(client, &bootstrap, name, timeout_ms).unwrap();
    let write = |producer: &Producer, value: &str, offset: i64| {
        producer.begin(name, &[(0, value), (1, value)]).unwrap();
        producer.send_offset(name, name, offset).unwrap();
    };
    let first = open(60_000);
    for (value, offset, commit) in [("one", 1, true), ("aborted", 2, false), ("two", 3, true)] {
        write(&first, value, offset);
        first.end(commit).unwrap();
    }
    write(&first, "fenced", 4);
    let second = open(3_000);
    let error = first.end(true).unwrap_err();
    assert!(error.to_lowercase().contains("fenced"), "{error}");

    write(&second, "timed out", 5);
    await_stable(&cluster, name, 0);
    second.end(true).unwrap_err();
    assert_eq!(await_stable_offset(&cluster, name, name), 3);
    let third = open(60_000);
    write(&third, "three", 6);
    third.end(true).unwrap();
    assert_eq!(await_stable_offset(&cluster, name, name), 6);
    for partition in 0..2 {
        await_stable(&cluster, name, partition);
        assert_eq!(
            committed(&bootstrap, name, partition),
            ["one", "two", "three"]
        );
    }
    let state = &cluster.call("describe_producers", json!({"topic": name}))["producers"][0];
    // Two for the fence, two for the timeout, and with V2 one for each EndTxn.
    assert_eq!(state["epoch"], if client == Client::Java { 8 } else { 4 });
}

#[test]
fn java_and_librdkafka_commit_abort_are_fenced_and_time_out() {
    let mut tarn = Tarn::start_with(&SETTINGS);
    for client in [Client::Java, Client::Librdkafka] {
        commit_abort_fence_and_time_out(&tarn, client);
    }
    tarn.check_healthy();
}

#[test]
fn kafkas_tool_lists_describes_aborts_and_terminates() {
    let mut tarn = Tarn::start_with(&SETTINGS);
    let (cluster, bootstrap) = (tarn.cluster(), tarn.bootstrap());
    cluster.create_topic("t", 2, json!({}));
    let producer = Producer::open(Client::Java, &bootstrap, "orders", 600_000).unwrap();
    producer.begin("t", &[(0, "a"), (1, "b")]).unwrap();
    let tool = |arguments: &str| {
        let arguments = format!("--bootstrap-server {bootstrap} {arguments}");
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let output = tools::run("org.apache.kafka.tools.TransactionsCommand", &arguments);
        assert_eq!(output.code, 0, "{output:?}");
        output.stdout.lines().skip(1).collect::<String>()
    };
    let listed = tool("list --transactional-id-pattern ord.*");
    assert!(
        listed.contains("orders") && listed.contains("Ongoing"),
        "{listed}"
    );
    let described = tool("describe --transactional-id orders");
    assert!(
        described.contains("t-0") && described.contains("600000"),
        "{described}"
    );
    assert_eq!(
        tool("find-hanging --broker-id 1 --max-transaction-timeout 0"),
        ""
    );
    tool("abort --topic t --partition 0 --start-offset 0");
    await_stable(&cluster, "t", 0);
    tool("forceTerminateTransaction --transactionalId orders");
    await_stable(&cluster, "t", 1);
    producer.end(true).unwrap_err();
    let log = tarn.partition_dir("__transaction_state", 0);
    let dumped = tools::dump_log(&log, &["--transaction-log-decoder"]);
    assert!(dumped.contains(r#""transactionalId":"orders""#), "{dumped}");
    assert!(dumped.contains(r#""partitionIds":[0,1]"#), "{dumped}");
    tarn.check_healthy();
}

#[test]
fn an_upgraded_cluster_says_that_they_are_disabled_until_they_are_enabled() {
    let mut tarn = open(SECOND, "source", &SETTINGS);
    let (cluster, bootstrap) = (tarn.cluster(), tarn.bootstrap());
    let start = || Producer::open(Client::Java, &bootstrap, "app", 60_000);
    let error = start().err().unwrap();
    assert!(error.contains("transactions are disabled"), "{error}");
    assert!(!tarn.partition_dir("__transaction_state", 0).exists());
    let enabled = features(&tarn, "upgrade --feature transaction.version=2");
    assert_eq!(enabled.code, 0);

    cluster.create_topic("after", 1, json!({}));
    let producer = start().unwrap();
    producer.begin("after", &[(0, "v")]).unwrap();
    producer.end(true).unwrap();
    await_stable(&cluster, "after", 0);
    assert_eq!(committed(&bootstrap, "after", 0), ["v"]);
    tarn.check_healthy();
}
