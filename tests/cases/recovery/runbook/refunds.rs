//! A failover loses three refunds. The failback is rejected until the transcript replays them.

use std::ops::Range;

use rdkafka::Message;
use serde_json::json;
use tarn_tests::driver::Cluster;
use tarn_tests::librdkafka;
use tarn_tests::tarn::Tarn;

use super::{LIMIT, produce};
use crate::archive::succeeds;

const TOPIC: &str = "refunds";
const MOVED: &str = "refunds-moved";
const STAYED: &str = "refunds-stayed";
const MIRRORED: Range<u32> = 0..5;
const LOST: Range<u32> = 5..8;
const NEW: Range<u32> = 8..10;

fn commit(cluster: &Cluster, group: &str, offset: i64) {
    let fields = json!({"group": group, "topic": TOPIC, "partition": 0, "offset": offset});
    cluster.call("commit_offset", fields);
}

/// The numbers of the refunds that a group will read next.
fn unread(cluster: &Cluster, group: &str) -> Vec<u32> {
    let fields = json!({"group": group, "topic": TOPIC, "partition": 0});
    let offset = cluster.call("group_offset", fields)["offset"].as_i64();
    let offset = offset.unwrap();
    let mut numbers = Vec::new();
    librdkafka::read_partition(&cluster.bootstrap, TOPIC, 0, true, LIMIT, |record| {
        if record.offset() >= offset {
            let value = record.payload_view::<str>().unwrap().unwrap();
            numbers.push(value.trim_start_matches("refunds ").parse().unwrap());
        }
    })
    .unwrap();
    numbers
}

pub(super) fn lose(kafka: &Cluster, dr: &Tarn) {
    kafka.create_topic(TOPIC, 1, json!({}));
    produce(kafka, TOPIC, 0, MIRRORED);
    commit(kafka, STAYED, MIRRORED.end.into());
    dr.add_topics("prod", TOPIC);
    dr.await_caught_up(kafka, TOPIC, 1, LIMIT);
    let failover = "failover prod refunds --consistent=false --yes";
    succeeds(&dr.bootstrap(), failover);
    produce(kafka, TOPIC, 0, LOST);
    produce(&dr.cluster(), TOPIC, 0, NEW);
    commit(&dr.cluster(), MOVED, dr.cluster().end_offset(TOPIC, 0));
}

pub(super) fn process_replayed(dr: &Cluster) {
    assert_eq!(unread(dr, MOVED), Vec::from_iter(LOST));
    commit(dr, MOVED, dr.end_offset(TOPIC, 0));
}

/// The group that has read the replayed refunds on Tarn never gets their originals.
pub(super) fn check_on_kafka(kafka: &Cluster) {
    assert!(unread(kafka, MOVED).is_empty());
    let with_duplicates = LOST.chain(NEW).chain(LOST);
    assert_eq!(unread(kafka, STAYED), Vec::from_iter(with_duplicates));
}
