//! Kafka's own tool and clients against three nodes.

use std::time::{Duration, Instant};

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::ports::{free_port, placements};
use tarn_tests::settings::Settings;
use tarn_tests::{tools, wait};

use super::{FETCH, PRODUCE, REQUEST, connect, metric, set, throttled};
use crate::fixture::SOON;
use crate::security::acls::call_until;

fn kafka_configs(bootstrap: &str, arguments: &str) -> String {
    let arguments = format!("--bootstrap-server {bootstrap} {arguments}");
    let arguments = Vec::from_iter(arguments.split(' '));
    let output = tools::run("kafka.admin.ConfigCommand", &arguments);
    assert_eq!(output.code, 0, "{output:?}");
    output.stdout
}

/// Leaves three quotas for the client `app`.
fn set_with_the_tool(bootstrap: &str) {
    let app = "--entity-type users --entity-name ANONYMOUS --entity-type clients --entity-name app";
    let rates = format!("{PRODUCE}=100000,{FETCH}=100000,{REQUEST}=1000");
    for (entity, configs, shown) in [
        (app, &*rates, "producer_byte_rate=100000.0"),
        ("--ip-defaults", "connection_creation_rate=900", "=900.0"),
    ] {
        kafka_configs(
            bootstrap,
            &format!("--alter {entity} --add-config {configs}"),
        );
        wait::until(SOON, "the tool describes the quota", || {
            let described = kafka_configs(bootstrap, &format!("--describe {entity}"));
            described.contains(shown).then_some(()).ok_or(described)
        });
    }
    kafka_configs(
        bootstrap,
        "--alter --ip-defaults --delete-config connection_creation_rate",
    );
}

#[test]
fn java_clients_are_throttled_on_three_nodes_and_replication_is_not() {
    let metrics = [(); 3].map(|()| free_port());
    let mut nodes = TarnCluster::start_each(placements(3), |placement, _| {
        let url = format!("http://127.0.0.1:{}", metrics[placement.id as usize - 1]);
        let settings = Settings::default().set("metrics.listener", url);
        settings.set("quota.window.num", 2)
    });
    let (cluster, bootstrap) = (nodes.cluster(), nodes.bootstrap());
    // Not with the driver's Admin client, which would stay connected and be throttled.
    let port = nodes.node(1).port();
    let topic = json!({"Name": "t", "NumPartitions": 1, "ReplicationFactor": 3});
    let (mut admin, request) = (connect(port, "admin"), json!({"Topics": [topic]}));
    call_until(&mut admin, 0, "CreateTopics", 7, request);
    set_with_the_tool(&bootstrap);

    // Every other client could hardly send a request, and brokers share the clients' listener.
    for client in ["client-id=admin", "client-id=tarn-test"] {
        set(port, client, REQUEST, 1000.0);
    }
    set(port, "client-id", FETCH, 1.0);
    set(port, "client-id", REQUEST, 1e-6);
    let leader = nodes.leader("t", 0);
    let follower = nodes.ids().find(|id| *id != leader).unwrap();
    nodes.node(follower).kill();
    nodes.restart(follower);
    nodes.await_whole();
    nodes.await_in_sync("t");
    for port in metrics {
        wait::until(SOON, "the node enforces all quotas", || {
            let count = metric(port, r#"tarn_quotas{state="enforced"}"#);
            (count == 7.0).then_some(()).ok_or(count.to_string())
        });
    }

    // 400,000 bytes, less the burst and the last request or response.
    let (props, begun) = (json!({"client.id": "app", "acks": "all"}), Instant::now());
    cluster.produce_many("t", 1, 400, 1000, props);
    assert!(begun.elapsed() >= Duration::from_millis(2_500));
    let read = json!({"topic": "t", "partition": 0, "props": {"client.id": "app"}});
    let begun = Instant::now();
    assert_eq!(cluster.call("consume", read)["position"], 400);
    assert!(begun.elapsed() >= Duration::from_millis(1_500));

    nodes.await_in_sync("t");
    let leader = nodes.leader("t", 0);
    for (id, port) in nodes.ids().zip(metrics) {
        let is_throttling = [PRODUCE, FETCH].map(|key| throttled(port, key) > 0.0);
        assert_eq!(is_throttling, [id == leader; 2], "node {id}");
        let buckets = metric(port, r#"tarn_quota_buckets{quota="consumer_byte_rate"}"#);
        assert_eq!(buckets, f64::from(id == leader), "node {id}");
        assert_eq!(throttled(port, REQUEST), 0.0, "node {id}");
    }
    nodes.check_healthy();
}
