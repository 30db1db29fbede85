//! Produce (0): batches are changed in place in the receive buffer and written from there; the
//! acknowledgement is awaited without holding up the next request of the connection. Compressed
//! batches are checked on other threads first, and brought into the topic's codec there. A
//! transaction's first batch in a partition waits for its coordinator (`verification`). The
//! message sets of old producers become batches first (`up_conversion`).

mod up_conversion;
mod verification;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use tarn_log::{AppendInfo, CheckedBatch, LogError, Urgency};
use tarn_message_set::Format;
use tarn_records::{
    BatchHeader, Compression, Compressor, DECOMPRESSED_BYTES_MAX_DEFAULT, RECORD_ERRORS_MAX,
    RecordError, StreamPace, Unpaced,
};
use tarn_replica::{CommitWait, NotCommitted, Partition, ReplicaError, VerificationGuard};
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_types::{LeaderEpoch, NodeId, now_ms, topics};
use tarn_wire::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use tarn_wire::messages::{ProduceRequest, ProduceResponse};
use tarn_wire::{ErrorCode, Records, Str, Uuid};

use super::legacy_errors::for_legacy_client;
use crate::access::{Access, Named};
use crate::dispatch::{Answer, Call, Decision, Refusal};
use crate::node::Node;

/// First version whose record sets are batches of today's form.
const BATCHES_FROM: i16 = 3;
/// First version that names topics by id.
const BY_ID_FROM: i16 = 13;
/// First version that may carry zstd.
const ZSTD_FROM: i16 = 7;
/// First version whose answers name the current leader.
const LEADER_HINT_FROM: i16 = 10;
/// First version whose transactional producers get a new epoch with each transaction (KIP-890).
const EPOCH_PER_TRANSACTION_FROM: i16 = 12;
/// The byte of a batch with the codec in its low bits.
const COMPRESSION_OFFSET: usize = 22;
const COMPRESSION_BITS: u8 = 0x07;
/// Compressed batches up to this size are checked without leaving the worker, as long as not more
/// than the next bound comes out of them: less than a millisecond of work.
const INLINE_BYTES_MAX: usize = 16 * 1024;
const INLINE_RECORDS_BYTES_MAX: usize = 128 * 1024;
/// What the codec may hold meanwhile.
const INLINE_MEMORY_BYTES_MAX: usize = 4 << 20;

/// What is to be appended to one partition.
struct Part {
    topic: usize,
    index: i32,
    target: Result<Arc<Partition>, NoTarget>,
    /// Position of the batch in the frame.
    range: Option<Range<usize>>,
    /// What came out of checking it apart.
    checked: Option<Result<Prepared, ReplicaError>>,
    /// For a transactional batch: what allows its append, or why nothing does.
    verified: Option<Box<Result<VerificationGuard, verification::Unverified>>>,
}

/// Why a part goes nowhere. Its records are never read, and so never decompressed.
enum NoTarget {
    Forbidden(ErrorCode),
    NotHere(ReplicaError),
}

/// Result for one partition, complete except for the wait.
struct Outcome {
    topic: usize,
    response: PartitionProduceResponse,
    /// The partition and its end offset after the append.
    appended: Option<(Arc<Partition>, i64)>,
}

