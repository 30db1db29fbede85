//! An undo never makes `retention.bytes` delete the records that a topic holds.

use tarn_tests::segments;
use tarn_wire::ApiKey;

use super::races::{Gate, exits, held};
use super::*;

const LIMIT: &str = "retention.bytes";
/// The partitions share what a plan may read before it takes samples.
const PARTITIONS: i32 = 64;
/// So many fetches read the topic `far`.
const FAR_FETCHES: u32 = 16;
const HOT_LIMIT: i64 = 100_000;

/// The next record closes their segment, so that retention can delete them on their own.
fn write_needed(source: &Cluster, topic: &str) {
    set(source, topic, "segment.ms", 600_000);
    write_at(source, topic, "needed", 0..20, now_ms() - DAY_MS);
}

fn stored_bytes(kafka: &Kafka, topic: &str) -> i64 {
    let batches = segments::batches(&kafka.partition_dir(topic, 0)).unwrap();
    batches.iter().map(|batch| batch.bytes.len() as i64).sum()
}

fn recreate_with_codec(source: &Cluster, topic: &str, codec: &str) {
    recreate(source, topic);
    let change = json!({"topic": topic, "set": {"compression.type": codec}});
    source.call("alter_topic", change);
    await_config(source, topic, "compression.type", codec);
    write_needed(source, topic);
}

/// The second expiry shows that a whole retention check has run.
fn assert_kept(source: &Cluster, topics: &[&str]) {
    for _ in 0..2 {
        write_at(source, "probe", "expired", 0..1, now_ms() - DAY_MS);
        await_start(source, "probe", 0, source.end_offset("probe", 0));
    }
    for topic in topics {
        let found = values(source, topic, "needed");
        assert_eq!(found, numbered("needed", 0..20), "{topic}");
    }
}

fn create_topics(source: &Cluster) {
    source.create_topic("probe", 1, json!({"retention.ms": "3600000"}));
    // 9 MB that need a few kilobytes lie between two megabytes that cannot be compressed.
    source.create_topic("compressible", PARTITIONS, json!({}));
    source.produce_many("compressible", 1, 1_000, 1_000, json!({}));
    let stretch = Value::from(vec![json!({"value": "x".repeat(900_000)}); 10]);
    source.produce("compressible", stretch, json!({"compression.type": "gzip"}));
    source.produce_many("compressible", 1, 1_000, 1_000, json!({}));
    let limited = json!({"cleanup.policy": "compact,delete", LIMIT: HOT_LIMIT.to_string(),
        "min.cleanable.dirty.ratio": "0"});
    source.create_topic("hot", 1, limited);
    write_needed(source, "hot");
    source.create_topic("random", 1, json!({}));
    source.produce_many("random", 1, 1, 800_000, json!({}));
    source.create_topic("late", 1, json!({"retention.bytes": "1600000"}));
    source.produce_many("late", 1, 3_000, 1_000, json!({}));
    source.create_topic("far", 1, json!({}));
    source.produce_many("far", 1, 1, 1_000, json!({}));
    source.produce_many("far", 1, FAR_FETCHES, 800_000, json!({}));
}

/// The undo of one record reads no more of a topic whose limit is far away than without a limit.
fn undo_far_from_limit(source: &Cluster, at: &str, gate: &Gate) {
    delete_records(source, "far", 0, 1);
    offered(at, &["far"]);
    let undo = format!("undo m far --to-bootstrap-server {}", gate.link.bootstrap());
    gate.take_fetches();
    succeeds(at, &format!("{undo} --dry-run"));
    let unlimited = gate.take_fetches();
    set(source, "far", LIMIT, 100_i64 << 30);
    succeeds(at, &format!("{undo} --yes"));
    let limited = gate.take_fetches();
    let most = unlimited + FAR_FETCHES as usize / 2;
    assert!(limited < most, "{limited} and {unlimited}");
    assert_eq!(source.end_offset("far", 0), i64::from(FAR_FETCHES) + 2);
}

