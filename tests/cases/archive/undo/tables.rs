//! The tables that an undo cannot make right, with Kafka's own transactions.

use std::sync::atomic::{AtomicBool, Ordering};

use tarn_wire::ApiKey;

use super::races::{Gate, exits, held};
use super::*;

const SHORT_TRANSACTION: Duration = Duration::from_millis(500);

/// The table had three partitions, and its successor has one.
fn return_to_other_partitions(source: &Cluster, at: &str, time: &str) {
    recreate(source, "moved");
    let newer = json!([{"partition": 0, "key": "k", "value": "new"}]);
    source.produce("moved", newer, json!({}));
    let undo = offered(at, &["moved"]);
    fails(at, &undo, "would be in other partitions");
    succeeds(at, &format!("restore m moved --to {time}"));
    succeeds(at, &format!("{undo} --force"));
    assert_eq!(source.end_offset("moved", 2), 1);
}

/// The first transaction precedes the plan, and the second one begins during the run. The
/// last run has short ones.
fn return_under_transactions(source: &Cluster, tarn: &Tarn, gate: &Gate) {
    let at = &tarn.bootstrap();
    let write_uncommitted = |key: &str| {
        source.call("txn_begin", json!({"name": "sink"}));
        let records = json!([{"partition": 0, "key": key, "value": format!("new {key}")}]);
        let request = json!({"topic": "busy", "name": "sink", "records": records});
        source.call("produce", request);
    };
    recreate(source, "busy");
    let undo = offered(at, &["busy"]);
    crate::fixture::open_transactional(source, "sink");
    write_uncommitted("0");
    fails(at, &undo, "Stop its producer");
    source.call("txn_commit", json!({"name": "sink"}));

    let pause = gate.trap(ApiKey::INCREMENTAL_ALTER_CONFIGS, b"min.compaction.lag.ms");
    let line = format!("{undo} --to-bootstrap-server {}", gate.link.bootstrap());
    let run = spawn(at, &line, &tarn.dir().join("undo.log"));
    let pause = held(&pause, &run);
    write_uncommitted("1");
    drop(pause);
    exits(run, 2, "Stop its producer");
    source.call("txn_commit", json!({"name": "sink"}));

    let has_ended = AtomicBool::new(false);
    let output = thread::scope(|scope| {
        scope.spawn(|| {
            while !has_ended.load(Ordering::Relaxed) {
                write_uncommitted("0");
                thread::sleep(SHORT_TRANSACTION);
                source.call("txn_commit", json!({"name": "sink"}));
            }
        });
        let output = super::run(at, &undo);
        has_ended.store(true, Ordering::Relaxed);
        output
    });
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(table(source, "busy"), ["new 0", "new 1", "old 2"]);
}

#[test]
#[ignore = "starts its own Kafka; part of the soak tests"]
fn an_undo_does_not_succeed_with_a_wrong_table() {
    let (gate, settings) = Gate::new();
    let kafka = own_kafka(&settings);
    let source = &kafka.cluster();
    let configs = json!({"cleanup.policy": "compact", "segment.ms": "600000",
        "min.cleanable.dirty.ratio": "0"});
    source.create_topic("moved", 3, configs.clone());
    let old = json!([{"partition": 2, "key": "k", "value": "old"}]);
    source.produce("moved", old, json!({}));
    source.create_topic("busy", 1, configs);
    write(source, "busy", "old", 0..3);
    let topics = ["busy", "moved"];
    let tarn = mirror_of(&kafka, Settings::default(), ARCHIVE, &topics);
    tarn.await_caught_up(source, "moved", 3, SOON);
    let at = &tarn.bootstrap();
    return_to_other_partitions(source, at, &time_text(next_point(at)));
    return_under_transactions(source, &tarn, &gate);
}
