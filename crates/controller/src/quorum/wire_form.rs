//! The messages of the core in Kafka's RPCs (Vote, BeginQuorumEpoch, EndQuorumEpoch, Fetch,
//! FetchSnapshot), both ways.
//!
//! Strict: another cluster, another topic, another voter than this one, or more than the one
//! partition is refused with Kafka's code. Pure.

use std::time::Duration;

use bytes::Bytes;
use tarn_client::HostPort;
use tarn_raft::{DirectoryId, FetchOutcome, LogEnd, Message, RequestId};
use tarn_types::{NodeId, topics};
use tarn_wire::messages::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, EndQuorumEpochRequest,
    EndQuorumEpochResponse, FetchRequest, FetchResponse, FetchSnapshotRequest,
    FetchSnapshotResponse, VoteRequest, VoteResponse, begin_quorum_epoch_request as begin,
    begin_quorum_epoch_response as begun, end_quorum_epoch_request as end,
    end_quorum_epoch_response as ended, fetch_request as fetch, fetch_response as fetched,
    fetch_snapshot_request as piece, fetch_snapshot_response as pieced, vote_request as vote,
    vote_response as voted,
};
use tarn_wire::{ErrorCode, Records, Str, Uuid};

use crate::Settings;
use crate::quorum::messages::{
    EpochAndLeader, FetchAnswer, FetchAsk, NoPiece, Piece, PieceAnswer, PieceAsk, PieceBytes,
    VoteAnswer,
};

/// The one partition.
const PARTITION: i32 = 0;
/// Longest wait of a Fetch here; a follower's own time-outs are shorter.
const FETCH_WAIT_MS_MAX: u64 = 5_000;
/// Bytes of records asked for at once.
const FETCH_BYTES_MAX: i32 = 8 << 20;
/// Bytes of a snapshot asked for, and served, at once.
const PIECE_BYTES_MAX: i32 = 1 << 20;

/// What a request of a peer asks, or the code that refuses it.
pub(super) type Asked<T> = Result<T, ErrorCode>;
/// What a peer answered, or why that is no answer, for the operator.
pub(super) type Answered<T> = Result<T, String>;

fn topic() -> Str {
    Str::from_static(topics::CLUSTER_METADATA)
}

fn leader_id(known: &EpochAndLeader) -> i32 {
    known.leader.unwrap_or(NodeId::NONE).0
}

fn known(leader: NodeId, epoch: i32) -> EpochAndLeader {
    EpochAndLeader {
        epoch,
        leader: leader.known(),
        address: None,
    }
}

fn directory(id: Uuid) -> Option<DirectoryId> {
    (!id.is_zero()).then_some(DirectoryId(id.0))
}

fn check_cluster(settings: &Settings, cluster_id: &Option<Str>) -> Asked<()> {
    match cluster_id {
        Some(id) if *id != settings.cluster_id => Err(ErrorCode::INCONSISTENT_CLUSTER_ID),
        _ => Ok(()),
    }
}

/// The only element of a list that must have one.
fn only<T>(list: &[T]) -> Asked<&T> {
    match list {
        [one] => Ok(one),
        _ => Err(ErrorCode::INVALID_REQUEST),
    }
}

fn check_partition(name: &Str, partition: i32) -> Asked<()> {
    if *name == topics::CLUSTER_METADATA && partition == PARTITION {
        Ok(())
    } else {
        Err(ErrorCode::INVALID_REQUEST)
    }
}

fn check_voter(settings: &Settings, voter: i32) -> Asked<()> {
    if voter >= 0 && voter != settings.node_id {
        return Err(ErrorCode::INVALID_VOTER_KEY);
    }
    Ok(())
}

