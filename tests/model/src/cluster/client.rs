//! A minimal Kafka client for sequences: metadata, produce and fetch. It never retries.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition as Partition;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest, ProduceRequest,
    RequestHeader, ResponseHeader, TopicName, describe_quorum_request,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use kafka_protocol::records::{self, RecordBatchDecoder, RecordBatchEncoder};

use super::nodes::Layout;
use super::transactions::id_of;
use crate::host::Host;
use crate::requests::{Batch, Log, Produced, Protocol, Record};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The error code of a response.
#[derive(Debug)]
pub(super) struct Rejection(pub(super) ResponseError);

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

pub(super) fn check(code: i16) -> Result<()> {
    match ResponseError::try_from_code(code) {
        Some(error) => bail!(Rejection(error)),
        None => Ok(()),
    }
}

/// The broker with this id has responded to a fetch with KAFKA_STORAGE_ERROR.
#[derive(Debug)]
pub(super) struct StorageFailure(pub(super) i32);

impl fmt::Display for StorageFailure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "KafkaStorageError on broker {}", self.0)
    }
}

pub(super) struct Connection<'a> {
    pub(super) stream: TcpStream,
    host: &'a dyn Host,
}

impl Connection<'_> {
    pub(super) fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<()> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version);
        let mut frame = BytesMut::new();
        header.encode(&mut frame, R::header_version(version))?;
        request.encode(&mut frame, version)?;
        self.stream
            .write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat())?;
        Ok(())
    }

    pub(super) fn call<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        self.send(version, request)?;
        let length = u32::from_be_bytes(self.read(4)?[..].try_into()?);
        let mut frame = self.read(length as usize)?;
        ResponseHeader::decode(&mut frame, R::Response::header_version(version))?;
        R::Response::decode(&mut frame, version)
    }

    fn read(&mut self, length: usize) -> Result<Bytes> {
        let (mut bytes, mut filled) = (vec![0; length], 0);
        while filled < length {
            self.host.await_readable(&self.stream, REQUEST_TIMEOUT)?;
            let count = self.stream.read(&mut bytes[filled..])?;
            ensure!(count > 0, "the connection was closed");
            filled += count;
        }
        Ok(bytes.into())
    }
}

pub(super) struct Client<'a> {
    pub(super) layout: Layout<'a>,
    /// The brokers that are up. Requests that any broker serves go to the first.
    pub(super) brokers: Vec<i32>,
}

