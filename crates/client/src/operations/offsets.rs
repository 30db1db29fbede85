//! Where logs and their leader epochs begin and end.

use tarn_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use tarn_wire::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use tarn_wire::messages::{ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest};
use tarn_wire::{ErrorCode, VersionRange};

use super::{PartitionKey, PerPartition, by_topic, outcome};
use crate::{ClientError, Handle, Result};

const CONSUMER_ID: i32 = -1;
/// The replica ID for which ListOffsets returns the log end instead of the high watermark.
const DEBUGGING_REPLICA_ID: i32 = -2;
const EARLIEST_TIMESTAMP: i64 = -2;
const LATEST_TIMESTAMP: i64 = -1;
const EARLIEST_LOCAL_TIMESTAMP: i64 = -4;
/// An Apache Kafka broker without these versions of ListOffsets has no tiered storage.
const LOCAL_START_VERSIONS: VersionRange = VersionRange::new(8..=i16::MAX);

/// An offset of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The first offset.
    LogStart,
    /// Where a `read_committed` consumer ends.
    LastStable,
    /// Where any other consumer ends.
    HighWatermark,
    /// The leader's log end, which includes what is not replicated yet.
    LogEnd,
}

impl Handle {
    /// One bound of each partition. A leader that knows no offset causes `OFFSET_NOT_AVAILABLE`.
    ///
    /// # Errors
    /// Any [`crate::ClientError`].
    pub async fn list_offsets(
        &self,
        keys: &[PartitionKey],
        bound: Bound,
    ) -> Result<PerPartition<i64>> {
        let request = self.fence_list_offsets(list_request(keys, bound));
        Ok(listed_offsets(self.call(&request).await?))
    }

    /// The offset and the timestamp of the first record whose timestamp is at least `time_ms`, if
    /// the partition has one.
    ///
    /// # Errors
    /// Any [`crate::ClientError`].
    pub async fn search_by_time(
        &self,
        keys: &[PartitionKey],
        time_ms: i64,
    ) -> Result<PerPartition<Option<(i64, i64)>>> {
        let mut request = self.fence_list_offsets(list_request(keys, Bound::LogStart));
        for topic in &mut request.topics {
            for partition in &mut topic.partitions {
                partition.timestamp = time_ms;
            }
        }
        let mut records = PerPartition::new();
        for topic in self.call(&request).await?.topics {
            let name = topic.name.detach();
            for found in topic.partitions {
                let record = (found.offset >= 0).then_some((found.offset, found.timestamp));
                let key = (name.clone(), found.partition_index);
                records.insert(key, outcome(found.error_code, None, record));
            }
        }
        Ok(records)
    }

    /// The offset from which the leader has each log on its own disk. It is 0 if the broker is too
    /// old for tiered storage.
    ///
    /// # Errors
    /// Any [`crate::ClientError`].
    pub async fn local_starts(&self, keys: &[PartitionKey]) -> Result<PerPartition<i64>> {
        let mut request = self.fence_list_offsets(list_request(keys, Bound::LogStart));
        for topic in &mut request.topics {
            for partition in &mut topic.partitions {
                partition.timestamp = EARLIEST_LOCAL_TIMESTAMP;
            }
        }
        match self.call_within(&request, LOCAL_START_VERSIONS).await {
            Err(ClientError::Unsupported { .. }) => {
                Ok(keys.iter().map(|key| (key.clone(), Ok(0))).collect())
            }
            response => response.map(listed_offsets),
        }
    }

    /// Sets the [`Handle::leader_epoch`] of each partition.
    pub fn fence_list_offsets(&self, mut request: ListOffsetsRequest) -> ListOffsetsRequest {
        for topic in &mut request.topics {
            for partition in &mut topic.partitions {
                let epoch = self.leader_epoch(&topic.name, partition.partition_index);
                partition.current_leader_epoch = epoch.0;
            }
        }
        request
    }

    /// For each leader epoch, the latest one at or below it and its end offset, if there is one.
    ///
    /// # Errors
    /// Any [`crate::ClientError`].
    pub async fn epoch_ends(
        &self,
        epochs: &[(PartitionKey, i32)],
    ) -> Result<PerPartition<Option<(i32, i64)>>> {
        let mut ends = PerPartition::new();
        let mut request = epochs_request(epochs);
        for topic in &mut request.topics {
            for partition in &mut topic.partitions {
                let epoch = self.leader_epoch(&topic.topic, partition.partition);
                partition.current_leader_epoch = epoch.0;
            }
        }
        for topic in self.call(&request).await?.topics {
            let name = topic.topic.detach();
            for found in topic.partitions {
                let is_known = found.leader_epoch >= 0 && found.end_offset >= 0;
                let end = is_known.then_some((found.leader_epoch, found.end_offset));
                let key = (name.clone(), found.partition);
                ends.insert(key, outcome(found.error_code, None, end));
            }
        }
        Ok(ends)
    }
}

