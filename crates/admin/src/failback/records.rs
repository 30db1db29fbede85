//! Fetch and produce requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;
use tarn_wire::messages as m;
use tarn_wire::{ErrorCode, Records, VersionRange};

use super::batches::{self, Batch};
use super::brokers::{Bound, Brokers, Key, Result, by_topic, label};
use crate::error::AdminError;

/// The size of a fetch response, unless its first batch is larger.
const FETCH_BYTES: i32 = 1 << 20;
const PRODUCE_TIMEOUT_MS: i32 = 15_000;
/// Later versions identify topics by ID.
const FETCH_VERSIONS: VersionRange = VersionRange::new(4..=12);
const PRODUCE_VERSIONS: VersionRange = VersionRange::new(3..=12);
const READ_COMMITTED: i8 = 1;

pub(super) struct Read {
    pub(super) key: Key,
    pub(super) offset: i64,
    pub(super) max_bytes: i32,
}

#[derive(Default)]
pub(super) struct Fetched {
    pub(super) batches: Vec<Batch>,
    /// The producer ID and the first offset of the aborted transactions that overlap the batches.
    pub(super) aborted: Vec<(i64, i64)>,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
    /// The log start offset, if the requested offset is below it. Nothing else is set then.
    pub(super) deleted_to: Option<i64>,
}

impl Brokers {
    /// One read_committed fetch from the leader of the first read. Returns a result for each read
    /// that this broker leads, with its index. Only the first is sure to get a batch.
    pub(super) async fn fetch(&self, reads: &[Read]) -> Result<Vec<(usize, Fetched)>> {
        self.retrying(|| self.fetch_once(reads)).await
    }

    /// As [`Brokers::fetch`], for one partition.
    pub(super) async fn read(&self, key: &Key, offset: i64, max_bytes: i32) -> Result<Fetched> {
        let read = Read {
            key: key.clone(),
            offset,
            max_bytes,
        };
        let fetched = self.fetch(&[read]).await?.pop();
        Ok(fetched.ok_or_else(|| self.omitted(key))?.1)
    }

    async fn fetch_once(&self, reads: &[Read]) -> Result<Vec<(usize, Fetched)>> {
        let Some(first) = reads.first() else {
            return Ok(Vec::new());
        };
        let leader = self.leader(&first.key)?;
        let mut led = Vec::from_iter(0..reads.len());
        led.retain(|index| self.leader(&reads[*index].key).is_ok_and(|it| it == leader));
        let request = fetch_request(reads, &led);
        let broker = self.cluster.broker(leader).await?;
        let response = broker.call_within(&request, FETCH_VERSIONS).await?;
        self.check(response.error_code, None, || "fetch".into())?;
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            return Err(AdminError::Retriable(format!(
                "{} withholds the records of {}, because this client exceeds its \
                 consumer_byte_rate quota. Raise the quota and run the command again; a lower \
                 --max-batch-bytes keeps the remaining batches readable",
                self.name,
                label(&first.key)
            )));
        }
        let mut found = BTreeMap::new();
        for topic in response.responses {
            for it in topic.partitions {
                found.insert((topic.topic.clone(), it.partition_index), it);
            }
        }
        let mut results = Vec::new();
        for index in led {
            let read = &reads[index];
            let data = found.remove(&read.key);
            let data = data.ok_or_else(|| self.omitted(&read.key))?;
            results.push((index, self.fetched(read, data).await?));
        }
        Ok(results)
    }

    async fn fetched(
        &self,
        read: &Read,
        data: m::fetch_response::PartitionData,
    ) -> Result<Fetched> {
        let (name, partition, offset) = (self.name, label(&read.key), read.offset);
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE.0 {
            let keys = std::slice::from_ref(&read.key);
            let log_start = self.list_offsets(keys, Bound::LogStart).await?[0];
            if offset >= log_start {
                return Err(AdminError::Differs(format!(
                    "{name} has lost records: {partition} ends before offset {offset}. Run the \
                     command again"
                )));
            }
            return Ok(Fetched {
                deleted_to: Some(log_start),
                ..Fetched::default()
            });
        }
        self.check(data.error_code, None, || format!("read {partition}"))?;
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = Vec::from_iter(aborted.map(|it| (it.producer_id, it.first_offset)));
        let bytes = match data.records {
            Some(Records::Bytes(bytes)) => bytes,
            _ => Bytes::new(),
        };
        let mut batches = batches::parse(&bytes, &aborted).map_err(|error| {
            AdminError::Failed(format!("Cannot read {partition} on {name}: {error}"))
        })?;
        batches.retain(|it| it.header.next_offset() > offset);
        Ok(Fetched {
            batches,
            aborted,
            last_stable: data.last_stable_offset,
            high_watermark: data.high_watermark,
            deleted_to: None,
        })
    }

    /// Sends one batch to each partition with acks=all. Does not retry.
    pub(super) async fn produce(&self, batches: &BTreeMap<Key, Bytes>) -> Result<()> {
        let mut requests = Vec::new();
        for (leader, batches) in self.by_leader(batches)? {
            requests.push(self.produce_at(leader, produce_request(batches)));
        }
        join_all(requests).await.into_iter().collect()
    }

    async fn produce_at(&self, leader: NodeId, request: m::ProduceRequest) -> Result<()> {
        let broker = self.cluster.broker(leader).await?;
        let response = broker.call_within(&request, PRODUCE_VERSIONS).await?;
        for topic in response.responses {
            for it in topic.partition_responses {
                let what = || format!("produce to {}-{}", topic.name, it.index);
                let outcome = self.check(it.error_code, it.error_message.as_ref(), what);
                outcome.map_err(|error| explain(ErrorCode(it.error_code), error))?;
            }
        }
        Ok(())
    }
}

fn explain(code: ErrorCode, error: AdminError) -> AdminError {
    let remedy = match code {
        // A request of an earlier run has arrived first. Reading back finds its records.
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
            return error.into_retriable();
        }
        ErrorCode::MESSAGE_TOO_LARGE => "Raise max.message.bytes of the topic",
        ErrorCode::INVALID_TIMESTAMP => "Raise the topic's message.timestamp.*.max.ms limits",
        _ => return error,
    };
    AdminError::Precondition(format!("{error}\n{remedy} and run the command again"))
}

/// Keeps the order of the reads, in which the broker fills the response.
fn fetch_request(reads: &[Read], indexes: &[usize]) -> m::FetchRequest {
    use m::fetch_request::{FetchPartition, FetchTopic};
    let partition = |index: &usize| FetchPartition {
        partition: reads[*index].key.1,
        fetch_offset: reads[*index].offset,
        partition_max_bytes: reads[*index].max_bytes,
        ..Default::default()
    };
    let topics = indexes.chunk_by(|a, b| reads[*a].key.0 == reads[*b].key.0);
    let topics = topics.map(|indexes| FetchTopic {
        topic: reads[indexes[0]].key.0.clone(),
        partitions: indexes.iter().map(partition).collect(),
        ..Default::default()
    });
    m::FetchRequest {
        max_bytes: FETCH_BYTES,
        isolation_level: READ_COMMITTED,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn produce_request(batches: Vec<(&Key, &Bytes)>) -> m::ProduceRequest {
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    let partitions = batches.into_iter().map(|(key, batch)| {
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
    m::ProduceRequest {
        acks: -1,
        timeout_ms: PRODUCE_TIMEOUT_MS,
        topic_data: topics.collect(),
        ..Default::default()
    }
}
