//! ReadGroupOffsets and WriteGroupOffsets: how brokers keep offsets in line with another cluster.
//! A write is a compare-and-set, made in the same turn of the shard as the look at the members: no
//! join and no commit can come between. Not here: which offset a group should have.

mod share;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tarn_coordinator::{CoordinatorError, CoordinatorRecord};
use tarn_metadata::Image;
use tarn_wire::messages::read_group_offsets_response::{StoredGroup, StoredOffset};
use tarn_wire::messages::write_group_offsets_request::WrittenOffset;
use tarn_wire::messages::write_group_offsets_response::RefusedGroup;
use tarn_wire::messages::{
    ReadGroupOffsetsRequest, ReadGroupOffsetsResponse, WriteGroupOffsetsRequest,
    WriteGroupOffsetsResponse,
};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::task::JoinSet;

use crate::config::{ID_BYTES_MAX, OFFSET_METADATA_BYTES_MAX};
use crate::coordinator::{GroupCoordinator, PIECE_PARTITIONS, Refused};
use crate::group::Group;
use crate::managed::GroupType;
use crate::offsets::{CommittedOffset, Origin};
use crate::records;
use crate::shard::GroupShard;

/// How often in its retention an offset that does not change is due to be written again.
const RENEWALS: i64 = 10;

/// What holds for all offsets of one write.
#[derive(Clone, Copy)]
struct Conditions {
    metadata_offset: i64,
    allows_members: bool,
}

impl GroupCoordinator {
    /// Whether a group of this id can exist here.
    pub fn accepts_id(&self, group: &str) -> bool {
        group.len() <= self.config.id_bytes_max.min(ID_BYTES_MAX)
    }

    /// The age at which an offset is due to be written again.
    pub fn renewal_age(&self) -> Duration {
        Duration::from_millis((self.config.offsets_retention_ms / RENEWALS).unsigned_abs())
    }

    /// ReadGroupOffsets.
    pub async fn read_offsets(
        self: &Arc<Self>,
        request: ReadGroupOffsetsRequest,
    ) -> ReadGroupOffsetsResponse {
        let image = self.replicas.image();
        let named = |id: &Uuid| Some((image.topic_by_id(id)?.name.clone(), *id));
        let topics: HashMap<Str, Uuid> = request.topic_ids.iter().filter_map(named).collect();
        let topics = Arc::new(topics);
        let renewal_ms = self.renewal_age().as_millis() as i64;
        let mut response = ReadGroupOffsetsResponse {
            unavailable_partitions: request.coordinator_partitions,
            ..Default::default()
        };
        let mut reads = JoinSet::new();
        for partition in self.runtime.led() {
            if !response.unavailable_partitions.contains(&partition) {
                continue;
            }
            let (runtime, topics) = (self.runtime.clone(), topics.clone());
            let look = move |shard: &GroupShard, now_ms: i64| -> Vec<StoredGroup> {
                let groups = shard.groups.iter();
                groups
                    .filter(|(_, group)| {
                        let has_offsets = !group.offsets.is_empty() || group.offsets.has_pending();
                        has_offsets || !group.is_empty() || group.group_type() != GroupType::Classic
                    })
                    .map(|(id, group)| stored(id, group, &topics, now_ms - renewal_ms))
                    .collect()
            };
            reads.spawn(async move { (partition, runtime.read(partition, look).await) });
        }
        while let Some(read) = reads.join_next().await {
            if let Ok((partition, Ok(groups))) = read {
                response.unavailable_partitions.retain(|p| *p != partition);
                response.groups.extend(groups);
            }
        }
        self.read_start_offsets(&request.topic_ids, &mut response)
            .await;
        response
    }

    /// WriteGroupOffsets.
    pub async fn write_offsets(
        self: &Arc<Self>,
        request: WriteGroupOffsetsRequest,
    ) -> WriteGroupOffsetsResponse {
        let conditions = Conditions {
            metadata_offset: request.metadata_offset,
            allows_members: request.truncated,
        };
        let mut refused = BTreeMap::new();
        let mut by_partition: BTreeMap<i32, Vec<(Str, WrittenOffset)>> = BTreeMap::new();
        // Side by side, so that the partitions share their syncs.
        let mut writes = JoinSet::new();
        for group in request.groups {
            if group.is_share {
                writes.spawn(
                    self.clone()
                        .write_start_offsets(group, request.metadata_offset),
                );
                continue;
            }
            let id = group.group_id;
            match self.partition_of(&id) {
                Ok(partition) => {
                    let offsets = group.offsets.into_iter().map(|it| (id.clone(), it));
                    by_partition.entry(partition).or_default().extend(offsets);
                }
                Err(Refused(code)) => refused.extend([(id, code)]),
            }
        }
        for (partition, offsets) in by_partition {
            for piece in offsets.chunks(PIECE_PARTITIONS) {
                writes.spawn(self.write_piece(partition, piece.into(), conditions));
            }
        }
        let mut response = WriteGroupOffsetsResponse::default();
        for (group, code) in writes.join_all().await.into_iter().flatten() {
            match code {
                ErrorCode::NONE => response.offsets_written += 1,
                code => refused.extend([(group, code)]),
            }
        }
        let refusal = |(group_id, code): (Str, ErrorCode)| RefusedGroup {
            group_id,
            error_code: code.0,
            ..Default::default()
        };
        response.refused = refused.into_iter().map(refusal).collect();
        response
    }

