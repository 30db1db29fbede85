//! Who votes in the metadata quorum: DescribeQuorum, AddRaftVoter, RemoveRaftVoter,
//! UpdateRaftVoter, and the step from a static voter set to one in the log (kraft.version 1).
//!
//! Which change is allowed is decided by the core (`tarn_raft`), where it is written by the event
//! loop (`event_loop/membership.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_client::HostPort;
use tarn_raft::{
    DirectoryId, Endpoint, Status, Voter, VoterChange, VoterChangeError, VoterProgress,
};
use tarn_types::{NodeId, topics};
use tarn_wire::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use tarn_wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse, UpdateRaftVoterRequest,
    UpdateRaftVoterResponse, update_raft_voter_response::CurrentLeader,
};
use tarn_wire::{ErrorCode, Request, Str, Uuid};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::event_loop::{Command, Step, Unchanged, VoterRequest};
use crate::quorum::active;
use crate::quorum::voter_records::{self, KRAFT_VERSION, this_voter};
use crate::settings::Voter as ConfiguredVoter;
use crate::{ApiError, Controller, ControllerError};

/// Longest wait until a change may be made (the one before is committed, the new voter has caught
/// up) and is committed itself. Clients wait 30 s for an answer.
const CHANGE_WAIT_MAX: Duration = Duration::from_secs(20);
/// Listeners that one voter may name, and bytes that the name and the host of each may have: the
/// log and every snapshot keep them.
const LISTENERS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 255;
/// Pause before it is tried again.
const RETRY_EVERY: Duration = Duration::from_millis(100);

impl From<VoterChangeError> for ApiError {
    fn from(error: VoterChangeError) -> Self {
        let code = match error {
            VoterChangeError::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            VoterChangeError::Pending | VoterChangeError::Lagging(_) => {
                ErrorCode::REQUEST_TIMED_OUT
            }
            VoterChangeError::Static => ErrorCode::UNSUPPORTED_VERSION,
            VoterChangeError::OtherVoters => ErrorCode::INVALID_UPDATE_VERSION,
            VoterChangeError::Duplicate(_) => ErrorCode::DUPLICATE_VOTER,
            VoterChangeError::NotFound(_) => ErrorCode::VOTER_NOT_FOUND,
            VoterChangeError::Last(_)
            | VoterChangeError::NoMajority(_)
            | VoterChangeError::TooMany => ErrorCode::INVALID_REQUEST,
        };
        ApiError::new(code, error.to_string())
    }
}

impl Controller {
    /// The leader's answer to a request that only the leader can answer. `None`: this node leads,
    /// or the leader cannot be reached, and this node has to answer itself.
    pub async fn ask_leader<R: Request>(&self, request: &R) -> Option<R::Response> {
        let (reply, answer) = oneshot::channel();
        self.send(Command::Leader(reply)).ok()?;
        let (leader, address) = answer.await.ok()??;
        match active::ask(&self.settings, leader, address, request).await {
            Ok(response) => Some(response),
            Err(error) => {
                tracing::warn!(%leader, %error, "the active controller is not responding");
                None
            }
        }
    }

    /// AddRaftVoter (80), for this node as the leader.
    pub async fn add_raft_voter(&self, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
        let (error_code, error_message) = outcome(self.add_voter(request).await);
        AddRaftVoterResponse {
            error_code,
            error_message,
            ..AddRaftVoterResponse::default()
        }
    }

