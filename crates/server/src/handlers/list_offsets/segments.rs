//! ListOffsets v0, which returns the segment boundaries before a time, the newest first.

use tarn_records::{StreamPace, Unpaced};
use tarn_replica::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP, Partition, ReplicaError};
use tarn_types::{LeaderEpoch, now_ms};
use tarn_wire::messages::list_offsets_request::ListOffsetsPartition;
use tarn_wire::messages::list_offsets_response::ListOffsetsPartitionResponse;
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::handlers::legacy_errors::for_legacy_client;
use crate::node::Node;

/// Later versions return one exact offset.
pub(super) const VERSION: i16 = 0;

pub(super) async fn list(
    node: &Node,
    call: &Call,
    topic: &Str,
    asked: &ListOffsetsPartition,
) -> ListOffsetsPartitionResponse {
    let mut response = ListOffsetsPartitionResponse {
        partition_index: asked.partition_index,
        ..Default::default()
    };
    match offsets(node, call, topic, asked).await {
        Ok(offsets) => response.old_style_offsets = offsets,
        Err(code) => response.error_code = for_legacy_client(code).0,
    }
    response
}

async fn offsets(
    node: &Node,
    call: &Call,
    topic: &Str,
    asked: &ListOffsetsPartition,
) -> Result<Vec<i64>, ErrorCode> {
    let partition = node.replicas.partition(topic, asked.partition_index);
    let partition = partition.map_err(|error| error.code())?;
    let count = usize::try_from(asked.max_num_offsets).unwrap_or(0);
    let timestamp = asked.timestamp;
    let found = if timestamp == EARLIEST_TIMESTAMP || (timestamp == LATEST_TIMESTAMP && count <= 1)
    {
        bound(&partition, timestamp).map(|offset| vec![offset])
    } else {
        let work = move |_: &mut dyn StreamPace| boundaries(&partition, timestamp);
        let done = node.decompression.run(work).await;
        done.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)?
    };
    let ascending = found.map_err(|error| error.code())?;
    let offsets = Vec::from_iter(ascending.iter().rev().take(count).copied());
    call.reserve(size_of_val(offsets.as_slice()))?;
    Ok(offsets)
}

/// The log start offset or the high watermark.
fn bound(partition: &Partition, timestamp: i64) -> Result<i64, ReplicaError> {
    let isolation = Isolation::ReadUncommitted;
    let listed = partition.list_offset(timestamp, isolation, LeaderEpoch::NONE, &mut Unpaced)?;
    Ok(listed.offset)
}

/// In ascending order. The remote part of a log counts as one segment that precedes every time.
/// Blocks on disk.
fn boundaries(partition: &Partition, timestamp: i64) -> Result<Vec<i64>, ReplicaError> {
    let end = bound(partition, LATEST_TIMESTAMP)?;
    let includes_end = timestamp == LATEST_TIMESTAMP || timestamp >= now_ms();
    let until = if includes_end { i64::MAX } else { timestamp };
    let log = partition.log();
    let mut offsets = log.segment_starts_until(until).map_err(ReplicaError::Log)?;
    if log.has_remote_part() {
        offsets.insert(0, log.log_start_offset());
    }
    offsets.retain(|offset| *offset <= end);
    if includes_end {
        offsets.push(end);
    }
    offsets.dedup();
    Ok(offsets)
}
