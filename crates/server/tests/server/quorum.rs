//! Guards: three nodes that are controllers only elect over their listeners, and the quorum is
//! described as Kafka's tools expect it.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::Client;
use tarn_server::storage::{self, FirstVoters};
use tarn_server::{Config, Server};
use tarn_transport::ReservedPorts;
use tarn_wire::ErrorCode;
use tarn_wire::messages::describe_quorum_request::{PartitionData, TopicData};
use tarn_wire::messages::{
    DescribeClusterRequest, DescribeQuorumRequest, DescribeQuorumResponse, UpdateFeaturesRequest,
};

const CLUSTER: &str = "test-cluster-of-tarn00";
const WAIT_MAX: Duration = Duration::from_secs(20);

fn config(dir: &Path, id: i32, addresses: &[SocketAddr]) -> Config {
    let voters: Vec<String> = (1..)
        .zip(addresses)
        .map(|(id, a)| format!("{id}@{a}"))
        .collect();
    let listeners = format!("CONTROLLER://{}", addresses[id as usize - 1]);
    Config::from_pairs(&[
        ("process.roles", "controller"),
        ("node.id", &id.to_string()),
        ("listeners", &listeners),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", &voters.join(",")),
        ("controller.quorum.election.timeout.ms", "300"),
        ("controller.quorum.fetch.timeout.ms", "800"),
        ("log.dirs", dir.join(id.to_string()).to_str().unwrap()),
    ])
    .unwrap()
}

async fn describe(address: SocketAddr) -> DescribeQuorumResponse {
    let request = DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    Client::connect(address).await.call(2, &request).await
}

/// Waits until one of the nodes says that it leads and has heard all of `voters`; gives its place.
async fn leader(addresses: &[SocketAddr], running: &[usize]) -> usize {
    let since = Instant::now();
    loop {
        for at in running {
            let described = describe(addresses[*at]).await;
            let partition = &described.topics[0].partitions[0];
            let heard = partition
                .current_voters
                .iter()
                .filter(|v| v.log_end_offset > 0);
            if partition.error_code == 0 && heard.count() == running.len() {
                assert_eq!(partition.leader_id, *at as i32 + 1);
                return *at;
            }
        }
        assert!(since.elapsed() < WAIT_MAX, "no leader");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_controllers_elect_are_described_and_survive_the_loss_of_one() {
    let dir = tempfile::tempdir().unwrap();
    let ports = ReservedPorts::new(3).unwrap();
    let addresses = ports.addresses();
    let mut servers = Vec::new();
    for id in 1..=3 {
        let config = config(dir.path(), id, addresses);
        storage::format(&config, CLUSTER, &FirstVoters::Configured, false).unwrap();
        servers.push(Some(Server::start(config).await.unwrap()));
    }
    let first = leader(addresses, &[0, 1, 2]).await;
    let others: Vec<usize> = (0..3).filter(|at| *at != first).collect();

    let described = describe(addresses[first]).await;
    let partition = &described.topics[0].partitions[0];
    assert!(partition.high_watermark > 0);
    assert_eq!(partition.current_voters.len(), 3);
    assert_eq!(described.nodes.len(), 3);
    for node in &described.nodes {
        let listener = &node.listeners[0];
        assert_eq!(listener.name.as_str(), "CONTROLLER");
        assert_eq!(listener.port, addresses[node.node_id as usize - 1].port());
    }
    for other in &others {
        let described = describe(addresses[*other]).await;
        let partition = &described.topics[0].partitions[0];
        assert_eq!(partition.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
        assert_eq!(partition.leader_id, first as i32 + 1);
        let mut client = Client::connect(addresses[*other]).await;
        let cluster = DescribeClusterRequest {
            endpoint_type: 2,
            ..Default::default()
        };
        let cluster = client.call(1, &cluster).await;
        assert_eq!(
            (cluster.controller_id, cluster.brokers.len()),
            (first as i32 + 1, 3)
        );
        let taken = client.call(1, &UpdateFeaturesRequest::default()).await;
        assert_eq!(taken.error_code, ErrorCode::NONE.0, "decided by the leader");
    }

    drop(servers[first].take());
    let second = leader(addresses, &others).await;
    assert_ne!(second, first);
    for server in servers.into_iter().flatten() {
        server.shutdown().await;
    }
}

#[tokio::test]
async fn a_quorum_of_several_formats_nothing_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let ports = ReservedPorts::new(3).unwrap();
    let config = config(dir.path(), 1, ports.addresses());
    let error = Server::start(config).await.unwrap_err().to_string();
    assert!(
        error.contains("tarn storage format --cluster-id"),
        "{error}"
    );
}