impl Client<'_> {
    pub(super) fn connect(&self, id: i32) -> Result<Connection<'_>> {
        ensure!(id > 0, "no leader");
        let stream =
            TcpStream::connect(self.layout.broker(id)).with_context(|| format!("broker {id}"))?;
        Ok(Connection {
            stream,
            host: self.layout.host,
        })
    }

    pub(super) fn call<R: Request>(&self, version: i16, request: &R) -> Result<R::Response> {
        self.connect(*self.brokers.first().context("no broker is up")?)?
            .call(version, request)
    }

    pub(super) fn coordinator(&self, key: &str, key_type: i8) -> Result<Connection<'_>> {
        let request = FindCoordinatorRequest::default()
            .with_key(key.to_owned().into())
            .with_key_type(key_type);
        let response = self.call(3, &request)?;
        check(response.error_code)?;
        self.connect(response.node_id.0)
    }

    /// The number of live brokers and the partitions of all topics, as broker `id` sees them.
    fn metadata(&self, id: i32) -> Result<(usize, BTreeMap<String, Vec<Partition>>)> {
        let response = self
            .connect(id)?
            .call(9, &MetadataRequest::default().with_topics(None))?;
        let topics = response.topics.into_iter().map(|mut topic| {
            topic.partitions.sort_by_key(|it| it.partition_index);
            (topic.name.unwrap_or_default().to_string(), topic.partitions)
        });
        Ok((response.brokers.len(), topics.collect()))
    }

    pub(super) fn brokers_listed_by(&self, id: i32) -> Result<Vec<i32>> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let response = self.connect(id)?.call(9, &request)?;
        Ok(response.brokers.iter().map(|it| it.node_id.0).collect())
    }

    pub(super) fn partitions(&self, topic: &str) -> Result<Vec<Partition>> {
        let (_, mut topics) = self.metadata(*self.brokers.first().context("no broker is up")?)?;
        topics
            .remove(topic)
            .with_context(|| format!("no topic {topic}"))
    }

    pub(super) fn check_in_sync(&self) -> Result<()> {
        for id in &self.brokers {
            let (live, topics) = self.metadata(*id)?;
            ensure!(
                live == self.brokers.len(),
                "broker {id} sees {live} live brokers"
            );
            for (topic, partitions) in topics {
                for it in partitions {
                    ensure!(
                        it.leader_id.0 > 0 && it.isr_nodes.len() == it.replica_nodes.len(),
                        "{topic}-{} has leader {:?} and ISR {:?} of {:?}",
                        it.partition_index,
                        it.leader_id,
                        it.isr_nodes,
                        it.replica_nodes
                    );
                }
            }
        }
        let topic = describe_quorum_request::TopicData::default()
            .with_topic_name(TopicName("__cluster_metadata".into()))
            .with_partitions(vec![Default::default()]);
        let request =
            describe_quorum_request::DescribeQuorumRequest::default().with_topics(vec![topic]);
        let response = self.call(1, &request)?;
        check(response.error_code)?;
        let quorum = &response.topics[0].partitions[0];
        let in_sync = quorum
            .current_voters
            .iter()
            .filter(|it| it.log_end_offset >= quorum.high_watermark);
        ensure!(
            in_sync.count() == self.layout.topology.controllers as usize,
            "{quorum:?}"
        );
        Ok(())
    }

    pub(super) fn producer_id(&self) -> Result<i64> {
        let response = self.call(
            4,
            &InitProducerIdRequest::default().with_transactional_id(None),
        )?;
        check(response.error_code).map(|()| response.producer_id.0)
    }

    /// Without `timestamp_ms`, the records have the current time.
    pub(super) fn produce(
        &self,
        batch: &Batch,
        value_bytes: usize,
        timestamp_ms: Option<i64>,
    ) -> Result<Produced> {
        let partitions = self.partitions(&batch.topic)?;
        let partition = partitions
            .get(batch.partition)
            .context("no such partition")?;
        let mut version = 9;
        if let (Some(transaction), Some(producer)) = (&batch.transaction, batch.producer) {
            match transaction.protocol {
                Protocol::V1 => {
                    self.add_partition(transaction, producer, batch)?;
                }
                Protocol::V2 => version = 12,
            }
        }
        let mut leader = self.connect(partition.leader_id.0)?;
        let acks = if batch.producer.is_some() { -1 } else { 1 };
        let data = PartitionProduceData::default()
            .with_index(partition.partition_index)
            .with_records(Some(encode(batch, value_bytes, timestamp_ms)?));
        let topic = TopicProduceData::default()
            .with_name(TopicName(batch.topic.clone().into()))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(batch.transaction.as_ref().map(id_of))
            .with_acks(acks)
            .with_timeout_ms(3000)
            .with_topic_data(vec![topic]);
        let response = &leader.call(version, &request)?.responses[0].partition_responses[0];
        match ResponseError::try_from_code(response.error_code) {
            None => Ok(Produced::At(response.base_offset)),
            Some(ResponseError::PolicyViolation) => Ok(Produced::ReadOnly),
            Some(ResponseError::OutOfOrderSequenceNumber | ResponseError::UnknownProducerId) => {
                Ok(Produced::OutOfSequence)
            }
            Some(error) => bail!("{error:?} {:?} from {partition:?}", response.error_message),
        }
    }

    pub(super) fn consume(&self, topic: &str) -> Result<Vec<Log>> {
        self.consume_from(topic, |_| 0)
    }

    pub(super) fn consume_from(
        &self,
        topic: &str,
        start_of: impl Fn(usize) -> i64,
    ) -> Result<Vec<Log>> {
        let name = TopicName(topic.to_owned().into());
        let read = |partition: &Partition| {
            let (mut leader, mut log) = (self.connect(partition.leader_id.0)?, Log::default());
            log.start = start_of(partition.partition_index as usize);
            log.end = log.start;
            let mut wait_ms = 0;
            loop {
                let (index, offset) = (partition.partition_index, log.end);
                let wanted = FetchPartition::default()
                    .with_partition(index)
                    .with_fetch_offset(offset)
                    .with_partition_max_bytes(i32::MAX);
                let wanted = FetchTopic::default()
                    .with_topic(name.clone())
                    .with_partitions(vec![wanted]);
                let request = FetchRequest::default()
                    .with_isolation_level(1)
                    .with_min_bytes(wait_ms.min(1))
                    .with_max_wait_ms(wait_ms)
                    .with_topics(vec![wanted]);
                let data = leader
                    .call(12, &request)?
                    .responses
                    .remove(0)
                    .partitions
                    .remove(0);
                if data.error_code == ResponseError::KafkaStorageError.code() {
                    bail!(StorageFailure(partition.leader_id.0));
                }
                check(data.error_code)?;
                let aborted = data.aborted_transactions.unwrap_or_default();
                decode(data.records.unwrap_or_default(), aborted, &mut log)?;
                if log.end >= data.last_stable_offset || (log.end == offset && wait_ms > 0) {
                    return anyhow::Ok(log);
                }
                // Remote records come only after their download.
                wait_ms = if log.end == offset { 2_000 } else { 0 };
            }
        };
        let named =
            |it: &Partition| read(it).with_context(|| format!("{topic}-{}", it.partition_index));
        self.partitions(topic)?.iter().map(named).collect()
    }
}

