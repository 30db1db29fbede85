//! Fetches of followers as messages: what is asked, and what the leader answers. Both sides are the
//! product's; the engine between them, which owns connections, is not here.

use std::os::unix::fs::FileExt;
use std::sync::Arc;

use tarn_fetch::{
    AfterError, FetchPolicy, LogBounds, NextRequest, NoOffset, PartitionRequest, RequestLimits,
    Requested,
};
use tarn_replica::{
    EARLIEST_TIMESTAMP, FetchData, FetchParams, FetchRead, FollowerPolicy, Isolation,
    LATEST_TIMESTAMP, Partition, Reader, ReplicaError, ReplicaManager,
};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::ErrorCode;
use tarn_wire::fetch_stream::{DivergingEpoch, FetchPartitionEnd, FetchPartitionStart};
use tokio::time::Instant;

/// Version of the Fetches.
const VERSION: i16 = 17;
/// Most bytes for a partition, so that a follower needs several Fetches now and then.
const BYTES_MAX: i32 = 4_096;
/// `replica.fetch.wait.max.ms`.
const WAIT_MS_MAX: i32 = 500;

/// A connection of a follower to a leader. Answers on a former one reach nobody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) follower: NodeId,
    /// Which process of the follower.
    pub(crate) process: u64,
    pub(crate) leader: NodeId,
    pub(crate) connection: u64,
}

/// What one Fetch asks for.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    pub(crate) broker_epoch: i64,
    pub(crate) partitions: Vec<(TopicIdPartition, PartitionRequest)>,
}

/// What a leader says of one partition.
#[derive(Clone, Debug)]
pub(crate) struct PartitionAnswer {
    pub(crate) data: FetchData,
    bytes: Vec<u8>,
    /// Where the leader's log begins and ends, asked for after an answer that is out of range.
    bounds: Option<Result<LogBounds, NoOffset>>,
}

impl PartitionAnswer {
    /// For the trace.
    pub(crate) fn told(&self) -> (ErrorCode, i64, usize, Option<i64>) {
        let diverging = self.data.diverging_epoch.map(|end| end.end_offset);
        let high_watermark = self.data.high_watermark;
        (self.data.error, high_watermark, self.bytes.len(), diverging)
    }
}

pub(crate) type Answer = Vec<PartitionAnswer>;

fn followed(replicas: &ReplicaManager, leader: NodeId) -> Vec<Arc<Partition>> {
    let mut followed = replicas.partitions();
    followed.retain(|partition| !partition.is_leader() && partition.leader() == leader);
    followed.sort_by_key(|partition| (partition.topic_id(), partition.index()));
    followed
}

/// Those of them that are not on the disk as a whole.
pub(crate) fn unsettled(replicas: &ReplicaManager, leader: NodeId) -> Vec<Arc<Partition>> {
    let mut followed = followed(replicas, leader);
    followed.retain(|p| p.log().durable_end() < p.log().log_end_offset());
    followed
}

/// The partitions that a broker follows at this leader, and how each is to be asked for. Gives also
/// when one may be asked for that may not be now.
pub(crate) fn next_fetch(
    replicas: &ReplicaManager,
    policy: &FollowerPolicy,
    leader: NodeId,
) -> (Vec<(Arc<Partition>, PartitionRequest)>, Option<Instant>) {
    let followed = followed(replicas, leader);
    let limits = RequestLimits {
        version: VERSION,
        bytes_max: BYTES_MAX,
    };
    let (mut asked, mut next_try) = (Vec::new(), None);
    for partition in followed {
        match policy.next_request(&partition, limits, Instant::now()) {
            NextRequest::Now(request) => asked.push((partition, request)),
            NextRequest::NotBefore(at) => {
                next_try = Some(next_try.map_or(at, |next: Instant| next.min(at)));
            }
            NextRequest::Never => {}
        }
    }
    (asked, next_try)
}

