//! What Tarn guarantees to old consumers beyond Kafka's behavior, and what it logs about them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Buf;
use serde_json::json;
use tarn_tests::raw::{self, PLAIN, RawClient};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;
use tarn_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use tarn_wire::messages::{FetchRequest, FetchResponse};
use tarn_wire::{ApiKey, decode_exact, encode_body};

use crate::fixture::{SOON, three_transactions, unique};

const WAIT_MS: i32 = 200;

/// A consumer that uses Fetch v2.
pub(crate) struct OldConsumer<'a> {
    pub(crate) port: u16,
    pub(crate) topic: &'a str,
    pub(crate) partition_max_bytes: i32,
}

impl OldConsumer<'_> {
    /// The offsets of the messages that one request gets from each partition.
    fn fetch(&self, partitions: i32, fetch_offset: i64) -> Vec<Vec<i64>> {
        let partition = |partition| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: self.partition_max_bytes,
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            topics: vec![FetchTopic {
                topic: self.topic.into(),
                partitions: (0..partitions).map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let body = encode_body(&request, 2).unwrap().to_bytes().unwrap();
        let mut client = RawClient::connect(self.port).unwrap();
        let body = client.call_body(ApiKey::FETCH.0, 2, &body, 1, 0).unwrap();
        let response: FetchResponse = decode_exact(body, 2).unwrap();
        let partitions = response.responses[0].partitions.iter();
        Vec::from_iter(partitions.map(|data| {
            assert_eq!(data.error_code, 0);
            offsets_in(data.records.as_ref().unwrap().as_bytes().unwrap())
        }))
    }

    /// Reads at least `count` uncompressed records of partition 0, and returns their offsets.
    pub(crate) fn read(&self, count: usize) -> Vec<i64> {
        let mut offsets: Vec<i64> = Vec::new();
        while offsets.len() < count {
            let position = offsets.last().map_or(0, |last| last + 1);
            offsets.extend(wait::until(SOON, "the consumer advances", || {
                let fetched = self.fetch(1, position).remove(0);
                (!fetched.is_empty())
                    .then_some(fetched)
                    .ok_or(format!("at {position}"))
            }));
        }
        offsets
    }
}

fn offsets_in(mut set: &[u8]) -> Vec<i64> {
    let mut offsets = Vec::new();
    while !set.is_empty() {
        offsets.push(set.get_i64());
        let length = set.get_i32();
        set.advance(length as usize);
    }
    offsets
}

#[test]
fn an_old_consumer_passes_markers_and_waits_after_the_last() {
    let mut tarn = Tarn::start();
    tarn.cluster().create_topic("t", 1, json!({}));
    three_transactions(&tarn.cluster(), "t", &unique("writer"));
    // Each read of the log finds one batch, which can be a marker.
    let consumer = OldConsumer {
        port: tarn.port(),
        topic: "t",
        partition_max_bytes: 1,
    };
    assert_eq!(consumer.read(7), [0, 1, 2, 4, 5, 7, 8]);
    let started = Instant::now();
    assert!(consumer.fetch(1, 9)[0].is_empty());
    assert!(started.elapsed() >= Duration::from_millis(WAIT_MS as u64));
    tarn.check_healthy();
}

#[test]
fn a_converted_response_is_limited_and_starves_no_partition() {
    const PARTITIONS: i32 = 12;
    let mut tarn = Tarn::start();
    tarn.cluster().create_topic("t", PARTITIONS, json!({}));
    let mut producer = RawClient::connect(tarn.port()).unwrap();
    let batch = raw::batch(PLAIN, &[&"x".repeat(1_000_000)]);
    for partition in 0..PARTITIONS {
        let appended = producer.append("t", partition, batch.clone(), -1, 9);
        appended.unwrap();
    }
    let consumer = OldConsumer {
        port: tarn.port(),
        topic: "t",
        partition_max_bytes: i32::MAX,
    };
    let mut waiting = BTreeSet::from_iter(0..PARTITIONS as usize);
    // A response leaves a partition out with a probability of a quarter.
    for _ in 0..20 {
        let fetched = consumer.fetch(PARTITIONS, 0);
        assert_eq!(fetched.concat().len(), 9, "the ninth record exceeds 8 MiB");
        waiting.retain(|partition| fetched[*partition].is_empty());
    }
    assert!(waiting.is_empty(), "{waiting:?}");
    tarn.check_healthy();
}

#[test]
fn each_client_with_a_rejected_version_is_logged_once() {
    let mut tarn = Tarn::start();
    let configs = json!({"message.downconversion.enable": "false"});
    tarn.cluster().create_topic("t", 1, configs);
    let port = tarn.port();
    let connect = |client_id| RawClient::connect(port).unwrap().named(client_id);
    for _ in 0..20 {
        let response = connect("too-new").call_body(ApiKey::METADATA.0, 99, &[], 2, 1);
        assert!(response.is_err());
    }
    connect("zookeeper-user")
        .call_json("OffsetCommit", 0, &json!({}))
        .unwrap();
    let fetch = json!({"Topics": [{"Topic": "t", "Partitions": [{}]}]});
    connect("old-reader").call_json("Fetch", 3, &fetch).unwrap();
    let log = wait::until(SOON, "the last client is logged", || {
        let log = tarn.process().output();
        if log.contains("old-reader") {
            Ok(log)
        } else {
            Err(log)
        }
    });
    for (client_id, api) in [
        ("too-new", "Metadata"),
        ("zookeeper-user", "OffsetCommit"),
        ("old-reader", "Fetch"),
    ] {
        let lines = log
            .lines()
            .filter(|line| line.contains(client_id) && line.contains(api));
        assert_eq!(lines.count(), 1, "{client_id}: {log}");
    }
}