fn encode(batch: &Batch, value_bytes: usize, timestamp_ms: Option<i64>) -> Result<Bytes> {
    let timestamp = timestamp_ms.unwrap_or(UNIX_EPOCH.elapsed()?.as_millis() as i64);
    let record = |(index, record): (i32, &Record)| records::Record {
        transactional: batch.transaction.is_some(),
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: batch.producer.map_or(-1, |it| it.id),
        producer_epoch: batch.producer.map_or(-1, |it| it.epoch),
        sequence: batch.producer.map_or(-1, |it| it.sequence) + index,
        timestamp_type: records::TimestampType::Creation,
        timestamp,
        offset: index.into(),
        key: Some(record.key.to_string().into()),
        value: (!record.tombstone).then(|| format!("{:value_bytes$}", record.id).into()),
        headers: [("id".into(), Some(record.id.to_string().into()))]
            .into_iter()
            .collect(),
    };
    let all = Vec::from_iter((0..).zip(&batch.records).map(record));
    let options = records::RecordEncodeOptions {
        version: 2,
        compression: records::Compression::None,
    };
    let mut bytes = BytesMut::new();
    RecordBatchEncoder::encode(&mut bytes, &all, &options)?;
    Ok(bytes.freeze())
}

/// Appends whole batches to `log`, without the records of the `aborted` transactions. A wrong
/// checksum is an error.
pub(super) fn decode(
    mut bytes: Bytes,
    mut aborted: Vec<AbortedTransaction>,
    log: &mut Log,
) -> Result<()> {
    let mut hidden = BTreeSet::new();
    let number =
        |bytes: Option<&Bytes>| anyhow::Ok(str::from_utf8(bytes.context("null")?)?.parse()?);
    while !bytes.is_empty() {
        let header = bytes.clone();
        let records = RecordBatchDecoder::decode(&mut bytes)?.records;
        let int = |at: usize| header[at..at + 4].try_into().map(i32::from_be_bytes);
        let base = i64::from_be_bytes(header[..8].try_into()?);
        log.batches.push((base, int(12)?, int(17)?.cast_unsigned()));
        log.end = base + i64::from(int(23)?) + 1;
        let begun = aborted.extract_if(.., |it| it.first_offset < log.end);
        hidden.extend(begun.map(|it| it.producer_id.0));
        for it in &records {
            if it.control {
                hidden.remove(&it.producer_id);
            }
            if it.control || it.offset < log.start || hidden.contains(&it.producer_id) {
                continue;
            }
            let id = match it.headers.values().flatten().next() {
                // An undo has written this tombstone.
                None if it.value.is_none() => 0,
                header => number(header)?,
            };
            let record = Record {
                id,
                key: number(it.key.as_ref())?,
                tombstone: it.value.is_none(),
            };
            log.records.push((it.offset, record));
        }
    }
    Ok(())
}
