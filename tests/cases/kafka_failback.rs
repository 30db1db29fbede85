//! The failback to Apache Kafka. Results are read with Kafka's own consumer and admin client.

mod bank;
mod choices;
mod cutover;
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
mod round_trip;
mod runs;
mod salvage;
pub(crate) mod stages;
mod state;
mod tables;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::process::{self, Process};
use tarn_tests::tarn::{Tarn, mirror_command as command};
use tarn_tests::wait;

use crate::fixture::{SOON, unique};
use crate::subcommands::shell;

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

/// A failback that copies the records, and whose cutover the operator declines.
#[track_caller]
fn copy(tarn: &Tarn, arguments: &str) -> Value {
    stages::decline_cutover(tarn, &failback_line(arguments))
}

/// A failback that is killed once it has moved the groups, so that Tarn keeps its log.
#[track_caller]
fn cut_over(tarn: &Tarn, arguments: &str) {
    stages::kill_after_cutover(tarn, &failback_line(arguments));
}

/// The kind and the names of each open choice of a rejected failback.
fn choices(report: &Value) -> Vec<String> {
    let describe = |choice: &Value| {
        let names = choice["names"].as_array().unwrap();
        let words = [&choice["kind"]].into_iter().chain(names);
        Vec::from_iter(words.filter_map(Value::as_str)).join(" ")
    };
    let open = report["choices"].as_array().into_iter().flatten();
    open.map(describe).collect()
}

/// A failback that, like its dry run, must be rejected with exactly these [`choices`].
#[track_caller]
fn open_choices(tarn: &Tarn, arguments: &str, expected: &[&str]) -> Value {
    let preview = rejected(tarn, &format!("{arguments} --dry-run"), 1, " open");
    let report = rejected(tarn, arguments, 1, " open");
    assert_eq!([choices(&preview), choices(&report)], [expected; 2]);
    report
}

/// The commands of all answers in the report of a rejected failback.
fn answers(report: &Value) -> Vec<&str> {
    let open = report["choices"].as_array().unwrap().iter();
    let all = open.flat_map(|choice| choice["answers"].as_array().unwrap());
    all.map(|it| it["command"].as_str().unwrap()).collect()
}

/// Runs the first of those commands that contains `words`.
#[track_caller]
fn answer(tarn: &Tarn, report: &Value, words: &str) -> Value {
    let line = answers(report).into_iter().find(|it| it.contains(words));
    let line = line.unwrap_or_else(|| panic!("no answer has {words}: {report:#}"));
    let output = shell(tarn, &format!("{} --json", line.replace(" --json", "")));
    assert_eq!(output.code, 0, "{line}: {output:?}");
    serde_json::from_str(&output.stdout).unwrap()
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

/// Returns once the cluster has the marker.
fn end_transaction(cluster: &Cluster, topic: &str, name: &str, operation: &str) {
    let end = cluster.end_offset(topic, 0);
    cluster.call(operation, json!({"name": name}));
    cluster.call("producer_close", json!({"name": name}));
    await_end(cluster, topic, end + 1);
}
