//! The failback to Apache Kafka. Results are read with Kafka's own consumer and admin client.

mod deleted_records;
mod downtime;
mod end_gap;
mod expiry;
mod false_alarm;
mod guards;
mod incomplete;
mod kills;
mod limits;
mod logs;
mod offsets;
mod resume;
mod round_trip;
mod runs;
mod salvage;
mod state;
mod tables;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::process::{self, Process};
use tarn_tests::tarn::{Tarn, mirror_command as command};
use tarn_tests::wait;

use crate::fixture::{SOON, unique};

/// The group that holds the checkpoints of mirror `m`.
const CHECKPOINTS: &str = "tarn-failback-m";
const CONSENT: &str = "mirror.allow.full.truncation";

/// Whether to run the long form: every Kafka version, and every victim in every phase.
fn is_full() -> bool {
    std::env::var_os("TARN_TEST_FAILBACK_FULL").is_some()
}

/// The JSON output of `tarn mirror LINE`, which must exit with `code`.
#[track_caller]
fn run_at(bootstrap: &str, line: &str, code: i32) -> Value {
    let output = process::run(command(bootstrap, &format!("{line} --json")), SOON * 6).unwrap();
    assert_eq!(output.code, code, "{line}: {output:?}");
    serde_json::from_str(&output.stdout).expect(&output.stderr)
}

#[track_caller]
fn run(tarn: &Tarn, line: &str) -> Value {
    run_at(&tarn.bootstrap(), line, 0)
}

fn failback_line(arguments: &str) -> String {
    let quiet = match arguments.contains("--quiet-period") {
        true => "",
        false => "--quiet-period 0s",
    };
    format!("failback m {arguments} {quiet} --yes")
}

#[track_caller]
fn failback(tarn: &Tarn, arguments: &str) -> Value {
    run(tarn, &failback_line(arguments))
}

/// A failback that must exit with `code`, and an error that contains `words`.
#[track_caller]
fn rejected(tarn: &Tarn, arguments: &str, code: i32, words: &str) -> Value {
    let report = run_at(&tarn.bootstrap(), &failback_line(arguments), code);
    let message = report["error"]["message"].as_str().unwrap_or_default();
    assert!(message.contains(words), "{report:#}");
    report
}

/// The rows of one `kind` in the plan of a report contain `words`.
#[track_caller]
fn assert_planned(report: &Value, kind: &str, words: &str) {
    let plan = &report["plan"];
    assert!(plan[kind].to_string().contains(words), "{words}: {plan:#}");
}

/// The kind and the name of everything that a failback leaves behind.
fn left_behind(report: &Value) -> Vec<String> {
    let items = report["leftBehind"].as_array().unwrap().iter();
    let text = |field: &Value| field.as_str().unwrap().to_owned();
    Vec::from_iter(items.map(|item| text(&item["kind"]) + " " + &text(&item["name"])))
}

fn notices(tarn: &Tarn, kind: &str) -> Vec<Value> {
    let status = run(tarn, "status m");
    let all = status["mirrors"][0]["notices"].as_array().unwrap().iter();
    Vec::from_iter(all.filter(|notice| notice["kind"] == kind).cloned())
}

fn start_failback(tarn: &Tarn, arguments: &str) -> Process {
    let log = tarn.dir().join(unique("failback.log"));
    let command = command(&tarn.bootstrap(), &failback_line(arguments));
    Process::spawn("failback", command, &log).unwrap()
}

/// Mirrors a topic until it has caught up, and fails it over.
fn mirror_and_fail_over(source: &Cluster, tarn: &Tarn, topic: &str, partitions: i32) {
    tarn.add_topics("m", topic);
    tarn.await_caught_up(source, topic, partitions, SOON);
    run(
        tarn,
        &format!("failover m {topic} --consistent=false --yes"),
    );
}

/// The offsets of a partition's records, and their timestamps, keys, values and headers.
fn read(cluster: &Cluster, topic: &str, partition: i32, committed: bool) -> Vec<(i64, String)> {
    let parse = |line: String| {
        let fields = Vec::from_iter(line.splitn(3, ':'));
        (fields[1].parse().unwrap(), fields[2].to_owned())
    };
    let lines = cluster.consume(topic, partition, committed);
    lines.into_iter().map(parse).collect()
}

/// The content of the records from `offset` on.
fn content(records: &[(i64, String)], offset: i64) -> Vec<&str> {
    let records = records.iter().filter(|it| it.0 >= offset);
    records.map(|it| it.1.as_str()).collect()
}

#[track_caller]
fn assert_same_content(actual: &[&str], expected: &[&str], what: &str) {
    let first = actual.iter().zip(expected).position(|(a, b)| a != b);
    assert_eq!((first, actual.len()), (None, expected.len()), "{what}");
}

fn commit(cluster: &Cluster, group: &str, (topic, partition): (&str, i32), offset: i64) {
    let fields = json!({"group": group, "topic": topic, "partition": partition, "offset": offset});
    cluster.call("commit_offset", fields);
}

fn committed(cluster: &Cluster, group: &str, (topic, partition): (&str, i32)) -> i64 {
    let fields = json!({"group": group, "topic": topic, "partition": partition});
    let offset = cluster.call("group_offset", fields)["offset"].as_i64();
    offset.unwrap()
}

fn has_consent(tarn: &Tarn) -> bool {
    let config = run(tarn, "config m");
    let mut rows = config["configs"].as_array().unwrap().iter();
    rows.any(|it| it["key"] == CONSENT && it["value"] == "true")
}

fn await_end(cluster: &Cluster, topic: &str, at_least: i64) {
    wait::until(SOON, "the copy advances", || {
        let end = cluster.end_offset(topic, 0);
        (end >= at_least).then_some(()).ok_or(end.to_string())
    });
}