fn check_sender(id: NodeId, epoch: i32) -> Asked<NodeId> {
    if !id.is_known() || epoch < 0 {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    Ok(id)
}

/// Who may read the metadata log, and have it continued: another voter, and where brokers are
/// expected elsewhere any node that names this cluster. The log holds the passwords of mirrors, so
/// that a consumer gets nothing of it, and a lone node with both roles serves it to nobody.
pub(super) fn check_member(
    settings: &Settings,
    expects_others: bool,
    id: NodeId,
    cluster_id: Option<&Str>,
) -> Asked<NodeId> {
    let is_voter = settings.voters.iter().any(|voter| voter.id == id);
    let is_observer = expects_others && id.is_known() && cluster_id == Some(&settings.cluster_id);
    if !(is_voter || is_observer) || id == settings.me() {
        return Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    Ok(id)
}

/// Kafka's code for a node that does not lead the epoch it is asked in.
fn not_leader(asked_epoch: i32, known: &EpochAndLeader) -> ErrorCode {
    match asked_epoch.cmp(&known.epoch) {
        std::cmp::Ordering::Less => ErrorCode::FENCED_LEADER_EPOCH,
        std::cmp::Ordering::Greater => ErrorCode::UNKNOWN_LEADER_EPOCH,
        std::cmp::Ordering::Equal => ErrorCode::NOT_LEADER_OR_FOLLOWER,
    }
}

fn fenced(asked_epoch: i32, known: &EpochAndLeader) -> i16 {
    if asked_epoch < known.epoch {
        return ErrorCode::FENCED_LEADER_EPOCH.0;
    }
    ErrorCode::NONE.0
}

fn is_about_epochs(code: i16) -> bool {
    [
        ErrorCode::FENCED_LEADER_EPOCH,
        ErrorCode::UNKNOWN_LEADER_EPOCH,
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ]
    .contains(&ErrorCode(code))
}

/// An error code of a peer as a sentence for the operator.
fn refused(settings: &Settings, code: i16) -> String {
    match ErrorCode(code) {
        ErrorCode::INCONSISTENT_CLUSTER_ID => format!(
            "the node does not belong to cluster {}; check controller.quorum.voters on both nodes, \
             and format all nodes with the same cluster id",
            settings.cluster_id
        ),
        ErrorCode::INVALID_VOTER_KEY => "a different node is listening at this address; check the \
            ids and addresses in controller.quorum.voters"
            .to_owned(),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "this node's principal is not in the other \
            node's super.users, or that node is a single-node cluster that does not accept other \
            nodes yet (run tarn features upgrade --feature kraft.version=1)"
            .to_owned(),
        code => format!(
            "the request was rejected: {} ({})",
            code.name(),
            code.message()
        ),
    }
}

fn checked(settings: &Settings, code: i16) -> Answered<()> {
    if code == ErrorCode::NONE.0 {
        return Ok(());
    }
    Err(refused(settings, code))
}

fn answered<'a, T>(settings: &Settings, code: i16, list: &'a [T]) -> Answered<&'a T> {
    checked(settings, code)?;
    only(list).map_err(|_| format!("the response has {} partitions, expected 1", list.len()))
}

/// Where the leader is, for answers that name it.
fn leader_of(known: &EpochAndLeader) -> Option<(NodeId, &HostPort)> {
    known.leader.zip(known.address.as_ref())
}

/// Where the leader is that an answer names.
fn found(leader: i32, (id, host, port): (i32, &Str, i32)) -> Option<(NodeId, HostPort)> {
    let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
    let id = NodeId(id).known().filter(|id| id.0 == leader)?;
    let host = host.clone();
    (!host.is_empty()).then_some((id, HostPort { host, port }))
}

/// Where the leader is, as the answer to a Vote says.
pub(super) fn leader_of_vote(response: &VoteResponse) -> Option<(NodeId, HostPort)> {
    let partition = response.topics.first()?.partitions.first()?;
    let mut nodes = response.node_endpoints.iter();
    nodes.find_map(|n| found(partition.leader_id, (n.node_id, &n.host, i32::from(n.port))))
}

/// Where the leader is, as the answer to a Fetch says.
pub(super) fn leader_of_fetch(response: &FetchResponse) -> Option<(NodeId, HostPort)> {
    let partition = response.responses.first()?.partitions.first()?;
    let leader = partition.current_leader.leader_id;
    let mut nodes = response.node_endpoints.iter();
    nodes.find_map(|n| found(leader, (n.node_id, &n.host, n.port)))
}