pub(crate) fn handle(
    node: &Arc<Node>,
    rights: Rights,
    call: Call,
    body: Bytes,
) -> Result<Decision, Refusal> {
    let request: ProduceRequest = call.decode(body.clone())?;
    let wait_ms_max = node.live.produce_wait_ms_max();
    let by_id = call.version >= BY_ID_FROM;
    let access = Access {
        node,
        call: &call,
        rights: &rights,
    };
    let (topics, mut parts) = plan(access, &request, by_id, &body);
    let urgency = match request.transactional_id {
        // Its commit waits for this request.
        Some(_) => Urgency::Immediate,
        None => call.connection.produce_pace.lock().observe(Instant::now()),
    };
    let asked = Asked {
        acks: request.acks,
        urgency,
        timeout: Duration::from_millis(i64::from(request.timeout_ms).clamp(0, wait_ms_max) as u64),
        topics,
    };
    let id = request.transactional_id.as_ref();
    let question = id.and_then(|id| verification::begin(id, &mut parts, &body));
    // From here on nothing but `body` holds the frame, so that it can be changed in place.
    drop(request);
    let is_legacy = call.version < BATCHES_FROM;
    if !is_legacy && question.is_none() && !parts.iter().any(|part| part.codecs(&body).is_some()) {
        return append_all(node, call, asked, parts, body).map(Decision::Made);
    }
    let node = node.clone();
    Ok(Decision::Pending(Box::pin(async move {
        if let Some(question) = question {
            // Boxed, so that it does not enlarge the future of every compressed request.
            Box::pin(question.ask(&node, call.version, &mut parts)).await;
        }
        for part in &mut parts {
            if is_legacy && let Some((partition, set)) = part.message_set(&body) {
                let converted = Box::pin(up_conversion::convert(&node, partition, set)).await;
                part.checked = Some(converted.map(|(batch, checked)| Prepared {
                    checked,
                    recompressed: Some(batch),
                }));
            } else if let Some(codecs) = part.codecs(&body) {
                part.checked = check_records(&node, part, codecs, &body).await;
            }
        }
        append_all(&node, call, asked, parts, body)
    })))
}

/// What one request asks for all its parts.
struct Asked {
    acks: i16,
    urgency: Urgency,
    timeout: Duration,
    topics: Vec<(Str, Uuid)>,
}

/// Codec of a batch, and what its topic wants it brought into.
#[derive(Clone, Copy)]
struct Codecs {
    from: u8,
    to: Option<Compressor>,
}

impl Part {
    /// Its partition and records, if they are in message format v0 or v1.
    fn message_set(&self, body: &Bytes) -> Option<(Arc<Partition>, Bytes)> {
        let partition = self.target.as_ref().ok()?;
        let set = body.slice(self.range.clone()?);
        Format::of(&set).map(|_| (partition.clone(), set))
    }

    /// The codecs when either makes the batch more than bytes to be walked.
    fn codecs(&self, body: &Bytes) -> Option<Codecs> {
        let partition = self.target.as_ref().ok()?;
        let batch = body.get(self.range.clone()?)?;
        let from = batch.get(COMPRESSION_OFFSET)? & COMPRESSION_BITS;
        let to = partition.log().target_compression();
        let to = to.filter(|to| to.codec.bits() != from);
        (from != 0 || to.is_some()).then_some(Codecs { from, to })
    }
}

/// Checks a batch whose records take work to read: at once when they are few, else on another
/// thread. `None` leaves it to the append.
async fn check_records(
    node: &Node,
    part: &Part,
    codecs: Codecs,
    body: &Bytes,
) -> Option<Result<Prepared, ReplicaError>> {
    let partition = part.target.as_ref().ok()?.clone();
    if partition.check_leader().is_err() || partition.check_writable().is_err() {
        return None;
    }
    let batch = body.slice(part.range.clone()?);
    let small = Compression::from_bits(codecs.from).is_ok_and(|from| {
        batch.len() <= INLINE_BYTES_MAX && from.stream_bytes(&batch) <= INLINE_MEMORY_BYTES_MAX
    });
    if small && codecs.to.is_none() {
        let (limit, pace) = (INLINE_RECORDS_BYTES_MAX, &mut Unpaced);
        // More than that comes out of it, or it is bad: the pool of `decompression` finds
        // out which.
        if let Ok(checked) = partition.check_produced(&batch, now_ms(), limit, pace) {
            return Some(Ok(Prepared::as_sent(checked)));
        }
    }
    let work = move |pace: &mut dyn StreamPace| {
        let checked =
            partition.check_produced(&batch, now_ms(), DECOMPRESSED_BYTES_MAX_DEFAULT, pace)?;
        let Some(to) = codecs.to else {
            return Ok(Prepared::as_sent(checked));
        };
        let (bytes, checked) = partition.recompress(&batch, &checked, to, pace)?;
        Ok(Prepared {
            checked,
            recompressed: Some(bytes),
        })
    };
    let done = node.decompression.run(work).await;
    Some(done.unwrap_or_else(|stopped| Err(ReplicaError::Policy(stopped.to_string()))))
}