/// Answers a Fetch as the leader, after the long poll that it asks for.
pub(crate) async fn serve(replicas: Arc<ReplicaManager>, from: NodeId, fetch: Fetch) -> Answer {
    let mut params = FetchParams {
        max_wait_ms: WAIT_MS_MAX,
        min_bytes: 1,
        max_bytes: 16 * BYTES_MAX,
        isolation: Isolation::ReadUncommitted,
        may_copy: true,
        reader: Reader::from_wire(from.0, fetch.broker_epoch),
        rack: None,
    };
    let (mut reads, mut answers) = (Vec::new(), Vec::new());
    for (at, (key, asked)) in fetch.partitions.iter().enumerate() {
        match replicas.partition_by_id(&key.topic_id, key.partition) {
            Ok(partition) => reads.push((
                at,
                FetchRead {
                    partition,
                    fetch_offset: asked.fetch_offset,
                    max_bytes: asked.bytes_max,
                    current_leader_epoch: asked.current_leader_epoch,
                    last_fetched_epoch: asked.last_fetched_epoch,
                    log_start_offset: asked.log_start_offset,
                },
            )),
            Err(error) => {
                params.max_wait_ms = 0;
                let error = error.code();
                let data = FetchData {
                    error,
                    ..FetchData::default()
                };
                answers.push((at, data));
            }
        }
    }
    let (places, reads): (Vec<usize>, Vec<FetchRead>) = reads.into_iter().unzip();
    let read = tarn_replica::fetch(&params, &reads).await;
    answers.extend(places.into_iter().zip(read));
    answers.sort_by_key(|(at, _)| *at);
    let complete = |(at, data): (usize, FetchData)| {
        let (key, asked) = &fetch.partitions[at];
        let is_out_of_range = data.error == ErrorCode::OFFSET_OUT_OF_RANGE;
        PartitionAnswer {
            bytes: bytes_of(&data),
            data,
            bounds: is_out_of_range.then(|| bounds(&replicas, key, asked)),
        }
    };
    answers.into_iter().map(complete).collect()
}

fn bounds(
    replicas: &ReplicaManager,
    key: &TopicIdPartition,
    asked: &PartitionRequest,
) -> Result<LogBounds, NoOffset> {
    let found = || -> Result<LogBounds, ReplicaError> {
        let partition = replicas.partition_by_id(&key.topic_id, key.partition)?;
        let bound = |at| partition.bound_for_replica(at, asked.current_leader_epoch);
        Ok(LogBounds {
            start: bound(EARLIEST_TIMESTAMP)?.offset,
            end: bound(LATEST_TIMESTAMP)?.offset,
        })
    };
    found().map_err(|error| NoOffset::Refused(error.code()))
}

/// The bytes of an answer, as the socket takes them from the file.
fn bytes_of(data: &FetchData) -> Vec<u8> {
    let tarn_wire::Records::File(range) = &data.records else {
        return data
            .records
            .as_bytes()
            .map_or_else(Vec::new, |b| b.to_vec());
    };
    let mut bytes = vec![0; range.len as usize];
    let read = range.file.read_at(&mut bytes, range.offset);
    bytes.truncate(read.expect("the log can be read"));
    bytes
}

/// Does with an answer what the fetch engine does with it.
pub(crate) fn take(
    policy: &FollowerPolicy,
    asked: &[(Arc<Partition>, PartitionRequest)],
    answer: Answer,
) {
    for ((partition, request), answer) in asked.iter().zip(answer) {
        let requested = Requested {
            offset: Some(request.fetch_offset),
            fenced_with: request.current_leader_epoch.known(),
            sent: Instant::now(),
            begun: Instant::now(),
        };
        let PartitionAnswer {
            data,
            bytes,
            bounds,
        } = answer;
        if !data.error.is_none() {
            let end = FetchPartitionEnd {
                diverging_epoch: None,
                current_leader: None,
                snapshot_id: None,
            };
            let next = policy.error(partition, data.error, &end, requested);
            if next == AfterError::AskBounds
                && let Some(bounds) = bounds
            {
                policy.out_of_range(partition, bounds);
            }
            continue;
        }
        if let Some(end) = data.diverging_epoch {
            let diverging = DivergingEpoch {
                epoch: end.epoch.0,
                end_offset: end.end_offset,
            };
            policy.diverged(partition, diverging, requested);
            continue;
        }
        let start = FetchPartitionStart {
            topic: partition.topic().clone(),
            topic_id: partition.topic_id(),
            partition_index: partition.index(),
            error_code: 0,
            high_watermark: data.high_watermark,
            last_stable_offset: data.last_stable_offset,
            log_start_offset: data.log_start_offset,
            aborted_transactions: None,
            preferred_read_replica: -1,
            records_len: Some(bytes.len() as u32),
        };
        let Some(mut response) = policy.begin(partition, start, requested) else {
            continue;
        };
        if !bytes.is_empty() {
            policy.push(&mut response, &bytes);
        }
        policy.finish(partition, response);
    }
}