    async fn add_voter(&self, request: AddRaftVoterRequest) -> Result<(), ApiError> {
        self.check_cluster(&request.cluster_id)?;
        let id = NodeId(request.voter_id);
        let endpoints = request.listeners.iter();
        let mut voter = Voter {
            directory: named_directory(id, request.voter_directory_id)?,
            endpoints: endpoints
                .map(|l| endpoint(&l.name, &l.host, l.port))
                .collect(),
            kraft_versions: voter_records::KRAFT_VERSIONS,
        };
        let address = self.check_endpoints(id, &voter)?;
        let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let until = Instant::now() + timeout.min(CHANGE_WAIT_MAX);
        let change = VoterChange::Add(id, voter.clone());
        self.change_voters(change, Step::Ask, until).await?;
        voter.kraft_versions = self.kraft_versions(id, address, until).await?;
        let step = match request.ack_when_committed {
            true => Step::Commit,
            false => Step::Write,
        };
        let change = VoterChange::Add(id, voter);
        self.change_voters(change, step, until).await
    }

    /// RemoveRaftVoter (81), for this node as the leader.
    pub async fn remove_raft_voter(
        &self,
        request: RemoveRaftVoterRequest,
    ) -> RemoveRaftVoterResponse {
        let removed = async {
            self.check_cluster(&request.cluster_id)?;
            let id = NodeId(request.voter_id);
            let directory = named_directory(id, request.voter_directory_id)?;
            let change = VoterChange::Remove(id, directory);
            let until = Instant::now() + CHANGE_WAIT_MAX;
            self.change_voters(change, Step::Commit, until).await
        };
        let (error_code, error_message) = outcome(removed.await);
        RemoveRaftVoterResponse {
            error_code,
            error_message,
            ..RemoveRaftVoterResponse::default()
        }
    }

    /// UpdateRaftVoter (82), for this node as the leader: a voter tells where it listens now. It is
    /// answered when that is written.
    pub async fn update_raft_voter(
        &self,
        request: UpdateRaftVoterRequest,
    ) -> UpdateRaftVoterResponse {
        let status = self.quorum_status().await;
        let updated = async {
            self.check_cluster(&request.cluster_id)?;
            let epoch = status.as_ref().map_or(-1, |status| status.epoch);
            if request.current_leader_epoch != epoch {
                let code = match request.current_leader_epoch < epoch {
                    true => ErrorCode::FENCED_LEADER_EPOCH,
                    false => ErrorCode::UNKNOWN_LEADER_EPOCH,
                };
                return Err(ApiError::new(code, code.message()));
            }
            let id = NodeId(request.voter_id);
            let versions = &request.k_raft_version_feature;
            let endpoints = request.listeners.iter();
            let voter = Voter {
                directory: named_directory(id, request.voter_directory_id)?,
                endpoints: endpoints
                    .map(|l| endpoint(&l.name, &l.host, l.port))
                    .collect(),
                kraft_versions: (
                    versions.min_supported_version,
                    versions.max_supported_version,
                ),
            };
            self.check_endpoints(id, &voter)?;
            check_versions(id, voter.kraft_versions)?;
            let change = VoterChange::Update(id, voter);
            self.change_voters(change, Step::Write, Instant::now())
                .await
        };
        let (error_code, _) = outcome(updated.await);
        let mut current_leader = CurrentLeader::default();
        if let Ok(status) = &status {
            current_leader.leader_id = status.leader.unwrap_or(NodeId::NONE).0;
            current_leader.leader_epoch = status.epoch;
            let own = self.settings.own_address(&self.voters());
            if let Some(own) = own.filter(|_| status.leader == Some(self.settings.me())) {
                current_leader.host = own.host;
                current_leader.port = i32::from(own.port);
            }
        }
        UpdateRaftVoterResponse {
            error_code,
            current_leader,
            ..UpdateRaftVoterResponse::default()
        }
    }

