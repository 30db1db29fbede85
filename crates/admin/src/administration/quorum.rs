//! Describes the metadata quorum, and adds and removes its voters.

use serde::Serialize;
use tarn_client::{Handle, HostPort};
use tarn_types::topics::CLUSTER_METADATA;
use tarn_wire::messages::add_raft_voter_request::Listener;
use tarn_wire::messages::describe_quorum_request::{PartitionData, TopicData};
use tarn_wire::messages::describe_quorum_response::ReplicaState;
use tarn_wire::{ErrorCode, Str, Uuid, messages as m};

use super::connection::{ClusterAdmin, check};
use crate::brokers::Result;
use crate::error::AdminError;
use crate::format::{as_text, known};

/// How long the leader waits for a new voter to catch up, before the request is sent again.
const CATCH_UP_MS: i32 = 5000;

/// A replica of the metadata log.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs)]
pub struct QuorumReplica {
    pub node: i32,
    #[serde(serialize_with = "as_text")]
    pub directory: Uuid,
    /// In offsets behind the high watermark.
    pub lag: Option<i64>,
    pub last_fetch_ms: Option<i64>,
}

/// The metadata quorum as its leader sees it.
#[derive(Debug, Serialize)]
#[expect(missing_docs)]
pub struct Quorum {
    pub leader: i32,
    pub voters: Vec<QuorumReplica>,
    pub observers: Vec<QuorumReplica>,
}

impl Quorum {
    /// The voter with this node ID.
    pub fn voter(&self, id: i32) -> Option<&QuorumReplica> {
        self.voters.iter().find(|voter| voter.node == id)
    }

    /// The directory of a node that has fetched last. One whose disk was replaced has two.
    fn newest(&self, id: i32) -> Option<&QuorumReplica> {
        let replicas = self.voters.iter().chain(&self.observers);
        let own = replicas.filter(|it| it.node == id);
        own.max_by_key(|it| it.last_fetch_ms)
    }
}

pub(super) async fn quorum_at(broker: &Handle) -> Result<Quorum> {
    let request = m::DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: CLUSTER_METADATA.into(),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = broker.call(&request).await?;
    let what = "describe the quorum";
    check(response.error_code, &response.error_message, what)?;
    let log = response.topics.iter().flat_map(|it| &it.partitions).next();
    let log = log.ok_or_else(|| AdminError::failed("The cluster described no quorum"))?;
    check(log.error_code, &log.error_message, what)?;
    let replica = |it: &ReplicaState| QuorumReplica {
        node: it.replica_id,
        directory: it.replica_directory_id,
        lag: known(it.log_end_offset).map(|end| (log.high_watermark - end).max(0)),
        last_fetch_ms: known(it.last_fetch_timestamp),
    };
    Ok(Quorum {
        leader: log.leader_id,
        voters: log.current_voters.iter().map(replica).collect(),
        observers: log.observers.iter().map(replica).collect(),
    })
}

impl ClusterAdmin {
    /// The voters and observers.
    pub async fn quorum(&self) -> Result<Quorum> {
        self.retry(async || self.read_quorum().await).await
    }

    async fn read_quorum(&self) -> Result<Quorum> {
        quorum_at(&self.broker().await?).await
    }

    /// Waits until a node fetches the metadata log, and returns the ID of its directory.
    pub async fn running_directory(&self, id: i32) -> Result<Uuid> {
        let first = self.quorum().await?;
        let before = first.newest(id).and_then(|it| it.last_fetch_ms);
        let find = async || {
            let quorum = self.read_quorum().await?;
            let is_running = |it: &&QuorumReplica| quorum.leader == id || it.last_fetch_ms > before;
            let running = quorum.newest(id).filter(is_running);
            running.map(|it| it.directory).ok_or_else(|| {
                AdminError::Retriable(format!("Node {id} does not fetch metadata. Start it first"))
            })
        };
        self.retry(find).await
    }

    /// Makes a node a voter with this `directory`, in place of its entry with another one.
    /// `listeners` are the names and addresses of its controller listeners.
    pub async fn add_controller(
        &self,
        id: i32,
        directory: Uuid,
        listeners: &[(String, HostPort)],
    ) -> Result<()> {
        let listeners = listeners.iter().map(|(name, address)| Listener {
            name: name.into(),
            host: address.host.clone(),
            port: address.port,
            ..Default::default()
        });
        let request = m::AddRaftVoterRequest {
            cluster_id: self.brokers.cluster.view().cluster_id,
            timeout_ms: CATCH_UP_MS,
            voter_id: id,
            voter_directory_id: directory,
            listeners: listeners.collect(),
            ..Default::default()
        };
        let step = async || {
            match self.read_quorum().await?.voter(id) {
                Some(voter) if voter.directory == directory => return Ok(()),
                Some(voter) => self.remove_voter(voter).await?,
                None => {}
            }
            let response = self.call(&request).await?;
            self.check_voter_change(response.error_code, &response.error_message)
        };
        self.retry(step).await
    }

    /// Removes a node from the voters, if it is one.
    pub async fn remove_controller(&self, id: i32) -> Result<()> {
        let step = async || match self.read_quorum().await?.voter(id) {
            Some(voter) => self.remove_voter(voter).await,
            None => Ok(()),
        };
        self.retry(step).await
    }

    async fn remove_voter(&self, voter: &QuorumReplica) -> Result<()> {
        if voter.directory.is_zero() {
            let message =
                "The voters of a static quorum cannot change. Convert it to a dynamic one";
            return Err(AdminError::Precondition(message.into()));
        }
        let request = m::RemoveRaftVoterRequest {
            cluster_id: self.brokers.cluster.view().cluster_id,
            voter_id: voter.node,
            voter_directory_id: voter.directory,
            ..Default::default()
        };
        let response = self.call(&request).await?;
        self.check_voter_change(response.error_code, &response.error_message)
    }

    fn check_voter_change(&self, code: i16, text: &Option<Str>) -> Result<()> {
        let checked = check(code, text, "change the voters");
        match ErrorCode(code) {
            // The node has joined on its own, or an earlier attempt has succeeded.
            ErrorCode::DUPLICATE_VOTER | ErrorCode::VOTER_NOT_FOUND => {
                checked.map_err(AdminError::into_retriable)
            }
            _ => checked,
        }
    }
}