/// A batch that is ready to be appended.
struct Prepared {
    checked: CheckedBatch,
    /// Its bytes when they are not those of the request.
    recompressed: Option<Vec<u8>>,
}

impl Prepared {
    fn as_sent(checked: CheckedBatch) -> Prepared {
        Prepared {
            checked,
            recompressed: None,
        }
    }
}

fn append_all(
    node: &Arc<Node>,
    call: Call,
    asked: Asked,
    parts: Vec<Part>,
    body: Bytes,
) -> Result<Answer, Refusal> {
    let mut frame = match body.try_into_mut() {
        Ok(frame) => frame,
        Err(shared) => BytesMut::from(&shared[..]),
    };
    let mut outcomes: Vec<Outcome> = Vec::with_capacity(parts.len());
    let mut record_errors_left = RECORD_ERRORS_MAX;
    for part in parts {
        outcomes.push(append(
            node,
            &call,
            &asked,
            part,
            &mut frame,
            &mut record_errors_left,
        ));
    }
    drop(frame);
    // After all appends, so that one commit of the journal covers the request.
    let appended = outcomes.iter_mut().enumerate().filter_map(|(at, outcome)| {
        let (partition, end) = outcome.appended.take()?;
        Some((at, partition, end))
    });
    let commits = CommitWait::begin(appended, asked.acks, asked.urgency);
    if asked.acks == 0 {
        let failed = outcomes
            .iter()
            .any(|outcome| outcome.response.error_code != 0);
        // The client asked for no answer; closing is the only way to tell it that something was
        // refused.
        return if failed {
            Err(Refusal::Close("a produce request with acks=0 failed"))
        } else {
            Ok(Answer::Nothing)
        };
    }
    let topics = asked.topics;
    let Some(commits) = commits else {
        return call
            .encode(&response(node, &call, topics, outcomes))
            .map(Answer::Ready);
    };
    let node = node.clone();
    let deadline = tokio::time::Instant::now() + asked.timeout;
    Ok(Answer::Later(Box::pin(async move {
        wait(commits, deadline, call.version, &mut outcomes).await;
        let response = response(&node, &call, topics, outcomes);
        call.encode(&response)
            .map(Some)
            .map_err(|_| "failed to encode the error response to a produce request")
    })))
}

/// The error of a request with a batch of a transaction whose id the caller may not write. The
/// batches decide: a request can leave the id out (CVE-2018-17196).
fn transaction_refusal(access: Access<'_>, request: &ProduceRequest) -> Option<ErrorCode> {
    access.node.config.authorizer.as_ref()?;
    let parts = request.topic_data.iter().flat_map(|it| &it.partition_data);
    let mut batches = parts.filter_map(|part| part.records.as_ref()?.as_bytes());
    batches.find(|batch| BatchHeader::parse(batch).is_ok_and(|it| it.is_transactional()))?;
    let id = request
        .transactional_id
        .as_deref()
        .map(Resource::transactional_id);
    let allowed = id.is_some_and(|id| access.rights.check(Operation::Write, id));
    (!allowed).then_some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
}

