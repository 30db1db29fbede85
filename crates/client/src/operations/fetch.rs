//! Fetches records as a consumer, outside of a fetch session.

use bytes::Bytes;
use tarn_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use tarn_wire::messages::{FetchRequest, FetchResponse};
use tarn_wire::{ErrorCode, Records, VersionRange};

use super::{PartitionKey, PerPartition, outcome};
use crate::{Connection, Handle, Result};

/// Every broker since Kafka 2.1 has one of these. Later versions identify topics by ID.
pub const FETCH_VERSIONS: VersionRange = VersionRange::new(4..=12);

/// What to fetch from one partition.
#[derive(Clone, Debug)]
pub struct Read {
    /// The partition.
    pub key: PartitionKey,
    /// The first offset.
    pub offset: i64,
    /// The limit for this partition.
    pub max_bytes: i32,
}

/// The settings of a whole fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchOptions {
    /// The size of the response, unless its first batch is larger.
    pub max_bytes: i32,
    /// How long the broker may wait, such as for remote storage.
    pub max_wait_ms: i32,
    /// Whether the records end at the last stable offset.
    pub read_committed: bool,
    /// The broker rejects partitions that it leads in another epoch. -1 accepts any.
    pub leader_epoch: i32,
}

impl FetchOptions {
    /// Reads up to the high watermark from any leader, without waiting.
    pub fn new(max_bytes: i32) -> FetchOptions {
        FetchOptions {
            max_bytes,
            max_wait_ms: 0,
            read_committed: false,
            leader_epoch: -1,
        }
    }
}

/// What a fetch has returned for one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fetched {
    /// Record batches. The last one may be incomplete.
    pub records: Bytes,
    /// The producer ID and the first offset of the aborted transactions that overlap them.
    pub aborted: Vec<(i64, i64)>,
    /// The last stable offset.
    pub last_stable_offset: i64,
    /// The high watermark.
    pub high_watermark: i64,
}

/// A fetch response.
#[derive(Debug)]
pub struct FetchResult {
    /// The error of the whole request, or `NONE`.
    pub code: ErrorCode,
    /// How long a quota asks the client to wait. Such a response may have no partitions.
    pub throttle_ms: i32,
    /// The partitions of the response.
    pub partitions: PerPartition<Fetched>,
}

impl From<FetchResponse> for FetchResult {
    fn from(response: FetchResponse) -> FetchResult {
        let mut partitions = PerPartition::new();
        for topic in response.responses {
            for data in topic.partitions {
                let aborted = data.aborted_transactions.iter().flatten();
                let aborted = aborted.map(|aborted| (aborted.producer_id, aborted.first_offset));
                let fetched = Fetched {
                    aborted: aborted.collect(),
                    records: match data.records {
                        Some(Records::Bytes(bytes)) => bytes,
                        _ => Bytes::new(),
                    },
                    last_stable_offset: data.last_stable_offset,
                    high_watermark: data.high_watermark,
                };
                let key = (topic.topic.clone(), data.partition_index);
                partitions.insert(key, outcome(data.error_code, None, fetched));
            }
        }
        FetchResult {
            code: ErrorCode(response.error_code),
            throttle_ms: response.throttle_time_ms,
            partitions,
        }
    }
}

/// The request, for callers that stream its response. It keeps the order of `reads`, in which the
/// broker fills the response.
pub fn fetch_request(reads: &[Read], options: FetchOptions) -> FetchRequest {
    let partition = |read: &Read| FetchPartition {
        partition: read.key.1,
        current_leader_epoch: options.leader_epoch,
        fetch_offset: read.offset,
        partition_max_bytes: read.max_bytes,
        ..Default::default()
    };
    let topics = reads.chunk_by(|a, b| a.key.0 == b.key.0);
    let topics = topics.map(|reads| FetchTopic {
        topic: reads[0].key.0.clone(),
        partitions: reads.iter().map(partition).collect(),
        ..Default::default()
    });
    FetchRequest {
        max_bytes: options.max_bytes,
        max_wait_ms: options.max_wait_ms,
        isolation_level: i8::from(options.read_committed),
        topics: topics.collect(),
        ..Default::default()
    }
}

impl Handle {
    /// Fetches from partitions that this broker leads. Only the first is sure to get a batch.
    ///
    /// # Errors
    /// Any [`crate::ClientError`].
    pub async fn fetch(&self, reads: &[Read], options: FetchOptions) -> Result<FetchResult> {
        let request = self.fence_fetch(fetch_request(reads, options));
        Ok(self.call_within(&request, FETCH_VERSIONS).await?.into())
    }

    /// Sets the [`Handle::leader_epoch`] of each partition, unless it has a higher one.
    pub fn fence_fetch(&self, mut request: FetchRequest) -> FetchRequest {
        for topic in &mut request.topics {
            for partition in &mut topic.partitions {
                let epoch = self.leader_epoch(&topic.topic, partition.partition);
                partition.current_leader_epoch = partition.current_leader_epoch.max(epoch.0);
            }
        }
        request
    }
}

impl Connection {
    /// As [`Handle::fetch`], on a connection of its own.
    ///
    /// # Errors
    /// Any [`crate::ClientError`].
    pub async fn fetch(&mut self, reads: &[Read], options: FetchOptions) -> Result<FetchResult> {
        let version = self
            .versions()
            .require::<FetchRequest>(self.peer(), FETCH_VERSIONS)?;
        let request = fetch_request(reads, options);
        Ok(self.call_at(&request, version).await?.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_keeps_the_order_of_its_reads_and_opens_no_session() {
        let keys = [("b", 1), ("b", 0), ("a", 0), ("b", 2)];
        let reads = keys.map(|(topic, partition)| Read {
            key: (topic.into(), partition),
            offset: 0,
            max_bytes: 1,
        });
        let request = fetch_request(&reads, FetchOptions::new(1));
        let mut asked = Vec::new();
        for topic in &request.topics {
            asked.extend(
                topic
                    .partitions
                    .iter()
                    .map(|read| (&*topic.topic, read.partition)),
            );
        }
        assert_eq!((&asked[..], request.topics.len()), (&keys[..], 3));
        assert_eq!((request.replica_id, request.session_epoch), (-1, -1));
    }
}
