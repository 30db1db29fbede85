//! Up to 0.5.0, Tarn accepted writes after a failback had ended. The run that resumed mirroring
//! saved those late records, and the saved file is their only copy.

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Scratch;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::failback::{TARN_SETTINGS, failback};
use super::fixtures::{self, SEVENTH, fill, open, start_former};
use super::former_program;
use super::subcommands::Tool;
use crate::fixture::leave_open;
use crate::subcommands::{json, text};

const TOPIC: &str = "late";

fn is_reported(node: &Tarn) -> bool {
    let status = json(node, "status m");
    let mut notices = status["mirrors"][0]["notices"].as_array().unwrap().iter();
    notices.any(|notice| notice["cause"] == "late-records")
}

#[test]
fn late_records_that_the_seventh_release_saved_are_reported_until_they_are_exported() {
    // The stored address may belong to another process by now.
    let no_source = ("mirror.source.allowed.addresses", "127.0.0.1:1");
    let mut node = open(SEVENTH, "late-records", &[TARN_SETTINGS, no_source]);
    wait::until(SETTLE_LIMIT, "the status reports the records", || {
        let is_reported = is_reported(&node);
        is_reported
            .then_some(())
            .ok_or_else(|| text(&node, "status m"))
    });
    let saved = text(&node, "truncated export m");
    let value = |line: &str| line.parse::<Value>().unwrap()["value"].take();
    let values = Vec::from_iter(saved.lines().map(value));
    assert_eq!(values, ["copied", "forgotten"]);
    assert!(!is_reported(&node));
    node.check_healthy();
}

#[test]
#[ignore = "rewrites a part of tests/releases/89414a92 with TARN_TEST_FORMER_BIN"]
fn record() {
    let kafka = Kafka::start();
    let mut node = start_former(Scratch::new("late-records"), &[TARN_SETTINGS]);
    let (source, standby) = (kafka.cluster(), node.cluster());
    let tool = Tool {
        program: former_program(),
        node: &node,
        source: kafka.bootstrap(),
    };
    fill(&source, TOPIC);
    tool.json(&format!("create m --source {}", tool.source));
    tool.json(&format!("add m {TOPIC}"));
    node.await_caught_up(&source, TOPIC, 1, SETTLE_LIMIT);
    tool.json("failover m --all --yes");
    standby.produce(TOPIC, json!([{"value": "copied"}]), json!({}));
    tool.json(&failback("m"));
    // While a producer is writing to Kafka, that release cannot copy the late record.
    leave_open(&source, TOPIC, TOPIC, 1);
    standby.produce(TOPIC, json!([{"value": "forgotten"}]), json!({}));
    let output = tool.run(&(failback("m") + " --resume-mirroring"));
    assert_eq!(output.code, 3, "{output:?}");
    node.await_caught_up(&source, TOPIC, 1, SETTLE_LIMIT);
    node.stop();
    fixtures::archive(SEVENTH, "late-records", node.dir());
}
