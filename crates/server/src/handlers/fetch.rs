//! Fetch (1): session, resolution of topics, the read (with its wait) in the replica crate, and the
//! answer with file ranges. Old consumers get converted records instead (`down_conversion`).

mod down_conversion;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use tarn_replica::{
    FetchData, FetchParams, FetchRead, FollowerReads, Isolation, Partition, Reader,
};
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_types::{LeaderEpoch, NodeId, now_ms};
use tarn_wire::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};
use tarn_wire::messages::{FetchRequest, FetchResponse};
use tarn_wire::{ErrorCode, Records, Str, Uuid};
use tokio::time::Instant;

use super::legacy_errors::for_legacy_client;
use crate::access::cluster::Refusable;
use crate::access::{Access, Named};
use crate::dispatch::Call;
use crate::fetch_session::{Asked, LastSent, PartitionKey, Plan, TopicKey, Wanted};
use crate::follower_session::{FollowerSession, Piece, SessionRequest};
use crate::node::Node;
use crate::quotas::{Account, FetchAllowance};
use crate::turn::Turn;

/// First version that names topics by id.
const BY_ID_FROM: i16 = 13;
/// First version with sessions.
const SESSIONS_FROM: i16 = 7;
/// First version whose answers carry the addresses of new leaders.
const ENDPOINTS_FROM: i16 = 16;
/// The session epoch of a request outside of any session.
const SESSIONLESS_EPOCH: i32 = -1;
/// The session epoch of a request that asks for a new session.
const NEW_SESSION_EPOCH: i32 = 0;

pub(crate) async fn handle(
    node: &Arc<Node>,
    call: &Call,
    rights: Rights,
    mut request: FetchRequest,
) -> FetchResponse {
    if call.connection.listener.controller {
        return metadata_log(node, rights, request).await;
    }
    let mut params = match params(node, call, &request) {
        Ok(params) => params,
        Err(error) => return request.refusal(error, None),
    };
    let account = charged_account(node, call, params.reader);
    let has_waited = &call.connection.fetch_has_waited;
    match account.map(|account| account.admit_fetch(has_waited, Instant::now())) {
        None => {}
        Some(FetchAllowance::Nothing) => return throttled(node, call, &mut request),
        Some(FetchAllowance::Bytes(bytes)) => {
            params.max_bytes = params.max_bytes.min(bytes);
            params.min_bytes = params.min_bytes.min(bytes);
        }
    }
    let response = match serve(node, call, rights, params, asked(call, &request)).await {
        Ok(response) => response,
        Err(error) => return request.refusal(error, None),
    };
    if let Some(account) = account {
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        let records = partitions.flat_map(|partition| &partition.records);
        account.fetched(records.map(Records::len).sum(), Instant::now());
    }
    response
}

/// The account that pays for this Fetch. Replication is exempt from all quotas.
fn charged_account<'a>(node: &Node, call: &'a Call, reader: Reader) -> Option<&'a Account> {
    let account = call.account.as_deref()?;
    if reader != Reader::Consumer && node.may_be_broker(call) {
        account.exempt_time();
        return None;
    }
    Some(account)
}

/// The empty response of a throttled Fetch. An existing session takes over the request's changes.
/// None is created, because clients expect all partitions in the first response of a session.
fn throttled(node: &Node, call: &Call, request: &mut FetchRequest) -> FetchResponse {
    if request.session_epoch == NEW_SESSION_EPOCH {
        request.session_epoch = SESSIONLESS_EPOCH;
    }
    match begin(node, asked(call, request)) {
        Ok(plan) => respond(node, call, plan.session_id, Vec::new()),
        Err(error) => request.refusal(error, None),
    }
}

async fn serve(
    node: &Node,
    call: &Call,
    rights: Rights,
    params: FetchParams,
    asked: Asked,
) -> Result<FetchResponse, ErrorCode> {
    let kept = call.connection.follower.lock().take();
    let kept = kept.filter(|session| {
        session.is_continued_by(params.reader, &asked)
            && rights.check(Operation::ClusterAction, Resource::CLUSTER)
    });
    let epoch = asked.session_epoch;
    let plan = match kept {
        None => begin(node, asked)?,
        Some(session) => {
            let id = asked.session_id;
            let mut resumed = session.resume(&mut node.sessions.lock(), asked, now_ms())?;
            if let Some(session) = resumed.take() {
                resumed = session.renewed(|key| hosted(node, key).ok()).await;
            }
            if let Some(session) = resumed {
                drop(rights);
                let mut pieces = read_for_follower(node, call, &params, session).await;
                keep_news(node, id, true, &mut pieces);
                return Ok(respond(node, call, id, pieces));
            }
            node.sessions.lock().plan(id)?
        }
    };
    let (session_id, incremental) = (plan.session_id, plan.incremental);
    let mut pieces = read(node, call, rights, params, plan, epoch).await;
    if session_id != 0 {
        keep_news(node, session_id, incremental, &mut pieces);
    }
    Ok(respond(node, call, session_id, pieces))
}

