//! Guards: who votes is what the directory, the log and the configuration say together, and
//! requests about voters change nothing that they should not.

use std::fs;
use std::path::Path;

use crate::support::{CLUSTER, create_one, settings};
use tarn_client::HostPort;
use tarn_controller::{Controller, Endpoint, InitialVoter, Settings, write_initial_voters};
use tarn_types::NodeId;
use tarn_wire::messages::{
    BeginQuorumEpochRequest, UpdateFeaturesRequest, UpdateRaftVoterRequest, VoteRequest,
    begin_quorum_epoch_request as begin, update_features_request::FeatureUpdateKey,
    update_raft_voter_request::Listener, vote_request as vote,
};
use tarn_wire::{ErrorCode, Str, Uuid};

const CONTROLLER: &str = "CONTROLLER";

fn endpoint(port: u16) -> Endpoint {
    Endpoint {
        name: CONTROLLER.into(),
        host: "127.0.0.1".into(),
        port,
    }
}

/// Node 1 with a configuration that names no voters, as Kafka's own file for one node.
fn without_voters(dir: &Path) -> Settings {
    let mut settings = settings(dir);
    settings.voters.clear();
    settings.directory_id = disk(1);
    settings.endpoints = vec![endpoint(9093)];
    settings.bootstrap = vec![HostPort {
        host: "127.0.0.1".into(),
        port: 9093,
    }];
    settings
}

fn disk(id: i32) -> Uuid {
    Uuid::from_halves(7, id as u64)
}

/// Lets the log in a new directory begin with these voters.
fn format(dir: &Path, ids: &[i32]) {
    let voter = |id: &i32| InitialVoter {
        id: NodeId(*id),
        directory_id: disk(*id),
        endpoint: endpoint(9092 + *id as u16),
    };
    let voters: Vec<InitialVoter> = ids.iter().map(voter).collect();
    write_initial_voters(dir, &voters).unwrap();
}

#[tokio::test]
async fn a_lone_node_goes_on_when_its_file_names_bootstrap_servers_instead_of_voters() {
    let dir = tempfile::tempdir().unwrap();
    let controller = crate::support::started(dir.path()).await;
    create_one(&controller, "t", 1).await;
    controller.shutdown().await.unwrap();
    drop(controller);
    let controller = Controller::start(without_voters(dir.path())).await.unwrap();
    assert!(controller.image().topic("t").is_some());
    assert!(controller.is_only_voter());
    assert_eq!(controller.kraft_version(), 0);
    create_one(&controller, "u", 1).await;
}

#[tokio::test]
async fn one_of_three_does_not_start_without_the_voters_that_only_its_file_named() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("__cluster_metadata-0");
    fs::create_dir_all(&log).unwrap();
    let state = r#"{"leaderId":-1,"leaderEpoch":3,"votedId":1,"data_version":0,
        "currentVoters":[{"voterId":1},{"voterId":2},{"voterId":3}]}"#;
    fs::write(log.join("quorum-state"), state).unwrap();
    let refused = Controller::start(without_voters(dir.path())).await;
    let refused = refused.expect_err("refused").to_string();
    assert!(refused.contains("kraft.version=1"), "{refused}");
}

#[test]
fn first_voters_of_an_interrupted_format_are_taken_back_by_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("__cluster_metadata-0");
    format(dir.path(), &[1]);
    assert_eq!(fs::read_dir(&log).unwrap().count(), 1);
    format(dir.path(), &[]);
    assert_eq!(fs::read_dir(&log).unwrap().count(), 0);
}

/// The log and every snapshot would keep them, and peers read answers of a limited size only.
#[tokio::test]
async fn a_voter_with_more_or_longer_listeners_than_the_log_should_keep_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    format(dir.path(), &[1]);
    let controller = Controller::start(without_voters(dir.path())).await.unwrap();
    let epoch = controller.quorum_status().await.unwrap().epoch;
    let update = async |hosts: Vec<String>| {
        let listener = |host: &String| Listener {
            name: CONTROLLER.into(),
            host: Str::from(host.as_str()),
            port: 9093,
            ..Default::default()
        };
        let mut request = UpdateRaftVoterRequest {
            cluster_id: Some(CLUSTER.into()),
            current_leader_epoch: epoch,
            voter_id: 1,
            voter_directory_id: disk(1),
            listeners: hosts.iter().map(listener).collect(),
            ..Default::default()
        };
        request.k_raft_version_feature.max_supported_version = 1;
        ErrorCode(controller.update_raft_voter(request).await.error_code)
    };
    let host = || "node-1".to_owned();
    assert_eq!(update(vec![host()]).await, ErrorCode::NONE);
    for hosts in [
        vec![host(); 17],
        vec!["h".repeat(256)],
        vec![host(), String::new()],
    ] {
        assert_eq!(update(hosts).await, ErrorCode::INVALID_REQUEST);
    }
}

/// kraft.version cannot be taken back.
#[tokio::test]
async fn kraft_version_stays_where_another_feature_of_the_request_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut settings = settings(dir.path());
    settings.directory_id = disk(1);
    let controller = Controller::start(settings).await.unwrap();
    let update = |feature: &str, max_version_level| FeatureUpdateKey {
        feature: feature.into(),
        max_version_level,
        upgrade_type: 1,
        ..Default::default()
    };
    let kraft = update("kraft.version", 1);
    let ask = async |feature_updates| {
        let request = UpdateFeaturesRequest {
            feature_updates,
            ..Default::default()
        };
        controller.update_features(request).await.error_code
    };
    let refused = ask(vec![kraft.clone(), update("metadata.version", 9_999)]).await;
    assert_ne!(refused, ErrorCode::NONE.0);
    assert_eq!(controller.kraft_version(), 0);
    assert_eq!(ask(vec![kraft]).await, ErrorCode::NONE.0);
    assert_eq!(controller.kraft_version(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_a_leader_is_that_of_the_listener_in_use_and_of_the_newest_epoch() {
    let dir = tempfile::tempdir().unwrap();
    format(dir.path(), &[1, 2]);
    let mut settings = without_voters(dir.path());
    // Nothing but what is said here may move the node.
    settings.election_timeout_ms = 600_000;
    settings.fetch_timeout_ms = 600_000;
    let controller = Controller::start(settings).await.unwrap();
    // It takes connections and says nothing.
    let leader = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = leader.local_addr().unwrap().port();
    let told = async |epoch, listeners: &[(&str, u16)]| {
        let endpoint = |(name, port): &(&str, u16)| begin::LeaderEndpoint {
            name: Str::from(*name),
            host: "127.0.0.1".into(),
            port: *port,
            ..Default::default()
        };
        let partition = begin::PartitionData {
            leader_id: 2,
            leader_epoch: epoch,
            ..Default::default()
        };
        let request = BeginQuorumEpochRequest {
            cluster_id: Some(CLUSTER.into()),
            voter_id: 1,
            topics: vec![begin::TopicData {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            leader_endpoints: listeners.iter().map(endpoint).collect(),
            ..Default::default()
        };
        controller.begin_quorum_epoch(request).await;
        let partition = vote::PartitionData {
            replica_id: 3,
            ..Default::default()
        };
        let request = VoteRequest {
            cluster_id: Some(CLUSTER.into()),
            voter_id: 1,
            topics: vec![vote::TopicData {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let known = controller.vote(request).await.node_endpoints;
        known.iter().map(|node| node.port).collect::<Vec<u16>>()
    };
    assert_eq!(told(5, &[("OTHER", 1), (CONTROLLER, port)]).await, [port]);
    assert_eq!(told(0, &[(CONTROLLER, 1)]).await, [port]);
}