/// Checks rights, resolves partitions and notes where in the frame each batch stands.
fn plan(
    access: Access<'_>,
    request: &ProduceRequest,
    by_id: bool,
    body: &Bytes,
) -> (Vec<(Str, Uuid)>, Vec<Part>) {
    let mut topics = Vec::with_capacity(request.topic_data.len());
    let mut parts = Vec::new();
    let replicas = &access.node.replicas;
    let of_all = transaction_refusal(access, request);
    for data in &request.topic_data {
        let topic = topics.len();
        topics.push((data.name.detach(), data.topic_id));
        let named = Named::either(by_id, &data.name, &data.topic_id);
        let refusal = of_all.or_else(|| access.topic_refusal(Operation::Write, named));
        for partition in &data.partition_data {
            let find = || match named {
                Named::Name(name) => replicas.partition(name, partition.index),
                Named::Id(id) => replicas.partition_by_id(id, partition.index),
            };
            let target = match refusal {
                Some(code) => Err(NoTarget::Forbidden(code)),
                None => find().map_err(NoTarget::NotHere),
            };
            let range = partition
                .records
                .as_ref()
                .and_then(Records::as_bytes)
                .and_then(|records| place_in(body, records));
            parts.push(Part {
                topic,
                index: partition.index,
                target,
                range,
                checked: None,
                verified: None,
            });
        }
    }
    (topics, parts)
}

/// Where `part`, a slice of `whole`, stands in it. `None` for an empty part.
fn place_in(whole: &Bytes, part: &Bytes) -> Option<Range<usize>> {
    let start = (part.as_ptr() as usize).checked_sub(whole.as_ptr() as usize)?;
    let end = start + part.len();
    (!part.is_empty() && end <= whole.len()).then_some(start..end)
}

/// What is wrong with one partition's part.
struct PartRefusal {
    code: ErrorCode,
    message: String,
    /// The leader to name with it.
    leader: Option<(NodeId, LeaderEpoch)>,
    /// The invalid records, if the others are valid.
    records: Vec<RecordError>,
}

impl PartRefusal {
    fn new(code: ErrorCode, message: impl Into<String>) -> PartRefusal {
        PartRefusal {
            code,
            message: message.into(),
            leader: None,
            records: Vec::new(),
        }
    }
}

fn append(
    node: &Node,
    call: &Call,
    asked: &Asked,
    part: Part,
    frame: &mut BytesMut,
    record_errors_left: &mut usize,
) -> Outcome {
    let (topic, index) = (part.topic, part.index);
    match append_in_order(node, call, asked, part, frame) {
        Ok((partition, info)) => Outcome {
            topic,
            response: PartitionProduceResponse {
                index,
                error_code: ErrorCode::NONE.0,
                base_offset: info.first_offset,
                log_append_time_ms: info.log_append_time.unwrap_or(-1),
                log_start_offset: info.log_start_offset,
                error_message: None,
                ..PartitionProduceResponse::default()
            },
            appended: Some((partition, info.last_offset + 1)),
        },
        Err(mut refusal) => {
            refusal.records.truncate(*record_errors_left);
            *record_errors_left -= refusal.records.len();
            Outcome {
                topic,
                response: refused(index, refusal, call.version),
                appended: None,
            }
        }
    }
}

/// Appends, unless the producer has to send the batch before this one again.
fn append_in_order(
    node: &Node,
    call: &Call,
    asked: &Asked,
    part: Part,
    frame: &mut BytesMut,
) -> Result<(Arc<Partition>, AppendInfo), PartRefusal> {
    let (partition, range) = ((&asked.topics[part.topic], part.index), part.range.clone());
    let header = |frame: &[u8]| BatchHeader::parse(frame.get(range.clone()?)?).ok();
    // Only the task of this connection takes the lock.
    let mut refused = call.connection.refused.lock();
    let appended = if !refused.is_empty()
        && let Some(code) = header(frame).and_then(|batch| refused.take(partition, &batch))
    {
        let text = "the previous batch was rejected; resend both batches";
        Err(PartRefusal::new(code, text))
    } else if let Some(overtaking) = call.connection.overtaking.get()
        && let Ok(target) = &part.target
        && header(frame).is_some_and(|batch| overtaking.lock().must_retry(target, &batch))
    {
        let text = "the batch skips sequence numbers after a failover; resend the oldest batch";
        Err(PartRefusal::new(ErrorCode::LEADER_NOT_AVAILABLE, text))
    } else {
        try_append(node, call, asked, part, frame)
    };
    if let Err(refusal) = &appended
        && let Some(batch) = header(frame)
    {
        refused.note(partition, &batch, refusal.code);
    }
    appended
}

