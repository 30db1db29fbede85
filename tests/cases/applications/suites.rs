//! The test suites of other projects, on Kafka and on Tarn. They are long forms only.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::tarn::Tarn;
use tarn_tests::tools;

use super::{LIMIT, SETTINGS};
use crate::clients::command_of;

const SUITE_LIMIT: Duration = Duration::from_secs(1200);
const SMOKE_TOPICS: &str =
    "data echo max min min-suppressed min-raw dif sum sws-raw sws-suppressed cnt avg tagg fk";
const RELATIONAL_TOPICS: &str = "in-article in-comment out-augmented-article out-augmented-comment";

/// Runs a suite on a new Tarn node and then on a new Kafka node.
fn on_both<T>(suite: impl Fn(&Cluster) -> T) -> (T, T) {
    let mut tarn = Tarn::start_with(&SETTINGS);
    println!("on Tarn:");
    let here = suite(&tarn.cluster());
    tarn.check_healthy();
    drop(tarn);
    let kafka = Kafka::start_with(KAFKA_CURRENT, &SETTINGS);
    println!("on Kafka:");
    (here, suite(&kafka.cluster()))
}

/// Returns the top-level tests that pass.
fn kgo(program: &str, cluster: &Cluster) -> BTreeSet<String> {
    let mut command = Command::new(program);
    command
        .args(["-test.v", "-test.timeout=15m"])
        .env("KGO_SEEDS", &cluster.bootstrap)
        .envs([("KGO_TEST_RF", "1"), ("KGO_TEST_RECORDS", "10000")]);
    let output = process::run(command, SUITE_LIMIT).unwrap();
    let with = |result: &str| -> BTreeSet<String> {
        let lines = output.stdout.lines();
        let names = lines.filter_map(|it| it.strip_prefix(result)?.split(' ').next());
        names.map(str::to_owned).collect()
    };
    let (passed, failed) = (with("--- PASS: "), with("--- FAIL: "));
    let (count, skipped) = (passed.len(), with("--- SKIP: "));
    println!("{count} passed; failed: {failed:?}; skipped: {skipped:?}");
    assert!(!output.stderr.contains("panic: "), "{}", output.stderr);
    passed
}

#[test]
#[ignore = "a long form"]
fn franz_go_passes_the_tests_that_it_passes_on_kafka() {
    let program = command_of("franz-go-tests").expect("Go is installed");
    let (here, there) = on_both(|cluster| kgo(&program[0], cluster));
    assert!(!there.is_empty());
    let missing = Vec::from_iter(there.difference(&here));
    assert!(missing.is_empty(), "only Kafka passes {missing:?}");
}

fn streams_program(class: &str, arguments: &[&str], dir: &Path, log: &str) -> Process {
    let logging = Logging::write(dir, "INFO");
    let mut command = jars::java(&format!("streams-tests-{KAFKA_CURRENT}"), 512, &logging);
    command
        .arg(format!("-Djava.io.tmpdir={}", dir.display()))
        .arg(format!("org.apache.kafka.streams.tests.{class}"))
        .args(arguments);
    Process::spawn(log, command, &dir.join(log)).unwrap()
}

/// Fetches jars that are not among the defaults.
pub(super) fn fetch_jars(name: &str) {
    let fetch = Path::new(env!("CARGO_MANIFEST_DIR")).join("../bin/fetch-kafka.sh");
    let mut fetch = Command::new(fetch);
    fetch.arg(name);
    assert_eq!(process::run(fetch, SUITE_LIMIT).unwrap().code, 0);
}

fn create_topics(cluster: &Cluster, topics: &str) {
    fetch_jars(&format!("streams-tests-{KAFKA_CURRENT}"));
    for topic in topics.split(' ') {
        cluster.create_topic(topic, 3, json!({"retention.ms": "-1"}));
    }
}

/// Waits for the driver, which generates the input and verifies the output.
fn await_verdict(mut driver: Process, success: &str) {
    driver.wait(SUITE_LIMIT).unwrap();
    assert!(driver.output().contains(success), "{}", driver.tail(60));
    println!("{success}");
}

fn smoke_test(cluster: &Cluster, guarantee: &str, protocol: &str) {
    let scratch = Scratch::new("smoke");
    let (dir, bootstrap) = (scratch.path(), &cluster.bootstrap);
    create_topics(cluster, SMOKE_TOPICS);
    let file = dir.join("streams.properties").display().to_string();
    let properties = format!(
        "bootstrap.servers={bootstrap}\nprocessing.guarantee={guarantee}\n\
         group.protocol={protocol}\ncommit.interval.ms=1000\nauto.offset.reset=earliest\n"
    );
    fs::write(&file, properties).unwrap();
    let _application = streams_program("StreamsSmokeTest", &[&file, "process"], dir, "process");
    let driver = streams_program("StreamsSmokeTest", &[&file, "run"], dir, "driver");
    await_verdict(driver, "\nSUCCESS\n");
}

#[test]
#[ignore = "a long form"]
fn streams_smoke_test_at_least_once() {
    on_both(|cluster| smoke_test(cluster, "at_least_once", "classic"));
}

#[test]
#[ignore = "a long form"]
fn streams_smoke_test_exactly_once_in_a_streams_group() {
    on_both(|cluster| smoke_test(cluster, "exactly_once_v2", "streams"));
}

#[test]
#[ignore = "a long form"]
fn streams_relational_test_exactly_once() {
    on_both(|cluster| {
        let scratch = Scratch::new("relational");
        let (dir, bootstrap) = (scratch.path(), cluster.bootstrap.as_str());
        create_topics(cluster, RELATIONAL_TOPICS);
        let state = dir.display().to_string();
        let run = |arguments: &[&str]| {
            streams_program("RelationalSmokeTest", arguments, dir, arguments[0])
        };
        let options = ["1", "exactly_once_v2", "classic", &state];
        let _application = run(&[&["application", bootstrap][..], &options].concat());
        await_verdict(run(&["driver", bootstrap]), "Smoke test complete: passed");
    });
}

#[test]
#[ignore = "a long form"]
fn verifiable_share_consumer_acknowledges_each_record_once() {
    on_both(|cluster| {
        cluster.create_topic("queue", 3, json!({}));
        cluster.produce_many("queue", 3, 3_000, 100, json!({}));
        let expected = (0..3).flat_map(|partition| (0..1_000).map(move |it| (partition, it)));
        for mode in ["auto", "sync", "async"] {
            let arguments = format!(
                "--bootstrap-server {} --topic queue --group-id {mode} --max-messages 3000 \
                 --acknowledgement-mode {mode} --offset-reset-strategy earliest",
                cluster.bootstrap
            );
            let arguments = Vec::from_iter(arguments.split(' '));
            let class = "org.apache.kafka.tools.VerifiableShareConsumer";
            let mut acknowledged = Vec::new();
            for line in tools::run_within(class, &arguments, LIMIT).stdout.lines() {
                let event: Value = serde_json::from_str(line).unwrap();
                if event["name"] == "offsets_acknowledged" {
                    assert_eq!(event["success"], true, "{event}");
                    for part in event["partitions"].as_array().unwrap() {
                        let offsets = part["offsets"].as_array().unwrap().iter();
                        let partition = part["partition"].as_i64().unwrap();
                        acknowledged.extend(offsets.map(|it| (partition, it.as_i64().unwrap())));
                    }
                }
            }
            acknowledged.sort_unstable();
            assert_eq!(acknowledged, Vec::from_iter(expected.clone()), "{mode}");
        }
    });
}
