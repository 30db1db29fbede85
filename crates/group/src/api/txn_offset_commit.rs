//! TxnOffsetCommit, and the markers that commit or discard its offsets.

use tarn_coordinator::{CoordinatorError, CoordinatorRecord};
use tarn_replica::{Marker, Producer, VerificationGuard};
use tarn_types::topics;
use tarn_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use tarn_wire::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use tarn_wire::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use tarn_wire::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use tarn_wire::{ErrorCode, Str};

use super::offset_commit::{Item, commit_partitions, is_missing};
use crate::coordinator::{GroupCoordinator, PIECE_PARTITIONS, Refused};
use crate::managed::Committer;
use crate::offsets::Origin;
use crate::records;
use crate::shard::GroupShard;

/// A version of OffsetCommit that identifies topics by name, as TxnOffsetCommit does.
const BY_NAME: i16 = 9;

impl GroupCoordinator {
    /// The partition of `__consumer_offsets` that stores a group's offsets.
    ///
    /// # Errors
    /// If the id is invalid or the topic does not exist.
    pub fn offsets_partition(&self, group: &str) -> Result<i32, ErrorCode> {
        self.partition_of(group).map_err(|Refused(code)| code)
    }

    /// TxnOffsetCommit v0–5. `verify` must confirm with the transaction coordinator that the
    /// transaction includes the given partition of `__consumer_offsets`.
    pub async fn txn_offset_commit<V: Future<Output = Result<(), ErrorCode>>>(
        &self,
        request: &TxnOffsetCommitRequest,
        verify: impl FnOnce(i32) -> V,
    ) -> TxnOffsetCommitResponse {
        let (image, mut items) = (self.replicas.image(), Vec::new());
        for topic in &request.topics {
            self.check_topic(&image, &as_plain_commit(topic), BY_NAME, &mut items);
        }
        let missing = |item: &Item| {
            item.value
                .as_ref()
                .err()
                .copied()
                .filter(|e| is_missing(*e))
        };
        let missing: Vec<Option<ErrorCode>> = items.iter().map(missing).collect();
        let mut codes = Vec::with_capacity(items.len());
        let mut failure = ErrorCode::UNKNOWN_SERVER_ERROR;
        if missing.contains(&None) {
            let written = self.write_pending(request, items, verify, &mut codes).await;
            if let Err(Refused(code)) = written {
                failure = code;
            }
        }
        codes.resize(missing.len(), failure);
        let mut codes = std::iter::zip(missing, codes).map(|(first, code)| first.unwrap_or(code));
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().zip(&mut codes);
            let partitions = partitions.map(|(partition, code)| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code.0,
                ..Default::default()
            });
            TxnOffsetCommitResponseTopic {
                name: topic.name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        TxnOffsetCommitResponse {
            topics: topics.collect(),
            ..Default::default()
        }
    }

    /// Adds a code for each item that it decides; an error applies to all the others.
    async fn write_pending<V: Future<Output = Result<(), ErrorCode>>>(
        &self,
        request: &TxnOffsetCommitRequest,
        mut items: Vec<Item>,
        verify: impl FnOnce(i32) -> V,
        codes: &mut Vec<ErrorCode>,
    ) -> Result<(), Refused> {
        let partition = self.partition_of(&request.group_id)?;
        let guard = self.begin_verification(partition, request)?;
        if !guard.is_open() {
            verify(partition).await.map_err(Refused)?;
        }
        while !items.is_empty() {
            let rest = items.split_off(items.len().min(PIECE_PARTITIONS));
            let piece = std::mem::replace(&mut items, rest);
            let id = request.group_id.clone();
            let committer = Committer {
                member_id: request.member_id.clone(),
                instance_id: request.group_instance_id.clone(),
                epoch: request.generation_id,
                version: None,
            };
            let decide = move |shard: &GroupShard, now_ms: i64| {
                match shard.groups.get(&id) {
                    Some(group) => group
                        .check_transactional_commit(&committer, &commit_partitions(&piece))
                        .map_err(Refused)?,
                    None if committer.epoch >= 0 => {
                        return Err(Refused(ErrorCode::ILLEGAL_GENERATION));
                    }
                    None => {}
                }
                Ok(pending_records(shard, &id, piece, now_ms))
            };
            let written = self
                .runtime
                .write_transactional(partition, guard.clone(), decide);
            codes.extend(written.await?);
        }
        Ok(())
    }

    fn begin_verification(
        &self,
        partition: i32,
        request: &TxnOffsetCommitRequest,
    ) -> Result<VerificationGuard, Refused> {
        let producer = Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        };
        let found = self.replicas.partition(topics::CONSUMER_OFFSETS, partition);
        let guard = found.and_then(|found| found.begin_verification(producer));
        guard.map_err(|_| Refused(ErrorCode::NOT_COORDINATOR))
    }

    /// Appends a marker to a partition of `__consumer_offsets`. On success its offsets are visible.
    ///
    /// # Errors
    /// If this broker does not serve the partition, or the marker is fenced.
    pub async fn write_marker(
        &self,
        partition: i32,
        marker: Marker,
    ) -> Result<(), CoordinatorError> {
        self.runtime.write_marker(partition, marker).await
    }
}

fn as_plain_commit(topic: &TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic
        .partitions
        .iter()
        .map(|it| OffsetCommitRequestPartition {
            partition_index: it.partition_index,
            committed_offset: it.committed_offset,
            committed_leader_epoch: it.committed_leader_epoch,
            committed_metadata: it.committed_metadata.clone(),
            ..Default::default()
        });
    OffsetCommitRequestTopic {
        name: topic.name.clone(),
        partitions: partitions.collect(),
        ..Default::default()
    }
}

fn pending_records(
    shard: &GroupShard,
    id: &Str,
    items: Vec<Item>,
    now_ms: i64,
) -> (Vec<CoordinatorRecord>, Vec<ErrorCode>) {
    let (group, mut records) = (shard.groups.get(id), Vec::new());
    let add = |item: Item| -> Result<(), ErrorCode> {
        let mut value = item.value?;
        value.commit_ms = now_ms;
        value.origin = group.map_or(Origin::CLIENT, |group| {
            group.offsets.origin_of_commit(&item.topic, item.partition)
        });
        let record = records::offset(id, &item.topic, item.partition, Some(&value));
        records.push(record.map_err(|_| ErrorCode::INVALID_REQUEST)?);
        Ok(())
    };
    let results = items.into_iter().map(add);
    let codes = results
        .map(|it| it.err().unwrap_or(ErrorCode::NONE))
        .collect();
    (records, codes)
}