    /// Sets kraft.version, for this node as the leader. 1: the metadata log names the voters from
    /// now on, those that `controller.quorum.voters` named before.
    pub(crate) async fn set_kraft_version(
        &self,
        level: i16,
        validate_only: bool,
    ) -> Result<(), ApiError> {
        let status = self.quorum_status().await?;
        if status.leader != Some(self.settings.me()) {
            let (epoch, leader) = (status.epoch, status.leader.unwrap_or(NodeId::NONE));
            return Err(ControllerError::NotLeader { epoch, leader }.into());
        }
        let until = Instant::now() + CHANGE_WAIT_MAX;
        let refuse = |text: &str| Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, text));
        match (level, self.kraft_version()) {
            (0, 0) => return Ok(()),
            (KRAFT_VERSION, KRAFT_VERSION) => return self.await_committed_voters(until).await,
            (KRAFT_VERSION, _) => {}
            (0, _) => {
                return refuse(
                    "kraft.version cannot be downgraded: the voter set is already stored in the \
                     metadata log",
                );
            }
            _ => return refuse("kraft.version must be 0 or 1"),
        }
        let change = VoterChange::Name(self.named_voters(&status, until).await?);
        let step = match validate_only {
            true => Step::Ask,
            false => Step::Commit,
        };
        self.change_voters(change, step, until).await
    }

    /// An earlier request may have written the set in force, and not have heard of its commit.
    async fn await_committed_voters(&self, until: Instant) -> Result<(), ApiError> {
        // Refused as pending until the set is committed, and then because it has names.
        let named_again = VoterChange::Name(BTreeMap::new());
        match self.change_voters(named_again, Step::Ask, until).await {
            Err(error) if error.code == ErrorCode::INVALID_UPDATE_VERSION => Ok(()),
            other => other,
        }
    }

    /// The static voters with what they say of themselves.
    async fn named_voters(
        &self,
        status: &Status,
        until: Instant,
    ) -> Result<BTreeMap<NodeId, Voter>, ApiError> {
        let mut named = BTreeMap::from([(self.settings.me(), this_voter(&self.settings))]);
        let listener = self.settings.endpoints.first();
        let listener = listener.map_or_else(String::new, |own| own.name.to_string());
        for progress in status.voters.iter().filter(|p| p.id != self.settings.me()) {
            let mut configured = self.settings.voters.iter();
            let known = configured.find(|voter| voter.id == progress.id);
            let Some((known, directory)) = known.zip(progress.directory) else {
                return Err(VoterChangeError::Lagging(progress.id).into());
            };
            let voter = Voter {
                directory,
                endpoints: vec![endpoint(&listener, &known.host, known.port)],
                kraft_versions: self
                    .kraft_versions(progress.id, known.address(), until)
                    .await?,
            };
            named.insert(progress.id, voter);
        }
        Ok(named)
    }

    async fn kraft_versions(
        &self,
        id: NodeId,
        address: HostPort,
        until: Instant,
    ) -> Result<(i16, i16), ApiError> {
        let asked =
            active::supported_levels(&self.settings, id, address, active::KRAFT_VERSION_FEATURE);
        let answered = tokio::time::timeout_at(until, asked).await;
        let answered = answered.map_err(|_| "the request timed out".to_owned());
        let answered = answered.and_then(|answer| answer.map_err(|error| error.to_string()));
        let versions = answered.map_err(|why| {
            let message = format!("cannot reach node {id} at the given listeners: {why}");
            ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message)
        })?;
        check_versions(id, versions)?;
        Ok(versions)
    }

    fn check_cluster(&self, cluster_id: &Option<Str>) -> Result<(), ApiError> {
        match cluster_id {
            Some(id) if *id != self.settings.cluster_id => Err(ApiError::new(
                ErrorCode::INCONSISTENT_CLUSTER_ID,
                format!(
                    "the cluster id is {}, but the request is for cluster {id}",
                    self.settings.cluster_id
                ),
            )),
            _ => Ok(()),
        }
    }

    /// A voter needs the listener that the controllers use for each other; gives its address.
    fn check_endpoints(&self, id: NodeId, voter: &Voter) -> Result<HostPort, ApiError> {
        let is_sound = |endpoint: &Endpoint| {
            let host = &endpoint.host;
            endpoint.listener.len().max(host.len()) <= NAME_BYTES_MAX && !host.is_empty()
        };
        if voter.endpoints.len() > LISTENERS_MAX || !voter.endpoints.iter().all(is_sound) {
            let message = format!(
                "a voter can have at most {LISTENERS_MAX} listeners; each needs a host, and names \
                 are limited to {NAME_BYTES_MAX} bytes"
            );
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        let own = self.settings.endpoints.first().map(|own| own.name.as_str());
        let mut endpoints = voter.endpoints.iter();
        let has_it = endpoints.any(|endpoint| Some(endpoint.listener.as_str()) == own);
        let address = voter_records::address(&self.settings, voter);
        address
            .filter(|address| has_it && address.port > 0)
            .ok_or_else(|| {
                let own = own.unwrap_or_default();
                let message = format!(
                    "the listeners of node {id} do not include the controller listener {own}"
                );
                ApiError::new(ErrorCode::INVALID_REQUEST, message)
            })
    }

    /// Has the event loop make a change, and waits while it may not be made yet.
    async fn change_voters(
        &self,
        change: VoterChange,
        step: Step,
        until: Instant,
    ) -> Result<(), ApiError> {
        loop {
            let (reply, answer) = oneshot::channel();
            let asked = VoterRequest {
                change: change.clone(),
                step,
                reply,
            };
            self.send(Command::Voters(asked))?;
            // A set that is written needs its time to be committed, however little was left; but a
            // broker that passed the request on has to hear of it (`active::ANSWER_MAX`).
            let answered = tokio::time::timeout_at(until + CHANGE_WAIT_MAX / 10, answer).await;
            let Ok(answered) = answered else {
                return Err(ApiError::new(
                    ErrorCode::REQUEST_TIMED_OUT,
                    "the voter change may not have been committed; check that a majority of the \
                     voters is running",
                ));
            };
            let lost = Unchanged::Refused(VoterChangeError::NotLeader);
            match answered.unwrap_or(Err(lost)) {
                Ok(()) => return Ok(()),
                Err(Unchanged::Refused(
                    VoterChangeError::Pending | VoterChangeError::Lagging(_),
                )) if Instant::now() + RETRY_EVERY < until => {
                    tokio::time::sleep(RETRY_EVERY).await;
                }
                Err(Unchanged::Refused(error)) => return Err(error.into()),
                Err(Unchanged::Failed(error)) => return Err(error.into()),
            }
        }
    }
}