/// Vote as this node sends it.
pub(super) fn vote_request(
    settings: &Settings,
    (to, voter_directory): (NodeId, Option<DirectoryId>),
    replica_epoch: i32,
    log_end: LogEnd,
    pre_vote: bool,
) -> VoteRequest {
    let partition = vote::PartitionData {
        partition_index: PARTITION,
        replica_epoch,
        replica_id: settings.node_id,
        replica_directory_id: settings.directory_id,
        voter_directory_id: voter_directory.map_or(Uuid::ZERO, |id| Uuid(id.0)),
        last_offset_epoch: log_end.epoch,
        last_offset: log_end.offset,
        pre_vote,
        ..Default::default()
    };
    VoteRequest {
        cluster_id: Some(settings.cluster_id.clone()),
        voter_id: to.0,
        topics: vec![vote::TopicData {
            topic_name: topic(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Vote as it comes.
pub(super) fn vote_ask(settings: &Settings, request: &VoteRequest) -> Asked<(NodeId, Message)> {
    check_cluster(settings, &request.cluster_id)?;
    let topic = only(&request.topics)?;
    let p = only(&topic.partitions)?;
    check_partition(&topic.topic_name, p.partition_index)?;
    check_voter(settings, request.voter_id)?;
    let from = check_sender(NodeId(p.replica_id), p.replica_epoch)?;
    if p.last_offset < 0 || p.last_offset_epoch < -1 {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let message = Message::Vote {
        epoch: p.replica_epoch,
        log_end: LogEnd {
            epoch: p.last_offset_epoch.max(0),
            offset: p.last_offset,
        },
        pre_vote: p.pre_vote,
        directory: directory(p.replica_directory_id),
        voter_directory: directory(p.voter_directory_id),
    };
    Ok((from, message))
}

/// The answer to a Vote.
pub(super) fn vote_response(asked_epoch: i32, answer: VoteAnswer) -> VoteResponse {
    let partition = voted::PartitionData {
        partition_index: PARTITION,
        error_code: fenced(asked_epoch, &answer.known),
        leader_id: leader_id(&answer.known),
        leader_epoch: answer.known.epoch,
        vote_granted: answer.granted,
        ..Default::default()
    };
    let endpoint = |(id, at): (NodeId, &HostPort)| voted::NodeEndpoint {
        node_id: id.0,
        host: at.host.clone(),
        port: at.port,
        ..Default::default()
    };
    VoteResponse {
        topics: vec![voted::TopicData {
            topic_name: topic(),
            partitions: vec![partition],
            ..Default::default()
        }],
        node_endpoints: leader_of(&answer.known).map(endpoint).into_iter().collect(),
        ..Default::default()
    }
}

/// What a peer answered to a Vote.
pub(super) fn vote_reply(
    settings: &Settings,
    response: &VoteResponse,
    pre_vote: bool,
) -> Answered<Message> {
    let topic = answered(settings, response.error_code, &response.topics)?;
    let p = answered(settings, ErrorCode::NONE.0, &topic.partitions)?;
    if !is_about_epochs(p.error_code) {
        checked(settings, p.error_code)?;
    }
    Ok(Message::VoteReply {
        epoch: p.leader_epoch,
        leader: known(NodeId(p.leader_id), p.leader_epoch).leader,
        granted: p.vote_granted,
        pre_vote,
    })
}

/// BeginQuorumEpoch as this node, the leader, sends it.
pub(super) fn begin_request(
    settings: &Settings,
    own: &Option<HostPort>,
    to: NodeId,
    epoch: i32,
) -> BeginQuorumEpochRequest {
    let partition = begin::PartitionData {
        partition_index: PARTITION,
        leader_id: settings.node_id,
        leader_epoch: epoch,
        ..Default::default()
    };
    let endpoint = |(name, host, port)| begin::LeaderEndpoint {
        name,
        host,
        port,
        ..Default::default()
    };
    BeginQuorumEpochRequest {
        cluster_id: Some(settings.cluster_id.clone()),
        voter_id: to.0,
        topics: vec![begin::TopicData {
            topic_name: topic(),
            partitions: vec![partition],
            ..Default::default()
        }],
        leader_endpoints: endpoint_of(settings, own)
            .map(endpoint)
            .into_iter()
            .collect(),
        ..Default::default()
    }
}

/// Listener name, host and port of this voter.
fn endpoint_of(settings: &Settings, own: &Option<HostPort>) -> Option<(Str, Str, u16)> {
    let name = settings.endpoints.first()?.name.clone();
    let own = own.as_ref()?;
    Some((name, own.host.clone(), own.port))
}

/// BeginQuorumEpoch as it comes.
pub(super) fn begin_ask(
    settings: &Settings,
    request: &BeginQuorumEpochRequest,
) -> Asked<(NodeId, i32, Option<HostPort>)> {
    check_cluster(settings, &request.cluster_id)?;
    let topic = only(&request.topics)?;
    let p = only(&topic.partitions)?;
    check_partition(&topic.topic_name, p.partition_index)?;
    check_voter(settings, request.voter_id)?;
    // A leader may have more listeners for controllers than the one that this node uses.
    let own = settings.endpoints.first().map(|own| &own.name);
    let mut endpoints = request.leader_endpoints.iter();
    let same = endpoints.find(|endpoint| Some(&endpoint.name) == own);
    let at = same.or(request.leader_endpoints.first());
    let at = at.and_then(|e| found(p.leader_id, (p.leader_id, &e.host, i32::from(e.port))));
    Ok((
        check_sender(NodeId(p.leader_id), p.leader_epoch)?,
        p.leader_epoch,
        at.map(|(_, address)| address),
    ))
}

/// The answer to a BeginQuorumEpoch.
pub(super) fn begin_response(asked_epoch: i32, known: &EpochAndLeader) -> BeginQuorumEpochResponse {
    let partition = begun::PartitionData {
        partition_index: PARTITION,
        error_code: fenced(asked_epoch, known),
        leader_id: leader_id(known),
        leader_epoch: known.epoch,
        ..Default::default()
    };
    BeginQuorumEpochResponse {
        topics: vec![begun::TopicData {
            topic_name: topic(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// EndQuorumEpoch as this node, which led, sends it.
pub(super) fn end_request(
    settings: &Settings,
    own: &Option<HostPort>,
    epoch: i32,
    successors: &[NodeId],
) -> EndQuorumEpochRequest {
    let candidate = |id: &NodeId| end::ReplicaInfo {
        candidate_id: id.0,
        ..Default::default()
    };
    let partition = end::PartitionData {
        partition_index: PARTITION,
        leader_id: settings.node_id,
        leader_epoch: epoch,
        preferred_successors: successors.iter().map(|id| id.0).collect(),
        preferred_candidates: successors.iter().map(candidate).collect(),
        ..Default::default()
    };
    let endpoint = |(name, host, port)| end::LeaderEndpoint {
        name,
        host,
        port,
        ..Default::default()
    };
    EndQuorumEpochRequest {
        cluster_id: Some(settings.cluster_id.clone()),
        topics: vec![end::TopicData {
            topic_name: topic(),
            partitions: vec![partition],
            ..Default::default()
        }],
        leader_endpoints: endpoint_of(settings, own)
            .map(endpoint)
            .into_iter()
            .collect(),
        ..Default::default()
    }
}

/// EndQuorumEpoch as it comes.
pub(super) fn end_ask(
    settings: &Settings,
    request: &EndQuorumEpochRequest,
) -> Asked<(NodeId, Message)> {
    check_cluster(settings, &request.cluster_id)?;
    let topic = only(&request.topics)?;
    let p = only(&topic.partitions)?;
    check_partition(&topic.topic_name, p.partition_index)?;
    let candidates = p.preferred_candidates.iter().map(|c| c.candidate_id);
    let successors = candidates.chain(p.preferred_successors.iter().copied());
    let message = Message::EndEpoch {
        epoch: p.leader_epoch,
        successors: successors.map(NodeId).collect(),
    };
    Ok((check_sender(NodeId(p.leader_id), p.leader_epoch)?, message))
}

/// The answer to an EndQuorumEpoch.
pub(super) fn end_response(asked_epoch: i32, known: &EpochAndLeader) -> EndQuorumEpochResponse {
    let partition = ended::PartitionData {
        partition_index: PARTITION,
        error_code: fenced(asked_epoch, known),
        leader_id: leader_id(known),
        leader_epoch: known.epoch,
        ..Default::default()
    };
    EndQuorumEpochResponse {
        topics: vec![ended::TopicData {
            topic_name: topic(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// What a peer answered to a BeginQuorumEpoch: its epoch, which ends this one where it is newer.
pub(super) fn begin_reply(
    settings: &Settings,
    response: &BeginQuorumEpochResponse,
) -> Answered<Message> {
    let topic = answered(settings, response.error_code, &response.topics)?;
    let p = answered(settings, ErrorCode::NONE.0, &topic.partitions)?;
    epoch_reply(
        settings,
        p.error_code,
        known(NodeId(p.leader_id), p.leader_epoch),
    )
}

/// The same for an EndQuorumEpoch.
pub(super) fn end_reply(
    settings: &Settings,
    response: &EndQuorumEpochResponse,
) -> Answered<Message> {
    let topic = answered(settings, response.error_code, &response.topics)?;
    let p = answered(settings, ErrorCode::NONE.0, &topic.partitions)?;
    epoch_reply(
        settings,
        p.error_code,
        known(NodeId(p.leader_id), p.leader_epoch),
    )
}

/// The core has no message that names an epoch and nothing else: a refused Fetch does that.
fn epoch_reply(settings: &Settings, code: i16, known: EpochAndLeader) -> Answered<Message> {
    if !is_about_epochs(code) {
        checked(settings, code)?;
    }
    Ok(Message::FetchReply {
        request: RequestId(0),
        epoch: known.epoch,
        leader: known.leader,
        high_watermark: None,
        outcome: FetchOutcome::NotLeader,
    })
}

/// The Fetch of a follower.
pub(super) fn fetch_request(
    settings: &Settings,
    current_leader_epoch: i32,
    log_end: LogEnd,
    wait_max: Duration,
    known_high_watermark: i64,
) -> FetchRequest {
    let partition = fetch::FetchPartition {
        partition: PARTITION,
        current_leader_epoch,
        fetch_offset: log_end.offset,
        last_fetched_epoch: log_end.epoch,
        partition_max_bytes: FETCH_BYTES_MAX,
        replica_directory_id: settings.directory_id,
        high_watermark: known_high_watermark,
        ..Default::default()
    };
    FetchRequest {
        cluster_id: Some(settings.cluster_id.clone()),
        replica_state: fetch::ReplicaState {
            replica_id: settings.node_id,
            ..Default::default()
        },
        max_wait_ms: i32::try_from(wait_max.as_millis()).unwrap_or(i32::MAX),
        max_bytes: FETCH_BYTES_MAX,
        topics: vec![fetch::FetchTopic {
            topic: topic(),
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// A Fetch as it comes, with the epoch it asks in.
pub(super) fn fetch_ask(
    settings: &Settings,
    expects_others: bool,
    request: &FetchRequest,
) -> Asked<(FetchAsk, i32)> {
    check_cluster(settings, &request.cluster_id)?;
    let topic = only(&request.topics)?;
    let p = only(&topic.partitions)?;
    if topic.topic_id != Uuid::METADATA_TOPIC {
        check_partition(&topic.topic, p.partition)?;
    }
    let replica = request.replica_id.max(request.replica_state.replica_id);
    let wait_ms = u64::try_from(request.max_wait_ms);
    let (Ok(wait_ms), 0, 0..) = (wait_ms, p.partition, p.fetch_offset) else {
        return Err(ErrorCode::INVALID_REQUEST);
    };
    let log_end = LogEnd {
        epoch: p.last_fetched_epoch,
        offset: p.fetch_offset,
    };
    let ask = FetchAsk {
        from: check_member(
            settings,
            expects_others,
            NodeId(replica),
            request.cluster_id.as_ref(),
        )?,
        message: Message::Fetch {
            epoch: p.current_leader_epoch,
            log_end,
            directory: directory(p.replica_directory_id),
            request: RequestId(0),
        },
        offset: p.fetch_offset,
        known_high_watermark: p.high_watermark,
        bytes_max: u64::try_from(request.max_bytes).unwrap_or(0),
        wait_max: Duration::from_millis(wait_ms.min(FETCH_WAIT_MS_MAX)),
    };
    Ok((ask, p.current_leader_epoch))
}

/// The answer to a Fetch.
pub(super) fn fetch_response(asked_epoch: i32, answer: FetchAnswer) -> FetchResponse {
    let mut partition = fetched::PartitionData {
        partition_index: PARTITION,
        high_watermark: answer.high_watermark.unwrap_or(-1),
        last_stable_offset: answer.high_watermark.unwrap_or(-1),
        log_start_offset: answer.log_start_offset,
        current_leader: fetched::LeaderIdAndEpoch {
            leader_id: leader_id(&answer.known),
            leader_epoch: answer.known.epoch,
            ..Default::default()
        },
        aborted_transactions: None,
        records: Some(Records::Bytes(answer.records)),
        ..Default::default()
    };
    match answer.outcome {
        FetchOutcome::Records(_) => {}
        FetchOutcome::Diverging(end) => {
            partition.diverging_epoch.epoch = end.epoch;
            partition.diverging_epoch.end_offset = end.offset;
        }
        FetchOutcome::Snapshot(end) => {
            partition.snapshot_id.epoch = end.epoch;
            partition.snapshot_id.end_offset = end.offset;
        }
        FetchOutcome::NotLeader => {
            partition.error_code = not_leader(asked_epoch, &answer.known).0;
        }
    }
    let endpoint = |(id, at): (NodeId, &HostPort)| fetched::NodeEndpoint {
        node_id: id.0,
        host: at.host.clone(),
        port: i32::from(at.port),
        ..Default::default()
    };
    FetchResponse {
        responses: vec![fetched::FetchableTopicResponse {
            topic: topic(),
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![partition],
            ..Default::default()
        }],
        node_endpoints: leader_of(&answer.known).map(endpoint).into_iter().collect(),
        ..Default::default()
    }
}

/// What the leader answered to a Fetch; the spans of the records are not in it yet.
pub(super) fn fetch_reply(
    settings: &Settings,
    response: FetchResponse,
    request: RequestId,
) -> Answered<(Message, Bytes)> {
    let topic = answered(settings, response.error_code, &response.responses)?;
    let p = answered(settings, ErrorCode::NONE.0, &topic.partitions)?;
    let end = |epoch: i32, offset: i64| LogEnd { epoch, offset };
    let outcome = if is_about_epochs(p.error_code) {
        FetchOutcome::NotLeader
    } else {
        checked(settings, p.error_code)?;
        match (&p.diverging_epoch, &p.snapshot_id) {
            (_, snapshot) if snapshot.end_offset >= 0 && snapshot.epoch >= 0 => {
                FetchOutcome::Snapshot(end(snapshot.epoch, snapshot.end_offset))
            }
            (diverging, _) if diverging.end_offset >= 0 && diverging.epoch >= 0 => {
                FetchOutcome::Diverging(end(diverging.epoch, diverging.end_offset))
            }
            _ => FetchOutcome::Records(Vec::new()),
        }
    };
    let message = Message::FetchReply {
        request,
        epoch: p.current_leader.leader_epoch,
        leader: NodeId(p.current_leader.leader_id).known(),
        high_watermark: (p.high_watermark >= 0).then_some(p.high_watermark),
        outcome,
    };
    let records = p.records.as_ref().and_then(Records::as_bytes).cloned();
    Ok((message, records.unwrap_or_default()))
}

/// FetchSnapshot as this node sends it.
pub(super) fn piece_request(settings: &Settings, wanted: Piece) -> FetchSnapshotRequest {
    let partition = piece::PartitionSnapshot {
        partition: PARTITION,
        current_leader_epoch: wanted.epoch,
        snapshot_id: piece::SnapshotId {
            end_offset: wanted.end.offset,
            epoch: wanted.end.epoch,
            ..Default::default()
        },
        position: i64::try_from(wanted.position).unwrap_or(i64::MAX),
        replica_directory_id: settings.directory_id,
        ..Default::default()
    };
    FetchSnapshotRequest {
        cluster_id: Some(settings.cluster_id.clone()),
        replica_id: settings.node_id,
        max_bytes: PIECE_BYTES_MAX,
        topics: vec![piece::TopicSnapshot {
            name: topic(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// FetchSnapshot as it comes.
pub(super) fn piece_ask(
    settings: &Settings,
    expects_others: bool,
    request: &FetchSnapshotRequest,
) -> Asked<PieceAsk> {
    check_cluster(settings, &request.cluster_id)?;
    let topic = only(&request.topics)?;
    let p = only(&topic.partitions)?;
    check_partition(&topic.name, p.partition)?;
    let position = u64::try_from(p.position).map_err(|_| ErrorCode::POSITION_OUT_OF_RANGE)?;
    Ok(PieceAsk {
        from: check_member(
            settings,
            expects_others,
            NodeId(request.replica_id),
            request.cluster_id.as_ref(),
        )?,
        directory: directory(p.replica_directory_id),
        piece: Piece {
            epoch: p.current_leader_epoch,
            end: LogEnd {
                epoch: p.snapshot_id.epoch,
                offset: p.snapshot_id.end_offset,
            },
            position,
        },
        bytes_max: request.max_bytes.clamp(1, PIECE_BYTES_MAX) as u64,
    })
}

/// The answer to a FetchSnapshot.
pub(super) fn piece_response(asked: Piece, answer: PieceAnswer) -> FetchSnapshotResponse {
    let mut partition = pieced::PartitionSnapshot {
        index: PARTITION,
        snapshot_id: pieced::SnapshotId {
            end_offset: asked.end.offset,
            epoch: asked.end.epoch,
            ..Default::default()
        },
        current_leader: pieced::LeaderIdAndEpoch {
            leader_id: leader_id(&answer.known),
            leader_epoch: answer.known.epoch,
            ..Default::default()
        },
        position: i64::try_from(asked.position).unwrap_or(i64::MAX),
        ..Default::default()
    };
    match answer.outcome {
        Ok(PieceBytes { size, bytes }) => {
            partition.size = i64::try_from(size).unwrap_or(i64::MAX);
            partition.unaligned_records = Records::Bytes(bytes);
        }
        Err(none) => {
            partition.error_code = match none {
                NoPiece::NotLeader => not_leader(asked.epoch, &answer.known).0,
                NoPiece::NotFound => ErrorCode::SNAPSHOT_NOT_FOUND.0,
                NoPiece::OutOfRange => ErrorCode::POSITION_OUT_OF_RANGE.0,
            };
        }
    }
    let endpoint = |(id, at): (NodeId, &HostPort)| pieced::NodeEndpoint {
        node_id: id.0,
        host: at.host.clone(),
        port: at.port,
        ..Default::default()
    };
    FetchSnapshotResponse {
        topics: vec![pieced::TopicSnapshot {
            name: topic(),
            partitions: vec![partition],
            ..Default::default()
        }],
        node_endpoints: leader_of(&answer.known).map(endpoint).into_iter().collect(),
        ..Default::default()
    }
}

/// What the leader answered to a FetchSnapshot.
pub(super) fn piece_reply(
    settings: &Settings,
    response: &FetchSnapshotResponse,
    asked: Piece,
) -> Answered<PieceBytes> {
    let topic = answered(settings, response.error_code, &response.topics)?;
    let p = answered(settings, ErrorCode::NONE.0, &topic.partitions)?;
    checked(settings, p.error_code)?;
    let (Ok(size), Ok(position)) = (u64::try_from(p.size), u64::try_from(p.position)) else {
        return Err("the response has a negative snapshot size or position".to_owned());
    };
    let right = p.snapshot_id.end_offset == asked.end.offset
        && p.snapshot_id.epoch == asked.end.epoch
        && position == asked.position;
    if !right {
        return Err("the response has a different snapshot chunk than requested".to_owned());
    }
    let bytes = p.unaligned_records.as_bytes().cloned().unwrap_or_default();
    Ok(PieceBytes { size, bytes })
}