    /// One turn of a shard. Gives the group and the outcome of each offset.
    fn write_piece(
        &self,
        partition: i32,
        piece: Vec<(Str, WrittenOffset)>,
        conditions: Conditions,
    ) -> impl Future<Output = Vec<(Str, ErrorCode)>> + use<> {
        let (runtime, replicas) = (self.runtime.clone(), self.replicas.clone());
        let groups: Vec<Str> = piece.iter().map(|(group, _)| group.clone()).collect();
        let decide = move |shard: &mut GroupShard, now_ms: i64| {
            let (image, mut records) = (replicas.image(), Vec::new());
            let code = |(id, offset): &(Str, WrittenOffset)| {
                let record = record(shard, &image, id, offset, conditions, now_ms);
                if let Err(ErrorCode::NON_EMPTY_GROUP | ErrorCode::UNSTABLE_OFFSET_COMMIT) = record
                    && let Some(group) = shard.groups.get_mut(id)
                    && let Some(topic) = image.topic_by_id(&offset.topic_id)
                {
                    let offsets = &mut group.offsets;
                    offsets.note_refused(&topic.name, offset.partition, origin(offset));
                }
                let kept = record.map(|record| records.push(record));
                kept.err().unwrap_or(ErrorCode::NONE)
            };
            let codes: Vec<ErrorCode> = piece.iter().map(code).collect();
            Ok::<_, CoordinatorError>((records, codes))
        };
        async move {
            let codes = runtime.write(partition, decide).await;
            let codes = codes.unwrap_or_else(|error| vec![error.code(); groups.len()]);
            groups.into_iter().zip(codes).collect()
        }
    }
}

fn stored(id: &Str, group: &Group, topics: &HashMap<Str, Uuid>, due_ms: i64) -> StoredGroup {
    let mut offsets = Vec::new();
    for (topic, partitions) in group.offsets.topics() {
        let Some(&topic_id) = topics.get(topic) else {
            continue;
        };
        let current = partitions.iter().filter(|(_, it)| it.is_of(topic_id));
        offsets.extend(current.map(|(&partition, it)| StoredOffset {
            topic_id,
            partition,
            offset: it.offset,
            leader_epoch: it.leader_epoch,
            metadata: it.metadata.clone(),
            commit_timestamp: it.commit_ms,
            source_offset: it.origin.source_offset,
            source_leader_epoch: it.origin.source_leader_epoch,
            mirrored: it.origin.mirrored,
            renewal_due: it.commit_ms <= due_ms,
            ..Default::default()
        }));
    }
    StoredGroup {
        group_id: id.clone(),
        has_members: !group.is_empty(),
        is_share: group.group_type() == GroupType::Share,
        has_pending_offsets: group.offsets.has_pending(),
        offsets,
        ..Default::default()
    }
}

fn origin(new: &WrittenOffset) -> Origin {
    Origin {
        source_offset: new.source_offset,
        source_leader_epoch: new.source_leader_epoch,
        mirrored: new.mirrored,
    }
}

/// The record of one offset, if all is as the sender saw it.
fn record(
    shard: &GroupShard,
    image: &Image,
    id: &Str,
    new: &WrittenOffset,
    conditions: Conditions,
    now_ms: i64,
) -> Result<CoordinatorRecord, ErrorCode> {
    let group = shard.groups.get(id);
    if group.is_some_and(|group| group.group_type() == GroupType::Share) {
        return Err(ErrorCode::GROUP_ID_NOT_FOUND);
    }
    if !conditions.allows_members && group.is_some_and(|group| !group.is_empty()) {
        return Err(ErrorCode::NON_EMPTY_GROUP);
    }
    // A record written now would override the transaction's commit.
    if !conditions.allows_members && group.is_some_and(|group| group.offsets.has_pending()) {
        return Err(ErrorCode::UNSTABLE_OFFSET_COMMIT);
    }
    let topic = image
        .topic_by_id(&new.topic_id)
        .filter(|topic| topic.partition(new.partition).is_some())
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let found = group
        .and_then(|group| group.offsets.get(&topic.name, new.partition))
        .filter(|it| it.is_of(topic.id))
        .map_or((-1, -1), |it| (it.offset, it.commit_ms));
    let member = image.membership(&topic.name);
    if found != (new.expected_offset, new.expected_commit_timestamp)
        || member.is_none_or(|member| member.change_offset > conditions.metadata_offset)
    {
        return Err(ErrorCode::INVALID_UPDATE_VERSION);
    }
    // Not `offset.metadata.max.bytes`: what the source took is taken here.
    if new.metadata.len() > OFFSET_METADATA_BYTES_MAX {
        return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
    }
    let value = CommittedOffset {
        offset: new.offset,
        leader_epoch: new.leader_epoch,
        metadata: new.metadata.clone(),
        commit_ms: now_ms,
        expire_ms: None,
        topic_id: topic.id,
        origin: origin(new),
    };
    records::offset(id, &topic.name, new.partition, Some(&value))
        .map_err(|_| ErrorCode::INVALID_REQUEST)
}