impl Controller {
    /// DescribeQuorum of the metadata partition.
    pub async fn describe_quorum(&self, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
        let mut response = DescribeQuorumResponse {
            error_message: None,
            ..DescribeQuorumResponse::default()
        };
        let status = match self.quorum_status().await {
            Ok(status) => status,
            Err(error) => {
                let error = ApiError::from(error);
                response.error_code = error.code.0;
                response.error_message = error.text();
                return response;
            }
        };
        let replica = |progress: &VoterProgress| ReplicaState {
            replica_id: progress.id.0,
            replica_directory_id: progress.directory.map_or(Uuid::ZERO, |id| Uuid(id.0)),
            log_end_offset: progress.end_offset,
            last_fetch_timestamp: progress.last_fetch_ms,
            last_caught_up_timestamp: progress.last_caught_up_ms,
            ..ReplicaState::default()
        };
        let describe = |topic: &str, partition_index: i32| match topic == topics::CLUSTER_METADATA
            && partition_index == 0
        {
            false => PartitionData {
                partition_index,
                error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
                error_message: None,
                ..PartitionData::default()
            },
            true if status.leader != Some(self.settings.me()) => PartitionData {
                partition_index,
                error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER.0,
                error_message: None,
                leader_id: status.leader.unwrap_or(NodeId::NONE).0,
                leader_epoch: status.epoch,
                ..PartitionData::default()
            },
            true => PartitionData {
                partition_index,
                error_message: None,
                leader_id: status.leader.unwrap_or(NodeId::NONE).0,
                leader_epoch: status.epoch,
                high_watermark: status.high_watermark.unwrap_or(-1),
                current_voters: status.voters.iter().map(replica).collect(),
                observers: status.observers.iter().map(replica).collect(),
                ..PartitionData::default()
            },
        };
        response.topics = request
            .topics
            .iter()
            .map(|topic| TopicData {
                topic_name: topic.topic_name.clone(),
                partitions: topic
                    .partitions
                    .iter()
                    .map(|p| describe(&topic.topic_name, p.partition_index))
                    .collect(),
                ..TopicData::default()
            })
            .collect();
        response.nodes = self.quorum_nodes(&status);
        response
    }

