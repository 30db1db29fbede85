//! Requests to the node that leads the metadata quorum, each on a connection of its own: those that
//! another node was asked, and what a voter tells of itself.

use std::time::Duration;

use tarn_client::{ClientError, Connection, ConnectionOptions, HostPort, Peer};
use tarn_raft::{DirectoryId, Endpoint, Voter, VoterChange};
use tarn_types::{NodeId, topics};
use tarn_wire::messages::describe_quorum_request::{PartitionData, TopicData};
use tarn_wire::messages::describe_quorum_response::{self, ReplicaState};
use tarn_wire::messages::{
    AddRaftVoterRequest, ApiVersionsRequest, DescribeQuorumRequest, RemoveRaftVoterRequest,
    UpdateRaftVoterRequest, add_raft_voter_request as add, update_raft_voter_request as updated,
};
use tarn_wire::{ErrorCode, Request, Str, Uuid};

use crate::Settings;

/// Longest wait for a connection.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the answer: a change of the voter set waits for its commit.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(25);
/// Largest answer.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The feature by which a node says whether it can be a voter of a set that the log names.
pub const KRAFT_VERSION_FEATURE: &str = "kraft.version";

pub(crate) async fn connect(
    settings: &Settings,
    node: NodeId,
    address: HostPort,
) -> Result<Connection, ClientError> {
    let options = ConnectionOptions {
        client_id: Str::from(format!("controller-{}", settings.node_id)),
        security: settings.security.clone(),
        connect_timeout: CONNECT_MAX,
        request_timeout: ANSWER_MAX,
        response_bytes_max: RESPONSE_BYTES_MAX,
        ..ConnectionOptions::default()
    };
    let node = node.known();
    Connection::open(Peer { address, node }, options).await
}

/// Asks one node.
pub(crate) async fn ask<R: Request>(
    settings: &Settings,
    node: NodeId,
    address: HostPort,
    request: &R,
) -> Result<R::Response, ClientError> {
    connect(settings, node, address).await?.call(request).await
}

/// Lowest and highest level of a feature at a node. One that does not name them has only 0.
pub(crate) async fn supported_levels(
    settings: &Settings,
    node: NodeId,
    address: HostPort,
    name: &str,
) -> Result<(i16, i16), ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: Str::from_static("tarn"),
        client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
        ..ApiVersionsRequest::default()
    };
    let response = ask(settings, node, address, &request).await?;
    let mut features = response.supported_features.iter();
    let found = features.find(|feature| feature.name == name);
    Ok(found.map_or((0, 0), |found| (found.min_version, found.max_version)))
}

/// Has the leader change this node's entry in the voter set; says what was done, or why not.
pub(crate) async fn tell(
    settings: &Settings,
    leader: NodeId,
    address: HostPort,
    epoch: i32,
    change: VoterChange,
) -> Result<&'static str, String> {
    let cluster_id = Some(settings.cluster_id.clone());
    let timeout_ms = i32::try_from(ANSWER_MAX.as_millis()).unwrap_or(i32::MAX);
    let refused = |error: ClientError| error.to_string();
    let (code, text, done) = match change {
        VoterChange::Add(id, voter) => {
            let request = AddRaftVoterRequest {
                cluster_id,
                timeout_ms,
                voter_id: id.0,
                voter_directory_id: Uuid(voter.directory.0),
                listeners: listeners(&voter, |name, host, port| add::Listener {
                    name,
                    host,
                    port,
                    ..Default::default()
                }),
                ..Default::default()
            };
            let response = ask(settings, leader, address, &request).await;
            let response = response.map_err(refused)?;
            let done = "this node is now a voter of the metadata quorum";
            (response.error_code, response.error_message, done)
        }
        VoterChange::Remove(id, directory) => {
            check_gone(settings, leader, &address, (id, directory)).await?;
            let request = RemoveRaftVoterRequest {
                cluster_id,
                voter_id: id.0,
                voter_directory_id: Uuid(directory.0),
                ..Default::default()
            };
            let response = ask(settings, leader, address, &request).await;
            let response = response.map_err(refused)?;
            let done = "removed the voter with this node's id and its previous directory id";
            (response.error_code, response.error_message, done)
        }
        VoterChange::Update(id, voter) => {
            let request = update(cluster_id, epoch, id, &voter);
            let response = ask(settings, leader, address, &request).await;
            let done = "updated this node's address in the voter set";
            (response.map_err(refused)?.error_code, None, done)
        }
        VoterChange::Name(_) => {
            return Err("only the leader can write the initial voter set".to_owned());
        }
    };
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(done),
        code => Err(text.map_or_else(|| code.message().to_owned(), |text| text.to_string())),
    }
}