fn try_append(
    node: &Node,
    call: &Call,
    asked: &Asked,
    part: Part,
    frame: &mut BytesMut,
) -> Result<(Arc<Partition>, AppendInfo), PartRefusal> {
    let (acks, (name, id)) = (asked.acks, &asked.topics[part.topic]);
    if !(-1..=1).contains(&acks) {
        let text = format!("acks must be -1, 0 or 1, not {acks}");
        return Err(PartRefusal::new(ErrorCode::INVALID_REQUIRED_ACKS, text));
    }
    let partition = part.target.map_err(|error| {
        let error = match error {
            NoTarget::Forbidden(code) => return PartRefusal::new(code, code.message()),
            NoTarget::NotHere(error) => error,
        };
        let image = node.image();
        let known = image
            .partition(name, part.index)
            .or_else(|| image.partition_by_id(id, part.index));
        let moved = error.code() == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        let leader = known.filter(|_| moved).map(|p| (p.leader, p.leader_epoch));
        PartRefusal {
            leader,
            ..PartRefusal::new(error.code(), error.to_string())
        }
    })?;
    let batches = part
        .range
        .and_then(|range| frame.get_mut(range))
        .ok_or_else(|| {
            let text = "a produce request must have exactly one record batch per partition";
            PartRefusal::new(ErrorCode::INVALID_RECORD, text)
        })?;
    let transactional = check(call, &partition, batches)?;
    let guard = match transactional {
        true => Some(verification::guard(
            node,
            call,
            &partition,
            part.verified.map(|it| *it),
        )?),
        false => None,
    };
    let in_sync = if partition.awaits_followers(acks) {
        partition.check_in_sync()
    } else {
        Ok(())
    };
    let appended =
        in_sync.and_then(|()| append_batch(&partition, batches, part.checked, guard, acks, call));
    match appended {
        Ok(info) => Ok((partition, info)),
        Err(error) => Err(append_refusal(node, call, &partition, &error)),
    }
}

#[inline]
fn append_batch(
    partition: &Partition,
    batch: &mut [u8],
    prepared: Option<Result<Prepared, ReplicaError>>,
    guard: Option<VerificationGuard>,
    acks: i16,
    call: &Call,
) -> Result<AppendInfo, ReplicaError> {
    let now = now_ms();
    let mut prepared = match prepared {
        Some(prepared) => prepared?,
        None => Prepared::as_sent(partition.check_produced(
            batch,
            now,
            DECOMPRESSED_BYTES_MAX_DEFAULT,
            &mut Unpaced,
        )?),
    };
    if partition.syncs_before_ack(acks) {
        prepared.checked = prepared.checked.awaited();
    }
    if guard.is_some() && call.version >= EPOCH_PER_TRANSACTION_FROM {
        prepared.checked = prepared.checked.with_epoch_per_transaction();
    }
    let bytes = prepared.recompressed.as_deref_mut().unwrap_or(batch);
    match guard {
        None => partition.append_produced(bytes, &prepared.checked, now),
        Some(guard) => partition.append_verified(bytes, &prepared.checked, &guard, now),
    }
}

fn append_refusal(
    node: &Node,
    call: &Call,
    partition: &Partition,
    error: &ReplicaError,
) -> PartRefusal {
    let code = node.code(error, &call.connection);
    let leader = (code == ErrorCode::NOT_LEADER_OR_FOLLOWER)
        .then(|| (partition.leader(), partition.leader_epoch()));
    let records = match error {
        ReplicaError::Log(
            LogError::InvalidRecord(rejection) | LogError::InvalidTimestamp(rejection),
        ) => rejection.records.to_vec(),
        _ => Vec::new(),
    };
    PartRefusal {
        code,
        message: error.to_string(),
        leader,
        records,
    }
}