    /// The voters with their listeners, and this node.
    fn quorum_nodes(&self, status: &Status) -> Vec<Node> {
        let node = |id: NodeId, endpoints: &[Endpoint]| Node {
            node_id: id.0,
            listeners: endpoints.iter().map(listener).collect(),
            ..Node::default()
        };
        let me = self.settings.me();
        let own = this_voter(&self.settings).endpoints;
        let others = status.voter_set.ids().into_iter().filter(|id| *id != me);
        let other = others.map(|id| match status.voter_set.voter(id) {
            Some(voter) => node(id, &voter.endpoints),
            None => node(id, &self.configured_endpoints(id)),
        });
        std::iter::once(node(me, &own)).chain(other).collect()
    }

    /// Where `controller.quorum.voters` has a voter.
    fn configured_endpoints(&self, id: NodeId) -> Vec<Endpoint> {
        let name = self.settings.endpoints.first().map(|own| own.name.as_str());
        let voters = self.settings.voters.iter().filter(|voter| voter.id == id);
        voters
            .map(|voter| endpoint(name.unwrap_or_default(), &voter.host, voter.port))
            .collect()
    }

    /// The controllers that vote, each with the address that the others use.
    pub fn voter_addresses(&self) -> Vec<(NodeId, HostPort)> {
        let voters = self.voters();
        let address = |id: NodeId| {
            if id == self.settings.me() {
                return self.settings.own_address(&voters);
            }
            if let Some(voter) = voters.voter(id) {
                return voter_records::address(&self.settings, voter);
            }
            let mut configured = self.settings.voters.iter();
            let configured = configured.find(|voter| voter.id == id);
            configured.map(ConfiguredVoter::address)
        };
        let ids = voters.ids().into_iter();
        ids.filter_map(|id| Some((id, address(id)?))).collect()
    }
}

fn listener(endpoint: &Endpoint) -> Listener {
    Listener {
        name: Str::from(endpoint.listener.as_str()),
        host: Str::from(endpoint.host.as_str()),
        port: endpoint.port,
        ..Listener::default()
    }
}

fn outcome(done: Result<(), ApiError>) -> (i16, Option<Str>) {
    match done {
        Ok(()) => (ErrorCode::NONE.0, None),
        Err(error) => {
            // Whoever asked tells it, once.
            tracing::debug!(%error, "voter change request failed");
            (error.code.0, error.text())
        }
    }
}

fn endpoint(listener: &str, host: &str, port: u16) -> Endpoint {
    Endpoint {
        listener: listener.to_owned(),
        host: host.to_owned(),
        port,
    }
}

/// The disk that a request names; without one no voter is meant.
fn named_directory(id: NodeId, directory: Uuid) -> Result<DirectoryId, ApiError> {
    if !id.is_known() || directory.is_zero() {
        let message = "the request must give the voter's node id and metadata directory id";
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    Ok(DirectoryId(directory.0))
}

fn check_versions(id: NodeId, (min, max): (i16, i16)) -> Result<(), ApiError> {
    if (min..=max).contains(&KRAFT_VERSION) {
        return Ok(());
    }
    let message = format!(
        "node {id} supports kraft.version {min} to {max}, but a dynamic quorum requires \
         {KRAFT_VERSION}; upgrade the node"
    );
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}
