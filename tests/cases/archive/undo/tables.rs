//! The tables that an undo cannot make right, with Kafka's own transactions.

use tarn_wire::ApiKey;

use super::races::{Gate, exits, held};
use super::*;

/// Their values need several batches.
const KEYS: u32 = 60_000;

/// The table had three partitions, and its successor has one.
fn return_to_other_partitions(source: &Cluster, at: &str) {
    recreate(source, "moved");
    let newer = json!([{"partition": 0, "key": "k", "value": "new"}]);
    source.produce("moved", newer, json!({}));
    let undo = offered(at, &["moved"]);
    fails(at, &undo, "would be in other partitions");
    succeeds(at, "restore m moved --since 0s");
    succeeds(at, &format!("{undo} --force"));
    assert_eq!(source.end_offset("moved", 2), 1);
}

/// The first transaction precedes the plan, and the second one begins before the copy. The third
/// one begins just before the first of several batches, which overtakes its value.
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

    let append = gate.trap(ApiKey::PRODUCE, b"old 2");
    let run = spawn(at, &line, &tarn.dir().join("overtaking.log"));
    let append = held(&append, &run);
    write_uncommitted("2");
    let read_back = gate.trap(ApiKey::FETCH, b"\0");
    drop(append);
    drop(held(&read_back, &run));
    source.call("txn_commit", json!({"name": "sink"}));
    exits(run, 2, "Stop its producer");
    let stopped = table(source, "busy");
    assert_eq!(stopped[..3], numbered("new", 0..3));
    assert!(stopped.len() < KEYS as usize, "{}", stopped.len());

    succeeds(at, &undo);
    let expected = [numbered("new", 0..3), numbered("old", 3..KEYS)].concat();
    assert_eq!(table(source, "busy"), expected);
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
    write(source, "busy", "old", 0..KEYS);
    let topics = ["busy", "moved"];
    let tarn = mirror_of(&kafka, Settings::default(), ARCHIVE, &topics);
    tarn.await_caught_up(source, "moved", 3, SOON);
    let at = &tarn.bootstrap();
    next_point(at);
    return_to_other_partitions(source, at);
    return_under_transactions(source, &tarn, &gate);
}
