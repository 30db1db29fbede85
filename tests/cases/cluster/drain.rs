//! A broker is retired from a cluster whose internal topics grow automatically.

use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::create_raw;

const INTERNAL: [&str; 3] = ["__mirror_state", "__mirror_history", "__mirror_source_ends"];

/// Succeeds if every internal partition has exactly these replicas, all in sync.
fn check_replicas(cluster: &TarnCluster, wanted: &[i32]) -> Result<(), String> {
    for topic in INTERNAL {
        for partition in cluster.partitions(topic)? {
            let mut replicas: Vec<i32> = partition.replica_nodes.iter().map(|id| id.0).collect();
            replicas.sort_unstable();
            if replicas != wanted || partition.isr_nodes.len() != wanted.len() {
                return Err(format!("{topic}: {partition:?}"));
            }
        }
    }
    Ok(())
}

fn call(cluster: &mut TarnCluster, api: &str, request: &Value) {
    let mut client = RawClient::connect(cluster.node(1).port()).unwrap();
    let response = client.call_json(api, 0, request).unwrap();
    assert_eq!(response["ErrorCode"], 0, "{response}");
}

#[test]
fn a_drained_broker_gets_no_internal_replicas_until_it_is_unregistered() {
    let source = Tarn::start();
    create_raw(&mut RawClient::connect(source.port()).unwrap(), "t", 1);
    let mut cluster = TarnCluster::start_separate(4, 1, |_| {
        Settings::default().set("mirror.state.topic.num.partitions", 3)
    });
    cluster.node(1).create_mirror("m", &source.bootstrap(), &[]);
    cluster.node(1).add_topics("m", "t");
    wait::until(SETTLE_LIMIT, "four replicas", || {
        check_replicas(&cluster, &[1, 2, 3, 4])
    });

    let topics = INTERNAL.map(|topic| {
        let partitions = 0..cluster.partitions(topic).unwrap().len();
        let moves = partitions.map(|index| json!({"PartitionIndex": index, "Replicas": [1, 2, 3]}));
        json!({"Name": topic, "Partitions": moves.collect::<Vec<_>>()})
    });
    call(
        &mut cluster,
        "AlterPartitionReassignments",
        &json!({"Topics": topics}),
    );
    wait::until(SETTLE_LIMIT, "the drain", || {
        check_replicas(&cluster, &[1, 2, 3])
    });
    cluster.node(4).stop();
    cluster.restart(4);
    cluster.await_whole();
    wait::stays(Duration::from_secs(1), "broker 4 stays empty", || {
        check_replicas(&cluster, &[1, 2, 3])
    });

    cluster.node(4).stop();
    call(&mut cluster, "UnregisterBroker", &json!({"BrokerId": 4}));
    cluster.restart(4);
    wait::until(SETTLE_LIMIT, "a new broker 4 gets replicas", || {
        check_replicas(&cluster, &[1, 2, 3, 4])
    });
    cluster.check_healthy();
}