/// Refuses when the voter with this node's id and another disk has fetched a moment ago: then two
/// nodes have one id, and they would remove each other for ever.
async fn check_gone(
    settings: &Settings,
    leader: NodeId,
    address: &HostPort,
    voter: (NodeId, DirectoryId),
) -> Result<(), String> {
    const UNKNOWN: &str = "the leader did not report which voters are alive";
    const ALIVE: &str = "a voter with this node's id and a different directory id was recently \
        active; if it is still running, give each node a unique node.id";
    let silence = Duration::from_millis(u64::try_from(settings.fetch_timeout_ms).unwrap_or(0));
    let metadata = TopicData {
        topic_name: Str::from_static(topics::CLUSTER_METADATA),
        partitions: vec![PartitionData::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest {
        topics: vec![metadata],
        ..Default::default()
    };
    // A new leader has not heard of anybody yet: it is asked again when a live voter has fetched.
    for pause in [Duration::ZERO, silence] {
        tokio::time::sleep(pause).await;
        let response = ask(settings, leader, address.clone(), &request).await;
        let response = response.map_err(|error| error.to_string())?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let described = partitions.next().ok_or(UNKNOWN)?;
        let mut voters = described.current_voters.iter();
        let leader_entry = voters.find(|voter| voter.replica_id == leader.0);
        let now_ms = leader_entry.ok_or(UNKNOWN)?.last_fetch_timestamp;
        match last_fetch_ms(described, voter) {
            Some(at) if now_ms - at <= settings.fetch_timeout_ms => return Err(ALIVE.to_owned()),
            Some(_) => return Ok(()),
            None => {}
        }
    }
    Ok(())
}

/// When this voter fetched last, by the leader's clock; `None`: never since the leader was elected.
fn last_fetch_ms(
    quorum: &describe_quorum_response::PartitionData,
    (id, directory): (NodeId, DirectoryId),
) -> Option<i64> {
    let mut voters = quorum.current_voters.iter();
    let is_it = |voter: &&ReplicaState| {
        voter.replica_id == id.0 && voter.replica_directory_id == Uuid(directory.0)
    };
    let fetched = voters.find(is_it).map(|voter| voter.last_fetch_timestamp);
    fetched.filter(|at| *at >= 0)
}

fn update(
    cluster_id: Option<Str>,
    epoch: i32,
    id: NodeId,
    voter: &Voter,
) -> UpdateRaftVoterRequest {
    let (min_supported_version, max_supported_version) = voter.kraft_versions;
    UpdateRaftVoterRequest {
        cluster_id,
        current_leader_epoch: epoch,
        voter_id: id.0,
        voter_directory_id: Uuid(voter.directory.0),
        listeners: listeners(voter, |name, host, port| updated::Listener {
            name,
            host,
            port,
            ..Default::default()
        }),
        k_raft_version_feature: updated::KRaftVersionFeature {
            min_supported_version,
            max_supported_version,
            ..Default::default()
        },
        ..Default::default()
    }
}

fn listeners<T>(voter: &Voter, form: impl Fn(Str, Str, u16) -> T) -> Vec<T> {
    let listener = |endpoint: &Endpoint| {
        let name = Str::from(endpoint.listener.as_str());
        form(name, Str::from(endpoint.host.as_str()), endpoint.port)
    };
    voter.endpoints.iter().map(listener).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fetches_of_the_same_disk_show_that_a_voter_runs() {
        let entry = |id: i32, dir: u8, at: i64| ReplicaState {
            replica_id: id,
            replica_directory_id: Uuid([dir; 16]),
            last_fetch_timestamp: at,
            ..Default::default()
        };
        let quorum = describe_quorum_response::PartitionData {
            current_voters: vec![entry(1, 1, 10_000), entry(2, 2, 9_700), entry(3, 3, -1)],
            ..Default::default()
        };
        let fetched = |id, dir| last_fetch_ms(&quorum, (NodeId(id), DirectoryId([dir; 16])));
        assert_eq!(fetched(2, 2), Some(9_700));
        assert_eq!(fetched(2, 9), None, "another disk");
        assert_eq!(fetched(3, 3), None);
    }
}
