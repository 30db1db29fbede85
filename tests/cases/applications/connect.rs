//! A source connector whose stored position was copied although its output was not.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::slice;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::process::{Process, Scratch};
use tarn_tests::settle::settle;
use tarn_tests::tarn::Tarn;
use tarn_tests::{http, wait};

use super::application::{Application, Kind};
use super::standby::GAP_CONFIG;
use super::{LIMIT, SETTINGS, start_jvm, stop_jvm};
use crate::subcommands::{json, text};

/// Of the worker's group and of the connector.
const NAME: &str = "connect";
const OFFSETS_TOPIC: &str = "connect-offset";
/// The worker's topics, with their numbers of partitions.
const WORKER_TOPICS: [(&str, i32); 3] = [
    ("connect-config", 1),
    (OFFSETS_TOPIC, 2),
    ("connect-status", 2),
];
/// Lines whose records are copied.
const COPIED: Range<usize> = 0..100;
/// Lines whose records only Kafka has.
const LOST: Range<usize> = 100..200;
/// Lines that are appended after the failover.
const LATER: Range<usize> = 200..300;

/// A file source on a distributed worker.
struct Connector {
    application: Application,
    /// Of the worker's REST API.
    port: u16,
    scratch: Scratch,
}

impl Connector {
    fn new() -> Connector {
        let port = free_port();
        let mut list = Application::list([(NAME, Kind::Source("disabled", port))]);
        Connector {
            application: list.remove(0),
            port,
            scratch: Scratch::new("connect"),
        }
    }

    fn start_worker(&self, log: &str, cluster: &Cluster) -> Process {
        let applications = slice::from_ref(&self.application);
        start_jvm(log, applications, &cluster.bootstrap, self.scratch.path())
    }

    fn call(&self, method: &str, resource: &str, body: &Value) -> Result<Value, String> {
        let path = format!("/connectors/{NAME}/{resource}");
        http::call_json(self.port, method, &path, body)
    }

    /// Appends lines and waits until the worker has stored the position behind them. Returns the
    /// offsets as the REST API shows them.
    fn feed(&self, lines: Range<usize>) -> Value {
        let dir = self.scratch.path();
        self.application.append_lines(dir, lines);
        let file = dir.join(self.application.input());
        let length = fs::metadata(file).unwrap().len();
        wait::until(LIMIT, "the worker stores its position", || {
            let offsets = self.call("GET", "offsets", &Value::Null)?;
            let is_stored = offsets["offsets"][0]["offset"]["position"] == length;
            is_stored
                .then(|| offsets.clone())
                .ok_or(offsets.to_string())
        })
    }

    /// Stops the connector, sends one request about its offsets, and resumes it.
    fn rewind(&self, method: &str, offsets: &Value) {
        wait::until(LIMIT, "the worker accepts the stop", || {
            self.call("PUT", "stop", &Value::Null)
        });
        wait::until(LIMIT, "the connector stops", || {
            let status = self.call("GET", "status", &Value::Null)?;
            let is_stopped =
                status["connector"]["state"] == "STOPPED" && status["tasks"] == json!([]);
            is_stopped.then_some(()).ok_or(status.to_string())
        });
        self.call(method, "offsets", offsets).unwrap();
        self.call("PUT", "resume", &Value::Null).unwrap();
    }

    fn output(&self, tarn: &Tarn) -> Vec<usize> {
        let values = self
            .application
            .result(&tarn.bootstrap(), self.scratch.path());
        Vec::from_iter(values.unwrap().iter().map(|it| it.parse().unwrap()))
    }
}

fn await_worker_topics(source: &Cluster, tarn: &Tarn) {
    for (topic, partitions) in WORKER_TOPICS {
        tarn.await_caught_up(source, topic, partitions, LIMIT);
    }
}