async fn read_for_follower(
    node: &Node,
    call: &Call,
    params: &FetchParams,
    session: FollowerSession,
) -> Vec<Piece> {
    let (changed, session) = session.fetch(params, node.stop.cancelled()).await;
    *call.connection.follower.lock() = session;
    changed
}

/// Reads the partitions of the plan, after waiting for records if necessary.
async fn read(
    node: &Node,
    call: &Call,
    rights: Rights,
    mut params: FetchParams,
    plan: Plan,
    session_epoch: i32,
) -> Vec<Piece> {
    let mut pieces: Vec<Option<Piece>> = Vec::with_capacity(plan.partitions.len());
    let mut reads = Vec::with_capacity(plan.partitions.len());
    let mut read_keys = Vec::with_capacity(plan.partitions.len());
    let mut turn = Turn::default();
    for (key, wanted) in plan.partitions {
        turn.spend(1).await;
        let rights = &rights;
        match find(Access { node, call, rights }, params.reader, &key) {
            Ok(partition) => {
                read_keys.push((pieces.len(), key));
                pieces.push(None);
                reads.push(FetchRead {
                    partition,
                    fetch_offset: wanted.fetch_offset,
                    max_bytes: wanted.max_bytes,
                    current_leader_epoch: wanted.current_leader_epoch,
                    last_fetched_epoch: wanted.last_fetched_epoch,
                    log_start_offset: wanted.log_start_offset,
                });
            }
            Err(error) => {
                // An error is answered at once, whatever there is to wait for.
                params.max_wait_ms = 0;
                pieces.push(Some(Piece {
                    key,
                    slot: None,
                    data: failed(error),
                }));
            }
        }
    }
    // A long poll keeps no old ACLs in memory.
    drop(rights);
    if let Reader::Replica(replica) = params.reader
        && reads.len() == pieces.len()
    {
        let keys = read_keys.into_iter().map(|(_, key)| key).collect();
        let reads = FollowerReads::new(replica, reads);
        let request = SessionRequest {
            session_id: plan.session_id,
            epoch: session_epoch,
        };
        let session = FollowerSession::new(request, keys, reads);
        return read_for_follower(node, call, &params, session).await;
    }
    let answers = match down_conversion::format_for(call.version) {
        Some(format) if params.reader == Reader::Consumer => {
            Box::pin(down_conversion::fetch(node, call, format, params, reads)).await
        }
        _ => long_poll(node, &mut params, &reads).await,
    };
    for ((at, key), data) in read_keys.into_iter().zip(answers) {
        pieces[at] = Some(Piece {
            key,
            slot: None,
            data,
        });
    }
    pieces.into_iter().flatten().collect()
}

/// Reads, and stops waiting for records when the node shuts down.
async fn long_poll(node: &Node, params: &mut FetchParams, reads: &[FetchRead]) -> Vec<FetchData> {
    tokio::select! {
        answers = tarn_replica::fetch(params, reads) => answers,
        () = node.stop.cancelled() => {
            params.max_wait_ms = 0;
            tarn_replica::fetch(params, reads).await
        }
    }
}

/// Only nodes read the metadata log: it has the credentials of users and mirrors.
async fn metadata_log(node: &Node, rights: Rights, request: FetchRequest) -> FetchResponse {
    if !rights.check(Operation::ClusterAction, Resource::CLUSTER) {
        return request.refusal(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, None);
    }
    node.controller.fetch_metadata(request).await
}

