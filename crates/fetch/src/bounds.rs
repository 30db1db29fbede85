//! ListOffsets for the bounds of logs. Pure.

use std::collections::HashMap;

use tarn_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use tarn_wire::messages::{ListOffsetsRequest, ListOffsetsResponse};
use tarn_wire::{ErrorCode, Str};

/// ListOffsets timestamp of the log end.
const LATEST: i64 = -1;
/// ListOffsets timestamp of the log start.
const EARLIEST: i64 = -2;

/// Bounds of a leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBounds {
    /// First offset.
    pub start: i64,
    /// For a consumer the high watermark, for a replica the log end.
    pub end: i64,
}

/// Why there is no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoOffset {
    /// The leader's error for the partition.
    Refused(ErrorCode),
    /// The response leaves the partition out, which says nothing about the topic: perhaps a quota
    /// holds it back for so many ms.
    LeftOut {
        /// 0 = no quota.
        throttle_ms: i32,
    },
}

/// ListOffsets of these partitions for one end of their logs; version 1 and later. `replica_id` −1
/// = a consumer.
pub fn bounds_request(replica_id: i32, partitions: &[(Str, i32)], end: bool) -> ListOffsetsRequest {
    let topic = |(name, index): &(Str, i32)| ListOffsetsTopic {
        name: name.clone(),
        partitions: vec![ListOffsetsPartition {
            partition_index: *index,
            current_leader_epoch: -1,
            timestamp: if end { LATEST } else { EARLIEST },
            ..Default::default()
        }],
        ..Default::default()
    };
    ListOffsetsRequest {
        replica_id,
        topics: partitions.iter().map(topic).collect(),
        ..Default::default()
    }
}

/// The offset of each partition. OFFSET_NOT_AVAILABLE means that the leader knows none.
pub fn read_bounds(
    response: &ListOffsetsResponse,
    partitions: &[(Str, i32)],
) -> Vec<Result<i64, NoOffset>> {
    let mut found = HashMap::new();
    for topic in &response.topics {
        for p in &topic.partitions {
            found.entry((&topic.name, p.partition_index)).or_insert(p);
        }
    }
    let throttle_ms = response.throttle_time_ms;
    let offset = |(topic, index): &(Str, i32)| {
        let found = found.get(&(topic, *index));
        let found = found.ok_or(NoOffset::LeftOut { throttle_ms })?;
        match ErrorCode(found.error_code) {
            ErrorCode::NONE if found.offset >= 0 => Ok(found.offset),
            ErrorCode::NONE => Err(NoOffset::Refused(ErrorCode::OFFSET_NOT_AVAILABLE)),
            code => Err(NoOffset::Refused(code)),
        }
    };
    partitions.iter().map(offset).collect()
}