/// Rules that need more than the log: internal topics and codecs by version. Returns whether the
/// batch is transactional.
fn check(call: &Call, partition: &Partition, batches: &[u8]) -> Result<bool, PartRefusal> {
    if topics::is_internal(partition.topic()) {
        return Err(PartRefusal::new(
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            format!("cannot produce to internal topic {}", partition.topic()),
        ));
    }
    let Ok(header) = BatchHeader::parse(batches) else {
        // The log names what is wrong with it.
        return Ok(false);
    };
    if call.version < ZSTD_FROM && matches!(header.compression(), Ok(Compression::Zstd)) {
        return Err(PartRefusal::new(
            ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            format!("zstd needs Produce version {ZSTD_FROM} or above"),
        ));
    }
    Ok(header.is_transactional())
}

fn refused(index: i32, refusal: PartRefusal, version: i16) -> PartitionProduceResponse {
    let record_error = |record: &RecordError| BatchIndexAndErrorMessage {
        batch_index: record.index,
        batch_index_error_message: Some(Str::from_static(record.violation.message())),
        ..BatchIndexAndErrorMessage::default()
    };
    let mut response = PartitionProduceResponse {
        index,
        error_code: refusal.code.0,
        base_offset: -1,
        record_errors: refusal.records.iter().map(record_error).collect(),
        error_message: Some(Str::from(refusal.message)),
        ..PartitionProduceResponse::default()
    };
    if version < BATCHES_FROM {
        response.error_code = for_legacy_client(refusal.code).0;
    }
    if let Some((leader, leader_epoch)) = refusal.leader
        && version >= LEADER_HINT_FROM
    {
        response.current_leader = LeaderIdAndEpoch {
            leader_id: leader.0,
            leader_epoch: leader_epoch.0,
            ..LeaderIdAndEpoch::default()
        };
    }
    response
}

/// Waits for all partitions together; what is not done in time is answered with REQUEST_TIMED_OUT.
async fn wait(
    commits: CommitWait<usize>,
    deadline: tokio::time::Instant,
    version: i16,
    outcomes: &mut [Outcome],
) {
    for (at, partition, failure) in commits.failures(deadline).await {
        let outcome = &mut outcomes[at];
        let mut refusal = match failure {
            NotCommitted::Failed(error) => PartRefusal::new(error.code(), error.to_string()),
            NotCommitted::TimedOut => PartRefusal::new(
                ErrorCode::REQUEST_TIMED_OUT,
                "the records were appended, but the request timed out before they were \
                 acknowledged",
            ),
        };
        if refusal.code == ErrorCode::NOT_LEADER_OR_FOLLOWER {
            refusal.leader = Some((partition.leader(), partition.leader_epoch()));
        }
        outcome.response = refused(outcome.response.index, refusal, version);
    }
}

fn response(
    node: &Node,
    call: &Call,
    topics: Vec<(Str, Uuid)>,
    outcomes: Vec<Outcome>,
) -> ProduceResponse {
    let mut responses: Vec<TopicProduceResponse> = topics
        .into_iter()
        .map(|(name, topic_id)| TopicProduceResponse {
            name,
            topic_id,
            ..TopicProduceResponse::default()
        })
        .collect();
    let mut leaders: Vec<NodeId> = Vec::new();
    for outcome in outcomes {
        let leader = NodeId(outcome.response.current_leader.leader_id);
        if leader.is_known() && !leaders.contains(&leader) {
            leaders.push(leader);
        }
        responses[outcome.topic]
            .partition_responses
            .push(outcome.response);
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
    let node_endpoints = leaders.into_iter().filter_map(endpoint).collect();
    ProduceResponse {
        responses,
        node_endpoints,
        ..ProduceResponse::default()
    }
}
