//! Clients that use up a node's connections or response memory do not take what others need.

use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request};
use tarn_tests::cluster::{self, SETTLE_LIMIT, TarnCluster};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::create_raw;

fn all_topics() -> MetadataRequest {
    MetadataRequest::default().with_topics(None)
}

/// Opens connections until the node closes one.
fn fill(port: u16, held: &mut Vec<RawClient>) {
    loop {
        let mut client = RawClient::connect(port).unwrap();
        if client.call(0, &ApiVersionsRequest::default()).is_err() {
            return;
        }
        held.push(client);
        assert!(held.len() < 100, "max.connections has no effect");
    }
}

#[test]
fn leaders_are_elected_while_clients_hold_every_connection() {
    let mut cluster = TarnCluster::start(&[("max.connections", "30")]);
    create_raw(
        &mut RawClient::connect(cluster.node(1).port()).unwrap(),
        "t",
        3,
    );
    cluster.await_in_sync("t");
    let controller = cluster.controller();
    let others: Vec<i32> = cluster.ids().filter(|id| *id != controller).collect();
    let mut held = Vec::new();
    for id in &others {
        fill(cluster.node(*id).port(), &mut held);
        raw::api_versions_of(cluster.node(*id).controller_address())
            .expect("the controller listener has its own allowance");
    }

    cluster.node(controller).kill();
    wait::until(SETTLE_LIMIT, "the other nodes lead every partition", || {
        for id in &others {
            fill(cluster.node(*id).port(), &mut held);
        }
        let partitions = &held[0].call(9, &all_topics()).unwrap().topics[0].partitions;
        let has_moved = partitions
            .iter()
            .all(|partition| others.contains(&partition.leader_id.0));
        has_moved.then_some(()).ok_or(format!("{partitions:?}"))
    });
}

#[test]
fn unread_metadata_responses_stay_within_the_memory_budget() {
    const BUDGET: u64 = 4 << 20;
    const PARTITIONS: i32 = 9_400;
    const VERSION: i16 = 8;
    let mut tarn = Tarn::start_with(&[
        ("queued.max.response.bytes", &BUDGET.to_string()),
        ("socket.send.buffer.bytes", "16384"),
    ]);
    let mut client = RawClient::connect(tarn.port()).unwrap();
    for topic in ["a", "b"] {
        create_raw(&mut client, topic, PARTITIONS);
    }
    create_raw(&mut client, "small", 1);
    let await_logs = || match raw::fetch_once(
        &mut client,
        &raw::Topic::Name("small".into()),
        0,
        0,
        1,
        false,
        0,
    ) {
        Ok(data) if data.error_code == 0 => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until(SETTLE_LIMIT, "the logs are open", await_logs);
    client.call(VERSION, &all_topics()).unwrap();
    let before = tarn.process().resident_bytes();

    let mut body = BytesMut::new();
    all_topics().encode(&mut body, VERSION).unwrap();
    let header = MetadataRequest::header_version(VERSION);
    let flood = |_| {
        let mut client = RawClient::connect(tarn.port()).unwrap();
        for _ in 0..40 {
            client
                .send_body(MetadataRequest::KEY, VERSION, &body, header)
                .unwrap();
        }
        client
    };
    let unread: Vec<RawClient> = (0..128).map(flood).collect();
    wait::stays(Duration::from_secs(2), "memory stays bounded", || {
        let grown = tarn.process().resident_bytes().saturating_sub(before);
        (grown < 12 * BUDGET)
            .then_some(())
            .ok_or(format!("{grown} bytes more"))
    });
    assert_eq!(
        cluster::partitions(tarn.address(), "small").unwrap().len(),
        1
    );

    drop(unread);
    let topics = client.call(VERSION, &all_topics()).unwrap().topics;
    let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    assert_eq!(partitions, 2 * PARTITIONS as usize + 1);
    tarn.check_healthy();
}