/// Returns a mirror of a dead Kafka that has the output of `COPIED` and the position behind `LOST`,
/// and the connector's offsets behind `COPIED`.
fn lose_output(connector: &Connector) -> (Tarn, Value) {
    let mut kafka = Kafka::start_with(KAFKA_CURRENT, &SETTINGS);
    let (there, output) = (kafka.cluster(), connector.application.output());
    there.create_topic(&output, 1, json!({}));
    let mut worker = connector.start_worker("on-kafka", &there);
    connector
        .application
        .create_connector(connector.scratch.path());
    let offsets = connector.feed(COPIED);

    let tarn = Tarn::start_with(&SETTINGS);
    let configs = [("mirror.groups.sync.interval.ms", "500"), GAP_CONFIG];
    tarn.create_mirror("m", &there.bootstrap, &configs);
    tarn.add_topics("m", "connect-.*");
    settle(&[kafka.address(), tarn.address()]);

    text(&tarn, &format!("pause m {output}"));
    tarn.await_state("m", "PAUSED", LIMIT, |it| it["topic"] == output);
    connector.feed(LOST);
    worker.kill();
    await_worker_topics(&there, &tarn);
    kafka.kill();
    assert_eq!(connector.output(&tarn), Vec::from_iter(COPIED));
    (tarn, offsets)
}

/// One line of a failover's report must have both parts.
#[track_caller]
pub(super) fn assert_warns(report: &str, parts: [&str; 2]) {
    let warns = |line: &str| parts.iter().all(|it| line.contains(it));
    assert!(
        report.lines().any(warns),
        "no warning with {parts:?} in:\n{report}"
    );
}

#[test]
fn a_source_connector_skips_no_line_after_a_consistent_failover() {
    let connector = Connector::new();
    let (mut tarn, _) = lose_output(&connector);
    let preview = text(&tarn, "failover m --all --consistent=false --dry-run");
    let point = &json(&tarn, "failover m --all --consistent --yes")["consistency"];

    let mut worker = connector.start_worker("on-tarn", &tarn.cluster());
    connector.feed(LATER);
    worker.kill();
    let output = connector.output(&tarn);
    let found = BTreeSet::from_iter(output.iter().copied());
    let missing = Vec::from_iter((0..LATER.end).filter(|it| !found.contains(it)));
    assert!(missing.is_empty(), "missing lines: {missing:?}\n{point:#}");
    // The point had reached the position behind the copied lines, so none of them is read again.
    assert_eq!(output, Vec::from_iter(0..LATER.end), "{point:#}");

    let partitions = point["partitions"].as_array().unwrap();
    let moved_back = partitions
        .iter()
        .filter(|it| it["offset"] != it["endOffset"]);
    let topics = Vec::from_iter(moved_back.map(|it| &it["topic"]));
    assert_eq!(topics, [OFFSETS_TOPIC], "{point:#}");
    assert_warns(&preview, [OFFSETS_TOPIC, "/offsets"]);
    tarn.check_healthy();
}

#[test]
#[ignore = "a soak test"]
fn a_rewind_of_the_connector_restores_the_lines_that_a_plain_failover_lost() {
    let connector = Connector::new();
    let (mut tarn, offsets) = lose_output(&connector);
    let report = text(&tarn, "failover m --all --consistent=false --yes");

    let worker = connector.start_worker("on-tarn", &tarn.cluster());
    connector.feed(LATER);
    let mut expected = Vec::from_iter(COPIED.chain(LATER));
    assert_eq!(connector.output(&tarn), expected);

    for (method, body, first) in [("PATCH", offsets, LOST.start), ("DELETE", Value::Null, 0)] {
        connector.rewind(method, &body);
        connector.feed(LATER.end..LATER.end);
        expected.extend(first..LATER.end);
        assert_eq!(connector.output(&tarn), expected, "after {method}");
    }
    stop_jvm(worker);
    assert_warns(&report, [OFFSETS_TOPIC, "/offsets"]);
    tarn.check_healthy();
}