fn list_request(keys: &[PartitionKey], bound: Bound) -> ListOffsetsRequest {
    let (replica_id, timestamp) = match bound {
        Bound::LogStart => (CONSUMER_ID, EARLIEST_TIMESTAMP),
        Bound::LastStable | Bound::HighWatermark => (CONSUMER_ID, LATEST_TIMESTAMP),
        Bound::LogEnd => (DEBUGGING_REPLICA_ID, LATEST_TIMESTAMP),
    };
    let partitions = keys.iter().map(|key| ListOffsetsPartition {
        partition_index: key.1,
        timestamp,
        ..Default::default()
    });
    let topics = by_topic(keys.iter().zip(partitions)).map(|(name, partitions)| ListOffsetsTopic {
        name,
        partitions,
        ..Default::default()
    });
    ListOffsetsRequest {
        replica_id,
        isolation_level: i8::from(bound == Bound::LastStable),
        topics: topics.collect(),
        ..Default::default()
    }
}

fn listed_offsets(response: ListOffsetsResponse) -> PerPartition<i64> {
    let mut offsets = PerPartition::new();
    for topic in response.topics {
        let name = topic.name.detach();
        for found in topic.partitions {
            let code = match found.error_code {
                0 if found.offset < 0 => ErrorCode::OFFSET_NOT_AVAILABLE.0,
                code => code,
            };
            let key = (name.clone(), found.partition_index);
            offsets.insert(key, outcome(code, None, found.offset));
        }
    }
    offsets
}

fn epochs_request(epochs: &[(PartitionKey, i32)]) -> OffsetForLeaderEpochRequest {
    let partitions = epochs.iter().map(|(key, leader_epoch)| {
        let partition = OffsetForLeaderPartition {
            partition: key.1,
            leader_epoch: *leader_epoch,
            ..Default::default()
        };
        (key, partition)
    });
    let topics = by_topic(partitions).map(|(topic, partitions)| OffsetForLeaderTopic {
        topic,
        partitions,
        ..Default::default()
    });
    OffsetForLeaderEpochRequest {
        replica_id: CONSUMER_ID,
        topics: topics.collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::list_offsets_response::{
        ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
    };

    use super::*;

    #[test]
    fn each_bound_has_its_own_request_with_one_entry_for_a_topic() {
        let keys = [("a".into(), 0), ("b".into(), 0), ("a".into(), 1)];
        let asked = |bound| {
            let request = list_request(&keys, bound);
            assert_eq!(request.topics.len(), 2);
            let timestamp = request.topics[0].partitions[1].timestamp;
            (request.replica_id, request.isolation_level, timestamp)
        };
        assert_eq!(asked(Bound::LogStart), (-1, 0, -2));
        assert_eq!(asked(Bound::LastStable), (-1, 1, -1));
        assert_eq!(asked(Bound::HighWatermark), (-1, 0, -1));
        assert_eq!(asked(Bound::LogEnd), (-2, 0, -1));
    }

    #[test]
    fn an_unknown_offset_is_an_error_and_never_a_value() {
        let partition = |partition_index, code: ErrorCode, offset| ListOffsetsPartitionResponse {
            partition_index,
            error_code: code.0,
            offset,
            ..Default::default()
        };
        let topic = ListOffsetsTopicResponse {
            name: "a".into(),
            partitions: vec![
                partition(0, ErrorCode::NONE, 0),
                partition(1, ErrorCode::NONE, -1),
                partition(2, ErrorCode::NOT_LEADER_OR_FOLLOWER, 5),
            ],
            ..Default::default()
        };
        let offsets = listed_offsets(ListOffsetsResponse {
            topics: vec![topic],
            ..Default::default()
        });
        let offsets = offsets
            .into_values()
            .map(|offset| offset.map_err(|error| error.code));
        let expected = [
            Ok(0),
            Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        ];
        assert_eq!(Vec::from_iter(offsets), expected);
    }
}