/// The partition, if the caller may read it. Each request of a consumer asks this for all
/// partitions of its session, so that a session does not outlive a right.
fn find(
    access: Access<'_>,
    reader: Reader,
    key: &PartitionKey,
) -> Result<Arc<Partition>, ErrorCode> {
    let named = match &key.0 {
        TopicKey::Name(name) => Named::Name(name),
        TopicKey::Id(id) => Named::Id(id),
    };
    if reader == Reader::Consumer {
        access
            .topic_refusal(Operation::Read, named)
            .map_or(Ok(()), Err)?;
    } else if !access
        .rights
        .check(Operation::ClusterAction, Resource::CLUSTER)
    {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    hosted(access.node, key)
}

fn hosted(node: &Node, (topic, index): &PartitionKey) -> Result<Arc<Partition>, ErrorCode> {
    let found = match topic {
        TopicKey::Name(name) => node.replicas.partition(name, *index),
        TopicKey::Id(id) => node.replicas.partition_by_id(id, *index),
    };
    found.map_err(|error| error.code())
}

/// First version whose callers read from followers too (KIP-392).
const RACK_FROM: i16 = 11;
/// First version in which a follower names itself with its epoch (KIP-903).
const REPLICA_STATE_FROM: i16 = 15;

fn params(node: &Node, call: &Call, request: &FetchRequest) -> Result<FetchParams, ErrorCode> {
    let state = &request.replica_state;
    let reader = if call.version < REPLICA_STATE_FROM {
        Reader::from_wire(request.replica_id, -1)
    } else {
        Reader::from_wire(state.replica_id, state.replica_epoch)
    };
    // A follower reads what nobody else sees yet, and its word moves the high watermark. With an
    // authoriser `find` refuses each partition instead, as Kafka does.
    if reader != Reader::Consumer && node.config.authorizer.is_none() && !node.may_be_broker(call) {
        return Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    Ok(FetchParams {
        max_wait_ms: request.max_wait_ms.min(node.live.fetch_wait_ms_max()),
        min_bytes: request.min_bytes,
        max_bytes: request.max_bytes.min(node.live.fetch_bytes_max()),
        isolation: Isolation::from_wire(request.isolation_level),
        may_copy: true,
        reader,
        rack: (call.version >= RACK_FROM).then(|| request.rack_id.clone()),
    })
}

fn asked(call: &Call, request: &FetchRequest) -> Asked {
    let by_id = call.version >= BY_ID_FROM;
    let topic_key = |name: &Str, id: &Uuid| {
        if by_id {
            TopicKey::Id(*id)
        } else {
            TopicKey::Name(name.detach())
        }
    };
    let counts = request.topics.iter().map(|topic| topic.partitions.len());
    let mut partitions = Vec::with_capacity(counts.sum());
    for topic in &request.topics {
        let key = topic_key(&topic.topic, &topic.topic_id);
        for p in &topic.partitions {
            let wanted = Wanted {
                fetch_offset: p.fetch_offset,
                max_bytes: p.partition_max_bytes,
                current_leader_epoch: LeaderEpoch(p.current_leader_epoch),
                last_fetched_epoch: LeaderEpoch(p.last_fetched_epoch),
                log_start_offset: p.log_start_offset,
            };
            partitions.push(((key.clone(), p.partition), wanted));
        }
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let key = topic_key(&topic.topic, &topic.topic_id);
        forgotten.extend(topic.partitions.iter().map(|p| (key.clone(), *p)));
    }
    let in_session = call.version >= SESSIONS_FROM;
    let mut asked = Asked {
        session_id: if in_session { request.session_id } else { 0 },
        session_epoch: if in_session {
            request.session_epoch
        } else {
            SESSIONLESS_EPOCH
        },
        by_id,
        partitions,
        forgotten,
    };
    // A session has each partition once, so it folds an incremental request by itself.
    if !asked.is_incremental() {
        fold(&mut asked.partitions);
    }
    asked
}

fn begin(node: &Node, asked: Asked) -> Result<Plan, ErrorCode> {
    let random = || {
        let [a, b, c, d, ..] = Uuid::random().0;
        i32::from_be_bytes([a, b, c, d])
    };
    node.sessions.lock().begin(asked, now_ms(), random)
}

/// Partitions up to which duplicates are looked for one by one.
const SMALL_REQUEST: usize = 16;

/// A partition that is named again is read once, where it stands first and as it is wanted last, as
/// Kafka does.
fn fold(partitions: &mut Vec<(PartitionKey, Wanted)>) {
    let small = partitions.len() <= SMALL_REQUEST;
    let is_new = |(at, (key, _)): (usize, &(PartitionKey, Wanted))| {
        partitions[..at].iter().all(|(earlier, _)| earlier != key)
    };
    if small && partitions.iter().enumerate().all(is_new) {
        return;
    }
    let mut positions: HashMap<PartitionKey, usize> = HashMap::with_capacity(partitions.len());
    let mut kept: Vec<(PartitionKey, Wanted)> = Vec::with_capacity(partitions.len());
    for (key, wanted) in partitions.drain(..) {
        match positions.entry(key.clone()) {
            Entry::Occupied(position) => kept[*position.get()].1 = wanted,
            Entry::Vacant(position) => {
                position.insert(kept.len());
                kept.push((key, wanted));
            }
        }
    }
    *partitions = kept;
}

/// Leaves out of an incremental answer what has not changed, and notes what is sent.
fn keep_news(node: &Node, session_id: i32, incremental: bool, pieces: &mut Vec<Piece>) {
    let mut sessions = node.sessions.lock();
    let Some(session) = sessions.session(session_id) else {
        return;
    };
    pieces.retain(|piece| {
        let sent = LastSent {
            high_watermark: piece.data.high_watermark,
            log_start_offset: piece.data.log_start_offset,
        };
        let urgent = piece.data.is_urgent();
        let news = session.note_sent(&piece.key, piece.slot, sent, urgent, !piece.data.is_empty());
        news || !incremental
    });
}

fn failed(error: ErrorCode) -> FetchData {
    FetchData {
        error,
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        ..FetchData::default()
    }
}

fn respond(node: &Node, call: &Call, session_id: i32, mut pieces: Vec<Piece>) -> FetchResponse {
    let is_legacy = down_conversion::format_for(call.version).is_some();
    let mut leaders: Vec<NodeId> = Vec::new();
    for Piece { data, .. } in &mut pieces {
        if is_legacy {
            data.error = for_legacy_client(data.error);
        }
        if let Some((leader, _)) = data
            .current_leader
            .filter(|(leader, _)| leader.is_known() && !leaders.contains(leader))
        {
            leaders.push(leader);
        }
    }
    let endpoint = |id: NodeId| {
        let (host, port) = node.endpoint(&node.image(), id, &call.connection.listener.name)?;
        Some(NodeEndpoint {
            node_id: id.0,
            host,
            port,
            ..NodeEndpoint::default()
        })
    };
    let node_endpoints = if call.version >= ENDPOINTS_FROM {
        leaders.into_iter().filter_map(endpoint).collect()
    } else {
        Vec::new()
    };
    FetchResponse {
        session_id,
        responses: by_topic(pieces),
        node_endpoints,
        ..FetchResponse::default()
    }
}

/// One response for each run of partitions of the same topic.
fn by_topic(pieces: Vec<Piece>) -> Vec<FetchableTopicResponse> {
    let mut responses = Vec::new();
    let mut pieces = pieces.into_iter();
    while let [first, rest @ ..] = pieces.as_slice() {
        let (topic, topic_id) = match &first.key.0 {
            TopicKey::Name(name) => (name.clone(), Uuid::ZERO),
            TopicKey::Id(id) => (Str::default(), *id),
        };
        let count = 1 + rest.iter().take_while(|it| it.key.0 == first.key.0).count();
        let of_topic = pieces.by_ref().take(count);
        let partitions = of_topic.map(|it| partition_data(it.key.1, it.data));
        responses.push(FetchableTopicResponse {
            topic,
            topic_id,
            partitions: partitions.collect(),
            ..FetchableTopicResponse::default()
        });
    }
    responses
}

fn partition_data(index: i32, data: FetchData) -> PartitionData {
    let mut out = PartitionData {
        partition_index: index,
        error_code: data.error.0,
        high_watermark: data.high_watermark,
        last_stable_offset: data.last_stable_offset,
        log_start_offset: data.log_start_offset,
        aborted_transactions: data.aborted.map(|aborted| {
            let wire = aborted.into_iter().map(|txn| AbortedTransaction {
                producer_id: txn.producer_id,
                first_offset: txn.first_offset,
                ..AbortedTransaction::default()
            });
            wire.collect()
        }),
        preferred_read_replica: data.preferred_read_replica.map_or(-1, |id| id.0),
        records: Some(if data.error.is_none() {
            data.records
        } else {
            Records::EMPTY
        }),
        ..PartitionData::default()
    };
    if let Some(end) = data.diverging_epoch {
        out.diverging_epoch = EpochEndOffset {
            epoch: end.epoch.0,
            end_offset: end.end_offset,
            ..EpochEndOffset::default()
        };
    }
    if let Some((leader, leader_epoch)) = data.current_leader {
        out.current_leader = LeaderIdAndEpoch {
            leader_id: leader.0,
            leader_epoch: leader_epoch.0,
            ..LeaderIdAndEpoch::default()
        };
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(fetch_offset: i64) -> Wanted {
        Wanted {
            fetch_offset,
            max_bytes: 1,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            log_start_offset: -1,
        }
    }

    /// A partition named 400,000 times is read once, as the last of them wants it.
    #[test]
    fn partitions_named_again_are_folded() {
        let key = |index: i32| (TopicKey::Name(Str::from_static("t")), index);
        for len in [2, SMALL_REQUEST, 400_000] {
            let mut partitions = vec![(key(7), wanted(0))];
            partitions.extend((1..len as i64).map(|at| (key(3), wanted(at))));
            fold(&mut partitions);
            let kept = [(key(7), wanted(0)), (key(3), wanted(len as i64 - 1))];
            assert_eq!(partitions, kept);
        }
        let mut distinct: Vec<_> = (0..100).map(|index| (key(index), wanted(5))).collect();
        let before = distinct.clone();
        fold(&mut distinct);
        assert_eq!(distinct, before);
    }
}
