//! Produces record batches.

use bytes::Bytes;
use tarn_wire::messages::ProduceRequest;
use tarn_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use tarn_wire::{Records, VersionRange};

use super::{PartitionKey, PerPartition, by_topic, outcome};
use crate::{Handle, Result};

/// The versions that have record batches and identify topics by name.
const VERSIONS: VersionRange = VersionRange::new(3..=12);
const TIMEOUT_MS: i32 = 15_000;
const ACKS_ALL: i16 = -1;

impl Handle {
    /// Appends one batch to each partition with `acks=all`, and returns their base offsets.
    ///
    /// # Errors
    /// Any [`crate::ClientError`]. The batches may have been appended even so.
    pub async fn produce(&self, batches: &[(PartitionKey, Bytes)]) -> Result<PerPartition<i64>> {
        let mut offsets = PerPartition::new();
        for topic in self
            .call_within(&request(batches), VERSIONS)
            .await?
            .responses
        {
            for found in topic.partition_responses {
                let message = found.error_message.as_deref();
                let offset = outcome(found.error_code, message, found.base_offset);
                offsets.insert((topic.name.clone(), found.index), offset);
            }
        }
        Ok(offsets)
    }
}

fn request(batches: &[(PartitionKey, Bytes)]) -> ProduceRequest {
    let partitions = batches.iter().map(|(key, batch)| {
        let data = PartitionProduceData {
            index: key.1,
            records: Some(Records::Bytes(batch.clone())),
            ..Default::default()
        };
        (key, data)
    });
    let topics = by_topic(partitions).map(|(name, partition_data)| TopicProduceData {
        name,
        partition_data,
        ..Default::default()
    });
    ProduceRequest {
        acks: ACKS_ALL,
        timeout_ms: TIMEOUT_MS,
        topic_data: topics.collect(),
        ..Default::default()
    }
}
