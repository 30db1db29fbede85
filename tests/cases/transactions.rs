//! Transactions: the protocol beside Kafka's, real clients and tools, faults, and mirroring.

pub(crate) mod adoption;
mod auditors;
mod bank;
mod boundary;
mod clients;
mod cuts;
mod defaults;
mod failover;
mod mirroring;
mod producer;
pub(crate) mod protocol;
mod spanning;

use rdkafka::Message;
use serde_json::json;
use tarn_tests::driver::Cluster;
use tarn_tests::{librdkafka, wait};

use crate::fixture::{SOON, await_stable};

const SETTINGS: [(&str, &str); 6] = [
    ("log.write.buffer.min.rate", "0"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    ("group.consumer.min.heartbeat.interval.ms", "500"),
    (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "200",
    ),
    ("transaction.state.log.num.partitions", "3"),
    ("offsets.topic.num.partitions", "3"),
];

/// The values that a read_committed consumer gets.
fn committed(bootstrap: &str, topic: &str, partition: i32) -> Vec<String> {
    let mut values = Vec::new();
    let read = librdkafka::read_partition(bootstrap, topic, partition, true, SOON, |message| {
        values.push(String::from_utf8_lossy(message.payload().unwrap()).into_owned());
    });
    read.unwrap();
    values
}

/// The group's offset in partition 0. It is -1 if there is none, and while one is pending.
fn stable_offset(cluster: &Cluster, group: &str, topic: &str) -> Result<i64, String> {
    let fields = json!({"group": group, "topic": topic, "stable": true});
    let answer = cluster
        .try_call("group_offset", fields)
        .map_err(|it| it.to_string())?;
    Ok(answer["offset"].as_i64().unwrap())
}

/// The offset of a group that has one. The marker that ends a pending offset follows EndTxn.
fn await_stable_offset(cluster: &Cluster, group: &str, topic: &str) -> i64 {
    wait::until(SOON, "no offset is pending", || {
        match stable_offset(cluster, group, topic)? {
            -1 => Err("no stable offset".to_owned()),
            offset => Ok(offset),
        }
    })
}