/// While the undo is held, a producer updates one key until the log exceeds its limit.
fn undo_in_hot_table(kafka: &Kafka, tarn: &Tarn, gate: &Gate, time: &str) {
    let source = &kafka.cluster();
    delete_records(source, "hot", 0, 1);
    offered(&tarn.bootstrap(), &["hot"]);
    let append = gate.trap(ApiKey::PRODUCE, b"needed 0");
    let address = gate.link.bootstrap();
    let line = format!("undo m hot --since {time} --yes --to-bootstrap-server {address}");
    let undo = spawn(&tarn.bootstrap(), &line, &tarn.dir().join("hot.log"));
    let append = held(&append, &undo);
    let update = json!({"key": "20", "value": "x".repeat(1_000)});
    source.produce("hot", Value::from(vec![update; 300]), json!({}));
    assert!(stored_bytes(kafka, "hot") > 2 * HOT_LIMIT);
    assert_kept(source, &[]);
    // A later timestamp closes the segment of the updates, so that the cleaner can remove them.
    write(source, "hot", "needed", 20..21);
    write_at(source, "hot", "needed", 21..22, now_ms() + 1_800_000);
    drop(append);
    exits(undo, 0, "suspend its retention.bytes");
    await_config(source, "hot", LIMIT, &HOT_LIMIT.to_string());
    assert_kept(source, &[]);
    assert_eq!(table(source, "hot"), numbered("needed", 0..22));
}

#[test]
fn conversions_and_late_writes_displace_no_record() {
    let (gate, settings) = Gate::new();
    let kafka = own_kafka(&settings);
    let source = &kafka.cluster();
    create_topics(source);
    let topics = ["compressible", "late", "random"];
    let mirrored = [topics.as_slice(), &["far", "hot"]].concat();
    let tarn = mirror_of(&kafka, Settings::default(), ARCHIVE, &mirrored);
    tarn.await_caught_up(source, "compressible", PARTITIONS, SOON);
    tarn.await_caught_up(source, "far", 1, SOON);
    let at = &tarn.bootstrap();
    let time = time_text(next_point(at));
    undo_in_hot_table(&kafka, &tarn, &gate, &time);
    undo_far_from_limit(source, at, &gate);

    recreate_with_codec(source, "compressible", "uncompressed");
    set(source, "compressible", LIMIT, 9_000_000);
    let plain_bytes = stored_bytes(&kafka, "random");
    recreate_with_codec(source, "random", "snappy");
    let without_frames = plain_bytes + stored_bytes(&kafka, "random");
    set(source, "random", LIMIT, without_frames + 100);
    recreate(source, "late");
    offered(at, &["compressible", "late", "random"]);
    let rejected = ["undo m compressible", "undo m random"];
    for undo in rejected {
        fails(at, &format!("{undo} --dry-run"), "retention.bytes is");
        fails(at, &format!("{undo} --yes"), "retention.bytes is");
    }

    // This topic is still empty in both checks, and then a producer returns.
    let append = gate.trap(ApiKey::PRODUCE, b"late");
    let address = gate.link.bootstrap();
    let line = format!("undo m late --yes --to-bootstrap-server {address}");
    let undo = spawn(at, &line, &tarn.dir().join("undo.log"));
    let append = held(&append, &undo);
    write_needed(source, "late");
    drop(append);
    exits(undo, 2, "its next batch would displace newer records");
    assert_kept(source, &topics);

    for topic in topics {
        set(source, topic, LIMIT, 20_000_000);
    }
    for undo in rejected.into_iter().chain(["undo m late"]) {
        succeeds(at, &format!("{undo} --yes"));
    }
    assert_kept(source, &topics);
    for (topic, returned) in [("compressible", 2_010), ("late", 3_000), ("random", 1)] {
        assert_eq!(read(source, topic).len(), 20 + returned, "{topic}");
    }
}
