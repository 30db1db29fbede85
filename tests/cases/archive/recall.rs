//! A tiered topic that becomes compacted.

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::process::Scratch;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{segments, wait};

use super::tiering::{TIERING, small_disk};
use super::{await_output, directory_bucket, quick, succeeds};

/// Waits for a condition on the base offsets of the batches on a node's disk.
fn await_disk(nodes: &TarnCluster, id: i32, what: &str, holds: impl Fn(&[i64]) -> bool) {
    wait::until(SETTLE_LIMIT, &format!("node {id} {what}"), || {
        let batches = segments::batches(&nodes.partition_dir(id, "t", 0));
        let batches = batches.map_err(|error| error.to_string())?;
        let offsets = Vec::from_iter(batches.iter().map(|batch| batch.base_offset));
        holds(&offsets).then_some(()).ok_or(format!("{offsets:?}"))
    });
}

#[test]
fn every_replica_gets_its_remote_records_back_before_any_is_repaired_or_compacted() {
    // Tarn's cleaner drops a tombstone sooner than Kafka's.
    let origin = Tarn::start_with(&quick(Settings::default()).pairs());
    let source = origin.cluster();
    let write = |key: &str, value: Value| {
        source.produce(
            "t",
            json!([{"key": key, "value": value}]),
            json!({"enable.idempotence": "false"}),
        );
    };
    let overwrite = || (0..5).for_each(|_| write("large", json!("v".repeat(600_000))));
    source.create_topic("t", 1, json!({"segment.bytes": "1048576"}));
    write("kept", json!("value"));
    write("deleted", json!("value"));
    overwrite();
    let bucket = Scratch::new("bucket");
    let mut nodes = TarnCluster::start(&small_disk(directory_bucket(bucket.path())).pairs());
    let at = &nodes.bootstrap();
    let options = format!("{TIERING} --set mirror.metadata.refresh.interval.ms=1000");
    succeeds(
        at,
        &format!("create m --source {} {options}", source.bootstrap),
    );
    succeeds(at, "add m t --replication-factor 3");
    for id in nodes.ids() {
        await_disk(&nodes, id, "is tiered", |offsets| {
            offsets.first() > Some(&2)
        });
    }
    let leader = nodes.leader("t", 0);
    let offline = leader % 3 + 1;
    nodes.node(offline).stop();

    succeeds(at, "pause m t");
    let configs = json!({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0",
        "delete.retention.ms": "1"});
    source.call("alter_topic", json!({"topic": "t", "set": configs}));
    write("deleted", Value::Null);
    overwrite();
    let is_compacted = |offsets: &[i64]| offsets.first() == Some(&0) && offsets.get(1) > Some(&2);
    wait::until(SETTLE_LIMIT, "the source drops the tombstone", || {
        let count = source.consume("t", 0, false).len();
        (count <= 3).then_some(()).ok_or(count.to_string())
    });
    succeeds(at, "resume m t");
    for id in nodes.ids().filter(|id| *id != offline) {
        await_disk(&nodes, id, "has the remote records", |offsets| {
            offsets.starts_with(&[0, 1, 2])
        });
    }
    await_output(at, "status m --json", "downloaded its remote records");
    await_output(at, "status m --json", "waiting until every replica");

    nodes.node(offline).launch_again();
    for id in nodes.ids() {
        await_disk(&nodes, id, "is repaired", is_compacted);
    }
    // The source's cleaner does not see the last value, which is in its active segment.
    let mut table = source.consume("t", 0, false);
    table.drain(1..table.len() - 1);
    wait::until(SETTLE_LIMIT, "only the two latest values are left", || {
        let found = nodes.cluster().consume("t", 0, false);
        (found == table).then_some(()).ok_or(format!("{found:?}"))
    });
    succeeds(at, "verify m");
    nodes.check_healthy();
}

#[test]
fn the_repair_of_a_formerly_compacted_topic_covers_its_remote_records() {
    let origin = Tarn::start_with(&quick(Settings::default()).pairs());
    let source = origin.cluster();
    let write = |key: &str, value: Value| {
        let options = json!({"enable.idempotence": "false"});
        source.produce("t", json!([{"key": key, "value": value}]), options);
    };
    let set_policy = |policy: &str| {
        source.call(
            "alter_topic",
            json!({"topic": "t", "set": {"cleanup.policy": policy}}),
        );
    };
    let compact_to = |records: usize| {
        (0..2).for_each(|_| write("small", json!("value")));
        (0..3).for_each(|_| write("large", json!("v".repeat(600_000))));
        set_policy("compact");
        wait::until(SETTLE_LIMIT, "the source is compacted", || {
            let count = source.consume("t", 0, false).len();
            (count == records).then_some(()).ok_or(count.to_string())
        });
        set_policy("delete");
    };
    let configs = json!({"segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0",
        "delete.retention.ms": "1"});
    source.create_topic("t", 1, configs);
    write("kept", json!("value"));
    write("deleted", json!("value"));
    compact_to(5);
    let set_tombstone_retention = |ms: &str| {
        source.call(
            "alter_topic",
            json!({"topic": "t", "set": {"delete.retention.ms": ms}}),
        );
    };
    // The first copy then needs no repair.
    set_tombstone_retention("86400000");
    let bucket = Scratch::new("bucket");
    let settings = directory_bucket(bucket.path()).set("log.local.retention.bytes", 1);
    let nodes = TarnCluster::start(&settings.pairs());
    let at = &nodes.bootstrap();
    succeeds(
        at,
        &format!("create m --source {} {TIERING}", source.bootstrap),
    );
    succeeds(at, "add m t --replication-factor 3");
    let await_tiered = || {
        for id in nodes.ids() {
            await_disk(&nodes, id, "is tiered", |offsets| {
                offsets.first() > Some(&1)
            });
        }
    };
    await_tiered();

    succeeds(at, "pause m t");
    set_tombstone_retention("1");
    write("deleted", Value::Null);
    compact_to(4);
    succeeds(at, "resume m t");
    let expected = source.consume("t", 0, false);
    wait::until(SETTLE_LIMIT, "the deleted key is gone", || {
        let found = nodes.cluster().consume("t", 0, false);
        (found == expected)
            .then_some(())
            .ok_or(format!("{} records", found.len()))
    });
    await_tiered();
    assert!(nodes.cluster().consume("t", 0, false) == expected);
}
